//! The SET clauses and SECURITY DEFINER users of running functions, which last until each function returns. Pure
//! logic, without I/O.

use std::sync::Arc;

use catalog::{Roles, access::denied, error::SqlResult};

use super::{
    definitions::{
        IS_SUPERUSER_SETTING, POSITIONS, ROLE_SETTING, SESSION_AUTHORIZATION_SETTING, SettingLocation,
        as_role_setting_name, find_setting_storage,
    },
    store::{FunctionFrame, SessionIdentity, Settings},
};

impl Settings {
    /// Returns the number of running functions with a SET clause or SECURITY DEFINER.
    pub(crate) fn frame_depth(&self) -> usize {
        self.function_frames.len()
    }

    /// Applies a function's SET clauses and SECURITY DEFINER user. Even after an error, the caller must undo them with
    /// `leave_function_frames`.
    pub(crate) fn enter_function_frame(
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
    pub(crate) fn leave_function_frames(&mut self, depth: usize) {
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

    /// Returns the oid and name of the owner of the innermost running SECURITY DEFINER function.
    pub(super) fn security_definer_role(&self) -> Option<&(u32, String)> {
        self.function_frames.iter().rev().find_map(|frame| frame.security_definer_role.as_ref())
    }

    /// Makes the innermost frame a security-restricted operation.
    pub(crate) fn mark_security_restricted(&mut self) {
        if let Some(frame) = self.function_frames.last_mut() {
            frame.is_security_restricted = true;
        }
    }

    /// Returns true within a security-restricted operation.
    pub(crate) fn is_security_restricted(&self) -> bool {
        self.function_frames.iter().any(|frame| frame.is_security_restricted)
    }

    /// Fails with 42501 within a security-restricted operation. `action` completes "cannot …".
    pub(crate) fn check_not_security_restricted(&self, action: &str) -> SqlResult<()> {
        if self.is_security_restricted() {
            return Err(denied(format!("cannot {action} within security-restricted operation")));
        }
        Ok(())
    }
}
