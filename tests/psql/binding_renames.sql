-- Stored definitions follow the new names of what they use, and DROP sees that they use it.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE SCHEMA other;
CREATE FUNCTION f(a int) RETURNS int IMMUTABLE RETURN f.a;
CREATE TYPE mood AS ENUM ('sad', 'fine');
CREATE TYPE pair AS (x int, y int);
CREATE SEQUENCE s;
CREATE TABLE t (a int CHECK (f(a) > 0), m mood DEFAULT 'sad', note text DEFAULT 'sad' || nextval('s'), p pair CHECK ((p).x > 0),
  CHECK (m = ANY ('{sad}') OR note <> 'sad'));
CREATE UNIQUE INDEX t_index ON t (f(a)) INCLUDE (note) WHERE m = 'sad';
CREATE TABLE child () INHERITS (t);
INSERT INTO child (a) VALUES (9);
CREATE TABLE log (n int, m mood);
CREATE TABLE parted (m mood) PARTITION BY LIST (m);
CREATE TABLE part PARTITION OF parted FOR VALUES IN ('sad');
CREATE VIEW v AS SELECT f, mood, 'sad' AS word, x FROM (SELECT f(a), 'sad'::mood, (p).x FROM ONLY t WHERE t.m = 'sad') q;
CREATE VIEW locking AS SELECT * FROM log FOR UPDATE;
CREATE DOMAIN positive AS int CHECK (f(VALUE) > 0);
CREATE RULE r AS ON INSERT TO t DO ALSO INSERT INTO log (n, m) VALUES (f(NEW.a), 'sad');
CREATE FUNCTION put(k int) RETURNS int BEGIN ATOMIC INSERT INTO log (n, m) VALUES (f(k), 'sad'); UPDATE log SET n = n + 1 WHERE log.n = k RETURNING n; END;
CREATE FUNCTION logged() RETURNS TABLE (n int, m mood) BEGIN ATOMIC SELECT * FROM log ORDER BY 1; END;
COMMENT ON FUNCTION f IS 'kept';
COMMENT ON RULE r ON t IS 'kept too';
ALTER FUNCTION f STRICT;

ALTER FUNCTION f RENAME TO g;
CREATE FUNCTION f(a int) RETURNS int IMMUTABLE RETURN -100;
INSERT INTO t VALUES (1);
ALTER FUNCTION g SET SCHEMA other;
ALTER TYPE mood RENAME VALUE 'sad' TO 'blue';
ALTER TYPE mood ADD VALUE 'sad';
ALTER TYPE mood RENAME TO feeling;
ALTER TYPE feeling SET SCHEMA other;
CREATE TYPE mood AS ENUM ();
ALTER TYPE pair RENAME ATTRIBUTE x TO z;
ALTER SEQUENCE s RENAME TO s2;
ALTER SEQUENCE s2 SET SCHEMA other;
ALTER TABLE t RENAME a TO b;
ALTER TABLE t RENAME note TO a;
ALTER TABLE t RENAME TO u;
ALTER TABLE log RENAME n TO number;
ALTER TABLE log ADD extra int;
ALTER TABLE log RENAME TO journal;
ALTER TABLE journal SET SCHEMA other;
ALTER VIEW v RENAME TO w;
CREATE TABLE v ();
ALTER SCHEMA other RENAME TO far;
INSERT INTO u VALUES (2);
INSERT INTO u VALUES (2);
INSERT INTO u VALUES (0);
INSERT INTO u (b, p) VALUES (3, (0, 0));
INSERT INTO parted VALUES ('blue');
INSERT INTO parted VALUES ('sad');
SELECT put(5), 1::positive, obj_description('far.g'::regproc);
SELECT * FROM logged();
TABLE u ORDER BY 1;
TABLE locking ORDER BY 1;
SELECT w.* FROM w LEFT JOIN v ON true ORDER BY 1;
\sv w
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'u'::regclass ORDER BY conname;
SELECT pg_get_indexdef('t_index'::regclass), pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = 'u'::regclass ORDER BY adnum;
DROP FUNCTION f;
DROP FUNCTION far.g;

CREATE TABLE src (n int, k int, free int);
CREATE FUNCTION ins() RETURNS void BEGIN ATOMIC INSERT INTO src VALUES (1); END;
DROP TABLE src;
CREATE PROCEDURE upd() BEGIN ATOMIC UPDATE src SET k = 1; END;
ALTER TABLE src DROP n;
ALTER TABLE src DROP k;
SELECT pg_get_function_sqlbody(oid) LIKE 'BEGIN ATOMIC%INSERT INTO %src%END' FROM pg_proc WHERE proname = 'ins';
DROP TABLE src CASCADE;
SELECT count(*) FROM pg_proc WHERE proname IN ('ins', 'upd');
CREATE OPERATOR === (FUNCTION = int4eq, LEFTARG = int, RIGHTARG = int);
CREATE VIEW operated AS SELECT 1 === 1 AS a, 1 OPERATOR(public.===) 2 AS b, ROW(1, 2)::pair IS NULL AS c;
ALTER OPERATOR === (int, int) SET SCHEMA far;
TABLE operated;
DROP OPERATOR far.=== (int, int);
DROP OPERATOR far.=== (int, int) CASCADE;
