-- Which expressions count as the same, and definitions that a cached statement must notice.
\pset format unaligned
\set VERBOSITY terse
CREATE TABLE t (a int, f float8, j jsonb);
INSERT INTO t VALUES (1, 1, '[1]');
SELECT f + 'NaN' FROM t GROUP BY f + 'NaN';
SELECT DISTINCT '{NaN}'::float8[] || f FROM t ORDER BY '{NaN}'::float8[] || f;
SELECT max(f * '0'), max(f * '-0'), sum(a * 1.0), sum(a * 1.00) FROM t;
UPDATE t SET j[2]['k'][-1] = '1' RETURNING j;
-- A literal names the object that has the name now.
CREATE TABLE named (a int) WITH (fillfactor = 30);
SELECT reloptions FROM pg_class WHERE oid = 'named'::regclass;
SELECT reloptions FROM pg_class WHERE oid = 'named'::regclass;
DROP TABLE named;
CREATE TABLE named (a int) WITH (fillfactor = 40);
SELECT reloptions FROM pg_class WHERE oid = 'named'::regclass;
-- A table's row type needs the table's name.
CREATE TYPE mood AS ENUM ('sad');
CREATE TABLE mood (a int);
ALTER TABLE named RENAME TO mood;
-- A check depends on the attributes that it reads.
CREATE TYPE pair AS (x int, y int);
CREATE TABLE checked (p pair CHECK ((p).x > 0));
ALTER TYPE pair DROP ATTRIBUTE x;
-- The expressions of an index follow the rules of their place.
CREATE INDEX ON t (a) WHERE a;
CREATE INDEX ON t (generate_series(1, a));
-- An array type gives its name to another type.
CREATE TABLE listed (a int);
CREATE TABLE _listed (a int);
SELECT typname, typelem <> 0 AS is_array FROM pg_type WHERE typname LIKE '%listed%' ORDER BY 1;
CREATE TABLE moved AS WITH gone AS (DELETE FROM t RETURNING a) SELECT a + 1 AS b FROM gone;
TABLE moved;
