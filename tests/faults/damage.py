"""Damages a random place of a random file of one node of three, again and again.

    ./dev faults damage [--runs 300] [--clusters 1] [--seed 1] [--encrypt]

Each run writes rows, stops a node, damages one of its files and starts it again. In every other run a second node
misses the rows, and the third, which then has the only good copy, returns last. No acknowledged row may be lost, no
read may be wrong, and the cluster must return to three equal replicas by itself.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import hashlib
import pathlib
import random
import re
import tempfile
import time
import urllib.request

import psycopg

from tests.harness.arguments import positive
from tests.harness.checks import Checks, wait_for
from tests.harness.encryption import EncryptedFlareDB, rotating_keys
from tests.harness.servers import FlareDB

BASE_ROWS = 3000
ROWS_A_RUN = 20
HEAL_SECONDS = 120
# The time for which the damaged node and the outdated one run alone: enough for an election between them.
ALONE_SECONDS = 4
DAMAGES = ["flipped bit", "zeroed sector", "cut", "missing", "outdated"]
DIGEST = "SELECT count(*), md5(string_agg(pad, '' ORDER BY id)) FROM t WHERE id <= %s"


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults damage", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=positive, default=300)
    parser.add_argument("--clusters", type=positive, default=1, help="how many clusters share the runs")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--encrypt", action="store_true", help="encrypts the data directories, and rotates all keys during the run"
    )
    return parser.parse_args()


def kind_of(name):
    """A file's name without its numbers, such as state/N.sst."""
    return re.sub(r"\d+", "N", name)


def read_files(directory):
    """The contents of a node's files, by their names. The node may be running."""
    files = {}
    for path in directory.rglob("*"):
        name = str(path.relative_to(directory))
        with contextlib.suppress(OSError):
            if not name.startswith("damaged/") and (contents := path.read_bytes()):
                files[name] = contents
    return files


def damage(directory, earlier, rng):
    """Damages one file. Each kind of file is as likely as the others. Returns that kind and a description."""
    files = read_files(directory)
    kind = rng.choice(sorted({kind_of(name) for name in files}))
    name = rng.choice(sorted(name for name in files if kind_of(name) == kind))
    contents = bytearray(files[name])
    how = rng.choice([how for how in DAMAGES if how != "outdated" or earlier.get(name, contents) != contents])
    # The padding of preallocated files would take most of the hits.
    at = rng.randrange(max(1, len(contents.rstrip(b"\0\n"))))
    if how == "flipped bit":
        contents[at] ^= 1 << rng.randrange(8)
    elif how == "zeroed sector":
        sector = slice(at // 512 * 512, at // 512 * 512 + 512)
        contents[sector] = bytes(len(contents[sector]))
    elif how == "cut":
        del contents[at:]
    elif how == "outdated":
        contents = earlier[name]
    if how == "missing":
        (directory / name).unlink()
    else:
        (directory / name).write_bytes(contents)
    return kind, f"{name}, {how} at {at} of {len(files[name])}"


class Trial:
    """One cluster, and the rows that it has acknowledged: those with the ids 1 to `rows`."""

    def __init__(self, cluster, rng):
        self.cluster, self.rng, self.rows = cluster, rng, BASE_ROWS
        wait_for("the table is filled", HEAL_SECONDS, self.fill, every=0.5)

    def fill(self):
        with contextlib.suppress(psycopg.OperationalError), self.connect(0) as session:
            session.execute("CREATE TABLE IF NOT EXISTS t (id int PRIMARY KEY, pad text)")
            session.execute(
                f"INSERT INTO t SELECT g, md5(g::text) FROM generate_series(1, {BASE_ROWS}) g ON CONFLICT DO NOTHING"
            )
            return True

    def connect(self, n):
        return psycopg.connect(
            host="127.0.0.1", port=self.cluster.sql[n], user="postgres", autocommit=True, connect_timeout=5
        )

    def write(self, n):
        def insert():
            with contextlib.suppress(psycopg.Error), self.connect(n) as session:
                while self.rows < last:
                    session.execute(
                        "INSERT INTO t VALUES (%(id)s, md5(%(id)s::text)) ON CONFLICT DO NOTHING", {"id": self.rows + 1}
                    )
                    self.rows += 1
                return True

        last = self.rows + ROWS_A_RUN
        wait_for("rows are written", HEAL_SECONDS, insert, every=0.5)

    def read(self, n):
        """Returns whether a node answers. Fails if its answer is wrong."""
        pads = "".join(hashlib.md5(str(id).encode()).hexdigest() for id in range(1, self.rows + 1))
        with contextlib.suppress(psycopg.Error), self.connect(n) as session:
            session.execute("SET statement_timeout = '5s'")
            answer = session.execute(DIGEST, [self.rows]).fetchone()
            if answer != (self.rows, hashlib.md5(pads.encode()).hexdigest()):
                raise SystemExit(f"node {n + 1} reads {answer}, but {self.rows} rows were acknowledged")
            return True
        return False

    def metric(self, n, name):
        with (
            contextlib.suppress(OSError),
            urllib.request.urlopen(f"http://127.0.0.1:{self.cluster.http[n]}/metrics", timeout=10) as page,
        ):
            return float(re.search(rf"^flaredb_{name} (\S+)$", page.read().decode(), re.MULTILINE)[1])

    def repairs(self, n):
        """How many damaged table files a node has dropped."""
        return (self.cluster.folder / f"node{n + 1}.log").read_text().count("a damaged file is dropped")

    def is_healed(self, victim):
        if self.cluster.processes[victim].poll() is not None:
            raise SystemExit(f"node {victim + 1} has ended with code {self.cluster.processes[victim].returncode}")
        # Damage that nothing has read stays hidden until the scrubber's first pass.
        if not self.metric(victim, "scrub_passes_total") or self.metric(victim, "store_damaged") != 0:
            return False
        regions, _ = self.cluster.ask(victim, "region", "verify", "--all")
        return regions and all(len(region["stores"]) == 3 for region in regions)

    def run(self, has_second_down):
        """Returns the kind of the damaged file, and the outcome: replaced, repaired or harmless."""
        cluster, (victim, absent, holder) = self.cluster, self.rng.sample(range(3), 3)
        directory = cluster.folder / f"node{victim + 1}"
        replacements = len(list(directory.glob("damaged/*")))
        repairs = self.repairs(victim)
        if has_second_down:
            cluster.kill(absent)
        earlier = read_files(directory)
        self.write(holder)
        if has_second_down:
            cluster.kill(victim, holder)
        elif self.rng.random() < 0.5:
            cluster.kill(victim)
        else:
            cluster.hurry(victim)
            cluster.processes[victim].wait()
        kind, description = damage(directory, earlier, self.rng)
        try:
            cluster.restart(victim)
            if has_second_down:
                cluster.restart(absent)
                end = time.monotonic() + ALONE_SECONDS
                wait_for(
                    "the two have run alone",
                    HEAL_SECONDS,
                    lambda: self.read(absent) or time.monotonic() > end,
                    every=0.5,
                )
                cluster.restart(holder)
            wait_for("the cluster answers", HEAL_SECONDS, lambda: self.read(holder), every=0.5)
            wait_for("three equal replicas", HEAL_SECONDS, lambda: self.is_healed(victim), every=1)
            wait_for("all nodes answer", HEAL_SECONDS, lambda: all(map(self.read, range(3))), every=0.5)
        except SystemExit as error:
            for n in victim, absent, holder:
                print(
                    f"node {n + 1}:",
                    *(cluster.folder / f"node{n + 1}.log").read_text().splitlines()[-15:],
                    sep="\n",
                    flush=True,
                )
            raise SystemExit(f"node {victim + 1}, {description}: {error}") from None
        outcome = "repaired" if self.repairs(victim) > repairs else "harmless"
        if len(list(directory.glob("damaged/*"))) > replacements:
            outcome = "replaced"
        print(f"  {description}{', second node down' * has_second_down}: {outcome}", flush=True)
        return kind, outcome


def run_cluster(cluster_class, folder, seed, runs):
    """Returns the outcomes of the runs that held, and the failure that ended them, if any."""
    outcomes = []
    try:
        with cluster_class(folder, pinned=False) as cluster, rotating_keys(cluster):
            trial = Trial(cluster, random.Random(seed))
            for run in runs:
                outcomes.append(trial.run(has_second_down=run % 2 == 1))
    except SystemExit as failure:
        print(f"  cluster {folder.name} has failed: {failure}", flush=True)
        return outcomes, str(failure)
    return outcomes, None


def main():
    options, checks = arguments(), Checks()
    cluster_class = EncryptedFlareDB if options.encrypt else FlareDB
    with (
        tempfile.TemporaryDirectory(prefix="flaredb-damage-") as folder,
        concurrent.futures.ThreadPoolExecutor(options.clusters) as pool,
    ):
        share = lambda n: range(n * options.runs // options.clusters, (n + 1) * options.runs // options.clusters)
        results = list(
            pool.map(
                lambda n: run_cluster(cluster_class, pathlib.Path(folder, str(n)), f"{options.seed} {n}", share(n)),
                range(options.clusters),
            )
        )
    counts = collections.Counter(outcome for outcomes, _ in results for outcome in outcomes)
    for kind in sorted({kind for kind, _ in counts}):
        figures = (f"{counts[kind, outcome]:4} {outcome}" for outcome in ["replaced", "repaired", "harmless"])
        checks.say(f"{kind:<20} {', '.join(figures)}")
    failures = [failure for _, failure in results if failure]
    checks.holds(
        "no row is lost or wrong, and the cluster heals",
        not failures,
        "\n".join([f"{counts.total()} of {options.runs} runs", *failures]),
    )
    checks.end()


if __name__ == "__main__":
    main()
