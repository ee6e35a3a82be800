"""TPC-C, a job queue, history checks, DDL, region changes and kill -9, all at once on four nodes.

    ./dev faults soak [--minutes 60] [--seed N] [--shrink N] [--dir DIR]

The first node is never killed, so that its memory use can reveal a leak. Fails when a check or a limit is missed.
"""

import argparse
import collections
import contextlib
import itertools
import pathlib
import random
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time

import psycopg

from tests.faults.invariants import ENDING_SECONDS, check_cluster, check_history
from tests.harness import pgbench, tpcc
from tests.harness.arguments import positive
from tests.harness.report import Report
from tests.harness.systems import error_kind, flaredb

MEMORY_MIB = 1024
# With the default retention the first old version would be collected only after an hour.
FLAGS = ["--memory", f"{MEMORY_MIB}MiB", "--gc-retention", "60"]
HISTORIES = ("append", "bank")
# Rate limits per second. They let all loads run on two cores, and keep the histories small enough to check.
TPCC_RATE, HISTORY_RATE, QUEUE_RATE = 40, 20, 20
QUEUE_WORKERS = 2
# Ranges of the seconds between two kills, and of the seconds for which a node stays down.
KILL_INTERVAL = (10, 50)
DOWN_TIME = (0.5, 9)
# Seconds before the end in which no node is down.
CALM_SECONDS = 5
# The time in which all nodes must be ready again after a restart.
READY_SECONDS = 120
# Above this many regions, merges replace splits.
REGIONS_MAX = 100
# Schema changes of the busy queue table and of a scratch table. Each is safe to repeat after a lost answer.
DDL = [
    "ALTER TABLE soak_jobs ADD COLUMN IF NOT EXISTS priority int DEFAULT 1",
    "CREATE INDEX IF NOT EXISTS soak_jobs_body ON soak_jobs (body)",
    "CREATE TABLE IF NOT EXISTS soak_scratch (id bigint PRIMARY KEY, body text UNIQUE)",
    "INSERT INTO soak_scratch SELECT n, md5(n::text) FROM generate_series(1, 2000) n ON CONFLICT DO NOTHING",
    "ALTER TABLE soak_scratch ALTER COLUMN body TYPE varchar(32)",
    "TRUNCATE soak_scratch",
    "DROP TABLE IF EXISTS soak_scratch",
    "DROP INDEX IF EXISTS soak_jobs_body",
    "ALTER TABLE soak_jobs DROP COLUMN IF EXISTS priority",
]
# Classes of SQLSTATEs that a killed node does not explain.
UNEXPECTED = ("0A", "22", "23", "42", "XX")


class SqlLoad:
    """Threads that repeat `step` on a session, and turn to the next node after an error."""

    def __init__(self, cluster, stop, sessions, pause):
        self.cluster, self.stop, self.pause, self.lock, self.errors = (
            cluster,
            stop,
            pause,
            threading.Lock(),
            collections.Counter(),
        )
        self.threads = [threading.Thread(target=self.work, args=(seat,), daemon=True) for seat in range(sessions)]

    def work(self, seat):
        for node in itertools.count(seat + 1):
            port = self.cluster.sql[node % len(self.cluster.sql)]
            try:
                with psycopg.connect(
                    host="127.0.0.1", port=port, user="postgres", autocommit=True, prepare_threshold=None
                ) as session:
                    while not self.stop.wait(self.pause):
                        self.step(session)
            except psycopg.Error as error:
                with self.lock:
                    self.errors[error_kind(error)] += 1
            if self.stop.wait(0.1):
                return

    def report_errors(self, report, name):
        report.errors(
            f"{name}: errors that no kill explains",
            collections.Counter({k: n for k, n in self.errors.items() if k.startswith(UNEXPECTED)}),
        )
        report.details(
            f"{count} × {error}" for error, count in self.errors.most_common(8) if not error.startswith(UNEXPECTED)
        )


class QueueLoad(SqlLoad):
    """Every job whose INSERT was acknowledged is taken exactly once, or still waits."""

    def __init__(self, cluster, stop):
        super().__init__(cluster, stop, QUEUE_WORKERS, QUEUE_WORKERS / QUEUE_RATE)
        self.added, self.taken, self.in_doubt = set(), [], set()
        pgbench.execute(cluster, "CREATE TABLE soak_jobs (id bigserial PRIMARY KEY, body text)")

    def step(self, session):
        self.added.add(
            session.execute("INSERT INTO soak_jobs (body) VALUES (md5(random()::text)) RETURNING id").fetchone()[0]
        )
        session.execute("BEGIN")
        jobs = [
            job for (job,) in session.execute("SELECT id FROM soak_jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED")
        ]
        for job in jobs:
            session.execute("DELETE FROM soak_jobs WHERE id = %s", (job,))
        try:
            session.execute("COMMIT")
        except psycopg.Error:
            self.in_doubt.update(jobs)
            raise
        self.taken.extend(jobs)

    def report(self, report):
        with pgbench.connect(self.cluster) as session:
            waiting = [job for (job,) in session.execute("SELECT id FROM soak_jobs")]
        seen = collections.Counter(self.taken + waiting)
        report.at_least("queue: jobs taken", len(self.taken), 1, "")
        report.none("queue: jobs taken twice, or taken and still there", sum(count > 1 for count in seen.values()))
        report.none("queue: jobs lost", len(self.added - set(seen) - self.in_doubt))
        self.report_errors(report, "queue")


class SchemaChanges(SqlLoad):
    def __init__(self, cluster, stop):
        super().__init__(cluster, stop, 1, 1)
        self.done = 0

    def step(self, session):
        session.execute(DDL[self.done % len(DDL)])
        self.done += 1

    def report(self, report):
        report.at_least("DDL: statements", self.done, 1, "")
        self.report_errors(report, "DDL")


class RegionChanges:
    """Splits, merges, moves and leadership transfers of random regions.

    PD may refuse any of them, and a kill may end it.
    """

    def __init__(self, cluster, stop, seed):
        self.cluster, self.stop, self.chance = cluster, stop, random.Random(seed)
        self.stores = {cluster.store(n) for n in range(len(cluster.processes))}
        self.done, self.tried = collections.Counter(), collections.Counter()
        self.threads = [threading.Thread(target=self.work, daemon=True)]

    def work(self):
        for verb in itertools.cycle(["split", "move", "transfer-leader"]):
            if self.stop.wait(1):
                return
            if regions := self.cluster.ask(0, "region", "list")[0]:
                words = self.choose("merge" if verb == "split" and len(regions) > REGIONS_MAX else verb, regions)
                self.tried[words[0]] += 1
                self.done[words[0]] += self.cluster.ask(0, "region", *words, "--timeout", 30)[0] is not None

    def choose(self, verb, regions):
        if verb == "merge":
            at = self.chance.randrange(1, len(regions))
            return [verb, regions[at]["id"], regions[at - 1]["id"]]
        if verb == "split":
            return [
                verb,
                self.chance.choices(regions, [1 + region["bytes"] for region in regions])[0]["id"],
                "--at-half",
            ]
        region = self.chance.choice(regions)
        stores = {int(peer.split("@s")[1].split()[0]) for peer in region["peers"] if not peer.endswith(" learner")}
        if verb == "move" and stores < self.stores:
            return [
                verb,
                region["id"],
                "--from",
                self.chance.choice(sorted(stores)),
                "--to",
                self.chance.choice(sorted(self.stores - stores)),
                "--hold=2s",
            ]
        return [
            "transfer-leader",
            "--hold=2s",
            region["id"],
            self.chance.choice(sorted(stores - {region["leader_store"]})),
        ]

    def report(self, report):
        for verb in sorted({"split", "move", *self.tried}):
            report.at_least(
                f"regions: {verb}", self.done[verb], int(verb in ("split", "move")), "", f"of {self.tried[verb]} tried"
            )


class MemorySamples:
    """Samples the first node's anonymous resident memory, in MiB, once a second."""

    def __init__(self, cluster, stop):
        self.status, self.stop, self.samples = pathlib.Path(f"/proc/{cluster.processes[0].pid}/status"), stop, []
        self.threads = [threading.Thread(target=self.work, daemon=True)]

    def work(self):
        with contextlib.suppress(OSError, IndexError):  # The node has ended, which `kill_nodes` reports.
            while not self.stop.wait(1):
                self.samples.append(int(self.status.read_text().split("RssAnon:")[1].split()[0]) >> 10)

    def report(self, report):
        """Compares only the last two quarters of the run, because caches fill in the first half."""
        count = len(self.samples)
        if count < 4:
            return report.holds("memory: the run has a sample in each quarter", False)
        quarters = [statistics.median(self.samples[count * n // 4 : count * (n + 1) // 4]) for n in range(4)]
        note = f"MiB by quarter: {', '.join(f'{mib:.0f}' for mib in quarters)}"
        report.at_most(
            "memory of the first node: the last quarter ÷ the third", quarters[3] / quarters[2], 1.15, 1.05, note
        )
        report.at_most("memory of the first node: peak, MiB", max(self.samples), MEMORY_MIB)


def kill_nodes(cluster, seconds, seed):
    """Kills one node after the other until the time is up. Returns how often. Fails when a node ends by itself."""
    chance, end, kills = random.Random(seed), time.monotonic() + seconds, 0
    while (left := end - time.monotonic()) > 0:
        # The wait is capped at a third of the run, so that even a short run has a kill.
        time.sleep(min(chance.uniform(*KILL_INTERVAL), seconds / 3, left))
        for n, process in enumerate(cluster.processes):
            if process.poll() is not None:
                log = (cluster.folder / f"node{n + 1}.log").read_text()[-3000:]
                raise SystemExit(f"node {n + 1} ended by itself with code {process.returncode}:\n{log}")
        down = chance.uniform(*DOWN_TIME)
        if time.monotonic() + down + CALM_SECONDS < end:
            node, kills = chance.randrange(1, len(cluster.processes)), kills + 1
            cluster.kill(node)
            time.sleep(down)
            cluster.restart(node)
            if failure := cluster.ask(node, "cluster", "wait-ready", "--timeout", READY_SECONDS)[1]:
                raise SystemExit(f"node {node + 1} is not ready after its restart: {failure}")
    return kills


def start_workloads(stack, cluster, seconds, options):
    """The processes of `flaredb workload` by name. Their output goes to NAME.out."""
    commands = {"tpcc": ["tpcc", "run", "--sessions", options.sessions, "--rate", TPCC_RATE]}
    for name in HISTORIES:
        subprocess.run(tpcc.workload_command(cluster, "init", name), check=True)
        commands[name] = [
            "run",
            name,
            "--prepared",
            "--sessions",
            4,
            "--rate",
            HISTORY_RATE,
            "--history",
            options.folder / f"{name}.history",
        ]
    runs = {}
    for name, words in commands.items():
        with open(options.folder / f"{name}.out", "w") as output:
            command = tpcc.workload_command(cluster, *words, "--duration", f"{seconds}s", "--seed", options.seed)
            runs[name] = subprocess.Popen(command, stdout=output, stderr=output)
        stack.callback(runs[name].kill)
    return runs


def soak(options, report):
    seconds, stop = options.seconds or 60 * options.minutes, threading.Event()
    with contextlib.ExitStack() as stack:
        report.head(f"soak, {seconds} s")
        cluster = stack.enter_context(flaredb(options.folder / "flaredb", 3, FLAGS))
        cluster.store(cluster.join())
        tpcc.load(cluster, options.warehouses, options, is_split=True)
        loads = [
            QueueLoad(cluster, stop),
            SchemaChanges(cluster, stop),
            RegionChanges(cluster, stop, options.seed),
            MemorySamples(cluster, stop),
        ]
        runs, threads = (
            start_workloads(stack, cluster, seconds, options),
            [thread for load in loads for thread in load.threads],
        )
        stack.callback(stop.set)
        for thread in threads:
            thread.start()
        report.at_least("nodes killed", kill_nodes(cluster, seconds, options.seed), 1, "")
        stop.set()
        for thread in threads:
            thread.join(ENDING_SECONDS)
        report.none("sessions that hang", sum(thread.is_alive() for thread in threads))
        with contextlib.suppress(subprocess.TimeoutExpired):
            runs["tpcc"].wait(ENDING_SECONDS)
        report.holds("TPC-C: no wrong answer, no lost order", runs["tpcc"].returncode == 0)
        report.details((options.folder / "tpcc.out").read_text().splitlines()[:30])
        for name in HISTORIES:
            check_history(options.folder, report, name, runs[name])
        for load in loads:
            load.report(report)
        tpcc.check(cluster, report, "TPC-C: the consistency conditions hold")
        check_cluster(cluster, report)


def main():
    parser = argparse.ArgumentParser(
        prog="./dev faults soak", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=positive, default=60, help="the duration")
    parser.add_argument("--seconds", type=positive, help="the duration; overrides --minutes")
    parser.add_argument("--warehouses", type=positive, default=2, help="TPC-C warehouses")
    parser.add_argument("--sessions", type=positive, default=8, help="TPC-C terminals")
    parser.add_argument("--shrink", type=positive, default=1, help="divides TPC-C's items and customers")
    parser.add_argument("--seed", type=int, default=1, help="the seed of faults and region changes")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options, report = parser.parse_args(), Report()
    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    # SIGTERM unwinds the stack as Ctrl-C does, so that the servers are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with tempfile.TemporaryDirectory(prefix="flaredb-soak-", dir=options.dir) as folder:
        options.folder = pathlib.Path(folder)
        soak(options, report)
    report.end()


if __name__ == "__main__":
    main()
