"""Checks that regions keep their size during a load and after it, by the estimates that leaders report to PD."""

import argparse
import contextlib
import statistics
import time
from collections.abc import Iterator

from tests.harness import tables
from tests.harness.arguments import positive
from tests.harness.checks import Checks, in_background
from tests.harness.servers import FlareDB

# No region may exceed the split size by this factor, and a table's average may not fall short of it by this factor.
FACTOR = 3
MIB = 1 << 20


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--split-size", type=positive, default=96, metavar="MIB", help="the nodes' flag of that name")
    parser.add_argument(
        "--settle",
        type=int,
        default=60,
        metavar="SECONDS",
        help="how long after the load the regions' average size is taken",
    )


@contextlib.contextmanager
def monitor(cluster: FlareDB, checks: Checks, table: str, options: argparse.Namespace) -> Iterator[None]:
    """Samples all regions during a `with` block that loads `table`, and for `--settle` seconds after it."""
    largest: list[float] = []

    def sample() -> None:
        if regions := cluster.ask(0, "region", "list")[0]:
            largest.append(max(region["bytes"] for region in regions) / MIB)

    with in_background(sample, every=0.5):
        yield
        time.sleep(options.settle)

    sizes = [region["bytes"] / MIB for region in tables.regions_of(cluster, table)]
    limit = FACTOR * options.split_size
    checks.at_most("the largest region", max(largest + sizes), limit, "MiB", f"{len(largest)} samples")

    mean = statistics.mean(sizes)
    is_large_enough = len(sizes) == 1 or mean >= options.split_size / FACTOR
    detail = (
        f"{len(sizes)} regions of {min(sizes):.1f} to {max(sizes):.1f} MiB, {mean:.1f} on average, "
        f"{options.settle} s after the load"
    )
    checks.holds(f"the regions of {table} average 1/{FACTOR} of the split size", is_large_enough, detail)
