\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
CREATE SEQUENCE s;
SELECT nextval('s') > 0 FROM t GROUP BY n LIMIT 1;
SELECT currval('s');
