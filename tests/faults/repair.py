"""Flips one bit in a table file of a large store, and counts the bytes that its repair copies from other nodes.

    ./dev faults repair [--mib 2048] [--regions 128] [--baseline BINARY] [--seed 1] [--encrypt]

The bytes are those of the Raft snapshots that the two other nodes send. They are compared with what `--baseline`
copies for the same damage, or else with the size of the store's table files, which a replacement of the store copies.
"""

import argparse
import contextlib
import pathlib
import random
import re
import tempfile
import urllib.request

import psycopg

from tests.harness.arguments import positive
from tests.harness.checks import Checks, wait_for
from tests.harness.encryption import EncryptedFlareDB
from tests.harness.servers import FlareDB

ROW_BYTES = 1024
ROWS_A_STATEMENT = 8192
LIMIT_SECONDS = 1800
MAX_SHARE = 0.2
VICTIM = 2


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults repair", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--mib", type=positive, default=2048, help="the size of each store")
    parser.add_argument("--regions", type=positive, default=128, help="the least number of regions")
    parser.add_argument("--baseline", help="another binary, which gets the same damage")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--encrypt", action="store_true", help="encrypts the data directories")
    return parser.parse_args()


def connect(cluster, n):
    return psycopg.connect(host="127.0.0.1", port=cluster.sql[n], user="postgres", autocommit=True)


def metric(cluster, n, name, label=""):
    """A node's metric with that label, or None while the node does not have it."""
    with (
        contextlib.suppress(OSError),
        urllib.request.urlopen(f"http://127.0.0.1:{cluster.http[n]}/metrics", timeout=10) as page,
    ):
        line = re.search(rf"^flaredb_{name}(?=[{{ ])\S*{label}\S* (\S+)$", page.read().decode(), re.MULTILINE)
        return float(line[1]) if line else None


def sent_bytes(cluster):
    return sum(metric(cluster, n, "store_snapshot_bytes_total", '"sent"') for n in range(3) if n != VICTIM)


def has_equal_replicas(cluster):
    regions, _ = cluster.ask(0, "region", "verify", "--all")
    return regions and all(len(region["stores"]) == 3 for region in regions)


def fill(session, ids, rng):
    """Adds rows of random bytes, so that the table files are as large as the table."""
    with session.cursor().copy("COPY t FROM STDIN (FORMAT binary)") as copy:
        copy.set_types(["int8", "bytea"])
        for row_id in ids:
            copy.write_row([row_id, rng.randbytes(ROW_BYTES)])


def flip_bit(state, rng):
    """Flips a random bit of the table files' records. Returns the size of all these files."""
    sizes = {path: path.stat().st_size for path in sorted(state.glob("*.sst"))}
    (path,) = rng.choices(list(sizes), weights=list(sizes.values()))
    # Damage in the footer of a file may keep the store from starting, which `./dev faults damage` tries.
    offset = rng.randrange(sizes[path] * 95 // 100)
    contents = bytearray(path.read_bytes())
    contents[offset] ^= 1 << rng.randrange(8)
    path.write_bytes(contents)
    return sum(sizes.values())


def measure(folder, binary, options, checks):
    """Returns the bytes that were copied for the damage, and the size of the damaged store."""
    rng = random.Random(options.seed)
    rows = (options.mib << 20) // ROW_BYTES
    split_kib = max(1024, (options.mib << 10) // options.regions)
    flags = ["--split-size", f"{split_kib}KiB", "--scrub-rate", "256MiB", "--verify-every", "0"]
    cluster_class = EncryptedFlareDB if options.encrypt else FlareDB
    with cluster_class(folder, flags, pinned=False, binary=binary) as cluster:
        with connect(cluster, 0) as session:
            session.execute("CREATE TABLE t (id bigint PRIMARY KEY, pad bytea)")
            for first in range(1, rows + 1, ROWS_A_STATEMENT):
                fill(session, range(first, min(rows + 1, first + ROWS_A_STATEMENT)), rng)
        is_split = lambda: len(cluster.ctl("region", "list")) >= min(options.regions, options.mib)
        wait_for("the table is split", LIMIT_SECONDS, is_split, every=1)
        wait_for("three equal replicas", LIMIT_SECONDS, lambda: has_equal_replicas(cluster), every=1)

        cluster.hurry(VICTIM)
        cluster.processes[VICTIM].wait()
        store_bytes = flip_bit(folder / f"node{VICTIM + 1}" / "state", rng)
        bytes_before = sent_bytes(cluster)
        cluster.restart(VICTIM)

        log = folder / f"node{VICTIM + 1}.log"
        wait_for("the damage is found", LIMIT_SECONDS, lambda: "IS DAMAGED" in log.read_text(), every=0.5)
        is_healed = lambda: metric(cluster, VICTIM, "store_damaged") == 0 and has_equal_replicas(cluster)
        _, seconds = wait_for("the store is healed", LIMIT_SECONDS, is_healed, every=1)
        copied_bytes = sent_bytes(cluster) - bytes_before

        regions = len(cluster.ctl("region", "list"))
        checks.say(
            f"{folder.name}: {copied_bytes / 2**20:.1f} MiB copied in {seconds:.0f} s,"
            f" for a store of {store_bytes >> 20} MiB in {regions} regions"
        )
        with connect(cluster, VICTIM) as session:
            answer = session.execute("SELECT count(*), sum(length(pad)) FROM t").fetchone()
        checks.holds(f"{folder.name}: all rows are there", answer == (rows, rows * ROW_BYTES), answer)
    return copied_bytes, store_bytes


def main():
    options = arguments()
    checks = Checks()
    with tempfile.TemporaryDirectory(prefix="flaredb-repair-") as folder:
        copied_bytes, reference_bytes = measure(pathlib.Path(folder, "repair"), None, options, checks)
    if options.baseline:
        with tempfile.TemporaryDirectory(prefix="flaredb-repair-") as folder:
            reference_bytes, _ = measure(pathlib.Path(folder, "baseline"), options.baseline, options, checks)

    unit = "of the baseline's" if options.baseline else "of the store"
    checks.at_most("the bytes copied", copied_bytes / reference_bytes, MAX_SHARE, unit)
    checks.end()


if __name__ == "__main__":
    main()
