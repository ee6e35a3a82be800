"""The benchmarks `tpcc` and `scale`: `flaredb workload tpcc` beside PostgreSQL, and on 3 and 9 nodes."""

import collections
import contextlib
import json
import statistics
import subprocess
import time

from tests.harness.servers import FlareDB, cpu_seconds
from tests.harness.systems import flaredb, systems
from tests.harness.tpcc import check, load, run_verb, workload_command

SCALE_NODES = (3, 9)
# PD counts as settled after this long without an operator: longer than it needs to find the gateway of a rarely used
# region.
REST_SECONDS = 15
REST_DEADLINE_SECONDS = 300
# The time that PD needs before it moves a rarely used region towards its gateway.
AFFINITY_SECONDS = 25


def node_cpu_seconds(system):
    """The CPU seconds of each FlareDB node, or one total for PostgreSQL."""
    return (
        [cpu_seconds({process.pid}) for process in system.processes]
        if isinstance(system, FlareDB)
        else [system.cpu_seconds()]
    )


def measure(system, sessions, seconds, seed, flags):
    """The report of a run, with the CPU seconds of each node as `cpu`."""
    before = node_cpu_seconds(system)
    result = json.loads(
        run_verb(
            system,
            "run",
            "--sessions",
            sessions,
            "--duration",
            f"{seconds}s",
            "--seed",
            seed,
            "--output",
            "json",
            *flags,
        )
    )
    return {**result, "cpu": [now - then for now, then in zip(node_cpu_seconds(system), before)]}


def in_turns(started, sessions, options):
    """The reports of each system. Every round has another seed, which all systems share."""
    runs, flags = {system: [] for system in started}, ["--random-server"] * options.random_node
    for system in started:
        measure(system, sessions, options.warm_up, 0, flags)
    for seed in range(1, options.rounds + 1):
        for system in started:
            runs[system].append(measure(system, sessions, options.seconds, seed, flags))
    return list(runs.values())


def cpu_ms(runs):
    """The median CPU time of all servers for one transaction."""
    return statistics.median(1000 * sum(run["cpu"]) / run["completed"] for run in runs)


def tpmc(runs):
    return round(statistics.median(run["tpmc"] for run in runs))


def errors(runs):
    return sum((collections.Counter(run["errors"]) for run in runs), collections.Counter())


def latencies(started, results):
    """Prints the mean, the median and the p99 of each transaction and statement: the medians of the rounds."""
    print(
        f"\n  {'mean, p50, p99 in ms':<36}",
        *(f"{system.name:>26}" for system in started),
        "  p50 ÷ p50" * (len(started) - 1),
    )
    for section in ("transactions", "statements"):
        rows = [[row for run in runs for row in run[section]] for runs in results]
        for name in dict.fromkeys(row["name"] for row in rows[0]):
            own = [[row for row in of_system if row["name"] == name] for of_system in rows]
            figures = [
                [statistics.median(row[column] for row in found) for column in ("mean_ms", "p50_ms", "p99_ms")]
                for found in own
                if found
            ]
            ratios = (f"{figures[0][1] / peer[1]:11.1f}" for peer in figures[1:])
            print(
                f"  {name:<36}",
                *(f"{figure:8.2f}" for of_system in figures for figure in of_system),
                *ratios,
                flush=True,
            )


def tpcc(options, report):
    warehouses, sessions = options.warehouses or 4, options.sessions or 12
    with systems(options, 3) as started, contextlib.ExitStack() as stack:
        if options.baseline:
            started.append(
                stack.enter_context(flaredb(options.folder / "baseline", 3, name="baseline", binary=options.baseline))
            )
        report.head(f"tpcc, {warehouses} warehouses, {sessions} terminals" + ", random nodes" * options.random_node)
        loads = [load(system, warehouses, options, options.split) for system in started]
        results = in_turns(started, sessions, options)
        for name, (ours, *peers) in [
            ("init, s", loads),
            ("tpmC", map(tpmc, results)),
            ("CPU of a transaction, ms", map(cpu_ms, results)),
        ]:
            report.line(
                name, ours, "; ".join(f"{system.name} {round(peer, 2):,}" for system, peer in zip(started[1:], peers))
            )
        if options.baseline:
            report.line("tpmC ÷ the baseline's", tpmc(results[0]) / tpmc(results[-1]))
        if not options.only:
            report.at_least("tpmC ÷ PostgreSQL's", tpmc(results[0]) / tpmc(results[1]), 0.6, 1.0)
        for system, runs in zip(started, results):
            report.errors(f"{system.name}: errors", errors(runs))
            check(system, report, f"{system.name}: the consistency conditions hold")
        latencies(started, results)


def wait_for_rest(cluster):
    """Returns the seconds until PD has no more operators, or None after the deadline."""
    began = busy = time.monotonic()
    while time.monotonic() - busy < REST_SECONDS:
        if time.monotonic() - began > REST_DEADLINE_SECONDS:
            return None
        time.sleep(0.5)
        if cluster.ctl("operator", "list"):
            busy = time.monotonic()
    return busy - began


def settle_under_load(cluster, sessions):
    """Runs the load until PD has placed replicas and leaders for it.

    The seconds that took; None if PD does not come to rest.
    """
    began = time.monotonic()
    command = workload_command(
        cluster, "tpcc", "run", "--sessions", sessions, "--duration", f"{REST_DEADLINE_SECONDS + AFFINITY_SECONDS}s"
    )
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as running:
        try:
            time.sleep(AFFINITY_SECONDS)
            return None if wait_for_rest(cluster) is None else time.monotonic() - began - REST_SECONDS
        finally:
            running.terminate()


def scale(options, report):
    """The tables are cut by warehouse: data that fits on one machine is too small for PD to cut it into enough regions
    by size.
    """
    warehouses, sessions = options.warehouses or 9, options.sessions or 18
    with contextlib.ExitStack() as stack:
        report.head(f"scale, {warehouses} warehouses, {sessions} terminals")
        clusters = [stack.enter_context(flaredb(options.folder / f"flaredb{nodes}", nodes)) for nodes in SCALE_NODES]
        for nodes, cluster in zip(SCALE_NODES, clusters):
            load(cluster, warehouses, options, is_split=True)
            rest = settle_under_load(cluster, sessions)
            report.line(
                f"{nodes} nodes: PD is at rest under the load after, s",
                rest,
                f"not within {REST_DEADLINE_SECONDS} s" * (rest is None),
            )
        few, many = results = in_turns(clusters, sessions, options)
        for nodes, cluster, runs in zip(SCALE_NODES, clusters, results):
            cpu = [sum(of_node) for of_node in zip(*(run["cpu"] for run in runs))]
            shares = [nodes * seconds / sum(cpu) for seconds in cpu]
            report.line(f"{nodes} nodes: CPU of a transaction, ms", cpu_ms(runs), f"{tpmc(runs):,} tpmC")
            report.at_most(
                f"{nodes} nodes: the busiest node's share ÷ an even share",
                max(shares),
                2,
                1.3,
                " ".join(f"{s:.2f}" for s in shares),
            )
            report.errors(f"{nodes} nodes: errors", errors(runs))
            check(cluster, report, f"{nodes} nodes: the consistency conditions hold")
        report.at_most(
            f"CPU of a transaction on {SCALE_NODES[1]} nodes ÷ on {SCALE_NODES[0]}",
            cpu_ms(many) / cpu_ms(few),
            1.5,
            1.15,
        )
