#!/usr/bin/env python3
"""Mixed loads: three nodes as PD balances them, beside PostgreSQL with two synchronous standbys, in turns.

    ./dev mixes [--seconds 2] [--rounds 7] [--clients 8] [--rows 100000] [--only sysbench,ycsb,aggregates] [--dir FOLDER]

  sysbench     oltp_read_write
  ycsb         the mixes A to F of Cooper et al., "Benchmarking Cloud Serving Systems with YCSB" (2010), as scripts for pgbench
  aggregates   tpcb-like alone, and while one more client aggregates its accounts without a pause

Fails when a speed is below 0.8 of PostgreSQL's, or tpcb-like keeps less than 85 % beside the aggregates.
"""

import argparse
import concurrent.futures
import contextlib
import pathlib
import re
import statistics
import subprocess
import tempfile

import pgbench
from servers import FlareDB, Postgres
from table import Table

WALL = 0.8
KEPT_AT_LEAST = 0.85
WARM_UP = 10

# pgbench's exponent has to be above 1; YCSB has 0.99. `:scale` is the number of rows.
POPULAR = "\\set key permute(random_zipfian(0, :scale - 1, 1.001), :scale, 7)\n"
# The rows that were loaded last stand for the latest ones.
LATEST = "\\set key :scale - random_zipfian(1, :scale, 1.001)\n"
FIELDS = [f"field{n}" for n in range(10)]
VALUE = "'" + "v" * 100 + "'"
READ = "SELECT * FROM usertable WHERE id = :key;\n"
UPDATE = f"UPDATE usertable SET field3 = {VALUE} WHERE id = :key;\n"
INSERT = f"\\set key :scale + random(0, 9000000000000000)\nINSERT INTO usertable VALUES (:key{f', {VALUE}' * len(FIELDS)});\n"
SCAN = "\\set count random(1, 100)\nSELECT * FROM usertable WHERE id >= :key ORDER BY id LIMIT :count;\n"
YCSB = {
    "A": {POPULAR + READ: 50, POPULAR + UPDATE: 50},
    "B": {POPULAR + READ: 95, POPULAR + UPDATE: 5},
    "C": {POPULAR + READ: 100},
    "D": {LATEST + READ: 95, INSERT: 5},
    "E": {POPULAR + SCAN: 95, INSERT: 5},
    "F": {POPULAR + READ: 50, POPULAR + READ + UPDATE: 50},
}
AGGREGATE = {"SELECT bid, count(*), sum(abalance) FROM pgbench_accounts GROUP BY bid": 1}


def sysbench(systems, table, options):
    def call(system, verb, seconds=0):
        server = ["--db-driver=pgsql", "--pgsql-host=127.0.0.1", f"--pgsql-port={system.sql_port()}", "--pgsql-user=postgres", "--pgsql-db=postgres"]
        load = [f"--table-size={options.rows}", f"--threads={options.clients}", f"--time={seconds}"]
        done = subprocess.run(["sysbench", "oltp_read_write", *server, *load, verb], capture_output=True, text=True)
        if done.returncode != 0:
            raise SystemExit(f"{system.name}: sysbench {verb} failed:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
        return done.stdout

    def measure(system, seconds=options.seconds):
        before = system.cpu_seconds()
        count, tps = re.search(r"transactions: +(\d+) +\(([\d.]+)", call(system, "run", seconds)).groups()
        return pgbench.Result(float(tps), (system.cpu_seconds() - before) * 1e6 / int(count))

    for system in systems:
        call(system, "prepare")
        pgbench.execute(system, "ANALYZE sbtest1")
        measure(system, WARM_UP)
    pgbench.compare(systems, table, "sysbench oltp_read_write", WALL, options.rounds, measure)


def ycsb(systems, table, options):
    for system in systems:
        with pgbench.connect(system) as session, session.transaction():
            session.execute(f"CREATE TABLE usertable (id bigint PRIMARY KEY, {', '.join(f'{field} text' for field in FIELDS)})")
            with session.cursor().copy("COPY usertable FROM STDIN") as copy:
                for key in range(options.rows):
                    copy.write_row([key, *(f"{hash((key, n)):020}"[-20:] * 5 for n in range(len(FIELDS)))])
        pgbench.execute(system, "ANALYZE usertable")
        pgbench.run(system, YCSB["A"], "prepared", options.clients, WARM_UP, options.rows)
    for name, scripts in YCSB.items():

        def measure(system):
            return pgbench.run(system, scripts, "prepared", options.clients, options.seconds, options.rows)

        pgbench.compare(systems, table, f"YCSB {name}", WALL, options.rounds, measure)


def aggregates(systems, table, options):
    def tpcb(system, seconds=options.seconds):
        return pgbench.run(system, "tpcb-like", "prepared", options.clients, seconds).tps

    print(f"\ntpcb-like at scale 10, alone and beside aggregates (medians of {options.rounds})")
    for system in systems:
        pgbench.initialise(system, 10)
        pgbench.execute(system, "ANALYZE")
        tpcb(system, WARM_UP)
        rounds = []
        with concurrent.futures.ThreadPoolExecutor() as pool:
            for _ in range(options.rounds):
                alone, scans = tpcb(system), pool.submit(pgbench.run, system, AGGREGATE, "prepared", 1, options.seconds)
                rounds.append((alone, tpcb(system), scans.result().tps))
        alone, beside, scans = (statistics.median(figures) for figures in zip(*rounds))
        print(f"  {system.name:<10} {alone:6.0f} tps, then {beside:6.0f} = {beside / alone:.0%}, with {scans:.1f} aggregates a second", flush=True)
        table.missed += ["tpcb-like beside aggregates"] * (system is systems[0] and beside < KEPT_AT_LEAST * alone)


def main():
    sections = {section.__name__: section for section in (sysbench, ycsb, aggregates)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=2)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--clients", type=int, default=8)
    parser.add_argument("--rows", type=int, default=100_000, help="of the tables of sysbench and YCSB")
    parser.add_argument("--only", type=lambda text: text.split(","), default=list(sections))
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    if unknown := set(options.only) - set(sections):
        parser.error(f"no such section: {', '.join(sorted(unknown))}")
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-mixes-", dir=options.dir)))
        folder.chmod(0o755)
        systems = [stack.enter_context(system) for system in (FlareDB(folder / "flaredb", pinned=False), Postgres(folder / "postgres"))]
        table = Table(systems)
        table.head(f"tps, median of {options.rounds} × {options.seconds} s")
        for name in options.only:
            sections[name](systems, table, options)
    table.end()


main()
