//! Changes of a running session's settings: at login, by SET, RESET and `set_config`, and after ALTER SYSTEM.

use std::collections::BTreeMap;

use catalog::error::{Severity, SqlResult, SqlState, sql_error};
use gateway::config::{ClientAccess, Startup};
use pg::settings::{SetStatement, parse_bool};

use super::{
    audit_settings::is_audit_setting,
    definitions::{
        SEARCH_PATH_SETTING, SEED_SETTING, SESSION_AUTHORIZATION_SETTING, TEXT_SEARCH_CONFIG_SETTING,
        as_role_setting_name, ignored_setting_default, is_transaction_mode_setting,
    },
    descriptions::guc_flags_of,
    identity::resolve_text_search_config,
    start_options,
    values::parse_seed,
};
use crate::session::{SettingsEditor, audit, transaction::control::in_implicit_block};

impl SettingsEditor<'_> {
    /// Gives a new session the settings that come from the cluster and from this node.
    pub(crate) fn init_node_settings(&mut self) {
        self.reload_system_settings();
        for (name, value) in self.gateway.client_access().into_iter().flat_map(ClientAccess::settings) {
            self.settings.set_unchecked(name, value);
        }

        let locale = self.snapshot().database_locale(self.backend.database.id);
        self.settings.set_locale(locale);
    }

    /// Initialises a new session's settings: the defaults of its database and role, then those of the startup packet.
    pub(crate) fn init_settings(&mut self, startup: &Startup) -> SqlResult<()> {
        self.init_node_settings();
        // Resetting the session's authorization makes the login role its user.
        let is_local = false;
        self.assign_setting(SESSION_AUTHORIZATION_SETTING, None, is_local)?;

        let roles = self.snapshot().roles().clone();
        let mut sources = BTreeMap::new();
        for default in roles.defaults_of(self.backend.role, self.backend.database.id) {
            // No privilege check: it was done when ALTER ROLE or ALTER DATABASE stored this default.
            if let Err(error) = self.apply_setting(&default.name, Some(&default.value), is_local) {
                self.outbox.notices.push(error.with_severity(Severity::Warning));
                continue;
            }
            let source = match (default.database, default.role) {
                (Some(_), Some(_)) => "database user",
                (Some(_), None) => "database",
                (None, Some(_)) => "user",
                (None, None) => "global",
            };
            sources.insert(default.name.to_lowercase(), source);
        }

        for (name, value) in start_options::startup_settings(&startup.parameters)? {
            self.view().check_setting_privilege(&name, self.settings.session_roles().user)?;
            super::quota_settings::check_not_group_setting(&name)?;
            self.apply_setting(&name, Some(&value), is_local)?;
            if is_audit_setting(&name) {
                audit::log_setting_change(self.backend, self.settings, &name, Some(&value));
            }
            sources.insert(name.to_lowercase(), "client");
        }

        self.settings.save_reset_values(sources);

        // The client gets every reported setting once, with its final value.
        self.outbox.parameter_changes = self.settings.reported();
        Ok(())
    }

    /// Applies the values of ALTER SYSTEM, `in_hot_standby` and the quotas to the session, if they have changed since
    /// its last statement.
    pub(crate) fn reload_system_settings(&mut self) {
        let cluster = self.catalog.current();
        if cluster.is_standby() != self.settings.parsed.in_hot_standby {
            let change = self.settings.set_in_hot_standby(cluster.is_standby());
            self.outbox.parameter_changes.extend(change);
        }

        if self.settings.has_applied(&cluster) {
            return;
        }

        self.backend.resources.reload_limits(&cluster);
        let base = self.gateway.config().pd.base_settings();
        if let Some(changes) = self.settings.apply_alter_system_values(&cluster, base) {
            self.outbox.parameter_changes.extend(changes);
            // The search path may have changed.
            self.name_resolution.schema_changes += 1;
        }
    }

    /// Runs SET or RESET. `single` means that it is alone in its message and outside of a transaction.
    pub(crate) fn run_set(&mut self, set: &SetStatement, single: bool) -> SqlResult<()> {
        if !single {
            // Open the implicit transaction, so that the change is rolled back if a later statement fails.
            self.transaction().get_or_begin_transaction()?;
        } else if set.local {
            self.outbox.warn(SqlState::NO_ACTIVE_SQL_TRANSACTION, "SET LOCAL can only be used in transaction blocks");
            return Ok(());
        }

        match (set.assignment.name.as_deref(), set.assignment.value.as_deref()) {
            (Some(name), None) if guc_flags_of(name).any(|flag| flag == "NO_RESET") => {
                Err(sql_error!(FEATURE_NOT_SUPPORTED, "parameter \"{name}\" cannot be reset"))
            }
            (Some(name), Some(value)) if is_transaction_mode_setting(name) => {
                let applies =
                    self.transaction.in_block() || self.statement.is_in_function() || in_implicit_block(self.backend);
                self.transaction().set_mode_from_setting(name, value, applies)
            }
            (Some(name), value) => self.assign_setting(name, value, set.local),
            (None, _) => {
                self.reset_all();
                Ok(())
            }
        }
    }

    /// Changes a setting, for SET, RESET and `set_config`. A `value` of `None` resets it. With `local`, the change ends
    /// with the transaction.
    pub(crate) fn assign_setting(&mut self, name: &str, value: Option<&str>, local: bool) -> SqlResult<()> {
        self.view().check_may_set_in_session(name, self.settings.session_roles().user)?;

        // A text search configuration is stored under its qualified name, so that a later search path cannot change it.
        let configuration = match value {
            Some(value) if name.eq_ignore_ascii_case(TEXT_SEARCH_CONFIG_SETTING) => {
                Some(resolve_text_search_config(&self.snapshot(), value)?)
            }
            _ => None,
        };
        self.apply_setting(name, configuration.as_deref().or(value), local)?;
        if is_audit_setting(name) {
            audit::log_setting_change(self.backend, self.settings, name, value);
        }

        if let Some(value) = value.filter(|_| name.eq_ignore_ascii_case(SEED_SETTING)) {
            self.set_random_seed(parse_seed(value)?)?;
        }

        // A plain SET inside a function outlasts that function's own SET clause for the same name.
        if !local {
            self.settings.keep_after_function_exit(name);
        }
        if let Some(value) = value {
            self.notify_if_setting_ignored(name, value);
        }
        Ok(())
    }

    /// Changes a setting without a check of the user's privilege.
    pub fn apply_setting(&mut self, name: &str, value: Option<&str>, local: bool) -> SqlResult<()> {
        if let Some(value) = value {
            self.settings.check_room_for(name, value)?;
        }

        let of_identity = as_role_setting_name(name);
        // Save the old values first, so that a rollback can restore them.
        self.transaction.save_settings_for_rollback(self.settings);

        let changes = match (of_identity, value) {
            (Some(setting), _) => {
                let identity = self.view().identity_after_set_role(setting, value)?;
                self.settings.switch_identity(identity, self.snapshot().roles())
            }
            (None, Some(value)) => Vec::from_iter(self.settings.set(name, value)?),
            (None, None) => Vec::from_iter(self.settings.reset(name)?),
        };

        self.settings.count_memory();
        self.outbox.parameter_changes.extend(changes);
        self.transaction.update_timeout_timer(self.settings, self.gateway, self.backend);
        // Names may resolve differently under another role or search path.
        if of_identity.is_some() || name.eq_ignore_ascii_case(SEARCH_PATH_SETTING) {
            self.name_resolution.schema_changes += 1;
        }

        // Unlike SET LOCAL, a plain SET is also part of the values that remain after COMMIT.
        if !local {
            self.transaction.record_non_local_setting(name, self.settings);
        }
        Ok(())
    }

    /// Sends a notice if the setting has no effect and `value` is not its default; once for each setting and session.
    pub(crate) fn notify_if_setting_ignored(&mut self, name: &str, value: &str) {
        let Some(default) = ignored_setting_default(name) else { return };
        let is_default = value == default || parse_bool(value).is_some_and(|on| parse_bool(default) == Some(on));
        if !is_default && self.backend.noted_settings.lock().insert(name.to_lowercase()) {
            self.outbox.inform(format!("parameter \"{}\" has no effect in FlareDB", name.to_lowercase()));
            self.statement.note_irreversible_effect();
        }
    }

    pub(crate) fn reset_all(&mut self) {
        self.name_resolution.schema_changes += 1;
        self.transaction.save_settings_for_rollback(self.settings);
        // The values that remain after COMMIT are kept apart from those of SET LOCAL, and must be reset too.
        if let Some(changed) = self.transaction.as_open_mut().and_then(|open| open.settings.as_mut()) {
            changed.committed.reset_all(self.settings);
        }

        let audit_settings = self.settings.audit_settings_to_reset();
        let changes = self.settings.reset_all();
        for name in audit_settings {
            audit::log_setting_change(self.backend, self.settings, name, None);
        }

        self.transaction.update_timeout_timer(self.settings, self.gateway, self.backend);
        self.outbox.parameter_changes.extend(changes);
    }

    /// Seeds `random`. Fails with 22023 unless `seed` is from -1 to 1.
    pub(crate) fn set_random_seed(&mut self, seed: f64) -> SqlResult<()> {
        pg::Builtin::seed_random(seed)?;
        // The generator belongs to the thread.
        gateway::thread::pin_session();
        self.settings.is_seeded = true;
        self.statement.note_irreversible_effect();
        Ok(())
    }
}
