-- Blocks within blocks on the columnar engine: what holds below a join, a window or a limit need not hold above it.
CREATE TABLE u (id int PRIMARY KEY);
CREATE TABLE o (id int PRIMARY KEY, u int);
CREATE INDEX ON o (u);
INSERT INTO u SELECT generate_series(1, 9000);
INSERT INTO o SELECT g, g * 3 FROM generate_series(1, 2000) g;
ANALYZE u, o;
-- The tables are large enough for the planner to choose the engine.
SELECT u.id FROM u LEFT JOIN (SELECT u, 1 AS flag FROM o) x ON x.u = u.id ORDER BY flag, u.id LIMIT 3;
SELECT u.id, count(*) OVER () FROM u JOIN o ON o.u = u.id GROUP BY u.id ORDER BY u.id DESC LIMIT 3;
SELECT count(*) FROM u WHERE EXISTS (SELECT FROM o WHERE o.u = u.id HAVING count(*) < 2);
SELECT count(*) FROM u WHERE 0 IN (SELECT count(*) FROM o WHERE o.u = u.id);
DELETE FROM u WHERE id IN (
    SELECT u.id FROM u LEFT JOIN (SELECT u, 1 AS flag FROM o) x ON x.u = u.id ORDER BY flag, u.id OFFSET 2000);
SELECT count(*), count(o.id) FROM u LEFT JOIN o ON o.u = u.id;
SET flaredb.columnar = 'force';
CREATE TABLE a (id int PRIMARY KEY, k int, v numeric(4, 1));
CREATE TABLE b (id int PRIMARY KEY, k int8, w int);
INSERT INTO a VALUES (1, 1, 1.5), (2, 2, NULL), (3, NULL, 3), (4, 1, 20), (5, 5, 0), (6, 3, 7);
INSERT INTO b VALUES (1, 1, 10), (2, 1, 30), (3, 2, NULL), (4, NULL, 3), (5, 3, 7), (6, 9, 0);
-- A constant or a fixed column below an outer join, as a key of sorts, groups and windows.
SELECT a.id, c FROM a LEFT JOIN (SELECT id, 1 AS c FROM b WHERE id % 2 = 0) x USING (id) ORDER BY c DESC, a.id;
SELECT a.id, x.k FROM a FULL JOIN (SELECT * FROM b WHERE k = 1) x ON x.id = a.id - 2 ORDER BY x.k, a.id LIMIT 3;
SELECT c, count(*) FROM a LEFT JOIN (SELECT id, 1 AS c FROM b WHERE id % 2 = 0) x USING (id) GROUP BY c ORDER BY c;
SELECT a.id, count(*) OVER (PARTITION BY c), rank() OVER (ORDER BY c, a.id)
FROM (SELECT id, 'x' AS c FROM b WHERE id % 2 = 0) x RIGHT JOIN a USING (id) ORDER BY 1;
-- A unique column of one input determines nothing in the other.
SELECT x.k, b.w, count(*) FROM (SELECT k FROM a GROUP BY k) x JOIN b USING (k) GROUP BY 1, 2 ORDER BY 1, 2 DESC;
SELECT count(*) FROM (SELECT x.k FROM (SELECT k FROM a GROUP BY k) x JOIN b USING (k) GROUP BY x.k, b.w) y;
-- A limit passes no window, group or condition, and a condition passes no limit.
SELECT k, sum(count(*)) OVER () FROM a GROUP BY k ORDER BY k LIMIT 2;
SELECT id, lead(id, 2) OVER (ORDER BY id) FROM a ORDER BY id LIMIT 2 OFFSET 1;
SELECT * FROM (SELECT id FROM a ORDER BY id DESC LIMIT 4) x WHERE id < 5 LIMIT 1;
SELECT * FROM (SELECT id, count(*) OVER (PARTITION BY k) AS n FROM a) x WHERE id > 3 ORDER BY id;
SELECT * FROM (SELECT 'all' AS label, count(*) FROM a) x WHERE label = 'none';
SELECT id FROM a ORDER BY k LIMIT 0;
-- Conditions around outer joins.
SELECT a.id, b.id FROM a LEFT JOIN b ON a.id = b.id AND a.id > 4 WHERE a.id <> 2 ORDER BY 1;
SELECT a.id, b.id FROM a FULL JOIN b ON a.k = b.k WHERE b.w > 5 OR a.v = 0 ORDER BY 1, 2;
SELECT a.id, b.id FROM a LEFT JOIN b ON false WHERE coalesce(b.w, 1) = 1 AND a.id < 3 ORDER BY 1;
SELECT a.id, b.id FROM a, b WHERE (a.k = b.k AND b.w = 10) OR (a.k = b.k AND a.id = 6) ORDER BY 1, 2;
SELECT id FROM a WHERE k NOT IN (1, 7, 8, 9) OR k NOT IN (2, 10, 11, 12) ORDER BY 1;
-- Correlated aggregates have a row also for an empty group.
SELECT id, (SELECT count(*) FROM b WHERE b.k = a.k), (SELECT count(w) + 1 FROM b WHERE b.k = a.k AND a.id > 1),
       (SELECT avg(w) FROM b WHERE b.k = a.k), (SELECT coalesce(max(w), -a.id) FROM b WHERE b.k = a.k),
       (SELECT count(*) FROM b WHERE b.k = a.k HAVING count(*) <> 1) FROM a ORDER BY id;
SELECT id, EXISTS (SELECT max(w) FROM b WHERE b.k = a.k), EXISTS (SELECT FROM b WHERE b.k = a.k HAVING max(w) > a.v),
       v IN (SELECT max(w) FROM b WHERE b.k = a.k), 0 IN (SELECT count(*) FROM b WHERE b.k = a.k HAVING a.id > 3)
FROM a ORDER BY id;
SELECT id FROM a WHERE v NOT IN (SELECT min(w) FROM b WHERE b.k = a.k) ORDER BY id;
SELECT id FROM a WHERE NOT EXISTS (SELECT FROM b WHERE b.k = a.k HAVING count(*) > 0) ORDER BY id;
SELECT k, sum((SELECT count(*) FROM b WHERE b.k = a.k)) FROM a GROUP BY k
HAVING count(*) >= (SELECT count(*) FROM b WHERE b.k = a.k) ORDER BY k;
-- Semi and anti joins, with NULLs, repeated keys and no rows.
SELECT id FROM a WHERE k IN (SELECT k FROM b WHERE w > a.v) ORDER BY id;
SELECT id FROM a WHERE k NOT IN (SELECT k FROM b) ORDER BY id;
SELECT id FROM a WHERE k NOT IN (SELECT k FROM b WHERE k > 1) ORDER BY id;
SELECT id FROM a WHERE k NOT IN (SELECT k FROM b WHERE id > 9) AND k IS DISTINCT FROM 1 ORDER BY id;
SELECT id FROM a WHERE v NOT IN (SELECT w FROM b WHERE b.k = a.k) ORDER BY id;
SELECT id FROM a WHERE NOT EXISTS (SELECT FROM b WHERE b.id = a.id AND a.id > 3) ORDER BY id;
SELECT id FROM a WHERE id = 3 OR EXISTS (SELECT FROM b WHERE b.k = a.k AND w > 8) ORDER BY id;
SELECT count(*) FROM a WHERE EXISTS (SELECT FROM b WHERE w = 7) AND (SELECT 1 FROM b WHERE w = 8) IS NULL;
-- A scalar subquery with several rows is an error only for an outer row that needs it.
SELECT id, (SELECT w FROM b WHERE b.k = a.k) FROM a WHERE k IS DISTINCT FROM 1 ORDER BY id;
SELECT id, CASE WHEN k <> 1 THEN (SELECT w FROM b WHERE b.k = a.k) END FROM a ORDER BY id;
SELECT id, (SELECT w FROM b WHERE b.k = a.k) FROM a ORDER BY id;
SELECT id, (SELECT 6 / count(*) FROM b WHERE b.k = a.k) FROM a WHERE k < 4 ORDER BY id;
SELECT id, (SELECT 6 / count(*) FROM b WHERE b.k = a.k) FROM a ORDER BY id;
-- Shapes that stay on the row executor.
SELECT id, (SELECT count(*) FROM b WHERE b.k < a.k), EXISTS (SELECT FROM b WHERE b.k = a.k OFFSET 1),
       2 IN (SELECT count(*) FROM b WHERE b.w > a.v GROUP BY b.k) FROM a ORDER BY id;
