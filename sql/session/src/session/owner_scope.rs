//! Runs the code of a table as the table's owner, in a session of another role: for maintenance, and for subscriptions.
//!
//! Switching the user keeps the code from using the session's rights directly. It could still leave something behind
//! that the session, or the next owner's code, runs into. So the scope is a *security-restricted operation*:
//!
//! | the code | |
//! | --- | --- |
//! | changes the role or the session's user | is refused, as in a SECURITY DEFINER function |
//! | creates a temporary object or a held cursor; runs PREPARE, DEALLOCATE, CLOSE, DISCARD, LISTEN or UNLISTEN | is refused |
//! | changes a setting, or opens a cursor | is undone when the scope ends |
//! | queues a deferred trigger | is refused in maintenance; a subscription gives the trigger a scope of its own |

use std::collections::BTreeMap;

use catalog::{access::denied, error::SqlResult};

use super::{Session, settings::Values, state::ApplyRole};

/// Maintenance fixes the search path, so that its caller cannot choose what the names in the owner's functions mean.
const MAINTENANCE_PATH: &str = "search_path=pg_catalog, pg_temp";

/// What [`Session::leave_owner_scope`] puts back.
#[must_use]
pub struct OwnerScope {
    frame_depth: usize,
    /// `None` if the owner has the session's rights anyway.
    restriction: Option<Restriction>,
}

/// The state of a session at the start of a security-restricted operation.
struct Restriction {
    values: Values,
    /// The settings that the transaction would have left at its commit, if it has changed any.
    values_after_commit: Option<Values>,
    portal_names: Vec<String>,
}

impl Session {
    /// Makes this session the worker of a subscription. `settings` become its initial values, so RESET keeps them.
    pub fn become_worker(&mut self, apply_role: ApplyRole, settings: &[(&str, &str)]) -> SqlResult<()> {
        for (name, value) in settings {
            self.settings_editor().apply_setting(name, Some(value), false)?;
        }
        self.state.settings.save_reset_values(BTreeMap::new());
        self.state.replication.apply_role = Some(apply_role);
        Ok(())
    }

    /// Returns whether this session is a worker that runs the code of each table as its owner.
    pub fn applies_as_table_owners(&self) -> bool {
        self.state.replication.apply_role == Some(ApplyRole::TableOwner)
    }

    /// Makes a worker act as `owner`. Fails with 42501 unless the subscription's owner may SET ROLE to that role. In
    /// any other session, and with `run_as_owner`, the scope changes nothing.
    pub fn enter_apply_scope(&mut self, owner: u32) -> SqlResult<OwnerScope> {
        let catalog = self.snapshot();
        let worker = self.backend.role;
        let unrestricted = OwnerScope { frame_depth: self.state.settings.frame_depth(), restriction: None };
        if !self.applies_as_table_owners() || (owner == worker && catalog.user() == worker) {
            return Ok(unrestricted);
        }

        if !catalog.can_set_role(worker, owner) {
            let [worker, owner] = [worker, owner].map(|role| catalog.roles().name_of(role));
            return Err(denied(format!("role \"{worker}\" cannot SET ROLE to \"{owner}\"")));
        }
        if catalog.can_set_role(owner, worker) && !self.state.settings.is_security_restricted() {
            self.settings_editor().enter_function_frame(&[], Some(owner))?;
            return Ok(unrestricted);
        }
        self.enter_restricted_scope(owner, &[])
    }

    /// Runs `work` between [`Self::enter_apply_scope`] and [`Self::leave_owner_scope`].
    pub fn in_apply_scope<T>(&mut self, owner: u32, work: impl FnOnce(&mut Self) -> SqlResult<T>) -> SqlResult<T> {
        let scope = self.enter_apply_scope(owner)?;
        let result = work(self);
        self.leave_owner_scope(scope);
        result
    }

    /// Makes the session act as `owner`, whoever has asked for the maintenance of that role's table.
    pub(crate) fn enter_maintenance_scope(&mut self, owner: u32) -> SqlResult<MaintenanceScope> {
        let deferred_events = self.deferred_event_count();
        let scope = self.enter_restricted_scope(owner, &[MAINTENANCE_PATH.to_owned()])?;
        Ok(MaintenanceScope { scope, deferred_events, is_in_transaction: self.has_open_transaction() })
    }

    /// Ends the scope. Fails with 42501 if its code has queued a deferred trigger, which would run outside of it.
    pub(crate) fn leave_maintenance_scope(&mut self, maintenance: MaintenanceScope) -> SqlResult<()> {
        // An error may have rolled the transaction back, and with it settings from before the scope.
        let is_rolled_back = maintenance.is_in_transaction && !self.has_open_transaction();
        let rolled_back_values = is_rolled_back.then(|| self.state.settings.values());
        self.leave_owner_scope(maintenance.scope);
        if let Some(values) = rolled_back_values {
            let changes = self.state.settings.restore(&values);
            self.outbox.parameter_changes.extend(changes);
        }

        if self.deferred_event_count() > maintenance.deferred_events {
            return Err(denied("cannot fire deferred trigger within security-restricted operation"));
        }
        Ok(())
    }

    /// Makes the session act as `role`, for a deferred trigger that this role has queued. Fails with 42501 if SET
    /// CONSTRAINTS in another role's maintenance scope fires it, since that role would choose its settings.
    pub(crate) fn enter_deferred_trigger_scope(&mut self, role: u32) -> SqlResult<OwnerScope> {
        let frame_depth = self.state.settings.frame_depth();
        if !self.state.settings.trigger_needs_role_switch(role) {
            return Ok(OwnerScope { frame_depth, restriction: None });
        }

        if self.applies_as_table_owners() {
            let scope = self.enter_apply_scope(role)?;
            // SET CONSTRAINTS or the commit of a first copy may fire it within the scope of another owner.
            if scope.restriction.is_some() {
                self.settings_editor().reset_all();
            }
            return Ok(scope);
        }

        self.state.settings.check_not_security_restricted("fire deferred trigger")?;
        self.settings_editor().enter_function_frame(&[], Some(role))?;
        Ok(OwnerScope { frame_depth, restriction: None })
    }

    fn enter_restricted_scope(&mut self, owner: u32, settings: &[String]) -> SqlResult<OwnerScope> {
        let frame_depth = self.settings_editor().enter_function_frame(settings, Some(owner))?;
        self.state.settings.mark_security_restricted();

        // The values are taken within the frame. While they are shared, a change would have to copy them all.
        let values = self.state.settings.values();
        let changed = self.state.transaction.as_open_mut().and_then(|open| open.settings.as_ref());
        let values_after_commit = changed.map(|changed| changed.committed.clone());
        let portal_names = Vec::from_iter(self.state.portals.iter().map(|(name, _)| name.clone()));
        Ok(OwnerScope { frame_depth, restriction: Some(Restriction { values, values_after_commit, portal_names }) })
    }

    /// Gives the session its own role back, and undoes what the owner's code has done to it. Call it after an error too.
    pub fn leave_owner_scope(&mut self, scope: OwnerScope) {
        if let Some(restriction) = scope.restriction {
            self.state.settings.leave_function_frames(scope.frame_depth + 1);
            self.undo_changes_since(restriction);
        }
        self.state.settings.leave_function_frames(scope.frame_depth);
    }

    fn undo_changes_since(&mut self, Restriction { values, values_after_commit, portal_names }: Restriction) {
        let changes = self.state.settings.restore(&values);
        self.outbox.parameter_changes.extend(changes);
        self.state.transaction.update_timeout_timer(&self.state.settings, &self.gateway, &self.backend);

        if let Some(changed) = self.state.transaction.as_open_mut().and_then(|open| open.settings.as_mut()) {
            changed.committed = values_after_commit.unwrap_or_else(|| changed.rolled_back.clone());
        }
        self.state.portals.retain_named(&portal_names);
    }

    fn deferred_event_count(&mut self) -> usize {
        self.state.transaction.as_open_mut().map_or(0, |open| open.deferred.lock().count())
    }
}

/// What [`Session::leave_maintenance_scope`] puts back and checks.
#[must_use]
pub(crate) struct MaintenanceScope {
    scope: OwnerScope,
    deferred_events: usize,
    is_in_transaction: bool,
}
