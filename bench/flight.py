"""A table into a Python Arrow table: Flight SQL on three nodes, compared with ADBC's PostgreSQL driver on PostgreSQL.

    ./dev bench flight [--rows 5000000] [--rounds 5] [--dir FOLDER]

Prints the median seconds of each, after one round that is not counted. Fails when the rows differ, or FlareDB is less
than twice as fast.
"""

import argparse
import contextlib
import pathlib
import statistics
import tempfile
import time

from tests.harness.arguments import positive
from tests.harness.arrow_clients import FlightCluster, restart_with_packages
from tests.harness.report import Report
from tests.harness.servers import Postgres

TABLE = "CREATE TABLE sales (id bigint PRIMARY KEY, customer int, amount float8, sold_at timestamp, is_paid boolean, note text)"
ROWS = """INSERT INTO sales SELECT n, n * 7919 % 100000, n % 10007 / 100.0, '2026-01-01'::timestamp + n * interval '1 second', n % 3 = 0, 'note ' || n % 50021
          FROM generate_series(1::bigint, {}) n"""


def read_table(connection):
    """Returns the table and the seconds that reading it took."""
    with connection.cursor() as cursor:
        began = time.monotonic()
        return cursor.execute("SELECT * FROM sales").fetch_arrow_table(), time.monotonic() - began


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench flight", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=positive, default=5_000_000)
    parser.add_argument("--rounds", type=positive, default=5)
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    restart_with_packages()
    import adbc_driver_flightsql.dbapi
    import adbc_driver_postgresql.dbapi
    import psycopg

    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-flight-", dir=options.dir))
        )
        folder.chmod(0o755)
        systems = [
            stack.enter_context(system)
            for system in (FlightCluster(folder / "flaredb", pinned=False), Postgres(folder / "postgres", 0))
        ]
        urls = [f"postgresql://postgres@127.0.0.1:{system.sql_port()}/postgres" for system in systems]
        for url in urls:
            with psycopg.connect(url, autocommit=True) as session:
                for statement in (TABLE, ROWS.format(options.rows), "VACUUM ANALYZE sales"):
                    session.execute(statement)
        flight = adbc_driver_flightsql.dbapi.connect(
            f"grpc://127.0.0.1:{systems[0].flight[0]}", {"username": "postgres", "password": "none"}, autocommit=True
        )
        connections = [
            stack.enter_context(flight),
            stack.enter_context(adbc_driver_postgresql.dbapi.connect(urls[1], autocommit=True)),
        ]
        first, second = (read_table(connection)[0].sort_by("id") for connection in connections)
        is_equal = first.equals(second) and first.num_rows == options.rows
        del first, second
        rounds = [[read_table(connection)[1] for connection in connections] for _ in range(options.rounds)]
    ours, theirs = map(statistics.median, zip(*rounds))
    report = Report()
    report.head(f"{options.rows:,} rows into an Arrow table")
    report.line("Flight SQL on FlareDB, seconds", ours)
    report.line("ADBC's PostgreSQL driver on PostgreSQL, seconds", theirs)
    report.at_least("FlareDB's speed, as a multiple", theirs / ours, 2, 5)
    report.holds("the tables are equal", is_equal)
    report.end()


if __name__ == "__main__":
    main()
