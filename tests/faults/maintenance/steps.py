"""The planned work. It waits only for the answers of `ctl` and for the ends of processes, and never sleeps."""

import shutil

from tests.faults.maintenance.cluster import FOUNDERS, MOST_NODES

# The exit code of a node whose store was removed.
REMOVED = 1


def stop(cluster, journal, n, purpose):
    journal.begin(f"{purpose} node {n + 1}: may it stop?")
    cluster.reserve(n)

    journal.begin(f"{purpose} node {n + 1}: SIGTERM")
    cluster.processes[n].terminate()
    cluster.wait_for_exit(n)


def restart(cluster, journal, count):
    for n in cluster.running()[:count]:
        stop(cluster, journal, n, "restart")
        cluster.restart(n)


def replace(cluster, journal, count):
    for n in cluster.running()[:count]:
        stop(cluster, journal, n, "replace")
        shutil.rmtree(cluster.folder / f"node{n + 1}")
        cluster.restart(n)


def grow(cluster, journal, count):
    for _ in range(min(count, MOST_NODES - FOUNDERS)):
        journal.begin(f"add node {cluster.join() + 1}")


def shrink(cluster, journal, count):
    """Removes founders, because they have the sessions, and the proxy was told only of them."""
    for n in cluster.running()[:-FOUNDERS][:count]:
        journal.begin(f"remove node {n + 1}")
        cluster.order(cluster.running()[-1], "store", "remove", cluster.store(n))
        cluster.wait_for_exit(n, REMOVED)


STEPS = {step.__name__: step for step in (restart, replace, grow, shrink)}


def take(cluster, journal, name, count):
    """Takes a step with at most `count` nodes. From one node to the next, only `may-stop` guards the quorum."""
    STEPS[name](cluster, journal, count)
    journal.begin(f"{name}: wait-ready")
    cluster.wait_ready()
