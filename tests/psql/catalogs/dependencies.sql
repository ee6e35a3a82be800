-- One graph of dependencies serves DROP of every kind of object, pg_depend, and the changes of names.
CREATE DATABASE dependencies;
\c dependencies
CREATE SCHEMA s;
CREATE SCHEMA o;
CREATE TYPE s.mood AS ENUM ('sad', 'ok');
CREATE DOMAIN s.positive AS int CHECK (VALUE > 0);
CREATE DOMAIN s.small AS s.positive DEFAULT 3 CHECK (VALUE < 100);
CREATE TYPE s.pair AS (a int, m s.mood);
COMMENT ON COLUMN s.pair.m IS 'stays';
CREATE SEQUENCE s.counter;
CREATE FUNCTION s.next(x int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT x + 1';
CREATE FUNCTION s.same(int, int) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT $1 = $2';
CREATE FUNCTION s.fired() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END';
CREATE OPERATOR s.=== (FUNCTION = s.same, LEFTARG = int, RIGHTARG = int);
CREATE DOMAIN s.called AS int CONSTRAINT calls CHECK (s.next(VALUE) > 1) CONSTRAINT plain CHECK (VALUE < 9);
CREATE TABLE s.t (
  id serial PRIMARY KEY, m s.mood DEFAULT 'ok', ms s.mood[], d s.small, u text UNIQUE, label text DEFAULT 'x' || nextval('s.counter'),
  k int DEFAULT s.next(1) CONSTRAINT k_check CHECK (s.next(k) > 0), more int GENERATED ALWAYS AS (s.next(k)) STORED
);
CREATE UNIQUE INDEX by_next ON s.t (s.next(k), u) WHERE m = 'ok';
CREATE TABLE s.child (id int REFERENCES s.t, u text REFERENCES s.t (u));
CREATE VIEW s.v AS SELECT id, m, nextval('s.counter') AS drawn FROM s.t WHERE k OPERATOR(s.===) 2;
CREATE VIEW s.above AS SELECT count(*) FROM s.v;
CREATE MATERIALIZED VIEW s.kept AS SELECT id, s.next(k) FROM s.t;
CREATE TRIGGER fires BEFORE INSERT ON s.t FOR EACH ROW WHEN (s.next(new.k) > 0) EXECUTE FUNCTION s.fired();
CREATE POLICY happy ON s.t USING (m = 'ok');
INSERT INTO s.t (ms, u) VALUES ('{ok}', 'a');

-- RESTRICT names all that is in the way.
DROP TABLE s.child, s.t;
DROP VIEW s.v;
DROP SEQUENCE s.counter;
DROP SEQUENCE s.t_id_seq;
DROP DOMAIN s.positive;
DROP FUNCTION s.same;
DROP OPERATOR s.=== (int, int);
DROP INDEX s.t_u_key;
ALTER TABLE s.t DROP CONSTRAINT t_u_key;
ALTER TABLE s.t DROP COLUMN m;
ALTER TABLE s.t ALTER COLUMN k TYPE bigint;
DROP TABLE s.v;
DROP VIEW s.kept;
DROP SEQUENCE s.by_next;
DROP TABLE IF EXISTS nowhere.t, s.none;
DROP TABLE pg_class;

-- CASCADE reaches columns, defaults, checks, indexes, policies and the parts of types.
SET client_min_messages = warning;
BEGIN;
DROP TYPE s.mood CASCADE;
DROP DOMAIN s.positive CASCADE;
INSERT INTO s.t (u) VALUES ('b');
SELECT id, u, k, more FROM s.t ORDER BY id;
\d s.t
\d s.pair
ROLLBACK;
BEGIN;
DROP FUNCTION s.next CASCADE;
DROP SEQUENCE s.counter CASCADE;
\d s.t
SELECT conname FROM pg_constraint WHERE contypid = 's.called'::regtype;
SELECT 0::s.called, to_regclass('s.kept');
ROLLBACK;
RESET client_min_messages;
BEGIN;
ALTER TABLE s.t DROP COLUMN id CASCADE;
SELECT to_regclass('s.t_id_seq'), u, more FROM s.t;
ROLLBACK;
SELECT count(*) FROM s.above;

-- What names an object follows its new name or schema.
ALTER TYPE s.mood RENAME TO feeling;
ALTER DOMAIN s.positive SET SCHEMA o;
ALTER SEQUENCE s.counter RENAME TO drawn;
ALTER SEQUENCE s.drawn SET SCHEMA o;
ALTER FUNCTION s.next SET SCHEMA o;
ALTER OPERATOR s.=== (int, int) SET SCHEMA o;
\d s.t
ALTER MATERIALIZED VIEW s.kept RENAME id TO number;
SELECT pg_get_viewdef('s.v'), pg_get_viewdef('s.kept');
ALTER MATERIALIZED VIEW s.kept SET SCHEMA o;
REFRESH MATERIALIZED VIEW o.kept;
SELECT attname, format_type(atttypid, NULL), col_description(attrelid, attnum) FROM pg_attribute WHERE attrelid = 's.pair'::regclass ORDER BY attnum;
INSERT INTO s.t (u) VALUES ('c') RETURNING d, k, more;
SELECT 0::s.small;

-- Stored values follow the attributes and labels of their types, at any depth.
CREATE TYPE s.outer_pair AS (first s.pair, others s.pair[]);
CREATE TABLE s.stored (p s.pair PRIMARY KEY, nested s.outer_pair, feelings s.feeling[]);
INSERT INTO s.stored VALUES ((1, 'ok'), ROW((2, 'sad'), ARRAY[(3, 'ok')::s.pair, NULL]), '{{ok},{sad}}'), ((2, NULL), NULL, '{}');
ALTER TYPE s.pair ADD ATTRIBUTE z text;
UPDATE s.stored SET p.z = 'z' || (p).a;
ALTER TYPE s.pair DROP ATTRIBUTE a;
DROP VIEW s.v CASCADE;
DROP POLICY happy ON s.t;
ALTER TYPE s.feeling RENAME VALUE 'ok' TO 'fine';
BEGIN;
ALTER TYPE s.pair DROP ATTRIBUTE m;
ROLLBACK;
SELECT * FROM s.stored ORDER BY (p).z;
PREPARE found (int) AS SELECT u FROM s.t WHERE id = $1;
EXPLAIN EXECUTE found (NULL) \g /dev/null
EXPLAIN (ANALYZE, FORMAT JSON) EXECUTE found (1) \g /dev/null

-- pg_depend has the same rows.
SELECT DISTINCT classid::regclass::text, refobjsubid, deptype FROM pg_depend
WHERE refobjid = 's.t'::regclass AND classid <> 'pg_class'::regclass AND classid <> 'pg_trigger'::regclass AND refobjsubid IN (1, 2, 5) ORDER BY 1, 2, 3;

-- The members of a partition go only with those of its table.
CREATE TABLE whole (a int, b int) PARTITION BY RANGE (a);
CREATE TABLE piece PARTITION OF whole FOR VALUES FROM (0) TO (9);
CREATE INDEX whole_b ON whole (b);
DROP INDEX piece_b_idx;
DROP INDEX whole_b;
SELECT count(*) FROM pg_indexes WHERE tablename = 'piece';
ALTER TABLE piece ADD PRIMARY KEY (a);
ALTER TABLE whole ADD PRIMARY KEY (a);
ALTER TABLE whole DROP CONSTRAINT whole_pkey;
SELECT count(*) FROM pg_indexes WHERE tablename = 'piece';

-- An extension takes its members with it.
CREATE EXTENSION citext;
CREATE EXTENSION pg_trgm;
CREATE TABLE people (name citext, about text, age int);
CREATE INDEX similar_people ON people USING gin (about gin_trgm_ops);
DROP TYPE citext;
DROP EXTENSION pg_trgm;
DROP EXTENSION citext CASCADE;

-- The catalog has all clauses of partial and expression indexes.
CREATE INDEX clauses ON people (lower(about) text_pattern_ops DESC, age NULLS FIRST) INCLUDE (about) WHERE age > 1;
SELECT indexrelid::regclass, indkey, indoption, indnatts, indnkeyatts, opcname FROM pg_index JOIN pg_opclass c ON c.oid = indclass[0]
WHERE indrelid = 'people'::regclass ORDER BY 1;
\d clauses
DROP EXTENSION pg_trgm CASCADE;

-- Roles, and the temporary schema.
CREATE ROLE keeper;
ALTER TABLE people OWNER TO keeper;
GRANT SELECT (b) ON whole TO keeper;
CREATE VIEW ages AS SELECT age FROM people;
SELECT objid::regclass, objsubid, deptype FROM pg_shdepend WHERE refobjid = 'keeper'::regrole ORDER BY 3;
DROP OWNED BY keeper;
DROP OWNED BY keeper CASCADE;
DROP ROLE keeper;
CREATE FUNCTION pg_temp.once() RETURNS int LANGUAGE sql AS 'SELECT 1';
SELECT pg_temp.once();
DISCARD TEMP;
SELECT count(*) FROM pg_proc WHERE proname = 'once';

SET client_min_messages = warning;
DROP SCHEMA s, o, public CASCADE;
SET flaredb.list_schema = off;
SELECT count(*) FROM pg_class WHERE relnamespace NOT IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace, 99);
\c postgres
DROP DATABASE dependencies;
