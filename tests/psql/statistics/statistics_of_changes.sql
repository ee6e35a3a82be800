-- What ANALYZE, TRUNCATE and the loss of a partition do to the counts of a table, and the progress of COPY … WHERE.
\pset format unaligned
\pset tuples_only on
CREATE TABLE changed (n int) WITH (autovacuum_enabled = off);
CREATE VIEW changes AS SELECT n_live_tup, n_mod_since_analyze FROM pg_stat_user_tables WHERE relname = 'changed';
BEGIN;
INSERT INTO changed VALUES (1), (2), (3);
SAVEPOINT more;
DELETE FROM changed;
ROLLBACK TO more;
UPDATE changed SET n = 0 WHERE n = 1;
SELECT pg_stat_force_next_flush();
COMMIT;
TABLE changes;
BEGIN;
TRUNCATE changed;
INSERT INTO changed VALUES (4);
SELECT pg_stat_force_next_flush();
ROLLBACK;
TABLE changes;
ANALYZE changed (n);
TABLE changes;
ANALYZE changed;
TABLE changes;
BEGIN;
INSERT INTO changed VALUES (5), (6);
TRUNCATE changed;
INSERT INTO changed VALUES (7);
SELECT pg_stat_force_next_flush();
COMMIT;
TABLE changes;
SELECT pg_stat_reset_single_table_counters('changed'::regclass);
TABLE changes;
CREATE MATERIALIZED VIEW refreshed AS SELECT generate_series(1, 5);
REFRESH MATERIALIZED VIEW refreshed;
SELECT pg_stat_force_next_flush();
SELECT n_live_tup, n_mod_since_analyze FROM pg_stat_user_tables WHERE relname = 'refreshed';

CREATE TABLE whole (n int PRIMARY KEY) PARTITION BY LIST (n);
CREATE TABLE part PARTITION OF whole FOR VALUES IN (1, 2);
CREATE VIEW estimate AS SELECT reltuples, relpages, relhassubclass,
    (SELECT relhassubclass FROM pg_class WHERE relname = 'whole_pkey') AS of_index FROM pg_class WHERE relname = 'whole';
INSERT INTO whole VALUES (1), (2);
ANALYZE part;
TABLE estimate;
ANALYZE whole;
TABLE estimate;
TRUNCATE whole;
ANALYZE part;
TABLE estimate;
DROP TABLE part;
VACUUM whole;
TABLE estimate;
BEGIN;
ANALYZE whole;
SELECT relhassubclass FROM estimate;
ROLLBACK;
SELECT relhassubclass FROM estimate;
BEGIN READ ONLY;
ANALYZE whole;
COMMIT;
TABLE estimate;
ALTER TABLE whole DROP CONSTRAINT whole_pkey;
ALTER TABLE whole ADD PRIMARY KEY (n);
TABLE estimate;
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT count(*) FROM whole;
ANALYZE whole;
DROP TABLE whole;
COMMIT;
CREATE TABLE heir () INHERITS (changed);
ALTER TABLE heir NO INHERIT changed;
SELECT relhassubclass FROM pg_class WHERE relname = 'changed';
VACUUM ANALYZE changed;
SELECT relhassubclass FROM pg_class WHERE relname = 'changed';

CREATE TABLE filtered (id serial, n int);
CREATE FUNCTION report() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RAISE NOTICE '%', (SELECT (tuples_processed, tuples_excluded) FROM pg_stat_progress_copy WHERE pid = pg_backend_pid());
    RETURN NULL;
END $$;
CREATE TRIGGER report AFTER INSERT ON filtered EXECUTE FUNCTION report();
CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER skip BEFORE INSERT ON filtered FOR EACH ROW WHEN (NEW.n = 3) EXECUTE FUNCTION skip();
COPY filtered (n) FROM STDIN WHERE n > 1;
1
2
3
\N
\.
COPY filtered (n) FROM STDIN WHERE id > 5;
1
2
4
\.
COPY filtered (n) FROM STDIN;
1
\.

SELECT session_time >= active_time, active_time > 0, idle_in_transaction_time > 0, deadlocks, conflicts, temp_bytes >= temp_files
FROM pg_stat_database WHERE datname = current_database();
