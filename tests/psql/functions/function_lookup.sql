\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
CREATE FUNCTION n_of(int) RETURNS int LANGUAGE sql AS 'SELECT n FROM t WHERE id = $1';
INSERT INTO t VALUES (4, n_of(3)), (5, n_of(4)) RETURNING n;
