-- CREATE DATABASE … TEMPLATE copies objects, rows and privileges. Afterwards the two databases have nothing in common.
CREATE ROLE copier CREATEDB;
CREATE DATABASE original;
\c original
CREATE EXTENSION citext;
CREATE SCHEMA shop;
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE TYPE pair AS (m mood, n int);
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 2 * n';
CREATE TABLE shop.people (
    id serial PRIMARY KEY, name citext UNIQUE, m mood DEFAULT 'low', ms mood[], p pair, age positive CHECK (twice(age) < 300), home regclass);
CREATE UNIQUE INDEX by_twice ON shop.people (twice(id)) WHERE id > 1;
CREATE TABLE shop.orders (n int GENERATED ALWAYS AS IDENTITY, who int REFERENCES shop.people ON DELETE CASCADE) PARTITION BY HASH (who);
CREATE TABLE shop.even PARTITION OF shop.orders FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE shop.odd PARTITION OF shop.orders FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE FUNCTION welcome() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO shop.orders (who) VALUES (NEW.id); RETURN NULL; END';
CREATE TRIGGER welcome AFTER INSERT ON shop.people FOR EACH ROW EXECUTE FUNCTION welcome();
INSERT INTO shop.people (name, m, ms, p, age, home) VALUES ('Ann', 'high', '{low,high}', '(high,1)', 30, 'shop.odd'), ('Bob', DEFAULT, NULL, NULL, 40, NULL);
ALTER TABLE shop.people ADD late text DEFAULT 'old';
CREATE VIEW names AS SELECT name FROM shop.people;
CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM shop.people;
COMMENT ON COLUMN shop.people.age IS 'years';
GRANT USAGE ON SCHEMA shop TO copier;
GRANT SELECT ON shop.people TO copier;
ALTER TABLE shop.people ENABLE ROW LEVEL SECURITY;
CREATE POLICY young ON shop.people USING (age < 35);
-- The copy checks no domain.
CREATE FUNCTION is_person(int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN $1 IN (SELECT id FROM shop.people); END';
CREATE DOMAIN person AS int CHECK (is_person(VALUE));
CREATE DOMAIN small AS int CHECK (twice(VALUE) < 10);
CREATE TYPE sized AS (n small, moods mood[], home regclass);
CREATE TYPE moods AS RANGE (subtype = mood);
CREATE TABLE nested (who person, others person[], s sized, all_sizes sized[], r moods, m moods_multirange, homes regclass[]);
INSERT INTO nested VALUES (1, ARRAY[2], (1, '{low,NULL}', 'shop.odd'), ARRAY[(2, '{}', NULL)::sized], '[low,)', '{[low,high]}', '{shop.even}');
CREATE TABLE measured AS SELECT ARRAY['low']::mood[] AS ms, ('high', n % 2)::pair AS p FROM generate_series(1, 10) n;
CREATE STATISTICS both_columns (mcv) ON ms, p FROM measured;
ANALYZE measured;
SELECT lo_from_bytea(4711, 'a photo');
GRANT SELECT ON LARGE OBJECT 4711 TO copier;
\c postgres
SET ROLE copier;
CREATE DATABASE copied TEMPLATE original;
RESET ROLE;
CREATE DATABASE copied TEMPLATE original;
\c original
DELETE FROM shop.people WHERE name = 'ann';
SELECT * FROM shop.orders;
\c postgres
DROP DATABASE original;
\c copied
\d shop.people
SELECT who, others, (s).*, (all_sizes[1]).n, r, m, homes FROM nested;
UPDATE nested SET who = 9;
SELECT 9::small;
INSERT INTO shop.people (name, age) VALUES ('ANN', 1);
INSERT INTO shop.people (name, age) VALUES ('Cy', 0);
INSERT INTO shop.people (name, age, ms) VALUES ('Cy', 5, '{high}');
SELECT * FROM shop.people ORDER BY id;
SELECT name FROM shop.people WHERE twice(age) = 80 AND age > 1;
DELETE FROM shop.people WHERE id = 2;
SELECT * FROM shop.orders ORDER BY n;
SELECT (SELECT count(*) FROM names), * FROM counted;
SELECT col_description('shop.people'::regclass, 6);
SELECT reltuples FROM pg_class WHERE relname = 'measured';
SELECT attname, most_common_vals, most_common_elems FROM pg_stats WHERE tablename = 'measured' ORDER BY 1;
SELECT most_common_freqs FROM pg_stats_ext;
SET ROLE copier;
SELECT lo_get(4711);
SELECT name FROM shop.people WHERE m = 'high';
SELECT * FROM names;
\c postgres
DROP DATABASE copied;
DROP ROLE copier;
