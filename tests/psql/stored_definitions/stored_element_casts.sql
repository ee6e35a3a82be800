-- A user's cast of the elements of an array, in stored definitions.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE FUNCTION score(mood) RETURNS int LANGUAGE plpgsql IMMUTABLE STRICT AS 'BEGIN RETURN length($1::text); END';
CREATE CAST (mood AS int) WITH FUNCTION score;
CREATE TABLE diary (id int PRIMARY KEY, moods mood[] CHECK (moods::int[] <> '{3}'));
CREATE INDEX by_score ON diary ((moods::int[]));
CREATE VIEW scores AS SELECT id, moods::int[] FROM diary;
INSERT INTO diary VALUES (1, '{sad,glad,NULL}'), (2, NULL);
INSERT INTO diary VALUES (3, '{sad}');
SELECT * FROM scores ORDER BY id;
SELECT pg_get_viewdef('scores'), pg_get_indexdef('by_score'::regclass);
-- The definitions keep the function when the cast is dropped.
DROP CAST (mood AS int);
ALTER FUNCTION score RENAME TO points;
SELECT * FROM scores ORDER BY id;
INSERT INTO diary VALUES (3, '{sad}');
DROP FUNCTION points;
