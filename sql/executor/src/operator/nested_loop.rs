//! Nested loop joins. A lookup join first passes a batch of outer rows to the inner side's `prefetch`, so that one
//! storage request can fetch the matches of the whole batch.

use std::collections::VecDeque;

use catalog::error::{SqlError, SqlResult};
use pg::{Value, eval::value_bytes};
use planner::plan::{JoinType, NestedLoop};

use crate::execution::{Demand, Execution, Input, NodeRef, Operator};

/// The number of outer rows in the first batch, unless a LIMIT suggests another. Each further batch doubles in size.
const FIRST_BATCH_ROWS: u64 = 32;
/// The maximum number of outer rows in a batch. Larger batches save too few round trips to justify their memory.
const MAX_BATCH_ROWS: u64 = 1024;
const MAX_BATCH_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct NestedLoopState {
    outer: Input,
    inner: Input,
    inner_demand: Demand,
    /// A number that identifies the current outer row, so that volatile inner results are not reused for the next one;
    /// see [`Execution::number_outer_row`].
    outer_row: u64,
    /// Whether the current outer row has had a match; `None` between outer rows.
    has_match: Option<bool>,
    /// The values of the outer rows that were read ahead.
    batch: VecDeque<Value>,
    batch_rows: u64,
    next_batch_rows: u64,
    /// An error that the outer side raised after the batch's last row. It is only returned if the consumer reads that
    /// far.
    outer_error: Option<SqlError>,
}

impl Operator for NestedLoopState {
    type Node = NestedLoop;

    fn rescan(&mut self, node: NodeRef<NestedLoop>, _: &mut Execution, demand: Demand) -> SqlResult<()> {
        self.outer.rescan(demand.loose());
        self.inner_demand = match node.join_type {
            // One match decides a semi or anti join. With conditions, finding it may take more inner rows.
            JoinType::Semi | JoinType::Anti if node.conditions.is_empty() => Demand::AtMost(1),
            JoinType::Semi | JoinType::Anti => Demand::About(1),
            _ => demand.loose(),
        };

        self.batch.clear();
        self.has_match = None;
        self.batch_rows = 0;
        self.outer_error = None;
        self.next_batch_rows = demand.rows().unwrap_or(FIRST_BATCH_ROWS).clamp(1, MAX_BATCH_ROWS);
        Ok(())
    }

    fn next(&mut self, node: NodeRef<NestedLoop>, execution: &mut Execution) -> SqlResult<bool> {
        loop {
            // Between outer rows: fetch the next one, and restart the inner side for it.
            if self.has_match.is_none() {
                if !self.next_outer(&node, execution)? {
                    return Ok(false);
                }
                self.outer_row = execution.number_outer_row();
                self.inner.rescan(self.inner_demand);
                self.has_match = Some(false);
            }

            // The inner side has ended. A left or anti join now emits an outer row that had no match.
            if !self.next_inner(&node, execution)? {
                let is_unmatched = self.has_match.take() == Some(false);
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
            self.has_match = if stops_at_match { None } else { Some(true) };
            if node.join_type != JoinType::Anti {
                return Ok(true);
            }
        }
    }

    fn prefetch(&mut self, node: NodeRef<NestedLoop>, execution: &mut Execution, demand: Demand) {
        self.outer.prefetch(&node.outer, execution, demand.loose());
    }
}

impl NestedLoopState {
    /// Reads the next inner row. A volatile inner side runs under the number of the current outer row.
    fn next_inner(&mut self, node: &NestedLoop, execution: &mut Execution) -> SqlResult<bool> {
        let columns: &[_] = if node.inner.is_repeatable { &[] } else { &node.outer.output };
        execution.for_outer_row(self.outer_row, columns, |execution| self.inner.next(&node.inner, execution))
    }

    /// Loads the next outer row: in a lookup join from the batch, which is refilled when it is empty.
    fn next_outer(&mut self, node: &NestedLoop, execution: &mut Execution) -> SqlResult<bool> {
        if !node.is_batched {
            return self.outer.next(&node.outer, execution);
        }

        // An error met while reading ahead is raised only after the rows before it have been returned.
        if self.batch_rows == 0 && self.outer_error.is_none() {
            self.outer_error = self.read_batch(node, execution).err();
        }
        if self.batch_rows == 0 {
            return self.outer_error.take().map_or(Ok(false), Err);
        }

        self.batch_rows -= 1;
        execution.assign(&node.outer.output, self.batch.drain(..node.outer.output.len()));
        Ok(true)
    }

    /// Reads outer rows into `batch`, and announces to the inner side a rescan for each.
    fn read_batch(&mut self, node: &NestedLoop, execution: &mut Execution) -> SqlResult<()> {
        let mut bytes = 0;
        while self.batch_rows < self.next_batch_rows
            && bytes < MAX_BATCH_BYTES
            && self.outer.next(&node.outer, execution)?
        {
            bytes += execution.values(&node.outer.output).map(value_bytes).sum::<usize>();
            self.batch.extend(execution.values(&node.outer.output).cloned());
            self.batch_rows += 1;
            self.inner.prefetch(&node.inner, execution, self.inner_demand);
        }

        self.next_batch_rows = MAX_BATCH_ROWS.min(self.next_batch_rows * 2);
        Ok(())
    }
}
