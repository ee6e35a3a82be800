//! Changes the value of a setting: checks it, stores it, and updates its typed copy. Pure logic, without I/O.

use std::sync::Arc;

use catalog::{
    configuration::{
        time_zone,
        units::{self, duration},
    },
    error::{SqlError, SqlResult, SqlState, sql_bail},
    oids,
};
use executor::plan_cache::PlanCacheMode;
use pg::settings::parse_bool;
use planner::{
    advice::{Advice, PlanMethod},
    plan::ColumnarMode,
};
use table::write::Isolation;

use super::{
    audit_settings,
    connection_settings::{self, ConnectionSettings},
    definitions::{
        AUDIT_POSITIONS, BOOLEAN_SETTING_KIND, BUILTIN_SETTINGS, COLUMNAR_SETTING, INFO_LEVEL, MESSAGE_LEVELS,
        PARSE_ANALYSIS_SETTING_NAMES, PLAN_ADVICE_SETTING, POSITIONS, READ_REPLICA_CHOICE_SETTING,
        REPLICATION_ROLE_SETTING, ROLE_SETTING, SEARCH_PATH_SETTING, SESSION_AUTHORIZATION_SETTING, SettingDefinition,
        SettingKind, SettingLocation, TEMP_FILE_LIMIT_SETTING, TEXT_SEARCH_CONFIG_SETTING, VARIABLE_CONFLICT_SETTING,
        WITH_OIDS_SETTING, find_setting_storage,
    },
    descriptions::{DESCRIBED, convert_to_unit, format_with_largest_unit, with_allowed_values_hint},
    ignored_settings,
    log_settings::{self, LogSettings},
    store::{Settings, TrackFunctions, Values},
    values::{
        self, canonical_date_style, check_custom_name, format_duration, interval_style, invalid_value_error,
        parse_date_style, parse_fraction, parse_seed, parse_timeout, read_only_setting_error,
    },
};

impl Settings {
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

    /// Reserves the prefix `plpgsql.`. Removes the custom settings that are not PL/pgSQL's, and returns them.
    pub(crate) fn reserve_plpgsql_prefix(&mut self) -> Vec<String> {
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
                    parse_fraction(&key, value, 0.0)?;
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
    pub(crate) fn set_unchecked(&mut self, name: &str, value: String) {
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
    pub(crate) fn remove_custom_not_in(&mut self, values: &Values) {
        if self.values.custom.len() > values.0.custom.len() {
            Arc::make_mut(&mut self.values).custom.retain(|name, _| values.0.custom.contains_key(name));
            self.expose_custom_settings_to_functions();
        }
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
    pub(super) fn set_builtin_value(&mut self, at: usize, value: String) -> Option<(String, String)> {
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
            REPLICATION_ROLE_SETTING => self.parsed.is_replica_role = value == "replica",
            "restrict_nonsystem_relation_kind" => self.parsed.restricts_views = value.to_lowercase().contains("view"),
            "row_security" => self.parsed.row_security = value == "on",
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
            TEMP_FILE_LIMIT_SETTING => self.temp_file_limit = units::kilobytes(value).map(|kilobytes| kilobytes << 10),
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
            PLAN_ADVICE_SETTING => self.steering.set_advice(Advice::parse(value).unwrap_or_default()),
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
    pub(super) fn canonical_value(&self, row: &SettingDefinition, value: &str) -> SqlResult<String> {
        let invalid = || invalid_value_error(row.name, value);
        Ok(match row.kind {
            SettingKind::Fixed => return Err(read_only_setting_error(row.name)),
            SettingKind::Free => value.to_owned(),
            SettingKind::Advice => Advice::parse(value).map(|_| value.to_owned())?,
            SettingKind::Seed => parse_seed(value).map(|_| row.default.to_owned())?,
            SettingKind::DefaultOnly if row.name == WITH_OIDS_SETTING && parse_bool(value) == Some(true) => {
                sql_bail!(FEATURE_NOT_SUPPORTED, "tables declared WITH OIDS are not supported");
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
            SettingKind::Fraction => parse_fraction(row.name, value, 0.0).map(|_| value.trim().to_owned())?,
            SettingKind::TimeZone => time_zone::canonical_name(value, &self.format.user.session)?,
            SettingKind::Encoding => pg::Encoding::named(value)?.ok_or_else(invalid)?.name().to_owned(),
            SettingKind::SearchPath if oids::is_list(value) => value.to_owned(),
            SettingKind::SearchPath => return Err(invalid().with_detail("List syntax is invalid.")),
            SettingKind::TextSearch => pg::languages::named(value).unwrap_or(value).to_owned(),
            SettingKind::DateStyle => canonical_date_style(value, self.show("DateStyle")?).ok_or_else(invalid)?,
        })
    }
}
