-- A CHECK constraint, and the string bodies that it calls, see the writer's search path.
\set VERBOSITY sqlstate
\pset format unaligned
CREATE SCHEMA app;
CREATE TABLE t (s text CHECK (s = current_schema));
SET search_path = app, public;
INSERT INTO t VALUES ('app');
INSERT INTO t VALUES ('public');
