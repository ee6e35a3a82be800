"""Long functions, and functions that run long."""

from bench.growth.shape import Script, Shape, chain, change, each, nest

TABLE = "CREATE TABLE x (id int PRIMARY KEY, a int)"


def function(body: str, variables: str = "") -> str:
    """Defines `f(n)`, which returns the variable `s`."""
    return f"CREATE FUNCTION f(n int) RETURNS bigint LANGUAGE plpgsql AS $$DECLARE s bigint := 0; {variables} BEGIN {body} RETURN s; END$$"


def call(size: int) -> str:
    return f"SELECT f({size})"


def long_function(name: str, size: int, definition: Script) -> Shape:
    """The first call of a function, which also compiles it."""
    return change(name, size, call, definition)


def loop(name: str, size: int, step: str, variables: str = "") -> Shape:
    definition = function(f"FOR i IN 1..n LOOP {step} END LOOP;", variables)
    return change(name, size, call, lambda _: [TABLE, definition])


SHAPES = [
    long_function("assignments", 200, lambda n: function(chain(n, "s := s + #;", " "))),
    long_function("variables", 100, lambda n: function(chain(n, "s := s + v#;", " "), chain(n, "v# int := #;", " "))),
    long_function("queries", 50, lambda n: function(chain(n, "SELECT s + count(*) INTO s FROM t WHERE id = #;", " "))),
    long_function(
        "ELSIF branches", 100, lambda n: function(f"IF n = 0 THEN {chain(n, 'ELSIF n = # THEN s := #;', ' ')} END IF;")
    ),
    long_function(
        "nested blocks", 30, lambda n: function(nest(n, "DECLARE v# int := #; BEGIN s := s + v#; @ END;", ""))
    ),
    long_function(
        "called functions",
        20,
        lambda n: [
            *each(n, "CREATE FUNCTION g#() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN #; END'"),
            function(chain(n, "s := s + g#();", " ")),
        ],
    ),
    Shape("recursion", 30, call, lambda _: function("IF n > 0 THEN s := 1 + f(n - 1); END IF;")),
    loop("loop of sums", 20000, "s := s + i;"),
    loop("loop of queries", 200, "s := s + (SELECT a FROM t WHERE id = i % 100 + 1);"),
    loop("loop of INSERTs", 300, "INSERT INTO x VALUES (i, i);"),
    loop(
        "loop of upserts",
        200,
        "INSERT INTO x VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET a = x.a + 1 RETURNING a INTO s;",
    ),
    loop("loop of a queue", 100, "INSERT INTO x VALUES (i, i); DELETE FROM x WHERE id = (SELECT min(id) FROM x);"),
    loop("loop of EXECUTE", 100, "EXECUTE 'SELECT a FROM t WHERE id = 1 OR id = -' || i INTO s;"),
    loop(
        "loop of exceptions",
        100,
        "BEGIN INSERT INTO x VALUES (i / 2, i); EXCEPTION WHEN unique_violation THEN s := s + 1; END;",
    ),
    loop("loop that appends to a text", 2000, "v := v || 'word '; s := i;", "v text := '';"),
    loop("loop that appends to an array", 1000, "v := v || i; s := cardinality(v);", "v int[] := '{}';"),
    loop("loop that assigns elements", 1000, "v[i] := i; s := s + v[i];", "v int[];"),
    loop("loop that adds keys", 50, "v := v || jsonb_build_object(i, i); s := i;", "v jsonb := '{}';"),
    Shape(
        "loop over rows",
        2000,
        call,
        lambda _: function("FOR r IN SELECT * FROM big WHERE id <= n LOOP s := s + r.a; END LOOP;", "r record;"),
    ),
    Shape(
        "FOREACH",
        2000,
        call,
        lambda _: function(
            "FOREACH i IN ARRAY ARRAY(SELECT generate_series(1, n)) LOOP s := s + i; END LOOP;", "i int;"
        ),
    ),
    Shape(
        "RETURN NEXT",
        3000,
        lambda n: f"SELECT sum(f) FROM f({n})",
        lambda _: "CREATE FUNCTION f(n int) RETURNS SETOF int LANGUAGE plpgsql AS 'BEGIN FOR i IN 1..n LOOP RETURN NEXT i; END LOOP; END'",
    ),
]
