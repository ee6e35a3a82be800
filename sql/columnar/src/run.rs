//! One execution of a DataFusion physical plan.
//!
//! The query can fall back to the row executor only while no row has been returned. So a plan that may hit a limit of
//! the columnar engine first runs to completion, into a buffer (the spool) that can overflow to disk. That also frees
//! its hash tables before a slow client reads. Other plans stream their result.

use std::{collections::VecDeque, panic::AssertUnwindSafe, sync::Arc};

use arrow::array::RecordBatch;
use catalog::{
    error::{SqlError, SqlResult},
    types::ColumnType,
};
use datafusion::{
    execution::{SendableRecordBatchStream, TaskContext},
    physical_plan::{
        ExecutionPlan, ExecutionPlanProperties,
        coalesce_partitions::CoalescePartitionsExec,
        stream::{RecordBatchReceiverStream, RecordBatchStreamAdapter},
    },
};
use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture};
use planner::plan::{ColumnarOperator, ColumnarRun};
use table::spill::{RecordCursor, RecordStore, Reservation, SpillSpace};
use tokio::runtime::Handle;

use crate::{
    explain,
    failure::{from_datafusion, is_of_engine},
    optimizer::OptimizedPlan,
    scan::store::{from_ipc, to_ipc},
    state::TARGET_PARTITIONS,
};

/// The maximum size of a result that is buffered on disk, in bytes. A query with a larger result falls back to the row
/// executor, which streams it.
const MAX_SPOOL_BYTES: u64 = 1 << 30;
/// The number of batches that one of several partitions computes before its turn has come. Their memory is not counted.
const READ_AHEAD_BATCHES: usize = 4;

/// The approximate size of the slices in which a batch is buffered on disk, in bytes. The session's thread holds a few
/// copies of one slice, also while the process is short of memory.
const SLICE_BYTES: usize = 1 << 20;

/// One execution of a DataFusion physical plan, with its task context, its threads and the buffer for its result.
pub struct PlanRun {
    logical: Arc<OptimizedPlan>,
    physical: Arc<dyn ExecutionPlan>,
    column_types: Vec<ColumnType>,
    task: Arc<TaskContext>,
    runtime: Handle,
    has_started: bool,
    spool: Spool,
    /// The result batches that are still to be computed. The consumer first gets the batches buffered in `spool`.
    stream: Option<SendableRecordBatchStream>,
}

impl PlanRun {
    /// Prepares one execution of the DataFusion plan `physical`. It will run on `threads`, a few batches ahead of
    /// the consumer.
    pub fn new(
        logical: Arc<OptimizedPlan>,
        physical: Arc<dyn ExecutionPlan>,
        column_types: Vec<ColumnType>,
        task: TaskContext,
        threads: Handle,
        space: &SpillSpace,
    ) -> Self {
        let (task, spool) = (Arc::new(task), Spool::new(space));
        PlanRun { logical, physical, column_types, task, runtime: threads, has_started: false, spool, stream: None }
    }

    /// Starts the plan. The partitions of a plain scan are consecutive key ranges, so they are returned one after the
    /// other, which gives the executor's order. Those of other plans are returned as their batches arrive.
    fn spawn(&self) -> SendableRecordBatchStream {
        let (mut plan, task, threads) = (Arc::clone(&self.physical), Arc::clone(&self.task), self.runtime.clone());
        if plan.output_partitioning().partition_count() > 1 && !self.logical.is_plain_scan() {
            plan = Arc::new(CoalescePartitionsExec::new(plan));
        }
        let (schema, count) = (plan.schema(), plan.output_partitioning().partition_count());
        let start = move |partition| {
            let mut builder = RecordBatchReceiverStream::builder(plan.schema(), count.min(READ_AHEAD_BATCHES));
            let (sender, plan, task) = (builder.tx(), Arc::clone(&plan), Arc::clone(&task));
            let forward = async move {
                let mut batches = plan.execute(partition, task)?;
                while let Some(batch) = batches.try_next().await?
                    && sender.send(Ok(batch)).await.is_ok()
                {}
                Ok(())
            };
            builder.spawn_on(forward, &threads);
            std::future::ready(builder.build())
        };
        let batches = futures::stream::iter(0..count).map(start).buffered(TARGET_PARTITIONS).flatten();
        Box::pin(RecordBatchStreamAdapter::new(schema, batches))
    }

    async fn fill_spool(&mut self) -> SqlResult<()> {
        let (mut stream, streams) = (self.spawn(), self.logical.is_infallible());
        self.has_started = true;
        while let Some(batch) = stream.try_next().await.map_err(from_datafusion)? {
            self.spool.push(batch)?;
            if streams {
                self.stream = Some(stream);
                break;
            }
        }
        Ok(())
    }
}

impl ColumnarRun for PlanRun {
    fn column_types(&self) -> &[ColumnType] {
        &self.column_types
    }

    fn start(&mut self) -> BoxFuture<'_, SqlResult<bool>> {
        Box::pin(async {
            let outcome = AssertUnwindSafe(self.fill_spool()).catch_unwind().await;
            match outcome.unwrap_or_else(|_| Err(SqlError::internal("an operator of DataFusion has panicked"))) {
                Err(error) if is_of_engine(&error) => {
                    tracing::debug!(%error, "the columnar engine gives a block up");
                    Ok(false)
                }
                other => other.map(|()| true),
            }
        })
    }

    fn next_batch(&mut self) -> BoxFuture<'_, SqlResult<Option<RecordBatch>>> {
        Box::pin(async {
            match (self.spool.pop()?, &mut self.stream) {
                (None, Some(stream)) => stream.try_next().await.map_err(from_datafusion),
                (batch, _) => Ok(batch),
            }
        })
    }

    fn explain(&self) -> ColumnarOperator {
        explain::operators(&self.logical.plan, &self.physical, self.has_started)
    }
}

/// A queue of batches in memory. Once the memory pool refuses a batch, that batch and all later ones go to a file.
struct Spool {
    in_memory: VecDeque<(RecordBatch, usize)>,
    bytes: usize,
    reservation: Reservation,
    on_disk: RecordStore,
    position: RecordCursor,
}

impl Spool {
    fn new(space: &SpillSpace) -> Self {
        let (reservation, on_disk) = (space.reservation(), RecordStore::on_disk(space));
        Spool { in_memory: VecDeque::new(), bytes: 0, reservation, on_disk, position: RecordCursor::default() }
    }

    fn push(&mut self, batch: RecordBatch) -> SqlResult<()> {
        if self.on_disk.spilled_bytes() > MAX_SPOOL_BYTES {
            return Err(SqlError::unsupported("so large a result, over columns,"));
        }
        // Count only this slice's bytes. Aggregates and sorts return many slices that share the buffers of one large
        // batch.
        let sizes = batch.columns().iter().map(|column| column.to_data().get_slice_memory_size());
        let bytes = size_of::<RecordBatch>() + sizes.sum::<Result<usize, _>>().map_err(from_datafusion)?;
        if !self.on_disk.is_empty() || !self.reservation.try_resize(self.bytes + bytes) {
            let rows = batch.num_rows().div_ceil(bytes.div_ceil(SLICE_BYTES)).max(1);
            return (0..batch.num_rows()).step_by(rows).try_for_each(|start| {
                let slice = batch.slice(start, rows.min(batch.num_rows() - start));
                self.on_disk.push(&to_ipc(&slice).map_err(from_datafusion)?)
            });
        }
        self.bytes += bytes;
        self.in_memory.push_back((batch, bytes));
        Ok(())
    }

    fn pop(&mut self) -> SqlResult<Option<RecordBatch>> {
        let Some((batch, bytes)) = self.in_memory.pop_front() else {
            return self.on_disk.read(&mut self.position)?.map(from_ipc).transpose().map_err(from_datafusion);
        };
        self.bytes -= bytes;
        self.reservation.try_resize(self.bytes);
        Ok(Some(batch))
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, Int64Array};

    use super::*;

    #[test]
    fn a_spool_keeps_the_order_across_memory_and_disk() {
        let batch = |rows: i64| {
            RecordBatch::try_from_iter([("n", Arc::new(Int64Array::from_iter_values(0..rows)) as ArrayRef)]).unwrap()
        };
        let (batches, mut spool) = ([3, 5000, 2].map(batch), Spool::new(&SpillSpace::in_memory(16_000)));
        batches.iter().for_each(|batch| spool.push(batch.clone()).unwrap());
        assert_eq!(spool.on_disk.len(), 2);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| spool.pop().unwrap())), batches);
    }
}
