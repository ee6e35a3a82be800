//! Plans and starts one step of a query: a physical plan that runs on the gateway alone, or on several nodes.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use catalog::types::ColumnType;
use datafusion::{
    common::{
        Result,
        tree_node::{TreeNode, TreeNodeRecursion},
    },
    execution::{SendableRecordBatchStream, SessionState, TaskContext},
    logical_expr::LogicalPlan,
    physical_plan::{
        ExecutionPlanProperties,
        coalesce_partitions::CoalescePartitionsExec,
        empty::EmptyExec,
        joins::{HashJoinExec, PartitionMode},
        stream::{RecordBatchReceiverStream, RecordBatchStreamAdapter},
    },
};
use futures::{StreamExt, TryStreamExt};
use planner::plan::{ColumnarInput, ColumnarMode};
use table::spill::SpillSpace;
use tokio::runtime::Handle;

use crate::{
    distributed::{self, Coordinator, Workers},
    estimate,
    export::ParquetExport,
    memory_pool::task_context,
    optimizer::{self, join_mode},
    physical,
    poll_queue::{QueryShare, Threads},
    query_lease::QueryLease,
    repeat_check::with_repeat_checks,
    state::{STATES, TARGET_PARTITIONS},
    subplan::Step,
};

/// The number of batches that one of several partitions computes before its turn has come. Their memory is not counted.
const READ_AHEAD_BATCHES: usize = 4;
/// A step runs where its rows are if it reads at least this many. Fewer are fetched faster than tasks are started.
const LEAST_DISTRIBUTED_ROWS: f64 = 20_000.0;
/// A step that reads at least this many rows also joins and aggregates on nodes that have none of them.
const LEAST_SPREAD_ROWS: f64 = 1e6;
/// A hash table that cannot spill is planned to have at most the node's working memory divided by this number.
const BROADCAST_DIVISOR: usize = 8;

/// The use of a step's rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A later step reads them, in any order.
    Subplan,
    /// They are the query block's result.
    Result,
}

/// Plans and starts the steps of one run of a query block.
pub struct StepRunner {
    input: ColumnarInput,
    /// The types of the block's columns.
    column_types: Vec<ColumnType>,
    threads: Handle,
    share: Arc<QueryShare>,
    /// Its tasks have a [`QueryLease`] on this, which ends with the run.
    lifetime: Arc<()>,
    task: Arc<TaskContext>,
    workers: Arc<Workers>,
    /// Whether a step has been planned for several nodes.
    has_distributed: AtomicBool,
    /// Whether a step has been planned with a hash join that could be partitioned, but is not.
    has_broadcast: AtomicBool,
    /// A join is partitioned, so that it can spill, if its hash table is estimated to have this many bytes.
    broadcast_bytes: usize,
    coordinator: std::sync::OnceLock<Coordinator>,
}

impl StepRunner {
    /// Creates a runner whose steps run on `threads`, a few batches ahead of their consumer.
    pub fn new(
        input: ColumnarInput,
        column_types: Vec<ColumnType>,
        threads: Threads,
        workers: Arc<Workers>,
    ) -> Result<Self> {
        Ok(StepRunner {
            task: Arc::new(task_context(&input.space)?),
            broadcast_bytes: input.space.limit() / BROADCAST_DIVISOR,
            input,
            column_types,
            threads: threads.runtime,
            share: QueryShare::new(threads.queue),
            lifetime: Arc::new(()),
            workers,
            has_distributed: AtomicBool::new(false),
            has_broadcast: AtomicBool::new(false),
            coordinator: std::sync::OnceLock::new(),
        })
    }

    /// Returns the memory and the temporary files of the gateway.
    pub fn space(&self) -> &SpillSpace {
        &self.input.space
    }

    /// Returns the number of rows from which an optimisation for large inputs applies: `rows`, or 0 if distribution is
    /// forced.
    pub fn threshold(&self, rows: f64) -> f64 {
        if self.input.distribution == ColumnarMode::Force { 0.0 } else { rows }
    }

    /// Keeps all later steps on the gateway. Returns whether an earlier one was distributed.
    pub fn stop_distributing(&mut self) -> bool {
        self.input.distribution = ColumnarMode::Off;
        std::mem::take(self.has_distributed.get_mut())
    }

    /// Makes the joins of all later steps partitioned, so that they can spill. Returns whether that changes a plan.
    pub fn stop_broadcasting(&mut self) -> bool {
        std::mem::take(&mut self.broadcast_bytes) > 0 && *self.has_broadcast.get_mut()
    }

    fn keeps_order(&self, plan: &LogicalPlan, purpose: Purpose) -> bool {
        purpose == Purpose::Result && self.input.export.is_none() && optimizer::is_plain_scan(plan)
    }

    fn state(&self, partitions: usize) -> SessionState {
        let mut state = STATES.state.clone();
        state.config_mut().set_extension(Arc::new(self.input.reader.clone()));
        state.config_mut().options_mut().execution.target_partitions = partitions;
        state
    }

    /// Plans a step. `logical` has no scalar subqueries, and its subplans have run.
    pub async fn plan(&self, logical: &LogicalPlan, purpose: Purpose) -> Result<Step> {
        let mut rows_read = 0.0;
        logical.apply(|node| {
            if let LogicalPlan::TableScan(scan) = node {
                rows_read += estimate::rows_read(scan);
            }
            Ok(TreeNodeRecursion::Continue)
        })?;

        let least_rows = self.threshold(LEAST_DISTRIBUTED_ROWS);
        let is_large = self.input.distribution != ColumnarMode::Off && rows_read >= least_rows;
        let nodes = if is_large { self.workers.nodes().await } else { Arc::default() };
        let partitions = if nodes.len() > 1 { distributed::partitions_per_task() } else { TARGET_PARTITIONS };

        let marked = if rows_read >= least_rows || self.broadcast_bytes == 0 {
            join_mode::mark_partitioned(logical.clone(), nodes.len(), least_rows, self.broadcast_bytes)?
        } else {
            logical.clone()
        };
        let mut physical = physical::plan(&marked, &self.state(partitions)).await?;

        let is_broadcast =
            |join: &HashJoinExec| *join.partition_mode() == PartitionMode::CollectLeft && !join.null_aware;
        if physical.exists(|node| Ok(node.downcast_ref().is_some_and(is_broadcast)))? {
            self.has_broadcast.store(true, Ordering::Relaxed);
        }

        if let Some(export) = self.input.export.clone().filter(|_| purpose == Purpose::Result) {
            physical = Arc::new(ParquetExport::new(physical, export, self.column_types.clone())?);
        }

        let mut step = Step { logical: logical.clone(), physical, nodes: Vec::new() };
        if nodes.len() > 1 {
            let coordinator = self.coordinator.get_or_init(|| Coordinator::new(&self.workers, &self.input, &self.task));
            let options = distributed::Options {
                keeps_order: self.keeps_order(logical, purpose),
                least_rows,
                uses_all_nodes: rows_read >= self.threshold(LEAST_SPREAD_ROWS),
            };
            coordinator.distribute(&mut step, &nodes, options).await?;
            self.has_distributed.fetch_or(!step.nodes.is_empty(), Ordering::Relaxed);
        }
        // A distributed plan has its checks.
        if step.nodes.is_empty() {
            step.physical = with_repeat_checks(step.physical)?;
        }
        Ok(step)
    }

    /// Starts a step. The partitions of a plain scan are consecutive key ranges, so they are returned one after the
    /// other, which gives the executor's order. Those of other plans are returned as their batches arrive.
    pub async fn start(&self, step: &Step, purpose: Purpose) -> Result<SendableRecordBatchStream> {
        let scans = distributed::scans(&step.physical)?;
        for scan in &scans {
            scan.count_start();
        }

        let mut task = Arc::clone(&self.task);
        if let Some(coordinator) = self.coordinator.get().filter(|_| !step.nodes.is_empty()) {
            task = coordinator.prepare(step, &scans).await?;
        }

        let mut plan = Arc::clone(&step.physical);
        if plan.output_partitioning().partition_count() > 1 && !self.keeps_order(&step.logical, purpose) {
            plan = Arc::new(CoalescePartitionsExec::new(plan));
        }

        let threads = self.threads.clone();
        let share = Arc::clone(&self.share);
        let lease = Arc::new(QueryLease(Arc::<()>::downgrade(&self.lifetime)));
        let schema = plan.schema();
        let count = plan.output_partitioning().partition_count();
        let start = move |partition| {
            let mut builder = RecordBatchReceiverStream::builder(plan.schema(), count.min(READ_AHEAD_BATCHES));
            let sender = builder.tx();
            let plan = Arc::clone(&plan);
            let task = Arc::clone(&task);

            let forward = async move {
                let mut batches = plan.execute(partition, task)?;
                while let Some(batch) = batches.try_next().await?
                    && sender.send(Ok(batch)).await.is_ok()
                {}
                Ok(())
            };
            lease.enter(|| share.enter(|| builder.spawn_on(forward, &threads)));
            std::future::ready(builder.build())
        };
        let batches = futures::stream::iter(0..count).map(start).buffered(TARGET_PARTITIONS).flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, batches)))
    }

    /// Returns a step that has run to its end. If EXPLAIN will show it, it gets the metrics of all nodes. Otherwise it
    /// loses its operators, which hold the hash tables of broadcast joins.
    pub async fn finish(&self, step: Step) -> Step {
        let physical = match self.coordinator.get() {
            _ if !self.input.is_explained => Arc::new(EmptyExec::new(step.physical.schema())),
            Some(coordinator) => coordinator.with_metrics(step.physical).await,
            None => step.physical,
        };
        Step { physical, ..step }
    }
}
