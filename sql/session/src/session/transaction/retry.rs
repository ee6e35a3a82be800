//! Internal retries after a conflict: an attempt that the client never sees must leave nothing in the session.
//!
//! A rollback undoes what belongs to the transaction. Every other effect of a statement is handled in one of two ways:
//!
//! - [`Session::roll_back_for_retry`] restores it from a [`RetryCheckpoint`]: notices, `currval`, the names of custom
//!   settings.
//! - It is a *lasting effect*, such as a session's advisory lock or a FETCH from a held cursor. The statement is then
//!   not retried, and the client gets the error.
//!
//! The second way is the default: a session function or a nested command has a lasting effect unless it is listed here
//! or in [`executor::plan_cache::is_repeatable_function`].

use catalog::error::SqlError;
use gateway::sequence::CurrentValues;
use pg::{
    control::{ControlStatement, TransactionControl},
    settings::ModeScope,
};

use super::{FunctionAndTriggerState, Transaction};
use crate::{
    plan::PlanKind,
    session::{
        Session,
        audit::AuditPosition,
        protocol::portal::{CursorHoldState, Portal},
        settings::Values,
    },
};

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

/// The session's state before the first attempt of a transaction, as far as a rollback does not restore it.
pub(crate) struct RetryCheckpoint {
    /// The numbers of unsent notices, of commands and of functions.
    notice_counts: (usize, usize),
    /// The number of unsent ParameterStatus messages.
    parameter_status_count: usize,
    settings: Values,
    sequence_currvals: CurrentValues,
    unnamed_cursor_count: u64,
    audit_position: AuditPosition,
}

impl Transaction {
    /// Returns whether the transaction that has failed with `error` may run again without the client's knowledge.
    pub(crate) fn may_retry(&self, error: &SqlError) -> bool {
        error.is_retryable() && !self.has_lasting_effect
    }

    /// Records that the client's message has had an effect that [`Session::roll_back_for_retry`] cannot undo.
    pub(crate) fn note_irreversible_effect(&mut self) {
        self.has_lasting_effect = true;
    }

    /// Returns whether a portal's expressions and those of its tables have no lasting effect. Triggers are left out.
    pub(crate) fn is_portal_retry_safe(&self, portal: &Portal) -> bool {
        !self.routines.is_seeded && portal.plan.queries().iter().all(|query| query.is_repeatable())
    }
}

impl Session {
    /// Records the state to which [`Session::roll_back_for_retry`] returns. No response may be sent between the two
    /// calls.
    pub(crate) fn take_retry_checkpoint(&self) -> RetryCheckpoint {
        // The patterns name every field, so that a new one does not compile without a decision about retries.
        let Session {
            backend,
            settings,
            transaction,
            outbox,
            audit,
            // A change of these is a lasting effect, except for the cursors that a rollback closes.
            prepared_statements: _,
            portals: _,
            // These are caches, or belong to the client's message.
            node: _,
            gateway: _,
            catalog: _,
            request_in_progress: _,
            copy_in: _,
            statement_deadline: _,
            last_completed_simple_statement: _,
            name_resolution: _,
        } = self;
        let FunctionAndTriggerState {
            unnamed_cursors,
            // A change of these is a lasting effect.
            origin: _,
            is_seeded: _,
            // A retry has another start timestamp.
            snapshot_exporter: _,
            // These end with the command that sets them.
            is_in_vacuum: _,
            ddl_commands: _,
            // Only the start of a worker sets this.
            apply_role: _,
        } = &transaction.routines;

        RetryCheckpoint {
            notice_counts: (outbox.notice_count(), backend.notice_count()),
            parameter_status_count: outbox.parameter_change_count(),
            settings: settings.values(),
            sequence_currvals: backend.sequences.current_values(),
            unnamed_cursor_count: *unnamed_cursors,
            audit_position: audit.position,
        }
    }

    /// Rolls back a failed attempt, and removes its other traces from the session.
    pub(crate) fn roll_back_for_retry(&mut self, checkpoint: &RetryCheckpoint) {
        let RetryCheckpoint {
            notice_counts: _,
            audit_position: _,
            parameter_status_count: changes,
            settings,
            sequence_currvals: sequences,
            unnamed_cursor_count: unnamed_cursors,
        } = checkpoint;

        self.rollback();
        self.discard_notices_since(checkpoint);
        self.outbox.truncate_parameter_changes(*changes);
        self.settings.remove_custom_not_in(settings);
        self.backend.sequences.restore(sequences);
        self.transaction.routines.unnamed_cursors = *unnamed_cursors;
    }

    /// Drops the notices that were raised since `checkpoint`, and keeps the audit log from repeating its lines.
    pub(crate) fn discard_notices_since(&mut self, checkpoint: &RetryCheckpoint) {
        let (command_notices, function_notices) = checkpoint.notice_counts;
        self.outbox.truncate_notices(command_notices);
        self.backend.truncate_notices(function_notices);
        self.audit.position = checkpoint.audit_position;
    }

    /// Records that a function moves or closes the portal `name`. That lasts unless a rollback closes the portal.
    pub(crate) fn note_portal_moved_or_closed(&mut self, name: &str) {
        if self.portals.get(name).is_some_and(|portal| portal.hold == CursorHoldState::Held || portal.cursor.is_none())
        {
            self.transaction.note_irreversible_effect();
        }
    }
}
