"""COPY, CREATE INDEX and scans: three nodes, compared with PostgreSQL with two synchronous standbys.

    ./dev bench bulk-load [--rows 1000000[,10000000]] [--rounds 5[,1]] [--memory 2GiB] [--baseline BINARY]
        [--dir FOLDER]

Prints median seconds, FlareDB's speed as a multiple of PostgreSQL's, the size of the table, and the peak memory of each
node. Fails when answers differ, a speed is below its limit, or the table is larger than PostgreSQL's. With several
sizes it also fails when a step loses more than 20 % of its speed at the first size.
"""

import argparse
import contextlib
import pathlib
import tempfile

from bench import large_table
from tests.harness import pgbench
from tests.harness.comparison import Table
from tests.harness.servers import FlareDB, Postgres

KEPT_AT_LEAST = 0.8


def numbers(text):
    return [int(number) for number in text.split(",")]


def table_bytes(system):
    with pgbench.connect(system) as session:
        return session.execute("SELECT pg_total_relation_size('sales')").fetchone()[0]


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench bulk-load", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=numbers, default=[1_000_000])
    parser.add_argument("--rounds", type=numbers, default=[5], help="for each size; the last number holds for the rest")
    parser.add_argument("--memory", default="2GiB", help="the limit of each node")
    parser.add_argument("--baseline", help="the binary of another build of FlareDB")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-bulk-", dir=options.dir)))
        folder.chmod(0o755)
        flags = ["--memory", options.memory]
        systems = [FlareDB(folder / "flaredb", flags, pinned=False), Postgres(folder / "postgres")]
        if options.baseline:
            systems.append(FlareDB(folder / "baseline", flags, pinned=False, name="baseline", binary=options.baseline))
        table = Table([stack.enter_context(system) for system in systems])
        rounds = options.rounds + options.rounds[-1:] * len(options.rows)
        first, *larger = (large_table.compare(systems, table, *size) for size in zip(options.rows, rounds))
        for rows, speeds in zip(options.rows[1:], larger):
            print(f"\nspeed at {rows} rows, as a multiple of the speed at {options.rows[0]}")
            for name, speed in speeds.items():
                is_missed = speed < KEPT_AT_LEAST * first[name]
                print(f"{name:<42} {speed / first[name]:9.2f}", "MISSED" * is_missed)
                table.missed += [f"growth of {name}"] * is_missed
        ours, theirs = (table_bytes(system) >> 20 for system in systems[:2])
        print(f"\ntable and indexes, one replica: {ours} MiB, PostgreSQL's {theirs} MiB")
        print("peak memory of the nodes, MiB:", *(peak >> 20 for peak in systems[0].peak_bytes()))
        table.missed += ["size of the table"] * (ours > theirs)
    table.end()


if __name__ == "__main__":
    main()
