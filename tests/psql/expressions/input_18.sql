-- Input syntax and results that changed between PostgreSQL 15 and 18: in queries, in statements by key, in defaults and
-- in COPY.
\set VERBOSITY sqlstate
SET TimeZone = UTC;

SELECT extract(quarter FROM interval '-1 month'), date_part('quarter', interval '-7 months'), extract(week FROM interval '15 days');
SELECT 10::numeric ^ 10, power(1.5, 2), '010'::oid, '0x10'::oid, width_bucket(29::float8, 0, 100, 100);
SELECT age('infinity'::timestamp, '2000-01-01'), to_tsvector('english', 'added');
SELECT 'null'::jsonb::int, 'null'::jsonb::numeric, 'null'::jsonb::bool, '{{},{}}'::int[], '+infinity'::date;
SELECT '1 day day'::interval;
SELECT '1e 2'::numeric;
SELECT '{{1},{{2}}}'::int[];
SELECT 'epoch 12:00'::timestamp;
SELECT date_trunc('absent', 'infinity'::timestamp);
SELECT 'abc'::xid;

-- Numbers in other bases and with underscores.
SELECT 0x10, 0o17, 0b101, 1_000, 1_000.000_1, 1e1_0, -0x8000_0000, pg_typeof(0x8000_0000), 0xFFFF_FFFF_FFFF_FFFF_F;
SELECT '0x10'::int2, ' -1_000 '::int8, '0b11'::numeric, '{0x1,1_0}'::int[], '[0x1,1_0)'::int4range;
SELECT 1__0;
SELECT 0x;
SELECT '1_'::int;
SELECT '1_0'::float8;
CREATE TABLE numbers (k int PRIMARY KEY, third int DEFAULT 1_000 / 3 * 3, n numeric(8, 2) DEFAULT 0x10, o oid DEFAULT '010', t text,
    CHECK (k <> 0o143), CHECK (1_001 / 2 = 500 OR k < 0));
INSERT INTO numbers (k) VALUES (0x10);
INSERT INTO numbers (k, n, t) VALUES (1_000, 1_0.5, '0x1F');
INSERT INTO numbers (k, n, o) VALUES ('0b11', '1_0', '011');
INSERT INTO numbers (k) VALUES (99);
INSERT INTO numbers (k, n) VALUES (5, '1__0');
COPY numbers (k, n, o) FROM STDIN;
0o7	0xff	012
2_0	1_000.2_5	0x10
\.
COPY numbers (k, n) FROM STDIN (FORMAT csv);
8,1_000_000
\.
UPDATE numbers SET n = 1_001 / 2 WHERE k = 0x10;
SELECT k FROM numbers WHERE k = 0o7;
SELECT k FROM numbers WHERE k = 2_0;
SELECT k FROM numbers WHERE k = '2_0';
SELECT n FROM numbers WHERE k = $1 AND n = $2 \bind 0x3 0xA \g
SELECT *, t::int, t::numeric FROM numbers ORDER BY k;
CREATE FUNCTION sixteen() RETURNS int LANGUAGE sql AS 'SELECT 0x10';
CREATE FUNCTION thousands() RETURNS int LANGUAGE plpgsql AS 'DECLARE n int := 1_000; BEGIN FOR i IN 1..0b10 LOOP n := n + 1_000; END LOOP; RETURN n; END';
CREATE VIEW constants AS SELECT 0x10 AS a, 1_000 AS b, sixteen(), thousands();
SELECT *, pg_get_viewdef('constants') FROM constants;

-- Infinite intervals.
CREATE TABLE spans (d interval PRIMARY KEY, e interval, all_spans interval[]);
CREATE INDEX ON spans (e DESC);
INSERT INTO spans VALUES ('infinity', '-infinity', '{infinity}'), ('-infinity', 'infinity', NULL), ('178000000 years', '1 day', NULL);
INSERT INTO spans VALUES ('0', timestamp 'infinity' - timestamp '2000-01-01', NULL);
INSERT INTO spans VALUES ('+infinity');
COPY spans FROM STDIN;
1 day	-infinity	{-infinity,1 day}
\.
SELECT * FROM spans ORDER BY d;
SELECT e FROM spans WHERE d = 'infinity';
SELECT e FROM spans WHERE d = $1 \bind -infinity \g
SELECT d FROM spans WHERE d > '1 year' ORDER BY d;
SELECT d FROM spans WHERE e = 'infinity' ORDER BY d;
SELECT e, count(*) FROM spans GROUP BY e ORDER BY e;
SELECT min(d), max(d), sum(d) FILTER (WHERE d >= '0'), avg(d) FILTER (WHERE d <= '0') FROM spans;
SELECT sum(d) FROM spans;
SELECT isfinite(d), -d, d * 2, extract(epoch FROM d), extract(month FROM d), justify_days(d), to_json(d), interval_send(d), date '2000-01-01' + d
    FROM spans WHERE NOT isfinite(d) ORDER BY d;
SELECT interval 'infinity' - interval 'infinity';
SELECT interval '1 day' * 'infinity'::float8;
SELECT d, count(*) OVER (ORDER BY d RANGE BETWEEN 'infinity' PRECEDING AND CURRENT ROW) FROM spans ORDER BY d;
SELECT * FROM generate_series(timestamp '2000-01-01', '2001-01-01', 'infinity');
DELETE FROM spans WHERE d = '-infinity';
SELECT count(*) FROM spans WHERE e > '1 year';

-- Operators can be linked later.
CREATE FUNCTION is_same(int, int) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT $1 = $2';
CREATE OPERATOR === (LEFTARG = int, RIGHTARG = int, FUNCTION = is_same);
ALTER OPERATOR === (int, int) SET (COMMUTATOR = ===, HASHES, MERGES);
SELECT oprcom = oid, oprcanhash, oprcanmerge, 1 === 1 FROM pg_operator WHERE oprname = '===';

-- The columnar engine has the same results. PostgreSQL takes the setting for one of an extension.
CREATE TABLE cases (k int PRIMARY KEY, n numeric, d interval, s text, j jsonb, b bytea, at timestamp, f float8);
INSERT INTO cases VALUES (1, 10, '-1 month', '010', 'null', '\x01', 'infinity', 29),
    (2, 1.5, 'infinity', '0x10', '2', '\x0002', '2000-01-01', 58), (3, 2, '-infinity', '1', '3', NULL, '2000-01-01', 1);
SET flaredb.columnar = force;
SELECT k, n ^ 10, extract(quarter FROM d), s::oid, s::int, j::int, at - '2000-01-01', width_bucket(f, 0, 100, 100) FROM cases ORDER BY k;
SELECT min(b), max(b), min(d), max(d), any_value(n) FILTER (WHERE k = 2), sum(d) FILTER (WHERE k < 3) FROM cases;
SELECT d, count(*) FROM cases WHERE d > '-1 year' GROUP BY d ORDER BY d;
SELECT k, at + interval 'infinity', k + 1_000 FROM cases ORDER BY 1;
SELECT count(DISTINCT uuidv7()), count(DISTINCT random(1,1000000000)) FROM cases;
-- An argument of EXECUTE with the prefix 0x is a number, not a bit string.
PREPARE arguments(int, text, varbit) AS SELECT $1, $2, $3;
EXECUTE arguments(-0x10 + 1, 0x10, x'10');
