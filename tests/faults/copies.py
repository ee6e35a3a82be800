"""Copies of a cluster's data directories start beside the original, which must not notice.

    ./dev faults copies [--runs 30] [--seconds 25] [--seed 1]

In each run, three nodes serve the workload `append`. One to three of their directories are copied while the node is
paused, as a volume snapshot does. Each copy starts on other ports at a random time, with a --join list of either the
originals or the copies. Every copy must exit with an error. The original's history must be valid, and it must keep its
three processes, stores and addresses, also after a restart.
"""

import argparse
import contextlib
import pathlib
import random
import shutil
import signal
import subprocess
import tempfile
import time

from tests.faults.invariants import check_cluster, check_history
from tests.harness.checks import Checks
from tests.harness.servers import FlareDB, free_ports

# The copies are made within the first of these times, and start within the second one after that.
COPY_SECONDS, START_SECONDS = 3, 12
# The time in which a copy must have been refused.
EXIT_SECONDS = 30


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults copies", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=30)
    parser.add_argument("--seconds", type=int, default=25, help="how long the workload runs")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the first run; each further run adds 1")
    parser.add_argument("--dir", help="where data goes")
    return parser.parse_args()


class Copies(FlareDB):
    """Copies of some nodes of `original`, on ports of their own. None runs before `launch`."""

    def __init__(self, original, joins_original):
        super().__init__(original.folder.with_name("copies"))
        self.original = original
        self.joins_original = joins_original
        self.launched = {}

    def __enter__(self):
        self.folder.mkdir()
        ports = free_ports(3 * self.count)
        self.grpc, self.sql, self.http = ports[0::3], ports[1::3], ports[2::3]
        self.founders = self.original.founders if self.joins_original else self.reached_at()
        return self

    def __exit__(self, *_):
        for process in self.launched.values():
            process.kill()
            process.wait()

    def take(self, n):
        process = self.original.processes[n]
        process.send_signal(signal.SIGSTOP)
        try:
            # The signal is delivered asynchronously, and a thread may be within a system call.
            time.sleep(0.1)
            shutil.copytree(self.original.folder / f"node{n + 1}", self.folder / f"node{n + 1}")
        finally:
            process.send_signal(signal.SIGCONT)

    def launch(self, n):
        self.launched[n] = self.start(n)

    def check_refused(self, checks):
        for n, process in self.launched.items():
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(EXIT_SECONDS)
            last_line = (self.folder / f"node{n + 1}.log").read_text().strip().rpartition("\n")[2]
            has_failed = process.returncode is not None and process.returncode > 0
            checks.holds(f"the copy of node {n + 1} is refused", has_failed, last_line[:300])


def start_workload(cluster, folder, seconds):
    dsn = ",".join(f"127.0.0.1:{port}" for port in cluster.sql)
    command = [cluster.binary, "workload", "run", "append", "--dsn", dsn, "--sessions", "6"]
    command += ["--duration", f"{seconds}s", "--history", str(folder / "append.history")]
    with open(folder / "append.out", "w") as output:
        return subprocess.Popen(command, stdout=output, stderr=output)


def members(cluster):
    return sorted((store["id"], store["address"], store["state"]) for store in cluster.ctl("store", "list"))


def run_once(folder, chance, seconds, checks):
    nodes = chance.sample(range(3), chance.randint(1, 3))
    joins_original = chance.random() < 0.5
    checks.say(f"copies of nodes {[n + 1 for n in nodes]} join {'the originals' if joins_original else 'each other'}")

    with FlareDB(folder / "original", pinned=False) as cluster, Copies(cluster, joins_original) as copies:
        members_before = members(cluster)
        workload = start_workload(cluster, folder, seconds)
        time.sleep(chance.uniform(0, COPY_SECONDS))
        for n in nodes:
            copies.take(n)
        for n in nodes:
            time.sleep(chance.uniform(0, START_SECONDS / len(nodes)))
            copies.launch(n)

        copies.check_refused(checks)
        check_history(folder, checks, "append", workload)
        exit_codes = [process.poll() for process in cluster.processes]
        checks.holds("all originals run", exit_codes == [None] * 3, exit_codes)
        members_after = members(cluster)
        checks.holds("the stores are the same", members_after == members_before, members_after)

        # Harm to what the nodes remember of each other shows only at their next start.
        cluster.kill(0, 1, 2)
        cluster.restart(0, 1, 2)
        cluster.wait_for_all_nodes()
        stores = [member[:2] for member in members(cluster)]
        checks.holds("also after a restart", stores == [member[:2] for member in members_before], stores)
        check_cluster(cluster, checks)


def main():
    options, checks = arguments(), Checks()
    for seed in range(options.seed, options.seed + options.runs):
        print(f"seed {seed}", flush=True)
        with tempfile.TemporaryDirectory(prefix="flaredb-copies-", dir=options.dir) as folder:
            run_once(pathlib.Path(folder), random.Random(seed), options.seconds, checks)
    checks.end()


if __name__ == "__main__":
    main()
