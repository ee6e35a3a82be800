"""A stand-in for a storage driver. Each volume is a file system in memory, with a real limit, and stays in its zone."""

import re

from tests.faults.kubernetes.control_plane import NAMESPACE, Mirror, apply, run

CLAIMS = f"/api/v1/namespaces/{NAMESPACE}/persistentvolumeclaims"
VOLUMES = "/api/v1/persistentvolumes"
ZONE_LABEL = "topology.kubernetes.io/zone"


def storage_class(name, can_grow):
    return {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {
            "name": name,
            "annotations": {"storageclass.kubernetes.io/is-default-class": str(can_grow).lower()},
        },
        "provisioner": "flaredb.io/test",
        "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": can_grow,
    }


def size_option(quantity):
    return "size=" + re.fullmatch(r"(\d+[MG])i", quantity)[1]


class Volumes:
    def __init__(self, folder, plane, zones):
        """`zones` has the zone of each machine."""
        self.folder = folder
        self.plane = plane
        self.zones = zones
        self.claims = Mirror(plane, CLAIMS)
        self.volumes = Mirror(plane, VOLUMES)
        apply(storage_class("standard", can_grow=True), storage_class("fixed", can_grow=False))

    def path_of(self, claim_name):
        """Returns the folder of a claim, if it is bound."""
        volume = (self.claims.get(claim_name) or {"spec": {}})["spec"].get("volumeName")
        return volume and self.folder / volume

    def attend(self):
        for claim in self.claims.all():
            name, size = f"pvc-{claim['metadata']['uid']}", claim["spec"]["resources"]["requests"]["storage"]
            machine = claim["metadata"].get("annotations", {}).get("volume.kubernetes.io/selected-node")
            if machine and not claim["spec"].get("volumeName") and not (self.folder / name).exists():
                self.create(name, size, claim, self.zones[machine])
            elif claim["status"].get("capacity", {}).get("storage", size) != size:
                self.enlarge(name, size, claim)

        for volume in self.volumes.all():
            path = self.folder / volume["metadata"]["name"]
            if volume["status"].get("phase") in ("Released", "Failed") and path.exists():
                run("umount", path)
                path.rmdir()
                self.plane.call("DELETE", f"{VOLUMES}/{path.name}")

    def create(self, name, size, claim, zone):
        (self.folder / name).mkdir(parents=True)
        run("mount", "-t", "tmpfs", "-o", size_option(size), "tmpfs", self.folder / name)
        spec = {
            "capacity": {"storage": size},
            "accessModes": claim["spec"]["accessModes"],
            "storageClassName": claim["spec"]["storageClassName"],
            "claimRef": {key: claim["metadata"][key] for key in ("name", "namespace", "uid")},
            "hostPath": {"path": str(self.folder / name)},
        }
        if "ReadWriteMany" not in spec["accessModes"]:
            in_zone = {"matchExpressions": [{"key": ZONE_LABEL, "operator": "In", "values": [zone]}]}
            spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [in_zone]}}
        self.plane.call("POST", VOLUMES, {"metadata": {"name": name}, "spec": spec})

    def enlarge(self, name, size, claim):
        run("mount", "--options-source=disable", "-o", f"remount,{size_option(size)}", "tmpfs", self.folder / name)
        capacity = {"capacity": {"storage": size}}
        self.plane.call("PATCH", f"{VOLUMES}/{name}", {"spec": capacity})
        self.plane.call("PATCH", f"{CLAIMS}/{claim['metadata']['name']}/status", {"status": capacity})
