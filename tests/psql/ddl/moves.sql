-- A schema gets another name, and objects leave a schema that is then dropped. All that names them goes on working.
\pset format unaligned
CREATE DATABASE moves;
\c moves
CREATE ROLE mover;
CREATE SCHEMA blue;
COMMENT ON SCHEMA blue IS 'the first one';
GRANT USAGE ON SCHEMA blue TO mover;
CREATE TYPE blue.mood AS ENUM ('low', 'high');
CREATE FUNCTION blue.twice(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 2 * n';
CREATE DOMAIN blue.small AS int CHECK (blue.twice(VALUE) < 100);
CREATE SEQUENCE blue.tickets;
CREATE TABLE blue.blue (id serial PRIMARY KEY, m blue.mood DEFAULT 'low'::blue.mood, n blue.small);
CREATE TABLE outside (id int REFERENCES blue.blue, ticket text DEFAULT 'T' || nextval('blue.tickets'), CHECK (blue.twice(id) > 0));
CREATE UNIQUE INDEX doubled ON outside (blue.twice(id));
CREATE VIEW seen AS SELECT blue.id, blue.m, blue.twice(blue.id) FROM blue.blue;
SET search_path = blue;
CREATE VIEW own AS SELECT id FROM blue;
CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM blue;
CREATE FUNCTION follow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.outside (id) VALUES (NEW.id); RETURN NULL; END';
CREATE TRIGGER follow AFTER INSERT ON blue FOR EACH ROW EXECUTE FUNCTION follow();
RESET search_path;
GRANT SELECT ON blue.blue TO mover;
INSERT INTO blue.blue (n) VALUES (1);

-- Two schemas swap their names in one transaction.
CREATE SCHEMA green;
CREATE TABLE green.blue (other text);
BEGIN;
ALTER SCHEMA blue RENAME TO "Between";
ALTER SCHEMA green RENAME TO blue;
ALTER SCHEMA "Between" RENAME TO green;
COMMIT;
SELECT * FROM blue.blue;
INSERT INTO green.blue (n) VALUES (2);
INSERT INTO green.blue (n) VALUES (50);
INSERT INTO outside (id) VALUES (2);
SELECT * FROM seen ORDER BY id;
SELECT * FROM green.own ORDER BY id;
SELECT * FROM outside ORDER BY id;
REFRESH MATERIALIZED VIEW green.counted;
SELECT * FROM green.counted;
SELECT obj_description('green'::regnamespace), pg_get_serial_sequence('green.blue', 'id'), 'high'::green.mood;
\d outside
SET ROLE mover;
SELECT count(*) FROM green.blue;
ALTER SCHEMA green RENAME TO mine;
RESET ROLE;
ALTER SCHEMA green RENAME TO blue;
BEGIN;
ALTER SCHEMA green RENAME TO never;
ROLLBACK;
SELECT count(*) FROM green.blue;

-- What has left a schema does not need it.
CREATE SCHEMA first;
CREATE SCHEMA second;
SET search_path = first;
CREATE TYPE colour AS ENUM ('red');
RESET search_path;
CREATE FUNCTION first.one() RETURNS int LANGUAGE sql AS 'SELECT 1';
CREATE VIEW first.two AS SELECT 2 AS n;
CREATE TABLE painted (c first.colour);
ALTER TYPE first.colour SET SCHEMA second;
ALTER TYPE second.colour SET SCHEMA public;
ALTER FUNCTION first.one() SET SCHEMA public;
ALTER VIEW first.two SET SCHEMA public;
DROP SCHEMA first, second;
INSERT INTO painted VALUES ('red');
SELECT c, one(), n FROM painted, two;
CREATE SCHEMA first;

-- The drop of one function leaves the defaults, checks and indexes that call others.
CREATE FUNCTION unrelated() RETURNS int LANGUAGE sql AS 'SELECT 1';
DROP FUNCTION unrelated;
\d outside

-- Partition trees.
CREATE TABLE top (a int, b int) PARTITION BY LIST (a);
CREATE TABLE middle PARTITION OF top FOR VALUES IN (1) PARTITION BY LIST (b);
CREATE TABLE leaf PARTITION OF middle DEFAULT;
CREATE TABLE bare PARTITION OF top DEFAULT PARTITION BY LIST (b);
SELECT * FROM pg_partition_tree('top');
SELECT * FROM pg_partition_tree('middle');
SELECT * FROM pg_partition_tree('painted');
SELECT * FROM pg_partition_ancestors('leaf') WITH ORDINALITY;
SELECT relname, pg_partition_root(oid) FROM pg_class WHERE relname IN ('top', 'leaf', 'painted') ORDER BY 1;

-- A UNIQUE that repeats another key is left out.
CREATE TABLE keyed (id int PRIMARY KEY CONSTRAINT named UNIQUE, n int UNIQUE, UNIQUE (n), UNIQUE (n, id));
\d keyed

-- Tools find an index by its operator classes, and an array by its dimensions.
CREATE TABLE classed (tags text[], facts jsonb, c colour, v varchar(3));
CREATE INDEX classed_facts ON classed USING gin (facts);
CREATE INDEX classed_plain ON classed (c, v, tags);
CREATE INDEX classed_lower ON classed (lower(v));
SELECT indexrelid::regclass::text, opcname, opcmethod FROM pg_index JOIN pg_opclass ON pg_opclass.oid = ANY (indclass)
WHERE indrelid = 'classed'::regclass ORDER BY 1, 2;
SELECT attname, attndims FROM pg_attribute WHERE attrelid = 'classed'::regclass AND attnum > 0 ORDER BY attnum;

-- A user's function may be called like those that the session answers.
CREATE FUNCTION has_role(who text) RETURNS text LANGUAGE sql AS 'SELECT $1';
SELECT has_role('own');

-- A dump names aggregates and functions with their schema.
CREATE FUNCTION joined(text, text) RETURNS text LANGUAGE sql AS 'SELECT concat_ws('':'', $1, $2)';
CREATE AGGREGATE colons(text) (SFUNC = joined, STYPE = text);
CREATE VIEW listed AS SELECT colons(ticket) FROM outside;
CREATE TABLE filled (n int DEFAULT one());
SET search_path = '';
SELECT pg_get_viewdef('public.listed'::regclass);
SELECT aggtransfn FROM pg_aggregate WHERE aggfnoid::oid > 16384;
SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = 'public.filled'::regclass;
\c postgres
DROP DATABASE moves;
DROP ROLE mover;
