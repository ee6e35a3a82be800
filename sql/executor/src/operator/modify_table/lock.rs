//! Locks the old rows of UPDATE, DELETE and MERGE, and finds out whether they have changed since the snapshot.

use std::collections::VecDeque;

use bytes::Bytes;
use catalog::{error::SqlResult, planted::Planted};
use kv::{LockedRow, OnLocked, OwnChange, RowLockMode, Txn};
use pg::WriteKind;
use planner::plan::{ColumnId, ModifyTable, NodeKind, OldRow, Plan, ResultTable, RowIdentity, WriteCommand};
use planner::triggers::Operation;
use table::{
    dead_rows::is_dead,
    write::locking::{RowVersion, concurrent_change, known_version},
};

use super::{ModifyTableCall, UNBATCHED_ROWS};
use crate::{
    execution::LockingRead,
    operator::row_buffer::{BATCH_ROWS, row_address},
};

/// The lock state of the rows that a ModifyTable node processes.
#[derive(Default)]
pub(super) struct RowLocks {
    pub current: LockState,
    /// The lock state of each read-ahead row that a batched request has covered.
    pub ahead: VecDeque<LockState>,
    /// The maximum number of rows in the next batched lock request: twice the number in the previous batch.
    batch_size: Option<usize>,
    /// The transaction of the last batched lock request, with its number of write buffer flushes ([`Txn::spill_count`])
    /// at that time. A later flush makes the request's results stale.
    last_request: Option<(Txn, u64)>,
    /// The keys of rows that were locked for a write but not written.
    pub unwritten: Vec<Bytes>,
    /// The keys of rows that were processed without a lock (optimistic mode): the first `BATCH_ROWS` and the latest
    /// one. If the statement fails, these rows are checked for a concurrent write that may have caused the error.
    pub unlocked: Vec<Bytes>,
}

/// The progress of locking one row.
#[derive(Default)]
pub(super) enum LockState {
    #[default]
    None,
    /// A batched request has locked the row. The row still has to be checked for changes since the snapshot.
    Granted(RowLockMode, LockedRow),
    /// The row is locked, and the current input row has been updated to its newest version.
    Current(RowLockMode),
}

impl RowLocks {
    pub fn note_request(&mut self, txn: &Txn) {
        self.last_request = Some((txn.clone(), txn.spill_count()));
    }

    fn has_spilled_since_request(&self) -> bool {
        self.last_request.as_ref().is_some_and(|(txn, spills)| txn.spill_count() != *spills)
    }
}

/// Returns the lock mode for an update whose new values are not known yet: the stronger mode if SET assigns a key
/// column.
pub(super) fn mode_by_columns(table: &ResultTable) -> RowLockMode {
    if table.assigns_key { RowLockMode::KeyWrite } else { RowLockMode::NoKeyWrite }
}

/// Decides whether the scan below an UPDATE or DELETE may lock its row in the request that reads it, which saves a
/// round trip. The scan must have no filter, so that only a row to be written gets locked.
pub(super) fn locking_read(node: &ModifyTable, plan: &Plan) -> LockingRead {
    let mode = match node.kind {
        WriteKind::Update => RowLockMode::NoKeyWrite,
        WriteKind::Delete => RowLockMode::KeyWrite,
        _ => return LockingRead::None,
    };
    // Lock during the read only if the statement has no subqueries, and no volatile or user-defined functions. Those
    // may block, so they must run before the row is locked, as in PostgreSQL.
    let is_pure =
        !node.effects.is_volatile && !node.effects.calls_users && plan.subplans.is_empty() && plan.ctes.is_empty();
    match &*node.input.kind {
        NodeKind::Scan(scan) if is_pure && node.relation.table.is_some() && scan.filter.is_empty() => {
            LockingRead::Wanted(node.input.id, mode)
        }
        _ => LockingRead::None,
    }
}

impl ModifyTableCall<'_, '_> {
    /// Loads the next input row. Rows are read ahead and locked in batches, unless a function could notice the early
    /// locks.
    pub(super) fn next_row(&mut self) -> SqlResult<bool> {
        let node = self.node;
        if !self.state.locks.ahead.is_empty() && self.state.locks.has_spilled_since_request() {
            self.state.locks.ahead.clear();
        }
        if self.state.row_number > 1
            && self.state.rows.len() == 0
            && self.state.write_ahead.is_none()
            && node.kind != WriteKind::Insert
        {
            self.try_begin_write_ahead()?;
        }
        if self.state.write_ahead.as_ref().is_some_and(|ahead| ahead.current_rows.is_empty()) {
            self.advance_batch()?;
        }
        if self.state.locks.ahead.is_empty() && !self.is_written_ahead(0) && self.may_read_ahead() {
            let count = self.lock_batch_rows();
            self.state.rows.fill(&node.input, self.execution, count);
            if self.state.rows.len() > usize::from(self.state.unfinished_updates.is_empty()) {
                self.verify_keys(false)?;
                match &node.old_row {
                    OldRow::Stored { row, value, .. } => self.lock_batch(row, *value)?,
                    _ => self.prefetch_conflicts()?,
                }
            }
        }
        self.state.locks.current = self.state.locks.ahead.pop_front().unwrap_or_default();
        let has_row = self.state.rows.next(&node.input, self.execution)?;
        if let LockingRead::Granted(mode) = std::mem::take(&mut self.execution.state.writes.locking_read) {
            self.state.locks.current = LockState::Current(mode);
        }
        Ok(has_row)
    }

    /// Returns whether the buffered row at position `at` is already written, and so needs no lock.
    fn is_written_ahead(&self, at: usize) -> bool {
        matches!(self.state.write_ahead.as_ref().and_then(|ahead| ahead.current_rows.get(at)), Some(Some(row)) if row.is_written)
    }

    fn may_read_ahead(&self) -> bool {
        let node = self.node;
        let effects = self.node.effects;
        let has_use = match node.old_row {
            OldRow::Stored { .. } => !self.state.is_optimistic || self.needs_store_request(self.session.reader.main()),
            _ => node.on_conflict.is_some() && node.relation.table.is_some(),
        };
        let interleaves = || {
            effects.is_observed
                || (effects.is_volatile && node.scalars().iter().any(|scalar| pg::is_volatile(scalar.expr())))
        };
        has_use
            && (self.state.row_number >= UNBATCHED_ROWS || (self.state.is_only_write && !effects.is_observed))
            && (node.input.is_repeatable || !effects.is_volatile || !interleaves())
    }

    /// Returns whether a request to the stores is needed to find out if this statement has already changed a row. It is
    /// needed if the statement can reach a row twice, and the transaction has flushed writes from its local buffer.
    fn needs_store_request(&self, txn: &Txn) -> bool {
        let may_repeat = matches!(self.node.old_row, OldRow::Stored { may_repeat: true, .. });
        (may_repeat || self.node.effects.is_observed || !self.state.is_only_write) && txn.has_spilled()
    }

    fn needs_lock(&self, table: &ResultTable) -> bool {
        let reader = &self.session.reader;
        let storage_id = table.table().storage_id;
        !(self.state.is_optimistic || reader.is_unpublished(storage_id))
            || self.needs_store_request(reader.txn(storage_id))
    }

    /// Locks the buffered input rows in one request. Stops at the first row that another transaction has locked.
    fn lock_batch(&mut self, identity: &RowIdentity, value: ColumnId) -> SqlResult<()> {
        let reader = &self.session.reader;
        let input = &self.node.input;
        let available = self
            .state
            .write_ahead
            .as_ref()
            .map_or(self.state.rows.len(), |ahead| ahead.current_rows.len().min(BATCH_ROWS));
        let mut count = available.min(self.state.locks.batch_size.unwrap_or(BATCH_ROWS));
        let mut requests = Vec::with_capacity(count);
        let mut places = Vec::with_capacity(count);
        let mut batch_txn = None;
        for at in 0..count {
            let column = |column| self.state.rows.value(input, at, column);
            let Some((oid, key)) = row_address(column(identity.table_oid), column(identity.key)) else { continue };
            let table = self.result_table(oid)?;
            let txn = reader.txn(table.table().storage_id);
            // Ignore errors here. They are raised when the row itself is processed.
            if !self.is_written_ahead(at)
                && self.needs_lock(&table)
                && !is_dead(&key)
                && std::ptr::eq(*batch_txn.get_or_insert(txn), txn)
                && let Ok(Some(mode)) = self.expected_mode(&table, at, &key, value)
            {
                requests.push((key, mode));
                places.push(at);
            }
        }
        let txn = batch_txn.unwrap_or(reader.main());
        let rows = self.execution.wait(self.session.constraints.locking.lock_free_prefix(txn, &requests, false))?;
        count = places.get(rows.len()).map_or(count, |blocked| blocked + 1);
        let locks = &mut self.state.locks;
        locks.note_request(txn);
        locks.batch_size = Some(2 * count);
        locks.ahead.resize_with(count, LockState::default);
        for ((at, (_, mode)), row) in places.into_iter().zip(requests).zip(rows) {
            locks.ahead[at] = LockState::Granted(mode, row);
        }
        Ok(())
    }

    /// Predicts the lock mode that a buffered input row will need, so that it can be locked in a batch. Returns `None`
    /// if the row needs no lock, or if the prediction would have to run functions with side effects.
    fn expected_mode(
        &mut self,
        table: &ResultTable,
        at: usize,
        key: &Bytes,
        value: ColumnId,
    ) -> SqlResult<Option<RowLockMode>> {
        let node = self.node;
        let is_pure = !node.effects.is_volatile && !node.effects.calls_users;
        let mut action = node.actions.iter().find(|action| action.is_matched);
        if action.is_some_and(|action| action.condition.is_some()) {
            self.state.rows.peek(&node.input, at, self.execution);
            action = if is_pure { self.choose_action(true)? } else { None };
        }
        Ok(match action.map(|action| &action.command) {
            Some(WriteCommand::Delete) => Some(RowLockMode::KeyWrite),
            Some(WriteCommand::Update(_)) if !table.triggers(Operation::Update).before.is_empty() => {
                Some(mode_by_columns(table))
            }
            Some(WriteCommand::Update(assignments)) if table.assigns_key && is_pure => {
                self.state.rows.peek(&node.input, at, self.execution);
                let change =
                    self.evaluate_set_list(table, key.clone(), self.stored_row(table, key, value)?, assignments)?;
                Some(table.target.update_lock(&[change]))
            }
            // The new values cannot be computed in advance here. To choose the lock mode, assume that a key column
            // changes if it is assigned a volatile expression.
            Some(WriteCommand::Update(assignments)) if table.assigns_key => {
                let descriptor = table.table();
                let keys = || descriptor.key.iter().copied().chain(table::write::locking::unique_columns(descriptor));
                let is_drawn = assignments
                    .iter()
                    .any(|(at, new)| keys().any(|key| key == table.positions[*at]) && pg::is_volatile(new.expr()));
                Some(if is_drawn { RowLockMode::KeyWrite } else { RowLockMode::NoKeyWrite })
            }
            Some(WriteCommand::Update(_)) => Some(RowLockMode::NoKeyWrite),
            _ => None,
        })
    }

    /// In optimistic mode, records that this row is processed without a lock. Call it before evaluating any expression
    /// on the row: if the expression fails, the row is checked for a concurrent write that may explain the error.
    pub(super) fn note_unlocked(&mut self, key: &Bytes) {
        if self.state.is_optimistic {
            self.state.locks.unlocked.truncate(BATCH_ROWS);
            self.state.locks.unlocked.push(key.clone());
        }
    }

    /// Locks the current row, waiting if necessary, and returns whether the row has changed since it was read. It may
    /// be called again for the same row, to take a stronger lock or to detect changes made by triggers.
    pub(super) fn lock(&mut self, table: &ResultTable, key: &Bytes, mode: RowLockMode) -> SqlResult<RowVersion> {
        if is_dead(key) {
            return Err(concurrent_change());
        }
        let plant = self.session.constraints.plant;
        Ok(match self.newest_version(table, key, mode)? {
            RowVersion::Updated(new_key, _) if new_key == *key && plant.has(Planted::SkipRecheck) => {
                RowVersion::Unchanged
            }
            RowVersion::Updated(new_key, _) if new_key != *key && plant.has(Planted::LoseMovedRow) => {
                RowVersion::Absent
            }
            RowVersion::SelfModified(OwnChange::ThisStatement) if plant.has(Planted::UpdateTwice) => {
                RowVersion::Unchanged
            }
            version => version,
        })
    }

    fn newest_version(&mut self, table: &ResultTable, key: &Bytes, mode: RowLockMode) -> SqlResult<RowVersion> {
        let txn = self.session.reader.txn(table.table().storage_id);
        let locking = &self.session.constraints.locking;
        let own_change = txn.own_change(key);
        let of_own =
            |change| if change == OwnChange::None { RowVersion::Unchanged } else { RowVersion::SelfModified(change) };
        if !self.needs_lock(table) {
            return Ok(of_own(own_change.unwrap_or_default()));
        }
        let is_known = own_change.is_some() || !self.state.locks.has_spilled_since_request();
        let (held_mode, mut row) = match std::mem::replace(&mut self.state.locks.current, LockState::Current(mode)) {
            LockState::Current(held_mode) if held_mode >= mode && is_known => {
                self.state.locks.current = LockState::Current(held_mode);
                return Ok(of_own(own_change.unwrap_or_default()));
            }
            LockState::Current(_) => return Ok(of_own(self.request_lock(txn, key, mode)?.own_change)),
            LockState::Granted(held_mode, row) if held_mode >= mode && is_known => (held_mode, row),
            LockState::Granted(..) => (mode, self.request_lock(txn, key, mode)?),
            LockState::None
                if let Some(change) = own_change
                    && self.is_locked_unchanged(txn, key, mode) =>
            {
                return Ok(of_own(change));
            }
            LockState::None => {
                self.run_postponed_work()?;
                (mode, self.request_lock(txn, key, mode)?)
            }
        };
        self.state.locks.current = LockState::Current(held_mode);
        row.own_change = own_change.unwrap_or(row.own_change);
        match txn.read_ts_taken().and_then(|snapshot| known_version(snapshot, &row)) {
            Some(version) => Ok(version),
            None => self.execution.wait(locking.version(
                txn,
                table.table(),
                key,
                row,
                &locking.request(held_mode, OnLocked::Wait),
            )),
        }
    }

    /// Returns whether the transaction already holds a sufficient lock on the row, and the row is unchanged since the
    /// snapshot.
    ///
    /// The lock of SELECT FOR UPDATE is sufficient only if the transaction commits right after this statement.
    /// Otherwise a write lock is needed, because only that makes another transaction's ON CONFLICT DO NOTHING wait.
    fn is_locked_unchanged(&self, txn: &Txn, key: &Bytes, mode: RowLockMode) -> bool {
        let needed = match (self.execution.state.writes.commit_follows, mode) {
            (true, RowLockMode::NoKeyWrite) => RowLockMode::NoKeyUpdate,
            (true, _) => RowLockMode::Update,
            (false, _) if txn.own(key).is_some() => mode,
            (false, _) => return false,
        };
        txn.locked_version(key, needed).zip(txn.read_ts_taken()).is_some_and(|(version, snapshot)| version <= snapshot)
    }

    fn request_lock(&mut self, txn: &Txn, key: &Bytes, mode: RowLockMode) -> SqlResult<LockedRow> {
        if self.state.locks.has_spilled_since_request() {
            self.state.locks.ahead.clear();
        }
        self.state.locks.note_request(txn);
        let lock = self.session.constraints.locking.request(mode, OnLocked::Wait);
        Ok(self.execution.wait(txn.lock_rows(std::slice::from_ref(key), &lock))?.pop().unwrap_or_default())
    }

    /// Records a row that was locked for a write but then left unchanged. Its lock is later downgraded, so that another
    /// transaction's ON CONFLICT DO NOTHING need not wait for it.
    pub(super) fn record_unwritten(&mut self, key: Bytes) {
        self.state.unverified_size.0 += 1;
        if !self.execution.state.writes.commit_follows {
            self.state.locks.unwritten.push(key);
        }
    }

    pub(super) fn release_unwritten(&mut self) -> SqlResult<()> {
        let keys = std::mem::take(&mut self.state.locks.unwritten);
        if keys.is_empty() {
            Ok(())
        } else {
            self.execution.backend.wait(self.session.reader.main().downgrade_unwritten(&keys))
        }
    }
}
