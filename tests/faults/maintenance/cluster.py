"""A cluster, and the commands with which an operator works on its nodes."""

import subprocess

import psycopg

from tests.harness.proxy import answers_ready
from tests.harness.servers import FlareDB, free_ports

FOUNDERS = 3
MOST_NODES = 5
# Longer than all phases of a stop with their default times.
STEP_SECONDS = 240


def connect(port, user="postgres"):
    """A session in autocommit, which prepares each statement at its first use."""
    return psycopg.connect(
        host="127.0.0.1",
        port=port,
        user=user,
        dbname="postgres",
        autocommit=True,
        prepare_threshold=0,
        connect_timeout=30,
    )


class Cluster(FlareDB):
    """Three founders, and the ports of two more nodes, which a load balancer lists from the start."""

    # Shows the phases of each stop.
    log_filter = "info"

    def __init__(self, folder, flags=()):
        super().__init__(folder, flags, pinned=False, count=FOUNDERS)

    def __enter__(self):
        super().__enter__()
        for ports in (self.grpc, self.sql, self.http):
            ports += free_ports(MOST_NODES - FOUNDERS)
        return self

    def __exit__(self, *_):
        self.kill(*range(len(self.processes)))

    def node_flags(self, n):
        return ["--memory", "2GiB"]

    def join(self):
        n = len(self.processes)
        self.processes.append(self.start(n))
        return n

    def running(self):
        return [n for n, process in enumerate(self.processes) if process.poll() is None]

    def is_ready(self, n):
        return answers_ready(self.http[n])

    def store(self, n):
        """The id of a running node's store. An empty node has the addresses of its predecessor, and a higher id."""
        address = f"127.0.0.1:{self.grpc[n]}"
        return max(store["id"] for store in self.ctl("store", "list") if store["address"] == address)

    def node_of(self, store):
        address = self.ctl("store", "show", str(store))["address"]
        return self.grpc.index(int(address.rsplit(":", 1)[1]))

    def ctl(self, *verb):
        """Runs `flaredb ctl` through the first running node that answers."""
        reasons = []
        for n in self.running():
            output, reason = self.ask(n, *verb)
            if output is not None:
                return output
            reasons.append(reason)
        raise SystemExit(f"ctl {' '.join(map(str, verb))}: {'; '.join(reasons)}")

    def attempt(self, n, *verb):
        """Runs `flaredb ctl` once through node `n`."""
        try:
            return subprocess.run(self.command(n, "ctl", *verb), capture_output=True, text=True, timeout=STEP_SECONDS)
        except subprocess.TimeoutExpired as timeout:
            said = (timeout.stderr or b"").decode()[-1000:]
            raise SystemExit(f"ctl {' '.join(map(str, verb))} has not ended within {STEP_SECONDS} s: {said}") from None

    def order(self, n, *verb):
        """Like `attempt`, for a command that must succeed."""
        done = self.attempt(n, *verb)
        if done.returncode != 0:
            raise SystemExit(f"ctl {' '.join(map(str, verb))}: {done.stderr[-1000:]} {done.stdout[-1000:]}")

    def wait_ready(self):
        for n in self.running():
            self.order(n, "cluster", "wait-ready", "--timeout", STEP_SECONDS - 10)

    def reserve(self, n):
        """Waits until node `n` may stop, and takes the lease on that stop."""
        self.order(n, "store", "may-stop", self.store(n), "--reserve", "--wait")

    def wait_for_exit(self, n, status=0):
        try:
            found = self.processes[n].wait(STEP_SECONDS)
        except subprocess.TimeoutExpired:
            raise SystemExit(f"node {n + 1} has not exited within {STEP_SECONDS} s") from None
        if found != status:
            raise SystemExit(f"node {n + 1} has exited with {found} instead of {status}")

    def panics(self):
        """The lines of all logs that tell of a panic."""
        logs = sorted(self.folder.glob("*.log"))
        lines = [f"{log.name}: {line}" for log in logs for line in log.read_text(errors="replace").splitlines()]
        return [line for line in lines if "panic" in line]
