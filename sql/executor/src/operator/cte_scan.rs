//! The CteScan operator: reads a materialized WITH query. Each scan has its own position in the shared rows.

use catalog::error::SqlResult;
use planner::plan::CteScan;
use table::spill::RecordCursor;

use crate::execution::{Demand, Execution, Operator, TypedPlanNode};

#[derive(Default)]
pub(super) struct CteScanState {
    read_position: RecordCursor,
}

impl Operator for CteScanState {
    type Node = CteScan;

    fn rescan(&mut self, node: TypedPlanNode<CteScan>, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
        self.read_position = RecordCursor::default();
        execution.open_cte(node.cte, demand);
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<CteScan>, execution: &mut Execution) -> SqlResult<bool> {
        execution.read_cte(node.cte, &mut self.read_position, &node.columns)
    }
}
