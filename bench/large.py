"""The life of a table far larger than memory, with two indexes, on three nodes with 1 GiB each.

    ./dev bench large [--rows 10000000,100000000] [--steps read,delete,...] [--dir FOLDER]

Each size gets a new cluster and the load; --steps chooses the other steps, and their order. Each is timed until its
answer and until the nodes are idle. Its cost is in seconds for a million rows of the table; that of `read` and `update`
is for a million statements, and that of `add-node` for a million rows that have moved. `restore` replaces the cluster
with a new one, which `check` then examines. Fails when a node exceeds 1.1 GiB, regions do not keep their size, the Raft
log is not truncated, the disk space of deleted rows does not come back, or the rows are wrong. The growth of each cost
from the first size is printed. It has no limit, because a small table fits into the caches and a large one does not.
"""

import argparse
import concurrent.futures
import contextlib
import datetime
import pathlib
import random
import shutil
import subprocess
import tempfile
import time

from bench.bulk_load import numbers
from bench.writes import wait_until_idle
from tests.harness import pgbench, region_sizes, systems
from tests.harness.arguments import positive
from tests.harness.checks import Checks, wait_for

STEPS = ["load", "read", "update", "index", "delete", "add-node", "drain", "backup", "restore", "check"]
PREREQUISITES = {"drain": "add-node", "restore": "backup"}
PEAK_LIMIT_GIB = 1.1
# After a tenth of the rows is deleted, the data files must shrink to this share of their size.
DISK_SHARE_LIMIT = 0.95
# A node's Raft log must not grow with the table. Its files are purged from 512 MiB on.
LOG_LIMIT_MIB = 1024
# Three replicas, and the sort files, the fourth node or the backup.
# The reserve is for logs, and for what PD keeps free.
DISK_BYTES_PER_ROW, DISK_RESERVE_BYTES = 400, 6 << 30
GC_RETENTION_SECONDS, DEADLINE_SECONDS = 10, 3600
BLOCK_ROWS, CLIENTS_PER_NODE = 10_000, 3
SCHEMA = """
    CREATE TABLE event (id bigint PRIMARY KEY, account bigint, created timestamp, amount int, note text);
    CREATE INDEX ON event (account);
    CREATE INDEX ON event (created)"""


def blocks(rows):
    """COPY data with ids from 0, ascending times and scattered accounts.

    A block is a template with its number and its minute filled in.
    """
    rng, start = random.Random(0), datetime.datetime(2026, 1, 1)
    lines = (
        f"#{n:04}\t{rng.randrange(10**4)}#\t@:00.{n:04}\t{rng.randrange(1000)}\tnote {rng.randrange(10**6)}\n"
        for n in range(BLOCK_ROWS)
    )
    template = "".join(lines).encode()
    for block in range(rows // BLOCK_ROWS):
        yield template.replace(b"#", b"%05d" % block).replace(
            b"@", f"{start + datetime.timedelta(minutes=block):%F %R}".encode()
        )


def load(system, rows):
    with pgbench.connect(system) as session:
        session.execute(SCHEMA)
        with session.cursor().copy("COPY event FROM STDIN") as copy:
            for block in blocks(rows):
                copy.write(block)
                # libpq would otherwise buffer all data that the server has not yet read.
                while session.pgconn.flush():
                    time.sleep(0.001)


def files_mib(files):
    total = 0
    for file in files:
        with contextlib.suppress(FileNotFoundError):
            total += file.stat().st_size
    return total / 2**20


class Run:
    """The steps at one size, each a method. `costs` maps the names of measurements to seconds for a million rows."""

    def __init__(self, stack, rows, options, checks):
        self.stack, self.rows, self.options, self.checks = stack, rows, options, checks
        self.folder = pathlib.Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-large-", dir=options.dir))
        )
        self.costs, self.peak_bytes, self.peak_log_mib, self.first_id = {}, 0, 0, 0
        self.start_cluster("source")

    def start_cluster(self, name):
        flags = [
            "--memory",
            "1GiB",
            "--split-size",
            str(self.options.split_size),
            "--gc-retention",
            str(GC_RETENTION_SECONDS),
        ]
        self.cluster = self.stack.enter_context(systems.flaredb(self.folder / name, 3, flags))

    def data_mib(self):
        return files_mib(self.cluster.folder.rglob("*.sst"))

    def log_mib(self):
        """The size of the largest Raft log of a node."""
        return max(files_mib(log.iterdir()) for log in self.cluster.folder.glob("*/log"))

    def report(self, name, cost, detail):
        self.costs[name], self.peak_bytes = cost, max(self.peak_bytes, *self.cluster.peak_bytes())
        self.peak_log_mib = max(self.peak_log_mib, self.log_mib())
        self.checks.say(
            f"{name:<9}{cost:9.2f} s a million   {detail}; peak so far {self.peak_bytes >> 20} MiB, data files {self.data_mib():,.0f} MiB"
        )

    @contextlib.contextmanager
    def timer(self, name, share=lambda: 1):
        """`share` returns the part of the table that the step has handled."""
        began = time.monotonic()
        yield
        answer, idle = time.monotonic() - began, wait_until_idle(self.cluster, DEADLINE_SECONDS) - began
        millions = self.rows * share() / 1e6
        self.report(name, answer / millions, f"{answer:.1f} s, {idle:.1f} s until idle")
        self.costs[f"{name} until idle"] = idle / millions

    def time_statement(self, name, statement):
        with pgbench.connect(self.cluster) as session, self.timer(name):
            session.execute(statement)

    def time_command(self, name, *command):
        with self.timer(name):
            done = subprocess.run(self.cluster.command(0, *command), capture_output=True, text=True)
            if done.returncode != 0:
                raise SystemExit(f"{name} failed: {(done.stderr + done.stdout)[:2000]}")

    def time_random_rows(self, name, statement):
        script = f"\\set id random(0, {self.rows - 1})\n{statement} WHERE id = :id"
        # Clients use all nodes, so that the share of remote leaders is the same at each size.
        # The first run fills the caches.
        run = lambda port: pgbench.run(
            self.cluster, {script: 1}, "prepared", CLIENTS_PER_NODE, self.options.seconds, port=port
        ).tps
        with concurrent.futures.ThreadPoolExecutor(len(self.cluster.sql)) as pool:
            _, tps = [sum(pool.map(run, self.cluster.sql)) for _ in range(2)]
        self.report(name, 1e6 / tps, f"{tps:,.0f} statements a second")

    def checksum(self):
        with pgbench.connect(self.cluster) as session:
            return session.execute(
                "SELECT count(*), sum(id), sum(account), sum(amount), max(created), sum(length(note)) FROM event"
            ).fetchone()

    def load(self):
        with region_sizes.monitor(self.cluster, self.checks, "event", self.options), self.timer("load"):
            load(self.cluster, self.rows)

    def read(self):
        self.time_random_rows("read", "SELECT * FROM event")

    def update(self):
        self.time_random_rows("update", "UPDATE event SET account = account + 1, amount = amount + 1")

    def index(self):
        self.time_statement("index", "CREATE INDEX ON event (amount)")

    def delete(self):
        before, self.first_id = self.data_mib(), self.rows // 10
        self.time_statement("delete", f"DELETE FROM event WHERE id < {self.first_id}")
        began, limit = time.monotonic(), DISK_SHARE_LIMIT * before
        while (size := self.data_mib()) > limit and time.monotonic() - began < self.options.reclaim:
            time.sleep(1)
        self.checks.holds(
            "disk space comes back",
            size <= limit,
            f"from {before:,.0f} to {size:,.0f} MiB after {time.monotonic() - began:.0f} s",
        )

    def add_node(self):
        """Ends when the new node has half of the data, give or take a region, and PD moves nothing.

        PD does not even out small differences.
        """

        def size(*flags):
            return sum(region["bytes"] for region in self.cluster.ctl("region", "list", *flags))

        def has_its_share():
            return size("--store", store) >= size() / 2 - (self.options.split_size << 20) and not self.cluster.ctl(
                "operator", "list"
            )

        with self.timer("add-node", share=lambda: size("--store", store) / size()):
            store = self.cluster.store(self.cluster.join())
            wait_for("the new node gets its share of the data", DEADLINE_SECONDS, has_its_share, every=1)

    def drain(self):
        self.time_command("drain", "ctl", "store", "drain", self.cluster.store(2), "--timeout", DEADLINE_SECONDS)

    def backup(self):
        self.time_command("backup", "backup", "--full-speed", "--to", self.folder / "backup")

    def restore(self):
        wanted = self.checksum()
        self.peak_bytes = max(self.peak_bytes, *self.cluster.peak_bytes())
        self.cluster.kill(*range(len(self.cluster.processes)))
        shutil.rmtree(self.cluster.folder)
        self.start_cluster("target")
        self.time_command("restore", "restore", "--from", self.folder / "backup")
        self.checks.holds("the restored table has the same checksum", self.checksum() == wanted)

    def check(self):
        count = self.rows - self.first_id
        self.checks.holds(
            f"the table has its {count:,} rows",
            self.checksum()[:2] == (count, count * (self.first_id + self.rows - 1) // 2),
        )
        self.time_command("check", "ctl", "check")


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev bench large", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=numbers, default=[10_000_000, 100_000_000], help=f"multiples of {BLOCK_ROWS}")
    parser.add_argument("--steps", type=lambda text: text.split(","), default=STEPS, help=f"some of {','.join(STEPS)}")
    parser.add_argument(
        "--seconds", type=positive, default=20, help="of the random reads, and of the updates, after as long a warm-up"
    )
    parser.add_argument(
        "--reclaim", type=int, default=600, metavar="SECONDS", help="the longest wait for disk space after the delete"
    )
    parser.add_argument("--dir", default=tempfile.gettempdir(), help="where data goes; must be a disk, not memory")
    region_sizes.add_arguments(parser)
    options = parser.parse_args()
    if unknown := set(options.steps) - set(STEPS):
        parser.error(f"unknown steps: {', '.join(unknown)}")
    if any(rows < 1 or rows % BLOCK_ROWS for rows in options.rows):
        parser.error(f"--rows takes multiples of {BLOCK_ROWS}")
    needed, free = DISK_RESERVE_BYTES + DISK_BYTES_PER_ROW * max(options.rows), shutil.disk_usage(options.dir).free
    if free < needed:
        parser.error(
            f"{max(options.rows):,} rows need {needed >> 30} GiB in {options.dir}, but only {free >> 30} are free"
        )
    steps = [each for step in ["load", *options.steps] for each in (PREREQUISITES.get(step), step) if each]
    options.steps = list(dict.fromkeys(steps))
    return options


def main():
    options, checks, first = arguments(), Checks(), {}
    for rows in options.rows:
        print(f"{rows:,} rows", flush=True)
        with contextlib.ExitStack() as stack:
            run = Run(stack, rows, options, checks)
            for step in options.steps:
                with systems.logs_on_failure(run.folder):
                    getattr(run, step.replace("-", "_"))()
        checks.at_most("the peak memory of a node", run.peak_bytes / 2**30, PEAK_LIMIT_GIB, "GiB")
        checks.at_most("the Raft log of a node after a step", run.peak_log_mib, LOG_LIMIT_MIB, "MiB")
        for name, cost in first.items():
            figures = f"{run.costs[name]:.2f} against {cost:.2f} s a million"
            checks.say(f"growth of {name}: {run.costs[name] / cost:.2f} times ({figures})")
        first = first or run.costs
    checks.end()


if __name__ == "__main__":
    main()
