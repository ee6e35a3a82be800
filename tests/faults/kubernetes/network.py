"""The pods' network: a bridge, a network namespace for each pod, and a hosts file in place of DNS."""

import ipaddress
import itertools
import os
import subprocess

# The ranges of pods and of Services. They exist only inside the test's own network namespace.
RANGES = {4: ("10.88.0.0/16", "10.96.0.0/16"), 6: ("fd88::/64", "fd96::/112")}
HOSTS_BYTES = 16384


def ip(*words):
    subprocess.run(["ip", *map(str, words)], check=True)


def with_port(address, port):
    return f"[{address}]:{port}" if ":" in str(address) else f"{address}:{port}"


class Network:
    def __init__(self, folder, ip_version):
        self.pods, self.services = map(ipaddress.ip_network, RANGES[ip_version])
        self.gateway = self.pods[1]
        self.numbers = itertools.count(2)
        self.hosts = folder / "hosts"
        self.hosts.touch()
        self.publish([], [])

        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
        subprocess.run(["mount", "--bind", self.hosts, "/etc/hosts"], check=True)
        ip("link", "set", "lo", "up")
        # Without an address of its own, a bridge takes that of a pod, and loses it with that pod.
        ip("link", "add", "pods", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        ip("address", "add", *self.on_link(self.gateway), "dev", "pods")
        ip("route", "add", self.services, "dev", "pods")

    def on_link(self, address):
        return [f"{address}/{self.pods.prefixlen}", *(["nodad"] if address.version == 6 else [])]

    def attach(self):
        """Returns a new namespace and its address, which no pod has had before."""
        number = next(self.numbers)
        name, address = f"pod{number}", self.pods[number]
        ip("netns", "add", name)
        ip("link", "add", name, "master", "pods", "up", "type", "veth", "peer", "name", "eth0", "netns", name)
        ip("-n", name, "link", "set", "lo", "up")
        ip("-n", name, "link", "set", "eth0", "up")
        ip("-n", name, "address", "add", *self.on_link(address), "dev", "eth0")
        return name, str(address)

    def detach(self, name):
        ip("link", "delete", name)
        ip("netns", "delete", name)

    def publish(self, services, slices):
        """Writes the names that Kubernetes' DNS would answer."""
        lines = ["127.0.0.1 localhost"]
        for service in services:
            name, namespace = service["metadata"]["name"], service["metadata"]["namespace"]
            host = f"{name}.{namespace}.svc.cluster.local"
            if service["spec"]["clusterIP"] != "None":
                lines.append(f"{service['spec']['clusterIP']} {host}")
                continue

            owner = service["metadata"]["uid"]
            own = [it for it in slices if owner in (ref["uid"] for ref in it["metadata"].get("ownerReferences", []))]
            for endpoint in (endpoint for it in own for endpoint in it["endpoints"] or []):
                if endpoint["conditions"].get("ready") and "hostname" in endpoint:
                    lines.append(f"{endpoint['addresses'][0]} {endpoint['hostname']}.{host}")

        # The pods have this very file mounted, so it is overwritten in place, and never gets shorter.
        text = "".join(f"{line}\n" for line in lines).ljust(HOSTS_BYTES, "#").encode()
        if text != self.hosts.read_bytes():
            with self.hosts.open("r+b") as file:
                os.pwrite(file.fileno(), text, 0)
