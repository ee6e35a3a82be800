//! INTERSECT and EXCEPT (PostgreSQL manual, 7.4).
//!
//! Both inputs are sorted together. Among equal rows, those of the right input come first and are counted. Each of them
//! then matches one row of the left input.

use catalog::error::SqlResult;
use planner::plan::SetOp;
use table::spill::Sorter;

use crate::{
    execution::{Demand, Execution, Operator, OperatorInput, TypedPlanNode},
    incomparable::RecordComparabilityCheck,
    operator::distinct::starts_group,
};

/// Tags appended to the sort key, so that right rows sort before equal left rows.
const RIGHT_INPUT_TAG: u8 = 0;
const LEFT_INPUT_TAG: u8 = 1;

#[derive(Default)]
pub(super) struct SetOpState {
    left: OperatorInput,
    right: OperatorInput,
    sorter: Option<Sorter>,
    current_group_key: Option<Vec<u8>>,
    /// The numbers of left and right rows seen with `current_group_key`.
    left_row_count: u64,
    right_row_count: u64,
}

impl Operator for SetOpState {
    type Node = SetOp;

    fn rescan(&mut self, node: TypedPlanNode<SetOp>, execution: &mut Execution, _: Demand) -> SqlResult<()> {
        self.current_group_key = None;
        let sorter = self.sorter.insert(Sorter::new(&execution.state.spill, None));
        let mut key = Vec::new();
        let mut incomparable = RecordComparabilityCheck::default();

        for (input, branch, side) in
            [(&mut self.left, &node.left, LEFT_INPUT_TAG), (&mut self.right, &node.right, RIGHT_INPUT_TAG)]
        {
            input.rescan(Demand::All);
            // Only left rows are ever returned, so right rows need just their key.
            let stored_columns = if side == LEFT_INPUT_TAG { &node.columns[..] } else { &[] };
            while input.next(&branch.node, execution)? {
                execution.copy_from(branch, node.columns.iter().copied())?;
                execution.encode_key(&node.keys, &mut key)?;
                incomparable.check_current(&node.keys, execution)?;
                key.push(side);
                sorter.push(&key, execution.row_writer(stored_columns)?)?;
            }
        }

        execution.record(node.header, |metrics| metrics.has_spilled |= sorter.has_spilled());
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<SetOp>, execution: &mut Execution) -> SqlResult<bool> {
        let Some(sorter) = &mut self.sorter else { return Ok(false) };
        while let Some(([key @ .., side], row)) = sorter.read()? {
            execution.tick()?;
            if starts_group(&mut self.current_group_key, key) {
                self.left_row_count = 0;
                self.right_row_count = 0;
            }

            if *side == RIGHT_INPUT_TAG {
                self.right_row_count += 1;
                continue;
            }

            self.left_row_count += 1;
            // INTERSECT returns the left rows that have a right partner, and EXCEPT the others. Without ALL, only the
            // first left row of each key counts.
            let is_paired = self.left_row_count <= self.right_row_count;
            if is_paired == node.intersects && (node.all || self.left_row_count == 1) {
                return execution.deserialize(&node.columns, row).map(|()| true);
            }
        }
        Ok(false)
    }
}
