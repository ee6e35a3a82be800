-- What tools and applications have asked of FlareDB and got wrong: pgAdmin, DataGrip, dbt, pgqueuer, pgmq, Synapse.
\set VERBOSITY terse
\pset format unaligned
CREATE DATABASE tools;
COMMENT ON DATABASE tools IS 'for tools';
SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = 'tools';
\c tools
CREATE SCHEMA s;
CREATE TABLE s.t (id int PRIMARY KEY, gone int, name varchar(9) CHECK (name <> ''), n int, UNIQUE (name) INCLUDE (n));
ALTER TABLE s.t DROP gone;
INSERT INTO s.t VALUES (1, 'b', 0), (2, 'a', 0), (3, 'c', 0);

-- Names with their database.
CREATE VIEW tools.s.v AS SELECT tools.s.t.id, name FROM "tools"."s"."t";
CREATE MATERIALIZED VIEW tools.s.m AS SELECT * FROM tools.s.v;
COMMENT ON COLUMN tools.s.v.id IS 'the key';
ALTER TABLE tools.s.v RENAME TO w;
CREATE VIEW s.far AS SELECT * FROM postgres.s.t;
SELECT count(*), pg_get_viewdef('s.w'), col_description('s.w'::regclass, 1) FROM tools.s.m;
DROP MATERIALIZED VIEW tools.s.m;

-- Views.
ALTER TABLE ONLY s.w ALTER COLUMN name SET DEFAULT 'none';
SELECT relhasrules, pg_get_ruledef(r.oid) FROM pg_class c JOIN pg_rewrite r ON ev_class = c.oid WHERE relname = 'w';
CREATE VIEW s.sums AS SELECT sum(n) FROM s.t;
SELECT table_name, is_updatable, is_insertable_into FROM information_schema.views WHERE table_schema = 's' ORDER BY 1;
SELECT column_name, column_default, is_updatable FROM information_schema.columns WHERE table_name = 'w' ORDER BY 1;

-- Stored expressions.
CREATE DOMAIN s.positive AS numeric NOT NULL CHECK (VALUE > 0);
SELECT conname, pg_get_constraintdef(oid), pg_get_expr(conbin, conrelid), pg_get_expr(conbin, conrelid, true)
FROM pg_constraint WHERE connamespace = 's'::regnamespace ORDER BY 1;
CREATE FUNCTION s.greet(a int, b text DEFAULT 'x', c int DEFAULT 2) RETURNS text LANGUAGE sql RETURN b;
SELECT pg_get_expr(proargdefaults, 0) FROM pg_proc WHERE proname IN ('greet', 'jsonb_set') ORDER BY proname;
CREATE POLICY chosen ON s.t USING (CASE WHEN id > 1 THEN true ELSE false END);
SELECT qual FROM pg_policies;

-- Types, languages and settings.
SELECT format_type(reltype, NULL) FROM pg_class WHERE oid = 's.t'::regclass;
SELECT format_type(83, NULL), format_type(1042, -1), format_type(1042, NULL), format_type(1560, -1), format_type(999999, -1);
SELECT ''::oidvector AS oids, ''::int2vector AS numbers \gset
SELECT length(:'oids'), length(:'numbers');
SELECT lanname, proname FROM pg_language JOIN pg_proc p ON p.oid = lanplcallfoid;
SELECT setting FROM pg_show_all_settings() WHERE name = 'standard_conforming_strings';
SELECT e.* FROM pg_available_extensions() e (name, version, comment) JOIN pg_available_extension_versions USING (name, version) WHERE name = 'hstore';
SELECT count(*) FROM pg_class c LEFT JOIN pg_type t ON (t.oid, typrelid) = (reltype, c.oid) WHERE relkind IN ('r', 'v') AND t.oid IS NULL;
CREATE TYPE s.nest AS (inside s.t);
SELECT has_column_privilege('s.nest'::regclass, 'inside', 'SELECT');
SELECT row(t)::s.nest, row(t), ARRAY[t] FROM s.t WHERE id = 1;
DROP TYPE s.nest;
CREATE FUNCTION s.loud(s.t) RETURNS text LANGUAGE sql RETURN upper($1.name);
SELECT s.loud(l), s.loud(l.*), l::s.t FROM (TABLE s.t) l ORDER BY 1;
DROP FUNCTION s.loud;
SELECT pg_describe_object('pg_proc'::regclass, 's.greet'::regproc, 0), pg_describe_object('pg_type'::regclass, 23, 0);
CREATE TABLE t (id int);
SET search_path = public, s;
SELECT pg_table_is_visible('public.t'::regclass), pg_table_is_visible('s.t'::regclass), pg_table_is_visible('s.w'::regclass);
RESET search_path;
CREATE UNLOGGED TABLE loose (id serial PRIMARY KEY);
CREATE UNLOGGED TABLE loose_copy AS TABLE loose;
ALTER TABLE t SET UNLOGGED;
ALTER TABLE loose_copy SET LOGGED;
SELECT relname, relpersistence FROM pg_class WHERE relnamespace = 'public'::regnamespace ORDER BY 1;

-- A partition goes, and the triggers of its table stay.
CREATE TABLE events (id int PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE events_0 PARTITION OF events FOR VALUES FROM (0) TO (10);
CREATE TABLE events_1 PARTITION OF events FOR VALUES FROM (10) TO (20);
CREATE TABLE events_2 PARTITION OF events FOR VALUES FROM (20) TO (30);
CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE '%', TG_NAME; RETURN NEW; END $$;
CREATE TRIGGER plain BEFORE INSERT ON events FOR EACH ROW EXECUTE FUNCTION tell();
CREATE CONSTRAINT TRIGGER late AFTER INSERT ON events FOR EACH ROW EXECUTE FUNCTION tell();
SELECT * FROM pg_partition_tree('events_pkey');
DROP TABLE events_0;
ALTER TABLE events DETACH PARTITION events_1;
DROP TABLE events_1;
INSERT INTO events VALUES (25);
DROP TRIGGER plain ON events;
DROP TABLE events;
CREATE TRIGGER named BEFORE UPDATE OF name ON s.t FOR EACH ROW EXECUTE FUNCTION tell();
SELECT tgname, tgattr FROM pg_trigger WHERE NOT tgisinternal;
DROP TRIGGER named ON s.t;

-- Functions in SQL.
CREATE FUNCTION names() RETURNS TABLE (name text) LANGUAGE sql SET search_path = s, public AS 'SELECT name FROM t ORDER BY name';
SELECT * FROM names();
SELECT pg_get_functiondef('names'::regproc);

-- Names that are known only when the statement runs.
CREATE SEQUENCE s.apart;
SELECT relname, setval(oid, 10) FROM pg_class WHERE relkind = 'S' ORDER BY 1;
PREPARE draw (text) AS SELECT nextval(pg_get_serial_sequence($1, 'id'));
EXECUTE draw ('loose');
CREATE TYPE mood AS ENUM ('calm');
CREATE TABLE watched (id int);
CREATE TRIGGER watch BEFORE INSERT ON watched FOR EACH ROW EXECUTE FUNCTION tell();
CREATE TABLE scripts (id int, body text);
INSERT INTO scripts VALUES (1, 'SELECT s.greet(1)'), (2, 'SELECT count(*) FROM s.w'), (3, 'SELECT ''calm''::mood'), (4, 'SELECT nextval(''s.apart'')'),
  (5, 'SELECT count(*) > 0 FROM information_schema.tables'), (6, 'INSERT INTO watched VALUES (6) RETURNING id'), (7, 'SELECT ''s.sums''::regclass');
CREATE FUNCTION run(body text) RETURNS text LANGUAGE plpgsql AS $$ DECLARE found text; BEGIN EXECUTE body INTO found; RETURN found; END $$;
SELECT run(body) FROM (TABLE scripts ORDER BY id) ordered;

-- Correlated joins of system tables, as asyncpg and pgAdmin send them.
SELECT typname, (SELECT array_agg(a.attname || ' ' || n.nspname || '.' || own.typname ORDER BY a.attnum)
    FROM pg_attribute a JOIN pg_class c ON a.attrelid = c.oid JOIN pg_type own ON own.oid = a.atttypid, pg_namespace n
    WHERE a.attnum > 0 AND c.reltype = t.oid AND n.oid = own.typnamespace AND c.relnamespace = t.typnamespace)
  FROM pg_type t WHERE typname IN ('scripts', 'watched', 'mood') ORDER BY 1;
SELECT count(*) FROM pg_attribute WHERE NOT attisdropped AND NOT EXISTS (SELECT FROM pg_type WHERE oid = atttypid);

-- A chain of volatile queries of WITH, with row locks: the FIFO read of pgmq.
WITH first AS (SELECT min(id) AS id FROM scripts WHERE clock_timestamp() > '2000-01-01'),
  taken AS (SELECT scripts.id FROM scripts JOIN first USING (id) FOR UPDATE SKIP LOCKED), numbered AS (SELECT id, row_number() OVER () AS n FROM taken)
  UPDATE scripts SET body = n FROM numbered WHERE scripts.id = numbered.id RETURNING scripts.id, body;
WITH drawn AS (SELECT gen_random_uuid() AS id), passed AS (TABLE drawn), a AS (TABLE passed), b AS (TABLE passed) SELECT a.id = b.id FROM a, b;

-- Locks.
DO $$ BEGIN LOCK TABLE s.t IN EXCLUSIVE MODE; END $$;
WITH first AS (SELECT min(id) AS id FROM s.t), taken AS (SELECT t.id FROM first JOIN s.t USING (id) FOR UPDATE SKIP LOCKED)
UPDATE s.t SET n = 1 FROM taken WHERE t.id = taken.id RETURNING t.id;
WITH wanted AS (SELECT unnest(ARRAY['a', 'c']) AS name),
  taken AS (SELECT job.id FROM wanted, LATERAL (SELECT id FROM s.t WHERE t.name = wanted.name LIMIT 1 FOR UPDATE SKIP LOCKED) job),
  done AS (UPDATE s.t SET n = 2 WHERE id IN (TABLE taken) RETURNING id)
SELECT * FROM done ORDER BY 1;
INSERT INTO loose DEFAULT VALUES;
DO $$ BEGIN PERFORM FROM loose FOR UPDATE; PERFORM FROM s.t FOR UPDATE SKIP LOCKED; END $$;

-- A transaction with one snapshot uses its own index.
BEGIN ISOLATION LEVEL REPEATABLE READ;
INSERT INTO s.t VALUES (4, 'd', 4);
UPDATE s.t SET n = id;
CREATE UNIQUE INDEX ON s.t (n);
UPDATE s.t SET n = 5 WHERE n = 2;
DELETE FROM s.t WHERE n = 4;
SELECT id FROM s.t WHERE n IN (1, 2, 4, 5) ORDER BY 1;
COMMIT;
SELECT id FROM s.t WHERE n IN (1, 2, 4, 5) ORDER BY 1;
BEGIN ISOLATION LEVEL REPEATABLE READ;
UPDATE s.t SET n = 0;
ROLLBACK;
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT 1;
CREATE UNIQUE INDEX ON s.t ((n % 2));
ROLLBACK;

-- Materialized views without rows, as pg_dump restores them.
CREATE MATERIALIZED VIEW lower_view AS SELECT id FROM s.t WITH NO DATA;
CREATE MATERIALIZED VIEW upper_view AS TABLE lower_view WITH NO DATA;
PREPARE later AS TABLE upper_view;
EXECUTE later;
DO $$ BEGIN PERFORM FROM lower_view; END $$;
REFRESH MATERIALIZED VIEW lower_view;
REFRESH MATERIALIZED VIEW upper_view;
DO $$ BEGIN DELETE FROM lower_view; END $$;
SELECT count(*) FROM upper_view;

-- Values.
CREATE DOMAIN short AS varchar(4);
CREATE TABLE counted (id int GENERATED BY DEFAULT AS IDENTITY, words short[]);
INSERT INTO counted (words) VALUES (ARRAY['too long']);
ALTER TABLE counted ALTER id RESTART;
CREATE VIEW counted_view AS TABLE counted;
INSERT INTO counted_view OVERRIDING USER VALUE VALUES (10, ARRAY['too long']::short[]);
MERGE INTO counted USING (VALUES (20)) new (id) ON false WHEN NOT MATCHED THEN INSERT (id) OVERRIDING USER VALUE VALUES (new.id);
INSERT INTO counted_view VALUES (30);
SELECT * FROM counted ORDER BY id;

SELECT regexp_replace('Écoles ÉTÉ', '[à-é-]', '_', 'gi'), regexp_replace('É', 'é', '_', 'ic'), regexp_match('ЯблокО', 'я([^Ж]+)о\.?', 'i'), regexp_like('É', '[^é]', 'i');
SELECT regexp_matches('Éé', 'é', 'gi'), regexp_split_to_table('1É2', '[[:space:]é]', 'i'), regexp_count('Éé', 'é', 1, 'i');

-- A function in SQL may call itself. A dump names the functions of a GIN index with their schema.
CREATE FUNCTION s.depth(n int) RETURNS int LANGUAGE sql AS 'SELECT CASE WHEN n > 0 THEN 1 + s.depth(n - 1) ELSE 0 END';
CREATE FUNCTION s.broken(n int) RETURNS int LANGUAGE sql AS 'SELECT s.broken(n, 1)';
SELECT s.depth(3);
CREATE FUNCTION listed(words short[]) RETURNS text[] LANGUAGE sql IMMUTABLE AS 'SELECT words::text[]';
SET client_min_messages = warning;
CREATE INDEX by_words ON counted USING gin (listed(words), (ARRAY[id, id + 1])) WITH (fastupdate = off) WHERE id > 0;
SET search_path = '';
SELECT pg_get_indexdef(oid), pg_get_indexdef(oid, 1, true), pg_get_expr(indpred, indrelid), reloptions
  FROM pg_class JOIN pg_index ON indexrelid = oid WHERE relname = 'by_words';
RESET search_path;

-- The name of a range's multirange must be free.
CREATE TYPE spanmultirange AS (a int);
CREATE TYPE spanrange AS RANGE (subtype = int);
CREATE TYPE freerange AS RANGE (subtype = int);
SELECT 'counted'::regclass, freemultirange(freerange(1, 2));

-- What pgAdmin asks when it connects, and DataGrip when it refreshes.
SELECT gss_authenticated, encrypted FROM pg_stat_gssapi WHERE pid = pg_backend_pid();
SELECT txid_current() % 4294967296 AS seen \gset
CREATE TABLE fresh ();
SELECT relname FROM pg_class WHERE relname = 'fresh' AND age(xmin) <= age(:'seen'::xid);
CREATE ROLE tools_reader;
COMMENT ON ROLE tools_reader IS 'reads';
SELECT shobj_description('tools_reader'::regrole, 'pg_authid');
DROP ROLE tools_reader;

\c postgres
DROP DATABASE tools;
SELECT count(*) FROM pg_shdescription WHERE description = 'for tools';
