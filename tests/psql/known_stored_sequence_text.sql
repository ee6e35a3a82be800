-- A sequence's name of type text is looked up at each call.
\set VERBOSITY sqlstate
\pset format unaligned
CREATE SEQUENCE s;
CREATE TABLE t (n int DEFAULT nextval('s'::text));
ALTER SEQUENCE s RENAME TO former;
CREATE SEQUENCE s START 50;
INSERT INTO t DEFAULT VALUES RETURNING n;
