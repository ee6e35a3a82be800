-- `statement_timeout` ends a function wherever it is computed. Each call of `crypt` would take days.
CREATE EXTENSION pgcrypto;
\set salt '''$2a$31$abcdefghijklmnopqrstuu'''
CREATE TABLE checked (id int PRIMARY KEY, word text CHECK (crypt(word, :salt) <> ''));
CREATE TABLE generated (id int PRIMARY KEY, word text, hash text GENERATED ALWAYS AS (crypt(word, :salt)) STORED);
CREATE TABLE indexed (id int PRIMARY KEY, word text);
CREATE INDEX ON indexed (crypt(word, :salt));
CREATE DOMAIN secret AS text CHECK (crypt(VALUE, :salt) <> '');
CREATE TABLE words (id int PRIMARY KEY, word text);
INSERT INTO words VALUES (1, 'a');

\set VERBOSITY sqlstate
SET statement_timeout = 100;
SELECT crypt('a', :salt);
SELECT count(*) FROM words WHERE crypt(word, :salt) = '';
SELECT 'a'::secret;
INSERT INTO checked VALUES (1, 'a');
INSERT INTO generated VALUES (1, 'a');
INSERT INTO indexed VALUES (1, 'a');
CREATE INDEX ON words (crypt(word, :salt));
ALTER TABLE words ADD CHECK (crypt(word, :salt) <> '');
ALTER TABLE words ALTER word TYPE text USING crypt(word, :salt);
SET flaredb.columnar = 'force';
SELECT count(*) FROM words WHERE crypt(word, :salt) = '';
RESET statement_timeout;

-- Nothing is left of them, and the definitions still work.
INSERT INTO checked VALUES (2, NULL);
INSERT INTO indexed VALUES (2, NULL);
SELECT * FROM checked, indexed, words;
