-- Databases have tables, types and functions of their own.
CREATE DATABASE first_one;
CREATE DATABASE first_one;
CREATE DATABASE "Second" TEMPLATE template0 ENCODING 'UTF8' LC_COLLATE 'C' LC_CTYPE 'C';
CREATE DATABASE third TEMPLATE nothing;
CREATE TYPE mood AS ENUM ('a', 'b');
CREATE TABLE own (m mood, x int);
INSERT INTO own VALUES ('a', 1);
\c first_one
SELECT current_database();
\dt
CREATE TYPE mood AS ENUM ('x', 'y');
CREATE TABLE own (m mood, id serial PRIMARY KEY);
INSERT INTO own (m) VALUES ('x'), ('y');
INSERT INTO own (m) VALUES ('a');
ALTER TABLE own ADD n mood DEFAULT 'y', ADD CHECK (m <> 'x' OR id = 1);
SELECT * FROM own ORDER BY id;
CREATE FUNCTION f() RETURNS mood LANGUAGE sql AS $$ SELECT 'y'::mood $$;
SELECT f(), 'x'::public.mood;
CREATE SCHEMA s CREATE TABLE t (a int);
\d
\d own
DROP DATABASE first_one;
ALTER DATABASE first_one RENAME TO other;
\c "Second"
\dt
\dT
CREATE TABLE own (z text);
\c postgres
SELECT * FROM own;
SELECT 'x'::mood;
\dT
SELECT datname, datistemplate, datallowconn FROM pg_database WHERE datname ~ 'first|Second|postgres|template' ORDER BY 1;
BEGIN;
DROP DATABASE first_one;
ROLLBACK;
ALTER DATABASE first_one RENAME TO other;
\c other
SELECT count(*) FROM own;
\c postgres
DROP DATABASE other;
DROP DATABASE "Second" WITH (FORCE);
DROP DATABASE "Second";
DROP DATABASE IF EXISTS "Second";
DROP TABLE own;
DROP TYPE mood;
