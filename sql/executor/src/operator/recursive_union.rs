//! WITH RECURSIVE (PostgreSQL manual, 7.8.2). Rows are computed on demand, so an outer LIMIT stops an endless
//! recursion.

use catalog::error::SqlResult;
use pg::Value;
use planner::plan::RecursiveUnion;
use table::spill::RecordStore;

use crate::{
    execution::{Demand, Execution, Operator, OperatorInput, TypedPlanNode},
    hash_table::KeySet,
};

#[derive(Default)]
pub(super) struct RecursiveUnionState {
    non_recursive_term: OperatorInput,
    recursive_term: OperatorInput,
    is_recursing: bool,
    /// The iteration counter. It is not reset by a rescan, so that each work table gets a distinct number.
    iteration: i64,
    /// The rows produced by the current iteration, which form the next work table; `None` until there is one.
    next_work_table: Option<RecordStore>,
    returned_row_keys: Option<KeySet>,
    encode_buffer: Vec<u8>,
}

impl Operator for RecursiveUnionState {
    type Node = RecursiveUnion;

    fn rescan(&mut self, _: TypedPlanNode<RecursiveUnion>, _: &mut Execution, demand: Demand) -> SqlResult<()> {
        self.is_recursing = false;
        self.next_work_table = None;
        self.returned_row_keys = None;
        self.non_recursive_term.rescan(demand.loose());
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<RecursiveUnion>, execution: &mut Execution) -> SqlResult<bool> {
        loop {
            let (input, branch) = if self.is_recursing {
                (&mut self.recursive_term, &node.recursive)
            } else {
                (&mut self.non_recursive_term, &node.initial)
            };
            if !input.next(&branch.node, execution)? {
                // The iteration has ended. Its rows become the next work table; without any, the recursion ends.
                execution.state.work_tables.retain(|(name, _)| *name != node.work_table);
                let Some(rows) = self.next_work_table.take() else { return Ok(false) };
                execution.state.work_tables.push((node.work_table, rows));

                self.is_recursing = true;
                self.iteration += 1;
                // The pseudo-column changes, so that results cached for the previous work table are computed again.
                execution.set(node.work_table, Value::Int8(self.iteration));
                self.recursive_term.rescan(Demand::All);
                continue;
            }

            execution.copy_from(branch, node.columns.iter().copied())?;
            let spill = &execution.state.spill;
            if let Some(keys) = &node.distinct {
                execution.encode_group(keys, &mut self.encode_buffer)?;
                let distinct_rows = self.returned_row_keys.get_or_insert_with(|| KeySet::new(spill));
                let is_new = distinct_rows.insert(&self.encode_buffer)?;
                if !is_new {
                    continue;
                }
            }

            self.encode_buffer.clear();
            execution.write_row(&node.columns, &mut self.encode_buffer)?;
            self.next_work_table.get_or_insert_with(|| RecordStore::new(spill)).push(&self.encode_buffer)?;
            return Ok(true);
        }
    }
}
