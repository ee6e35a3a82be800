-- A function in SQL behaves the same whether or not the planner inlines it.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 10), (2, NULL), (3, 0);
CREATE SEQUENCE s;
-- A volatile argument is computed once.
CREATE FUNCTION twice(bigint) RETURNS bigint IMMUTABLE LANGUAGE sql AS 'SELECT $1 + $1';
SELECT twice(nextval('s')), twice(n), twice((SELECT max(n) FROM t u WHERE u.id >= t.id)) FROM t ORDER BY id;
-- STRICT holds for a body that is not strict, and for an unused argument.
CREATE FUNCTION or_zero(int) RETURNS int STRICT LANGUAGE sql AS 'SELECT coalesce($1, 0)';
CREATE FUNCTION strict_first(int, int) RETURNS int STRICT LANGUAGE sql RETURN $1;
SELECT or_zero(n), strict_first(id, n) FROM t ORDER BY id;
-- An inlined function does not compute an unused argument.
CREATE FUNCTION lax_first(a int, b int DEFAULT 7) RETURNS int LANGUAGE sql RETURN a;
SELECT lax_first(id, 1 / n), lax_first(b => 1, a => id), lax_first(id) FROM t ORDER BY id;
CREATE FUNCTION factorial_of(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1';
CREATE OR REPLACE FUNCTION factorial_of(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT CASE WHEN $1 < 2 THEN 1 ELSE $1 * factorial_of($1 - 1) END';
SELECT factorial_of(id + 2) FROM t ORDER BY id;
-- A prepared statement follows a new body.
PREPARE doubled AS SELECT twice(n) FROM t WHERE id = 1;
EXECUTE doubled; EXECUTE doubled;
CREATE OR REPLACE FUNCTION twice(bigint) RETURNS bigint IMMUTABLE LANGUAGE sql AS 'SELECT -$1';
EXECUTE doubled;
-- The same for a function that an inlined body calls.
CREATE FUNCTION outer_twice(bigint) RETURNS bigint LANGUAGE sql AS 'SELECT twice($1)';
PREPARE nested AS SELECT outer_twice(n) FROM t WHERE id = 1;
EXECUTE nested; EXECUTE nested;
CREATE OR REPLACE FUNCTION twice(bigint) RETURNS bigint IMMUTABLE LANGUAGE sql AS 'SELECT 2 * $1';
EXECUTE nested;
CREATE FUNCTION above(int) RETURNS SETOF t STABLE LANGUAGE sql AS 'SELECT * FROM t WHERE id > $1 AND EXISTS (SELECT FROM t u WHERE u.id = $1) ORDER BY id';
SELECT t.id, a.id, a FROM t LEFT JOIN above(t.id) a ON true ORDER BY 1, 2;
SELECT id, (SELECT count(*) FROM above(t.id)) FROM t ORDER BY id;
CREATE FUNCTION ids() RETURNS SETOF int STABLE LANGUAGE sql AS 'SELECT id FROM t ORDER BY n';
SELECT i, to_json(i) FROM ids() i;
-- A function that gives one value stops after the first row.
CREATE FUNCTION first_draw() RETURNS bigint LANGUAGE sql AS $$SELECT nextval('s') FROM t$$;
SELECT first_draw(), first_draw();
-- Folding skips what cannot be reached.
SELECT CASE WHEN false THEN 1 / 0 ELSE id END, coalesce(1, 1 / 0), false AND 1 / 0 = 1, 1 / n < NULL FROM t WHERE id = 3;
SELECT CASE WHEN id < 0 THEN 1 / 0 END FROM t;
