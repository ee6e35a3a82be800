"""The benchmark `retention`: what a long past costs a job queue and TPC-C.

Two clusters differ only in `flaredb.gc_retention`. They get the same load at the same time, so that changes of the
machine's speed affect both. The measurement begins when the longer retention has passed.
"""

import argparse
import contextlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from bench.cluster import job_queue, tpcc
from tests.harness import pgbench
from tests.harness.report import Report
from tests.harness.servers import FlareDB
from tests.harness.systems import flaredb
from tests.harness.tpcc import load as load_tpcc

KINDS = [*job_queue.KINDS, "tpcc"]
# The former default is a sixth of today's.
SHORTER_BY = 6
# The safe point advances twice in each retention, so the past is up to this much longer.
LONGEST_PAST = 1.5

# Runs a load for some seconds, and returns its rate.
Rate = Callable[[FlareDB, int], float]


@contextlib.contextmanager
def clusters(options: argparse.Namespace, name: str, nodes: int) -> Iterator[list[FlareDB]]:
    """The cluster with the long retention, and that with the short one."""
    with contextlib.ExitStack() as stack:
        yield [
            stack.enter_context(flaredb(options.folder / f"{name}{seconds}", nodes, ["--gc-retention", f"{seconds}s"]))
            for seconds in (options.retention, options.retention // SHORTER_BY)
        ]


def compare(started: list[FlareDB], rate: Rate, options: argparse.Namespace) -> list[float]:
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda system: rate(system, round(options.retention * LONGEST_PAST)), started))
        return list(pool.map(lambda system: rate(system, options.seconds), started))


def queue_rates(kind: str, options: argparse.Namespace) -> list[float]:
    load = job_queue.KINDS[kind]

    def rate(system: FlareDB, seconds: int) -> float:
        return pgbench.run(system, {load.script("jobs"): 1}, "prepared", job_queue.WORKERS, seconds).tps

    with clusters(options, kind, 1) as started:
        for system in started:
            with pgbench.connect(system) as session:
                load.create(session, "jobs")
                load.age(session, "jobs", 0)
        return compare(started, rate, options)


def tpcc_rates(options: argparse.Namespace) -> list[float]:
    def rate(system: FlareDB, seconds: int) -> float:
        return float(tpcc.measure(system, options.sessions, seconds, seconds, [])["tpmc"])

    with clusters(options, "tpcc", 3) as started:
        for system in started:
            load_tpcc(system, options.warehouses, options, options.split)
        return compare(started, rate, options)


def retention(options: argparse.Namespace, report: Report) -> None:
    report.head(f"retention of {options.retention} s ÷ of {options.retention // SHORTER_BY} s")
    for kind in options.kinds:
        long, short = tpcc_rates(options) if kind == "tpcc" else queue_rates(kind, options)
        report.at_least(kind, long / short, 0.9, 1.0, f"{long:,.0f} : {short:,.0f}")
