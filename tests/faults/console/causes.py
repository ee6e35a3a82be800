"""The causes of slowness. Each is a context manager that plants its cause in a database of its own."""

import contextlib
import os
import random
import subprocess
import time

import psycopg

from tests.harness.checks import in_background, wait_for
from tests.harness.console import PASSWORD, Console
from tests.harness.systems import busy_loops

# An unused index needs a minute of evidence, and the others at most half of that.
FINDING_SECONDS = 120
# How long a cause has lasted when a person is asked about it.
ASK_AFTER_SECONDS = 80
FINDINGS = """
return [...document.querySelectorAll(".diagnosis")].map((entry) => [".badge", "b", "pre"].map((part) => entry.querySelector(part).textContent));
"""


class Database:
    def __init__(self, cluster, name):
        self.cluster, self.name = cluster, name

    def connect(self, node=0):
        port = self.cluster.sql[node % self.cluster.count]
        return psycopg.connect(host="127.0.0.1", port=port, user="postgres", dbname=self.name, autocommit=True)

    def execute(self, *statements):
        with self.connect() as session:
            for statement in statements:
                session.execute(statement)

    @contextlib.contextmanager
    def load(self, statement, sessions=1, pause=0.1):
        """Repeats `statement` in sessions on all nodes. It takes a random number for `{n}`."""
        with contextlib.ExitStack() as stack:
            for node in range(sessions):
                session = stack.enter_context(self.connect(node))

                def run(session=session):
                    session.execute(statement.format(n=random.randint(1, 1000)))

                stack.enter_context(in_background(run, pause))
            yield

    def create_accounts(self):
        self.execute(
            "CREATE TABLE accounts (id int PRIMARY KEY, balance int)",
            "INSERT INTO accounts SELECT n, 0 FROM generate_series(1, 1000) n",
        )

    def transfers(self):
        self.create_accounts()
        return self.load("UPDATE accounts SET balance = balance + 1 WHERE id = {n}", sessions=3, pause=0.03)


def missing_index(database):
    database.execute(
        "CREATE TABLE tickets (id int PRIMARY KEY, customer int, subject text)",
        "INSERT INTO tickets SELECT n, n % 20000, 'subject ' || n FROM generate_series(1, 60000) n",
        "ANALYZE tickets",
    )
    return database.load("SELECT id, subject FROM tickets WHERE customer = {n}", pause=0.5)


def unused_index(database):
    database.execute(
        "CREATE TABLE visits (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), agent text)",
        "CREATE INDEX visits_by_agent ON visits (agent)",
    )
    return database.load("INSERT INTO visits (agent) VALUES (md5('{n}')), (md5('-{n}'))")


def hot_row(database):
    database.create_accounts()
    payment = "UPDATE accounts SET balance = balance + 1 WHERE id = 7; SELECT pg_sleep(0.02), {n}"
    return database.load(payment, sessions=6, pause=0)


def growing_key(database):
    database.execute("CREATE TABLE readings (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, value int)")
    return database.load("INSERT INTO readings (value) SELECT {n} FROM generate_series(1, 20)")


def stale_statistics(database):
    database.execute(
        "CREATE TABLE orders (id int PRIMARY KEY, state int) WITH (autovacuum_enabled = off)",
        "INSERT INTO orders SELECT n, 0 FROM generate_series(1, 100) n",
        "ANALYZE orders",
        "INSERT INTO orders SELECT n, 1 FROM generate_series(101, 30000) n",
    )
    return database.load("SELECT count(*) FROM orders a JOIN orders b ON b.id = a.id + {n} AND b.state = 1", pause=1)


@contextlib.contextmanager
def blocking_transaction(database):
    database.create_accounts()
    with contextlib.closing(database.connect(1)) as forgotten:
        forgotten.execute("BEGIN; UPDATE accounts SET balance = 1 WHERE id = 7")
        with database.load("UPDATE accounts SET balance = {n} WHERE id = 7"):
            try:
                yield
            finally:
                forgotten.close()


@contextlib.contextmanager
def slow_disk(database):
    with database.transfers():
        database.cluster.set_disk_fault(1, "slow 60")
        try:
            yield
        finally:
            database.cluster.set_disk_fault(1, "")


@contextlib.contextmanager
def starved_node(database):
    """The last node shares one core with busy loops, and the other nodes keep away from it."""
    cores = sorted(os.sched_getaffinity(0))
    *others, victim = (process.pid for process in database.cluster.processes)

    def confine(pids, allowed):
        for pid in pids:
            command = ["taskset", "--all-tasks", "--cpu-list", "--pid", ",".join(map(str, allowed)), str(pid)]
            subprocess.run(command, check=True, capture_output=True)

    with database.transfers(), busy_loops(12) as loops:
        confine([victim, *loops], cores[:1])
        confine(others, cores[1:])
        try:
            yield
        finally:
            confine([victim, *others], cores)


# Each cause, with what its finding must name. `{n}` is the store of node n.
CAUSES = {
    cause.__name__: (cause, subject)
    for cause, subject in [
        (missing_index, "tickets lacks an index on (customer)"),
        (unused_index, "visits_by_agent"),
        (hot_row, "(7) of accounts"),
        (growing_key, "readings_pkey"),
        (stale_statistics, "orders"),
        (blocking_transaction, "accounts"),
        (slow_disk, "Store {1}"),
        (starved_node, "Store {2}"),
    ]
}


def run(cluster, checks, options):
    url = f"http://127.0.0.1:{cluster.http[0]}/"
    if options.ask:
        return ask(cluster, url, random.Random(options.seed).sample(options.causes, len(options.causes)))

    stores = [cluster.store(n) for n in range(cluster.count)]
    with Console(url) as console:
        console.log_in("watcher")
        console.click("Insights")
        for number, name in enumerate(options.causes):
            cause, subject = CAUSES[name]
            with planted(cluster, number, cause) as database:
                remedy = find(console, checks, name.replace("_", " "), subject.format(*stores))
                if remedy and not remedy.startswith("flaredb ctl"):
                    database.execute(*filter(None, remedy.split(";")))
                    checks.say(f"       its remedy has run: {remedy}")


@contextlib.contextmanager
def planted(cluster, number, cause):
    database = Database(cluster, f"shop{number + 1}")
    Database(cluster, "postgres").execute(f"CREATE DATABASE {database.name}")
    with cause(database):
        yield database
    Database(cluster, "postgres").execute(f"DROP DATABASE {database.name} WITH (FORCE)")


def find(console, checks, kind, subject):
    """Waits for a finding, and returns its remedy."""
    began = time.monotonic()

    def shown():
        findings = console.driver.execute_script(FINDINGS)
        is_late = time.monotonic() - began > FINDING_SECONDS
        expected = [finding for finding in findings if finding[0] == kind and subject in finding[1]]
        return (expected or is_late) and (expected, [finding for finding in findings if finding not in expected])

    (expected, others), seconds = wait_for(kind, 2 * FINDING_SECONDS, shown, every=1)
    checks.holds(kind, expected, f"{expected[0][1] if expected else 'not named'}, after {seconds:.0f} s")
    for _, summary, _ in others:
        checks.say(f"       also: {summary}")
    return expected and expected[0][2]


def ask(cluster, url, names):
    print(f"Log in at {url} as watcher, with the password {PASSWORD}.", flush=True)
    for number, name in enumerate(names):
        with planted(cluster, number, CAUSES[name][0]) as database:
            time.sleep(ASK_AFTER_SECONDS)
            print(f"What slows the database {database.name} down? Press Enter for the answer.", flush=True)
            input()
        print(f"It was: {name.replace('_', ' ')}", flush=True)
