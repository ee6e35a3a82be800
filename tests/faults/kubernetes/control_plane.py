"""Kubernetes' own programs, and three ways to talk to them: the API, kubectl and Helm."""

import contextlib
import json
import os
import secrets
import ssl
import subprocess
import threading
import urllib.error
import urllib.request

from tests.faults.kubernetes.network import with_port
from tests.harness.checks import wait_for

NAMESPACE = "shop"
API_PORT = 6443
START_SECONDS = 180
A_DAY = 86_400


class Refusal(SystemExit):
    """kubectl or Helm has failed."""


def run(*command, text=None):
    done = subprocess.run([*map(str, command)], input=text, capture_output=True, text=True)
    if done.returncode != 0:
        raise Refusal(f"{' '.join(map(str, command))[:200]}: {done.stderr.strip()[-1000:]}")
    return done.stdout


def kubectl(*arguments, text=None):
    return run("kubectl", *arguments, text=text)


def helm(*arguments):
    return run("helm", *arguments)


def apply(*objects):
    kubectl(
        "apply", "--server-side", "-f", "-", text=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    )


class ControlPlane:
    """Its programs end with the test's namespace of processes."""

    def __init__(self, folder, network):
        self.folder = folder
        self.network = network
        self.url = f"https://{with_port(network.gateway, API_PORT)}"
        self.token = secrets.token_hex()
        self.certificate = folder / "apiserver.crt"
        self.key = folder / "accounts.key"
        self.config = folder / "kubeconfig"

        folder.mkdir()
        self.start_api_server()
        self.start_controllers()

    def start(self, program, *flags):
        with (self.folder / f"{program}.log").open("w") as log:
            subprocess.Popen([program, *flags], stdout=log, stderr=log, cwd=self.folder)

    def start_api_server(self):
        run("openssl", "genrsa", "-out", self.key, 2048)
        (self.folder / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        self.start("etcd", "--unsafe-no-fsync")
        self.start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--bind-address={self.network.gateway}",
            f"--advertise-address={self.network.gateway}",
            f"--service-cluster-ip-range={self.network.services}",
            f"--cert-dir={self.folder}",
            "--token-auth-file=tokens",
            "--authorization-mode=RBAC",
            f"--service-account-issuer={self.url}",
            f"--service-account-key-file={self.key}",
            f"--service-account-signing-key-file={self.key}",
            # OpenShift has this one. The other would wait for heartbeats of the machines.
            "--enable-admission-plugins=OwnerReferencesPermissionEnforcement",
            "--disable-admission-plugins=TaintNodesByCondition",
        )

        cluster = {"server": self.url, "certificate-authority": str(self.certificate)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
            "current-context": "test",
        }
        self.config.touch(0o600)
        self.config.write_text(json.dumps(config))
        os.environ.update(KUBECONFIG=str(self.config), KUBECACHEDIR=str(self.folder / "cache"))
        wait_for("the API server", START_SECONDS, self.is_ready, every=0.5)

    def is_ready(self):
        with contextlib.suppress(OSError):
            self.tls = ssl.create_default_context(cafile=self.certificate)
            return self.open("GET", "/readyz").read() == b"ok"

    def start_controllers(self):
        common = [f"--kubeconfig={self.config}", "--leader-elect=false", "--secure-port=0"]
        self.start("kube-scheduler", *common)
        self.start(
            "kube-controller-manager",
            *common,
            f"--root-ca-file={self.certificate}",
            f"--service-account-private-key-file={self.key}",
            f"--flex-volume-plugin-dir={self.folder / 'plugins'}",
            "--controllers=*,-node-lifecycle-controller,-persistentvolume-expander-controller",
        )

    def start_proxy(self, machine):
        """Starts kube-proxy, which leads the test's clients from a Service's address to its pods."""
        limits = ["max-per-core", "tcp-timeout-established", "tcp-timeout-close-wait"]
        flags = [f"--kubeconfig={self.config}", f"--hostname-override={machine}", "--proxy-mode=nftables"]
        self.start("kube-proxy", *flags, *(f"--conntrack-{limit}=0" for limit in limits), "--oom-score-adj=0")

    def open(self, method, path, body=None):
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        request = urllib.request.Request(self.url + path, body and json.dumps(body).encode(), headers, method=method)
        return urllib.request.urlopen(request, context=self.tls)

    def call(self, method, path, body=None):
        """Returns `None` if the object is gone, or another has its name."""
        try:
            with self.open(method, path, body) as answer:
                return json.load(answer)
        except urllib.error.HTTPError as error:
            text = error.read().decode()
            if error.code in (404, 409) or "metadata.uid" in text:
                return None
            raise RuntimeError(f"{method} {path}: {text}") from None


class Mirror(threading.Thread):
    """The current objects of one kind, by name."""

    def __init__(self, plane, path):
        super().__init__(daemon=True)
        self.events = plane.open("GET", f"{path}?watch=true&resourceVersion=0&timeoutSeconds={A_DAY}")
        self.objects = {}
        self.start()

    def run(self):
        for event in map(json.loads, self.events):
            name = event["object"]["metadata"]["name"]
            if event["type"] == "DELETED":
                del self.objects[name]
            else:
                self.objects[name] = event["object"]

    def get(self, name):
        return self.objects.get(name)

    def all(self):
        return list(self.objects.values())
