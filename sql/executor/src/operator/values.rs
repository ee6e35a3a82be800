//! The Values operator, which yields the rows of a VALUES list, or the single empty row of a query without FROM.

use catalog::error::SqlResult;
use planner::plan::Values;

use super::project::project_with_batched_nextval;
use crate::execution::{Demand, Execution, Operator, TypedPlanNode};

#[derive(Default)]
pub(super) struct ValuesState {
    next_row_index: usize,
}

impl Operator for ValuesState {
    type Node = Values;

    fn rescan(&mut self, _: TypedPlanNode<Values>, _: &mut Execution, _: Demand) -> SqlResult<()> {
        self.next_row_index = 0;
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<Values>, execution: &mut Execution) -> SqlResult<bool> {
        let Some(row) = node.rows.get(self.next_row_index) else { return Ok(false) };
        self.next_row_index += 1;

        if execution.plan.nextval_batch_node == Some(node.header.id) {
            let later_rows = node.rows.len() - self.next_row_index;
            return project_with_batched_nextval(node.columns.iter().zip(row), later_rows, execution).map(|()| true);
        }
        for (column, scalar) in node.columns.iter().zip(row) {
            let value = execution.eval(scalar)?;
            execution.set(*column, value);
        }
        Ok(true)
    }
}
