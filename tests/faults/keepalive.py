"""Clients vanish while they hold a row lock: all their packets are dropped, in a network namespace of the test's own.

    ./dev faults keepalive [--defaults] [--postgres]

Each client gets short keepalive settings in another way, and vanishes in another state. Fails unless each lock is free
within the set time. A client that only reads slowly must keep its lock.
"""

import argparse
import concurrent.futures
import os
import pathlib
import socket
import subprocess
import sys
import tempfile
import time
from typing import NamedTuple

import psycopg

from tests.harness.checks import Checks, wait_for
from tests.harness.servers import FlareDB, Postgres

KEEPALIVE = {"tcp_keepalives_idle": 2, "tcp_keepalives_interval": 1, "tcp_keepalives_count": 2}
SHORT = {**KEEPALIVE, "client_connection_check_interval": 500}
# The seconds after which SHORT, and FlareDB's defaults, give a client up.
SHORT_SECONDS, DEFAULT_SECONDS = 4.5, 100
# The allowance for a loaded machine, in seconds.
SLACK_SECONDS = 3
# An advisory lock that is held all the time, and one that is released when all clients have vanished.
NEVER_FREE, FREE_LATER = 1, 2
RULES = """table inet vanish {
    set ports { type inet_service; }
    chain input { type filter hook input priority 0; tcp sport @ports drop; tcp dport @ports drop; }
}"""


class Case(NamedTuple):
    name: str
    connection: dict = {}
    # Statements before the client locks its row, and the one that is running when it vanishes.
    before: str = ""
    running: str = ""
    seconds: float = SHORT_SECONDS


def assignments(prefix, settings=SHORT):
    return [f"{prefix} {name} = {value}" for name, value in settings.items()]


def cases(arguments):
    """The cases whose sessions begin before ALTER SYSTEM, in the order in which they connect."""
    by_set, reply = "; ".join(assignments("SET")), f"SELECT pg_advisory_xact_lock_shared({FREE_LATER})"
    options = " ".join(f"-c {name}={value}" for name, value in SHORT.items())
    yield Case("idle, by SET", before="; ".join(assignments("SET", KEEPALIVE)), seconds=4)
    yield Case("idle, by the connection's options", {"options": options})
    yield Case("idle, by ALTER ROLE", {"user": "brief"})
    yield Case("idle, by ALTER ROLE IN DATABASE", {"user": "local"})
    yield Case("waits for a lock", before=by_set, running=f"SELECT pg_advisory_xact_lock({NEVER_FREE})")
    yield Case("sleeps", before=by_set, running="SELECT pg_sleep(600)")
    yield Case("computes", before=by_set, running="DO 'BEGIN LOOP PERFORM md5(random()::text); END LOOP; END'")
    yield Case("a replication connection", {"replication": "database", "options": options})
    yield Case("an unacknowledged reply, with tcp_user_timeout", before="SET tcp_user_timeout = '3s'", running=reply)
    if not arguments.postgres:
        yield Case("an unacknowledged reply", before=by_set, running=reply, seconds=5)
        yield Case(
            "an unacknowledged long result",
            before=by_set,
            running=f"{reply}, repeat('x', 1000) FROM generate_series(1, 20000)",
            seconds=5,
        )


def connect(server, **parameters):
    parameters = {"user": "postgres", "dbname": "postgres", **parameters}
    return psycopg.connect(
        host="127.0.0.1", port=server.sql_port(), autocommit=True, prepare_threshold=None, **parameters
    )


def lock_row(server, row, case):
    client = connect(server, **case.connection)
    client.execute(f"{case.before}; BEGIN; UPDATE t SET v = 1 WHERE id = {row}")
    if case.running:
        client.pgconn.send_query(case.running.encode())
    return client


def port_of(client):
    with socket.socket(fileno=os.dup(client.fileno())) as duplicate:
        return duplicate.getsockname()[1]


def free_at(server, row, seconds):
    """The time at which the row's lock is free; infinity if that takes more than `seconds`."""
    with connect(server, options=f"-c lock_timeout={seconds:.0f}s -c tcp_keepalives_idle=60") as session:
        try:
            session.execute(f"UPDATE t SET v = 2 WHERE id = {row}")
        except psycopg.errors.LockNotAvailable:
            return float("inf")
        return time.monotonic()


def run(server, arguments, checks):
    admin = connect(server)
    admin.execute("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT generate_series(0, 99), 0")
    admin.execute(
        f"CREATE USER brief; CREATE USER local; GRANT ALL ON t TO PUBLIC; SELECT pg_advisory_lock({NEVER_FREE}), pg_advisory_lock({FREE_LATER})"
    )
    admin.execute(
        "; ".join(assignments("ALTER ROLE brief SET") + assignments("ALTER ROLE local IN DATABASE postgres SET"))
    )
    slow = lock_row(
        server,
        99,
        Case(
            "", before="; ".join(assignments("SET")), running="SELECT repeat('x', 1000) FROM generate_series(1, 20000)"
        ),
    )
    chosen = list(cases(arguments))
    if arguments.defaults:
        chosen += [
            Case("idle, by default", seconds=DEFAULT_SECONDS),
            Case("sleeps, by default", running="SELECT pg_sleep(600)", seconds=DEFAULT_SECONDS),
        ]
    clients = [lock_row(server, row, case) for row, case in enumerate(chosen)]
    for statement in [*assignments("ALTER SYSTEM SET"), "SELECT pg_reload_conf()"]:
        admin.execute(statement)
    wait_for("ALTER SYSTEM", 10, lambda: admin.execute("SHOW tcp_keepalives_idle").fetchone() == ("2",))
    chosen.append(Case("sleeps, by ALTER SYSTEM", running="SELECT pg_sleep(600)"))
    clients.append(lock_row(server, len(clients), chosen[-1]))
    active = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND backend_type = 'client backend'"
    wait_for(
        "the statements",
        30,
        lambda: admin.execute(active).fetchone()[0] >= 2 + sum(bool(case.running) for case in chosen),
    )

    ports = ", ".join(str(port_of(client)) for client in clients)
    subprocess.run(["nft", f"add element inet vanish ports {{ {ports} }}"], check=True)
    vanished = time.monotonic()
    admin.execute(f"SELECT pg_advisory_unlock({FREE_LATER})")
    with concurrent.futures.ThreadPoolExecutor(len(chosen) + 1) as pool:
        waits = [pool.submit(free_at, server, row, case.seconds + 20) for row, case in enumerate(chosen)]
        slow_wait = pool.submit(free_at, server, 99, 3 * SHORT_SECONDS)
        for case, wait in zip(chosen, waits):
            checks.at_most(
                f"{case.name}: the lock is free after", wait.result() - vanished, case.seconds + SLACK_SECONDS, "s"
            )
        checks.holds("a client that does not read its result keeps its lock", slow_wait.result() == float("inf"))
    for client in (admin, slow, *clients):
        client.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument(
        "--defaults", action="store_true", help="also wait for clients with the default settings: two minutes"
    )
    parser.add_argument("--postgres", action="store_true", help="run the cases on PostgreSQL instead; needs root")
    parser.add_argument("--in-namespace", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not arguments.in_namespace:
        user = [] if os.getuid() == 0 else ["--map-root-user"]
        os.execvp(
            "unshare",
            ["unshare", "--net", *user, sys.executable, "-B", "-m", __spec__.name, "--in-namespace", *sys.argv[1:]],
        )
    os.environ["PATH"] += ":/usr/sbin"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["nft", "--file", "-"], input=RULES, text=True, check=True)
    checks = Checks()
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        place = pathlib.Path(folder) / "server"
        with Postgres(place, standbys=0) if arguments.postgres else FlareDB(place, pinned=False, count=1) as server:
            run(server, arguments, checks)
    checks.end()


if __name__ == "__main__":
    main()
