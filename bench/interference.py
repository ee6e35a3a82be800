"""Single-row writes during a large DELETE of another table: three nodes beside PostgreSQL with two synchronous
standbys.

    ./dev bench interference [--rows 1000000] [--seconds 5] [--rate 200] [--only flaredb]

The writes come at a fixed rate, and their latency counts from the time at which they were due. The DELETE's table has
two indexes. Its background work has ended when no run locks are left, and the servers use about as little CPU as
before. Garbage collection and VACUUM come later, and are not included. Fails when FlareDB's p99 until then is more than
3 times the quiet one.
"""

import argparse
import pathlib
import tempfile
import time
import types

from bench import large
from bench.regions.load import Load
from bench.writes import wait_until_idle
from tests.harness import pgbench, systems
from tests.harness.arguments import positive
from tests.harness.checks import Checks, percentile

P99_LIMIT = 3
COUNTERS, WARM_UP_SECONDS = 1000, 2


def measure(system, options, checks):
    """Returns the p99 in ms during the DELETE and its background work, and the quiet one."""
    large.load(system, options.rows + large.BLOCK_ROWS)
    with pgbench.connect(system) as session:
        session.execute("CREATE TABLE counter (id int PRIMARY KEY, n bigint)")
        session.execute(f"INSERT INTO counter SELECT id, 0 FROM generate_series(1, {COUNTERS}) id")
        session.execute("VACUUM ANALYZE")
        wait_until_idle(system)
        with Load(
            types.SimpleNamespace(sql=[system.sql_port()]), [0], "counter", (1, COUNTERS), options.rate
        ) as writes:
            time.sleep(WARM_UP_SECONDS)
            cpu = system.cpu_seconds()
            time.sleep(options.seconds)
            load_share, began = (system.cpu_seconds() - cpu) / options.seconds, time.time()
            deleted = session.execute(f"DELETE FROM event WHERE id < {options.rows}").rowcount
            answer = time.time()
            wait_until_idle(system, load_share=load_share)
            idle = time.time()
            done, errors = writes.done(idle), writes.errors()
    checks.holds(
        f"{system.name} deletes {options.rows:,} rows, and no write fails",
        deleted == options.rows and not errors,
        "; ".join(errors[:3]),
    )
    p99 = {}
    for name, start, end in [
        ("quiet", began - options.seconds, began),
        ("until the answer", began, answer),
        ("until idle", began, idle),
    ]:
        if took := [write.took_ms for write in done if start <= write.due < end]:
            p99[name] = percentile(took, 99)
            figures = f"median {percentile(took, 50):.1f}, p99 {p99[name]:.1f}, longest {max(took):.1f} ms"
            checks.say(f"       {name:<17}{end - start:5.1f} s, {len(took):5} writes: {figures}")
    return p99["until idle"], p99["quiet"]


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench interference", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=positive, default=1_000_000, help="to delete")
    parser.add_argument("--seconds", type=positive, default=5, help="of the quiet measurement")
    parser.add_argument("--rate", type=positive, default=200, help="single-row writes a second")
    parser.add_argument("--only", choices=["flaredb"], help="leaves PostgreSQL out")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options, checks = parser.parse_args(), Checks()
    with tempfile.TemporaryDirectory(prefix="flaredb-interference-", dir=options.dir) as folder:
        options.folder = pathlib.Path(folder)
        options.folder.chmod(0o755)
        with systems.systems(options, 3) as servers:
            ours, *theirs = (measure(system, options, checks) for system in servers)
    checks.ratio(
        "p99 during the DELETE",
        *ours,
        P99_LIMIT,
        "ms",
        "".join(f"PostgreSQL: {busy / quiet:.2f} times" for busy, quiet in theirs),
    )
    checks.end()


if __name__ == "__main__":
    main()
