//! Cuts the right input of a join into slices that the join finishes in a short time.
//!
//! DataFusion's joins compare a whole right batch with all its left partners in one poll, unless they have rows to
//! return. With many partners and a condition that rejects them, that takes minutes. Meanwhile the query cannot be
//! cancelled, and its thread serves no other query.

use std::{sync::Arc, time::Duration};

use arrow::array::RecordBatch;
use datafusion::{
    common::{
        Result, internal_err,
        tree_node::{Transformed, TreeNode},
    },
    execution::{SendableRecordBatchStream, TaskContext},
    physical_plan::{
        ExecutionPlan, PlanProperties,
        joins::{HashJoinExec, NestedLoopJoinExec},
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use tokio::time::Instant;

use crate::{
    operator::{display_as_name, operator_methods},
    query_lease::QueryLease,
    state::BATCH_ROWS,
};

/// The time that a join should take for one slice at most.
const SLICE_TIME: Duration = Duration::from_millis(100);
/// The first slice has one row. Each further one has at most this many times the rows of the one before.
const MAX_GROWTH: usize = 8;

/// Returns its input, the right input of a join, in slices; see [`slices`].
#[derive(Debug)]
pub struct ProbeSlicer(pub Arc<dyn ExecutionPlan>);

display_as_name!(ProbeSlicer);

impl ExecutionPlan for ProbeSlicer {
    operator_methods!("ProbeSlicer", input = 0);

    fn properties(&self) -> &Arc<PlanProperties> {
        self.0.properties()
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        let [input] = &children[..] else { return internal_err!("ProbeSlicer has one input") };
        Ok(Arc::new(ProbeSlicer(Arc::clone(input))))
    }

    fn execute(&self, partition: usize, task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let input = self.0.execute(partition, Arc::clone(&task))?.boxed();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), slices(input, &task))))
    }
}

/// Puts a [`ProbeSlicer`] directly below each join of `plan` that has none, as its right input. A cross join needs none,
/// because it always has rows to return.
pub fn with_probe_slicers(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    let add_slicer = |node: Arc<dyn ExecutionPlan>| {
        let is_join = node.is::<HashJoinExec>() || node.is::<NestedLoopJoinExec>();
        if !is_join {
            return Ok(Transformed::no(node));
        }

        let mut is_left = true;
        node.map_children(|input| {
            if std::mem::take(&mut is_left) || input.is::<ProbeSlicer>() {
                return Ok(Transformed::no(input));
            }
            Ok(Transformed::yes(Arc::new(ProbeSlicer(input)) as _))
        })
    };
    Ok(plan.transform_up(add_slicer)?.data)
}

/// Returns the rows of `input` in slices, whose size follows the time that the consumer took for the one before. After a
/// slow slice the stream yields to other tasks. It fails once the query of `task` has ended.
pub fn slices(
    input: BoxStream<'static, Result<RecordBatch>>,
    task: &TaskContext,
) -> BoxStream<'static, Result<RecordBatch>> {
    let check = QueryLease::checker(task);
    let slicer = SliceStream { input, rest: None, max_rows: 1, last_slice: None };
    stream::try_unfold(slicer, SliceStream::next).map(move |slice| check().and(slice)).boxed()
}

/// The state of the stream that [`slices`] returns.
struct SliceStream {
    input: BoxStream<'static, Result<RecordBatch>>,
    /// The rows of the current input batch that have not been returned.
    rest: Option<RecordBatch>,
    max_rows: usize,
    /// The number of rows in the last slice, and when it was returned.
    last_slice: Option<(usize, Instant)>,
}

impl SliceStream {
    async fn next(mut self) -> Result<Option<(RecordBatch, Self)>> {
        if let Some((rows, returned_at)) = self.last_slice {
            let elapsed = returned_at.elapsed();
            self.max_rows = next_max_rows(self.max_rows, rows, elapsed);
            if elapsed > SLICE_TIME / 10 {
                tokio::task::yield_now().await;
            }
        }

        if self.rest.is_none() {
            self.rest = self.input.try_next().await?;
        }
        let Some(mut batch) = self.rest.take() else { return Ok(None) };

        if batch.num_rows() > self.max_rows {
            self.rest = Some(batch.slice(self.max_rows, batch.num_rows() - self.max_rows));
            batch = batch.slice(0, self.max_rows);
        }
        self.last_slice = Some((batch.num_rows(), Instant::now()));
        Ok(Some((batch, self)))
    }
}

/// Returns the limit for the next slice, after one with `rows` rows and the limit `max_rows` took `elapsed`.
fn next_max_rows(max_rows: usize, rows: usize, elapsed: Duration) -> usize {
    let rows_in_time = (rows as f64 * SLICE_TIME.div_duration_f64(elapsed)) as usize;
    let least = if elapsed > SLICE_TIME { 1 } else { max_rows };
    // Repartitions return batches that are somewhat above the usual size. Those are not cut.
    rows_in_time.clamp(least, (max_rows * MAX_GROWTH).min(2 * BATCH_ROWS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_grow_while_they_are_fast_and_shrink_when_slow() {
        let next = |max_rows, rows, millis| next_max_rows(max_rows, rows, Duration::from_millis(millis));
        assert_eq!([next(64, 64, 0), next(64, 64, 50), next(4096, 4096, 1)], [512, 128, 2 * BATCH_ROWS]);
        assert_eq!([next(4096, 4096, 400), next(64, 64, 60_000)], [1024, 1]);
        assert_eq!([next(4096, 3, 20), next(64, 0, 0)], [4096, 64], "a short batch is no reason to shrink");
    }
}
