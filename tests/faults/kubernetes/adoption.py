"""The part `adoption`: the changelog's steps turn a release of the chart of 0.2 into one of the operator."""

import os
import secrets
import subprocess

from tests.faults.kubernetes.cluster import (
    CHART,
    DIGEST,
    OPERATOR_IMAGE,
    REPOSITORY,
    ROWS,
    SMALL,
    STEP_SECONDS,
    Cluster,
    set_flags,
)
from tests.faults.kubernetes.control_plane import Refusal, helm, kubectl
from tests.faults.kubernetes.control_plane import run as run_command
from tests.harness.checks import wait_for

OLD_COMMIT = "8248104e6"
# Its objects are named shop-flaredb, but labelled shop.
RELEASE = "shop"


def install_old_release(cluster, binary):
    folder = cluster.certs.parent
    archive = subprocess.run(
        ["git", "archive", OLD_COMMIT, "packaging/helm"], cwd=REPOSITORY, stdout=subprocess.PIPE, check=True
    )
    subprocess.run(["tar", "-x", "--no-same-owner", "-C", folder], input=archive.stdout, check=True)

    authority = ["--ca-dir", folder / "ca"]
    run_command(binary, "cert", "create-ca", *authority)
    run_command(
        binary, "cert", "create-node", cluster.pod_host("*"), cluster.host, *authority, "--certs-dir", cluster.certs
    )
    kubectl("create", "secret", "generic", "certs", "--from-file", cluster.certs)

    values = SMALL | {"image": {"repository": "flaredb", "tag": "0.2"}, "tls": {"secretName": "certs"}}
    helm(
        "install",
        RELEASE,
        folder / "packaging/helm/flaredb",
        *set_flags(values),
        "--wait",
        f"--timeout={STEP_SECONDS}s",
    )

    cluster.password = secrets.token_hex()
    flags = ["--certs-dir", cluster.certs, "--endpoint", f"{cluster.pod_host(f'{cluster.name}-0')}:26257"]
    run_command(binary, "ctl", *flags, "login", "set-password", "postgres", text=cluster.password)


def upgrade(*flags):
    helm("upgrade", RELEASE, CHART, "--reset-then-reuse-values", OPERATOR_IMAGE, "--set=image.tag=2", *flags)


def is_refused(text, command, *arguments):
    try:
        command(*arguments)
    except Refusal as refusal:
        return text in str(refusal)


def identities(kubelet, name):
    """Returns the ids of the claims and of the Services."""
    services = [kubelet.services.get(name), kubelet.services.get(f"{name}-nodes")]
    return {it["metadata"]["uid"] for it in kubelet.volumes.claims.all() + services}


def runs_everywhere(cluster, image):
    pods = [pod for name, pod in cluster.kubelet.serving().items() if name in cluster.serving()]
    return [pod.main["image"] for pod in pods if pod.ready_since[0]] == [image] * 3


def run(kubelet, journal, report, options):
    cluster = Cluster(kubelet, journal, f"{RELEASE}-flaredb")
    journal.begin("the chart of 0.2")
    install_old_release(cluster, options.old or os.environ["FLAREDB_BIN"])
    cluster.query(ROWS)
    rows, before = cluster.query(DIGEST), identities(kubelet, cluster.name)

    journal.begin("the adoption")
    kubectl("apply", "--server-side", "-f", "-", text=helm("show", "crds", CHART))
    report.holds("an upgrade that would delete the pods is refused", is_refused("resource-policy=keep", upgrade))
    kept = [f"{kind}/{cluster.name}" for kind in ("statefulset", "service", "pdb")] + [f"service/{cluster.name}-nodes"]
    kubectl("annotate", *kept, "helm.sh/resource-policy=keep")
    upgrade()

    serving = []
    cluster.wait_for("Settled", also=lambda: serving.append(len(cluster.serving())) or True)
    report.at_least("the fewest nodes that have served", min(serving), 2, "")
    report.holds("the claims and the Services are the same", identities(kubelet, cluster.name) == before)
    report.holds("the cluster has all its rows", cluster.query(DIGEST) == rows, str(rows))

    journal.begin("back to 0.2, and forward again")
    upgrade("--set=image.tag=0.2")
    wait_for(
        "three ready nodes of 0.2", STEP_SECONDS, lambda: cluster.state() and runs_everywhere(cluster, "flaredb:0.2")
    )
    report.holds("the nodes of 0.2 have the rows", cluster.query(DIGEST) == rows)
    upgrade()
    cluster.wait_for("Settled")

    namesake = Cluster(kubelet, journal, RELEASE)
    namesake.create()
    namesake.wait_for("Refused", "has the labels of this cluster's nodes")

    version = lambda: cluster.resource()["status"]["clusterVersion"]
    old_version = version()
    journal.begin("the upgrade is finalized")
    upgrade("--set=image.finalizedTag=2")
    wait_for("a higher cluster version", STEP_SECONDS, lambda: cluster.state() and version() > old_version)
    report.holds("it has them after that too", cluster.query(DIGEST) == rows, f"version {old_version} to {version()}")

    without_values = ("upgrade", RELEASE, CHART, "--set=image.repository=flaredb,image.tag=2")
    report.holds("an upgrade that forgets the values is refused", is_refused("would delete", helm, *without_values))
