//! Reads OLD TABLE or NEW TABLE of the running trigger.

use std::sync::Arc;

use catalog::error::{SqlError, SqlResult};
use pg::Value;
use planner::plan::TransitionScan;
use table::spill::RecordCursor;

use crate::{
    execution::{Demand, Execution, Operator, TypedPlanNode},
    trigger::TransitionTable,
};

#[derive(Default)]
pub(super) struct TransitionScanState {
    table: Option<Arc<TransitionTable>>,
    read_position: RecordCursor,
    row_buffer: Vec<Value>,
}

impl Operator for TransitionScanState {
    type Node = TransitionScan;

    fn rescan(&mut self, node: TypedPlanNode<TransitionScan>, execution: &mut Execution, _: Demand) -> SqlResult<()> {
        let table = execution.runtime.transition_table(&node.name).and_then(|rows| rows.downcast().ok());
        let Some(table) = table else {
            return Err(SqlError::internal(format!("the transition table \"{}\" is missing", node.name)));
        };

        self.table = Some(table);
        self.read_position = RecordCursor::default();
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<TransitionScan>, execution: &mut Execution) -> SqlResult<bool> {
        let Some(table) = &self.table else { return Ok(false) };
        let has_row = table.lock().read(&mut self.read_position, &mut self.row_buffer)?;
        execution.assign(&node.columns, self.row_buffer.drain(..));
        Ok(has_row)
    }
}
