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
    execution::{SendableRecordBatchStream, TaskContext},
    physical_plan::{ExecutionPlan, execute_stream, stream::RecordBatchReceiverStream},
};
use futures::{Stream, StreamExt};
use tokio::runtime::Handle;

use super::failure::from_datafusion;

/// The same plan with nothing remembered of an earlier run.
pub fn reset(plan: Arc<dyn ExecutionPlan>) -> datafusion::common::Result<Arc<dyn ExecutionPlan>> {
    plan.transform_up(|node| node.reset_state().map(Transformed::yes)).map(|plan| plan.data)
}

/// The rows of a run: a stream of batches. Dropping it ends the run.
pub struct Rows(SendableRecordBatchStream);

impl Rows {
    /// Starts a plan. With a `runtime` all its operators run there, one batch ahead of the reader.
    pub fn start(plan: Arc<dyn ExecutionPlan>, context: Arc<TaskContext>, runtime: Option<&Handle>) -> SqlResult<Self> {
        let Some(runtime) = runtime else { return execute_stream(plan, context).map(Rows).map_err(from_datafusion) };
        let mut builder = RecordBatchReceiverStream::builder(plan.schema(), 1);
        let sender = builder.tx();
        let run = async move {
            let mut batches = execute_stream(plan, context)?;
            while let Some(batch) = batches.next().await.transpose()?
                && sender.send(Ok(batch)).await.is_ok()
            {}
            Ok(())
        };
        builder.spawn_on(run, runtime);
        Ok(Rows(builder.build()))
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
