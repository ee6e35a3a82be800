-- The cumulative statistics follow transactions, savepoints and TRUNCATE, and count the calls of functions.
\pset format unaligned
\pset tuples_only on
CREATE TABLE counted (n int PRIMARY KEY);
CREATE VIEW counts AS SELECT n_tup_ins, n_tup_upd, n_tup_del, n_live_tup, analyze_count FROM pg_stat_user_tables WHERE relname = 'counted';
BEGIN;
INSERT INTO counted VALUES (1), (2), (3);
SAVEPOINT more;
INSERT INTO counted VALUES (4);
ROLLBACK TO more;
DELETE FROM counted WHERE n = 1;
SELECT n_tup_ins, n_tup_del FROM pg_stat_xact_user_tables WHERE relname = 'counted';
SELECT pg_stat_force_next_flush();
COMMIT;
TABLE counts;
BEGIN;
INSERT INTO counted VALUES (5);
TRUNCATE counted;
INSERT INTO counted VALUES (6);
SELECT pg_stat_force_next_flush();
COMMIT;
TABLE counts;
SELECT stats_reset AS earlier FROM pg_stat_wal \gset
SELECT pg_stat_reset_shared('wal');
SELECT stats_reset > :'earlier' FROM pg_stat_wal;
SELECT pg_stat_reset_shared('tables');
ANALYZE counted;
SELECT analyze_count FROM counts;
SELECT pg_stat_reset_single_table_counters('counted'::regclass), pg_stat_force_next_flush();
SELECT n_tup_ins, analyze_count FROM counts;

CREATE FUNCTION inner_call() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
CREATE FUNCTION outer_call() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN inner_call() + inner_call(); END';
SELECT outer_call();
SET track_functions = pl;
SELECT outer_call(), pg_stat_force_next_flush();
SELECT funcname, calls, total_time >= self_time FROM pg_stat_user_functions ORDER BY 1;
BEGIN;
SET LOCAL stats_fetch_consistency = snapshot;
SELECT pg_stat_get_snapshot_timestamp() IS NULL;
SELECT count(*) FROM counts WHERE n_tup_ins = 0;
SELECT pg_stat_get_snapshot_timestamp() IS NULL;
SELECT pg_stat_clear_snapshot();
SELECT pg_stat_get_snapshot_timestamp() IS NULL;
COMMIT;
SELECT pg_stat_reset_single_function_counters('inner_call'::regproc);
SELECT funcname, calls FROM pg_stat_user_functions ORDER BY 1;

-- A bulk load and a rollback to a savepoint may move the rows to another key prefix. The count follows them.
CREATE TABLE loaded (n int PRIMARY KEY);
BEGIN;
CREATE TABLE restored (n int PRIMARY KEY);
INSERT INTO restored VALUES (1), (2);
SAVEPOINT more;
INSERT INTO restored VALUES (3);
ROLLBACK TO more;
COMMIT;
INSERT INTO loaded SELECT generate_series(1, 25000);
SELECT pg_stat_force_next_flush();
SELECT relname, n_live_tup FROM pg_stat_user_tables WHERE relname IN ('loaded', 'restored') ORDER BY 1;
