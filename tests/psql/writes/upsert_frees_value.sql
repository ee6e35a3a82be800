\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
CREATE UNIQUE INDEX ON t (n);
INSERT INTO t VALUES (4, 1), (5, 1) ON CONFLICT (n) DO UPDATE SET n = 9 RETURNING *;
INSERT INTO t VALUES (2, 2), (2, 7) ON CONFLICT (n) DO UPDATE SET id = t.id + 10 RETURNING *;
