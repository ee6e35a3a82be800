"""Large writes (workloads/writes): three nodes beside PostgreSQL with two synchronous standbys.

    ./dev bench writes [--rows 300000] [--rounds 1] [--only REGEX] [--baseline BINARY]

Each write is timed twice: until its answer, and until the servers are idle again. Idle means that FlareDB has turned
its locks into versions and compacted its files, and that PostgreSQL's standbys have replayed the write. VACUUM is not
included. Fails when the tables differ from PostgreSQL's at the end, or a limit is missed.
"""

import argparse
import collections
import re
import statistics
import sys
import time
import urllib.request

from bench import application
from tests.harness import pgbench

# Lower limits of the speed relative to PostgreSQL: of the geometric mean and the slowest write, and of single writes.
WALLS, SINGLE_WALLS = (0.8, 0.2), {"CREATE INDEX": 0.7, "COPY into a table with rows": 0.7}
# Servers are idle when they use less than this share of one core during one interval.
IDLE_SHARE, IDLE_SECONDS, IDLE_DEADLINE_SECONDS = 0.25, 0.2, 120
CHECKSUMS = [
    "SELECT count(*), sum(amount), sum(hashtext(status || memo)) FROM payment",
    "SELECT count(*), sum(payment_id), sum(cents) FROM entry",
    "SELECT count(*), sum(customer_id), sum(hashtext(detail)) FROM audit",
]


def has_run_locks(system):
    """Whether a node has locks to unpack. That takes little CPU while it gives way to other transactions."""
    ports = (
        [port for port, process in zip(system.http, system.processes) if process.poll() is None]
        if hasattr(system, "http")
        else []
    )
    pages = (urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics").read() for port in ports)
    return any(re.search(rb"^flaredb_run_locks\S* [1-9]", page, re.M) for page in pages)


def wait_until_idle(system, seconds=IDLE_DEADLINE_SECONDS, load_share=0):
    """Returns when the servers became idle, apart from a steady load that takes `load_share` of one core."""
    deadline = time.monotonic() + seconds
    while (now := time.monotonic()) < deadline:
        before = system.cpu_seconds()
        time.sleep(IDLE_SECONDS)
        if system.cpu_seconds() - before < (IDLE_SHARE + load_share) * IDLE_SECONDS and not has_run_locks(system):
            return now
    raise SystemExit(f"{system.name} is still busy after {seconds} s")


def copy_data(rows):
    line = "{}\topen\t{}.50\t2026-06-01 00:00:00.{:06}Z\timported row {}\n".format
    return "".join(line(1 + n * 613 % (rows // 10), n % 977, n % 10**6, n) for n in range(rows)).encode()


def run(session, statement, data):
    if "FROM STDIN" not in statement:
        session.execute(statement)
        return
    with session.cursor().copy(statement) as copy:
        copy.write(data)


def timed(system, statement, data):
    """Returns the seconds until the answer, and until the servers are idle."""
    with pgbench.connect(system) as session:
        began = time.monotonic()
        run(session, statement, data)
        return time.monotonic() - began, wait_until_idle(system) - began


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench writes", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--rows", type=int, default=300_000, help="of the table `payment`; two others have twice as many"
    )
    parser.add_argument("--rounds", type=int, default=1, help="each on newly loaded servers; medians are reported")
    parser.add_argument("--only", default="", help="the statements whose names match")
    parser.add_argument("--baseline", help="the binary of another build of FlareDB")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args(namespace=argparse.Namespace(workload="writes", pinned=False))
    data, times, agrees = copy_data(options.rows), collections.defaultdict(list), True
    for _ in range(options.rounds):
        with application.loaded(options, options.rows) as systems:
            for system in systems:
                wait_until_idle(system)
            for name, statement in application.statements("large.sql", options).items():
                times[name].append([seconds for system in systems for seconds in timed(system, statement, data)])
            agrees &= all(
                application.timed(systems[0], query)[1] == application.timed(systems[1], query)[1]
                for query in CHECKSUMS
            )
    application.line(
        "seconds", "speed", "until idle", *(cell for system in systems for cell in (system.name, "until idle"))
    )
    speeds = {}
    for name, rounds in times.items():
        seconds = [statistics.median(column) for column in zip(*rounds)]
        speeds[name] = seconds[2] / seconds[0]
        application.line(name, speeds[name], seconds[3] / seconds[1], *seconds)
    holds = [
        application.check_history(name, speeds[name], wall, speeds[name] >= wall)
        for name, wall in SINGLE_WALLS.items()
        if name in speeds
    ]
    holds.append(application.summary(list(speeds.values()), WALLS))
    sys.exit("the tables differ from PostgreSQL's" if not agrees else not all(holds))


if __name__ == "__main__":
    main()
