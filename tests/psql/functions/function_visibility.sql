\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
CREATE FUNCTION next_n() RETURNS int LANGUAGE sql AS 'SELECT max(n) + 1 FROM t';
UPDATE t SET n = next_n() RETURNING n;
INSERT INTO t VALUES (4, next_n()), (5, next_n()) RETURNING n;
