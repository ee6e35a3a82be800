"""How fast a standby applies the change log, compared with pgbench's top rate on its source.

    ./dev bench standby [--scale 100] [--seconds 30] [--dir FOLDER]

Three nodes get pgbench's tables and a backup schedule, and three more become their standby. The standby is stopped
while pgbench runs with several numbers of clients, and the source while the standby applies that backlog. Fails if the
standby is slower than the best of those runs, or if its sums differ.
"""

import argparse
import datetime
import json
import pathlib
import subprocess
import tempfile
import time

import psycopg

from tests.harness import pgbench
from tests.harness.arguments import positive
from tests.harness.checks import Checks, wait_for
from tests.harness.servers import FlareDB

CLIENTS = (8, 16, 32)
RATIO_AT_LEAST = 1
PATIENCE_SECONDS = 1800
# The number of transactions, then the sums that pgbench keeps equal.
SUMS = """
    SELECT count(*), sum(delta),
        (SELECT sum(abalance) FROM pgbench_accounts), (SELECT sum(bbalance) FROM pgbench_branches)
    FROM pgbench_history"""


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev bench standby", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--scale", type=positive, default=100, help="100 has 10 million rows")
    parser.add_argument("--seconds", type=positive, default=30, help="of all runs of pgbench together")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    return parser.parse_args()


def row(cluster, query):
    with psycopg.connect(host="127.0.0.1", port=cluster.sql_port(), user="postgres", autocommit=True) as session:
        return session.execute(query).fetchone()


def call(cluster, *command):
    return json.loads(subprocess.check_output(cluster.command(0, *command)))


def wait_for_log(source):
    """Waits until the place has all commits so far."""
    [now] = row(source, "SELECT clock_timestamp()")

    def is_logged():
        end = call(source, "backup", "schedule", "show")["restorable_to"]
        return end and datetime.datetime.fromisoformat(end) > now

    wait_for("the log catches up", PATIENCE_SECONDS, is_logged, every=0.5)


def restore(standby, place):
    """Makes a cluster a standby, and stops its applier."""
    command = standby.command(0, "restore", "--follow", "--from", place)
    with subprocess.Popen(command) as applier:
        try:
            wait_for("the restore", PATIENCE_SECONDS, lambda: row(standby, "SELECT pg_is_in_recovery()")[0], every=0.5)
        finally:
            applier.kill()


def main():
    options = arguments()
    checks = Checks()
    with tempfile.TemporaryDirectory(prefix="flaredb-standby-", dir=options.dir) as name:
        folder = pathlib.Path(name)
        place = folder / "backups"
        with FlareDB(folder / "standby", pinned=False) as standby:
            with FlareDB(folder / "source") as source:
                pgbench.initialise(source, options.scale)
                call(source, "backup", "schedule", "set", "--to", place, "--log-every", "1s")
                wait_for_log(source)
                restore(standby, place)

                standby.kill(0, 1, 2)
                seconds = max(1, options.seconds // len(CLIENTS))
                top_rate = max(pgbench.run(source, "tpcb-like", "prepared", count, seconds).tps for count in CLIENTS)
                wait_for_log(source)
                wanted = row(source, SUMS)

            standby.restart(0, 1, 2)
            standby.wait_for_all_nodes()
            started = time.monotonic()
            # Otherwise the command would first watch whether the source still writes.
            call(standby, "promote", "--allow-loss", "--from", place)
            # The stores finish a large commit in the background, and a read waits for that.
            row(standby, "SELECT count(*) FROM pgbench_history")
            elapsed = time.monotonic() - started
            found = row(standby, SUMS)

    rate = wanted[0] / elapsed
    checks.say(f"pgbench on the source: {top_rate:,.0f} transactions a second")
    checks.say(f"the standby: {wanted[0]:,} transactions in {elapsed:.1f} s, {rate:,.0f} a second")
    checks.holds("the sums are equal", found == wanted, "" if found == wanted else f"{found}, on the source {wanted}")
    ratio = rate / top_rate
    checks.holds("the standby keeps up", ratio >= RATIO_AT_LEAST, f"{ratio:.1f} times, at least {RATIO_AT_LEAST}")
    checks.end()


if __name__ == "__main__":
    main()
