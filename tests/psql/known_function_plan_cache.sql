-- Kind function_plan_cache of tests/known_failures.txt.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
CREATE SCHEMA app; SET search_path = app, public;
CREATE FUNCTION counted() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM t); END';
SELECT counted();
CREATE TABLE app.t ();
SELECT counted();
