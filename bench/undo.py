"""How long it takes to undo a mistake in a large table.

    ./dev bench undo [--rows 10000000] [--rounds 5] [--dir FOLDER]

Three nodes get pgbench's tables and a backup schedule. An UPDATE of 10,000 rows is undone by FLASHBACK TABLE, once with
neighbouring rows and once with rows all over the table, and `flaredb restore --database` brings back the same time.
Then that table and one of 100,000 rows are dropped and flashed back in turns. The rows are checked after each step.
"""

import argparse
import pathlib
import statistics
import tempfile
import time
from typing import Any

import psycopg

from tests.faults.point_in_time import call, schedule, text
from tests.harness import pgbench
from tests.harness.arguments import positive
from tests.harness.checks import Checks, wait_for
from tests.harness.servers import FlareDB
from tests.harness.systems import flaredb

ROWS_A_SCALE = 100_000
SMALL_ROWS = 100_000
UPDATED_ROWS = 10_000
PATIENCE_SECONDS = 3600
TABLE = "pgbench_accounts"


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="./dev bench undo", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=positive, default=10_000_000)
    parser.add_argument("--rounds", type=positive, default=5, help="of each flashback; the median counts")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")

    options = parser.parse_args()
    if options.rows % ROWS_A_SCALE:
        parser.error(f"pgbench needs a multiple of {ROWS_A_SCALE} rows")
    return options


def connect(cluster: FlareDB, database: str) -> psycopg.Connection[Any]:
    return psycopg.connect(host="127.0.0.1", port=cluster.sql_port(), user="postgres", dbname=database, autocommit=True)


def check_rows(session: psycopg.Connection[Any], rows: int) -> None:
    """The table must be as pgbench has made it."""
    query = f"SELECT count(*), sum(aid), count(*) FILTER (WHERE abalance <> 0) FROM {TABLE}"
    found, wanted = session.execute(query).fetchone(), (rows, rows * (rows + 1) // 2, 0)
    if found != wanted:
        raise SystemExit(f"in {session.info.dbname}, {query} gives {found} instead of {wanted}")


def seconds_of(session: psycopg.Connection[Any], statement: str) -> float:
    started = time.monotonic()
    session.execute(statement)
    return time.monotonic() - started


def now(session: psycopg.Connection[Any]) -> str:
    """A time between the last commit and the next. Times count in milliseconds."""
    time.sleep(0.005)
    [(moment,)] = session.execute("SELECT now()::text").fetchall()
    time.sleep(0.005)
    return str(moment)


def update(session: psycopg.Connection[Any], stride: int) -> str:
    """Makes the mistake, in rows that lie `stride` apart. Returns the time before it."""
    before = now(session)
    keys = f"SELECT n * {stride} FROM generate_series(1, {UPDATED_ROWS}) n"
    updated = session.execute(f"UPDATE {TABLE} SET abalance = 1 WHERE aid IN ({keys})").rowcount
    if updated != UPDATED_ROWS:
        raise SystemExit(f"the UPDATE has changed {updated} rows")
    return before


def undo_update_seconds(session: psycopg.Connection[Any], rows: int, stride: int) -> float:
    seconds = seconds_of(session, f"FLASHBACK TABLE {TABLE} TO SYSTEM TIME '{update(session, stride)}'")
    check_rows(session, rows)
    return seconds


def undo_drop_seconds(session: psycopg.Connection[Any], rows: int) -> float:
    session.execute(f"DROP TABLE {TABLE}")
    seconds = seconds_of(session, f"FLASHBACK TABLE {TABLE} TO BEFORE DROP")
    check_rows(session, rows)
    return seconds


def restore_seconds(cluster: FlareDB, place: pathlib.Path, rows: int) -> float:
    """Leaves the mistake in the original. The wait for the change log does not count."""
    with connect(cluster, "large") as session:
        before = update(session, 1)
    end = text(time.time() + 1)
    wait_for(
        "the log catches up", PATIENCE_SECONDS, lambda: (schedule(cluster, "show")["restorable_to"] or "") >= end, 1
    )

    started = time.monotonic()
    call(cluster.command(0, "restore", "--from", place, "--to-time", before, "--database", "large", "--as", "restored"))
    seconds = time.monotonic() - started

    with connect(cluster, "restored") as session:
        check_rows(session, rows)
    return seconds


def main() -> None:
    options, checks = arguments(), Checks()
    rows, rounds = options.rows, range(options.rounds)
    with tempfile.TemporaryDirectory(prefix="flaredb-undo-", dir=options.dir) as name:
        folder = pathlib.Path(name)
        with flaredb(folder / "flaredb", 3) as cluster:
            pgbench.execute(cluster, "CREATE DATABASE large", "CREATE DATABASE small")
            pgbench.initialise(cluster, SMALL_ROWS // ROWS_A_SCALE, "small")
            pgbench.initialise(cluster, rows // ROWS_A_SCALE, "large")
            schedule(cluster, "set", "--to", folder / "backups", "--log-every", "1s")
            wait_for("the first backup", PATIENCE_SECONDS, lambda: schedule(cluster, "show")["restorable_from"], 1)

            with connect(cluster, "large") as large, connect(cluster, "small") as small:
                updates = {
                    name: statistics.median(undo_update_seconds(large, rows, stride) for _ in rounds)
                    for name, stride in (("neighbouring", 1), ("scattered", rows // UPDATED_ROWS))
                }
                drops = [(undo_drop_seconds(large, rows), undo_drop_seconds(small, SMALL_ROWS)) for _ in rounds]
            # This comes last, because the change log goes on copying the restored rows.
            restore = restore_seconds(cluster, folder / "backups", rows)

    checks.say(f"restore --database with {rows:,} rows: {restore:,.2f} s")
    for name, seconds in updates.items():
        ratio = f"the restore takes {restore / seconds:,.1f} times as long"
        checks.say(f"FLASHBACK TABLE after an UPDATE of {UPDATED_ROWS:,} {name} rows: {seconds:,.3f} s; {ratio}")

    large_drop, small_drop = (statistics.median(seconds) for seconds in zip(*drops))
    checks.say(
        f"FLASHBACK TABLE after DROP TABLE: {large_drop:,.3f} s with {rows:,} rows, {small_drop:,.3f} s with"
        f" {SMALL_ROWS:,}; {large_drop / small_drop:,.2f} times as long"
    )
    checks.holds("the rows are right after each step", True)
    checks.end()


if __name__ == "__main__":
    main()
