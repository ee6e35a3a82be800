-- The schema public is renamed, replaced and dropped. All that names its objects goes on working.
\pset format unaligned
CREATE EXTENSION citext;
CREATE EXTENSION pg_trgm;
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE RETURN 2 * n;
CREATE TABLE t (id serial PRIMARY KEY, m mood DEFAULT 'low', word citext, note text, CHECK (twice(id) > 0));
CREATE INDEX trigrams ON t USING gin (note gin_trgm_ops);
COMMENT ON TABLE t IS 'a table';
CREATE SCHEMA app;
CREATE VIEW app.v AS SELECT id, twice(id), word = 'A' AS is_a FROM t WHERE m = 'low';
CREATE VIEW app.place AS SELECT 'public'::regnamespace AS schema;
CREATE TABLE app.child (id int REFERENCES t, m mood DEFAULT 'high');
CREATE TABLE app.placed (schema regnamespace DEFAULT 'public');
INSERT INTO t (word) VALUES ('a');

ALTER SCHEMA public RENAME TO app;
ALTER SCHEMA public RENAME TO pg_old;
BEGIN;
ALTER SCHEMA public RENAME TO undone;
ROLLBACK;
ALTER SCHEMA public RENAME TO old;
SELECT oid, nspname, nspowner::regrole, nspacl, obj_description(oid, 'pg_namespace') FROM pg_namespace
WHERE nspname IN ('public', 'old');
TABLE t;
TABLE public.t;
CREATE TABLE nowhere ();
GRANT USAGE ON SCHEMA public TO PUBLIC;
ALTER SCHEMA public RENAME TO again;
INSERT INTO old.t (word) VALUES ('b') RETURNING *;
INSERT INTO app.child VALUES (2) RETURNING *;
SELECT * FROM app.v ORDER BY id;
TABLE app.place;
INSERT INTO app.placed DEFAULT VALUES RETURNING *;
SELECT pg_get_viewdef('app.v'), pg_get_indexdef('old.trigrams'::regclass), obj_description('old.t'::regclass);
SELECT extname, extnamespace::regnamespace FROM pg_extension ORDER BY 1;
CREATE TABLE old.copy (LIKE old.t INCLUDING INDEXES);
COMMENT ON SCHEMA old IS 'the first one';

-- A new schema of that name is an ordinary one.
CREATE SCHEMA public;
CREATE TABLE t (other text);
SELECT oid = 2200 AS is_initial, nspname, nspowner::regrole, nspacl, obj_description(oid, 'pg_namespace')
FROM pg_namespace WHERE nspname IN ('public', 'old') ORDER BY 2;
SELECT table_schema, count(*) FROM information_schema.columns WHERE table_name = 't' GROUP BY 1 ORDER BY 1;
TABLE app.place;
ALTER SCHEMA old RENAME TO public;
DROP SCHEMA public;
DROP SCHEMA public CASCADE;

-- The first one returns to its name, and is dropped under another.
ALTER SCHEMA old RENAME TO public;
SELECT 'public'::regnamespace::oid, count(*) FROM t;
SELECT * FROM app.v ORDER BY id;
ALTER SCHEMA public RENAME TO old;
SET client_min_messages = warning;
DROP SCHEMA old CASCADE;
SELECT count(*) FROM pg_namespace WHERE oid = 2200;
SELECT count(*) FROM pg_description WHERE objoid = 2200 AND classoid = 'pg_namespace'::regclass;
SELECT relname FROM pg_class WHERE relnamespace = 'app'::regnamespace ORDER BY 1;
INSERT INTO app.placed DEFAULT VALUES RETURNING *;
CREATE SCHEMA public;
CREATE TABLE t (n int);
\dt
