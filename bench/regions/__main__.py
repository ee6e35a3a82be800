"""Latency, time and resource use of region operations.

    ./dev bench regions [--only split,transfer,move,failover,idle,scale-out,drain] [--dir DIR]

Each section starts its own cluster; drain continues with that of scale-out. Each check prints PASS or MISSED, and a
missed check fails the command. Limits of latency and CPU are ratios to quiet windows of the same run; those of
failover, restart, moves and memory are absolute. All sections together take about 15 minutes.
"""

import argparse
import contextlib
import pathlib
import sys
import tempfile
import time

from bench.regions import many_regions, membership, operations
from tests.harness.checks import Checks
from tests.harness.servers import FlareDB

SECTIONS = ["split", "transfer", "move", "failover", "idle", "scale-out", "drain"]
# Background replica verification is off, because it would add noise to the figures.
QUIET = ["--verify-every", "0"]


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev bench regions", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", help="sections, separated by commas", default=",".join(SECTIONS))
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    options.only = options.only.split(",")
    unknown = set(options.only) - set(SECTIONS)
    if unknown:
        parser.error(f"no such section: {', '.join(sorted(unknown))}")
    return options


def main():
    options, checks = arguments(), Checks()
    wanted = lambda *names: [name for name in names if name in options.only]
    with tempfile.TemporaryDirectory(prefix="flaredb-regions-", dir=options.dir) as folder:
        folder = pathlib.Path(folder)
        for name, measure in [
            ("split", operations.split),
            ("transfer", operations.transfer),
            ("move", operations.move),
        ]:
            section(folder, checks, wanted(name), {name: measure}, FlareDB(folder / name, QUIET))
        section(
            folder, checks, wanted("failover"), {"failover": many_regions.failover}, FlareDB(folder / "failover", QUIET)
        )
        section(folder, checks, wanted("idle"), {"idle": many_regions.idle}, FlareDB(folder / "idle", QUIET))
        # A drain needs the five nodes.
        both = {"scale-out": membership.out, "drain": membership.drain}
        names = list(both) if wanted("drain") else wanted("scale-out")
        section(folder, checks, names, both, FlareDB(folder / "stores", QUIET + membership.FLAGS, pinned=False))
    checks.end()


def section(folder, checks, names, measures, cluster):
    """Runs the named measurements on one cluster.

    One that raises counts as missed, and the ends of the nodes' logs are printed.
    """
    if not names:
        return
    with contextlib.ExitStack() as stack:
        stack.enter_context(cluster)
        for name in names:
            started = time.monotonic()
            print(f"{name}:", flush=True)
            try:
                measures[name](cluster, checks)
            except (SystemExit, Exception) as error:
                for log in sorted(cluster.folder.glob("*.log")):
                    print(f"  {log.name}: {log.read_text()[-1500:]}", file=sys.stderr)
                checks.holds(f"{name} comes to its end", False, f"{type(error).__name__}: {error}")
                return
            checks.say(f"       ({time.monotonic() - started:.0f} s)")


if __name__ == "__main__":
    main()
