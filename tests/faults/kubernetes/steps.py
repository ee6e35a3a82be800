"""The routine work. Each step asks for a change, and returns a function that tells whether that has really happened."""

import collections
import contextlib
import os
import socket
import ssl

from tests.faults.kubernetes.control_plane import kubectl

GIB = 1 << 30
NEW_NAME = "db.example.com"


def claims(cluster):
    return {claim["metadata"]["name"]: claim["metadata"]["uid"] for claim in cluster.kubelet.volumes.claims.all()}


def has_nodes(cluster, count):
    return len(cluster.serving()) == len(claims(cluster)) == count


def grow(cluster):
    kubectl("scale", "flarecluster", cluster.name, "--replicas=6")
    return lambda: has_nodes(cluster, 6)


def upgrade(cluster):
    cluster.change(image="flaredb:2", finalizedImage="flaredb:2")
    images = lambda: {
        pod.main["image"] for name, pod in cluster.kubelet.serving().items() if name.startswith(cluster.name)
    }
    return lambda: images() == {"flaredb:2"} and cluster.resource()["status"]["finalizedImage"] == "flaredb:2"


def enlarge(cluster):
    cluster.change(storage={"size": "6Gi"})
    sizes = lambda: (os.statvfs(cluster.kubelet.volumes.path_of(claim)) for claim in claims(cluster))
    return lambda: all(size.f_blocks * size.f_frsize == 6 * GIB for size in sizes())


def renew(cluster):
    def shows_new_name(pod):
        tls = ssl.create_default_context(cafile=cluster.certs / "ca.crt")
        with contextlib.suppress(OSError), socket.create_connection((pod.address, 5433), 5) as connection:
            # PostgreSQL's request for TLS.
            connection.sendall(bytes.fromhex("0000000804d2162f"))
            connection.recv(1)
            with tls.wrap_socket(connection, server_hostname=NEW_NAME):
                return True

    cluster.change(tls={"validity": "30d", "dnsNames": [NEW_NAME]})
    own = lambda: [pod for name, pod in cluster.kubelet.serving().items() if name.startswith(cluster.name)]
    return lambda: all(map(shows_new_name, own()))


def replace(cluster):
    old = claims(cluster)
    names = [f"data-{cluster.name}-{ordinal}" for ordinal in (0, 1)]
    kubectl("annotate", "pvc", *names, "flaredb.io/replace=true")
    is_new = lambda name: claims(cluster).get(name, old[name]) != old[name]
    return lambda: all(map(is_new, names)) and has_nodes(cluster, len(old))


def shrink(cluster):
    cluster.change(replicas=3)
    return lambda: has_nodes(cluster, 3)


STEPS = {"grow": grow, "upgrade": upgrade, "enlarge": enlarge, "renew": renew, "replace": replace, "shrink": shrink}


def stores_by_zone(cluster):
    labels = (dict(label.split("=") for label in store["labels"]) for store in cluster.stores())
    return collections.Counter(it.get("zone") for it in labels)
