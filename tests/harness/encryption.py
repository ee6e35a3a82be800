"""A cluster whose data directories are encrypted, and the rotation of its keys."""

import contextlib
import os
import pathlib
import secrets
from collections.abc import Iterator
from typing import Self

from tests.harness.checks import in_background
from tests.harness.servers import FlareDB

ROTATION_PAUSE_SECONDS = 1
# How long one round waits for the old data keys. The next round goes on with them.
RETIREMENT_TIMEOUT = "10s"


class EncryptedFlareDB(FlareDB):
    """Each node has a master key of its own, in a file beside its data directory."""

    def __enter__(self) -> Self:
        self.master_rotations = 0
        self.retirements = 0
        return super().__enter__()

    def key_file(self, n: int) -> pathlib.Path:
        return self.folder / f"node{n + 1}.key"

    def node_flags(self, n: int) -> list[str]:
        if not self.key_file(n).exists():
            self.write_keys(n, [secrets.token_hex(32)])
        return ["--encryption-key-file", str(self.key_file(n))]

    def write_keys(self, n: int, keys: list[str]) -> None:
        """Replaces a node's key file atomically, because the node may be starting."""
        new_file = self.key_file(n).with_suffix(".new")
        new_file.write_text("".join(f"{key}\n" for key in keys))
        os.replace(new_file, self.key_file(n))

    def rotate_keys(self, n: int) -> None:
        """Gives a node a new master key and a new data key, and retires its old ones. The node may be down or die."""
        stores, _ = self.ask(n, "store", "list")
        own_stores = [store["id"] for store in stores or [] if store["sql"] == f"127.0.0.1:{self.sql[n]}"]
        if not own_stores:
            return

        def succeeds(*verb: str) -> bool:
            return self.ask(n, "encryption", "--store", max(own_stores), *verb)[0] is not None

        keys = [secrets.token_hex(32), *self.key_file(n).read_text().split()]
        self.write_keys(n, keys)
        if succeeds("rotate-master-key"):
            self.write_keys(n, keys[:1])
            self.master_rotations += 1

        if succeeds("rotate-data-key") and succeeds("retire-data-keys", "--timeout", RETIREMENT_TIMEOUT):
            self.retirements += 1


@contextlib.contextmanager
def rotating_keys(cluster: FlareDB) -> Iterator[None]:
    """Rotates the keys of an encrypted cluster again and again during a `with` block. Fails if that never succeeds."""
    if not isinstance(cluster, EncryptedFlareDB):
        yield
        return

    def rotate_all() -> None:
        for n in range(len(cluster.processes)):
            cluster.rotate_keys(n)

    with in_background(rotate_all, ROTATION_PAUSE_SECONDS):
        yield

    print(f"  {cluster.master_rotations} master keys rotated, {cluster.retirements} data keys retired", flush=True)
    if not cluster.master_rotations or not cluster.retirements:
        raise SystemExit("the keys were not rotated")
