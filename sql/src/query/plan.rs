//! The rows of a plan that runs.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use arrow::record_batch::RecordBatch;
use catalog::error::{SqlResult, SqlState};
use datafusion::{
    common::tree_node::{Transformed, TreeNode},
    execution::{SendableRecordBatchStream, TaskContext},
    physical_plan::{ExecutionPlan, execute_stream, stream::RecordBatchReceiverStream},
};
use futures::{
    Stream, StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use tokio::runtime::Handle;

use super::failure::from_datafusion;

/// The same plan with nothing remembered of an earlier run.
pub fn reset(plan: Arc<dyn ExecutionPlan>) -> datafusion::common::Result<Arc<dyn ExecutionPlan>> {
    plan.transform_up(|node| node.reset_state().map(Transformed::yes)).map(|plan| plan.data)
}

/// The rows of a run: a stream of batches. Dropping it ends the run.
pub struct Rows(BoxStream<'static, SqlResult<RecordBatch>>);

impl Rows {
    /// Starts a plan. With a `runtime` all its operators run there, one batch ahead of the reader.
    pub fn start(plan: Arc<dyn ExecutionPlan>, context: Arc<TaskContext>, runtime: Option<&Handle>) -> SqlResult<Self> {
        let Some(runtime) = runtime else {
            return execute_stream(plan, context).map(Rows::new).map_err(from_datafusion);
        };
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
        Ok(Rows::new(builder.build()))
    }

    fn new(batches: SendableRecordBatchStream) -> Self {
        Rows(batches.map_err(from_datafusion).boxed())
    }

    /// Waits for the first batch. A 0A000 comes now, while the row engine can still take the statement. Other errors stay in the stream.
    pub async fn primed(mut self) -> SqlResult<Self> {
        match self.next().await {
            Some(Err(error)) if error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED => Err(error),
            Some(first) => Ok(Rows(stream::iter([first]).chain(self.0).boxed())),
            None => Ok(Rows(stream::empty().boxed())),
        }
    }

    /// The next rows; `None` at the end.
    pub async fn next_batch(&mut self) -> SqlResult<Option<RecordBatch>> {
        self.next().await.transpose()
    }
}

impl Stream for Rows {
    type Item = SqlResult<RecordBatch>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}
