-- Key plans compute with PostgreSQL's operators and casts.
CREATE TABLE t (id int4 PRIMARY KEY, n numeric, p numeric(8,2), c char(3), b bpchar, v varchar(4), r real);
INSERT INTO t VALUES (-2147483648, 1.5, 1.005, 'a', NULL, 12, 0.1), (1, 1e40, '2', 'b ', NULL, true, 1);
UPDATE t SET n = n / 7, p = n % 3 + 0.123456789012345678901234567890123456789012, b = c WHERE id = 1;
SELECT n, p, b || '|', n * n, p / 3, -p, r * 1.1, r::numeric, c::bpchar, v::char(2) FROM t WHERE id = 1;
SELECT -2147483648, +p, id::oid, r::text, id % -1 FROM t WHERE id = -2147483648;
SELECT -2147483648 - id FROM t WHERE id = 2;
SELECT -2147483648 - id FROM t WHERE id = 1;

CREATE TABLE t (id int4 PRIMARY KEY);
INSERT INTO t VALUES (-2147483648);
SELECT -id FROM t WHERE id = -2147483648;

-- A key of numeric(p, s) meets a computed value, an integer, and a value with many digits.
CREATE TABLE t (id numeric(8,2) PRIMARY KEY, a int2);
INSERT INTO t VALUES (1, 1), (1.5, 2);
SELECT a FROM t WHERE id = 3.0 / 2;
SELECT a FROM t WHERE id = 1;
SELECT a FROM t WHERE id = 1.50000000000000000000000000000000000000000000000;
UPDATE t SET a = 3 WHERE id = 1.50000000000000000000000000000000000000000000000;
SELECT a FROM t WHERE id = $1; -- text '1.50000000000000000000000000000000000000000000000'
UPDATE t SET a = a + 1 WHERE id = $1; -- text '1.50000000000000000000000000000000000000000000000'
SELECT a FROM t;

-- A key meets an integer of another width.
CREATE TABLE t (id int2 PRIMARY KEY);
INSERT INTO t VALUES (1), (32767);
SELECT id FROM t WHERE id = 70000;
SELECT id FROM t WHERE id IN (1, 70000, 32767);
SELECT id FROM t WHERE id > 0 AND id < 70000;

-- A foreign key between an integer and numeric(p, s).
CREATE TABLE u (id numeric(8,2) PRIMARY KEY);
CREATE TABLE t (id int4 PRIMARY KEY, a int4 REFERENCES u ON UPDATE CASCADE);
INSERT INTO u VALUES (1);
INSERT INTO t VALUES (1, 1);
UPDATE u SET id = 2 WHERE id = 1;
SELECT a FROM t;
DELETE FROM u WHERE id = 2;

-- An index without a name is called after its expressions.
CREATE TABLE t (id int4 PRIMARY KEY, s text);
CREATE INDEX ON t ((s::int4), (id + 1), (id + 2), (CASE WHEN id > 0 THEN 1 END));
SELECT indexname FROM pg_indexes WHERE tablename = 't';

CREATE TABLE t (id int2 PRIMARY KEY, n int4);
CREATE INDEX ON t (n DESC);
INSERT INTO t VALUES (-32768, -2147483648), (0, NULL), (5, 5), (32767, 2147483647);
SELECT id FROM t WHERE id BETWEEN -99999 AND 99999 ORDER BY id;
SELECT id FROM t WHERE id > 32768 AND id < 99999999999 ORDER BY id;
SELECT id FROM t WHERE id > -99999 AND id <= -32769 ORDER BY id;
SELECT id FROM t WHERE id >= 0::int8 AND id < 32767 ORDER BY id DESC;
SELECT id FROM t WHERE id = 65541;
SELECT count(*) FROM t WHERE n BETWEEN -99999999999 AND 99999999999;
SELECT id FROM t WHERE n BETWEEN 5::int8 AND 2147483648 ORDER BY n;
SELECT id FROM t WHERE n BETWEEN 2147483648 AND 2147483649 ORDER BY n;
