"""The providers, clients and cases of `./dev compat logins`."""

import concurrent.futures
import contextlib
import ctypes
import http.server
import json
import os
import pathlib
import shutil
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import threading
import time

import httpx
import jwt
import psycopg
import pyarrow.flight
from adbc_driver_flightsql import dbapi as flight_sql
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from tests.harness.arrow_clients import SecuredFlightCluster
from tests.harness.checks import Checks, wait_for
from tests.harness.servers import free_ports

DISCOVERY = "/.well-known/openid-configuration"
AUDIENCE = "flaredb"
BASE = "dc=example,dc=com"
ACCEPTED, REFUSED = "accepted", "refused"


@contextlib.contextmanager
def running(command, port, log):
    """Runs a server that listens on `port`."""

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with open(log, "w") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            wait_for(f"{command[0]} listens", 30, lambda: process.poll() is not None or listens())
            if process.poll() is not None:
                raise SystemExit(f"{command[0]} has ended:\n{log.read_text()}")
            yield
        finally:
            process.terminate()


def directory(folder, certs, port, tls_port, users):
    """Runs slapd. Like many directories, it takes a name with an empty password for an anonymous bind."""
    folder.mkdir()
    config = folder / "slapd.conf"
    config.write_text(f"""include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
allow bind_anon_dn
TLSCertificateFile {certs}/node.crt
TLSCertificateKeyFile {certs}/node.key
database ldif
suffix {BASE}
directory {folder}
access to * by users read by anonymous auth
""")
    entries = [f"dn: {BASE}\nobjectClass: domain\ndc: example\n"]
    for user in ["reader", *users]:
        classes = "objectClass: account\nobjectClass: simpleSecurityObject"
        entries.append(f"dn: uid={user},{BASE}\n{classes}\nuid: {user}\nuserPassword: pencil\n")

    slapd = shutil.which("slapd") or "/usr/sbin/slapd"
    subprocess.run([slapd, "-T", "add", "-f", config], input="\n".join(entries), text=True, check=True)
    urls = f"ldaps://127.0.0.1:{tls_port} ldaps://127.0.0.2:{tls_port} ldap://127.0.0.1:{port} ldap://127.0.0.2:{port}"
    return running([slapd, "-d", "none", "-f", config, "-h", urls], port, folder / "log")


def real_token(issuer, subject):
    """Gets an ID token by the authorization code flow."""
    client = {"client_id": AUDIENCE, "redirect_uri": "http://localhost/back"}
    with httpx.Client(trust_env=False) as browser:
        urls = browser.get(issuer + DISCOVERY).json()
        query = {**client, "response_type": "code", "scope": "openid"}
        back = browser.post(urls["authorization_endpoint"], params=query, data={"sub": subject}).headers["location"]
        grant = {**client, "grant_type": "authorization_code", "code": httpx.URL(back).params["code"]}
        return browser.post(urls["token_endpoint"], data=grant, auth=(AUDIENCE, "secret")).json()["id_token"]


def new_keys():
    return {"RS256": rsa.generate_private_key(65537, 2048), "ES256": ec.generate_private_key(ec.SECP256R1())}


class Issuer(http.server.ThreadingHTTPServer):
    """An issuer with HTTPS that signs any claims. Each first part of a path is an issuer with the same keys."""

    def __init__(self, certs):
        super().__init__(("127.0.0.1", 0), IssuerRequest)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certs / "node.crt", certs / "node.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.origin = f"https://127.0.0.1:{self.server_port}"
        self.url = f"{self.origin}/own"
        self.keys = new_keys()
        self.hangs = False
        self.has_hung = threading.Event()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def token(self, sub, alg="RS256", keys=None, kid=None, **claims):
        """A valid token, but for the arguments. A claim that is None is left out."""
        claims = {"iss": self.url, "aud": AUDIENCE, "sub": sub, "exp": int(time.time()) + 600, **claims}
        claims = {name: value for name, value in claims.items() if value is not None}
        return jwt.encode(claims, (keys or self.keys).get(alg), alg, {"kid": kid or alg})


class IssuerRequest(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.server.hangs:
            self.server.has_hung.set()
            time.sleep(60)
            return

        if self.path.endswith(DISCOVERY):
            url = self.server.origin + self.path.removesuffix(DISCOVERY)
            document = {"issuer": url, "jwks_uri": f"{url}/keys"}
        else:
            document = {"keys": []}
            for alg, key in self.server.keys.items():
                public = jwt.get_algorithm_by_name(alg).to_jwk(key.public_key(), as_dict=True)
                document["keys"].append({**public, "kid": alg})

        body = json.dumps(document).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class BearerRequest(ctypes.Structure):
    """libpq's PGoauthBearerRequest."""

    _fields_ = [(name, ctypes.c_char_p) for name in ["discovery", "scope", "async", "cleanup", "token", "user"]]


class Node(SecuredFlightCluster):
    """A node, and a client for each of its ports. A client returns ACCEPTED, REFUSED or another error's text."""

    def environment(self, n):
        return {"SSL_CERT_FILE": str(self.certs / "ca.crt")}

    def tls(self):
        return ssl.create_default_context(cafile=self.certs / "ca.crt")

    def connect(self, user, database="postgres", **options):
        options |= {"sslmode": "verify-full", "sslrootcert": self.certs / "ca.crt", "connect_timeout": 20}
        return psycopg.connect(host="127.0.0.1", port=self.sql[0], user=user, dbname=database, **options)

    def by_libpq(self, user, **options):
        try:
            with self.connect(user, **options) as connection:
                (role,) = connection.execute("SELECT current_user").fetchone()
                return ACCEPTED if role == user else f"logged in as {role}"
        except psycopg.OperationalError as error:
            return REFUSED if "authentication failed" in str(error) else str(error)

    def by_sql(self, user, secret):
        if secret:
            return self.by_libpq(user, password=secret)

        # libpq does not send an empty password.
        with socket.create_connection(("127.0.0.1", self.sql[0]), timeout=20) as plain:
            plain.sendall(struct.pack("!II", 8, 80877103))
            plain.recv(1)
            with self.tls().wrap_socket(plain, server_hostname="127.0.0.1") as stream:
                startup = f"user\0{user}\0database\0postgres\0\0".encode()
                stream.sendall(struct.pack("!II", 8 + len(startup), 3 << 16) + startup)
                if (request := stream.recv(4096)) != struct.pack("!cII", b"R", 8, 3):
                    return f"no request for a password: {request}"
                stream.sendall(struct.pack("!cIx", b"p", 5))
                answer = stream.recv(4096)
                return REFUSED if answer.startswith(b"E") and b"\0C28" in answer else str(answer)

    def by_oauthbearer(self, user, token, issuer):
        """libpq first asks the node for the issuer and scope, then its hook for a token, and connects again."""
        maps = pathlib.Path("/proc/self/maps").read_text().split()
        libpq = ctypes.CDLL(next(path for path in maps if "psycopg_binary.libs/libpq" in path))
        secret, asked = token.encode(), []

        @ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_int, ctypes.c_void_p, ctypes.POINTER(BearerRequest))
        def hook(_kind, _connection, request):
            asked.append((request.contents.discovery, request.contents.scope))
            request.contents.token = secret
            return 1

        libpq.PQsetAuthDataHook(hook)
        try:
            outcome = self.by_libpq(user, database="bearer", oauth_issuer=issuer, oauth_client_id=AUDIENCE)
        finally:
            libpq.PQsetAuthDataHook(None)
        return outcome if asked == [((issuer + DISCOVERY).encode(), b"openid")] else f"asked for {asked}: {outcome}"

    def by_flight(self, user, secret):
        roots = (self.certs / "ca.crt").read_bytes()
        options = pyarrow.flight.FlightCallOptions(timeout=20, headers=[(b"database", b"postgres")])
        with pyarrow.flight.connect(f"grpc+tls://127.0.0.1:{self.flight[0]}", tls_root_certs=roots) as client:
            try:
                client.authenticate_basic_token(user, secret, options)
            except (pyarrow.flight.FlightError, pyarrow.ArrowException) as error:
                return REFUSED if "authentication failed" in str(error) else str(error)
        return ACCEPTED

    def by_console(self, user, secret):
        origin = f"https://127.0.0.1:{self.http[0]}"
        login = {"user": user, "password": secret, "database": "postgres"}
        with httpx.Client(verify=self.tls(), trust_env=False, timeout=20) as browser:
            answer = browser.post(f"{origin}/api/login", json=login, headers={"Origin": origin, "X-FlareDB-Token": "-"})
        if answer.is_success:
            return ACCEPTED
        return REFUSED if "authentication failed" in answer.text else answer.text

    def ports(self):
        return {"SQL": self.by_sql, "Flight SQL": self.by_flight, "console": self.by_console}


def token_cases(own, real):
    """Role, issuer, more options of its rule, token, outcome. Each has a role, as failures delay a role's logins."""
    now, other = int(time.time()), new_keys()
    mapped = "claim=email map=people"

    def case(role, outcome, options="", **changes):
        return role, own.url, options, own.token(**{"sub": role, **changes}), outcome

    return [
        ("real", real, "", real_token(real, "real"), ACCEPTED),
        ("real_other_user", real, "", real_token(real, "real"), REFUSED),
        ("real_other_issuer", own.url, "", real_token(real, "real_other_issuer"), REFUSED),
        case("rs256", ACCEPTED),
        case("es256", ACCEPTED, alg="ES256"),
        case("two_audiences", ACCEPTED, aud=["other", AUDIENCE]),
        case("expired", REFUSED, exp=now - 5),
        case("no_expiry", REFUSED, exp=None),
        case("not_yet_valid", REFUSED, nbf=now + 500),
        case("unsigned", REFUSED, alg="none", kid="RS256"),
        case("hmac", REFUSED, alg="HS256", kid="RS256", keys={"HS256": "k" * 32}),
        case("other_rsa_key", REFUSED, keys=other),
        case("other_ec_key", REFUSED, alg="ES256", keys=other),
        case("unknown_key_id", REFUSED, keys=other, kid="other"),
        case("other_issuer", REFUSED, iss=f"{own.origin}/other"),
        case("other_audience", REFUSED, aud="other"),
        case("no_audience", REFUSED, aud=None),
        case("other_user", REFUSED, sub="rs256"),
        case("mapped", ACCEPTED, mapped, sub="17", email="mapped@example.com", email_verified=True),
        case("map_other_domain", REFUSED, mapped, email="map_other_domain@example.org", email_verified=True),
        case("map_other_user", REFUSED, mapped, email="mapped@example.com", email_verified=True),
        case("map_unverified", REFUSED, mapped, email="map_unverified@example.com", email_verified=False),
    ]


def ldap_cases(port, tls_port):
    """Role, method of its rule, password, outcome. The directory's certificate is not for the address 127.0.0.2."""
    server = f"ldap ldapserver=127.0.0.1 ldapport={port}"
    template = f'ldapprefix="uid=" ldapsuffix=",{BASE}"'
    reader = f'ldapbinddn="uid=reader,{BASE}" ldapbindpasswd=pencil'
    search = f'{server} ldapbasedn="{BASE}" {reader}'
    methods = {
        "simple": f"{server} {template}",
        "search": search,
        "starttls": f"{search} ldaptls=1",
        "ldaps": f"ldap ldapscheme=ldaps ldapserver=127.0.0.1 ldapport={tls_port} {template}",
        "url": f'ldap ldapurl="ldaps://127.0.0.1:{tls_port}/{BASE}?uid?sub" {reader}',
    }
    refusing_methods = {
        "ldaps_other_host": f"ldap ldapscheme=ldaps ldapserver=127.0.0.2:{tls_port} {template}",
        "starttls_other_host": f"ldap ldaptls=1 ldapserver=127.0.0.2:{port} {template}",
        "url_base_scope": f'ldap ldapurl="ldap://127.0.0.1:{port}/{BASE}" {reader}',
    }

    cases = [(f"ldap_{name}", method, "pencil", REFUSED) for name, method in refusing_methods.items()]
    for kind, password, outcome in [("good", "pencil", ACCEPTED), ("wrong", "pen", REFUSED), ("empty", "", REFUSED)]:
        cases += [(f"ldap_{name}_{kind}", method, password, outcome) for name, method in methods.items()]
    return cases


def oauth(issuer, options):
    return f"oauth issuer={issuer} scope=openid audience={AUDIENCE} {options}"


def set_rules(node, tokens, passwords):
    """The database `bearer` asks for OAUTHBEARER. The others take a token as the password."""
    rules = ["hostssl all postgres all scram-sha-256"]
    for role, issuer, options, *_ in tokens:
        rules.append(f"hostssl bearer {role} all {oauth(issuer, options)}")
        rules.append(f"hostssl all {role} all {oauth(issuer, options)} token_as_password=1")
    rules += [f"hostssl all {role} all {method}" for role, method, *_ in passwords]

    with node.connect("postgres", password=node.login["PGPASSWORD"], autocommit=True) as admin:
        admin.execute("CREATE DATABASE bearer")
        for role, *_ in tokens + passwords:
            admin.execute(f"CREATE ROLE {role} LOGIN IN ROLE pg_monitor")
        admin.execute(r"ALTER SYSTEM SET ident = 'people /^(.*)@example\.com$ \1'")
        admin.execute("ALTER SYSTEM SET hba = '{}'".format("\n".join(rules)))


def check_login(checks, node, role, secret, expected, issuer=None):
    outcomes = {port: log_in(role, secret) for port, log_in in node.ports().items()}
    if issuer:
        outcomes["OAUTHBEARER"] = node.by_oauthbearer(role, secret, issuer)
    wrong = {port: outcome for port, outcome in outcomes.items() if outcome != expected}
    checks.holds(f"{role} is {expected}", not wrong, wrong or ", ".join(outcomes))


def check_flight_audit(checks, node, token):
    """A query over Flight SQL has one audit line, with the identity of the token."""
    with node.connect("postgres", password=node.login["PGPASSWORD"], autocommit=True) as admin:
        admin.execute("CREATE TABLE flown (k int); GRANT SELECT ON flown TO rs256")
        admin.execute("ALTER ROLE rs256 SET pgaudit.log = 'read'")

    options = {"username": "rs256", "password": token, "adbc.flight.sql.rpc.call_header.database": "postgres"}
    options["adbc.flight.sql.client_option.tls_root_certs"] = (node.certs / "ca.crt").read_text()
    url = f"grpc+tls://127.0.0.1:{node.flight[0]}"
    with flight_sql.connect(url, db_kwargs=options, autocommit=True) as connection, connection.cursor() as cursor:
        cursor.execute("TABLE flown")
        cursor.fetchall()

    lines = [line for line in (node.folder / "node1.log").read_text().splitlines() if "TABLE flown" in line]
    checks.holds("a query over Flight SQL is audited", len(lines) == 1 and "oauth:rs256" in lines[0], lines)


def check_hanging_issuer(checks, node, own, stuck, others):
    """Logins with the token `stuck` wait on each port for keys that never come. Those in `others` must not."""
    own.hangs = True
    with concurrent.futures.ThreadPoolExecutor(24) as pool:
        waiting = [pool.submit(log_in, "stuck", stuck) for log_in in node.ports().values() for _ in range(8)]
        checks.holds("the node asks the issuer that hangs", own.has_hung.wait(10))
        time.sleep(1)

        seconds = []
        for role, secret in others.items():
            started = time.monotonic()
            check_login(checks, node, role, secret, ACCEPTED)
            seconds.append(time.monotonic() - started)
        checks.at_most("a role's three logins beside it", max(seconds), 1, "s")
        checks.holds("its own logins were still waiting", not any(login.done() for login in waiting))

        outcomes = {login.result() for login in waiting}
        checks.holds("they are refused in the end", outcomes == {REFUSED}, outcomes)


def main():
    # Without this, libpq refuses the real issuer, which has no HTTPS.
    os.environ["PGOAUTHDEBUG"] = "UNSAFE"
    checks = Checks()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        node = stack.enter_context(Node(folder / "node", pinned=False, count=1))
        own = stack.enter_context(Issuer(node.certs))
        stack.callback(own.shutdown)

        ldap_port, ldaps_port, real_port = free_ports(3)
        passwords = ldap_cases(ldap_port, ldaps_port)
        users = [role for role, *_ in passwords]
        stack.enter_context(directory(folder / "ldap", node.certs, ldap_port, ldaps_port, users))
        command = [sys.executable, "-m", "oidc_provider_mock", "--port", str(real_port)]
        stack.enter_context(running(command, real_port, folder / "issuer.log"))
        tokens = token_cases(own, f"http://127.0.0.1:{real_port}")

        admin, stuck = node.login["PGPASSWORD"], f"{own.origin}/stuck"
        check_login(checks, node, "postgres", admin, ACCEPTED)
        set_rules(node, [*tokens, ("stuck", stuck, "")], passwords)
        for role, issuer, _, token, expected in tokens:
            check_login(checks, node, role, token, expected, issuer)
        for role, _, password, expected in passwords:
            check_login(checks, node, role, password, expected)

        check_flight_audit(checks, node, own.token("rs256"))

        print("while an issuer hangs")
        others = {"postgres": admin, "ldap_search_good": "pencil", "real": tokens[0][3], "rs256": own.token("rs256")}
        check_hanging_issuer(checks, node, own, own.token("stuck", iss=stuck), others)
    checks.end()
