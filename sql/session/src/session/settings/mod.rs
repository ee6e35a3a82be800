//! A session's settings: SET, SHOW and RESET, and the changes that ParameterStatus reports to the client. Pure logic,
//! without I/O.

pub(super) mod audit_settings;
pub(super) mod connection_settings;
mod derived;
pub(super) mod descriptions;
mod editor;
pub(super) mod identity;
mod ignored_settings;
pub(super) mod log_settings;
mod memory;
mod quota_settings;
mod schema_listing;
mod session_relay;
pub(super) mod start_options;
pub(super) mod steering;
mod system;
pub(super) mod values;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, LazyLock},
    time::Duration,
};

use catalog::{
    Roles,
    configuration::{cron::CronSetting, shortcuts, tenant, time_zone, units},
    error::{Severity, SqlError, SqlResult, SqlState},
    oids,
    role::POSTGRES_OID,
    snapshot::SessionRoles,
    types::FormatSettings,
};
use executor::plan_cache::PlanCacheMode;
use pg::settings::parse_bool;
use planner::{
    advice::{Advice, PlanMethod, Steering},
    plan::ColumnarMode,
};
use proto::settings::Setting;
use table::write::Isolation;

use self::{
    connection_settings::ConnectionSettings,
    descriptions::{DESCRIBED, convert_to_unit, format_with_largest_unit, guc_flags_of, with_allowed_values_hint},
    ignored_settings::IgnoredSetting,
    log_settings::{LogSettings, TRACE_SAMPLE_RATE_SETTING},
    values::{
        canonical_date_style, check_between_zero_and_one, check_custom_name, duration, format_duration, interval_style,
        invalid_value_error, is_custom_name, parse_date_style, parse_seed, parse_timeout, read_only_setting_error,
        unknown_setting_error,
    },
};

pub(super) use self::system::AlterSystemAssignment;

pub use pg::session_snapshot::SERVER_VERSION;

/// The values that a setting accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SettingKind {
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

struct SettingDefinition {
    name: &'static str,
    default: &'static str,
    kind: SettingKind,
    is_reported_to_client: bool,
}

/// The name of the setting whose value `replica` turns off rules, foreign key checks and ordinary triggers.
const REPLICATION_ROLE_SETTING: &str = "session_replication_role";

const BOOLEAN_SETTING_KIND: SettingKind = SettingKind::OneOf(&["on", "off"]);

const fn define_setting(
    name: &'static str,
    default: &'static str,
    kind: SettingKind,
    reported: bool,
) -> SettingDefinition {
    SettingDefinition { name, default, kind, is_reported_to_client: reported }
}

/// The built-in settings, under PostgreSQL's spelling of their names.
const BUILTIN_SETTINGS: &[SettingDefinition] = &[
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
    system::define_cluster_setting(Setting::MaxPreparedTransactions),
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
    schema_listing::LIST_FLAREDB_SCHEMA_SETTING_DEFINITION,
    session_relay::SESSION_RELAY_SETTING_DEFINITION,
    quota_settings::CPU_WEIGHT_DEFINITION,
    quota_settings::define_size_limit(tenant::MEMORY_LIMIT),
    quota_settings::define_size_limit(tenant::MAX_DATABASE_SIZE),
    quota_settings::define_size_limit(quota_settings::TEMP_FILE_LIMIT_SETTING),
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
    define_setting(steering::PLAN_ADVICE_SETTING, "", SettingKind::Advice, false),
    define_setting(steering::ALWAYS_EXPLAIN_ADVICE_SETTING, "on", BOOLEAN_SETTING_KIND, false),
    define_setting(steering::ADVICE_STASH_NAME_SETTING, "", SettingKind::Free, false),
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
    system::define_cluster_setting(Setting::MaxSlotKeepTime),
    system::define_cluster_setting(Setting::GcRetention),
    system::define_cluster_setting(Setting::BranchFillDelay),
    system::define_cluster_setting(Setting::DownAfter),
    system::define_cluster_setting(Setting::SplitSize),
    system::define_cluster_setting(Setting::VerifyEvery),
    define_setting(shortcuts::SETTING, "", SettingKind::Fixed, false),
    system::define_cron_setting(CronSetting::DatabaseName),
    system::define_cron_setting(CronSetting::EnableSuperuserJobs),
    system::define_cron_setting(CronSetting::LaunchActiveJobs),
    system::define_cron_setting(CronSetting::LogRun),
    system::define_cron_setting(CronSetting::LogStatement),
    system::define_cron_setting(CronSetting::MaxRunningJobs),
    system::define_cron_setting(CronSetting::TimeZone),
];

/// The settings in [`BUILTIN_SETTINGS`] that are accepted but have no effect. The module `ignored_settings` lists more
/// of them.
const NO_EFFECT_SETTINGS: [&str; 3] = ["geqo", "jit", "synchronous_commit"];

/// Returns the default of a setting that FlareDB accepts and ignores; `None` for any other name.
pub(super) fn ignored_setting_default(name: &str) -> Option<&'static str> {
    match find_setting_storage(name).ok()? {
        SettingLocation::BuiltIn(at) => {
            NO_EFFECT_SETTINGS.contains(&BUILTIN_SETTINGS[at].name).then_some(BUILTIN_SETTINGS[at].default)
        }
        SettingLocation::Ignored(ignored) => Some(ignored.default),
        SettingLocation::Custom(_) => None,
    }
}

/// The setting that decides between a PL/pgSQL variable and a column of the same name.
const VARIABLE_CONFLICT_SETTING: &str = "plpgsql.variable_conflict";

/// Whether only a superuser may change the setting.
pub(super) fn needs_superuser(name: &str) -> bool {
    [TRACE_SAMPLE_RATE_SETTING, VARIABLE_CONFLICT_SETTING].iter().any(|setting| name.eq_ignore_ascii_case(setting))
        || descriptions::guc_context_of(name).starts_with("superuser")
}

/// The names of the settings that show the session's [`SessionIdentity`]. Only [`Settings::switch_identity`] changes
/// them.
pub(super) const ROLE_SETTING: &str = "role";
pub(super) const SESSION_AUTHORIZATION_SETTING: &str = "session_authorization";
const IS_SUPERUSER_SETTING: &str = "is_superuser";

/// Returns [`ROLE_SETTING`] or [`SESSION_AUTHORIZATION_SETTING`] if `name` is a spelling of it.
pub(super) fn as_role_setting_name(name: &str) -> Option<&'static str> {
    [ROLE_SETTING, SESSION_AUTHORIZATION_SETTING].into_iter().find(|setting| setting.eq_ignore_ascii_case(name))
}

/// The setting with the schemas in which unqualified names are resolved.
pub(super) const SEARCH_PATH_SETTING: &str = "search_path";
/// The setting with the default text search configuration.
pub(super) const TEXT_SEARCH_CONFIG_SETTING: &str = "default_text_search_config";
/// The setting with the length of the lists of values that ANALYZE collects.
pub(super) const STATISTICS_TARGET_SETTING: &str = "default_statistics_target";
/// The setting that says how long a transaction keeps the cumulative statistics that it has read.
pub(super) const FETCH_CONSISTENCY_SETTING: &str = "stats_fetch_consistency";
/// The setting that says whether EXPLAIN VERBOSE shows the query id.
pub(super) const COMPUTE_QUERY_ID_SETTING: &str = "compute_query_id";
/// The setting whose assignment calls `setseed`.
pub(super) const SEED_SETTING: &str = "seed";
/// A setting that old dumps turn off.
const WITH_OIDS_SETTING: &str = "default_with_oids";
/// The setting that chooses between current reads from leaders and stale reads from the nearest replica.
const READ_REPLICA_CHOICE_SETTING: &str = "flaredb.read_from";
/// The settings that control which parts of a query run in the columnar engine, and which of those on several nodes.
const COLUMNAR_SETTING: &str = "flaredb.columnar";
pub(crate) const DISTRIBUTED_EXECUTION_SETTING: &str = "flaredb.distribute";
/// The settings that analysis and constant folding read, beside the search path and the user.
const PARSE_ANALYSIS_SETTING_NAMES: [&str; 10] = [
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
const MESSAGE_LEVELS: &[&str] =
    &["debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error"];
/// A value of `client_min_messages` that PostgreSQL accepts without listing it. It lets notices through, but no logs.
const INFO_LEVEL: &str = "info";
const ISOLATION_LEVELS: &[&str] = &["read uncommitted", "read committed", "repeatable read", "serializable"];

#[derive(Clone, Debug)]
pub struct Settings {
    values: Arc<StoredValues>,
    reset_values: Arc<StoredValues>,
    /// `pg_settings.source` of each setting that got a value at login, by its name in lower case.
    login_value_sources: Arc<BTreeMap<String, &'static str>>,
    /// How each custom setting with a capital letter was first spelled, by its name in lower case.
    custom_name_spellings: Arc<BTreeMap<String, String>>,
    /// The settings for the input and output formats of values.
    pub format: FormatSettings,
    /// The parsed search path.
    search_path: Arc<[String]>,
    /// The parsed values of the settings that statements read often.
    pub(super) parsed: ParsedSettings,
    /// The saved state of each running function with a SET clause or SECURITY DEFINER, the innermost last.
    function_frames: Vec<FunctionFrame>,
    /// The concatenated values of the settings that affect statement analysis. It is part of the plan cache's key.
    pub(super) plan_cache_key: Arc<str>,
    /// A counter that is incremented when a setting changes, so that caches derived from `format` can be invalidated.
    pub(super) generation: u64,
    /// The cluster-wide values set by ALTER SYSTEM, which are stored in the catalog's `Roles` record. They apply unless
    /// the session has set its own value.
    alter_system_values: Option<Arc<system::SystemValues>>,
    /// The parsed settings of the client's socket.
    pub(super) socket_settings: ConnectionSettings,
    /// Whether LOAD has reserved the prefix `plpgsql.` for that language's own settings.
    is_plpgsql_prefix_reserved: bool,
    /// The parsed `enable_…` settings and `pg_plan_advice.advice`.
    steering: Steering,
    /// `temp_file_limit` in bytes; `None` for no limit.
    pub(super) temp_file_limit: Option<u64>,
    counted: memory::CountedValues,
}

/// The functions whose calls are counted: the values of `track_functions`.
#[derive(Clone, Copy, Debug)]
pub(super) enum TrackFunctions {
    None,
    Procedural,
    All,
}

/// The timeouts that end the session; `None` means no limit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SessionTimeouts {
    pub idle: Option<Duration>,
    pub idle_in_transaction: Option<Duration>,
    pub transaction: Option<Duration>,
}

/// The typed values of frequently read settings. They are parsed once, when a setting changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct ParsedSettings {
    pub statement_timeout: Option<Duration>,
    pub lock_timeout: Option<Duration>,
    pub session_timeouts: SessionTimeouts,
    pub default_isolation: Isolation,
    pub default_read_only: bool,
    /// Whether the cluster was a standby when the statement began.
    pub in_hot_standby: bool,
    pub default_deferrable: bool,
    /// Whether read-only statements and transactions read from the nearest replica, at a snapshot a few seconds old.
    pub reads_nearest: bool,
    pub columnar: ColumnarMode,
    pub plan_cache_mode: PlanCacheMode,
    pub client_encoding: pg::Encoding,
    pub log: LogSettings,
    pub track_counts: bool,
    pub track_functions: TrackFunctions,
    query_rewrite: QueryRewriteSettings,
}

/// The settings that decide which policies, rules and views apply to a statement.
#[derive(Clone, Copy, Debug)]
struct QueryRewriteSettings {
    row_security: bool,
    is_replica_role: bool,
    restricts_views: bool,
}

/// The oids of the session user (SET SESSION AUTHORIZATION) and of the role chosen by SET ROLE, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SessionIdentity {
    pub session_user: u32,
    pub role: Option<u32>,
}

#[derive(Clone, Debug)]
struct FunctionFrame {
    /// The oid and name of the function's owner, if it is SECURITY DEFINER.
    security_definer_role: Option<(u32, String)>,
    /// The settings that the function's SET clauses change, with the values to restore. `None` is an inherited value.
    saved_values: Vec<(String, Option<String>)>,
    /// The values whose roles to restore, if a SET clause changes `role` or `session_authorization`.
    roles_to_restore: Option<Arc<StoredValues>>,
    /// True for a security-restricted operation, which must leave nothing behind that runs as the session's user.
    is_security_restricted: bool,
}

/// The values of the built-in settings by their index in [`BUILTIN_SETTINGS`], and those of custom settings such as
/// `app.user`.
#[derive(Clone, Debug)]
struct StoredValues {
    builtin: Vec<String>,
    /// Whether each of `builtin` was set by the session, its client, its role or its database. The others follow ALTER
    /// SYSTEM.
    is_explicitly_set: [bool; BUILTIN_SETTINGS.len()],
    custom: BTreeMap<String, String>,
    session_user_and_role: SessionIdentity,
}

impl StoredValues {
    fn plan_cache_key(&self) -> Arc<str> {
        PARSE_ANALYSIS_SETTING_NAMES.map(|name| &*self.builtin[POSITIONS[name]]).join("\0").into()
    }
}

/// The values of all settings at one time.
#[derive(Clone, Debug)]
pub struct Values(Arc<StoredValues>);

impl Values {
    /// Returns the value of a built-in setting; `None` for any other name.
    pub fn builtin_value(&self, name: &str) -> Option<&str> {
        let Ok(SettingLocation::BuiltIn(at)) = find_setting_storage(name) else { return None };
        let value: &str = &self.0.builtin[at];
        Some(value)
    }

    /// Applies RESET ALL: restores the values with which the session began, except for the user and the role.
    pub fn reset_all(&mut self, settings: &Settings) {
        let old = std::mem::replace(&mut self.0, Arc::clone(&settings.reset_values));
        let new = Arc::make_mut(&mut self.0);
        new.session_user_and_role = old.session_user_and_role;
        for name in [SESSION_AUTHORIZATION_SETTING, ROLE_SETTING, IS_SUPERUSER_SETTING] {
            if let Ok(SettingLocation::BuiltIn(at)) = find_setting_storage(name) {
                new.builtin[at].clone_from(&old.builtin[at]);
            }
        }
    }

    /// Copies one setting's current value from `settings`.
    pub fn copy_setting(&mut self, name: &str, settings: &Settings) {
        // SET SESSION AUTHORIZATION also changes the role, and the role decides `is_superuser`.
        if name.eq_ignore_ascii_case(SESSION_AUTHORIZATION_SETTING) {
            Arc::make_mut(&mut self.0).session_user_and_role = settings.identity();
            self.copy_setting(ROLE_SETTING, settings);
        } else if name.eq_ignore_ascii_case(ROLE_SETTING) {
            Arc::make_mut(&mut self.0).session_user_and_role.role = settings.identity().role;
            self.copy_setting(IS_SUPERUSER_SETTING, settings);
        }

        let stored = Arc::make_mut(&mut self.0);
        match find_setting_storage(name) {
            Ok(SettingLocation::BuiltIn(at)) => {
                stored.builtin[at].clone_from(&settings.values.builtin[at]);
                stored.is_explicitly_set[at] = settings.values.is_explicitly_set[at];
            }
            Ok(SettingLocation::Custom(name)) => {
                let value = settings.values.custom.get(&name).cloned().unwrap_or_default();
                stored.custom.insert(name, value);
            }
            Ok(SettingLocation::Ignored(ignored)) => {
                let value = settings.values.custom.get(ignored.name).map_or(ignored.default, String::as_str);
                stored.custom.insert(ignored.name.to_owned(), value.to_owned());
            }
            Err(_) => {}
        }
    }
}

/// Where a setting's value is stored.
enum SettingLocation {
    /// A built-in setting, with its index in [`BUILTIN_SETTINGS`].
    BuiltIn(usize),
    /// A custom setting, with its dotted name in lower case.
    Custom(String),
    /// A PostgreSQL setting that FlareDB accepts but ignores. Its value is stored with those of the custom settings.
    Ignored(&'static IgnoredSetting),
}

static POSITIONS: LazyLock<HashMap<&'static str, usize>> =
    LazyLock::new(|| BUILTIN_SETTINGS.iter().enumerate().map(|(at, row)| (row.name, at)).collect());

/// The positions of the audit settings in [`BUILTIN_SETTINGS`].
static AUDIT_POSITIONS: LazyLock<Vec<usize>> = LazyLock::new(|| {
    (0..BUILTIN_SETTINGS.len()).filter(|at| audit_settings::is_audit_setting(BUILTIN_SETTINGS[*at].name)).collect()
});

fn find_setting_storage(name: &str) -> SqlResult<SettingLocation> {
    // `SET TIME ZONE` and old clients spell this name differently.
    let name = if name.eq_ignore_ascii_case("timezone") { "TimeZone" } else { name };
    // Roles and functions of older clusters may have stored this former name.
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

impl Default for Settings {
    fn default() -> Self {
        let default = |name: &str| BUILTIN_SETTINGS[POSITIONS[name]].default;
        let values = Arc::new(StoredValues {
            builtin: BUILTIN_SETTINGS.iter().map(|row| row.default.to_owned()).collect(),
            is_explicitly_set: [false; BUILTIN_SETTINGS.len()],
            custom: BTreeMap::new(),
            session_user_and_role: SessionIdentity { session_user: POSTGRES_OID, role: None },
        });

        let parsed = ParsedSettings {
            statement_timeout: None,
            lock_timeout: None,
            session_timeouts: SessionTimeouts::default(),
            default_isolation: Isolation::ReadCommitted,
            default_read_only: false,
            in_hot_standby: false,
            default_deferrable: false,
            reads_nearest: false,
            columnar: ColumnarMode::Auto,
            plan_cache_mode: PlanCacheMode::Auto,
            client_encoding: pg::Encoding::default(),
            log: LogSettings::parse(default),
            track_counts: true,
            track_functions: TrackFunctions::None,
            query_rewrite: QueryRewriteSettings { row_security: true, is_replica_role: false, restricts_views: false },
        };

        Settings {
            plan_cache_key: values.plan_cache_key(),
            reset_values: Arc::clone(&values),
            values,
            login_value_sources: Arc::default(),
            custom_name_spellings: Arc::default(),
            format: FormatSettings::default(),
            search_path: Arc::new(["$user".to_owned(), "public".to_owned()]),
            parsed,
            function_frames: Vec::new(),
            generation: 0,
            alter_system_values: None,
            socket_settings: ConnectionSettings::parse(default),
            is_plpgsql_prefix_reserved: false,
            steering: Steering::default(),
            temp_file_limit: None,
            counted: memory::CountedValues::default(),
        }
    }
}

impl Settings {
    /// Makes the current values the session's initial values, to which RESET returns.
    pub(super) fn save_reset_values(&mut self, sources: BTreeMap<String, &'static str>) {
        self.reset_values = Arc::clone(&self.values);
        self.login_value_sources = Arc::new(sources);
    }

    /// Returns where a setting's initial value came from, in the words of `pg_settings.source`.
    pub(super) fn login_value_source(&self, name: &str) -> &'static str {
        let is_of_cluster = self.alter_system_values.as_ref().is_some_and(|values| values.get(name).is_some());
        let fallback = if is_of_cluster { "configuration file" } else { "default" };
        self.login_value_sources.get(&name.to_lowercase()).copied().unwrap_or(fallback)
    }

    pub(super) fn identity(&self) -> SessionIdentity {
        self.values.session_user_and_role
    }

    pub(super) fn login_identity(&self) -> SessionIdentity {
        self.reset_values.session_user_and_role
    }

    /// Returns the oid and name of the owner of the innermost running SECURITY DEFINER function.
    pub(super) fn security_definer_role(&self) -> Option<&(u32, String)> {
        self.function_frames.iter().rev().find_map(|frame| frame.security_definer_role.as_ref())
    }

    pub(super) fn session_roles(&self) -> SessionRoles {
        let SessionIdentity { session_user, role } = self.identity();
        let user = self.security_definer_role().map(|(oid, _)| *oid).or(role).unwrap_or(session_user);
        SessionRoles {
            user,
            session_user,
            row_security: self.parsed.query_rewrite.row_security,
            replica: self.parsed.query_rewrite.is_replica_role,
            restricts_views: self.parsed.query_rewrite.restricts_views,
            past_reader: None,
        }
    }

    /// Switches to an identity that the caller has checked. Returns the changes to report to the client.
    pub(super) fn switch_identity(&mut self, identity: SessionIdentity, roles: &Roles) -> Vec<(String, String)> {
        Arc::make_mut(&mut self.values).session_user_and_role = identity;
        let is_superuser = roles.is_superuser(identity.role.unwrap_or(identity.session_user));
        let shown = [
            (SESSION_AUTHORIZATION_SETTING, roles.name_of(identity.session_user)),
            (ROLE_SETTING, identity.role.map_or_else(|| "none".to_owned(), |role| roles.name_of(role))),
            (IS_SUPERUSER_SETTING, if is_superuser { "on" } else { "off" }.to_owned()),
        ];

        let mut changes = Vec::new();
        for (name, value) in shown {
            changes.extend(self.set_builtin_value(POSITIONS[name], value));
        }
        changes
    }

    /// Makes the innermost frame a security-restricted operation.
    pub(super) fn mark_security_restricted(&mut self) {
        if let Some(frame) = self.function_frames.last_mut() {
            frame.is_security_restricted = true;
        }
    }

    /// Returns true within a security-restricted operation.
    pub(super) fn is_security_restricted(&self) -> bool {
        self.function_frames.iter().any(|frame| frame.is_security_restricted)
    }

    /// Returns the number of running functions with a SET clause or SECURITY DEFINER.
    pub(super) fn frame_depth(&self) -> usize {
        self.function_frames.len()
    }

    /// Applies a function's SET clauses and SECURITY DEFINER user. Even after an error, the caller must undo them with
    /// `leave_function_frames`.
    pub(super) fn enter_function_frame(
        &mut self,
        settings: &[(&str, String)],
        user: Option<(u32, String)>,
    ) -> SqlResult<()> {
        // Save the values to restore. `None` marks a setting that follows ALTER SYSTEM, and must do so again
        // afterwards.
        let own_value = |name: &str| match find_setting_storage(name) {
            Ok(SettingLocation::BuiltIn(at)) if !self.values.is_explicitly_set[at] => None,
            _ => Some(self.show(name).unwrap_or_default().to_owned()),
        };
        let saved_values = settings.iter().map(|(name, _)| ((*name).to_owned(), own_value(name))).collect();

        // Push the frame before any value changes, so that `leave_function_frames` can undo a partial success.
        self.function_frames.push(FunctionFrame {
            security_definer_role: user,
            saved_values,
            roles_to_restore: None,
            is_security_restricted: false,
        });
        self.update_current_and_session_user();
        for (name, value) in settings {
            self.set(name, value)?;
        }
        Ok(())
    }

    /// Like `switch_identity`, until the innermost running function returns.
    pub(super) fn switch_identity_in_frame(&mut self, identity: SessionIdentity, roles: &Roles) {
        if let Some(frame) = self.function_frames.last_mut() {
            frame.roles_to_restore.get_or_insert_with(|| Arc::clone(&self.values));
        }
        self.switch_identity(identity, roles);
    }

    /// Undoes the SET clauses and SECURITY DEFINER users of nested function calls, innermost first, until only `depth`
    /// frames remain.
    pub(super) fn leave_function_frames(&mut self, depth: usize) {
        while self.function_frames.len() > depth
            && let Some(frame) = self.function_frames.pop()
        {
            // Restore the values from before the function's SET clauses. Ignore errors: if a setting cannot be
            // restored, the SET clause could not change it either.
            for (name, value) in &frame.saved_values {
                match value {
                    Some(value) => drop(self.set(name, value)),
                    None => self.reset_to_system_value(name),
                }
            }

            // If the function's SET clauses have switched the role, switch back.
            if let Some(outer) = frame.roles_to_restore {
                Arc::make_mut(&mut self.values).session_user_and_role = outer.session_user_and_role;
                for at in
                    [SESSION_AUTHORIZATION_SETTING, ROLE_SETTING, IS_SUPERUSER_SETTING].map(|name| POSITIONS[name])
                {
                    self.set_builtin_value(at, outer.builtin[at].clone());
                }
            }
            self.update_current_and_session_user();
        }
    }

    /// Lets a setting's current value outlast the SET clauses of the running functions, as SET without LOCAL does. It
    /// does not outlast a security-restricted operation.
    pub(super) fn keep_after_function_exit(&mut self, name: &str) {
        for frame in self.function_frames.iter_mut().rev().take_while(|frame| !frame.is_security_restricted) {
            frame.saved_values.retain(|(saved_name, _)| !saved_name.eq_ignore_ascii_case(name));
            if as_role_setting_name(name).is_some() {
                frame.roles_to_restore = None;
            }
        }
    }

    fn update_current_and_session_user(&mut self) {
        let [session, role] =
            [SESSION_AUTHORIZATION_SETTING, ROLE_SETTING].map(|name| self.values.builtin[POSITIONS[name]].as_str());
        let current =
            self.security_definer_role().map_or(if role == "none" { session } else { role }, |(_, name)| name);
        self.format.user = pg::User { current: current.into(), session: session.into(), ..Default::default() };
    }

    /// Returns the name and value of each setting that ParameterStatus reports.
    pub fn reported(&self) -> Vec<(String, String)> {
        let reported = BUILTIN_SETTINGS.iter().zip(&self.values.builtin).filter(|(row, _)| row.is_reported_to_client);
        reported.map(|(row, value)| (row.name.to_owned(), value.clone())).collect()
    }

    /// Returns a setting's name as SHOW's column header spells it: `DateStyle` for `datestyle`.
    pub(super) fn setting_display_name(&self, name: &str) -> String {
        match find_setting_storage(name) {
            Ok(SettingLocation::BuiltIn(at)) => BUILTIN_SETTINGS[at].name.to_owned(),
            Ok(SettingLocation::Ignored(ignored)) => ignored.name.to_owned(),
            Ok(SettingLocation::Custom(key)) => self.custom_name_spellings.get(&key).cloned().unwrap_or(key),
            Err(_) => name.to_lowercase(),
        }
    }

    /// Stores the value of the custom setting `key`. A new one keeps the spelling of `name` for the whole session.
    fn store_custom(&mut self, key: String, name: &str, value: String) {
        if name != key && !self.values.custom.contains_key(&key) && pg::extensions::default_setting(&key).is_none() {
            Arc::make_mut(&mut self.custom_name_spellings).insert(key.clone(), pg::settings::folded_name(name));
        }
        if self.values.custom.get(&key) == Some(&value) {
            return;
        }

        self.counted.replace_custom(&key, self.values.custom.get(&key), &value);
        Arc::make_mut(&mut self.format.extensions).insert(key.clone(), value.clone());
        Arc::make_mut(&mut self.values).custom.insert(key, value);
        self.generation += 1;
    }

    /// Returns a setting's value as SHOW prints it. Fails with 42704 for an unknown setting.
    pub fn show(&self, name: &str) -> SqlResult<&str> {
        match find_setting_storage(name)? {
            SettingLocation::BuiltIn(at) => Ok(&self.values.builtin[at]),
            SettingLocation::Custom(key) => {
                let value = self.values.custom.get(&key).map(String::as_str);
                value.or_else(|| pg::extensions::default_setting(&key)).ok_or_else(|| unknown_setting_error(name))
            }
            SettingLocation::Ignored(ignored) => {
                Ok(self.values.custom.get(ignored.name).map_or(ignored.default, String::as_str))
            }
        }
    }

    /// Returns the settings for SHOW ALL. As in PostgreSQL, custom settings are omitted, but not those of extensions.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let rows = BUILTIN_SETTINGS.iter().zip(&self.values.builtin).map(|(row, value)| (row.name, value.as_str()));
        let ignored = |ignored: &'static IgnoredSetting| {
            (ignored.name, self.values.custom.get(ignored.name).map_or(ignored.default, String::as_str))
        };

        let mut all: Vec<_> = rows.chain(ignored_settings::all_ignored_settings().iter().map(ignored)).collect();
        all.extend(pg::extensions::settings().map(|(name, default)| (name, self.show(name).unwrap_or(default))));
        all.retain(|(name, _)| !guc_flags_of(name).any(|flag| flag == "NO_SHOW_ALL"));
        all.sort_by_key(|(name, _)| name.to_lowercase());
        all.into_iter()
    }

    /// Returns the settings that EXPLAIN (SETTINGS) lists: those of the planner that do not have their defaults.
    pub(super) fn non_default_planner_settings(&self) -> Vec<(&'static str, String)> {
        let default = Settings::default();
        let is_listed = |name: &str, value: &str| {
            (name == COLUMNAR_SETTING || guc_flags_of(name).any(|flag| flag == "EXPLAIN"))
                && default.show(name).ok() != Some(value)
        };
        self.all()
            .filter(|(name, value)| is_listed(name, value))
            .map(|(name, value)| (name, value.to_owned()))
            .collect()
    }

    /// Reserves the prefix `plpgsql.`. Removes the custom settings that are not PL/pgSQL's, and returns them.
    pub(super) fn reserve_plpgsql_prefix(&mut self) -> Vec<String> {
        self.is_plpgsql_prefix_reserved = true;
        let unknown =
            Vec::from_iter(self.values.custom.keys().filter(|name| check_custom_name(name, true).is_err()).cloned());
        Arc::make_mut(&mut self.values).custom.retain(|name, _| !unknown.contains(name));
        self.expose_custom_settings_to_functions();
        unknown
    }

    /// Runs SET. Returns the change if ParameterStatus reports this setting. Fails with 42704, 42602, 22023 or 55P02.
    pub fn set(&mut self, name: &str, value: &str) -> SqlResult<Option<(String, String)>> {
        check_custom_name(name, self.is_plpgsql_prefix_reserved)?;
        match find_setting_storage(name)? {
            SettingLocation::BuiltIn(at) => {
                let value = self.canonical_value(&BUILTIN_SETTINGS[at], value)?;
                // From now on the session has its own value, and no longer follows ALTER SYSTEM.
                if !self.values.is_explicitly_set[at] {
                    Arc::make_mut(&mut self.values).is_explicitly_set[at] = true;
                }
                Ok(self.set_builtin_value(at, value))
            }
            SettingLocation::Custom(key)
                if let Some(value) = pg::extensions::vector_index::checked_setting(&key, value) =>
            {
                self.store_custom(key, name, value?);
                Ok(None)
            }
            SettingLocation::Custom(key) => {
                let is_choice = |choice: &&str| value.eq_ignore_ascii_case(choice);
                if key == VARIABLE_CONFLICT_SETTING
                    && !["", "error", "use_variable", "use_column"].iter().any(is_choice)
                {
                    return Err(invalid_value_error(&key, value)
                        .with_hint("Available values: error, use_variable, use_column."));
                }
                if pg::extensions::default_setting(&key).is_some() {
                    check_between_zero_and_one(&key, value)?;
                }

                self.store_custom(key, name, value.to_owned());
                Ok(None)
            }
            SettingLocation::Ignored(ignored) if ignored.is_read_only() => Err(read_only_setting_error(ignored.name)),
            SettingLocation::Ignored(ignored) => {
                let value = ignored
                    .canonical_value(value)
                    .ok_or_else(|| with_allowed_values_hint(ignored.name, invalid_value_error(ignored.name, value)))?;
                let value = format_with_largest_unit(ignored.name, &value)?;
                Arc::make_mut(&mut self.values).custom.insert(ignored.name.to_owned(), value);
                self.expose_custom_settings_to_functions();
                Ok(None)
            }
        }
    }

    /// Overwrites a built-in setting without validation, with a value that comes from the node or the transaction.
    pub(super) fn set_unchecked(&mut self, name: &str, value: String) {
        if let Ok(SettingLocation::BuiltIn(at)) = find_setting_storage(name) {
            Arc::make_mut(&mut self.values).builtin[at] = value;
        }
    }

    /// Runs RESET, which restores the session's initial value. Returns the change to report, if any.
    pub fn reset(&mut self, name: &str) -> SqlResult<Option<(String, String)>> {
        check_custom_name(name, self.is_plpgsql_prefix_reserved)?;
        match find_setting_storage(name)? {
            SettingLocation::BuiltIn(at) if BUILTIN_SETTINGS[at].kind == SettingKind::Fixed => {
                Err(read_only_setting_error(BUILTIN_SETTINGS[at].name))
            }
            SettingLocation::Ignored(ignored) if ignored.is_read_only() => Err(read_only_setting_error(ignored.name)),
            SettingLocation::BuiltIn(at) => Ok(self.restore_saved_builtin_value(&Arc::clone(&self.reset_values), at)),
            SettingLocation::Custom(key) => {
                let value = self.reset_values.custom.get(&key).cloned();
                let value = value.or_else(|| pg::extensions::default_setting(&key).map(str::to_owned));
                self.store_custom(key, name, value.unwrap_or_default());
                Ok(None)
            }
            SettingLocation::Ignored(ignored) => {
                let value =
                    self.reset_values.custom.get(ignored.name).map_or(ignored.default, String::as_str).to_owned();
                Arc::make_mut(&mut self.values).custom.insert(ignored.name.to_owned(), value);
                self.expose_custom_settings_to_functions();
                Ok(None)
            }
        }
    }

    /// Returns the names of the audit settings that RESET ALL would change.
    pub(super) fn audit_settings_to_reset(&self) -> Vec<&'static str> {
        let differs =
            |at: &&usize| self.values.builtin[**at] != self.saved_or_inherited_value(&self.reset_values, **at);
        AUDIT_POSITIONS.iter().filter(differs).map(|at| BUILTIN_SETTINGS[*at].name).collect()
    }

    /// Runs RESET ALL, which keeps the session's user and role. Returns the changes to report.
    pub fn reset_all(&mut self) -> Vec<(String, String)> {
        let mut start = Values(Arc::clone(&self.reset_values));
        start.copy_setting(SESSION_AUTHORIZATION_SETTING, self);
        self.restore(&start)
    }

    /// Returns a snapshot of all values, for [`Settings::restore`].
    pub fn values(&self) -> Values {
        Values(Arc::clone(&self.values))
    }

    /// Restores earlier values, and returns the changes to report. As in PostgreSQL, custom settings created since then
    /// become empty.
    pub fn restore(&mut self, values: &Values) -> Vec<(String, String)> {
        if Arc::ptr_eq(&values.0, &self.values) {
            return Vec::new();
        }

        let stored = Arc::make_mut(&mut self.values);
        stored.session_user_and_role = values.0.session_user_and_role;
        for (name, value) in &mut stored.custom {
            let default = ignored_settings::find(name).map(|ignored| ignored.default);
            let default = default.or_else(|| pg::extensions::default_setting(name)).unwrap_or_default();
            *value = values.0.custom.get(name).map_or(default, String::as_str).to_owned();
        }

        self.expose_custom_settings_to_functions();
        self.restore_saved_builtin_values(&values.0)
    }

    /// Removes the custom settings that `values` lacks. A rollback only empties them.
    pub(super) fn remove_custom_not_in(&mut self, values: &Values) {
        if self.values.custom.len() > values.0.custom.len() {
            Arc::make_mut(&mut self.values).custom.retain(|name, _| values.0.custom.contains_key(name));
            self.expose_custom_settings_to_functions();
        }
    }

    /// Returns the schema names in `search_path`, including those of schemas that do not exist.
    pub(super) fn search_path(&self) -> &Arc<[String]> {
        &self.search_path
    }

    /// Returns whether a boolean setting is on.
    pub fn is_on(&self, name: &str) -> bool {
        self.show(name).is_ok_and(|value| matches!(value, "on" | "true" | "yes" | "1"))
    }

    /// Returns whether `client_min_messages` lets a message of this severity through.
    pub fn shows_severity(&self, severity: Severity) -> bool {
        let threshold = self
            .show("client_min_messages")
            .ok()
            .map(|threshold| if threshold == INFO_LEVEL { "notice" } else { threshold });
        let threshold = threshold.and_then(|threshold| MESSAGE_LEVELS.iter().position(|level| *level == threshold));
        let severity_name = match severity {
            Severity::Debug => "debug1",
            Severity::Log => "log",
            Severity::Notice => "notice",
            Severity::Warning => "warning",
            Severity::Info | Severity::Error | Severity::Fatal => return true,
        };
        threshold <= MESSAGE_LEVELS.iter().position(|level| *level == severity_name)
    }

    /// Copies the custom settings (those with a dot, like `app.user`) and a few built-in ones into `format`, so that
    /// functions without access to the session can read them.
    fn expose_custom_settings_to_functions(&mut self) {
        self.counted.set_custom(&self.values.custom);
        let mut all = self.values.custom.clone();
        let exposed = [pg::backslashes::SETTING, "lc_monetary", "xmlbinary", "xmloption"]
            .map(|name| (&BUILTIN_SETTINGS[POSITIONS[name]], &self.values.builtin[POSITIONS[name]]));
        let changed = exposed.into_iter().filter(|(row, value)| row.default != value.as_str());
        all.extend(changed.map(|(row, value)| (row.name.to_owned(), value.clone())));

        if all != *self.format.extensions {
            self.format.extensions = Arc::new(all);
            self.generation += 1;
        }
    }

    /// Shows the locale of the database in `lc_collate` and `lc_ctype`, which clients of PostgreSQL 15 ask for.
    pub(super) fn set_locale(&mut self, locale: pg::collation::DatabaseLocale) {
        self.set_builtin_value(POSITIONS["lc_collate"], locale.collate);
        self.set_builtin_value(POSITIONS["lc_ctype"], locale.ctype);
    }

    /// Makes `in_hot_standby` say whether the cluster is a standby, also after RESET ALL. Returns the change.
    pub(super) fn set_in_hot_standby(&mut self, is_standby: bool) -> Option<(String, String)> {
        let at = POSITIONS["in_hot_standby"];
        let value = if is_standby { "on" } else { "off" };
        Arc::make_mut(&mut self.reset_values).builtin[at] = value.to_owned();
        self.set_builtin_value(at, value.to_owned())
    }

    /// Stores the valid value of the built-in setting at this index of [`BUILTIN_SETTINGS`], and updates what is
    /// derived from it. Returns the change if ParameterStatus reports this setting.
    fn set_builtin_value(&mut self, at: usize, value: String) -> Option<(String, String)> {
        if self.values.builtin[at] == value {
            return None;
        }

        Arc::make_mut(&mut self.values).builtin[at] = value;
        self.generation += 1;
        if PARSE_ANALYSIS_SETTING_NAMES.contains(&BUILTIN_SETTINGS[at].name) {
            self.plan_cache_key = self.values.plan_cache_key();
        }

        let value = self.values.builtin[at].clone();
        self.update_parsed_value(BUILTIN_SETTINGS[at].name, &value);
        BUILTIN_SETTINGS[at].is_reported_to_client.then(|| (BUILTIN_SETTINGS[at].name.to_owned(), value))
    }

    /// Updates the typed copy of the built-in setting `name`, if it has one, after its text has become `value`.
    fn update_parsed_value(&mut self, name: &str, value: &str) {
        match name {
            "TimeZone" => self.format.time_zone = pg::Zone::named(value).unwrap_or_else(pg::Zone::utc),
            SEARCH_PATH_SETTING => self.search_path = oids::split_list(value).into(),
            ROLE_SETTING | SESSION_AUTHORIZATION_SETTING => self.update_current_and_session_user(),
            REPLICATION_ROLE_SETTING => self.parsed.query_rewrite.is_replica_role = value == "replica",
            "restrict_nonsystem_relation_kind" => {
                self.parsed.query_rewrite.restricts_views = value.to_lowercase().contains("view")
            }
            "row_security" => self.parsed.query_rewrite.row_security = value == "on",
            "client_encoding" => {
                self.parsed.client_encoding = pg::Encoding::named(value).ok().flatten().unwrap_or_default()
            }
            "statement_timeout" => self.parsed.statement_timeout = parse_timeout(value),
            "idle_session_timeout" => self.parsed.session_timeouts.idle = parse_timeout(value),
            "transaction_timeout" => self.parsed.session_timeouts.transaction = parse_timeout(value),
            "lock_timeout" => self.parsed.lock_timeout = parse_timeout(value),
            "idle_in_transaction_session_timeout" => {
                self.parsed.session_timeouts.idle_in_transaction = parse_timeout(value)
            }
            "default_transaction_isolation" => {
                self.parsed.default_isolation = Isolation::named(value).unwrap_or(Isolation::ReadCommitted)
            }
            "default_transaction_deferrable" => self.parsed.default_deferrable = value == "on",
            "default_transaction_read_only" => self.parsed.default_read_only = value == "on",
            "in_hot_standby" => self.parsed.in_hot_standby = value == "on",
            COLUMNAR_SETTING => self.parsed.columnar = ColumnarMode::parse(value).unwrap_or_default(),
            "plan_cache_mode" => {
                self.parsed.plan_cache_mode = match value {
                    "force_generic_plan" => PlanCacheMode::ForceGeneric,
                    "force_custom_plan" => PlanCacheMode::ForceCustom,
                    _ => PlanCacheMode::Auto,
                }
            }
            quota_settings::TEMP_FILE_LIMIT_SETTING => {
                self.temp_file_limit = units::kilobytes(value).map(|kilobytes| kilobytes << 10)
            }
            "track_counts" => self.parsed.track_counts = value == "on",
            "track_functions" => {
                self.parsed.track_functions = match value {
                    "pl" => TrackFunctions::Procedural,
                    "all" => TrackFunctions::All,
                    _ => TrackFunctions::None,
                }
            }
            READ_REPLICA_CHOICE_SETTING => self.parsed.reads_nearest = value == "nearest",
            "DateStyle" => self.format.date_format = parse_date_style(value),
            "IntervalStyle" => self.format.interval_style = interval_style(value),
            TEXT_SEARCH_CONFIG_SETTING => self.format.text_search = value.into(),
            pg::backslashes::SETTING | "lc_monetary" | "xmlbinary" | "xmloption" => {
                self.expose_custom_settings_to_functions()
            }
            "bytea_output" => self.format.bytea_escape = value == "escape",
            "extra_float_digits" => self.format.extra_float_digits = value.parse().unwrap_or(1),
            steering::PLAN_ADVICE_SETTING => self.steering.set_advice(Advice::parse(value).unwrap_or_default()),
            name if let Some(method) = PlanMethod::of_setting(name) => self.steering.set_enabled(method, value == "on"),
            name if log_settings::LOG_SETTING_NAMES.contains(&name) || audit_settings::is_audit_setting(name) => {
                self.parsed.log = LogSettings::parse(|name| self.values.builtin[POSITIONS[name]].as_str());
            }
            name if connection_settings::CONNECTION_SETTING_NAMES.contains(&name) => {
                self.socket_settings = ConnectionSettings::parse(|name| self.values.builtin[POSITIONS[name]].as_str());
            }
            _ => {}
        }
    }

    /// Validates a value for the setting `row`, and returns it as SHOW prints it.
    fn canonical_value(&self, row: &SettingDefinition, value: &str) -> SqlResult<String> {
        let invalid = || invalid_value_error(row.name, value);
        Ok(match row.kind {
            SettingKind::Fixed => return Err(read_only_setting_error(row.name)),
            SettingKind::Free => value.to_owned(),
            SettingKind::Advice => Advice::parse(value).map(|_| value.to_owned())?,
            SettingKind::Seed => parse_seed(value).map(|_| row.default.to_owned())?,
            SettingKind::DefaultOnly if row.name == WITH_OIDS_SETTING && parse_bool(value) == Some(true) => {
                return Err(SqlError::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "tables declared WITH OIDS are not supported",
                ));
            }
            SettingKind::Locale if values::is_supported_locale(value) => value.to_owned(),
            SettingKind::DefaultOnly | SettingKind::Locale => {
                let is_same = |on| parse_bool(row.default) == Some(on);
                if !value.eq_ignore_ascii_case(row.default) && !parse_bool(value).is_some_and(is_same) {
                    return Err(SqlError::unsupported(format!("{} = {value}", row.name)));
                }
                row.default.to_owned()
            }
            SettingKind::AnyOf(words) if values::is_list_of_allowed_words(words, value) => value.to_owned(),
            SettingKind::AnyOf(_) => return Err(invalid()),
            SettingKind::OneOf(words) => {
                let lower = value.to_lowercase();
                let word = match (parse_bool(value), lower.as_str()) {
                    (Some(on), _) => ["off", "on"][usize::from(on)],
                    (_, "debug") => "debug2",
                    (_, other) => other,
                };
                if !words.contains(&word) && (words, word) != (MESSAGE_LEVELS, INFO_LEVEL) {
                    let hint = format!("Available values: {}.", words.join(", "));
                    return Err(if row.kind == BOOLEAN_SETTING_KIND { invalid() } else { invalid().with_hint(hint) });
                }
                word.to_owned()
            }
            SettingKind::Integer(min, max) => {
                let number: i32 = value.trim().parse().map_err(|_| invalid())?;
                if !(min..=max).contains(&number) {
                    let message =
                        format!("{number} is outside the valid range for parameter \"{}\" ({min} .. {max})", row.name);
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
                number.to_string()
            }
            SettingKind::DurationOrOff | SettingKind::BytesOrUnlimited if value.trim() == "-1" => "-1".to_owned(),
            SettingKind::PositiveDuration if duration(value) == Some(0) => {
                let message =
                    format!("0 ms is outside the valid range for parameter \"{}\" (1 ms .. {} ms)", row.name, i32::MAX);
                return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
            }
            SettingKind::Duration | SettingKind::PositiveDuration | SettingKind::DurationOrOff => {
                format_duration(duration(value).ok_or_else(invalid)?)
            }
            SettingKind::SocketOption => {
                let unit = DESCRIBED.get(row.name).map_or("", |description| description.unit);
                let number = convert_to_unit(&format_with_largest_unit(row.name, value.trim())?, unit);
                if number.trim_start_matches('-') == "0" { row.default.to_owned() } else { number }
            }
            SettingKind::BytesOrUnlimited => {
                log_settings::format_bytes(log_settings::parse_bytes(value).ok_or_else(invalid)?)
            }
            SettingKind::Kilobytes => format_with_largest_unit(row.name, value.trim())?,
            SettingKind::Fraction => check_between_zero_and_one(row.name, value).map(|()| value.trim().to_owned())?,
            SettingKind::TimeZone => time_zone::canonical_name(value, &self.format.user.session)?,
            SettingKind::Encoding => pg::Encoding::named(value)?.ok_or_else(invalid)?.name().to_owned(),
            SettingKind::SearchPath if oids::is_list(value) => value.to_owned(),
            SettingKind::SearchPath => return Err(invalid().with_detail("List syntax is invalid.")),
            SettingKind::TextSearch => pg::languages::named(value).unwrap_or(value).to_owned(),
            SettingKind::DateStyle => canonical_date_style(value, self.show("DateStyle")?).ok_or_else(invalid)?,
        })
    }
}

#[cfg(test)]
mod tests;
