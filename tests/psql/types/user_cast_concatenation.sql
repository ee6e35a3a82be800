-- || and quote_literal apply a user's cast to text wherever they stand.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE FUNCTION shout(m mood) RETURNS text IMMUTABLE STRICT RETURN CASE m WHEN 'sad' THEN 'BOO' ELSE 'HEY' END;
CREATE CAST (mood AS text) WITH FUNCTION shout;
CREATE FUNCTION parity(n int) RETURNS text IMMUTABLE STRICT RETURN CASE n % 2 WHEN 0 THEN 'even' ELSE 'odd' END;
CREATE CAST (int AS text) WITH FUNCTION parity;
SELECT 'a' || 1, 2 || 'a', 'a' || 'sad'::mood, quote_literal(3);
CREATE TABLE t (
    n int CHECK (n || '' <> 'even' OR n < 10), m mood CHECK (quote_nullable(m) <> '''BOO'''),
    label text GENERATED ALWAYS AS (m || '-' || n) STORED, note text DEFAULT 'is ' || 'glad'::mood);
CREATE UNIQUE INDEX ON t (('x' || n));
INSERT INTO t VALUES (1, 'glad') RETURNING *;
INSERT INTO t VALUES (2, 'sad');
INSERT INTO t VALUES (12, 'glad');
INSERT INTO t VALUES (3, 'glad');
INSERT INTO t VALUES (3, 'glad') ON CONFLICT (('x' || n)) DO NOTHING;
COPY t (n, m) FROM STDIN;
2	glad
\.
ALTER TABLE t RENAME n TO k;
ALTER TABLE t ALTER note TYPE varchar USING note || k;
SET enable_seqscan = off;
SELECT * FROM t WHERE 'x' || k = 'xeven';
-- Domains, triggers, partitions, and the body of an index's function.
CREATE DOMAIN cheerful AS mood CHECK (VALUE || '' = 'HEY');
SELECT 'glad'::cheerful;
SELECT 'sad'::cheerful;
CREATE TABLE split (n int) PARTITION BY LIST (('' || n));
CREATE TABLE split_odd PARTITION OF split FOR VALUES IN ('' || 1);
CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER skip BEFORE UPDATE ON split FOR EACH ROW WHEN (NEW.n || '' = 'odd') EXECUTE FUNCTION skip();
INSERT INTO split VALUES (7) RETURNING tableoid::regclass;
UPDATE split SET n = 9 RETURNING n;
CREATE FUNCTION tag(n int) RETURNS text IMMUTABLE LANGUAGE sql AS $$SELECT 'x' || n$$;
CREATE TABLE tagged (n int);
CREATE UNIQUE INDEX ON tagged (tag(n));
INSERT INTO tagged VALUES (1), (3);
