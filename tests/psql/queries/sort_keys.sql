-- A sort fails when only a field without an order could tell two rows apart.
CREATE TABLE t AS SELECT id, id % 2 AS g, '1'::json AS j FROM generate_series(1, 3) id;
SELECT ROW(id, j) FROM t ORDER BY 1 DESC;
SELECT ROW(g, j) FROM t ORDER BY id, 1;
SELECT ROW(g, j) FROM t ORDER BY 1;
SELECT ROW(g, ROW(1, point(id, 1))) FROM t ORDER BY 1;
SELECT DISTINCT ROW(g, j) FROM t;
SELECT ROW(g, j) FROM t GROUP BY 1;
SELECT count(DISTINCT ROW(g, j)) FROM t;
SELECT id, count(DISTINCT ROW(g, j)) FROM t GROUP BY id ORDER BY id;
-- A few rows with equal keys come in PostgreSQL's order.
SELECT n, ARRAY(SELECT x FROM generate_series(1, n) x ORDER BY x * x % 7) FROM unnest(ARRAY[6, 7, 8, 40, 41]) n;
-- Each grouping set is sorted or hashed by itself.
SELECT count(*) FROM (SELECT g::bit(1) AS b, g::text::xid AS x FROM t) s GROUP BY GROUPING SETS (b, x) ORDER BY 1;
