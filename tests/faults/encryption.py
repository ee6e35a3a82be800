"""Searches the files of three nodes for a random marker, with a key and without.

    ./dev faults encryption [--rows 20000]

The marker is in rows, keys, an index, a table's name and a split key. The cluster loads rows, spills a sort, moves a
region to a fourth node, and is killed. Without a key the search must find the marker in each kind of file, and with a
key in none. Then a wrong key must change no file, all keys are rotated under writes, and offline tools open a store.
"""

import argparse
import collections
import contextlib
import hashlib
import os
import pathlib
import secrets
import subprocess
import tempfile

import psycopg

from tests.faults.damage import kind_of
from tests.harness import pgbench
from tests.harness.arguments import positive
from tests.harness.checks import Checks, in_background, wait_for
from tests.harness.encryption import EncryptedFlareDB
from tests.harness.servers import FlareDB

PATIENCE_SECONDS = 120
# So little memory that a sort of some hundred MB spills.
FLAGS = ["--memory", "512MiB"]
# The kinds of file in which a plain cluster must show the marker.
PLAIN_KINDS = {"log/N.raftlog", "state/N.log", "state/N.sst", "state/MANIFEST-N"}
SPILL_SAMPLE_BYTES = 4 << 20


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults encryption", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=positive, default=20_000)
    return parser.parse_args()


class Trial:
    """One cluster, and the kinds of its files in which the marker was seen."""

    def __init__(self, cluster, rows):
        self.cluster = cluster
        self.rows = rows
        # Compression keeps the first occurrence of a random text whole, so it hides the marker from no search.
        self.marker = f"m{secrets.token_hex(12)}"
        self.findings = collections.Counter()
        self.spill_bytes = 0

    def directory(self, n):
        return self.cluster.folder / f"node{n + 1}"

    def search_files(self):
        for n in range(len(self.cluster.processes)):
            for folder, _, names in os.walk(self.directory(n)):
                for path in (pathlib.Path(folder, name) for name in names):
                    with contextlib.suppress(FileNotFoundError):
                        if self.marker.encode() in path.read_bytes():
                            self.findings[kind_of(str(path.relative_to(self.directory(n))))] += 1

    def search_spill_files(self):
        """Spill files have no name, so they are read through the first node's descriptors."""
        for descriptor in pathlib.Path(f"/proc/{self.cluster.processes[0].pid}/fd").iterdir():
            with contextlib.suppress(OSError):
                if descriptor.readlink().is_relative_to(self.directory(0) / "spill"):
                    with descriptor.open("rb") as file:
                        contents = file.read(SPILL_SAMPLE_BYTES)
                    self.spill_bytes += len(contents)
                    if self.marker.encode() in contents:
                        self.findings["spill"] += 1

    def load(self):
        with pgbench.connect(self.cluster) as session:
            session.execute("CREATE TABLE t (id text PRIMARY KEY, body text)")
            with session.cursor().copy("COPY t FROM STDIN") as copy:
                for number in range(self.rows):
                    copy.write_row((f"{self.marker}{number:08}", f"{number} {self.marker}"))
            session.execute("CREATE INDEX ON t (body)")
            session.execute(f"ALTER TABLE t SPLIT AT VALUES ('{self.marker}{self.rows // 2:08}')")
            session.execute(f"CREATE TABLE {self.marker} (id serial PRIMARY KEY, body text)")
            session.execute(f"INSERT INTO {self.marker} (body) VALUES (repeat('{self.marker}', 10000))")

    def spill(self):
        sort = (
            f"SELECT g, repeat(md5(g::text) || '{self.marker}', 40) AS s FROM generate_series(1, 100000) g ORDER BY s"
        )
        with pgbench.connect(self.cluster) as session, session.transaction():
            # The open cursor keeps the sort's files.
            session.execute(f"DECLARE sorted NO SCROLL CURSOR FOR {sort}")
            session.execute("FETCH 1 FROM sorted")
            self.search_spill_files()

    def move(self):
        store = self.cluster.store(self.cluster.join())
        for region in self.cluster.ctl("region", "list", "--table", "t"):
            self.cluster.ctl("region", "move", region["id"], "--from", self.cluster.store(2), "--to", store)

    def crash(self):
        nodes = range(len(self.cluster.processes))
        self.cluster.kill(*nodes)
        self.search_files()
        self.cluster.restart(*nodes)
        wait_for("all rows are read after the crash", PATIENCE_SECONDS, self.has_all_rows, every=0.5)

    def has_all_rows(self):
        with contextlib.suppress(psycopg.OperationalError), pgbench.connect(self.cluster) as session:
            (count,) = session.execute("SELECT count(*) FROM t WHERE strpos(body, %s) > 0", [self.marker]).fetchone()
            if count != self.rows:
                raise SystemExit(f"{count} of {self.rows} rows are left")
            return True
        return False

    def run(self):
        # Snapshots and sorted files are short-lived, so the search also runs meanwhile.
        with in_background(self.search_files, every=1):
            self.load()
            self.spill()
            self.move()
        self.crash()
        self.search_files()


def fingerprint(directory):
    """The time and the hash of each file below a folder, and the time of each folder."""
    digest = lambda path: hashlib.sha256(path.read_bytes()).digest() if path.is_file() else None
    return {path: (path.stat().st_mtime_ns, digest(path)) for path in [directory, *directory.rglob("*")]}


def check_refusals(trial, checks, refusals):
    """`refusals` has the flags of a start of the stopped first node, each with a part of its error."""
    before = fingerprint(trial.directory(0))
    for name, flags, reason in refusals:
        start = [trial.cluster.binary, "start", "--data-dir", trial.directory(0), *flags]
        done = subprocess.run(start, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
        is_refused = done.returncode == 1 and reason in done.stderr
        is_unchanged = fingerprint(trial.directory(0)) == before
        checks.holds(f"{name} is refused, and changes no file", is_refused and is_unchanged, done.stderr.strip())


def check_rotation(trial, checks):
    cluster = trial.cluster
    old_keys = cluster.ctl("encryption", "status")
    acknowledged = []
    with pgbench.connect(cluster) as session:
        insert = f"INSERT INTO {trial.marker} (body) VALUES ('{trial.marker}') RETURNING id"
        with in_background(lambda: acknowledged.append(session.execute(insert).fetchone()), every=0.01):
            for n in range(len(cluster.processes)):
                cluster.write_keys(n, [secrets.token_hex(32)])
            cluster.ctl("encryption", "rotate-master-key")
            cluster.ctl("encryption", "rotate-data-key")
            new_keys = cluster.ctl("encryption", "retire-data-keys", "--timeout", PATIENCE_SECONDS)

    masters = lambda keys: {key["master_key"] for key in keys}
    checks.holds("each store has a new master key", not masters(old_keys) & masters(new_keys))
    checks.holds("each store has only its new data key", [key["data_key"] for key in new_keys] == [2] * len(old_keys))

    trial.crash()
    with pgbench.connect(cluster) as session:
        lost = set(acknowledged) - set(session.execute(f"SELECT id FROM {trial.marker}"))
    checks.holds("the writes of that time survive a crash", acknowledged and not lost, f"{len(acknowledged)} writes")
    regions = cluster.ctl("region", "verify", "--all")
    checks.holds("all replicas are equal", all(region["outcome"] == "equal" for region in regions))


def check_offline_tools(trial, checks):
    cluster = trial.cluster
    survey = ["ctl", "unsafe-recover", "survey", "--out", cluster.folder / "survey"]
    for name, verb in [("unsafe-recover", survey), ("fork", ["fork", "--name", "copy", "--in-place"])]:
        command = [cluster.binary, *verb, "--data-dir", trial.directory(0)]
        without_key = subprocess.run(command, capture_output=True, text=True)
        with_key = subprocess.run([*command, *cluster.node_flags(0)], capture_output=True, text=True)
        is_as_expected = "is encrypted" in without_key.stderr and with_key.returncode == 0
        checks.holds(f"{name} needs the key, and works with it", is_as_expected, with_key.stderr.strip())


def main():
    options = arguments()
    checks = Checks()
    other_key = ["--encryption-key-command", f"echo {secrets.token_hex(32)}"]
    with tempfile.TemporaryDirectory(prefix="flaredb-encryption-") as folder:
        with FlareDB(pathlib.Path(folder, "plain").resolve(), FLAGS) as cluster:
            trial = Trial(cluster, options.rows)
            trial.run()
            kinds = set(trial.findings)
            checks.holds("without a key, the search finds the marker", kinds >= PLAIN_KINDS, ", ".join(sorted(kinds)))

            cluster.kill(0)
            check_refusals(trial, checks, [("a key for a plain store", other_key, "is not encrypted")])

        with EncryptedFlareDB(pathlib.Path(folder, "encrypted").resolve(), FLAGS) as cluster:
            trial = Trial(cluster, options.rows)
            trial.run()
            check_rotation(trial, checks)
            checks.holds("the search has read spill files", trial.spill_bytes, f"{trial.spill_bytes:,} bytes")
            checks.holds("with a key, no file has the marker", not trial.findings, ", ".join(sorted(trial.findings)))

            cluster.kill(0)
            refusals = [("a wrong key", other_key, "wrong encryption key"), ("a missing key", [], "is encrypted")]
            check_refusals(trial, checks, refusals)
            check_offline_tools(trial, checks)
    checks.end()


if __name__ == "__main__":
    main()
