//! Runs DataFusion's joins so that they can be cancelled. Partitioned hash joins also spill, as a Grace hash join
//! (Kitsuregawa et al., "Application of Hash to Data Base Machine and Its Architecture", 1983).
//!
//! If the left rows of a partition do not fit into memory, both inputs are divided into files by the hash of their key.
//! Each pair of files is then joined in the same way. DataFusion's own operator joins what fits.

use std::{fmt, sync::Arc};

use arrow::{array::RecordBatch, compute::concat_batches, datatypes::SchemaRef};
use datafusion::{
    common::{Result, internal_err, resources_err},
    execution::{
        SendableRecordBatchStream, SpillFile, TaskContext,
        memory_pool::{MemoryConsumer, MemoryLimit, MemoryReservation, UnboundedMemoryPool},
        runtime_env::RuntimeEnv,
    },
    physical_expr::PhysicalExpr,
    physical_plan::{
        ExecutionPlan, ExecutionPlanProperties, PlanProperties, SpillManager,
        coop::cooperative,
        joins::{HashJoinExec, PartitionMode},
        metrics::{ExecutionPlanMetricsSet, Gauge, MetricBuilder, MetricsSet, SpillMetrics, Time},
        repartition::BatchPartitioner,
        stream::RecordBatchStreamAdapter,
        streaming::{PartitionStream, StreamingTableExec},
    },
};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream, Fuse},
};
use parking_lot::Mutex;

use crate::{
    memory_pool::{batch_bytes, context_of},
    operator::{display_as_name, operator_methods},
    probe_slicer::slices,
    query_lease::QueryLease,
    spill_files::EXTENT_BYTES,
    state::BATCH_ROWS,
};

/// The memory of one row in DataFusion's hash table, in bytes.
pub const HASH_ENTRY_BYTES: usize = 40;
/// The number of files that rows are divided into, at each level. The hash is that of the repartition below the join,
/// so these are primes, which seldom divide the number of partitions. Rows that still do not fit share few keys.
const FANOUTS: [usize; 3] = [17, 19, 23];
/// A partition may always use the query's memory divided by this number, so that it makes progress beside other operators.
const GUARANTEE_DIVISOR: usize = 32;
/// The upper limit of that guarantee, in bytes.
const MOST_GUARANTEED_BYTES: usize = 4 << 20;

type Batches = BoxStream<'static, Result<RecordBatch>>;

/// Runs its input, a join. A join can return millions of batches for each one of a scan, so this operator yields and
/// checks for the end of its query, as a scan does.
#[derive(Debug)]
pub struct JoinRunner {
    input: Arc<dyn ExecutionPlan>,
    /// Whether the join is a hash join that is divided into files if it does not fit into memory.
    pub can_spill: bool,
    metrics: ExecutionPlanMetricsSet,
}

impl JoinRunner {
    /// Creates the operator. `can_spill` requires [`JoinRunner::is_divisible`].
    pub fn new(input: Arc<dyn ExecutionPlan>, can_spill: bool) -> Self {
        JoinRunner { input, can_spill, metrics: ExecutionPlanMetricsSet::new() }
    }

    /// Returns whether `node` is a hash join whose result is the sum of the joins of any division of its keys.
    pub fn is_divisible(node: &Arc<dyn ExecutionPlan>) -> bool {
        let is_partitioned =
            |join: &HashJoinExec| *join.partition_mode() == PartitionMode::Partitioned && !join.null_aware;
        node.downcast_ref().is_some_and(is_partitioned) && node.fetch().is_none() && node.output_ordering().is_none()
    }
}

display_as_name!(JoinRunner);

impl ExecutionPlan for JoinRunner {
    operator_methods!("JoinRunner", input = input);

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        let [input] = &children[..] else { return internal_err!("JoinRunner has one input") };
        Ok(Arc::new(JoinRunner::new(Arc::clone(input), self.can_spill)))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, partition: usize, task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let check = QueryLease::checker(&task);
        let batches = match self.input.downcast_ref::<HashJoinExec>().filter(|_| self.can_spill) {
            None => self.input.execute(partition, Arc::clone(&task))?.boxed(),
            Some(join) => {
                let left = join.left().execute(partition, Arc::clone(&task))?;
                let right = join.right().execute(partition, Arc::clone(&task))?;
                let join = join.builder().build()?;
                let metrics = SpillMetrics::new(&self.metrics, partition);
                let task = Arc::clone(&task);
                let rows = MetricBuilder::new(&self.metrics).output_rows(partition);
                let table_bytes = MetricBuilder::new(&self.metrics).gauge(TABLE_BYTES, partition);
                let batches =
                    Arc::new(PartitionJoin { join, task, metrics, table_bytes }).run(left.boxed(), right.boxed(), 0);
                batches.inspect_ok(move |batch| rows.add(batch.num_rows())).boxed()
            }
        };

        let batches = batches.map(move |batch| check().and(batch));
        Ok(Box::pin(cooperative(RecordBatchStreamAdapter::new(self.schema(), batches))))
    }
}

/// The name that DataFusion gives the metric of a hash table's memory.
pub(crate) const TABLE_BYTES: &str = "build_mem_used";

/// Joins one partition of a [`JoinRunner`].
struct PartitionJoin {
    join: HashJoinExec,
    task: Arc<TaskContext>,
    metrics: SpillMetrics,
    /// The memory of its largest hash table.
    table_bytes: Gauge,
}

impl PartitionJoin {
    /// Joins rows that have been divided `level` times.
    fn run(self: Arc<Self>, mut left: Batches, right: Batches, level: usize) -> Batches {
        let start = async move {
            let memory = MemoryConsumer::new("JoinRunner").register(self.task.memory_pool());
            let mut batches = Vec::new();
            while let Some(batch) = left.try_next().await? {
                let fits = self.reserve(&memory, batch_bytes(&batch)? + batch.num_rows() * HASH_ENTRY_BYTES);
                batches.push(Ok(batch));
                if !fits {
                    let left = stream::iter(batches).chain(left.inspect(move |_| _ = memory.free()));
                    return self.run_divided(left.boxed(), right, level).await;
                }
            }

            self.table_bytes.set_max(memory.size());
            // The join runs without a limit, because `memory` stands for its hash table.
            let memory_pool = Arc::new(UnboundedMemoryPool::default());
            let runtime = Arc::new(RuntimeEnv { memory_pool, ..RuntimeEnv::clone(&self.task.runtime_env()) });
            let task = Arc::new(context_of(self.task.session_config().clone(), runtime));

            let inputs = vec![
                plan_of(stream::iter(batches).boxed(), self.join.left().schema())?,
                plan_of(right, self.join.right().schema())?,
            ];
            let join = self.join.builder().with_new_children(inputs)?.build()?;
            Ok(join.execute(0, task)?.inspect(move |_| _ = &memory).boxed())
        };
        stream::once(start).try_flatten().boxed()
    }

    /// Adds `bytes` to `memory` if they fit. Hash tables leave a third of the query's memory to the other operators.
    fn reserve(&self, memory: &MemoryReservation, bytes: usize) -> bool {
        let pool = self.task.memory_pool();
        let limit = if let MemoryLimit::Finite(limit) = pool.memory_limit() { limit } else { usize::MAX };
        if memory.size() + bytes <= MOST_GUARANTEED_BYTES.min(limit / GUARANTEE_DIVISOR) {
            memory.grow(bytes);
            return true;
        }
        pool.reserved() + bytes <= limit / 3 * 2 && memory.try_grow(bytes).is_ok()
    }

    async fn run_divided(self: Arc<Self>, left: Batches, right: Batches, level: usize) -> Result<Batches> {
        let Some(&fanout) = FANOUTS.get(level) else {
            return resources_err!("the rows of one join key do not fit into memory");
        };
        let (left_keys, right_keys) = self.join.on().iter().cloned().unzip();
        let left = self.divide(left, self.join.left().schema(), left_keys, fanout).await?;
        let right = self.divide(right, self.join.right().schema(), right_keys, fanout).await?;
        let join_pair = move |(left, right)| Arc::clone(&self).run(left, slices(right, &self.task), level + 1);
        Ok(stream::iter(left.into_iter().zip(right)).flat_map(join_pair).boxed())
    }

    /// Writes `input` to `fanout` files by the hash of `keys`, and returns a reader of each.
    async fn divide(
        &self,
        mut input: Batches,
        schema: SchemaRef,
        keys: Vec<Arc<dyn PhysicalExpr>>,
        fanout: usize,
    ) -> Result<Vec<Batches>> {
        let spill = SpillManager::new(self.task.runtime_env(), self.metrics.clone(), schema);
        let mut files = (0..fanout).map(|_| spill.create_in_progress_file("a join")).collect::<Result<Vec<_>>>()?;

        let write_buffers = MemoryConsumer::new("JoinRunner").register(self.task.memory_pool());
        write_buffers.grow(fanout * EXTENT_BYTES);
        let mut partitioner = BatchPartitioner::new_hash_partitioner(keys, fanout, Time::new())?;
        while let Some(batch) = input.try_next().await? {
            partitioner.partition(batch, |number, part| files[number].append_batch(&part).map(drop))?;
            tokio::task::consume_budget().await;
        }

        files.iter_mut().map(|file| read(&spill, file.finish()?)).collect()
    }
}

/// Reads a file, and joins its small batches into ones of the usual size.
fn read(spill: &SpillManager, file: Option<Arc<dyn SpillFile>>) -> Result<Batches> {
    let Some(file) = file else { return Ok(stream::empty().boxed()) };
    let next_batch = async |mut input: Fuse<SendableRecordBatchStream>| {
        let mut parts = Vec::new();
        let mut rows = 0;
        while rows < BATCH_ROWS / 2
            && let Some(part) = input.try_next().await?
        {
            rows += part.num_rows();
            parts.push(part);
        }

        let Some(first) = parts.first() else { return Ok(None) };
        let batch = concat_batches(first.schema_ref(), &parts)?;
        Ok(Some((batch, input)))
    };
    Ok(stream::try_unfold(spill.read_spill_as_stream_unbuffered(file, None)?.fuse(), next_batch).boxed())
}

/// Returns a plan with one partition, which returns `batches`. It can run once.
fn plan_of(batches: Batches, schema: SchemaRef) -> Result<Arc<dyn ExecutionPlan>> {
    let source = Arc::new(StreamSource(Arc::clone(&schema), Mutex::new(batches)));
    Ok(Arc::new(StreamingTableExec::try_new(schema, vec![source], None, [], false, None)?))
}

struct StreamSource(SchemaRef, Mutex<Batches>);

impl fmt::Debug for StreamSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StreamSource")
    }
}

impl PartitionStream for StreamSource {
    fn schema(&self) -> &SchemaRef {
        &self.0
    }

    fn execute(&self, _task: Arc<TaskContext>) -> SendableRecordBatchStream {
        let batches = std::mem::replace(&mut *self.1.lock(), stream::empty().boxed());
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.0), batches))
    }
}
