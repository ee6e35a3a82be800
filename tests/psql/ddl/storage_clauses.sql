-- Clauses that tune PostgreSQL's storage stay in the catalog, for dumps.
\pset format unaligned
CREATE TABLE t (a int, b text COMPRESSION pglz, c int, d text, PRIMARY KEY (a) INCLUDE (b) WITH (fillfactor = 70), UNIQUE (c) WITH (fillfactor = 80));
ALTER TABLE t ALTER d SET COMPRESSION lz4, ALTER c SET (n_distinct = -0.5, n_distinct_inherited = 3);
ALTER TABLE t ALTER c RESET (n_distinct_inherited);
ALTER TABLE t ALTER c SET (other = 1);
ALTER TABLE t ALTER c SET COMPRESSION pglz;
ALTER TABLE t ADD UNIQUE (d) WITH (fillfactor = 60) DEFERRABLE;
ALTER INDEX t_pkey SET (deduplicate_items = off);
CREATE TABLE twin (LIKE t INCLUDING ALL);
CREATE TABLE heir () INHERITS (t);
SELECT attrelid::regclass::text, attname, attcompression, attoptions FROM pg_attribute
WHERE attrelid IN ('t'::regclass, 'twin'::regclass, 'heir'::regclass) AND attnum > 1 ORDER BY 1, 2;
SELECT indexdef FROM pg_indexes WHERE tablename IN ('t', 'twin') ORDER BY indexname;
SELECT conname, conkey, pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 't'::regclass ORDER BY 1;
SELECT indnatts, indnkeyatts, indkey, pg_get_indexdef(indexrelid, 2, true) FROM pg_index WHERE indexrelid = 't_pkey'::regclass;
DROP TABLE twin, heir;
ALTER TABLE t DROP b;
ALTER TABLE t ADD PRIMARY KEY (c) INCLUDE (d, a);
\d t
DROP TABLE t;
CREATE UNLOGGED SEQUENCE s;
CREATE UNLOGGED TABLE u (a serial, b int GENERATED ALWAYS AS IDENTITY);
ALTER SEQUENCE u_a_seq SET LOGGED;
SELECT relname, relpersistence FROM pg_class WHERE relname IN ('s', 'u_a_seq', 'u_b_seq') ORDER BY 1;
ALTER SEQUENCE s SET LOGGED;
ALTER TABLE u SET LOGGED;
ALTER TABLE u SET UNLOGGED;
SELECT relname, relpersistence FROM pg_class WHERE relname IN ('s', 'u_a_seq', 'u_b_seq') ORDER BY 1;
DROP TABLE u;
DROP SEQUENCE s;

-- An operator class must exist and fit.
CREATE TABLE t (a int, b varchar, c jsonb);
CREATE INDEX ON t (a no_ops);
CREATE INDEX ON t (a text_ops);
CREATE INDEX ON t USING gin (lower(b) gin_trgm_ops);
CREATE INDEX ON t (a int4_ops, b text_pattern_ops, lower(b) varchar_pattern_ops);
CREATE INDEX ON t USING gin (c jsonb_path_ops);
CREATE INDEX ON t USING brin (a int4_minmax_multi_ops);

-- Indexes on expressions keep their parameters, and are shown alike after a change of a type.
CREATE INDEX part ON t (abs(a)) WITH (fillfactor = 50) WHERE a > 0;
CREATE INDEX words ON t USING gin (to_tsvector('simple', b)) WHERE b <> '';
ALTER INDEX part SET (deduplicate_items = off);
ALTER INDEX words SET (fastupdate = off, gin_pending_list_limit = 100);
ALTER INDEX words RESET (fastupdate);
ALTER TABLE t ALTER b TYPE text;
SELECT pg_get_indexdef(oid), reloptions FROM pg_class WHERE relname IN ('part', 'words') ORDER BY relname;
DROP TABLE t;
