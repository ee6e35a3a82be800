CREATE SEQUENCE s;
SELECT (WITH w AS (SELECT nextval('s') + x AS n) SELECT a.n + b.n FROM w a, w b) FROM (VALUES (1), (1), (1)) v (x);
CREATE TABLE t AS SELECT 1 AS x FROM generate_series(1, 3);
CREATE TABLE u (id int PRIMARY KEY);
INSERT INTO u VALUES (1), (2);
CREATE FUNCTION draw(int) RETURNS bigint LANGUAGE plpgsql AS $$BEGIN RETURN nextval('s'); END$$;
-- Once for each outer row, however many readers and inner rows there are.
SELECT (WITH w AS (SELECT draw(x) n) SELECT ARRAY[(SELECT n FROM w), (SELECT n FROM w)]) FROM t;
SELECT (WITH w AS (SELECT draw(x) n) SELECT array_agg((SELECT n + 0 * id FROM w)) FROM u) FROM t;
SELECT (SELECT array_agg((SELECT draw(x)) + 0 * id) FROM u) FROM t;
SELECT (SELECT count(*) FROM u WHERE id IN (SELECT draw(x)) OR id = 0), currval('s') FROM t;
SELECT (SELECT max(n) FROM u LEFT JOIN (SELECT draw(x) n FROM u) d ON n > id) FROM t;
SELECT d.*, (SELECT draw(x)) FROM (TABLE t OFFSET 0) t, LATERAL (WITH w AS (SELECT draw(x) n FROM u) TABLE w UNION ALL TABLE w) d;
-- Once in all without an outer reference.
SELECT (WITH w AS (SELECT draw(0) n) SELECT n + x FROM w) FROM t;
-- Calls in other places.
SELECT draw(x), draw(x) FROM t ORDER BY draw(x);
SELECT draw(x), generate_series(1, 2) FROM t;
SELECT draw(x), generate_series(1, 2) + 1 FROM t;
SELECT count(*) FROM (SELECT DISTINCT draw(x) FROM t LIMIT 1) d;
SELECT x FROM t LEFT JOIN u ON id = x AND draw(0) > 0;
SELECT currval('s');
