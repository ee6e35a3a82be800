"""Distributed sums and joins over a bank workload, while nodes are killed and paused, links are cut, and regions split,
merge and move.

    ./dev faults reports [--seconds 300] [--seed N] [--dir DIR]

A report may fail during a fault. The test fails when an answer is wrong, when a report has no answer for a minute,
when plans are not distributed, or when a node cannot answer afterwards.
Before the faults it checks that a cancel request and statement_timeout end a distributed query on all its workers.
"""

import argparse
import collections
import contextlib
import itertools
import pathlib
import random
import signal
import tempfile
import threading
import time

import psycopg

from tests.faults.churn import ACCOUNTS, EACH, TABLE, Bank, Changers, create_bank
from tests.faults.network import ProxiedCluster
from tests.harness import systems, tables
from tests.harness.checks import Checks, in_background, wait_for
from tests.harness.servers import READY_SECONDS, cpu_seconds

NODES = 4
TOTAL = ACCOUNTS * EACH
CARDS_AN_ACCOUNT, BRANCHES = 10, 20
CARDS = ACCOUNTS * CARDS_AN_ACCOUNT
# The balance of an account that a report inserts in its own transaction, and never commits.
OWN_BALANCE = 7
SUM = f"SELECT count(*), sum(n) FROM {TABLE}"
# Each report has its query, its answer, and whether its transaction first inserts an account.
REPORTS = {
    "sum": (SUM, (ACCOUNTS, TOTAL), False),
    "sum with an own write": (SUM, (ACCOUNTS + 1, TOTAL + OWN_BALANCE), True),
    "join": (
        f"SELECT count(*), sum(cards), sum(money) FROM (SELECT count(*), sum(n) FROM {TABLE} a JOIN card ON account = a.id GROUP BY branch) b (cards, money)",
        (BRANCHES, CARDS, TOTAL * CARDS_AN_ACCOUNT),
        False,
    ),
    # If the two scans read different snapshots, a changed account has no partner.
    "join of two scans": (
        f"SELECT count(*), sum(a.n) FROM {TABLE} a JOIN {TABLE} b ON a.id + 1 = b.id + 1 AND a.n = b.n",
        (ACCOUNTS, TOTAL),
        False,
    ),
}
# Joins 1.6 * 10^11 triples of cards, in little memory.
ENDLESS = "SELECT count(*) FROM card a JOIN card b USING (branch) JOIN card c USING (branch) WHERE (a.id + b.id + c.id) % 7 = 0"
ENDLESS_SECONDS, STOP_SECONDS, SAMPLE_SECONDS = 4, 2, 2
# The share of one core above the idle cluster's use, from which processes count as busy.
BUSY_SHARE = 0.1
FAULT_SECONDS, CALM_SECONDS = (1, 6), 6
# Longer than the time after which a connection counts as broken, and than the timeout of a report.
CUT_SECONDS = 25
REPORT_SECONDS, SILENCE_SECONDS_MAX = 20, 60


def connect(cluster, node):
    session = tables.connect(cluster, node)
    session.execute(
        f"SET flaredb.columnar = force; SET flaredb.distribute = force; SET statement_timeout = '{REPORT_SECONDS}s'"
    )
    return session


def create_tables(cluster):
    with tables.connect(cluster, 0) as session:
        create_bank(session)
        session.execute("CREATE TABLE card (id bigint PRIMARY KEY, account bigint, branch int)")
        tables.cut(session, "card", tables.borders(CARDS, 2 * NODES))
        tables.fill(session, "card", ((card, 1 + card * 7 % ACCOUNTS, card % BRANCHES) for card in range(1, CARDS + 1)))
        session.execute("ANALYZE")
        tables.spread_leaders(cluster, session, [TABLE, "card"])


def run_report(session, name, prefix=""):
    """Returns the rows of a report, or with the `prefix` EXPLAIN those of its plan."""
    query, _, has_own_write = REPORTS[name]
    with session.transaction(force_rollback=True):
        if has_own_write:
            session.execute(f"INSERT INTO {TABLE} VALUES ({-session.info.backend_pid}, {OWN_BALANCE})")
        return session.execute(prefix + query).fetchall()


def is_distributed(session, name):
    return any("Stage" in line for (line,) in run_report(session, name, "EXPLAIN (ANALYZE) "))


def check_stop(cluster, checks, cause):
    """Ends a long query by `cause`, "cancel" or "timeout", and checks that the other nodes have worked on it and then
    stop.
    """
    everyone, workers = (
        {process.pid for process in processes} for processes in (cluster.processes, cluster.processes[1:])
    )

    def share(pids, action):
        before, began = cpu_seconds(pids), time.monotonic()
        action()
        return (cpu_seconds(pids) - before) / (time.monotonic() - began)

    def run():
        with connect(cluster, 0) as session:
            timer = threading.Timer(ENDLESS_SECONDS, session.cancel)
            if cause == "cancel":
                timer.start()
            else:
                session.execute(f"SET statement_timeout = '{ENDLESS_SECONDS}s'")
            began, outcome = time.monotonic(), "an answer"
            try:
                session.execute(ENDLESS)
            except psycopg.Error as error:
                outcome = systems.error_kind(error)
            timer.cancel()
            took = time.monotonic() - began
            checks.holds(
                f"{cause}: the query ends in time",
                outcome.startswith("57014") and took < ENDLESS_SECONDS + STOP_SECONDS,
                f"{outcome}, {took:.1f} s",
            )

    sample = lambda: time.sleep(SAMPLE_SECONDS)
    idle, during = min(share(everyone, sample) for _ in range(2)), share(workers, run)
    checks.holds(
        f"{cause}: the other nodes have worked",
        during > idle + BUSY_SHARE,
        f"{during:.2f} cores; the idle cluster takes {idle:.2f}",
    )
    time.sleep(STOP_SECONDS)
    after = share(everyone, sample)
    checks.holds(f"{cause}: all nodes stop", after <= idle + BUSY_SHARE, f"{after:.2f} cores")
    if after > idle + BUSY_SHARE:
        # The rest of the query would disturb the later checks.
        cluster.kill(*range(cluster.count))
        cluster.restart(*range(cluster.count))
        cluster.ctl("cluster", "wait-ready", "--timeout", str(READY_SECONDS))


class Reporter:
    """Runs the reports in turn through one node. It connects again after an error."""

    def __init__(self, cluster, node):
        self.cluster, self.node, self.session = cluster, node, None
        self.names, self.chance = itertools.cycle(REPORTS), random.Random(node)
        # `answered` has the times of the right answers of each report.
        self.answered, self.wrong, self.errors, self.plans = (
            collections.defaultdict(list),
            [],
            collections.Counter(),
            collections.Counter(),
        )

    def step(self):
        name = next(self.names)
        try:
            self.session = self.session or connect(self.cluster, self.node)
            rows = run_report(self.session, name)
            if rows == [REPORTS[name][1]]:
                self.answered[name].append(time.monotonic())
            else:
                self.wrong.append(f"{name} through node {self.node + 1}: {rows}")
            if self.chance.random() < 0.2:
                self.plans[is_distributed(self.session, name)] += 1
        except psycopg.Error as error:
            self.errors[systems.error_kind(error)] += 1
            if self.session:
                self.session.close()
            self.session = None


def run_faults(cluster, options):
    """Returns the bank, the reporters and the changes of regions, and how often each fault has struck."""
    chance, kinds, struck = (
        random.Random(options.seed),
        itertools.cycle(["kill", "cut", "pause"]),
        collections.Counter(),
    )

    def fault():
        kind, node, seconds = next(kinds), chance.randrange(NODES), chance.uniform(*FAULT_SECONDS)
        if kind == "kill":
            cluster.kill(node)
            time.sleep(seconds)
            cluster.restart(node)
        elif kind == "cut":
            cluster.cut((node, (node + 1) % NODES), ((node + 1) % NODES, node))
            time.sleep(CUT_SECONDS)
            cluster.heal()
        else:
            cluster.processes[node].send_signal(signal.SIGSTOP)
            time.sleep(seconds)
            cluster.processes[node].send_signal(signal.SIGCONT)
        struck[kind] += 1

    reporters = [Reporter(cluster, node) for node in range(NODES)]
    changers = Changers(cluster, {cluster.store(node) for node in range(NODES)})
    with Bank(cluster) as bank, contextlib.ExitStack() as stack:
        for reporter in reporters:
            stack.enter_context(in_background(reporter.step, every=0.1))
        with in_background(fault, every=CALM_SECONDS):
            changers.run(options.seconds)
    return bank, reporters, struck + changers.done


def check_faults(cluster, checks, options):
    began = time.monotonic()
    bank, reporters, events = run_faults(cluster, options)
    ended, wrong = time.monotonic(), [text for reporter in reporters for text in reporter.wrong]
    checks.holds(
        "every kind of fault has struck",
        all(events[kind] for kind in ["kill", "cut", "pause", "split", "merge", "move"]),
        str(dict(events)),
    )
    checks.holds(
        "money moves, and its sum stays",
        bank.transfers and not bank.wrong,
        f"{bank.transfers} transfers {bank.wrong[:3] or ''}",
    )
    checks.holds("no report is wrong", not wrong, "; ".join(wrong[:10]))
    for name in REPORTS:
        times = sorted(at for reporter in reporters for at in reporter.answered[name])
        silence = max(later - earlier for earlier, later in itertools.pairwise([began, *times, ended]))
        checks.holds(
            f"{name}: it keeps answering",
            times and silence <= SILENCE_SECONDS_MAX,
            f"{len(times)} answers, at most {silence:.1f} s apart",
        )
    plans = sum((reporter.plans for reporter in reporters), collections.Counter())
    checks.holds(
        "most plans are distributed during the faults",
        plans[True] > plans[False],
        f"{plans[True]} of {plans.total()} samples",
    )
    for kind, count in sum((reporter.errors for reporter in reporters), collections.Counter()).most_common():
        checks.say(f"       {count} times {kind}")


def check_recovery(cluster, checks):
    def answers(node):
        with contextlib.suppress(psycopg.Error), connect(cluster, node) as session:
            return all(is_distributed(session, name) for name in REPORTS) and [
                run_report(session, name) for name in REPORTS
            ]

    for node in range(NODES):
        rows, seconds = wait_for(
            f"node {node + 1} runs all reports in stages", SILENCE_SECONDS_MAX, lambda: answers(node), every=1
        )
        checks.holds(
            f"node {node + 1} answers afterwards",
            rows == [[answer] for _, answer, _ in REPORTS.values()],
            f"in {seconds:.1f} s",
        )


def main():
    parser = argparse.ArgumentParser(
        prog="./dev faults reports", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=300, help="the duration of the faults")
    parser.add_argument("--seed", type=int, default=1, help="chooses the nodes and the lengths of the faults")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options, checks = parser.parse_args(), Checks()
    with tempfile.TemporaryDirectory(prefix="flaredb-reports-", dir=options.dir) as name:
        folder = pathlib.Path(name)
        with (
            systems.logs_on_failure(folder),
            ProxiedCluster(folder / "flaredb", ["--verify-every", "0"], pinned=False, count=NODES - 1) as cluster,
        ):
            # PD would gather the leaders of these small tables on one store.
            cluster.switch("disable", "colocate-leader", "colocate-replica")
            create_tables(cluster)
            with connect(cluster, 0) as session:
                for report in REPORTS:
                    checks.holds(f"{report}: its plan has stages", is_distributed(session, report))
            for cause in ["cancel", "timeout"] * 2:
                check_stop(cluster, checks, cause)
            # Replicas can move only if there is a fourth store.
            cluster.store(cluster.join())
            check_faults(cluster, checks, options)
            check_recovery(cluster, checks)
            checks.holds("no node has ended by itself", all(process.poll() is None for process in cluster.processes))
    checks.end()


if __name__ == "__main__":
    main()
