-- The rules of unaccent, in functions, text search and stored values.
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION unaccent;
SELECT unaccent('1ª 2º 5µm 1½ ℌ 𝐇𝐨𝐭𝐞𝐥 Hôtel'), unaccent('unaccent', 'Nº 1¼'), ts_lexize('unaccent', 'ʰ');
SELECT count(*), md5(string_agg(g || unaccent(chr(g)), ',' ORDER BY g)) FROM generate_series(128, 131071) g
  WHERE g NOT BETWEEN 55296 AND 57343 AND unaccent(chr(g)) <> chr(g);
CREATE TEXT SEARCH DICTIONARY bare (TEMPLATE = unaccent, RULES = 'unaccent');
CREATE TEXT SEARCH CONFIGURATION bare_words (COPY = simple);
ALTER TEXT SEARCH CONFIGURATION bare_words ALTER MAPPING FOR word WITH bare, simple;
CREATE TABLE t (s text, words tsvector GENERATED ALWAYS AS (to_tsvector('bare_words', s)) STORED);
CREATE INDEX ON t USING gin (to_tsvector('bare_words', s));
INSERT INTO t VALUES ('Mª José');
COPY t (s) FROM STDIN;
Nº José
\.
SELECT * FROM t ORDER BY s;
SET enable_seqscan = off;
SELECT s FROM t WHERE to_tsvector('bare_words', s) @@ 'ma & jose';
