"""Single sign-on on the SQL port, Flight SQL and the console: tokens, user maps and LDAP.

    ./dev compat logins

Starts slapd, the issuer oidc-provider-mock, an issuer of its own for forged tokens, and one node with TLS.
"""

import argparse

from tests.harness.arrow_clients import restart_with_packages

# The issuer fails with Authlib 1.10.
PACKAGES = ["oidc-provider-mock==0.3.4", "authlib==1.6.5", "httpx==0.29.0", "pyjwt[crypto]==2.16.0"]

if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter).parse_args()
    restart_with_packages(PACKAGES)

    from tests.compat.logins_checks import main

    main()
