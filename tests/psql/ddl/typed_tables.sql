-- Tables whose columns are the attributes of a composite type.
CREATE TYPE person AS (id int, name varchar(9));
CREATE TABLE people OF person (id WITH OPTIONS PRIMARY KEY, name DEFAULT 'none', UNIQUE (name));
\d people
INSERT INTO people VALUES (1);
CREATE FUNCTION everyone() RETURNS SETOF person LANGUAGE sql AS 'SELECT * FROM people';
SELECT * FROM everyone();
SELECT user_defined_type_name FROM information_schema.tables WHERE table_name = 'people';
CREATE TABLE wrong OF person (age NOT NULL);
CREATE TABLE wrong OF person (id NOT NULL, id DEFAULT 1);
ALTER TABLE people ADD age int;
ALTER TABLE people DROP name;
ALTER TABLE people RENAME name TO title;
\set VERBOSITY sqlstate
CREATE TABLE wrong OF people;
ALTER TABLE people ALTER name TYPE text;
\set VERBOSITY default
CREATE TABLE plain (id int, name text);
ALTER TABLE people INHERIT plain;
ALTER TABLE plain NOT OF;
ALTER TABLE plain OF person;
ALTER TABLE plain ALTER name TYPE varchar(9);
ALTER TABLE plain OF person;
ALTER TYPE person RENAME TO human;
SELECT relname, reloftype::regtype FROM pg_class WHERE reloftype <> 0 ORDER BY 1;
ALTER TABLE plain NOT OF;
DROP FUNCTION everyone;
DROP TYPE human;
DROP TYPE human CASCADE;
SELECT to_regclass('people'), to_regclass('plain');
