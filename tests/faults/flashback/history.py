"""Random writes, bulk loads and DDL in one database. The first column of each table is `id`, and never changes."""

import collections
import random
import string
from typing import Any

import psycopg

from tests.faults.flashback.database import Database, is_interruption
from tests.faults.flashback.rights import RELATIONS, ROLES, Rights
from tests.faults.point_in_time import BULK_ROWS

SCHEMA = """
    CREATE SCHEMA side;
    GRANT USAGE ON SCHEMA side TO PUBLIC;
    CREATE TYPE mood AS ENUM ('sad', 'fine', 'glad');
    CREATE SEQUENCE ticket;
    CREATE FUNCTION f0(n int) RETURNS int LANGUAGE sql RETURN n + 1;
    CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE TABLE t0 (id int PRIMARY KEY, a int, b text, m mood DEFAULT 'fine', s serial UNIQUE);
    CREATE TABLE t1 (id int PRIMARY KEY, a int REFERENCES t0 ON DELETE CASCADE, b text);
    CREATE TABLE t2 (id int, a int, b text) PARTITION BY RANGE (id);
    CREATE TABLE t2_low PARTITION OF t2 FOR VALUES FROM (0) TO (30);
    CREATE TABLE t2_high PARTITION OF t2 FOR VALUES FROM (30) TO (100);
    CREATE INDEX i0 ON t1 (a);
    CREATE INDEX i1 ON t2 (a);
    CREATE VIEW v0 AS SELECT id, a FROM t1;
    INSERT INTO t0 (id, a, b) SELECT n, n, repeat(md5(n::text), CASE n WHEN 7 THEN 5000 ELSE 1 END) FROM generate_series(0, 49) n;
    INSERT INTO t1 SELECT n, n, n FROM generate_series(0, 39) n;
    INSERT INTO t2 SELECT n, n, n FROM generate_series(10, 49) n;
    GRANT SELECT ON t0, t1, v0 TO alice;
    GRANT SELECT (id, a) ON t0, t2 TO bob;
    ALTER TABLE t1 ENABLE ROW LEVEL SECURITY;
    CREATE POLICY alice_0 ON t1 TO alice USING (id % 3 = 0);
    CREATE POLICY alice_1 ON t1 TO alice USING (id % 3 = 1)"""

# `t` and `u` are tables. `column`, `index`, `constraint`, `trigger`, `policy` and `partition` belong to `t`.
# `value` fits `column`. `new` is a table's name, which may have been used before. `n` is a new number, `k` a small one.
WRITES = (
    "INSERT INTO {t} (id, {column}) SELECT id, {value} FROM generate_series({k} + 40, {k} + 50) id ON CONFLICT DO NOTHING",
    "UPDATE {t} SET {column} = {value} WHERE id % 4 = {k} % 4 AND id < 500",
    "UPDATE {t} SET {column} = NULL WHERE id % 7 = {k} % 7 AND id < 500",
    "UPDATE {t} SET id = id + 50 WHERE id = {k}",
    "UPDATE {t} SET b = (SELECT string_agg(md5((n + {n})::text), '') FROM generate_series(1, 3000) n) WHERE id IN (7, {k})",
    "DELETE FROM {t} WHERE id % 9 = {k} % 9 AND id < 500",
    "BEGIN; DELETE FROM {t} WHERE id < {k}; ALTER TABLE {u} ADD never int; ROLLBACK",
    # After these two, a table cannot go back without the other end of its foreign key.
    "INSERT INTO t0 (id) VALUES (100 + {n}); INSERT INTO t1 (id, a) VALUES (100 + {n}, 100 + {n})",
    "DELETE FROM t0 WHERE id % 20 = {k} % 20 AND id < 500",
    "COPY {t} (id) FROM STDIN",
    "SELECT nextval('ticket'), lo_from_bytea(5000 + {n}, 'object {n}')",
    "SELECT lo_put(oid, {k}, 'changed') FROM pg_largeobject_metadata",
    "SELECT lo_unlink(min(oid)) FROM pg_largeobject_metadata",
)
BULK_LOADS = (
    f"CREATE TABLE {{new}} AS SELECT id, id % 50 AS a FROM generate_series(1, {BULK_ROWS}) id",
    f"TRUNCATE {{t}}; INSERT INTO {{t}} (id) SELECT generate_series(1, {BULK_ROWS})",
    f"INSERT INTO {{t}} (id) SELECT generate_series(1000, 1000 + {BULK_ROWS})",
)
DDL = (
    "CREATE TABLE {new} (id int PRIMARY KEY, a int, b text, s int GENERATED ALWAYS AS IDENTITY); INSERT INTO {new} VALUES (1, 1), ({k} + 2, 2)",
    "CREATE TABLE {new} AS TABLE {t}",
    "DROP TABLE {t} CASCADE",
    "TRUNCATE {t} CASCADE",
    "TRUNCATE {t} RESTART IDENTITY",
    "ALTER TABLE {t} RENAME TO {new}",
    "ALTER TABLE {t} SET SCHEMA side",
    "COMMENT ON TABLE {t} IS 'note {n}'",
    "ALTER TABLE {t} ADD c{n} int DEFAULT {k}",
    "ALTER TABLE {t} ADD c{n} mood DEFAULT 'glad'",
    "ALTER TABLE {t} ADD c{n} bigint DEFAULT nextval('ticket')",
    "ALTER TABLE {t} ADD c{n} int GENERATED ALWAYS AS (id * 2) STORED",
    "ALTER TABLE {t} DROP {column} CASCADE",
    "ALTER TABLE {t} RENAME {column} TO c{n}",
    "ALTER TABLE {t} ALTER {column} TYPE text",
    "ALTER TABLE {t} ALTER {column} TYPE bigint USING length({column}::text)",
    "ALTER TABLE {t} ALTER {column} SET NOT NULL",
    "ALTER TABLE {t} ALTER {column} DROP DEFAULT",
    "CREATE INDEX i{n} ON {t} (md5({column}::text)) WHERE id > {k}",
    "CREATE INDEX CONCURRENTLY i{n} ON {t} ((id % 5), id)",
    "CREATE UNIQUE INDEX i{n} ON {t} (id)",
    "DROP INDEX {index} CASCADE",
    "ALTER INDEX {index} RENAME TO i{n}",
    "REINDEX TABLE {t}",
    "ALTER TABLE {t} ADD CONSTRAINT k{n} CHECK (id <> {k} + 100)",
    "ALTER TABLE {t} ADD CONSTRAINT k{n} CHECK (id <> {k}) NOT VALID",
    "ALTER TABLE {t} ADD CONSTRAINT k{n} UNIQUE (id, a)",
    "ALTER TABLE {t} ADD CONSTRAINT k{n} FOREIGN KEY (a) REFERENCES {u} ON DELETE SET NULL",
    "ALTER TABLE {t} DROP CONSTRAINT {constraint} CASCADE",
    "CREATE TABLE p{n} PARTITION OF {parent} DEFAULT",
    "CREATE TABLE p{n} PARTITION OF {parent} FOR VALUES FROM (100) TO (200); INSERT INTO {parent} (id) VALUES (100 + {k})",
    "ALTER TABLE {t} DETACH PARTITION {partition}",
    "CREATE VIEW v{n} AS SELECT id, {column} FROM {t}; GRANT SELECT ON v{n} TO {role}",
    "CREATE MATERIALIZED VIEW v{n} AS SELECT count(*) FROM {t}",
    "CREATE OR REPLACE VIEW v0 AS SELECT id, a FROM {t} WHERE id > {k}",
    "DROP VIEW {view} CASCADE",
    "CREATE TRIGGER g{n} BEFORE INSERT OR UPDATE ON {t} FOR EACH ROW EXECUTE FUNCTION pass()",
    "DROP TRIGGER {trigger} ON {t}",
    "CREATE OR REPLACE FUNCTION f{remainder}(n int) RETURNS int LANGUAGE sql RETURN n + {k}",
    "ALTER TABLE {t} ALTER a SET DEFAULT f0({k} / 2)",
    "DROP FUNCTION f{remainder} CASCADE",
    "ALTER TYPE mood ADD VALUE 'mood {n}' BEFORE 'glad'",
    "CREATE SEQUENCE s{n}; SELECT nextval('s{n}')",
    "ALTER SEQUENCE ticket INCREMENT 2",
    "DROP SEQUENCE ticket CASCADE",
)
RIGHTS = (
    "GRANT SELECT ON {t} TO {role}",
    "GRANT SELECT (id, {column}) ON {t} TO {role}",
    "REVOKE ALL ON {t} FROM {role}",
    "REVOKE ALL ON {view} FROM {role}",
    "ALTER TABLE {t} ENABLE ROW LEVEL SECURITY",
    "ALTER TABLE {t} DISABLE ROW LEVEL SECURITY",
    "CREATE POLICY {role}_{remainder} ON {t} TO {role} USING (id % 3 = {remainder})",
    "CREATE POLICY narrow{n} ON {t} AS RESTRICTIVE USING ({column} IS NOT NULL)",
    "DROP POLICY {policy} ON {t}",
)
# These change how tables are dumped, and go back only with the whole database.
SHARED_DDL = ("ALTER TYPE mood RENAME VALUE 'fine' TO 'fine {n}'", "DROP TYPE mood CASCADE")

VALUES = {"mood": "(enum_range(NULL::mood))[1 + (id + {k}) % 4]", "text": "md5((id + {k})::text)"}
NUMBER = "(id + {k}) % 50"
# The classes of SQLSTATE with which a random statement may be refused.
REFUSALS = ("0A", "22", "23", "2B", "42", "55")

# Each name that a statement can use: the placeholder, the table that it belongs to, the name, and a column's type.
NAMES = f"""
    WITH r AS (SELECT oid, oid::regclass::text AS name, relkind FROM pg_class WHERE {RELATIONS})
    SELECT CASE relkind WHEN 'v' THEN 'view' ELSE 't' END, '', name, '' FROM r WHERE relkind <> 'm'
    UNION ALL SELECT 'parent', '', name, '' FROM r WHERE relkind = 'p'
    UNION ALL SELECT 'column', name, attname::text, atttypid::regtype::text FROM r JOIN pg_attribute ON attrelid = r.oid
        WHERE attnum > 1 AND NOT attisdropped
    UNION ALL SELECT 'index', name, indexrelid::regclass::text, '' FROM r JOIN pg_index ON indrelid = r.oid WHERE NOT indisprimary
    UNION ALL SELECT 'constraint', name, conname::text, '' FROM r JOIN pg_constraint ON conrelid = r.oid
    UNION ALL SELECT 'trigger', name, tgname::text, '' FROM r JOIN pg_trigger ON tgrelid = r.oid WHERE NOT tgisinternal
    UNION ALL SELECT 'policy', name, polname::text, '' FROM r JOIN pg_policy ON polrelid = r.oid
    UNION ALL SELECT 'partition', name, inhrelid::regclass::text, '' FROM r JOIN pg_inherits ON inhparent = r.oid"""


class History:
    def __init__(self, database: Database, rng: random.Random, is_whole: bool) -> None:
        """`is_whole` says that the whole database will go back."""
        self.database, self.rng = database, rng
        self.groups = (WRITES, BULK_LOADS, DDL + SHARED_DDL * is_whole, RIGHTS)
        self.rights = Rights()
        self.may_be_interrupted = False
        # All that was done, for the report of a fault.
        self.script: list[str] = []
        self.names: dict[tuple[str, str], list[tuple[str, str]]] = {}
        self.number = 10

    def begin(self) -> None:
        self.database.beside("postgres").run(f"CREATE DATABASE {self.database.name}")
        self.database.run(SCHEMA)

    def go_on(self, steps: int) -> None:
        """Goes on until so many statements have succeeded or were interrupted."""
        while steps > 0:
            try:
                with self.database.session() as session:
                    self.names = {}
                    while steps > 0:
                        steps -= self.step(session)
            except psycopg.Error as error:
                if not (self.may_be_interrupted and is_interruption(error)):
                    raise
                self.script.append(f"-- interrupted: {error.sqlstate}")
                steps -= 1

    def step(self, session: psycopg.Connection[Any]) -> bool:
        """Runs one statement. Returns whether it has succeeded."""
        if not self.names:
            self.read_names(session)
        [group] = self.rng.choices(self.groups, weights=(36, 1, 48, 15))
        statement = self.fill(self.rng.choice(group))
        if statement is None or (statement.startswith("DROP TABLE") and self.count_roots() < 2):
            return False
        if "DROP " in statement:
            self.rights.note(session)

        self.script.append(f"{statement};")
        try:
            self.execute(session, statement)
        except psycopg.Error as error:
            if not (error.sqlstate or "").startswith(REFUSALS):
                raise
            self.script[-1] += f" -- {error.sqlstate}"
            session.execute("ROLLBACK")
            return False

        if group is not WRITES:
            self.names = {}
        return True

    def execute(self, session: psycopg.Connection[Any], statement: str) -> None:
        if not statement.startswith("COPY"):
            session.execute(statement)
            return

        ids = range(first := self.rng.randrange(50, 95), first + 5)
        self.script += [*map(str, ids), "\\."]
        with session.cursor().copy(statement) as copy:
            copy.write("".join(f"{n}\n" for n in ids))

    def read_names(self, session: psycopg.Connection[Any]) -> None:
        names = collections.defaultdict(list)
        for placeholder, table, name, column_type in sorted(session.execute(NAMES)):
            names[placeholder, table].append((name, column_type))
        self.names = dict(names)

    def count_roots(self) -> int:
        """The tables that are no partitions. One must stay."""
        partitions = sum(len(names) for (placeholder, _), names in self.names.items() if placeholder == "partition")
        return len(self.names["t", ""]) - partitions

    def fill(self, template: str) -> str | None:
        """Returns None if the database lacks something that the template needs."""
        rng = self.rng
        self.number += 1
        words: dict[str, object] = {"n": self.number, "k": rng.randrange(50), "new": f"t{rng.randrange(8)}"}
        words |= {"role": rng.choice(ROLES), "remainder": rng.randrange(3)}

        tables = self.names["t", ""]
        words["t"], words["u"] = rng.choice(tables)[0], rng.choice(tables)[0]
        for (placeholder, table), names in self.names.items():
            if placeholder != "t" and table in ("", words["t"]):
                words[placeholder], column_type = rng.choice(names)
                if column_type:
                    words["value"] = VALUES.get(column_type, NUMBER).format(**words)

        needed = {field for _, field, _, _ in string.Formatter().parse(template) if field}
        return template.format(**words) if needed <= words.keys() else None
