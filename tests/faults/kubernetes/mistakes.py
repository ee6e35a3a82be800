"""The part `mistakes`: a wrong change is refused with its reason, or stops at its first pod."""

import json
import time

from tests.faults.kubernetes.adoption import is_refused
from tests.faults.kubernetes.cluster import DIGEST, ROWS, SMALL, Cluster, install_operator
from tests.faults.kubernetes.control_plane import apply, kubectl
from tests.faults.kubernetes.routine import PATIENCE_SECONDS
from tests.faults.kubernetes.steps import STEPS

BACKUP = {"location": "s3://bucket/shop"}
# Each change with a part of its reason. The API server refuses these.
FORBIDDEN = [
    ({"replicas": 2}, "replicas must be at least founders"),
    ({"founders": 1}, "founders cannot change"),
    ({"insecure": True}, "insecure cannot change"),
    ({"encryption": {"secretName": "key"}}, "encryption cannot change"),
    ({"storage": {"className": "standard"}}, "className cannot change"),
    ({"storage": {"size": "much"}}, "spec.storage.size"),
    ({"tls": {"secretName": "certs"}}, "cannot come or go"),
    ({"restoreFrom": BACKUP}, "is for a new cluster"),
]
# The operator refuses these. Each has the change that takes it back.
REFUSED = [
    ({"storage": {"size": "1Gi"}}, "cannot shrink", {"storage": SMALL["storage"]}),
    ({"storage": {"size": "9Gi"}}, "allows no expansion", {"storage": SMALL["storage"]}),
    ({"memoryPercent": 10}, "512Mi or more", {"memoryPercent": None}),
    ({"extraArgs": ["--data-dir=/tmp"]}, "the operator sets", {"extraArgs": None}),
    ({"tls": {"validity": "soon"}}, "tls.validity", {"tls": {"validity": None}}),
    ({"backup": BACKUP | {"keySecretName": "lost"}}, "the Secret lost does not exist", {"backup": None}),
]
# Nothing can tell that these are wrong before a pod has tried them.
BROKEN = [
    ({"image": "flaredb:typo"}, "ImagePullBackOff", {"image": "flaredb:1"}),
    ({"extraArgs": ["--typo"]}, "unexpected argument '--typo'", {"extraArgs": None}),
]


def install_pod_monitors():
    """Stands in for the definition that the Prometheus operator brings."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "monitoring.coreos.com",
        "scope": "Namespaced",
        "names": {"kind": "PodMonitor", "plural": "podmonitors"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    metadata = {"name": "podmonitors.monitoring.coreos.com"}
    apply(
        {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": metadata,
            "spec": spec,
        }
    )


def opens_ports_to_all(cluster):
    rules = json.loads(kubectl("get", "networkpolicy", f"{cluster.name}-grpc", "-o=jsonpath={.spec.ingress}"))
    return any("from" not in rule for rule in rules)


def check_neighbours(cluster, report):
    namesake = Cluster(cluster.kubelet, cluster.journal, f"{cluster.name}-nodes")
    namesake.create()
    namesake.wait_for("Refused", f"the Service {namesake.name} exists")
    kubectl("delete", "flarecluster", namesake.name)

    def deny_all_for(selector):
        kind = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy"}
        apply(kind | {"metadata": {"name": "guard"}, "spec": {"podSelector": {"matchLabels": selector}}})

    was_open = opens_ports_to_all(cluster)
    deny_all_for({"app.kubernetes.io/name": "flaredb"})
    cluster.wait_for("Refused", "the NetworkPolicy guard must also select")
    deny_all_for({"flaredb.io/cluster": cluster.name})
    cluster.wait_for("Settled")
    report.holds("the ports that another policy closes stay closed", was_open and not opens_ports_to_all(cluster))


def run(kubelet, journal, report, _):
    cluster = Cluster(kubelet, journal, "shop")
    journal.begin("install")
    install_pod_monitors()
    install_operator()
    cluster.create(storage=SMALL["storage"] | {"className": "fixed"})
    cluster.wait_for("Settled")
    kubectl("get", "podmonitor/shop-pods")
    cluster.fetch_credentials()
    cluster.query(ROWS)
    rows, pods = cluster.query(DIGEST), cluster.pod_ids()

    journal.begin("objects of others")
    check_neighbours(cluster, report)

    journal.begin("changes that are refused")
    for change, reason in FORBIDDEN:
        report.holds(f"the API server refuses: {reason}", is_refused(reason, lambda: cluster.change(**change)))
    for change, reason, undo in REFUSED:
        cluster.change(**change)
        cluster.wait_for("Refused", reason)
        cluster.change(**undo)
    cluster.wait_for("Settled")
    report.holds("no refused change has stopped a pod", cluster.pod_ids() == pods)

    for change, reason, undo in BROKEN:
        journal.begin(f"{change}")
        pods = cluster.pod_ids()
        cluster.change(**change)
        cluster.wait_for("Waiting", reason, also=lambda: cluster.pod_ids() != pods)
        time.sleep(PATIENCE_SECONDS)
        report.at_most(f"pods that {change} has stopped", len(pods - cluster.pod_ids()), 1, note=cluster.state()[1])
        cluster.change(**undo)
        cluster.wait_for("Settled")

    journal.begin("two of three volumes are replaced")
    cluster.wait_for("Settled", also=STEPS["replace"](cluster))
    report.holds("the cluster has all its rows", cluster.query(DIGEST) == rows)
