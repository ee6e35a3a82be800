-- What ANALYZE stores about columns and the expressions of indexes, and how long it stays.
\pset format unaligned
SET default_statistics_target = 10;
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TYPE pair AS (x int, y text);
CREATE DOMAIN numbers AS int[];
CREATE TABLE post (id int PRIMARY KEY, votes int[], tags text[], body tsvector, mood mood, moods mood[], pair pair,
  numbers numbers, span int4range, documents json[], nothing int[]);
INSERT INTO post SELECT n, CASE WHEN n < 6 THEN ARRAY[n % 2, n, NULL] WHEN n = 6 THEN '{}' END, ARRAY['x', 'y ' || n % 2],
  to_tsvector('simple', 'bb a ccc w' || n % 3), 'sad', '{glad,sad}', (1, 'x')::pair, ARRAY[n % 2], int4range(n % 2, 5),
  ARRAY['1'::json], '{}' FROM generate_series(1, 8) n;
CREATE INDEX post_votes ON post ((votes || 1));
CREATE INDEX post_late ON post ((id + 1)) WHERE id > 4;
CREATE INDEX post_none ON post ((id + 1)) WHERE id > 40;
CREATE INDEX post_words ON post USING gin (to_tsvector('simple', tags[1]));
CREATE STATISTICS post_more ON (votes || 7) FROM post;
ANALYZE post;

-- Elements.
SELECT tablename, attname, n_distinct, most_common_elems, most_common_elem_freqs, elem_count_histogram FROM pg_stats
WHERE tablename LIKE 'post%' ORDER BY 1, 2;
SELECT most_common_elems, most_common_elem_freqs, elem_count_histogram FROM pg_stats_ext_exprs;
SELECT staattnum, stakind1, stakind2, stakind3, stakind4, staop3, stacoll1 FROM pg_statistic
WHERE starelid = 'post'::regclass AND staattnum IN (2, 3, 4, 11) ORDER BY 1;

-- The lists as text and as JSON.
SELECT attname, most_common_vals, to_json(most_common_vals), to_jsonb(s) -> 'histogram_bounds', to_json(most_common_elems)
FROM pg_stats s WHERE tablename = 'post' ORDER BY 1;
SELECT jsonb_agg(most_common_vals ORDER BY attname) FROM pg_stats WHERE tablename = 'post' AND attname IN ('pair', 'tags');
CREATE VIEW list_sizes AS SELECT attname, array_length(most_common_vals, 1), pg_catalog.array_to_string(s.most_common_elems, '+'),
  cardinality(most_common_freqs) FROM pg_stats s WHERE tablename = 'post';
SELECT * FROM list_sizes ORDER BY 1;

-- The lists follow a change of their type, and have the order of their collation.
DROP VIEW list_sizes;
ALTER TYPE mood RENAME VALUE 'sad' TO 'gloomy';
ALTER TYPE pair ADD ATTRIBUTE z int;
CREATE EXTENSION hstore;
CREATE TABLE word (forms text[] COLLATE "en-US-x-icu", notes hstore[] DEFAULT '{a=>1}');
INSERT INTO word VALUES ('{b,a}'), ('{C}'), ('{A,NULL}'), ('{a}');
ANALYZE word;
SELECT attname, most_common_vals, histogram_bounds, most_common_elems FROM pg_stats
WHERE attname IN ('mood', 'moods', 'pair', 'forms') ORDER BY 1;
SELECT to_json(most_common_vals), to_json(most_common_elems) FROM pg_stats WHERE attname = 'notes';

-- A record stays until its column's type is set, or an analysis finds rows.
CREATE TABLE item (a int, b int, c int);
INSERT INTO item SELECT n, n % 2, n % 3 FROM generate_series(1, 9) n;
CREATE INDEX item_a ON item ((a + 1));
CREATE INDEX item_b ON item ((a + 2)) WHERE b = 1;
CREATE VIEW known AS SELECT string_agg(tablename || '.' || attname || '=' || n_distinct, ' ' ORDER BY tablename, attname)
  FROM pg_stats WHERE tablename LIKE 'item%';
ANALYZE item (c);
TABLE known;
ANALYZE item;
CREATE INDEX item_c ON item ((c + 1));
TABLE known;
BEGIN;
ALTER TABLE item ALTER a TYPE bigint;
TABLE known;
ROLLBACK;
ALTER TABLE item ALTER b TYPE int USING b + 1, ADD d float8 DEFAULT random();
SELECT *, (SELECT reltuples FROM pg_class WHERE relname = 'item') FROM known;
ALTER TABLE item ADD PRIMARY KEY (a);
TABLE known;
ALTER TABLE item ALTER a TYPE int;
TRUNCATE item;
ANALYZE item;
TABLE known;
CREATE TABLE sale (day int, amount int) PARTITION BY RANGE (day);
CREATE TABLE sale_1 PARTITION OF sale FOR VALUES FROM (0) TO (5);
CREATE TABLE sale_2 PARTITION OF sale DEFAULT;
INSERT INTO sale SELECT n, n % 2 FROM generate_series(1, 8) n;
ANALYZE sale;
ALTER TABLE sale ALTER amount TYPE numeric;
SELECT tablename, attname, inherited, histogram_bounds FROM pg_stats WHERE tablename LIKE 'sale%' ORDER BY 1, 2;

-- The functions of indexes.
CREATE FUNCTION traced(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE 'traced %', n; RETURN n; END $$;
CREATE TABLE trace (a int PRIMARY KEY);
CREATE INDEX trace_all ON trace (traced(a));
CREATE INDEX trace_some ON trace (traced(a + 100)) WHERE traced(a + 10) > 11;
SET client_min_messages = warning;
INSERT INTO trace VALUES (1), (2);
RESET client_min_messages;
ANALYZE trace;
SELECT tablename, attname, n_distinct, histogram_bounds FROM pg_stats WHERE tablename LIKE 'trace\_%' ORDER BY 1;
ANALYZE trace (a);
VACUUM trace;
VACUUM FULL trace;
\set VERBOSITY terse
CREATE OR REPLACE FUNCTION traced(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT n / (n - 2)';
ANALYZE trace;
VACUUM FULL trace;
CLUSTER trace USING trace_pkey;
CREATE FUNCTION analyze_item() RETURNS void LANGUAGE sql AS 'ANALYZE public.item';
CREATE OR REPLACE FUNCTION traced(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT n FROM public.analyze_item()';
ANALYZE trace;
SELECT analyze_item();
