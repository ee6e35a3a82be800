"""The operator runs clusters under Kubernetes' real controllers, and never costs a quorum.

    ./dev faults kubernetes [--parts routine,faults,mistakes,backup,adoption] [--steps grow,…] [--old BINARY]

routine   Under the clients of `faults maintenance`, the operator grows a cluster from 3 to 6 nodes in three zones,
          upgrades it, enlarges its disks, renews its certificates, replaces two volumes, and shrinks it. No client may
          see an error.
faults    The same, but one pod is down when each step begins, and the operator gets kill -9 at random.
mistakes  A wrong change of the resource is refused, or stops at its first pod.
backup    A scheduled backup of an encrypted cluster starts a second one, on IPv6.
adoption  The operator takes over a cluster from the chart of 0.2. Its binary is BINARY, or else the light build, which
          then claims only the old cluster version.

Each part has its own etcd, API server, controller manager, scheduler and kube-proxy, in namespaces of its own that no
other program can reach. `kubelet.py` runs the pods as processes, and `volumes.py` gives them disks. It needs no root.
A failure keeps the logs.
"""

import argparse
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import threading

from tests.faults.kubernetes import adoption, backups, mistakes, routine
from tests.faults.kubernetes.control_plane import ControlPlane
from tests.faults.kubernetes.kubelet import Kubelet
from tests.faults.kubernetes.network import Network
from tests.faults.kubernetes.sandbox import Image
from tests.faults.kubernetes.steps import STEPS
from tests.faults.maintenance.__main__ import some_of
from tests.faults.maintenance.journal import Journal
from tests.faults.upgrade import OLD_CLUSTER_VERSION
from tests.harness.report import Report

PARTS = {
    "routine": routine.run_routine,
    "faults": routine.run_faults,
    "mistakes": mistakes.run,
    "backup": backups.run,
    "adoption": adoption.run,
}
# All processes of a part end with its first one.
ISOLATED = ["unshare", "--map-root-user", "--net", "--mount", "--pid", "--kill-child", "--mount-proc"]


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults kubernetes", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--parts", type=some_of(PARTS), default=list(PARTS), metavar="NAME,…")
    parser.add_argument("--steps", type=some_of(STEPS), default=list(STEPS), metavar="NAME,…", help=", ".join(STEPS))
    parser.add_argument("--old", type=os.path.abspath, metavar="BINARY", help="the binary of release 0.2")
    parser.add_argument("--inside", type=pathlib.Path, help=argparse.SUPPRESS)
    return parser.parse_args()


def images(old_binary):
    """The two tags of this build differ only in name."""
    programs = {"flaredb": os.environ["FLAREDB_BIN"], "flaredb-operator": os.environ["FLAREDB_OPERATOR_BIN"]}
    acting_old = Image(programs, (f"--cluster-versions={OLD_CLUSTER_VERSION}-{OLD_CLUSTER_VERSION}",))
    old = Image({"flaredb": old_binary}) if old_binary else acting_old
    return {"flaredb:0.2": old, "flaredb:1": Image(programs), "flaredb:2": Image(programs)}


def end_with_thread(failure):
    threading.__excepthook__(failure)
    os._exit(1)


def run_part(folder, options):
    """Runs the part that has the name of `folder`."""
    threading.excepthook = end_with_thread
    for variable in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[variable]

    journal, report = Journal(), Report()
    report.head(folder.name)
    plane = ControlPlane(folder / "control-plane", Network(folder, 6 if folder.name == "backup" else 4))
    kubelet = Kubelet(folder, plane, images(options.old))
    PARTS[folder.name](kubelet, journal, report, options)

    panics = kubelet.panics()
    report.none("panics in the logs", len(panics))
    report.details(panics[:3])
    report.end()


def main():
    options = arguments()
    if options.inside:
        return run_part(options.inside, options)

    folder = pathlib.Path(tempfile.mkdtemp(prefix="flaredb-kubernetes-"))
    failed = []
    for name in options.parts:
        (folder / name).mkdir()
        if subprocess.run([*ISOLATED, *sys.orig_argv, "--inside", folder / name]).returncode != 0:
            failed.append(name)
    if failed:
        sys.exit(f"\nfailed: {', '.join(failed)}; the logs are kept in {folder}")

    shutil.rmtree(folder)
    print("\nall held")


if __name__ == "__main__":
    main()
