//! The input rows that the hash tables of many grouping sets have not taken yet.
//!
//! Each table needs some memory however full the pool is, so thousands of them cannot grow side by side. Once they are
//! large together, the remaining rows are stored once, and each table takes them just before its groups are returned.

use catalog::error::SqlResult;
use planner::plan::{Aggregate, ColumnId};
use table::spill::{RecordCursor, RecordStore};

use super::{group_table::GroupTable, groups::InputRow};
use crate::execution::{Execution, TypedPlanNode};

/// Up to this many tables always grow side by side.
pub(super) const MAX_EAGER_SETS: usize = 8;

pub(super) struct DeferredRows {
    key_columns: Vec<ColumnId>,
    /// Two records for each row: its keys, and its [`InputRow`].
    records: RecordStore,
    /// The tables before this index have taken the first row already.
    first_waiting_table: usize,
    buffer: Vec<u8>,
}

impl DeferredRows {
    pub fn new(node: TypedPlanNode<Aggregate>, first_waiting_table: usize, execution: &Execution) -> Self {
        DeferredRows {
            key_columns: node.keys.iter().map(|key| key.column).collect(),
            records: RecordStore::new(&execution.state.spill),
            first_waiting_table,
            buffer: Vec::new(),
        }
    }

    /// Stores the current input row.
    pub fn push(&mut self, node: TypedPlanNode<Aggregate>, row: &InputRow, execution: &Execution) -> SqlResult<()> {
        self.records.push_with(execution.row_writer(&self.key_columns)?)?;
        self.buffer.clear();
        row.serialize(node, execution, &mut self.buffer)?;
        self.records.push(&self.buffer)
    }

    /// Adds the rows to `table`, which has the index `position`. Overwrites the input's registers.
    pub fn feed(
        &mut self,
        position: usize,
        table: &mut GroupTable,
        node: TypedPlanNode<Aggregate>,
        row: &mut InputRow,
        execution: &mut Execution,
    ) -> SqlResult<()> {
        let mut cursor = RecordCursor::at(if position < self.first_waiting_table { 2 } else { 0 });
        while let Some(keys) = self.records.read(&mut cursor)? {
            execution.tick()?;
            execution.deserialize(&self.key_columns, keys)?;
            row.deserialize(node, execution, self.records.read(&mut cursor)?.unwrap_or_default())?;
            table.add(node, row, execution)?;
        }
        Ok(())
    }
}
