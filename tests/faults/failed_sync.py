"""The device below a node's ext4 refuses the writes of one commit. The node is restarted, and the disk remounted.

    ./dev faults failed-sync

The device is a file, which is immutable during that commit. Needs root, and a temporary folder with that attribute.
"""

import argparse
import contextlib
import os
import pathlib
import subprocess
import tempfile

import psycopg

from tests.harness.checks import Checks
from tests.harness.servers import FlareDB

DISK_BYTES = 4 << 30
# A commit of the journal during the fault would make the file system read-only.
OPTIONS = "loop,commit=600"
EXIT_OF_DISK_ERROR = 74
ROWS = 100
# The failed write must cover whole folios of the page cache: the next write brings its last one to the disk after all.
FAILED_ROW_BYTES = 400_000


def run(*command):
    return subprocess.run(list(map(str, command)), check=True, capture_output=True, text=True).stdout


@contextlib.contextmanager
def mounted(place, *source):
    place.mkdir()
    run("mount", *source, place)
    try:
        yield
    finally:
        run("umount", "--lazy", place)


def make_disk(image):
    image.touch()
    os.truncate(image, DISK_BYTES)
    run("mkfs.ext4", "-qF", "-E", "lazy_itable_init=0", image)


@contextlib.contextmanager
def refusing_writes(image):
    run("chattr", "+i", image)
    try:
        yield
    finally:
        run("chattr", "-i", image)


def connect(node):
    return psycopg.connect(host="127.0.0.1", port=node.sql_port(), user="postgres", autocommit=True)


def insert(session, row, size=100):
    session.execute("INSERT INTO t VALUES (%s, %s)", (row, os.urandom(size // 2).hex()))


def restart(node):
    node.restart(0)
    node.wait_for_all_nodes()


def main():
    argparse.ArgumentParser(
        prog="./dev faults failed-sync", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    ).parse_args()
    if os.getuid() != 0:
        raise SystemExit("this test mounts file systems, so it needs root")

    checks = Checks()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-failed-sync-")))
        image = folder / "image"
        disk = folder / "disk"
        make_disk(image)
        stack.enter_context(mounted(disk, "-o", OPTIONS, image))
        node = stack.enter_context(FlareDB(disk / "cluster", pinned=False, count=1))

        with connect(node) as session:
            session.execute("CREATE TABLE t (id int PRIMARY KEY, body text)")
            insert(session, 0)
            os.sync()
            with refusing_writes(image):
                with contextlib.suppress(psycopg.Error):
                    insert(session, -1, FAILED_ROW_BYTES)
                code = node.processes[0].wait(timeout=60)
        checks.holds("the node stops at the failed sync", code == EXIT_OF_DISK_ERROR, f"exit code {code}")

        restart(node)
        with connect(node) as session:
            for row in range(1, ROWS):
                insert(session, row)
        node.processes[0].terminate()
        node.processes[0].wait()

        # As after a reboot, all is now read from the device.
        run("umount", disk)
        run("mount", "-o", OPTIONS, image, disk)
        restart(node)
        with connect(node) as session:
            [count] = session.execute("SELECT count(*) FROM t WHERE id >= 0 AND length(body) > 0").fetchone()
        checks.holds("no acknowledged row is lost", count == ROWS, f"{count} of {ROWS}")
    checks.end()


if __name__ == "__main__":
    main()
