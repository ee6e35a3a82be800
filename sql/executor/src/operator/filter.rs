//! The Filter operator, for conditions that are not evaluated by a scan or a join.

use catalog::error::SqlResult;
use planner::plan::Filter;

use crate::execution::{Demand, Execution, Operator, OperatorInput, TypedPlanNode};

#[derive(Default)]
pub(super) struct FilterState {
    input: OperatorInput,
    /// Whether a one-time condition was not true, so that this run has no rows.
    has_failed_one_time_filter: bool,
}

impl Operator for FilterState {
    type Node = Filter;

    fn rescan(&mut self, node: TypedPlanNode<Filter>, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
        self.has_failed_one_time_filter = node.is_one_time && !execution.passes(&node.conditions)?;
        self.input.rescan(input_rows_needed(&node, demand));
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<Filter>, execution: &mut Execution) -> SqlResult<bool> {
        while !self.has_failed_one_time_filter && self.input.next(&node.input, execution)? {
            if node.is_one_time || execution.passes(&node.conditions)? {
                return Ok(true);
            }
            execution.record(node.header, |metrics| metrics.removed_rows += 1);
        }
        Ok(false)
    }

    fn prefetch(&mut self, node: TypedPlanNode<Filter>, execution: &mut Execution, demand: Demand) {
        self.input.prefetch(&node.input, execution, input_rows_needed(&node, demand));
    }
}

/// A one-time filter passes all rows or none, so it keeps a hard limit. Any other may need more rows than it returns.
fn input_rows_needed(node: &Filter, demand: Demand) -> Demand {
    if node.is_one_time { demand } else { demand.loose() }
}
