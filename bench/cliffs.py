"""Joins, groups, windows and subqueries over every type: three nodes, compared with PostgreSQL, with default settings.

    ./dev bench cliffs [--rows 2000 20000] [--only PATTERN] [--worst 25] [--timeout 10] [--nodes 3] [--dir FOLDER]

Each statement runs with unique, repeated and skewed keys, at each size, on both systems in turns. Its name, which
`--only` searches, is like `inet: not in, skewed`. The worst ones run again, several times, and are printed: first by
how much faster than the rows their CPU time grows, then by their CPU time divided by PostgreSQL's.

CPU time is that of all nodes together, and of PostgreSQL's backend without parallel workers. The command fails when
answers differ, when a statement fails or is stopped, or when a ratio is above 15.
"""

import argparse
import contextlib
import dataclasses
import math
import pathlib
import re
import sys
import tempfile
import time

import psycopg

from tests.harness import pgbench
from tests.harness.servers import FlareDB, Postgres

LIMIT = 15
ROUNDS = 3
# A round repeats a statement until it has used this much CPU time.
ROUND_MS = 20

SETUP = [
    *(f"CREATE EXTENSION {name}" for name in ("citext", "cube", "hstore", "ltree", "vector")),
    "CREATE TYPE mood AS ENUM ('sad', 'calm', 'glad')",
    "CREATE TYPE pair AS (n int, t text)",
    "CREATE TYPE login AS (n int, t citext)",
    "CREATE DOMAIN positive AS int CHECK (VALUE >= 0)",
    "CREATE DOMAIN address AS inet",
    "CREATE COLLATION english (provider = icu, locale = 'en')",
    "CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false)",
    "SET timezone = 'Europe/Vienna'",
]
WORD = "'k' || lpad(n::text, 7, '0')"
DAY = "date '2000-01-01' + n"
# Each type, with its value for the number `n`.
TYPES = {
    "int2": "n % 32768",
    "int4": "n",
    "int8": "n",
    "float4": "n",
    "float8": "n",
    "numeric": "n",
    "numeric(12, 2)": "n",
    "money": "n",
    "oid": "n",
    "positive": "n",
    "bool": "n % 2 = 0",
    "mood": "(enum_range(NULL::mood))[n % 3 + 1]",
    "text": WORD,
    "varchar(20)": WORD,
    "char(12)": WORD,
    "name": WORD,
    "text COLLATE english": WORD,
    "text COLLATE caseless": WORD,
    "citext": WORD,
    "bytea": "int4send(n)",
    "uuid": "md5(n::text)",
    "date": DAY,
    "timestamp": DAY,
    "timestamptz": DAY,
    "time": "time '00:00' + n * interval '1 ms'",
    "timetz": "timetz '00:00+02' + n * interval '1 ms'",
    "interval": "n * interval '1 min'",
    "inet": "inet '10.0.0.0' + n",
    "cidr": "inet '10.0.0.0' + n",
    "address": "inet '10.0.0.0' + n",
    "macaddr": "lpad(to_hex(n), 12, '0')",
    "pg_lsn": "'0/' || to_hex(n)",
    "bit(32)": "n",
    "jsonb": "jsonb_build_object('k', n)",
    "int4[]": "ARRAY[n, 1]",
    "text[]": f"ARRAY[{WORD}]",
    "text[] COLLATE english": f"ARRAY[{WORD}]",
    "citext[]": f"ARRAY[{WORD}]",
    "int4range": "int4range(n, n + 2)",
    "tstzrange": f"tstzrange({DAY}, {DAY} + 1)",
    "int4multirange": "int4multirange(int4range(n, n + 2))",
    "pair": "ROW(n, 'x')",
    "login": "ROW(n, 'x')",
    "tsvector": WORD,
    "hstore": "hstore('k', lpad(n::text, 7, '0'))",
    "ltree": f"'top.' || {WORD}",
    "cube": "cube(n)",
    "vector(2)": "ARRAY[n, 1]",
}
# These have no unique keys, so the result of a join would be quadratic.
FEW_VALUES = {"bool", "mood"}
# PostgreSQL cannot hash these, so its NOT IN is quadratic.
NOT_HASHED = {"money", "bit(32)", "tsvector", "cube", "vector(2)"}
# PostgreSQL compares all pairs of rows to join these, and so times out above the size that follows.
NOT_JOINED = {"vector(2)"}
QUADRATIC_ROWS = 5_000
# Each column of a type's table, with the number of its value in the row `id`. A fifth of the skewed keys are equal.
KEYS = {"unique": "id", "repeated": "id % 20", "skewed": "CASE WHEN id % 5 = 0 THEN 1 ELSE id END"}

# `{t}` and `{other}` are tables, and `{k}` is one of the keys.
JOINS = {
    "join": 'SELECT count(*), sum(b.id) FROM {t} a JOIN {other} b ON a.{k} = b."unique"',
    "in": "SELECT count(*), sum(id) FROM {t} WHERE {k} IN (SELECT {k} FROM {other} WHERE id % 4 = 0)",
    "not exists": "SELECT count(*) FROM {t} a WHERE NOT EXISTS (SELECT FROM {other} b WHERE b.{k} = a.{k} AND b.id % 4 = 0)",
}
SHAPES = {
    **JOINS,
    "not in": "SELECT count(*) FROM {t} WHERE ({k}, id % 2) NOT IN (SELECT {k}, id % 3 FROM {t} WHERE id % 4 = 0)",
    "group": "SELECT count(*), max(n) FROM (SELECT count(*) n FROM {t} GROUP BY {k}) g",
    "distinct": "SELECT count(DISTINCT {k}) FROM {t}",
    "except": "SELECT count(*) FROM (SELECT {k} FROM {t} EXCEPT SELECT {k} FROM {t} WHERE id % 4 = 0) e",
    "window": "SELECT sum(n) FROM (SELECT row_number() OVER (PARTITION BY {k} ORDER BY id) n FROM {t}) w",
}
TYPE_PAIRS = [
    ("int2", "int8"),
    ("int4", "numeric"),
    ("int4", "float8"),
    ("float4", "float8"),
    ("numeric", "numeric(12, 2)"),
    ("positive", "int8"),
    ("name", "text"),
    ("varchar(20)", "char(12)"),
    ("citext", "text"),
    ("date", "timestamp"),
    ("date", "timestamptz"),
    ("timestamptz", "timestamp"),
    ("cidr", "address"),
]
# Shapes whose cost does not depend on the type. They run over `int4`.
INTEGER_SHAPES = {
    "full join": 'SELECT count(*) FROM {t} a FULL JOIN {t} b ON a.{k} = b."unique" + 5',
    "join of rows": 'SELECT count(*) FROM (SELECT ROW({k}, 1) r FROM {t} OFFSET 0) a JOIN (SELECT ROW("unique", 1) r FROM {t} OFFSET 0) b USING (r)',
    "left join, is null": "SELECT count(*) FROM {t} a LEFT JOIN {t} b ON b.{k} = a.{k} + 1 WHERE b.{k} IS NULL",
    "exists, <>": "SELECT count(*) FROM {t} a WHERE EXISTS (SELECT FROM {t} b WHERE b.{k} = a.{k} AND b.id <> a.id)",
    "exists, two tests": "SELECT count(*) FROM {t} a WHERE EXISTS (SELECT FROM {t} b WHERE b.{k} = a.{k} AND b.id <> a.id AND b.id + a.id > 9)",
    "exists or": "SELECT count(*) FROM {t} a WHERE id < 9 OR EXISTS (SELECT FROM {t} b WHERE b.{k} = a.{k} + 1)",
    "in as a value": "SELECT count(*) FILTER (WHERE {k} IN (SELECT {k} + 1 FROM {t})) FROM {t}",
    "not in, one column": "SELECT count(*) FROM {t} WHERE {k} NOT IN (SELECT {k} + 1 FROM {t})",
    "scalar by key": "SELECT sum((SELECT b.id FROM {t} b WHERE b.id = a.{k})) FROM {t} a",
    "range of keys": "SELECT count(*) FROM {t} a JOIN {t} b ON b.id BETWEEN a.{k} AND a.{k} + 2",
    "intersect all": "SELECT count(*) FROM (SELECT {k} FROM {t} INTERSECT ALL SELECT {k} + 1 FROM {t}) i",
    "union": "SELECT count(*) FROM (SELECT {k} FROM {t} UNION SELECT {k} + 1 FROM {t}) u",
    "distinct on": "SELECT sum(id) FROM (SELECT DISTINCT ON ({k}) id FROM {t} ORDER BY {k}, id DESC) d",
    "distinct in groups": "SELECT sum(n) FROM (SELECT count(DISTINCT id % 7) + sum(id) n FROM {t} GROUP BY {k}) g",
    "median in groups": "SELECT sum(n) FROM (SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY id) n FROM {t} GROUP BY {k}) g",
    "rollup": "SELECT count(*) FROM (SELECT count(*) FROM {t} GROUP BY ROLLUP ({k}, id % 3)) g",
    "total of a partition": "SELECT sum(n) FROM (SELECT sum(id) OVER (PARTITION BY {k}) n FROM {t}) w",
    "running total of peers": "SELECT sum(n) FROM (SELECT sum(id) OVER (ORDER BY {k}) n FROM {t}) w",
    "moving total": "SELECT sum(n) FROM (SELECT sum(id) OVER (PARTITION BY {k} ORDER BY id ROWS 500 PRECEDING) n FROM {t}) w",
    "remaining total": "SELECT sum(n) FROM (SELECT sum(id) OVER (ORDER BY {k} RANGE BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING) n FROM {t}) w",
    "rank and lag": "SELECT sum(n) FROM (SELECT rank() OVER (ORDER BY {k}) + lag(id) OVER (PARTITION BY {k} ORDER BY id) n FROM {t}) w",
}

# The tables of an application, in which one customer has a fifth of the orders. `plain_orders` has no index.
REPORT_TABLES = [
    """CREATE TABLE hosts_{rows} AS SELECT g id, inet '10.0.0.0' + g ip, jsonb_build_object('k', g) j, g % 20 k
       FROM generate_series(1, {rows} / 4) g""",
    """CREATE TABLE orders_{rows} AS SELECT g id, CASE WHEN g % 5 = 0 THEN 1 ELSE g % 9000 END u, g % 3 k,
       timestamptz '2025-01-01' + g * interval '10 min' AS at FROM generate_series(1, {rows} * 5) g""",
    "CREATE INDEX ON orders_{rows} (u, at)",
    "CREATE TABLE plain_orders_{rows} AS SELECT * FROM orders_{rows} WHERE id <= {rows} / 2",
    "ANALYZE hosts_{rows}, orders_{rows}, plain_orders_{rows}",
]
NO_LATER_ORDER = "SELECT count(*) FROM {table}_{{rows}} a WHERE NOT EXISTS (SELECT FROM {table}_{{rows}} b WHERE b.u = a.u AND {test})"
REPORTS = {
    "join on an address": "SELECT count(*) FROM hosts_{rows} a JOIN hosts_{rows} b USING (ip)",
    "join on a field": "SELECT count(*) FROM hosts_{rows} a JOIN hosts_{rows} b ON a.j -> 'k' = b.j -> 'k'",
    "pairs not in": "SELECT count(*) FROM hosts_{rows} WHERE (id, k) NOT IN (SELECT u, k FROM orders_{rows})",
    "in three values": "SELECT count(*) FROM orders_{rows} WHERE k IN (SELECT k FROM orders_{rows} WHERE u > 100)",
    "last order": NO_LATER_ORDER.format(table="orders", test="b.at > a.at"),
    "last order without an index": NO_LATER_ORDER.format(table="plain_orders", test="b.at > a.at"),
    "last order with ties": NO_LATER_ORDER.format(table="plain_orders", test="(b.at, b.id) > (a.at, a.id)"),
    "no order within an hour": NO_LATER_ORDER.format(table="orders", test="b.at > a.at AND b.at < a.at + '1 hour'")
    + " AND a.id % 50 = 0",
    "orders within an hour": """SELECT count(*) FROM orders_{rows} a JOIN orders_{rows} b
        ON b.u = a.u AND b.at > a.at AND b.at < a.at + '1 hour' WHERE a.id % 50 = 0""",
    "orders by day": """SELECT d, count(id) FROM generate_series(date '2025-01-01', date '2025-12-31', '1 day') d
        LEFT JOIN orders_{rows} ON at::date = d GROUP BY d ORDER BY d""",
    "loop over a jsonb array": """DO $$DECLARE a jsonb; s bigint := 0; BEGIN
        SELECT jsonb_agg(jsonb_build_object('k', g)) INTO a FROM generate_series(1, {rows} / 4) g;
        FOR i IN 0..{rows} / 4 - 1 LOOP s := s + (a -> i ->> 'k')::int; END LOOP;
        ASSERT s = ({rows} / 4)::bigint * ({rows} / 4 + 1) / 2; END$$""",
    "exceptions over a new table": """DO $$BEGIN
        CREATE TEMP TABLE x ON COMMIT DROP AS SELECT generate_series(1, {rows} / 2);
        FOR i IN 1..100 LOOP BEGIN INSERT INTO x VALUES (i); RAISE 'bad row'; EXCEPTION WHEN raise_exception THEN END; END LOOP;
        ASSERT (SELECT count(*) FROM x) = {rows} / 2; END$$""",
}


@dataclasses.dataclass
class Case:
    """One statement at one size."""

    name: str
    rows: int
    statement: str
    # The statements that create its tables, each list for one table or group of tables.
    tables: list[list[str]]
    # The CPU time of one run on FlareDB and on PostgreSQL.
    ms: tuple[float, float] = (0, 0)
    is_repeated: bool = False
    problem: str = ""

    def ratio(self):
        return self.ms[0] / self.ms[1]


class Session:
    """A connection, and the processes whose CPU time counts for its statements."""

    def __init__(self, connection, pids):
        self.connection = connection
        self.pids = pids

    def cpu_ms(self):
        # This is the id that clock_getcpuclockid(3) gives on Linux. /proc counts only ticks of 10 ms.
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids) * 1000

    def run(self, statement, least_ms=0):
        """The CPU time of one run and the answer. The statement is repeated until it has used `least_ms`."""
        began = self.cpu_ms()
        runs = 0
        while runs == 0 or self.cpu_ms() - began < least_ms:
            runs += 1
            try:
                cursor = self.connection.execute(statement)
            except psycopg.DatabaseError as error:
                if self.connection.closed:
                    raise
                return (self.cpu_ms() - began) / runs, error
        return (self.cpu_ms() - began) / runs, cursor.fetchall() if cursor.description else None


def table_of(type_name, rows):
    """The name of a type's table, and the statements that create it."""
    name = re.sub(r"\W+", "_", f"t_{type_name.replace('[]', '_array')}_{rows}").lower()
    columns = ", ".join(f'"{key}" {type_name}' for key in KEYS)
    value = f"({TYPES[type_name]})::{type_name}"
    values = ", ".join(re.sub(r"\bn\b", f"({number})", value) for number in KEYS.values())
    return name, [
        f"CREATE TABLE {name} (id int PRIMARY KEY, {columns})",
        f"INSERT INTO {name} SELECT id, {values} FROM generate_series(1, {rows}) id",
        f"ANALYZE {name}",
    ]


def cases_of(label, types, shapes, rows):
    """The cases of each shape and key, over the tables of two types."""
    table, create_table = table_of(types[0], rows)
    other, create_other = table_of(types[1], rows)
    for shape, text in shapes.items():
        if (shape == "join" and label in FEW_VALUES) or (shape == "not in" and label in NOT_HASHED):
            continue
        if shape in JOINS and label in NOT_JOINED and rows > QUADRATIC_ROWS:
            continue
        for key in KEYS:
            statement = text.format(t=table, other=other, k=f'"{key}"')
            yield Case(f"{label}: {shape}, {key}", rows, statement, [create_table, create_other])


def all_cases(rows):
    for name, text in REPORTS.items():
        tables = [[statement.format(rows=rows) for statement in REPORT_TABLES]]
        yield Case(f"report: {name}", rows, text.format(rows=rows), tables)
    yield from cases_of("int4", ("int4", "int4"), INTEGER_SHAPES, rows)
    for name in TYPES:
        yield from cases_of(name, (name, name), SHAPES, rows)
    for pair in TYPE_PAIRS:
        yield from cases_of(" = ".join(pair), pair, JOINS, rows)


def load(sessions, cases):
    tables = {tuple(table): None for case in cases for table in case.tables}
    for statement in [*SETUP, *(statement for table in tables for statement in table)]:
        for session in sessions:
            session.connection.execute(statement)


def measure(sessions, case, least_ms=0):
    """Runs a case on both systems, and keeps the least CPU time of each."""
    (own_ms, answer), (reference_ms, expected) = (session.run(case.statement, least_ms) for session in sessions)
    case.ms = (min(case.ms[0] or math.inf, own_ms), min(case.ms[1] or math.inf, reference_ms))

    if isinstance(answer, Exception):
        case.problem = f"FlareDB: {answer.diag.message_primary}"
    elif isinstance(expected, Exception):
        case.problem = f"PostgreSQL: {expected.diag.message_primary}"
    elif answer != expected:
        case.problem = f"DIFFERS: {answer[:3]} in place of {expected[:3]}"


def repeat(sessions, case):
    """Measures a case closely. Its first run has also planned it, and filled caches."""
    for _ in range(ROUNDS):
        if not case.is_repeated and not case.problem:
            measure(sessions, case, ROUND_MS)
    case.is_repeated = True


def worst(sessions, groups, badness, count):
    """The `count` groups of cases with the greatest `badness`. All their cases have been measured closely."""
    while True:
        top = sorted(groups, key=badness, reverse=True)[:count]
        rough = [case for group in top for case in group if not case.is_repeated]
        if not rough:
            return top
        for case in rough:
            repeat(sessions, case)


def growth(sizes):
    """The factor by which the CPU time of a row grows from the smallest size to the largest; 1 if it is linear."""
    small, large = sizes[0], sizes[-1]
    return (large.ms[0] / large.rows) / (small.ms[0] / small.rows)


def show(case, figure):
    times = " ".join(f"{ms:10.1f}" for ms in case.ms)
    print(f"{case.name:<48} {case.rows:>7} {times} {figure:7.1f} {case.problem}".rstrip(), flush=True)


def heading(title, figure):
    print(f"\n{title:<48} {'rows':>7} {'FlareDB':>10} {'PostgreSQL':>10} {figure:>7}")


def report(sessions, cases, count):
    """Prints the worst cases, and returns the worst ratio."""
    # A slow first run on PostgreSQL can hide a high ratio.
    for case in cases:
        if case.ratio() > LIMIT / 3:
            repeat(sessions, case)

    sizes_by_name = {}
    for case in cases:
        sizes_by_name.setdefault(case.name, []).append(case)
    heading("the fastest growth of the cost of a row", "growth")
    for sizes in worst(sessions, sizes_by_name.values(), growth, math.ceil(count / 3)):
        show(sizes[-1], growth(sizes))

    by_ratio = worst(sessions, [[case] for case in cases], lambda group: group[0].ratio(), count)
    heading("the worst, in ms of CPU", "ratio")
    for (case,) in by_ratio:
        show(case, case.ratio())
    return by_ratio[0][0].ratio()


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench cliffs", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=int, nargs="+", default=[2_000, 20_000], help="the sizes of the tables")
    parser.add_argument("--only", default="", help="a regular expression for the names of the statements to run")
    parser.add_argument("--worst", type=int, default=25, help="how many statements to print")
    parser.add_argument("--timeout", type=int, default=10, help="the seconds after which a statement is stopped")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--dir", help="where data goes")
    options = parser.parse_args()

    cases = [case for rows in sorted(options.rows) for case in all_cases(rows) if re.search(options.only, case.name)]
    if not cases or options.worst < 1:
        parser.error("no statement is selected")

    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-cliffs-", dir=options.dir))
        )
        folder.chmod(0o755)
        flaredb = stack.enter_context(FlareDB(folder / "flaredb", pinned=False, count=options.nodes))
        postgres = stack.enter_context(Postgres(folder / "postgres", standbys=0))
        own, reference = (stack.enter_context(pgbench.connect(system)) for system in (flaredb, postgres))
        sessions = [
            Session(own, [process.pid for process in flaredb.processes]),
            Session(reference, [reference.info.backend_pid]),
        ]

        load(sessions, cases)
        for session in sessions:
            session.connection.execute(f"SET statement_timeout = '{options.timeout}s'")

        for case in cases:
            measure(sessions, case)
            if case.problem:
                show(case, case.ratio())
        ratio = report(sessions, cases, options.worst)

    problems = sum(bool(case.problem) for case in cases)
    print(f"\n{len(cases)} statements, {problems} with a problem; the worst ratio is {ratio:.1f} (limit {LIMIT})")
    sys.exit(problems > 0 or ratio > LIMIT)


if __name__ == "__main__":
    main()
