"""Restarts, replaces, adds and removes nodes, and no client notices.

    ./dev faults maintenance [--parts unnoticed,promises,kills,unmovable] [--steps restart,replace,grow,shrink]
    ./dev faults maintenance --parts unnoticed --steps restart --nodes 1 --idle 50 --kills 1

The second form restarts one node, and takes about a minute. Each part has a cluster of its own:

unnoticed  Each node is restarted, and each is replaced by an empty one. The cluster grows to five nodes and shrinks to
           three. The operator obeys only `may-stop` and `wait-ready`. Clients without a retry loop go through `flaredb
           proxy`, and through HAProxy with connections that are renewed. None may see an error. A short statement may
           wait no longer than after kill -9 of its leader.
promises   Tools ask at once, two nodes get SIGTERM at once, and nodes die during a stop. The quorum must stay.
kills      The old host, a new host or the proxy gets kill -9 while sessions move. No statement may run twice, or as
           another role.
unmovable  A session with a temporary table or a held cursor must be served until its phase ends, and then get 57P01.

A failure keeps the logs and the data.
"""

import argparse
import pathlib
import shutil
import signal
import sys
import tempfile

from tests.faults.maintenance import kills, promises, unmovable, unnoticed
from tests.faults.maintenance.cluster import FOUNDERS, Cluster
from tests.faults.maintenance.journal import Journal
from tests.faults.maintenance.steps import STEPS
from tests.harness.arguments import positive
from tests.harness.report import Report

PARTS = {"unnoticed": unnoticed, "promises": promises, "kills": kills, "unmovable": unmovable}


def some_of(known):
    """The type of a list of names, which are then taken in the order of `known`."""

    def parse(text):
        if unknown := set(text.split(",")) - known.keys():
            raise argparse.ArgumentTypeError(f"there is no {', '.join(unknown)}; choose from {', '.join(known)}")
        return [name for name in known if name in text.split(",")]

    return parse


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults maintenance", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--parts", type=some_of(PARTS), default=list(PARTS), metavar="NAME,…")
    parser.add_argument("--steps", type=some_of(STEPS), default=list(STEPS), metavar="NAME,…", help="of `unnoticed`")
    parser.add_argument("--nodes", type=positive, default=FOUNDERS, help="the most nodes that a step works on")
    parser.add_argument("--idle", type=positive, default=1000, help="idle sessions")
    parser.add_argument("--rate", type=positive, default=50, help="pgbench's transactions a second")
    parser.add_argument("--kills", type=positive, default=3, help="kills of a leader, whose median pause is compared")
    parser.add_argument("--rounds", type=positive, default=3, help="of each case of `promises` and `kills`")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")

    options = parser.parse_args()
    if "shrink" in options.steps and "grow" not in options.steps:
        parser.error("the step shrink needs the step grow")
    return options


def run_part(name, folder, report, options):
    journal = Journal()
    print(f"\n{name}", flush=True)
    with Cluster(folder / name, PARTS[name].FLAGS) as cluster:
        try:
            PARTS[name].run(cluster, journal, report, options)
        except SystemExit as failure:
            report.holds(f"the part {name} comes to its end", False, f"at '{journal.step}': {failure}")

        panics = cluster.panics()
        report.none("panics in the logs", len(panics))
        report.details(panics[:3])


def main():
    options = arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    folder = pathlib.Path(tempfile.mkdtemp(prefix="flaredb-maintenance-", dir=options.dir))
    report = Report()
    try:
        for name in options.parts:
            run_part(name, folder, report, options)
        report.end()
    except BaseException:
        print(f"\nthe logs and the data are kept in {folder}", file=sys.stderr)
        raise

    shutil.rmtree(folder)
    print("\nall held")


if __name__ == "__main__":
    main()
