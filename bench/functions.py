"""Functions, triggers and PL/pgSQL loops: three nodes, compared with PostgreSQL with two synchronous standbys.

    ./dev bench functions [--rows 200000] [--rounds 9] [--nodes 3] [--only WORD] [--baseline BINARY] [--dir FOLDER]

Prints median milliseconds, and FlareDB's speed as a multiple of PostgreSQL's. A statement is stopped after 10 s. Fails
when answers differ, when FlareDB's statement is stopped, or when the geometric mean of the speeds is below 0.5.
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
LEAST_SPEED = 0.5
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
CREATE FUNCTION price_of(int) RETURNS int LANGUAGE plpgsql AS 'DECLARE c int; BEGIN SELECT cost INTO c FROM job WHERE id = $1; RETURN c; END';
CREATE FUNCTION twice(int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 2 * $1; END';
CREATE FUNCTION numbers(int) RETURNS SETOF int LANGUAGE plpgsql AS 'BEGIN FOR n IN 1..$1 LOOP RETURN NEXT n; END LOOP; END';
CREATE TABLE log (id int PRIMARY KEY, at timestamptz);
CREATE TABLE stamped (LIKE log INCLUDING ALL);
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.at := now(); RETURN new; END';
CREATE TRIGGER stamp BEFORE INSERT ON stamped FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE SEQUENCE round INCREMENT 10000;
VACUUM ANALYZE
"""
# Each becomes the body of a function that has the variables of LOOP_FUNCTION, and returns `s`.
LOOPS = {
    "100,000 additions": "FOR n IN 1..100000 LOOP IF n % 3 = 0 THEN s := s + n; ELSE s := s - 1; END IF; END LOOP",
    "20,000 strings": "FOR n IN 1..20000 LOOP t := upper('k' || n); s := s + length(t); END LOOP",
    "an array of 20,000": "FOR n IN 1..20000 LOOP a[n] := n; END LOOP; WHILE k <= array_length(a, 1) LOOP s := s + a[k]; k := k + 1; END LOOP",
    "20,000 calls": "FOR n IN 1..20000 LOOP s := s + twice(n); END LOOP",
    "5,000 exception blocks": "FOR n IN 1..5000 LOOP BEGIN s := s + 100 / (n % 10); EXCEPTION WHEN division_by_zero THEN END; END LOOP",
    "all rows of a table": "FOR r IN SELECT id, cost FROM job LOOP s := s + r.cost; END LOOP",
    "20,000 fetches": "OPEN c FOR SELECT cost FROM job WHERE id <= 20000; LOOP FETCH c INTO k; EXIT WHEN NOT found; s := s + k; END LOOP",
    "1,000 reads by key": "FOR n IN 1..1000 LOOP SELECT cost INTO k FROM job WHERE id = n * 7919 % 20000 + 1; s := s + k; END LOOP",
    "300 inner loops": "FOR n IN 1..300 LOOP FOR r IN SELECT cost FROM job WHERE owner = n LOOP s := s + r.cost; END LOOP; END LOOP",
    "300 EXECUTEs": "FOR n IN 1..300 LOOP EXECUTE 'SELECT cost FROM job WHERE id = $1' INTO k USING n; s := s + k; END LOOP",
    "1,000 inserts": "k := nextval('round'); FOR n IN 1..1000 LOOP INSERT INTO log VALUES (k + n); END LOOP",
    "1,000 updates by key": "FOR n IN 1..1000 LOOP UPDATE job SET note = 'y' WHERE id = n; END LOOP",
}
LOOP_FUNCTION = """CREATE FUNCTION "{name}"() RETURNS bigint LANGUAGE plpgsql AS
    $$ DECLARE s bigint := 0; k int := 1; t text; a int[]; r record; c refcursor; BEGIN {body}; RETURN s; END $$"""
STATEMENTS = {
    "function: one row by key": "SELECT cost_of(7)",
    "function: 100 calls by key": "SELECT sum(cost_of(n)) FROM generate_series(1, 100) n",
    "function: 100 PL/pgSQL calls by key": "SELECT sum(price_of(n)) FROM generate_series(1, 100) n",
    "function: 20,000 calls": "SELECT sum(twice(n)) FROM generate_series(1, 20000) n",
    "function: a set of 50,000": "SELECT sum(n) FROM numbers(50000) n",
    "function: 20 rows by an index": "SELECT owned(7)",
    "function: max": "SELECT newest()",
    "function: sum of all rows": "SELECT total()",
    "function: take a job of a queue": "SELECT take()",
    "trigger: update 20 rows": "INSERT INTO event VALUES (7) RETURNING owner",
    "trigger: change 1,000 new rows": "INSERT INTO stamped SELECT first + n FROM nextval('round') first, generate_series(1, 1000) n",
    "ORDER BY, LIMIT 3 and a function": "SELECT id, cost_of(id) FROM job ORDER BY id DESC LIMIT 3",
    "MERGE of one row": "MERGE INTO job USING (VALUES (7)) v (id) ON job.id = v.id WHEN MATCHED THEN UPDATE SET cost = cost",
    "WITH RECURSIVE, 11 rows": "WITH RECURSIVE up AS (SELECT 999 AS id UNION SELECT parent FROM job JOIN up USING (id)) SELECT sum(id) FROM up",
    **{f"loop: {name}": f'SELECT "{name}"()' for name in LOOPS},
}


def set_up(session: psycopg.Connection, rows: int) -> None:
    for statement in SETUP.format(rows=rows).split(";\n"):
        session.execute(statement)
    for name, body in LOOPS.items():
        session.execute(LOOP_FUNCTION.format(name=name, body=body))


def timed(session, statement):
    """The milliseconds and the answer. A statement that is stopped takes infinitely long."""
    began = time.monotonic()
    try:
        cursor = session.execute(statement)
    except psycopg.errors.QueryCanceled:
        return math.inf, None
    return (time.monotonic() - began) * 1000, cursor.fetchall() if cursor.description else cursor.rowcount


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench functions", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=int, default=200_000)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--nodes", type=int, default=3, help="with 1, PostgreSQL has no standby")
    parser.add_argument("--only", default="", help="a word in the names of the statements to run")
    parser.add_argument("--baseline", help="the binary of another build of FlareDB")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    failed, speeds = False, []
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-calls-", dir=options.dir))
        )
        folder.chmod(0o755)
        systems = [
            FlareDB(folder / "flaredb", pinned=False, count=options.nodes),
            Postgres(folder / "postgres", standbys=options.nodes - 1),
        ]
        if options.baseline:
            systems.append(
                FlareDB(
                    folder / "baseline", pinned=False, name="baseline", binary=options.baseline, count=options.nodes
                )
            )
        sessions = [stack.enter_context(pgbench.connect(stack.enter_context(system))) for system in systems]
        for session in sessions:
            set_up(session, options.rows)
            session.execute(f"SET statement_timeout = '{LIMIT_SECONDS}s'")
        print(f"{'ms':<36}", *(f"{system.name:>10}" for system in systems), f"{'speed':>6}")
        for name, statement in STATEMENTS.items():
            if options.only not in name:
                continue
            runs = [[] for _ in sessions]
            for session, own in list(zip(sessions, runs)) * options.rounds:
                if not own or own[-1][0] < math.inf:
                    own.append(timed(session, statement))
            differs = runs[0][-1][1] != runs[1][-1][1]
            medians = [statistics.median(ms for ms, _ in own) for own in runs]
            speeds.append(medians[1] / medians[0])
            print(
                f"{name:<36}",
                *(f"{ms:10.2f}" for ms in medians),
                f"{speeds[-1]:6.2f}",
                "DIFFERS" if differs else "",
                flush=True,
            )
            failed |= differs
    mean = math.prod(speeds) ** (1 / len(speeds))
    print(f"geometric mean of the speeds: {mean:.2f} (limit {LEAST_SPEED})")
    sys.exit(failed or mean < LEAST_SPEED)


if __name__ == "__main__":
    main()
