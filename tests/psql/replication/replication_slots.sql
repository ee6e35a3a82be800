-- Replication slots through their SQL functions. Slots belong to the cluster, so their names have a common prefix.
SHOW wal_level;
CREATE VIEW slots AS
SELECT slot_name, plugin, slot_type, database = current_database() AS here, temporary, active,
       active_pid = pg_backend_pid() AS mine, wal_status, two_phase, restart_lsn < confirmed_flush_lsn AS restarts_before
FROM pg_replication_slots WHERE slot_name LIKE 'script_slot%' ORDER BY 1;
CREATE TABLE item (id int PRIMARY KEY);

SELECT slot_name, lsn <= pg_current_wal_lsn() AS is_past FROM pg_create_logical_replication_slot('script_slot', 'pgoutput');
SELECT pg_create_logical_replication_slot('script_slot', 'pgoutput');
SELECT pg_create_logical_replication_slot('', 'pgoutput');
SELECT pg_create_logical_replication_slot('Script', 'pgoutput');
SELECT pg_create_logical_replication_slot(NULL, 'pgoutput') IS NULL AS is_strict;
SELECT * FROM slots;
SELECT slot_name, plugin, temporary FROM pg_catalog.pg_get_replication_slots() WHERE slot_name = 'script_slot';
SELECT slot_name, stream_txns, total_txns, total_bytes, stats_reset FROM pg_stat_replication_slots WHERE slot_name = 'script_slot';
SELECT pg_stat_reset_replication_slot('script_slot');
SELECT slot_name, total_txns, stats_reset IS NOT NULL AS is_reset FROM pg_stat_get_replication_slot('script_slot');
SELECT pg_stat_reset_replication_slot('script_slot_missing');

-- A position lies after the commits that have finished, and a slot advances at most to the present.
SELECT pg_current_wal_lsn() AS earlier \gset
INSERT INTO item VALUES (1);
SELECT pg_current_wal_flush_lsn() AS later \gset
SELECT pg_wal_lsn_diff(:'later', :'earlier') > 0 AS has_grown, pg_current_wal_insert_lsn() >= :'later' AS is_monotonic,
       pg_last_wal_receive_lsn();
SELECT slot_name, end_lsn = :'later' AS is_there FROM pg_replication_slot_advance('script_slot', :'later');
SELECT confirmed_flush_lsn = :'later' AS is_confirmed FROM pg_replication_slots WHERE slot_name = 'script_slot';
SELECT (pg_replication_slot_advance('script_slot', 'FFFFFFFF/0')).end_lsn <= pg_current_wal_lsn() AS is_past;
\set VERBOSITY sqlstate
SELECT pg_replication_slot_advance('script_slot', :'earlier');
\set VERBOSITY default
SELECT pg_replication_slot_advance('script_slot_missing', :'later');

-- A copy has the position of its source. It is temporary if that is, and an error drops temporary slots.
SELECT slot_name, lsn = (SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = 'script_slot') AS is_same
FROM pg_copy_logical_replication_slot('script_slot', 'script_slot_copy', true);
SELECT slot_name FROM pg_copy_logical_replication_slot('script_slot_copy', 'script_slot_second');
DO $$ BEGIN PERFORM 1 / (random() * 0)::int; EXCEPTION WHEN division_by_zero THEN NULL; END $$;
SELECT * FROM slots;
SELECT 1 / 0;
SELECT * FROM slots;
SELECT pg_drop_replication_slot('script_slot_copy');
SELECT slot_name FROM pg_create_logical_replication_slot('script_slot_copy', 'pgoutput', temporary => true);
SELECT pg_drop_replication_slot('script_slot_copy');

-- Slots are not transactional.
BEGIN;
INSERT INTO item VALUES (2);
SELECT pg_create_logical_replication_slot('script_slot_written', 'pgoutput');
ROLLBACK;
BEGIN READ ONLY;
SELECT slot_name FROM pg_create_logical_replication_slot('script_slot_kept', 'pgoutput');
ROLLBACK;

CREATE ROLE script_slot_user;
SET ROLE script_slot_user;
SELECT pg_drop_replication_slot('script_slot');
SELECT pg_create_logical_replication_slot('script_slot_denied', 'pgoutput');
RESET ROLE;
ALTER ROLE script_slot_user REPLICATION;
SET ROLE script_slot_user;
SELECT slot_name, pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name LIKE 'script_slot%' ORDER BY 1;
RESET ROLE;
DROP ROLE script_slot_user;
SELECT * FROM slots;
