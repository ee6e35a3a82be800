"""Measures the throughput of running workloads from their history files."""

import collections
import json
import time

# The seconds in which a cluster must recover from the start of a fault.
RECOVERY_SECONDS = 10


class Throughput:
    """Counts the transactions that commit in the histories at `paths`, each run with `sessions` sessions on `nodes`
    nodes.
    """

    def __init__(self, paths, sessions, nodes):
        self.offsets, self.sessions, self.nodes = dict.fromkeys(paths, 0), sessions, nodes
        self.since = time.monotonic()

    def rates(self):
        """Returns the commits a second through each node since the last call."""
        commits = collections.Counter()
        for path, offset in self.offsets.items():
            with open(path, "rb") as file:
                file.seek(offset)
                text = file.read()
            text = text[: text.rfind(b"\n") + 1]
            self.offsets[path] += len(text)
            for transaction in map(json.loads, text.splitlines()):
                if transaction.get("outcome") == "ok":
                    # A client whose connection breaks takes the next node, and a number that is `sessions` higher.
                    moves, seat = divmod(transaction["session"], self.sessions)
                    commits[(seat + moves) % self.nodes] += 1
        began, self.since = self.since, time.monotonic()
        return [commits[node] / (self.since - began) for node in range(self.nodes)]

    def measure(self, seconds):
        """Returns the commits a second through each node in the next `seconds`."""
        self.rates()
        time.sleep(seconds)
        return self.rates()
