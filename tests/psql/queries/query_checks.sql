-- Rules of queries that the analyser does not enforce by itself, and details of rows, aggregates and windows.
\pset format unaligned
CREATE TABLE t (a int, list int[], b int GENERATED ALWAYS AS (a + 1) STORED);
INSERT INTO t VALUES (1, '{5}');
UPDATE t SET a = n FROM LATERAL (SELECT a + 1 AS n) s;
UPDATE t x SET a = n FROM unnest(x.list) n;
WITH gone AS (DELETE FROM t USING LATERAL (SELECT a) s RETURNING 1) TABLE gone;
UPDATE t SET a = m FROM generate_series(2, 2) n, LATERAL (SELECT n + 1 AS m) s RETURNING a, b;
SELECT array(SELECT percentile_disc(a) WITHIN GROUP (ORDER BY x) FROM (VALUES (0.3)) v(a) GROUP BY a) FROM generate_series(1, 5) x;
SELECT array_agg(a ORDER BY a) FROM t GROUP BY xmin;
-- Anonymous rows.
SELECT (ROW(1, 2.0)).f2, (ROW(a, list)).f2[1], (ROW('x'::text, a)).* FROM t;
CREATE FUNCTION pair(OUT int, OUT numeric) LANGUAGE sql AS 'SELECT (1, 2)';
SELECT * FROM pair();
CREATE FUNCTION pairs() RETURNS SETOF record LANGUAGE sql AS 'SELECT (1, 2.5)';
SELECT * FROM pairs() AS r(n int, m numeric);
SELECT * FROM pairs() AS r(n int, m int);
SELECT * FROM coalesce(NULL, ROW(1, 'a'::text)) AS r(n int, s text);
SELECT * FROM coalesce(ROW(1)) AS r(n int, m int);
-- Aggregates with the same transitions share them.
CREATE FUNCTION noisy_sum(state int, n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE '%', n; RETURN state + n; END $$;
CREATE FUNCTION halved(state int) RETURNS int LANGUAGE sql RETURN state / 2;
CREATE AGGREGATE total(int) (SFUNC = noisy_sum, STYPE = int, INITCOND = 0);
CREATE AGGREGATE half(int) (SFUNC = noisy_sum, STYPE = int, INITCOND = 0, FINALFUNC = halved);
CREATE AGGREGATE more(int) (SFUNC = noisy_sum, STYPE = int, INITCOND = 100);
SELECT total(n), more(n), half(n), half(n) FILTER (WHERE n > 2) FROM (VALUES (2), (4)) v(n);
SELECT half(DISTINCT n), total(DISTINCT n) FROM (VALUES (2), (4), (2)) v(n);
SELECT float8_combine('{3,60,200}', '{2,180,200}'), float8_combine('{0,0,0}', '{2,180,200}');
-- A window without a complete order sees the rows in the order of the table, whatever index finds them.
CREATE TABLE shuffled AS SELECT g AS id, g * 7 % 500 AS n FROM generate_series(1, 500) g;
CREATE INDEX ON shuffled (n);
ANALYZE shuffled;
SELECT n, lag(id) OVER () FROM shuffled WHERE n < 6;
-- The statements of one message are a transaction block.
SET TRANSACTION ISOLATION LEVEL REPEATABLE READ\; SHOW transaction_isolation;
SELECT 1\; VACUUM t;
