-- pg_attribute's system columns, TOAST tables, and what the catalog keeps when columns change.
CREATE DATABASE table_attributes;
\c table_attributes
CREATE TABLE narrow (a int, b varchar(100)) WITH (toast.autovacuum_enabled = off);
CREATE TABLE wide (id serial, a int UNIQUE, b text) WITH (fillfactor = 50, toast.autovacuum_enabled = off);
CREATE INDEX ON wide (a, b);
CREATE VIEW v AS SELECT a FROM wide;
SELECT attname, attnum, atttypid::regtype, attlen, attnotnull, attstattarget FROM pg_attribute WHERE attrelid = 'narrow'::regclass ORDER BY attnum;
SELECT relname, count(*) FILTER (WHERE attnum < 0) AS system, count(*), reltoastrelid <> 0 AS has_toast
  FROM pg_class c JOIN pg_attribute ON attrelid = c.oid WHERE relnamespace = 'public'::regnamespace GROUP BY 1, 4 ORDER BY 1;
SELECT column_name FROM information_schema.columns WHERE table_name = 'narrow' ORDER BY ordinal_position;
ALTER TABLE wide DROP COLUMN xmin;
ALTER TABLE wide SET (toast.vacuum_truncate = false), RESET (toast.autovacuum_enabled);
ALTER TABLE wide SET (toast.fillfactor = 50);
SELECT t.relkind, t.relnamespace::regnamespace, t.reloptions, c.reloptions, t.oid::regclass::text = 'pg_toast.pg_toast_' || c.oid AS is_named,
    pg_relation_size(t.oid), pg_table_is_visible(t.oid), indkey, indisprimary
  FROM pg_class c JOIN pg_class t ON t.oid = c.reltoastrelid JOIN pg_index ON indrelid = t.oid WHERE c.relname = 'wide';
SELECT pg_filenode_relation(0, pg_relation_filenode('wide')), pg_relation_filenode('v');
CREATE TABLE pg_toast.mine (a int);
\dt
\di
-- An index keeps the names that its columns had, and LIKE derives its names from them.
ALTER TABLE wide RENAME a TO z;
SELECT attname FROM pg_attribute WHERE attrelid = 'wide_a_b_idx'::regclass ORDER BY attnum;
CREATE TABLE copy (LIKE wide INCLUDING INDEXES);
\d copy
ALTER TABLE narrow ADD c text DEFAULT 'a b', ADD d int;
SELECT attname, atthasmissing, attmissingval FROM pg_attribute WHERE attrelid = 'narrow'::regclass AND attnum > 2 ORDER BY attnum;
CREATE TABLE defaults (a int DEFAULT 1, b varchar(5) DEFAULT 'x', c numeric DEFAULT 1.5, d int DEFAULT 1 + 2, e text DEFAULT 'y', f int DEFAULT '5');
ALTER TABLE defaults ALTER a TYPE bigint, ALTER b TYPE text, ALTER c TYPE int, ALTER d TYPE text, ALTER e TYPE varchar(9), ALTER f TYPE bigint;
\d defaults
INSERT INTO defaults DEFAULT VALUES RETURNING *;
CREATE TYPE mood AS ENUM ('ok');
CREATE TYPE pair AS (x int, y varchar(2));
CREATE DOMAIN four AS int DEFAULT 4;
CREATE DOMAIN needed AS int NOT NULL;
CREATE FUNCTION drawn(x float8 DEFAULT random()) RETURNS float8 LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN x; END';
CREATE TABLE changed (id serial, a int, b int, c numeric(5, 2) DEFAULT NULL, d pair GENERATED ALWAYS AS ((id, 'x')) STORED);
INSERT INTO changed (a) VALUES (1), (2);
ALTER TABLE changed ALTER a TYPE pair USING (a, 'long');
ALTER TABLE changed ALTER a TYPE pair USING (a, 'b'), ALTER b TYPE mood USING 'ok', ALTER c TYPE float8;
ALTER TABLE changed ADD e four, ADD f float8 DEFAULT drawn();
ALTER TABLE changed ADD g needed;
CREATE INDEX ON changed ((f + drawn()));
SELECT count(DISTINCT f) FROM changed;
SELECT a, b, d, e FROM changed ORDER BY id;
\d changed
CREATE TABLE counted (id serial);
ALTER TABLE counted ALTER id TYPE uuid USING NULL;
ALTER TABLE counted ADD g needed, ALTER id TYPE bigint;
BEGIN;
ALTER TABLE counted ALTER id SET STATISTICS 5;
SELECT mode FROM pg_locks WHERE relation = 'counted'::regclass
  AND virtualtransaction = (SELECT virtualtransaction FROM pg_locks WHERE transactionid = pg_current_xact_id()::xid);
ROLLBACK;
-- Every USING reads the row as it was before the statement.
CREATE TABLE swapped (a int PRIMARY KEY, b text CHECK (b IS NOT NULL), c smallint, d text);
CREATE TABLE swapped_heir () INHERITS (swapped);
INSERT INTO swapped VALUES (1, 'one', 3, 'x');
INSERT INTO swapped_heir VALUES (2, 'two', 4, 'y');
ALTER TABLE swapped ALTER c TYPE int, ALTER a TYPE text USING b || d, ALTER b TYPE bigint USING a * 10 + c, DROP d;
SELECT * FROM swapped ORDER BY a;
-- CASCADE extends a change of attributes to the typed tables and their heirs.
CREATE TYPE shape AS (a int, b text, c int);
CREATE TABLE typed OF shape;
CREATE TABLE typed_heir () INHERITS (typed);
INSERT INTO typed_heir VALUES (1, 'b', 3);
ALTER TYPE shape ADD ATTRIBUTE d date;
ALTER TYPE shape RENAME ATTRIBUTE a TO z;
ALTER TYPE shape ADD ATTRIBUTE d date CASCADE, ALTER ATTRIBUTE c TYPE text CASCADE, DROP ATTRIBUTE b CASCADE;
ALTER TYPE shape RENAME ATTRIBUTE a TO z CASCADE;
SELECT *, pg_typeof(c) FROM typed;
\d typed
CREATE TABLE own (a int CHECK (tableoid::regclass::text = 'own'));
CREATE TABLE heir () INHERITS (own);
INSERT INTO own VALUES (1);
INSERT INTO heir VALUES (1);
-- The search path never finds a temporary function.
CREATE FUNCTION which() RETURNS text LANGUAGE sql AS $$SELECT 'public'$$;
CREATE FUNCTION pg_temp.which() RETURNS text LANGUAGE sql AS $$SELECT 'temporary'$$;
CREATE FUNCTION pg_temp.only_here() RETURNS int LANGUAGE sql AS 'SELECT 1';
SELECT which(), pg_temp.which();
SELECT only_here();
SET search_path = pg_temp, public;
SELECT which(), current_schema() LIKE 'pg_temp_%' AS is_temporary;
CREATE TABLE passing (a int);
SELECT relpersistence FROM pg_class WHERE oid = 'passing'::regclass;
\c postgres
DROP DATABASE table_attributes;
