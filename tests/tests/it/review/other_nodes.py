"""Audit settings, quotas, tokens and extensions, when a change comes through one node and a session uses another."""

import json
import pathlib
import signal
import socket
import struct
import tempfile
import time

from tests.harness import shims
from tests.harness.checks import Checks, wait_for
from tests.harness.servers import FlareDB
from tests.tests.it.review.providers import AUDIENCE, Issuer, Key

WAIT_SECONDS = 60
# The node that leads no region, so that its pause and its clock disturb no other.
FOLLOWER = 2
HOUR = 3600


class Cluster(FlareDB):
    def node_flags(self, n):
        return ["--audit-log", str(self.folder / f"audit{n}.log")]

    def environment(self, n):
        return shims.environment(self.folder, f"node{n}")


class Session:
    """A connection that can send a statement without waiting for its result."""

    def __init__(self, cluster, n, user="postgres"):
        with socket.create_connection(("127.0.0.1", cluster.sql[n]), timeout=WAIT_SECONDS) as stream:
            self.file = stream.makefile("rwb")
        self.write(b"", struct.pack("!HH", 3, 0) + f"user\0{user}\0database\0postgres\0\0".encode())
        if user == "postgres":
            self.result()

    def write(self, kind, body):
        self.file.write(kind + struct.pack("!I", 4 + len(body)) + body)
        self.file.flush()

    def read(self):
        kind, length = struct.unpack("!cI", self.file.read(5))
        return kind, self.file.read(length - 4)

    def send(self, sql):
        self.write(b"Q", sql.encode() + b"\0")

    def result(self):
        """The SQLSTATE of the error, or else the only value of the last row, or else "ok"."""
        messages = dict(iter(self.read_until_ready, None))
        if b"E" in messages:
            return messages[b"E"].split(b"\0C")[1][:5].decode()
        return messages[b"D"][6:].decode() if b"D" in messages else "ok"

    def read_until_ready(self):
        message = self.read()
        return None if message[0] == b"Z" else message

    def ask(self, sql):
        self.send(sql)
        return self.result()

    def run(self, *statements):
        for sql in statements:
            if (result := self.ask(sql)) != "ok":
                raise SystemExit(f"{sql}: {result}")


def check_pause(checks, cluster, admin):
    """The statements reach the paused node after the changes have committed, and before it has heard of them."""
    admin.run("CREATE TABLE t AS SELECT k, md5(k::text) FROM generate_series(1, 2000) k")
    expected = {"SELECT count(*) FROM t": "2000", "INSERT INTO t VALUES (0)": "53100", "CREATE ROLE late": "ok"}
    sessions = {sql: Session(cluster, FOLLOWER) for sql in expected}

    cluster.processes[FOLLOWER].send_signal(signal.SIGSTOP)
    try:
        admin.run("ALTER SYSTEM SET pgaudit.log = 'all'", "ALTER SYSTEM SET flaredb.max_database_size = '8kB'")
        for sql, session in sessions.items():
            session.send(sql)
    finally:
        cluster.processes[FOLLOWER].send_signal(signal.SIGCONT)

    for sql, session in sessions.items():
        result = session.result()
        checks.holds(f"after a pause, {sql} gives {expected[sql]}", result == expected[sql], result)
        checks.holds("it has its audit line", json.dumps(sql) in (cluster.folder / f"audit{FOLLOWER}.log").read_text())
    admin.run("ALTER SYSTEM RESET ALL")


def run_behind(cluster, admin, first_sql, second_sql):
    """Commits the first statement while the second waits for it on another node. Returns the second's result."""
    first = Session(cluster, 0)
    second = Session(cluster, FOLLOWER)
    first.run("BEGIN", first_sql)

    pid = second.ask("SELECT pg_backend_pid()")
    second.send(second_sql)
    is_waiting = f"SELECT wait_event_type = 'Lock' IS TRUE FROM pg_stat_activity WHERE pid = {pid}"
    wait_for(f"{second_sql} waits", WAIT_SECONDS, lambda: admin.ask(is_waiting) == "t")

    first.run("COMMIT")
    return second.result()


def check_extensions(checks, cluster, admin):
    files = {
        "prices.control": "default_version = 1\nrelocatable = true",
        "prices--1.sql": "CREATE TABLE price AS SELECT 1 AS amount",
        "prices--1--2.sql": "UPDATE price SET amount = amount * 100",
        "prices--2--3.sql": "UPDATE price SET amount = amount + 1",
    }
    for name, contents in files.items():
        admin.ask(f"SELECT flaredb.install_extension_file('{name}', '{contents}')")

    admin.run("CREATE SCHEMA other", "CREATE EXTENSION prices")

    update = "ALTER EXTENSION prices UPDATE TO '2'"
    results = [run_behind(cluster, admin, update, update), admin.ask("TABLE price")]
    checks.holds("an update script runs once", results == ["ok", "100"], results)

    move = "ALTER EXTENSION prices SET SCHEMA other"
    results = [run_behind(cluster, admin, move, "ALTER EXTENSION prices UPDATE TO '3'"), admin.ask("TABLE other.price")]
    checks.holds("an update script runs in the extension's new schema", results == ["ok", "101"], results)

    first = Session(cluster, 0)
    first.run("DROP EXTENSION prices", "BEGIN", "CREATE EXTENSION prices SCHEMA other")
    Session(cluster, FOLLOWER).run("CREATE EXTENSION prices")
    result = first.ask("COMMIT")
    checks.holds("an extension is not installed in a second schema", result == "40001", result)


def is_accepted(cluster, token):
    session = Session(cluster, FOLLOWER, "ann")
    session.read()
    response = f"n,,\x01auth=Bearer {token}\x01\x01".encode()
    session.write(b"p", b"OAUTHBEARER\0" + struct.pack("!I", len(response)) + response)
    return session.read() == (b"R", struct.pack("!I", 0))


def check_wrong_clock(checks, cluster, admin):
    issuer = Issuer(Key(cluster.folder / "key"))
    rules = f"host all ann all oauth issuer={issuer.url} scope=openid audience={AUDIENCE}\nhost all all all trust"
    admin.run("CREATE USER ann", f"ALTER SYSTEM SET hba = '{rules}'")

    store = cluster.store(FOLLOWER)
    for shift in [-HOUR, HOUR]:

        def is_noticed(shift=shift):
            skews = {row["id"]: row.get("clock_skew_ms") or 0 for row in cluster.ctl("store", "list")}
            return abs(skews[store] / 1000 - shift) < 60

        shims.shift_clock(cluster.folder, f"node{FOLLOWER}", shift)
        wait_for("the node knows that its clock is far off", WAIT_SECONDS, is_noticed)

        tokens = [issuer.token("ann"), issuer.token("ann", exp=int(time.time()) - 600)]
        verdicts = [is_accepted(cluster, token) for token in tokens]
        checks.holds(f"a clock that is off by {shift} s decides no token's expiry", verdicts == [True, False], verdicts)


def main():
    checks = Checks()
    with tempfile.TemporaryDirectory() as name, Cluster(pathlib.Path(name) / "cluster") as cluster:
        admin = Session(cluster, 0)
        check_extensions(checks, cluster, admin)
        check_pause(checks, cluster, admin)
        check_wrong_clock(checks, cluster, admin)
    checks.end()


if __name__ == "__main__":
    main()
