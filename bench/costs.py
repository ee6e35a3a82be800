"""What one transaction or statement costs all three nodes together, counted by `perf stat`. Needs root.

    ./dev bench costs [--seconds 2] [--clients 1] [--rows 1000000]

Socket writes include the answers to the client. A round trip between two nodes is two of them. Seeks and gets are calls
of RocksDB.
"""

import argparse
import contextlib
import os
import pathlib
import subprocess
import tempfile

from bench import large_table
from bench.pgbench import WARM_UP, WORKLOADS
from tests.harness import pgbench
from tests.harness.servers import FlareDB

GROUP = f"flaredb_{os.getpid()}"
PROBES = ["rocksdb_iter_seek", "rocksdb_iter_seek_to_first", "rocksdb_get_pinned_cf"]
COLUMNS = {
    "CPU ms": ["task-clock"],
    "switches": ["context-switches"],
    "socket writes": ["syscalls:sys_enter_writev", "syscalls:sys_enter_sendto"],
    "syncs": ["syscalls:sys_enter_fdatasync", "syscalls:sys_enter_fsync"],
    "seeks": [f"{GROUP}:{probe}" for probe in PROBES[:2]],
    "gets": [f"{GROUP}:{PROBES[2]}"],
}


def counted(system, work):
    """Returns the result of `work()`, and the count of each perf event while it ran."""
    events, pids = ",".join(sum(COLUMNS.values(), [])), ",".join(str(process.pid) for process in system.processes)
    command = ["perf", "stat", "-x,", "-e", events, "-p", pids, "--", "sh", "-c", "echo; read end"]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as perf:
        if not perf.stdout.readline():
            raise SystemExit(perf.stderr.read())
        result = work()
        lines = [line.split(",") for line in perf.communicate("\n")[1].splitlines()]
    counts = {fields[2]: float(fields[0]) for fields in lines if fields[0][:1].isdigit()}
    return result, [sum(counts.get(event, 0) for event in events) for events in COLUMNS.values()]


def show(name, counts, times=1):
    print(f"{name:<38}", *(f"{count / times:14.2f}" for count in counts), flush=True)


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench costs", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=int, default=2)
    parser.add_argument("--clients", type=int, default=1)
    parser.add_argument("--rows", type=int, default=1_000_000, help="rows of the large table")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-costs-")))
        system = stack.enter_context(FlareDB(folder / "flaredb", pinned=False))
        subprocess.run(
            ["perf", "probe", "-q", "-x", system.binary, *(f"--add={GROUP}:{name}={name}" for name in PROBES)],
            check=True,
        )
        stack.callback(subprocess.run, ["perf", "probe", "-q", "--del", f"{GROUP}:*"])
        pgbench.initialise(system, 1)
        pgbench.execute(system, "CREATE TABLE bench_inserts (id bigint PRIMARY KEY, n int, body text)", "ANALYZE")
        pgbench.run(system, "tpcb-like", "prepared", 8, WARM_UP)
        print(f"{'':<38}", *(f"{name:>14}" for name in COLUMNS))
        for name, (script, *_) in WORKLOADS.items():
            result, counts = counted(
                system, lambda: pgbench.run(system, script, "prepared", options.clients, options.seconds)
            )
            show(name, counts, result.tps * options.seconds)
        steps = large_table.one_round(system, large_table.pieces_of(options.rows))
        while (found := counted(system, lambda: next(steps, None)))[0]:
            name = found[0][0]
            # A later scan runs twice.
            show(name, found[1], 2 if name.startswith("later") else 1)


if __name__ == "__main__":
    main()
