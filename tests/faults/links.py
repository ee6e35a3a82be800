"""The bank workload while one link between two nodes fails, for each link in turn.

    ./dev faults links [--nodes 3] [--seconds 60] [--links 1-2,2-3] [--faults one-way,both-ways,slow,lossy]
        [--sample N] [--seed N] [--dir DIR]

From the 10th second of a fault, the cluster must keep half of its throughput, and commit through every node. /readyz
must name a cut link until it has healed, and the history must be valid. `one-way` cuts each direction in turn.

All 30 cuts of five nodes take 45 minutes. `--nodes 5 --sample 4 --seconds 20 --calm 8` takes about three.
"""

import argparse
import itertools
import pathlib
import random
import subprocess
import tempfile
import time
import urllib.error
import urllib.request

from tests.faults.invariants import check_cluster, check_history
from tests.faults.network import ProxiedCluster
from tests.faults.throughput import RECOVERY_SECONDS, Throughput
from tests.harness.arguments import positive
from tests.harness.checks import Checks, wait_for

SESSIONS_PER_NODE = 2
# The seconds that the workload runs before its throughput is first measured, and after the fault.
MARGIN_SECONDS = 2
# A link is used again once it has looked fine for 10 s, and its bad round trips count for 8 s.
HEALING_SECONDS = 60
# The faults of the link between the nodes a and b: each a name, a method of the cluster, and the directions.
FAULTS = {
    "one-way": lambda a, b: [(f"{a + 1}→{b + 1} cut", "cut", [(a, b)]), (f"{b + 1}→{a + 1} cut", "cut", [(b, a)])],
    "both-ways": lambda a, b: [(f"{a + 1}↔{b + 1} cut", "cut", [(a, b), (b, a)])],
    "slow": lambda a, b: [(f"{a + 1}↔{b + 1} slow", "slow_down", [(a, b), (b, a)])],
    "lossy": lambda a, b: [(f"{a + 1}↔{b + 1} lossy", "lose_packets", [(a, b), (b, a)])],
}


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults links", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--nodes", type=int, default=3, choices=[3, 5])
    parser.add_argument("--seconds", type=int, default=60, help="how long each fault lasts")
    parser.add_argument(
        "--calm", type=int, default=15, help="for how many seconds the throughput is measured before each fault"
    )
    parser.add_argument("--floor", type=float, default=0.5, help="the part of that throughput that must be left")
    parser.add_argument("--links", help="pairs of nodes, which are numbered from 1, such as 1-2,2-3; without it all")
    parser.add_argument("--faults", default="one-way,both-ways", help=f"some of {','.join(FAULTS)}")
    parser.add_argument(
        "--sample", type=positive, metavar="N", help="only N random faults, of which every other one hits PD's node"
    )
    parser.add_argument("--seed", type=int, default=1, help="of the sample")
    parser.add_argument("--dir", help="where data goes")
    options = parser.parse_args()
    links = {f"{a + 1}-{b + 1}": (a, b) for a, b in itertools.combinations(range(options.nodes), 2)}
    names, options.faults = options.links.split(",") if options.links else list(links), options.faults.split(",")
    unknown = (set(names) - set(links)) | (set(options.faults) - set(FAULTS))
    if unknown:
        parser.error(f"no such link or fault: {', '.join(sorted(unknown))}")
    if options.seconds <= RECOVERY_SECONDS:
        parser.error(f"--seconds must be above {RECOVERY_SECONDS}")
    options.links = [links[name] for name in names]
    return options


def readiness(cluster, n):
    try:
        return (
            urllib.request.build_opener(urllib.request.ProxyHandler({}))
            .open(f"http://127.0.0.1:{cluster.http[n]}/readyz")
            .read()
            .decode()
        )
    except urllib.error.HTTPError as refusal:
        return refusal.read().decode()


def try_fault(cluster, fault, options, checks):
    (name, method, directions), folder = fault, cluster.folder
    wait_for(
        "all links are direct",
        HEALING_SECONDS,
        lambda: all(readiness(cluster, n) == "ok\n" for n in range(options.nodes)),
        every=0.5,
    )
    sessions, dsn = SESSIONS_PER_NODE * options.nodes, ",".join(f"127.0.0.1:{port}" for port in cluster.sql)
    subprocess.run([cluster.binary, "workload", "init", "bank", "--dsn", dsn], check=True)
    history, ends = folder / "bank.history", {n: cluster.store(n) for n in directions[0]}
    history.write_text("")
    checks.say(f"{name}; node {cluster.pd_leader() + 1} is PD")
    command = [
        cluster.binary,
        "workload",
        "run",
        "bank",
        "--prepared",
        "--dsn",
        dsn,
        "--sessions",
        sessions,
        "--history",
        history,
    ]
    command += ["--duration", f"{options.calm + options.seconds + 2 * MARGIN_SECONDS}s"]
    with open(folder / "bank.out", "w") as output:
        run = subprocess.Popen([str(word) for word in command], stdout=output, stderr=output)
    throughput = Throughput([history], sessions, options.nodes)
    time.sleep(MARGIN_SECONDS)
    before = throughput.measure(options.calm)
    getattr(cluster, method)(*directions)
    time.sleep(RECOVERY_SECONDS)
    during = throughput.measure(options.seconds - RECOVERY_SECONDS)
    reports = {n: readiness(cluster, n) for n in ends}
    cluster.heal()
    figures = f"{sum(during):.0f} against {sum(before):.0f} a second; by node " + ", ".join(
        f"{d:.0f}/{b:.0f}" for d, b in zip(during, before)
    )
    checks.holds(f"{name}: throughput", sum(during) >= options.floor * sum(before) and all(during), figures)
    names_link = all(f"the link to s{ends[other]} " in reports[n] for n, other in itertools.permutations(ends))
    if method == "cut":
        checks.holds(f"{name}: /readyz names the link", names_link, "" if names_link else str(reports))
    else:
        # On a busy machine, the detour may be no faster than the bad link.
        checks.say(f"       the link is {'' if names_link else 'not '}relayed from both ends")
    check_history(folder, checks, "bank", run)


def chosen_faults(cluster, options):
    """Yields all faults, or a sample. PD may move, so each fault of a sample is drawn when its turn has come."""
    faults = [fault for link in options.links for kind in options.faults for fault in FAULTS[kind](*link)]
    if not options.sample:
        yield from faults
        return

    chance = random.Random(options.seed)
    for turn in range(min(options.sample, len(faults))):
        pd, hits_pd = cluster.pd_leader(), turn % 2 == 0
        fitting = [(name, method, links) for name, method, links in faults if (pd in links[0]) == hits_pd]
        fault = chance.choice(fitting or faults)
        faults.remove(fault)
        yield fault


def main():
    options, checks = arguments(), Checks()
    with tempfile.TemporaryDirectory(prefix="flaredb-links-", dir=options.dir) as folder:
        with ProxiedCluster(pathlib.Path(folder) / "flaredb", pinned=False, count=options.nodes) as cluster:
            for fault in chosen_faults(cluster, options):
                try_fault(cluster, fault, options, checks)
            check_cluster(cluster, checks)
    checks.end()


if __name__ == "__main__":
    main()
