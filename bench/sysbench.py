"""sysbench's oltp_read_write.

    ./dev bench sysbench [--seconds 2] [--rounds 7] [--clients 8] [--rows 100000] [--dir FOLDER]

Three nodes are compared with PostgreSQL with two synchronous standbys. Fails when a speed is below 0.8 of PostgreSQL's.
"""

import re
import subprocess

from bench.oltp_runner import WARM_UP, run
from tests.harness import pgbench

# The lowest accepted speed, as a multiple of PostgreSQL's.
LIMIT_RATIO = 0.8


def sysbench(systems, table, options):
    def call(system, verb, seconds=0):
        server = [
            "--db-driver=pgsql",
            "--pgsql-host=127.0.0.1",
            f"--pgsql-port={system.sql_port()}",
            "--pgsql-user=postgres",
            "--pgsql-db=postgres",
        ]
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
    pgbench.compare(systems, table, "sysbench oltp_read_write", LIMIT_RATIO, options.rounds, measure)


if __name__ == "__main__":
    run(sysbench, __doc__)
