"""The 22 queries of TPC-H on one FlareDB node and one PostgreSQL, in alternating rounds. This is not an official TPC result.

    ./dev bench tpch [--scale 0.1] [--rounds 3] [--baseline BINARY] [--python PYTHON]

DuckDB's extension `tpch` supplies the data and the queries; pip installs it into a temporary folder unless --python has it.
Prints median seconds. Fails when an answer differs from PostgreSQL's, or a query fails or exceeds --timeout.
From scale 1 on it also fails when FlareDB takes more than 0.7 of PostgreSQL's time.
"""

import argparse
import contextlib
import json
import math
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
import venv

import psycopg

from tests.harness import pgbench
from tests.harness.servers import FlareDB, Postgres

PACKAGES = ["duckdb==1.5.5", "duckdb-extension-tpch==1.5.5"]
LIMIT_RATIO = 0.7
KEYS = {
    "region": "r_regionkey",
    "nation": "n_nationkey",
    "supplier": "s_suppkey",
    "customer": "c_custkey",
    "part": "p_partkey",
    "partsupp": "ps_partkey, ps_suppkey",
    "orders": "o_orderkey",
    "lineitem": "l_orderkey, l_linenumber",
}
# Without this index PostgreSQL needs hours for queries 17 and 20.
INDEX = "CREATE INDEX ON lineitem (l_partkey, l_suppkey)"
GENERATE = """
import duckdb, duckdb_extension_tpch, json, pathlib, sys
duckdb.load_extension(str(next(pathlib.Path(duckdb_extension_tpch.__path__[0]).rglob('*.duckdb_extension'))))
duckdb.execute(f'SET enable_progress_bar = false; CALL dbgen(sf = {sys.argv[1]})')
tables = dict(duckdb.execute('SELECT table_name, sql FROM duckdb_tables()').fetchall())
for name in tables:
    duckdb.execute(f"COPY {name} TO '{name}.txt' (HEADER false, DELIMITER '\t', QUOTE '')")
print(json.dumps([tables, duckdb.execute('FROM tpch_queries()').fetchall()]))
"""


def load(system, folder, tables):
    session, began = pgbench.connect(system), time.monotonic()
    for name, key in KEYS.items():
        with session.transaction(), open(folder / f"{name}.txt", "rb") as file:
            session.execute(f"{tables[name].removesuffix(');')}, PRIMARY KEY ({key}))")
            with session.cursor().copy(f"COPY {name} FROM STDIN") as copy:
                while data := file.read(1 << 16):
                    copy.write(data)
    session.execute(INDEX)
    session.execute("VACUUM ANALYZE")
    print(f"{system.name}: loaded, indexed and analysed in {time.monotonic() - began:.1f} s", flush=True)
    return session


def compare(sessions, query, rounds):
    """The median seconds of each session, NaN after an error or a wrong answer. The first session's answer is the right one."""
    times, wanted = [[] for _ in sessions], None
    for session, seconds in list(zip(sessions, times)) * rounds:
        if math.nan in seconds:
            continue
        try:
            began, rows = time.monotonic(), session.execute(query).fetchall()
            took, answer = time.monotonic() - began, sorted(map(repr, rows))
            wanted = answer if wanted is None else wanted
            if answer != wanted:
                raise psycopg.DataError("another answer than PostgreSQL's")
            seconds.append(took)
        except psycopg.DatabaseError as error:
            print("     ", str(error).splitlines()[0])
            seconds[:] = [math.nan]
    return [statistics.median(seconds) for seconds in times]


def main():
    parser = argparse.ArgumentParser(prog="./dev bench tpch", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--scale", type=float, default=0.1)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--timeout", type=int, default=60, help="seconds for one query")
    parser.add_argument("--baseline", help="the binary of another build of FlareDB")
    parser.add_argument("--python", help=f"one that has {' and '.join(PACKAGES)}")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-tpch-")))
        folder.chmod(0o755)
        if not options.python:
            venv.create(folder / "python", with_pip=True)
            options.python = folder / "python/bin/python"
            subprocess.run([options.python, "-m", "pip", "install", "--quiet", *PACKAGES], check=True)
        tables, queries = json.loads(subprocess.check_output([options.python, "-c", GENERATE, str(options.scale)], cwd=folder))
        systems = [Postgres(folder / "postgres", standbys=0), FlareDB(folder / "flaredb", pinned=False, count=1)]
        if options.baseline:
            systems.append(FlareDB(folder / "baseline", pinned=False, count=1, name="baseline", binary=options.baseline))
        sessions = [stack.enter_context(load(stack.enter_context(system), folder, tables)) for system in systems]
        for session in sessions:
            session.execute(f"SET statement_timeout = '{options.timeout}s'")
        print("query", *(f"{system.name:>10}" for system in systems))
        results = []
        for number, query in queries:
            results.append(compare(sessions, query, options.rounds))
            print(f"{number:>5}", *(f"{seconds:10.3f}" for seconds in results[-1]), flush=True)
    totals = [sum(column) for column in zip(*results)]
    print("total", *(f"{seconds:10.3f}" for seconds in totals), f"  FlareDB takes {totals[1] / totals[0]:.2f} × PostgreSQL's time")
    if options.baseline:
        both = [row for row in results if not math.isnan(row[2])]
        print(f"the {len(both)} queries that the baseline answers:", *(f"{sum(column):10.3f}" for column in zip(*both)))
    sys.exit(math.isnan(totals[1]) or (options.scale >= 1 and totals[1] > LIMIT_RATIO * totals[0]))


if __name__ == "__main__":
    main()
