//! Nested loop joins. A lookup join first passes a batch of outer rows to the inner side's `prefetch`, so that one
//! storage request can fetch the matches of the whole batch.

use std::collections::VecDeque;

use catalog::error::{SqlError, SqlResult};
use pg::Value;
use planner::plan::{JoinType, NestedLoop};

use crate::execution::{Demand, Execution, Operator, OperatorInput, TypedPlanNode};

/// The number of outer rows in the first batch, unless a LIMIT suggests another. Each further batch doubles in size.
const FIRST_BATCH_ROWS: u64 = 32;
/// The maximum number of outer rows in a batch. Larger batches save too few round trips to justify their memory.
const MAX_BATCH_ROWS: u64 = 1024;
const MAX_BATCH_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct NestedLoopState {
    outer: OperatorInput,
    inner: OperatorInput,
    inner_rows_needed: Demand,
    /// A number that identifies the current outer row, so that volatile inner results are not reused for the next one;
    /// see [`Execution::number_outer_row`].
    outer_row_number: u64,
    /// Whether the current outer row has had a match; `None` between outer rows.
    outer_row_has_match: Option<bool>,
    /// The values of the outer rows that were read ahead.
    outer_batch_values: VecDeque<Value>,
    batch_rows_left: u64,
    next_batch_size: u64,
    /// An error that the outer side raised after the batch's last row. It is only returned if the consumer reads that
    /// far.
    deferred_outer_error: Option<SqlError>,
}

impl Operator for NestedLoopState {
    type Node = NestedLoop;

    fn rescan(&mut self, node: TypedPlanNode<NestedLoop>, _: &mut Execution, demand: Demand) -> SqlResult<()> {
        self.outer.rescan(demand.loose());
        self.inner_rows_needed = match node.join_type {
            // One match decides a semi or anti join. With conditions, finding it may take more inner rows.
            JoinType::Semi | JoinType::Anti if node.conditions.is_empty() => Demand::AtMost(1),
            JoinType::Semi | JoinType::Anti => Demand::About(1),
            _ => demand.loose(),
        };

        self.outer_batch_values.clear();
        self.outer_row_has_match = None;
        self.batch_rows_left = 0;
        self.deferred_outer_error = None;
        self.next_batch_size = demand.rows().unwrap_or(FIRST_BATCH_ROWS).clamp(1, MAX_BATCH_ROWS);
        Ok(())
    }

    fn next(&mut self, node: TypedPlanNode<NestedLoop>, execution: &mut Execution) -> SqlResult<bool> {
        loop {
            // Between outer rows: fetch the next one, and restart the inner side for it.
            if self.outer_row_has_match.is_none() {
                if !self.next_outer_row(&node, execution)? {
                    return Ok(false);
                }
                self.outer_row_number = execution.number_outer_row();
                self.inner.rescan(self.inner_rows_needed);
                self.outer_row_has_match = Some(false);
            }

            // The inner side has ended. A left or anti join now emits an outer row that had no match.
            if !self.next_inner_row(&node, execution)? {
                let is_unmatched = self.outer_row_has_match.take() == Some(false);
                if is_unmatched && matches!(node.join_type, JoinType::Left | JoinType::Anti) {
                    execution.set_null(&node.inner.output);
                    return Ok(true);
                }
                continue;
            }
            if !execution.passes(&node.conditions)? {
                execution.record(node.header, |metrics| metrics.removed_rows += 1);
                continue;
            }

            // A semi or anti join is done with the outer row at its first match.
            let stops_at_match = matches!(node.join_type, JoinType::Semi | JoinType::Anti);
            self.outer_row_has_match = if stops_at_match { None } else { Some(true) };
            if node.join_type != JoinType::Anti {
                return Ok(true);
            }
        }
    }

    fn prefetch(&mut self, node: TypedPlanNode<NestedLoop>, execution: &mut Execution, demand: Demand) {
        self.outer.prefetch(&node.outer, execution, demand.loose());
    }
}

impl NestedLoopState {
    /// Reads the next inner row. A volatile inner side runs under the number of the current outer row.
    fn next_inner_row(&mut self, node: &NestedLoop, execution: &mut Execution) -> SqlResult<bool> {
        let columns: &[_] = if node.inner.is_repeatable { &[] } else { &node.outer.output };
        execution.for_outer_row(self.outer_row_number, columns, |execution| self.inner.next(&node.inner, execution))
    }

    /// Loads the next outer row: in a lookup join from the batch, which is refilled when it is empty.
    fn next_outer_row(&mut self, node: &NestedLoop, execution: &mut Execution) -> SqlResult<bool> {
        if !node.is_batched {
            return self.outer.next(&node.outer, execution);
        }

        // An error met while reading ahead is raised only after the rows before it have been returned.
        if self.batch_rows_left == 0 && self.deferred_outer_error.is_none() {
            self.deferred_outer_error = self.read_outer_batch(node, execution).err();
        }
        if self.batch_rows_left == 0 {
            return self.deferred_outer_error.take().map_or(Ok(false), Err);
        }

        self.batch_rows_left -= 1;
        execution.assign(&node.outer.output, self.outer_batch_values.drain(..node.outer.output.len()));
        Ok(true)
    }

    /// Reads outer rows into `outer_batch_values`, and announces to the inner side a rescan for each.
    fn read_outer_batch(&mut self, node: &NestedLoop, execution: &mut Execution) -> SqlResult<()> {
        let mut bytes = 0;
        while self.batch_rows_left < self.next_batch_size
            && bytes < MAX_BATCH_BYTES
            && self.outer.next(&node.outer, execution)?
        {
            bytes += execution.reserve_copy(&node.outer.output)?;
            self.outer_batch_values.extend(execution.values(&node.outer.output).cloned());
            self.batch_rows_left += 1;
            self.inner.prefetch(&node.inner, execution, self.inner_rows_needed);
        }

        self.next_batch_size = MAX_BATCH_ROWS.min(self.next_batch_size * 2);
        Ok(())
    }
}
