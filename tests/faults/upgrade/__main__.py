"""A rolling upgrade, a rollback and a second upgrade of three nodes under load, with every feature in use.

    ./dev faults upgrade [--old BINARY] [--certificates] [--seconds 540] [--rate 100] [--restores NAME,…]

The old build is BINARY, or else the light build, which then claims only the old cluster version. It founds an encrypted
cluster, sets up all that `features.py` and `services.py` list, takes two backups and sets a schedule. The nodes then go
to the new build, back, and forward again, one at a time, and the upgrade is finalized. The bank workload and a retrying
writer use all nodes meanwhile.

At each stage, the rows and definitions must be those that the stage before has left. Each feature is then changed
through one node and checked through another; in a mixed cluster, in both directions between the builds. A feature of
the new version must be refused until the upgrade is finalized, and finalizing must be refused while an old node runs.
In the end the backups are restored into new clusters, and a standby of the old build is upgraded and promoted.
Fails when a check is missed.
"""

import argparse
import contextlib
import pathlib
import random
import signal
import sys
import tempfile
import time

import psycopg

from tests.faults.invariants import check_cluster, check_history
from tests.faults.maintenance.__main__ import some_of
from tests.faults.together.patience import exit_status, require, until
from tests.faults.upgrade import NEW_CLUSTER_VERSION
from tests.faults.upgrade.backups import Backups
from tests.faults.upgrade.cluster import NODES, MixedCluster, Releases, make_certificates
from tests.faults.upgrade.contents import compare_contents, read_contents
from tests.faults.upgrade.features import EXTENSIONS, FEATURES
from tests.faults.upgrade.load import Writer, start_bank
from tests.faults.upgrade.services import all_services
from tests.faults.upgrade.stage import DATABASE, Stage
from tests.faults.write_model import Model
from tests.harness.checks import Checks
from tests.harness.systems import logs_on_failure

# A statement that needs the new cluster version, and its SQLSTATE until the upgrade is finalized.
GATED_STATEMENT = "CREATE EXTENSION IF NOT EXISTS unaccent"
NOT_FINALIZED = "55000"
# The time under load after each restart.
PAUSE_SECONDS = 2
# The time in which all nodes must learn of the finalized version.
PROPAGATION_SECONDS = 30

RESTORES = {
    "full": lambda backups: backups.restore_by_hand("old"),
    "incremental": lambda backups: backups.restore_by_hand("old again"),
    "rolled-back": lambda backups: backups.restore_time("rollback, 0 new"),
    "finalized": lambda backups: backups.restore_time("finished"),
    "into-old": lambda backups: backups.restore_with_old("second upgrade, 3 new"),
    "standby": lambda backups: backups.upgrade_standby("second upgrade, 3 new", "finished"),
}


class Run:
    def __init__(self, cluster, backups, large_rows):
        self.cluster = cluster
        self.backups = backups
        self.releases = backups.releases
        self.services = backups.services
        self.checks = backups.checks
        self.large_rows = large_rows
        self.model = Model("upgrade", random.Random(0))
        self.features = FEATURES | self.services
        self.uses = 0
        # What the last stage has left.
        self.contents = None
        self.began = time.monotonic()

    def announce(self, text):
        print(f"{time.monotonic() - self.began:4.0f} s  {text}", flush=True)

    def stage(self, name, writer=0, reader=1):
        return Stage(name, self.cluster, self.checks, self.uses, writer, reader)

    def set_up(self):
        self.announce("the old build sets the features up")
        stage = self.stage("old")
        self.cluster.admit_clients()
        stage.write(f"CREATE DATABASE {DATABASE}", "postgres")
        stage.write("CREATE SCHEMA live; CREATE TABLE live.writes (id bigint PRIMARY KEY)")
        for extension in EXTENSIONS.split():
            stage.write(f'CREATE EXTENSION "{extension}"')
        if not stage.check(
            "the features are set up", {name: feature.set_up for name, feature in self.features.items()}
        ):
            self.checks.end()

        self.backups.set_up(stage)
        for name in ["old", "old again"]:
            self.visit(name, 0, 1)
            self.stage(name).check("a backup is taken", {"backup": self.backups.take})

        # The new build takes no backup while this branch is unfilled.
        self.services["branches"].add_unfilled(self.stage("old again"))

    def visit(self, name, writer, reader):
        """Uses each feature through the node `writer`, and checks it through `reader`."""
        self.announce(f"{name}: writing through node {writer + 1}, reading through node {reader + 1}")
        self.uses += 1
        stage = self.stage(name, writer, reader)
        if self.contents:
            stage.check("nothing has changed", {"contents": lambda _: compare_contents(stage, reader, self.contents)})

        stage.check("the features take changes", {name: feature.use for name, feature in self.features.items()})
        stage.check("the features work", {name: feature.verify for name, feature in self.features.items()})
        self.end_stage(stage)

    def end_stage(self, stage):
        self.contents = read_contents(stage, stage.reader)
        stage.check("the schedule covers it", {"log": lambda _: self.backups.mark(stage, self.contents)})

    def roll(self, name, build, mixed_after):
        """Replaces each node's build in turn. The features are visited at the end, and after the node `mixed_after`."""
        for n in range(NODES):
            self.await_permission(name, n)
            self.cluster.replace(n, build)
            self.announce(f"{name}: node {n + 1} is ready")
            time.sleep(PAUSE_SECONDS)

            new_nodes = self.new_nodes()
            step = f"{name}, {len(new_nodes)} new"
            if new_nodes:
                self.check_gates(step, new_nodes)
            if new_nodes and n in (0, NODES - 1):
                self.write_large(step, new_nodes[-1])

            if n == mixed_after:
                self.visit(step, n, n + 1)
                self.visit(f"{step}, reversed", n + 1, n)
            elif n == NODES - 1:
                self.visit(step, n, 0)

    def new_nodes(self):
        return [n for n in range(NODES) if self.cluster.builds[n] == self.releases.new]

    def await_permission(self, name, n):
        """Asks whether node `n` may stop, as the manual says. Only a new node knows that question."""
        if new_nodes := self.new_nodes():
            stage = self.stage(name, reader=new_nodes[0])
            question = ["store", "may-stop", stage.store(n), "--reserve", "--wait"]
            stage.check(f"node {n + 1} may stop", {"ctl": lambda _: self.cluster.call(stage.reader, "ctl", *question)})

    def check_gates(self, step, new_nodes):
        state = self.run_gated_statement(new_nodes[-1])
        self.checks.holds(f"{step}: the gated statement fails with {NOT_FINALIZED}", state == NOT_FINALIZED, state)

        if len(new_nodes) < NODES:
            done = self.cluster.finalize(new_nodes[-1])
            self.checks.holds(f"{step}: finalize-upgrade is refused", done.returncode != 0, first_line(done.stderr))

    def run_gated_statement(self, n):
        """Returns "ok" or the SQLSTATE."""
        try:
            with self.cluster.connect(n) as session:
                session.execute(GATED_STATEMENT)
        except psycopg.Error as error:
            return error.sqlstate or str(error)
        return "ok"

    def write_large(self, step, gateway):
        """Runs large writes through one node, and reads the result through the next."""
        for kind in ["copy", "update", "delete"]:
            self.model.write(kind, self.model.prepare(kind, self.large_rows), self.large_rows)
        with self.cluster.connect(gateway) as session:
            self.model.execute(session)

        with self.cluster.connect((gateway + 1) % NODES) as session:
            differences = self.model.differences(session, self.model.read(session))
        self.checks.holds(f"{step}: a large COPY, UPDATE and DELETE leave the right rows", not differences, differences)

    def finalize(self):
        self.backups.keep_unfinalized()
        done = self.cluster.finalize(0)
        self.checks.holds("finalize-upgrade succeeds", done.returncode == 0, first_line(done.stderr))
        if done.returncode != 0:
            self.checks.end()

        def soon(what, condition):
            self.stage("finalized").check(what, {"waiting": lambda _: until(what, condition, PROPAGATION_SECONDS)})

        has_version = lambda: self.cluster.ctl("cluster", "status").get("cluster_version") == NEW_CLUSTER_VERSION
        soon(f"the cluster version is {NEW_CLUSTER_VERSION}", has_version)
        for n in range(NODES):
            soon(f"the gated statement succeeds on node {n + 1}", lambda: self.run_gated_statement(n) == "ok")

        self.visit("finalized", 0, 1)
        self.write_large("finalized", 0)

        self.stage("finalized").check("the old build no longer starts", {"start": self.start_old_build})
        for n in range(NODES):
            self.await_permission("restart", n)
            self.cluster.replace(n, self.releases.new)
        self.visit("restarted", 1, 2)

    def start_old_build(self, _):
        self.cluster.stop(0)
        self.cluster.builds[0] = self.releases.old
        self.cluster.restart(0)
        try:
            status = exit_status("the old node", self.cluster.processes[0])
            last_words = (self.cluster.folder / "node1.log").read_text().splitlines()[-1]
        finally:
            self.cluster.replace(0, self.releases.new)
        require(status != 0 and "cluster version" in last_words, f"it ends with {status}: {last_words}")

    def finish(self):
        """Ends what the old build has begun, and left open through all stages."""
        stage = self.stage("finished")
        endings = {name: service.finish for name, service in self.services.items()}
        stage.check("what the old build has left open is ended", endings)
        self.end_stage(stage)
        stage.check(
            "a database of the old build restores", {"restore": lambda _: self.backups.restore_database(stage, "old")}
        )
        stage.check("the place of the old build takes a new backup", {"backup": self.backups.take})
        stage.check("the new build verifies all backups", {"verify": self.backups.verify_places})

    def purge(self):
        """Collects the old versions and dropped tables of both builds."""
        stage = self.stage("purged")
        stage.check("the purge ends", {"ctl": lambda _: self.cluster.call(0, "ctl", "cluster", "purge")})
        stage.check("nothing has changed", {"contents": lambda _: compare_contents(stage, 0, self.contents)})
        stage.check("the features work", {name: feature.verify for name, feature in FEATURES.items()})
        stage.check("the branches work", {"branches": self.services["branches"].verify})


def first_line(text):
    return text.strip().split("\n")[0]


def upgrade(stack, run, folder, options):
    run.set_up()

    bank = start_bank(stack, run.cluster, run.releases.new.binary, folder, options.rate, options.seconds)
    bank_ends = time.monotonic() + options.seconds
    with Writer(run.cluster, options.rate) as writer:
        time.sleep(PAUSE_SECONDS)
        run.roll("upgrade", run.releases.new, mixed_after=0)
        run.roll("rollback", run.releases.old, mixed_after=0)
        run.roll("second upgrade", run.releases.new, mixed_after=None)
        run.finalize()

        left = bank_ends - time.monotonic()
        is_running = left > 0 and bank.poll() is None
        run.checks.holds("the bank runs throughout", is_running, f"{left:.0f} s of --seconds are left")
        run.finish()
        time.sleep(max(0, bank_ends - time.monotonic()))

    check_history(folder, run.checks, "bank", bank)
    writer.check(run.checks)
    run.purge()
    check_cluster(run.cluster, run.checks)


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults upgrade", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--old", type=pathlib.Path, metavar="BINARY", help="the build to upgrade from; by default the light one"
    )
    parser.add_argument(
        "--seconds", type=int, default=540, help="the duration of the bank workload; it must outlast all restarts"
    )
    # The limit keeps the bank's history small enough to check.
    parser.add_argument("--rate", type=int, default=100, help="transactions a second, of the bank and of the writer")
    parser.add_argument("--large-rows", type=int, default=20_000, help="the rows of each large write")
    parser.add_argument(
        "--restores", type=some_of(RESTORES), default=list(RESTORES), metavar="NAME,…", help=", ".join(RESTORES)
    )
    parser.add_argument("--certificates", action="store_true", help="TLS, with certificates that the old build makes")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    return parser.parse_args()


def main():
    options = arguments()
    releases = Releases.of(options.old)
    checks = Checks()
    # SIGTERM unwinds the stack as Ctrl-C does, so that the servers are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))

    with tempfile.TemporaryDirectory(prefix="flaredb-upgrade-", dir=options.dir) as name:
        folder = pathlib.Path(name)
        certs = make_certificates(releases.old, folder / "certs") if options.certificates else None
        backups = Backups(folder, releases, certs, all_services(), checks)
        with logs_on_failure(folder):
            with MixedCluster(folder / "flaredb", releases.old, certs) as cluster, contextlib.ExitStack() as stack:
                run = Run(cluster, backups, options.large_rows)
                upgrade(stack, run, folder, options)

            for restore in options.restores:
                run.announce(f"restore: {restore}")
                RESTORES[restore](backups)
            checks.end()


if __name__ == "__main__":
    main()
