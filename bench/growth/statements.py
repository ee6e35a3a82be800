"""Statements with many parts, and transactions with many statements."""

from bench.growth.shape import Shape, chain, change, each, nest, transaction

TABLE = "CREATE TABLE x (id int PRIMARY KEY, a int)"


def filled(rows: int) -> list[str]:
    return [TABLE, f"INSERT INTO x SELECT g, 0 FROM generate_series(1, {rows}) g"]


def count_where(condition: str) -> str:
    return f"SELECT count(*) FROM t WHERE {condition}"


def joined(count: int, join: str, first: str = "t") -> str:
    return f"SELECT sum(t0.a + {chain(count, 't#.a', ' + ')}) FROM {first} t0 {chain(count, join, ' ')}"


EXPRESSIONS = [
    Shape("IN list of keys", 1000, lambda n: count_where(f"id IN ({chain(n, '#')})")),
    Shape("IN list of texts", 1000, lambda n: count_where("b IN (" + chain(n, "'b#'") + ")")),
    Shape("NOT IN list", 1000, lambda n: count_where(f"a NOT IN ({chain(n, '#')})")),
    Shape("IN list of pairs", 100, lambda n: count_where(f"(id, a) IN ({chain(n, '(#, #)')})")),
    Shape("IN list over many rows", 500, lambda n: f"SELECT count(*) FROM big WHERE a IN ({chain(n, '#')})"),
    Shape("ANY of an array", 1000, lambda n: count_where(f"id = ANY (ARRAY[{chain(n, '#')}])")),
    Shape("OR of keys", 200, lambda n: count_where(chain(n, "id = #", " OR "))),
    Shape("OR of ranges", 100, lambda n: count_where(chain(n, "id BETWEEN #0 AND #3", " OR "))),
    Shape("OR of conjunctions", 100, lambda n: count_where(chain(n, "(id = # AND b = 'b#')", " OR "))),
    Shape("OR of patterns", 100, lambda n: count_where(chain(n, "b LIKE '%#x%'", " OR "))),
    Shape("AND of inequalities", 200, lambda n: count_where(chain(n, "id <> #0", " AND "))),
    Shape("AND of bounds", 200, lambda n: count_where(chain(n, "id > -#", " AND "))),
    Shape("CASE with values", 200, lambda n: f"SELECT sum(CASE id {chain(n, 'WHEN # THEN #', ' ')} END) FROM t"),
    Shape("CASE with conditions", 200, lambda n: f"SELECT sum(CASE {chain(n, 'WHEN id < # THEN #', ' ')} END) FROM t"),
    Shape("nested CASE", 30, lambda n: f"SELECT sum({nest(n, 'CASE WHEN id = # THEN # ELSE @ END', '0')}) FROM t"),
    Shape("sum of terms", 100, lambda n: f"SELECT sum({chain(n, 'a * #', ' + ')}) FROM t"),
    Shape("concatenation", 100, lambda n: f"SELECT length({chain(n, 'b', ' || ')}) FROM t WHERE id = 1"),
    Shape("COALESCE", 200, lambda n: f"SELECT sum(coalesce({chain(n, 'nullif(a, #)')})) FROM t"),
    Shape("nested calls", 50, lambda n: "SELECT max(" + nest(n, "replace(@, '#x', 'y')", "b") + ") FROM t"),
    Shape("select list", 150, lambda n: f"SELECT {chain(n, 'a + #')} FROM t WHERE id < 3 ORDER BY id"),
    Shape("aggregates", 100, lambda n: f"SELECT {chain(n, 'sum(a + #)')} FROM t"),
    Shape("filtered aggregates", 20, lambda n: f"SELECT {chain(n, 'count(*) FILTER (WHERE a = #)')} FROM big"),
    Shape("distinct aggregates", 20, lambda n: f"SELECT {chain(n, 'count(DISTINCT id % #)')} FROM t"),
    Shape(
        "GROUP BY keys",
        50,
        lambda n: f"SELECT count(*) FROM (SELECT {chain(n, 'a + #')} FROM t GROUP BY {chain(n, 'a + #')}) s",
    ),
    Shape(
        "grouping sets",
        20,
        lambda n: f"SELECT count(*) FROM (SELECT 1 FROM t GROUP BY GROUPING SETS ({chain(n, '(id % #)')})) s",
    ),
    Shape("ORDER BY keys", 50, lambda n: f"SELECT id FROM t ORDER BY {chain(n, 'a + #')}, id"),
    Shape(
        "functions of a window",
        30,
        lambda n: f"SELECT {chain(n, 'lag(a, #) OVER w')} FROM t WINDOW w AS (ORDER BY id) ORDER BY id",
    ),
    Shape("windows", 8, lambda n: f"SELECT {chain(n, 'sum(a) OVER (PARTITION BY id % #)')} FROM t ORDER BY id"),
    Shape(
        "parameters",
        500,
        lambda n: [
            f"PREPARE p AS {count_where('id IN (' + chain(n, '$#') + ')')}",
            f"EXECUTE p ({chain(n, '#')})",
            "DEALLOCATE p",
        ],
    ),
]

RELATIONS = [
    Shape("VALUES", 1000, lambda n: f"SELECT sum(a) FROM (VALUES {chain(n, '(#, #)')}) v (a, b)"),
    Shape(
        "join with VALUES",
        500,
        lambda n: f"SELECT sum(v.b) FROM t JOIN (VALUES {chain(n, '(#, #)')}) v (id, b) USING (id)",
    ),
    Shape("UNION ALL of constants", 100, lambda n: f"SELECT sum(a) FROM ({chain(n, 'SELECT # a', ' UNION ALL ')}) s"),
    Shape(
        "UNION ALL of scans",
        30,
        lambda n: f"SELECT sum(a) FROM ({chain(n, 'SELECT a FROM t WHERE a < #', ' UNION ALL ')}) s",
    ),
    Shape("UNION", 30, lambda n: f"SELECT sum(a) FROM ({chain(n, 'SELECT a + # a FROM t', ' UNION ')}) s"),
    Shape(
        "EXCEPT", 20, lambda n: f"SELECT count(*) FROM (SELECT id FROM t EXCEPT {chain(n, 'SELECT #0', ' EXCEPT ')}) s"
    ),
    Shape(
        "chain of CTEs",
        20,
        lambda n: f"WITH c0 AS (SELECT a FROM t), {chain(n, 'c# AS (SELECT a + 1 a FROM c#-)')} SELECT sum(a) FROM c{n}",
    ),
    Shape(
        "materialized CTEs",
        20,
        lambda n: f"WITH c0 AS (SELECT a FROM t), {chain(n, 'c# AS MATERIALIZED (SELECT a + 1 a FROM c#-)')} SELECT sum(a) FROM c{n}",
    ),
    Shape(
        "recursive CTE",
        2000,
        lambda n: f"WITH RECURSIVE r (i) AS (SELECT 1 UNION SELECT i + 1 FROM r WHERE i < {n}) SELECT sum(i) FROM r",
    ),
    Shape("joins in a chain", 5, lambda n: joined(n, "JOIN t t# ON t#.id = t#-.a + 1")),
    Shape("joins on one key", 4, lambda n: joined(n, "JOIN t t# ON t#.id = t0.id")),
    Shape("LEFT JOINs on one key", 8, lambda n: joined(n, "LEFT JOIN t t# ON t#.id = t0.id")),
    Shape("LEFT JOINs in a chain", 8, lambda n: joined(n, "LEFT JOIN t t# ON t#.id = t#-.id")),
    Shape("LEFT JOINs of large tables", 4, lambda n: joined(n, "LEFT JOIN big t# ON t#.id = t0.id", "big")),
    Shape("joins of large tables", 3, lambda n: joined(n, "JOIN big t# ON t#.id = t#-.id", "big")),
    Shape("FULL JOINs", 4, lambda n: joined(n, "FULL JOIN t t# ON t#.id = t#-.id")),
    Shape(
        "LATERAL joins",
        8,
        lambda n: joined(n, "LEFT JOIN LATERAL (SELECT a FROM t WHERE id = t0.id LIMIT 1) t# ON true"),
    ),
    Shape(
        "unused LEFT JOINs",
        15,
        lambda n: f"SELECT sum(t0.a) FROM t t0 {chain(n, 'LEFT JOIN t t# ON t#.id = t0.a', ' ')}",
    ),
    Shape("scalar subqueries", 20, lambda n: f"SELECT {chain(n, '(SELECT b FROM t WHERE id = #)')}"),
    Shape(
        "correlated subqueries",
        10,
        lambda n: f"SELECT {chain(n, '(SELECT count(*) FROM t u WHERE u.a = t.a + #)')} FROM t WHERE id < 9 ORDER BY id",
    ),
    Shape(
        "EXISTS conditions",
        5,
        lambda n: count_where(chain(n, "EXISTS (SELECT FROM t u WHERE u.id = t.id AND u.a <> -#)", " AND ")),
    ),
    Shape(
        "nested subqueries",
        20,
        lambda n: f"SELECT sum(a) FROM {nest(n, '(SELECT id, a + 1 a FROM @ WHERE id <> #0) s#', 't')}",
    ),
    Shape("nested IN", 4, lambda n: count_where(nest(n, "id IN (SELECT id FROM t WHERE @)", "a < 5"))),
]

WRITES = [
    change("INSERT of rows", 500, lambda n: f"INSERT INTO x VALUES {chain(n, '(#, #)')} RETURNING a", lambda _: TABLE),
    change(
        "INSERT of defaults",
        300,
        lambda n: f"INSERT INTO y VALUES {chain(n, '(DEFAULT, #)')}",
        lambda _: "CREATE TABLE y (id serial PRIMARY KEY, a int)",
    ),
    Shape(
        "upsert of rows",
        300,
        lambda n: f"INSERT INTO x VALUES {chain(n, '(#, #)')} ON CONFLICT (id) DO UPDATE SET a = excluded.a",
        filled,
    ),
    Shape(
        "UPDATE from VALUES",
        300,
        lambda n: f"UPDATE x SET a = v.a FROM (VALUES {chain(n, '(#, #)')}) v (id, a) WHERE x.id = v.id",
        filled,
    ),
    Shape(
        "clauses of MERGE",
        20,
        lambda n: f"MERGE INTO x USING t ON x.id = t.id {chain(n, 'WHEN MATCHED AND t.id = # THEN UPDATE SET a = #', ' ')}",
        lambda _: filled(100),
    ),
    change(
        "writing CTEs",
        20,
        lambda n: f"WITH {chain(n, 'c# AS (INSERT INTO x VALUES (#, #))')} SELECT 1",
        lambda _: TABLE,
    ),
    Shape("statements in a message", 100, lambda n: chain(n, "SELECT a FROM t WHERE id = #", "; ")),
    change(
        "INSERTs in a transaction", 200, lambda n: transaction(*each(n, "INSERT INTO x VALUES (#, #)")), lambda _: TABLE
    ),
    Shape(
        "UPDATEs of one row",
        200,
        lambda n: transaction(*each(n, "UPDATE x SET a = # WHERE id = 1")),
        lambda _: filled(1),
    ),
    change(
        "reads of own writes",
        100,
        lambda n: transaction(*each(n, "INSERT INTO x VALUES (#, #)", "SELECT max(id) FROM x")),
        lambda _: TABLE,
    ),
    Shape("row locks", 200, lambda n: transaction(*each(n, "SELECT a FROM x WHERE id = # FOR UPDATE")), filled),
    Shape(
        "serializable reads",
        200,
        lambda n: [
            "BEGIN ISOLATION LEVEL SERIALIZABLE",
            *each(n, "SELECT a FROM x WHERE id = #"),
            "UPDATE x SET a = 0 WHERE id = 1",
            "COMMIT",
        ],
        filled,
    ),
    change(
        "open savepoints",
        100,
        lambda n: transaction(*each(n, "SAVEPOINT s#", "INSERT INTO x VALUES (#, #)")),
        lambda _: TABLE,
    ),
    change(
        "released savepoints",
        100,
        lambda n: transaction(*each(n, "SAVEPOINT s", "INSERT INTO x VALUES (#, #)", "RELEASE s")),
        lambda _: TABLE,
    ),
    change(
        "rolled back savepoints",
        50,
        lambda n: transaction(
            *each(n, "INSERT INTO x VALUES (#, #)", "SAVEPOINT s", "INSERT INTO x VALUES (-#, #)", "ROLLBACK TO s")
        ),
        lambda _: TABLE,
    ),
    Shape(
        "cursors", 50, lambda n: transaction(*each(n, "DECLARE c# CURSOR FOR SELECT id FROM t ORDER BY id", "FETCH c#"))
    ),
    Shape(
        "prepared statements",
        100,
        lambda n: [*each(n, "PREPARE p# AS SELECT a + # FROM t WHERE id = 1", "EXECUTE p#"), "DEALLOCATE ALL"],
    ),
    Shape("local settings", 200, lambda n: transaction(*each(n, "SET LOCAL app.k# = '#'"))),
    Shape("notifications", 1000, lambda n: f"SELECT count(pg_notify('c', g::text)) FROM generate_series(1, {n}) g"),
    Shape("advisory locks", 100, lambda n: f"SELECT count(pg_advisory_xact_lock(g)) FROM generate_series(1, {n}) g"),
]

SHAPES = [*EXPRESSIONS, *RELATIONS, *WRITES]
