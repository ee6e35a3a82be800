//! Stores rows as they pass, so that a rescan need not compute them again.

use catalog::error::SqlResult;
use planner::plan::Materialize;
use table::spill::{RecordCursor, RecordStore};

use crate::execution::{Demand, Execution, Input, NodeRef, Operator, OuterValueTracker};

#[derive(Default)]
pub(super) struct MaterializeState {
    input: Input,
    outer: OuterValueTracker,
    rows: Option<RecordStore>,
    position: RecordCursor,
    record: Vec<u8>,
}

impl Operator for MaterializeState {
    type Node = Materialize;

    fn rescan(&mut self, node: NodeRef<Materialize>, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
        if self.outer.update(&node.input, &node.input.outer_columns, execution) {
            self.rows = None;
            self.input.rescan(demand.loose());
        }
        self.position = RecordCursor::default();
        Ok(())
    }

    fn next(&mut self, node: NodeRef<Materialize>, execution: &mut Execution) -> SqlResult<bool> {
        let rows = self.rows.get_or_insert_with(|| RecordStore::new(&execution.state.spill));
        if let Some(record) = rows.read(&mut self.position)? {
            return execution.deserialize(&node.input.output, record).map(|()| true);
        }

        if !self.input.next(&node.input, execution)? {
            return Ok(false);
        }

        self.record.clear();
        execution.serialize(&node.input.output, &mut self.record);
        rows.push(&self.record)?;
        // The row is in the registers already. Reading it back only moves `position` past it.
        Ok(rows.read(&mut self.position)?.is_some())
    }
}
