//! The built-in settings, each with its default and the values that it accepts. Pure logic, without I/O.

use std::{collections::HashMap, sync::LazyLock};

use catalog::{
    configuration::{cron::CronSetting, shortcuts, tenant},
    error::SqlResult,
};
use pg::session_snapshot::SERVER_VERSION;
use proto::settings::Setting;

use super::{
    audit_settings, descriptions,
    ignored_settings::{self, IgnoredSetting},
    log_settings::{self, TRACE_SAMPLE_RATE_SETTING},
    values::{self, is_custom_name, unknown_setting_error},
};

/// The values that a setting accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SettingKind {
    /// A read-only setting, which can be shown but not changed.
    Fixed,
    /// Any text. It is stored and shown, but may have no effect here.
    Free,
    /// One of the listed words, which are in lower case.
    OneOf(&'static [&'static str]),
    /// A list of any of these words, separated by commas.
    AnyOf(&'static [&'static str]),
    /// Only the default value is supported. Setting another one fails with 0A000.
    DefaultOnly,
    /// A name of the locale "C" or `en_US`. Setting another locale fails with 0A000.
    Locale,
    /// An integer within these bounds.
    Integer(i32, i32),
    /// A duration with an optional unit; the default unit is milliseconds.
    Duration,
    /// Like `Duration`, but at least 1 ms.
    PositiveDuration,
    /// An option of the client's socket. It is shown as a plain number in the setting's unit, and 0 selects the
    /// default.
    SocketOption,
    /// A time zone name or a UTC offset.
    TimeZone,
    /// How dates are written, and the order of day, month and year.
    DateStyle,
    /// The client encoding: only UTF-8, under any of its names.
    Encoding,
    /// A list of schema names.
    SearchPath,
    /// The name of a text search configuration.
    TextSearch,
    /// Like `Duration`, or -1 for "off".
    DurationOrOff,
    /// Bytes with an optional unit, or -1 for "no limit".
    BytesOrUnlimited,
    /// A size with an optional unit, or -1 for "no limit"; the default unit is kB.
    Kilobytes,
    /// A number from 0 to 1.
    Fraction,
    /// A string of plan advice.
    Advice,
    /// A seed for `random()`, which is not kept.
    Seed,
}

pub(super) struct SettingDefinition {
    pub(super) name: &'static str,
    pub(super) default: &'static str,
    pub(super) kind: SettingKind,
    pub(super) is_reported_to_client: bool,
}

pub(super) const BOOLEAN_SETTING_KIND: SettingKind = SettingKind::OneOf(&["on", "off"]);

const fn define_setting(
    name: &'static str,
    default: &'static str,
    kind: SettingKind,
    reported: bool,
) -> SettingDefinition {
    SettingDefinition { name, default, kind, is_reported_to_client: reported }
}

/// Defines a setting of the cluster, which no session can change.
const fn define_cluster_setting(setting: Setting) -> SettingDefinition {
    define_setting(setting.name(), setting.default_text(), SettingKind::Fixed, false)
}

/// Defines a setting of `pg_cron`, which no session can change.
const fn define_cron_setting(setting: CronSetting) -> SettingDefinition {
    define_setting(setting.name(), setting.default_text(), SettingKind::Fixed, false)
}

/// Defines a size in kB, for which -1 means no limit.
const fn define_size_limit(name: &'static str) -> SettingDefinition {
    define_setting(name, "-1", SettingKind::Kilobytes, false)
}

/// The built-in settings, under PostgreSQL's spelling of their names.
pub(super) const BUILTIN_SETTINGS: &[SettingDefinition] = &[
    define_setting("application_name", "", SettingKind::Free, true),
    define_setting("client_encoding", "UTF8", SettingKind::Encoding, true),
    define_setting("DateStyle", "ISO, MDY", SettingKind::DateStyle, true),
    define_setting("default_transaction_read_only", "off", BOOLEAN_SETTING_KIND, true),
    define_setting("in_hot_standby", "off", SettingKind::Fixed, true),
    define_setting("integer_datetimes", "on", SettingKind::Fixed, true),
    define_setting("IntervalStyle", "postgres", SettingKind::OneOf(INTERVAL_STYLES), true),
    define_setting(IS_SUPERUSER_SETTING, "on", SettingKind::Fixed, true),
    define_setting("server_encoding", "UTF8", SettingKind::Fixed, true),
    define_setting("server_version", SERVER_VERSION, SettingKind::Fixed, true),
    define_setting("server_version_num", pg::session_snapshot::SERVER_VERSION_NUM, SettingKind::Fixed, false),
    define_setting(SESSION_AUTHORIZATION_SETTING, "postgres", SettingKind::Fixed, true),
    define_setting(ROLE_SETTING, "none", SettingKind::Fixed, false),
    define_setting(pg::backslashes::SETTING, "on", BOOLEAN_SETTING_KIND, true),
    define_setting("TimeZone", "UTC", SettingKind::TimeZone, true),
    define_setting("bytea_output", "hex", SettingKind::OneOf(&["hex", "escape"]), false),
    define_setting("extra_float_digits", "1", SettingKind::Integer(-15, 3), false),
    define_setting(SEARCH_PATH_SETTING, "\"$user\", public", SettingKind::SearchPath, true),
    define_setting(TEXT_SEARCH_CONFIG_SETTING, pg::languages::DEFAULT, SettingKind::TextSearch, false),
    define_setting("statement_timeout", "0", SettingKind::Duration, false),
    define_setting("lock_timeout", "0", SettingKind::Duration, false),
    define_setting("idle_in_transaction_session_timeout", "0", SettingKind::Duration, false),
    define_setting("transaction_timeout", "0", SettingKind::Duration, false),
    define_setting("idle_session_timeout", "0", SettingKind::Duration, false),
    define_setting("wal_sender_timeout", "1min", SettingKind::Duration, false),
    define_setting("client_min_messages", "notice", SettingKind::OneOf(MESSAGE_LEVELS), false),
    define_setting("default_transaction_isolation", "read committed", SettingKind::OneOf(ISOLATION_LEVELS), false),
    define_setting("transaction_isolation", "read committed", SettingKind::OneOf(ISOLATION_LEVELS), false),
    define_setting("transaction_read_only", "off", BOOLEAN_SETTING_KIND, false),
    define_setting("transaction_deferrable", "off", BOOLEAN_SETTING_KIND, false),
    define_setting("default_transaction_deferrable", "off", BOOLEAN_SETTING_KIND, false),
    define_setting("synchronous_commit", "on", SettingKind::OneOf(values::SYNCHRONOUS_COMMIT_LEVELS), false),
    define_setting(REPLICATION_ROLE_SETTING, "origin", SettingKind::OneOf(&["origin", "replica", "local"]), false),
    define_setting("row_security", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("restrict_nonsystem_relation_kind", "", SettingKind::AnyOf(&["view", "foreign-table"]), false),
    define_setting("createrole_self_grant", "", SettingKind::AnyOf(&["inherit", "set"]), false),
    define_setting("password_encryption", "scram-sha-256", SettingKind::OneOf(&["md5", "scram-sha-256"]), false),
    define_setting("scram_iterations", "4096", SettingKind::DefaultOnly, true),
    define_setting("event_triggers", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("lo_compat_privileges", "off", BOOLEAN_SETTING_KIND, false),
    define_setting("check_function_bodies", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("default_table_access_method", "heap", SettingKind::Free, false),
    define_setting("default_tablespace", "", SettingKind::Free, false),
    define_setting("escape_string_warning", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("jit", "off", BOOLEAN_SETTING_KIND, false),
    define_setting("max_identifier_length", "63", SettingKind::Fixed, false),
    define_setting("max_index_keys", "32", SettingKind::Fixed, false),
    define_setting("geqo", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("xmloption", "content", SettingKind::OneOf(&["content", "document"]), false),
    define_setting("lc_collate", "C", SettingKind::Fixed, false),
    define_setting("lc_ctype", "C.UTF-8", SettingKind::Fixed, false),
    define_setting("lc_messages", "C", SettingKind::Free, false),
    define_setting("max_connections", "100", SettingKind::Fixed, false),
    define_setting("max_wal_senders", "100", SettingKind::Fixed, false),
    define_setting("superuser_reserved_connections", "3", SettingKind::Fixed, false),
    define_setting("port", "5432", SettingKind::Fixed, false),
    define_setting("ssl", "off", SettingKind::Fixed, false),
    define_cluster_setting(Setting::MaxPreparedTransactions),
    define_setting("block_size", "8192", SettingKind::Fixed, false),
    define_setting("synchronize_seqscans", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("tcp_keepalives_idle", "60", SettingKind::SocketOption, false),
    define_setting("tcp_keepalives_interval", "10", SettingKind::SocketOption, false),
    define_setting("tcp_keepalives_count", "3", SettingKind::SocketOption, false),
    define_setting("tcp_user_timeout", "0", SettingKind::SocketOption, false),
    define_setting("client_connection_check_interval", "10s", SettingKind::Duration, false),
    define_setting(WITH_OIDS_SETTING, "off", SettingKind::DefaultOnly, false),
    define_setting("ssl_renegotiation_limit", "0", SettingKind::Integer(0, 0), false),
    define_setting("array_nulls", "on", SettingKind::DefaultOnly, false),
    define_setting("transform_null_equals", "off", SettingKind::DefaultOnly, false),
    define_setting("quote_all_identifiers", "off", SettingKind::DefaultOnly, false),
    define_setting("backslash_quote", "safe_encoding", SettingKind::DefaultOnly, false),
    define_setting("timezone_abbreviations", "Default", SettingKind::DefaultOnly, false),
    define_setting("xmlbinary", "base64", SettingKind::OneOf(&["base64", "hex"]), false),
    define_setting("gin_fuzzy_search_limit", "0", SettingKind::DefaultOnly, false),
    define_setting("lc_monetary", "C", SettingKind::Locale, false),
    define_setting("lc_numeric", "C", SettingKind::Locale, false),
    define_setting("lc_time", "C", SettingKind::Locale, false),
    define_setting(READ_REPLICA_CHOICE_SETTING, "leader", SettingKind::OneOf(&["leader", "nearest"]), false),
    define_setting(COLUMNAR_SETTING, "auto", SettingKind::OneOf(&["auto", "force", "off"]), false),
    define_setting(DISTRIBUTED_EXECUTION_SETTING, "auto", SettingKind::OneOf(&["auto", "force", "off"]), false),
    define_setting(LIST_FLAREDB_SCHEMA_SETTING, "auto", SettingKind::OneOf(&["auto", "on", "off"]), false),
    define_setting(tenant::SESSION_RELAY, "off", BOOLEAN_SETTING_KIND, false),
    define_setting(tenant::CPU_WEIGHT, "100", SettingKind::Integer(1, 10_000), false),
    define_size_limit(tenant::MEMORY_LIMIT),
    define_size_limit(tenant::MAX_DATABASE_SIZE),
    define_size_limit(TEMP_FILE_LIMIT_SETTING),
    define_setting(
        "plan_cache_mode",
        "auto",
        SettingKind::OneOf(&["auto", "force_generic_plan", "force_custom_plan"]),
        false,
    ),
    define_setting(STATISTICS_TARGET_SETTING, "100", SettingKind::Integer(1, 10_000), false),
    define_setting(FETCH_CONSISTENCY_SETTING, "cache", SettingKind::OneOf(&["none", "cache", "snapshot"]), false),
    define_setting("enable_bitmapscan", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("enable_hashagg", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("enable_hashjoin", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("enable_incremental_sort", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("enable_indexonlyscan", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("enable_indexscan", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("enable_material", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("enable_memoize", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("enable_nestloop", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("enable_partition_pruning", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("enable_seqscan", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("enable_sort", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("enable_tidscan", "on", BOOLEAN_SETTING_KIND, false),
    define_setting(PLAN_ADVICE_SETTING, "", SettingKind::Advice, false),
    define_setting(ALWAYS_EXPLAIN_ADVICE_SETTING, "on", BOOLEAN_SETTING_KIND, false),
    define_setting(ADVICE_STASH_NAME_SETTING, "", SettingKind::Free, false),
    define_setting(COMPUTE_QUERY_ID_SETTING, "auto", SettingKind::OneOf(&["auto", "regress", "on", "off"]), false),
    define_setting("track_counts", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("track_functions", "none", SettingKind::OneOf(&["none", "pl", "all"]), false),
    define_setting(SEED_SETTING, "unavailable", SettingKind::Seed, false),
    define_setting("deadlock_timeout", "1s", SettingKind::PositiveDuration, false),
    define_setting("log_connections", "", SettingKind::OneOf(log_settings::LOG_CONNECTIONS_OPTIONS), false),
    define_setting("log_disconnections", "off", BOOLEAN_SETTING_KIND, false),
    define_setting("log_duration", "off", BOOLEAN_SETTING_KIND, false),
    define_setting("log_lock_waits", "off", BOOLEAN_SETTING_KIND, false),
    define_setting("log_min_duration_statement", "-1", SettingKind::DurationOrOff, false),
    define_setting("log_parameter_max_length", "-1", SettingKind::BytesOrUnlimited, false),
    define_setting("log_replication_commands", "off", BOOLEAN_SETTING_KIND, false),
    define_setting("log_statement", "none", SettingKind::OneOf(&["none", "ddl", "mod", "all"]), false),
    define_setting(audit_settings::CLASSES_SETTING, "none", SettingKind::AnyOf(audit_settings::CLASS_WORDS), false),
    define_setting("pgaudit.log_catalog", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("pgaudit.log_client", "off", BOOLEAN_SETTING_KIND, false),
    define_setting("pgaudit.log_level", "log", SettingKind::OneOf(audit_settings::LEVELS), false),
    define_setting("pgaudit.log_parameter", "off", BOOLEAN_SETTING_KIND, false),
    define_setting("pgaudit.log_parameter_max_size", "0", SettingKind::Integer(0, (1 << 30) - 1), false),
    define_setting("pgaudit.log_relation", "off", BOOLEAN_SETTING_KIND, false),
    define_setting("pgaudit.log_rows", "off", SettingKind::DefaultOnly, false),
    define_setting("pgaudit.log_statement", "on", BOOLEAN_SETTING_KIND, false),
    define_setting("pgaudit.log_statement_once", "off", BOOLEAN_SETTING_KIND, false),
    define_setting(audit_settings::AUDIT_ROLE_SETTING, "", SettingKind::Free, false),
    define_setting(TRACE_SAMPLE_RATE_SETTING, "0", SettingKind::Fraction, false),
    define_cluster_setting(Setting::MaxSlotKeepTime),
    define_cluster_setting(Setting::GcRetention),
    define_cluster_setting(Setting::BranchFillDelay),
    define_cluster_setting(Setting::DownAfter),
    define_cluster_setting(Setting::SplitSize),
    define_cluster_setting(Setting::VerifyEvery),
    define_setting(shortcuts::SETTING, "", SettingKind::Fixed, false),
    define_cron_setting(CronSetting::DatabaseName),
    define_cron_setting(CronSetting::EnableSuperuserJobs),
    define_cron_setting(CronSetting::LaunchActiveJobs),
    define_cron_setting(CronSetting::LogRun),
    define_cron_setting(CronSetting::LogStatement),
    define_cron_setting(CronSetting::MaxRunningJobs),
    define_cron_setting(CronSetting::TimeZone),
];

/// The settings in [`BUILTIN_SETTINGS`] that are accepted but have no effect. The module `ignored_settings` lists more
/// of them.
pub(super) const NO_EFFECT_SETTINGS: [&str; 3] = ["geqo", "jit", "synchronous_commit"];

/// The names of the settings that show the session's roles. Only `Settings::switch_identity` changes
/// them.
pub(crate) const ROLE_SETTING: &str = "role";
pub(crate) const SESSION_AUTHORIZATION_SETTING: &str = "session_authorization";
pub(super) const IS_SUPERUSER_SETTING: &str = "is_superuser";
/// The setting with the schemas in which unqualified names are resolved.
pub(crate) const SEARCH_PATH_SETTING: &str = "search_path";
/// The setting with the default text search configuration.
pub(crate) const TEXT_SEARCH_CONFIG_SETTING: &str = "default_text_search_config";
/// The setting with the length of the lists of values that ANALYZE collects.
pub(crate) const STATISTICS_TARGET_SETTING: &str = "default_statistics_target";
/// The setting that says how long a transaction keeps the cumulative statistics that it has read.
pub(crate) const FETCH_CONSISTENCY_SETTING: &str = "stats_fetch_consistency";
/// The setting that says whether EXPLAIN VERBOSE shows the query id.
pub(crate) const COMPUTE_QUERY_ID_SETTING: &str = "compute_query_id";
/// The setting whose assignment calls `setseed`.
pub(crate) const SEED_SETTING: &str = "seed";
/// A setting that old dumps turn off.
pub(super) const WITH_OIDS_SETTING: &str = "default_with_oids";
/// The setting that chooses between current reads from leaders and stale reads from the nearest replica.
pub(super) const READ_REPLICA_CHOICE_SETTING: &str = "flaredb.read_from";
/// The settings that control which parts of a query run in the columnar engine, and which of those on several nodes.
pub(super) const COLUMNAR_SETTING: &str = "flaredb.columnar";
pub(crate) const DISTRIBUTED_EXECUTION_SETTING: &str = "flaredb.distribute";
/// The name of the setting whose value `replica` turns off rules, foreign key checks and ordinary triggers.
pub(super) const REPLICATION_ROLE_SETTING: &str = "session_replication_role";
/// The setting that decides between a PL/pgSQL variable and a column of the same name.
pub(super) const VARIABLE_CONFLICT_SETTING: &str = "plpgsql.variable_conflict";
/// The setting that limits the size of a session's open temporary files.
pub(crate) const TEMP_FILE_LIMIT_SETTING: &str = "temp_file_limit";
pub(super) const LIST_FLAREDB_SCHEMA_SETTING: &str = "flaredb.list_schema";
/// The setting with advice for every statement of the session.
pub(crate) const PLAN_ADVICE_SETTING: &str = "pg_plan_advice.advice";
/// The setting that makes EXPLAIN show the supplied advice without the option PLAN_ADVICE.
pub(crate) const ALWAYS_EXPLAIN_ADVICE_SETTING: &str = "pg_plan_advice.always_explain_supplied_advice";
/// The setting that names the stash in which the session looks up the advice for a query id.
pub(crate) const ADVICE_STASH_NAME_SETTING: &str = "pg_stash_advice.stash_name";

/// The settings that are modes of the current transaction.
pub(crate) const TRANSACTION_MODE_SETTINGS: [&str; 3] =
    ["transaction_isolation", "transaction_read_only", "transaction_deferrable"];

/// The settings that analysis and constant folding read, beside the search path and the user.
pub(super) const PARSE_ANALYSIS_SETTING_NAMES: [&str; 10] = [
    pg::backslashes::SETTING,
    "TimeZone",
    "DateStyle",
    "IntervalStyle",
    TEXT_SEARCH_CONFIG_SETTING,
    "bytea_output",
    "extra_float_digits",
    "lc_monetary",
    "xmlbinary",
    "xmloption",
];

const INTERVAL_STYLES: &[&str] = &["postgres", "postgres_verbose", "sql_standard", "iso_8601"];

/// The values of `client_min_messages`, from the least to the most severe.
pub(super) const MESSAGE_LEVELS: &[&str] =
    &["debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error"];

/// A value of `client_min_messages` that PostgreSQL accepts without listing it. It lets notices through, but no logs.
pub(super) const INFO_LEVEL: &str = "info";

const ISOLATION_LEVELS: &[&str] = &["read uncommitted", "read committed", "repeatable read", "serializable"];

/// Where a setting's value is stored.
pub(super) enum SettingLocation {
    /// A built-in setting, with its index in [`BUILTIN_SETTINGS`].
    BuiltIn(usize),
    /// A custom setting, with its dotted name in lower case.
    Custom(String),
    /// A PostgreSQL setting that FlareDB accepts but ignores. Its value is stored with those of the custom settings.
    Ignored(&'static IgnoredSetting),
}

pub(super) static POSITIONS: LazyLock<HashMap<&'static str, usize>> =
    LazyLock::new(|| BUILTIN_SETTINGS.iter().enumerate().map(|(at, row)| (row.name, at)).collect());

/// The positions of the audit settings in [`BUILTIN_SETTINGS`].
pub(super) static AUDIT_POSITIONS: LazyLock<Vec<usize>> = LazyLock::new(|| {
    (0..BUILTIN_SETTINGS.len()).filter(|at| audit_settings::is_audit_setting(BUILTIN_SETTINGS[*at].name)).collect()
});

pub(super) fn find_setting_storage(name: &str) -> SqlResult<SettingLocation> {
    // `SET TIME ZONE` and old clients spell this name differently.
    let name = if name.eq_ignore_ascii_case("timezone") { "TimeZone" } else { name };
    // Clients of PostgreSQL 15 use this former name.
    let name = if name.eq_ignore_ascii_case("force_parallel_mode") { "debug_parallel_query" } else { name };

    // Try a hash lookup of the exact spelling before the case-insensitive search. Internal lookups are frequent.
    let at = POSITIONS.get(name).copied();
    if let Some(at) = at.or_else(|| BUILTIN_SETTINGS.iter().position(|row| row.name.eq_ignore_ascii_case(name))) {
        return Ok(SettingLocation::BuiltIn(at));
    }

    if let Some(ignored) = ignored_settings::find(name) {
        return Ok(SettingLocation::Ignored(ignored));
    }

    let lower = name.to_lowercase();
    if is_custom_name(&lower) && !lower.starts_with("flaredb.") {
        return Ok(SettingLocation::Custom(lower));
    }
    Err(unknown_setting_error(name))
}

/// Returns the default of a setting that FlareDB accepts and ignores; `None` for any other name.
pub(crate) fn ignored_setting_default(name: &str) -> Option<&'static str> {
    match find_setting_storage(name).ok()? {
        SettingLocation::BuiltIn(at) => {
            NO_EFFECT_SETTINGS.contains(&BUILTIN_SETTINGS[at].name).then_some(BUILTIN_SETTINGS[at].default)
        }
        SettingLocation::Ignored(ignored) => Some(ignored.default),
        SettingLocation::Custom(_) => None,
    }
}

/// Whether only a superuser may change the setting.
pub(crate) fn needs_superuser(name: &str) -> bool {
    [TRACE_SAMPLE_RATE_SETTING, VARIABLE_CONFLICT_SETTING].iter().any(|setting| name.eq_ignore_ascii_case(setting))
        || descriptions::guc_context_of(name).starts_with("superuser")
}

/// Returns [`ROLE_SETTING`] or [`SESSION_AUTHORIZATION_SETTING`] if `name` is a spelling of it.
pub(crate) fn as_role_setting_name(name: &str) -> Option<&'static str> {
    [ROLE_SETTING, SESSION_AUTHORIZATION_SETTING].into_iter().find(|setting| setting.eq_ignore_ascii_case(name))
}

/// Returns whether the setting is a mode of the current transaction, such as `transaction_isolation`.
pub(crate) fn is_transaction_mode_setting(name: &str) -> bool {
    TRANSACTION_MODE_SETTINGS.iter().any(|mode| mode.eq_ignore_ascii_case(name))
}
