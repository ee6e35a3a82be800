//! The Append operator, for UNION ALL, partitions and inheritance children. It reads its inputs (branches) one after
//! another, or merges them in sort order.

use std::{cmp::Reverse, collections::BinaryHeap};

use catalog::error::SqlResult;
use planner::plan::Append;

use crate::{
    execution::{Demand, Execution, Operator, OperatorInput, TypedPlanNode},
    incomparable::RecordComparabilityCheck,
};

/// The next row of one input of a merging Append, with its sort key.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct BranchHead {
    sort_key: Vec<u8>,
    branch_index: usize,
    serialized_row: Vec<u8>,
}

impl BranchHead {
    /// Makes this the current row of its branch and of the Append.
    fn make_current(&self, node: &Append, execution: &mut Execution) -> SqlResult<()> {
        let branch = &node.branches[self.branch_index];
        execution.deserialize(&branch.node.output, &self.serialized_row)?;
        execution.copy_from(branch, node.columns.iter().copied())?;
        Ok(())
    }
}

#[derive(Default)]
pub(super) struct AppendState {
    inputs: Vec<OperatorInput>,
    /// The indexes of the inputs (branches) to read from next, as a stack.
    pending_branches: Vec<usize>,
    /// When merging: the next row of each branch that is not in `pending_branches`, smallest key first.
    merge_heap: BinaryHeap<Reverse<BranchHead>>,
}

impl Operator for AppendState {
    type Node = Append;

    fn rescan(&mut self, node: TypedPlanNode<Append>, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
        self.inputs.resize_with(node.branches.len(), OperatorInput::default);
        self.pending_branches = prune_branches(&node, execution)?;
        // The branches are taken from the end, so the first must come last.
        self.pending_branches.reverse();
        for branch in &self.pending_branches {
            self.inputs[*branch].rescan(demand);
        }
        self.merge_heap.clear();
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<Append>, execution: &mut Execution) -> SqlResult<bool> {
        // A plain Append stays on a branch until it ends. A merge takes one row from each pending branch.
        while let Some(&index) = self.pending_branches.last() {
            let branch = &node.branches[index];
            if self.inputs[index].next(&branch.node, execution)? {
                execution.copy_from(branch, node.columns.iter().copied())?;
                if node.merge_keys.is_empty() {
                    return Ok(true);
                }

                let mut head = BranchHead { branch_index: index, ..BranchHead::default() };
                execution.encode_key(&node.merge_keys, &mut head.sort_key)?;
                execution.write_row(&branch.node.output, &mut head.serialized_row)?;
                self.merge_heap.push(Reverse(head));
            }
            self.pending_branches.pop();
        }

        // Output the smallest head. Its branch must supply a new one in the next call.
        let Some(Reverse(head)) = self.merge_heap.pop() else { return Ok(false) };
        head.make_current(&node, execution)?;

        // A merge never compares two rows of one branch, so records are checked only against the next smallest head.
        if let Some(Reverse(next_head)) = self.merge_heap.peek() {
            let mut comparability_check = RecordComparabilityCheck::default();
            comparability_check.check_current(&node.merge_keys, execution)?;
            if comparability_check.has_seen_records() {
                next_head.make_current(&node, execution)?;
                comparability_check.check_current(&node.merge_keys, execution)?;
                head.make_current(&node, execution)?;
            }
        }

        self.pending_branches.push(head.branch_index);
        Ok(true)
    }

    fn prefetch(&mut self, node: TypedPlanNode<Append>, execution: &mut Execution, demand: Demand) {
        self.inputs.resize_with(node.branches.len(), OperatorInput::default);
        for index in prune_branches(&node, execution).unwrap_or_default() {
            self.inputs[index].prefetch(&node.branches[index].node, execution, demand);
        }
    }
}

/// Returns the indexes of the branches that are left after run-time partition pruning.
pub(super) fn prune_branches(node: &Append, execution: &mut Execution) -> SqlResult<Vec<usize>> {
    match &node.pruning {
        Some(pruning) => pruning.surviving(execution),
        None => Ok((0..node.branches.len()).collect()),
    }
}
