-- Stored definitions resolve their names once, by the search path of their creation.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE SCHEMA app;
CREATE FUNCTION valid(bigint) RETURNS bool IMMUTABLE RETURN $1 > 0;
CREATE TABLE checked (v int CHECK (valid(v)));
CREATE FUNCTION valid(int) RETURNS bool IMMUTABLE RETURN true;
INSERT INTO checked VALUES (-1);
COPY checked FROM STDIN;
-1
\.
DROP FUNCTION valid(bigint);
DROP FUNCTION valid(int);
CREATE FUNCTION tag() RETURNS text RETURN 'public';
CREATE TYPE e AS ENUM ('a');
CREATE TABLE t AS SELECT 'first' AS s;
SET search_path = app, public;
CREATE FUNCTION tag() RETURNS text RETURN 'app, not ' || tag();
CREATE TYPE e AS ENUM ('b', 'a');
CREATE FUNCTION norm(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)';
CREATE TABLE u (s text, d text DEFAULT tag(), v e DEFAULT 'a'::e CHECK (v > 'b'::e), w public.e[] DEFAULT ARRAY['a'::public.e]);
CREATE UNIQUE INDEX ON u (norm(s));
INSERT INTO u VALUES ('a') RETURNING *;
CREATE FUNCTION public.norm(text) RETURNS text IMMUTABLE RETURN 'other';
INSERT INTO u VALUES ('A');
INSERT INTO u VALUES ('A') ON CONFLICT (norm(s)) DO NOTHING;
CREATE VIEW v AS SELECT s FROM t;
CREATE VIEW grouped AS WITH t AS (SELECT s FROM t), u AS (TABLE t) SELECT norm(s), count(*) FROM u GROUP BY norm(u.s) ORDER BY norm(s);
CREATE VIEW t AS SELECT 'later than ' || s AS s FROM t;
CREATE TEMP TABLE t AS SELECT 'temporary' AS s;
SELECT * FROM v, grouped, app.t;
SET flaredb.columnar = 'force';
TABLE v;
RESET flaredb.columnar;
DELETE FROM v;
SELECT (SELECT count(*) FROM public.t), count(*) FROM t;
RESET search_path;
\d app.u
\sv app.grouped

-- Texts are kept as they were written.
CREATE TYPE pair AS (a int, b int);
CREATE TABLE texts (a text DEFAULT 'a''''b' CHECK (a = 'a''''b'), b int DEFAULT - -1, c text DEFAULT 'a\''b',
  g text GENERATED ALWAYS AS (a || '''''') STORED, p pair CHECK ((p).a > 0), CHECK (texts.b > 0 -- a comment
  AND (texts.p).b > 0));
INSERT INTO texts (p) VALUES ((1, 2)) RETURNING *;
INSERT INTO texts (p) VALUES ((0, 2));
INSERT INTO texts (p) VALUES ((1, 0));

-- Defaults that need the session or the catalog.
CREATE SEQUENCE s;
CREATE TABLE own (id serial, a int DEFAULT currval('s'), b name DEFAULT current_schema, c oid DEFAULT 'own'::regclass,
  d regclass DEFAULT 'texts' CHECK (d <> 'checked'::regclass), e int DEFAULT currval('own_id_seq'), f text DEFAULT current_setting('DateStyle'));
SELECT nextval('s');
SET search_path = app;
INSERT INTO public.own DEFAULT VALUES RETURNING a, b, c::regclass::text, d::text, e, f;
RESET search_path;
COPY own (id) FROM STDIN;
7
\.
INSERT INTO own (d) VALUES ('checked');
DROP SEQUENCE s;
DROP TABLE texts;
SET TimeZone = 'Asia/Tokyo';
SET app.tenant = 'acme';
ALTER TABLE own ADD zone text DEFAULT current_setting('TimeZone'), ADD tenant text DEFAULT current_setting('app.tenant');
ALTER TABLE own ADD no text DEFAULT 'N' || nextval('s'), ADD place name DEFAULT current_schema;
SELECT id, b, zone, tenant, no, place FROM own ORDER BY 1;
SELECT nextval('s');

-- Operators that have no name in the text.
CREATE EXTENSION citext SCHEMA app;
SET search_path = public, app;
CREATE TABLE words (c citext CHECK (c IS DISTINCT FROM 'no'));
CREATE TABLE others AS SELECT 'a'::citext AS c;
INSERT INTO words VALUES ('A');
CREATE VIEW lists AS SELECT c IN ('a'::text, 'b') AS one, c IN (CAST('a' AS text), 'b') AS two, c IN ('a', 'b') AS three,
  nullif(c, 'a') IS NULL AS four, coalesce(c, '')::text = 'a' AS five FROM words;
CREATE VIEW joined AS SELECT count(*) FROM words JOIN others USING (c);
RESET search_path;
SELECT * FROM lists, joined;
INSERT INTO words VALUES ('NO');
ALTER TABLE words RENAME c TO d;
SELECT * FROM lists, joined;

-- Spelling makes no difference between the definitions of two tables.
RESET search_path;
CREATE TABLE spelled_one (a int CONSTRAINT k CHECK (a IN (1, 2)), g int GENERATED ALWAYS AS (a + 1) STORED);
CREATE TABLE spelled_two (a int CONSTRAINT k CHECK ((A in (1,2))), g int GENERATED ALWAYS AS (a+1) STORED);
CREATE TABLE spelled_heir () INHERITS (spelled_one, spelled_two);
CREATE TABLE spelled (n int) PARTITION BY LIST (n);
CREATE TABLE spelled_part (n int);
CREATE INDEX ON spelled (n) WHERE n > 1;
CREATE INDEX ON spelled_part (n) WHERE (N>1);
ALTER TABLE spelled ATTACH PARTITION spelled_part DEFAULT;
SELECT count(*) FROM pg_indexes WHERE tablename = 'spelled_part';
-- A type outside of the search path needs its schema.
CREATE TYPE app.hidden AS ENUM ('a');
CREATE DOMAIN app.hidden_number AS int;
CREATE TABLE unqualified (v hidden);
CREATE TABLE qualified (v app.hidden, n int);
-- Only the SQLSTATE is compared from here on: FlareDB gives no position for the type of ADD COLUMN.
\set VERBOSITY sqlstate
ALTER TABLE qualified ADD w hidden[];
ALTER TABLE qualified ALTER n TYPE hidden_number;
