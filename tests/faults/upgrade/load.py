"""The clients that use all nodes while these are replaced."""

import collections
import itertools
import subprocess
import threading

import psycopg

from tests.faults.upgrade.cluster import NODES
from tests.faults.upgrade.stage import DATABASE
from tests.harness.servers import READY_SECONDS

# What a client may see while nodes restart. "connection" stands for errors without an SQLSTATE.
# Release 0.2 reports an unknown outcome as 40003.
ALLOWED_ERRORS = {"connection", "57P01", "57P03", "40001", "40003", "08007"}


class Writer:
    """Inserts consecutive ids during a `with` block. After an error it retries the same id on the next node."""

    def __init__(self, cluster, rate):
        self.cluster = cluster
        self.rate = rate
        self.stop = threading.Event()
        self.thread = threading.Thread(target=self.write, daemon=True)
        # The ids below this number are acknowledged.
        self.acknowledged = 0
        self.errors = collections.Counter()
        self.messages = {}

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.stop.set()
        self.thread.join(READY_SECONDS)

    def write(self):
        for node in itertools.cycle(range(NODES)):
            try:
                with self.cluster.connect(node, DATABASE) as session:
                    while not self.stop.wait(1 / self.rate):
                        # The previous attempt may have committed without an answer.
                        session.execute(
                            "INSERT INTO live.writes VALUES (%s) ON CONFLICT DO NOTHING", (self.acknowledged,)
                        )
                        self.acknowledged += 1
            except psycopg.Error as error:
                kind = error.sqlstate or (
                    "connection" if isinstance(error, psycopg.OperationalError) else type(error).__name__
                )
                self.errors[kind] += 1
                self.messages[kind] = str(error)
            if self.stop.wait(0.05):
                return

    def check(self, checks):
        unexpected = {kind: self.messages[kind] for kind in self.errors.keys() - ALLOWED_ERRORS}
        checks.holds("the writer does not hang", not self.thread.is_alive())
        checks.holds("the writer sees only allowed errors", not unexpected, f"{dict(self.errors)} {unexpected or ''}")
        for n in range(NODES):
            with self.cluster.connect(n, DATABASE) as session:
                lost = set(range(self.acknowledged)) - {row[0] for row in session.execute("SELECT id FROM live.writes")}
            checks.holds(
                f"node {n + 1} has all acknowledged rows",
                self.acknowledged and not lost,
                f"{len(lost)} of {self.acknowledged} lost",
            )


def start_bank(stack, cluster, binary, folder, rate, seconds):
    dsn = ["--dsn", ",".join(f"127.0.0.1:{port}" for port in cluster.sql)]
    subprocess.run([binary, "workload", "init", "bank", *dsn], check=True, stdout=subprocess.DEVNULL)

    command = [binary, "workload", "run", "bank", *dsn, "--prepared", f"--sessions={2 * NODES}", f"--rate={rate}"]
    command += [f"--duration={seconds}s", f"--history={folder / 'bank.history'}"]
    with open(folder / "bank.out", "w") as output:
        bank = subprocess.Popen(command, stdout=output, stderr=output)
    stack.callback(bank.kill)
    return bank
