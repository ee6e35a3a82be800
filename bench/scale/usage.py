"""What the processes of a system have used so far, as Linux counts it, and what PD has done.

Nothing but PD's operators comes from a server's own counters. So all builds, and PostgreSQL, are measured alike.
"""

import collections
import contextlib
import dataclasses
import os
import pathlib
import re
import subprocess
import urllib.request

from tests.harness.servers import FlareDB, cpu_seconds

METRICS_TIMEOUT_SECONDS = 30


@dataclasses.dataclass
class Traffic:
    switches: collections.Counter  # by thread
    messages: collections.Counter  # by socket


def node_pids(system):
    """The first process of each node. PostgreSQL's nodes are the primary and then the standbys."""
    if isinstance(system, FlareDB):
        return [process.pid for process in system.processes]

    folders = ["primary", *(f"standby{n}" for n in system.standbys)]
    return [int((system.folder / folder / "postmaster.pid").read_text().split()[0]) for folder in folders]


def with_children(pids):
    found = set(pids)
    for stat in pathlib.Path("/proc").glob("[0-9]*/stat"):
        # A process may end at any time.
        with contextlib.suppress(OSError):
            if int(stat.read_text().rsplit(")", 1)[1].split()[1]) in pids:
                found.add(int(stat.parent.name))
    return found


def context_switches(pids):
    """The voluntary and forced context switches of each thread."""
    switches = collections.Counter()
    for pid in pids:
        with contextlib.suppress(OSError):
            for thread in os.listdir(f"/proc/{pid}/task"):
                with contextlib.suppress(OSError):
                    status = pathlib.Path(f"/proc/{pid}/task/{thread}/status").read_text()
                    switches[thread] = sum(map(int, re.findall(r"ctxt_switches:\s+(\d+)", status)))
    return switches


def messages(pids):
    """The TCP segments with data that each socket has sent from one of these processes to another.

    On the loopback device a segment is one write of up to 64 KiB. Frames that leave in one write count once.
    """
    listing = subprocess.check_output(["ss", "-HOntip", "state", "established"], text=True)
    sent = {}
    for line in listing.splitlines():
        if pids & {int(pid) for pid in re.findall(r"pid=(\d+)", line)}:
            local, peer = line.split()[2:4]
            segments = re.search(r"data_segs_out:(\d+)", line)
            sent[local, peer] = int(segments[1]) if segments else 0
    return collections.Counter({(local, peer): count for (local, peer), count in sent.items() if (peer, local) in sent})


def node_cpu_seconds(system):
    return [cpu_seconds({pid}) for pid in node_pids(system)]


def traffic(system):
    pids = with_children(node_pids(system))
    return Traffic(context_switches(pids), messages(pids))


@dataclasses.dataclass
class Scheduling:
    pd_nodes: set[int]  # Empty while PD moves.
    ended: collections.Counter  # operators, by rule
    running: collections.Counter

    def changes_since(self, earlier):
        """The operators that have ended since `earlier` or still run, by rule. A new PD counts as one."""
        changes = (self.ended - earlier.ended) + self.running
        if self.pd_nodes != earlier.pd_nodes:
            changes["PD moves"] += 1
        return changes


def scheduling(cluster):
    found = Scheduling(set(), collections.Counter(), collections.Counter())
    for node, port in enumerate(cluster.http):
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=METRICS_TIMEOUT_SECONDS) as response:
            metrics = response.read().decode()

        if "\nflaredb_pd_regions " in metrics:
            found.pd_nodes.add(node)
        pattern = r'^flaredb_pd_operators_(total|running)\{.*rule="([^"]+)".*\} (\d+)$'
        for kind, rule, count in re.findall(pattern, metrics, flags=re.M):
            (found.ended if kind == "total" else found.running)[rule] += int(count)
    return found
