-- INCLUDE: index-only scans, and each way in which the stored columns are written.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
\pset null (null)
SET client_min_messages = warning;
SET enable_seqscan = off;
SET enable_bitmapscan = off;
-- Whether a query reads only an index, in the words of the planner or of a key plan.
CREATE FUNCTION alone(query text) RETURNS bool LANGUAGE plpgsql AS $$
DECLARE
    plan json;
BEGIN
    EXECUTE 'EXPLAIN (FORMAT JSON) ' || query INTO plan;
    RETURN plan::text ~ 'Index Only Scan|By index \w+ alone';
END $$;
-- The number of differences between a table and its indexes. Only FlareDB can tell.
CREATE FUNCTION problems(name text) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    found_problems bigint := 0;
BEGIN
    IF to_regnamespace('flaredb') IS NOT NULL THEN
        EXECUTE format('SELECT count(*) FROM flaredb.check_table(%L)', name) INTO found_problems;
    END IF;
    RETURN found_problems;
END $$;

-- Unique, non-unique, partial and expression indexes.
CREATE TABLE t (id int PRIMARY KEY, u int, g int, p int, e text, x text, y numeric, other int, UNIQUE (u) INCLUDE (x, y));
CREATE INDEX t_g ON t (g) INCLUDE (y, x);
INSERT INTO t VALUES (1, 10, 1, 1, 'A', 'one', 1.0, 0), (2, 20, 1, 2, 'B', NULL, 2.50, 0), (3, NULL, 2, -3, 'C', 'three', NULL, 0);
CREATE INDEX t_p ON t (p) INCLUDE (x) WHERE p > 0;
CREATE UNIQUE INDEX CONCURRENTLY t_e ON t (lower(e)) INCLUDE (e, x);
CREATE VIEW indexed AS
    SELECT (SELECT string_agg((u, x, y)::text, ' ' ORDER BY u) FROM t WHERE u > 0) AS by_u,
        (SELECT string_agg((g, x, y)::text, ' ' ORDER BY g, x) FROM t WHERE g > 0) AS by_g,
        (SELECT string_agg((p, x)::text, ' ' ORDER BY p, x) FROM t WHERE p > 0) AS by_p,
        (SELECT string_agg((e, x)::text, ' ' ORDER BY e) FROM t WHERE lower(e) > '') AS by_e,
        problems('t');
SELECT alone('SELECT x, y FROM t WHERE u = 10'), alone('SELECT x, y FROM t WHERE u > 0'), alone('SELECT x FROM t WHERE g = 1');
SELECT alone('SELECT p, x FROM t WHERE p > 0'), alone($$SELECT e, x FROM t WHERE lower(e) > ''$$);
SELECT alone('SELECT other FROM t WHERE u = 10'), alone('SELECT y FROM t WHERE p > 0'), alone('SELECT x FROM t WHERE u = 10 FOR UPDATE');
TABLE indexed;
SELECT x, y FROM t WHERE u = 10;
SELECT x, y FROM t WHERE u = 10 LIMIT 0;
SELECT x, y FROM t WHERE u = 10 AND x = 'two';
SELECT x, y FROM t WHERE u = 11;
SELECT x, y FROM t WHERE u IS NULL;
SELECT x FROM t WHERE g = 2;
SELECT x, other FROM t WHERE u = 20;
SELECT a.x, b.y FROM t a JOIN t b ON b.u = a.g * 10 WHERE a.g > 0 ORDER BY 1;

-- Writes that change only included columns.
UPDATE t SET x = 'by key' WHERE id = 1;
UPDATE t SET y = 2.5 WHERE u = 20;
TABLE indexed;
UPDATE t SET x = coalesce(x, '') || '+' WHERE other = 0;
INSERT INTO t (id, u, x) VALUES (9, 10, 'upsert') ON CONFLICT (u) DO UPDATE SET x = excluded.x;
MERGE INTO t USING (VALUES (2)) s (id) ON t.id = s.id WHEN MATCHED THEN UPDATE SET x = NULL, y = 'NaN';
TABLE indexed;
BEGIN;
INSERT INTO t VALUES (4, 40, 4, 4, 'D', 'new', 4, 0);
UPDATE t SET x = 'newer' WHERE id = 4;
SAVEPOINT s;
UPDATE t SET x = 'undone' WHERE id IN (1, 4);
SELECT x FROM t WHERE u = 40;
ROLLBACK TO s;
SELECT x FROM t WHERE u = 40;
COMMIT;
-- Included columns play no part in uniqueness.
INSERT INTO t (id, u, x) VALUES (5, 10, 'differs');
DO $$BEGIN INSERT INTO t (id, u, x) VALUES (5, 10, 'a'); UPDATE t SET x = 'b' WHERE id = 5; END$$;
UPDATE t SET u = 10, x = 'differs' WHERE id = 2;
-- Writes that change keys.
UPDATE t SET id = 11, x = 'moved' WHERE id = 1;
UPDATE t SET u = 30, p = 3 WHERE id = 3;
DELETE FROM t WHERE id = 2;
COPY t FROM STDIN;
5	50	5	5	E	copied	5.000	0
\.
TABLE indexed;

-- Foreign keys see no change of the key.
CREATE TABLE child (id int PRIMARY KEY, u int REFERENCES t (u) ON UPDATE SET NULL, g int);
CREATE INDEX ON child (g) INCLUDE (u);
INSERT INTO child VALUES (1, 10, 1), (2, 30, 2);
UPDATE t SET x = 'parent' WHERE u = 10;
UPDATE t SET u = 31 WHERE u = 30;
SELECT g, u FROM child WHERE g > 0 ORDER BY g;
REINDEX TABLE t;
REINDEX INDEX CONCURRENTLY t_g;
TABLE indexed;
DROP VIEW indexed;
ALTER TABLE child DROP CONSTRAINT child_u_fkey;

-- Schema changes.
ALTER TABLE t ADD added int DEFAULT 7, ADD doubled int GENERATED ALWAYS AS (other * 2) STORED;
ALTER TABLE t ADD late int DEFAULT 8;
UPDATE t SET late = NULL WHERE id = 4;
CREATE INDEX t_other ON t (other) INCLUDE (late, added, doubled);
UPDATE t SET other = id WHERE id < 5;
SELECT alone('SELECT late, added, doubled FROM t WHERE other >= 0');
SELECT other, late, added, doubled FROM t WHERE other >= 0 ORDER BY other;
ALTER TABLE t ALTER late TYPE bigint;
SELECT late FROM t WHERE other = 3;
ALTER TABLE t ALTER late TYPE text USING late || '!', ALTER x TYPE varchar(20) USING upper(x);
ALTER TABLE t RENAME x TO z;
ALTER TABLE t DROP added;
SELECT indexrelid::regclass::text FROM pg_index WHERE indrelid = 't'::regclass ORDER BY 1;
UPDATE t SET z = 'renamed' WHERE id = 4;
SELECT p, z FROM t WHERE p > 0 ORDER BY p;
SELECT u, z, y FROM t WHERE u > 0 ORDER BY u;
SELECT problems('t'), problems('child');
ALTER TABLE t DROP z CASCADE;
SELECT indexrelid::regclass::text FROM pg_index WHERE indrelid = 't'::regclass ORDER BY 1;

-- Values that a key cannot keep exactly, in a table without a primary key.
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TABLE kinds (k int, f float8, n numeric, c char(4), j jsonb, a int[], m mood, b bytea, at timestamp);
CREATE INDEX ON kinds (k) INCLUDE (f, n, c, j, a, m, b, at);
INSERT INTO kinds VALUES (1, '-0', 1.500, 'ab', '{"a": 1.0}', '{1,NULL}', 'glad', '\x00ff', '1969-12-31 23:59:59');
INSERT INTO kinds (k, n) VALUES (2, 1e50);
SELECT alone('SELECT * FROM kinds WHERE k > 0');
SELECT * FROM kinds WHERE k > 0 ORDER BY k;
SELECT * FROM kinds WHERE k = 1;
UPDATE kinds SET f = 0, n = 1.5 WHERE k = 1;
SELECT f, n, problems('kinds') FROM kinds WHERE k = 1;
CREATE TABLE exact (f float8);
CREATE INDEX ON exact (f) INCLUDE (f);
INSERT INTO exact VALUES ('-0');
SELECT f FROM exact WHERE f < 1;

-- A deferrable primary key, and partitions with their columns in another order.
CREATE TABLE deferred (k int, v text, PRIMARY KEY (k) INCLUDE (v) DEFERRABLE);
INSERT INTO deferred VALUES (1, 'a'), (2, 'b');
UPDATE deferred SET k = 3 - k;
UPDATE deferred SET v = v || '+';
SELECT alone('SELECT v FROM deferred WHERE k > 0');
SELECT k, v, problems('deferred') FROM deferred WHERE k > 0 ORDER BY k;
CREATE TABLE parted (k int, g int, v text, w text) PARTITION BY LIST (k);
CREATE INDEX ON parted (g) INCLUDE (v, k);
CREATE TABLE part1 PARTITION OF parted FOR VALUES IN (1);
CREATE TABLE part2 (w text, v text, g int, k int);
INSERT INTO part2 VALUES ('w', 'attached', 2, 2);
ALTER TABLE parted ATTACH PARTITION part2 FOR VALUES IN (2);
INSERT INTO parted VALUES (1, 1, 'stays'), (1, 3, 'moves');
UPDATE parted SET k = 2, v = 'moved' WHERE g = 3;
SELECT alone('SELECT v FROM part1 WHERE g > 0'), alone('SELECT v FROM part2 WHERE g > 0');
SELECT k, g, v FROM parted WHERE g > 0 ORDER BY g;

-- Long values, which lie beside their rows.
CREATE TABLE long (id int PRIMARY KEY, u int, body text, tag text, other int, UNIQUE (u) INCLUDE (body, tag));
INSERT INTO long VALUES (1, 1, repeat('a', 100000), 'first', 0), (2, 2, repeat('b', 20000), 'second', 0);
CREATE INDEX CONCURRENTLY ON long (other) INCLUDE (body);
UPDATE long SET tag = 'changed' WHERE id = 1;
UPDATE long SET other = other + 1;
UPDATE long SET id = 3 WHERE id = 2;
INSERT INTO long VALUES (4, 1, repeat('c', 3000000)) ON CONFLICT DO NOTHING;
INSERT INTO long (id, u) VALUES (4, 2) ON CONFLICT (u) DO UPDATE SET body = long.body || 'z';
SELECT alone('SELECT body, tag FROM long WHERE u > 0');
SELECT u, length(body), right(body, 2), tag FROM long WHERE u > 0 ORDER BY u;
SELECT length(body) FROM long WHERE other = 1 ORDER BY 1;
INSERT INTO long VALUES (4, 4, repeat('c', 3000000));
DELETE FROM long WHERE id = 1;
SELECT problems('long');

-- Large statements.
CREATE TABLE many (id int PRIMARY KEY, u int, g int, v int, w int, UNIQUE (u) INCLUDE (w));
CREATE INDEX ON many (g) INCLUDE (v);
INSERT INTO many SELECT n, n, n % 10, n, n FROM generate_series(1, 3000) n;
UPDATE many SET v = v + 1;
UPDATE many SET w = w + 2 WHERE id % 3 = 0;
DELETE FROM many WHERE id > 2500;
CREATE INDEX ON many (v) INCLUDE (w);
SELECT (SELECT sum(v) FROM many WHERE g >= 0), (SELECT sum(w) FROM many WHERE u > 0), (SELECT sum(w) FROM many WHERE v > 0);
SELECT problems('many');
