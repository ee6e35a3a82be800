"""A stand-in for the kubelets of several machines. It runs each pod that is scheduled as real processes."""

import threading
import time

from tests.faults.kubernetes.control_plane import NAMESPACE, Mirror, apply
from tests.faults.kubernetes.pods import PODS, TICK_SECONDS, Pod
from tests.faults.kubernetes.volumes import ZONE_LABEL, Volumes

# Each zone has one machine more than six nodes need.
ZONES = {f"machine-{zone}{n}": f"zone-{zone}" for zone in "abc" for n in (1, 2, 3)}


def machine(name, zone, address):
    room = {"cpu": "64", "memory": "256Gi", "pods": "100"}
    return {
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, ZONE_LABEL: zone}},
        "status": {
            "capacity": room,
            "allocatable": room,
            "addresses": [{"type": "InternalIP", "address": str(address)}],
            "conditions": [{"type": "Ready", "status": "True"}],
        },
    }


class Kubelet(threading.Thread):
    def __init__(self, folder, plane, images):
        super().__init__(daemon=True)
        self.folder = folder / "pods"
        self.folder.mkdir()
        self.plane = plane
        self.network = plane.network
        self.images = images
        # The names of the pods that are killed, and not started again.
        self.held = set()
        # Each pod that was ever scheduled, by its uid.
        self.started = {}

        restricted = {"pod-security.kubernetes.io/enforce": "restricted"}
        apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE, "labels": restricted}})
        for name, zone in ZONES.items():
            plane.call("POST", "/api/v1/nodes", machine(name, zone, self.network.gateway))
        plane.start_proxy(next(iter(ZONES)))

        self.volumes = Volumes(folder / "volumes", plane, ZONES)
        self.pods = Mirror(plane, PODS)
        self.secrets = Mirror(plane, f"/api/v1/namespaces/{NAMESPACE}/secrets")
        self.services = Mirror(plane, f"/api/v1/namespaces/{NAMESPACE}/services")
        self.slices = Mirror(plane, f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices")
        self.start()

    def run(self):
        while True:
            self.volumes.attend()
            self.network.publish(self.services.all(), self.slices.all())
            for pod in self.pods.all():
                if pod["spec"].get("nodeName") and pod["metadata"]["uid"] not in self.started:
                    self.started[pod["metadata"]["uid"]] = Pod(self, pod)
                    self.started[pod["metadata"]["uid"]].start()
            time.sleep(TICK_SECONDS)

    def serving(self):
        """Returns the pods whose programs run and have not been told to stop, by name."""
        return {pod.name: pod for pod in list(self.started.values()) if pod.serves()}

    def panics(self):
        logs = sorted(self.folder.glob("*.log"))
        lines = [f"{log.name}: {line}" for log in logs for line in log.read_text(errors="replace").splitlines()]
        return [line for line in lines if "panicked" in line]
