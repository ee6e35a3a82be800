-- Rows read and dead rows, track_counts, the counts of prepared transactions, and the row count of VACUUM.
CREATE TABLE t (k int, v int) WITH (autovacuum_enabled = off);
CREATE VIEW counts AS SELECT seq_scan, seq_tup_read, n_tup_ins, n_tup_upd, n_tup_del, n_dead_tup, vacuum_count
FROM pg_stat_user_tables WHERE relname = 't';
INSERT INTO t VALUES (1, 0), (2, 0), (3, 0);
UPDATE t SET v = 1 WHERE k = 2;
SELECT pg_stat_force_next_flush();
SELECT * FROM counts;

SET track_counts = off;
INSERT INTO t VALUES (4, 0);
SELECT k FROM t ORDER BY k;
RESET track_counts;
SELECT pg_stat_force_next_flush();
SELECT * FROM counts;

BEGIN;
INSERT INTO t VALUES (5, 0), (6, 0);
DELETE FROM t WHERE k = 1;
PREPARE TRANSACTION 'statistics_of_rows';
SELECT pg_stat_force_next_flush();
SELECT * FROM counts;
ROLLBACK PREPARED 'statistics_of_rows';
SELECT pg_stat_force_next_flush();
SELECT * FROM counts;

ANALYZE t;
INSERT INTO t VALUES (7, 0);
VACUUM t;
SELECT reltuples, relpages FROM pg_class WHERE oid = 't'::regclass;
SELECT vacuum_count FROM counts;
