CREATE TYPE mood AS ENUM ('glad', 'sad');
CREATE DOMAIN word AS text CHECK (VALUE <> '');
CREATE TABLE person (id serial PRIMARY KEY, name word NOT NULL UNIQUE, mood mood);
CREATE TABLE post (id int PRIMARY KEY, author int REFERENCES person, hidden bool DEFAULT false, stars int CHECK (stars > 0));
CREATE INDEX post_author ON post (author);
CREATE VIEW shown AS SELECT * FROM post WHERE NOT hidden;
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER keep BEFORE INSERT ON post FOR EACH ROW EXECUTE FUNCTION keep();
CREATE POLICY visible ON post FOR SELECT USING (NOT hidden);
INSERT INTO person (name) VALUES ('Alice'), ('Bob');

CREATE SCHEMA checks;
CREATE FUNCTION checks.setup() RETURNS SETOF text LANGUAGE plpgsql AS 'BEGIN INSERT INTO post VALUES (1, 1); END';
CREATE FUNCTION checks.test_default() RETURNS SETOF text LANGUAGE sql AS 'SELECT is(hidden, false) FROM post';
CREATE FUNCTION checks.test_view() RETURNS SETOF text LANGUAGE sql AS $$SELECT isnt_empty('TABLE shown')$$;
