"""RocksDB writes its table files slowly or not at all, while the Raft log stays quick and a client writes in bulk.

    ./dev faults slow-flush [--only slow,hung,loads,buffered,minority] [--seconds 60]

slow      each write of a table file takes 1 s on all nodes, and a client inserts 0.4 MB at a time
hung      no such write ends, on any node
loads     as slow, but the client copies into new tables and builds their indexes
buffered  as slow, but the client commits 30 MB at a time
minority  no such write ends on PD's node, and the others are healthy
"""

import argparse
import contextlib
import os
import pathlib
import tempfile
import time
import urllib.request

import psycopg

from tests.harness import shims
from tests.harness.checks import Checks, in_background, wait_for
from tests.harness.servers import FlareDB

SLOW = "slow-writes 1000 *.sst"
HUNG = "slow-writes 3600000 *.sst"
# The smallest memory gives memtables of 16 MiB, which a short run fills several times.
MEMORY = "512MiB"
MOST_MEMTABLE_MIB = 8 * 16
ROW_BYTES = 400_000
LONGEST_PAUSE_SECONDS = 3
RECOVERY_SECONDS = 120


class Cluster(FlareDB):
    def environment(self, n):
        return shims.environment(self.folder, f"node{n + 1}")

    def __exit__(self, *stack):
        self.suffer(range(self.count), "")
        super().__exit__(*stack)

    def suffer(self, nodes, fault):
        for n in nodes:
            shims.set_disk_fault(self.folder, f"node{n + 1}", fault)

    def connect(self, n, database="postgres"):
        return psycopg.connect(host="127.0.0.1", port=self.sql[n], user="postgres", dbname=database, autocommit=True)

    def metric(self, n, name):
        """The sum over the metric's labels."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.http[n]}/metrics", timeout=30) as response:
            lines = response.read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(f"flaredb_{name}"))

    def logs(self):
        return "".join((self.folder / f"node{n + 1}.log").read_text() for n in range(self.count))


class Client:
    """Runs `action` on a session at each call, and counts what happens."""

    def __init__(self, session, action):
        self.session = session
        self.action = action
        self.done = 0
        self.errors = []
        self.longest = 0.0

    def __call__(self):
        started = time.monotonic()
        try:
            self.action(self.session)
            self.done += 1
        except psycopg.Error as error:
            self.errors.append(f"{error.sqlstate} {error}")
        self.longest = max(self.longest, time.monotonic() - started)


def insert(session):
    session.execute("INSERT INTO large (body) VALUES (%b)", [os.urandom(ROW_BYTES)])


def insert_many(session):
    with session.transaction():
        for _ in range(75):
            insert(session)


def load(session):
    table = f"load_{os.urandom(4).hex()}"
    with session.transaction():
        session.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, body text)")
        with session.cursor().copy(f"COPY {table} FROM STDIN") as copy:
            for row in range(10_000):
                copy.write_row((row, os.urandom(400).hex()))
    session.execute(f"CREATE INDEX ON {table} (body)")


def update_of(row):
    return lambda session: session.execute("UPDATE small SET n = n + 1 WHERE id = %s", [row])


def prepare(cluster):
    with cluster.connect(0) as session:
        session.execute("CREATE TABLE small (id int PRIMARY KEY, n int)")
        session.execute("INSERT INTO small SELECT id, 0 FROM generate_series(0, 3) id")
        session.execute("CREATE DATABASE bulk")
    with cluster.connect(0, "bulk") as session:
        session.execute("CREATE TABLE large (id serial PRIMARY KEY, body bytea)")


def run(checks, cluster, name, seconds):
    prepare(cluster)
    nodes = range(cluster.count)
    pd = cluster.pd_leader()
    victims = [pd] if name == "minority" else nodes
    healthy = (pd + 1) % cluster.count

    small_writers = [Client(cluster.connect(n), update_of(n)) for n in nodes]
    large_write = {"loads": load, "buffered": insert_many}.get(name, insert)
    large_writer = Client(cluster.connect(healthy, "bulk"), large_write)
    commit = Client(cluster.connect(healthy), lambda session: session.execute("COMMIT"))
    commit.session.execute("BEGIN")
    update_of(3)(commit.session)

    with contextlib.ExitStack() as stack:
        for client in [*small_writers, large_writer]:
            stack.enter_context(in_background(client, every=0.05))
        stack.callback(cluster.suffer, victims, "")
        cluster.suffer(victims, HUNG if name in ("hung", "minority") else SLOW)
        time.sleep(seconds)

        commit()
        score = min(cluster.metric(n, "store_slow_score") for n in victims)
        memtable_mib = max(cluster.metric(n, "rocksdb_memtable_bytes") for n in nodes) / (1 << 20)
        has_pd_moved = cluster.pd_leader() != pd

    errors = [error for client in [*small_writers, commit] for error in client.errors]
    checks.holds("small writers and an open transaction get no error", not errors, errors[:3])
    checks.at_most("their longest statement", max(c.longest for c in small_writers), LONGEST_PAUSE_SECONDS, "s")
    checks.holds("no catalog lease runs out", "lease ran out" not in cluster.logs())
    checks.holds("RocksDB stops no writes", "Stopping writes" not in cluster.logs())
    checks.holds("PD moves only to a healthy node", has_pd_moved == (name == "minority"))
    # A load ingests its files and fills no memtable, so no flush is waiting.
    if name != "loads":
        checks.holds("the slow score notices", score >= 50, f"{score:.0f}")
    checks.at_most("memtables", memtable_mib, MOST_MEMTABLE_MIB, "MiB")

    detail = f"{large_writer.done} statements, {len(large_writer.errors)} errors {large_writer.errors[:1]}"
    checks.holds("the large writer is only slowed", not large_writer.errors, detail)
    check_recovery(checks, cluster, large_writer)


def check_recovery(checks, cluster, large_writer):
    def is_paid():
        return not any(cluster.metric(n, "store_flush_debt") for n in range(cluster.count))

    wait_for("the flushes catch up", RECOVERY_SECONDS, is_paid)
    large_writer.action(large_writer.session)
    if large_writer.action is insert:
        with cluster.connect(0, "bulk") as session:
            [count] = session.execute("SELECT count(*) FROM large").fetchone()
        checks.holds("exactly the acknowledged rows are stored", count == large_writer.done + 1, count)


def main():
    parser = argparse.ArgumentParser(
        prog="./dev faults slow-flush", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    scenarios = "slow,hung,loads,buffered,minority"
    parser.add_argument("--only", default=scenarios, help="the scenarios, with commas between them")
    parser.add_argument("--seconds", type=int, default=60, help="how long each fault lasts")
    options = parser.parse_args()
    names = options.only.split(",")
    if unknown := set(names) - set(parser.get_default("only").split(",")):
        parser.error(f"no such scenario: {', '.join(sorted(unknown))}")

    checks = Checks()
    for name in names:
        print(name, flush=True)
        with (
            tempfile.TemporaryDirectory(prefix="flaredb-slow-flush-") as folder,
            Cluster(pathlib.Path(folder) / "cluster", flags=["--memory", MEMORY]) as cluster,
        ):
            run(checks, cluster, name, options.seconds)
    checks.end()


if __name__ == "__main__":
    main()
