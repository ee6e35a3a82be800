"""The cost of analysing statements: three nodes, compared with PostgreSQL with two synchronous standbys.

    ./dev bench analysis [first] [explain] [orm] [objects] [history] [--rounds 3] [--baseline BINARY] [--dir FOLDER]

first     the shop's short statements, each with a text that the server has never seen
explain   EXPLAIN of the shop's five-way join, also with new texts
orm       SQLAlchemy creates 300 tables and alters each, and then reflects them
objects   new statements over a view and a function, with 10,000 of each in the database and with 10
history   new statements before and after 50,000 temporary tables

A speed is PostgreSQL's time divided by FlareDB's. The command fails when a limit is missed.
"""

import argparse
import itertools
import random
import re
import statistics
import subprocess
import sys
import time

import sqlalchemy as sa

from bench import application
from bench.application import check_history as check
from bench.application import line
from tests.harness import pgbench

FIRST_WALL, EXPLAIN_WALL, ORM_WALL, GROWTH_WALL = 0.7, 0.7, 0.5, 1.2
ORDERS = application.MIN_ORDERS
REPEATS = 400
TABLES = 300
NUMBERS = itertools.count()


def run_script(system, texts, database="postgres"):
    """The seconds that psql takes for the statements."""
    command = [
        "psql",
        "-XqAt",
        "-h",
        "127.0.0.1",
        "-p",
        str(system.sql_port()),
        "-U",
        "postgres",
        "-v",
        "ON_ERROR_STOP=1",
        database,
    ]
    began = time.monotonic()
    subprocess.run(command, input="\n".join(texts), text=True, check=True, stdout=subprocess.DEVNULL)
    return time.monotonic() - began


def unseen(statement):
    """A statement with random values, and with a comment that no other has.

    Comments are part of the key of FlareDB's plan cache.
    """
    limits = {"o": ORDERS, "c": ORDERS // 10, "p": ORDERS // 20, "k": 1000}
    values = {name: str(random.randint(1, limit)) for name, limit in limits.items()}
    text = re.sub(r"(?<!:):([ocpk])\b", lambda found: values[found[1]], statement)
    return text.removesuffix(";") + f" /* {next(NUMBERS)} */;"


def speed(name, systems, options, measure):
    runs = [measure(system) for system in systems * options.rounds]
    seconds = [statistics.median(runs[at :: len(systems)]) for at in range(len(systems))]
    line(name, seconds[1] / seconds[0], *(f"{took:.3f} s" for took in seconds))
    return seconds[1] / seconds[0]


def speed_of_new_texts(name, statement, systems, options):
    def measure(system):
        """The time without that of starting psql and a session."""
        return run_script(system, [unseen(statement) for _ in range(REPEATS + 1)]) - run_script(
            system, [unseen(statement)]
        )

    return speed(name, systems, options, measure)


def shop_queries(options):
    """The shop's short statements that are one query each."""
    scripts = {
        name: re.sub(r"^\\.*\n", "", text, flags=re.M).strip()
        for name, text in application.statements("statements.sql", options).items()
    }
    return {name: text for name, text in scripts.items() if text.count(";") == 1 and re.match("SELECT|WITH", text)}


def first(systems, options):
    speeds = [speed_of_new_texts(name, text, systems, options) for name, text in shop_queries(options).items()]
    mean = statistics.geometric_mean(speeds)
    return check("first execution, geometric mean", mean, FIRST_WALL, mean >= FIRST_WALL)


def explain(systems, options):
    ratio = speed_of_new_texts(
        "EXPLAIN of five tables", "EXPLAIN " + shop_queries(options)["five tables by key"], systems, options
    )
    return check("EXPLAIN", ratio, EXPLAIN_WALL, ratio >= EXPLAIN_WALL)


def orm(systems, options):
    def engine(system):
        return sa.create_engine(f"postgresql://postgres@127.0.0.1:{system.sql_port()}/orm", poolclass=sa.pool.NullPool)

    def migrate(system):
        pgbench.execute(system, "DROP DATABASE IF EXISTS orm", "CREATE DATABASE orm")
        model = sa.MetaData()
        for n in range(TABLES):
            sa.Table(
                f"t{n}",
                model,
                sa.Column("id", sa.BigInteger, primary_key=True),
                sa.Column("parent", sa.ForeignKey(f"t{n // 2}.id"), index=True),
                sa.Column("title", sa.String(80), unique=True, comment="shown in lists"),
                sa.Column("amount", sa.Numeric(10, 2), sa.CheckConstraint("amount >= 0"), server_default="0"),
            )
        began = time.monotonic()
        with engine(system).begin() as connection:
            model.create_all(connection)
            for name in model.tables:
                connection.execute(sa.text(f"ALTER TABLE {name} ADD COLUMN made timestamptz DEFAULT now()"))
        return time.monotonic() - began

    def reflect(system):
        model, began = sa.MetaData(), time.monotonic()
        model.reflect(engine(system))
        if sum(len(table.columns) for table in model.tables.values()) != 5 * TABLES:
            sys.exit(f"{system.name} shows other columns than were created")
        return time.monotonic() - began

    ratio = min(speed(f"ORM: {step.__name__} {TABLES} tables", systems, options, step) for step in (migrate, reflect))
    return check("ORM, the slower step", ratio, ORM_WALL, ratio >= ORM_WALL)


def objects(systems, options):
    system, counts = systems[0], (10, 10_000)
    for count in counts:
        pgbench.execute(system, f"CREATE DATABASE objects_{count}")
        pair = "CREATE FUNCTION f{0}(int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN $1; END'; CREATE VIEW v{0} AS SELECT id FROM t;"
        batches = (" ".join(map(pair.format, range(start, min(start + 100, count)))) for start in range(0, count, 100))
        run_script(
            system,
            ["CREATE TABLE t (id int PRIMARY KEY);", *(f"BEGIN; {batch} COMMIT;" for batch in batches)],
            f"objects_{count}",
        )

    def analyse(count):
        texts = [unseen(f"EXPLAIN SELECT f{n % 10}(id) + 1 FROM v{n % 10} WHERE id > :k;") for n in range(5 * REPEATS)]
        return run_script(system, texts, f"objects_{count}")

    runs = [analyse(count) for count in counts * options.rounds]
    growth = statistics.median(runs[1::2]) / statistics.median(runs[::2])
    return check("time with 10,000 functions and views ÷ with 10", growth, GROWTH_WALL, growth <= GROWTH_WALL)


def history(systems, options):
    system = systems[0]
    pgbench.execute(system, "CREATE DATABASE history")
    run_script(system, ["CREATE TYPE mood AS ENUM ('sad'); CREATE TABLE t (id int PRIMARY KEY, m mood);"], "history")

    def after(count):
        """The time of new statements after more temporary tables."""
        use = "BEGIN; CREATE TEMP TABLE s{0} (id int, note text) ON COMMIT DROP; INSERT INTO s{0} VALUES (1, 'a'); TABLE s{0}; COMMIT;"
        run_script(system, [use.format(next(NUMBERS)) for _ in range(count)], "history")
        query = "SELECT to_json(t), m::text FROM t WHERE id > :k;"
        runs = [
            run_script(system, [unseen(query) for _ in range(5 * REPEATS)], "history") for _ in range(options.rounds)
        ]
        return statistics.median(runs)

    # The first tables fill the caches that have a limit.
    early = after(options.temporary // 10)
    growth = after(options.temporary) / early
    return check(
        f"time after {options.temporary:,} temporary tables ÷ before", growth, GROWTH_WALL, growth <= GROWTH_WALL
    )


def main():
    parts = {part.__name__: part for part in (first, explain, orm, objects, history)}
    parser = argparse.ArgumentParser(
        prog="./dev bench analysis", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="*", help=", ".join(parts))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--temporary", type=int, default=50_000, help="the number of temporary tables in `history`")
    parser.add_argument("--baseline", help="the binary of another build of FlareDB")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    parser.set_defaults(workload="shop", only="", pinned=False)
    options = parser.parse_args()
    if unknown := set(options.parts) - set(parts):
        parser.error(f"no such part: {', '.join(unknown)}")
    with application.loaded(options, ORDERS) as systems:
        line("", "speed", *(system.name for system in systems))
        results = [parts[name](systems, options) for name in options.parts or parts]
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
