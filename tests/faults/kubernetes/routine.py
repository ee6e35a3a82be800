"""The parts `routine` and `faults`: all routine work, under the clients of the fault test `maintenance`."""

import os
import random
import signal
import socket
import threading
import time

from tests.faults.kubernetes.cluster import CHART, OPERATOR_IMAGE, SMALL, SQL_PORT, Cluster, set_flags
from tests.faults.kubernetes.control_plane import Refusal, helm, kubectl, run
from tests.faults.kubernetes.pods import PODS
from tests.faults.kubernetes.quorums import Quorums
from tests.faults.kubernetes.steps import STEPS, stores_by_zone
from tests.faults.maintenance import clients, unnoticed
from tests.faults.maintenance.pgbench import Pgbench
from tests.harness.checks import wait_for

RATE = 10
# How long the operator must leave all pods alone once it waits for one.
PATIENCE_SECONDS = 15
MEAN_SECONDS_BETWEEN_KILLS = 10


class Killer(threading.Thread):
    """Sends kill -9 to the operator at random."""

    def __init__(self, kubelet):
        super().__init__(daemon=True)
        self.kubelet = kubelet
        self.stop = threading.Event()
        self.kills = 0

    def run(self):
        while not self.stop.wait(random.expovariate(1 / MEAN_SECONDS_BETWEEN_KILLS)):
            for name, pod in self.kubelet.serving().items():
                if name.startswith("flaredb-operator"):
                    pod.signal(signal.SIGKILL)
                    self.kills += 1


def install(cluster):
    values = SMALL | {"cluster": {"enabled": True}, "image": {"repository": "flaredb", "tag": "1"}}
    helm("install", cluster.name, CHART, OPERATOR_IMAGE, *set_flags(values))
    cluster.wait_for("Settled")
    cluster.fetch_credentials()
    cluster.query("SELECT 1")


def create_tables(cluster):
    # The clients of `maintenance` name the host 127.0.0.1. This leads them to the Service.
    os.environ.update(PGHOSTADDR=socket.gethostbyname(cluster.host), PGPASSWORD=cluster.password)
    os.environ.update(PGSSLMODE="verify-ca", PGSSLROOTCERT=str(cluster.certs / "ca.crt"))
    run("pgbench", "-p", SQL_PORT, "-U", "postgres", "-i", "-q", "postgres")
    for statement in clients.TABLES:
        cluster.query(statement)
    for table in ("slow", "short"):
        cluster.query(f"INSERT INTO {table} (id) SELECT generate_series(1, {unnoticed.ROWS})")


def is_eviction_refused(cluster, pod):
    eviction = f'{{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {{"name": "{pod}"}}}}'
    try:
        kubectl("create", "--raw", f"{PODS}/{pod}/eviction?dryRun=All", "-f", "-", text=eviction)
    except Refusal as refusal:
        return "disruption budget" in str(refusal)


def take_step(cluster, name, report):
    cluster.journal.begin(name)
    cluster.wait_for("Settled", also=STEPS[name](cluster))
    if name == "grow":
        zones = stores_by_zone(cluster)
        report.holds("each of three zones has two stores", sorted(zones.values()) == [2, 2, 2], str(dict(zones)))


def take_step_with_pod_down(cluster, name, report):
    """Pod 2 is one that no step removes, so each step must wait for it."""
    held = f"{cluster.name}-2"
    cluster.journal.begin(f"{name} while {held} is down")
    cluster.kubelet.held.add(held)
    wait_for("its kill", 10, lambda: held not in cluster.serving())

    others = cluster.pod_ids()
    is_done = STEPS[name](cluster)
    cluster.wait_for("Waiting", "pod 2 is not ready")
    time.sleep(PATIENCE_SECONDS)
    is_patient = others <= cluster.pod_ids() and is_eviction_refused(cluster, f"{cluster.name}-1")
    report.holds(f"{name}: the status names the pod, and no other may stop", is_patient, cluster.state()[1])

    cluster.kubelet.held.clear()
    cluster.wait_for("Settled", also=is_done)


def work(cluster, report, options, take):
    """Takes all steps under load. Returns the clients, pgbench, and their route."""
    journal, route = cluster.journal, clients.Route("through the Service", SQL_PORT)
    create_tables(cluster)
    threads = unnoticed.make_clients(journal, {route: unnoticed.THROUGH_PROXY})
    listeners, notifier = unnoticed.of_kind(threads, clients.Listener), clients.Notifier(journal, route)
    quorums = Quorums(cluster)

    with unnoticed.running([*threads, quorums]), Pgbench(journal, route, RATE) as bank:
        unnoticed.wait_for_rounds(listeners)
        with unnoticed.running([notifier]):
            for name in options.steps:
                take(cluster, name, report)
            unnoticed.wait_for_rounds(threads)

    report.errors(f"lost quorums and volumes in {quorums.samples} samples", quorums.faults)
    report.holds("the samples have seen each node", quorums.homes.keys() >= {it["id"] for it in cluster.stores()})
    report.holds("each pod has one store", len(cluster.stores()) == len(cluster.serving()))
    cluster.ctl("region", "verify", "--all")
    cluster.ctl("check")
    return threads, bank, route


def run_routine(kubelet, journal, report, options):
    cluster = Cluster(kubelet, journal, "shop-flaredb")
    journal.begin("install")
    install(cluster)
    threads, bank, route = work(cluster, report, options, take_step)

    report.errors("errors of clients without a retry loop", journal.errors[route.name])
    report.line("lost sessions with an advisory lock", journal.errors[clients.ADVISORY].total(), aim="none")
    with cluster.connect() as session:
        bank.check(session, report)
        unnoticed.report_sums(session, report, threads)


def run_faults(kubelet, journal, report, options):
    cluster, killer = Cluster(kubelet, journal, "shop-flaredb"), Killer(kubelet)
    with unnoticed.running([killer]):
        journal.begin("install")
        install(cluster)
        threads, _, route = work(cluster, report, options, take_step_with_pod_down)

    report.at_least("kills of the operator", killer.kills, 1, "")
    report.line("errors of clients, whose nodes were killed", journal.errors[route.name].total())
    for table in ("hot", "slow", "short"):
        added = sum(thread.added for thread in threads if thread.table == table)
        [found] = cluster.query(f"SELECT sum(n) FROM {table}")
        report.holds(f"the table `{table}` has each acknowledged addition", found >= added, f"{found} of {added}")
