//! Holds back the answer to a commit that has given existing rows other constraints, until the rows have moved.
//!
//! The change is committed by then, and PD goes on moving if the wait ends early. A statement that is its own transaction
//! then fails, as an interrupted CREATE INDEX CONCURRENTLY does. But a client takes a failed COMMIT for a rollback, and
//! may repeat its writes. So COMMIT behaves as under PostgreSQL's synchronous replication: it ignores
//! `statement_timeout`, and succeeds with a warning if it is cancelled.

use std::sync::Arc;

use catalog::error::{Severity, SqlError, SqlResult, SqlState};
use gateway::{
    cancel::StatementGuard,
    placement::{Goal, OnMisplaced},
};

use crate::session::{Session, state::TransactionState};

const MESSAGE: &str = "the change is committed, but rows still lie outside of its constraints";
const HINT: &str = "PD goes on moving them, and flaredb.regions shows what is left. Set the constraints again to wait.";

/// The rows that a commit waits for.
pub(super) struct AwaitedMoves {
    goal: Goal,
    is_single: bool,
}

impl Session {
    /// Records that the open transaction is that of one statement, although its event triggers have run in it too.
    pub(crate) fn mark_moves_as_single(&mut self) {
        if let TransactionState::Open(open) = &mut self.state.transaction.state
            && let Some(pending) = &mut open.pending
        {
            Arc::make_mut(pending).moves.is_single = true;
        }
    }

    /// Returns the rows that the commit of the open transaction must wait for, if there are any.
    #[inline]
    pub(super) fn moves_to_await(&self) -> Option<Box<AwaitedMoves>> {
        let TransactionState::Open(open) = &self.state.transaction.state else { return None };
        let pending = open.pending.as_ref()?;
        let goal = pending.moves.goal(&pending.catalog)?;
        Some(Box::new(AwaitedMoves { goal, is_single: pending.moves.is_single }))
    }

    /// Waits for the moves of a transaction that has committed. A single statement fails with 57014 if it is cancelled,
    /// and with 55000 if the rows cannot move.
    pub(super) async fn await_moves(&mut self, moves: AwaitedMoves) -> SqlResult<()> {
        let AwaitedMoves { goal, is_single } = moves;
        let guard = self.view().guard();
        let guard = StatementGuard { deadline: guard.deadline.filter(|_| is_single), ..guard };
        let outcome = guard.run(self.gateway.await_placement(goal, OnMisplaced::Fail)).await;
        let Err(cause) = outcome else { return Ok(()) };

        // No other cause keeps its code, which could make a client repeat the transaction.
        let report = match cause.sqlstate {
            _ if cause.severity == Severity::Fatal => return Err(cause),
            _ if !is_single => SqlError::notice(Severity::Warning, SqlState::WARNING, MESSAGE),
            SqlState::QUERY_CANCELED => SqlError::new(SqlState::QUERY_CANCELED, MESSAGE),
            _ => SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, MESSAGE),
        };
        let report = report.with_detail(format!("The wait has ended: {}.", cause.message)).with_hint(HINT);
        if is_single {
            return Err(report);
        }
        self.outbox.notices.push(report);
        Ok(())
    }
}
