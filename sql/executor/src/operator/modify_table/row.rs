//! The steps for one row, in the order of PostgreSQL's `ExecInsert`, `ExecUpdate` and `ExecDelete`:
//!
//! ```text
//!   new values ─► [lock ─► BEFORE triggers] ─► generated columns ─► policies ─► NOT NULL, CHECK ─► lock ─► write
//!       ▲                                                                                           │        └─► AFTER events, check
//!       └────────────── another transaction has changed the row, and it still meets the conditions ─┘            options, RETURNING
//! ```

use std::sync::Arc;

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, SqlState, sql_error},
    types::{Datum, values},
};
use kv::{OwnChange, RowLockMode, Txn};
use pg::{RowCheck, Value, WriteKind};
use planner::plan::{ColumnId, ResultTable, RowIdentity, Scalar, WriteAction, WriteCommand};
use planner::triggers::Operation;
use table::{
    codec::Pointers,
    constraint::RowChange,
    read::long_values::Detoaster,
    write::{
        NewVersion, PendingKeys, RowWriter,
        locking::RowVersion,
        recorder::{RowUpdate, record_updates},
        sequential_order,
        target::{Change, failing_columns, failing_row, outside},
    },
};

use super::{
    ModifyTableContext,
    clause::{WrittenTableOrViewRow, assign_visible_column_values, values_in_target_column_order},
    lock::lock_mode_by_set_list,
};
use crate::operator::row_buffer::{passes_eval_plan_qual, table_oid_and_key};

/// The memory limit, in bytes, for updated rows whose new unique keys are not written yet
/// ([`UpdatesAwaitingUniqueKeys`]). In `SET id = id + 1`, one row needs the key that a later row gives up. That works
/// only if both rows are buffered together.
const MAX_POSTPONED_UPDATE_BYTES: usize = 16 << 20;

/// Updated rows whose new unique keys are not written yet. Postponing that lets a row take a key that a later row
/// frees, as in `SET id = id + 1`; see [`sequential_order`].
#[derive(Default)]
pub(super) struct UpdatesAwaitingUniqueKeys {
    rows_awaiting_unique_keys: Vec<(Arc<ResultTable>, Change, NewVersion)>,
    bytes: usize,
}

impl UpdatesAwaitingUniqueKeys {
    pub fn is_empty(&self) -> bool {
        self.rows_awaiting_unique_keys.is_empty()
    }
}

/// The outcome of an attempt to update or delete a row.
pub(super) enum ModifyOutcome {
    Written,
    /// A BEFORE trigger skipped the row.
    Skipped,
    /// The row was changed or deleted since it was read.
    Stale(RowVersion),
}

/// Returns the approximate memory that a row takes in a transaction, in bytes.
pub(super) fn estimated_row_bytes(row: &[Datum]) -> usize {
    size_of_val(row) + row.iter().map(Datum::heap_bytes).sum::<usize>()
}

impl<'a> ModifyTableContext<'a, '_> {
    /// Returns the first action whose condition holds, among those for a row with, or without, a matching target row.
    pub(super) fn choose_merge_action(&mut self, is_matched: bool) -> SqlResult<Option<&'a WriteAction>> {
        for action in self.node.actions.iter().filter(|action| action.is_matched == is_matched) {
            if self.execution.passes(action.condition.as_slice())? {
                return Ok(Some(action));
            }
        }
        Ok(None)
    }

    /// Processes an input row of INSERT, or of MERGE's WHEN NOT MATCHED. Returns whether a row was written.
    pub(super) fn process_unmatched_row(&mut self) -> SqlResult<bool> {
        let is_matched = false;
        let Some(WriteAction { command: WriteCommand::Insert(values), .. }) = self.choose_merge_action(is_matched)?
        else {
            return Ok(false);
        };

        let values = self.eval_expressions(values)?;
        let Some((table, row)) = self.prepare_insert(values, RowCheck::Inserted)? else { return Ok(false) };

        match &self.node.on_conflict {
            Some(clause) => self.upsert(&table, row, clause),
            None if self.state.bulk_load.is_some() => self.bulk_load_row(&table, row).map(|()| true),
            None => self.insert(&table, &row, &[]).map(|()| true),
        }
    }

    /// Processes an input row of UPDATE, DELETE or MERGE. Returns whether a row was written.
    pub(super) fn process_matched_row(&mut self, identity: &RowIdentity, value: ColumnId) -> SqlResult<bool> {
        // A large statement sends batches of rows to the stores ahead of this step. Such a row only needs its index
        // entries, events and RETURNING.
        let mut prepared_row =
            self.state.pipelined_writes.as_mut().and_then(|writes| writes.current_rows.pop_front()?);
        if let Some(row) = prepared_row.take_if(|row| row.is_written) {
            return self.run_post_write_steps(row).map(|()| true);
        }

        let node = self.node;
        // Each iteration tries one version of the target row. A concurrent update leads to another iteration.
        while let Some((oid, key)) =
            table_oid_and_key(self.execution.get(identity.table_oid), self.execution.get(identity.key))
        {
            let is_matched = true;
            let command = match self.choose_merge_action(is_matched)? {
                None | Some(WriteAction { command: WriteCommand::Nothing, .. }) => return Ok(false),
                Some(action) => &action.command,
            };

            let table = self.open_result_table(oid)?;
            // A row that was prepared for writing ahead has its SET list evaluated already.
            let (old, new) = match prepared_row.take().and_then(|row| row.update) {
                Some(change) => (change.old, Some(change.row)),
                None => (self.decode_stored_row(&table, &key, value)?, None),
            };

            self.record_optimistically_read_row(&key);
            let outcome = if let WriteCommand::Update(assignments) = command {
                self.check_row_security(RowCheck::BeforeUpdate, &table, &old)?;
                let change = match new {
                    Some(row) => Change {
                        old_key: key.clone(),
                        old,
                        old_pointers: self.replaced_pointers(&table, assignments)?,
                        row,
                    },
                    None => self.evaluate_set_list(&table, key.clone(), old, assignments)?,
                };
                self.update(&table, change)?
            } else {
                self.check_row_security(RowCheck::BeforeDelete, &table, &old)?;
                let is_move = false;
                self.delete(&table, &key, &old, is_move)?
            };

            let unwritten_key = match outcome {
                ModifyOutcome::Written => return Ok(true),
                ModifyOutcome::Skipped => key,
                ModifyOutcome::Stale(RowVersion::SelfModified(change)) => {
                    return self.handle_self_modified(change).map(|()| false);
                }
                ModifyOutcome::Stale(RowVersion::Updated(key, value)) => {
                    // As in PostgreSQL's EvalPlanQual, the newer version must still pass the query's conditions.
                    self.state.input_buffer.replace(
                        &node.input,
                        identity,
                        table.table(),
                        &key,
                        &value,
                        self.execution,
                    )?;
                    let had_source = self.has_source_row();
                    let passes_recheck = passes_eval_plan_qual(&node.recheck, &node.input, self.execution)?;
                    let still_matches = passes_recheck && self.has_source_row();
                    // A source row of MERGE that no longer matches must still get its WHEN NOT MATCHED action.
                    if node.source_marker.is_some() && had_source && !still_matches {
                        self.state.has_pending_merge_insert = true;
                    }
                    if passes_recheck {
                        continue;
                    }
                    key
                }
                // The target row is gone. A source row of MERGE then counts as not matched.
                ModifyOutcome::Stale(_) if !self.has_source_row() => return Ok(false),
                ModifyOutcome::Stale(_) => break,
            };
            self.record_locked_unchanged_row(unwritten_key);
            return Ok(false);
        }

        self.process_unmatched_row()
    }

    /// Returns false for a target row of MERGE that no source row matches.
    fn has_source_row(&self) -> bool {
        self.node.source_marker.is_none_or(|marker| !self.execution.get(marker).is_null())
    }

    /// Handles a row that this statement reaches after it was already modified. If the statement itself modified it,
    /// UPDATE and DELETE skip the row and MERGE fails with 21000. If a function or trigger did, fails with 27000.
    pub(super) fn handle_self_modified(&self, change: OwnChange) -> SqlResult<()> {
        let verb = match (change, self.node.kind) {
            (OwnChange::ThisStatement, WriteKind::Merge) => {
                return Err(sql_error!(CARDINALITY_VIOLATION, "MERGE command cannot affect row a second time")
                    .with_hint("Ensure that not more than one source row matches any one target row."));
            }
            (OwnChange::None | OwnChange::ThisStatement, _) => return Ok(()),
            (_, WriteKind::Merge) => "updated or deleted",
            (_, WriteKind::Delete) => "deleted",
            _ => "updated",
        };

        let message =
            format!("tuple to be {verb} was already modified by an operation triggered by the current command");
        Err(SqlError::new(SqlState("27000"), message).with_hint(
            "Consider using an AFTER trigger instead of a BEFORE trigger to propagate changes to other rows.",
        ))
    }

    pub(super) fn eval_expressions(&mut self, values: &[Scalar]) -> SqlResult<Vec<Value>> {
        let mut row = Vec::with_capacity(values.len());
        for value in values {
            row.push(self.execution.eval(value)?);
        }
        Ok(row)
    }

    /// Decodes the current row of `table`, whose stored value is in the register `value`.
    pub(super) fn decode_stored_row(&self, table: &ResultTable, key: &Bytes, value: ColumnId) -> SqlResult<Vec<Datum>> {
        let Value::Bytea(value) = self.execution.get(value) else {
            return Err(SqlError::internal("a row without its stored value"));
        };
        self.decode_old_row(table, key, Bytes::copy_from_slice(value))
    }

    /// Evaluates the SET list for the row `old`.
    pub(super) fn evaluate_set_list(
        &mut self,
        table: &ResultTable,
        old_key: Bytes,
        old: Vec<Datum>,
        assignments: &[(usize, Scalar)],
    ) -> SqlResult<Change> {
        let mut row = old.clone();
        for (column, value) in assignments {
            let position = table.positions[*column];
            row[position] = values::datum(self.execution.eval(value)?, table.table().columns[position].column_type)?;
        }
        Ok(Change { old_key, old, old_pointers: self.replaced_pointers(table, assignments)?, row })
    }

    /// Returns the pointers of the old row, for an update with this SET list.
    fn replaced_pointers(&self, table: &ResultTable, assignments: &[(usize, Scalar)]) -> SqlResult<Pointers> {
        let mut pointers = self.old_pointers()?;
        if !pointers.is_empty() {
            let txn = self.write_context.reader.txn(table.table().storage_id);
            let assigned = assignments.iter().map(|(column, _)| table.positions[*column]);
            table.target.renew_assigned_values(txn, &mut pointers, assigned);
        }
        Ok(pointers)
    }

    /// Returns the pointers to the long values of the row that is being updated or deleted.
    pub(super) fn old_pointers(&self) -> SqlResult<Pointers> {
        Pointers::of_row(self.old_stored_value())
    }

    /// Routes a new row to its partition, if any. Returns the target table, and the row in that table's column layout.
    pub(super) fn route_to_partition(&mut self, values: Vec<Value>) -> SqlResult<(Arc<ResultTable>, Vec<Datum>)> {
        let (oid, values) = if self.is_partitioned() {
            self.state.partition_router.route(self.node.relation.oid, values, self.execution.runtime)?
        } else {
            (self.node.relation.oid, values)
        };

        let table = self.open_result_table(oid)?;
        let mut row = vec![Datum::Null; table.table().columns.len()];
        assign_visible_column_values(table.table(), values, &mut row)?;
        Ok((table, row))
    }

    fn is_partitioned(&self) -> bool {
        self.node.relation.table.as_ref().is_some_and(|named_table| named_table.family.partitioned_by.is_some())
    }

    /// Computes the stored generated columns, and discards what a trigger has assigned to virtual ones.
    pub(super) fn compute_generated_columns(&self, table: &ResultTable, row: &mut [Datum]) -> SqlResult<()> {
        for (position, expression) in &table.generated {
            row[*position] = if table.table().columns[*position].is_virtual {
                Datum::Null
            } else {
                expression.eval(row, self.execution.runtime)?
            };
        }
        Ok(())
    }

    /// Prepares a new row for insertion: routes it to its partition, fires BEFORE triggers, computes generated columns,
    /// and checks policies and constraints. Returns `None` if a trigger has skipped the row.
    fn prepare_insert(
        &mut self,
        values: Vec<Value>,
        policy: RowCheck,
    ) -> SqlResult<Option<(Arc<ResultTable>, Vec<Datum>)>> {
        let (table, mut row) = self.route_to_partition(values)?;
        if !self.fire_before_row_triggers(&table, Operation::Insert, None, Some(&mut row))? {
            return Ok(None);
        }

        self.compute_generated_columns(&table, &mut row)?;
        // A table without a primary key is keyed by a hidden row id.
        if let Some(position) = table.table().row_id() {
            row[position] = Datum::Int8(self.execution.backend.next_row_id()?);
        }

        self.check_row_security(policy, &table, &row)?;
        // During a bulk load, the bulk writer checks the row's constraints.
        if self.state.bulk_load.as_ref().is_none_or(|load| !load.checks_rows) {
            self.check_row_constraints(&table, &row)?;
        }
        Ok(Some((table, row)))
    }

    /// Checks NOT NULL and CHECK constraints. The error lists the row in the column order of the statement's target
    /// table, which may differ from a partition's.
    fn check_row_constraints(&self, table: &ResultTable, row: &[Datum]) -> SqlResult<()> {
        table.target.check_row(row, self.execution.runtime).map_err(|error| {
            // Only the "Failing row" detail is replaced.
            if error.detail != Some(failing_row(table.table(), row)) {
                return error;
            }
            error.with_detail(failing_columns(table.table(), row, table.positions.iter().copied()))
        })
    }

    /// Returns a writer for one row of `table`. It adds the row's unique keys to the statement's unchecked keys.
    fn row_writer<'w>(&'w mut self, table: &'w ResultTable) -> RowWriter<'w> {
        let reader = &self.write_context.reader;
        let storage_id = table.table().storage_id;
        let new_entry = || (Arc::clone(&table.target), PendingKeys::new(reader.is_unpublished(storage_id)));
        let (_, pending) =
            self.execution.state.writes.unchecked_unique_keys.entry(storage_id).or_insert_with(new_entry);
        RowWriter {
            target: &table.target,
            txn: reader.txn(storage_id),
            pending,
            evaluator: self.execution.runtime,
            plant: self.write_context.constraints.plant,
        }
    }

    /// Has the remote parents of a new row locked in the same round trip as its unique keys, if no function or trigger
    /// can notice that.
    fn queue_foreign_key_locks(&mut self, table: &ResultTable, row: &[Datum]) -> SqlResult<()> {
        let is_plain =
            self.state.is_only_writing_node && super::is_plain_insert(self.node) && !self.node.effects.calls_users;
        if !is_plain
            || self.state.skips_row_locks
            || table.oid != self.node.relation.oid
            || table.table().foreign_keys.is_empty()
        {
            return Ok(());
        }

        // A statement with many rows leaves the parents to its foreign key checks.
        if self.state.input_row_count > table::write::MAX_ROWS_WITH_PARENTS as u64 {
            self.row_writer(table).pending.parent_keys.clear();
            return Ok(());
        }

        // Queue the key of each referenced row whose leader is on another node, under the table lock that a foreign key
        // check takes.
        for (parent, key) in self.write_context.integrity().remote_parents(table.table(), row) {
            self.execution.lock_tables(&[(parent, super::Mode::RowShare)])?;
            self.row_writer(table).pending.parent_keys.push(key);
        }
        Ok(())
    }

    /// Inserts a row that has passed its checks. The keys in `reserved` are already locked and known to be unused.
    pub(super) fn insert(&mut self, table: &ResultTable, row: &[Datum], reserved: &[Bytes]) -> SqlResult<()> {
        self.queue_foreign_key_locks(table, row)?;
        self.row_writer(table).insert(row, reserved)?;
        self.count_written_row(table, Operation::Insert, estimated_row_bytes(row))?;

        let is_move = false;
        self.queue_after_row_events(table, Operation::Insert, [None, Some(row)], is_move)?;
        // In a published table, an exclusion conflict must be found before a function can remove it.
        if self.node.effects.is_observed {
            self.check_published_table_exclusions(table)?;
        }
        self.check_view_and_compute_returning(None, Some(WrittenTableOrViewRow::Stored(table, row)))
    }

    /// Locks and deletes a row. With `is_move`, the delete is the first half of a cross-partition update.
    fn delete(&mut self, table: &ResultTable, key: &Bytes, row: &[Datum], is_move: bool) -> SqlResult<ModifyOutcome> {
        if !table.triggers(Operation::Delete).before.is_empty() {
            // As in PostgreSQL, the row is locked first, so that the triggers see the version that is deleted.
            if let Some(stale) = self.lock_row_and_detect_change(table, key, RowLockMode::KeyWrite)? {
                return Ok(stale);
            }
            if !self.fire_before_row_triggers(table, Operation::Delete, Some(row), None)? {
                return Ok(ModifyOutcome::Skipped);
            }
        }

        // After triggers this is the second call, which finds out whether they have changed the row.
        if let Some(stale) = self.lock_row_and_detect_change(table, key, RowLockMode::KeyWrite)? {
            return Ok(stale);
        }

        // The delete frees unique keys, so earlier rows must claim theirs first, or they would miss a conflict with
        // this row. In a published table, the same holds for exclusion constraints.
        self.finish_postponed_updates()?;
        self.check_published_table_exclusions(table)?;
        let pointers = self.old_pointers()?;
        self.row_writer(table).delete(key, row, &pointers, is_move)?;
        self.count_written_row(table, Operation::Delete, estimated_row_bytes(row))?;

        self.queue_after_row_events(table, Operation::Delete, [Some(row), None], is_move)?;
        if !is_move {
            self.check_view_and_compute_returning(Some(WrittenTableOrViewRow::Old(table, row)), None)?;
        }
        Ok(ModifyOutcome::Written)
    }

    /// Locks the current row. Returns `ModifyOutcome::Stale` if the row has changed since it was read, and otherwise
    /// `None`.
    fn lock_row_and_detect_change(
        &mut self,
        table: &ResultTable,
        key: &Bytes,
        mode: RowLockMode,
    ) -> SqlResult<Option<ModifyOutcome>> {
        match self.lock_current_row(table, key, mode)? {
            RowVersion::Unchanged => Ok(None),
            version => Ok(Some(ModifyOutcome::Stale(version))),
        }
    }

    /// Locks and updates a row, or moves it to another partition. The SET list has already been applied to `change`.
    pub(super) fn update(&mut self, table: &Arc<ResultTable>, mut change: Change) -> SqlResult<ModifyOutcome> {
        let has_triggers = !table.triggers(Operation::Update).before.is_empty();
        if has_triggers {
            // As in PostgreSQL, the row is locked first, so that the triggers see the version that is replaced.
            if let Some(stale) =
                self.lock_row_and_detect_change(table, &change.old_key, lock_mode_by_set_list(table))?
            {
                return Ok(stale);
            }
            if !self.fire_before_row_triggers(table, Operation::Update, Some(&change.old), Some(&mut change.row))? {
                return Ok(ModifyOutcome::Skipped);
            }
        }

        self.compute_generated_columns(table, &mut change.row)?;
        // A row that no longer fits its partition's bounds must move to another partition.
        if !table.target.is_within_bound(&change.row, self.execution.runtime)? {
            self.fetch_kept_values(table, &mut change)?;
            return self.move_row_across_partitions(table, &change);
        }

        self.check_row_security(RowCheck::Updated, table, &change.row)?;
        if let Err(error) = self.check_row_constraints(table, &change.row) {
            // The error's detail shows the start of each value.
            if !change.old_pointers.is_empty() {
                self.fetch_kept_values(table, &mut change)?;
                self.check_row_constraints(table, &change.row)?;
            }
            return Err(error);
        }

        // Only a change of a key column needs the stronger lock, which conflicts with FOR KEY SHARE.
        let changes_key = (has_triggers || table.assigns_key) && table.target.changes_key(&change);
        let mode = if changes_key { RowLockMode::KeyWrite } else { RowLockMode::NoKeyWrite };
        if let Some(stale) = self.lock_row_and_detect_change(table, &change.old_key, mode)? {
            return Ok(stale);
        }

        self.check_published_table_exclusions(table)?;
        let new_version = self.row_writer(table).begin_update(&change)?;

        // The new unique keys may wait in `updates_awaiting_unique_keys` if nothing can notice. A trigger that reads
        // versions rules that out, because the stored value of the old row is at hand only until the next row is read.
        let may_postpone = self.node.kind == WriteKind::Update
            && self.state.is_only_writing_node
            && !self.node.effects.is_observed
            && !table.triggers(Operation::Update).after.iter().any(planner::triggers::Trigger::reads_versions);
        let old_row = Some(WrittenTableOrViewRow::Old(table, &change.old));
        let new_row = Some(WrittenTableOrViewRow::Stored(table, &change.row));
        let should_postpone =
            may_postpone && (!self.state.updates_awaiting_unique_keys.is_empty() || new_version.takes_keys());
        if !should_postpone {
            record_updates(self.write_new_unique_keys(table, &change, new_version)?.as_slice())?;
            if self.node.effects.is_observed {
                self.check_published_table_exclusions(table)?;
            }
            return self.check_view_and_compute_returning(old_row, new_row).map(|()| ModifyOutcome::Written);
        }

        // The update is buffered even if `check_view_and_compute_returning` fails, so that its duplicate key can be
        // reported instead.
        let result = self.check_view_and_compute_returning(old_row, new_row);
        self.state.updates_awaiting_unique_keys.bytes += 3 * estimated_row_bytes(&change.row);
        self.state.updates_awaiting_unique_keys.rows_awaiting_unique_keys.push((
            Arc::clone(table),
            change,
            new_version,
        ));
        result?;

        if self.state.updates_awaiting_unique_keys.bytes > MAX_POSTPONED_UPDATE_BYTES {
            self.finish_postponed_key_checks()?;
        }
        Ok(ModifyOutcome::Written)
    }

    /// Checks the rows of a published table whose order of changes is fixed, before another row or a function frees an
    /// excluded range. A subscriber would stop at a conflict that only a later change removes.
    fn check_published_table_exclusions(&mut self, table: &ResultTable) -> SqlResult<()> {
        let is_due = table.table().has_exclusion()
            && self.state.updates_awaiting_unique_keys.is_empty()
            && table.target.is_recorded(self.write_context.reader.txn(table.table().storage_id));
        if is_due { self.execution.check_immediate_exclusions() } else { Ok(()) }
    }

    /// Writes the new keys of an updated row. If the table is published, returns what [`record_updates`] needs.
    fn write_new_unique_keys(
        &mut self,
        table: &ResultTable,
        change: &Change,
        new: NewVersion,
    ) -> SqlResult<Option<(&'a Txn, RowUpdate)>> {
        let session = self.write_context;
        let update = self.row_writer(table).finish_update(new, &change.row)?;
        self.count_written_row(table, Operation::Update, estimated_row_bytes(&change.row))?;
        let is_move = false;
        self.queue_after_row_events(table, Operation::Update, [Some(&change.old), Some(&change.row)], is_move)?;
        Ok(update.map(|update| (session.reader.txn(table.table().storage_id), update)))
    }

    /// Completes the updates in [`UpdatesAwaitingUniqueKeys`] by writing their new unique keys.
    pub(super) fn finish_postponed_updates(&mut self) -> SqlResult<()> {
        if self.state.updates_awaiting_unique_keys.is_empty() {
            return Ok(());
        }
        let rows = std::mem::take(&mut self.state.updates_awaiting_unique_keys).rows_awaiting_unique_keys;
        // Order the rows so that one which frees a unique key comes before the one which takes it.
        let order = sequential_order(&Vec::from_iter(rows.iter().map(|(table, _, new)| (&*table.target, new))))?;

        let mut rows = Vec::from_iter(rows.into_iter().map(Some));
        let mut published_updates = Vec::new();
        for index in order {
            let Some((table, change, new)) = rows[index].take() else { continue };
            published_updates.extend(self.write_new_unique_keys(&table, &change, new)?);
        }
        // Updates of published tables are recorded for logical replication, in that same order.
        record_updates(&published_updates)
    }

    /// Replaces the pointers in an updated row with their values.
    fn fetch_kept_values(&mut self, table: &ResultTable, change: &mut Change) -> SqlResult<()> {
        if change.old_pointers.is_empty() {
            return Ok(());
        }

        let txn = self.write_context.reader.txn(table.table().storage_id);
        let detoaster = Detoaster { txn, table: table.table(), wanted_columns: None };
        let stored_value = Bytes::copy_from_slice(self.old_stored_value());
        let value = self.execution.wait(Box::pin(detoaster.row(stored_value)))?;
        change.old = table.target.codec.decode(&change.old_key, &value)?;

        for (datum, old_datum) in change.row.iter_mut().zip(&change.old) {
            if matches!(datum, Datum::Toasted(_)) {
                datum.clone_from(old_datum);
            }
        }
        Ok(())
    }

    /// Moves an updated row to another partition. This runs as a delete and an insert, and fires the row triggers of
    /// both (PostgreSQL manual, 39.1).
    fn move_row_across_partitions(&mut self, table: &ResultTable, change: &Change) -> SqlResult<ModifyOutcome> {
        if self.node.on_conflict.is_some() {
            return Err(sql_error!(FEATURE_NOT_SUPPORTED, "invalid ON UPDATE specification")
                .with_detail("The result tuple would appear in a different partition than the original tuple."));
        }
        if !self.is_partitioned() {
            return Err(outside(table.table(), &change.row));
        }

        let is_move = true;
        let delete_outcome = self.delete(table, &change.old_key, &change.old, is_move)?;
        if !matches!(delete_outcome, ModifyOutcome::Written) {
            return Ok(delete_outcome);
        }

        let Some((new_table, row)) =
            self.prepare_insert(values_in_target_column_order(table, &change.row)?, RowCheck::Updated)?
        else {
            // A trigger has skipped the insert, so the row is only deleted.
            return self
                .queue_constraint_checks(table, RowChange::Delete(&change.old))
                .map(|()| ModifyOutcome::Skipped);
        };

        self.row_writer(&new_table).insert(&row, &[])?;
        self.count_written_row(&new_table, Operation::Insert, estimated_row_bytes(&row))?;
        self.queue_after_row_events(&new_table, Operation::Insert, [None, Some(&row)], is_move)?;

        // The foreign keys see the move as one change, with the new row in the old partition's column order.
        let mut row_in_old_layout = change.row.clone();
        for (old_position, new_position) in table.positions.iter().zip(&new_table.positions) {
            row_in_old_layout[*old_position] = row[*new_position].clone();
        }
        let target = self.node.relation.table.as_ref().map_or(table.table().id, |target| target.id);
        self.queue_constraint_checks(table, RowChange::Move(&change.old, &row_in_old_layout, target))?;

        self.check_view_and_compute_returning(
            Some(WrittenTableOrViewRow::Old(table, &change.old)),
            Some(WrittenTableOrViewRow::Stored(&new_table, &row)),
        )
        .map(|()| ModifyOutcome::Written)
    }
}
