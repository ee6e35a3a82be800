//! Reads a table with AS OF SYSTEM TIME. The session runs the query of the past, and its rows arrive in batches.

use catalog::error::SqlResult;
use pg::Value;
use planner::plan::PastScan;

use crate::{
    backend::PastCursor,
    execution::{Demand, Execution, Operator, TypedPlanNode},
};

#[derive(Default)]
pub(super) struct PastScanState {
    cursor: PastCursor,
    /// The number of rows that are left in the batch.
    row_count: usize,
    /// Their values, row by row.
    values: std::vec::IntoIter<Value>,
}

impl Operator for PastScanState {
    type Node = PastScan;

    fn rescan(&mut self, node: TypedPlanNode<PastScan>, execution: &mut Execution, _: Demand) -> SqlResult<()> {
        let values = node.keys.iter().flat_map(|key| &key.values).map(|value| execution.eval(value));
        self.cursor.restart = Some(values.collect::<SqlResult<_>>()?);
        self.row_count = 0;
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<PastScan>, execution: &mut Execution) -> SqlResult<bool> {
        execution.tick()?;
        if self.row_count == 0 {
            let batch = execution.backend.fetch_past(&node, &mut self.cursor);
            // The thread has worked with the types of the past.
            execution.runtime.activate();
            let (row_count, values) = batch?;
            if row_count == 0 {
                return Ok(false);
            }
            self.row_count = row_count;
            self.values = values.into_iter();
        }

        self.row_count -= 1;
        for ((register, at), value) in node.columns.iter().zip(&mut self.values) {
            let past = &node.table.columns[*at];
            let value = match value {
                Value::Text(text) if past.is_text => execution.runtime.input(past.column.ty, &text, -1)?,
                value => value,
            };
            execution.set(*register, value);
        }
        Ok(true)
    }
}
