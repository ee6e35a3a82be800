//! The values of a session's settings: as text, which SHOW prints and a rollback restores, and as typed copies.
//! Pure logic, without I/O.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use catalog::{
    error::{Severity, SqlResult},
    role::POSTGRES_OID,
    types::FormatSettings,
};
use executor::plan_cache::PlanCacheMode;
use planner::{advice::Steering, plan::ColumnarMode};
use table::write::Isolation;

use super::{
    connection_settings::ConnectionSettings,
    definitions::{
        BUILTIN_SETTINGS, COLUMNAR_SETTING, INFO_LEVEL, IS_SUPERUSER_SETTING, MESSAGE_LEVELS,
        PARSE_ANALYSIS_SETTING_NAMES, POSITIONS, ROLE_SETTING, SESSION_AUTHORIZATION_SETTING, SettingLocation,
        find_setting_storage,
    },
    descriptions::guc_flags_of,
    ignored_settings::{self, IgnoredSetting},
    log_settings::LogSettings,
    memory::CountedValues,
    system::SystemValues,
    values::unknown_setting_error,
};

#[derive(Clone, Debug)]
pub struct Settings {
    pub(super) values: Arc<StoredValues>,
    pub(super) reset_values: Arc<StoredValues>,
    /// `pg_settings.source` of each setting that got a value at login, by its name in lower case.
    pub(super) login_value_sources: Arc<BTreeMap<String, &'static str>>,
    /// How each custom setting with a capital letter was first spelled, by its name in lower case.
    pub(super) custom_name_spellings: Arc<BTreeMap<String, String>>,
    /// The settings for the input and output formats of values.
    pub format: FormatSettings,
    /// The parsed search path.
    pub(super) search_path: Arc<[String]>,
    /// The parsed values of the settings that statements read often.
    pub(crate) parsed: ParsedSettings,
    /// The saved state of each running function with a SET clause or SECURITY DEFINER, the innermost last.
    pub(super) function_frames: Vec<FunctionFrame>,
    /// The concatenated values of the settings that affect statement analysis. It is part of the plan cache's key.
    pub(crate) plan_cache_key: Arc<str>,
    /// A counter that is incremented when a setting changes, so that caches derived from `format` can be invalidated.
    pub(crate) generation: u64,
    /// The cluster-wide values set by ALTER SYSTEM, which are stored in the catalog's `Roles` record. They apply unless
    /// the session has set its own value.
    pub(super) alter_system_values: Option<Arc<SystemValues>>,
    /// The parsed settings of the client's socket.
    pub(crate) socket_settings: ConnectionSettings,
    /// Whether LOAD has reserved the prefix `plpgsql.` for that language's own settings.
    pub(super) is_plpgsql_prefix_reserved: bool,
    /// The parsed `enable_…` settings and `pg_plan_advice.advice`.
    pub(super) steering: Steering,
    /// `temp_file_limit` in bytes; `None` for no limit.
    pub(crate) temp_file_limit: Option<u64>,
    /// Whether the session has called `setseed`, so that each call of `random` changes what later ones return.
    pub(crate) is_seeded: bool,
    pub(super) counted: CountedValues,
}

/// The functions whose calls are counted: the values of `track_functions`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TrackFunctions {
    None,
    Procedural,
    All,
}

/// The timeouts that end the session; `None` means no limit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SessionTimeouts {
    pub idle: Option<Duration>,
    pub idle_in_transaction: Option<Duration>,
    pub transaction: Option<Duration>,
}

/// The typed values of frequently read settings. They are parsed once, when a setting changes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ParsedSettings {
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
    pub(super) row_security: bool,
    pub(super) is_replica_role: bool,
    pub(super) restricts_views: bool,
}

/// The oids of the session user (SET SESSION AUTHORIZATION) and of the role chosen by SET ROLE, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionIdentity {
    pub session_user: u32,
    pub role: Option<u32>,
}

#[derive(Clone, Debug)]
pub(super) struct FunctionFrame {
    /// The oid and name of the function's owner, if it is SECURITY DEFINER.
    pub(super) security_definer_role: Option<(u32, String)>,
    /// The settings that the function's SET clauses change, with the values to restore. `None` is an inherited value.
    pub(super) saved_values: Vec<(String, Option<String>)>,
    /// The values whose roles to restore, if a SET clause changes `role` or `session_authorization`.
    pub(super) roles_to_restore: Option<Arc<StoredValues>>,
    /// True for a security-restricted operation, which must leave nothing behind that runs as the session's user.
    pub(super) is_security_restricted: bool,
}

/// The values of the built-in settings by their index in [`BUILTIN_SETTINGS`], and those of custom settings such as
/// `app.user`.
#[derive(Clone, Debug)]
pub(super) struct StoredValues {
    pub(super) builtin: Vec<String>,
    /// Whether each of `builtin` was set by the session, its client, its role or its database. The others follow ALTER
    /// SYSTEM.
    pub(super) is_explicitly_set: [bool; BUILTIN_SETTINGS.len()],
    pub(super) custom: BTreeMap<String, String>,
    pub(super) session_user_and_role: SessionIdentity,
}

impl StoredValues {
    pub(super) fn plan_cache_key(&self) -> Arc<str> {
        PARSE_ANALYSIS_SETTING_NAMES.map(|name| &*self.builtin[POSITIONS[name]]).join("\0").into()
    }
}

/// The values of all settings at one time.
#[derive(Clone, Debug)]
pub struct Values(pub(super) Arc<StoredValues>);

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
            row_security: true,
            is_replica_role: false,
            restricts_views: false,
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
            is_seeded: false,
            counted: CountedValues::default(),
        }
    }
}

impl Settings {
    /// Makes the current values the session's initial values, to which RESET returns.
    pub(crate) fn save_reset_values(&mut self, sources: BTreeMap<String, &'static str>) {
        self.reset_values = Arc::clone(&self.values);
        self.login_value_sources = Arc::new(sources);
    }

    /// Returns where a setting's initial value came from, in the words of `pg_settings.source`.
    pub(crate) fn login_value_source(&self, name: &str) -> &'static str {
        let is_of_cluster = self.alter_system_values.as_ref().is_some_and(|values| values.get(name).is_some());
        let fallback = if is_of_cluster { "configuration file" } else { "default" };
        self.login_value_sources.get(&name.to_lowercase()).copied().unwrap_or(fallback)
    }

    /// Returns the name and value of each setting that ParameterStatus reports.
    pub fn reported(&self) -> Vec<(String, String)> {
        let reported = BUILTIN_SETTINGS.iter().zip(&self.values.builtin).filter(|(row, _)| row.is_reported_to_client);
        reported.map(|(row, value)| (row.name.to_owned(), value.clone())).collect()
    }

    /// Returns a setting's name as SHOW's column header spells it: `DateStyle` for `datestyle`.
    pub(crate) fn setting_display_name(&self, name: &str) -> String {
        match find_setting_storage(name) {
            Ok(SettingLocation::BuiltIn(at)) => BUILTIN_SETTINGS[at].name.to_owned(),
            Ok(SettingLocation::Ignored(ignored)) => ignored.name.to_owned(),
            Ok(SettingLocation::Custom(key)) => self.custom_name_spellings.get(&key).cloned().unwrap_or(key),
            Err(_) => name.to_lowercase(),
        }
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
    pub(crate) fn non_default_planner_settings(&self) -> Vec<(&'static str, String)> {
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

    /// Returns a snapshot of all values, for [`Settings::restore`].
    pub fn values(&self) -> Values {
        Values(Arc::clone(&self.values))
    }

    /// Returns the schema names in `search_path`, including those of schemas that do not exist.
    pub(crate) fn search_path(&self) -> &Arc<[String]> {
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
}

/// The settings to restore when the transaction ends, for either outcome.
#[derive(Clone)]
pub struct ChangedSettings {
    /// The settings after ROLLBACK.
    pub rolled_back: Values,
    /// The settings after COMMIT, which exclude the changes of SET LOCAL.
    pub committed: Values,
}
