"""All nodes of a standby's source are killed, and the standby is promoted.

    ./dev faults standby [--rounds 20] [--seed N]

In each round clients move money and change the schema on three new nodes, while a standby follows and is read. At a
random moment all three get kill -9. The promoted standby must equal the source, restarted and read AS OF SYSTEM TIME
the timestamp that `flaredb promote` has printed. It must not repeat a value of the sequence or a hidden row id.
"""

import argparse
import pathlib
import random
import subprocess
import tempfile
import time

import psycopg

from tests.faults import point_in_time
from tests.faults.point_in_time import BULK_ROWS, RELATIONS, SCHEMA, TABLE_LIFE, call, connect, contents, schedule
from tests.harness.arguments import positive
from tests.harness.checks import Checks, in_background, wait_for
from tests.harness.servers import READY_SECONDS, FlareDB

# The bounds of the time from the start of the clients to the kill.
RUN_SECONDS = (3, 7)
TOTAL = "SELECT sum(balance) FROM accounts"


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults standby", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=positive, default=20)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    return parser.parse_args()


class Run(point_in_time.Run):
    """The clients of the source. They change the schema almost without a pause, and take no samples."""

    def change_schema(self, session, rng):
        table, step = divmod(self.statements, len(TABLE_LIFE))
        self.statements += 1
        session.execute(
            TABLE_LIFE[step].format(t=f"t{table + 1}", before=f"t{table}", n=rng.randrange(1, 999), rows=BULK_ROWS)
        )
        self.stop.wait(rng.uniform(0, 0.3))

    def sample(self, session, _):
        self.stop.wait()


def is_standby(cluster):
    try:
        with connect(cluster, 0) as session:
            return session.execute("SELECT pg_is_in_recovery()").fetchone()[0]
    except psycopg.Error:
        return False


def lose_source(source, standby, rng):
    """Runs the clients until all nodes of the source are killed. Returns them, and the totals on the standby."""
    totals = set()
    run = Run(source, rng.randrange(1 << 32))
    try:
        with (
            connect(standby, 0) as reader,
            in_background(lambda: totals.update(reader.execute(TOTAL).fetchone()), 0.02),
        ):
            time.sleep(rng.uniform(*RUN_SECONDS))
            source.kill(0, 1, 2)
    finally:
        run.end()
    return run, totals


def faults_of(source, standby, timestamp):
    """Compares the promoted standby with the source at `timestamp`, and writes to it. Returns what is wrong."""
    with connect(source, 0) as session:
        session.execute(f"BEGIN AS OF SYSTEM TIME '{timestamp}'")
        wanted = contents(session, session.execute(RELATIONS).fetchall())
        session.execute("COMMIT")

    with connect(standby, 0) as session:
        found = contents(session, session.execute(RELATIONS).fetchall())
        count, last_id = session.execute("SELECT count(*), coalesce(max(id), 0) FROM transfers").fetchone()
        session.execute("INSERT INTO transfers (amount) SELECT 0 FROM generate_series(1, 1000)")
        counts = session.execute(f"SELECT count(*), count(*) FILTER (WHERE id > {last_id}) FROM transfers").fetchone()

    different = [key for key in sorted(found | wanted) if found.get(key) != wanted.get(key)]
    faults = [f"{key}: {found.get(key)}, on the source {wanted.get(key)}" for key in different]
    if counts != (count + 1000, 1000):
        faults.append(f"ids repeat: {count} transfers and 1000 more make {counts[0]}, with {counts[1]} new ids")
    _, damage = standby.ask(0, "check")
    return faults + [damage] * bool(damage)


def run_round(folder, number, checks, rng):
    place = folder / "backups"
    with (
        FlareDB(folder / "source", ["--gc-retention", "10min"], pinned=False) as source,
        FlareDB(folder / "standby", pinned=False, count=1) as standby,
    ):
        with connect(source, 0) as session:
            session.execute(SCHEMA)
        schedule(source, "set", "--to", place, "--log-every", "200ms")
        wait_for("the first backup", READY_SECONDS, lambda: schedule(source, "show")["restorable_from"])

        command = standby.command(0, "restore", "--follow", "--from", place)
        applier = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        try:
            wait_for("the first restore", READY_SECONDS, lambda: is_standby(standby))
            run, totals = lose_source(source, standby, rng)
            # Every other promotion gives up what the applier has not applied, and may meet a running step.
            promotion = call(standby.command(0, "promote", *([] if number % 2 else ["--allow-loss"])))
            status = applier.wait(READY_SECONDS)
        finally:
            applier.kill()
            applier.wait()

        source.restart(0, 1, 2)
        source.wait_for_all_nodes()
        faults = faults_of(source, standby, promotion["timestamp"])

    faults += [f"the standby showed the totals {totals}"] * (totals != {0})
    faults += [f"the applier ended with {status}"] * (status != 0)
    name = f"round {number}: {run.transfers} transfers, {run.statements} schema steps, promoted at {promotion['time']}"
    checks.holds(name, not faults, "; ".join(faults))


def main():
    options = arguments()
    checks = Checks()
    checks.say(f"seed {options.seed}")
    rng = random.Random(options.seed)
    for number in range(1, options.rounds + 1):
        with tempfile.TemporaryDirectory(prefix="flaredb-standby-", dir=options.dir) as name:
            run_round(pathlib.Path(name), number, checks, rng)
    checks.end()


if __name__ == "__main__":
    main()
