"""Compares the regions' replicas with the processes and the volumes that really exist, again and again."""

import collections
import contextlib
import threading

from tests.faults.kubernetes.control_plane import Refusal

SAMPLE_SECONDS = 2


def voter_sets(region):
    """Returns the stores of the old and of the new voters. They differ during a change."""
    roles = {int(peer.split("@s")[1].split()[0]): peer.partition(" ")[2] for peer in region["peers"]}
    return [{store for store, role in roles.items() if role in ("", own)} for own in ("outgoing", "incoming")]


class Quorums(threading.Thread):
    """A node counts as gone once its pod is deleted, although it then still waits while a quorum needs it."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.cluster = cluster
        self.stop = threading.Event()
        # The pod and the volume of each store, from when it was first seen.
        self.homes = {}
        self.samples = 0
        self.faults = collections.Counter()

    def fail(self, fault):
        self.faults[f"at '{self.cluster.journal.step}': {fault}"] += 1

    def volume_of(self, pod):
        return self.cluster.kubelet.volumes.path_of(f"data-{pod}")

    def without_volume(self):
        return {store for store, (pod, volume) in self.homes.items() if self.volume_of(pod) != volume}

    def absent(self):
        serving = self.cluster.serving()
        return self.without_volume() | {store for store, (pod, _) in self.homes.items() if pod not in serving}

    def sample(self):
        absent, without_volume = self.absent(), self.without_volume()
        for store in self.cluster.stores():
            pod = store["address"].split(".")[0]
            self.homes.setdefault(store["id"], (pod, self.volume_of(pod)))
            if store["id"] in without_volume:
                self.fail(f"the volume of store {store['id']} is deleted, but the store is not removed")

        regions = self.cluster.ctl("region", "list")
        absent &= self.absent()
        if any(2 * len(voters - absent) <= len(voters) for region in regions for voters in voter_sets(region)):
            self.fail(f"a region has no quorum without the stores {sorted(absent)}")
        self.samples += 1

    def run(self):
        while not self.stop.wait(SAMPLE_SECONDS):
            with contextlib.suppress(Refusal):
                self.sample()
