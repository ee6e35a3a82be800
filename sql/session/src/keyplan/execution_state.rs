//! The execution context of a key plan: a simple statement compiled to direct key accesses.

use std::sync::Arc;

use catalog::{
    Table,
    error::SqlResult,
    planted::PlantedSlot,
    types::{Datum, FormatSettings},
};
use gateway::sequence::Sequences;
use scalar::Env;
use table::{
    constraint::{ConstraintEnforcer, ConstraintState, EventQueue, RowChange},
    reader::Reader,
    write::{ConflictCheck, InsertLocks, PendingKeys, RowIds, RowLocking, Target, WriteOptions},
};

/// The context in which a key plan (a statement compiled to direct key accesses) runs.
pub struct ExecutionState<'a> {
    /// Reads table rows for the statement. Its KV transaction also buffers the statement's writes.
    pub reader: Reader,
    /// The parameter values.
    pub params: &'a [Datum],
    /// When the transaction began, in microseconds since 1970 UTC.
    pub now_us: i64,
    /// The session's format settings.
    pub settings: &'a FormatSettings,
    /// Whether the transaction continues after this statement, so that constraint errors must be raised now rather than
    /// at commit.
    pub eager: bool,
    /// Whether an UPDATE or DELETE may read its row from a local follower ([`kv::Txn::get_speculative`]). The commit
    /// then verifies that the row was not stale. After an error the statement is retried without this flag.
    pub may_speculate: bool,
    /// Whether the statement may read at any instant of its run, as under READ COMMITTED.
    pub may_read_newest: bool,
    /// How rows are locked before they are changed. `None` means no locks: the commit follows at once and detects
    /// conflicts.
    pub locking: Option<RowLocking>,
    /// The state for enforcing foreign keys and deferrable constraints; `None` if the statement affects none.
    pub links: Option<ConstraintState>,
    /// The source of hidden row ids, for tables without a primary key.
    pub row_ids: &'a RowIds,
    /// The session's sequences.
    pub sequences: &'a Arc<Sequences>,
    /// The bug that a test has injected into the gateway, if any, to check that the simulator finds it.
    pub plant: PlantedSlot,
}

impl ExecutionState<'_> {
    /// Returns how to lock a table's rows. `None` if only this transaction can see the table, so it needs no locks.
    pub fn locking(&self, storage_id: u64) -> Option<&RowLocking> {
        self.locking.as_ref().filter(|_| !self.reader.is_unpublished(storage_id))
    }

    /// Returns the options for writing a table's rows.
    pub fn options(&self, storage_id: u64) -> WriteOptions<'_> {
        // Choose when conflicts with other transactions are found. A speculative transaction has read rows without
        // locks, so only its commit can verify them.
        let conflict_check = match self.locking(storage_id) {
            Some(_) if self.may_speculate && self.reader.main().is_speculative() => ConflictCheck::AtCommit,
            Some(locking) => ConflictCheck::Locked(locking),
            None if self.eager => ConflictCheck::Read,
            None => ConflictCheck::AtCommit,
        };
        WriteOptions { conflict_check, settings: self.settings, plant: self.plant }
    }

    /// Returns how the foreign keys of these new rows save lock requests.
    pub async fn insert_locks(&self, target: &Target, rows: &[Vec<Datum>]) -> InsertLocks {
        match (&self.links, self.locking(target.table.storage_id)) {
            (Some(state), Some(_)) => {
                ConstraintEnforcer { reader: &self.reader, state }.insert_locks(target, rows).await
            }
            _ => InsertLocks::default(),
        }
    }

    /// Runs the duplicate check of these inserted rows now, if it was left to the commit. Fails with 23505 for a
    /// duplicate key. Does nothing without [`Self::links`].
    pub async fn verify_inserted_keys(&self, target: &Target, rows: &[Vec<Datum>]) -> SqlResult<()> {
        let Some(state) = &self.links else { return Ok(()) };
        let storage_id = target.table.storage_id;
        let is_left_to_commit = matches!(self.options(storage_id).conflict_check, ConflictCheck::AtCommit);
        if !is_left_to_commit || self.reader.is_unpublished(storage_id) {
            return Ok(());
        }

        let mut keys = PendingKeys::of_inserted_rows(target, rows, self.settings)?;
        keys.verify(target, self.reader.txn(storage_id), ConflictCheck::Locked(&state.locking)).await
    }

    /// Enforces foreign keys and deferrable constraints for `count` written rows. `change(i)` returns the i-th change.
    pub async fn enforce_constraints<'r>(
        &self,
        table: &Table,
        count: usize,
        change: impl Fn(usize) -> RowChange<'r>,
    ) -> SqlResult<()> {
        let Some(state) = &self.links else { return Ok(()) };
        let enforcer = ConstraintEnforcer { reader: &self.reader, state };
        let mut queue = Box::new(EventQueue::new(&state.spill));
        for position in 0..count {
            enforcer.queue_row(&mut queue, table, change(position))?;
        }

        Box::pin(enforcer.enforce(&mut queue, self.settings)).await
    }

    /// Returns the environment for evaluating expressions over a row.
    pub fn env<'b>(&'b self, row: &'b [Datum]) -> Env<'b> {
        Env { row, params: self.params, now_us: self.now_us, settings: self.settings }
    }
}
