"""An idle node's memory after many databases and temporary tables have been created, used and dropped.

    ./dev faults memory [--databases 2000] [--temporary-tables 50000] [--nodes 3] [--user-types] [--dir FOLDER]

All statements go through the first node. After the first tenth and at the end, the cluster is left idle, and each
node's resident memory is read from its metrics, less its caches and memtables. Fails if that has grown by more than a
fifth.

With --user-types each database also has an enum, a function and a view. rupg keeps the rows of each of them until the
process ends, about 2 KiB for one database, so a run of the full size is expected to fail then.
"""

import argparse
import pathlib
import sys
import tempfile
import time
import urllib.request

from tests.harness import pgbench
from tests.harness.servers import FlareDB

MOST_GROWTH = 1.2
TABLES_PER_SESSION = 25
# The gauges of the caches, which have their own limits. All column families report the one block cache.
CACHES = (
    "row_cache_bytes",
    "column_block_bytes",
    "vector_graph_bytes",
    "plan_cache_bytes",
    "rocksdb_memtable_bytes",
    'rocksdb_block_cache_bytes{cf="data"}',
)
SCHEMA = """
CREATE TABLE customer (id serial PRIMARY KEY, name text NOT NULL UNIQUE CHECK (name <> ''));
CREATE TABLE invoice (id serial PRIMARY KEY, customer int REFERENCES customer, state text DEFAULT 'open', total numeric);
INSERT INTO customer (name) SELECT 'c' || n FROM generate_series(1, 5) n;
INSERT INTO invoice (customer, total) SELECT 1 + n % 5, n FROM generate_series(1, 20) n;
ANALYZE invoice
"""
USER_TYPES = """
CREATE TYPE state AS ENUM ('open', 'paid');
CREATE FUNCTION owed(who int) RETURNS numeric LANGUAGE plpgsql AS $$
    BEGIN RETURN (SELECT sum(total) FROM invoice WHERE customer = who AND state::state = 'open'); END $$;
CREATE VIEW debt AS SELECT name, owed(id) FROM customer;
SELECT * FROM debt
"""
QUERIES = (
    "SELECT name, count(*) FROM customer c JOIN invoice i ON i.customer = c.id WHERE total > {n} GROUP BY name",
    "UPDATE invoice SET state = 'paid' WHERE id = {n}",
    "SELECT attname FROM pg_attribute WHERE attrelid = 'invoice'::regclass AND attnum > {n}",
)


def use_databases(server, numbers, user_types):
    import psycopg

    with pgbench.connect(server) as admin:
        for number in numbers:
            admin.execute(f"CREATE DATABASE d{number}")
            with psycopg.connect(admin.info.dsn, dbname=f"d{number}", autocommit=True) as session:
                session.execute(SCHEMA)
                if user_types:
                    session.execute(USER_TYPES)
                # The second run of a statement puts its plan into the cache.
                for n in (1, 2):
                    for query in QUERIES:
                        session.execute(query.format(n=n))
            admin.execute(f"DROP DATABASE d{number} WITH (FORCE)")


def use_temporary_tables(server, numbers):
    """Every other table is dropped by a statement, and the rest by the end of its session."""
    for start in range(0, len(numbers), TABLES_PER_SESSION):
        with pgbench.connect(server) as session:
            for number in numbers[start : start + TABLES_PER_SESSION]:
                session.execute(f"CREATE TEMPORARY TABLE t{number} (id int PRIMARY KEY, note text)")
                session.execute(f"INSERT INTO t{number} VALUES (1, 'a'), (2, 'b')")
                session.execute(f"SELECT count(note) FROM t{number}")
                if number % 2:
                    session.execute(f"DROP TABLE t{number}")


def mebibytes(port):
    """A node's resident memory outside its caches, and that of its caches."""
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as answer:
        lines = [line.removeprefix("flaredb_") for line in answer.read().decode().splitlines()]
    resident, caches = (
        sum(float(line.split()[-1]) for line in lines if line.startswith(names)) / 2**20
        for names in ("memory_resident_bytes", CACHES)
    )
    return resident - caches, caches


def measure(server, options, start, end):
    """Does the work from tenth `start` to tenth `end`. Returns each idle node's memory outside its caches."""
    began = time.monotonic()
    for tenth in range(start, end):
        databases, tables = (
            range(count * tenth // 10, count * (tenth + 1) // 10)
            for count in (options.databases, options.temporary_tables)
        )
        use_databases(server, databases, options.user_types)
        use_temporary_tables(server, tables)
    seconds = time.monotonic() - began
    server.ctl("cluster", "purge")
    time.sleep(options.idle_seconds)
    nodes = [mebibytes(port) for port in server.http]
    print(
        f"after {end} of 10 ({seconds:.0f} s):",
        "; ".join(f"{own:.1f} MiB and {caches:.1f} MiB of caches" for own, caches in nodes),
        flush=True,
    )
    return [own for own, _ in nodes]


def main():
    parser = argparse.ArgumentParser(
        prog="./dev faults memory", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--databases", type=int, default=2000)
    parser.add_argument("--temporary-tables", type=int, default=50000)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument(
        "--user-types", action="store_true", help="also create a type, a function and a view in each database"
    )
    parser.add_argument("--idle-seconds", type=int, default=70, help="the pause before each measurement")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="flaredb-memory-", dir=options.dir) as folder:
        with FlareDB(
            pathlib.Path(folder) / "flaredb", ["--memory", "1500MiB"], pinned=False, count=options.nodes
        ) as server:
            try:
                first, last = measure(server, options, 0, 1), measure(server, options, 1, 10)
            finally:
                for log in sorted(server.folder.glob("*.log")):
                    sys.stderr.write(log.read_text()[-2000:])
    growth = max(after / before for before, after in zip(first, last))
    print(f"the largest growth is {growth:.2f} times; at most {MOST_GROWTH} passes")
    sys.exit(growth > MOST_GROWTH)


if __name__ == "__main__":
    main()
