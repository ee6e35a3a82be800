"""The benchmark `tpcc`: `flaredb workload tpcc` beside PostgreSQL."""

import collections
import contextlib
import json
import statistics

from tests.harness.systems import flaredb, systems
from tests.harness.tpcc import check, load, run_verb


def measure(system, sessions, seconds, seed, flags):
    """The report of a run, with the CPU seconds of all servers as `cpu`."""
    before = system.cpu_seconds()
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
    return {**result, "cpu": system.cpu_seconds() - before}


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
    return statistics.median(1000 * run["cpu"] / run["completed"] for run in runs)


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
    warehouses, sessions = options.warehouses, options.sessions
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
