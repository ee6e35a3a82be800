//! The Project operator, which computes expressions for each input row.

use catalog::error::SqlResult;
use planner::plan::Project;

use crate::execution::{Demand, Execution, Input, NodeRef, Operator};

#[derive(Default)]
pub(super) struct ProjectState {
    input: Input,
}

impl Operator for ProjectState {
    type Node = Project;

    fn rescan(&mut self, _: NodeRef<Project>, _: &mut Execution, demand: Demand) -> SqlResult<()> {
        self.input.rescan(demand);
        Ok(())
    }

    fn next(&mut self, node: NodeRef<Project>, execution: &mut Execution) -> SqlResult<bool> {
        if !self.input.next(&node.input, execution)? {
            return Ok(false);
        }
        for (column, scalar) in &node.columns {
            let value = execution.eval(scalar)?;
            execution.set(*column, value);
        }
        Ok(true)
    }

    fn prefetch(&mut self, node: NodeRef<Project>, execution: &mut Execution, demand: Demand) {
        self.input.prefetch(&node.input, execution, demand);
    }
}
