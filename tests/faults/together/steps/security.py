"""Steps about keys, certificates and logins."""

import secrets

import psycopg

from tests.faults.together.patience import Setback, require, until
from tests.faults.together.session import Session
from tests.faults.together.step import step

RULES = "hostssl all visitor all reject\nhostssl all all all scram-sha-256"


@step("ctl encryption rotate-master-key", "ctl encryption status")
def rotate_master_keys(turn):
    source = turn.source
    new_keys = [secrets.token_hex(32) for _ in range(source.count)]
    for n, key in enumerate(new_keys):
        source.write_keys(n, [key, *source.key_file(n).read_text().split()])

    before = {key["master_key"] for key in source.ctl("encryption", "status")}
    source.ctl("encryption", "rotate-master-key")
    after = {key["master_key"] for key in source.ctl("encryption", "status")}
    require(before.isdisjoint(after), f"a master key has stayed: {before & after}")

    for n, key in enumerate(new_keys):
        source.write_keys(n, [key])


@step("ctl encryption rotate-data-key", "ctl encryption retire-data-keys")
def rotate_data_keys(turn):
    turn.source.ctl("encryption", "rotate-data-key")
    yield

    turn.source.call("ctl encryption retire-data-keys", "--timeout", "2min")
    keys = turn.source.ctl("encryption", "status")
    require(len(keys) == turn.source.count, f"old data keys are left: {keys}")


@step("cert create-ca", "cert create-node", "cert create-client")
def change_certificates(turn):
    """Renews the certificates under a new CA. The old one stays trusted."""
    source = turn.source
    turn.program.refuses("exists", "cert create-ca", *source.security())

    new_certs = turn.site.fresh_path("certs")
    turn.program.run("cert create-ca", "--certs-dir", new_certs)
    trusted = new_certs / "ca.crt"
    trusted.write_text(trusted.read_text() + (source.certs / "ca.crt").read_text())
    for name in ("ca.crt", "ca.key"):
        (new_certs / name).replace(source.certs / name)
    yield

    source.make_certificate("create-node", "127.0.0.1", "--overwrite")
    source.make_certificate("create-client", "admin", "--admin", "--overwrite")


def admits_visitor(turn, password):
    try:
        with Session(turn.source, turn.database, user="visitor", password=password) as session:
            return session.value("SELECT current_user") == "visitor"
    except psycopg.OperationalError as error:
        if "reject" not in str(error):
            raise Setback(str(error)) from None
        return False


@step("ctl login set-password", "ctl login reset-rules", "ALTER SYSTEM SET hba = '…'", "ALTER SYSTEM SET ident = '…'")
def change_logins(turn):
    password = secrets.token_hex(8)
    turn.source.set_password("visitor", password)
    yield

    turn.sql.run_each(f"ALTER SYSTEM SET hba = '{RULES}'", "ALTER SYSTEM SET ident = 'guests guest visitor'")
    until("the rules reject the visitor", lambda: not admits_visitor(turn, password))
    yield

    turn.sql.run("ALTER SYSTEM RESET ident")
    turn.source.ctl("login", "reset-rules")
    until("the visitor logs in", lambda: admits_visitor(turn, password))


@step("GRANT … ON NAMESPACE")
def grant_namespace(turn):
    turn.sql.run("GRANT SELECT ON NAMESPACE carts TO visitor")
    turn.sql.expect("SELECT may_select FROM flaredb.namespace_grants WHERE namespace = 'carts'", True)
    yield

    turn.sql.run("REVOKE ALL ON NAMESPACE carts FROM visitor")
