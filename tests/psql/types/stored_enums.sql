-- Rows and index entries follow a renamed enum label, wherever it is inside a value.
CREATE TYPE mood AS ENUM ('sad', 'ok', 'glad');
CREATE DOMAIN temper AS mood;
CREATE TYPE moods AS RANGE (subtype = mood, multirange_type_name = many_moods);
CREATE TYPE pair AS (m mood, n numeric, list mood[]);
CREATE TABLE t (m mood PRIMARY KEY, d temper, a mood[], r moods, mr many_moods, p pair UNIQUE, CHECK (m::text <> 'bad'));
CREATE INDEX ON t USING gin (a);
INSERT INTO t VALUES ('sad', 'sad', '{sad,NULL,ok}', '[sad,glad)', '{[sad,ok]}', '(sad,1.0,"{sad}")'),
    ('ok', 'glad', '{ok}', 'empty', '{}', '(ok,,)');
ALTER TABLE t ADD late mood DEFAULT 'sad';
BEGIN;
ALTER TYPE mood RENAME VALUE 'sad' TO 'undone';
SELECT m FROM t WHERE m = 'undone';
ROLLBACK;
ALTER TYPE mood RENAME VALUE 'sad' TO 'blue';
ALTER TYPE mood RENAME VALUE 'ok' TO 'sad';
ALTER TYPE mood ADD VALUE 'ok' BEFORE 'blue';
INSERT INTO t (m) VALUES ('ok');
SELECT * FROM t ORDER BY m;
SET enable_seqscan = off;
SELECT d, a FROM t WHERE m = 'blue';
SELECT m FROM t WHERE a @> '{blue}';
SELECT m FROM t WHERE m >= 'blue' ORDER BY m DESC;
RESET enable_seqscan;
INSERT INTO t (m, p) VALUES ('glad', '(blue,1,"{blue}")');
SET flaredb.columnar = 'force';
SELECT late, min(m), max(d::text) FROM t GROUP BY late;
RESET flaredb.columnar;
COPY (SELECT m, a, p FROM t ORDER BY m) TO STDOUT;

-- A CHECK sees the new name.
ALTER TYPE mood RENAME VALUE 'glad' TO 'bad';
INSERT INTO t (m) VALUES ('bad');

-- Clients get the names in the binary format too.
\copy (SELECT m, a, p FROM t WHERE m = 'blue') TO PROGRAM 'grep -ao blue' (FORMAT binary)
