-- A default needs no USAGE on the schema of its function.
\set VERBOSITY sqlstate
\pset format unaligned
CREATE SCHEMA hidden;
CREATE FUNCTION hidden.f() RETURNS int RETURN 1;
CREATE TABLE t (n int DEFAULT hidden.f());
GRANT ALL ON t TO PUBLIC;
SET ROLE pg_monitor;
INSERT INTO t DEFAULT VALUES RETURNING n;
