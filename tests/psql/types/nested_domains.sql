-- The constraints of domains hold inside of composite values, arrays and ranges.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE DOMAIN pos AS int CHECK (VALUE > 0);
CREATE DOMAIN word AS text NOT NULL;
CREATE FUNCTION is_even(int) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT $1 % 2 = 0';
CREATE DOMAIN even AS int CHECK (is_even(VALUE));
CREATE TYPE pair AS (a pos, b int);
CREATE TYPE nest AS (p pair, w word, e even[]);
CREATE TYPE span AS RANGE (subtype = pos);
CREATE DOMAIN ordered AS pair CHECK ((VALUE).a < (VALUE).b);
CREATE TABLE t (p pair, ps pair[], n nest, o ordered, ws word[]);
INSERT INTO t (p) VALUES ('(0,0)');
INSERT INTO t (p) VALUES ('(1,0)'), ('(0,0)');
INSERT INTO t (p) VALUES (ROW(0, 0));
INSERT INTO t (p.a) VALUES (0);
INSERT INTO t (ps) VALUES ('{"(1,1)","(0,1)"}');
INSERT INTO t (ps) VALUES (ARRAY['(0,1)']::text[]::pair[]);
INSERT INTO t (n) VALUES ('("(0,1)",w,{2})');
INSERT INTO t (n) VALUES ('("(1,1)",,{2})');
INSERT INTO t (n) VALUES ('("(1,1)",w,{3})');
INSERT INTO t (o) VALUES ('(0,1)');
INSERT INTO t (o) VALUES ('(2,1)');
INSERT INTO t (ws) VALUES ('{a,NULL}');
INSERT INTO t VALUES ('(,0)', '{"(1,1)",NULL}', '(,w,{2})', '(1,2)', '{a}');
UPDATE t SET p = ('(' || (p).b || ',1)')::pair;
UPDATE t SET p.a = 0;
UPDATE t SET ws[1] = NULL;
UPDATE t SET p = jsonb_populate_record(NULL::pair, '{"a": 0}');
INSERT INTO t SELECT * FROM json_populate_record(NULL::t, '{"p": "(0,0)"}');
INSERT INTO t SELECT * FROM json_populate_record(NULL::t, '{"ps": [{"a": 0}]}');
PREPARE put (pair) AS INSERT INTO t (p) VALUES ($1);
EXECUTE put ('(0,0)');
COPY t (ps) FROM STDIN;
{"(0,0)"}
\.
DO $$DECLARE v pair[]; BEGIN v := '{"(0,0)"}'::text; UPDATE t SET ps = v; END$$;
CREATE FUNCTION spoiled() RETURNS pair[] LANGUAGE plpgsql AS $$BEGIN RETURN '{"(0,0)"}'::text; END$$;
UPDATE t SET ps = spoiled();
DO $$DECLARE v pair; BEGIN SELECT 0, 0 INTO v; UPDATE t SET p = v; END$$;
ALTER TABLE t ADD q pair DEFAULT '(0,0)';
CREATE FUNCTION spoil() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN NEW.p := '(0,0)'::text; RETURN NEW; END$$;
CREATE TRIGGER spoil BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION spoil();
UPDATE t SET ws = NULL;
SELECT '[0,5)'::span;
SELECT '[1,)'::span, '(1,0)'::pair;
SELECT * FROM t WHERE ps = '{"(1,1)",NULL}';
-- A type outlasts a namesake that was rolled back.
CREATE TYPE kept AS (n int);
BEGIN; DROP TYPE kept; CREATE TYPE kept AS (t text); ROLLBACK;
CREATE TABLE holder (v kept);
INSERT INTO holder VALUES ('(1)') RETURNING v;
