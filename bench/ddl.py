"""Changes of the schema: three nodes, compared with PostgreSQL with two synchronous standbys.

    ./dev bench ddl [--tables 1000] [--rounds 3] [--scale 100] [--baseline BINARY] [--dir FOLDER]

Each round makes tables with two indexes in a new database: statement by statement, and in transactions of 100 tables.
Then columns are added to pgbench's largest table under load. Scale 100 has 10 million rows; scale 0 leaves this part
out. Fails when a speed is below half of PostgreSQL's, ADD COLUMN takes more than a second, or a client sees an error.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import pathlib
import statistics
import sys
import tempfile
import time

import psycopg

from tests.harness import pgbench
from tests.harness.servers import FlareDB, Postgres

SPEED_WALL = 0.5
ADD_COLUMN_SECONDS = 1.0
LOAD_SECONDS = 12
COLUMNS = ["plain int", "filled text NOT NULL DEFAULT 'none'", "stamped timestamptz DEFAULT now()"]


def table(n):
    yield f"CREATE TABLE t{n} (id bigserial PRIMARY KEY, owner int NOT NULL, title text, made timestamptz DEFAULT now())"
    yield f"CREATE INDEX ON t{n} (owner)"
    yield f"CREATE UNIQUE INDEX ON t{n} (title, made)"


def make_tables(system, count, together):
    pgbench.execute(system, "CREATE DATABASE many")
    with psycopg.connect(
        host="127.0.0.1", port=system.sql_port(), user="postgres", dbname="many", autocommit=together is None
    ) as session:
        began = time.monotonic()
        for n in range(1, count + 1):
            for statement in table(n):
                session.execute(statement)
            if together and (n % together == 0 or n == count):
                session.commit()
        took = time.monotonic() - began
        (indexes,) = session.execute("SELECT count(*) FROM pg_indexes WHERE schemaname = 'public'").fetchone()
    if indexes != 3 * count:
        sys.exit(f"{system.name} has {indexes} indexes")
    pgbench.execute(system, "DROP DATABASE many")
    return took


def add_columns(system, scale):
    """The seconds of the slowest ADD COLUMN. pgbench ends the program when a transaction fails."""
    pgbench.initialise(system, scale)
    with concurrent.futures.ThreadPoolExecutor() as pool, pgbench.connect(system) as session:
        load, seconds = pool.submit(pgbench.run, system, "simple-update", "prepared", 8, LOAD_SECONDS), []
        for column in COLUMNS:
            time.sleep(LOAD_SECONDS / (len(COLUMNS) + 1))
            began = time.monotonic()
            session.execute(f"ALTER TABLE pgbench_accounts ADD COLUMN {column}")
            seconds.append(time.monotonic() - began)
        print(
            f"ADD COLUMN on {scale * 100_000:,} rows at {load.result().tps:.0f} tps, no error:",
            ", ".join(f"{took:.3f} s" for took in seconds),
        )
    return max(seconds)


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench ddl", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--tables", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=int, default=100)
    parser.add_argument("--baseline", help="the binary of another build of FlareDB")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    missed = False
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-ddl-", dir=options.dir)))
        folder.chmod(0o755)
        systems = [FlareDB(folder / "flaredb", pinned=False), Postgres(folder / "postgres")]
        if options.baseline:
            systems.append(FlareDB(folder / "baseline", pinned=False, name="baseline", binary=options.baseline))
        systems = [stack.enter_context(system) for system in systems]
        print(f"{'':<28}", *(f"{system.name:>10}" for system in systems), "     speed")
        for name, together in [("statement by statement", None), ("100 tables a transaction", 100)]:
            seconds = collections.defaultdict(list)
            for system in systems * options.rounds:
                seconds[system.name].append(make_tables(system, options.tables, together))
            medians = [statistics.median(runs) for runs in seconds.values()]
            speed = medians[1] / medians[0]
            print(
                f"{name:<28}",
                *(f"{median:10.2f}" for median in medians),
                f"{speed:10.2f}",
                "" if speed >= SPEED_WALL else "MISSED",
                flush=True,
            )
            missed |= speed < SPEED_WALL
        missed |= options.scale > 0 and add_columns(systems[0], options.scale) > ADD_COLUMN_SECONDS
    sys.exit(missed)


if __name__ == "__main__":
    main()
