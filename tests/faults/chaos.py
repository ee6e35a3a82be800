"""Workloads with history checks under kill -9, pauses, partitions, disk faults, wrong clocks, twins and switches.

    ./dev faults chaos [--nodes 3] [--seconds 300]
        [--faults kill,pause,isolate,minority,mute,part,one_way,slow_link,lossy_link,kill_all,slow,stall,fill,
                  unreadable,clock,all_clocks,twin,shortcuts]
        [--only bank,register,append,glance,write-skew,unique,sequence,handoff] [--isolation LEVEL] [--round-trip MS]
        [--seed N] [--dir DIR]

All workloads run at once against all nodes, while faults are injected one at a time. Some outlast every timeout,
and the throughput must then keep a floor from their 10th second on. Each check prints PASS or MISSED, and a missed
check fails the command. Invalid histories are kept, and their paths are printed.

A region has three replicas, so two of five nodes reach it only as gateways. `minority` can take a region's quorum away,
and therefore has no floor.
"""

import argparse
import contextlib
import itertools
import pathlib
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time

import psycopg

from tests.faults import handoff
from tests.faults.disks import FaultyDiskCluster, WriteProbe
from tests.faults.invariants import check_cluster, check_history
from tests.faults.throughput import RECOVERY_SECONDS, Throughput
from tests.harness.checks import Checks
from tests.harness.servers import free_ports
from tests.harness.tables import connect

WORKLOADS = ["bank", "register", "append", "glance", "write-skew", "unique", "sequence", "handoff"]
SESSIONS_PER_NODE = 2
# Seconds between faults, and the duration of a fault. Both ranges span the election timeout and a lock's time to live.
QUIET = (2, 8)
LASTS = (0.5, 9)
# A long fault outlasts every timeout. The throughput before it is measured for BASELINE_SECONDS.
LONG_SECONDS, BASELINE_SECONDS = 30, 5
# The faults that may be long, and the part of the throughput that must be left.
# A faulty node holds up its own sessions.
FLOORS = dict.fromkeys(["part", "one_way", "slow_link", "lossy_link"], 0.5) | dict.fromkeys(
    ["kill", "pause", "isolate", "mute", "slow"], 0.25
)
# A node with a full disk transfers its leaderships, so clients do not wait for an election timeout.
FULL_DISK_PAUSE_SECONDS = 3
# The delay of every sync on a slow disk.
SLOW_MS = 150
# How wrong a wall clock is, in either direction: a minute, an hour or 40 days.
CLOCK_SHIFT_SECONDS = (60, 3600, 40 * 86400)
# The longest time between two switches of shortcuts, in seconds.
SWITCH_SECONDS = 0.5
# The fault-free time at the end, in which the workloads make their final reads.
CALM_SECONDS = 5


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults chaos", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--nodes", type=int, default=3, choices=[3, 5])
    parser.add_argument("--seconds", type=int, default=300, help="how long each workload runs")
    parser.add_argument("--only", help="workloads, separated by commas", default=",".join(WORKLOADS))
    parser.add_argument(
        "--isolation", help="the isolation level of all workloads but handoff; without it each has its usual one"
    )
    parser.add_argument("--rate", type=int, default=0, help="transactions a second of each workload; 0: no limit")
    parser.add_argument("--long", type=float, default=0.25, help="the part of the faults that outlast every timeout")
    parser.add_argument(
        "--round-trip", type=float, default=0, metavar="MS", help="a constant delay of each round trip between nodes"
    )
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    parser.add_argument("--faults", help="what happens, separated by commas", default=",".join(FAULTS))
    options = parser.parse_args()
    options.only, options.faults = options.only.split(","), options.faults.split(",")
    unknown = set(options.faults) - set(FAULTS)
    if unknown:
        parser.error(f"no such fault: {', '.join(sorted(unknown))}")
    unknown = set(options.only) - set(WORKLOADS)
    if unknown:
        parser.error(f"no such workload: {', '.join(sorted(unknown))}")
    return options


def main():
    options, checks = arguments(), Checks()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-faults-", dir=options.dir))
        )
        cluster = stack.enter_context(FaultyDiskCluster(folder / "flaredb", pinned=False, count=options.nodes))
        cluster.add_latency(options.round_trip)
        stores = [cluster.store(n) for n in range(cluster.count)]
        handoff_run = handoff.start(cluster, options.seconds, options.seed) if "handoff" in options.only else None
        runs = {name: start(cluster, folder, name, options) for name in options.only if name != "handoff"}
        histories = [folder / f"{name}.history" for name in runs]
        throughput = Throughput(histories, SESSIONS_PER_NODE * options.nodes, options.nodes) if runs else None
        happened = faults(cluster, throughput, options, checks)
        print("faults: " + ", ".join(f"{count} × {kind}" for kind, count in sorted(happened.items())), flush=True)
        for name, run in runs.items():
            check_history(folder, checks, name, run)
        if handoff_run:
            handoff.check(handoff_run, cluster, checks)
        check_cluster(cluster, checks)
        quarantines = [str(path.relative_to(cluster.folder)) for path in cluster.folder.glob("node*/damaged/*")]
        checks.holds("no store was set aside", not quarantines, ", ".join(quarantines))
        checks.holds("no store was replaced", [cluster.store(n) for n in range(cluster.count)] == stores)
        if checks.missed:
            for log in sorted(cluster.folder.glob("*.log")):
                print(f"  {log.name}: {log.read_text()[-1000:]}", file=sys.stderr)
    checks.end()


def start(cluster, folder, name, options):
    dsns = ",".join(f"127.0.0.1:{port}" for port in cluster.sql)
    command = [
        cluster.binary,
        "workload",
        "run",
        name,
        "--dsn",
        dsns,
        "--sessions",
        SESSIONS_PER_NODE * options.nodes,
        "--duration",
        f"{options.seconds}s",
    ]
    command += ["--seed", options.seed, "--rate", options.rate, "--history", folder / f"{name}.history"]
    if options.isolation:
        command += ["--isolation", options.isolation]
    output = open(folder / f"{name}.out", "w")
    return subprocess.Popen([str(word) for word in command], stdout=output, stderr=output)


def faults(cluster, throughput, options, checks):
    """Injects one fault after another until the time is up. Returns the count of each kind."""
    chance, happened, kinds = random.Random(options.seed), {}, list(options.faults)
    cluster.pauses = {}
    cluster.switches = 0
    with psycopg.connect(
        host="127.0.0.1", port=cluster.sql[0], user="postgres", dbname="postgres", autocommit=True
    ) as session:
        WriteProbe.prepare(session)
    if "fill" in kinds and not cluster.may_fill:
        checks.say("       no disk fills up: only root may mount small ones")
        kinds.remove("fill")
    end = time.monotonic() + options.seconds - CALM_SECONDS
    while time.monotonic() + QUIET[1] + LASTS[1] < end:
        time.sleep(chance.uniform(*QUIET))
        kind = chance.choices(kinds, [FAULTS[kind][1] for kind in kinds])[0]
        happened[kind] = happened.get(kind, 0) + 1
        if (
            throughput
            and kind in FLOORS
            and chance.random() < options.long
            and time.monotonic() + BASELINE_SECONDS + LONG_SECONDS < end
        ):
            long_fault(cluster, chance, kind, throughput, checks)
        else:
            FAULTS[kind][0](cluster, chance, chance.uniform(*LASTS))
        for n, process in enumerate(cluster.processes):
            if process.poll() is not None:
                checks.holds(f"node {n + 1} goes on", False, f"it ended by itself: {process.returncode}")
                cluster.restart(n)
    if "shortcuts" in happened:
        checks.holds("shortcuts were switched", cluster.switches > 0, f"{cluster.switches} times")
    for kind, pauses in sorted(cluster.pauses.items()):
        if kind != "fill":
            checks.say(f"       longest pause while a disk is bad ({kind}): {max(pauses):.2f} s")
    if "fill" in cluster.pauses:
        checks.at_most("longest pause after a full disk", max(cluster.pauses["fill"]), FULL_DISK_PAUSE_SECONDS, "s")
    time.sleep(max(0, end - time.monotonic()))
    return happened


def long_fault(cluster, chance, kind, throughput, checks):
    before = sum(throughput.measure(BASELINE_SECONDS))
    threading.Timer(RECOVERY_SECONDS, throughput.rates).start()
    FAULTS[kind][0](cluster, chance, LONG_SECONDS)
    during = sum(throughput.rates())
    checks.holds(
        f"throughput in a long fault ({kind})",
        during > FLOORS[kind] * before,
        f"{during:.0f} against {before:.0f} a second",
    )


def kill(cluster, chance, seconds):
    n = chance.randrange(cluster.count)
    cluster.kill(n)
    time.sleep(seconds)
    cluster.restart(n)


def kill_all(cluster, chance, seconds):
    cluster.kill(*range(cluster.count))
    cluster.restart(*range(cluster.count))
    time.sleep(seconds)


def pause(cluster, chance, seconds):
    process = cluster.processes[chance.randrange(cluster.count)]
    process.send_signal(signal.SIGSTOP)
    time.sleep(seconds)
    process.send_signal(signal.SIGCONT)


def isolate(cluster, chance, seconds):
    """Cuts one node off from all others."""
    n = chance.randrange(cluster.count)
    others = [m for m in range(cluster.count) if m != n]
    cut_for(cluster, seconds, [(n, m) for m in others] + [(m, n) for m in others])


def minority(cluster, chance, seconds):
    """Cuts the largest minority off from the other nodes. Half of the time it includes PD's leader."""
    first = chance.choice([cluster.pd_leader(), chance.randrange(cluster.count)])
    others = [n for n in range(cluster.count) if n != first]
    few = [first, *chance.sample(others, cluster.count // 2 - 1)]
    links = itertools.permutations(range(cluster.count), 2)
    cut_for(cluster, seconds, [(a, b) for a, b in links if (a in few) != (b in few)])


def mute(cluster, chance, seconds):
    """Blocks one node's outgoing traffic; it still receives."""
    n = chance.randrange(cluster.count)
    cut_for(cluster, seconds, [(n, m) for m in range(cluster.count) if m != n])


def part(cluster, chance, seconds):
    """Cuts the link between two nodes; both still reach the others."""
    a, b = chance.sample(range(cluster.count), 2)
    cut_for(cluster, seconds, [(a, b), (b, a)])


def one_way(cluster, chance, seconds):
    """Cuts one direction of one link."""
    cut_for(cluster, seconds, [tuple(chance.sample(range(cluster.count), 2))])


def slow_link(cluster, chance, seconds):
    a, b = chance.sample(range(cluster.count), 2)
    cluster.slow_down((a, b), (b, a))
    heal_after(cluster, seconds)


def lossy_link(cluster, chance, seconds):
    a, b = chance.sample(range(cluster.count), 2)
    cluster.lose_packets((a, b), (b, a))
    heal_after(cluster, seconds)


def cut_for(cluster, seconds, links):
    cluster.cut(*links)
    heal_after(cluster, seconds)


def heal_after(cluster, seconds):
    time.sleep(seconds)
    cluster.heal()


def slow(cluster, chance, seconds):
    on_a_disk("slow", cluster, chance, lambda n: cluster.suffer(n, f"slow {SLOW_MS}", seconds))


def stall(cluster, chance, seconds):
    on_a_disk("stall", cluster, chance, lambda n: cluster.suffer(n, "stall", seconds))


def fill(cluster, chance, seconds):
    on_a_disk("fill", cluster, chance, lambda n: cluster.fill(n, seconds))


def unreadable(cluster, chance, seconds):
    """Restarts one node, or all, while they cannot read their state or their Raft log."""
    nodes = chance.choice([[chance.randrange(cluster.count)], range(cluster.count)])
    folder = chance.choice(["state", "log"])
    cluster.kill(*nodes)
    for n in nodes:
        cluster.set_disk_fault(n, f"unreadable node{n + 1}/{folder}/")
    cluster.restart(*nodes)
    time.sleep(seconds)
    for n in nodes:
        cluster.set_disk_fault(n, "")
    cluster.wait_for_all_nodes()


def clock(cluster, chance, seconds):
    """Gives PD's leader or a random node a wrong wall clock."""
    shift_clocks(cluster, chance, seconds, [chance.choice([cluster.pd_leader(), chance.randrange(cluster.count)])])


def all_clocks(cluster, chance, seconds):
    shift_clocks(cluster, chance, seconds, range(cluster.count))


def shift_clocks(cluster, chance, seconds, nodes):
    shift = chance.choice(CLOCK_SHIFT_SECONDS) * chance.choice([-1, 1])
    for n in nodes:
        cluster.shift_clock(n, shift)
    time.sleep(seconds)
    for n in nodes:
        cluster.shift_clock(n, 0)


def twin(cluster, chance, seconds):
    """Copies the directory of a paused node, as a volume snapshot does, and starts the copy on other ports."""
    n = chance.randrange(cluster.count)
    with tempfile.TemporaryDirectory(dir=cluster.folder) as folder:
        cluster.processes[n].send_signal(signal.SIGSTOP)
        try:
            # A thread may still finish a system call, and so remove a file that cp has listed.
            subprocess.run(["cp", "-a", cluster.folder / f"node{n + 1}", f"{folder}/data"], check=False)
        finally:
            cluster.processes[n].send_signal(signal.SIGCONT)

        command = [cluster.binary, "start", "--insecure", "--data-dir", f"{folder}/data"]
        command += ["--join", ",".join(f"127.0.0.1:{port}" for port in cluster.founders)]
        for flag, port in zip(["--listen", "--sql-listen", "--http-listen"], free_ports(3)):
            command += [flag, f"127.0.0.1:{port}"]
        with open(cluster.folder / "twin.log", "a") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            time.sleep(seconds)
        finally:
            process.kill()
            process.wait()


def shortcuts(cluster, chance, seconds):
    """Switches random shortcuts off and on. Half of the time, the last choice stays for the faults that follow."""
    end = time.monotonic() + seconds
    # A node may still be recovering from the previous fault.
    with contextlib.suppress(psycopg.OperationalError), connect(cluster, chance.randrange(cluster.count)) as session:
        names = [name for (name,) in session.execute("SELECT DISTINCT name FROM flaredb.shortcuts ORDER BY name")]
        while time.monotonic() < end:
            disabled = chance.sample(names, chance.randint(0, len(names)))
            session.execute(f"ALTER SYSTEM SET flaredb.disabled_shortcuts = '{', '.join(disabled)}'")
            cluster.switches += 1
            time.sleep(chance.uniform(0, SWITCH_SECONDS))
        if chance.random() < 0.5:
            session.execute("ALTER SYSTEM RESET flaredb.disabled_shortcuts")


def on_a_disk(kind, cluster, chance, harm):
    """Applies `harm` to the disk of PD's leader or of a random node, and records the longest write pause seen through
    another node.
    """
    n = chance.choice([cluster.pd_leader(), chance.randrange(cluster.count)])
    with WriteProbe(cluster, (n + 1) % cluster.count) as pulse:
        harm(n)
    cluster.pauses.setdefault(kind, []).append(pulse.longest)


# Each fault's function and relative frequency, by name.
FAULTS = {
    kind.__name__: (kind, weight)
    for kind, weight in [
        (kill, 2),
        (pause, 2),
        (isolate, 2),
        (minority, 1),
        (mute, 1),
        (part, 1),
        (one_way, 1),
        (slow_link, 1),
        (lossy_link, 1),
        (kill_all, 1),
        (slow, 1),
        (stall, 1),
        (fill, 2),
        (unreadable, 1),
        (clock, 1),
        (all_clocks, 1),
        (twin, 1),
        (shortcuts, 3),
    ]
}


if __name__ == "__main__":
    main()
