-- The catalogs, settings and small clauses that PostgreSQL 16 to 18 have added.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
SELECT current_setting('server_version_num')::int / 10000, current_setting('scram_iterations'), current_setting('event_triggers');
SELECT count(*) FROM pg_settings WHERE name IN ('debug_parallel_query', 'enable_self_join_elimination', 'vacuum_buffer_usage_limit', 'lc_ctype');
RESET transaction_isolation;
SELECT count(*) FROM pg_stat_checkpointer, pg_stat_bgwriter, pg_stat_wal;
PREPARE typed (int) AS SELECT $1, 'a'::text;
SELECT parameter_types, result_types FROM pg_prepared_statements;
SELECT rule_number FROM pg_hba_file_rules ORDER BY 1 LIMIT 1;

-- Storage and statistics.
CREATE TABLE t (k int PRIMARY KEY, a text STORAGE EXTERNAL, b text STORAGE DEFAULT, g int GENERATED ALWAYS AS (k * 2) STORED)
    WITH (autovacuum_vacuum_max_threshold = 5);
CREATE TABLE wrong (k int STORAGE MAIN);
ALTER TABLE t ADD c text STORAGE main, ALTER k SET STATISTICS 7, ALTER b SET STATISTICS 8;
SELECT attname, attstorage, attstattarget FROM pg_attribute WHERE attrelid = 't'::regclass AND attnum > 0 ORDER BY attnum;
ALTER TABLE t ALTER a SET STORAGE DEFAULT, ALTER k SET STATISTICS DEFAULT, SET ACCESS METHOD DEFAULT;
SELECT attname, attstorage, attstattarget FROM pg_attribute WHERE attrelid = 't'::regclass AND attnum > 0 ORDER BY attnum;
CREATE STATISTICS ON a, b FROM t;
CREATE STATISTICS (ndistinct) ON a, b FROM t;
ALTER STATISTICS t_a_b_stat SET STATISTICS 5;
ALTER STATISTICS t_a_b_stat1 SET STATISTICS 5;
ALTER STATISTICS t_a_b_stat1 SET STATISTICS DEFAULT;
SELECT stxname, stxstattarget FROM pg_statistic_ext ORDER BY 1;

-- ANALYZE reaches inheritance children unless it says ONLY.
CREATE TABLE parent (n int);
CREATE TABLE child () INHERITS (parent);
INSERT INTO child VALUES (1), (2);
ANALYZE (BUFFER_USAGE_LIMIT '1MB') parent;
SELECT tablename, inherited, range_empty_frac FROM pg_stats WHERE tablename IN ('parent', 'child') ORDER BY 1, 2;
CREATE TABLE parted (n int) PARTITION BY LIST (n);
CREATE TABLE part PARTITION OF parted DEFAULT;
INSERT INTO parted VALUES (1);
ANALYZE ONLY parted;
SELECT count(*) FROM pg_stats WHERE tablename = 'part';
VACUUM (SKIP_DATABASE_STATS, PROCESS_MAIN false) t;
VACUUM (ONLY_DATABASE_STATS) t;
VACUUM (FULL, BUFFER_USAGE_LIMIT '1MB') t;

-- REINDEX fires event triggers.
CREATE INDEX by_a ON t (a);
CREATE INDEX by_n ON parted (n);
CREATE TABLE events (tag text, identity text);
CREATE FUNCTION record_commands() RETURNS event_trigger LANGUAGE plpgsql
    AS $$BEGIN INSERT INTO public.events SELECT command_tag, object_identity FROM pg_event_trigger_ddl_commands(); END$$;
CREATE EVENT TRIGGER reindexed ON ddl_command_end WHEN TAG IN ('REINDEX') EXECUTE FUNCTION record_commands();
REINDEX TABLE t;
BEGIN;
REINDEX INDEX by_a;
COMMIT;
REINDEX INDEX by_n;
SET event_triggers = off;
REINDEX TABLE t;
RESET event_triggers;
SELECT * FROM events WHERE identity LIKE 'public.%' ORDER BY 2;
DROP EVENT TRIGGER reindexed;
REINDEX DATABASE;

-- EXPLAIN.
CREATE FUNCTION first_node(statement text) RETURNS text LANGUAGE plpgsql
    AS $$DECLARE plan json; BEGIN EXECUTE statement INTO plan; RETURN plan->0->'Plan'->>'Node Type'; END$$;
SELECT first_node('EXPLAIN (GENERIC_PLAN, FORMAT JSON) SELECT a FROM t WHERE k = $1 AND b = $2');
SELECT first_node('EXPLAIN (ANALYZE, MEMORY, SERIALIZE binary, FORMAT JSON) SELECT 1');
EXPLAIN (GENERIC_PLAN, COSTS OFF) SELECT $1::int;
EXPLAIN (GENERIC_PLAN, ANALYZE) SELECT 1;
EXPLAIN (SERIALIZE) SELECT 1;
EXPLAIN SELECT $1::int;

-- The locale provider builtin.
SELECT collname, collprovider, collencoding, colllocale FROM pg_collation
WHERE collname IN ('ucs_basic', 'pg_c_utf8', 'pg_unicode_fast', 'unicode') ORDER BY 1;
SELECT upper('ßé' COLLATE pg_c_utf8), upper('ßé' COLLATE pg_unicode_fast), upper('ßé' COLLATE ucs_basic), lower('ΑΣ' COLLATE pg_unicode_fast),
    initcap('ßa é_b a''b' COLLATE pg_unicode_fast), casefold('ß' COLLATE pg_unicode_fast), 'a' < 'B' COLLATE unicode;
CREATE TABLE words (w text COLLATE pg_unicode_fast PRIMARY KEY);
INSERT INTO words VALUES ('b'), ('ä'), ('B'), (''), ('ba');
SELECT array_agg(w ORDER BY w), max(w), count(*) FILTER (WHERE w LIKE 'b%') FROM words;
SELECT w FROM words WHERE w > 'B' ORDER BY w;
CREATE COLLATION simple (provider = builtin, locale = 'C.UTF8');
SELECT colllocale, lower('É' COLLATE simple) FROM pg_collation WHERE collname = 'simple';
CREATE COLLATION wrong (provider = builtin, locale = 'en_US');
CREATE DATABASE wrong TEMPLATE template0 LOCALE_PROVIDER builtin;
CREATE DATABASE wrong TEMPLATE template0 BUILTIN_LOCALE 'C';
CREATE DATABASE fast TEMPLATE template0 LOCALE_PROVIDER builtin BUILTIN_LOCALE 'PG_UNICODE_FAST';
CREATE DATABASE plain TEMPLATE template0 LOCALE_PROVIDER builtin LOCALE 'C';
SELECT datname, datlocprovider, datlocale, dathasloginevt FROM pg_database WHERE datname IN ('fast', 'plain') ORDER BY 1;

-- Sequences, publications and subscriptions as pg_dump and subscribers read them.
CREATE SEQUENCE s;
SELECT last_value, is_called FROM pg_get_sequence_data('s');
SELECT nextval('s');
SELECT last_value, is_called FROM pg_sequence, pg_get_sequence_data(seqrelid);
SELECT last_value, is_called FROM pg_get_sequence_data('t');
CREATE PUBLICATION plain FOR TABLE t, part;
CREATE PUBLICATION computed FOR TABLE t, parted WITH (publish_generated_columns = stored, publish_via_partition_root);
CREATE PUBLICATION wrong WITH (publish_generated_columns = true);
CREATE PUBLICATION listed FOR TABLE t (k, g);
SELECT pubname, pubgencols FROM pg_publication ORDER BY 1;
SELECT pubname, tablename, attnames FROM pg_publication_tables ORDER BY 1, 2;
SELECT relid::regclass::text, attrs::text
FROM (SELECT (pg_get_publication_tables(VARIADIC array_agg(pubname::text))).* FROM pg_publication) published ORDER BY 1, 2;
SELECT slot_name FROM pg_create_logical_replication_slot('catalog_slot', 'pgoutput', true);
INSERT INTO t VALUES (21);
SELECT name, position('\x000000023432' IN data) > 0 FROM unnest('{plain,computed,listed}'::text[]) name,
    pg_logical_slot_peek_binary_changes('catalog_slot', NULL, NULL, 'proto_version', '4', 'streaming', 'parallel', 'origin', 'any', 'publication_names', name)
WHERE get_byte(data, 0) = ascii('I') ORDER BY 1;
SELECT conflicting, invalidation_reason, failover, synced FROM pg_replication_slots WHERE slot_name = 'catalog_slot';
CREATE SUBSCRIPTION feed CONNECTION 'dbname=x' PUBLICATION p WITH (connect = false, slot_name = NONE, run_as_owner, failover = false);
SELECT substream, subpasswordrequired, subrunasowner, subfailover, suborigin FROM pg_subscription;
ALTER SUBSCRIPTION feed SET (streaming = on, password_required = false, origin = none);
SELECT substream, subpasswordrequired, subrunasowner, subfailover, suborigin FROM pg_subscription;
DROP SUBSCRIPTION feed;
\connect fast
SELECT upper('ßé'), 'a' < 'B';
\connect plain
SELECT upper('ßé'), 'a' < 'B';
