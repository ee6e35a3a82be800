//! What a statement works with while it runs.

use std::sync::Arc;

use catalog::{
    Table,
    error::SqlResult,
    planted::Plant,
    types::{Datum, FormatSettings},
};
use table::{
    constraint::{ConstraintState, EventQueue, Integrity, RowChange},
    reader::Reader,
    write::{Certainty, RowIds, RowLocking, WriteOptions},
};

use crate::{scalar::Env, sequence::Sequences};

/// One statement's surroundings.
pub struct Work<'a> {
    /// Reads, and buffers writes.
    pub reader: Reader,
    /// The parameters.
    pub params: &'a [Datum],
    /// When the transaction began, in microseconds since 1970 UTC.
    pub now_us: i64,
    /// Of the session.
    pub settings: &'a FormatSettings,
    /// The transaction goes on after this statement: constraint errors are wanted now, not at its commit.
    pub eager: bool,
    /// The commit follows, and after an error the statement runs again without this flag: see [`kv::Txn::get_speculative`].
    pub may_speculate: bool,
    /// How rows are locked before they are changed. `None`: what has changed meanwhile is left to the commit, which follows.
    pub locking: Option<RowLocking>,
    /// What keeps foreign keys and deferrable constraints; `None` where the statement touches none.
    pub links: Option<ConstraintState>,
    /// For tables without a primary key.
    pub row_ids: &'a RowIds,
    /// The session's sequences.
    pub sequences: &'a Arc<Sequences>,
    /// The gateway's bug, if a test has planted one.
    pub plant: Plant,
}

impl Work<'_> {
    /// How rows of a table are locked. Those of a table that only this transaction knows need no locks.
    pub fn locking(&self, storage_id: u32) -> Option<&RowLocking> {
        self.locking.as_ref().filter(|_| !self.reader.is_unpublished(storage_id))
    }
    /// How the statement writes the rows of a table.
    pub fn options(&self, storage_id: u32) -> WriteOptions<'_> {
        let certainty = match self.locking(storage_id) {
            Some(_) if self.may_speculate && self.reader.main().is_speculative() => Certainty::AtCommit,
            Some(locking) => Certainty::Locked(locking),
            None if self.eager => Certainty::Read,
            None => Certainty::AtCommit,
        };
        WriteOptions { certainty, settings: self.settings, plant: self.plant }
    }
    /// Enforces foreign keys and deferrable constraints for `count` written rows, which `change` gives by their numbers.
    pub async fn enforce_constraints<'r>(
        &self,
        table: &Table,
        count: usize,
        change: impl Fn(usize) -> RowChange<'r>,
    ) -> SqlResult<()> {
        let Some(state) = &self.links else { return Ok(()) };
        let (integrity, mut queue) =
            (Integrity { reader: &self.reader, state }, Box::new(EventQueue::new(&state.spill)));
        (0..count).try_for_each(|at| integrity.queue_row(&mut queue, table, change(at)))?;
        Box::pin(integrity.enforce(&mut queue, self.settings)).await
    }
    /// For expressions over a row.
    pub fn env<'b>(&'b self, row: &'b [Datum]) -> Env<'b> {
        Env { row, params: self.params, now_us: self.now_us, settings: self.settings }
    }
}
