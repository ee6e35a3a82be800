-- Constants of stored definitions keep the values that the creating session gave them.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
SET TimeZone = 'Asia/Tokyo';
CREATE TABLE t (k int, at timestamptz);
CREATE UNIQUE INDEX ON t (k) WHERE at >= '2024-01-01';
INSERT INTO t VALUES (1, '2024-01-01 03:00');
INSERT INTO t VALUES (1, '2024-01-01 04:00');
CREATE VIEW v AS SELECT count(*) FROM t WHERE at >= '2024-01-01';
SET DateStyle = 'SQL, DMY';
SET IntervalStyle = sql_standard;
CREATE VIEW forms AS SELECT date '1/2/2024' AS d, '{"1/2/2024 3:00"}'::timestamptz[] AS a, '[1/2/2024,)'::tstzrange AS r,
  interval '-1 2:00' AS i, interval '3' day AS j, '2024-02-01'::date IN ('1/2/2024', '13/2/2024') AS l;
CREATE DOMAIN recent AS timestamptz DEFAULT '13/2/2024' CHECK (VALUE >= '1/2/2024');
ALTER DOMAIN recent ADD CHECK (VALUE < '1/3/2024');
CREATE FUNCTION f(a timestamptz DEFAULT '1/2/2024') RETURNS timestamptz[] RETURN ARRAY[a, '3/4/2024'];
CREATE TABLE d (a date DEFAULT '13/2/2024', b timestamptz DEFAULT timestamptz '1/2/2024' + '1 hour', c recent,
  g bool GENERATED ALWAYS AS (a > '3/2/2024') STORED) PARTITION BY RANGE (b);
CREATE TABLE d1 PARTITION OF d FOR VALUES FROM ('1/2/2024') TO ('2/2/2024');
CREATE TABLE log (at timestamptz);
CREATE RULE r AS ON DELETE TO t DO ALSO INSERT INTO log VALUES ('1/2/2024');
CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER skip BEFORE INSERT ON log FOR EACH ROW WHEN (NEW.at > '1/2/2024') EXECUTE FUNCTION skip();
SET DateStyle = 'ISO, MDY';
RESET IntervalStyle;
SET TimeZone = 'UTC';
SELECT *, f() FROM v, forms;
INSERT INTO d DEFAULT VALUES RETURNING *;
SELECT '2024-01-31 14:00'::recent;
SELECT '2024-02-29 14:00'::recent;
DELETE FROM t;
INSERT INTO log VALUES ('2024-01-31 16:00');
TABLE log;
\d d1
SET TimeZone = 'America/Chicago';
CREATE TABLE c (at timestamptz CHECK (at >= '2024-01-01'));
INSERT INTO c VALUES ('2023-12-31 20:00');
INSERT INTO c VALUES ('2024-01-01 00:00');
ALTER TABLE c ADD CHECK (at < '2024-01-01 01:00');

BEGIN;
CREATE TABLE n (a timestamp DEFAULT 'now()', b timestamptz DEFAULT 'now', c date DEFAULT 'today'::date + 1, d timestamptz DEFAULT 'now'::text::timestamptz);
ALTER TABLE n ADD e timestamptz DEFAULT 'now' CHECK (e <= 'now');
CREATE VIEW made AS SELECT timestamptz 'now' AS at;
COMMIT;
SELECT pg_sleep(0.01);
INSERT INTO n DEFAULT VALUES;
SELECT a = at::timestamp, b = at, c = at::date + 1, d > at, e = at FROM n, made;
INSERT INTO n (e) VALUES (now());

-- Constants keep their types when their column gets another one.
SET TimeZone = 'Asia/Tokyo';
CREATE TABLE retyped (a timestamptz DEFAULT '2024-01-01' CHECK (a >= '2024-01-01'), b timestamp CHECK (b >= '2024-01-01 12:00'),
  c bool DEFAULT 't', d numeric DEFAULT '1.6');
ALTER TABLE retyped ALTER a TYPE timestamp, ALTER b TYPE date, ALTER c TYPE text, ALTER d TYPE int;
INSERT INTO retyped (a) VALUES ('2023-12-31 20:00');
INSERT INTO retyped (b) VALUES ('2024-01-01');
INSERT INTO retyped DEFAULT VALUES RETURNING *;
