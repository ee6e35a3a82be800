"""How capacity grows with the nodes: the short statements of the shop and the tracker, as one mix through all nodes.

    ./dev bench scale [--kinds one,many] [--nodes 3,9] [--baseline BINARY] [--only flaredb] [--pin | --relay]

    one    a single database with both applications, in at least 100 regions
    many   18 databases, which have the applications in turn. Each is used through all nodes

Each node has six clients, and the schemas have no hints. A measurement begins when PD has come to rest under the load.
Capacity is 1 ÷ the busiest node's CPU time for a transaction: the transactions a second if each node had a core of its
own. Messages are the writes from one node's socket to another's. The peer is PostgreSQL's primary with two standbys.
The systems run in alternating rounds. The command fails when a limit is missed.
"""

import argparse
import collections
import contextlib
import itertools
import os
import pathlib
import signal
import statistics
import subprocess
import sys
import tempfile
import time

from bench.scale.clients import sections_of
from bench.scale.trial import REGIONS_OF_ONE, Trial, moves
from tests.harness.arguments import positive
from tests.harness.report import Report
from tests.harness.servers import Postgres
from tests.harness.systems import flaredb, logs_on_failure

# The default of --size for each form.
SIZES = {"one": 100_000, "many": 10_000}
# The tracker has one project for each 200, and each account is a member of three projects that lie 7 apart.
MIN_SIZE = 2_000
APPLICATIONS = ("shop", "tracker")
FEW_NODES, MANY_NODES = 3, 9
# The least that a node accepts.
SPLIT_SIZE_OF_ONE = "1MiB"
# PD may be silent for 40 s between two moves: 20 s to learn the stores' CPU usage, and 20 s to divide a group.
REST_SECONDS = 45
# The limit and the aim of form `many`: the capacity of nine nodes ÷ of three.
GROWTH = (2.2, 2.9)
# For form `one`, by nodes: the limit and the aim of the capacity ÷ the baseline's, and the aim of that ÷ PostgreSQL's.
GAINS = {FEW_NODES: (1.2, "", 1), MANY_NODES: (1.5, 3, 2)}
CURRENT, BASELINE, PEER = "FlareDB", "before", Postgres.name


def databases_of(kind, options):
    """The workloads in each database."""
    if kind == "one":
        return {"application": tuple(options.workload)}
    workloads = itertools.islice(itertools.cycle(options.workload), options.databases)
    return {f"{workload}_{number}": (workload,) for number, workload in enumerate(workloads, 1)}


def node_flags(kind, nodes, binary):
    flags = ["--split-size", SPLIT_SIZE_OF_ONE] if kind == "one" else []

    # A node that counts only its share of the cores is as busy as it would be on a machine of its own.
    if "--cpus" in subprocess.check_output([binary, "start", "--help"], text=True):
        flags += ["--cpus", f"{len(os.sched_getaffinity(0)) / nodes:.3f}"]
    return flags


def start(name, nodes, kind, folder, options):
    """The context of a system's servers."""
    if name == PEER:
        return Postgres(folder / "postgres", connections=100 + nodes * options.databases)

    binary = options.baseline if name == BASELINE else os.environ.get("FLAREDB_BIN", "target/release/flaredb")
    return flaredb(folder / f"{name}{nodes}", nodes, node_flags(kind, nodes, binary), name, binary)


def label(trial):
    return f"{trial.system.name}, {trial.nodes} nodes" if trial.is_flaredb else trial.system.name


def prepare(trial, kind, options, report):
    """Loads the data, and runs the clients until the system is ready to be measured."""
    began = time.monotonic()
    trial.load()
    if kind == "one" and trial.is_flaredb:
        trial.cut_into_regions()
    report.line(f"{label(trial)}: load, s", time.monotonic() - began)

    trial.open_sessions()
    rest = trial.settle()
    if not trial.is_flaredb:
        return
    print_rest(trial, "PD is at rest after, s", rest, options, report)

    # Only a new session is relayed, and it goes where the leaders are by then.
    if kind == "many" and trial.system.name == CURRENT and (options.pin or options.relay):
        if options.relay:
            trial.turn_relay_on()
        trial.open_sessions(trial.leading_ports() if options.pin else None)
        print_rest(trial, "with the new sessions, s", trial.settle(), options, report)


def print_rest(trial, name, seconds, options, report):
    is_missed = seconds is None and trial.system.name == CURRENT
    note = f"not within {options.deadline} s" if seconds is None else ""
    report.line(f"{label(trial)}: {name}", seconds, note, is_missed=is_missed)


def capacity(trial):
    return statistics.median(1e6 / max(measured.cpu_us) for measured in trial.rounds)


def net_cpu_us(trial):
    """The busiest node's CPU time for a transaction, less its share of what a node uses without load."""
    return statistics.median(max(measured.cpu_us) - 1e6 * trial.idle_cores / measured.rate for measured in trial.rounds)


def print_trial(trial, kind, report):
    def median(field):
        return statistics.median(getattr(measured, field) for measured in trial.rounds)

    report.head(f"{kind}: {label(trial)}")
    by_node = [statistics.median(cpu) for cpu in zip(*(measured.cpu_us for measured in trial.rounds))]
    capacities = " ".join(f"{1e6 / max(measured.cpu_us):.0f}" for measured in trial.rounds)
    report.line("CPU of a transaction, µs", round(sum(by_node)), "by node: " + " ".join(f"{us:.0f}" for us in by_node))
    report.line("on the busiest node, µs", round(1e6 / capacity(trial)))
    report.line("capacity, transactions a second", round(capacity(trial)), f"by round: {capacities}")
    report.line("transactions a second on this machine", round(median("rate")))
    report.line("messages between nodes, a transaction", median("messages"))
    report.line("context switches, a transaction", median("switches"))
    report.line("retries after conflicts, in 1,000 transactions", 1000 * median("retries"))
    report.errors("errors", trial.errors + trial.clients.errors())
    if trial.is_flaredb:
        # The fewer transactions the shared cores allow, the more of a node's constant costs falls on each.
        cores = trial.idle_cores
        messages = trial.idle_messages
        note = f"{1e6 * cores / median('rate'):.0f} µs of each node's figure above"
        report.line("without load: a node's CPU, % of a core", 100 * cores, note)
        report.line(
            "without load: messages a second", round(messages), f"{messages / median('rate'):.1f} a transaction"
        )
        print_placement(trial, kind, report)


def print_placement(trial, kind, report):
    regions = trial.regions()
    leaders = collections.Counter(region["leader_store"] for region in regions)
    note = "leaders by node: " + " ".join(str(leaders[trial.system.store(node)]) for node in range(trial.nodes))
    if kind == "one":
        report.at_least("regions", len(regions), REGIONS_OF_ONE, "", note)
    else:
        report.line("regions", len(regions), note)
        report.line("sessions that run on their database's leading node, %", round(100 * trial.sessions_at_leaders()))

    operators = sum((measured.operators for measured in trial.rounds), collections.Counter())
    name = "PD's operators during the rounds, other than splits"
    note = ", ".join(f"{count} {rule}" for rule, count in operators.most_common())
    if trial.system.name == CURRENT:
        report.none(name, moves(operators), note)
    else:
        report.line(name, moves(operators), note)


def print_ratio(report, name, ours, theirs, limit=None, aim=""):
    """Prints the capacity of one trial ÷ that of another, if both have run."""
    if not ours or not theirs:
        return

    ratio = capacity(ours) / capacity(theirs)
    note = f"{net_cpu_us(theirs) / net_cpu_us(ours):.2f} less the CPU that nodes use without load"
    if limit:
        report.at_least(name, ratio, limit, aim, note)
    else:
        report.line(name, ratio, note, aim=str(aim))


def print_ratios(trials, kind, report):
    found = {(trial.system.name, trial.nodes): trial for trial in trials}
    report.head(f"{kind}: ratios of capacities")
    for name in (CURRENT, BASELINE):
        limits = GROWTH if kind == "many" and name == CURRENT else ()
        title = f"{name}: {MANY_NODES} nodes ÷ {FEW_NODES} nodes"
        print_ratio(report, title, found.get((name, MANY_NODES)), found.get((name, FEW_NODES)), *limits)

    for nodes in [nodes for name, nodes in found if name == CURRENT]:
        ours = found[CURRENT, nodes]
        limit, aim, peer_aim = GAINS[nodes] if kind == "one" and nodes in GAINS else (None, "", "")
        print_ratio(report, f"{nodes} nodes ÷ before", ours, found.get((BASELINE, nodes)), limit, aim)
        print_ratio(report, f"{nodes} nodes ÷ PostgreSQL's primary", ours, found.get((PEER, FEW_NODES)), aim=peer_aim)


def run_form(kind, folder, options, report):
    names = [CURRENT, BASELINE] if options.baseline else [CURRENT]
    systems = [(name, nodes) for nodes in options.nodes for name in names]
    if not options.only:
        systems.append((PEER, FEW_NODES))
    takes_turns = len(systems) > 1

    size = options.size or SIZES[kind]
    databases = databases_of(kind, options)
    report.head(f"{kind}: {' and '.join(options.workload)} of size {size:,}, databases: {len(databases)}")
    with contextlib.ExitStack() as stack:
        trials = []
        for name, nodes in systems:
            system = stack.enter_context(start(name, nodes, kind, folder, options))
            trials.append(Trial(system, nodes, databases, size, options))
            prepare(trials[-1], kind, options, report)
            if takes_turns:
                trials[-1].pause()

        for trial in trials * options.rounds:
            if takes_turns:
                trial.resume()
            trial.measure()
            if takes_turns:
                trial.pause()

        for trial in trials:
            if trial.is_flaredb:
                trial.measure_idle()
            print_trial(trial, kind, report)
        if takes_turns:
            print_ratios(trials, kind, report)


def some_of(choices):
    """The type of an argument that lists some of `choices`, separated by commas."""

    def names(text):
        if unknown := set(text.split(",")) - set(choices):
            raise argparse.ArgumentTypeError(f"{', '.join(sorted(unknown))} is not among {', '.join(choices)}")
        return list(dict.fromkeys(text.split(",")))

    return names


def node_counts(text):
    return sorted({positive(count) for count in text.split(",")})


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev bench scale", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--kinds", type=some_of(SIZES), default=list(SIZES), help="the forms [one,many]")
    parser.add_argument("--nodes", type=node_counts, default=[FEW_NODES, MANY_NODES], help="the clusters' sizes [3,9]")
    parser.add_argument("--workload", type=some_of(APPLICATIONS), default=APPLICATIONS, help="[shop,tracker]")
    parser.add_argument("--statements", default="", metavar="REGEX", help="the statements whose names match")
    parser.add_argument(
        "--size", type=positive, help="a shop's orders, and a tracker's comments [one: 100000, many: 10000]"
    )
    parser.add_argument("--databases", type=positive, default=18, help="of the form many [18]")
    parser.add_argument("--seconds", type=positive, default=15, help="of a round [15]")
    parser.add_argument("--rounds", type=positive, default=3, help="measurements of which the median counts [3]")
    parser.add_argument(
        "--rest", type=positive, default=REST_SECONDS, help="the seconds without a move that count as PD's rest [45]"
    )
    parser.add_argument("--deadline", type=positive, default=300, help="the seconds to wait for that rest [300]")
    parser.add_argument("--generic-plans", action="store_true", help="forces them, which shortens the warm-up sixfold")
    parser.add_argument("--baseline", metavar="BINARY", help="another build of FlareDB, which is printed as 'before'")
    parser.add_argument("--only", choices=["flaredb"], help="leaves PostgreSQL out")
    sessions = parser.add_mutually_exclusive_group()
    sessions.add_argument(
        "--pin", action="store_true", help="many: once PD is at rest, clients connect to their database's leading node"
    )
    sessions.add_argument(
        "--relay", action="store_true", help="many: once PD is at rest, clients reconnect with flaredb.session_relay on"
    )
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")

    options = parser.parse_args()
    if options.size and options.size < MIN_SIZE:
        parser.error(f"--size must be at least {MIN_SIZE}")
    if (options.pin or options.relay) and "many" not in options.kinds:
        parser.error("--pin and --relay apply to the form many")
    for workload in options.workload:
        if not sections_of([workload], MIN_SIZE, options.statements):
            parser.error(f"--statements matches no statement of the {workload}")
    return options


def main():
    options, report = arguments(), Report()
    # SIGTERM unwinds the stack as Ctrl-C does, so that the servers are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    for kind in options.kinds:
        with tempfile.TemporaryDirectory(prefix="flaredb-scale-", dir=options.dir) as name:
            folder = pathlib.Path(name)
            # PostgreSQL may run as another user.
            folder.chmod(0o755)
            with logs_on_failure(folder):
                run_form(kind, folder, options, report)
    report.end()


if __name__ == "__main__":
    main()
