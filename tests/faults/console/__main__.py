"""What the console says about a cluster that is slow, healthy or broken, in Chromium.

    ./dev faults console [--parts causes,healthy,outages] [--causes NAMES] [--faults NAMES] [--ask] [--seed N]

causes     Eight causes of slowness are planted, one at a time. The page Insights must name each, and the statement that
           it gives as the remedy must run.
healthy    TPC-C runs at a rate that the cluster can take, and each node is restarted as planned. No finding may appear.
outages    Each fault of `chaos` happens to a cluster with an open console on every node. No console may be green 10 s
           after its node has lost the quorum, or has stopped answering.

With --ask, a person judges instead: the causes come in a random order, and each is named only after Enter.
"""

import argparse
import pathlib
import random
import tempfile

from tests.faults import chaos
from tests.faults.console import causes, healthy, outages
from tests.faults.disks import FaultyDiskCluster
from tests.faults.maintenance.__main__ import some_of
from tests.harness.checks import Checks
from tests.harness.console import PASSWORD
from tests.harness.tables import connect

PARTS = {"causes": causes.run, "healthy": healthy.run, "outages": outages.run}


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults console", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--parts", type=some_of(PARTS), default=list(PARTS))
    parser.add_argument("--causes", type=some_of(causes.CAUSES), default=list(causes.CAUSES))
    parser.add_argument("--faults", type=some_of(chaos.FAULTS), default=list(chaos.FAULTS))
    parser.add_argument("--ask", action="store_true", help="let a person find the causes")
    parser.add_argument("--rate", type=int, default=10, help="TPC-C's transactions a second")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--dir", help="where the temporary folder goes")
    return parser.parse_args()


def main():
    options, checks = arguments(), Checks()
    print(f"seed {options.seed}", flush=True)
    for name in ["causes"] if options.ask else options.parts:
        print(f"\n{name}", flush=True)
        with (
            tempfile.TemporaryDirectory(prefix="flaredb-console-", dir=options.dir) as folder,
            FaultyDiskCluster(pathlib.Path(folder) / "flaredb", pinned=False) as cluster,
        ):
            with connect(cluster, 0) as session:
                rules = "host all watcher all scram-sha-256\nhost all all all trust"
                session.execute(f"ALTER SYSTEM SET hba = '{rules}'")
                session.execute(f"CREATE USER watcher SUPERUSER PASSWORD '{PASSWORD}'")
            PARTS[name](cluster, checks, options)
    checks.end()


if __name__ == "__main__":
    main()
