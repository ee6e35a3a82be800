CREATE FUNCTION pg_stat_statements_reset(userid oid DEFAULT 0, dbid oid DEFAULT 0, queryid bigint DEFAULT 0) RETURNS void
LANGUAGE c STRICT PARALLEL SAFE AS '$libdir/pg_stat_statements';
CREATE VIEW pg_stat_statements AS
SELECT role_oid AS userid, database_oid AS dbid, true AS toplevel, query_id AS queryid, query,
       0::bigint AS plans, 0::float8 AS total_plan_time, 0::float8 AS min_plan_time, 0::float8 AS max_plan_time,
       0::float8 AS mean_plan_time, 0::float8 AS stddev_plan_time,
       calls, total_ms AS total_exec_time, min_ms AS min_exec_time, max_ms AS max_exec_time, mean_ms AS mean_exec_time,
       stddev_ms AS stddev_exec_time, rows,
       NULL::bigint AS shared_blks_hit, NULL::bigint AS shared_blks_read, NULL::bigint AS shared_blks_dirtied, NULL::bigint AS shared_blks_written,
       NULL::bigint AS local_blks_hit, NULL::bigint AS local_blks_read, NULL::bigint AS local_blks_dirtied, NULL::bigint AS local_blks_written,
       NULL::bigint AS temp_blks_read, NULL::bigint AS temp_blks_written,
       NULL::float8 AS shared_blk_read_time, NULL::float8 AS shared_blk_write_time, NULL::float8 AS local_blk_read_time, NULL::float8 AS local_blk_write_time,
       NULL::float8 AS temp_blk_read_time, NULL::float8 AS temp_blk_write_time,
       NULL::bigint AS wal_records, NULL::bigint AS wal_fpi, NULL::numeric AS wal_bytes, NULL::bigint AS wal_buffers_full,
       0::bigint AS jit_functions, 0::float8 AS jit_generation_time, 0::bigint AS jit_inlining_count, 0::float8 AS jit_inlining_time,
       0::bigint AS jit_optimization_count, 0::float8 AS jit_optimization_time, 0::bigint AS jit_emission_count, 0::float8 AS jit_emission_time,
       0::bigint AS jit_deform_count, 0::float8 AS jit_deform_time, 0::bigint AS parallel_workers_to_launch, 0::bigint AS parallel_workers_launched,
       NULL::timestamptz AS stats_since, NULL::timestamptz AS minmax_stats_since,
       sequential_round_trips
FROM flaredb.statements;
