//! Runs a change of a column's type that copies the table before it locks it ([`ddl::table::rewrite`]).
//!
//! PostgreSQL first waits for the transactions that use the table. A copy beside them can fail where PostgreSQL does not:
//! over a value that one of them is replacing, or in a deadlock with one that asks for a stronger lock, as ANALYZE does.
//! So a failure before the lock is not reported. The statement lets go of all that it holds, waits for the lock, and
//! begins again:
//!
//! ```text
//!   copy ── any such failure ──► wait for the lock, release it ──► copy ── deadlock ──► lock ──► copy
//! ```
//!
//! The second copy blocks nobody either, so a value that is really wrong stops the table's users only during that wait.
//! Its error stands: all who use the table by then began after the statement, and would have waited for it in PostgreSQL.

use analyzer::ddl::Ddl;
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    table_locks::Mode,
};

use super::command::SchemaStatement;
use crate::session::{
    Session,
    state::{RunningStatement, Undo},
};

fn is_deadlock(error: &SqlError) -> bool {
    error.sqlstate == SqlState::DEADLOCK_DETECTED
}

impl Session {
    /// Runs and commits an ALTER TABLE that is its own transaction.
    pub(super) async fn alter_table_alone(&mut self, ddl: &Ddl, sql: &str) -> SqlResult<RunningStatement> {
        let statement = SchemaStatement::Ddl(ddl, sql);
        let mark = self.mark(Undo::Retry);
        let mut waits = 0;
        loop {
            let error = match self.run_schema_change(statement, true).await {
                Ok(completed) => return Ok(completed),
                Err(error) => error,
            };
            let may_be_premature = match waits {
                0 => is_deadlock(&error) || pg::host::is_about_row(error.sqlstate.0),
                1 => is_deadlock(&error),
                _ => false,
            };
            if !may_be_premature || !self.is_before_late_lock(ddl) || self.statement.has_lasting_effect {
                return Err(error);
            }

            self.roll_back_for_retry(&mark);
            self.transaction().begin_schema_change(statement).await?;
            waits += 1;
            // The last attempt keeps the lock, so that no further user can get in its way.
            if waits == 1 {
                self.roll_back_for_retry(&mark);
            }
        }
    }

    /// Returns whether the transaction has begun an online rewrite, and has not yet locked out the table's other users.
    fn is_before_late_lock(&self, ddl: &Ddl) -> bool {
        let Some(table) = ddl::locks::online(ddl, &self.snapshot()) else { return false };
        let held = self.state.transaction.fence.held(table);
        held.cover(Mode::ShareUpdateExclusive) && !held.cover(Mode::AccessExclusive)
    }
}
