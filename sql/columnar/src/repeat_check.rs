//! Leaves a query to the row executor if batches that repeat its long values would not fit into memory.
//!
//! A constant, a join or a window function copies one value into each row of a batch. DataFusion allocates that batch
//! at once, and does not ask its memory pool.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use catalog::{TableDescriptor, error::SqlResult};
use datafusion::{
    common::{
        Result, internal_err,
        tree_node::{Transformed, TreeNode},
    },
    execution::{SendableRecordBatchStream, TaskContext},
    physical_plan::{
        ExecutionPlan, PlanProperties,
        joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec},
        stream::RecordBatchStreamAdapter,
        windows::{BoundedWindowAggExec, WindowAggExec},
    },
};
use futures::StreamExt;

use crate::{
    failure::external,
    operator::{display_as_name, operator_methods},
    state::{BATCH_ROWS, TARGET_PARTITIONS},
};

/// So many bytes may always be repeated. Their batches take 32 MiB.
const UNCHECKED_BYTES: usize = 1 << 10;

/// Fails with 53200 unless the node has room for a batch in each partition whose rows all have `row_bytes`.
pub fn check_repeats(row_bytes: usize) -> SqlResult<()> {
    if row_bytes <= UNCHECKED_BYTES {
        return Ok(());
    }
    memory::check_room(row_bytes * BATCH_ROWS * TARGET_PARTITIONS)
}

/// Fails with 53200 if a scan of `columns` would repeat long defaults of ADD COLUMN. A store fills them into a whole page
/// of short rows, on whichever node it is.
pub fn check_defaults(table: &TableDescriptor, columns: &[usize]) -> SqlResult<()> {
    let bytes: usize = columns.iter().filter_map(|at| Some(table.columns[*at].missing.as_ref()?.len())).sum();
    if bytes > UNCHECKED_BYTES { Err(memory::out_of_memory()) } else { Ok(()) }
}

/// Returns the bytes of the longest text or binary value of a column.
fn longest_value(column: &ArrayRef) -> usize {
    let of_texts = column.as_string_opt::<i32>().map(|texts| texts.offsets());
    let offsets = of_texts.or_else(|| column.as_binary_opt::<i32>().map(|values| values.offsets()));
    offsets.and_then(|offsets| offsets.lengths().max()).unwrap_or(0)
}

/// Returns its input, and fails like [`check_repeats`] at a batch with too long values.
#[derive(Debug)]
pub struct RepeatCheck(pub Arc<dyn ExecutionPlan>);

display_as_name!(RepeatCheck);

impl ExecutionPlan for RepeatCheck {
    operator_methods!("RepeatCheck", input = 0);

    fn properties(&self) -> &Arc<PlanProperties> {
        self.0.properties()
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        let [input] = &children[..] else { return internal_err!("RepeatCheck has one input") };
        Ok(Arc::new(RepeatCheck(Arc::clone(input))))
    }

    fn execute(&self, partition: usize, task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let input = self.0.execute(partition, task)?;
        let checked = input.map(|batch| {
            let batch = batch?;
            check_repeats(batch.columns().iter().map(longest_value).sum()).map_err(external)?;
            Ok(batch)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), checked)))
    }
}

/// Puts a [`RepeatCheck`] directly below each join and window of a finished plan.
pub fn with_repeat_checks(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    let add_checks = |node: Arc<dyn ExecutionPlan>| {
        let is_join = node.is::<HashJoinExec>() || node.is::<NestedLoopJoinExec>() || node.is::<CrossJoinExec>();
        let is_window = node.is::<WindowAggExec>() || node.is::<BoundedWindowAggExec>();
        if !is_join && !is_window {
            return Ok(Transformed::no(node));
        }
        node.map_children(|input| Ok(Transformed::yes(Arc::new(RepeatCheck(input)) as _)))
    };
    Ok(plan.transform_up(add_checks)?.data)
}
