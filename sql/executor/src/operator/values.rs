//! The Values operator, which yields the rows of a VALUES list, or the single empty row of a query without FROM.

use catalog::error::SqlResult;
use planner::plan::Values;

use super::project::compute_batch_row;
use crate::execution::{Demand, Execution, NodeRef, Operator};

#[derive(Default)]
pub(super) struct ValuesState {
    position: usize,
}

impl Operator for ValuesState {
    type Node = Values;

    fn rescan(&mut self, _: NodeRef<Values>, _: &mut Execution, _: Demand) -> SqlResult<()> {
        self.position = 0;
        Ok(())
    }

    fn next(&mut self, node: NodeRef<Values>, execution: &mut Execution) -> SqlResult<bool> {
        let Some(row) = node.rows.get(self.position) else { return Ok(false) };
        self.position += 1;

        if execution.plan.nextval_batch_node == Some(node.header.id) {
            let later_rows = node.rows.len() - self.position;
            return compute_batch_row(node.columns.iter().zip(row), later_rows, execution).map(|()| true);
        }
        for (column, scalar) in node.columns.iter().zip(row) {
            let value = execution.eval(scalar)?;
            execution.set(*column, value);
        }
        Ok(true)
    }
}
