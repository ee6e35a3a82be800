-- CREATE TABLE AS, utility statements in functions, bodies with RETURN, and the warnings of an analysis.
CREATE DOMAIN code AS varchar(5);
CREATE TABLE t (k int PRIMARY KEY, c code, l text COLLATE "C");
INSERT INTO t VALUES (1, 'a', 'x'), (2, 'b', 'y'), (3, 'c', 'z');
-- The new table gets the rows, the types and the collations of the query.
CREATE TABLE "One Row" AS SELECT * FROM t WHERE k = 1;
SELECT c, pg_typeof(c), pg_collation_for(l) FROM "One Row";
CREATE TABLE listed (n, s) AS VALUES (1, 'a'), (2, NULL);
SELECT * FROM listed ORDER BY n;
CREATE TABLE moved AS WITH gone AS (DELETE FROM t WHERE k = 3 RETURNING k) (SELECT k FROM gone) UNION ALL (SELECT 0);
CREATE TABLE nested AS (WITH gone AS (DELETE FROM t WHERE k = 2 RETURNING k) SELECT k FROM gone);
SELECT k FROM moved UNION ALL SELECT k FROM nested UNION ALL SELECT k FROM t ORDER BY 1;
PREPARE removal AS DELETE FROM t RETURNING k;
CREATE TABLE removed AS EXECUTE removal;
-- A query reads the arguments wherever its statement stands in the body.
CREATE FUNCTION copies(n int) RETURNS void LANGUAGE sql AS $$
  SELECT 'ü'; CREATE TABLE second AS SELECT 'ä' AS s, n + 1 AS m WITH DATA; CREATE TABLE third AS SELECT n + 2 AS m
$$;
SELECT copies(5);
DO $$BEGIN EXECUTE 'SELECT ''ü''; EXPLAIN ANALYZE CREATE TABLE fourth AS SELECT $1 AS m; ' USING 8; END$$;
SELECT * FROM second, third, fourth;
-- RETURN stays RETURN within BEGIN ATOMIC.
CREATE FUNCTION next_one(n int) RETURNS int BEGIN ATOMIC SELECT 1; RETURN n + 1; END;
SELECT next_one(1), pg_get_functiondef('next_one'::regproc);
-- Each analysis warns once, however often the text has been seen.
SELECT '1:00'::time(8) AS t;
SELECT '1:00'::time(8) AS t;
SELECT '1:00'::time(8) AS t;
PREPARE precise AS SELECT '1:00'::time(8) AS t;
EXECUTE precise;
CREATE TABLE times AS SELECT '1:00'::time(8) AS t;
