"""An application's statements (workloads/shop, or another folder there): three nodes beside PostgreSQL with two
synchronous standbys.

    ./dev bench application [short] [large] [growth] [memory] [--orders 200000] [--only REGEX] [--baseline BINARY]
        [--workload tracker]

short    short statements through pgbench, for each protocol and number of clients
large    statements over whole tables, once each; their answers must be PostgreSQL's
growth   the time of each short statement at ten times the orders, divided by its time at --orders; after one second of
         each
memory   the large statements at ten times the orders with --memory 1GiB, and the peak of each process

Each part starts with newly loaded servers; growth and memory share theirs. The command fails when a limit is missed.
"""

import argparse
import contextlib
import pathlib
import re
import statistics
import subprocess
import sys
import tempfile
import time

from tests.harness import pgbench
from tests.harness.servers import FlareDB, Postgres, System

WORKLOADS = pathlib.Path(__file__).parent / "workloads"
# Lower limits of the speed relative to PostgreSQL: of the geometric mean, and of the slowest statement.
SHORT_WALLS, LARGE_WALLS = (0.7, 0.25), (0.8, 0.25)
GROWTH_WALL = 2
# PostgreSQL's time counts as flat up to this growth.
FLAT_GROWTH = 1.5
PEAK_WALL_GIB = 1.1
# The PL/pgSQL interpreter holds all rows of a FOR loop in memory.
# This statement is measured, but no limit applies to it.
INTERPRETED = "loop of PL/pgSQL over a table"
# Concurrent clients deadlock in some statements, on any server.
MAX_TRIES = 10
# The statements use product ids up to 1,000, and the shop has one product per 20 orders.
MIN_ORDERS = 20_000


def statements(file, options):
    """The named sections of a SQL file, each prefixed with the file's header."""
    head, *sections = re.split(r"^-- name: (.*)\n", (WORKLOADS / options.workload / file).read_text(), flags=re.M)
    head = re.sub(r"^--.*\n", "", head, flags=re.M)
    return {name: head + text for name, text in zip(sections[::2], sections[1::2]) if re.search(options.only, name)}


def load(system: System, workload: str, orders: int, database: str = "postgres") -> None:
    """Creates and fills the tables of a folder of `workloads`."""
    psql = ["psql", "-Xq", "-h", "127.0.0.1", "-p", str(system.sql_port()), "-U", "postgres", "-v", "ON_ERROR_STOP=1"]
    schema = WORKLOADS / workload / "schema.sql"
    subprocess.run([*psql, "-d", database, "-v", f"n={orders}", "-f", schema, "-c", "VACUUM"], check=True)


@contextlib.contextmanager
def loaded(options, orders, flags=()):
    """Starts FlareDB, PostgreSQL and the baseline, and loads the workload's data into each."""
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-shop-", dir=options.dir)))
        folder.chmod(0o755)
        systems = [FlareDB(folder / "flaredb", flags, pinned=options.pinned), Postgres(folder / "postgres")]
        if options.baseline:
            systems.append(
                FlareDB(folder / "baseline", flags, pinned=options.pinned, name="baseline", binary=options.baseline)
            )
        for system in systems:
            stack.enter_context(system)
            began = time.monotonic()
            load(system, options.workload, orders)
            print(f"{system.name}: {orders} orders loaded in {time.monotonic() - began:.0f} s", flush=True)
        yield systems


def line(name, *cells):
    print(f"{name:<52}", *(f"{cell:>11}" if isinstance(cell, str) else f"{cell:11.2f}" for cell in cells), flush=True)


def check_history(name, value, limit, holds):
    line(name, value, f"limit {limit}", "" if holds else "MISSED")
    return holds


def summary(speeds, limits):
    figures = {"geometric mean": statistics.geometric_mean(speeds), "slowest": min(speeds)} if speeds else {}
    return all(
        [check_history(name, value, limit, value >= limit) for (name, value), limit in zip(figures.items(), limits)]
    )


def rates(systems, script, orders, options, mode="prepared", clients=1):
    """The median transactions a second of each system."""
    flags = ["-D", f"n={orders}", f"--max-tries={MAX_TRIES}"]
    runs = [
        pgbench.run(system, {script: 1}, mode, clients, options.seconds, flags=flags).tps
        for system in systems * options.rounds
    ]
    return [statistics.median(runs[at :: len(systems)]) for at in range(len(systems))]


def short(systems, options, mode, clients):
    line(f"{mode}, {clients} clients: statements a second", "speed", *(system.name for system in systems))
    speeds = []
    for name, script in statements("statements.sql", options).items():
        tps = rates(systems, script, options.orders, options, mode, clients)
        speeds.append(tps[0] / tps[1])
        line(name, speeds[-1], *tps)
    return summary(speeds, SHORT_WALLS)


def timed(system, statement):
    """Runs a statement. Returns the elapsed seconds, and its rows or row count."""
    with pgbench.connect(system) as session:
        session.execute("SET timezone = 'UTC'")
        began = time.monotonic()
        cursor = session.execute(statement)
        return time.monotonic() - began, cursor.fetchall() if cursor.description else cursor.rowcount


def large(systems, options):
    line("large statements: seconds", "speed", *(system.name for system in systems))
    speeds, agrees = [], True
    for name, statement in statements("large.sql", options).items():
        seconds, answers = zip(*(timed(system, statement) for system in systems))
        agrees &= answers[0] == answers[1]
        speeds += [] if name == INTERPRETED else [seconds[1] / seconds[0]]
        line(name, seconds[1] / seconds[0], *seconds, "" if answers[0] == answers[1] else "DIFFERS")
    return summary(speeds, LARGE_WALLS) and agrees


def growth(small, big, options):
    # Warms up first: the first use of a region moves its leader, and both systems fill their caches.
    for script in statements("statements.sql", options).values():
        rates(big, script, 10 * options.orders, argparse.Namespace(seconds=1, rounds=1))
    line("time at ten times the orders", *(system.name for system in small))
    flat = []
    for name, script in statements("statements.sql", options).items():
        factors = [
            a / b
            for a, b in zip(
                rates(small, script, options.orders, options), rates(big, script, 10 * options.orders, options)
            )
        ]
        flat += factors[:1] if factors[1] <= FLAT_GROWTH else []
        line(name, *factors)
    return not flat or check_history(
        "greatest where PostgreSQL's is flat", max(flat), GROWTH_WALL, max(flat) <= GROWTH_WALL
    )


def memory(flaredb, options):
    line("large statements with --memory 1GiB", "seconds", "peak GiB")
    for name, statement in statements("large.sql", options).items():
        if name != INTERPRETED:
            line(name, timed(flaredb, statement)[0], max(flaredb.peak_bytes()) / 2**30)
    peak = max(flaredb.peak_bytes()) / 2**30
    return check_history("peak GiB", peak, PEAK_WALL_GIB, peak <= PEAK_WALL_GIB)


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench application", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="*", default=["short", "large"])
    parser.add_argument("--workload", choices=["shop", "tracker"], default="shop")
    parser.add_argument(
        "--orders", type=int, default=200_000, help="the size of the data; of the tracker, its comments"
    )
    parser.add_argument("--seconds", type=int, default=1, help="of each run of pgbench")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--clients", default="1,8")
    parser.add_argument("--modes", default="prepared,simple")
    parser.add_argument("--only", default="", help="the statements whose names match")
    parser.add_argument(
        "--pinned", action="store_true", help="the clients' node leads all regions; otherwise PD places the leaders"
    )
    parser.add_argument("--baseline", help="the binary of another build of FlareDB")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    parts, results = set(options.parts), []
    if unknown := parts - {"short", "large", "growth", "memory"}:
        parser.error(f"no such part: {', '.join(unknown)}")
    for part in parts:
        if not statements("large.sql" if part in ("large", "memory") else "statements.sql", options):
            parser.error(f"--only matches no statement of the part {part}")
    if options.orders < MIN_ORDERS:
        parser.error(f"--orders must be at least {MIN_ORDERS}")
    if "short" in parts:
        with loaded(options, options.orders) as systems:
            results += [
                short(systems, options, mode, int(n))
                for mode in options.modes.split(",")
                for n in options.clients.split(",")
            ]
    if "large" in parts:
        with loaded(options, options.orders) as systems:
            results.append(large(systems, options))
    if parts & {"growth", "memory"}:
        flags = ["--memory", "1GiB"] if "memory" in parts else []
        with loaded(options, 10 * options.orders, flags) as big:
            if "growth" in parts:
                with loaded(options, options.orders, flags) as small:
                    results.append(growth(small, big, options))
            if "memory" in parts:
                results.append(memory(big[0], options))
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
