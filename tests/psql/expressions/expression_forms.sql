-- Index keys that look like operators but are calls, and the conditions of triggers in pg_get_expr.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE SCHEMA expression_forms;
SET search_path = expression_forms;
SET TimeZone = 'UTC';
CREATE TABLE photos (id int PRIMARY KEY, taken timestamptz, title text, shown timestamp);
CREATE UNIQUE INDEX monthly ON photos ((date_trunc('month', taken AT TIME ZONE 'UTC') AT TIME ZONE 'UTC'));
CREATE INDEX others ON photos ((title IS NORMALIZED), ((shown, shown) OVERLAPS (shown, shown)));
INSERT INTO photos VALUES (1, '2024-01-31 23:30-02', 'first');
INSERT INTO photos VALUES (2, '2024-02-10 00:00+00', 'same month');
INSERT INTO photos VALUES (3, '2024-01-31 23:30+00', 'month before');
SELECT id FROM photos WHERE date_trunc('month', taken AT TIME ZONE 'UTC') AT TIME ZONE 'UTC' = '2024-02-01';
ALTER TABLE photos RENAME taken TO made;
SELECT pg_get_indexdef('monthly'::regclass), pg_get_indexdef('others'::regclass);
CREATE TABLE visits (id int, began timestamptz) PARTITION BY LIST (id);
CREATE TABLE other_visits PARTITION OF visits DEFAULT;
CREATE INDEX ON visits ((began AT TIME ZONE 'UTC'));
SELECT indrelid::regclass, pg_get_indexdef(indexrelid, 1, false) FROM pg_index WHERE indrelid IN ('visits'::regclass, 'other_visits'::regclass) ORDER BY indrelid::regclass::text;
CREATE FUNCTION no_action() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER always AFTER DELETE ON photos EXECUTE FUNCTION no_action();
CREATE TRIGGER outermost AFTER DELETE ON photos FOR EACH STATEMENT WHEN (pg_trigger_depth() = 0) EXECUTE FUNCTION no_action('a');
SELECT tgname, pg_get_expr(tgqual, tgrelid), pg_get_expr(tgqual, tgrelid, true) FROM pg_trigger WHERE tgrelid = 'photos'::regclass ORDER BY 1;
SET client_min_messages = warning;
DROP SCHEMA expression_forms CASCADE;
