-- Keys of types whose equal values may look different, columns that name objects, and small extensions.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE TYPE pair AS (n numeric, f float8);
CREATE DOMAIN amount AS int CHECK (VALUE > 0);
CREATE TABLE keyed (n numeric PRIMARY KEY, i interval UNIQUE, j jsonb UNIQUE, a float8[] UNIQUE, r numrange UNIQUE, p pair UNIQUE, t tsvector UNIQUE, d amount UNIQUE);
INSERT INTO keyed VALUES (1.50, '1 month', '{"a": 10.0, "b": "1.0"}', '{0}', '[1.0,2)', '(1.0,0)', 'a b', 1);
INSERT INTO keyed (n, j) VALUES (100, '{"a": 10, "b": "1"}'), (-2, '{"a": 1, "b": "1.0"}'), (1e50, NULL), ('NaN', NULL);
INSERT INTO keyed (n) VALUES (1.5);
INSERT INTO keyed (n) SELECT 100.000;
INSERT INTO keyed (n, i) VALUES (3, '720 hours');
INSERT INTO keyed (n, j) VALUES (3, '{"b": "1.0", "a": 10}');
INSERT INTO keyed (n, a) VALUES (3, '{-0}');
INSERT INTO keyed (n, r) VALUES (3, '[1,2.00)');
INSERT INTO keyed (n, p) VALUES (3, '(1,-0)');
INSERT INTO keyed (n, t) VALUES (3, 'b a');
INSERT INTO keyed (n, d) VALUES (3, '1');
INSERT INTO keyed (n, i) VALUES (3, '30 days') ON CONFLICT (i) DO UPDATE SET i = excluded.i, n = 1.500 RETURNING *;
SELECT n FROM keyed ORDER BY n LIMIT 4;
SELECT n FROM keyed WHERE n IN (1.5, 100) OR n BETWEEN -3 AND 0 ORDER BY n;
CREATE TABLE below (n numeric REFERENCES keyed ON DELETE CASCADE, m numeric(6, 2) REFERENCES keyed);
INSERT INTO below VALUES (1.5, NULL), (NULL, 100);
INSERT INTO below VALUES (7);
DELETE FROM keyed WHERE n = 1.5;
DELETE FROM keyed WHERE n = 100;
SELECT * FROM below;
INSERT INTO keyed (n, d) VALUES (3, 1);
INSERT INTO keyed (n, d) VALUES (4, '-1');
COPY keyed (n, d) FROM STDIN;
4	-1
\.
CREATE TABLE unordered (j json PRIMARY KEY);
CREATE TYPE mood AS ENUM ('sad', 'fine');
CREATE TABLE moods (m mood PRIMARY KEY);
INSERT INTO moods VALUES ('fine'), ('sad');
SELECT m FROM moods ORDER BY m LIMIT 1;
-- Columns of regclass and its kin.
CREATE TABLE named (k int PRIMARY KEY, c regclass UNIQUE, t regtype, f regproc, l regconfig DEFAULT 'english', cs regclass[]);
INSERT INTO named VALUES (1, 'keyed', 'pair', 'now', 'simple', '{below,pg_class}');
INSERT INTO named (k, c) VALUES (2, 'nothing');
INSERT INTO named (k, c) VALUES (2, 'keyed');
COPY named (k, c, t, cs) FROM STDIN;
2	moods	int4	{keyed}
\.
ALTER TABLE moods RENAME TO tempers;
COPY named TO STDOUT;
SELECT * FROM named WHERE k = 2;
SELECT c::text, c || '!', to_tsvector(l, 'cats') FROM named WHERE k = 2;
SELECT k FROM named WHERE c = 'keyed'::regclass;
UPDATE named SET c = 'below' WHERE k = 1 RETURNING c;
SET flaredb.columnar = 'force';
SELECT c::text, t::text, f::text FROM named ORDER BY k;
RESET flaredb.columnar;
CREATE TABLE copied AS SELECT c, f, cs FROM named;
SELECT * FROM copied ORDER BY c::text;
-- Row locks two levels of LATERAL deep.
SELECT v, k FROM (VALUES (0), (1)) AS a (v),
  LATERAL (SELECT k FROM (VALUES (0)) AS b (w), LATERAL (SELECT k FROM named WHERE k > v + w ORDER BY k LIMIT 1 FOR UPDATE SKIP LOCKED) AS c ORDER BY w LIMIT 1) AS d ORDER BY v;
DROP TABLE below, keyed, tempers, named, copied;
DROP TYPE pair, mood, amount;
-- The four bytes of this integer are letters.
BEGIN;
DECLARE bytes BINARY CURSOR FOR SELECT 1094861636;
FETCH bytes \; SELECT 1094861636, is_binary FROM pg_cursors;
COMMIT;
SELECT regr_r2(y, x), regr_r2(1, x), regr_r2(y, 1), regr_r2(x * x, x) FROM (VALUES (1::float8, 1::float8), (2, 'NaN'), (3, 2)) AS v (x, y);
CREATE EXTENSION unaccent;
CREATE EXTENSION btree_gin;
CREATE EXTENSION btree_gist;
SELECT unaccent('Hôtel Łódź Straße Việt “Ærø” ёй 日本'), unaccent('unaccent', 'é'), unaccent('public.unaccent'::regdictionary, 'ñ');
SELECT md5(string_agg(unaccent(chr(n)), '' ORDER BY n)) FROM generate_series(1, 687) AS n WHERE n NOT IN (170, 181, 186, 188, 189, 190);
SELECT 3 <-> 5, date '2024-03-01' <-> '2024-02-01', time '10:00' <-> '12:30', 1.5::float8 <-> 1;
SET client_min_messages = warning;
CREATE TABLE indexed (a int, b text);
CREATE INDEX ON indexed USING gin (a, b);
CREATE INDEX ON indexed USING gist (a);
SELECT indexdef FROM pg_indexes WHERE tablename = 'indexed' ORDER BY 1;
DROP TABLE indexed;
DROP EXTENSION unaccent, btree_gin, btree_gist;
