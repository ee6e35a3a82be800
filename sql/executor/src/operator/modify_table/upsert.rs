//! INSERT … ON CONFLICT. A row may conflict with an existing row, or with one that the same statement wrote earlier.

use std::sync::Arc;

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::Datum,
};
use kv::RowLockMode;
use pg::RowCheck;
use planner::plan::{OnConflict, ResultTable, WriteCommand};
use table::constraint::exclusion::ExclusionSearch;
use table::read::long_values::rows_keep_changing_error;
use table::write::{
    conflict::{ConflictCache, ConflictSearch, ConflictingRow},
    locking::{MAX_ROUNDS, RowVersion},
};

use super::{
    ModifyTableContext,
    clause::WrittenTableOrViewRow,
    lock::{RowLockProgress, lock_mode_by_set_list},
    row::ModifyOutcome,
};

impl<'a> ModifyTableContext<'a, '_> {
    /// Returns how to search `table` for conflicts. DO UPDATE locks the row that it finds, and DO NOTHING does not.
    fn conflict_search_options(&self, table: &ResultTable) -> ConflictSearch<'a> {
        let is_update = matches!(self.node.on_conflict, Some(OnConflict::Update { .. }));
        ConflictSearch {
            txn: self.write_context.reader.txn(table.table().storage_id),
            locking: &self.write_context.constraints.locking,
            mode: if is_update { lock_mode_by_set_list(table) } else { RowLockMode::Probe },
        }
    }

    /// Looks up the conflicts of all buffered input rows in one request. If a trigger later changes a row's keys, that
    /// row is looked up again.
    pub(super) fn prefetch_conflicts(&mut self) -> SqlResult<()> {
        let count = self.state.input_buffer.len();
        // One empty lock state per row marks the rows as covered, so that they are not read ahead again.
        self.state.row_locks.ahead.resize_with(count, RowLockProgress::default);

        // Stop at the first row whose keys cannot be computed. Its error is raised later, when the row is inserted.
        let rows = Vec::from_iter((0..count).map_while(|index| self.predict_arbiter_keys(index).ok()));
        // A row that an exclusion constraint skips must not keep unique keys reserved.
        if rows.iter().any(|(table, _)| !table.arbiters.exclusions().is_empty()) {
            return Ok(());
        }

        // One request serves the rows that need the same KV transaction and lock mode as the first.
        let Some(search) = rows.first().map(|(table, _)| self.conflict_search_options(table)) else { return Ok(()) };
        let is_alike = |other: ConflictSearch<'_>| std::ptr::eq(other.txn, search.txn) && other.mode == search.mode;
        let alike_rows = rows.iter().filter(|(table, _)| is_alike(self.conflict_search_options(table)));
        let targets = Vec::from_iter(alike_rows.map(|(table, keys)| (&*table.target, keys.clone())));
        self.state.prelocked_unique_keys = self.execution.wait(search.prefetch(&targets))?;
        self.state.row_locks.record_spill_count(search.txn);
        Ok(())
    }

    /// Computes the table and the arbiter keys of the buffered input row at `index`, without firing triggers.
    fn predict_arbiter_keys(&mut self, index: usize) -> SqlResult<(Arc<ResultTable>, Vec<Bytes>)> {
        let WriteCommand::Insert(values) = &self.node.actions[0].command else {
            return Err(SqlError::internal("ON CONFLICT without INSERT"));
        };
        self.state.input_buffer.peek(&self.node.input, index, self.execution);
        let values = self.eval_expressions(values)?;
        let (table, mut row) = self.route_to_partition(values)?;
        self.compute_generated_columns(&table, &mut row)?;
        let keys = table.arbiters.keys(&table.target, &row, self.execution.runtime)?;
        Ok((table, keys))
    }

    /// Inserts `row`, which has passed its constraint checks. On a conflict, performs the ON CONFLICT action instead.
    /// Returns whether a row was written.
    pub(super) fn upsert(&mut self, table: &Arc<ResultTable>, row: Vec<Datum>, clause: &OnConflict) -> SqlResult<bool> {
        if table.arbiters.exclusions().is_empty() {
            return self.upsert_by_unique_keys(table, row, clause);
        }

        // Only DO NOTHING has exclusion constraints as arbiters. A skipped row keeps none of the locks taken for it.
        self.finish_postponed_key_checks()?;
        let txn = self.conflict_search_options(table).txn;
        let locks_before = txn.lock_place();
        let is_written =
            !self.has_exclusion_conflict(table, &row)? && self.upsert_by_unique_keys(table, row, clause)?;
        if !is_written {
            self.execution.backend.wait(txn.restore_locks(locks_before))?;
        }
        Ok(is_written)
    }

    /// Returns whether a new row conflicts with an existing one under an exclusion constraint that is an arbiter.
    fn has_exclusion_conflict(&self, table: &ResultTable, row: &[Datum]) -> SqlResult<bool> {
        let target = &*table.target;
        let evaluator = self.execution.runtime;
        for index in target.indexes.iter().filter(|index| table.arbiters.exclusions().contains(&index.descriptor.id)) {
            let search = ExclusionSearch { target, index, evaluator };
            if self.execution.wait(self.write_context.integrity().is_excluded(&search, row))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Like [`Self::upsert`], for the arbiters that are unique indexes.
    fn upsert_by_unique_keys(
        &mut self,
        table: &Arc<ResultTable>,
        row: Vec<Datum>,
        clause: &OnConflict,
    ) -> SqlResult<bool> {
        // The arbiters are the unique indexes whose conflicts the ON CONFLICT clause handles.
        let keys = table.arbiters.keys(&table.target, &row, self.execution.runtime)?;
        let Some((ConflictingRow { key, is_own, .. }, old)) = self.find_conflict(table, &keys)? else {
            table.arbiters.check_immediate()?;
            return self.insert(table, &row, &keys).map(|()| true);
        };

        let OnConflict::Update { existing, excluded, condition, assignments } = clause else { return Ok(false) };
        // `is_own` means that this statement has itself written the conflicting row.
        if is_own {
            return Err(SqlError::new(
                SqlState::CARDINALITY_VIOLATION,
                "ON CONFLICT DO UPDATE command cannot affect row a second time",
            )
            .with_hint(
                "Ensure that no rows proposed for insertion within the same command have duplicate constrained values.",
            ));
        }

        // The search has locked the existing row, and has returned its newest version.
        self.state.row_locks.current = RowLockProgress::Current(lock_mode_by_set_list(table));
        // Load both rows for the WHERE and SET clauses. Only the existing one is locked, and so has an `xmax`.
        let has_xmax = true;
        self.copy_row_to_registers(existing, WrittenTableOrViewRow::Old(table, &old), has_xmax)?;
        self.copy_row_to_registers(excluded, WrittenTableOrViewRow::Stored(table, &row), !has_xmax)?;

        if self.execution.passes(condition.as_slice())? {
            self.check_row_security(RowCheck::BeforeUpdate, table, &old)?;
            let change = self.evaluate_set_list(table, key.clone(), old, assignments)?;
            match self.update(table, change)? {
                ModifyOutcome::Written => return Ok(true),
                ModifyOutcome::Stale(RowVersion::SelfModified(change)) => self.handle_self_modified(change)?,
                _ => {}
            }
        }

        self.record_locked_unchanged_row(key);
        Ok(false)
    }

    /// Returns the decoded existing row that has one of the unique `keys`. `None` means no conflict; the keys are then
    /// locked for the insert.
    fn find_conflict(
        &mut self,
        table: &ResultTable,
        keys: &[Bytes],
    ) -> SqlResult<Option<(ConflictingRow, Vec<Datum>)>> {
        let search = self.conflict_search_options(table);
        let target = &*table.target;
        for _ in 0..MAX_ROUNDS {
            let conflict = match search.find_cached(target, keys, &self.state.prelocked_unique_keys)? {
                Some(conflict) => conflict,
                None => {
                    // The prefetched results have no answer. A request may wait, so the earlier rows take their keys
                    // and report their errors first.
                    self.finish_postponed_key_checks()?;

                    // While prefetched rows remain, keep the flush count of their request. A newer count would hide a
                    // flush that has invalidated the conflict cache, so `next_input_row` would not prefetch again, and
                    // each remaining row would need a request of its own.
                    if self.state.row_locks.ahead.is_empty() {
                        self.state.row_locks.record_spill_count(search.txn);
                    }
                    self.execution.wait(search.find(target, keys))?
                }
            };
            let Some(conflict) = conflict else { return Ok(None) };

            let row = if search.mode == RowLockMode::Probe {
                self.decode_unlocked_row(table, &conflict.key, &conflict.value)?
            } else {
                Some(self.decode_old_row(table, &conflict.key, conflict.value.clone())?)
            };

            // Recheck the conflict: a writer that this search waited for may have changed the row's keys.
            if let Some(row) = row
                && (keys.contains(&conflict.key)
                    || table.arbiters.keys(target, &row, self.execution.runtime)?.iter().any(|key| keys.contains(key)))
            {
                self.state.conflicting_row_value = conflict.value.clone();
                return Ok(Some((conflict, row)));
            }
            self.state.prelocked_unique_keys = ConflictCache::default();
        }
        // Other transactions have changed the row in every attempt: give up with 40001.
        Err(rows_keep_changing_error())
    }
}
