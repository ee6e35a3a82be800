"""How long a branch takes, compared with PostgreSQL 18's copy of a database, and what its filling costs the template.

    ./dev bench branches [--rows 10000000] [--small-rows 100000] [--rounds 3] [--seconds 10] [--dir FOLDER]

Three nodes, and PostgreSQL with two standbys, get pgbench's tables. In turns, each copies that database, connects to
the copy and updates a row by its key. PostgreSQL tries both strategies in the first round, and goes on with the faster.
Then pgbench runs on the template, in turns alone and while a branch fills. Fails when a ratio misses its limit.
"""

import argparse
import collections
import pathlib
import random
import statistics
import tempfile
import time

import psycopg

from tests.harness import pgbench
from tests.harness.arguments import positive
from tests.harness.checks import Checks, wait_for
from tests.harness.servers import FlareDB, Postgres

ROWS_A_SCALE = 100_000
BRANCHES_A_ROUND = 3
CLIENTS = 8
GROWTH_AT_MOST, SPEED_AT_LEAST, SHARE_AT_LEAST = 2, 5, 0.7
PATIENCE_SECONDS = 600
NOW = "AS OF SYSTEM TIME '-0s'"
# The first is PostgreSQL's default.
STRATEGIES = ("WAL_LOG", "FILE_COPY")


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev bench branches", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=positive, default=10_000_000)
    parser.add_argument("--small-rows", type=positive, default=100_000)
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--seconds", type=positive, default=10, help="of each run of pgbench")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")

    options = parser.parse_args()
    if options.rows % ROWS_A_SCALE or options.small_rows % ROWS_A_SCALE:
        parser.error(f"pgbench needs a multiple of {ROWS_A_SCALE} rows")
    return options


def connect(system, database):
    return psycopg.connect(host="127.0.0.1", port=system.sql_port(), user="postgres", dbname=database, autocommit=True)


def execute(system, statement):
    """Runs a statement in a database that is no template."""
    with connect(system, "admin") as session:
        cursor = session.execute(statement)
        return cursor.fetchall() if cursor.description else None


def copy_seconds(system, template, rows):
    """Returns the time for a copy, a login and a first UPDATE. `template` is the text after the word TEMPLATE."""
    with connect(system, "admin") as admin:
        started = time.monotonic()
        admin.execute(f"CREATE DATABASE trial TEMPLATE {template}")
        with connect(system, "trial") as session:
            update = f"UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = {random.randint(1, rows)}"
            updated = session.execute(update).rowcount
            elapsed = time.monotonic() - started
        admin.execute("DROP DATABASE trial WITH (FORCE)")

    if updated != 1:
        raise SystemExit(f"{system.name}: {update} has changed {updated} rows")
    return elapsed


def wait_for_standbys(postgres):
    """Keeps the replay of a copy out of the next measurement."""
    [(position,)] = execute(postgres, "SELECT pg_current_wal_lsn()::text")
    query = f"SELECT bool_and(replay_lsn >= '{position}') FROM pg_stat_replication"
    wait_for("the standbys catch up", PATIENCE_SECONDS, lambda: execute(postgres, query) == [(True,)])


def compare_copies(cluster, postgres, options, checks):
    execute(cluster, "ALTER SYSTEM SET flaredb.branch_fill_delay = -1")
    wait_for_standbys(postgres)

    runs = collections.defaultdict(list)
    strategies = STRATEGIES
    for _ in range(options.rounds):
        for _ in range(BRANCHES_A_ROUND):
            runs["small"].append(copy_seconds(cluster, f"small {NOW}", options.small_rows))
            runs["large"].append(copy_seconds(cluster, f"postgres {NOW}", options.rows))
        for strategy in strategies:
            runs[strategy].append(copy_seconds(postgres, f"postgres STRATEGY {strategy}", options.rows))
            wait_for_standbys(postgres)
        strategies = [min(strategies, key=lambda strategy: runs[strategy][0])]

    ms = {name: 1000 * statistics.median(seconds) for name, seconds in runs.items()}
    checks.say(
        f"a branch: {ms['large']:,.0f} ms with {options.rows:,} rows, {ms['small']:,.0f} ms with {options.small_rows:,}"
    )
    checks.say("PostgreSQL: " + ", ".join(f"{ms[strategy]:,.0f} ms by {strategy}" for strategy in STRATEGIES))

    checks.at_most("the time of a branch", ms["large"] / ms["small"], GROWTH_AT_MOST, "times that of a small one")
    speed = min(ms[strategy] for strategy in STRATEGIES) / ms["large"]
    checks.holds("its speed", speed >= SPEED_AT_LEAST, f"{speed:.1f} times PostgreSQL's, at least {SPEED_AT_LEAST}")


def filled_keys(cluster, branch):
    """Returns the number of keys that the job has copied, or None if it has ended or not begun."""
    query = f"SELECT max(done) FROM flaredb.jobs WHERE branch = '{branch}' AND state NOT IN ('succeeded', 'failed')"
    return execute(cluster, query)[0][0]


def compare_rates(cluster, options, checks):
    def rate():
        return pgbench.run(cluster, "tpcb-like", "prepared", CLIENTS, options.seconds).tps

    execute(cluster, "ALTER SYSTEM SET flaredb.branch_fill_delay = 0")
    rate()  # Warms the caches.

    alone, beside, key_counts = [], [], []
    for number in range(options.rounds):
        alone.append(rate())

        branch = f"filling{number}"
        execute(cluster, f"CREATE DATABASE {branch} TEMPLATE postgres {NOW}")
        before, _ = wait_for("the filling begins", 60, lambda: filled_keys(cluster, branch))
        beside.append(rate())
        key_counts.append((filled_keys(cluster, branch) or before) - before)
        execute(cluster, f"DROP DATABASE {branch}")

    alone_tps, beside_tps = statistics.median(alone), statistics.median(beside)
    checks.say(f"pgbench: {alone_tps:,.0f} transactions a second alone, {beside_tps:,.0f} while a branch fills")

    key_rate = statistics.median(key_counts) / options.seconds
    detail = f"{key_rate:,.0f} keys a second" if all(key_counts) else "it stalls, or needs more --rows"
    checks.holds("the filling goes on through each run", all(key_counts), detail)
    share = beside_tps / alone_tps
    checks.holds("the template keeps its rate", share >= SHARE_AT_LEAST, f"{share:.2f}, at least {SHARE_AT_LEAST}")


def main():
    options = arguments()
    checks = Checks()
    with tempfile.TemporaryDirectory(prefix="flaredb-branches-", dir=options.dir) as name:
        folder = pathlib.Path(name)
        folder.chmod(0o755)  # PostgreSQL may run as another user.
        with FlareDB(folder / "flaredb") as cluster:
            pgbench.execute(cluster, "CREATE DATABASE admin", "CREATE DATABASE small")
            pgbench.initialise(cluster, options.small_rows // ROWS_A_SCALE, "small")
            pgbench.initialise(cluster, options.rows // ROWS_A_SCALE)

            with Postgres(folder / "postgres") as postgres:
                pgbench.execute(postgres, "CREATE DATABASE admin")
                pgbench.initialise(postgres, options.rows // ROWS_A_SCALE)
                pgbench.execute(postgres, "CHECKPOINT")
                compare_copies(cluster, postgres, options, checks)

            compare_rates(cluster, options, checks)
    checks.end()


if __name__ == "__main__":
    main()
