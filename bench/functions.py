"""Functions and triggers over a large table: three nodes, compared with PostgreSQL with two synchronous standbys.

    ./dev bench functions [--rows 200000] [--rounds 9] [--baseline BINARY] [--dir FOLDER]

Prints median milliseconds. A statement is stopped after 10 s. Fails when answers differ, or when FlareDB's statement is stopped.
"""

import argparse
import contextlib
import math
import pathlib
import statistics
import sys
import tempfile
import time

import psycopg

from tests.harness import pgbench
from tests.harness.servers import FlareDB, Postgres

LIMIT_SECONDS = 10
SETUP = """
CREATE TABLE job (id int PRIMARY KEY, owner int, parent int, cost int, ready bool, note text);
INSERT INTO job SELECT n, n / 20, n / 2, n % 7, n > {rows} / 2, repeat('x', 100) FROM generate_series(1, {rows}) n;
CREATE INDEX ON job (owner);
CREATE INDEX ON job (id) WHERE ready;
CREATE TABLE event (owner int);
CREATE FUNCTION cost_of(int) RETURNS int LANGUAGE sql STABLE AS 'SELECT cost FROM job WHERE id = $1';
CREATE FUNCTION owned(int) RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM job WHERE owner = $1); END';
CREATE FUNCTION newest() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT max(id) FROM job); END';
CREATE FUNCTION total() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT sum(parent) FROM job); END';
CREATE FUNCTION take() RETURNS bool LANGUAGE sql AS
    'UPDATE job SET ready = false WHERE id = (SELECT id FROM job WHERE ready ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING ready';
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE job SET cost = cost WHERE owner = new.owner; RETURN new; END';
CREATE TRIGGER touch AFTER INSERT ON event FOR EACH ROW EXECUTE FUNCTION touch();
VACUUM ANALYZE
"""
STATEMENTS = {
    "function: one row by key": "SELECT cost_of(7)",
    "function: 100 calls by key": "SELECT sum(cost_of(n)) FROM generate_series(1, 100) n",
    "function: 20 rows by an index": "SELECT owned(7)",
    "function: max": "SELECT newest()",
    "function: sum of all rows": "SELECT total()",
    "function: take a job of a queue": "SELECT take()",
    "trigger: update 20 rows": "INSERT INTO event VALUES (7) RETURNING owner",
    "ORDER BY, LIMIT 3 and a function": "SELECT id, cost_of(id) FROM job ORDER BY id DESC LIMIT 3",
    "MERGE of one row": "MERGE INTO job USING (VALUES (7)) v (id) ON job.id = v.id WHEN MATCHED THEN UPDATE SET cost = cost",
    "WITH RECURSIVE, 11 rows": "WITH RECURSIVE up AS (SELECT 999 AS id UNION SELECT parent FROM job JOIN up USING (id)) SELECT sum(id) FROM up",
}


def timed(session, statement):
    """The milliseconds and the answer. A statement that is stopped takes infinitely long."""
    began = time.monotonic()
    try:
        cursor = session.execute(statement)
    except psycopg.errors.QueryCanceled:
        return math.inf, None
    return (time.monotonic() - began) * 1000, cursor.fetchall() if cursor.description else cursor.rowcount


def main():
    parser = argparse.ArgumentParser(prog="./dev bench functions", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=200_000)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--baseline", help="the binary of another build of FlareDB")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    failed = False
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-calls-", dir=options.dir)))
        folder.chmod(0o755)
        systems = [FlareDB(folder / "flaredb", pinned=False), Postgres(folder / "postgres")]
        if options.baseline:
            systems.append(FlareDB(folder / "baseline", pinned=False, name="baseline", binary=options.baseline))
        sessions = [stack.enter_context(pgbench.connect(stack.enter_context(system))) for system in systems]
        for session in sessions:
            for statement in SETUP.format(rows=options.rows).split(";\n"):
                session.execute(statement)
            session.execute(f"SET statement_timeout = '{LIMIT_SECONDS}s'")
        print(f"{'ms':<34}", *(f"{system.name:>10}" for system in systems))
        for name, statement in STATEMENTS.items():
            runs = [[] for _ in sessions]
            for session, own in list(zip(sessions, runs)) * options.rounds:
                if not own or own[-1][0] < math.inf:
                    own.append(timed(session, statement))
            differs = runs[0][-1][1] != runs[1][-1][1]
            print(f"{name:<34}", *(f"{statistics.median(ms for ms, _ in own):10.2f}" for own in runs), "DIFFERS" if differs else "", flush=True)
            failed |= differs
    sys.exit(failed)


if __name__ == "__main__":
    main()
