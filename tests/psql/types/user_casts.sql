-- CREATE CAST: explicit, assignment and implicit casts, their dependencies, and the statements that were prepared before.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE TABLE people (id int PRIMARY KEY, m mood, n int);
INSERT INTO people VALUES (1, 'low'::varchar);
CREATE CAST (varchar AS mood) WITH INOUT AS IMPLICIT;
CREATE CAST (varchar AS mood) WITH INOUT;
INSERT INTO people VALUES (1, 'low'::varchar), (2, 'high'::varchar);
INSERT INTO people SELECT 3, x FROM (VALUES ('low'::varchar)) v (x);
INSERT INTO people VALUES (4, 'none'::varchar);
PREPARE put (int, varchar) AS INSERT INTO people VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET m = $2;
EXECUTE put (3, 'high');
UPDATE people SET m = 'low'::varchar, n = 7 WHERE id = 2 RETURNING *;
CREATE FUNCTION rank_of(mood) RETURNS int IMMUTABLE LANGUAGE sql AS $$SELECT CASE $1 WHEN 'low' THEN 1 ELSE 9 END$$;
SELECT m::int FROM people;
CREATE CAST (mood AS int) WITH FUNCTION rank_of(mood);
\pset tuples_only off
SELECT m::int, CAST(m AS int) + 1 AS next FROM people ORDER BY id;
\pset tuples_only on
UPDATE people SET n = m;
SELECT sum(m::int), count(*) FILTER (WHERE m::int > 1) FROM people;
SELECT m::int, count(*) FROM people GROUP BY m::int ORDER BY m::int;
CREATE VIEW ranks AS SELECT id, m::int FROM people;
CREATE INDEX ON people ((m::int));
ALTER TABLE people ADD CHECK (m::int < 10), ADD g int GENERATED ALWAYS AS (m::int * 2) STORED;
CREATE FUNCTION first_rank() RETURNS int LANGUAGE sql AS 'SELECT m::int FROM people WHERE id = 1';
CREATE FUNCTION last_rank() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT m::int FROM people WHERE id = 3); END';
SELECT first_rank(), last_rank();
COMMENT ON CAST (mood AS int) IS 'the rank';
SELECT castsource::regtype, casttarget::regtype, castfunc::regproc, castcontext, castmethod, obj_description(oid, 'pg_cast') FROM pg_cast WHERE oid > 16384 ORDER BY oid;
DROP FUNCTION rank_of;
ALTER FUNCTION rank_of RENAME TO level_of;
ALTER TYPE mood RENAME TO temper;
SELECT 'high'::temper::int;
\dC temper
PREPARE ranked AS SELECT m::int FROM people WHERE id = 1;
EXECUTE ranked;
BEGIN;
DROP CAST (temper AS int);
SELECT 'high'::temper::int;
ROLLBACK;
EXECUTE ranked;
DROP CAST (temper AS int);
SELECT * FROM ranks ORDER BY id;
INSERT INTO people VALUES (5, 'high') RETURNING g;
DROP CAST (temper AS int);
DROP CAST IF EXISTS (temper AS bigint);
DROP CAST IF EXISTS (nothing AS bigint);
-- A function replaces the automatic conversion through text.
CREATE FUNCTION loud(temper) RETURNS text LANGUAGE sql AS $$SELECT upper(format('%s', $1))$$;
CREATE TABLE notes (id int PRIMARY KEY, t text);
CREATE CAST (temper AS text) WITH FUNCTION loud(temper) AS ASSIGNMENT;
INSERT INTO notes SELECT id, m FROM people WHERE id = 1;
SELECT t, m::text FROM notes JOIN people USING (id);
-- Implicit casts of arguments and operands.
CREATE TYPE meters AS (m float8);
CREATE FUNCTION plain(meters) RETURNS float8 IMMUTABLE LANGUAGE sql RETURN $1.m;
CREATE CAST (meters AS float8) WITH FUNCTION plain AS IMPLICIT;
SELECT sqrt(ROW(9)::meters), ROW(2)::meters * 2.5::float8;
CREATE CAST (int AS int) WITH INOUT;
CREATE CAST (int AS bigint) WITH INOUT;
CREATE CAST (anyelement AS temper) WITH INOUT;
CREATE CAST (int AS temper) WITH FUNCTION plain(meters);
CREATE CAST (meters AS int) WITH FUNCTION plain(meters);
CREATE ROLE caster;
SET ROLE caster;
CREATE CAST (meters AS temper) WITH INOUT;
DROP CAST (meters AS float8);
RESET ROLE;
DROP ROLE caster;
DROP TYPE meters CASCADE;
SELECT count(*) FROM pg_cast WHERE oid > 16384;
