-- What a stored expression keeps, and what it takes from the session that computes it.
\set VERBOSITY sqlstate
\pset format unaligned
\pset footer off
-- A sequence's name of type text is looked up at each call.
CREATE SCHEMA app;
CREATE SEQUENCE s;
CREATE TABLE drawn (a int, n int DEFAULT nextval('s'::text));
ALTER SEQUENCE s RENAME TO former;
CREATE SEQUENCE s START 50;
INSERT INTO drawn DEFAULT VALUES RETURNING n;
ALTER TABLE drawn ADD m int DEFAULT nextval(('s'::text)::regclass);
CREATE SEQUENCE app.s START 70;
SET search_path = app, public;
COPY drawn (a) FROM stdin;
1
\.
RESET search_path;
TABLE drawn ORDER BY n;
DROP SEQUENCE s;
INSERT INTO drawn DEFAULT VALUES;
-- A constant keeps its type when the column gets another one.
CREATE TABLE typed (at timestamp, code text, word text DEFAULT '1', name text, n numeric);
CREATE UNIQUE INDEX ON typed (at) WHERE at >= '2024-01-01 12:00';
CREATE INDEX ON typed (code) WHERE code > '10';
CREATE UNIQUE INDEX ON typed (name) WHERE name IN ('a', 'b');
CREATE UNIQUE INDEX ON typed ((n / '2'));
ALTER TABLE typed ALTER at TYPE timestamptz;
ALTER TABLE typed ALTER at TYPE date, ALTER name TYPE varchar(5), ALTER n TYPE int;
ALTER TABLE typed ALTER code TYPE int USING code::int;
ALTER TABLE typed ALTER word TYPE int USING word::int;
INSERT INTO typed (at, n) VALUES ('2024-01-01', 2), ('2024-01-01', 3);
INSERT INTO typed (name) VALUES ('a'), ('a');
-- A CHECK constraint, and the string bodies that it calls, see the writer's search path.
CREATE FUNCTION most() RETURNS int RETURN 10;
CREATE FUNCTION fits(int) RETURNS bool LANGUAGE sql AS 'SELECT $1 <= most()';
CREATE FUNCTION fits_too(int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN $1 <= most(); END';
CREATE TABLE t (id int PRIMARY KEY, s text CHECK (s = current_schema), a int CHECK (fits(a)), b int CHECK (fits_too(b)));
CREATE FUNCTION app.most() RETURNS int RETURN 20;
PREPARE put AS INSERT INTO t VALUES ($1, $2, $3, $4);
EXECUTE put(1, 'public', 15, 1);
EXECUTE put(1, 'public', 1, 15);
SET search_path = app, public;
EXECUTE put(1, 'app', 15, 15);
INSERT INTO t VALUES (2, 'public');
COPY t FROM stdin;
3	app	20	20
\.
RESET search_path;
UPDATE t SET b = 1 WHERE id = 1;
DELETE FROM t RETURNING s;
-- Stored definitions need no USAGE on the schemas of what they name. String bodies do.
CREATE SCHEMA hidden;
CREATE FUNCTION hidden.f(int DEFAULT 1) RETURNS int IMMUTABLE RETURN $1;
CREATE TABLE hidden.numbers AS SELECT 5 AS n;
CREATE SEQUENCE hidden.s;
CREATE DOMAIN filled AS int DEFAULT hidden.f(3) CHECK (hidden.f(VALUE) > 0);
CREATE TABLE open (n int DEFAULT hidden.f(), g int GENERATED ALWAYS AS (hidden.f(n)) STORED, d filled);
CREATE VIEW some_rows AS SELECT n, hidden.f(n) AS m FROM open WHERE hidden.f(n) > 0 WITH CHECK OPTION;
CREATE FUNCTION standard() RETURNS int RETURN hidden.f((SELECT n FROM hidden.numbers));
CREATE FUNCTION optional(int DEFAULT hidden.f(4)) RETURNS int RETURN $1;
CREATE FUNCTION string() RETURNS int LANGUAGE sql AS 'SELECT hidden.f()';
GRANT ALL ON open, some_rows, hidden.numbers TO PUBLIC;
SET ROLE pg_monitor;
INSERT INTO open DEFAULT VALUES RETURNING *;
UPDATE some_rows SET n = 2 RETURNING *;
UPDATE some_rows SET n = hidden.f();
SELECT standard();
SELECT optional();
SELECT string();
INSERT INTO open VALUES (hidden.f());
CREATE TEMP TABLE own (n int DEFAULT nextval('hidden.s'));
