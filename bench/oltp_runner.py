"""The command line and the servers that the benchmarks ycsb, sysbench and htap have in common."""

import argparse
import pathlib
import tempfile

from tests.harness.comparison import Table
from tests.harness.servers import FlareDB, Postgres

# Seconds of load before the first measurement.
WARM_UP = 10


def run(benchmark, description):
    """Starts both systems and calls `benchmark(systems, table, options)`. Fails when it misses a limit."""
    name = benchmark.__name__
    parser = argparse.ArgumentParser(
        prog=f"./dev bench {name}", description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=int, default=2)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--clients", type=int, default=8)
    parser.add_argument("--rows", type=int, default=100_000, help="the table size of sysbench and YCSB")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix=f"flaredb-{name}-", dir=options.dir) as path:
        folder = pathlib.Path(path)
        folder.chmod(0o755)
        with FlareDB(folder / "flaredb", pinned=False) as flaredb, Postgres(folder / "postgres") as postgres:
            systems = [flaredb, postgres]
            table = Table(systems)
            table.head(f"tps, median of {options.rounds} × {options.seconds} s")
            benchmark(systems, table, options)
    table.end()
