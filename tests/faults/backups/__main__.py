"""A backup schedule writes to a bucket that loses, delays, repeats, archives, flips and refuses objects, and fills up.

    ./dev faults backups [--rounds 200] [--seed N] [--encrypted] [--only FAULT]

A client changes rows, and keeps a model of them. Each round has one fault. The schedule must then read its window back
within its period, raise an alert if it withdraws a time, and reach the present again by itself. The first and a random
one of the times that it offers must restore to the model's rows. No name may ever get a second content.
First, a backup and its verification go over a link on which a file takes longer than the client's timeout.
"""

import argparse
import collections
import datetime
import itertools
import os
import pathlib
import random
import subprocess
import tempfile
import threading
import time
import urllib.request

from tests.faults.backups.bucket import DELAY_SECONDS, NAME, Bucket, flipped
from tests.faults.point_in_time import call, connect, schedule
from tests.harness.arguments import positive
from tests.harness.checks import Checks, wait_for
from tests.harness.servers import READY_SECONDS, FlareDB, free_ports

PLACE = f"s3://{NAME}/place"
KEEP_SECONDS = 12
VERIFY_SECONDS = 1
# What a proof, a backup before it and the pause after a failure may add to that period.
SLACK_SECONDS = 15
FAULT_SECONDS = 0.8
ROWS = 50
SCHEMA = f"""
    CREATE TABLE changing (id int PRIMARY KEY, v int);
    CREATE TABLE constant AS SELECT md5(n::text) AS v FROM generate_series(1, {ROWS}) n"""
CONTENTS = "SELECT (SELECT count(*) FROM constant), array(SELECT ARRAY[id, v] FROM changing ORDER BY id)"


def time_text(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).isoformat(timespec="milliseconds")[:-6] + "Z"


class Writer(threading.Thread):
    """Changes one row at a time. `states` has the rows at a moment between each two commits."""

    def __init__(self, cluster, rng):
        super().__init__()
        self.session = connect(cluster, 0)
        self.rng = rng
        self.states = {}
        self.stop = threading.Event()

    def run(self):
        rows = {}
        for value in itertools.count():
            key = self.rng.randrange(ROWS)
            if self.rng.random() < 0.2:
                self.session.execute("DELETE FROM changing WHERE id = %s", (key,))
                rows.pop(key, None)
            else:
                upsert = "INSERT INTO changing VALUES (%s, %s) ON CONFLICT (id) DO UPDATE SET v = excluded.v"
                self.session.execute(upsert, (key, value))
                rows[key] = value

            time.sleep(0.03)
            self.states[time_text(time.time())] = [list(row) for row in sorted(rows.items())]
            if self.stop.wait(0.03):
                return

    def times_between(self, first, last):
        return [moment for moment in list(self.states) if first and first <= moment <= last]


def for_a_while(mode, seconds=FAULT_SECONDS):
    def fault(bucket, _):
        bucket.mode = mode
        time.sleep(seconds)
        bucket.mode = None
        if mode == "puts are late":
            time.sleep(DELAY_SECONDS)

    return fault


def to_one_object(change):
    """Each folder is as likely as any other, however few objects it has."""

    def fault(bucket, rng):
        with bucket.lock:
            by_folder = collections.defaultdict(list)
            for name in bucket.names():
                by_folder[os.path.dirname(name)].append(name)
            change(bucket, rng.choice(by_folder[rng.choice(sorted(by_folder))]), rng)

    return fault


def to_old_objects(change):
    """Like a lifecycle rule."""

    def fault(bucket, rng):
        before = time.time() - rng.uniform(0, KEEP_SECONDS)
        with bucket.lock:
            for name in [name for name, found in bucket.objects.items() if found.created < before]:
                change(bucket, name, rng)

    return fault


def lose(bucket, name, _):
    del bucket.objects[name]


def archive(bucket, name, _):
    bucket.objects[name].is_archived = True


def flip(bucket, name, rng):
    bucket.objects[name].content = flipped(bucket.objects[name].content, rng)


def repeat_puts(bucket, rng):
    with bucket.lock:
        for name in rng.sample(sorted(bucket.first_puts), min(20, len(bucket.first_puts))):
            bucket.store(name, bucket.first_puts[name])


def switch_retention(bucket, _):
    bucket.keeps_objects = not bucket.keeps_objects


FAULTS = {
    "lose": to_one_object(lose),
    "archive": to_one_object(archive),
    "flip": to_one_object(flip),
    "expire-old": to_old_objects(lose),
    "archive-old": to_old_objects(archive),
    "repeat": repeat_puts,
    "retention": switch_retention,
    "late": for_a_while("puts are late", 2 * DELAY_SECONDS),
    "lost-puts": for_a_while("puts are lost"),
    "flipped-puts": for_a_while("puts are flipped"),
    "lost-answers": for_a_while("answers are lost"),
    "denied": for_a_while("denied"),
    "flaky": for_a_while("flaky"),
    "full": for_a_while("full"),
}


class Run:
    def __init__(self, source, target, bucket, key_flags, rng):
        self.source = source
        self.target = target
        self.bucket = bucket
        self.key_flags = key_flags
        self.rng = rng
        self.writer = Writer(source, random.Random(rng.random()))
        self.counts = collections.Counter()

    def status_when(self, description, seconds, holds):
        def look():
            status = schedule(self.source, "show")
            return holds(status) and status

        return wait_for(description, seconds, look, every=0.2)[0]

    def offered(self, status):
        return self.writer.times_between(status["restorable_from"], status["restorable_to"])

    def has_alert(self):
        with urllib.request.urlopen(f"http://127.0.0.1:{self.source.http[0]}/metrics") as metrics:
            return b"\nflaredb_backup_failing 1" in metrics.read()

    def round(self, fault):
        """Returns what went wrong."""
        before = schedule(self.source, "show")
        began = time_text(time.time())
        fault(self.bucket, self.rng)
        ended = time_text(time.time())

        period = VERIFY_SECONDS + SLACK_SECONDS
        proved = self.status_when("a proof", period, lambda status: (status["verified_at"] or "") > ended)
        horizon = time_text(time.time() - KEEP_SECONDS)
        withdrawn = {moment for moment in self.offered(before) if moment > horizon} - set(self.offered(proved))
        if withdrawn:
            self.counts["withdrawals"] += 1
            if (proved["last_damage_at"] or "") < before["verified_at"] or not self.has_alert():
                return [f"times were withdrawn after {began} without an alert: {proved}"]

        def has_recovered(status):
            return status["error"] is None and any(moment > ended for moment in self.offered(status))

        times = self.offered(self.status_when("the schedule recovers", READY_SECONDS, has_recovered))
        return [problem for moment in (times[0], self.rng.choice(times)) if (problem := self.restore(moment))]

    def restore(self, moment):
        """Restores one offered time, and returns what went wrong."""
        flags = ["--from", PLACE, "--to-time", moment, "--database", "postgres", "--as", "copy", *self.key_flags]
        done = subprocess.run(self.target.command(0, "restore", *flags), capture_output=True, text=True)
        if done.returncode != 0:
            has_expired = moment < time_text(time.time() - KEEP_SECONDS)
            if has_expired and moment not in self.offered(schedule(self.source, "show")):
                return None
            return f"{moment} is offered, and cannot be restored: {done.stderr}"

        self.counts["restores"] += 1
        self.counts["from an earlier backup"] += "earlier backup" in done.stderr
        with connect(self.target, 0, "copy") as session:
            found = session.execute(CONTENTS).fetchone()
        with connect(self.target, 0) as session:
            session.execute("DROP DATABASE copy WITH (FORCE)")
        return None if found == (ROWS, self.writer.states[moment]) else f"{moment} has other rows than the model"


def check_slow_link(source, bucket, checks):
    with connect(source, 0) as session:
        session.execute("CREATE TABLE wide AS SELECT md5(n::text) AS v FROM generate_series(1, 10000) n")
        bucket.bytes_per_second = 80_000
        started = time.monotonic()
        call(source.command(0, "backup", "--to", f"s3://{NAME}/slow"))
        seconds = time.monotonic() - started
        bucket.bytes_per_second = None
        session.execute("DROP TABLE wide")

    checks.holds("a file that takes longer than the timeout is written and read back", seconds > 3, f"{seconds:.0f} s")
    bucket.objects.clear()
    bucket.first_puts.clear()


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults backups", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=positive, default=200)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--encrypted", action="store_true")
    parser.add_argument("--only", choices=FAULTS, action="append", help="may be given several times")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    return parser.parse_args()


def run_rounds(run, options, checks):
    intervals = ["--every", "4s", "--keep", f"{KEEP_SECONDS}s", "--verify-every", f"{VERIFY_SECONDS}s"]
    schedule(run.source, "set", "--to", PLACE, "--log-every", "300ms", *intervals, *run.key_flags)
    run.status_when("the first backup", READY_SECONDS, run.offered)

    for number in range(1, options.rounds + 1):
        name = run.rng.choice(options.only or list(FAULTS))
        problems = run.round(FAULTS[name])
        checks.holds(f"round {number}, {name}", not problems, "; ".join(problems))
    checks.holds("no name has two contents", not run.bucket.reused_names, ", ".join(sorted(run.bucket.reused_names)))
    checks.say(f"seed {options.seed}: " + ", ".join(f"{count} {name}" for name, count in run.counts.items()))


def main():
    options = arguments()
    checks = Checks()
    rng = random.Random(options.seed)
    with (
        tempfile.TemporaryDirectory(prefix="flaredb-backups-", dir=options.dir) as name,
        Bucket(free_ports(1)[0], random.Random(options.seed + 1)) as bucket,
    ):
        folder = pathlib.Path(name)
        os.environ.update(bucket.environment())
        (folder / "key").write_text(rng.randbytes(32).hex())
        key_flags = ["--key-file", folder / "key"] if options.encrypted else []

        with (
            FlareDB(folder / "source", pinned=False, count=1) as source,
            FlareDB(folder / "target", ["--gc-retention", "5s"], pinned=False, count=1) as target,
        ):
            check_slow_link(source, bucket, checks)
            run = Run(source, target, bucket, key_flags, rng)
            run.writer.session.execute(SCHEMA)
            run.writer.start()
            try:
                run_rounds(run, options, checks)
            finally:
                run.writer.stop.set()
                run.writer.join()
    checks.end()


if __name__ == "__main__":
    main()
