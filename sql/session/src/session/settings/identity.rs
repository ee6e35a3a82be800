//! The roles that a session acts as (manual: SET ROLE, SET SESSION AUTHORIZATION, CREATE FUNCTION).
//!
//! ```text
//!   login role ── SET SESSION AUTHORIZATION ──► session user ── SET ROLE ──► role ── SECURITY DEFINER ──► current user
//! ```
//!
//! The first two steps are settings, so a rollback undoes them. The last step lasts until the SECURITY DEFINER function
//! returns. Roles are remembered by oid, so a session never switches to a new role that reuses a name.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Roles,
    access::denied,
    error::{Severity, SqlError, SqlResult, SqlState, sql_bail, sql_error},
    snapshot::SessionRoles,
};
use pg::settings::Assignment;
use proto::wire::SessionStatus;

use super::{
    audit_settings::is_audit_setting,
    definitions::{
        IS_SUPERUSER_SETTING, POSITIONS, ROLE_SETTING, SESSION_AUTHORIZATION_SETTING, TEXT_SEARCH_CONFIG_SETTING,
        as_role_setting_name, needs_superuser,
    },
    store::{SessionIdentity, Settings},
};
use crate::session::{SessionView, SettingsEditor, audit};

impl SessionView<'_> {
    /// Checks that `user` may change a setting in a running session. Fails with 42501 without the privilege, and with
    /// 55P02 for a setting that is fixed at login.
    pub(crate) fn check_may_change_setting(&self, name: &str, user: u32) -> SqlResult<()> {
        self.check_setting_privilege(name, user)?;
        if super::descriptions::guc_context_of(name).ends_with("backend") {
            let message = format!("parameter \"{}\" cannot be set after connection start", name.to_lowercase());
            return Err(SqlError::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, message));
        }
        Ok(())
    }

    /// Like [`Self::check_may_change_setting`], for a value that only one session would have.
    pub(super) fn check_may_set_in_session(&self, name: &str, user: u32) -> SqlResult<()> {
        self.check_may_change_setting(name, user)?;
        super::quota_settings::check_not_group_setting(name)
    }

    /// Fails with 42501 if the setting requires a superuser and `user` is not one.
    pub(super) fn check_setting_privilege(&self, name: &str, user: u32) -> SqlResult<()> {
        if needs_superuser(name) && !self.snapshot().roles().is_superuser(user) {
            return Err(denied(format!("permission denied to set parameter \"{}\"", name.to_lowercase())));
        }
        Ok(())
    }

    /// Returns the session's roles after SET ROLE or SET SESSION AUTHORIZATION to `name`. Fails with 22023 for an
    /// unknown role, and with 42501 for one that the session may not switch to.
    pub(super) fn identity_after_set_role(&self, setting: &str, name: Option<&str>) -> SqlResult<SessionIdentity> {
        if self.settings.security_definer_role().is_some() {
            let is_restricted = self.settings.is_security_restricted();
            let place = if is_restricted { "security-restricted operation" } else { "security-definer function" };
            return Err(denied(format!("cannot set parameter \"{setting}\" within {place}")));
        }

        let catalog = self.snapshot();
        let login = self.backend.role;
        let session_user = if setting == ROLE_SETTING { self.settings.identity().session_user } else { login };
        let Some(name) = name.filter(|name| setting != ROLE_SETTING || *name != "none") else {
            // Each RESET returns to the role of the login, if that is still allowed. SET ROLE NONE does not.
            let login_role = self.settings.login_identity().role;
            let role = login_role.filter(|role| name.is_none() && catalog.can_set_role(session_user, *role));
            return Ok(SessionIdentity { session_user, role });
        };

        let missing = || sql_error!(INVALID_PARAMETER_VALUE, "role \"{name}\" does not exist");
        let role = catalog.roles().named(name).ok_or_else(missing)?.oid;
        match setting {
            ROLE_SETTING if catalog.can_set_role(session_user, role) => {
                Ok(SessionIdentity { session_user, role: Some(role) })
            }
            ROLE_SETTING => Err(denied(format!("permission denied to set role \"{name}\""))),
            _ if role == login || catalog.roles().is_superuser(login) => {
                Ok(SessionIdentity { session_user: role, role: None })
            }
            _ => Err(denied(format!("permission denied to set session authorization \"{name}\""))),
        }
    }
}

impl Settings {
    /// Returns true if an AFTER trigger that `role` has queued must not run as the current user.
    pub(crate) fn trigger_needs_role_switch(&self, role: u32) -> bool {
        role != self.session_roles().user
    }

    /// Returns the oid of the role that has called the innermost running SECURITY DEFINER function.
    pub(crate) fn invoker_role_oid(&self) -> u32 {
        let SessionIdentity { session_user, role } = self.identity();
        let mut definers = self.function_frames.iter().rev().filter_map(|frame| frame.security_definer_role.as_ref());
        definers.nth(1).map(|(oid, _)| *oid).or(role).unwrap_or(session_user)
    }

    pub(crate) fn identity(&self) -> SessionIdentity {
        self.values.session_user_and_role
    }

    pub(super) fn login_identity(&self) -> SessionIdentity {
        self.reset_values.session_user_and_role
    }

    pub(crate) fn session_roles(&self) -> SessionRoles {
        let SessionIdentity { session_user, role } = self.identity();
        let user = self.security_definer_role().map(|(oid, _)| *oid).or(role).unwrap_or(session_user);
        SessionRoles {
            user,
            session_user,
            row_security: self.parsed.row_security,
            replica: self.parsed.is_replica_role,
            restricts_views: self.parsed.restricts_views,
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

    pub(super) fn update_current_and_session_user(&mut self) {
        let [session, role] =
            [SESSION_AUTHORIZATION_SETTING, ROLE_SETTING].map(|name| self.values.builtin[POSITIONS[name]].as_str());
        let current =
            self.security_definer_role().map_or(if role == "none" { session } else { role }, |(_, name)| name);
        self.format.user = pg::User { current: current.into(), session: session.into(), ..Default::default() };
    }
}

impl SettingsEditor<'_> {
    /// Applies a function's SET clauses (`name=value`) and its SECURITY DEFINER user, if any. Returns the depth to pass
    /// to [`Settings::leave_function_frames`], which undoes them.
    pub(crate) fn enter_function_frame(&mut self, settings: &[String], user: Option<u32>) -> SqlResult<usize> {
        // Let the transaction save its settings for rollback now. If a SET inside the function triggered that later,
        // the saved copy would include the function's temporary values.
        self.transaction.save_settings_for_rollback(self.settings);
        let depth = self.settings.frame_depth();

        // `role` and `session_authorization` switch the user, so they are applied separately, after the other settings.
        let catalog = self.snapshot();
        let mut values = Vec::new();
        let mut identities = Vec::new();
        for (name, value) in settings.iter().filter_map(|setting| setting.split_once('=')) {
            self.view().check_may_set_in_session(name, user.unwrap_or(catalog.user()))?;
            match as_role_setting_name(name) {
                Some(setting) => identities.push((setting, value)),
                None if name == TEXT_SEARCH_CONFIG_SETTING => {
                    values.push((name, resolve_text_search_config(&self.snapshot(), value)?))
                }
                None => values.push((name, value.to_owned())),
            }
        }

        let user = user.map(|user| (user, catalog.roles().name_of(user)));
        let entered = self.settings.enter_function_frame(&values, user).and_then(|()| -> SqlResult<()> {
            for (setting, name) in identities {
                let identity = self.view().identity_after_set_role(setting, Some(name))?;
                self.settings.switch_identity_in_frame(identity, catalog.roles());
            }
            Ok(())
        });

        // The frame exists even after an error, and the caller then has no depth with which to leave it.
        if let Err(error) = entered {
            self.settings.leave_function_frames(depth);
            return Err(error);
        }

        for (name, value) in values.iter().filter(|(name, _)| is_audit_setting(name)) {
            audit::log_setting_change(self.backend, self.settings, name, Some(value));
        }
        Ok(depth)
    }

    /// Validates the SET clauses of a statement that creates or alters a function or a procedure. A role or a text
    /// search configuration that does not exist causes a notice, and with `is_strict` also an error.
    pub(crate) fn check_routine_settings(&mut self, parsed: &pg::ParsedStatement, is_strict: bool) -> SqlResult<()> {
        for Assignment { name, value } in Assignment::of_routine(parsed)? {
            let (Some(name), Some(value)) = (name, value) else { continue };
            self.view().check_may_set_in_session(&name, self.settings.session_roles().user)?;
            let without_reset = ["transaction_isolation", "transaction_read_only", "transaction_deferrable", "seed"];
            if is_strict && without_reset.contains(&name.as_str()) {
                sql_bail!(FEATURE_NOT_SUPPORTED, "parameter \"{name}\" cannot be set locally in functions");
            }

            let (kind, lookup) = match as_role_setting_name(&name) {
                Some(setting) => ("role", self.view().identity_after_set_role(setting, Some(&value)).map(drop)),
                None if name == TEXT_SEARCH_CONFIG_SETTING => {
                    ("text search configuration", resolve_text_search_config(&self.snapshot(), &value).map(drop))
                }
                None => {
                    // Setting the value on a copy validates it without changing the session.
                    self.settings.clone().set(&name, &value)?;
                    continue;
                }
            };

            if lookup.as_ref().is_err_and(|error| error.sqlstate == SqlState::INVALID_PARAMETER_VALUE) {
                let message = format!("{kind} \"{value}\" does not exist");
                self.outbox.notices.push(SqlError::notice(Severity::Notice, SqlState::UNDEFINED_OBJECT, message));
            }
            if is_strict {
                lookup?;
            }
        }
        Ok(())
    }
}

/// Returns the qualified name of a text search configuration. Fails with 22023 if it does not exist.
pub(in crate::session) fn resolve_text_search_config(catalog: &CatalogSnapshot, name: &str) -> SqlResult<String> {
    if let Some(built_in) = pg::languages::named(name) {
        return Ok(built_in.to_owned());
    }

    let parts = catalog::oids::split_name(name);
    let find_in_schema = |schema: &str, name: &str| {
        let mut configurations = catalog.of_kind(pg::ObjectKind::TextSearchConfiguration);
        let object = configurations.find(|object| object.schema == schema && object.name == name)?;
        Some(format!("{}.{}", pg::quoted(&object.schema), pg::quoted(&object.name)))
    };
    let qualified_name = match &parts[..] {
        [schema, name] => find_in_schema(schema, name),
        [name] => catalog.searched().schemas().find_map(|schema| find_in_schema(schema, name)),
        _ => None,
    };
    qualified_name.ok_or_else(|| {
        sql_error!(INVALID_PARAMETER_VALUE, "invalid value for parameter \"default_text_search_config\": \"{name}\"")
    })
}

/// Fails with 42501 unless the user may cancel or terminate the session `target`.
pub(crate) fn check_signal_privilege(
    catalog: &CatalogSnapshot,
    target: &SessionStatus,
    terminate: bool,
) -> SqlResult<()> {
    let (verb, noun, participle) =
        if terminate { ("terminate", "process", "terminated") } else { ("cancel", "query", "canceled") };
    let acts_as = |role: u32| catalog.acts_as(catalog.user(), role);

    match catalog.roles().of_session(target) {
        _ if catalog.is_superuser() => Ok(()),
        Some(role) if !role.superuser && (acts_as(role.oid) || acts_as(catalog::role::SIGNAL_BACKEND)) => Ok(()),
        Some(role) if !role.superuser => Err(denied(format!(
            "must be a member of the role whose {noun} is being {participle} or member of pg_signal_backend"
        ))),
        _ => Err(denied(format!("must be a superuser to {verb} superuser {noun}"))),
    }
}
