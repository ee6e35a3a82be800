//! Tells which statements can be rolled back and run again without a trace in their session.

use super::CachedQuery;

/// The session functions that change nothing, or nothing that outlives a rollback. `*` stands for any end of the name.
const RETRY_SAFE_FUNCTIONS: &[&str] = &[
    "cron_invoker",
    "current_*",
    "has_largeobject_privilege",
    "inet_*",
    "lo_*",
    "loread",
    "lowrite",
    "pg_advisory_xact_lock*",
    "pg_blocking_pids",
    "pg_client_encoding",
    "pg_conf_load_time",
    "pg_create_advice_stash",
    "pg_current_*",
    "pg_database_size",
    "pg_drop_advice_stash",
    "pg_event_trigger_*",
    "pg_export_snapshot",
    "pg_extension_config_dump",
    "pg_indexes_size",
    "pg_last_xact_replay_timestamp",
    "pg_notify",
    "pg_postmaster_start_time",
    "pg_relation_size",
    "pg_sequence_last_value",
    "pg_set_stashed_advice",
    "pg_settings_get_flags",
    "postgis_define_system",
    "pg_sleep*",
    "pg_stat_clear_snapshot",
    "pg_stat_get_*",
    "pg_stat_have_stats",
    "pg_table_size",
    "pg_total_relation_size",
    "pg_try_advisory_xact_lock*",
    "pg_xact_status",
    "resume_jobs",
    "set_config",
    "system_user",
    "txid_*",
    pg::LISTENING_CHANNEL,
    pg::check_table::NAME,
    pg::extensions::available::INSTALL_FILE,
];

/// Returns whether a call of this session function leaves nothing behind once its transaction is rolled back.
pub fn is_repeatable_function(name: &str) -> bool {
    RETRY_SAFE_FUNCTIONS.iter().any(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == *pattern,
    })
}

impl CachedQuery {
    /// Returns whether the statement's expressions and those of its tables have no lasting effect. Triggers are left out.
    pub fn is_repeatable(&self) -> bool {
        let has_lasting_effect =
            |name: &str| name == "setval" || (pg::overrides::is_sessions(name) && !is_repeatable_function(name));
        let mut tables = self.tables().iter().filter_map(|(id, _)| self.catalog.by_id(*id));
        !self.statement.calls_users()
            && !self.statement.functions().any(has_lasting_effect)
            && !tables.any(|table| table.family.callable.has_session_expression())
    }
}
