\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
CREATE TABLE calls (id int); CREATE FUNCTION logged(int) RETURNS int LANGUAGE sql AS 'INSERT INTO calls VALUES ($1) RETURNING id';
SELECT EXISTS (SELECT FROM t WHERE logged(n) > 0);
SELECT count(*) FROM calls;
