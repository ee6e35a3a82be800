-- EXECUTE takes any expression without subqueries as an argument.
CREATE TYPE span AS (lo int, hi int);
CREATE SEQUENCE s;
CREATE TABLE t (id int PRIMARY KEY, a text[]);
PREPARE show(int[], span, jsonb, text) AS SELECT $1, $2, $3, $4;
EXECUTE show(ARRAY[1, 2], ROW(1, 2), jsonb_build_object('a', 'b''''c\'), md5('x'));
PREPARE add(int, text[]) AS INSERT INTO t VALUES ($1, $2);
EXECUTE add(nextval('s'), ARRAY['a']);
EXECUTE add(nextval('s'), string_to_array('b,c', ','));
EXECUTE add(1, ARRAY['again']);
BEGIN; EXECUTE add(nextval('s'), ARRAY[]::text[]); ROLLBACK;
TABLE t ORDER BY id;
-- Rows of a named type are compared as records, in which NULLs are equal.
SELECT ROW(1, 2)::span = ROW(1, 2)::span, ROW(1, NULL)::span = ROW(1, NULL)::span, ROW(1, 2)::span <> ROW(1, NULL)::span,
  ROW(1, NULL)::span IN (ROW(1, NULL)::span, ROW(2, 3)::span);
PREPARE whole(int) AS SELECT $1;
\set VERBOSITY sqlstate
EXECUTE whole(to_jsonb(1));
