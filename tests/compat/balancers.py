"""The book's settings for HAProxy, PgBouncer and a list of hosts, in front of three nodes of which one restarts.

./dev compat balancers
"""

import concurrent.futures
import contextlib
import os
import pathlib
import re
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time

import psycopg

from tests.harness import balancers
from tests.harness.balancers import HAProxy, PgBouncer
from tests.harness.checks import Checks, wait_for
from tests.harness.servers import READY_SECONDS, SecuredFlareDB, reference_bin

# The clients of each way. HAProxy gives two of them to each node.
CLIENTS = 6
# More than the sum of the default phases of a stop.
STOP_SECONDS = 210
# The default of --stop-unready-time.
UNREADY_SECONDS = 10
STARTUP = struct.pack("!ii", 23, 3 << 16) + b"user\0postgres\0\0"
NODE_PORT = "SELECT current_setting('port')::int"


def connect(port, **options):
    return psycopg.connect(host="127.0.0.1", port=port, user="postgres", autocommit=True, **options)


def value(session, query):
    return session.execute(query).fetchone()[0]


def answer_to(port, source, request):
    """What the SQL port sends to a client at the address `source`, until it hangs up."""
    answer = b""
    with socket.create_connection(("127.0.0.1", port), timeout=30, source_address=(source, 0)) as client:
        client.sendall(request)
        with contextlib.suppress(ConnectionResetError):
            while part := client.recv(4096):
                answer += part
    return answer


def check_proxy_protocol(checks, cluster, haproxy):
    with connect(haproxy.port) as session:
        address = value(session, "SELECT host(client_addr) FROM pg_stat_activity WHERE pid = pg_backend_pid()")
    checks.holds("a node sees the client's address, and not HAProxy's", address == "127.0.0.1", address)

    for name, request in [("a login without a header", STARTUP), ("a broken header", b"PROXY TCP4 nonsense\r\n")]:
        answer = answer_to(cluster.sql[0], balancers.HAPROXY_ADDRESS, request)
        checks.holds(f"{name} from HAProxy's address gets 08P01", b"C08P01" in answer and b"PROXY protocol" in answer)

    answer = answer_to(cluster.sql[0], "127.0.0.1", b"PROXY TCP4 127.0.0.9 127.0.0.1 1000 5433\r\n" + STARTUP)
    checks.holds("a header from another address is refused", b"C08P01" in answer and b"must be listed" in answer)


def check_cancel(checks, cluster, haproxy):
    """The request takes a connection of its own, which HAProxy gives to a node without one."""
    sleepers = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query = 'SELECT pg_sleep(30)'"
    with (
        connect(haproxy.port) as session,
        connect(cluster.sql[0]) as monitor,
        concurrent.futures.ThreadPoolExecutor() as threads,
    ):
        sleep = threads.submit(session.execute, "SELECT pg_sleep(30)")
        wait_for("the statement runs", READY_SECONDS, lambda: value(monitor, sleepers))
        session.cancel()
        checks.holds("a cancel request passes HAProxy", isinstance(sleep.exception(), psycopg.errors.QueryCanceled))


def check_list_of_hosts(checks, cluster):
    [url] = re.findall(r"^postgresql://.*$", balancers.PAGE.read_text(), re.MULTILINE)
    for n, port in enumerate(cluster.sql):
        url = url.replace(f"10.0.0.{n + 1}:5433", f"127.0.0.1:{port}")

    def node_of(url):
        # SHOW needs no other node.
        psql = [reference_bin() / "psql", "-XAtc", "SHOW port", url]
        return int(subprocess.check_output(psql, timeout=READY_SECONDS))

    seen = set()
    wait_for("the list of hosts reaches each node", READY_SECONDS, lambda: seen.add(node_of(url)) or len(seen) == 3)
    checks.holds("the list of hosts reaches each node", seen == set(cluster.sql))

    cluster.processes[0].send_signal(signal.SIGSTOP)
    try:
        port = node_of(url.replace("load_balance_hosts=random", "load_balance_hosts=disable"))
    finally:
        cluster.processes[0].send_signal(signal.SIGCONT)
    checks.holds("the list of hosts passes over a first node that hangs", port in cluster.sql[1:])
    cluster.wait_for_all_nodes()


class Clients:
    """Run transactions without ever repeating one. Each renews its connection at the age of `lifetime` seconds."""

    def __init__(self, name, open_session, lifetime):
        self.name = name
        self.open_session = open_session
        self.lifetime = lifetime
        self.errors = []
        # The SQL port of the node of each committed transaction.
        self.commits = []
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self.run, daemon=True) for _ in range(CLIENTS)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join(READY_SECONDS)
            if thread.is_alive():
                self.errors.append("a client hangs")

    def run(self):
        try:
            while not self.stopping.is_set():
                with self.open_session() as session:
                    end = time.monotonic() + self.lifetime
                    while time.monotonic() < end and not self.stopping.is_set():
                        self.commits.append(self.transact(session))
        except psycopg.Error as error:
            self.errors.append(f"{error.sqlstate}: {error}")

    def transact(self, session):
        with session.transaction():
            session.execute("INSERT INTO visits (way) VALUES (%s)", [self.name])
            session.execute("SELECT pg_sleep(0.2)")
            return value(session, NODE_PORT)

    def wait_for_commit_on(self, port):
        known = len(self.commits)
        has_one = lambda: self.errors or port in self.commits[known:]
        wait_for(f"{self.name}: a commit on the node at {port}", READY_SECONDS, has_one)


def restart(checks, cluster, haproxy, n):
    cluster.processes[n].terminate()
    _, seconds = wait_for("HAProxy takes the node out", STOP_SECONDS, lambda: n not in haproxy.nodes_in_use())
    checks.at_most("HAProxy takes the node out after", seconds, UNREADY_SECONDS, "s")

    code = cluster.processes[n].wait(STOP_SECONDS)
    checks.holds("the node stops in order", code == 0, f"exit code {code}")
    cluster.restart(n)
    wait_for("HAProxy takes the node back", READY_SECONDS, lambda: n in haproxy.nodes_in_use())


def check_restart(checks, cluster, haproxy, pgbouncer):
    with connect(haproxy.port) as session:
        session.execute("CREATE TABLE visits (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), way text)")

    n = cluster.pd_leader()
    # Each session of the list tries the node that restarts first.
    ports = ",".join(map(str, cluster.sql[n:] + cluster.sql[:n]))
    by_list = lambda: psycopg.connect(host="127.0.0.1," * 2 + "127.0.0.1", port=ports, user="postgres", autocommit=True)
    by_pgbouncer = lambda: connect(pgbouncer.port, sslmode="disable", prepare_threshold=None)
    lifetime = balancers.pool_lifetime_seconds()
    ways = [
        Clients("HAProxy", lambda: connect(haproxy.port), lifetime),
        Clients("PgBouncer", by_pgbouncer, float("inf")),
        Clients("a list of hosts", by_list, lifetime),
    ]

    with contextlib.ExitStack() as running:
        for clients in ways:
            running.enter_context(clients).wait_for_commit_on(cluster.sql[n])
        restart(checks, cluster, haproxy, n)
        for clients in ways:
            clients.wait_for_commit_on(cluster.sql[n])

    with connect(haproxy.port) as session:
        rows = dict(session.execute("SELECT way, count(*) FROM visits GROUP BY way").fetchall())
    for clients in ways:
        checks.holds(f"{clients.name}: no error", not clients.errors, "; ".join(clients.errors))
        commits = len(clients.commits)
        checks.holds(
            f"{clients.name}: a row for each commit", rows.get(clients.name, 0) == commits, f"{commits} commits"
        )


def main():
    if sys.argv[1:]:
        sys.exit(__doc__)
    checks = Checks()

    with tempfile.TemporaryDirectory(prefix="flaredb-balancers-") as name:
        folder = pathlib.Path(name)
        # PgBouncer may run as another user.
        folder.chmod(0o711)
        with (
            SecuredFlareDB(folder / "flaredb", balancers.NODE_FLAGS, pinned=False) as cluster,
            HAProxy(folder / "haproxy", zip(cluster.sql, cluster.http)) as haproxy,
            PgBouncer(folder / "pgbouncer", cluster, haproxy) as pgbouncer,
        ):
            os.environ.update(cluster.login)
            check_proxy_protocol(checks, cluster, haproxy)
            check_cancel(checks, cluster, haproxy)
            check_restart(checks, cluster, haproxy, pgbouncer)
            check_list_of_hosts(checks, cluster)
    checks.end()


if __name__ == "__main__":
    main()
