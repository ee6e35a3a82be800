-- Stored queries keep their columns when relations gain, lose or rename columns.
\set VERBOSITY sqlstate
\pset format unaligned
\pset footer off
-- Functions in FROM.
CREATE TABLE t (id int, n int, spare int);
INSERT INTO t VALUES (1, 2);
CREATE FUNCTION f() RETURNS SETOF t LANGUAGE sql AS 'TABLE t';
CREATE VIEW numbered AS SELECT b, o FROM f() WITH ORDINALITY AS x (a, b, c, o);
ALTER TABLE t DROP spare;
CREATE VIEW v AS SELECT * FROM f();
CREATE VIEW fields AS SELECT (f()).*;
CREATE FUNCTION total() RETURNS bigint RETURN (SELECT sum(f.n + ordinality) FROM f() WITH ORDINALITY);
ALTER TABLE t ADD z int;
ALTER TABLE t RENAME n TO m;
ALTER FUNCTION f RENAME TO g;
SELECT *, total() FROM v, numbered, fields;
DROP VIEW fields;
ALTER TABLE t DROP id;
CREATE TYPE pair AS (a int, b int);
CREATE VIEW pairs AS SELECT * FROM json_populate_record(NULL::pair, '{"a": 1, "b": 2}');
CREATE FUNCTION first(p pair) RETURNS int RETURN p.a + $1.a + (p).a;
ALTER TYPE pair ADD ATTRIBUTE c int;
ALTER TYPE pair RENAME ATTRIBUTE a TO x;
SELECT *, first((1, 2, 3)) FROM pairs;
-- Joins.
CREATE TABLE l (k int, a int); CREATE TABLE r (k int, b int); CREATE TABLE log (k int, a int, b int);
INSERT INTO l VALUES (1, 10), (2, 20); INSERT INTO r VALUES (1, 100), (3, 300);
CREATE VIEW listed AS SELECT * FROM (l JOIN r USING (k)) AS j (x, y, z);
CREATE VIEW twice (p, q, s, u, w, y) AS SELECT * FROM l FULL JOIN r USING (k), l l2 FULL JOIN r r2 USING (k);
CREATE VIEW locked AS SELECT * FROM l NATURAL JOIN r FOR UPDATE OF l;
CREATE FUNCTION joined() RETURNS SETOF log BEGIN ATOMIC SELECT * FROM l NATURAL FULL JOIN r ORDER BY k; END;
CREATE FUNCTION whole() RETURNS TABLE (x int, y int) BEGIN ATOMIC TABLE l ORDER BY 1; END;
CREATE RULE copy AS ON UPDATE TO l DO ALSO INSERT INTO log SELECT k, NEW.a, b FROM l JOIN r USING (k) WHERE k = OLD.k;
ALTER TABLE l ADD z int;
ALTER TABLE l ADD b int;
ALTER TABLE l RENAME k TO key;
ALTER TABLE r RENAME b TO a;
ALTER TABLE l DROP z;
ALTER TABLE l RENAME TO lefts;
UPDATE lefts SET a = a + 1;
SELECT * FROM listed, locked, log;
SELECT * FROM twice WHERE p = 2 ORDER BY u;
SELECT joined(), whole();
-- Writes in a standard body.
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE FUNCTION valid(int) RETURNS bool IMMUTABLE RETURN $1 < 100;
CREATE TABLE c (id int PRIMARY KEY, n positive DEFAULT 1 CHECK (valid(n)), tag text, d int GENERATED ALWAYS AS (n * 2) STORED, s serial);
CREATE UNIQUE INDEX ON c (lower(tag)) WHERE n > 0;
CREATE VIEW cv AS SELECT id, n FROM c;
CREATE FUNCTION bump(wanted int) RETURNS int BEGIN ATOMIC
  INSERT INTO c (id, tag) VALUES (wanted, 'a') ON CONFLICT (lower(tag)) WHERE n > 0 DO UPDATE SET n = c.n + excluded.n;
  INSERT INTO c AS x (id) VALUES (wanted) ON CONFLICT ON CONSTRAINT c_pkey DO UPDATE SET n = x.n + 1 WHERE x.n < 50;
  UPDATE cv SET n = n + 1 WHERE id = wanted;
  UPDATE c SET n = n + 1 FROM r WHERE id = k AND id = wanted RETURNING n + a;
END;
ALTER TABLE c RENAME n TO k;
ALTER TABLE c RENAME tag TO label;
ALTER TABLE c ADD wanted int DEFAULT 7;
ALTER TABLE c RENAME CONSTRAINT c_pkey TO c_key;
ALTER INDEX c_key RENAME TO c_id;
ALTER TABLE r RENAME a TO amount;
ALTER VIEW cv RENAME n TO counted;
ALTER TABLE c RENAME TO counters;
ALTER TABLE counters DROP CONSTRAINT c_id;
SELECT bump(1);
SELECT bump(1);
-- A write through a view uses the view's column names.
CREATE TABLE base (a int PRIMARY KEY, b int);
CREATE VIEW renamed AS SELECT * FROM base;
ALTER VIEW renamed RENAME a TO c;
INSERT INTO renamed VALUES (1, 2) RETURNING *;
UPDATE renamed SET a = 3;
CREATE VIEW swapped (b, a, sum) AS SELECT a, b AS x, a + b total FROM base ORDER BY a DESC, x;
INSERT INTO swapped (a, b) VALUES (1, 5) RETURNING *;
UPDATE swapped SET a = a + 1 WHERE b = 1 RETURNING *;
TABLE swapped;
CREATE VIEW above (p) AS TABLE renamed;
DELETE FROM above WHERE p = 5 RETURNING *;
