//! One execution of a query block.
//!
//! The query can fall back to the row executor only while no row has been returned. So a plan that may hit a limit of
//! the columnar engine first runs to completion, into a buffer (the spool) that can overflow to disk. That also frees
//! its hash tables before a slow client reads. Other plans stream their result.
//!
//! If a distributed plan fails before that, it runs again on the gateway alone, at the same snapshot. That outlasts the
//! failure of a worker, and raises an error of the query itself with its SQLSTATE, which does not cross the network.
//! A plan that runs out of memory runs again with partitioned joins, which spill.

use std::{collections::VecDeque, panic::AssertUnwindSafe, sync::Arc};

use arrow::array::RecordBatch;
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::ColumnType,
};
use datafusion::{common::Result, execution::SendableRecordBatchStream};
use futures::{FutureExt, TryStreamExt, future::BoxFuture};
use planner::plan::{ColumnarOperator, ColumnarRun};
use table::spill::{RecordCursor, RecordStore, Reservation, SpillSpace};

use crate::{
    adaptive::EarlySteps,
    explain,
    failure::{external, from_datafusion, is_of_engine},
    memory_pool::batch_bytes,
    optimizer::OptimizedPlan,
    scan::store::{from_ipc, to_ipc},
    scan_turns::{self, Turn},
    step::{Purpose, StepRunner},
    subplan::Step,
};

/// The maximum size of a result that is buffered on disk, in bytes. A query with a larger result falls back to the row
/// executor, which streams it.
const MAX_SPOOL_BYTES: u64 = 1 << 30;

/// The approximate size of the slices in which a batch is buffered on disk, in bytes. The session's thread holds a few
/// copies of one slice, also while the process is short of memory.
const SLICE_BYTES: usize = 1 << 20;

/// One execution of a query block, with the buffer for its result.
pub struct PlanRun {
    logical: Arc<OptimizedPlan>,
    runner: StepRunner,
    column_types: Vec<ColumnType>,
    /// The steps of the scalar subqueries, and then the last step. Empty until the block has been planned.
    steps: Vec<Step>,
    has_started: bool,
    /// The error after which the engine left the block to the row executor.
    failure: Option<SqlError>,
    spool: Spool,
    /// The result batches that are still to be computed. The consumer first gets the batches buffered in `spool`.
    stream: Option<SendableRecordBatchStream>,
    turn: Turn,
}

impl PlanRun {
    /// Prepares one execution of `logical`, whose result has the columns `column_types`.
    pub fn new(logical: Arc<OptimizedPlan>, runner: StepRunner, column_types: Vec<ColumnType>) -> Self {
        let spool = Spool::new(runner.space());
        let steps = Vec::new();
        PlanRun {
            logical,
            runner,
            column_types,
            steps,
            has_started: false,
            failure: None,
            spool,
            stream: None,
            turn: None,
        }
    }

    async fn plan_and_fill_spool(&mut self) -> Result<()> {
        self.steps.clear();
        let mut early_steps = EarlySteps::new(&self.runner, !self.has_started);
        let rest = early_steps.reduce(self.logical.plan.clone()).await?;
        let last_step = self.runner.plan(&rest, Purpose::Result).await?;
        self.steps = early_steps.subqueries.into_iter().map(|(.., step)| step).chain([last_step.clone()]).collect();
        if !self.has_started {
            return Ok(());
        }

        let mut stream = self.runner.start(&last_step, Purpose::Result).await?;
        let streams = self.logical.is_infallible();
        while let Some(batch) = stream.try_next().await? {
            self.spool.push(batch).map_err(external)?;
            if streams {
                self.stream = Some(stream);
                return Ok(());
            }
        }
        self.finish().await;
        Ok(())
    }

    /// Plans the block, and runs it if `has_started` is set. A panic is an internal error.
    async fn attempt(&mut self) -> SqlResult<()> {
        let outcome = AssertUnwindSafe(self.plan_and_fill_spool()).catch_unwind().await;
        outcome.map_err(|_| SqlError::internal("DataFusion has panicked"))?.map_err(from_datafusion)
    }

    async fn finish(&mut self) {
        self.stream = None;
        self.turn = None;
        if let Some(step) = self.steps.pop() {
            self.steps.push(self.runner.finish(step).await);
        }
    }
}

impl ColumnarRun for PlanRun {
    fn column_types(&self) -> &[ColumnType] {
        &self.column_types
    }

    fn start(&mut self) -> BoxFuture<'_, SqlResult<bool>> {
        Box::pin(async {
            self.has_started = true;
            let streams = self.logical.is_infallible();
            let turn =
                if streams { scan_turns::try_stream() } else { scan_turns::await_turn(&self.logical.plan).await };
            match turn {
                Ok(turn) => self.turn = turn,
                Err(error) => {
                    self.failure = Some(error);
                    return Ok(false);
                }
            }

            let mut outcome = self.attempt().await;
            while let Err(error) = &outcome {
                let is_out_of_memory = error.sqlstate == SqlState::OUT_OF_MEMORY;
                if is_out_of_memory && self.runner.stop_broadcasting() {
                    tracing::info!(%error, "a query runs again with joins that can spill");
                } else if !is_out_of_memory && self.runner.stop_distributing() {
                    tracing::info!(%error, "a distributed query runs again on its gateway");
                } else {
                    break;
                }

                self.spool = Spool::new(self.runner.space());
                outcome = self.attempt().await;
            }

            match outcome {
                Err(error) if is_of_engine(&error) => {
                    // The row executor gives the right answer, so only the log shows a defect of this engine.
                    if error.sqlstate == SqlState::INTERNAL_ERROR {
                        tracing::warn!(%error, "the columnar engine has failed, and leaves a block to the executor")
                    } else {
                        tracing::debug!(%error, "the columnar engine gives a block up")
                    }
                    self.failure = Some(error);
                    Ok(false)
                }
                other => other.map(|()| true),
            }
        })
    }

    fn plan_only(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async { self.failure = self.attempt().await.err() })
    }

    fn next_batch(&mut self) -> BoxFuture<'_, SqlResult<Option<RecordBatch>>> {
        Box::pin(async {
            let stream = match (self.spool.pop()?, &mut self.stream) {
                (None, Some(stream)) => stream,
                (batch, _) => return Ok(batch),
            };

            match stream.try_next().await.map_err(from_datafusion) {
                Ok(None) => self.finish().await,
                Err(error) if is_of_engine(&error) && self.runner.stop_distributing() => {
                    let message = "a node has failed while it ran a part of the query";
                    return Err(SqlError::new(SqlState("58000"), message).with_detail(error.message.clone()));
                }
                other => return other,
            }
            Ok(None)
        })
    }

    fn explain(&self) -> ColumnarOperator {
        let failure = self.failure.as_ref().map(|error| error.message.clone());
        ColumnarOperator { failure, ..explain::operators(&self.steps, self.has_started).unwrap_or_default() }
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
        let reservation = space.reservation();
        let on_disk = RecordStore::on_disk(space);
        Spool { in_memory: VecDeque::new(), bytes: 0, reservation, on_disk, position: RecordCursor::default() }
    }

    fn push(&mut self, batch: RecordBatch) -> SqlResult<()> {
        if self.on_disk.spilled_bytes() > MAX_SPOOL_BYTES {
            return Err(SqlError::unsupported("so large a result, over columns,"));
        }

        let bytes = batch_bytes(&batch).map_err(from_datafusion)?;
        if !self.on_disk.is_empty() || !self.reservation.try_resize(self.bytes + bytes) {
            let rows = batch.num_rows().div_ceil(bytes.div_ceil(SLICE_BYTES)).max(1);
            for start in (0..batch.num_rows()).step_by(rows) {
                let slice = batch.slice(start, rows.min(batch.num_rows() - start));
                self.on_disk.push(&to_ipc(&slice).map_err(from_datafusion)?)?;
            }
            return Ok(());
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
        let batches = [3, 5000, 2].map(batch);
        let mut spool = Spool::new(&SpillSpace::in_memory(16_000));
        batches.iter().for_each(|batch| spool.push(batch.clone()).unwrap());
        assert_eq!(spool.on_disk.len(), 2);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| spool.pop().unwrap())), batches);
    }
}
