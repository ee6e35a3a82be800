-- Queries of views that PostgreSQL 18 has otherwise than the scripts of the crate `rupg-pgcatalog`, or whose functions it has otherwise.

CREATE VIEW pg_available_extensions AS
    SELECT a.name, a.default_version, e.extversion AS installed_version, a.comment
    FROM pg_available_extensions() a LEFT JOIN pg_extension e ON e.extname = a.name;

CREATE VIEW pg_available_extension_versions AS
    SELECT a.name, a.version, e.oid IS NOT NULL AS installed, a.superuser, a.trusted, a.relocatable, a.schema, a.requires, a.comment
    FROM pg_available_extension_versions() a LEFT JOIN pg_extension e ON e.extname = a.name AND e.extversion = a.version;

CREATE VIEW pg_timezone_names AS
    SELECT name, abbrev, utc_offset, is_dst FROM pg_timezone_names();

CREATE VIEW pg_timezone_abbrevs AS
    SELECT abbrev, utc_offset, is_dst FROM pg_timezone_abbrevs_abbrevs();

CREATE VIEW pg_stat_gssapi AS
    SELECT pid, false AS gss_authenticated, NULL::text AS principal, false AS encrypted, false AS credentials_delegated
    FROM pg_stat_activity;

-- Monitoring tools read the next five views. FlareDB has no background writer, checkpointer, archiver, WAL or standby, so they count nothing.
-- The time of a view's last reset is kept under the view's oid.
CREATE VIEW pg_stat_bgwriter AS
    SELECT 0::int8 AS buffers_clean, 0::int8 AS maxwritten_clean, 0::int8 AS buffers_alloc,
           coalesce(pg_stat_get_db_stat_reset_time(12289), pg_postmaster_start_time()) AS stats_reset;

CREATE VIEW pg_stat_checkpointer AS
    SELECT 0::int8 AS num_timed, 0::int8 AS num_requested, 0::int8 AS num_done, 0::int8 AS restartpoints_timed,
           0::int8 AS restartpoints_req, 0::int8 AS restartpoints_done, 0::float8 AS write_time, 0::float8 AS sync_time,
           0::int8 AS buffers_written, 0::int8 AS slru_written,
           coalesce(pg_stat_get_db_stat_reset_time(12408), pg_postmaster_start_time()) AS stats_reset;

CREATE VIEW pg_stat_archiver AS
    SELECT 0::int8 AS archived_count, NULL::text AS last_archived_wal, NULL::timestamptz AS last_archived_time,
           0::int8 AS failed_count, NULL::text AS last_failed_wal, NULL::timestamptz AS last_failed_time,
           coalesce(pg_stat_get_db_stat_reset_time(12285), pg_postmaster_start_time()) AS stats_reset;

CREATE VIEW pg_stat_wal AS
    SELECT 0::int8 AS wal_records, 0::int8 AS wal_fpi, 0::numeric AS wal_bytes, 0::int8 AS wal_buffers_full,
           coalesce(pg_stat_get_db_stat_reset_time(12293), pg_postmaster_start_time()) AS stats_reset;

CREATE VIEW pg_stat_database_conflicts AS
    SELECT oid AS datid, datname, 0::int8 AS confl_tablespace, 0::int8 AS confl_lock, 0::int8 AS confl_snapshot,
           0::int8 AS confl_bufferpin, 0::int8 AS confl_deadlock, 0::int8 AS confl_active_logicalslot
    FROM pg_database;
