//! Internal retries after a conflict: an attempt that the client never sees must leave nothing in the session.
//!
//! A rollback undoes what belongs to the transaction. Every other effect of a statement is handled in one of two ways:
//!
//! - [`Session::roll_back_for_retry`] restores it from a [`Mark`]: notices, `currval`, the names of custom settings.
//! - It is a *lasting effect*, such as a session's advisory lock or a FETCH from a held cursor. The statement is then
//!   not retried, and the client gets the error.
//!
//! The second way is the default: a session function or a nested command has a lasting effect unless it is listed here
//! or in [`executor::plan_cache::is_repeatable_function`].

use std::time::Duration;

use pg::{
    control::{ControlStatement, TransactionControl},
    settings::ModeScope,
};

use crate::{
    plan::PlanKind,
    session::{
        Session,
        state::{CursorHoldState, Mark, Portal},
    },
};

/// Maximum retries of a single statement after conflicts, before the error goes to the client.
pub(crate) const MAX_STATEMENT_RETRIES: u32 = 100;
/// The pauses before a statement is retried after a conflict.
pub(crate) const RETRY_BACKOFF: kv::Backoff = kv::Backoff::new(Duration::from_micros(500), Duration::from_millis(50));

/// Returns whether a command that a function issues leaves nothing behind once its transaction is rolled back.
pub(crate) fn is_retry_safe_command(kind: &PlanKind) -> bool {
    match kind {
        PlanKind::Empty | PlanKind::Utility | PlanKind::Define(_) | PlanKind::CreateAs(_) => true,
        PlanKind::Key(_) | PlanKind::Query(_) | PlanKind::Declare(_) | PlanKind::Explain(_) => true,
        PlanKind::InsertAsOf(_) => true,
        PlanKind::Control(statement) => match &**statement {
            ControlStatement::Transaction(TransactionControl::Modes(modes)) => modes.scope != ModeScope::Begin,
            ControlStatement::Transaction(control) => matches!(control, TransactionControl::ImportSnapshot(_)),
            ControlStatement::Notify { .. } | ControlStatement::Listen(_) | ControlStatement::Unlisten(_) => true,
            ControlStatement::Show(_) => true,
            ControlStatement::Discard(_) | ControlStatement::Deallocate(_) | ControlStatement::Close(_) => false,
        },
        PlanKind::Execute(_) | PlanKind::Prepare(_) | PlanKind::Fetch(_) | PlanKind::Copy(_) => false,
    }
}

impl Session {
    /// Records that a function moves or closes the portal `name`. That lasts unless a rollback closes the portal.
    pub(crate) fn note_portal_moved_or_closed(&mut self, name: &str) {
        if self
            .state
            .portals
            .get(name)
            .is_some_and(|portal| portal.hold == CursorHoldState::Held || portal.cursor.is_none())
        {
            self.statement.note_irreversible_effect();
        }
    }

    /// Returns whether a portal's expressions and those of its tables have no lasting effect. Triggers are left out.
    pub(crate) fn is_portal_retry_safe(&self, portal: &Portal) -> bool {
        !self.state.settings.is_seeded && portal.plan.queries().iter().all(|query| query.is_repeatable())
    }

    /// Rolls back a failed attempt, and removes its other traces from the session.
    pub(crate) fn roll_back_for_retry(&mut self, mark: &Mark) {
        self.rollback();
        self.undo_since(mark);
    }
}
