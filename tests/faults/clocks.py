"""Wrong wall clocks, while PD moves and a node is killed.

    ./dev faults clocks [--nodes pd,follower,all] [--shifts minute,hour,40-days] [--directions ahead,behind] [--dir DIR]

Each combination gets a new cluster with a TTL table, a cron job and a backup schedule. No live row may be lost, and
work must go on within 15 s. Times from before, during and after the fault are read AS OF SYSTEM TIME, and restored into
new clusters. Each result must be exact. Only after a jump of all clocks may a time be refused instead, and the refusal
must name the timestamps that the time may mean. Any other error is a miss, and so is a transaction that the jump ends.
"""

import argparse
import contextlib
import dataclasses
import datetime
import itertools
import json
import pathlib
import re
import subprocess
import tempfile
import time

import psycopg

from tests.faults.links import readiness
from tests.harness import shims
from tests.harness.checks import Checks, in_background, wait_for
from tests.harness.servers import READY_SECONDS, FlareDB

NODES = ["pd", "follower", "all"]
SHIFT_SECONDS = {"minute": 60, "hour": 3600, "40-days": 40 * 86400}
DIRECTIONS = {"ahead": 1, "behind": -1}
PROGRESS_SECONDS = 15
# The distance of a sampled time from the writes before and after it. A node's now() may be off by 0.5 s.
SAMPLE_MARGIN_SECONDS = 0.7
# The time for the cluster to notice a jump, and for TTL jobs to act on it.
SETTLE_SECONDS = 4
# Each lifetime is a little shorter than one of the shifts.
LIFETIME_SECONDS = [58, 3500, 30 * 86400]
ROWS_PER_LIFETIME = 100
# The list of candidates in the refusal of an ambiguous time.
CANDIDATES = re.compile(r"may mean any of these timestamps: (\d+\.\d+(?:, \d+\.\d+)*)")

# The first tables of a cluster lie in different regions, so a pair needs a commit with locks.
SCHEMA = [
    "CREATE TABLE left_halves (id bigint PRIMARY KEY)",
    "CREATE TABLE right_halves (id bigint PRIMARY KEY)",
    "CREATE TABLE counter (id int PRIMARY KEY, n int)",
    "INSERT INTO counter VALUES (1, 0)",
    """CREATE TABLE events (lifetime int, id int, expires timestamptz, PRIMARY KEY (lifetime, id))
        WITH (ttl_expiration_expression = 'expires', ttl_job_interval = '1s')""",
    "CREATE TABLE ticks (at timestamptz)",
    "CREATE EXTENSION pg_cron",
    "SELECT cron.schedule('1 second', 'DELETE FROM events WHERE expires < now(); INSERT INTO ticks VALUES (now())')",
]


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults clocks", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )

    def add_list(flag, choices, meaning):
        def names(text):
            if unknown := set(text.split(",")) - set(choices):
                raise argparse.ArgumentTypeError(f"{', '.join(sorted(unknown))} is not among {', '.join(choices)}")
            return text.split(",")

        parser.add_argument(flag, type=names, default=list(choices), help=f"{meaning}: some of {','.join(choices)}")

    add_list("--nodes", NODES, "whose clocks are wrong")
    add_list("--shifts", SHIFT_SECONDS, "by how much")
    add_list("--directions", DIRECTIONS, "in which direction")
    parser.add_argument("--dir", help="where data goes")
    return parser.parse_args()


class ShiftedCluster(FlareDB):
    def environment(self, n):
        return shims.environment(self.folder, f"node{n + 1}")

    def shift_clocks(self, nodes, seconds):
        for n in nodes:
            shims.shift_clock(self.folder, f"node{n + 1}", seconds)


@dataclasses.dataclass
class Sample:
    """A time as a node's now() gave it, and the counter's value at that time."""

    name: str
    time: str
    counter: int


def connect(cluster, node):
    return psycopg.connect(
        host="127.0.0.1",
        port=cluster.sql[node],
        user="postgres",
        autocommit=True,
        connect_timeout=2,
        options=f"-c statement_timeout={PROGRESS_SECONDS}s",
    )


def execute(cluster, node, sql):
    """Runs `sql` in a new session, and returns the first value of its result, if any."""
    with connect(cluster, node) as session:
        cursor = session.execute(sql)
        return cursor.fetchone()[0] if cursor.description else None


def execute_until_done(cluster, node, sql):
    """Like `execute`, but tries again after an error. So `sql` must be idempotent."""
    deadline = time.monotonic() + PROGRESS_SECONDS
    while True:
        try:
            return execute(cluster, node, sql)
        except psycopg.Error as error:
            if time.monotonic() > deadline:
                raise SystemExit(f"not within {PROGRESS_SECONDS} s: {sql}: {error}") from error
            time.sleep(0.1)


def rfc_3339(moment):
    return moment.astimezone(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"


class Run:
    """One cluster, and one fault of its clocks."""

    def __init__(self, cluster, title, nodes, checks):
        self.cluster = cluster
        self.title = title
        self.checks = checks
        self.are_all_wrong = nodes == "all"
        self.samples = []
        self.pair_ids = itertools.count()

        # The node `shifted` has a wrong clock, `victim` is killed, and `witness` serves the checks.
        pd = cluster.pd_leader()
        self.shifted = (pd + 1) % 3 if nodes == "follower" else pd
        self.victim = (self.shifted + 1) % 3
        self.witness = (self.shifted + 2) % 3

    def sql(self, sql):
        return execute_until_done(self.cluster, self.witness, sql)

    def holds(self, name, is_true, detail=""):
        self.checks.holds(f"{self.title}: {name}", is_true, detail)

    def schedule(self, *verb):
        command = self.cluster.command(self.witness, "backup", "schedule", *verb)
        return json.loads(subprocess.check_output(command))

    def prepare(self, backups):
        for statement in SCHEMA:
            execute(self.cluster, self.witness, statement)
        self.schedule("set", "--to", backups, "--every", "20s", "--keep", "30min", "--log-every", "1s")
        wait_for("the first backup", READY_SECONDS, lambda: self.schedule("show")["restorable_from"])

    def insert_events(self):
        self.events_inserted_at = time.monotonic()
        self.sql(
            f"""INSERT INTO events SELECT lifetime, id, now() + lifetime * interval '1 second'
            FROM unnest(ARRAY{LIFETIME_SECONDS}) lifetime, generate_series(1, {ROWS_PER_LIFETIME}) id
            ON CONFLICT DO NOTHING"""
        )

    def check_events(self, when):
        counts = {
            lifetime: self.sql(f"SELECT count(*) FROM events WHERE lifetime = {lifetime}")
            for lifetime in LIFETIME_SECONDS
        }
        age = time.monotonic() - self.events_inserted_at
        lost = sum(ROWS_PER_LIFETIME - count for lifetime, count in counts.items() if lifetime > age + 1)
        self.holds(f"no live row is lost {when}", lost == 0, f"{lost} are" if lost else "")

    def take_sample(self, name):
        counter = len(self.samples)
        time.sleep(SAMPLE_MARGIN_SECONDS)
        self.samples.append(Sample(name, rfc_3339(self.sql("SELECT now()")), counter))
        time.sleep(SAMPLE_MARGIN_SECONDS)
        self.sql(f"UPDATE counter SET n = {counter + 1}")

    def check_lone_wrong_node(self):
        cluster = self.cluster
        wait_for("/readyz names the clock", PROGRESS_SECONDS, lambda: "clock" in readiness(cluster, self.shifted))
        wait_for("PD leaves the wrong clock", PROGRESS_SECONDS, lambda: cluster.pd_leader() != self.shifted)

    def insert_pairs(self):
        with contextlib.suppress(psycopg.Error), connect(self.cluster, self.victim) as session:
            for pair in itertools.islice(self.pair_ids, 1000):
                session.execute(f"INSERT INTO left_halves VALUES ({pair}); INSERT INTO right_halves VALUES ({pair})")

    def kill_pd_during_commits(self):
        self.cluster.lead(1, self.cluster.store(self.victim))
        with in_background(self.insert_pairs, 0.01), in_background(self.insert_pairs, 0.01):
            wait_for("pairs are written", PROGRESS_SECONDS, lambda: self.sql("SELECT count(*) > 9 FROM left_halves"))
            self.cluster.kill(self.victim)

    def check_progress(self, when):
        started_at = time.monotonic()
        lone_halves = self.sql("SELECT (SELECT count(*) FROM left_halves) - (SELECT count(*) FROM right_halves)")
        table = f"t{next(self.pair_ids)}"
        self.sql(f"CREATE TABLE IF NOT EXISTS {table} (id int)")
        self.sql(f"INSERT INTO {table} VALUES (1)")
        seconds = time.monotonic() - started_at
        self.checks.at_most(f"{self.title}: reads, DDL and writes {when}", seconds, PROGRESS_SECONDS, "s")
        self.holds("all pairs are whole", lone_halves == 0)

        ticks = self.sql("SELECT count(*) FROM ticks")
        wait_for(f"cron runs {when}", PROGRESS_SECONDS, lambda: self.sql("SELECT count(*) FROM ticks") > ticks)

    def shift_during_transaction(self, nodes, shift_seconds):
        """A step ahead looks like a pause of the machine, but must end no transaction and no lock."""
        lost_to = ""
        with connect(self.cluster, self.shifted) as session:
            session.execute("BEGIN; SELECT pg_advisory_lock(1); SELECT n FROM counter")
            self.cluster.shift_clocks(nodes, shift_seconds)
            settled_at = time.monotonic() + SETTLE_SECONDS
            try:
                while time.monotonic() < settled_at:
                    session.execute("SELECT n FROM counter")
                session.execute("COMMIT")
            except psycopg.Error as error:
                lost_to = str(error).strip()
        self.holds("an open transaction outlasts the jump", not lost_to, lost_to)

    def suffer(self, shift_seconds):
        nodes = range(3) if self.are_all_wrong else [self.shifted]
        self.take_sample("before")
        self.insert_events()

        self.shift_during_transaction(nodes, shift_seconds)
        self.check_events("after the jump")
        if not self.are_all_wrong:
            self.check_lone_wrong_node()

        self.kill_pd_during_commits()
        self.check_progress("after the kill")
        self.take_sample("during")
        self.cluster.restart(self.victim)
        self.cluster.wait_for_all_nodes()

        self.cluster.shift_clocks(nodes, 0)
        time.sleep(SETTLE_SECONDS)
        self.check_progress("with right clocks")
        self.take_sample("after")
        self.check_events("at the end")

    def wait_for_change_log(self):
        end = rfc_3339(datetime.datetime.now(datetime.UTC))

        def has_caught_up():
            # A time in the future is from before the clocks were put right.
            latest = rfc_3339(datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=5))
            return end <= (self.schedule("show")["restorable_to"] or "") <= latest

        wait_for("the change log catches up", READY_SECONDS, has_caught_up, every=0.5)

    def judge_result(self, name, sample, counter):
        detail = f"{counter}, and it was {sample.counter}"
        self.holds(f"{name} of the time {sample.name} is exact", counter == sample.counter, detail)

    def judge_error(self, name, sample, message):
        candidates = CANDIDATES.search(message)
        if candidates and self.are_all_wrong:
            self.holds(f"{name} of the time {sample.name} is refused with candidates", True, candidates[1])
        else:
            self.holds(f"{name} of the time {sample.name} succeeds", False, message.strip()[:300])

    def read_past(self, sample):
        try:
            with connect(self.cluster, self.witness) as session:
                session.execute(f"BEGIN AS OF SYSTEM TIME '{sample.time}'")
                [counter] = session.execute("SELECT max(n) FROM counter").fetchone()
        except psycopg.Error as error:
            self.judge_error("a read", sample, str(error))
        else:
            self.judge_result("a read", sample, counter)

    def restore(self, sample, backups):
        with FlareDB(backups.with_name(f"restored-{sample.name}"), pinned=False, count=1) as target:
            command = target.command(0, "restore", "--from", backups, "--to-time", sample.time)
            outcome = subprocess.run(command, capture_output=True, text=True)
            if outcome.returncode == 0:
                self.judge_result("a restore", sample, execute(target, 0, "SELECT max(n) FROM counter"))
            else:
                self.judge_error("a restore", sample, outcome.stderr or f"exit code {outcome.returncode}")


def try_fault(folder, title, nodes, shift_seconds, checks):
    backups = folder / "backups"
    with ShiftedCluster(folder / "source", pinned=False) as cluster:
        run = Run(cluster, title, nodes, checks)
        run.prepare(backups)
        run.suffer(shift_seconds)
        for sample in run.samples:
            run.read_past(sample)
        run.wait_for_change_log()

    for sample in run.samples:
        run.restore(sample, backups)


def main():
    options, checks = arguments(), Checks()
    for nodes, shift, direction in itertools.product(options.nodes, options.shifts, options.directions):
        title = f"{nodes}, {shift} {direction}"
        with tempfile.TemporaryDirectory(prefix="flaredb-clocks-", dir=options.dir) as name:
            folder = pathlib.Path(name)
            try:
                try_fault(folder, title, nodes, SHIFT_SECONDS[shift] * DIRECTIONS[direction], checks)
            except (SystemExit, subprocess.CalledProcessError, psycopg.Error) as error:
                checks.holds(title, False, error)
                for log in sorted(folder.glob("source/*.log")):
                    checks.say(f"{log.name}: {log.read_text()[-1000:]}")
    checks.end()


if __name__ == "__main__":
    main()
