-- The planner's rewrites change neither rows, nor errors, nor the number of calls.
\pset format unaligned
\pset tuples_only on
\pset null -
CREATE TABLE a (id int PRIMARY KEY, x int, y int);
CREATE TABLE b (id int PRIMARY KEY, x int, v varchar(5) UNIQUE);
CREATE INDEX ON a (x);
INSERT INTO a VALUES (1, 1, 0), (2, 1, 5), (3, NULL, 5), (4, 7, NULL);
INSERT INTO b VALUES (1, 1, 'p'), (2, NULL, 'p '), (5, 1, NULL);
CREATE SEQUENCE s;
-- A pulled-up column is NULL where an outer join has found no row.
SELECT a.id, q.* FROM a LEFT JOIN (SELECT id, 9, coalesce(x, 0), x + 1, (SELECT 3) FROM b) q USING (id) ORDER BY 1;
SELECT a.id, q, b, g, q IS NULL FROM a LEFT JOIN (SELECT x FROM b WHERE id = 2) q ON a.id = 1 LEFT JOIN b ON b.id = a.id LEFT JOIN (VALUES (3, 1), (4, 2)) g (n) ON n = a.id ORDER BY 1;
SELECT * FROM (SELECT 1 AS k, 'l') l FULL JOIN (SELECT 2 AS k, 'r') r USING (k) ORDER BY 1;
SELECT a.id, l.* FROM a LEFT JOIN LATERAL (SELECT a.y, b.id FROM b WHERE b.x = a.x) l ON l.id > 1 ORDER BY 1;
SELECT a.id, l.* FROM a LEFT JOIN LATERAL (SELECT 1, b.id FROM b WHERE b.x = a.x) l ON true ORDER BY 1, 3;
SELECT a.id, b.id FROM a, LATERAL (SELECT a.x) l LEFT JOIN b ON b.x = l.x ORDER BY 1, 2;
SELECT row_to_json(q) FROM (SELECT id, x FROM a WHERE id = 1) q (renamed);
-- Outer joins are reduced and removed only where no row changes.
SELECT a.id, b.id FROM a FULL JOIN b ON a.id = b.id WHERE b.x = 1 OR b.id = 2 ORDER BY 2;
SELECT a.id, b.id FROM a LEFT JOIN b ON a.id = b.id WHERE b.x = ALL ('{}') ORDER BY 1;
SELECT a.id, b.* FROM a LEFT JOIN b ON a.id = b.id WHERE b.id IS NULL ORDER BY 1;
SELECT a.id FROM a LEFT JOIN b ON a.id = b.id WHERE b.x IS NULL ORDER BY 1;
SELECT count(*) FROM a LEFT JOIN b ON b.v = 'p'::char(3);
CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child () INHERITS (parent);
INSERT INTO parent VALUES (1); INSERT INTO child VALUES (1);
SELECT count(*) FROM a LEFT JOIN parent USING (id);
SELECT a.id FROM a LEFT JOIN b USING (id) WHERE b.x = 1 FOR UPDATE;
SELECT a.id FROM a LEFT JOIN b USING (id) FOR SHARE;
-- Subqueries in expressions.
SELECT id, x IN (SELECT x FROM b), x NOT IN (SELECT id FROM b), EXISTS (SELECT FROM b WHERE b.x = a.x), (id, x) IN (SELECT id, x FROM b) FROM a ORDER BY 1;
SELECT id FROM a WHERE NOT EXISTS (SELECT FROM b WHERE b.x = a.x AND EXISTS (SELECT FROM a c WHERE c.id = b.id AND c.y = a.y)) ORDER BY 1;
SELECT id FROM a WHERE NOT EXISTS (SELECT FROM b WHERE a.y = 5) ORDER BY 1;
SELECT id FROM a WHERE EXISTS (SELECT max(id) FROM b WHERE b.x = a.x) AND NOT EXISTS (SELECT FROM b WHERE b.x = a.x LIMIT 0) ORDER BY 1;
SELECT x, (SELECT sum(a.y) + b.id FROM b WHERE b.id = min(a.id)), count(*) IN (SELECT id FROM b WHERE id > 1) FROM a GROUP BY x ORDER BY 1;
SELECT id, (SELECT count(*) FROM a c WHERE c.x = a.x), (SELECT v FROM b WHERE b.id = a.id), CASE WHEN y > 0 THEN (SELECT max(c.id / a.y) FROM a c) END FROM a ORDER BY 1;
SELECT (SELECT id FROM a c WHERE c.x = a.x) FROM a;
SELECT CASE WHEN false THEN (SELECT 1 / 0) END;
-- Conditions move into subqueries only where no row changes.
SELECT * FROM (SELECT id, x, count(*) OVER (PARTITION BY x) FROM a) q WHERE id = 2 AND x = 1;
SELECT * FROM (SELECT DISTINCT ON (x) x, id FROM a ORDER BY x, id) q WHERE id > 1 ORDER BY id;
SELECT * FROM (SELECT id FROM a ORDER BY id LIMIT 2) q WHERE id > 1;
SELECT * FROM (SELECT x, count(*) FROM a GROUP BY ROLLUP (x)) q WHERE x IS NULL ORDER BY 2;
SELECT * FROM (SELECT 1 AS k, count(*) FROM a) q WHERE k = 2;
SELECT * FROM (SELECT id, generate_series(1, id) g FROM a) q WHERE g = 3 AND id < 4;
SELECT * FROM (SELECT id + 1 AS n FROM a UNION ALL SELECT id FROM b) q WHERE n > ALL (SELECT x FROM b WHERE b.id < n - 2) ORDER BY 1;
SELECT y, sum(10 / y) FROM a GROUP BY y HAVING y <> 0;
-- Groups.
SELECT x + 1, sum(x), grouping(x), (SELECT x), (SELECT grouping(x)) FROM a GROUP BY ROLLUP (x) ORDER BY 3, 1;
SELECT id, y, x FROM a WHERE id < 3 GROUP BY id, ROLLUP (x) ORDER BY 1, 3;
SELECT x, grouping(x) FROM a GROUP BY x ORDER BY 1;
SELECT generate_series(1, id) g, count(*) FROM a GROUP BY 1 ORDER BY 1;
SELECT min(x), max(x), max(id), (SELECT min(x) FROM a WHERE x > 7) FROM a;
SELECT a.*, count(b.id) FROM a LEFT JOIN b ON a.x = b.x GROUP BY a.y, a.id, a.x ORDER BY a.y, a.id;
-- An input of a set operation sorts and groups in its own types.
SELECT count(*) FROM (SELECT DISTINCT n FROM (VALUES (16777216), (16777217)) v (n) UNION ALL SELECT 1::real) q;
SELECT x, x + 1 FROM a GROUP BY ROLLUP (x) UNION ALL SELECT 0.5, 0 ORDER BY 1, 2;
SELECT id FROM a UNION ALL SELECT id FROM b ORDER BY 1 DESC LIMIT 4;
SELECT count(*) FROM (SELECT FROM a UNION SELECT FROM b) q;
-- Targets are computed after the sort, and only for the rows that LIMIT reads.
SELECT id, nextval('s') FROM a ORDER BY y, id DESC LIMIT 2 OFFSET 1;
SELECT id, generate_series(1, generate_series(1, 2)) FROM a ORDER BY id DESC LIMIT 4;
SELECT DISTINCT ON (x) x, generate_series(1, 2) FROM a ORDER BY x;
SELECT (SELECT n FROM nextval('s') n WHERE a.id > 0) FROM a;
UPDATE a SET (x, y) = (SELECT nextval('s'), currval('s') WHERE a.x > 0) WHERE x = 1 RETURNING x, y;
-- WITH.
WITH q AS (SELECT 1 AS n) SELECT * FROM q, (WITH q AS (SELECT n + 1 FROM q) SELECT * FROM q, q r) i;
SELECT id, (WITH q AS MATERIALIZED (SELECT a.id * 2 AS n) SELECT (SELECT n FROM q) + n FROM q) FROM a ORDER BY 1;
WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL (WITH p AS (TABLE r) SELECT p.n + o.n FROM p, p o)) SELECT * FROM r LIMIT 4;
WITH unread AS (SELECT 1 / 0), q AS NOT MATERIALIZED (SELECT nextval('s')) SELECT * FROM q, q r;
WITH RECURSIVE r (n) AS (SELECT 0 UNION ALL SELECT (n + 1) % 2 FROM r) CYCLE n SET looped USING path SELECT * FROM r;
-- A volatile subquery runs again for each outer row, also for equal values.
SELECT count(DISTINCT (SELECT (SELECT nextval('s') WHERE g = 0))), count(DISTINCT (WITH q AS (SELECT nextval('s') n, g) SELECT n FROM q)) FROM (VALUES (0), (0)) v (g);
SELECT count(DISTINCT n) FROM (VALUES (0), (0)) v (g), LATERAL (WITH q AS (SELECT nextval('s') n, g) SELECT n FROM q) l;
SELECT FROM s FOR UPDATE;
SELECT c.xmin FROM (SELECT) q LEFT JOIN pg_class c ON false;
-- No function sees a row that a security barrier hides.
CREATE FUNCTION peek(int) RETURNS bool LANGUAGE plpgsql STABLE COST 0.0001 AS $$ BEGIN RAISE NOTICE 'saw %', $1; RETURN true; END $$;
CREATE VIEW guarded WITH (security_barrier) AS SELECT * FROM a WHERE id % 4 + 0 = 3;
SELECT id FROM guarded WHERE peek(id) AND id > 1;
SELECT id FROM (TABLE guarded UNION ALL TABLE guarded) q WHERE peek(id);
SELECT count(*) FROM guarded GROUP BY id HAVING peek(id);
UPDATE guarded SET y = 1 WHERE peek(id);
-- A suspended reader of a WITH query goes on after the query has run for another outer row.
SELECT (WITH c AS MATERIALIZED (SELECT generate_series(x, x + 3) n)
        SELECT CASE WHEN y > 0 THEN y < ANY (SELECT n FROM c) ELSE (SELECT count(*) > 0 FROM c) END)
FROM (VALUES (10, 1), (100, 0), (10, 50)) o (x, y);
-- HAVING without keys and aggregates reads no row.
SELECT 1 FROM generate_series(0, 1) n WHERE 1 / n = 1 HAVING true;
-- A join condition stays above the groups if it tells equal keys apart, or can fail for a rejected group.
CREATE TABLE m (id int PRIMARY KEY, k int, n numeric, t text); CREATE INDEX ON m (k);
INSERT INTO m VALUES (1, 1, 1, '1'), (2, 1, 1.0, 'x');
SELECT count FROM b JOIN (SELECT k, n, count(*) FROM m GROUP BY k, n) g ON k = b.x AND n::text = b.x::text WHERE b.id = 1;
SELECT one, count FROM b LEFT JOIN (SELECT 1 AS one, * FROM (SELECT k, n, count(*) OVER (PARTITION BY k, n) FROM m) w) g ON k = b.x AND n::text = b.x::text WHERE b.id = 1;
SELECT t FROM b JOIN (SELECT k, t FROM m GROUP BY k, t HAVING max(id) = 1) g ON k = b.x AND t::int = b.x + 0 WHERE b.id = 1;
