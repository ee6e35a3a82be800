//! Read-ahead for the cursors that a function reads row by row.
//!
//! Resuming a query costs more than computing a row of it. So the cursor stores a batch of rows, provided that nobody
//! can tell when they were computed.

use catalog::error::SqlResult;
use pg::host::is_about_row;

use crate::session::{Session, query::running::ExecutorRowSource};

/// The number of rows that a cursor returns before it reads ahead. A further row can be costly to find, and many
/// functions want only the first few.
const ROWS_BEFORE_READ_AHEAD: u64 = 16;
/// The most rows that a cursor computes at a time.
const MAX_READ_AHEAD_ROWS: u64 = 128;

impl ExecutorRowSource {
    /// Stores further rows of a cursor that has passed all its stored ones, if its query allows that. The error of such
    /// a row is raised when the cursor reaches it.
    pub(crate) fn read_ahead(&mut self, session: &mut Session) -> SqlResult<()> {
        let ExecutorRowSource { query, running: Some(running), rows, .. } = self else { return Ok(()) };
        // Computing rows early must be unobservable: they may depend only on the parameters and the snapshot, and have
        // no side effects.
        if rows.position() < ROWS_BEFORE_READ_AHEAD
            || rows.position() != rows.count()
            || !*running.may_read_ahead.get_or_insert_with(|| query.statement().is_function_of_snapshot())
        {
            return Ok(());
        }

        // The batch grows with the rows read so far, which bounds the work wasted if the function stops early.
        rows.discard_passed();
        let mut left = rows.position().min(MAX_READ_AHEAD_ROWS);
        let outcome = running.fetch_rows(session, |executor, _| {
            left -= 1;
            rows.store(executor.row()).map(|()| left > 0)
        });

        // An error that a row has caused waits until the cursor reaches that row. Others, such as a cancel, are raised
        // now.
        match outcome {
            Err(error) if is_about_row(error.sqlstate.0) => running.deferred_error = Some(Box::new(error)),
            Err(error) => return Err(error),
            Ok(_) => {}
        }

        // The stored rows are valid only if their tables' definitions were still current after the read.
        session.state.transaction.check_schema_current(&session.catalog)
    }
}
