//! A session's settings: SET, SHOW and RESET, and the changes that ParameterStatus reports to the client. Pure logic,
//! without I/O.

pub(super) mod connection_settings;
mod derived;
pub(super) mod descriptions;
mod editor;
pub(super) mod identity;
mod ignored_settings;
pub(super) mod log_settings;
mod schema_listing;
pub(super) mod start_options;
mod system;
mod time_zone;
pub(super) mod values;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, LazyLock},
    time::Duration,
};

use catalog::{
    Roles,
    error::{Severity, SqlError, SqlResult, SqlState},
    oids,
    role::POSTGRES_OID,
    snapshot::SessionRoles,
    types::FormatSettings,
};
use executor::plan_cache::PlanCacheMode;
use planner::plan::ColumnarMode;
use table::write::Isolation;

use self::{
    connection_settings::ConnectionSettings,
    descriptions::{DESCRIBED, canonical_amount, convert_to_unit, flags_of, with_allowed_values_hint},
    ignored_settings::IgnoredSetting,
    log_settings::{LogSettings, TRACE_SAMPLE_RATE},
    values::{
        cannot_change_error, canonical_date_style, check_custom_name, check_fraction, date_format, duration,
        format_duration, interval_style, invalid_value_error, is_custom_name, parse_seed, parse_timeout,
        unknown_setting_error,
    },
};

pub(super) use self::system::SystemAssignment;

pub use pg::session_snapshot::SERVER_VERSION;
/// Maximum number of custom settings, such as `app.user`, in a session.
const MAX_CUSTOM_SETTINGS: usize = 1000;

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
    /// A name of the locale "C". Setting another locale fails with 0A000.
    CLocale,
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
    /// A number from 0 to 1.
    Fraction,
    /// A seed for `random()`, which is not kept.
    Seed,
}

struct SettingDefinition {
    name: &'static str,
    default: &'static str,
    kind: SettingKind,
    reported: bool,
}

/// The name of the setting whose value `replica` turns off rules, foreign key checks and ordinary triggers.
const REPLICATION_ROLE: &str = "session_replication_role";

const BOOL: SettingKind = SettingKind::OneOf(&["on", "off"]);

const fn define(name: &'static str, default: &'static str, kind: SettingKind, reported: bool) -> SettingDefinition {
    SettingDefinition { name, default, kind, reported }
}

/// The built-in settings, under PostgreSQL's spelling of their names.
const BUILTIN_SETTINGS: &[SettingDefinition] = &[
    define("application_name", "", SettingKind::Free, true),
    define("client_encoding", "UTF8", SettingKind::Encoding, true),
    define("DateStyle", "ISO, MDY", SettingKind::DateStyle, true),
    define("default_transaction_read_only", "off", BOOL, true),
    define("in_hot_standby", "off", SettingKind::Fixed, true),
    define("integer_datetimes", "on", SettingKind::Fixed, true),
    define("IntervalStyle", "postgres", SettingKind::OneOf(INTERVAL_STYLES), true),
    define(IS_SUPERUSER, "on", SettingKind::Fixed, true),
    define("server_encoding", "UTF8", SettingKind::Fixed, true),
    define("server_version", SERVER_VERSION, SettingKind::Fixed, true),
    define("server_version_num", pg::session_snapshot::SERVER_VERSION_NUM, SettingKind::Fixed, false),
    define(SESSION_AUTHORIZATION, "postgres", SettingKind::Fixed, true),
    define(ROLE, "none", SettingKind::Fixed, false),
    define("standard_conforming_strings", "on", SettingKind::DefaultOnly, true),
    define("TimeZone", "UTC", SettingKind::TimeZone, true),
    define("bytea_output", "hex", SettingKind::OneOf(&["hex", "escape"]), false),
    define("extra_float_digits", "1", SettingKind::Integer(-15, 3), false),
    define(SEARCH_PATH, "\"$user\", public", SettingKind::SearchPath, true),
    define(TEXT_SEARCH_CONFIG_SETTING, pg::languages::DEFAULT, SettingKind::TextSearch, false),
    define("statement_timeout", "0", SettingKind::Duration, false),
    define("lock_timeout", "0", SettingKind::Duration, false),
    define("idle_in_transaction_session_timeout", "0", SettingKind::Duration, false),
    define("transaction_timeout", "0", SettingKind::Duration, false),
    define("idle_session_timeout", "0", SettingKind::Duration, false),
    define("wal_sender_timeout", "1min", SettingKind::Duration, false),
    define("client_min_messages", "notice", SettingKind::OneOf(MESSAGE_LEVELS), false),
    define("default_transaction_isolation", "read committed", SettingKind::OneOf(ISOLATION_LEVELS), false),
    define("transaction_isolation", "read committed", SettingKind::OneOf(ISOLATION_LEVELS), false),
    define("transaction_read_only", "off", BOOL, false),
    define("transaction_deferrable", "off", BOOL, false),
    define("default_transaction_deferrable", "off", BOOL, false),
    define("synchronous_commit", "on", SettingKind::OneOf(values::SYNCHRONOUS_COMMIT_LEVELS), false),
    define(REPLICATION_ROLE, "origin", SettingKind::OneOf(&["origin", "replica", "local"]), false),
    define("row_security", "on", BOOL, false),
    define("restrict_nonsystem_relation_kind", "", SettingKind::AnyOf(&["view", "foreign-table"]), false),
    define("createrole_self_grant", "", SettingKind::AnyOf(&["inherit", "set"]), false),
    define("password_encryption", "scram-sha-256", SettingKind::OneOf(&["md5", "scram-sha-256"]), false),
    define("scram_iterations", "4096", SettingKind::DefaultOnly, true),
    define("event_triggers", "on", BOOL, false),
    define("lo_compat_privileges", "off", BOOL, false),
    define("check_function_bodies", "on", BOOL, false),
    define("default_table_access_method", "heap", SettingKind::Free, false),
    define("default_tablespace", "", SettingKind::Free, false),
    define("escape_string_warning", "on", BOOL, false),
    define("jit", "off", BOOL, false),
    define("max_identifier_length", "63", SettingKind::Fixed, false),
    define("max_index_keys", "32", SettingKind::Fixed, false),
    define("geqo", "on", BOOL, false),
    define("xmloption", "content", SettingKind::OneOf(&["content", "document"]), false),
    define("lc_collate", "C", SettingKind::Fixed, false),
    define("lc_ctype", "C.UTF-8", SettingKind::Fixed, false),
    define("lc_messages", "C", SettingKind::Free, false),
    define("max_connections", "100", SettingKind::Fixed, false),
    define("max_wal_senders", "100", SettingKind::Fixed, false),
    define("superuser_reserved_connections", "3", SettingKind::Fixed, false),
    define("port", "5432", SettingKind::Fixed, false),
    define("ssl", "off", SettingKind::Fixed, false),
    define(MAX_PREPARED_XACTS_SETTING, "1000", SettingKind::Fixed, false),
    define("block_size", "8192", SettingKind::Fixed, false),
    define("synchronize_seqscans", "on", BOOL, false),
    define("tcp_keepalives_idle", "60", SettingKind::SocketOption, false),
    define("tcp_keepalives_interval", "10", SettingKind::SocketOption, false),
    define("tcp_keepalives_count", "3", SettingKind::SocketOption, false),
    define("tcp_user_timeout", "0", SettingKind::SocketOption, false),
    define("client_connection_check_interval", "10s", SettingKind::Duration, false),
    define(WITH_OIDS, "off", SettingKind::DefaultOnly, false),
    define("ssl_renegotiation_limit", "0", SettingKind::Integer(0, 0), false),
    define("array_nulls", "on", SettingKind::DefaultOnly, false),
    define("transform_null_equals", "off", SettingKind::DefaultOnly, false),
    define("quote_all_identifiers", "off", SettingKind::DefaultOnly, false),
    define("backslash_quote", "safe_encoding", SettingKind::DefaultOnly, false),
    define("timezone_abbreviations", "Default", SettingKind::DefaultOnly, false),
    define("xmlbinary", "base64", SettingKind::OneOf(&["base64", "hex"]), false),
    define("gin_fuzzy_search_limit", "0", SettingKind::DefaultOnly, false),
    define("lc_monetary", "C", SettingKind::CLocale, false),
    define("lc_numeric", "C", SettingKind::CLocale, false),
    define("lc_time", "C", SettingKind::CLocale, false),
    define(READ_FROM_SETTING, "leader", SettingKind::OneOf(&["leader", "nearest"]), false),
    define(COLUMNAR_SETTING, "auto", SettingKind::OneOf(&["auto", "force", "off"]), false),
    define(DISTRIBUTE_SETTING, "auto", SettingKind::OneOf(&["auto", "force", "off"]), false),
    schema_listing::DEFINITION,
    define("plan_cache_mode", "auto", SettingKind::OneOf(&["auto", "force_generic_plan", "force_custom_plan"]), false),
    define(STATISTICS_TARGET, "100", SettingKind::Integer(1, 10_000), false),
    define(FETCH_CONSISTENCY, "cache", SettingKind::OneOf(&["none", "cache", "snapshot"]), false),
    define("track_counts", "on", BOOL, false),
    define("track_functions", "none", SettingKind::OneOf(&["none", "pl", "all"]), false),
    define(SEED, "unavailable", SettingKind::Seed, false),
    define("deadlock_timeout", "1s", SettingKind::PositiveDuration, false),
    define("log_connections", "", SettingKind::OneOf(log_settings::CONNECTION_ASPECTS), false),
    define("log_disconnections", "off", BOOL, false),
    define("log_duration", "off", BOOL, false),
    define("log_lock_waits", "off", BOOL, false),
    define("log_min_duration_statement", "-1", SettingKind::DurationOrOff, false),
    define("log_parameter_max_length", "-1", SettingKind::BytesOrUnlimited, false),
    define("log_replication_commands", "off", BOOL, false),
    define("log_statement", "none", SettingKind::OneOf(&["none", "ddl", "mod", "all"]), false),
    define(TRACE_SAMPLE_RATE, "0", SettingKind::Fraction, false),
    define(replication::slots::KEEP_TIME, replication::slots::DEFAULT_KEEP_TIME, SettingKind::Fixed, false),
    system::define_cron(pg::extensions::pg_cron::DATABASE_NAME),
    system::define_cron(pg::extensions::pg_cron::ENABLE_SUPERUSER_JOBS),
    system::define_cron(pg::extensions::pg_cron::LAUNCH_ACTIVE_JOBS),
    system::define_cron(pg::extensions::pg_cron::LOG_RUN),
    system::define_cron(pg::extensions::pg_cron::LOG_STATEMENT),
    system::define_cron(pg::extensions::pg_cron::MAX_RUNNING_JOBS),
    system::define_cron(pg::extensions::pg_cron::TIME_ZONE),
];

/// The settings in [`BUILTIN_SETTINGS`] that are accepted but have no effect. The module `ignored_settings` lists more
/// of them.
const NO_EFFECT_SETTINGS: [&str; 3] = ["geqo", "jit", "synchronous_commit"];

/// Returns the default of a setting that FlareDB accepts and ignores; `None` for any other name.
pub(super) fn default_of_ignored(name: &str) -> Option<&'static str> {
    match slot_of(name).ok()? {
        SettingSlot::BuiltIn(at) => {
            NO_EFFECT_SETTINGS.contains(&BUILTIN_SETTINGS[at].name).then_some(BUILTIN_SETTINGS[at].default)
        }
        SettingSlot::Ignored(ignored) => Some(ignored.default),
        SettingSlot::Custom(_) => None,
    }
}

/// The setting that decides between a PL/pgSQL variable and a column of the same name.
const VARIABLE_CONFLICT: &str = "plpgsql.variable_conflict";

/// Whether only a superuser may change the setting.
pub(super) fn needs_superuser(name: &str) -> bool {
    [TRACE_SAMPLE_RATE, VARIABLE_CONFLICT].iter().any(|setting| name.eq_ignore_ascii_case(setting))
        || descriptions::context_of(name).starts_with("superuser")
}

/// The names of the settings that show the session's [`SessionIdentity`]. Only [`Settings::switch_identity`] changes
/// them.
pub(super) const ROLE: &str = "role";
pub(super) const SESSION_AUTHORIZATION: &str = "session_authorization";
const IS_SUPERUSER: &str = "is_superuser";

/// Returns [`ROLE`] or [`SESSION_AUTHORIZATION`] if `name` is a spelling of it.
pub(super) fn identity_setting(name: &str) -> Option<&'static str> {
    [ROLE, SESSION_AUTHORIZATION].into_iter().find(|setting| setting.eq_ignore_ascii_case(name))
}

/// The setting with the schemas in which unqualified names are resolved.
pub(super) const SEARCH_PATH: &str = "search_path";
/// The setting with the default text search configuration.
pub(super) const TEXT_SEARCH_CONFIG_SETTING: &str = "default_text_search_config";
/// The setting with the length of the lists of values that ANALYZE collects.
pub(super) const STATISTICS_TARGET: &str = "default_statistics_target";
/// The setting that says how long a transaction keeps the cumulative statistics that it has read.
pub(super) const FETCH_CONSISTENCY: &str = "stats_fetch_consistency";
/// The setting whose assignment calls `setseed`.
pub(super) const SEED: &str = "seed";
/// The setting that limits the prepared transactions of the cluster. Only ALTER SYSTEM changes it.
pub(super) const MAX_PREPARED_XACTS_SETTING: &str = "max_prepared_transactions";
/// A setting that old dumps turn off.
const WITH_OIDS: &str = "default_with_oids";
/// The setting that chooses between current reads from leaders and stale reads from the nearest replica.
const READ_FROM_SETTING: &str = "flaredb.read_from";
/// The settings that control which parts of a query run in the columnar engine, and which of those on several nodes.
const COLUMNAR_SETTING: &str = "flaredb.columnar";
pub(crate) const DISTRIBUTE_SETTING: &str = "flaredb.distribute";
/// The settings that analysis and constant folding read, beside the search path and the user.
const ANALYSIS_SETTINGS: [&str; 8] = [
    "TimeZone",
    "DateStyle",
    "IntervalStyle",
    TEXT_SEARCH_CONFIG_SETTING,
    "bytea_output",
    "extra_float_digits",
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
    start_sources: Arc<BTreeMap<String, &'static str>>,
    /// How each custom setting with a capital letter was first spelled, by its name in lower case.
    spellings: Arc<BTreeMap<String, String>>,
    /// The settings for the input and output formats of values.
    pub format: FormatSettings,
    /// The parsed search path.
    search_path: Arc<[String]>,
    /// The parsed values of the settings that statements read often.
    pub(super) parsed: ParsedSettings,
    /// The saved state of each running function with a SET clause or SECURITY DEFINER, the innermost last.
    frames: Vec<FunctionFrame>,
    /// The concatenated values of the settings that affect statement analysis. It is part of the plan cache's key.
    pub(super) analysis_key: Arc<str>,
    /// A counter that is incremented when a setting changes, so that caches derived from `format` can be invalidated.
    pub(super) generation: u64,
    /// The cluster-wide values set by ALTER SYSTEM, which are stored in the catalog's `Roles` record. They apply unless
    /// the session has set its own value.
    system_values: Option<Arc<Roles>>,
    /// The parsed settings of the client's socket.
    pub(super) connection: ConnectionSettings,
    /// Whether LOAD has reserved the prefix `plpgsql.` for that language's own settings.
    reserves_plpgsql: bool,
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
    pub default_deferrable: bool,
    /// Whether read-only statements and transactions read from the nearest replica, at a snapshot a few seconds old.
    pub reads_nearest: bool,
    pub columnar: ColumnarMode,
    pub plan_cache_mode: PlanCacheMode,
    pub client_encoding: pg::Encoding,
    pub log: LogSettings,
    pub track_counts: bool,
    pub track_functions: TrackFunctions,
    rewriting: RewriteSettings,
}

/// The settings that decide which policies, rules and views apply to a statement.
#[derive(Clone, Copy, Debug)]
struct RewriteSettings {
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
    definer: Option<(u32, String)>,
    /// The settings that the function's SET clauses change, with the values to restore. `None` is an inherited value.
    saved_values: Vec<(String, Option<String>)>,
    /// The values whose roles to restore, if a SET clause changes `role` or `session_authorization`.
    outer_roles: Option<Arc<StoredValues>>,
    /// True for a security-restricted operation, which must leave nothing behind that runs as the session's user.
    is_restricted: bool,
}

/// The values of the built-in settings by their index in [`BUILTIN_SETTINGS`], and those of custom settings such as
/// `app.user`.
#[derive(Clone, Debug)]
struct StoredValues {
    builtin: Vec<String>,
    /// Whether each of `builtin` was set by the session, its client, its role or its database. The others follow ALTER
    /// SYSTEM.
    assigned: [bool; BUILTIN_SETTINGS.len()],
    custom: BTreeMap<String, String>,
    identity: SessionIdentity,
}

impl StoredValues {
    fn analysis_key(&self) -> Arc<str> {
        ANALYSIS_SETTINGS.map(|name| &*self.builtin[POSITIONS[name]]).join("\0").into()
    }
}

/// The values of all settings at one time.
#[derive(Clone, Debug)]
pub struct Values(Arc<StoredValues>);

impl Values {
    /// Applies RESET ALL: restores the values with which the session began, except for the user and the role.
    pub fn reset_all(&mut self, settings: &Settings) {
        let old = std::mem::replace(&mut self.0, Arc::clone(&settings.reset_values));
        let new = Arc::make_mut(&mut self.0);
        new.identity = old.identity;
        for name in [SESSION_AUTHORIZATION, ROLE, IS_SUPERUSER] {
            if let Ok(SettingSlot::BuiltIn(at)) = slot_of(name) {
                new.builtin[at].clone_from(&old.builtin[at]);
            }
        }
    }

    /// Copies one setting's current value from `settings`.
    pub fn copy_setting(&mut self, name: &str, settings: &Settings) {
        // SET SESSION AUTHORIZATION also changes the role, and the role decides `is_superuser`.
        if name.eq_ignore_ascii_case(SESSION_AUTHORIZATION) {
            Arc::make_mut(&mut self.0).identity = settings.identity();
            self.copy_setting(ROLE, settings);
        } else if name.eq_ignore_ascii_case(ROLE) {
            Arc::make_mut(&mut self.0).identity.role = settings.identity().role;
            self.copy_setting(IS_SUPERUSER, settings);
        }

        let stored = Arc::make_mut(&mut self.0);
        match slot_of(name) {
            Ok(SettingSlot::BuiltIn(at)) => {
                stored.builtin[at].clone_from(&settings.values.builtin[at]);
                stored.assigned[at] = settings.values.assigned[at];
            }
            Ok(SettingSlot::Custom(name)) => {
                let value = settings.values.custom.get(&name).cloned().unwrap_or_default();
                stored.custom.insert(name, value);
            }
            Ok(SettingSlot::Ignored(ignored)) => {
                let value = settings.values.custom.get(ignored.name).map_or(ignored.default, String::as_str);
                stored.custom.insert(ignored.name.to_owned(), value.to_owned());
            }
            Err(_) => {}
        }
    }
}

/// Where a setting's value is stored.
enum SettingSlot {
    /// A built-in setting, with its index in [`BUILTIN_SETTINGS`].
    BuiltIn(usize),
    /// A custom setting, with its dotted name in lower case.
    Custom(String),
    /// A PostgreSQL setting that FlareDB accepts but ignores. Its value is stored with those of the custom settings.
    Ignored(&'static IgnoredSetting),
}

static POSITIONS: LazyLock<HashMap<&'static str, usize>> =
    LazyLock::new(|| BUILTIN_SETTINGS.iter().enumerate().map(|(at, row)| (row.name, at)).collect());

fn slot_of(name: &str) -> SqlResult<SettingSlot> {
    // `SET TIME ZONE` and old clients spell this name differently.
    let name = if name.eq_ignore_ascii_case("timezone") { "TimeZone" } else { name };
    // Roles and functions of older clusters may have stored this former name.
    let name = if name.eq_ignore_ascii_case("force_parallel_mode") { "debug_parallel_query" } else { name };

    // Try a hash lookup of the exact spelling before the case-insensitive search. Internal lookups are frequent.
    let at = POSITIONS.get(name).copied();
    if let Some(at) = at.or_else(|| BUILTIN_SETTINGS.iter().position(|row| row.name.eq_ignore_ascii_case(name))) {
        return Ok(SettingSlot::BuiltIn(at));
    }

    if let Some(ignored) = ignored_settings::find(name) {
        return Ok(SettingSlot::Ignored(ignored));
    }

    let lower = name.to_lowercase();
    if is_custom_name(&lower) && !lower.starts_with("flaredb.") {
        return Ok(SettingSlot::Custom(lower));
    }
    Err(unknown_setting_error(name))
}

impl Default for Settings {
    fn default() -> Self {
        let default = |name: &str| BUILTIN_SETTINGS[POSITIONS[name]].default;
        let values = Arc::new(StoredValues {
            builtin: BUILTIN_SETTINGS.iter().map(|row| row.default.to_owned()).collect(),
            assigned: [false; BUILTIN_SETTINGS.len()],
            custom: BTreeMap::new(),
            identity: SessionIdentity { session_user: POSTGRES_OID, role: None },
        });

        let parsed = ParsedSettings {
            statement_timeout: None,
            lock_timeout: None,
            session_timeouts: SessionTimeouts::default(),
            default_isolation: Isolation::ReadCommitted,
            default_read_only: false,
            default_deferrable: false,
            reads_nearest: false,
            columnar: ColumnarMode::Auto,
            plan_cache_mode: PlanCacheMode::Auto,
            client_encoding: pg::Encoding::default(),
            log: LogSettings::parse(default),
            track_counts: true,
            track_functions: TrackFunctions::None,
            rewriting: RewriteSettings { row_security: true, is_replica_role: false, restricts_views: false },
        };

        Settings {
            analysis_key: values.analysis_key(),
            reset_values: Arc::clone(&values),
            values,
            start_sources: Arc::default(),
            spellings: Arc::default(),
            format: FormatSettings::default(),
            search_path: Arc::new(["$user".to_owned(), "public".to_owned()]),
            parsed,
            frames: Vec::new(),
            generation: 0,
            system_values: None,
            connection: ConnectionSettings::parse(default),
            reserves_plpgsql: false,
        }
    }
}

impl Settings {
    /// Makes the current values the session's initial values, to which RESET returns.
    pub(super) fn save_reset_values(&mut self, sources: BTreeMap<String, &'static str>) {
        self.reset_values = Arc::clone(&self.values);
        self.start_sources = Arc::new(sources);
    }

    /// Returns where a setting's initial value came from, in the words of `pg_settings.source`.
    pub(super) fn start_source(&self, name: &str) -> &'static str {
        let is_of_cluster = self.system_values.as_ref().is_some_and(|roles| roles.system_settings.contains_key(name));
        let fallback = if is_of_cluster { "configuration file" } else { "default" };
        self.start_sources.get(&name.to_lowercase()).copied().unwrap_or(fallback)
    }

    pub(super) fn identity(&self) -> SessionIdentity {
        self.values.identity
    }

    pub(super) fn login_identity(&self) -> SessionIdentity {
        self.reset_values.identity
    }

    /// Returns the oid and name of the owner of the innermost running SECURITY DEFINER function.
    pub(super) fn definer(&self) -> Option<&(u32, String)> {
        self.frames.iter().rev().find_map(|frame| frame.definer.as_ref())
    }

    pub(super) fn session_roles(&self) -> SessionRoles {
        let SessionIdentity { session_user, role } = self.identity();
        let user = self.definer().map(|(oid, _)| *oid).or(role).unwrap_or(session_user);
        SessionRoles {
            user,
            session_user,
            row_security: self.parsed.rewriting.row_security,
            replica: self.parsed.rewriting.is_replica_role,
            restricts_views: self.parsed.rewriting.restricts_views,
        }
    }

    /// Switches to an identity that the caller has checked. Returns the changes to report to the client.
    pub(super) fn switch_identity(&mut self, identity: SessionIdentity, roles: &Roles) -> Vec<(String, String)> {
        Arc::make_mut(&mut self.values).identity = identity;
        let is_superuser = roles.is_superuser(identity.role.unwrap_or(identity.session_user));
        let shown = [
            (SESSION_AUTHORIZATION, roles.name_of(identity.session_user)),
            (ROLE, identity.role.map_or_else(|| "none".to_owned(), |role| roles.name_of(role))),
            (IS_SUPERUSER, if is_superuser { "on" } else { "off" }.to_owned()),
        ];

        let mut changes = Vec::new();
        for (name, value) in shown {
            changes.extend(self.store(POSITIONS[name], value));
        }
        changes
    }

    /// Makes the innermost frame a security-restricted operation.
    pub(super) fn restrict(&mut self) {
        if let Some(frame) = self.frames.last_mut() {
            frame.is_restricted = true;
        }
    }

    /// Returns true within a security-restricted operation.
    pub(super) fn is_restricted(&self) -> bool {
        self.frames.iter().any(|frame| frame.is_restricted)
    }

    /// Returns the number of running functions with a SET clause or SECURITY DEFINER.
    pub(super) fn frame_depth(&self) -> usize {
        self.frames.len()
    }

    /// Applies a function's SET clauses and SECURITY DEFINER user. Even after an error, the caller must undo them with
    /// `leave_frames`.
    pub(super) fn enter_frame(&mut self, settings: &[(&str, String)], user: Option<(u32, String)>) -> SqlResult<()> {
        // Save the values to restore. `None` marks a setting that follows ALTER SYSTEM, and must do so again
        // afterwards.
        let own_value = |name: &str| match slot_of(name) {
            Ok(SettingSlot::BuiltIn(at)) if !self.values.assigned[at] => None,
            _ => Some(self.show(name).unwrap_or_default().to_owned()),
        };
        let saved_values = settings.iter().map(|(name, _)| ((*name).to_owned(), own_value(name))).collect();

        // Push the frame before any value changes, so that `leave_frames` can undo a partial success.
        self.frames.push(FunctionFrame { definer: user, saved_values, outer_roles: None, is_restricted: false });
        self.update_user_names();
        for (name, value) in settings {
            self.set(name, value)?;
        }
        Ok(())
    }

    /// Like `switch_identity`, until the innermost running function returns.
    pub(super) fn switch_identity_in_frame(&mut self, identity: SessionIdentity, roles: &Roles) {
        if let Some(frame) = self.frames.last_mut() {
            frame.outer_roles.get_or_insert_with(|| Arc::clone(&self.values));
        }
        self.switch_identity(identity, roles);
    }

    /// Undoes the SET clauses and SECURITY DEFINER users of nested function calls, innermost first, until only `depth`
    /// frames remain.
    pub(super) fn leave_frames(&mut self, depth: usize) {
        while self.frames.len() > depth
            && let Some(frame) = self.frames.pop()
        {
            // Restore the values from before the function's SET clauses. Ignore errors: if a setting cannot be
            // restored, the SET clause could not change it either.
            for (name, value) in &frame.saved_values {
                match value {
                    Some(value) => drop(self.set(name, value)),
                    None => self.inherit_system_value(name),
                }
            }

            // If the function's SET clauses have switched the role, switch back.
            if let Some(outer) = frame.outer_roles {
                Arc::make_mut(&mut self.values).identity = outer.identity;
                for at in [SESSION_AUTHORIZATION, ROLE, IS_SUPERUSER].map(|name| POSITIONS[name]) {
                    self.store(at, outer.builtin[at].clone());
                }
            }
            self.update_user_names();
        }
    }

    /// Lets a setting's current value outlast the SET clauses of the running functions, as SET without LOCAL does.
    pub(super) fn keep_after_function_exit(&mut self, name: &str) {
        for frame in &mut self.frames {
            frame.saved_values.retain(|(saved_name, _)| !saved_name.eq_ignore_ascii_case(name));
            if identity_setting(name).is_some() {
                frame.outer_roles = None;
            }
        }
    }

    fn update_user_names(&mut self) {
        let [session, role] = [SESSION_AUTHORIZATION, ROLE].map(|name| self.values.builtin[POSITIONS[name]].as_str());
        let current = self.definer().map_or(if role == "none" { session } else { role }, |(_, name)| name);
        self.format.user = pg::User { current: current.into(), session: session.into(), ..Default::default() };
    }

    /// Returns the name and value of each setting that ParameterStatus reports.
    pub fn reported(&self) -> Vec<(String, String)> {
        let reported = BUILTIN_SETTINGS.iter().zip(&self.values.builtin).filter(|(row, _)| row.reported);
        reported.map(|(row, value)| (row.name.to_owned(), value.clone())).collect()
    }

    /// Returns a setting's name as SHOW's column header spells it: `DateStyle` for `datestyle`.
    pub(super) fn spelling(&self, name: &str) -> String {
        match slot_of(name) {
            Ok(SettingSlot::BuiltIn(at)) => BUILTIN_SETTINGS[at].name.to_owned(),
            Ok(SettingSlot::Ignored(ignored)) => ignored.name.to_owned(),
            Ok(SettingSlot::Custom(key)) => self.spellings.get(&key).cloned().unwrap_or(key),
            Err(_) => name.to_lowercase(),
        }
    }

    /// Stores the value of the custom setting `key`. A new one keeps the spelling of `name` for the whole session.
    fn store_custom(&mut self, key: String, name: &str, value: String) {
        if name != key && !self.values.custom.contains_key(&key) && pg::extensions::default_setting(&key).is_none() {
            Arc::make_mut(&mut self.spellings).insert(key.clone(), pg::settings::folded_name(name));
        }
        Arc::make_mut(&mut self.values).custom.insert(key, value);
        self.share_custom_settings();
    }

    /// Returns a setting's value as SHOW prints it. Fails with 42704 for an unknown setting.
    pub fn show(&self, name: &str) -> SqlResult<&str> {
        match slot_of(name)? {
            SettingSlot::BuiltIn(at) => Ok(&self.values.builtin[at]),
            SettingSlot::Custom(key) => {
                let value = self.values.custom.get(&key).map(String::as_str);
                value.or_else(|| pg::extensions::default_setting(&key)).ok_or_else(|| unknown_setting_error(name))
            }
            SettingSlot::Ignored(ignored) => {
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

        let mut all: Vec<_> = rows.chain(ignored_settings::all_ignored().iter().map(ignored)).collect();
        all.extend(pg::extensions::settings().map(|(name, default)| (name, self.show(name).unwrap_or(default))));
        all.retain(|(name, _)| !flags_of(name).any(|flag| flag == "NO_SHOW_ALL"));
        all.sort_by_key(|(name, _)| name.to_lowercase());
        all.into_iter()
    }

    /// Returns the settings that EXPLAIN (SETTINGS) lists: those of the planner that do not have their defaults.
    pub(super) fn non_default_planner_settings(&self) -> Vec<(&'static str, String)> {
        let default = Settings::default();
        let is_listed = |name: &str, value: &str| {
            (name == COLUMNAR_SETTING || flags_of(name).any(|flag| flag == "EXPLAIN"))
                && default.show(name).ok() != Some(value)
        };
        self.all()
            .filter(|(name, value)| is_listed(name, value))
            .map(|(name, value)| (name, value.to_owned()))
            .collect()
    }

    /// Reserves the prefix `plpgsql.`. Removes the custom settings that are not PL/pgSQL's, and returns them.
    pub(super) fn reserve_plpgsql(&mut self) -> Vec<String> {
        self.reserves_plpgsql = true;
        let unknown =
            Vec::from_iter(self.values.custom.keys().filter(|name| check_custom_name(name, true).is_err()).cloned());
        Arc::make_mut(&mut self.values).custom.retain(|name, _| !unknown.contains(name));
        self.share_custom_settings();
        unknown
    }

    /// Runs SET. Returns the change if ParameterStatus reports this setting. Fails with 42704, 42602, 22023 or 55P02.
    pub fn set(&mut self, name: &str, value: &str) -> SqlResult<Option<(String, String)>> {
        check_custom_name(name, self.reserves_plpgsql)?;
        match slot_of(name)? {
            SettingSlot::BuiltIn(at) => {
                let value = self.canonical_value(&BUILTIN_SETTINGS[at], value)?;
                // From now on the session has its own value, and no longer follows ALTER SYSTEM.
                if !self.values.assigned[at] {
                    Arc::make_mut(&mut self.values).assigned[at] = true;
                }
                Ok(self.store(at, value))
            }
            SettingSlot::Custom(key)
                if let Some(value) = pg::extensions::vector_index::checked_setting(&key, value) =>
            {
                self.store_custom(key, name, value?);
                Ok(None)
            }
            SettingSlot::Custom(key) => {
                if self.values.custom.len() >= MAX_CUSTOM_SETTINGS && !self.values.custom.contains_key(&key) {
                    let message = format!("a session has at most {MAX_CUSTOM_SETTINGS} settings of its own");
                    return Err(SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message));
                }

                let is_choice = |choice: &&str| value.eq_ignore_ascii_case(choice);
                if key == VARIABLE_CONFLICT && !["", "error", "use_variable", "use_column"].iter().any(is_choice) {
                    return Err(invalid_value_error(&key, value)
                        .with_hint("Available values: error, use_variable, use_column."));
                }
                if pg::extensions::default_setting(&key).is_some() {
                    check_fraction(&key, value)?;
                }

                self.store_custom(key, name, value.to_owned());
                Ok(None)
            }
            SettingSlot::Ignored(ignored) if ignored.is_read_only() => Err(cannot_change_error(ignored.name)),
            SettingSlot::Ignored(ignored) => {
                let value = ignored
                    .canonical_value(value)
                    .ok_or_else(|| with_allowed_values_hint(ignored.name, invalid_value_error(ignored.name, value)))?;
                let value = canonical_amount(ignored.name, &value)?;
                Arc::make_mut(&mut self.values).custom.insert(ignored.name.to_owned(), value);
                self.share_custom_settings();
                Ok(None)
            }
        }
    }

    /// Overwrites a built-in setting without validation, with a value that comes from the node or the transaction.
    pub(super) fn set_unchecked(&mut self, name: &str, value: String) {
        if let Ok(SettingSlot::BuiltIn(at)) = slot_of(name) {
            Arc::make_mut(&mut self.values).builtin[at] = value;
        }
    }

    /// Runs RESET, which restores the session's initial value. Returns the change to report, if any.
    pub fn reset(&mut self, name: &str) -> SqlResult<Option<(String, String)>> {
        check_custom_name(name, self.reserves_plpgsql)?;
        match slot_of(name)? {
            SettingSlot::BuiltIn(at) if BUILTIN_SETTINGS[at].kind == SettingKind::Fixed => {
                Err(cannot_change_error(BUILTIN_SETTINGS[at].name))
            }
            SettingSlot::Ignored(ignored) if ignored.is_read_only() => Err(cannot_change_error(ignored.name)),
            SettingSlot::BuiltIn(at) => Ok(self.restore_one(&Arc::clone(&self.reset_values), at)),
            SettingSlot::Custom(key) => {
                let value = self.reset_values.custom.get(&key).cloned();
                let value = value.or_else(|| pg::extensions::default_setting(&key).map(str::to_owned));
                self.store_custom(key, name, value.unwrap_or_default());
                Ok(None)
            }
            SettingSlot::Ignored(ignored) => {
                let value =
                    self.reset_values.custom.get(ignored.name).map_or(ignored.default, String::as_str).to_owned();
                Arc::make_mut(&mut self.values).custom.insert(ignored.name.to_owned(), value);
                self.share_custom_settings();
                Ok(None)
            }
        }
    }

    /// Runs RESET ALL, which keeps the session's user and role. Returns the changes to report.
    pub fn reset_all(&mut self) -> Vec<(String, String)> {
        let mut start = Values(Arc::clone(&self.reset_values));
        start.copy_setting(SESSION_AUTHORIZATION, self);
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
        stored.identity = values.0.identity;
        for (name, value) in &mut stored.custom {
            let default = ignored_settings::find(name).map(|ignored| ignored.default);
            let default = default.or_else(|| pg::extensions::default_setting(name)).unwrap_or_default();
            *value = values.0.custom.get(name).map_or(default, String::as_str).to_owned();
        }

        self.share_custom_settings();
        self.restore_all(&values.0)
    }

    /// Removes the custom settings that `values` lacks. A rollback only empties them.
    pub(super) fn remove_custom_not_in(&mut self, values: &Values) {
        if self.values.custom.len() > values.0.custom.len() {
            Arc::make_mut(&mut self.values).custom.retain(|name, _| values.0.custom.contains_key(name));
            self.share_custom_settings();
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

    /// Copies the custom settings (those with a dot, like `app.user`) and those of XML into `format`, so that functions
    /// without access to the session can read them.
    fn share_custom_settings(&mut self) {
        let mut all = self.values.custom.clone();
        let of_xml = ["xmlbinary", "xmloption"]
            .map(|name| (&BUILTIN_SETTINGS[POSITIONS[name]], &self.values.builtin[POSITIONS[name]]));
        let changed = of_xml.into_iter().filter(|(row, value)| row.default != value.as_str());
        all.extend(changed.map(|(row, value)| (row.name.to_owned(), value.clone())));

        if all != *self.format.extensions {
            self.format.extensions = Arc::new(all);
            self.generation += 1;
        }
    }

    /// Shows the locale of the database in `lc_collate` and `lc_ctype`, which clients of PostgreSQL 15 ask for.
    pub(super) fn set_locale(&mut self, locale: pg::collation::DatabaseLocale) {
        self.store(POSITIONS["lc_collate"], locale.collate);
        self.store(POSITIONS["lc_ctype"], locale.ctype);
    }

    /// Stores the valid value of the built-in setting at this index of [`BUILTIN_SETTINGS`], and updates what is
    /// derived from it. Returns the change if ParameterStatus reports this setting.
    fn store(&mut self, at: usize, value: String) -> Option<(String, String)> {
        if self.values.builtin[at] == value {
            return None;
        }

        Arc::make_mut(&mut self.values).builtin[at] = value;
        self.generation += 1;
        if ANALYSIS_SETTINGS.contains(&BUILTIN_SETTINGS[at].name) {
            self.analysis_key = self.values.analysis_key();
        }

        let value = self.values.builtin[at].clone();
        self.update_parsed(BUILTIN_SETTINGS[at].name, &value);
        BUILTIN_SETTINGS[at].reported.then(|| (BUILTIN_SETTINGS[at].name.to_owned(), value))
    }

    /// Updates the typed copy of the built-in setting `name`, if it has one, after its text has become `value`.
    fn update_parsed(&mut self, name: &str, value: &str) {
        match name {
            "TimeZone" => self.format.time_zone = pg::Zone::named(value).unwrap_or_else(pg::Zone::utc),
            SEARCH_PATH => self.search_path = oids::split_list(value).into(),
            ROLE | SESSION_AUTHORIZATION => self.update_user_names(),
            REPLICATION_ROLE => self.parsed.rewriting.is_replica_role = value == "replica",
            "restrict_nonsystem_relation_kind" => {
                self.parsed.rewriting.restricts_views = value.to_lowercase().contains("view")
            }
            "row_security" => self.parsed.rewriting.row_security = value == "on",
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
            COLUMNAR_SETTING => self.parsed.columnar = ColumnarMode::parse(value).unwrap_or_default(),
            "plan_cache_mode" => {
                self.parsed.plan_cache_mode = match value {
                    "force_generic_plan" => PlanCacheMode::ForceGeneric,
                    "force_custom_plan" => PlanCacheMode::ForceCustom,
                    _ => PlanCacheMode::Auto,
                }
            }
            "track_counts" => self.parsed.track_counts = value == "on",
            "track_functions" => {
                self.parsed.track_functions = match value {
                    "pl" => TrackFunctions::Procedural,
                    "all" => TrackFunctions::All,
                    _ => TrackFunctions::None,
                }
            }
            READ_FROM_SETTING => self.parsed.reads_nearest = value == "nearest",
            "DateStyle" => self.format.date_format = date_format(value),
            "IntervalStyle" => self.format.interval_style = interval_style(value),
            TEXT_SEARCH_CONFIG_SETTING => self.format.text_search = value.into(),
            "xmlbinary" | "xmloption" => self.share_custom_settings(),
            "bytea_output" => self.format.bytea_escape = value == "escape",
            "extra_float_digits" => self.format.extra_float_digits = value.parse().unwrap_or(1),
            name if log_settings::NAMES.contains(&name) => {
                self.parsed.log = LogSettings::parse(|name| self.values.builtin[POSITIONS[name]].as_str());
            }
            name if connection_settings::NAMES.contains(&name) => {
                self.connection = ConnectionSettings::parse(|name| self.values.builtin[POSITIONS[name]].as_str());
            }
            _ => {}
        }
    }

    /// Validates a value for the setting `row`, and returns it as SHOW prints it.
    fn canonical_value(&self, row: &SettingDefinition, value: &str) -> SqlResult<String> {
        let invalid = || invalid_value_error(row.name, value);
        Ok(match row.kind {
            SettingKind::Fixed => return Err(cannot_change_error(row.name)),
            SettingKind::Free => value.to_owned(),
            SettingKind::Seed => parse_seed(value).map(|_| row.default.to_owned())?,
            SettingKind::DefaultOnly if row.name == WITH_OIDS && ignored_settings::parse_bool(value) == Some(true) => {
                return Err(SqlError::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "tables declared WITH OIDS are not supported",
                ));
            }
            SettingKind::CLocale if ["C", "POSIX", "C.UTF-8", "C.utf8"].contains(&value) => value.to_owned(),
            SettingKind::DefaultOnly | SettingKind::CLocale => {
                let is_same = |on| ignored_settings::parse_bool(row.default) == Some(on);
                if !value.eq_ignore_ascii_case(row.default) && !ignored_settings::parse_bool(value).is_some_and(is_same)
                {
                    return Err(SqlError::unsupported(format!("{} = {value}", row.name)));
                }
                row.default.to_owned()
            }
            SettingKind::AnyOf(words) if values::is_list_of(words, value) => value.to_owned(),
            SettingKind::AnyOf(_) => return Err(invalid()),
            SettingKind::OneOf(words) => {
                let lower = value.to_lowercase();
                let word = match (ignored_settings::parse_bool(value), lower.as_str()) {
                    (Some(on), _) => ["off", "on"][usize::from(on)],
                    (_, "debug") => "debug2",
                    (_, other) => other,
                };
                if !words.contains(&word) && (words, word) != (MESSAGE_LEVELS, INFO_LEVEL) {
                    let hint = format!("Available values: {}.", words.join(", "));
                    return Err(if row.kind == BOOL { invalid() } else { invalid().with_hint(hint) });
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
                let number = convert_to_unit(&canonical_amount(row.name, value.trim())?, unit);
                if number.trim_start_matches('-') == "0" { row.default.to_owned() } else { number }
            }
            SettingKind::BytesOrUnlimited => {
                log_settings::format_bytes(log_settings::parse_bytes(value).ok_or_else(invalid)?)
            }
            SettingKind::Fraction => check_fraction(row.name, value).map(|()| value.trim().to_owned())?,
            SettingKind::TimeZone => time_zone::canonical_name(value)?,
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
