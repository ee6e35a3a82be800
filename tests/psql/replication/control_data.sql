-- Consumers of logical replication check the publisher's identity and timeline, and measure their lag.
SELECT pg_control_version, catalog_version_no, system_identifier <> 0 AS has_id FROM pg_control_system();
SELECT timeline_id, prev_timeline_id FROM pg_control_checkpoint();
SELECT redo_lsn <= checkpoint_lsn AS ordered, checkpoint_time BETWEEN now() - interval '1 day' AND now() AS recent
FROM pg_catalog.pg_control_checkpoint();
SELECT (pg_control_checkpoint()).redo_lsn <= pg_current_wal_lsn() AS reached;
