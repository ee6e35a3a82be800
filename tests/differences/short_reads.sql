-- Sorts and aggregates over few keys, and the cases that they leave to the executor.
CREATE TABLE t (id int4 PRIMARY KEY, g int4, b int8, n numeric(38,2), c char(3), v varchar(4), f float8);
CREATE INDEX ON t (g);
INSERT INTO t SELECT i, i / 1100, 9223372036854775807 - i, i * 1.25, chr(97 + i % 3), nullif(i % 5, 0), i % 2 FROM generate_series(1, 1200) i;
SELECT count(*), count(v), sum(id), sum(b), sum(n), min(v), max(n) FROM t WHERE id BETWEEN 1 AND 100;
SELECT count(*), sum(id), sum(n), min(v) FROM t WHERE id BETWEEN 5000 AND 6000;
SELECT count(*), sum(id) FROM t WHERE id BETWEEN 1 AND 1024;
SELECT count(*), sum(id) FROM t WHERE id BETWEEN 1 AND 1025;
SELECT count(*), max(id) FROM t WHERE g = 0;
SELECT count(*), max(id), max(c) FROM t WHERE g = 1 AND v > '2';
SELECT count(*) FROM t WHERE id IN (1, 1, 7, 9999) LIMIT 1 OFFSET 1;
SELECT DISTINCT c, v FROM t WHERE g = 1 ORDER BY v DESC, c;
SELECT id AS v FROM t WHERE id BETWEEN 1 AND 12 ORDER BY v DESC LIMIT 3;
SELECT id AS v FROM t WHERE id BETWEEN 1 AND 12 ORDER BY t.v DESC, id LIMIT 3 OFFSET 1;
SELECT id FROM t WHERE id BETWEEN 1 AND 12 ORDER BY v NULLS FIRST, id DESC LIMIT NULL;
SELECT id FROM t WHERE id BETWEEN 1 AND 12 ORDER BY v LIMIT -1;
SELECT id FROM t WHERE id BETWEEN 1 AND 12 ORDER BY v OFFSET -1;
SELECT 1 / (id - 3) FROM t WHERE id BETWEEN 1 AND 12 ORDER BY v;
UPDATE t SET n = 999999999999999999999999999999999999.99 WHERE id < 3;
SELECT sum(n) FROM t WHERE id BETWEEN 1 AND 2;
UPDATE t SET n = 'NaN' WHERE id = 4;
SELECT sum(n), max(n), min(n) FROM t WHERE id BETWEEN 3 AND 5;

CREATE TABLE t (id int4 PRIMARY KEY, g int4, s text);
CREATE INDEX ON t (g);
INSERT INTO t SELECT i, 1, repeat('x', 5000) || i FROM generate_series(1, 600) i;
SELECT count(s), sum(id) FROM t WHERE g = 1;
SELECT id FROM t WHERE g = 1 ORDER BY s DESC LIMIT 2;
