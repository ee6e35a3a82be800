"""Analytical queries give PostgreSQL's answers on three nodes: the 99 of TPC-DS, and those of reports_page_views.sql.

    ./dev compat reports [--scale 0.02] [--queries ds14 pv3 ...] [--python PYTHON]

DuckDB's extension `tpcds` supplies TPC-DS's data and queries; pip installs it into the cache folder unless --python has
it. Each table with some thousand rows is cut into three regions, which different nodes lead. Each query runs with the
default settings, and with columnar and distributed plans forced. Names, types and values are compared as text. Where
ORDER BY leaves ties, any legal order and any legal choice at a LIMIT is accepted. The suite fails on a difference, on
an internal error of the columnar engine, and when PostgreSQL gives no answer to compare with.
"""

import argparse
import collections
import contextlib
import pathlib
import re
import tempfile
import time

import psycopg

from tests.harness import systems, tables
from tests.harness.checks import Checks
from tests.harness.duckdb_process import DuckDB, copy_file, with_primary_key
from tests.harness.servers import Postgres

NODES = 3
MODES = {"default": "", "forced": "-c flaredb.columnar=force -c flaredb.distribute=force"}
# With nested loops, PostgreSQL takes minutes for the joins of WITH queries whose rows it underestimates.
REFERENCE_OPTIONS = "-c enable_nestloop=off -c jit=off -c work_mem=64MB -c max_parallel_workers_per_gather=0"
# The primary keys of TPC-DS's fact tables. That of any other table is its first column.
KEYS = {
    "store_sales": "ss_item_sk, ss_ticket_number",
    "store_returns": "sr_item_sk, sr_ticket_number",
    "catalog_sales": "cs_item_sk, cs_order_number",
    "catalog_returns": "cr_item_sk, cr_order_number",
    "web_sales": "ws_item_sk, ws_order_number",
    "web_returns": "wr_item_sk, wr_order_number",
    "inventory": "inv_date_sk, inv_item_sk, inv_warehouse_sk",
}
PAGE_VIEWS_AT_SCALE_1, SPLIT_ROWS = 3_000_000, 1_000
LAST_LIMIT = re.compile(r"\s+LIMIT\s+\d+$", re.IGNORECASE)
REASON_LETTERS = 100
DIVISION_BY_ZERO, SYNTAX_ERROR = "22012", "42601"
# `columns` has the name and the type's oid of each column, and `rows` has tuples of texts.
# `error` is a psycopg.Error or None.
Answer = collections.namedtuple("Answer", "columns rows error")


def connect(system, options=""):
    return psycopg.connect(
        f"postgresql://postgres@127.0.0.1:{system.sql_port()}/reports",
        autocommit=True,
        prepare_threshold=None,
        options=options,
    )


def ask(session, query):
    try:
        result = session.execute(query).pgresult
    except psycopg.Error as error:
        if session.closed:
            raise SystemExit(f"the session was lost ({error}) in: {query}") from None
        return Answer([], [], error)
    fields = range(result.nfields)
    rows = [tuple(result.get_value(row, field) for field in fields) for row in range(result.ntuples)]
    return Answer([(result.fname(field), result.ftype(field)) for field in fields], rows, None)


def first_misplaced_row(reference, query, wanted, rows):
    """The position of the first of `rows` that `query` cannot have there, or None.

    `wanted` is one legal answer, of the same length.

    Where the two differ, PostgreSQL returns all rows up to the end of that position's ties. Those are the legal
    choices.
    """
    end = 0
    while (at := next((at for at in range(end, len(rows)) if rows[at] != wanted[at]), None)) is not None:
        ties = ask(reference, f"{LAST_LIMIT.sub('', query)}\nFETCH FIRST {at + 1} ROWS WITH TIES")
        if ties.error:
            # WITH TIES is a syntax error without ORDER BY. Then any order is legal.
            return (
                None
                if ties.error.sqlstate == SYNTAX_ERROR and collections.Counter(rows) == collections.Counter(wanted)
                else at
            )
        end = len(ties.rows)
        if collections.Counter(rows[:end]) - collections.Counter(ties.rows):
            return at
    return None


def difference(reference, query, wanted, found):
    """Says how FlareDB's answer `found` differs from PostgreSQL's answer `wanted`, or returns None."""
    if wanted.error or found.error:
        if wanted.error and found.error and wanted.error.sqlstate == found.error.sqlstate:
            return None
        return "; ".join(
            f"{name}: {systems.error_kind(answer.error)}"
            for name, answer in [("PostgreSQL", wanted), ("FlareDB", found)]
            if answer.error
        )
    if found.columns != wanted.columns:
        return f"the columns {found.columns} instead of {wanted.columns}"
    if len(found.rows) != len(wanted.rows):
        return f"{len(found.rows)} rows instead of {len(wanted.rows)}"
    at = first_misplaced_row(reference, query, wanted.rows, found.rows)
    return None if at is None else f"row {at + 1} is {found.rows[at]} instead of {wanted.rows[at]}"


class Mode:
    """A session of FlareDB with the settings of one of MODES, and the names of the queries by their outcome."""

    def __init__(self, name, session):
        self.name, self.session = name, session
        self.wrong, self.columnar, self.distributed, self.reasons = [], [], [], collections.defaultdict(list)

    def run(self, reference, name, query, wanted):
        """Compares one query, and records where it has run. Returns its seconds."""
        began, found = time.monotonic(), ask(self.session, query)
        seconds = time.monotonic() - began
        if text := difference(reference, query, wanted, found):
            print(f"{name}, {self.name}: {text}", flush=True)
            self.wrong.append(name)
        if not found.error:
            self.classify(name, ask(self.session, f"EXPLAIN (ANALYZE, VERBOSE, COSTS OFF) {query}"))
        return seconds

    def classify(self, name, explanation):
        if explanation.error:
            print(f"{name}, {self.name}: EXPLAIN fails: {systems.error_kind(explanation.error)}", flush=True)
            self.wrong.append(name)
            return
        plan = "\n".join(line.decode() for (line,) in explanation.rows)
        # A columnar node shows its row plan if the engine has not run, or has given up.
        blocks, row_plans = (
            len(re.findall(rf"^[ >-]*{title}\b", plan, re.MULTILINE)) for title in ("Custom Scan", "Row Plan")
        )
        # A reason ends with the names of the block's tables, in parentheses.
        reasons = {
            reason[:REASON_LETTERS] for reason in re.findall(r"(?m)Row Executor: (.*?)(?: \([^()\n]*\))?$", plan)
        }
        reasons |= {"the row plan of a columnar node has run"} if row_plans else set()
        if blocks > row_plans:
            self.columnar.append(name)
            self.distributed += [name] if re.search(r"\bStage\b", plan) else []
        elif not reasons:
            reasons = {"EXPLAIN gives no reason"}
        for reason in reasons:
            self.reasons[reason].append(name)

    def report(self, checks):
        checks.holds(f"{self.name}: the answers equal PostgreSQL's", not self.wrong, " ".join(self.wrong))
        faulty = sorted(
            {name for reason, names in self.reasons.items() if reason.startswith("Internal error") for name in names}
        )
        checks.holds(
            f"{self.name}: the row executor hides no internal error of the columnar engine",
            not faulty,
            " ".join(faulty),
        )
        count = lambda names: ", ".join(
            f"{sum(name.startswith(prefix) for name in names)} {prefix}" for prefix in ("ds", "pv")
        )
        checks.say(
            f"       ran a block on the columnar engine: {count(self.columnar)}; in stages: {count(self.distributed)}"
        )
        for reason, names in sorted(self.reasons.items(), key=lambda pair: -len(pair[1])):
            checks.say(f"       {len(names)} with a block on the row executor, {reason}: {' '.join(names)}")


def generate(folder, options):
    """Writes the files of the tables.

    Returns their CREATE TABLE and their primary key by their names, and the queries by theirs.
    """
    script = pathlib.Path(__file__).with_name("reports_page_views.sql").read_text()
    table, *page_view_queries = (
        part.strip() for part in re.sub(r"(?m)^--.*\n", "", script).split(";\n") if part.strip()
    )
    with DuckDB(":memory:", ["tpcds"], options.python) as generator:
        generator.rows(f"CALL dsdgen(sf = {options.scale})")
        generator.rows(f"SET VARIABLE views = {round(options.scale * PAGE_VIEWS_AT_SCALE_1)}; {table}")
        definitions = {
            name: re.sub(r"\bDOUBLE\b", "float8", definition) for name, definition in generator.export(folder).items()
        }
        queries = {
            f"ds{number}": query.strip().removesuffix(";").strip()
            for number, query in generator.rows("FROM tpcds_queries()")
        }
    queries |= {f"pv{number}": query for number, query in enumerate(page_view_queries, 1)}
    if unknown := set(options.queries or []) - set(queries):
        raise SystemExit(f"no such queries: {' '.join(sorted(unknown))}")
    keyed = {
        name: (definition, KEYS.get(name) or re.search(r"\((\w+)", definition)[1])
        for name, definition in definitions.items()
    }
    return keyed, {name: queries[name] for name in options.queries or queries}


def load(system, folder, definitions):
    with psycopg.connect(host="127.0.0.1", port=system.sql_port(), user="postgres", autocommit=True) as session:
        session.execute("CREATE DATABASE reports TEMPLATE template0 ENCODING 'UTF8' LC_COLLATE 'C' LC_CTYPE 'C.UTF-8'")
    with connect(system) as session:
        for name, (definition, key) in definitions.items():
            session.execute(with_primary_key(definition, key))
            copy_file(session, folder, name)
        session.execute("ANALYZE")


def spread(cluster, reference, definitions):
    """Cuts each large table into equal parts, one for each node."""
    cluster.freeze_placement()
    fractions = [part / NODES for part in range(1, NODES)]
    with connect(cluster) as session:
        for name, (_, key) in definitions.items():
            borders = f"percentile_disc(ARRAY{fractions}) WITHIN GROUP (ORDER BY {key.split(',')[0]})"
            rows, keys = reference.execute(f"SELECT count(*), {borders} FROM {name}").fetchone()
            if rows >= SPLIT_ROWS:
                tables.cut(session, name, keys)
        tables.spread_leaders(cluster, session, definitions)


def compare(reference, modes, queries):
    checks, unanswered, empty = Checks(), [], []
    print("query   rows PostgreSQL", *(f"{mode.name:>10}" for mode in modes))
    for name, query in queries.items():
        began, wanted = time.monotonic(), ask(reference, query)
        seconds = [time.monotonic() - began]
        # Small scales leave some divisors 0. FlareDB must then fail too.
        if wanted.error and wanted.error.sqlstate != DIVISION_BY_ZERO:
            print(f"{name}, PostgreSQL: {systems.error_kind(wanted.error)}", flush=True)
            unanswered.append(name)
            continue
        empty += [] if any(any(row) for row in wanted.rows) else [name]
        seconds += [mode.run(reference, name, query, wanted) for mode in modes]
        print(f"{name:<5} {len(wanted.rows):>6}", *(f"{took:10.3f}" for took in seconds), flush=True)
    checks.holds(f"PostgreSQL answers all {len(queries)} queries", not unanswered, " ".join(unanswered))
    checks.say(f"       {len(empty)} answers have no value at this scale: {' '.join(empty)}")
    for mode in modes:
        mode.report(checks)
    checks.holds("forced plans are distributed", modes[-1].distributed)
    return checks


def main():
    parser = argparse.ArgumentParser(
        prog="./dev compat reports", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--scale", type=float, default=0.02, help=f"that of TPC-DS; scale 1 has {PAGE_VIEWS_AT_SCALE_1:,} page views"
    )
    parser.add_argument("--queries", nargs="+", metavar="NAME", help="only these: ds1 to ds99, and pv1 and so on")
    parser.add_argument("--timeout", type=int, default=120, help="seconds for one query")
    parser.add_argument("--python", help="one that has the packages duckdb and duckdb-extension-tpcds")
    options = parser.parse_args()
    timeout = f"-c statement_timeout={options.timeout}s -c TimeZone=UTC"
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-reports-")))
        folder.chmod(0o755)
        stack.enter_context(systems.logs_on_failure(folder))
        definitions, queries = generate(folder, options)
        postgres = stack.enter_context(Postgres(folder / "postgres", standbys=0))
        cluster = stack.enter_context(systems.flaredb(folder / "flaredb", NODES))
        for system in (postgres, cluster):
            load(system, folder, definitions)
        reference = connect(postgres, f"{timeout} {REFERENCE_OPTIONS}")
        spread(cluster, reference, definitions)
        checks = compare(
            reference,
            [Mode(name, connect(cluster, f"{timeout} {settings}")) for name, settings in MODES.items()],
            queries,
        )
    checks.end()


if __name__ == "__main__":
    main()
