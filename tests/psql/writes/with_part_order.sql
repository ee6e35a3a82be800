\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
WITH d AS (DELETE FROM t WHERE id = 1) INSERT INTO t VALUES (1, 5);
