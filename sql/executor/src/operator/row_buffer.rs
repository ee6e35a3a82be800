//! The input buffer of a node that locks rows. It reads ahead, so that one request can lock many rows, and rechecks
//! rows that were changed concurrently.

use std::collections::VecDeque;

use bytes::Bytes;
use catalog::{
    Table,
    error::{SqlError, SqlResult},
    types::values,
};
use pg::Value;
use planner::plan::{ColumnId, Node, RecheckStep, RowIdentity, ScanColumn};
use table::{
    codec::locator::Locator,
    read::long_values::decode_fetching,
    write::{Target, locking::concurrent_change},
};

use crate::execution::{Demand, Execution, OperatorInput};

/// The maximum number of rows that are read ahead and locked together.
pub(super) const BATCH_ROWS: usize = 1024;
/// The maximum size of the rows that are read ahead together, in bytes.
pub(super) const BATCH_BYTES: usize = 2 << 20;

#[derive(Default)]
pub(super) struct RowBuffer {
    input: OperatorInput,
    /// The values of the input's [`Node::output`] columns in the rows that were read ahead, row after row.
    flat_row_values: VecDeque<Value>,
    row_count: usize,
    /// The error that stopped the read-ahead. It is returned after the buffered rows have been processed.
    deferred_error: Option<SqlError>,
    /// The row that the input returned last. It is saved here while a buffered or rechecked row occupies the input's
    /// registers (value slots).
    last_input_row: Option<Vec<Value>>,
}

impl RowBuffer {
    pub fn rescan(&mut self, demand: Demand) {
        self.input.rescan(demand);
        self.flat_row_values.clear();
        self.row_count = 0;
        self.deferred_error = None;
        self.last_input_row = None;
    }

    /// Returns the number of buffered rows.
    pub fn len(&self) -> usize {
        self.row_count
    }

    /// Reads up to `count` rows ahead. Does nothing while buffered rows remain.
    pub fn fill(&mut self, input: &Node, execution: &mut Execution, count: usize) {
        if self.row_count > 0 || self.deferred_error.is_some() {
            return;
        }

        let mut bytes = 0;
        while self.row_count < count && bytes < BATCH_BYTES {
            // An input that has ended or failed yields no more rows, so its registers need not be saved.
            let Some(row_bytes) = self.read_ahead(input, execution) else { return };
            bytes += row_bytes;
        }
        self.save_input_registers(input, execution);
    }

    /// Appends the input's next row, which also stays in the registers. Returns its size in bytes, or `None` at the
    /// end and after an error.
    pub fn read_ahead(&mut self, input: &Node, execution: &mut Execution) -> Option<usize> {
        if self.deferred_error.is_some() {
            return None;
        }
        let reserved = match self.read_input_row(input, execution) {
            Ok(true) => execution.reserve_copy(&input.output),
            Ok(false) => return None,
            Err(error) => Err(error),
        };
        let bytes = reserved.map_err(|error| self.deferred_error = Some(error)).ok()?;

        self.flat_row_values.extend(execution.values(&input.output).cloned());
        self.row_count += 1;
        Some(bytes)
    }

    /// Saves the input's registers, which buffered rows are about to occupy.
    pub fn save_input_registers(&mut self, input: &Node, execution: &mut Execution) {
        self.last_input_row = Some(execution.values(&input.output).cloned().collect());
    }

    /// Replaces the last buffered row by an error, which ends the input.
    pub fn fail_last(&mut self, input: &Node, error: SqlError) {
        self.row_count -= 1;
        self.flat_row_values.truncate(self.row_count * input.output.len());
        self.deferred_error = Some(error);
    }

    /// Fails if the read-ahead was stopped by an error that does not belong to a row, such as a cancel request. Call
    /// it if the buffer may never be read to its end.
    pub fn check_interruption(&mut self) -> SqlResult<()> {
        self.deferred_error.take_if(|error| !pg::host::is_about_row(error.sqlstate.0)).map_or(Ok(()), Err)
    }

    /// Returns the value of `column` in the buffered row at index `row`.
    pub fn value(&self, input: &Node, row: usize, column: ColumnId) -> &Value {
        let Some(position) = input.output.iter().position(|candidate| *candidate == column) else {
            return &Value::Null;
        };
        &self.flat_row_values[row * input.output.len() + position]
    }

    /// Loads a buffered row into the registers (value slots) without removing it from the buffer.
    pub fn peek(&self, input: &Node, row: usize, execution: &mut Execution) {
        execution.assign(&input.output, self.flat_row_values.range(row * input.output.len()..).cloned());
    }

    /// Loads the next row into the registers (value slots). Returns `false` at the end.
    pub fn next(&mut self, input: &Node, execution: &mut Execution) -> SqlResult<bool> {
        if self.row_count == 0 {
            return match self.deferred_error.take() {
                Some(error) => Err(error),
                None => self.read_input_row(input, execution),
            };
        }

        self.row_count -= 1;
        execution.assign(&input.output, std::iter::from_fn(|| self.flat_row_values.pop_front()));
        execution.tick().map(|()| true)
    }

    /// Reads a row from the input. Its registers are restored first, because an input relies on their contents.
    fn read_input_row(&mut self, input: &Node, execution: &mut Execution) -> SqlResult<bool> {
        if let Some(last) = self.last_input_row.take() {
            execution.assign(&input.output, last);
        }
        self.input.next(input, execution)
    }

    /// Replaces one table's columns in the current joined row with a newer version of that table's row. `key` and
    /// `value` are the new version, as stored in the table or partition `member`.
    ///
    /// Fails with 40001 if the statement reads `ctid`, and both versions happen to hash to the same `ctid`.
    pub fn replace(
        &mut self,
        input: &Node,
        identity: &RowIdentity,
        member: &Table,
        key: &Bytes,
        value: &Bytes,
        execution: &mut Execution,
    ) -> SqlResult<()> {
        // Save the input's own row before it is overwritten; see `last_input_row`.
        self.last_input_row.get_or_insert_with(|| execution.values(&input.output).cloned().collect());

        let target = Target::of(member);
        let read_columns = || identity.columns.iter().filter(|(register, _)| input.output.contains(register));
        // A partition may order its columns differently, so they are matched by name.
        let position_in_member = |column: &ScanColumn| match column {
            ScanColumn::Column(position) => member.position(&identity.table.columns[*position].name),
            _ => None,
        };
        let positions = Vec::from_iter(read_columns().filter_map(|(_, column)| position_in_member(column)));
        let txn = execution.state.reader.txn(member.storage_id);
        let row = execution.wait(decode_fetching(txn, member, &target.codec, (&key[..], value), &positions))?;

        let mut keeps_ctid = false;
        let mut has_changed = false;
        for (register, column) in read_columns() {
            let value = match column {
                ScanColumn::Column(_) => {
                    let Some(position) = position_in_member(column) else { continue };
                    values::value(&row[position], member.columns[position].column_type)?
                }
                ScanColumn::Ctid => Locator::of(member, &target.codec, key, value)?.value(),
                ScanColumn::RowKey => Value::Bytea(key.to_vec()),
                ScanColumn::Xmin => table::codec::Xmin::of_row(value)?.value(),
                ScanColumn::RowValue => Value::Bytea(value.to_vec()),
                ScanColumn::TableOid => continue,
            };
            keeps_ctid |= *column == ScanColumn::Ctid && *execution.get(*register) == value;
            has_changed |= *column == ScanColumn::RowValue && *execution.get(*register) != value;
            execution.set(*register, value);
        }

        // Code that compares `ctid`s would take the changed row for the old one.
        if keeps_ctid && has_changed {
            return Err(concurrent_change());
        }
        Ok(())
    }
}

/// Returns whether a joined row still satisfies the query after [`RowBuffer::replace`] has substituted a newer row
/// version (PostgreSQL's EvalPlanQual).
pub(super) fn passes_eval_plan_qual(steps: &[RecheckStep], input: &Node, execution: &mut Execution) -> SqlResult<bool> {
    for step in steps {
        match (step, execution.eval(step.scalar())?) {
            (RecheckStep::Assign(column, _), value) => execution.set(*column, value),
            (_, Value::Bool(true)) => {}
            (RecheckStep::Condition(_), _) => return Ok(false),
            (RecheckStep::OuterJoin(_, columns), _) => {
                // The join condition no longer holds, so the other side becomes NULL.
                for column in columns.iter().filter(|column| input.output.contains(column)) {
                    execution.set(*column, Value::Null);
                }
            }
        }
    }
    Ok(true)
}

/// Decodes the values of a [`RowIdentity`]'s registers (value slots) into the row's table OID and storage key. Returns
/// `None` if they are NULL because an outer join found no row.
pub(super) fn table_oid_and_key(table_oid: &Value, key: &Value) -> Option<(u32, Bytes)> {
    borrowed_table_oid_and_key(table_oid, key).map(|(oid, key)| (oid, Bytes::copy_from_slice(key)))
}

/// Like [`table_oid_and_key`], without a copy of the key.
pub(super) fn borrowed_table_oid_and_key<'v>(table_oid: &Value, key: &'v Value) -> Option<(u32, &'v [u8])> {
    let Value::Bytea(key) = key else { return None };
    Some((table_oid.as_oid()?, key))
}
