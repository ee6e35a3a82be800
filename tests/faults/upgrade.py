"""A rolling upgrade, a rollback and a second upgrade of three nodes under load.

    ./dev faults upgrade [--old BINARY] [--seconds 240] [--dir DIR]

The nodes go from the old build to the new one, back, and forward again, one at a time. The old build is BINARY, or else
the light build, which then claims only the old cluster version. The bank workload and a retrying writer use all nodes
meanwhile. A feature of the new version must be refused until the upgrade is finalized, and finalizing must be refused
while an old node runs. Large writes run through a new node before and after finalizing. Fails when a check is missed.
"""

import argparse
import collections
import contextlib
import http.client
import itertools
import pathlib
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time
import typing

import psycopg

from tests.faults.invariants import check_cluster, check_history
from tests.faults.write_model import Model
from tests.harness.checks import Checks, wait_for
from tests.harness.servers import READY_SECONDS, FlareDB
from tests.harness.systems import logs_on_failure

NODES = 3
# `OLDEST` and `LATEST` of proto/src/version.rs.
OLD_CLUSTER_VERSION = 8
NEW_CLUSTER_VERSION = 9
# A statement that needs the new cluster version, and its SQLSTATE until the upgrade is finalized.
GATED_STATEMENT = "CREATE EXTENSION IF NOT EXISTS unaccent"
NOT_FINALIZED = "55000"
# What a client may see while nodes restart. "connection" stands for errors without an SQLSTATE.
# Release 0.2 reports an unknown outcome as 40003.
ALLOWED_ERRORS = {"connection", "57P01", "57P03", "40001", "40003", "08007"}
# The time under load after each restart.
PAUSE_SECONDS = 2
# The time in which all nodes must learn of the finalized version.
PROPAGATION_SECONDS = 30
# Bank transactions per second. The limit keeps the history small enough to check.
BANK_RATE = 100
LARGE_ROWS = 20_000


class Build(typing.NamedTuple):
    """A binary, and the flags with which its nodes start."""

    binary: str
    flags: list[str]


class MixedCluster(FlareDB):
    """A cluster whose nodes each run the build in `builds`. `ctl` uses the binary of the node that it asks."""

    def __init__(self, folder, old):
        super().__init__(folder, pinned=False, count=NODES)
        acting_old = Build(self.binary, [f"--cluster-versions={OLD_CLUSTER_VERSION}-{OLD_CLUSTER_VERSION}"])
        self.old = Build(str(old.resolve()), []) if old else acting_old
        self.new = Build(self.binary, [])
        self.builds = [self.old] * NODES

    def start(self, n):
        self.binary, self.flags = self.builds[n]
        return super().start(n)

    def command(self, n, program, *arguments):
        return [self.builds[n].binary, *super().command(n, program, *arguments)[1:]]

    def replace(self, n, build):
        """Stops node `n` promptly, starts it with `build`, and waits until it is ready."""
        self.hurry(n)
        try:
            self.processes[n].wait(READY_SECONDS)
        except subprocess.TimeoutExpired:
            self.kill(n)
            raise SystemExit(f"node {n + 1} did not exit within {READY_SECONDS} s of SIGTERM") from None
        self.builds[n] = build
        self.restart(n)
        wait_for(f"/readyz of node {n + 1}", READY_SECONDS, lambda: self.is_ready(n))

    def is_ready(self, n):
        if (code := self.processes[n].poll()) is not None:
            raise SystemExit(f"node {n + 1} exited with code {code} under {self.builds[n]}")
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.http[n], timeout=5)) as connection:
            try:
                connection.request("GET", "/readyz")
                return connection.getresponse().status == 200
            except (OSError, http.client.HTTPException):
                return False

    def connect(self, n):
        return psycopg.connect(host="127.0.0.1", port=self.sql[n], user="postgres", autocommit=True, connect_timeout=10)


class Writer:
    """Inserts consecutive ids during a `with` block. After an error it retries the same id on the next node."""

    def __init__(self, cluster):
        self.cluster, self.stop, self.thread = (
            cluster,
            threading.Event(),
            threading.Thread(target=self.write, daemon=True),
        )
        # The ids below this number are acknowledged.
        self.acknowledged = 0
        self.errors, self.messages = collections.Counter(), {}

    def __enter__(self):
        with self.cluster.connect(0) as session:
            session.execute("CREATE TABLE upgrade_writes (id bigint PRIMARY KEY)")
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.stop.set()
        self.thread.join(READY_SECONDS)

    def write(self):
        for node in itertools.cycle(range(NODES)):
            try:
                with self.cluster.connect(node) as session:
                    while not self.stop.wait(0.01):
                        # The previous attempt may have committed without an answer.
                        session.execute(
                            "INSERT INTO upgrade_writes VALUES (%s) ON CONFLICT DO NOTHING", (self.acknowledged,)
                        )
                        self.acknowledged += 1
            except psycopg.Error as error:
                kind = error.sqlstate or (
                    "connection" if isinstance(error, psycopg.OperationalError) else type(error).__name__
                )
                self.errors[kind] += 1
                self.messages[kind] = str(error)
            if self.stop.wait(0.05):
                return

    def check(self, checks):
        unexpected = {kind: self.messages[kind] for kind in self.errors.keys() - ALLOWED_ERRORS}
        checks.holds("the writer does not hang", not self.thread.is_alive())
        checks.holds("the writer sees only allowed errors", not unexpected, f"{dict(self.errors)} {unexpected or ''}")
        for n in range(NODES):
            with self.cluster.connect(n) as session:
                lost = set(range(self.acknowledged)) - {
                    row[0] for row in session.execute("SELECT id FROM upgrade_writes")
                }
            checks.holds(
                f"node {n + 1} has all acknowledged rows",
                self.acknowledged and not lost,
                f"{len(lost)} of {self.acknowledged} lost",
            )


def run_gated_statement(cluster, n):
    """Returns "ok" or the SQLSTATE."""
    try:
        with cluster.connect(n) as session:
            session.execute(GATED_STATEMENT)
    except psycopg.Error as error:
        return error.sqlstate or str(error)
    return "ok"


def finalize(cluster, n):
    return subprocess.run(cluster.command(n, "ctl", "cluster", "finalize-upgrade"), capture_output=True, text=True)


def write_large(cluster, checks, model, step, gateway):
    """Runs large writes through one node, and reads the result through the next."""
    for kind in ["copy", "update", "delete"]:
        model.write(kind, model.prepare(kind, LARGE_ROWS), LARGE_ROWS)
    with cluster.connect(gateway) as session:
        model.execute(session)
    with cluster.connect((gateway + 1) % NODES) as session:
        differences = model.differences(session, model.read(session))
    checks.holds(f"{step}: a large COPY, UPDATE and DELETE leave the right rows", not differences, differences)


def roll(cluster, checks, model, name, build):
    """Replaces each node's build in turn, and checks after each that the new version is still unavailable."""
    for n in range(NODES):
        began = time.monotonic()
        cluster.replace(n, build)
        print(f"{name}: node {n + 1} is ready after {time.monotonic() - began:.1f} s", flush=True)
        time.sleep(PAUSE_SECONDS)
        new_nodes = [m for m in range(NODES) if cluster.builds[m] == cluster.new]
        if not new_nodes:
            continue
        step, state = f"{name}, {len(new_nodes)} new", run_gated_statement(cluster, new_nodes[-1])
        checks.holds(f"{step}: the gated statement fails with {NOT_FINALIZED}", state == NOT_FINALIZED, state)
        if n in (0, NODES - 1):
            write_large(cluster, checks, model, step, new_nodes[-1])
        if len(new_nodes) < NODES:
            done = finalize(cluster, new_nodes[-1])
            is_refused = done.returncode != 0
            checks.holds(f"{step}: finalize-upgrade is refused", is_refused, done.stderr.strip().split("\n")[0])


def eventually(condition):
    with contextlib.suppress(SystemExit):
        return wait_for("the new cluster version", PROPAGATION_SECONDS, condition, every=0.5)[0]
    return False


def finish_upgrade(cluster, checks):
    done = finalize(cluster, 0)
    checks.holds("finalize-upgrade succeeds", done.returncode == 0, done.stderr.strip().split("\n")[0])
    if done.returncode != 0:
        return
    is_new = eventually(lambda: cluster.ctl("cluster", "status").get("cluster_version") == NEW_CLUSTER_VERSION)
    checks.holds(f"the cluster version is {NEW_CLUSTER_VERSION}", is_new)
    for n in range(NODES):
        checks.holds(
            f"the gated statement succeeds on node {n + 1}", eventually(lambda: run_gated_statement(cluster, n) == "ok")
        )


def start_bank(stack, cluster, folder, seconds):
    dsn = ["--dsn", ",".join(f"127.0.0.1:{port}" for port in cluster.sql)]
    subprocess.run([cluster.new.binary, "workload", "init", "bank", *dsn], check=True, stdout=subprocess.DEVNULL)
    options = [
        "--prepared",
        "--sessions",
        2 * NODES,
        "--rate",
        BANK_RATE,
        "--duration",
        f"{seconds}s",
        "--history",
        folder / "bank.history",
    ]
    with open(folder / "bank.out", "w") as output:
        bank = subprocess.Popen(
            [cluster.new.binary, "workload", "run", "bank", *dsn, *map(str, options)], stdout=output, stderr=output
        )
    stack.callback(bank.kill)
    return bank


def upgrade(stack, cluster, folder, checks, seconds):
    bank, bank_ends = start_bank(stack, cluster, folder, seconds), time.monotonic() + seconds
    model = Model("upgrade", random.Random(0))
    with Writer(cluster) as writer:
        time.sleep(PAUSE_SECONDS)
        for name, build in [("upgrade", cluster.new), ("rollback", cluster.old), ("second upgrade", cluster.new)]:
            roll(cluster, checks, model, name, build)
        finish_upgrade(cluster, checks)
        write_large(cluster, checks, model, "finalized", 0)
        left = bank_ends - time.monotonic()
        checks.holds(
            "the bank runs throughout", left > 0 and bank.poll() is None, f"{left:.0f} s of --seconds are left"
        )
        time.sleep(max(0, left))
    check_history(folder, checks, "bank", bank)
    writer.check(checks)
    check_cluster(cluster, checks)


def main():
    parser = argparse.ArgumentParser(
        prog="./dev faults upgrade", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--old", type=pathlib.Path, metavar="BINARY", help="the build to upgrade from; by default the light one"
    )
    parser.add_argument(
        "--seconds", type=int, default=240, help="the duration of the bank workload; it must outlast all restarts"
    )
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options, checks = parser.parse_args(), Checks()
    # SIGTERM unwinds the stack as Ctrl-C does, so that the servers are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-upgrade-", dir=options.dir))
        )
        cluster = MixedCluster(folder / "flaredb", options.old)
        stack.enter_context(cluster)
        with logs_on_failure(folder):
            upgrade(stack, cluster, folder, checks, options.seconds)
            checks.end()


if __name__ == "__main__":
    main()
