//! The gateway's side of a distributed plan: it gives each key range to a node, and has the library cut the plan into
//! stages.
//!
//! Task `n` of a stage always runs on node `n` of the step, and node 0 is the gateway. So a stage with one task runs on
//! the gateway, without being encoded. That keeps point lookups and the results of earlier steps there.

use std::{sync::Arc, time::Duration};

use arrow::array::RecordBatch;
use async_trait::async_trait;
use datafusion::{
    catalog::Session,
    common::{
        Result, exec_datafusion_err,
        tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion},
        utils::get_available_parallelism,
    },
    execution::{TaskContext, context::QueryPlanner},
    logical_expr::LogicalPlan,
    physical_expr::{PhysicalExpr, expressions::Column},
    physical_plan::{
        ExecutionPlan, ExecutionPlanProperties, Partitioning,
        coalesce_partitions::CoalescePartitionsExec,
        coop::CooperativeExec,
        joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec, PartitionMode},
        limit::GlobalLimitExec,
        metrics::ExecutionPlanMetricsSet,
        projection::ProjectionExec,
        repartition::RepartitionExec,
        sorts::sort_preserving_merge::SortPreservingMergeExec,
    },
    prelude::SessionConfig,
};
use datafusion_distributed::{
    ChannelResolver, CoordinatorToWorkerMsg, DesiredTaskCountEvent, DesiredTaskCountEventResponse, DistributedConfig,
    DistributedExec, DistributedExt, DistributedLeafExec, DistributedMetricsFormat, ExecuteTaskRequest,
    GetWorkerInfoRequest, GetWorkerInfoResponse, MaybeEncoded, RouteTasksEvent, RouteTasksEventResponse,
    ScaleUpLeafNodeEvent, ScaleUpLeafNodeEventResponse, SessionStateBuilderExt, SetPlanRequest, WorkerChannel,
    WorkerToCoordinatorMsg, rewrite_distributed_plan_with_metrics,
};
use futures::{StreamExt, TryStreamExt, stream::BoxStream};
use http::{HeaderMap, HeaderValue};
use planner::plan::ColumnarInput;
use table::{codec::KeyForm, reader::Reader};
use url::Url;

use super::{
    cluster::{ClusterView, Node},
    codec::PlanCodec,
    worker::{Admission, Channels, GROUP_HEADER, QUERY_HEADER, RELEASE_HEADER, WEIGHT_HEADER, Workers, YIELDS_HEADER},
};
use crate::{
    failure::external,
    memory_pool::context_of,
    probe_slicer::with_probe_slicers,
    repeat_check::with_repeat_checks,
    scan::exec::{KeyPart, ROWS_READ, RegionScan, TABLE_LABEL},
    state::{self, STATES},
    subplan::Step,
};

/// The bytes that a task buffers from each of its producers before that has to wait.
const EXCHANGE_BUFFER_BYTES: usize = 4 << 20;
/// How long EXPLAIN ANALYZE waits for the workers' metrics. A task that nobody needed sends none.
const METRICS_TIMEOUT: Duration = Duration::from_secs(1);

type Plan = Arc<dyn ExecutionPlan>;

/// Returns the number of partitions of each task: one for each core. An exchange has a stream for each pair of
/// partitions, so more would only make its batches smaller.
pub fn partitions_per_task() -> usize {
    get_available_parallelism().clamp(2, 16)
}

/// Returns the scan that `node` is, also if it has been divided among tasks.
pub fn scan_of(node: &Arc<dyn ExecutionPlan>) -> Option<&RegionScan> {
    node.downcast_ref::<DistributedLeafExec>().map_or(node, DistributedLeafExec::original).downcast_ref()
}

/// Returns the scans of a plan.
pub fn scans(plan: &Arc<dyn ExecutionPlan>) -> Result<Vec<RegionScan>> {
    let mut scans = Vec::new();
    plan.apply(|node| {
        scans.extend(scan_of(node).cloned());
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(scans)
}

/// How a step is distributed.
#[derive(Clone, Copy)]
pub struct Options {
    /// Whether the step is a plain scan, whose rows must be returned in key order.
    pub keeps_order: bool,
    /// The number of rows from which a scan runs on the nodes that lead its key ranges.
    pub least_rows: f64,
    /// Whether joins and aggregates also run on nodes that lead none of the key ranges.
    pub uses_all_nodes: bool,
}

/// Distributes the steps of one query.
pub struct Coordinator {
    workers: Arc<Workers>,
    task: Arc<TaskContext>,
    reader: Reader,
    id: String,
    yields: bool,
    _admission: Option<Arc<Admission>>,
}

impl Coordinator {
    /// Creates the coordinator of a query that uses the memory of `task` on the gateway.
    pub fn new(workers: &Arc<Workers>, input: &ColumnarInput, task: &Arc<TaskContext>) -> Self {
        let id = uuid::Uuid::new_v4().to_string();
        let reader = input.reader.clone();
        let yields = input.yields;
        let _admission = workers.register(&id, task);
        Coordinator { workers: Arc::clone(workers), task: Arc::clone(task), reader, id, yields, _admission }
    }

    /// Makes `step` a plan for some of `nodes`, of which the first is the gateway. Leaves it unchanged if the other nodes
    /// cannot run it, or have nothing to contribute.
    pub async fn distribute(&self, step: &mut Step, nodes: &[Node], options: Options) -> Result<()> {
        let view = self.workers.view()?;
        let local_scans = scans(&step.physical)?;
        let mut scans = Vec::new();
        for scan in &local_scans {
            scans.push(place(view, scan, nodes, options).await);
        }

        let is_forced = options.least_rows == 0.0;
        let spreads =
            is_forced || (options.uses_all_nodes && step.physical.exists(|node| Ok(node.is::<RepartitionExec>()))?);
        let leads = |node: &Node| {
            scans.iter().flatten().flat_map(|scan| &*scan.parts).any(|part| part.store == Some(node.store))
        };
        let nodes: Arc<[Node]> =
            nodes[..1].iter().chain(nodes[1..].iter().filter(|node| spreads || leads(node))).cloned().collect();
        if nodes.len() == 1 {
            return Ok(());
        }

        if let Err(error) = check_portable(view, &step.physical) {
            tracing::debug!(%error, "a plan stays on the gateway");
            return Ok(());
        }

        let plan = if options.keeps_order {
            // The operators above the scans keep the order, but would lose it to an exchange.
            for scan in &mut scans {
                *scan = scan.take().filter(|scan| is_forced || !scan.shape.predicate.is_empty());
            }
            let mut ordered = Vec::new();
            for scan in &scans {
                ordered.push(match scan {
                    Some(scan) => Some(scan_in_key_order(scan, &nodes).await?),
                    None => None,
                });
            }
            with_repeat_checks(replace_scans(&step.physical, ordered)?)?
        } else {
            let placed = scans.into_iter().map(|scan| scan.map(|scan| Arc::new(scan) as Plan));
            into_stages(replace_scans(&step.physical, placed.collect())?, &nodes).await?
        };

        if plan.exists(|node| Ok(node.is::<DistributedExec>()))? {
            step.physical = plan;
            step.nodes = nodes.iter().map(|node| node.address.clone()).collect();
        }
        Ok(())
    }

    /// Prepares the transaction for the workers' reads of `scans`, and returns the context in which to run `step`.
    pub async fn prepare(&self, step: &Step, scans: &[RegionScan]) -> Result<Arc<TaskContext>> {
        for scan in scans {
            scan.txn.read_ts().await.map_err(|error| external(error.into()))?;
            for part in scan.parts.iter().filter(|part| part.store.is_some()) {
                scan.txn.delegate_scan(&part.range).await.map_err(|error| external(error.into()))?;
            }
        }

        let view = self.workers.view()?;
        let mut config = self.task.session_config().clone();
        let urls = step.nodes.iter().map(|address| Node::url_of(address)).collect::<Option<Vec<_>>>();
        let urls = urls.ok_or_else(|| exec_datafusion_err!("a node's address is malformed"))?;

        let header = |text: &str| HeaderValue::from_str(text).map_err(|error| exec_datafusion_err!("{error}"));
        let mut headers = HeaderMap::new();
        headers.insert(QUERY_HEADER, header(&self.id)?);
        headers.insert(RELEASE_HEADER, header(&view.cluster.release)?);
        if self.yields {
            headers.insert(YIELDS_HEADER, HeaderValue::from(1));
        }
        if let Some(share) = kv::resource_group::with_current(|account| account.share()) {
            headers.insert(GROUP_HEADER, share.group.into());
            headers.insert(WEIGHT_HEADER, share.weight.into());
        }

        config.set_distributed_option_extension(library_config(urls.len()));
        config.set_distributed_passthrough_headers(headers)?;
        config
            .set_distributed_channel_resolver(GatewayChannels { view: Arc::clone(view), reader: self.reader.clone() });
        config.set_distributed_local_worker_context(self.workers.worker.to_local_worker_context(urls[0].clone()));
        config.set_distributed_route_tasks_handler(move |event: RouteTasksEvent| {
            Some(Ok(RouteTasksEventResponse::new(urls.iter().take(event.task_count).cloned().collect())))
        });
        Ok(Arc::new(context_of(config, self.task.runtime_env())))
    }

    /// Returns a plan that has run, with the metrics of its tasks as far as they arrive.
    pub async fn with_metrics(&self, plan: Plan) -> Plan {
        let Ok(view) = self.workers.view() else { return plan };

        let mut parts = Vec::new();
        let _ = plan.apply(|node| {
            if node.is::<DistributedExec>() {
                parts.push(Arc::clone(node));
            }
            Ok(TreeNodeRecursion::Continue)
        });

        for part in &mut parts {
            let measured =
                rewrite_distributed_plan_with_metrics(Arc::clone(part), DistributedMetricsFormat::Aggregated);
            if let Some(Ok(measured)) = view.within(METRICS_TIMEOUT, measured).await {
                *part = measured;
            }
        }

        let mut parts = parts.into_iter();
        let replace = |node: Plan| {
            if node.is::<DistributedExec>() {
                Ok(Transformed::yes(parts.next().unwrap_or(node)))
            } else {
                Ok(Transformed::no(node))
            }
        };
        Arc::clone(&plan).transform_up(replace).data().unwrap_or(plan)
    }
}

/// Returns the options of the library's planner. It may broadcast the left input of a join, swap or partition a join
/// that cannot be broadcast, and copy the limit of a merge to its producers. Its other rewrites are off.
fn library_config(node_count: usize) -> DistributedConfig {
    let mut config = DistributedConfig::default();
    config.max_tasks_per_stage = node_count;
    config.broadcast_joins = true;
    config.partial_reduce = false;
    // Task `n` must run on node `n`, so no estimate may change the number of a stage's tasks.
    config.dynamic_task_count = false;
    config.cardinality_task_count_factor = 1.0;
    // The inputs of a union would each get some of the nodes, and not those with their rows.
    config.children_isolator_unions = false;
    // Between nodes of one cluster, compression costs more time than it saves.
    config.compression = "none".to_owned();
    config.worker_connection_buffer_budget_bytes = EXCHANGE_BUFFER_BYTES;
    config
}

/// Returns the scan with a node for each of its key ranges; `None` if the gateway should read them all.
async fn place(view: &ClusterView, scan: &RegionScan, nodes: &[Node], options: Options) -> Option<RegionScan> {
    let origin =
        scan.origin.as_ref().filter(|origin| origin.points.is_none() && origin.rows_read >= options.least_rows)?;
    let rows = KeyForm::primary(&origin.table).range();
    if !scan.txn.can_delegate_scans(&rows) || scan.shape.limit.is_some() {
        return None;
    }

    let leaders = view.leaders(&rows).await;
    let count_up_to = |key: &[u8]| leaders.partition_point(|(start, _)| **start <= *key);
    let ranges = scan.parts.iter().flat_map(|part| {
        let later = leaders[count_up_to(&part.range.start)..].iter().map(|(start, _)| start);
        part.range.clone().cut_at(later.take_while(|start| part.range.contains(start)))
    });

    let parts = ranges.zip(0..).map(|(range, number)| {
        let leader = count_up_to(&range.start).checked_sub(1).and_then(|region| leaders[region].1);
        let worker = leader.filter(|leader| nodes[1..].iter().any(|node| node.store == *leader));
        let store = worker.filter(|_| !scan.txn.may_have_written(&range)).unwrap_or(nodes[0].store);
        KeyPart { range, number, store: Some(store) }
    });
    Some(scan.with_parts(parts.collect()))
}

/// Fails if other nodes cannot run `plan`.
fn check_portable(view: &ClusterView, plan: &Plan) -> Result<()> {
    plan.apply(|node| {
        // `datafusion-proto` cuts a limit and an offset to 32 bits (`tests/upstream/datafusion_proto_limit.sh`).
        let offset = node.downcast_ref::<GlobalLimitExec>().map(GlobalLimitExec::skip);
        if node.fetch().max(offset).is_some_and(|rows| rows > i32::MAX as usize) {
            return Err(exec_datafusion_err!("a large limit"));
        }

        // The library cannot encode our functions in the keys of a shuffle.
        if let Some(Partitioning::Hash(keys, _)) =
            node.downcast_ref::<RepartitionExec>().map(RepartitionExec::partitioning)
            && !keys.iter().all(|key| key.is::<Column>())
        {
            return Err(exec_datafusion_err!("computed keys"));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    PlanCodec { client: view.cluster.client.clone(), lease: None }.encode_plan(Arc::clone(plan)).map(drop)
}

/// Replaces the scans of `plan` by `replacements`, which has one entry for each, from left to right.
fn replace_scans(plan: &Plan, replacements: Vec<Option<Plan>>) -> Result<Plan> {
    let mut replacements = replacements.into_iter();
    let replace = |node: Plan| {
        if node.is::<RegionScan>()
            && let Some(replacement) = replacements.next().flatten()
        {
            return Ok(Transformed::yes(replacement));
        }
        Ok(Transformed::no(node))
    };
    Arc::clone(plan).transform_up(replace).data()
}

/// Returns a distributed plan that returns the rows of `scan` in key order, as one partition.
async fn scan_in_key_order(scan: &RegionScan, nodes: &Arc<[Node]>) -> Result<Plan> {
    let numbered: Plan = Arc::new(scan.with_part_numbers());
    let order = numbered.output_ordering().cloned().ok_or_else(|| exec_datafusion_err!("a scan has no order"))?;
    let merged = into_stages(Arc::new(SortPreservingMergeExec::new(order, numbered)), nodes).await?;
    let schema = scan.schema();
    let column = |(at, field): (usize, &Arc<arrow::datatypes::Field>)| {
        (Arc::new(Column::new(field.name(), at)) as Arc<dyn PhysicalExpr>, field.name().clone())
    };
    Ok(Arc::new(ProjectionExec::try_new(schema.fields().iter().enumerate().map(column), merged)?))
}

/// Makes each task that is gathered or broadcast return one stream, through a repartition.
///
/// The partitions of a task share a bounded buffer at their consumer, so a merge that waits for one of them would
/// deadlock. The repartition also turns a panic of an operator into an error, where the library would end the stream.
fn with_single_streams(plan: Plan) -> Result<Plan> {
    let single = |node: Plan| {
        let is_broadcast = node.is::<NestedLoopJoinExec>()
            || node.is::<CrossJoinExec>()
            || node
                .downcast_ref::<HashJoinExec>()
                .is_some_and(|join| *join.partition_mode() == PartitionMode::CollectLeft);
        let is_merge = node.is::<SortPreservingMergeExec>();
        let mut inputs = Vec::from_iter(node.children().into_iter().cloned());
        let gathers = is_merge
            || node.is::<CoalescePartitionsExec>()
            || (is_broadcast && !inputs[0].is::<CoalescePartitionsExec>());
        if !gathers {
            return Ok(Transformed::no(node));
        }

        let input = RepartitionExec::try_new(Arc::clone(&inputs[0]), Partitioning::RoundRobinBatch(1))?;
        let input = if is_merge { input.with_preserve_order() } else { input };
        // The library would take a repartition at the top of a stage for its own, and remove it.
        inputs[0] = Arc::new(CooperativeExec::new(Arc::new(input)));

        let mut inputs = inputs.into_iter();
        node.map_children(|input| Ok(Transformed::yes(inputs.next().unwrap_or(input))))
    };
    plan.transform_up(single).data()
}

/// A planner that returns a finished plan. The library only distributes what a planner returns.
#[derive(Debug)]
struct FinishedPlan(Plan);

#[async_trait]
impl QueryPlanner for FinishedPlan {
    async fn create_physical_plan(&self, _plan: &LogicalPlan, _session: &dyn Session) -> Result<Plan> {
        Ok(Arc::clone(&self.0))
    }
}

/// Cuts `plan` into stages, in which the scans that [`place`] has returned have a task on each of `nodes`.
async fn into_stages(mut plan: Plan, nodes: &Arc<[Node]>) -> Result<Plan> {
    if plan.output_partitioning().partition_count() > 1 {
        plan = Arc::new(CoalescePartitionsExec::new(plan));
    }

    let mut config = SessionConfig::new();
    let node_count = nodes.len();
    let nodes = Arc::clone(nodes);
    config.options_mut().execution.target_partitions = partitions_per_task();
    config.set_distributed_option_extension(library_config(node_count));

    // A leaf for which no handler answers keeps its stage on the gateway.
    config.set_distributed_desired_task_count_handler(move |event: DesiredTaskCountEvent| {
        let scan = event.plan.downcast_ref::<RegionScan>()?;
        let is_placed = scan.parts.iter().any(|part| part.store.is_some());
        let can_divide = scan.points().is_none() && scan.shape.limit.is_none();
        can_divide.then(|| Ok(DesiredTaskCountEventResponse::desired(if is_placed { node_count } else { 1 })))
    });

    config.set_distributed_scale_up_leaf_node_handler(move |event: ScaleUpLeafNodeEvent| {
        let scan = event.plan.downcast_ref::<RegionScan>().filter(|_| event.task_count > 1)?;
        let task_of =
            |part: &KeyPart| nodes.iter().take(event.task_count).position(|node| Some(node.store) == part.store);
        let variant = |task| {
            let parts = scan.parts.iter().filter(|part| task_of(part).unwrap_or(0) == task);
            Arc::new(scan.with_parts(parts.cloned().collect())) as Plan
        };
        let leaf = DistributedLeafExec::try_new(Arc::clone(event.plan), (0..event.task_count).map(variant));
        Some(leaf.map(|leaf| ScaleUpLeafNodeEventResponse::new(Arc::new(leaf))))
    });

    let planner = Arc::new(FinishedPlan(with_single_streams(plan)?));
    let builder = state::bare_state(config, Arc::clone(STATES.state.runtime_env()));
    let state = builder.with_query_planner(planner).with_distributed_planner().build();
    let stages = state.query_planner().create_physical_plan(&LogicalPlan::default(), &state).await?;

    // The library swaps the inputs of some joins, and puts repartitions below others, which unite the slices again.
    with_repeat_checks(with_probe_slicers(stages)?)
}

/// The gateway's connections to the workers.
struct GatewayChannels {
    view: Arc<ClusterView>,
    reader: Reader,
}

#[async_trait]
impl ChannelResolver for GatewayChannels {
    async fn get_worker_client_for_url(&self, url: &Url) -> Result<Box<dyn WorkerChannel>> {
        let channel = Channels(Arc::clone(&self.view)).get_worker_client_for_url(url).await?;
        Ok(Box::new(GatewayChannel {
            channel,
            codec: PlanCodec { client: self.view.cluster.client.clone(), lease: None },
            reader: self.reader.clone(),
        }))
    }
}

/// A connection that encodes plans with our functions, and adds the workers' scans to the cumulative statistics.
struct GatewayChannel {
    channel: Box<dyn WorkerChannel>,
    codec: PlanCodec,
    reader: Reader,
}

#[async_trait]
impl WorkerChannel for GatewayChannel {
    async fn coordinator_channel(
        &mut self,
        headers: HeaderMap,
        mut request: SetPlanRequest,
        messages: BoxStream<'static, CoordinatorToWorkerMsg>,
        metrics: ExecutionPlanMetricsSet,
        task: &Arc<TaskContext>,
    ) -> Result<BoxStream<'static, Result<WorkerToCoordinatorMsg>>> {
        if let MaybeEncoded::Decoded(plan) = &request.plan {
            request.plan = MaybeEncoded::Encoded(self.codec.encode_plan(Arc::clone(plan))?);
        }

        let reader = self.reader.clone();
        let count_rows = move |reply: &WorkerToCoordinatorMsg| {
            let WorkerToCoordinatorMsg::TaskMetrics(task) = reply else { return };
            let metrics = task.pre_order_plan_metrics.iter().flat_map(|metrics| metrics.iter());
            for metric in metrics.filter(|metric| metric.value().name() == ROWS_READ) {
                let table = metric.labels().iter().find(|label| label.name() == TABLE_LABEL);
                let rows = metric.value().as_usize() as u64;
                crate::scan::exec::count_rows(&reader, table.and_then(|label| label.value().parse().ok()), rows);
            }
        };

        let replies = self.channel.coordinator_channel(headers, request, messages, metrics, task).await?;
        Ok(replies.inspect_ok(count_rows).boxed())
    }

    async fn execute_task(
        &mut self,
        headers: HeaderMap,
        request: ExecuteTaskRequest,
        metrics: ExecutionPlanMetricsSet,
        task: &Arc<TaskContext>,
    ) -> Result<Vec<BoxStream<'static, Result<RecordBatch>>>> {
        self.channel.execute_task(headers, request, metrics, task).await
    }

    async fn get_worker_info(&mut self, request: GetWorkerInfoRequest) -> Result<GetWorkerInfoResponse> {
        self.channel.get_worker_info(request).await
    }
}
