//! PostgreSQL settings that have no effect here: those of its planner, memory, vacuum and logging. Pure logic, without
//! I/O.
//!
//! They are accepted, validated and shown, so that applications that set them keep working. Names and defaults are from
//! PostgreSQL 18. No setting that would change a result is among them.

use std::sync::LazyLock;

use pg::settings::parse_bool;

/// Boolean settings, as `name=default`.
const BOOL_SETTINGS: &str = "\
    debug_pretty_print=on debug_print_parse=off debug_print_plan=off debug_print_rewritten=off \
    enable_async_append=on enable_gathermerge=on enable_mergejoin=on enable_parallel_append=on \
    enable_parallel_hash=on enable_partitionwise_aggregate=off enable_partitionwise_join=off exit_on_error=off \
    jit_dump_bitcode=off jit_expressions=on jit_tuple_deforming=on log_executor_stats=off log_parser_stats=off \
    log_planner_stats=off log_statement_stats=off parallel_leader_participation=on trace_notify=off trace_sort=off \
    track_activities=on track_io_timing=off track_wal_io_timing=off update_process_title=on wal_init_zero=on \
    wal_recycle=on enable_distinct_reordering=on enable_group_by_reordering=on enable_presorted_aggregate=on \
    enable_self_join_elimination=on log_lock_failures=off md5_password_warnings=on track_cost_delay_timing=off \
    vacuum_truncate=on";

/// Numeric settings with an optional unit, as `name=default`.
const NUMERIC_SETTINGS: &str = "\
    backend_flush_after=0 commit_delay=0 commit_siblings=5 cpu_index_tuple_cost=0.005 \
    cpu_operator_cost=0.0025 cpu_tuple_cost=0.01 cursor_tuple_fraction=0.1 \
    effective_cache_size=4GB effective_io_concurrency=16 from_collapse_limit=8 geqo_effort=5 geqo_generations=0 geqo_pool_size=0 \
    geqo_seed=0 geqo_selection_bias=2 geqo_threshold=12 gin_pending_list_limit=4MB hash_mem_multiplier=2 jit_above_cost=100000 \
    jit_inline_above_cost=500000 jit_optimize_above_cost=500000 join_collapse_limit=8 log_min_duration_sample=-1 \
    log_parameter_max_length_on_error=0 log_statement_sample_rate=1 \
    log_temp_files=-1 log_transaction_sample_rate=0 logical_decoding_work_mem=64MB maintenance_io_concurrency=16 \
    maintenance_work_mem=64MB max_parallel_maintenance_workers=2 max_parallel_workers=8 max_parallel_workers_per_gather=2 \
    max_stack_depth=100kB min_parallel_index_scan_size=512kB min_parallel_table_scan_size=8MB parallel_setup_cost=1000 \
    parallel_tuple_cost=0.1 random_page_cost=4 recursive_worktable_factor=10 seq_page_cost=1 temp_buffers=8MB \
    vacuum_cost_delay=0 vacuum_cost_limit=200 vacuum_cost_page_dirty=20 vacuum_cost_page_hit=1 vacuum_cost_page_miss=2 \
    vacuum_failsafe_age=1600000000 vacuum_freeze_min_age=50000000 vacuum_freeze_table_age=150000000 \
    vacuum_multixact_failsafe_age=1600000000 vacuum_multixact_freeze_min_age=5000000 vacuum_multixact_freeze_table_age=150000000 \
    wal_skip_threshold=2MB work_mem=4MB io_combine_limit=128kB vacuum_buffer_usage_limit=2MB \
    vacuum_max_eager_freeze_failure_rate=0.03";

/// Enum settings, as `name=default:allowed,values`.
const ENUM_SETTINGS: &str = "\
    constraint_exclusion=partition:partition,on,off \
    default_toast_compression=pglz:pglz,lz4 debug_parallel_query=off:off,on,regress log_error_verbosity=default:terse,default,verbose \
    log_min_error_statement=error:debug5,debug4,debug3,debug2,debug1,info,notice,warning,error,log,fatal,panic \
    log_min_messages=warning:debug5,debug4,debug3,debug2,debug1,info,notice,warning,error,log,fatal,panic \
    debug_logical_replication_streaming=buffered:buffered,immediate file_copy_method=copy:copy,clone \
    icu_validation_level=warning:disabled,debug5,debug4,debug3,debug2,debug1,log,notice,warning,error \
    wal_compression=off:pglz,lz4,zstd,on,off";

/// String settings, as `name=default`.
const STRING_SETTINGS: &str = "\
    backtrace_functions= dynamic_library_path=$libdir local_preload_libraries= session_preload_libraries= temp_tablespaces= \
    wal_consistency_checking=";

/// Settings of a PostgreSQL server that no session can change, as `name=value`. Monitoring and migration tools read
/// them. Those that announce a facility, such as `wal_level` and `fsync`, say whether FlareDB has it.
const READ_ONLY_SETTINGS: &str = "\
    archive_command= archive_mode=off archive_timeout=0 autovacuum=on autovacuum_analyze_scale_factor=0.1 \
    autovacuum_analyze_threshold=50 autovacuum_freeze_max_age=200000000 autovacuum_max_workers=3 \
    autovacuum_multixact_freeze_max_age=400000000 autovacuum_naptime=1min autovacuum_vacuum_cost_delay=2ms \
    autovacuum_vacuum_cost_limit=-1 autovacuum_vacuum_insert_scale_factor=0.2 \
    autovacuum_vacuum_insert_threshold=1000 autovacuum_vacuum_scale_factor=0.2 autovacuum_vacuum_threshold=50 \
    autovacuum_work_mem=-1 checkpoint_completion_target=0.9 checkpoint_timeout=5min cluster_name= data_checksums=on \
    data_directory_mode=0700 \
    debug_assertions=off fsync=on full_page_writes=on hot_standby=off hot_standby_feedback=off huge_pages=off \
    log_checkpoints=off log_destination=stderr log_timezone=UTC logging_collector=off max_function_args=100 \
    max_locks_per_transaction=64 max_logical_replication_workers=0 max_pred_locks_per_transaction=64 \
    max_replication_slots=200 max_slot_wal_keep_size=-1 max_wal_size=1GB max_worker_processes=8 min_wal_size=80MB \
    segment_size=1GB shared_buffers=128MB shared_preload_libraries= synchronous_standby_names= \
    track_activity_query_size=1kB track_commit_timestamp=off unix_socket_directories= wal_block_size=8192 \
    wal_buffers=4MB wal_keep_size=0 wal_level=logical wal_log_hints=off wal_segment_size=16MB \
    allow_alter_system=on autovacuum_vacuum_max_threshold=100000000 autovacuum_worker_slots=16 huge_pages_status=off \
    idle_replication_slot_timeout=0 io_method=sync reserved_connections=0 summarize_wal=off sync_replication_slots=off \
    synchronized_standby_slots=";

/// The type of a setting's value.
enum ValueType {
    Switch,
    Amount,
    Word(Vec<&'static str>),
    Text,
    Fixed,
}

/// A setting without effect.
pub(crate) struct IgnoredSetting {
    pub name: &'static str,
    pub default: &'static str,
    value_type: ValueType,
}

static ALL: LazyLock<Vec<IgnoredSetting>> = LazyLock::new(|| {
    let read = |list: &'static str, form: fn(&'static str) -> (&'static str, ValueType)| {
        list.split_ascii_whitespace().filter_map(move |item| {
            let (name, rest) = item.split_once('=')?;
            let (default, form) = form(rest);
            Some(IgnoredSetting { name, default, value_type: form })
        })
    };
    let words = |rest: &'static str| {
        let (default, words) = rest.split_once(':').unwrap_or((rest, ""));
        (default, ValueType::Word(words.split(',').collect()))
    };

    let mut all: Vec<IgnoredSetting> = read(BOOL_SETTINGS, |rest| (rest, ValueType::Switch))
        .chain(read(NUMERIC_SETTINGS, |rest| (rest, ValueType::Amount)))
        .chain(read(ENUM_SETTINGS, words))
        .chain(read(STRING_SETTINGS, |rest| (rest, ValueType::Text)))
        .chain(read(READ_ONLY_SETTINGS, |rest| (rest, ValueType::Fixed)))
        .collect();
    all.sort_by_key(|setting| setting.name);
    all
});

/// Returns all no-effect settings, sorted by name.
pub(crate) fn all_ignored_settings() -> &'static [IgnoredSetting] {
    &ALL
}

/// Finds a setting by name, ignoring case.
pub(crate) fn find(name: &str) -> Option<&'static IgnoredSetting> {
    ALL.iter().find(|setting| setting.name.eq_ignore_ascii_case(name))
}

impl IgnoredSetting {
    /// Returns whether the setting can only be read.
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self.value_type, ValueType::Fixed)
    }

    /// Returns a value as SHOW prints it; `None` if it is invalid for the setting.
    pub(crate) fn canonical_value(&self, value: &str) -> Option<String> {
        let value = value.trim();
        match &self.value_type {
            ValueType::Text | ValueType::Fixed => Some(value.to_owned()),
            ValueType::Switch => parse_bool(value).map(|on| if on { "on" } else { "off" }.to_owned()),
            ValueType::Word(words) => {
                let lower = value.to_lowercase();
                let same = |word: &str| parse_bool(&lower).is_some_and(|on| word == if on { "on" } else { "off" });
                words.iter().find(|word| **word == lower || same(word)).map(|word| (*word).to_owned())
            }
            ValueType::Amount => {
                let digits = value.trim_end_matches(|letter: char| letter.is_ascii_alphabetic()).trim_end();
                let unit = &value[digits.len()..];
                let units = ["", "B", "kB", "MB", "GB", "TB", "us", "ms", "s", "min", "h", "d"];
                let is_valid = units.contains(&unit.trim()) && digits.parse::<f64>().is_ok_and(f64::is_finite);
                is_valid.then(|| value.to_owned())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_checked() {
        let value = |name: &str, value: &str| find(name).unwrap().canonical_value(value);
        assert_eq!(value("enable_mergejoin", "FALSE").as_deref(), Some("off"));
        assert_eq!(value("Maintenance_Work_Mem", "1GB").as_deref(), Some("1GB"));
        assert_eq!(value("random_page_cost", "1.1").as_deref(), Some("1.1"));
        assert_eq!(value("debug_parallel_query", "1").as_deref(), Some("on"));
        assert_eq!(value("constraint_exclusion", "sometimes"), None);
        assert_eq!(find("max_replication_slots").unwrap().default, replication::slots::MAX_SLOTS.to_string());
        assert_eq!(value("random_page_cost", "cheap"), None);
        assert!(
            find("array_nulls").is_none()
                && all_ignored_settings().iter().all(|setting| setting.canonical_value(setting.default).is_some())
        );
    }
}
