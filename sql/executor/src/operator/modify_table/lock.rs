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

use super::{INITIAL_UNBATCHED_ROWS, ModifyTableContext};
use crate::{
    execution::ReadAndLockState,
    operator::row_buffer::{BATCH_ROWS, table_oid_and_key},
};

/// The lock state of the rows that a ModifyTable node processes.
#[derive(Default)]
pub(super) struct RowLocks {
    pub current: RowLockProgress,
    /// The lock state of each read-ahead row that a batched request has covered.
    pub ahead: VecDeque<RowLockProgress>,
    /// The maximum number of rows in the next batched lock request: twice the number in the previous batch.
    lock_batch_size: Option<usize>,
    /// The transaction of the last batched lock request, with its number of write buffer flushes ([`Txn::spill_count`])
    /// at that time. A later flush makes the request's results stale.
    last_request_txn_and_spill_count: Option<(Txn, u64)>,
    /// The keys of rows that were locked for a write but not written.
    pub unwritten: Vec<Bytes>,
    /// The keys of rows that were processed without a lock (optimistic mode): the first `BATCH_ROWS` and the latest
    /// one. If the statement fails, these rows are checked for a concurrent write that may have caused the error.
    pub unlocked: Vec<Bytes>,
}

/// The progress of locking one row.
#[derive(Default)]
pub(super) enum RowLockProgress {
    #[default]
    None,
    /// A batched request has locked the row. The row still has to be checked for changes since the snapshot.
    Granted(RowLockMode, LockedRow),
    /// The row is locked, and the current input row has been updated to its newest version.
    Current(RowLockMode),
}

impl RowLocks {
    /// Records that locks are being requested in `txn`, so that a later flush of its write buffer can be detected.
    pub fn record_spill_count(&mut self, txn: &Txn) {
        self.last_request_txn_and_spill_count = Some((txn.clone(), txn.spill_count()));
    }

    fn has_txn_flushed_since_locking(&self) -> bool {
        self.last_request_txn_and_spill_count.as_ref().is_some_and(|(txn, spills)| txn.spill_count() != *spills)
    }
}

/// Returns the lock mode for an update whose new values are not known yet: the stronger mode if SET assigns a key
/// column.
pub(super) fn lock_mode_by_set_list(table: &ResultTable) -> RowLockMode {
    if table.assigns_key { RowLockMode::KeyWrite } else { RowLockMode::NoKeyWrite }
}

/// Decides whether the scan below an UPDATE or DELETE may lock its row in the request that reads it, which saves a
/// round trip. The scan must have no filter, so that only a row to be written gets locked.
pub(super) fn choose_read_and_lock(node: &ModifyTable, plan: &Plan) -> ReadAndLockState {
    let mode = match node.kind {
        WriteKind::Update => RowLockMode::NoKeyWrite,
        WriteKind::Delete => RowLockMode::KeyWrite,
        _ => return ReadAndLockState::None,
    };
    // Lock during the read only if the statement has no subqueries, and no volatile or user-defined functions. Those
    // may block, so they must run before the row is locked, as in PostgreSQL.
    let is_pure =
        !node.effects.is_volatile && !node.effects.calls_users && plan.subplans.is_empty() && plan.ctes.is_empty();
    match &*node.input.kind {
        NodeKind::Scan(scan) if is_pure && node.relation.table.is_some() && scan.filter.is_empty() => {
            ReadAndLockState::Wanted(node.input.id, mode)
        }
        _ => ReadAndLockState::None,
    }
}

impl ModifyTableContext<'_, '_> {
    /// Loads the next input row. Rows are read ahead and locked in batches, unless a function could notice the early
    /// locks.
    pub(super) fn next_input_row(&mut self) -> SqlResult<bool> {
        let node = self.node;
        // A flush of the write buffer makes the results of the last lock request stale.
        if !self.state.row_locks.ahead.is_empty() && self.state.row_locks.has_txn_flushed_since_locking() {
            self.state.row_locks.ahead.clear();
        }

        // A large UPDATE or DELETE switches to writing ahead: it sends whole batches of rows to the stores, without
        // locking them first.
        let is_between_batches = self.state.input_row_count > 1 && self.state.input_buffer.len() == 0;
        if is_between_batches && self.state.pipelined_writes.is_none() && node.kind != WriteKind::Insert {
            self.try_begin_pipelined_writes()?;
        }
        if self.state.pipelined_writes.as_ref().is_some_and(|writes| writes.current_rows.is_empty()) {
            self.write_batch_and_prepare_next()?;
        }

        // Once the last batch of locks is used up, read more rows, and lock them or look up their conflicts together.
        let next_row_index = 0;
        if self.state.row_locks.ahead.is_empty()
            && !self.is_row_already_written(next_row_index)
            && self.should_batch_input_rows()
        {
            let count = self.lock_batch_size();
            self.state.input_buffer.fill(&node.input, self.execution, count);
            // A single row gains nothing from a batch, unless its own request would end the postponed updates early.
            let min_batch_rows = if self.state.updates_awaiting_unique_keys.is_empty() { 2 } else { 1 };
            if self.state.input_buffer.len() >= min_batch_rows {
                // The earlier rows report their duplicate keys before any later row is locked.
                let at_commit = false;
                self.verify_unique_keys(at_commit)?;
                match &node.old_row {
                    OldRow::Stored { row, value, .. } => self.lock_batch(row, *value)?,
                    _ => self.prefetch_conflicts()?,
                }
            }
        }

        self.state.row_locks.current = self.state.row_locks.ahead.pop_front().unwrap_or_default();
        let has_row = self.state.input_buffer.next(&node.input, self.execution)?;

        // The scan may have locked the row in the request that read it.
        if let ReadAndLockState::Granted(mode) = std::mem::take(&mut self.execution.state.writes.read_and_lock_state) {
            self.state.row_locks.current = RowLockProgress::Current(mode);
        }
        Ok(has_row)
    }

    /// Returns whether the buffered row at `index` is already written, and so needs no lock.
    fn is_row_already_written(&self, index: usize) -> bool {
        let Some(pipelined_writes) = &self.state.pipelined_writes else { return false };
        matches!(pipelined_writes.current_rows.get(index), Some(Some(row)) if row.is_written)
    }

    /// Returns whether input rows should be read ahead, to lock them or look up their conflicts in one request.
    fn should_batch_input_rows(&self) -> bool {
        let node = self.node;
        let effects = self.node.effects;
        // A batch helps only if each row would need a request: to lock it, or to find the row that it conflicts with.
        let saves_requests = match node.old_row {
            OldRow::Stored { .. } => {
                !self.state.skips_row_locks || self.needs_remote_self_modified_check(self.write_context.reader.main())
            }
            _ => node.on_conflict.is_some() && node.relation.table.is_some(),
        };
        if !saves_requests {
            return false;
        }

        // The first rows go one by one if a function or another write of the statement could notice a batch.
        let is_unnoticed = self.state.is_only_writing_node && !effects.is_observed;
        if self.state.input_row_count < INITIAL_UNBATCHED_ROWS && !is_unnoticed {
            return false;
        }

        // Reading ahead runs the input's volatile calls early. That is harmless only if they cannot see the writes, and
        // if this node has no volatile calls of its own to alternate with them.
        if node.input.is_repeatable || !effects.is_volatile {
            return true;
        }
        !effects.is_observed && !node.scalars().iter().any(|scalar| pg::is_volatile(scalar.expr()))
    }

    /// Returns whether a request to the stores is needed to find out if this statement has already changed a row. It is
    /// needed if the statement can reach a row twice, and the transaction has flushed writes from its local buffer.
    fn needs_remote_self_modified_check(&self, txn: &Txn) -> bool {
        let may_repeat = matches!(self.node.old_row, OldRow::Stored { may_repeat: true, .. });
        (may_repeat || self.node.effects.is_observed || !self.state.is_only_writing_node) && txn.has_spilled()
    }

    /// Returns whether a row of `table` needs a lock request before it is written.
    fn needs_row_lock(&self, table: &ResultTable) -> bool {
        let reader = &self.write_context.reader;
        let storage_id = table.table().storage_id;
        // An optimistic statement leaves conflicts to the commit. An unpublished table is visible to no other
        // transaction.
        let can_skip_lock = self.state.skips_row_locks || reader.is_unpublished(storage_id);
        !can_skip_lock || self.needs_remote_self_modified_check(reader.txn(storage_id))
    }

    /// Locks the buffered input rows in one request. Stops at the first row that another transaction has locked.
    fn lock_batch(&mut self, identity: &RowIdentity, value: ColumnId) -> SqlResult<()> {
        let reader = &self.write_context.reader;
        let input = &self.node.input;
        let available_rows = match &self.state.pipelined_writes {
            Some(pipelined_writes) => pipelined_writes.current_rows.len().min(BATCH_ROWS),
            None => self.state.input_buffer.len(),
        };
        let mut count = available_rows.min(self.state.row_locks.lock_batch_size.unwrap_or(BATCH_ROWS));

        // One request serves one KV transaction: that of the first row that needs a lock.
        let mut requests = Vec::with_capacity(count);
        let mut row_indexes = Vec::with_capacity(count);
        let mut batch_txn = None;
        for index in 0..count {
            let column = |column| self.state.input_buffer.value(input, index, column);
            let Some((oid, key)) = table_oid_and_key(column(identity.table_oid), column(identity.key)) else {
                continue;
            };
            let table = self.open_result_table(oid)?;
            let txn = reader.txn(table.table().storage_id);
            // Ignore errors here. They are raised when the row itself is processed.
            if !self.is_row_already_written(index)
                && self.needs_row_lock(&table)
                && !is_dead(&key)
                && std::ptr::eq(*batch_txn.get_or_insert(txn), txn)
                && let Ok(Some(mode)) = self.predict_lock_mode(&table, index, &key, value)
            {
                requests.push((key, mode));
                row_indexes.push(index);
            }
        }

        let txn = batch_txn.unwrap_or(reader.main());
        let rows =
            self.execution.wait(self.write_context.constraints.locking.lock_free_prefix(txn, &requests, false))?;

        // The batch ends with the first row that could not be locked.
        count = row_indexes.get(rows.len()).map_or(count, |blocked| blocked + 1);

        // Keep the results for when each row's turn comes. The next batch may be twice as large as this one.
        let locks = &mut self.state.row_locks;
        locks.record_spill_count(txn);
        locks.lock_batch_size = Some(2 * count);
        locks.ahead.resize_with(count, RowLockProgress::default);
        for ((index, (_, mode)), row) in row_indexes.into_iter().zip(requests).zip(rows) {
            locks.ahead[index] = RowLockProgress::Granted(mode, row);
        }
        Ok(())
    }

    /// Predicts the lock mode that a buffered input row will need, so that it can be locked in a batch. Returns `None`
    /// if the row needs no lock, or if the prediction would have to run functions with side effects.
    fn predict_lock_mode(
        &mut self,
        table: &ResultTable,
        index: usize,
        key: &Bytes,
        value: ColumnId,
    ) -> SqlResult<Option<RowLockMode>> {
        let node = self.node;
        let is_pure = !node.effects.is_volatile && !node.effects.calls_users;
        let mut action = node.actions.iter().find(|action| action.is_matched);
        // Which action of MERGE applies depends on the row.
        if action.is_some_and(|action| action.condition.is_some()) {
            self.state.input_buffer.peek(&node.input, index, self.execution);
            let is_matched = true;
            action = if is_pure { self.choose_merge_action(is_matched)? } else { None };
        }

        // A delete or a change of a key column needs `KeyWrite`, which also conflicts with FOR KEY SHARE.
        let mode = match action.map(|action| &action.command) {
            Some(WriteCommand::Delete) => Some(RowLockMode::KeyWrite),
            // A BEFORE trigger may change the new values, so they cannot be computed in advance.
            Some(WriteCommand::Update(_)) if !table.triggers(Operation::Update).before.is_empty() => {
                Some(lock_mode_by_set_list(table))
            }
            Some(WriteCommand::Update(assignments)) if table.assigns_key && is_pure => {
                self.state.input_buffer.peek(&node.input, index, self.execution);
                let old = self.decode_stored_row(table, key, value)?;
                let change = self.evaluate_set_list(table, key.clone(), old, assignments)?;
                Some(table.target.update_lock(&[change]))
            }
            // The new values cannot be computed in advance here. To choose the lock mode, assume that a key column
            // changes if it is assigned a volatile expression.
            Some(WriteCommand::Update(assignments)) if table.assigns_key => {
                let descriptor = table.table();
                let keys = || descriptor.key.iter().copied().chain(table::write::locking::unique_columns(descriptor));
                let has_volatile_key = assignments.iter().any(|(column, new)| {
                    keys().any(|key| key == table.positions[*column]) && pg::is_volatile(new.expr())
                });
                Some(if has_volatile_key { RowLockMode::KeyWrite } else { RowLockMode::NoKeyWrite })
            }
            Some(WriteCommand::Update(_)) => Some(RowLockMode::NoKeyWrite),
            _ => None,
        };
        Ok(mode)
    }

    /// In optimistic mode, records that this row is processed without a lock. Call it before evaluating any expression
    /// on the row: if the expression fails, the row is checked for a concurrent write that may explain the error.
    pub(super) fn record_optimistically_read_row(&mut self, key: &Bytes) {
        if self.state.skips_row_locks {
            self.state.row_locks.unlocked.truncate(BATCH_ROWS);
            self.state.row_locks.unlocked.push(key.clone());
        }
    }

    /// Locks the current row, waiting if necessary, and returns whether the row has changed since it was read. It may
    /// be called again for the same row, to take a stronger lock or to detect changes made by triggers.
    pub(super) fn lock_current_row(
        &mut self,
        table: &ResultTable,
        key: &Bytes,
        mode: RowLockMode,
    ) -> SqlResult<RowVersion> {
        // The row is deleted, and only this snapshot still sees it, so it cannot be written.
        if is_dead(key) {
            return Err(concurrent_change());
        }

        // Planted bugs, which tests switch on to prove that their checkers notice them.
        let plant = self.write_context.constraints.plant;
        Ok(match self.lock_and_compare_version(table, key, mode)? {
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

    /// Locks the current row unless a sufficient lock is held, and compares its newest version with the snapshot's.
    fn lock_and_compare_version(
        &mut self,
        table: &ResultTable,
        key: &Bytes,
        mode: RowLockMode,
    ) -> SqlResult<RowVersion> {
        let txn = self.write_context.reader.txn(table.table().storage_id);
        let locking = &self.write_context.constraints.locking;
        let own_change = txn.own_change(key);
        let version_after =
            |change| if change == OwnChange::None { RowVersion::Unchanged } else { RowVersion::SelfModified(change) };
        if !self.needs_row_lock(table) {
            return Ok(version_after(own_change.unwrap_or_default()));
        }

        // After a flush of the write buffer, only the stores know whether this transaction has changed the row.
        let knows_own_change = own_change.is_some() || !self.state.row_locks.has_txn_flushed_since_locking();
        let (held_mode, mut row) =
            match std::mem::replace(&mut self.state.row_locks.current, RowLockProgress::Current(mode)) {
                // The row was locked and checked before, so only this transaction can have changed it since.
                RowLockProgress::Current(held_mode) if held_mode >= mode && knows_own_change => {
                    self.state.row_locks.current = RowLockProgress::Current(held_mode);
                    return Ok(version_after(own_change.unwrap_or_default()));
                }
                RowLockProgress::Current(_) => {
                    return Ok(version_after(self.request_row_lock(txn, key, mode)?.own_change));
                }
                RowLockProgress::Granted(held_mode, row) if held_mode >= mode && knows_own_change => (held_mode, row),
                RowLockProgress::Granted(..) => (mode, self.request_row_lock(txn, key, mode)?),
                RowLockProgress::None
                    if let Some(change) = own_change
                        && self.is_locked_unchanged(txn, key, mode) =>
                {
                    return Ok(version_after(change));
                }
                RowLockProgress::None => {
                    // This request may wait, so the earlier rows take their keys and report their errors first.
                    self.finish_postponed_key_checks()?;
                    (mode, self.request_row_lock(txn, key, mode)?)
                }
            };

        self.state.row_locks.current = RowLockProgress::Current(held_mode);
        row.own_change = own_change.unwrap_or(row.own_change);

        // The lock's reply usually tells whether the row is unchanged. Only a change by another transaction needs more
        // work.
        if let Some(version) = txn.read_ts_taken().and_then(|snapshot| known_version(snapshot, &row)) {
            return Ok(version);
        }
        let lock = locking.request(held_mode, OnLocked::Wait);
        self.execution.wait(locking.version(txn, table.table(), key, row, &lock))
    }

    /// Returns whether the transaction already holds a sufficient lock on the row, and the row is unchanged since the
    /// snapshot.
    ///
    /// The lock of SELECT FOR UPDATE is sufficient only if the transaction commits right after this statement.
    /// Otherwise a write lock is needed, because only that makes another transaction's ON CONFLICT DO NOTHING wait.
    fn is_locked_unchanged(&self, txn: &Txn, key: &Bytes, mode: RowLockMode) -> bool {
        let sufficient_mode = if self.execution.state.writes.commit_follows {
            if mode == RowLockMode::NoKeyWrite { RowLockMode::NoKeyUpdate } else { RowLockMode::Update }
        } else if txn.own(key).is_some() {
            mode
        } else {
            return false;
        };

        // The row is unchanged if the version that was locked is no newer than the snapshot.
        let locked_version = txn.locked_version(key, sufficient_mode);
        locked_version.zip(txn.read_ts_taken()).is_some_and(|(version, snapshot)| version <= snapshot)
    }

    /// Locks one row in a request of its own, waiting for other transactions.
    fn request_row_lock(&mut self, txn: &Txn, key: &Bytes, mode: RowLockMode) -> SqlResult<LockedRow> {
        // Drop stale batch results now, because `record_spill_count` forgets the flush that made them stale.
        if self.state.row_locks.has_txn_flushed_since_locking() {
            self.state.row_locks.ahead.clear();
        }

        self.state.row_locks.record_spill_count(txn);
        let lock = self.write_context.constraints.locking.request(mode, OnLocked::Wait);
        Ok(self.execution.wait(txn.lock_rows(std::slice::from_ref(key), &lock))?.pop().unwrap_or_default())
    }

    /// Records a row that was locked for a write but then left unchanged. Its lock is later downgraded, so that another
    /// transaction's ON CONFLICT DO NOTHING need not wait for it.
    pub(super) fn record_locked_unchanged_row(&mut self, key: Bytes) {
        self.state.rows_since_unique_check += 1;
        if !self.execution.state.writes.commit_follows {
            self.state.row_locks.unwritten.push(key);
        }
    }

    /// Downgrades the locks of the rows from [`Self::record_locked_unchanged_row`].
    pub(super) fn downgrade_unwritten_row_locks(&mut self) -> SqlResult<()> {
        let keys = std::mem::take(&mut self.state.row_locks.unwritten);
        if keys.is_empty() {
            return Ok(());
        }
        self.execution.backend.wait(self.write_context.reader.main().downgrade_unwritten(&keys))
    }
}
