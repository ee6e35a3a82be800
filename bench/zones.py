"""The round trips that each statement waits for, through each node of a cluster in distant zones.

    ./dev bench zones [--only billing,shop,tracker,tpcc] [--statements REGEX] [--round-trip 80] [--spread]
        [--nodes 5] [--isolation serializable]

Relays delay the links between the nodes, but not the clients. So a statement's latency ÷ that delay counts its round
trips. Node 1 leads PD, node 2 the catalog and the sequences, and node 3 the tables. The rows of a table are one region,
and its indexes another. PD's schedulers are off. Further nodes have no replicas. The figure is that of the worst node,
and the command fails when one misses its limit.

On three nodes at READ COMMITTED, the limits are those in the billing schema's statements.sql. With more nodes, or at a
stricter level, one of its blocks of n statements may take 1.5 n + 3. With more nodes, taking ten jobs may take 6.
"""

import argparse
import contextlib
import itertools
import json
import pathlib
import re
import statistics
import subprocess
import tempfile
import time

from bench.application import MIN_ORDERS, WORKLOADS, statements
from bench.sections import Section
from tests.faults.network import ProxiedCluster
from tests.harness import tpcc
from tests.harness.arguments import positive
from tests.harness.report import NAME_WIDTH, Report
from tests.harness.tables import connect

# The nodes that have replicas.
FOUNDERS = 3
ISOLATION_LEVELS = ("read-committed", "repeatable-read", "serializable")
# The variable n of each workload's schema.
SIZES = {"billing": 2000, "shop": MIN_ORDERS, "tracker": MIN_ORDERS}
# Undelayed runs through each node, after which a statement has its generic plan.
WARM_UP_RUNS = 6
# A section is not repeated once it has taken this many round trips through all nodes together.
SECTION_ROUND_TRIPS = 25
# A block with more statements is printed only as a whole.
LISTED_STATEMENTS = 8
# The layout of keys (proto/src/keyspace.rs), and the `relfilenode` of the storage id 0.
SQL_KEYSPACE, FIRST_FILE_NODE = 1, 3_000_000_000
# With this seed, a terminal's first transactions are of all five kinds.
TPCC_SEED = 1562
# The limit and the aim for taking ten jobs on more than three nodes.
JOB_LIMITS = (6, 3)


def place_leaders(cluster, options):
    with connect(cluster, 0) as session:
        files = session.execute(
            "SELECT relfilenode FROM pg_class WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace"
        ).fetchall()
    tables = [f"{SQL_KEYSPACE:04x}{file - FIRST_FILE_NODE:012x}" for (file,) in files]
    borders = sorted(tables + [f"{table}{1:08x}" for table in tables])
    cluster.ctl("region", "split", *(f"--key={border}" for border in borders))
    stores = [cluster.store(node) for node in range(FOUNDERS)]
    # PD's region is the first, and moves last: a new PD must first learn of all regions.
    for region in reversed(cluster.ctl("region", "list")):
        position = sum(border <= region["start"] for border in borders) - 1
        node = 0 if region["id"] == 1 else 1 if position < 0 else (2 + position * options.spread) % FOUNDERS
        cluster.lead(region["id"], stores[node])


def limits_of(section, options):
    """The limit and the aim of a section's round trips, or None."""
    has_more_nodes = options.nodes > FOUNDERS
    is_stricter = options.isolation != ISOLATION_LEVELS[0]
    if not section.limits or (has_more_nodes and is_stricter):
        return None
    if not has_more_nodes and not is_stricter:
        return float(section.limits[1]), section.limits[2]

    if section.statements[0] == "BEGIN":
        inner_statements = len(section.statements) - 2
        return 1.5 * inner_statements + 3, inner_statements + 2
    if has_more_nodes and "SKIP LOCKED" in section.name:
        return JOB_LIMITS
    return None


def print_line(report, options, name, latencies, limits=None):
    """`latencies` has the milliseconds through each node."""
    trips = [latency / options.round_trip for latency in latencies]
    note = " ".join(f"{figure:6.1f}" for figure in trips)
    if limits:
        report.at_most(name, max(trips), *limits, note)
    else:
        report.line(name[:NAME_WIDTH], max(trips), note)


def measure_section(section, sessions, options, report):
    # The first run wakes the regions that hibernate.
    section.run(sessions[-1])
    rounds, end = [], time.monotonic() + SECTION_ROUND_TRIPS * options.round_trip / 1000
    while len(rounds) < options.rounds and time.monotonic() < end:
        rounds.append([section.run(session) for session in sessions])
    by_node = [[statistics.median_low(samples) for samples in zip(*runs)] for runs in zip(*rounds)]
    print_line(report, options, section.name, map(sum, by_node), limits_of(section, options))
    if 1 < len(section.statements) <= LISTED_STATEMENTS:
        for statement, latencies in zip(section.statements, zip(*by_node)):
            print_line(report, options, f"  {statement}", latencies)


def measure_application(cluster, workload, options, report):
    psql = ["psql", "-Xq", "-h", "127.0.0.1", "-p", str(cluster.sql_port()), "-U", "postgres", "-v", "ON_ERROR_STOP=1"]
    subprocess.run([*psql, "-v", f"n={SIZES[workload]}", "-f", WORKLOADS / workload / "schema.sql"], check=True)
    place_leaders(cluster, options)
    scripts = statements("statements.sql", argparse.Namespace(workload=workload, only=options.statements))
    sections = [Section(name, script, SIZES[workload]) for name, script in scripts.items()]
    with contextlib.ExitStack() as stack:
        sessions = [stack.enter_context(connect(cluster, node)) for node in range(options.nodes)]
        for session in sessions:
            session.execute(f"SET default_transaction_isolation = '{options.isolation.replace('-', ' ')}'")
        for section, session in itertools.product(sections, sessions * WARM_UP_RUNS):
            section.run(session)
        cluster.add_latency(options.round_trip)
        for section in sections:
            measure_section(section, sessions, options, report)


def tpcc_latencies(cluster, node, seconds, isolation):
    """The median milliseconds of each transaction and statement of one terminal."""
    flags = ["--sessions", 1, "--duration", f"{seconds}s", "--seed", TPCC_SEED, "--timeout", 600, "--output", "json"]
    flags += ["--isolation", isolation]
    result = json.loads(tpcc.run_verb(cluster, "run", *flags, ports=[cluster.sql[node]]))
    return {row["name"]: row["p50_ms"] for row in result["transactions"] + result["statements"]}


def measure_tpcc(cluster, options, report):
    tpcc.load(cluster, 1, argparse.Namespace(shrink=10), is_split=False)
    place_leaders(cluster, options)
    for node in range(options.nodes):
        tpcc_latencies(cluster, node, 1, options.isolation)
    cluster.add_latency(options.round_trip)
    by_node = [tpcc_latencies(cluster, node, options.seconds, options.isolation) for node in range(options.nodes)]
    for name in by_node[0]:
        if all(name in latencies for latencies in by_node) and re.search(options.statements, name):
            print_line(report, options, name, [latencies[name] for latencies in by_node])


def main():
    workloads = [*SIZES, "tpcc"]
    parser = argparse.ArgumentParser(
        prog="./dev bench zones", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--only", type=lambda text: text.split(","), default=workloads, help="workloads, separated by commas"
    )
    parser.add_argument("--statements", default="", metavar="REGEX", help="the statements whose names match")
    parser.add_argument(
        "--round-trip",
        type=positive,
        default=80,
        metavar="MS",
        help="a debug build's CPU time weighs less in a longer one",
    )
    parser.add_argument("--spread", action="store_true", help="three nodes lead the tables and indexes in turn")
    parser.add_argument("--nodes", type=positive, default=FOUNDERS, help="those after the third have no replicas")
    parser.add_argument(
        "--isolation", choices=ISOLATION_LEVELS, default=ISOLATION_LEVELS[0], help="the level of all transactions"
    )
    parser.add_argument(
        "--rounds", type=positive, default=3, help="runs of a short statement, of which the median counts"
    )
    parser.add_argument("--seconds", type=positive, default=25, help="of TPC-C through each node")
    parser.add_argument("--dir", help="where data goes")
    options, report = parser.parse_args(), Report()
    if unknown := set(options.only) - set(workloads):
        parser.error(f"no such workload: {', '.join(sorted(unknown))}")
    if options.nodes < FOUNDERS:
        parser.error(f"--nodes must be at least {FOUNDERS}")
    for workload in options.only:
        with (
            tempfile.TemporaryDirectory(prefix="flaredb-zones-", dir=options.dir) as folder,
            ProxiedCluster(pathlib.Path(folder, "flaredb"), pinned=False) as cluster,
        ):
            cluster.switch("disable", *(scheduler["name"] for scheduler in cluster.ctl("scheduler", "list")))
            for _ in range(FOUNDERS, options.nodes):
                cluster.store(cluster.join())
            report.head(f"{workload}: round trips (at the right: through nodes 1 to {options.nodes})")
            if workload == "tpcc":
                measure_tpcc(cluster, options, report)
            else:
                measure_application(cluster, workload, options, report)
    report.end()


if __name__ == "__main__":
    main()
