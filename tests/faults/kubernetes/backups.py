"""The part `backup`: a scheduled backup of an encrypted cluster starts a second cluster. All runs on IPv6."""

import secrets

from tests.faults.kubernetes.cluster import DIGEST, ROWS, STEP_SECONDS, Cluster, install_operator
from tests.faults.kubernetes.control_plane import apply, kubectl
from tests.harness.checks import wait_for

PLACE = {"location": "/backups/first", "claimName": "backups", "keySecretName": "backup-key"}


def create_keys_and_claim():
    for name in ("first-key", "second-key", "backup-key"):
        kubectl("create", "secret", "generic", name, f"--from-literal=key={secrets.token_hex()}")
    spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"}, "spec": spec})


def files_with(kubelet, text):
    files = (file for file in kubelet.volumes.folder.rglob("*") if file.is_file() and file.stat().st_size < 1 << 27)
    return [file for file in files if text.encode() in file.read_bytes()]


def run(kubelet, journal, report, _):
    first, second = Cluster(kubelet, journal, "first"), Cluster(kubelet, journal, "second")
    journal.begin("an encrypted cluster with a schedule")
    install_operator()
    create_keys_and_claim()
    first.create(encryption={"secretName": "first-key"}, backup=PLACE | {"every": "1h"})
    first.wait_for("Settled")
    first.fetch_credentials()

    first.query(ROWS)
    rows, [note, written] = first.query(DIGEST), first.query("SELECT note, now() FROM orders WHERE id = 1")
    offered = f"SELECT max(restorable_to) > '{written}' FROM flaredb.backups"
    wait_for("a backup of the rows", STEP_SECONDS, lambda: first.query(offered)[0], every=2)

    journal.begin("the resource is deleted")
    kubectl("delete", "flarecluster", first.name)
    wait_for("the end of its pods", STEP_SECONDS, lambda: not kubelet.pods.get("first-0") and not first.serving())
    report.holds("its volumes stay", all(kubelet.volumes.path_of(f"data-first-{n}") for n in range(3)))
    report.none("files of volumes and backups that show a row", len(files_with(kubelet, note)))

    journal.begin("a second cluster from the backup, whose first resource names a wrong place")
    second.create(encryption={"secretName": "second-key"}, restoreFrom=PLACE | {"location": "/backups/typo"})
    second.wait_for("Waiting", "tries again")
    kubectl("delete", "flarecluster", second.name)
    second.create(encryption={"secretName": "second-key"}, restoreFrom=PLACE)
    second.wait_for("Settled")
    second.fetch_credentials(first.password)
    report.holds("the second cluster has the same rows", second.query(DIGEST) == rows, str(rows))

    journal.begin("the first resource is created again")
    first.create(encryption={"secretName": "first-key"}, restoreFrom=PLACE)
    first.wait_for("Refused", "has other data")
    kubectl("delete", "flarecluster", first.name)
    first.create(encryption={"secretName": "first-key"}, backup=PLACE | {"every": "1h"})
    first.wait_for("Settled")
    report.holds("the first cluster has its rows again", first.query(DIGEST) == rows)
