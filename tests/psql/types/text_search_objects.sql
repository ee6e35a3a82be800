-- Text search configurations and dictionaries that users create.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION unaccent;
CREATE TEXT SEARCH CONFIGURATION fr (COPY = french);
CREATE TEXT SEARCH CONFIGURATION fr (COPY = french);
ALTER TEXT SEARCH CONFIGURATION fr ALTER MAPPING FOR hword, hword_part, word WITH unaccent, french_stem;
SELECT to_tsvector('fr', 'Les Hôtels de la Mer, près du café-théâtre 42'), ts_lexize('unaccent', 'Hôtel'), ts_lexize('unaccent', 'hotel');
SELECT to_tsquery('fr', 'Hôtels & !(mer | cafés:*)'), plainto_tsquery('fr', 'les hôtels de la mer'), phraseto_tsquery('fr', 'hôtels de la mer'), websearch_to_tsquery('fr', '"hôtel de mer" or -été');
SELECT ts_headline('fr', 'Hôtel de la Mer', to_tsquery('fr', 'Hotels')), to_tsvector('fr', '{"a": "Hôtels", "b": ["étés"]}'::jsonb);
CREATE TABLE docs (id int PRIMARY KEY, body text, words tsvector GENERATED ALWAYS AS (to_tsvector('fr', body)) STORED);
CREATE INDEX ON docs USING gin (to_tsvector('fr', body));
INSERT INTO docs VALUES (1, 'Un hôtel élégant'), (2, 'La forêt');
SELECT id, words FROM docs WHERE to_tsvector('fr', body) @@ to_tsquery('fr', 'elegants');
CREATE VIEW found AS SELECT id FROM docs WHERE words @@ plainto_tsquery('fr', 'forets');
SET default_text_search_config = fr;
SHOW default_text_search_config;
SELECT to_tsvector('Forêts'), get_current_ts_config(), id FROM docs WHERE body @@ 'foret';
RESET default_text_search_config;
SET default_text_search_config = 'public.nothing';
CREATE SCHEMA search;
COMMENT ON TEXT SEARCH CONFIGURATION fr IS 'French without accents';
ALTER TEXT SEARCH CONFIGURATION fr RENAME TO plain_french;
ALTER TEXT SEARCH CONFIGURATION plain_french SET SCHEMA search;
INSERT INTO docs VALUES (3, 'Forêts') RETURNING words;
SELECT * FROM found ORDER BY id;
SELECT pg_get_indexdef('docs_to_tsvector_idx'::regclass);
\dF+ search.*
\set VERBOSITY default
DROP TEXT SEARCH CONFIGURATION search.plain_french;
\set VERBOSITY terse
DROP EXTENSION unaccent;
CREATE TEXT SEARCH DICTIONARY stems (TEMPLATE = snowball, LANGUAGE = english);
CREATE TEXT SEARCH DICTIONARY stops (TEMPLATE = simple, STOPWORDS = english, ACCEPT = false);
CREATE TEXT SEARCH DICTIONARY bare (TEMPLATE = unaccent, RULES = 'unaccent');
CREATE TEXT SEARCH DICTIONARY bad (TEMPLATE = unaccent);
CREATE TEXT SEARCH DICTIONARY bad (TEMPLATE = snowball, LANGUAGE = klingon);
CREATE TEXT SEARCH CONFIGURATION own (PARSER = default);
ALTER TEXT SEARCH CONFIGURATION own ADD MAPPING FOR asciiword, word WITH bare, stops, stems;
ALTER TEXT SEARCH CONFIGURATION own ADD MAPPING FOR uint WITH simple;
SELECT to_tsvector('own', 'the 2 naïve cats a@b.c');
PREPARE parsed AS SELECT to_tsvector('own', 'the 2 cats');
EXECUTE parsed;
BEGIN;
ALTER TEXT SEARCH DICTIONARY stops (STOPWORDS, ACCEPT = true);
ALTER TEXT SEARCH CONFIGURATION own DROP MAPPING FOR uint;
SELECT to_tsvector('own', 'the 2 cats');
ROLLBACK;
EXECUTE parsed;
ALTER TEXT SEARCH DICTIONARY stems RENAME TO stemmer;
ALTER TEXT SEARCH CONFIGURATION own ALTER MAPPING REPLACE stops WITH english_stem;
SELECT maptokentype, mapseqno, mapdict::regdictionary FROM pg_ts_config_map WHERE mapcfg = 'own'::regconfig ORDER BY 1, 2;
CREATE ROLE searcher;
ALTER TEXT SEARCH DICTIONARY stops OWNER TO searcher;
SELECT dictname, dictowner::regrole, tmplname, dictinitoption FROM pg_ts_dict d JOIN pg_ts_template t ON t.oid = dicttemplate WHERE d.oid > 16384 ORDER BY 1;
SET ROLE searcher;
ALTER TEXT SEARCH CONFIGURATION own DROP MAPPING FOR uint;
DROP TEXT SEARCH DICTIONARY stops;
RESET ROLE;
DROP ROLE searcher;
DROP TEXT SEARCH DICTIONARY stemmer;
DROP TEXT SEARCH DICTIONARY stemmer CASCADE;
DROP TEXT SEARCH CONFIGURATION IF EXISTS own;
DROP SCHEMA search CASCADE;
SELECT * FROM docs ORDER BY id;
CREATE EXTENSION IF NOT EXISTS unaccent;
SELECT unaccent(U&'\1D00 \33A7 \A732 a\20DD \301D');
