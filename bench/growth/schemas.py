"""Tables with many parts and databases with many objects: what they cost to define, and to use."""

from bench.growth.shape import Shape, chain, change, each, transaction

TABLE = "CREATE TABLE x (id int PRIMARY KEY, a int)"
FILL = "INSERT INTO x (id, a) SELECT id, a FROM t"
UPDATE = "UPDATE x SET a = a"
TRIGGER_FUNCTION = "CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.a := new.a + 0; RETURN new; END'"
PARTITIONED = "CREATE TABLE p (k int, n int) PARTITION BY RANGE (k)"


def wide(count: int, column: str = "c# int") -> str:
    return f"CREATE TABLE x (id int PRIMARY KEY, a int, {chain(count, column)})"


def tables(count: int) -> list[str]:
    return each(count, "CREATE TABLE x# (id int PRIMARY KEY, a int, b text)")


def children(count: int) -> list[str]:
    return each(count, "CREATE TABLE c# (id int PRIMARY KEY, x int REFERENCES x ON DELETE CASCADE)")


def partitions(count: int) -> list[str]:
    return [PARTITIONED, *each(count, "CREATE TABLE p# PARTITION OF p FOR VALUES FROM (#-) TO (#)")]


def filled_partitions(count: int) -> list[str]:
    return transaction(*partitions(count), f"INSERT INTO p SELECT g, g FROM generate_series(0, {count - 1}) g")


def triggers(count: int, timing: str = "BEFORE") -> list[str]:
    return [
        TABLE,
        FILL,
        TRIGGER_FUNCTION,
        *each(count, f"CREATE TRIGGER g# {timing} UPDATE ON x FOR EACH ROW EXECUTE FUNCTION f()"),
    ]


def views(count: int) -> list[str]:
    return ["CREATE VIEW v0 AS SELECT id, a FROM t", *each(count, "CREATE VIEW v# AS SELECT id, a + 1 a FROM v#-")]


def functions(count: int) -> list[str]:
    return [
        "CREATE FUNCTION f0(a int) RETURNS int RETURN a",
        *each(count, "CREATE FUNCTION f#(a int) RETURNS int RETURN f#-(a) + 1"),
    ]


def enum(count: int) -> str:
    return "CREATE TYPE e AS ENUM (" + chain(count, "'l#'") + ")"


def drop_roles(count: int) -> str:
    return f"DROP ROLE {chain(count, 'r#')}"


def catalog_query(name: str, query: str) -> Shape:
    return Shape(name, 20, lambda _: query, lambda n: transaction(*tables(n)))


COLUMNS = [
    change("columns", 150, wide),
    change("columns with defaults", 100, lambda n: wide(n, "c# int DEFAULT #")),
    change("columns with checks", 60, lambda n: wide(n, "c# int CHECK (c# > #)")),
    change("NOT NULL columns", 100, lambda n: wide(n, "c# int NOT NULL")),
    change("generated columns", 40, lambda n: wide(n, "c# int GENERATED ALWAYS AS (a + #) STORED")),
    change("serial columns", 15, lambda n: wide(n, "c# serial")),
    change("unique columns", 20, lambda n: wide(n, "c# int UNIQUE")),
    change(
        "LIKE a wide table",
        40,
        lambda _: "CREATE TABLE y (LIKE x INCLUDING ALL)",
        lambda n: wide(n, "c# int DEFAULT # CHECK (c# > 0)"),
    ),
    change("ADD COLUMN statements", 20, lambda n: each(n, "ALTER TABLE x ADD c# int DEFAULT #"), lambda _: TABLE),
    change("ADD COLUMN clauses", 30, lambda n: f"ALTER TABLE x {chain(n, 'ADD c# int DEFAULT #')}", lambda _: TABLE),
    change("DROP COLUMN clauses", 30, lambda n: f"ALTER TABLE x {chain(n, 'DROP c#')}", wide),
    change(
        "RENAME in a wide table",
        40,
        lambda _: "ALTER TABLE x RENAME a TO b",
        lambda n: wide(n, "c# int DEFAULT # CHECK (c# > a)"),
    ),
    change("view of a wide table", 150, lambda _: ["CREATE VIEW v AS SELECT * FROM x", "SELECT * FROM v"], wide),
    change("comments on columns", 20, lambda n: each(n, "COMMENT ON COLUMN x.c# IS 'column #'"), wide),
    change("INSERT with defaults", 100, lambda _: FILL, lambda n: wide(n, "c# int DEFAULT #")),
    Shape("UPDATE of all columns", 100, lambda n: f"UPDATE x SET {chain(n, 'c# = a + #')}", lambda n: [wide(n), FILL]),
    Shape(
        "SELECT of all columns", 150, lambda _: "SELECT * FROM x WHERE id < 9 ORDER BY id", lambda n: [wide(n), FILL]
    ),
    Shape("ANALYZE of columns", 50, lambda _: "ANALYZE x", lambda n: [wide(n, "c# int DEFAULT #"), FILL]),
]

PARTS = [
    change("indexes on columns", 8, lambda n: each(n, "CREATE INDEX ON x (c#)"), wide),
    change("indexes on expressions", 6, lambda n: each(n, "CREATE INDEX ON x ((a + #))"), lambda _: TABLE),
    change("partial indexes", 6, lambda n: each(n, "CREATE INDEX ON x (id) WHERE a = #"), lambda _: TABLE),
    change(
        "DROP INDEX statements",
        6,
        lambda n: each(n, "DROP INDEX i#"),
        lambda n: [TABLE, *each(n, "CREATE INDEX i# ON x ((a + #))")],
    ),
    change("INSERT with indexes", 6, lambda _: FILL, lambda n: [TABLE, *each(n, "CREATE INDEX ON x ((a + #))")]),
    Shape(
        "SELECT with indexes",
        6,
        lambda _: "SELECT count(*) FROM x WHERE a = 3 AND id > 5",
        lambda n: [TABLE, *each(n, "CREATE INDEX ON x (id) WHERE a = #"), FILL],
    ),
    change("ADD CHECK statements", 10, lambda n: each(n, "ALTER TABLE x ADD CHECK (a > -#)"), lambda _: [TABLE, FILL]),
    change("INSERT with checks", 40, lambda _: FILL, lambda n: wide(n, "c# int CHECK (a > -#)")),
    change(
        "foreign keys of a table", 15, lambda n: f"CREATE TABLE y ({chain(n, 'c# int REFERENCES x')})", lambda _: TABLE
    ),
    change(
        "INSERT with foreign keys",
        10,
        lambda n: f"INSERT INTO y SELECT {chain(n, 'id')} FROM t",
        lambda n: [TABLE, FILL, f"CREATE TABLE y ({chain(n, 'c# int REFERENCES x')})"],
    ),
    change("tables that refer to one", 10, children, lambda _: TABLE),
    change(
        "DELETE with referring tables",
        10,
        lambda _: "DELETE FROM x WHERE id < 9",
        lambda n: transaction(TABLE, FILL, *children(n)),
    ),
    change("triggers", 20, triggers),
    Shape("UPDATE with BEFORE triggers", 20, lambda _: UPDATE, lambda n: transaction(*triggers(n))),
    Shape("UPDATE with AFTER triggers", 20, lambda _: UPDATE, lambda n: transaction(*triggers(n, "AFTER"))),
    change(
        "rules",
        8,
        lambda n: each(n, "CREATE RULE r# AS ON INSERT TO x WHERE new.a = # DO ALSO DELETE FROM x WHERE id = #"),
        lambda _: TABLE,
    ),
    change("policies", 15, lambda n: each(n, "CREATE POLICY p# ON x USING (a = #)"), lambda _: TABLE),
    Shape(
        "SELECT with policies",
        15,
        lambda _: transaction("SET LOCAL ROLE pg_read_all_data", "SELECT count(*) FROM x"),
        lambda n: transaction(
            TABLE, FILL, "ALTER TABLE x ENABLE ROW LEVEL SECURITY", *each(n, "CREATE POLICY p# ON x USING (a = #)")
        ),
    ),
]

PARTITIONS = [
    change("partitions", 20, partitions),
    Shape(
        "SELECT from one partition", 30, lambda _: each(20, "SELECT sum(n) + # FROM p WHERE k = 7"), filled_partitions
    ),
    Shape("UPDATE of one partition", 30, lambda _: each(20, "UPDATE p SET n = # WHERE k = 7"), filled_partitions),
    Shape("SELECT from all partitions", 20, lambda _: "SELECT sum(n) FROM p", filled_partitions),
    Shape("UPDATE of all partitions", 15, lambda _: "UPDATE p SET n = k", filled_partitions),
    change("index on partitions", 10, lambda _: "CREATE INDEX ON p (n)", filled_partitions),
    change("ADD COLUMN to partitions", 15, lambda _: "ALTER TABLE p ADD c int", filled_partitions),
    change("DROP of partitions", 20, lambda _: "DROP TABLE p", filled_partitions),
    change(
        "values of a list partition",
        100,
        lambda n: [f"CREATE TABLE p1 PARTITION OF p FOR VALUES IN ({chain(n, '#')})", "INSERT INTO p SELECT id FROM t"],
        lambda _: "CREATE TABLE p (k int) PARTITION BY LIST (k)",
    ),
    change("inheriting tables", 15, lambda n: each(n, "CREATE TABLE c# () INHERITS (x)"), lambda _: TABLE),
]

OBJECTS = [
    change("tables", 20, tables),
    change("tables in a transaction", 40, lambda n: transaction(*tables(n))),
    change("temporary tables", 30, lambda n: transaction(*each(n, "CREATE TEMP TABLE x# (a int) ON COMMIT DROP"))),
    change("sequences in a transaction", 50, lambda n: transaction(*each(n, "CREATE SEQUENCE s#"))),
    change(
        "functions in a transaction", 50, lambda n: transaction(*each(n, "CREATE FUNCTION f#() RETURNS int RETURN #"))
    ),
    change("functions on functions", 8, lambda n: [*functions(n), f"SELECT f{n}(1)"]),
    change("DROP CASCADE", 30, lambda _: "DROP SCHEMA shape CASCADE", lambda n: transaction(*tables(n))),
    change("TRUNCATE of tables", 20, lambda n: f"TRUNCATE {chain(n, 'x#')}", lambda n: transaction(*tables(n))),
    change(
        "writes to tables",
        20,
        lambda n: transaction(*each(n, "INSERT INTO x# VALUES (1)")),
        lambda n: transaction(*tables(n)),
    ),
    change("views on views", 8, views),
    Shape("SELECT from views on views", 8, lambda n: f"SELECT sum(a) FROM v{n}", views),
    change("DROP of views on views", 8, lambda _: "DROP VIEW v0 CASCADE", views),
    change("enum labels", 200, enum),
    change("ADD VALUE statements", 15, lambda n: each(n, "ALTER TYPE e ADD VALUE 'm#'"), lambda _: enum(1)),
    Shape(
        "sort of enum labels", 200, lambda n: f"SELECT max(('l' || g)::e)::text FROM generate_series(1, {n}) g", enum
    ),
    change(
        "domains on domains",
        8,
        lambda n: ["CREATE DOMAIN d0 int", *each(n, "CREATE DOMAIN d# d#- CHECK (VALUE > -#)"), f"SELECT 1::d{n}"],
    ),
    change("roles", 30, lambda n: each(n, "CREATE ROLE r#"), cleanup=drop_roles),
    change("members of a role", 20, lambda n: each(n, "CREATE ROLE r# IN ROLE pg_monitor"), cleanup=drop_roles),
    change("grantees", 40, lambda n: each(n, "CREATE ROLE r#", "GRANT SELECT ON x TO r#"), lambda _: TABLE, drop_roles),
    change(
        "GRANT on all tables",
        30,
        lambda _: "GRANT SELECT ON ALL TABLES IN SCHEMA shape TO pg_monitor",
        lambda n: transaction(*tables(n)),
    ),
]

CATALOG_QUERIES = {
    "information_schema.tables": "SELECT count(*) FROM information_schema.tables WHERE table_schema = current_schema",
    "information_schema.columns": "SELECT count(*) FROM information_schema.columns WHERE table_schema = current_schema",
    "key_column_usage": "SELECT count(*) FROM information_schema.key_column_usage WHERE table_schema = current_schema",
    "pg_indexes": "SELECT count(indexdef) FROM pg_indexes WHERE schemaname = current_schema",
    "obj_description": "SELECT count(obj_description(oid)) FROM pg_class WHERE relkind = 'r'",
}

SHAPES = [
    *COLUMNS,
    *PARTS,
    *PARTITIONS,
    *OBJECTS,
    *(catalog_query(name, query) for name, query in CATALOG_QUERIES.items()),
]
