//! Passes each written row to triggers, transition tables, row-level security policies, WITH CHECK OPTION and
//! RETURNING. Also performs writes to views.

use catalog::{
    TableDescriptor,
    error::{Redaction, SqlError, SqlResult, SqlState},
    types::{Datum, values},
};
use pg::{RowCheck, Value, WriteKind};
use planner::plan::{OldRow, ResultTable, RowColumn, RowConditions, RowRegisters, WriteAction, WriteCommand};
use planner::triggers::{Operation, Timing, Trigger};
use table::{codec::Xmin, constraint::RowChange, write::target::failing_row};

use super::ModifyTableContext;
use crate::trigger::{self, TriggerRows};

/// The name prefix of PostgreSQL's internal foreign key triggers. Triggers fire in name order, so this name decides
/// which user triggers fire before the constraint checks and which after.
const FOREIGN_KEY_TRIGGER_PREFIX: &str = "RI_ConstraintTrigger";

/// A row that the statement has written to a table or view, for clauses such as RETURNING to read.
#[derive(Clone, Copy)]
pub(super) enum WrittenTableOrViewRow<'a> {
    /// A row of a table, in that table's column order.
    Stored(&'a ResultTable, &'a [Datum]),
    /// Like `Stored`, for the existing version of the row that is being updated or deleted.
    Old(&'a ResultTable, &'a [Datum]),
    /// A row of a view, as its INSTEAD OF triggers returned it.
    View(&'a [Value]),
}

/// Converts the columns of `row` at `positions` to values, in that order.
fn column_values_at_positions(
    table: &TableDescriptor,
    row: &[Datum],
    positions: impl Iterator<Item = usize>,
) -> SqlResult<Vec<Value>> {
    let mut values = Vec::with_capacity(row.len());
    for position in positions {
        values.push(values::value(&row[position], table.columns[position].column_type)?);
    }
    Ok(values)
}

/// Returns a row's values in the column order of the statement's target table. A partition may have another order.
pub(super) fn values_in_target_column_order(table: &ResultTable, row: &[Datum]) -> SqlResult<Vec<Value>> {
    column_values_at_positions(table.table(), row, table.positions.iter().copied())
}

/// Replaces the visible columns of a row.
pub(super) fn assign_visible_column_values(
    table: &TableDescriptor,
    values: Vec<Value>,
    row: &mut [Datum],
) -> SqlResult<()> {
    for ((position, column), value) in table.visible().zip(values) {
        row[position] = values::datum(value, column.column_type)?;
    }
    Ok(())
}

/// Returns the `ctid` of the version of `row` that has this stored value.
fn ctid_of_version(table: &ResultTable, row: &[Datum], value: &[u8]) -> SqlResult<Value> {
    let codec = &table.target.codec;
    Ok(table::codec::locator::Locator::of(table.table(), codec, &codec.key(row)?, value)?.value())
}

impl<'a> ModifyTableContext<'a, '_> {
    /// Returns OLD and NEW for the row triggers `triggers`, with `xmin` and `ctid` if one of them reads those.
    fn old_and_new_for_triggers(
        &self,
        table: &ResultTable,
        triggers: &[Trigger],
        rows: [Option<&[Datum]>; 2],
    ) -> SqlResult<TriggerRows> {
        let descriptor = table.table();
        let visible = |row: &[Datum]| {
            column_values_at_positions(descriptor, row, descriptor.visible().map(|(position, _)| position))
        };
        let mut values = [rows[0].map(visible).transpose()?, rows[1].map(visible).transpose()?];

        // `xmin` and `ctid` follow the row's columns, and are computed only if a trigger reads them.
        let Some(trigger) = triggers.iter().find(|trigger| trigger.reads_versions()) else { return Ok(values) };
        let version = |row: &[Datum], stored: &[u8]| -> SqlResult<[Value; 2]> {
            Ok([Xmin::of_row(stored)?.value(), ctid_of_version(table, row, stored)?])
        };

        if let (Some(row), Some(values)) = (rows[0], &mut values[0]) {
            values.extend(version(row, self.old_stored_value())?);
        }
        // The new version has an `xmin` and a `ctid` only once it is written, so only AFTER triggers get them.
        if let (Some(row), Some(values), Timing::AfterRow) = (rows[1], &mut values[1], trigger.timing()) {
            values.extend(version(row, &table.target.codec.stamped_value(row, self.new_xmin(table))?)?);
        }
        Ok(values)
    }

    /// Fires the BEFORE ROW triggers, which may change `new`. Returns `false` if a trigger has skipped the row.
    pub(super) fn fire_before_row_triggers(
        &self,
        table: &ResultTable,
        operation: Operation,
        old: Option<&[Datum]>,
        mut new: Option<&mut [Datum]>,
    ) -> SqlResult<bool> {
        let triggers = &table.triggers(operation).before;
        if triggers.is_empty() {
            return Ok(true);
        }

        // Generated columns are computed after the BEFORE triggers, which see them as NULL.
        if let Some(new) = &mut new {
            for (position, _) in &table.generated {
                new[*position] = Datum::Null;
            }
        }

        // A trigger inherited from a partitioned table must not move a new row out of its partition. Fire such triggers
        // one by one, to check that after each.
        let is_routed = operation == Operation::Insert && triggers.iter().any(Trigger::is_inherited);
        let group_size = if is_routed { 1 } else { triggers.len() };
        for group in triggers.chunks(group_size) {
            let rows = self.old_and_new_for_triggers(table, group, [old, new.as_deref()])?;
            // `replica` is true under `session_replication_role = replica`, which decides which triggers are enabled.
            let runtime = self.execution.runtime;
            let Some(values) = trigger::fire_for_row(group, rows, self.write_context.constraints.replica, runtime)?
            else {
                return Ok(false);
            };

            let Some(new) = &mut new else { continue };
            let row_before = (is_routed && group[0].is_inherited()).then(|| new.to_vec());
            assign_visible_column_values(table.table(), values, new)?;
            let has_changed = row_before.is_some_and(|row_before| row_before != **new);
            if has_changed && !table.target.is_within_bound(new, runtime)? {
                return Err(moved_by_trigger_error(&group[0], table.table()));
            }
        }
        Ok(true)
    }

    /// Adds a written row to the transition tables, and queues its AFTER triggers and constraint checks.
    ///
    /// `is_move` marks the delete and the insert that make up a cross-partition UPDATE. For such a delete, the caller
    /// must queue the constraint checks itself.
    pub(super) fn queue_after_row_events(
        &mut self,
        table: &ResultTable,
        operation: Operation,
        rows: [Option<&[Datum]>; 2],
        is_move: bool,
    ) -> SqlResult<()> {
        let relation = &self.node.relation;
        // A row that changes partition is still an update in the transition tables.
        let statement_operation = if is_move { Operation::Update } else { operation };
        for triggers in relation.operations.iter().filter(|triggers| triggers.operation == statement_operation) {
            for (side, row) in rows.into_iter().enumerate().filter(|(side, _)| triggers.transition_tables[*side]) {
                let Some(row) = row else { continue };
                self.execution.trigger_queue().capture_transition_row(
                    relation.oid,
                    statement_operation,
                    side,
                    &values_in_target_column_order(table, row)?,
                )?;
            }
        }

        // The constraint checks take their place among the triggers, which are sorted by name.
        let triggers = &table.triggers(operation).after;
        let (before_constraints, after_constraints) =
            triggers.split_at(triggers.partition_point(|trigger| trigger.name() < FOREIGN_KEY_TRIGGER_PREFIX));
        let mut values =
            if triggers.is_empty() { [None, None] } else { self.old_and_new_for_triggers(table, triggers, rows)? };

        self.queue_after_triggers(before_constraints, operation, &mut values)?;
        match rows {
            [None, Some(new)] => self.queue_constraint_checks(table, RowChange::Insert(new))?,
            [Some(old), Some(new)] => self.queue_constraint_checks(table, RowChange::Update(old, new))?,
            [Some(old), None] if !is_move => self.queue_constraint_checks(table, RowChange::Delete(old))?,
            _ => {}
        }
        self.queue_after_triggers(after_constraints, operation, &mut values)
    }

    /// Queues the constraint checks and foreign key actions for a written row, if it can have any.
    pub(super) fn queue_constraint_checks(&mut self, table: &ResultTable, change: RowChange<'_>) -> SqlResult<()> {
        let table = table.table();
        let effects = self.node.effects;
        // A new row needs checks only if its table has such constraints. Other changes rely on the planner's summary of
        // the statement: it queues events, or runs a function or trigger that sees its writes.
        let may_queue = match change {
            RowChange::Insert(_) => table.checks_new_rows(),
            _ => effects.queues_events || effects.is_observed,
        };
        if !may_queue {
            return Ok(());
        }

        self.write_context.integrity().queue_row(&mut self.execution.trigger_queue().events, table, change)
    }

    /// Queues those of the AFTER `triggers` that are enabled and whose WHEN condition holds.
    pub(super) fn queue_after_triggers(
        &mut self,
        triggers: &[Trigger],
        operation: Operation,
        rows: &mut TriggerRows,
    ) -> SqlResult<()> {
        for trigger in triggers {
            if trigger::applies(trigger, rows, self.write_context.constraints.replica, self.execution.runtime)? {
                let role = self.execution.backend.current_user();
                self.execution.trigger_queue().push(trigger, operation, role, rows)?;
            }
        }
        Ok(())
    }

    /// Loads a written row into `registers` (value slots), so that a clause such as RETURNING can read its columns.
    /// With `has_xmax`, its `xmax` is the id of this transaction, which has locked or replaced the row. Otherwise it is
    /// 0.
    pub(super) fn copy_row_to_registers(
        &mut self,
        registers: &RowRegisters,
        row: WrittenTableOrViewRow<'_>,
        has_xmax: bool,
    ) -> SqlResult<()> {
        for (register, column) in registers {
            let value = match (*column, row) {
                (RowColumn::Column(index), WrittenTableOrViewRow::View(values)) => values[index].clone(),
                (RowColumn::Presence, _) => Value::Bool(true),
                (_, WrittenTableOrViewRow::View(_)) => Value::Null,
                (
                    RowColumn::Column(index),
                    WrittenTableOrViewRow::Stored(table, row) | WrittenTableOrViewRow::Old(table, row),
                ) => {
                    let position = table.positions[index];
                    values::value(&row[position], table.table().columns[position].column_type)?
                }
                (
                    RowColumn::TableOid,
                    WrittenTableOrViewRow::Stored(table, _) | WrittenTableOrViewRow::Old(table, _),
                ) => Value::Oid(table.oid),
                (RowColumn::Ctid, WrittenTableOrViewRow::Stored(table, row)) => {
                    ctid_of_version(table, row, &table.target.codec.stamped_value(row, self.new_xmin(table))?)?
                }
                (RowColumn::Ctid, WrittenTableOrViewRow::Old(table, row)) => {
                    ctid_of_version(table, row, self.old_stored_value())?
                }
                (RowColumn::Xmin, WrittenTableOrViewRow::Stored(table, _)) => self.new_xmin(table).value(),
                (RowColumn::Xmin, WrittenTableOrViewRow::Old(..)) => Xmin::of_row(self.old_stored_value())?.value(),
                (RowColumn::Xmax, WrittenTableOrViewRow::Stored(table, _) | WrittenTableOrViewRow::Old(table, _))
                    if has_xmax =>
                {
                    self.new_xmin(table).value()
                }
                (RowColumn::Xmax, _) => Value::Oid(0),
            };
            self.execution.set(*register, value);
        }
        Ok(())
    }

    /// Returns the `xmin` of the row versions that the statement writes to `table`.
    fn new_xmin(&self, table: &ResultTable) -> Xmin {
        Xmin::of_writer(self.write_context.reader.txn(table.table().storage_id))
    }

    /// Returns the stored value of the row that is being updated or deleted.
    pub(super) fn old_stored_value(&self) -> &[u8] {
        match &self.node.old_row {
            OldRow::Stored { value, .. } if let Value::Bytea(stored) = self.execution.get(*value) => stored,
            _ => &self.state.conflicting_row_value,
        }
    }

    /// Returns the name of the first condition that `row` does not satisfy.
    fn first_violated_condition_name(
        &mut self,
        check: &'a RowConditions,
        row: WrittenTableOrViewRow<'_>,
    ) -> SqlResult<Option<&'a str>> {
        let has_xmax = false;
        self.copy_row_to_registers(&check.row, row, has_xmax)?;
        for (name, condition) in &check.conditions {
            if !self.execution.passes(std::slice::from_ref(condition))? {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Checks a row against the row-level security policies of `kind`. Fails with 42501 if they forbid it.
    pub(super) fn check_row_security(&mut self, kind: RowCheck, table: &ResultTable, row: &[Datum]) -> SqlResult<()> {
        let Some((_, check)) = self.node.policies.iter().find(|(candidate, _)| *candidate == kind) else {
            return Ok(());
        };

        let is_old = matches!(kind, RowCheck::BeforeUpdate | RowCheck::BeforeDelete);
        let row =
            if is_old { WrittenTableOrViewRow::Old(table, row) } else { WrittenTableOrViewRow::Stored(table, row) };
        if let Some(message) = self.first_violated_condition_name(check, row)? {
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        Ok(())
    }

    /// Runs the last steps for a written row: checks WITH CHECK OPTION, which fails with 44000, and computes RETURNING.
    /// `old` is missing after an insert, and `new` after a delete.
    pub(super) fn check_view_and_compute_returning<'r>(
        &mut self,
        old: Option<WrittenTableOrViewRow<'r>>,
        new: Option<WrittenTableOrViewRow<'r>>,
    ) -> SqlResult<()> {
        if let Some((check, row)) = self.node.view_checks.as_ref().zip(new)
            && let Some(view) = self.first_violated_condition_name(check, row)?
        {
            let error = SqlError::new(SqlState("44000"), format!("new row violates check option for view \"{view}\""));
            return Err(error.with_row_detail(self.failing_row_detail(row)?, Redaction::SUPERUSERS_ONLY));
        }

        let Some(returning) = &self.node.returning else { return Ok(()) };
        // As in PostgreSQL, a new row has a nonzero `xmax` only if ON CONFLICT DO UPDATE has written it.
        let is_conflict_update = old.is_some() && self.node.kind == WriteKind::Insert;
        // Each version is paired with whether its `xmax` is set.
        let old_version = (old, true);
        let new_version = (new, is_conflict_update);
        // Columns without OLD or NEW read the new row, or the old one after a delete.
        let default_version = if new.is_some() { new_version } else { old_version };
        let versions =
            [(&returning.row, default_version), (&returning.old, old_version), (&returning.new, new_version)];
        for (registers, (row, has_xmax)) in versions {
            if let Some(row) = row {
                self.copy_row_to_registers(registers, row, has_xmax)?;
            } else {
                for (register, _) in registers {
                    self.execution.set(*register, Value::Null);
                }
            }
        }

        // This is the value of MERGE's `merge_action()`.
        if let Some(register) = returning.action {
            let action = match (old, new) {
                (None, _) => "INSERT",
                (_, None) => "DELETE",
                _ => "UPDATE",
            };
            self.execution.set(register, Value::text(action));
        }

        for (register, value) in &returning.columns {
            let value = self.execution.eval(value)?;
            self.execution.set(*register, value);
        }
        Ok(())
    }

    /// Returns the "Failing row contains" detail of an error. It lists the columns of the statement's target relation,
    /// even if the row is in a partition or child table.
    fn failing_row_detail(&self, row: WrittenTableOrViewRow<'_>) -> SqlResult<String> {
        let values = match row {
            WrittenTableOrViewRow::View(values) => values,
            WrittenTableOrViewRow::Stored(table, row) | WrittenTableOrViewRow::Old(table, row) => {
                // Rearrange the row into the column order of the table that the statement names.
                let named_table = self.node.relation.table.as_ref().unwrap_or(table.table());
                let mut named_table_row = vec![Datum::Null; named_table.columns.len()];
                for ((named_position, _), position) in named_table.visible().zip(&table.positions) {
                    named_table_row[named_position] = row[*position].clone();
                }
                return Ok(failing_row(named_table, &named_table_row));
            }
        };

        // The types of a view's columns come from the expressions that compute its new row.
        let new_row = self.node.actions.iter().find_map(|action| match &action.command {
            WriteCommand::Insert(values) => Some(Vec::from_iter(values)),
            WriteCommand::Update(assignments) => Some(assignments.iter().map(|(_, value)| value).collect()),
            WriteCommand::Delete | WriteCommand::Nothing => None,
        });
        let columns = new_row.unwrap_or_default();

        let names = &self.node.relation.names;
        let session_snapshot = self.execution.runtime.session_snapshot;
        let texts = columns.iter().zip(values).map(|(column, value)| {
            Ok(pg::io::output_in(names, column.expr().ty, value, session_snapshot)?.unwrap_or("null".into()))
        });
        Ok(format!("Failing row contains ({}).", texts.collect::<SqlResult<Vec<String>>>()?.join(", ")))
    }

    /// Passes the current row to a view's INSTEAD OF triggers. Returns `false` if no action applies to it, or if a
    /// trigger skipped it.
    pub(super) fn write_view_row(&mut self) -> SqlResult<bool> {
        let node = self.node;
        // There is no old row for an INSERT, nor for a source row of MERGE without a match, whose marker is NULL.
        let old: Option<Vec<Value>> = match &node.old_row {
            OldRow::View { columns, marker } if marker.is_none_or(|marker| !self.execution.get(marker).is_null()) => {
                Some(self.execution.values(columns).cloned().collect())
            }
            _ => None,
        };

        let Some(WriteAction { command, .. }) = self.choose_merge_action(old.is_some())? else { return Ok(false) };
        let (operation, new) = match command {
            WriteCommand::Insert(values) => (Operation::Insert, Some(self.eval_expressions(values)?)),
            WriteCommand::Update(assignments) => {
                let values = assignments.iter().map(|(_, value)| self.execution.eval(value));
                (Operation::Update, Some(values.collect::<SqlResult<Vec<_>>>()?))
            }
            WriteCommand::Delete => (Operation::Delete, None),
            WriteCommand::Nothing => return Ok(false),
        };

        let triggers = node.relation.operations.iter().find(|triggers| triggers.operation == operation);
        let triggers = triggers.ok_or_else(|| SqlError::internal("an action without its triggers"))?;
        let is_replica = self.write_context.constraints.replica;
        let runtime = self.execution.runtime;
        let Some(row) = trigger::fire_for_row(&triggers.instead, [old.clone(), new], is_replica, runtime)? else {
            return Ok(false);
        };

        let new = (operation != Operation::Delete).then_some(WrittenTableOrViewRow::View(&row));
        self.check_view_and_compute_returning(old.as_deref().map(WrittenTableOrViewRow::View), new).map(|()| true)
    }
}

fn moved_by_trigger_error(trigger: &Trigger, TableDescriptor { schema, name, .. }: &TableDescriptor) -> SqlError {
    let message = "moving row to another partition during a BEFORE FOR EACH ROW trigger is not supported";
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(format!(
        "Before executing trigger \"{}\", the row was to be in partition \"{schema}.{name}\".",
        trigger.name()
    ))
}
