"""The part `unnoticed`: planned work under clients that would notice."""

import collections
import contextlib
import itertools
import statistics
import time

import psycopg

from tests.faults.maintenance import clients, steps
from tests.faults.maintenance.clients import Route
from tests.faults.maintenance.cluster import STEP_SECONDS, connect
from tests.faults.maintenance.idle import IdleSessions
from tests.faults.maintenance.pgbench import Pgbench
from tests.harness import balancers, pgbench
from tests.harness.checks import wait_for
from tests.harness.proxy import Proxy

# All nodes keep the default times of their phases.
FLAGS = balancers.NODE_FLAGS
ENDING_SECONDS = 60
# The clients of each route, by kind. A waiter has the row of the long transaction with its number.
THROUGH_PROXY = {
    clients.HotRows: 3,
    clients.LongTransaction: 3,
    clients.Waiter: 3,
    clients.ShortStatement: 3,
    clients.Newcomer: 1,
    clients.Stateful: 2,
    clients.Listener: 4,
    clients.LockRival: 2,
}
THROUGH_HAPROXY = {clients.HotRows: 2, clients.LongTransaction: 2, clients.Waiter: 2, clients.Newcomer: 1}
ROWS = 10


def create_tables(cluster):
    pgbench.initialise(cluster, 1)
    with connect(cluster.sql[0]) as session:
        for statement in clients.TABLES:
            session.execute(statement, prepare=False)
        for table in ("slow", "short"):
            session.execute(f"INSERT INTO {table} (id) SELECT generate_series(1, {ROWS})")


def make_clients(journal, kinds_by_route):
    rows = collections.defaultdict(lambda: itertools.count(1))
    return [
        kind(journal, route, next(rows[kind]))
        for route, kinds in kinds_by_route.items()
        for kind, count in kinds.items()
        for _ in range(count)
    ]


def of_kind(threads, kind):
    return [thread for thread in threads if isinstance(thread, kind)]


@contextlib.contextmanager
def running(threads):
    """Starts clients, and lets them end their rounds after the block."""
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        for thread in threads:
            thread.stop.set()

    deadline = time.monotonic() + ENDING_SECONDS
    for thread in threads:
        thread.join(max(0, deadline - time.monotonic()))
        if thread.is_alive():
            thread.fail(f"no answer for {ENDING_SECONDS} s")


def wait_for_rounds(threads):
    """Waits until each client has had one more success."""
    before = [thread.rounds for thread in threads]
    with contextlib.suppress(SystemExit):
        wait_for("", ENDING_SECONDS, lambda: all(thread.rounds > rounds for thread, rounds in zip(threads, before)))

    for thread, rounds in zip(threads, before):
        if thread.rounds == rounds:
            thread.fail(f"no success for {ENDING_SECONDS} s")


def wait_for_notifications(listeners, last):
    with contextlib.suppress(SystemExit):
        wait_for("", ENDING_SECONDS, lambda: all(listener.last >= last for listener in listeners))

    for listener in listeners:
        if listener.last != last:
            listener.fail(f"its last notification is {listener.last} of {last}")


def pause_after_kill(cluster):
    """Kills the leader of the table `short`. Returns the seconds until a session on another node has updated it."""
    [region] = cluster.ctl("region", "list", "--table", "short")
    leader = cluster.node_of(region["leader_store"])
    other = next(n for n in cluster.running() if n != leader)

    def update():
        with contextlib.suppress(psycopg.Error):
            return session.execute("UPDATE short SET n = n WHERE id = 1")

    with connect(cluster.sql[other]) as session:
        wait_for("an update before the kill", STEP_SECONDS, update)
        cluster.kill(leader)
        _, seconds = wait_for("an update after the kill", STEP_SECONDS, update, every=0.01)

    cluster.restart(leader)
    cluster.wait_ready()
    return seconds


def report_pauses(cluster, journal, report, threads, kills):
    longest = collections.Counter()
    for thread in of_kind(threads, clients.ShortStatement):
        longest |= thread.longest

    journal.begin(f"kill -9 of the short statement's leader, {kills} times")
    after_kills = [pause_after_kill(cluster) for _ in range(kills)]

    planned = max(longest.values())
    ratio = planned / statistics.median(after_kills)
    note = f"{planned:.2f} s against {', '.join(f'{seconds:.2f}' for seconds in after_kills)} s"
    report.at_most("the longest pause of a short statement ÷ that after kill -9", ratio, 1, 0.2, note)
    report.details(f"{seconds:.2f} s at '{step}'" for step, seconds in longest.most_common(5))


def report_sums(session, report, threads):
    for table in ("hot", "slow", "short"):
        added = sum(thread.added for thread in threads if thread.table == table)
        found = session.execute(f"SELECT sum(n) FROM {table}").fetchone()[0]
        report.holds(f"the table `{table}` has each acknowledged addition once", added == found, f"{found} of {added}")


def run(cluster, journal, report, options):
    create_tables(cluster)
    with (
        Proxy(cluster) as proxy,
        balancers.HAProxy(cluster.folder / "haproxy", zip(cluster.sql, cluster.http)) as haproxy,
    ):
        through_proxy = Route("through the proxy", proxy.port)
        through_haproxy = Route("through HAProxy", haproxy.port, balancers.pool_lifetime_seconds())
        threads = make_clients(journal, {through_proxy: THROUGH_PROXY, through_haproxy: THROUGH_HAPROXY})
        listeners = of_kind(threads, clients.Listener)
        notifier = clients.Notifier(journal, through_proxy)

        journal.begin(f"{options.idle} idle sessions connect")
        idle = IdleSessions(journal, through_proxy, options.idle)

        journal.begin("the clients start")
        with running([*threads, idle]), Pgbench(journal, through_proxy, options.rate) as bank:
            wait_for_rounds(listeners)
            with running([notifier]):
                wait_for_rounds(threads)
                for name in options.steps:
                    steps.take(cluster, journal, name, options.nodes)

                journal.begin("the clients end")
                wait_for_rounds(threads)
            wait_for_notifications(listeners, notifier.sent)
        idle.check()

    report.head("planned work under clients without a retry loop")
    report.errors("through the proxy: errors, lost sessions, wrong notifications", journal.errors[through_proxy.name])
    report.errors("through HAProxy: errors", journal.errors[through_haproxy.name])
    report.line("lost sessions with an advisory lock", journal.errors[clients.ADVISORY].total(), aim="none")
    report.line("notifications to each listener", notifier.sent)

    with connect(cluster.sql[cluster.running()[0]]) as session:
        bank.check(session, report)
        report_sums(session, report, threads)
    check_copies(cluster, report)
    report_pauses(cluster, journal, report, threads, options.kills)


def check_copies(cluster, report):
    n = cluster.running()[0]
    for name, verb in {"replicas are equal": ("region", "verify", "--all"), "indexes agree": ("check",)}.items():
        done = cluster.attempt(n, *verb)
        report.holds(name, done.returncode == 0, done.stderr.strip()[-300:] if done.returncode else "")
