"""A branch equals an eager copy under writes to both sides, kills, splits and garbage collection.

    ./dev faults branches [--seconds 90] [--rounds 3] [--seed N]

Each round copies the idle template, and branches the busy template at the time of that copy. Each statement then goes
to both, and must get the same answer, while the template gets other writes. All rows are compared once garbage
collection has passed the branch's time, and again after the job has filled the branch.
"""

import argparse
import collections
import contextlib
import pathlib
import random
import tempfile
import time

import psycopg

from tests.harness import systems
from tests.harness.arguments import positive
from tests.harness.checks import Checks, in_background, wait_for

NODES = 3
# A table of up to 1,000 keys would be copied at once.
CUSTOMERS, PURCHASES = 12_000, 24_000
LONG_VALUE = "(SELECT string_agg(md5(({n} + part)::text), '') FROM generate_series(1, 600) part)"
ARCHIVE_ROWS = "INSERT INTO archive SELECT n, md5((n + {n})::text) FROM generate_series(1, 8000) n"
SCHEMA = (
    "CREATE EXTENSION vector",
    "CREATE TABLE customer (id int PRIMARY KEY, email text UNIQUE, region int, taste vector(3), note text)",
    "CREATE TABLE purchase (id int PRIMARY KEY, customer int REFERENCES customer ON DELETE CASCADE, amount int)",
    "CREATE TABLE archive (id int PRIMARY KEY, code text UNIQUE)",
    f"""INSERT INTO customer SELECT n, 'e' || n, n % 20, ARRAY[n % 97, n % 89, n % 83]::vector, 'short'
        FROM generate_series(1, {CUSTOMERS}) n""",
    f"UPDATE customer SET note = id || {LONG_VALUE.format(n=0)} WHERE id % 100 = 0",
    f"INSERT INTO purchase SELECT n, 1 + n * 7 % {CUSTOMERS}, n % 100 FROM generate_series(1, {PURCHASES}) n",
    ARCHIVE_ROWS.format(n=0),
    "CREATE INDEX ON purchase (customer)",
    "CREATE INDEX ON customer USING hnsw (taste vector_l2_ops)",
    "ANALYZE",
)

# Each write is idempotent, so it can be repeated after an unknown outcome.
WRITES = (
    "INSERT INTO customer VALUES ({customer}, 'e{other}', {n} % 20, '{taste}', 'new')",
    "INSERT INTO customer VALUES ({customer}, 'e{customer}', 0, '{taste}') ON CONFLICT (id) DO UPDATE SET region = {n} % 20",
    "UPDATE customer SET email = 'e{other}' WHERE id = {customer}",
    "UPDATE customer SET email = 'moved{n}', taste = '{taste}' WHERE email = 'e{customer}'",
    f"UPDATE customer SET note = {LONG_VALUE} WHERE id = {{long}}",
    "UPDATE customer SET region = {n} % 20 WHERE id = {long} RETURNING md5(note)",
    "DELETE FROM customer WHERE id = {customer} RETURNING email",
    "INSERT INTO purchase VALUES ({purchase}, {customer}, {amount})",
    "UPDATE purchase SET amount = {amount} WHERE id = {purchase} RETURNING customer",
    "UPDATE purchase SET customer = {customer} WHERE id BETWEEN {purchase} AND {purchase} + 5",
    "DELETE FROM purchase WHERE id = {purchase}; INSERT INTO purchase VALUES ({purchase}, {other}, {amount})",
)
READS = (
    "SELECT email, region, taste FROM customer WHERE id = {customer}",
    "SELECT id FROM customer WHERE email = 'e{customer}'",
    "SELECT md5(note) FROM customer WHERE id = {long}",
    "SELECT * FROM purchase WHERE id < {purchase} ORDER BY id DESC LIMIT 20",
    "SELECT p.id, email FROM customer c JOIN purchase p ON p.customer = c.id WHERE c.id = {customer} ORDER BY 1",
)
DISTRIBUTED = "SET LOCAL flaredb.columnar = force; SET LOCAL flaredb.distribute = force; "
# These touch whole tables, so they are rare.
REPORTS = (
    DISTRIBUTED + "SELECT count(*), sum(amount) FROM purchase",
    DISTRIBUTED + "SELECT region, sum(amount) FROM customer c JOIN purchase ON customer = c.id GROUP BY 1 ORDER BY 1",
    # With so many candidates in three dimensions, the search misses nothing.
    "SET LOCAL hnsw.ef_search = 1000; SELECT taste <-> '{taste}' FROM customer ORDER BY taste <-> '{taste}' LIMIT 5",
)
SHARES = {WRITES: 60, READS: 38, REPORTS: 2}

KILL_EVERY_SECONDS, DOWN_SECONDS, SPLIT_EVERY_SECONDS = 3, 1, 1
PATIENCE_SECONDS = 120
STATEMENTS_AT_LEAST = 50


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults branches", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=positive, default=90, help="of the faults in all rounds together")
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    return parser.parse_args()


def statement(rng, kinds, sign):
    """Returns a random statement of one of `kinds`. Its amount has this `sign`, and a tenth of its ids are unused."""
    return rng.choice(kinds).format(
        customer=rng.randint(1, CUSTOMERS * 11 // 10),
        other=rng.randint(1, CUSTOMERS * 11 // 10),
        long=100 * rng.randint(1, CUSTOMERS // 100),
        purchase=rng.randint(1, PURCHASES * 11 // 10),
        taste=[rng.randrange(97) for _ in range(3)],
        amount=sign * rng.randint(1, 99),
        n=rng.randrange(1 << 30),
    )


class Client:
    """Runs statements in one database, each through a random node."""

    def __init__(self, cluster, database, rng):
        self.cluster, self.database = cluster, database
        self.rng = random.Random(rng.random())
        self.sessions = {}
        self.errors = collections.Counter()

    def close(self):
        while self.sessions:
            self.sessions.popitem()[1].close()

    def attempt(self, sql):
        """Returns the rows or the row count of the last statement, or the SQLSTATE of a violated constraint."""
        node = self.rng.randrange(NODES)
        if node not in self.sessions or self.sessions[node].closed:
            self.sessions[node] = psycopg.connect(
                f"host=127.0.0.1 port={self.cluster.sql[node]} user=postgres dbname={self.database}",
                options=f"-c statement_timeout={PATIENCE_SECONDS}s",
                autocommit=True,
                prepare_threshold=None,
            )

        try:
            cursor = self.sessions[node].execute(sql)
        except psycopg.IntegrityError as error:
            return error.sqlstate

        while cursor.nextset():
            pass
        return cursor.fetchall() if cursor.description else cursor.rowcount

    def run(self, sql):
        """Repeats a statement until it has an answer."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            try:
                return self.attempt(sql)
            except psycopg.OperationalError as error:
                # Only an attempt that has reached a node counts.
                if error.sqlstate or "connection failed" not in str(error):
                    self.errors[systems.error_kind(error)] += 1
                if time.monotonic() > deadline:
                    raise SystemExit(f"{self.database}: no answer to {sql}: {error}") from error
                time.sleep(0.05)


class Round:
    """The template, its eager copy and its branch."""

    def __init__(self, cluster, number, rng):
        self.cluster, self.rng = cluster, rng
        self.admin, self.template, self.eager, self.branch = (
            Client(cluster, name, rng) for name in ("postgres", "shop", f"eager{number}", f"branch{number}")
        )
        self.events = collections.Counter()
        self.faults = []
        self.time = None

    def create(self):
        self.admin.run("ALTER SYSTEM SET flaredb.branch_fill_delay = -1")
        self.admin.run(f"CREATE DATABASE {self.eager.database} TEMPLATE shop")

        # The open snapshot keeps the time of the copy readable until the branch does.
        with psycopg.connect(host="127.0.0.1", port=self.cluster.sql_port(), user="postgres") as holder:
            holder.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
            holder.execute("SELECT count(*) FROM anchor")

            # A time is less exact than a timestamp, so no write may be near it.
            self.admin.run("SELECT pg_sleep(0.5)")
            [(self.time, _)] = self.admin.run("SELECT now()::text, pg_sleep(0.5)")
            with in_background(self.write_template, 0.02):
                self.admin.run(f"CREATE DATABASE {self.branch.database} TEMPLATE shop AS OF SYSTEM TIME '{self.time}'")

        jobs = f"SELECT 1 FROM flaredb.jobs WHERE branch = '{self.branch.database}' AND state <> 'succeeded'"
        wait_for("the branch waits for its filling", PATIENCE_SECONDS, lambda: self.admin.run(jobs))

        # No statement touches the branch's archive, so the job has to fill it from truncated rows.
        self.template.run("TRUNCATE archive; " + ARCHIVE_ROWS.format(n=self.rng.randrange(1 << 30)))

    def write_template(self):
        self.template.run(statement(self.template.rng, WRITES, sign=1))
        self.events["writes to the template"] += 1

    def compare(self, sql, is_write=False):
        """Runs a statement on the branch and on the copy. The answer of a repeated write says nothing."""
        errors_before = self.branch.errors.total() + self.eager.errors.total()
        found, wanted = self.branch.run(sql), self.eager.run(sql)
        was_repeated = self.branch.errors.total() + self.eager.errors.total() > errors_before

        self.events["statements"] += 1
        if found != wanted and not (is_write and was_repeated):
            self.faults.append(f"{sql}: {found}, in the copy {wanted}")

    def compare_all(self, tables):
        for report in REPORTS:
            self.compare(statement(self.rng, [report], sign=-1))
        for table in tables:
            self.compare(f"SELECT count(*), md5(string_agg(md5(t::text), '' ORDER BY id)) FROM {table} t")
            self.faults += [
                f"{table}: {row}" for row in self.branch.run(f"SELECT * FROM flaredb.check_table('{table}')")
            ]

    def run_faults(self, seconds):
        kill_rng, split_rng = random.Random(self.rng.random()), random.Random(self.rng.random())
        splitters = [Client(self.cluster, name, self.rng) for name in ("shop", self.branch.database)]

        def kill():
            node = kill_rng.randrange(NODES)
            self.cluster.kill(node)
            time.sleep(DOWN_SECONDS)
            self.cluster.restart(node)
            self.cluster.wait_for_all_nodes()
            self.events["kills"] += 1

        def split():
            table, key = split_rng.choice(["customer", "purchase"]), split_rng.randint(1, CUSTOMERS)
            with contextlib.suppress(psycopg.OperationalError):
                split_rng.choice(splitters).attempt(f"ALTER TABLE {table} SPLIT AT VALUES ({key})")
                self.events["splits"] += 1

        deadline = time.monotonic() + seconds
        with (
            in_background(self.write_template, 0.02),
            in_background(split, SPLIT_EVERY_SECONDS),
            in_background(kill, KILL_EVERY_SECONDS),
        ):
            while time.monotonic() < deadline and not self.faults:
                [kinds] = self.rng.choices(list(SHARES), list(SHARES.values()))
                self.compare(statement(self.rng, kinds, sign=-1), is_write=kinds is WRITES)

        for splitter in splitters:
            splitter.close()

    def is_time_collected(self):
        """Returns whether the GC safe point has passed the branch's time."""
        self.write_template()
        try:
            self.admin.attempt(f"SELECT count(*) FROM anchor AS OF SYSTEM TIME '{self.time}'")
        except psycopg.Error as error:
            return error.sqlstate == "72000"
        return False

    def is_filled(self):
        """Returns whether the branch can be branched. Its job is forgotten when that job's node is killed."""
        try:
            self.admin.attempt(f"CREATE DATABASE probe TEMPLATE {self.branch.database} AS OF SYSTEM TIME '-0s'")
        except psycopg.Error:
            return False
        finally:
            self.admin.run("DROP DATABASE IF EXISTS probe")
        return True

    def run(self, seconds):
        self.create()
        self.run_faults(seconds * 2 / 3)
        wait_for("the time of the unfilled branch is collected", PATIENCE_SECONDS, self.is_time_collected, every=0.5)
        self.compare_all(["customer", "purchase"])

        self.admin.run("ALTER SYSTEM SET flaredb.branch_fill_delay = 0")
        self.run_faults(seconds / 3)
        wait_for("the branch is filled", PATIENCE_SECONDS, self.is_filled, every=0.5)
        self.compare_all(["customer", "purchase", "archive"])

        if self.template.run("SELECT count(*) FROM purchase WHERE amount < 0") != [(0,)]:
            self.faults.append("the template has rows of the branch")

    def end(self):
        for client in (self.template, self.eager, self.branch):
            client.close()
        for client in (self.eager, self.branch):
            self.admin.run(f"DROP DATABASE IF EXISTS {client.database} WITH (FORCE)")
        self.admin.close()


def create_template(cluster, rng):
    with contextlib.closing(Client(cluster, "postgres", rng)) as admin:
        admin.attempt("CREATE TABLE anchor (id int PRIMARY KEY)")
        admin.attempt("CREATE DATABASE shop")

    with contextlib.closing(Client(cluster, "shop", rng)) as template:
        for sql in SCHEMA:
            if isinstance(sqlstate := template.attempt(sql), str):
                raise SystemExit(f"{sql}: {sqlstate}")


def run_round(cluster, number, seconds, checks, rng):
    current = Round(cluster, number, rng)
    try:
        current.run(seconds)
    finally:
        checks.holds(f"round {number}: no answer differs", not current.faults, "; ".join(current.faults[:5]))
    current.end()

    events = current.events
    has_progress = events["statements"] >= STATEMENTS_AT_LEAST and events["kills"] and events["splits"]
    summary = ", ".join(f"{count} {name}" for name, count in events.items())
    checks.holds(f"round {number}: statements, kills and splits have happened", has_progress, summary)
    for kind, count in current.branch.errors.most_common():
        checks.say(f"       {count} times {kind}")


def main():
    options = arguments()
    checks = Checks()
    checks.say(f"seed {options.seed}")
    rng = random.Random(options.seed)

    with tempfile.TemporaryDirectory(prefix="flaredb-branches-", dir=options.dir) as name:
        folder = pathlib.Path(name)
        with (
            systems.logs_on_failure(folder),
            systems.flaredb(folder / "flaredb", NODES, ["--gc-retention", "2s"]) as cluster,
        ):
            create_template(cluster, rng)
            for number in range(1, options.rounds + 1):
                run_round(cluster, number, options.seconds / options.rounds, checks, rng)
            checks.holds("no node has ended by itself", all(process.poll() is None for process in cluster.processes))
    checks.end()


if __name__ == "__main__":
    main()
