-- ON ONLY and ATTACH PARTITION of indexes, and the invalid index that a failed concurrent build leaves.
\pset format unaligned
\pset tuples_only on
CREATE VIEW tree AS SELECT indexrelid::regclass::text AS name, inhparent::regclass, indisvalid, indisready
  FROM pg_index LEFT JOIN pg_inherits ON inhrelid = indexrelid WHERE indrelid::regclass::text LIKE 'p%' AND indrelid > 16000 ORDER BY 1;
CREATE TABLE p (a int NOT NULL, b int) PARTITION BY RANGE (a);
CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (10);
CREATE TABLE p2 PARTITION OF p FOR VALUES FROM (10) TO (20) PARTITION BY RANGE (a);
CREATE TABLE p21 PARTITION OF p2 DEFAULT;
INSERT INTO p VALUES (1, 0), (11, 1);
CREATE INDEX p_b ON ONLY p (b);
CREATE INDEX CONCURRENTLY p1_first ON p1 (b);
CREATE INDEX p1_second ON p1 (b DESC);
CREATE INDEX p2_b ON p2 (b);
ALTER INDEX p_b ATTACH PARTITION p1_second;
ALTER INDEX p_b ATTACH PARTITION p1_first;
TABLE tree;
ALTER INDEX p_b ATTACH PARTITION p2_b;
TABLE tree;
DROP INDEX p1_second;
DROP INDEX p_b;
TABLE tree;
-- A key takes only a constraint, and is no arbiter until it is valid.
ALTER TABLE ONLY p ADD CONSTRAINT p_key UNIQUE (a);
INSERT INTO p VALUES (1, 1) ON CONFLICT (a) DO NOTHING;
CREATE UNIQUE INDEX p1_a ON p1 (a);
ALTER INDEX p_key ATTACH PARTITION p1_a;
ALTER TABLE p1 ADD UNIQUE USING INDEX p1_a;
ALTER TABLE p2 ADD PRIMARY KEY (a);
ALTER INDEX p_key ATTACH PARTITION p1_a;
ALTER INDEX p_key ATTACH PARTITION p2_pkey;
INSERT INTO p VALUES (1, 1), (11, 2) ON CONFLICT (a) DO NOTHING;
ALTER TABLE p1 DROP CONSTRAINT p1_a;
ALTER TABLE p DETACH PARTITION p1;
ALTER TABLE p DROP CONSTRAINT p_key;
TABLE tree;
-- An invalid index constrains no write, and the row that broke it can be changed.
\set VERBOSITY terse
CREATE INDEX CONCURRENTLY p1_ratio ON p1 ((a / b));
INSERT INTO p1 VALUES (2, 0);
CREATE UNIQUE INDEX CONCURRENTLY p1_unique ON p1 (b);
INSERT INTO p1 VALUES (3, 0) ON CONFLICT DO NOTHING;
TABLE tree;
CLUSTER p1 USING p1_unique;
REINDEX INDEX p1_unique;
UPDATE p1 SET b = a WHERE a < 3;
DELETE FROM p1 WHERE a = 3;
REINDEX INDEX CONCURRENTLY p1_ratio;
REINDEX INDEX p1_unique;
TABLE tree;
INSERT INTO p1 VALUES (4, 2);
CLUSTER p1;
CLUSTER p1 USING p1_unique;
SELECT indexrelid::regclass FROM pg_index WHERE indisclustered;
CREATE INDEX p1_hash ON p1 USING hash (a);
CLUSTER p1 USING p1_hash;
CREATE INDEX ON p1 (a) WHERE ctid > '(0,0)';
BEGIN; DROP INDEX CONCURRENTLY p1_hash; ROLLBACK;
BEGIN;
UPDATE p1 SET b = b + 10 WHERE a = 1;
SELECT locktype, relation::regclass::text, mode FROM pg_locks
  WHERE pid = pg_backend_pid() AND (relation IS NULL OR relation > 16000 AND relation::regclass::text LIKE 'p1%') ORDER BY 1, 2, 3;
ROLLBACK;
CREATE TABLE booked (during int4range, EXCLUDE USING gist (during WITH &&));
REINDEX INDEX CONCURRENTLY booked_during_excl;
REINDEX TABLE CONCURRENTLY booked;
-- A function of an index runs under the session's time zone and search path.
CREATE SCHEMA other;
CREATE FUNCTION other.day(timestamptz) RETURNS date LANGUAGE sql IMMUTABLE AS 'SELECT $1::date';
CREATE FUNCTION day_of(timestamptz) RETURNS date LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN other.day($1); END';
CREATE TABLE visit (at timestamptz);
SET TimeZone = 'Asia/Tokyo';
INSERT INTO visit VALUES ('2024-01-01 20:00+00');
CREATE UNIQUE INDEX ON visit (day_of(at));
INSERT INTO visit VALUES ('2024-01-02 01:00+00');
INSERT INTO visit VALUES ('2024-01-01 01:00+00');
-- ON CONFLICT takes the partial indexes whose predicates its condition implies, and no invalid primary key.
CREATE TABLE account (name text, state int, closed bool);
CREATE UNIQUE INDEX ON account (name) WHERE state > 0 AND NOT closed;
INSERT INTO account AS a VALUES ('x', 1, false), ('x', 2, false) ON CONFLICT (name) WHERE state IN (1, 2) AND closed = false DO NOTHING;
INSERT INTO account VALUES ('x', 1, false) ON CONFLICT (name) WHERE state >= 0 AND NOT closed DO NOTHING;
CREATE TABLE keyed (a int NOT NULL) PARTITION BY LIST (a);
CREATE TABLE keyed_1 PARTITION OF keyed DEFAULT;
ALTER TABLE ONLY keyed ADD PRIMARY KEY (a);
INSERT INTO keyed VALUES (1) ON CONFLICT (a) DO NOTHING;
CREATE TEMP TABLE scratch (a int);
SELECT nspname = pg_my_temp_schema()::regnamespace::text AS shown, nspname::text::regnamespace = oid AS found FROM pg_namespace WHERE oid = pg_my_temp_schema();
-- TRUNCATE makes an invalid index valid, unless it is unique.
CREATE TABLE ratio (v int);
INSERT INTO ratio VALUES (0), (0);
CREATE INDEX CONCURRENTLY ratio_inverse ON ratio ((1 / v));
CREATE UNIQUE INDEX CONCURRENTLY ratio_unique ON ratio (v);
TRUNCATE ratio;
SELECT indexrelid::regclass, indisvalid FROM pg_index WHERE indrelid = 'ratio'::regclass ORDER BY 1;
INSERT INTO ratio VALUES (0);
