#!/usr/bin/env python3
"""What regions promise, measured on release processes: what issue "regions that live" asks to see, with figures.

    ./dev regions [--only split,transfer,move,failover,idle,scale-out,drain,churn] [--minutes 10] [--dir DIR]

Each section has a cluster of its own (drain goes on with scale-out's). A line says PASS or MISSED beside every promise;
any that is missed makes the command fail. Limits of latency and CPU are ratios to quiet windows of the same run; those of
fail-over, restart, moves and memory are absolute. Without --only everything but churn runs, in about a quarter of an hour.
"""

import argparse
import contextlib
import pathlib
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).parent))
from lives import change, churn, many, stores  # noqa: E402
from lives.bars import Bars  # noqa: E402
from servers import FlareDB  # noqa: E402

SECTIONS = ["split", "transfer", "move", "failover", "idle", "scale-out", "drain", "churn"]
# No comparison of replicas in between: it would be in the figures at random.
QUIET = ["--verify-every", "0"]


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", help="sections, separated by commas", default=",".join(SECTIONS[:-1]))
    parser.add_argument("--minutes", type=float, default=10, help="how long churn goes on")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    options.only = options.only.split(",")
    unknown = set(options.only) - set(SECTIONS)
    if unknown:
        parser.error(f"no such section: {', '.join(sorted(unknown))}")
    return options


def main():
    options, bars = arguments(), Bars()
    wanted = lambda *names: [name for name in names if name in options.only]
    with tempfile.TemporaryDirectory(prefix="flaredb-regions-", dir=options.dir) as folder:
        folder = pathlib.Path(folder)
        for name, measure in [("split", change.split), ("transfer", change.transfer), ("move", change.move)]:
            section(folder, bars, wanted(name), {name: measure}, FlareDB(folder / name, QUIET))
        section(folder, bars, wanted("failover"), {"failover": many.failover}, FlareDB(folder / "failover", QUIET))
        section(folder, bars, wanted("idle"), {"idle": many.idle}, FlareDB(folder / "idle", QUIET))
        # A drain needs the five nodes.
        both = {"scale-out": stores.out, "drain": stores.drain}
        names = list(both) if wanted("drain") else wanted("scale-out")
        section(folder, bars, names, both, FlareDB(folder / "stores", QUIET + stores.FLAGS, pinned=False))
        measures = {"churn": lambda cluster, bars: churn.churn(cluster, bars, options.minutes)}
        section(folder, bars, wanted("churn"), measures, FlareDB(folder / "churn", QUIET, pinned=False))
    if bars.missed:
        raise SystemExit(f"{len(bars.missed)} missed: {'; '.join(bars.missed)}")
    print("all held")


def section(folder, bars, names, measures, cluster):
    """Some measurements of one cluster; one that can't go on is missed, and the nodes' last words are shown."""
    if not names:
        return
    with contextlib.ExitStack() as stack:
        stack.enter_context(cluster)
        for name in names:
            started = time.monotonic()
            print(f"{name}:", flush=True)
            try:
                measures[name](cluster, bars)
            except (SystemExit, Exception) as error:
                for log in sorted(cluster.folder.glob("*.log")):
                    print(f"  {log.name}: {log.read_text()[-1500:]}", file=sys.stderr)
                bars.holds(f"{name} comes to its end", False, f"{type(error).__name__}: {error}")
                return
            bars.say(f"       ({time.monotonic() - started:.0f} s)")


if __name__ == "__main__":
    main()
