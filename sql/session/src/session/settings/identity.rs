//! The roles that a session acts as (manual: SET ROLE, SET SESSION AUTHORIZATION, CREATE FUNCTION).
//!
//! ```text
//!   login role ── SET SESSION AUTHORIZATION ──► session user ── SET ROLE ──► role ── SECURITY DEFINER ──► current user
//! ```
//!
//! The first two steps are settings, so a rollback undoes them. The last step lasts until the SECURITY DEFINER function
//! returns. Roles are remembered by oid, so a session never switches to a new role that reuses a name.

use std::collections::BTreeMap;

use catalog::{
    CatalogSnapshot,
    access::denied,
    error::{Severity, SqlError, SqlResult, SqlState},
};
use gateway::config::{ClientAccess, Startup};
use pg::settings::Assignment;

use super::{
    Identity, ROLE, SEARCH_PATH, SEED, SESSION_AUTHORIZATION, Settings, TEXT_SEARCH, default_of_ignored,
    identity_setting, ignored_settings::switch, needs_superuser, start_options, values::seed,
};
use crate::session::{Session, transaction::Transaction};

/// The `pg_proc.oid` of `setseed`.
const SETSEED: u32 = 1599;

impl Transaction {
    /// Seeds `random`. Fails with 22023 unless `seed` is from -1 to 1.
    pub(crate) fn set_seed(&mut self, seed: f64) -> SqlResult<()> {
        pg::AnalyzerCatalog::new().inquire(SETSEED, &[pg::Value::Float8(seed)], &[])?;
        self.routines.is_seeded = true;
        self.note_lasting_effect();
        Ok(())
    }
}

impl Settings {
    /// Fails with 42501 within a security-restricted operation. `action` completes "cannot …".
    pub(crate) fn check_unrestricted(&self, action: &str) -> SqlResult<()> {
        match self.is_restricted() {
            true => Err(denied(format!("cannot {action} within security-restricted operation"))),
            false => Ok(()),
        }
    }
}

impl Session {
    /// Initialises a new session's settings: the defaults of its database and role, then those of the startup packet.
    pub(crate) fn begin_settings(&mut self, startup: &Startup) -> SqlResult<()> {
        self.reload_system_settings();
        for (name, value) in self.gateway.client_access().into_iter().flat_map(ClientAccess::settings) {
            self.settings.put(name, value);
        }
        self.assign_setting(SESSION_AUTHORIZATION, None, false)?;
        let (roles, mut sources) = (self.snapshot().roles().clone(), BTreeMap::new());
        for default in roles.defaults_of(self.backend.role, self.backend.database.id) {
            // No privilege check: it was done when ALTER ROLE or ALTER DATABASE stored this default.
            if let Err(error) = self.apply_setting(&default.name, Some(&default.value), false) {
                self.outbox.add_notice(error.with_severity(Severity::Warning));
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
        for (name, value) in start_options::all(&startup.parameters)? {
            self.check_setting_privilege(&name, self.settings.actor().user)?;
            self.apply_setting(&name, Some(&value), false)?;
            sources.insert(name.to_lowercase(), "client");
        }
        let locale = self.snapshot().database_locale(self.backend.database.id);
        self.settings.set_locale(locale);
        self.settings.begin(sources);
        self.outbox.truncate_parameter_changes(0);
        self.outbox.add_parameter_changes(self.settings.reported());
        Ok(())
    }

    /// Changes a setting, for SET, RESET and `set_config`. A `value` of `None` resets it. With `local`, the change ends
    /// with the transaction.
    pub(crate) fn assign_setting(&mut self, name: &str, value: Option<&str>, local: bool) -> SqlResult<()> {
        self.check_setting(name, self.settings.actor().user)?;
        let is_configuration = name.eq_ignore_ascii_case(TEXT_SEARCH);
        let configuration = value
            .filter(|_| is_configuration)
            .map(|value| text_search_configuration(&self.snapshot(), value))
            .transpose()?;
        self.apply_setting(name, configuration.as_deref().or(value), local)?;
        if let Some(value) = value.filter(|_| name.eq_ignore_ascii_case(SEED)) {
            self.transaction.set_seed(seed(value)?)?;
        }
        if !local {
            self.settings.keep_after_frames(name);
        }
        value.into_iter().for_each(|value| self.note_ignored_setting(name, value));
        Ok(())
    }

    /// Sends a notice if the setting has no effect and `value` is not its default; once for each setting and session.
    pub(crate) fn note_ignored_setting(&mut self, name: &str, value: &str) {
        let Some(default) = default_of_ignored(name) else { return };
        let is_default = value == default || switch(value).is_some_and(|on| switch(default) == Some(on));
        if !is_default && self.backend.noted_settings.lock().insert(name.to_lowercase()) {
            let message = format!("parameter \"{}\" has no effect in FlareDB", name.to_lowercase());
            self.outbox.add_notice(SqlError::notice(Severity::Notice, SqlState::SUCCESS, message));
            self.transaction.note_lasting_effect();
        }
    }

    /// Changes a setting without a check of the user's privilege.
    pub fn apply_setting(&mut self, name: &str, value: Option<&str>, local: bool) -> SqlResult<()> {
        let of_identity = identity_setting(name);
        self.transaction.before_setting(&self.settings);
        let changes = match (of_identity, value) {
            (Some(setting), _) => {
                let identity = self.new_identity(setting, value)?;
                self.settings.switch_identity(identity, self.snapshot().roles())
            }
            (None, Some(value)) => Vec::from_iter(self.settings.set(name, value)?),
            (None, None) => Vec::from_iter(self.settings.reset(name)?),
        };
        self.outbox.add_parameter_changes(changes);
        if of_identity.is_some() || name.eq_ignore_ascii_case(SEARCH_PATH) {
            self.schema_changes += 1;
        }
        if !local {
            self.transaction.after_setting(name, &self.settings);
        }
        Ok(())
    }

    /// Checks that `user` may change a setting in a running session. Fails with 42501 without the privilege, and with
    /// 55P02 for a setting that is fixed at login.
    pub(crate) fn check_setting(&self, name: &str, user: u32) -> SqlResult<()> {
        self.check_setting_privilege(name, user)?;
        if super::descriptions::context_of(name).ends_with("backend") {
            let message = format!("parameter \"{}\" cannot be set after connection start", name.to_lowercase());
            return Err(SqlError::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, message));
        }
        Ok(())
    }

    /// Fails with 42501 if the setting requires a superuser and `user` is not one.
    fn check_setting_privilege(&self, name: &str, user: u32) -> SqlResult<()> {
        match needs_superuser(name) && !self.snapshot().roles().is_superuser(user) {
            true => Err(denied(format!("permission denied to set parameter \"{}\"", name.to_lowercase()))),
            false => Ok(()),
        }
    }

    /// Returns the session's roles after SET ROLE or SET SESSION AUTHORIZATION to `name`. Fails with 22023 for an
    /// unknown role, and with 42501 for one that the session may not switch to.
    fn new_identity(&self, setting: &str, name: Option<&str>) -> SqlResult<Identity> {
        if self.settings.definer().is_some() {
            return Err(denied(format!("cannot set parameter \"{setting}\" within security-definer function")));
        }
        let (catalog, login) = (self.snapshot(), self.backend.role);
        let session_user = self.settings.identity().session_user;
        let Some(name) = name.filter(|name| setting != ROLE || *name != "none") else {
            let role = self
                .settings
                .first_identity()
                .role
                .filter(|role| name.is_none() && catalog.is_member(session_user, *role));
            return Ok(if setting == ROLE {
                Identity { session_user, role }
            } else {
                Identity { session_user: login, role: None }
            });
        };
        let missing = || SqlError::new(SqlState::INVALID_PARAMETER_VALUE, format!("role \"{name}\" does not exist"));
        let role = catalog.roles().named(name).ok_or_else(missing)?.oid;
        match setting {
            ROLE if catalog.is_member(session_user, role) => Ok(Identity { session_user, role: Some(role) }),
            ROLE => Err(denied(format!("permission denied to set role \"{name}\""))),
            _ if role == login || catalog.roles().is_superuser(login) => {
                Ok(Identity { session_user: role, role: None })
            }
            _ => Err(denied(format!("permission denied to set session authorization \"{name}\""))),
        }
    }

    /// Returns whether SET LOCAL can take effect. Outside of a transaction block, raises a warning and returns `false`.
    pub(crate) fn can_set_local(&mut self, single: bool) -> SqlResult<bool> {
        if single {
            let message = "SET LOCAL can only be used in transaction blocks";
            self.outbox.add_notice(SqlError::notice(Severity::Warning, SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
            return Ok(false);
        }
        self.open(false).map(|_| true)
    }

    /// Applies a function's SET clauses (`name=value`) and its SECURITY DEFINER user, if any. Returns the depth to pass
    /// to [`Settings::leave_frames`], which undoes them.
    pub(crate) fn enter_frame(&mut self, settings: &[String], user: Option<u32>) -> SqlResult<usize> {
        // Let the transaction save its settings for rollback now. If a SET inside the function triggered that later,
        // the saved copy would include the function's temporary values.
        self.transaction.before_setting(&self.settings);
        let (depth, catalog) = (self.settings.frames(), self.snapshot());
        let (mut values, mut identities) = (Vec::new(), Vec::new());
        for (name, value) in settings.iter().filter_map(|setting| setting.split_once('=')) {
            self.check_setting(name, user.unwrap_or(catalog.user()))?;
            match identity_setting(name) {
                Some(setting) => identities.push((setting, value)),
                None if name == TEXT_SEARCH => values.push((name, text_search_configuration(&self.snapshot(), value)?)),
                None => values.push((name, value.to_owned())),
            }
        }
        let user = user.map(|user| (user, catalog.roles().name_of(user)));
        let entered = self.settings.enter_frame(&values, user).and_then(|()| {
            identities.into_iter().try_for_each(|(setting, name)| -> SqlResult<()> {
                let identity = self.new_identity(setting, Some(name))?;
                self.settings.switch_identity_in_frame(identity, catalog.roles());
                Ok(())
            })
        });
        entered.inspect_err(|_| self.settings.leave_frames(depth)).map(|()| depth)
    }

    /// Validates the SET clauses in `sql`, which creates or alters a function or a procedure. A role or a text search
    /// configuration that does not exist causes a notice, and with `is_strict` also an error.
    pub(crate) fn check_routine_settings(&mut self, sql: &str, is_strict: bool) -> SqlResult<()> {
        let Some(parsed) = pg::parse(sql).unwrap_or_default().pop() else { return Ok(()) };
        for Assignment { name, value } in Assignment::of_routine(&parsed)? {
            let (Some(name), Some(value)) = (name, value) else { continue };
            self.check_setting(&name, self.settings.actor().user)?;
            let (kind, found) = match identity_setting(&name) {
                Some(setting) => ("role", self.new_identity(setting, Some(&value)).map(drop)),
                None if name == TEXT_SEARCH => {
                    ("text search configuration", text_search_configuration(&self.snapshot(), &value).map(drop))
                }
                None => {
                    self.settings.clone().set(&name, &value)?;
                    continue;
                }
            };
            if found.as_ref().is_err_and(|error| error.sqlstate == SqlState::INVALID_PARAMETER_VALUE) {
                let message = format!("{kind} \"{value}\" does not exist");
                self.outbox.add_notice(SqlError::notice(Severity::Notice, SqlState::UNDEFINED_OBJECT, message));
            }
            if is_strict {
                found?;
            }
        }
        Ok(())
    }

    /// Begins a security-restricted operation, in which the code of a table's owner runs as that owner whoever has
    /// asked for it. Returns the depth to pass to [`Settings::leave_frames`].
    pub(crate) fn enter_restricted(&mut self, owner: u32) -> SqlResult<usize> {
        self.enter_frame(&[], Some(owner)).inspect(|_| self.settings.restrict())
    }
}

/// Returns the qualified name of a text search configuration. Fails with 22023 if it does not exist.
pub(in crate::session) fn text_search_configuration(catalog: &CatalogSnapshot, name: &str) -> SqlResult<String> {
    if let Some(built_in) = pg::languages::named(name) {
        return Ok(built_in.to_owned());
    }
    let parts = catalog::oids::split_name(name);
    let inside = |schema: &str, name: &str| {
        let mut all = catalog.of_kind(pg::ObjectKind::TextSearchConfiguration);
        let found = all.find(|known| known.schema == schema && known.name == name)?;
        Some(format!("{}.{}", pg::quoted(&found.schema), pg::quoted(&found.name)))
    };
    let found = match &parts[..] {
        [schema, name] => inside(schema, name),
        [name] => catalog.searched().schemas().find_map(|schema| inside(schema, name)),
        _ => None,
    };
    found.ok_or_else(|| {
        let message = format!("invalid value for parameter \"default_text_search_config\": \"{name}\"");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
    })
}

/// Fails with 42501 unless the user may cancel or terminate the sessions of the role `target`.
pub(crate) fn check_signal(catalog: &CatalogSnapshot, target: &str, terminate: bool) -> SqlResult<()> {
    let (verb, what, done) =
        if terminate { ("terminate", "process", "terminated") } else { ("cancel", "query", "canceled") };
    let may = |role: u32| catalog.acts_as(catalog.user(), role);
    match catalog.roles().named(target) {
        _ if catalog.is_superuser() => Ok(()),
        Some(role) if !role.superuser && (may(role.oid) || may(catalog::role::SIGNAL_BACKEND)) => Ok(()),
        Some(role) if !role.superuser => Err(denied(format!(
            "must be a member of the role whose {what} is being {done} or member of pg_signal_backend"
        ))),
        _ => Err(denied(format!("must be a superuser to {verb} superuser {what}"))),
    }
}
