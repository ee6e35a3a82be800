-- Definitions and options that PostgreSQL rejects, and details of those that it accepts.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE TABLE bad (n int DEFAULT unnest(ARRAY[1, 2]));
CREATE TABLE bad (a int, b int) PARTITION BY LIST ((ROW(a, b)));
CREATE TABLE bad (n int) WITH (fillfactor = 5);
CREATE TABLE bad (n int) WITH (autovacuum_enabled = maybe);
CREATE TABLE bad (n int) WITH (autovacuum_speed = 1);
CREATE TABLE bad (n int) WITH (fillfactor = 50, fillfactor = 60);
CREATE SCHEMA shop CREATE TABLE elsewhere.bad (n int);
CREATE FUNCTION bad() RETURNS int LANGUAGE c AS '/missing/regress.so', 'binary_coercible';
CREATE TABLE part (id int NOT NULL CONSTRAINT positive CHECK (id > 0), code text, tags text[]) WITH (toast.autovacuum_enabled = off);
CREATE INDEX ON part USING gin (tags) WITH (fillfactor = 50);
CREATE INDEX ON part USING hash (id) INCLUDE (code);
CREATE UNIQUE INDEX by_id ON part (id);
CREATE UNIQUE INDEX by_code ON part (code);
CREATE INDEX by_length ON part (length(code));
ALTER INDEX by_id ALTER 1 SET STATISTICS 10;
ALTER TABLE part REPLICA IDENTITY USING INDEX by_code;
ALTER TABLE part REPLICA IDENTITY USING INDEX by_length;
ALTER TABLE part REPLICA IDENTITY USING INDEX by_id;
ALTER TABLE part ALTER id DROP NOT NULL;
VACUUM (SOON) part;
VACUUM part (id);
ANALYZE part (id, id);
-- LIKE copies the comments of checks and indexes.
COMMENT ON CONSTRAINT positive ON part IS 'no zero';
COMMENT ON INDEX by_code IS 'it''s unique';
COMMENT ON INDEX by_length IS 'short first';
CREATE TABLE spare (LIKE part INCLUDING ALL);
SELECT obj_description(oid, 'pg_constraint') FROM pg_constraint WHERE conrelid = 'spare'::regclass ORDER BY 1;
SELECT indexrelid::regclass::text, obj_description(indexrelid, 'pg_class') FROM pg_index WHERE indrelid = 'spare'::regclass ORDER BY 1;
-- A column of two parents cannot change through one of them.
CREATE TABLE coded (code text);
CREATE TABLE heir () INHERITS (spare, coded);
ALTER TABLE coded RENAME code TO label;
ALTER TABLE coded ALTER code TYPE varchar(9);
CREATE VIEW next_id AS SELECT id + 1 AS id FROM part WHERE id > 2;
SELECT pg_get_viewdef('next_id'::regclass, 0);
-- lastval follows setval, and ends with its sequence.
CREATE SEQUENCE ticket;
SELECT nextval('ticket'), setval('ticket', 40), lastval();
DROP SEQUENCE ticket;
SELECT lastval();
-- Amounts have units and ranges. SET without LOCAL outlasts a function's SET clause.
SET client_min_messages = warning;
SET work_mem = 65536;
SHOW work_mem;
SET work_mem = '1kB';
CREATE FUNCTION rename_client() RETURNS text LANGUAGE sql SET application_name = 'clause' AS $$SELECT set_config('application_name', 'body', false)$$;
SELECT rename_client(), current_setting('application_name');
