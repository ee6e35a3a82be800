"""Starts the servers that a benchmark compares, and monitors FlareDB's health under load."""

from __future__ import annotations

import argparse
import collections
import contextlib
import http.client
import pathlib
import re
import subprocess
import sys
import threading
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Self

from tests.harness.report import Report
from tests.harness.servers import FlareDB, Postgres, System

if TYPE_CHECKING:
    import psycopg

# A load balancer gives up on /readyz after a few seconds.
PROBE_TIMEOUT_SECONDS = 5
PROBE_INTERVAL_SECONDS = 0.25
LOST_LEASE = "the catalog lease ran out"


@contextlib.contextmanager
def flaredb(
    folder: pathlib.Path,
    nodes: int,
    flags: Iterable[str] = (),
    name: str = "FlareDB",
    binary: str | pathlib.Path | None = None,
) -> Iterator[FlareDB]:
    """A cluster with default placement. It is stopped with SIGKILL, because a hung node may ignore SIGTERM."""
    cluster = FlareDB(folder, flags, pinned=False, name=name, binary=binary, count=nodes)
    try:
        yield cluster.__enter__()
    finally:
        cluster.kill(*range(len(cluster.processes)))


@contextlib.contextmanager
def systems(
    options: argparse.Namespace, nodes: int, flags: Iterable[str] = (), connections: int = 100
) -> Iterator[list[System]]:
    """FlareDB and, unless `--only` leaves it out, PostgreSQL with as many copies of the data."""
    with contextlib.ExitStack() as stack:
        started: list[System] = [stack.enter_context(flaredb(options.folder / "flaredb", nodes, flags))]
        if not options.only:
            started.append(stack.enter_context(Postgres(options.folder / "postgres", nodes - 1, connections)))
        yield started


@contextlib.contextmanager
def logs_on_failure(folder: pathlib.Path) -> Iterator[None]:
    """Prints the ends of the logs of all servers in `folder` when a `with` block fails."""
    try:
        yield
    except BaseException:
        for log in sorted(folder.glob("*/*.log")):
            print(f"  {log.relative_to(folder)}: {log.read_text()[-1000:]}", file=sys.stderr)
        raise


def gateway_ports(system: System, count: int) -> list[int]:
    """The ports of `count` groups of clients: one node after the other, or always PostgreSQL's primary."""
    ports = system.sql if isinstance(system, FlareDB) else [system.sql_port()]
    return [ports[n % len(ports)] for n in range(count)]


@contextlib.contextmanager
def busy_loops(count: int) -> Iterator[list[int]]:
    """Processes that only use CPU, by their ids. Each ends by itself when this program is gone."""
    command = ["sh", "-c", "while kill -0 $PPID 2>/dev/null; do :; done"]
    loops = []
    try:
        for _ in range(count):
            loops.append(subprocess.Popen(command, start_new_session=True))
        yield [loop.pid for loop in loops]
    finally:
        for loop in loops:
            loop.kill()
        for loop in loops:
            loop.wait()


def error_kind(error: psycopg.Error) -> str:
    """The SQLSTATE and the message without its numbers, so that errors of one kind are counted together."""
    message = re.sub(r"\d+", "N", str(error).strip().split("\n")[0])
    return f"{error.sqlstate or 'connection'} {message}"


class HealthMonitor:
    """Observes a one-node cluster during a `with` block: /readyz, lost catalog leases, elections and peak memory."""

    def __init__(self, cluster: FlareDB) -> None:
        self.cluster = cluster
        self.stop = threading.Event()
        self.probes = 0
        self.failures: collections.Counter[str] = collections.Counter()
        self.thread = threading.Thread(target=self.probe, daemon=True)

    def __enter__(self) -> Self:
        self.terms_before = self.terms() or {}
        self.lost_before = self.lost_leases()
        # Resets the kernel's high-water mark of resident memory; see proc(5).
        pathlib.Path(f"/proc/{self.cluster.processes[0].pid}/clear_refs").write_text("5")

        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop.set()
        self.thread.join()

    def probe(self) -> None:
        while not self.stop.wait(PROBE_INTERVAL_SECONDS):
            self.probes += 1
            connection = http.client.HTTPConnection("127.0.0.1", self.cluster.http[0], timeout=PROBE_TIMEOUT_SECONDS)
            try:
                connection.request("GET", "/readyz")
                response = connection.getresponse()
                if response.status != 200:
                    self.failures[f"{response.status} {response.read().decode().strip()}"] += 1
            except (OSError, http.client.HTTPException) as error:
                self.failures[str(error)] += 1
            finally:
                connection.close()

    def terms(self) -> dict[int, int] | None:
        """The Raft term of each region; None when the node does not tell."""
        regions, _ = self.cluster.ask(0, "region", "list")
        if not regions:
            return None
        return {region["id"]: region["term"] for region in regions if region["term"]}

    def lost_leases(self) -> int:
        return (self.cluster.folder / "node1.log").read_text().count(LOST_LEASE)

    def report(self, report: Report) -> None:
        if (code := self.cluster.processes[0].poll()) is not None:
            log = (self.cluster.folder / "node1.log").read_text()
            raise SystemExit(f"FlareDB ended with code {code}:\n{log[-2000:]}")

        report.none("lost catalog leases", self.lost_leases() - self.lost_before)

        if terms := self.terms():
            # A region that was split off meanwhile has had its first election, which is no fault.
            report.none("elections", sum(term - self.terms_before.get(region, term) for region, term in terms.items()))
        else:
            report.line("elections", None, "the node does not list its regions", "none", is_missed=True)

        report.errors(f"failures of /readyz, of {self.probes} probes", self.failures)
        report.line("peak of resident memory, MiB", self.cluster.peak_bytes()[0] >> 20)
