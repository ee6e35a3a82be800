//! The Project operator, which computes expressions for each input row.

use catalog::error::SqlResult;
use planner::plan::{ColumnId, Project, Scalar};

use super::row_buffer::{BATCH_ROWS, RowBuffer};
use crate::execution::{Demand, Execution, Operator, OperatorInput, TypedPlanNode};

#[derive(Default)]
pub(super) struct ProjectState {
    input: OperatorInput,
    /// Takes the place of `input` in the node that draws sequence values in batches, which must count its rows.
    input_buffered_for_nextval: Option<Box<RowBuffer>>,
}

/// Computes a row whose calls of `nextval` also draw the values for `later_rows` more rows.
pub(super) fn project_with_batched_nextval<'a>(
    mut columns: impl Iterator<Item = (&'a ColumnId, &'a Scalar)>,
    later_rows: usize,
    execution: &mut Execution,
) -> SqlResult<()> {
    execution.backend.expect_nextval_calls(1 + later_rows);
    let result: SqlResult<()> = columns.try_for_each(|(column, scalar)| {
        let value = execution.eval(scalar)?;
        execution.set(*column, value);
        Ok(())
    });
    // The count is withdrawn after an error too.
    execution.backend.expect_nextval_calls(0);
    result
}

impl Operator for ProjectState {
    type Node = Project;

    fn rescan(&mut self, node: TypedPlanNode<Project>, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
        if execution.plan.nextval_batch_node == Some(node.header.id) {
            self.input_buffered_for_nextval.get_or_insert_default().rescan(demand)
        } else {
            self.input.rescan(demand)
        }
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<Project>, execution: &mut Execution) -> SqlResult<bool> {
        // Reading ahead tells how many rows follow, so that `nextval` can fetch all their values in one request.
        if let Some(batch) = &mut self.input_buffered_for_nextval {
            batch.fill(&node.input, execution, BATCH_ROWS);
            if !batch.next(&node.input, execution)? {
                return Ok(false);
            }
            let columns = node.columns.iter().map(|(column, scalar)| (column, scalar));
            return project_with_batched_nextval(columns, batch.len(), execution).map(|()| true);
        }

        if !self.input.next(&node.input, execution)? {
            return Ok(false);
        }
        for (column, scalar) in &node.columns {
            let value = execution.eval(scalar)?;
            execution.set(*column, value);
        }
        Ok(true)
    }

    fn prefetch(&mut self, node: TypedPlanNode<Project>, execution: &mut Execution, demand: Demand) {
        self.input.prefetch(&node.input, execution, demand);
    }
}
