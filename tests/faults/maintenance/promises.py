"""The part `promises`: neither a second tool nor a crash costs the quorum that a yes has promised."""

import concurrent.futures
import random
import time

import psycopg

from tests.faults.maintenance.cluster import FOUNDERS, STEP_SECONDS, connect
from tests.harness.checks import wait_for

UNREADY_SECONDS = 6
FLAGS = ("--stop-unready-time", f"{UNREADY_SECONDS}s", "--stop-session-timeout", "1s")
# A node that has not exited this long after SIGTERM is waiting for a yes.
STAY_SECONDS = UNREADY_SECONDS + 14
# An election, and the restart of PD.
RECOVERY_SECONDS = 15
NODES = range(FOUNDERS)


def is_writable(cluster, n):
    """Whether a new session on node `n` commits a row in time."""

    def write():
        try:
            with connect(cluster.sql[n]) as session:
                return session.execute("INSERT INTO written DEFAULT VALUES")
        except psycopg.Error:
            return False

    try:
        return wait_for("a write", RECOVERY_SECONDS, write)[1] < RECOVERY_SECONDS
    except SystemExit:
        return False


def ask_at_once(cluster, stores):
    """One tool for each of `stores`, by node, asks for the lease through a random node. Returns who has heard yes."""

    def hears_yes(n):
        done = cluster.attempt(random.choice(cluster.running()), "store", "may-stop", stores[n], "--reserve")
        return done.returncode == 0

    with concurrent.futures.ThreadPoolExecutor(len(stores)) as pool:
        return [n for n, is_yes in zip(stores, pool.map(hears_yes, stores)) if is_yes]


def all_stores(cluster):
    return {n: cluster.store(n) for n in NODES}


def finish_stops(cluster, *nodes):
    """Starts each of these nodes again as it exits."""
    left = set(nodes)
    while left:
        exited, _ = wait_for("a stopping node exits", STEP_SECONDS, lambda: left.difference(cluster.running()))
        for n in exited:
            cluster.wait_for_exit(n)
            cluster.restart(n)
        left -= exited


def watch(cluster):
    """Gives stopping nodes the time to exit, but returns at once if too many have."""
    deadline = time.monotonic() + STAY_SECONDS
    while time.monotonic() < deadline and len(cluster.running()) >= FOUNDERS - 1:
        time.sleep(0.1)


def tools_ask_at_once(cluster, report):
    stores = all_stores(cluster)
    allowed, _ = wait_for("a tool hears yes", STEP_SECONDS, lambda: ask_at_once(cluster, stores))
    report.holds("of three tools that ask at once, one hears yes", len(allowed) == 1, f"{len(allowed)} did")

    # A tool that has the lease may also pull the plug.
    cluster.kill(*allowed)
    if cluster.running():
        report.holds("the others commit without its node", is_writable(cluster, cluster.running()[0]))
    cluster.restart(*allowed)


def pd_dies_after_a_yes(cluster, report):
    stores = all_stores(cluster)
    pd = cluster.pd_leader()
    reserved = random.choice([n for n in NODES if n != pd])
    cluster.reserve(reserved)
    del stores[reserved]

    cluster.kill(pd)
    cluster.restart(pd)
    allowed = []
    deadline = time.monotonic() + RECOVERY_SECONDS
    while not allowed and time.monotonic() < deadline:
        allowed = ask_at_once(cluster, stores)
    report.holds("the lease on a stop outlives PD's node", not allowed)

    cluster.processes[reserved].terminate()
    finish_stops(cluster, reserved)


def two_get_sigterm(cluster, report):
    *stopping, other = random.sample(NODES, FOUNDERS)
    for n in stopping:
        cluster.processes[n].terminate()

    watch(cluster)
    exited = set(stopping).difference(cluster.running())
    report.holds("of two nodes that get SIGTERM at once, one exits", len(exited) == 1, f"{len(exited)} did")
    report.holds("the others commit without it", is_writable(cluster, other))
    finish_stops(cluster, *stopping)


def another_dies_during_a_stop(cluster, report):
    stopping, dying, other = random.sample(NODES, FOUNDERS)
    cluster.reserve(stopping)
    # A node whose readiness nobody asks for skips the time for load balancers.
    wait_for("the node is ready", STEP_SECONDS, lambda: cluster.is_ready(stopping))
    cluster.processes[stopping].terminate()
    wait_for("the stop begins", STEP_SECONDS, lambda: not cluster.is_ready(stopping))

    time.sleep(random.uniform(0, UNREADY_SECONDS - 1))
    cluster.kill(dying)
    watch(cluster)
    report.holds("a node stays if another dies during its stop", stopping in cluster.running())
    report.holds("the two commit", is_writable(cluster, other))

    cluster.restart(dying)
    finish_stops(cluster, stopping)


def run(cluster, journal, report, options):
    with connect(cluster.sql[0]) as session:
        session.execute("CREATE TABLE written (id uuid PRIMARY KEY DEFAULT gen_random_uuid())")

    report.head("the promise of a yes")
    for _ in range(options.rounds):
        for case in (tools_ask_at_once, pd_dies_after_a_yes, two_get_sigterm, another_dies_during_a_stop):
            journal.begin(case.__name__.replace("_", " "))
            case(cluster, report)
            cluster.wait_ready()
