"""A cluster whose nodes each have their own disk, which can be filled, slowed down or stalled."""

import os
import subprocess
import threading
import time

import psycopg

from tests.faults.network import ProxiedCluster
from tests.harness import shims

DISK_BYTES = 16 << 30
# Free space on a "full" disk: below a store's reserve (512 MiB), but above the part of the reserve kept for final
# writes.
LEFT_BYTES = 300 << 20
# The pause before a session reconnects.
AGAIN_SECONDS = 0.01


class FaultyDiskCluster(ProxiedCluster):
    """A cluster with disk faults. Filling a disk needs a mount and therefore root; otherwise `may_fill` is false."""

    def __enter__(self):
        self.may_fill, self.mounted = os.getuid() == 0, []
        return super().__enter__()

    def __exit__(self, *stack):
        super().__exit__(*stack)
        for place in self.mounted:
            # A lazy unmount does not fail while a process still uses the disk.
            subprocess.run(["umount", "--lazy", place], check=True)

    def start(self, n):
        place = self.folder / f"node{n + 1}"
        if self.may_fill and place not in self.mounted:
            self.mount(place)
        return super().start(n)

    def mount(self, place):
        place.mkdir()
        image = place.with_suffix(".disk")
        with open(image, "wb") as file:
            file.truncate(DISK_BYTES)
        for command in (["mkfs.ext4", "-q", "-F", "-m", "0", image], ["mount", "-o", "loop", image, place]):
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        self.mounted.append(place)

    def environment(self, n):
        return shims.environment(self.folder, f"node{n + 1}")

    def suffer(self, n, fault, seconds):
        """Applies `fault` to the syncs or reads of node `n` for `seconds`. tests/shim/disk.c defines the faults."""
        self.set_disk_fault(n, fault)
        time.sleep(seconds)
        self.set_disk_fault(n, "")

    def set_disk_fault(self, n, fault):
        shims.set_disk_fault(self.folder, f"node{n + 1}", fault)

    def shift_clock(self, n, seconds):
        """Puts the wall clock of node `n` ahead of the true time, or behind it if `seconds` is negative."""
        shims.shift_clock(self.folder, f"node{n + 1}", seconds)

    def fill(self, n, seconds):
        """Fills the disk of node `n` with an unrelated file for `seconds`."""
        place = self.folder / f"node{n + 1}"
        disk, other = os.statvfs(place), place / "somebody-elses"
        with open(other, "wb") as file:
            os.posix_fallocate(file.fileno(), 0, disk.f_bavail * disk.f_frsize - LEFT_BYTES)
        time.sleep(seconds)
        other.unlink()


class WriteProbe:
    """Writes continuously through one node during a `with` block.

    `longest` is then the longest gap between writes, in seconds.
    """

    def __init__(self, cluster, node, pause=0):
        self.pause = pause
        self.at = {
            "host": "127.0.0.1",
            "port": cluster.sql[node],
            "user": "postgres",
            "dbname": "postgres",
            "autocommit": True,
        }
        self.thread, self.ends = threading.Thread(target=self.beat), False
        self.longest = 0.0

    @staticmethod
    def prepare(session):
        session.execute("CREATE TABLE pulse (id int PRIMARY KEY, n int)")
        session.execute("INSERT INTO pulse VALUES (1, 0)")

    def __enter__(self):
        self.last = time.monotonic()
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.ends = True
        self.thread.join()
        self.note()

    def note(self):
        now = time.monotonic()
        self.longest, self.last = max(self.longest, now - self.last), now

    def beat(self):
        while not self.ends:
            try:
                with psycopg.connect(**self.at) as session:
                    while not self.ends:
                        session.execute("UPDATE pulse SET n = n + 1 WHERE id = 1")
                        self.note()
                        time.sleep(self.pause)
            except psycopg.Error:
                time.sleep(max(self.pause, AGAIN_SECONDS))
