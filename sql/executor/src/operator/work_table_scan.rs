//! The WorkTableScan operator: a recursive WITH query's self-reference, which reads the previous iteration's rows.

use catalog::error::{SqlError, SqlResult};
use planner::plan::WorkTableScan;
use table::spill::RecordCursor;

use crate::execution::{Demand, Execution, Operator, TypedPlanNode, deserialize_into_registers};

#[derive(Default)]
pub(super) struct WorkTableScanState {
    read_position: RecordCursor,
}

impl Operator for WorkTableScanState {
    type Node = WorkTableScan;

    fn rescan(&mut self, _: TypedPlanNode<WorkTableScan>, _: &mut Execution, _: Demand) -> SqlResult<()> {
        self.read_position = RecordCursor::default();
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<WorkTableScan>, execution: &mut Execution) -> SqlResult<bool> {
        let state = &mut *execution.state;
        let work_table = state.work_tables.iter_mut().find(|(name, _)| *name == node.work_table);
        let (_, rows) =
            work_table.ok_or_else(|| SqlError::internal("a work table is read outside of its recursion"))?;

        let Some(record) = rows.read(&mut self.read_position)? else { return Ok(false) };
        deserialize_into_registers(&mut state.registers, &node.columns, record)?;
        Ok(true)
    }
}
