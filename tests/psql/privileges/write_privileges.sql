-- The privileges on columns and functions that INSERT and CREATE INDEX need.
\set VERBOSITY sqlstate
\pset format unaligned
\pset footer off
CREATE TABLE t (a int PRIMARY KEY, b int CHECK (b > 0), c int DEFAULT 5, d text, e int GENERATED ALWAYS AS (a + 1) STORED);
CREATE VIEW v AS SELECT b, a, c FROM t;
CREATE FUNCTION closed(int) RETURNS int IMMUTABLE RETURN $1;
CREATE OPERATOR ### (RIGHTARG = int, FUNCTION = closed);
REVOKE ALL ON FUNCTION closed FROM PUBLIC;
GRANT INSERT (a, b), UPDATE (b), SELECT (a) ON t, v TO pg_monitor;
GRANT CREATE ON SCHEMA public TO pg_monitor;
SET ROLE pg_monitor;
-- Without a column list, only the columns that get a value count.
INSERT INTO t VALUES (1, 1);
INSERT INTO t VALUES (2), (3);
WITH w AS (INSERT INTO t SELECT * FROM (SELECT 4, 4) s) SELECT 1;
MERGE INTO t USING (SELECT 5 AS x) s ON false WHEN NOT MATCHED THEN INSERT VALUES (x, x);
DO 'DECLARE x int := 6; BEGIN INSERT INTO t VALUES (x, x); END';
INSERT INTO t VALUES (7, 1, 5);
INSERT INTO t VALUES (7, 1, DEFAULT);
INSERT INTO t (a, d) VALUES (7, NULL);
WITH w AS (INSERT INTO t SELECT 7, 7, 7) INSERT INTO t VALUES (8);
-- EXCLUDED needs SELECT.
INSERT INTO t VALUES (1) ON CONFLICT (a) DO UPDATE SET b = excluded.a + 1;
INSERT INTO v (a) VALUES (2) ON CONFLICT (a) DO UPDATE SET b = excluded.a;
INSERT INTO t VALUES (1) ON CONFLICT (a) DO UPDATE SET b = (SELECT excluded.c);
INSERT INTO t VALUES (1) ON CONFLICT (a) DO UPDATE SET b = 1 WHERE excluded IS NULL;
INSERT INTO v (a) VALUES (1) ON CONFLICT (a) DO UPDATE SET b = excluded.b;
-- The table's owner needs EXECUTE.
CREATE TABLE mine AS SELECT 1 AS n;
CREATE UNIQUE INDEX ON mine (closed(n));
CREATE INDEX ON mine (n) WHERE ### n > 0;
RESET ROLE;
CREATE INDEX ON mine (closed(n));
GRANT EXECUTE ON FUNCTION closed TO pg_monitor;
CREATE UNIQUE INDEX ON mine (closed(n));
TABLE t ORDER BY a;
-- A write through a view needs SELECT on exactly those columns with subqueries that it reads.
CREATE TABLE secrets AS SELECT 1 AS id, 'x'::text AS word;
CREATE VIEW lookups AS SELECT a, b, (SELECT max(id) FROM secrets) AS free, (SELECT word FROM secrets WHERE id = a) AS bound FROM t;
CREATE VIEW outer_lookups AS SELECT b, free FROM lookups;
GRANT SELECT (a), UPDATE (b) ON lookups TO pg_monitor;
GRANT UPDATE (b) ON outer_lookups TO pg_monitor;
SET ROLE pg_monitor;
UPDATE lookups SET b = 9 WHERE a = 1 RETURNING a;
UPDATE lookups SET b = 9 WHERE a = 1 RETURNING free;
UPDATE lookups SET b = 9 WHERE bound = 'x';
UPDATE outer_lookups SET b = 9;
UPDATE outer_lookups SET b = free;
RESET ROLE;
GRANT SELECT (free) ON lookups TO pg_monitor;
SET ROLE pg_monitor;
UPDATE lookups SET b = 9 WHERE a = 1 RETURNING free;
RESET ROLE;
-- A type in a table's expressions needs USAGE.
CREATE TYPE private AS (n int);
REVOKE USAGE ON TYPE private FROM PUBLIC;
SET ROLE pg_monitor;
CREATE TABLE with_default (n int DEFAULT ('(1)'::private).n);
ALTER TABLE mine OF private;
RESET ROLE;
