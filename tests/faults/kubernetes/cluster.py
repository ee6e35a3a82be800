"""A FlareCluster as its user meets it: by Helm, kubectl, SQL and `flaredb ctl`."""

import base64
import json
import os
import pathlib

import psycopg

from tests.faults.kubernetes.control_plane import NAMESPACE, Mirror, apply, helm, kubectl, run
from tests.harness.checks import wait_for

REPOSITORY = pathlib.Path(__file__).resolve().parents[3]
CHART = REPOSITORY / "packaging/helm/flaredb"
OPERATOR_IMAGE = "--set=operator.image=flaredb:1"
SQL_PORT = 5433
STEP_SECONDS = 900
# What each cluster of this test has in its resource.
SMALL = {"resources": {"requests": {"cpu": "1"}, "limits": {"memory": "2Gi"}}, "storage": {"size": "4Gi"}}
ROWS = """
CREATE TABLE orders (id int PRIMARY KEY, note text UNIQUE);
INSERT INTO orders SELECT n, md5(n::text) FROM generate_series(1, 5000) n"""
DIGEST = "SELECT count(*), md5(string_agg(id || note, '' ORDER BY id)) FROM orders"


def set_flags(values):
    """Returns Helm's flags for these values."""
    return [f"--set-json={name}={json.dumps(value)}" for name, value in values.items()]


def install_operator():
    helm("install", "operator", CHART, "--set=image.repository=flaredb", OPERATOR_IMAGE)


class Cluster:
    def __init__(self, kubelet, journal, name):
        self.kubelet = kubelet
        self.journal = journal
        self.name = name
        self.host = f"{name}.{NAMESPACE}.svc.cluster.local"
        self.certs = kubelet.folder.parent / f"{name}-certs"
        self.password = None
        self.mirror = None
        # The status' message that was printed last.
        self.message = None

    def create(self, **fields):
        spec = {"image": "flaredb:1"} | SMALL | fields
        apply(
            {"apiVersion": "flaredb.io/v1alpha1", "kind": "FlareCluster", "metadata": {"name": self.name}, "spec": spec}
        )

    def change(self, **fields):
        kubectl("patch", "flarecluster", self.name, "--type=merge", "--patch", json.dumps({"spec": fields}))

    def resource(self):
        path = f"/apis/flaredb.io/v1alpha1/namespaces/{NAMESPACE}/flareclusters"
        self.mirror = self.mirror or Mirror(self.kubelet.plane, path)
        return self.mirror.get(self.name) or {"metadata": {}}

    def state(self):
        """Returns the reason and the message of the condition `Settled`, once the operator has seen the last change."""
        resource = self.resource()
        for condition in resource.get("status", {}).get("conditions", []):
            if (condition["type"], condition["observedGeneration"]) == ("Settled", resource["metadata"]["generation"]):
                if condition["message"] != self.message:
                    self.message = condition["message"]
                    self.journal.say(f"  {self.name}: {self.message[:200]}")
                return condition["reason"], condition["message"]
        return None, ""

    def wait_for(self, reason, text="", also=lambda: True):
        """Waits for a status with this reason and this text, at a time when `also` holds."""

        def holds():
            is_done, (found, message) = also(), self.state()
            return is_done and found == reason and text in message

        generation = int(kubectl("get", "flarecluster", self.name, "-o=jsonpath={.metadata.generation}"))
        wait_for("the change", STEP_SECONDS, lambda: self.resource()["metadata"].get("generation") == generation)
        wait_for(f"{self.name} is {reason} {text}", STEP_SECONDS, holds, every=0.25)

    def secret(self, name, key):
        return base64.b64decode(self.kubelet.secrets.get(name)["data"][key])

    def fetch_credentials(self, password=None):
        """Copies the certificates and the password that the operator has made."""
        self.password = password or self.secret(f"{self.name}-superuser", "password").decode()
        self.certs.mkdir(0o700, exist_ok=True)
        for key, file in {"ca.crt": "ca.crt", "tls.crt": "node.crt", "tls.key": "node.key"}.items():
            (self.certs / file).touch(0o600)
            (self.certs / file).write_bytes(self.secret(f"{self.name}-node-tls", key))

    def connect(self):
        tls = {"sslmode": "verify-full", "sslrootcert": self.certs / "ca.crt"}
        return psycopg.connect(
            host=self.host,
            port=SQL_PORT,
            user="postgres",
            password=self.password,
            autocommit=True,
            connect_timeout=30,
            **tls,
        )

    def query(self, text):
        """Runs statements through the Service, once that leads somewhere. Returns the first row of their answer."""

        def connect():
            try:
                return self.connect()
            except psycopg.OperationalError as error:
                self.journal.say(f"  {' '.join(str(error).split())}")

        with wait_for(f"a session at {self.host}", 60, connect, every=2)[0] as session:
            answer = session.execute(text)
            return answer.fetchone() if answer.description else None

    def pod_host(self, pod):
        return f"{pod}.{self.name}-nodes.{NAMESPACE}.svc.cluster.local"

    def serving(self):
        """Returns the names of the nodes' pods that run, and have not been told to stop."""
        return sorted(name for name in self.kubelet.serving() if name.removeprefix(f"{self.name}-").isdigit())

    def pod_ids(self):
        return {pod.uid for name, pod in self.kubelet.serving().items() if name in self.serving()}

    def ctl(self, *verb):
        flags = [f"--endpoint={self.pod_host(self.serving()[0])}:26257", f"--certs-dir={self.certs}", "--output=json"]
        return json.loads(run(os.environ["FLAREDB_BIN"], "ctl", *flags, *verb))

    def stores(self):
        return [store for store in self.ctl("store", "list") if store["state"] != "removed"]
