//! Decodes the row that is updated or deleted. Of its long values, only those are fetched that the write or a clause
//! reads. The others stay pointers, which an UPDATE writes back as they are.
//!
//! WHERE and SET play no part here, because they read the registers of the scan.

use bytes::Bytes;
use catalog::{error::SqlResult, types::Datum};
use planner::{
    plan::{ModifyTable, OnConflict, ResultTable, RowColumn, RowRegisters, Scalar, WriteCommand},
    triggers::Operation,
};
use table::{
    read::long_values::{Detoaster, column_flags, decode_fetching},
    toast::{has_pointers, needs_detoast},
};

use super::ModifyTableContext;

/// The assignments of an UPDATE, or `None` for a DELETE.
type SetList<'a> = Option<&'a [(usize, Scalar)]>;

/// Returns the ways in which the statement may change an existing row.
fn set_lists(node: &ModifyTable) -> Vec<SetList<'_>> {
    let mut set_lists = Vec::new();
    for action in &node.actions {
        match &action.command {
            WriteCommand::Update(assignments) => set_lists.push(Some(&assignments[..])),
            WriteCommand::Delete => set_lists.push(None),
            WriteCommand::Insert(_) | WriteCommand::Nothing => {}
        }
    }
    if let Some(OnConflict::Update { assignments, .. }) = &node.on_conflict {
        set_lists.push(Some(&assignments[..]));
    }
    set_lists
}

/// Returns the registers into which the statement's clauses load the old or the new row.
fn clause_registers(node: &ModifyTable) -> Vec<&RowRegisters> {
    let mut registers = Vec::from_iter(node.policies.iter().map(|(_, conditions)| &conditions.row));
    registers.extend(node.view_checks.iter().map(|conditions| &conditions.row));
    if let Some(returning) = &node.returning {
        registers.extend([&returning.row, &returning.old, &returning.new]);
    }
    if let Some(OnConflict::Update { existing, .. }) = &node.on_conflict {
        registers.push(existing);
    }
    registers
}

/// Returns the positions of the columns that the keys of the unique indexes of `table` read.
fn unique_key_inputs(table: &ResultTable) -> Vec<usize> {
    let unique_indexes = table.target.indexes.iter().filter(|index| index.descriptor.unique);
    unique_indexes.flat_map(|index| index.key_input_columns()).collect()
}

/// Returns for each column of `table` whether the statement reads its old value; `None` if it reads whole rows.
fn wanted_columns(node: &ModifyTable, table: &ResultTable) -> Option<Vec<bool>> {
    if node.relation.operations.iter().any(|triggers| triggers.transition_tables.contains(&true)) {
        return None;
    }

    // ON CONFLICT compares the unique keys even of a row that it does not change.
    let mut is_wanted = column_flags(table.table(), unique_key_inputs(table));
    for set_list in set_lists(node) {
        let triggers = table.triggers(if set_list.is_some() { Operation::Update } else { Operation::Delete });
        if !triggers.before.is_empty() || !triggers.after.is_empty() {
            return None;
        }

        let assigned_columns = set_list.map(|list| Vec::from_iter(list.iter().map(|(at, _)| table.positions[*at])));
        let is_read = table.target.columns_read_by_write(assigned_columns.as_deref());
        for (is_wanted, is_read) in is_wanted.iter_mut().zip(is_read) {
            *is_wanted |= is_read;
        }
    }

    for (_, column) in clause_registers(node).into_iter().flatten() {
        if let RowColumn::Column(index) = column {
            is_wanted[table.positions[*index]] = true;
        }
    }
    Some(is_wanted)
}

impl ModifyTableContext<'_, '_> {
    /// Decodes an existing row of `table`. A long value that the statement does not read is a [`Datum::Toasted`].
    pub(super) fn decode_old_row(&self, table: &ResultTable, key: &[u8], value: Bytes) -> SqlResult<Vec<Datum>> {
        if !has_pointers(&value) {
            return table.target.codec.decode(key, &value);
        }

        // The statement's view still has the chunks after the statement has deleted them.
        let txn = self.execution.state.reader.txn(table.table().storage_id);
        let wanted_columns = wanted_columns(self.node, table);
        let detoaster = Detoaster { txn, table: table.table(), wanted_columns: wanted_columns.as_deref() };
        let value = self.execution.wait(Box::pin(detoaster.row(value)))?;
        table.target.codec.decode_keeping_pointers(key, &value)
    }

    /// Decodes a row that ON CONFLICT DO NOTHING has found, with the long values that its unique keys read. Returns
    /// `None` if the row has been deleted since.
    pub(super) fn decode_unlocked_row(
        &self,
        table: &ResultTable,
        key: &[u8],
        value: &Bytes,
    ) -> SqlResult<Option<Vec<Datum>>> {
        let codec = &table.target.codec;
        if !has_pointers(value) {
            return codec.decode(key, value).map(Some);
        }
        let positions = unique_key_inputs(table);
        if !needs_detoast(table.table(), value, Some(&column_flags(table.table(), positions.iter().copied())))? {
            return codec.decode_keeping_pointers(key, value).map(Some);
        }

        // An unlocked version may have lost its chunks, so the row is read again at the same snapshot as they are.
        let txn = self.write_context.reader.txn(table.table().storage_id).at_fresh_snapshot();
        let Some(value) = self.execution.wait(Box::pin(txn.get(key)))? else { return Ok(None) };
        self.execution.wait(Box::pin(decode_fetching(&txn, table.table(), codec, (key, &value), &positions))).map(Some)
    }
}
