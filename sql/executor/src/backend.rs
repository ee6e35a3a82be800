//! The traits through which the executor calls back into its session: to wait, check for cancellation and take locks.

use std::{any::Any, future::Future, pin::Pin, time::Duration};

use catalog::{Table, error::SqlResult, table_locks::Mode, types::FormatSettings};
use pg::Value;
use table::{
    constraint::{ConstraintState, EventQueue, foreign},
    load::LoadWriter,
    reader::Reader,
};

use crate::{LocatorKeys, trigger::TriggerQueue};

/// The session's services for a running statement. They are called only on the session's thread.
pub trait Backend: WriteBackend {
    /// Blocks the session's thread until `future` completes. If the statement is interrupted meanwhile, fails with the
    /// error of [`Backend::check_interrupts`].
    fn block_on(&self, future: Pin<&mut (dyn Future<Output = ()> + '_)>) -> SqlResult<()>;
    /// Fails if the statement must stop: with 57014 after a cancel or timeout, 57P01 after the session was terminated,
    /// and 53200 if the statement needs more memory than the process has left.
    fn check_interrupts(&self) -> SqlResult<()>;
    /// Returns whether other sessions on this node are active, so that a large scan should run at low priority.
    fn has_busy_neighbours(&self) -> bool;
    /// Returns the value of the setting `flaredb.distribute`.
    fn distribution(&self) -> planner::plan::ColumnarMode {
        planner::plan::ColumnarMode::Off
    }
    /// Returns the row keys of the hashed `ctid`s that the transaction has computed.
    fn locator_keys(&self) -> SqlResult<LocatorKeys>;
    /// Monotonic time, for EXPLAIN ANALYZE.
    fn elapsed(&self) -> Duration;
    /// Returns the source of the rows that `scan` reads, as of `txn`. Fails with 0A000 for a system table whose
    /// contents FlareDB does not implement.
    fn system_table(
        &self,
        scan: &planner::plan::SystemScan,
        txn: &kv::Txn,
    ) -> SqlResult<Box<dyn catalog::system_table::SystemSource>>;
    /// Returns the number of the next rows of `scan`, and their values, row by row. There are none at its end.
    fn fetch_past(&self, _scan: &planner::plan::PastScan, _cursor: &mut PastCursor) -> SqlResult<(usize, Vec<Value>)> {
        Err(catalog::error::SqlError::internal("a table of the past is read without a session"))
    }
}

/// How far a scan of a table of the past has come.
#[derive(Default)]
pub struct PastCursor {
    /// If the scan is to start over: the values of its keys, in order.
    pub restart: Option<Vec<Value>>,
    /// What the session keeps between its batches.
    pub state: Option<Box<dyn Any + Send>>,
}

/// The session's services for statements that write or lock rows.
pub trait WriteBackend {
    /// Locks the tables with these ids until the transaction ends. Returns the state needed to enforce constraints,
    /// including a catalog snapshot that is up to date once the locks are held.
    fn lock_tables(&self, tables: &[(u32, Mode)]) -> SqlResult<ConstraintState>;
    /// Makes `reader` see the uncommitted tables and their indexes as they are now. A function of the statement may
    /// have indexed or rewritten one since the reader was made.
    fn with_unpublished_tables(&self, reader: Reader) -> SqlResult<Reader>;
    /// Returns the session's settings for the input and output of values, such as its time zone.
    fn settings(&self) -> FormatSettings;
    /// Allocates the hidden row id that serves as the key of a new row in a table without a primary key.
    fn next_row_id(&self) -> SqlResult<i64>;
    /// Announces that each `nextval` from now on is the first of `count` calls for its sequence; 0 if that is unknown.
    /// Returns the previous count.
    fn expect_nextval_calls(&self, count: usize) -> usize;
    /// Runs a foreign key action, such as ON DELETE CASCADE. The AFTER triggers that it causes are added to `queue`,
    /// and do not fire yet.
    fn run_action(&self, statement: foreign::Statement, queue: &mut Option<Box<TriggerQueue>>) -> SqlResult<()>;
    /// Returns the oid of the current user, which a function of the running statement may have changed.
    fn current_user(&self) -> u32;
    /// Runs `trigger` as the role with the oid `role`, which was the current user when it was queued.
    fn run_trigger_as(&self, role: u32, trigger: &mut dyn FnMut() -> SqlResult<()>) -> SqlResult<()>;
    /// Returns whether the statement runs inside of another one.
    fn is_nested(&self) -> bool;
    /// Begins a load of files into `table`; `None` if the table does not allow one. `may_stage` also allows loading
    /// into an existing, empty table. Set it only if the transaction commits right after this statement.
    fn begin_load(&self, table: &Table, may_stage: bool) -> SqlResult<Option<LoadWriter>>;
    /// Makes the rows of a finished load of files part of the transaction. Then runs their `checks`, because the
    /// statement's own snapshot does not see these rows. The parent tables must be locked.
    fn end_load(&self, checks: &mut EventQueue) -> SqlResult<()>;
}

impl dyn Backend + '_ {
    /// Blocks on a future and returns its output; see [`Backend::block_on`].
    #[inline(always)]
    pub fn wait<T>(&self, future: impl Future<Output = T>) -> SqlResult<T> {
        // The future is pinned where it is, because one of `kv` has kilobytes and an async block would copy it twice.
        let mut future = std::pin::pin!(future);
        let mut output = None;
        let store_output = std::future::poll_fn(|context| {
            output = Some(std::task::ready!(future.as_mut().poll(context)));
            std::task::Poll::Ready(())
        });

        self.block_on(std::pin::pin!(store_output))?;
        output.ok_or_else(|| catalog::error::SqlError::internal("a wait ended before its future"))
    }
}
