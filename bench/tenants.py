"""Many tenants, long values and a long life, on three nodes with 1 GiB each.

    ./dev bench tenants [databases] [schemas] [copies] [values] [age] [--tenants 10000] [--dir FOLDER]

databases  a database for each tenant, copied from a template: statements with --tenants of them ÷ with 10
schemas    the same with a schema for each tenant, in one database
copies     the twentieth copy of a database with 100 tables and five extensions, beside PostgreSQL
values     the CPU time of an UPDATE of a small column beside 1 MB ÷ beside 100 bytes
age        after 200,000 temporary tables and 2,000 dropped databases, a dump and the count of regions are as before

A tenant has ten tables with keys, indexes and defaults. During all DDL, a session on each node keeps a transaction and
an advisory lock in another database; it would lose them with its node's lease.
The command fails when a limit is missed.
"""

import argparse
import concurrent.futures
import contextlib
import itertools
import os
import pathlib
import random
import statistics
import subprocess
import tempfile
import time

import psycopg

from tests.harness.arguments import positive
from tests.harness.checks import Checks, in_background, wait_for
from tests.harness.servers import FlareDB, Postgres, reference_bin

FEW_TENANTS = 10
TABLES = 10
GROWTH_WALL = 2
COPY_SPEED_WALL = 0.5
LONG_VALUE_WALL = 1.5
PEAK_GIB_WALL = 1.1
RESTART_SECONDS_WALL = 15
ROUNDS = 41
EXTENSIONS = ["uuid-ossp", "citext", "pg_trgm", "pgcrypto", "hstore"]
NUMBERS = itertools.count()


def connect(port, database="postgres", schema="public"):
    options = f"-c search_path={schema}"
    return psycopg.connect(
        host="127.0.0.1", port=port, user="postgres", dbname=database, options=options, autocommit=True
    )


def execute(system, statement, database="postgres"):
    with connect(system.sql_port(), database) as session:
        session.execute(statement)


def seconds_of(action, *arguments):
    began = time.monotonic()
    action(*arguments)
    return time.monotonic() - began


def table_statements(schema, name, parent=None):
    reference = f"REFERENCES {schema}.{parent}" if parent else ""
    return [
        f"""CREATE TABLE {schema}.{name} (
              id bigserial PRIMARY KEY, parent_id bigint {reference}, code text NOT NULL UNIQUE,
              state text NOT NULL DEFAULT 'new', created_at timestamptz DEFAULT now())""",
        f"CREATE INDEX ON {schema}.{name} (parent_id, created_at)",
    ]


def tenant_script(schema):
    tables = (table_statements(schema, f"t{n}", f"t{n - 1}" if n else None) for n in range(TABLES))
    return ";".join(itertools.chain.from_iterable(tables))


class DatabaseTenants:
    """A database for each tenant."""

    def __init__(self, cluster, count):
        self.cluster = cluster
        self.count = count

    def create(self):
        execute(self.cluster, "CREATE DATABASE tenant_template")
        execute(self.cluster, tenant_script("public"), "tenant_template")
        with connect(self.cluster.sql_port()) as session:
            for n in range(self.count):
                session.execute(f"CREATE DATABASE tenant{n} TEMPLATE tenant_template")

    def any_tenant(self):
        """The database and the schema of a random tenant."""
        return f"tenant{random.randrange(self.count)}", "public"

    def guest_statements(self):
        """The statement that adds one more tenant, and the one that drops it."""
        return "CREATE DATABASE guest TEMPLATE tenant_template", "DROP DATABASE guest"


class SchemaTenants(DatabaseTenants):
    """A schema for each tenant."""

    def create(self):
        execute(self.cluster, "CREATE DATABASE tenants")
        with connect(self.cluster.sql_port(), "tenants") as session:
            for n in range(self.count):
                session.execute(f"CREATE SCHEMA tenant{n}; {tenant_script(f'tenant{n}')}")

    def any_tenant(self):
        return "tenants", f"tenant{random.randrange(self.count)}"

    def guest_statements(self):
        return f"CREATE SCHEMA guest; {tenant_script('guest')}", "DROP SCHEMA guest CASCADE"


def start_cluster(folder, name):
    return FlareDB(folder / name, flags=["--memory", "1GiB"], pinned=False)


@contextlib.contextmanager
def bystanders(cluster, checks):
    """Keeps a transaction and an advisory lock open on each node, and writes through them, during a `with` block."""
    execute(cluster, "CREATE DATABASE bystanders")
    execute(cluster, "CREATE TABLE beats (node int, at timestamptz)", "bystanders")
    sessions = [connect(port, "bystanders") for port in cluster.sql]
    errors = []
    waits = [0]

    def beat():
        for node, session in enumerate(sessions):
            try:
                waits.append(seconds_of(session.execute, f"INSERT INTO beats VALUES ({node}, now()); COMMIT AND CHAIN"))
            except psycopg.Error as error:
                errors.append(error)

    for node, session in enumerate(sessions):
        session.execute(f"BEGIN; SELECT pg_advisory_lock({node}); INSERT INTO beats VALUES ({node}, now())")
    with in_background(beat, every=0.5):
        yield

    for session in sessions:
        session.close()
    detail = errors[0] if errors else f"the longest commit took {max(waits):.2f} s"
    checks.holds("sessions in another database get no error", not errors, detail)


def measure_tenant(tenants, node):
    """The seconds of each step of one session of a random tenant on a node."""
    database, schema = tenants.any_tenant()
    port = tenants.cluster.sql[node]
    seconds = {}

    began = time.monotonic()
    with connect(port, database, schema) as session:
        session.execute("SELECT * FROM t3 WHERE id = 1")
        seconds["a login and its first statement"] = time.monotonic() - began

        name = f"new{next(NUMBERS)}"
        migration = [
            *table_statements(schema, name, "t0"),
            f"ALTER TABLE {name} ADD COLUMN note text",
            f"CREATE FUNCTION {name}() RETURNS int RETURN 1",
            f"DROP FUNCTION {name}",
            f"DROP TABLE {name}",
        ]
        seconds["DDL"] = sum(seconds_of(session.execute, statement) for statement in migration)

        for step, statement in zip(["adding a tenant", "dropping a tenant"], tenants.guest_statements()):
            seconds[step] = seconds_of(session.execute, statement)

        scratch = "CREATE TEMP TABLE scratch (id int PRIMARY KEY) ON COMMIT DROP; INSERT INTO scratch VALUES (1)"
        seconds["a temporary table"] = seconds_of(session.execute, scratch)

        columns = f"SELECT * FROM information_schema.columns WHERE table_schema = '{schema}' AND table_name = 't3'"
        seconds["one table's columns"] = seconds_of(session.execute, columns)
        if session.execute(columns).rowcount != 5:
            raise SystemExit(f"{schema}.t3 has not five columns")

    seconds["\\d"] = describe_seconds(port, database, schema)
    return seconds


def describe_seconds(port, database, schema):
    """The time of psql's \\d for one table, without that of starting psql."""
    clock = "SELECT extract(epoch FROM clock_timestamp())"
    command = [reference_bin() / "psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-h", "127.0.0.1", "-p", str(port)]
    command += ["-U", "postgres", "-c", clock, "-c", "\\d t3", "-c", clock, database]
    environment = {**os.environ, "PGOPTIONS": f"-c search_path={schema}"}

    lines = subprocess.check_output(command, env=environment, text=True).splitlines()
    return float(lines[-1]) - float(lines[0])


def check_restart(tenants, checks):
    cluster = tenants.cluster
    node = len(cluster.sql) - 1

    def answers():
        with (
            contextlib.suppress(psycopg.OperationalError),
            connect(cluster.sql[node], *tenants.any_tenant()) as session,
        ):
            return session.execute("SELECT count(*) FROM t3").fetchone()

    cluster.kill(node)
    cluster.restart(node)
    _, seconds = wait_for("a restarted node answers", 300, answers)
    checks.at_most("a restarted node answers", seconds, RESTART_SECONDS_WALL, "s")


def check_memory(cluster, checks):
    checks.at_most("a node's peak memory", max(cluster.peak_bytes()) / 2**30, PEAK_GIB_WALL, "GiB")


def compare_sizes(layout, folder, options, checks):
    with start_cluster(folder, "few") as small_cluster, start_cluster(folder, "many") as large_cluster:
        few = layout(small_cluster, FEW_TENANTS)
        many = layout(large_cluster, options.tenants)
        few.create()

        with bystanders(large_cluster, checks):
            checks.say(f"{options.tenants:,} tenants were created in {seconds_of(many.create):.0f} s")
            nodes = itertools.islice(itertools.cycle(range(large_cluster.count)), ROUNDS)
            rounds = [(measure_tenant(few, node), measure_tenant(many, node)) for node in nodes]

        for step in rounds[0][0]:
            few_ms, many_ms = (1000 * statistics.median(run[step] for run in runs) for runs in zip(*rounds))
            checks.ratio(step, many_ms, few_ms, GROWTH_WALL, "ms")
        check_memory(large_cluster, checks)
        check_restart(many, checks)


def databases(folder, options, checks):
    compare_sizes(DatabaseTenants, folder, options, checks)


def schemas(folder, options, checks):
    compare_sizes(SchemaTenants, folder, options, checks)


def copies(folder, _options, checks):
    statements = [f'CREATE EXTENSION "{name}"' for name in EXTENSIONS]
    statements += [f"CREATE TABLE t{n} (id uuid PRIMARY KEY DEFAULT uuid_generate_v4())" for n in range(100)]

    with start_cluster(folder, "flaredb") as cluster, Postgres(folder / "postgres") as postgres:
        seconds = {cluster: [], postgres: []}
        for system in seconds:
            execute(system, "CREATE DATABASE app")
            execute(system, ";".join(statements), "app")

        with bystanders(cluster, checks):
            for n, system in itertools.product(range(22), seconds):
                with connect(system.sql_port()) as session:
                    seconds[system].append(seconds_of(session.execute, f"CREATE DATABASE app{n} TEMPLATE app"))

    own_ms, peer_ms = (1000 * statistics.median(runs[-5:]) for runs in seconds.values())
    detail = f"{peer_ms / own_ms:.2f}, at least {COPY_SPEED_WALL} ({own_ms:.0f} against {peer_ms:.0f} ms)"
    checks.holds("the speed of copies 18 to 22", peer_ms / own_ms >= COPY_SPEED_WALL, detail)


def values(folder, _options, checks):
    rows = 100
    updates = 2000
    microseconds = {100: [], 1_000_000: []}

    with start_cluster(folder, "flaredb") as cluster, connect(cluster.sql_port()) as session:
        for size in microseconds:
            session.execute(f"CREATE TABLE d{size} (id int PRIMARY KEY, n int, v bytea)")
            for row in range(rows):
                session.execute(f"INSERT INTO d{size} VALUES (%s, 0, %b)", (row, os.urandom(size)))

        for size in [*microseconds] * 5:
            before = cluster.cpu_seconds()
            for n in range(updates):
                session.execute(f"UPDATE d{size} SET n = n + 1 WHERE id = %s", (n % rows,))
            microseconds[size].append((cluster.cpu_seconds() - before) * 1e6 / updates)

    short_us, long_us = map(statistics.median, microseconds.values())
    checks.ratio("UPDATE beside 1 MB", long_us, short_us, LONG_VALUE_WALL, "µs of CPU")


def dump(cluster, database):
    command = [reference_bin() / "pg_dump", "-h", "127.0.0.1", "-p", str(cluster.sql_port()), "-U", "postgres"]
    return subprocess.check_output([*command, "--restrict-key", "tenants", database])


def use_temporary_tables(port, count):
    with connect(port, "lasting") as session:
        for _ in range(count):
            session.execute(
                "CREATE TEMP TABLE x (p int PRIMARY KEY, q int DEFAULT 0) ON COMMIT DROP; INSERT INTO x VALUES (1)"
            )


def use_databases(cluster, count):
    with connect(cluster.sql_port()) as session:
        for _ in range(count):
            session.execute("CREATE DATABASE passing TEMPLATE lasting")
            session.execute("DROP DATABASE passing")


def age(folder, options, checks):
    with start_cluster(folder, "flaredb") as cluster:
        execute(cluster, "CREATE DATABASE lasting")
        execute(cluster, tenant_script("public"), "lasting")
        execute(cluster, "INSERT INTO t0 (code) SELECT generate_series(1, 10)", "lasting")
        first_dump = dump(cluster, "lasting")
        regions = len(cluster.ctl("region", "list"))

        with bystanders(cluster, checks), concurrent.futures.ThreadPoolExecutor() as pool:
            counts = itertools.repeat(-(-options.temporary_tables // len(cluster.sql)))
            seconds = seconds_of(list, pool.map(use_temporary_tables, cluster.sql, counts))
            checks.say(f"{options.temporary_tables:,} temporary tables took {seconds:.0f} s")

            seconds = seconds_of(use_databases, cluster, options.dropped_databases)
            checks.say(f"{options.dropped_databases:,} databases were copied and dropped in {seconds:.0f} s")

        cluster.ctl("cluster", "purge")
        checks.holds("the dump is unchanged", dump(cluster, "lasting") == first_dump)
        check_memory(cluster, checks)

        # Regions merge after an hour.
        _, seconds = wait_for("the regions merge", 4000, lambda: len(cluster.ctl("region", "list")) <= regions, every=5)
        checks.say(f"the count of regions is {regions} again, after {seconds:.0f} s")


PARTS = {part.__name__: part for part in (databases, schemas, copies, values, age)}


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench tenants", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="*", choices=[[], *PARTS])
    parser.add_argument("--tenants", type=positive, default=10_000)
    parser.add_argument("--temporary-tables", type=positive, default=200_000)
    parser.add_argument("--dropped-databases", type=positive, default=2_000)
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()

    checks = Checks()
    for name in options.parts or PARTS:
        print(name, flush=True)
        with tempfile.TemporaryDirectory(prefix="flaredb-tenants-", dir=options.dir) as folder:
            os.chmod(folder, 0o755)
            PARTS[name](pathlib.Path(folder), options, checks)
    checks.end()


if __name__ == "__main__":
    main()
