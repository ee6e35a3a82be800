"""A cluster of three nodes subscribes to a bank workload, while the node of its worker is killed or paused and the
publisher fails.

    ./dev faults subscription [--publisher postgresql|flaredb] [--changes 200000] [--rounds 12]

The rounds take turns: kill -9 of the worker's node, a pause of that node until another has taken over, and a crash of
the publisher or one of its nodes. Fails if a transfer is lost or doubled, a balance differs, or a reader ever sees a
wrong sum.
"""

import argparse
import contextlib
import pathlib
import signal
import sys
import tempfile
import threading

import psycopg

from tests.compat.replication import bank
from tests.compat.replication.__main__ import PATIENCE_SECONDS, PUBLISHERS, ask
from tests.harness.arguments import positive
from tests.harness.checks import Checks, wait_for
from tests.harness.servers import FlareDB

# A process id has its node's store id above these bits.
PID_BITS = 21
TAKEOVER_SECONDS_AT_MOST = 30
AUDIT_PAUSE_SECONDS = 0.2


class Auditor(threading.Thread):
    """Reads the bank's sum on the subscriber for the duration of a `with` block."""

    def __init__(self, ports):
        super().__init__()
        self.ports, self.stop, self.sums = ports, threading.Event(), []

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.stop.set()
        self.join()

    def run(self):
        while not self.stop.wait(AUDIT_PAUSE_SECONDS):
            if (total := ask(self.ports, f"SELECT sum(n) FROM {bank.ACCOUNTS_TABLE}")) is not None:
                self.sums.append(total)


def await_worker(ports, other_than=None):
    """Waits until a worker streams, on another store than `other_than`.

    Returns its store id and the elapsed seconds.
    """
    query = f"SELECT max(pid >> {PID_BITS}) FROM flaredb.subscriptions WHERE state = 'streaming' AND pid >> {PID_BITS} <> {other_than or 0}"
    return wait_for("a worker streams", PATIENCE_SECONDS, lambda: ask(ports, query), every=0.3)


@contextlib.contextmanager
def killed(cluster, n):
    cluster.kill(n)
    yield
    cluster.restart(n)


@contextlib.contextmanager
def paused(cluster, n):
    """The worker wakes up in the middle of its work, and must find that it is fenced."""
    cluster.processes[n].send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        cluster.processes[n].send_signal(signal.SIGCONT)


def disturb(publisher, cluster, load, options):
    """Lets the load run round by round, with a fault in the middle of each.

    Returns the seconds that each takeover took.
    """
    nodes, share, takeovers = {cluster.store(n): n for n in range(cluster.count)}, options.changes / options.rounds, []
    for number in range(options.rounds):
        store, _ = await_worker(cluster.sql)
        load.allowed = (number + 1) * share
        wait_for("the load goes on", PATIENCE_SECONDS, lambda: load.changes >= (number + 0.5) * share, every=0.01)
        if number % 3 == 2:
            with publisher.without_node(number // 3 % 3):
                pass
        else:
            with (killed, paused)[number % 3](cluster, nodes[store]):
                takeovers.append(
                    await_worker([port for n, port in enumerate(cluster.sql) if n != nodes[store]], store)[1]
                )
        for port in (*cluster.sql, *publisher.client_ports()):
            wait_for("all nodes serve", PATIENCE_SECONDS, lambda: ask([port], "SELECT true"))
        wait_for("the load goes on", PATIENCE_SECONDS, lambda: load.changes >= load.allowed)
    return takeovers


def follow(publisher, cluster, options, checks):
    ports = publisher.client_ports()
    bank.create(ports)
    with bank.Load(ports) as load:
        with bank.connect(cluster.sql) as session:
            # The table of transfers has no key here, so that a transaction that is applied twice shows.
            session.execute(f"{bank.ACCOUNTS_DDL}; {bank.TRANSFERS_DDL}")
            session.execute(
                f"CREATE SUBSCRIPTION bank CONNECTION '{bank.conninfo(ports)}' PUBLICATION {bank.PUBLICATION}"
            )
        with Auditor(cluster.sql) as auditor:
            takeovers = disturb(publisher, cluster, load, options)
    expected = bank.close(ports)
    checks.say(f"       {load.changes:,} changes in {load.transactions:,} transactions; {options.rounds} faults")
    has_last = f"SELECT EXISTS (SELECT FROM transfers WHERE id = {bank.LAST_ID})"
    wait_for("the last transfer arrives", PATIENCE_SECONDS, lambda: ask(cluster.sql, has_last), every=0.3)
    with bank.connect(cluster.sql) as session:
        replica = bank.Replica.read(session)
        session.execute("DROP SUBSCRIPTION bank")
    replica.commits, replica.wrong_sums = len(auditor.sums), sum(total != bank.TOTAL for total in auditor.sums)
    replica.compare("the subscriber", expected, checks)
    checks.at_most(
        "the longest takeover",
        max(takeovers),
        TAKEOVER_SECONDS_AT_MOST,
        "s",
        ", ".join(f"{seconds:.1f}" for seconds in takeovers),
    )
    checks.holds("no slot is left", ask(ports, "SELECT count(*) FROM pg_replication_slots") == 0)


def main():
    parser = argparse.ArgumentParser(
        prog="./dev faults subscription", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--publisher", choices=PUBLISHERS, default="postgresql")
    parser.add_argument("--changes", type=positive, default=200_000, help="the number of changed rows")
    parser.add_argument("--rounds", type=positive, default=12, help="the number of faults")
    options, checks = parser.parse_args(), Checks()
    with tempfile.TemporaryDirectory(prefix="flaredb-subscription-") as name:
        folder = pathlib.Path(name)
        # PostgreSQL runs as another user than root.
        folder.chmod(0o755)
        try:
            with (
                PUBLISHERS[options.publisher](folder / "publisher") as publisher,
                FlareDB(folder / "subscriber", pinned=False) as cluster,
            ):
                follow(publisher, cluster, options, checks)
            checks.end()
        except (SystemExit, psycopg.Error):
            for log in sorted(folder.glob("*/*.log")):
                print(f"  {log.relative_to(folder)}: {log.read_text(errors='replace')[-2000:]}", file=sys.stderr)
            raise


if __name__ == "__main__":
    main()
