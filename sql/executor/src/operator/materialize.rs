//! Stores rows as they pass, so that a rescan need not compute them again.

use catalog::error::SqlResult;
use planner::plan::Materialize;
use table::spill::{RecordCursor, RecordStore};

use crate::execution::{CorrelatedValueChangeDetector, Demand, Execution, Operator, OperatorInput, TypedPlanNode};

#[derive(Default)]
pub(super) struct MaterializeState {
    input: OperatorInput,
    outer_value_tracker: CorrelatedValueChangeDetector,
    stored_rows: Option<RecordStore>,
    read_position: RecordCursor,
    row_buffer: Vec<u8>,
}

impl Operator for MaterializeState {
    type Node = Materialize;

    fn rescan(&mut self, node: TypedPlanNode<Materialize>, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
        if self.outer_value_tracker.update(&node.input, &node.input.outer_columns, execution) {
            self.stored_rows = None;
            self.input.rescan(demand.loose());
        }
        self.read_position = RecordCursor::default();
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<Materialize>, execution: &mut Execution) -> SqlResult<bool> {
        let rows = self.stored_rows.get_or_insert_with(|| RecordStore::new(&execution.state.spill));
        if let Some(record) = rows.read(&mut self.read_position)? {
            return execution.deserialize(&node.input.output, record).map(|()| true);
        }

        if !self.input.next(&node.input, execution)? {
            return Ok(false);
        }

        self.row_buffer.clear();
        execution.write_row(&node.input.output, &mut self.row_buffer)?;
        rows.push(&self.row_buffer)?;
        // The row is in the registers already. Reading it back only moves `read_position` past it.
        Ok(rows.read(&mut self.read_position)?.is_some())
    }
}
