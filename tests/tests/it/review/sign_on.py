"""Logins by token and by directory on the SQL port, Flight SQL and the console, and the messages of OAUTHBEARER."""

import concurrent.futures
import contextlib
import json
import pathlib
import shutil
import socket
import ssl
import struct
import subprocess
import tempfile
import time

from tests.harness.checks import Checks, wait_for
from tests.harness.servers import FlareDB
from tests.tests.it.review.node import AuditedNode
from tests.tests.it.review.providers import AUDIENCE, DISCOVERY, Directory, Issuer, Key

# The first bytes of the messages of the type R.
OK, CLEARTEXT, SASL, SASL_CONTINUE = (struct.pack("!I", code) for code in (0, 3, 10, 11))
SSL_REQUEST = struct.pack("!II", 8, 80877103)

# Each case has a role of its own, because failures delay a role's logins.
TOKEN_ROLES = ["ann", "expired", "unsigned", "foreign_key", "foreign_issuer", "foreign_audience", "other_user"]
TOKEN_ROLES += ["asking", "rotated", "withdrawn"]
DIRECTORY_ROLES = ["listed", "empty"]


class Connection:
    """A connection to the SQL port that has sent its startup message."""

    def __init__(self, node, user, database, minor=0):
        plain = socket.create_connection(("127.0.0.1", node.sql[0]), timeout=60)
        plain.sendall(SSL_REQUEST)
        plain.recv(1)
        context = ssl.create_default_context(cafile=node.certs / "ca.crt")
        with context.wrap_socket(plain, server_hostname="127.0.0.1") as stream:
            self.file = stream.makefile("rwb")
        self.send(b"", struct.pack("!HH", 3, minor) + f"user\0{user}\0database\0{database}\0\0".encode())

    def send(self, kind, body):
        self.file.write(kind + struct.pack("!I", 4 + len(body)) + body)
        self.file.flush()

    def receive(self):
        kind, length = struct.unpack("!cI", self.file.read(5))
        return kind, self.file.read(length - 4)

    def send_bearer(self, value):
        """Answers the offer of mechanisms, and returns that offer."""
        offer = self.receive()
        response = f"n,,\x01auth={value}\x01\x01".encode()
        self.send(b"p", b"OAUTHBEARER\0" + struct.pack("!I", len(response)) + response)
        return offer

    def is_accepted(self):
        kind, body = self.receive()
        if body.startswith(SASL_CONTINUE):
            self.send(b"p", b"\x01")
            kind, body = self.receive()
        return verdict((kind, body) == (b"R", OK), body.decode())


def verdict(is_accepted, answer):
    """Ends the program if a login has failed for another reason than its secret."""
    if not is_accepted and "authentication failed" not in answer.replace("%20", " "):
        raise SystemExit(f"neither accepted nor refused: {answer}")
    return is_accepted


def by_password(node, user, secret):
    connection = Connection(node, user, "postgres")
    assert connection.receive() == (b"R", CLEARTEXT)
    connection.send(b"p", secret.encode() + b"\0")
    return connection.is_accepted()


def by_oauthbearer(node, user, token):
    connection = Connection(node, user, "bearer")
    connection.send_bearer(f"Bearer {token}")
    return connection.is_accepted()


def by_flight(node, user, secret):
    answer = node.flight_handshake(user, secret)
    return verdict("authorization: Bearer" in answer, answer)


def by_console(node, user, secret):
    answer = node.console("/api/login", {"user": user, "password": secret, "database": "postgres"})
    return verdict("set-cookie" in answer, answer)


PASSWORD_PORTS = [by_password, by_flight, by_console]
TOKEN_PORTS = [*PASSWORD_PORTS, by_oauthbearer]


def set_rules(node, issuer, directory):
    """The database `bearer` asks for OAUTHBEARER. The other one takes a token as the password."""
    oauth = f"scope=openid audience={AUDIENCE}"
    rules = f"""
        hostssl all postgres all scram-sha-256
        hostssl all banned all reject
        hostssl all {",".join(DIRECTORY_ROLES)} all ldap ldapurl=ldap://127.0.0.1:{directory.server_address[1]} \
            ldapprefix=uid=
        hostssl all waiting all oauth issuer={issuer.origin}/silent {oauth} token_as_password=1
        hostssl bearer all all oauth issuer={issuer.url} {oauth}
        hostssl all all all oauth issuer={issuer.url} {oauth} token_as_password=1"""
    roles = [f"CREATE USER {role} IN ROLE pg_monitor" for role in [*TOKEN_ROLES, *DIRECTORY_ROLES, "waiting"]]
    settings = [f"ALTER SYSTEM SET hba = '{rules}'", "ALTER SYSTEM SET pgaudit.log = 'ddl'"]
    node.query("CREATE DATABASE bearer", ";".join(roles), *settings)


def check_refusals(checks, node, issuer, foreign_key):
    cases = [
        ("ann", issuer.token("ann"), True),
        ("expired", issuer.token("expired", exp=int(time.time()) - 5), False),
        ("unsigned", issuer.token("unsigned", header={"alg": "none"}), False),
        ("foreign_key", issuer.token("foreign_key", key=foreign_key), False),
        ("foreign_issuer", issuer.token("foreign_issuer", iss=issuer.url.rstrip("/")), False),
        ("foreign_audience", issuer.token("foreign_audience", aud="other"), False),
        ("other_user", issuer.token("ann"), False),
        ("listed", "pencil", True),
        ("empty", "", False),
    ]
    for role, secret, expected in cases:
        # One token serves for several logins, as it must for a client with several hosts.
        ports = PASSWORD_PORTS if role in DIRECTORY_ROLES else TOKEN_PORTS
        outcomes = {log_in.__name__: log_in(node, role, secret) for log_in in ports}
        checks.holds(
            f"{role} is {'accepted' if expected else 'refused'}", set(outcomes.values()) == {expected}, outcomes
        )

        lines = node.audit_lines(event="connection" if expected else "refusal", user=role, client="127.0.0.1:")
        checks.holds("each of these logins has an audit line", len(lines) == len(ports), f"{len(lines)} found")

    identities = {line["system_user"] for line in node.audit_lines(event="connection", user="ann")}
    checks.holds("the lines have the token's identity", identities == {"oauth:ann"}, identities)
    logs = node.audit_log.read_text() + (node.folder / "node1.log").read_text()
    checks.holds("no log has a secret", not any(secret in logs for _, secret, _ in cases if secret))

    Connection(node, "banned", "postgres").receive()
    checks.holds("a rule's refusal has an audit line", node.audit_lines(user="banned", reason="rejects"))


def check_oauthbearer(checks, node, issuer):
    # Nine failed logins would make the throttle refuse the right token.
    for _ in range(9):
        connection = Connection(node, "asking", "bearer")
        offer = connection.send_bearer("")
        challenge = connection.receive()
        connection.send(b"p", b"\x01")
        end = connection.receive()

    checks.holds("only one mechanism is offered", offer == (b"R", SASL + b"OAUTHBEARER\0\0"), offer)
    expected = {"status": "invalid_token", "openid-configuration": issuer.url + DISCOVERY, "scope": "openid"}
    is_described = challenge[1].startswith(SASL_CONTINUE) and json.loads(challenge[1][4:]) == expected
    checks.holds("a client without a token learns the issuer, with its final slash", is_described, challenge)
    checks.holds("its acknowledgement gets FATAL", end[0] == b"E" and b"SFATAL\0" in end[1])
    checks.holds("that is no failed login", not node.audit_lines(event="refusal", user="asking"))

    for minor, key_lengths in [(0, [4]), (2, range(4, 257))]:
        connection = Connection(node, "asking", "bearer", minor)
        connection.send_bearer(f"Bearer {issuer.token('asking')}")
        checks.holds("a good token gets AuthenticationOk without SASLFinal", connection.receive() == (b"R", OK))
        messages = dict(iter(connection.receive, (b"Z", b"I")))
        checks.holds(f"the cancel key fits protocol 3.{minor}", len(messages[b"K"]) - 4 in key_lengths)


def check_silent_issuer(checks, node, issuer, pool):
    waiting = [pool.submit(log_in, node, "waiting", issuer.token("waiting")) for log_in in PASSWORD_PORTS]
    checks.holds("the node asks the issuer that is down", issuer.is_asked_in_vain.wait(30))
    is_accepted = by_password(node, "listed", "pencil")
    checks.holds("another login overtakes those that wait", is_accepted and not all(login.done() for login in waiting))
    return waiting


def check_rotation(checks, node, issuer, new_key):
    old_token = issuer.token("withdrawn")
    checks.holds("a token of the old key is accepted", by_password(node, "withdrawn", old_token))

    issuer.key = new_key
    # The node fetches keys at a limited rate.
    wait_for("a token of the new key is accepted", 30, lambda: by_password(node, "rotated", issuer.token("rotated")), 1)
    checks.holds("a token of the withdrawn key is refused", not by_password(node, "withdrawn", old_token))


def check_token_needs_tls(checks, folder, issuer):
    with FlareDB(folder / "plain", pinned=False, count=1) as node:
        rule = f"host all all all oauth issuer={issuer.url} scope=openid audience={AUDIENCE} token_as_password=1"
        command = ["psql", "-Xw", "-h", "127.0.0.1", "-p", str(node.sql[0]), "-U", "postgres", "-c"]
        subprocess.run([*command, f"ALTER SYSTEM SET hba = '{rule}'"], capture_output=True, check=True)
        error = subprocess.run([*command, "SELECT"], capture_output=True, text=True).stderr
        checks.holds("without TLS, no token is asked for as a password", "only over TLS" in error)


class NodeWithRoots(AuditedNode):
    """A node whose root certificates are those in the folder `roots`."""

    def __init__(self, folder):
        self.roots = folder / "roots"
        self.roots.mkdir()
        super().__init__(folder)

    def environment(self, n):
        return {**super().environment(n), "SSL_CERT_DIR": str(self.roots)}


def check_directory_roots(checks, node):
    url = f"ldaps://127.0.0.1:{Directory(node.certs).server_address[1]}"
    rules = f"hostssl all postgres all scram-sha-256\nhostssl all all all ldap ldapurl={url} ldapprefix=uid="
    node.query(f"ALTER SYSTEM SET hba = '{rules}'")
    (node.roots / "cut.pem").write_text("-----BEGIN CERTIFICATE-----\n")
    checks.holds("a directory of an unknown CA is refused", not by_password(node, "listed", "pencil"))

    shutil.copy(node.certs / "ca.crt", node.roots)
    checks.holds("a new root counts at once, beside a bad file", by_password(node, "listed", "pencil"))


def check_entra_claims(checks, node, issuer):
    """Entra ID's tokens have `xms_edov` in place of `email_verified`."""
    object_id = "5f0c9a1e-7b52-4c83-9d10-3e6a8b2f4c77"
    oauth = f"all oauth issuer={issuer.url} scope=openid audience={AUDIENCE} token_as_password=1 map=staff"
    rules = f"""
        hostssl all postgres all scram-sha-256
        hostssl all by_email {oauth} claim=email
        hostssl all by_oid {oauth} claim=oid"""
    maps = f"staff ann@example.com by_email\nstaff {object_id} by_oid"
    settings = [f"ALTER SYSTEM SET ident = '{maps}'", f"ALTER SYSTEM SET hba = '{rules}'"]
    node.query("CREATE USER by_email; CREATE USER by_oid", *settings)

    token = issuer.token("pairwise", oid=object_id, email="ann@example.com", xms_edov=True)
    checks.holds("claim=oid admits a token of Entra ID", by_password(node, "by_oid", token))
    checks.holds("claim=email does not", not by_password(node, "by_email", token))

    stranger = issuer.token(object_id, oid="another", email="ann@example.com", xms_edov=True)
    checks.holds("another object id is refused", not by_password(node, "by_oid", stranger))


def main():
    checks = Checks()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        node = stack.enter_context(NodeWithRoots(folder))
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(len(PASSWORD_PORTS)))
        issuer = Issuer(Key(folder / "first"))
        other_key = Key(folder / "second")
        set_rules(node, issuer, Directory())

        check_refusals(checks, node, issuer, other_key)
        waiting = check_silent_issuer(checks, node, issuer, pool)
        check_oauthbearer(checks, node, issuer)
        check_rotation(checks, node, issuer, other_key)
        check_token_needs_tls(checks, folder, issuer)
        checks.holds("the logins that have waited are refused", not any(login.result() for login in waiting))
        check_entra_claims(checks, node, issuer)
        check_directory_roots(checks, node)
    checks.end()


if __name__ == "__main__":
    main()
