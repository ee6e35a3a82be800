//! The ModifyTable operator, which executes INSERT, UPDATE, DELETE and MERGE.
//!
//! Rows are written one by one into the transaction's buffer, in PostgreSQL's order of steps ([`row`]), so a function
//! always sees the earlier rows. Only requests to the stores are batched: old rows are locked ahead ([`lock`]), and new
//! unique keys and exclusion constraints are checked afterwards. On an error the pending checks run first, so that the
//! earliest row's error is reported.

mod clause;
mod load;
mod lock;
mod old_row;
mod pipelined_writes;
mod row;
mod upsert;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState},
    table_locks::Mode,
};
use pg::{PartitionRouter, WriteKind};
use planner::plan::{ModifyTable, NodeKind, OldRow, Plan, ResultTable};
use planner::triggers::Operation;
use table::{
    counters::Counter,
    write::{conflict::ConflictCache, locking::check_uncontended},
};

use super::row_buffer::{BATCH_BYTES, BATCH_ROWS, RowBuffer};
use crate::{
    execution::{Demand, Execution, Operator, StatementWriteContext, TypedPlanNode},
    trigger,
};

/// The number of initial rows that are locked and checked for duplicates one by one, if a function can see the
/// statement's writes. Later rows are batched. So, unlike in PostgreSQL, the function may run for a few more rows
/// before a duplicate key fails the statement.
const INITIAL_UNBATCHED_ROWS: u64 = 16;

#[derive(Default)]
pub(super) struct ModifyTableState {
    input_buffer: RowBuffer,
    /// The number of rows taken from the input so far.
    input_row_count: u64,
    /// Whether this is the only writing node of the statement.
    is_only_writing_node: bool,
    /// Whether rows are written without locking them. Conflicts and duplicate keys are then detected at commit.
    skips_row_locks: bool,
    /// Whether a concurrent update has taken the target row from the current source row of MERGE. After the target
    /// row's WHEN NOT MATCHED BY SOURCE, the source row still needs its WHEN NOT MATCHED.
    has_pending_merge_insert: bool,
    /// The tables locked for this node, by OID, each with its counts of inserted, updated and deleted rows.
    result_tables_by_oid: BTreeMap<u32, (Arc<ResultTable>, [usize; 3])>,
    partition_router: PartitionRouter,
    row_locks: lock::RowLocks,
    prelocked_unique_keys: ConflictCache,
    /// The stored value of the row that ON CONFLICT has found last.
    conflicting_row_value: bytes::Bytes,
    updates_awaiting_unique_keys: row::UpdatesAwaitingUniqueKeys,
    pipelined_writes: Option<Box<pipelined_writes::PipelinedWrites>>,
    bulk_load: Option<Box<load::BulkLoad>>,
    /// The number of rows written since the unique keys were last verified.
    rows_since_unique_check: usize,
    /// The approximate size of those rows, in bytes.
    bytes_since_unique_check: usize,
}

/// A ModifyTable node with its state and execution context, borrowed for one call.
struct ModifyTableContext<'a, 'e> {
    node: &'a ModifyTable,
    state: &'a mut ModifyTableState,
    write_context: &'a StatementWriteContext,
    execution: &'a mut Execution<'e>,
}

impl Operator for ModifyTableState {
    type Node = ModifyTable;

    fn rescan(&mut self, node: TypedPlanNode<ModifyTable>, execution: &mut Execution, _: Demand) -> SqlResult<()> {
        let effects = node.effects;
        let is_root = node.header.id == execution.plan.root.id;

        self.input_buffer.rescan(Demand::All);
        self.pipelined_writes = None;
        self.has_pending_merge_insert = false;
        self.is_only_writing_node = modify_table_nodes(execution.plan).count() == 1;
        // An optimistic statement takes no row locks and leaves conflicts to the commit, so its caller must be able to
        // rerun it.
        self.skips_row_locks = execution.state.writes.is_repeatable
            && can_write_without_locks(&node, execution.plan, is_root && self.is_only_writing_node)?;

        let session = execution.write_session()?;
        // A large INSERT may become a bulk load, unless this run is speculative and so may have to be undone.
        let may_load = is_root && self.is_only_writing_node && !session.reader.main().is_speculating();
        self.bulk_load = (may_load && load::can_bulk_load(&node)).then(Box::default);
        check_target_replica_identities(&node, execution.plan, &session.constraints.catalog)?;

        // Only READ COMMITTED may go on with a row's newest version, which is what a locking read returns.
        if !self.skips_row_locks && !session.constraints.locking.isolation.keeps_snapshot() {
            execution.state.writes.read_and_lock_state = lock::choose_read_and_lock(&node, execution.plan);
        }

        // Foreign keys rely on the locks of the written rows. So a large transaction must verify that it still holds
        // those locks whenever it flushes writes to the stores.
        let has_referrers = || node.relation.tables().any(|table| !table.family.referrers.is_empty());
        if effects.queues_events || (effects.is_observed && has_referrers()) {
            session.reader.main().guard_spills();
        }

        if effects.has_triggers {
            // BEFORE STATEMENT triggers fire once per table and operation, even if several parts of the statement write
            // it.
            for triggers in &node.relation.operations {
                let is_first_write = execution.trigger_queue().register_write_statement(
                    node.relation.oid,
                    triggers,
                    &session.constraints.spill,
                );
                if is_first_write && !execution.state.writes.skips_statement_triggers {
                    trigger::fire_for_statement(&triggers.before, session.constraints.replica, execution.runtime)?;
                }
            }
        }
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<ModifyTable>, execution: &mut Execution) -> SqlResult<bool> {
        let session = execution.write_session()?;
        let is_root = node.header.id == execution.plan.root.id;
        let mut modify = ModifyTableContext { node: node.fields, state: self, write_context: &session, execution };
        modify.write_until_returning_row(is_root).map_err(|error| modify.choose_error_to_report(error))
    }
}

/// Returns whether `node` can write its rows without locks, and leave conflicts to the commit. `is_whole_statement`
/// says that it is the plan's root and its only writing node.
fn can_write_without_locks(node: &ModifyTable, plan: &Plan, is_whole_statement: bool) -> SqlResult<bool> {
    let effects = node.effects;
    let has_side_effects = effects.is_volatile || effects.calls_users || effects.has_triggers || effects.queues_events;
    Ok(match node.kind {
        WriteKind::Insert => modify_table_nodes(plan).all(is_plain_insert),
        // MERGE always locks, and so does a statement with side effects, which a rerun after a conflict would repeat.
        WriteKind::Merge => false,
        _ if has_side_effects => false,
        // An UPDATE of several partitions cannot skip row locks. A row that changes partition may claim a unique key
        // before another row frees it, and the check at commit would miss that duplicate.
        WriteKind::Update if node.relation.tables().nth(1).is_some() => false,
        // An UPDATE that may change a key column cannot skip row locks. It must wait for FOR KEY SHARE locks, which the
        // conflict check at commit does not see.
        WriteKind::Update if assigns_referenceable_column(node)? => false,
        _ => is_whole_statement && !effects.is_observed && inputs_take_no_locks(node, plan),
    })
}

/// The writing nodes of a statement.
fn modify_table_nodes(plan: &Plan) -> impl Iterator<Item = &ModifyTable> {
    let roots = plan.ctes.iter().map(|cte| &cte.root).chain([&plan.root]);
    roots.filter_map(|root| if let NodeKind::ModifyTable(modify) = &*root.kind { Some(modify) } else { None })
}

/// Makes the checks of publications for a plan that does not run, as in EXPLAIN. Fails as
/// [`CatalogSnapshot::check_replica_identity`] does.
pub fn check_replica_identities(plan: &Plan, catalog: &CatalogSnapshot) -> SqlResult<()> {
    modify_table_nodes(plan).try_for_each(|node| check_target_replica_identities(node, plan, catalog))
}

/// Checks the replica identity of the tables that a statement may change: its target, and those of the target's
/// descendants that the plan scans.
fn check_target_replica_identities(node: &ModifyTable, plan: &Plan, catalog: &CatalogSnapshot) -> SqlResult<()> {
    if catalog.publications().next().is_none() {
        return Ok(());
    }

    // Pruned partitions are not checked, so collect the tables that the plan scans. An INSERT checks only its target.
    let nodes = if node.kind == WriteKind::Insert { Vec::new() } else { plan.nodes() };
    let scans =
        nodes.iter().filter_map(|child| if let NodeKind::Scan(scan) = &*child.kind { Some(scan) } else { None });

    let table_ids = BTreeSet::from_iter(scans.map(|scan| scan.table.id).chain([node.relation.oid]));
    let mut tables = node.relation.tables().filter(|table| table_ids.contains(&table.id));
    tables.try_for_each(|table| check_replica_identity(node, table.id, catalog))
}

/// Fails if a publication forbids one of the statement's operations on the table with this id.
fn check_replica_identity(node: &ModifyTable, table: u32, catalog: &CatalogSnapshot) -> SqlResult<()> {
    let Some(table) = catalog.by_id(table) else { return Ok(()) };
    node.relation.operations.iter().try_for_each(|operation| catalog.check_replica_identity(table, operation.operation))
}

/// Returns whether an UPDATE of a single table assigns a column that a foreign key could reference.
fn assigns_referenceable_column(node: &ModifyTable) -> SqlResult<bool> {
    let relation = &node.relation;
    let Some(table) = relation.tables().next() else { return Ok(false) };
    Ok(relation.member(table.id)?.assigns_key)
}

/// Returns whether the statement's input and subqueries take no row locks. Only then may rows be written
/// optimistically, without locks. The commit's conflict check trusts a locked row, so it would miss a change made just
/// before the lock.
fn inputs_take_no_locks(node: &ModifyTable, plan: &Plan) -> bool {
    let subqueries = plan.subplans.iter().map(|subplan| &subplan.root).chain(plan.ctes.iter().map(|cte| &cte.root));
    subqueries.chain([&node.input]).all(|root| root.is_repeatable)
}

/// Returns whether `node` is an INSERT without ON CONFLICT or triggers, whose new rows no function can see.
fn is_plain_insert(node: &ModifyTable) -> bool {
    node.kind == WriteKind::Insert
        && node.on_conflict.is_none()
        && !node.effects.has_triggers
        && !node.effects.is_observed
}

impl ModifyTableContext<'_, '_> {
    /// Writes rows until RETURNING yields one (`true`) or the input ends (`false`).
    fn write_until_returning_row(&mut self, is_root: bool) -> SqlResult<bool> {
        while self.state.has_pending_merge_insert || self.next_input_row()? {
            self.state.input_row_count += 1;
            self.execution.state.writes.input_rows += u64::from(is_root);

            // A pending insert is a source row of MERGE that has lost its match. A relation without a table is a view.
            let is_written = if std::mem::take(&mut self.state.has_pending_merge_insert) {
                self.process_unmatched_row()?
            } else if self.node.relation.table.is_none() {
                self.write_view_row()?
            } else if let OldRow::Stored { row, value, .. } = &self.node.old_row {
                self.process_matched_row(row, *value)?
            } else {
                self.process_unmatched_row()?
            };
            self.execution.state.writes.row_count += u64::from(is_written && is_root);

            // If a function can see each write, the first rows are checked at once, so that it does not run after a
            // violation.
            if self.node.effects.is_observed && self.state.input_row_count <= INITIAL_UNBATCHED_ROWS {
                self.execution.check_immediate_exclusions()?;
            }

            // Check the unique keys once a batch of them has gathered.
            let keys_are_full =
                self.execution.state.writes.unchecked_unique_keys.values().any(|(_, keys)| keys.is_full());
            if keys_are_full {
                self.finish_postponed_updates()?;
            }
            if keys_are_full
                || self.state.rows_since_unique_check >= BATCH_ROWS
                || self.state.bytes_since_unique_check >= BATCH_BYTES
            {
                self.verify_unique_keys(self.state.skips_row_locks)?;
            }

            if is_written && self.node.returning.is_some() {
                return Ok(true);
            }
        }
        self.finish().map(|()| false)
    }

    /// Ends the node after its last row: completes the postponed writes and checks, and queues the AFTER STATEMENT
    /// triggers.
    fn finish(&mut self) -> SqlResult<()> {
        // Complete what was postponed: a bulk load, the index entries of rows written ahead, and the new unique keys of
        // updated rows.
        self.finish_bulk_load()?;
        self.flush_index_entries()?;
        self.finish_postponed_updates()?;

        // The duplicate check may be left to the commit or to the caller, unless a table has opaque unique keys.
        let writes = &self.execution.state.writes;
        let is_carried = writes.may_carry_keys
            && self.state.is_only_writing_node
            && is_plain_insert(self.node)
            && !writes
                .unchecked_unique_keys
                .keys()
                .any(|storage_id| self.write_context.reader.is_unpublished(*storage_id));
        let has_opaque_keys =
            writes.unchecked_unique_keys.values().any(|(target, _)| target.table.has_opaque_unique_keys());
        if has_opaque_keys || !(self.state.skips_row_locks || is_carried) {
            let at_commit = false;
            self.verify_unique_keys(at_commit)?;
        }
        // A part of the statement that runs later must not be able to remove a conflict.
        if !self.state.is_only_writing_node {
            self.execution.check_immediate_exclusions()?;
        }

        // Report the row counts to the table statistics.
        for (table, counts) in self.state.result_tables_by_oid.values() {
            for (counter, rows) in [Counter::Inserted, Counter::Updated, Counter::Deleted].into_iter().zip(*counts) {
                if rows > 0 {
                    self.write_context.reader.wrote(counter, table.table(), rows);
                }
            }
        }

        if self.execution.state.writes.skips_statement_triggers {
            return Ok(());
        }
        // PostgreSQL fires these in the reverse order of the BEFORE STATEMENT triggers.
        for triggers in self.node.relation.operations.iter().rev() {
            self.queue_after_triggers(&triggers.after, triggers.operation, &mut [None, None])?;
        }
        Ok(())
    }

    /// Ends a batch of rows: downgrades the locks of unwritten rows, and checks the new unique keys.
    fn verify_unique_keys(&mut self, at_commit: bool) -> SqlResult<()> {
        self.state.rows_since_unique_check = 0;
        self.state.bytes_since_unique_check = 0;
        self.downgrade_unwritten_row_locks()?;
        self.execution.verify_keys(at_commit)
    }

    /// Does the postponed work for the rows written so far: writes their new unique keys, and checks them for
    /// duplicates.
    fn finish_postponed_key_checks(&mut self) -> SqlResult<()> {
        self.finish_postponed_updates()?;
        let at_commit = false;
        self.verify_unique_keys(at_commit)
    }

    /// Chooses the error to report after a row has failed with `error`. In order of precedence:
    /// 1. a write conflict on a row that was read without a lock;
    /// 2. an error from the postponed checks of earlier rows;
    /// 3. `error` itself.
    #[cold]
    fn choose_error_to_report(&mut self, mut error: SqlError) -> SqlError {
        // An error that no row caused, such as a cancel request, is reported as it is.
        let is_about_row = |error: &SqlError| pg::host::is_about_row(error.sqlstate.0);
        if !is_about_row(&error) {
            return error;
        }

        let unlocked_keys = std::mem::take(&mut self.state.row_locks.unlocked);
        if !unlocked_keys.is_empty()
            && let Err(conflict) =
                self.execution.wait(check_uncontended(self.write_context.reader.main(), &unlocked_keys))
        {
            return conflict;
        }

        if let Err(earlier_error) = self.abandon_bulk_load().and_then(|()| self.finish_postponed_updates())
            && is_about_row(&earlier_error)
        {
            error = earlier_error;
        }

        let at_commit = false;
        match self.execution.verify_keys(at_commit) {
            // The postponed uniqueness check of an earlier row has failed, so its error is reported instead of `error`.
            // But keep `error` if it is a duplicate key and the check failed with 40001, which is then only a side
            // effect of the aborted transaction.
            Err(earlier_error)
                if earlier_error.sqlstate != SqlState::SERIALIZATION_FAILURE
                    || error.sqlstate != SqlState::UNIQUE_VIOLATION =>
            {
                earlier_error
            }
            Ok(()) if ![SqlState::UNIQUE_VIOLATION, SqlState::EXCLUSION_VIOLATION].contains(&error.sqlstate) => {
                self.execution.check_immediate_exclusions().err().unwrap_or(error)
            }
            _ => error,
        }
    }

    /// Returns the table with this OID, prepared for writing. A partition or inheritance child is locked on first use.
    fn open_result_table(&mut self, oid: u32) -> SqlResult<Arc<ResultTable>> {
        if let Some((table, _)) = self.state.result_tables_by_oid.get(&oid) {
            return Ok(Arc::clone(table));
        }

        let relation = &self.node.relation;
        let mut table = Arc::clone(relation.member(oid)?);
        if oid != relation.oid {
            // Lock the table and its ancestors below the statement's target, which is locked already.
            let planned_table = table.table();
            let old_catalog = &self.write_context.constraints.catalog;
            let path = old_catalog.upwards(planned_table.id).take_while(|ancestor| ancestor.id != relation.oid);
            let session =
                self.execution.lock_tables(&Vec::from_iter(path.map(|table| (table.id, Mode::RowExclusive))))?;

            // DDL may have changed the table during the wait for those locks.
            let catalog = &session.constraints.catalog;
            let current_table =
                catalog.by_id(planned_table.id).filter(|table| table.family.parents == planned_table.family.parents);
            let Some(current_table) = current_table else {
                return Err(SqlError::serialization("A partition was detached while the statement waited for it."));
            };
            if self.node.on_conflict.is_some() {
                check_replica_identity(self.node, current_table.id, catalog)?;
            }
            if current_table.version != planned_table.version || catalog.version != old_catalog.version {
                table = Arc::new(relation.prepare(current_table, &catalog.shared())?);
            }
        }

        self.state.result_tables_by_oid.insert(oid, (Arc::clone(&table), [0; 3]));
        Ok(table)
    }

    /// Counts a written row in the table's statistics, and in the batch of pending uniqueness checks. If a function can
    /// see the writes, the checks for the first `INITIAL_UNBATCHED_ROWS` rows run immediately.
    fn count_written_row(&mut self, table: &ResultTable, operation: Operation, bytes: usize) -> SqlResult<()> {
        if let Some((_, [inserted, updated, deleted])) = self.state.result_tables_by_oid.get_mut(&table.oid) {
            match operation {
                Operation::Insert => *inserted += 1,
                Operation::Update => *updated += 1,
                Operation::Delete | Operation::Truncate => *deleted += 1,
            }
        }

        self.state.rows_since_unique_check += 1;
        self.state.bytes_since_unique_check += bytes;
        if self.node.effects.is_observed && self.state.input_row_count <= INITIAL_UNBATCHED_ROWS {
            let at_commit = false;
            self.verify_unique_keys(at_commit)?;
        }
        Ok(())
    }
}
