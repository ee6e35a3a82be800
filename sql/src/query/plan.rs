//! The rows of a plan that runs.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use arrow::record_batch::RecordBatch;
use catalog::error::SqlResult;
use datafusion::{
    common::tree_node::{Transformed, TreeNode},
    execution::SendableRecordBatchStream,
    physical_plan::ExecutionPlan,
};
use futures::{Stream, StreamExt};

use super::failure::from_datafusion;

/// The same plan with nothing remembered of an earlier run.
pub fn reset(plan: Arc<dyn ExecutionPlan>) -> datafusion::common::Result<Arc<dyn ExecutionPlan>> {
    plan.transform_up(|node| node.reset_state().map(Transformed::yes)).map(|plan| plan.data)
}

/// The rows of a run: a stream of batches. Dropping it ends the run.
pub struct Rows(SendableRecordBatchStream);

impl Rows {
    /// Those of a stream.
    pub fn of(stream: SendableRecordBatchStream) -> Self {
        Rows(stream)
    }

    /// The next rows; `None` at the end.
    pub async fn next_batch(&mut self) -> SqlResult<Option<RecordBatch>> {
        self.next().await.transpose()
    }
}

impl Stream for Rows {
    type Item = SqlResult<RecordBatch>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context).map(|batch| batch.map(|batch| batch.map_err(from_datafusion)))
    }
}
