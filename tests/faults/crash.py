"""Consistency under pgbench, and durability under kill -9, on three nodes.

    ./dev faults crash [--scale 10] [--seconds 30] [--clients 8] [--skip-pgbench] [--encrypt]

First pgbench runs its three scripts in its three query modes. No transaction may fail, and the sums of the four tables
must agree. Then PD's leader, another node, and all three nodes are killed and restarted under a write load. Prints the
longest pause of the writes, and fails when an acknowledged write is lost.
"""

import argparse
import contextlib
import pathlib
import subprocess
import tempfile
import threading
import time

import psycopg

from tests.harness import pgbench
from tests.harness.encryption import EncryptedFlareDB, rotating_keys
from tests.harness.servers import FlareDB

MODES = ["simple", "extended", "prepared"]
WRITERS_A_NODE = 4
# The time under load before and after each kill.
QUIET_SECONDS = 5
PATIENCE_SECONDS = 60


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults crash", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--scale", type=int, default=10)
    parser.add_argument("--seconds", type=int, default=30)
    parser.add_argument("--clients", type=int, default=8)
    parser.add_argument("--skip-pgbench", action="store_true")
    parser.add_argument(
        "--encrypt", action="store_true", help="encrypts the data directories, and rotates all keys during the run"
    )
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    return parser.parse_args()


def main():
    options = arguments()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-crash-", dir=options.dir))
        )
        cluster_class = EncryptedFlareDB if options.encrypt else FlareDB
        cluster = stack.enter_context(cluster_class(folder / "flaredb"))
        stack.enter_context(rotating_keys(cluster))
        if not options.skip_pgbench:
            print(f"pgbench -i -s {options.scale}: {pgbench.initialise(cluster, options.scale):.1f} s", flush=True)
            # tpcb-like runs first, because only it keeps all four sums equal.
            for workload in ["tpcb-like", "simple-update", "select-only"]:
                scripts(cluster, workload, options)
        survive(cluster)
    print("all held")


def scripts(cluster, workload, options):
    for mode in MODES:
        result = pgbench.run(cluster, workload, mode, options.clients, options.seconds)
        print(f"{workload:<14} -M {mode:<9} {result.tps:8.0f} tps, no transaction failed", flush=True)
    sums = [
        int(query(cluster, f"SELECT coalesce(sum({column}), 0) FROM pgbench_{table}"))
        for table, column in [
            ("accounts", "abalance"),
            ("history", "delta"),
            ("tellers", "tbalance"),
            ("branches", "bbalance"),
        ]
    ]
    # simple-update leaves tellers and branches alone.
    agree = len(set(sums)) == 1 if workload == "tpcb-like" else sums[0] == sums[1] and sums[2] == sums[3]
    print(f"  sums: abalance {sums[0]}, delta {sums[1]}, tbalance {sums[2]}, bbalance {sums[3]}")
    if not agree:
        raise SystemExit(f"the sums disagree after {workload}")


def query(cluster, statement):
    psql = ["psql", "-h", "127.0.0.1", "-p", str(cluster.sql_port()), "-U", "postgres", "-Atqc", statement]
    return subprocess.run(psql, check=True, capture_output=True, text=True).stdout.strip()


class Load:
    """Threads that insert distinct numbers, and record when each was acknowledged."""

    def __init__(self, cluster, nodes):
        self.cluster, self.stop, self.acknowledged, self.errors = cluster, threading.Event(), [], {}
        seats = [(node, node * WRITERS_A_NODE + n) for node in nodes for n in range(WRITERS_A_NODE)]
        self.base = int(query(cluster, "SELECT coalesce(max(id), 0) FROM crash")) + 1
        self.threads = [threading.Thread(target=self.write, args=seat) for seat in seats]
        for thread in self.threads:
            thread.start()

    def write(self, node, seat):
        step = 3 * WRITERS_A_NODE
        number = self.base + seat
        while not self.stop.is_set():
            with contextlib.suppress(psycopg.OperationalError):
                with connect(self.cluster, node) as session:
                    while not self.stop.is_set():
                        number += step
                        try:
                            session.execute("INSERT INTO crash VALUES (%s)", (number,), prepare=True)
                        except psycopg.Error as error:
                            self.errors[error.sqlstate] = self.errors.get(error.sqlstate, 0) + 1
                            if session.closed:
                                break
                            continue
                        self.acknowledged.append((time.monotonic(), number))

    def end(self):
        self.stop.set()
        for thread in self.threads:
            thread.join()
        return self.acknowledged


def connect(cluster, node):
    return psycopg.connect(
        host="127.0.0.1", port=cluster.sql[node], user="postgres", dbname="postgres", autocommit=True
    )


def survive(cluster):
    query(cluster, "CREATE TABLE crash (id bigint PRIMARY KEY)")
    leader = cluster.pd_leader()
    one_of_three(cluster, leader, "PD's leader")
    one_of_three(cluster, (cluster.pd_leader() + 1) % 3, "another node")
    all_three(cluster)


def one_of_three(cluster, victim, name):
    load = Load(cluster, [n for n in range(3) if n != victim])
    time.sleep(QUIET_SECONDS)
    killed = time.monotonic()
    cluster.kill(victim)
    time.sleep(2 * QUIET_SECONDS)
    cluster.restart(victim)
    cluster.ctl("cluster", "wait-ready", "--timeout", str(PATIENCE_SECONDS))
    time.sleep(QUIET_SECONDS)
    acknowledged = load.end()
    after = [t for t, _ in acknowledged if t >= killed - 0.5]
    gap = max(b - a for a, b in zip(after, after[1:]))
    print(
        f"kill -9 of {name}: {len(acknowledged)} writes acknowledged, longest pause {gap:.2f} s, errors {load.errors or 'none'}"
    )
    nothing_lost(cluster, acknowledged)


def all_three(cluster):
    load = Load(cluster, [0, 1, 2])
    time.sleep(QUIET_SECONDS)
    cluster.kill(0, 1, 2)
    acknowledged = load.end()
    started = time.monotonic()
    cluster.restart(0, 1, 2)
    number = 0
    while True:
        number -= 1  # An earlier attempt may have committed without an answer.
        try:
            with connect(cluster, 0) as session:
                session.execute("INSERT INTO crash VALUES (%s)", (number,))
                break
        except psycopg.Error:
            if time.monotonic() - started > PATIENCE_SECONDS:
                raise
            time.sleep(0.05)
    took = time.monotonic() - started
    print(
        f"kill -9 of all three: {len(acknowledged)} writes acknowledged before, first write {took:.2f} s after the restart"
    )
    nothing_lost(cluster, acknowledged)


def nothing_lost(cluster, acknowledged):
    for node in range(3):
        with connect(cluster, node) as session:
            found = {row[0] for row in session.execute("SELECT id FROM crash")}
        lost = [number for _, number in acknowledged if number not in found]
        if lost:
            raise SystemExit(f"node {node + 1} lost {len(lost)} acknowledged writes, the first {lost[:5]}")


if __name__ == "__main__":
    main()
