"""What each shortcut saves: a statement's cost with all shortcuts on, and with that one off.

    ./dev bench shortcuts [--only hint,row_cache] [--runs 10] [--rounds 5]

Both costs are counts, to which a busy machine only adds. So the least of the rounds is taken.

Round trips are those that pg_stat_statements counts, on the billing schema. As in `./dev bench zones`, node 1 leads PD
and node 3 the tables. Node 2 has only followers of those, and node 4 has no replicas.
The caches save instructions instead, which callgrind counts on a single node.

Fails if a shortcut saves neither a round trip nor 3 % of the instructions, or has no statement here.
"""

import argparse
import collections
import itertools
import os
import pathlib
import subprocess
import tempfile
import time
from collections.abc import Callable
from typing import NamedTuple

import psycopg

from bench import instructions, zones
from bench.application import WORKLOADS
from bench.sections import Section
from tests.harness.arguments import positive
from tests.harness.report import Report
from tests.harness.servers import FlareDB
from tests.harness.tables import connect

# The rows of each table. Some statements delete ten in each run.
ROWS = 5000
# A lease costs a round trip now and then, and so does a statement that meets the locks of the previous one.
MIN_ROUND_TRIPS_SAVED = 0.5
MIN_PERCENT_SAVED = 3
# The age of the read of the past. Followers have all commits that are older than 1.5 s.
PAST_SECONDS = 3
# A leader grants read leases once it has watched a table for 5 s without a write.
QUIET_SECONDS = 6


class Case(NamedTuple):
    """A statement that a shortcut is made for, and the node, from 1, through which it is sent."""

    node: int
    statement: str
    # How long the statement runs before it is measured.
    warm_up_seconds: float = 0
    # A shortcut that is off in both measurements, because this one serves where that one has failed.
    beside: str = ""


# The values of :run for each statement, so that two cases do not delete the same rows.
RUNS: dict[str, "itertools.count[int]"] = collections.defaultdict(lambda: itertools.count(1))
THREE_TABLES = (
    "SELECT a.balance, p.price FROM account a JOIN invoice i ON i.account_id = a.id"
    " JOIN product p ON p.id = i.product_id WHERE a.number = :run"
)
ROUND_TRIP_CASES = {
    "newest_version": Case(4, "SELECT price FROM product WHERE id = :run"),
    "read_lease": Case(2, "SELECT price FROM product WHERE id = 1", QUIET_SECONDS),
    "hint": Case(2, "SELECT balance FROM account WHERE number = :run"),
    "read_barrier": Case(2, THREE_TABLES),
    "follower_read": Case(
        1, f"SELECT price FROM product AS OF SYSTEM TIME '-{PAST_SECONDS}s' WHERE id = 1", PAST_SECONDS
    ),
    "index_lookup": Case(4, "SELECT total FROM invoice WHERE account_id = :run"),
    "speculation": Case(2, "DELETE FROM contract WHERE id = :run"),
    "prefetch_plan": Case(4, "DELETE FROM contract WHERE id = :run"),
    "speculative_row": Case(2, "UPDATE meter SET units = units + 1 WHERE id = :run"),
    "locked_values": Case(
        4,
        "DELETE FROM job WHERE id IN (SELECT id FROM job ORDER BY due LIMIT 10 FOR UPDATE SKIP LOCKED)",
        beside="speculation",
    ),
    "async_commit": Case(2, "INSERT INTO job OVERRIDING SYSTEM VALUE VALUES (:key, :key)"),
    "lock_lease": Case(2, "INSERT INTO invoice VALUES (:key, :run, :run, 10)"),
}
INSTRUCTION_CASES = {"row_cache": Case(1, THREE_TABLES), "cached_read": Case(1, THREE_TABLES)}


def arguments() -> argparse.Namespace:
    names = [*ROUND_TRIP_CASES, *INSTRUCTION_CASES]
    parser = argparse.ArgumentParser(
        prog="./dev bench shortcuts", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", type=lambda text: text.split(","), default=names, help="separated by commas")
    parser.add_argument("--runs", type=positive, default=10, help="of a statement in one round")
    parser.add_argument("--rounds", type=positive, default=5)
    options = parser.parse_args()
    if unknown := set(options.only) - set(names):
        parser.error(f"no such shortcut: {', '.join(sorted(unknown))}")
    return options


def load(cluster: FlareDB) -> None:
    psql = ["psql", "-Xq", "-h", "127.0.0.1", "-p", str(cluster.sql_port()), "-U", "postgres", "-v", "ON_ERROR_STOP=1"]
    subprocess.run([*psql, "-v", f"n={ROWS}", "-f", WORKLOADS / "billing" / "schema.sql"], check=True)


def costs_on_and_off(
    cluster: FlareDB, name: str, case: Case, cost_of: Callable[[Callable[[], None]], float], options: argparse.Namespace
) -> tuple[float, float]:
    """Returns the cost of one run with all shortcuts on, and with `name` off. `cost_of` measures some work."""
    section = Section(name, f"{case.statement};", ROWS)
    section.runs = RUNS[case.statement]
    with connect(cluster, case.node - 1) as session:

        def run_round() -> None:
            for _ in range(options.runs):
                section.run(session)

        def cost_without(disabled: str) -> float:
            session.execute(f"ALTER SYSTEM SET flaredb.disabled_shortcuts = '{case.beside},{disabled}'")
            # The warm-up makes the plan generic, and fills the caches.
            end = time.monotonic() + case.warm_up_seconds
            run_round()
            while time.monotonic() < end:
                run_round()
            return float(min(cost_of(run_round) for _ in range(options.rounds)) / options.runs)

        return cost_without(""), cost_without(name)


def count_round_trips(observer: psycopg.Connection, work: Callable[[], None]) -> float:
    observer.execute("SELECT pg_stat_statements_reset()")
    work()
    query = "SELECT sum(sequential_round_trips) FROM pg_stat_statements WHERE strpos(query, 'pg_stat_statements') = 0"
    [(total,)] = observer.execute(query).fetchall()
    return float(total)


def measure_round_trips(folder: pathlib.Path, names: list[str], options: argparse.Namespace, report: Report) -> None:
    with FlareDB(folder / "cluster", pinned=False) as cluster, connect(cluster, 0) as observer:
        cluster.freeze_placement()
        cluster.store(cluster.join())
        observer.execute("CREATE EXTENSION pg_stat_statements")
        load(cluster)
        zones.place_leaders(cluster, argparse.Namespace(spread=False))

        report.head("round trips saved")
        of_server = {name for (name,) in observer.execute("SELECT name FROM flaredb.shortcuts")}
        unmeasured = of_server.difference(ROUND_TRIP_CASES, INSTRUCTION_CASES)
        report.none("shortcuts without a statement", len(unmeasured), ", ".join(sorted(unmeasured)))
        for name in names:
            case = ROUND_TRIP_CASES[name]
            on, off = costs_on_and_off(cluster, name, case, lambda work: count_round_trips(observer, work), options)
            report.at_least(name, off - on, MIN_ROUND_TRIPS_SAVED, 1, f"{on:.1f} against {off:.1f}, node {case.node}")


def measure_instructions(folder: pathlib.Path, names: list[str], options: argparse.Namespace, report: Report) -> None:
    instructions.use_proc_auxv()
    binary = instructions.under_callgrind(os.environ["FLAREDB_BIN"], folder)
    with FlareDB(folder / "node", pinned=False, binary=binary, count=1) as node:
        load(node)
        instructions.control(node, "--instr=on")
        idle = instructions.idle_rate(node)

        def count_instructions(work: Callable[[], None]) -> float:
            total, seconds = instructions.count(node, work)
            return float(total - idle * seconds)

        report.head("instructions saved, in percent")
        for name in names:
            on, off = costs_on_and_off(node, name, INSTRUCTION_CASES[name], count_instructions, options)
            report.at_least(name, 100 * (off - on) / off, MIN_PERCENT_SAVED, "", f"{on:,.0f} against {off:,.0f}")


def main() -> None:
    options = arguments()
    report = Report()
    with tempfile.TemporaryDirectory(prefix="flaredb-shortcuts-") as folder:
        for cases, measure in [(ROUND_TRIP_CASES, measure_round_trips), (INSTRUCTION_CASES, measure_instructions)]:
            if names := [name for name in cases if name in options.only]:
                measure(pathlib.Path(folder), names, options, report)
    report.end()


if __name__ == "__main__":
    main()
