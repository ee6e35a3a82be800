//! Set-returning functions in a select list (PostgreSQL manual, 38.5.9).

use catalog::error::SqlResult;
use planner::plan::ProjectSet;

use crate::{
    execution::{Demand, Execution, Operator, OperatorInput, TypedPlanNode},
    operator::function_scan::SetReturningCalls,
};

#[derive(Default)]
pub(super) struct ProjectSetState {
    input: OperatorInput,
    set_returning_calls: SetReturningCalls,
}

impl Operator for ProjectSetState {
    type Node = ProjectSet;

    fn rescan(&mut self, _: TypedPlanNode<ProjectSet>, _: &mut Execution, demand: Demand) -> SqlResult<()> {
        self.set_returning_calls = SetReturningCalls::default();
        self.input.rescan(demand.loose());
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<ProjectSet>, execution: &mut Execution) -> SqlResult<bool> {
        loop {
            if self.set_returning_calls.is_running() && self.compute_next_row(&node, execution)? {
                return Ok(true);
            }

            // All calls have ended for this input row, so they start again for the next.
            if !self.input.next(&node.input, execution)? {
                return Ok(false);
            }
            self.set_returning_calls.start(node.calls.iter().map(|(_, call)| call), execution)?;
        }
    }

    fn prefetch(&mut self, node: TypedPlanNode<ProjectSet>, execution: &mut Execution, demand: Demand) {
        self.input.prefetch(&node.input, execution, demand.loose());
    }
}

impl ProjectSetState {
    /// Computes the next row for the current input row. `false` if all calls have ended.
    fn compute_next_row(&mut self, node: &ProjectSet, execution: &mut Execution) -> SqlResult<bool> {
        let has_row = self
            .set_returning_calls
            .next(node.calls.iter().map(|(column, _)| std::slice::from_ref(column)), execution)?;
        for (column, scalar) in &node.columns {
            let value = execution.eval(scalar)?;
            execution.set(*column, value);
        }
        Ok(has_row)
    }
}
