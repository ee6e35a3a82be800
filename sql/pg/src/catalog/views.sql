-- Queries of views that PostgreSQL 15 has otherwise than the scripts of the crate `rupg-pgcatalog`, or whose functions it has otherwise.

CREATE VIEW check_constraints AS
    SELECT current_database()::sql_identifier AS constraint_catalog,
           n.nspname::sql_identifier AS constraint_schema,
           c.conname::sql_identifier AS constraint_name,
           substring(pg_get_constraintdef(c.oid) FROM 7)::character_data AS check_clause
    FROM pg_constraint c
         JOIN pg_namespace n ON n.oid = c.connamespace
         LEFT JOIN pg_class r ON r.oid = c.conrelid
         LEFT JOIN pg_type t ON t.oid = c.contypid
    WHERE c.contype = 'c' AND pg_has_role(coalesce(r.relowner, t.typowner), 'USAGE')
    UNION ALL
    SELECT current_database()::sql_identifier,
           n.nspname::sql_identifier,
           concat_ws('_', n.oid, r.oid, a.attnum, 'not_null')::sql_identifier,
           (a.attname || ' IS NOT NULL')::character_data
    FROM pg_attribute a
         JOIN pg_class r ON r.oid = a.attrelid
         JOIN pg_namespace n ON n.oid = r.relnamespace
    WHERE a.attnotnull AND a.attnum > 0 AND NOT a.attisdropped AND r.relkind IN ('r', 'p')
          AND pg_has_role(r.relowner, 'USAGE');

CREATE VIEW table_constraints AS
    SELECT current_database()::sql_identifier AS constraint_catalog,
           own.nspname::sql_identifier AS constraint_schema,
           c.conname::sql_identifier AS constraint_name,
           current_database()::sql_identifier AS table_catalog,
           n.nspname::sql_identifier AS table_schema,
           r.relname::sql_identifier AS table_name,
           CASE c.contype WHEN 'c' THEN 'CHECK' WHEN 'f' THEN 'FOREIGN KEY' WHEN 'p' THEN 'PRIMARY KEY' ELSE 'UNIQUE' END
               ::character_data AS constraint_type,
           CASE WHEN c.condeferrable THEN 'YES' ELSE 'NO' END::yes_or_no AS is_deferrable,
           CASE WHEN c.condeferred THEN 'YES' ELSE 'NO' END::yes_or_no AS initially_deferred,
           'YES'::yes_or_no AS enforced,
           CASE WHEN c.contype <> 'u' THEN NULL WHEN i.indnullsnotdistinct THEN 'NO' ELSE 'YES' END::yes_or_no AS nulls_distinct
    FROM pg_constraint c
         JOIN pg_namespace own ON own.oid = c.connamespace
         JOIN pg_class r ON r.oid = c.conrelid
         JOIN pg_namespace n ON n.oid = r.relnamespace
         LEFT JOIN pg_index i ON i.indexrelid = c.conindid
    WHERE c.contype IN ('c', 'f', 'p', 'u') AND r.relkind IN ('r', 'p') AND NOT pg_is_other_temp_schema(n.oid)
          AND (pg_has_role(r.relowner, 'USAGE') OR has_any_column_privilege(r.oid, 'INSERT, UPDATE, REFERENCES')
               OR has_table_privilege(r.oid, 'DELETE, TRUNCATE, TRIGGER'))
    UNION ALL
    SELECT current_database()::sql_identifier,
           n.nspname::sql_identifier,
           concat_ws('_', n.oid, r.oid, a.attnum, 'not_null')::sql_identifier,
           current_database()::sql_identifier,
           n.nspname::sql_identifier,
           r.relname::sql_identifier,
           'CHECK'::character_data,
           'NO'::yes_or_no,
           'NO'::yes_or_no,
           'YES'::yes_or_no,
           NULL::yes_or_no
    FROM pg_attribute a
         JOIN pg_class r ON r.oid = a.attrelid
         JOIN pg_namespace n ON n.oid = r.relnamespace
    WHERE a.attnotnull AND a.attnum > 0 AND NOT a.attisdropped AND r.relkind IN ('r', 'p')
          AND NOT pg_is_other_temp_schema(n.oid)
          AND (pg_has_role(r.relowner, 'USAGE') OR has_any_column_privilege(r.oid, 'INSERT, UPDATE, REFERENCES')
               OR has_table_privilege(r.oid, 'DELETE, TRUNCATE, TRIGGER'));

CREATE VIEW pg_available_extensions AS
    SELECT a.name, a.default_version, e.extversion AS installed_version, a.comment
    FROM pg_available_extensions() a LEFT JOIN pg_extension e ON e.extname = a.name;

CREATE VIEW pg_available_extension_versions AS
    SELECT a.name, a.default_version AS version, e.oid IS NOT NULL AS installed, true AS superuser, true AS trusted,
           a.name <> 'plpgsql' AS relocatable, CASE a.name WHEN 'plpgsql' THEN 'pg_catalog'::name END AS schema,
           NULL::name[] AS requires, a.comment
    FROM pg_available_extensions() a LEFT JOIN pg_extension e ON e.extname = a.name;

CREATE VIEW pg_timezone_names AS
    SELECT name, abbrev, utc_offset, is_dst FROM pg_timezone_names();

CREATE VIEW pg_timezone_abbrevs AS
    SELECT abbrev, utc_offset, is_dst FROM pg_timezone_abbrevs_abbrevs();

CREATE VIEW pg_stat_gssapi AS
    SELECT pid, false AS gss_authenticated, NULL::text AS principal, false AS encrypted FROM pg_stat_activity;

-- Monitoring tools read the next four views. FlareDB has no background writer, archiver, WAL or standby, so they count nothing.
-- The time of a view's last reset is kept under the view's oid.
CREATE VIEW pg_stat_bgwriter AS
    SELECT 0::int8 AS checkpoints_timed, 0::int8 AS checkpoints_req, 0::float8 AS checkpoint_write_time,
           0::float8 AS checkpoint_sync_time, 0::int8 AS buffers_checkpoint, 0::int8 AS buffers_clean,
           0::int8 AS maxwritten_clean, 0::int8 AS buffers_backend, 0::int8 AS buffers_backend_fsync,
           0::int8 AS buffers_alloc, coalesce(pg_stat_get_db_stat_reset_time(12289), pg_postmaster_start_time()) AS stats_reset;

CREATE VIEW pg_stat_archiver AS
    SELECT 0::int8 AS archived_count, NULL::text AS last_archived_wal, NULL::timestamptz AS last_archived_time,
           0::int8 AS failed_count, NULL::text AS last_failed_wal, NULL::timestamptz AS last_failed_time,
           coalesce(pg_stat_get_db_stat_reset_time(12285), pg_postmaster_start_time()) AS stats_reset;

CREATE VIEW pg_stat_wal AS
    SELECT 0::int8 AS wal_records, 0::int8 AS wal_fpi, 0::numeric AS wal_bytes, 0::int8 AS wal_buffers_full,
           0::int8 AS wal_write, 0::int8 AS wal_sync, 0::float8 AS wal_write_time, 0::float8 AS wal_sync_time,
           coalesce(pg_stat_get_db_stat_reset_time(12293), pg_postmaster_start_time()) AS stats_reset;

CREATE VIEW pg_stat_database_conflicts AS
    SELECT oid AS datid, datname, 0::int8 AS confl_tablespace, 0::int8 AS confl_lock, 0::int8 AS confl_snapshot,
           0::int8 AS confl_bufferpin, 0::int8 AS confl_deadlock
    FROM pg_database;
