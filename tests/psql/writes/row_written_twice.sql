\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
WITH u AS (UPDATE t SET n = n - 1 RETURNING *) DELETE FROM t WHERE id IN (SELECT id FROM u WHERE n = 0);
WITH u AS (UPDATE t SET n = 9 WHERE id = 1 RETURNING id) DELETE FROM t USING u RETURNING t.id;
WITH d AS (DELETE FROM t RETURNING id) UPDATE t SET n = 5 WHERE id IN (TABLE d);
TABLE t;
