-- ALTER EXTENSION … SET SCHEMA moves the members. All that uses them goes on working.
\pset format unaligned
CREATE SCHEMA ext;
CREATE SCHEMA geo;
CREATE EXTENSION citext;
CREATE EXTENSION hstore;
CREATE EXTENSION pg_trgm;
CREATE EXTENSION unaccent;
CREATE EXTENSION cube;
CREATE EXTENSION earthdistance;
CREATE DOMAIN email AS citext CHECK (VALUE LIKE '%@%');
CREATE TABLE t (word citext UNIQUE CHECK (word <> 'BAD'), address email, tags hstore DEFAULT 'a=>1', note text);
CREATE INDEX trigrams ON t USING gin (note gin_trgm_ops);
CREATE INDEX tagged ON t ((tags -> 'a'));
CREATE VIEW v AS SELECT word, tags -> 'a' AS a, similarity(note, 'word'), unaccent(note) FROM t WHERE word = 'ONE';
CREATE FUNCTION is_one(citext) RETURNS boolean RETURN $1 = 'one';
CREATE VIEW far AS SELECT round(earth_distance(ll_to_earth(0, 0), ll_to_earth(0, 1))) AS meters;
INSERT INTO t (word, address, note) VALUES ('One', 'a@b', 'wörd');

ALTER EXTENSION absent SET SCHEMA ext;
ALTER EXTENSION citext SET SCHEMA absent;
ALTER EXTENSION citext SET SCHEMA public;
BEGIN;
ALTER EXTENSION citext SET SCHEMA geo;
ROLLBACK;
CREATE TYPE ext.hstore AS ();
\set VERBOSITY sqlstate
ALTER EXTENSION hstore SET SCHEMA ext;
\set VERBOSITY default
DROP TYPE ext.hstore;

ALTER EXTENSION citext SET SCHEMA ext;
ALTER EXTENSION hstore SET SCHEMA ext;
ALTER EXTENSION pg_trgm SET SCHEMA ext;
ALTER EXTENSION unaccent SET SCHEMA ext;
ALTER EXTENSION cube SET SCHEMA geo;
TABLE far;
ALTER EXTENSION earthdistance SET SCHEMA ext;
TABLE far;
SELECT extname, extnamespace::regnamespace FROM pg_extension ORDER BY 1;
SELECT proname FROM pg_proc WHERE pronamespace = 'public'::regnamespace;
SELECT 'a'::citext;
TABLE v;
SELECT is_one('ONE');
INSERT INTO t (word) VALUES ('ONE') ON CONFLICT (word) DO NOTHING RETURNING word;
INSERT INTO t (word) VALUES ('bad');
INSERT INTO t (word, address) VALUES ('two', 'nowhere');
INSERT INTO t (word) VALUES ('two') RETURNING tags;
SELECT word FROM t WHERE note OPERATOR(ext.%) 'wörd';
\d t
SELECT pg_get_viewdef('v'), pg_get_functiondef('is_one'::regproc);
CREATE TABLE copy (LIKE t INCLUDING ALL);

-- The extension now depends on its new schema.
\set VERBOSITY sqlstate
DROP SCHEMA geo;
DROP EXTENSION pg_trgm;
ALTER EXTENSION citext SET SCHEMA public;
SELECT word FROM t WHERE word = 'TWO';
