"""The 22 queries of TPC-H on one FlareDB node and one PostgreSQL, in alternating rounds. This is not an official TPC result.

    ./dev bench tpch [--scale 0.1] [--rounds 3] [--baseline BINARY] [--python PYTHON] [--load-only]

DuckDB's extension `tpch` supplies the data and the queries; pip installs it into the cache folder unless --python has it.
Prints median seconds. Fails when an answer differs from PostgreSQL's, or a query fails or exceeds --timeout.
From scale 1 on it also fails when FlareDB takes more than 0.7 of PostgreSQL's time.

--load-only runs no queries. It times COPY into tables that have their foreign keys, on three nodes and on PostgreSQL with two synchronous standbys.
It fails when the speed is below 0.7 of PostgreSQL's, the row counts differ, or regions do not keep their size.
"""

import argparse
import contextlib
import json
import math
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
import venv

import psycopg

from bench.writes import wait_until_idle
from tests.harness import pgbench, region_sizes
from tests.harness.checks import Checks
from tests.harness.servers import FlareDB, Postgres

PACKAGES = ["duckdb==1.5.5", "duckdb-extension-tpch==1.5.5"]
USER_CACHE = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache")
GENERATOR = pathlib.Path(os.environ.get("FLAREDB_CACHE_DIR") or USER_CACHE / "flaredb").resolve() / PACKAGES[0].replace("==", "-")
LIMIT_RATIO = 0.7
LOAD_SPEED_LIMIT, IDLE_DEADLINE_SECONDS = 0.7, 900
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
FOREIGN_KEYS = {
    "nation": {"n_regionkey": "region"},
    "supplier": {"s_nationkey": "nation"},
    "customer": {"c_nationkey": "nation"},
    "partsupp": {"ps_partkey": "part", "ps_suppkey": "supplier"},
    "orders": {"o_custkey": "customer"},
    "lineitem": {"l_orderkey": "orders", "l_partkey, l_suppkey": "partsupp"},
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


def install_generator():
    """Returns a Python that has PACKAGES."""
    if not (GENERATOR / "bin/pip").exists():
        venv.create(GENERATOR, with_pip=True)
    subprocess.run([GENERATOR / "bin/pip", "install", "--quiet", *PACKAGES], check=True)
    return GENERATOR / "bin/python"


def copy_file(session, folder, name):
    with open(folder / f"{name}.txt", "rb") as file, session.cursor().copy(f"COPY {name} FROM STDIN") as copy:
        while data := file.read(1 << 16):
            copy.write(data)


def load_with_foreign_keys(system, folder, tables):
    """Returns the seconds until the last answer, those until the servers are idle, and the row counts."""
    with pgbench.connect(system) as session:
        for name, key in KEYS.items():
            references = "".join(f", FOREIGN KEY ({columns}) REFERENCES {parent}" for columns, parent in FOREIGN_KEYS.get(name, {}).items())
            session.execute(f"{tables[name].removesuffix(');')}, PRIMARY KEY ({key}){references})")
        print(f"{system.name}, seconds:", end=" ")
        marks = [time.monotonic()]
        for name in KEYS:
            copy_file(session, folder, name)
            marks.append(time.monotonic())
            print(f"{name} {marks[-1] - marks[-2]:.1f}", end=", ", flush=True)
        answer, idle = marks[-1] - marks[0], wait_until_idle(system, IDLE_DEADLINE_SECONDS) - marks[0]
        print(f"in all {answer:.1f}, until idle {idle:.1f}", flush=True)
        return answer, idle, [session.execute(f"SELECT count(*) FROM {name}").fetchone() for name in KEYS]


def compare_loads(folder, tables, options):
    checks, flags = Checks(), ["--split-size", str(options.split_size)]
    with FlareDB(folder / "flaredb", flags, pinned=False) as cluster, region_sizes.monitor(cluster, checks, "lineitem", options):
        answer, idle, counts = load_with_foreign_keys(cluster, folder, tables)
    with Postgres(folder / "postgres") as postgres:
        their_answer, their_idle, their_counts = load_with_foreign_keys(postgres, folder, tables)
    if options.baseline:
        with FlareDB(folder / "baseline", flags, pinned=False, name="baseline", binary=options.baseline) as baseline:
            load_with_foreign_keys(baseline, folder, tables)
    checks.holds("the row counts equal PostgreSQL's", counts == their_counts)
    speed = their_answer / answer
    checks.holds(f"the speed is at least {LOAD_SPEED_LIMIT}", speed >= LOAD_SPEED_LIMIT, f"{speed:.2f}; until idle {their_idle / idle:.2f}")
    checks.end()


def load(system, folder, tables):
    session, began = pgbench.connect(system), time.monotonic()
    for name, key in KEYS.items():
        with session.transaction():
            session.execute(f"{tables[name].removesuffix(');')}, PRIMARY KEY ({key}))")
            copy_file(session, folder, name)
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
    loads = parser.add_argument_group("the load with foreign keys")
    loads.add_argument("--load-only", action="store_true", help="measures it instead of the queries")
    region_sizes.add_arguments(loads)
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-tpch-")))
        folder.chmod(0o755)
        tables, queries = json.loads(subprocess.check_output([options.python or install_generator(), "-c", GENERATE, str(options.scale)], cwd=folder))
        if options.load_only:
            return compare_loads(folder, tables, options)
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
