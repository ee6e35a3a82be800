//! A node as a worker: it admits the tasks of other nodes' queries, and gives them memory.

use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use async_trait::async_trait;
use datafusion::{
    common::{DataFusionError, Result, exec_datafusion_err, utils::get_available_parallelism},
    execution::{SessionState, TaskContext},
    prelude::SessionConfig,
};
use datafusion_distributed::{
    ChannelResolver, DistributedExt, ExecuteTaskRequest, ProducerHead, TaskKey, Worker, WorkerChannel,
    WorkerQueryContext, WorkerSessionBuilder, grpc::create_worker_client,
};
use http::{HeaderMap, HeaderName};
use kv::resource_group::Share;
use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell, OwnedSemaphorePermit, Semaphore};
use url::Url;

use super::{
    cluster::{Cluster, ClusterView, Node},
    codec::PlanCodec,
};
use crate::{memory_pool::task_context, query_lease::QueryLease, state::bare_state};

/// The header with the id that all tasks of a query share.
pub const QUERY_HEADER: &str = "flaredb-query";
/// The header with the gateway's release.
pub const RELEASE_HEADER: &str = "flaredb-release";
/// The header that is present if the query should run at low priority.
pub const YIELDS_HEADER: &str = "flaredb-yields";
/// The header with the query's [`Share::group`].
pub const GROUP_HEADER: &str = "flaredb-resource-group";
/// The header with the query's [`Share::weight`].
pub const WEIGHT_HEADER: &str = "flaredb-resource-weight";

/// The number of other nodes' queries that a node runs at once, for each of its cores.
const QUERIES_PER_CORE: usize = 8;
/// How many of those may belong to one resource group. Its reports can last for hours, and must leave room for others.
const GROUP_QUERIES_PER_CORE: usize = 4;
/// How long a query waits for its turn. Two queries can each hold a node that the other waits for, so the wait must end.
/// The query's gateway then runs it alone.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(5);

/// The library drops a finished task only during a later call, at least 300 ms after the last such clean-up. So after a
/// query, the worker is called at this interval.
const CLEANUP_INTERVAL: Duration = Duration::from_millis(350);
/// The number of such calls. The library's cache frees an entry in several steps.
const CLEANUP_CALLS: usize = 4;

/// Values by the id of a query or a resource group. An entry lasts while its value is held.
struct WeakValueMap<T>(Mutex<HashMap<Vec<u8>, Weak<T>>>);

impl<T> WeakValueMap<T> {
    fn get_or_insert(&self, id: &[u8], create: impl FnOnce() -> Result<Arc<T>>) -> Result<Arc<T>> {
        let mut values = self.0.lock();
        values.retain(|_, value| value.strong_count() > 0);
        let value = values.get(id).and_then(Weak::upgrade).map_or_else(create, Ok)?;
        values.insert(id.to_vec(), Arc::downgrade(&value));
        Ok(value)
    }
}

/// A query's permission to run on this node. It must be held until each of the gateway's calls has ended.
pub struct Admission {
    /// The permits of the query's resource group and of the node.
    permits: OnceCell<Option<[OwnedSemaphorePermit; 2]>>,
    query_ends: Arc<Notify>,
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.query_ends.notify_one();
    }
}

/// This node's worker, and its view of the other nodes.
pub struct Workers {
    /// Runs the tasks that this node gets.
    pub worker: Worker,
    view: OnceLock<Arc<ClusterView>>,
    /// The settings, memory pool and temporary files that each query's tasks share.
    tasks: WeakValueMap<TaskContext>,
    admissions: WeakValueMap<Admission>,
    query_ends: Arc<Notify>,
    node_permits: Arc<Semaphore>,
    group_permits: WeakValueMap<Semaphore>,
}

impl fmt::Debug for Workers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Workers")
    }
}

impl Workers {
    /// Creates a worker that refuses all tasks until [`Workers::join`].
    pub fn new() -> Arc<Self> {
        Arc::new_cyclic(|workers| Workers {
            worker: Worker::from_session_builder(TaskSessions(workers.clone())),
            view: OnceLock::new(),
            tasks: WeakValueMap(Mutex::default()),
            admissions: WeakValueMap(Mutex::default()),
            query_ends: Arc::default(),
            node_permits: permits_per_core(QUERIES_PER_CORE),
            group_permits: WeakValueMap(Mutex::default()),
        })
    }

    /// Makes this node a worker of `cluster`. Call it once.
    pub fn join(&self, cluster: Cluster) {
        self.view.get_or_init(|| Arc::new(ClusterView::new(cluster)));
    }

    /// Returns the future that frees the memory of finished tasks. It must run while this node is a worker.
    pub fn clean_up(self: &Arc<Self>, clock: Arc<dyn kv::Clock>) -> impl Future<Output = ()> + use<> {
        let workers = Arc::downgrade(self);
        let query_ends = Arc::clone(&self.query_ends);

        async move {
            loop {
                query_ends.notified().await;
                for _ in 0..CLEANUP_CALLS {
                    let Some(worker) = workers.upgrade().map(|workers| workers.worker.clone()) else { return };

                    // No such task exists, so the call only waits.
                    let task_key = TaskKey { query_id: uuid::Uuid::nil(), stage_id: 0, task_number: 0 };
                    let request = ExecuteTaskRequest {
                        task_key,
                        target_partition_start: 0,
                        target_partition_end: 0,
                        producer_head: ProducerHead::None,
                    };
                    futures::future::select(Box::pin(worker.execute_task(request)), clock.sleep(CLEANUP_INTERVAL))
                        .await;
                }
            }
        }
    }

    fn admission(&self, id: &[u8]) -> Result<Arc<Admission>> {
        let create = || Ok(Arc::new(Admission { permits: OnceCell::new(), query_ends: Arc::clone(&self.query_ends) }));
        self.admissions.get_or_insert(id, create)
    }

    /// Returns the view of the cluster. Fails if the node has not joined one yet.
    pub(super) fn view(&self) -> Result<&Arc<ClusterView>> {
        self.view.get().ok_or_else(|| exec_datafusion_err!("the node is starting"))
    }

    /// Returns the nodes that can run tasks, this one first.
    pub async fn nodes(&self) -> Arc<[Node]> {
        match self.view.get() {
            Some(view) => view.nodes().await,
            None => Arc::default(),
        }
    }

    /// Makes this node's tasks of its own query `id` use the memory of `task`, for as long as that is held. They
    /// end when the result is dropped.
    pub(super) fn register(&self, id: &str, task: &Arc<TaskContext>) -> Option<Arc<Admission>> {
        drop(self.tasks.get_or_insert(id.as_bytes(), || Ok(Arc::clone(task))));
        self.admission(id.as_bytes()).ok()
    }

    /// Waits for the turn of the query that a call with these headers belongs to. Fails if that takes too long. Returns
    /// `None` for a call from another worker, whose query is admitted through its gateway's calls.
    pub async fn admit(&self, headers: &HeaderMap) -> Result<Option<Arc<Admission>>> {
        let Some(id) = headers.get(QUERY_HEADER) else { return Ok(None) };
        let admission = self.admission(id.as_bytes())?;
        let permits = admission.permits.get_or_init(|| self.acquire_permits(share_of_request(headers)));
        self.view()?
            .within(ADMISSION_TIMEOUT, permits)
            .await
            .ok_or_else(|| exec_datafusion_err!("a node runs too many queries"))?;
        Ok(Some(admission))
    }

    /// Waits for a permit of the group first, so that only a few of its queries are in the node's queue.
    async fn acquire_permits(&self, share: Share) -> Option<[OwnedSemaphorePermit; 2]> {
        let create = || Ok(permits_per_core(GROUP_QUERIES_PER_CORE));
        let group_permits = self.group_permits.get_or_insert(&share.group.to_be_bytes(), create).ok()?;

        let group_permit = group_permits.acquire_owned().await.ok()?;
        let node_permit = Arc::clone(&self.node_permits).acquire_owned().await.ok()?;
        Some([group_permit, node_permit])
    }
}

fn permits_per_core(count: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(count * get_available_parallelism()))
}

/// Connects to the workers of a cluster.
pub struct Channels(pub Arc<ClusterView>);

#[async_trait]
impl ChannelResolver for Channels {
    async fn get_worker_client_for_url(&self, url: &Url) -> Result<Box<dyn WorkerChannel>, DataFusionError> {
        self.0
            .channel(url)
            .map(create_worker_client)
            .ok_or_else(|| exec_datafusion_err!("{url} is no address of a node"))
    }
}

/// Creates the session in which a task is decoded and run.
struct TaskSessions(Weak<Workers>);

#[async_trait]
impl WorkerSessionBuilder for TaskSessions {
    async fn build_session_state(&self, mut query: WorkerQueryContext) -> Result<SessionState> {
        let workers = self.0.upgrade().ok_or_else(|| exec_datafusion_err!("the node has stopped"))?;
        let view = workers.view()?;
        let header = |name| query.headers.get(name).map_or(&[][..], |value| value.as_bytes());
        if header(RELEASE_HEADER) != view.cluster.release.as_bytes() {
            return Err(exec_datafusion_err!("a node of release {} cannot run the plan", view.cluster.release));
        }

        let task =
            workers.tasks.get_or_insert(header(QUERY_HEADER), || task_context(&view.cluster.space).map(Arc::new))?;
        let admission: Weak<Admission> = Arc::downgrade(&workers.admission(header(QUERY_HEADER))?);
        let lease = Arc::new(QueryLease(admission));

        // Only the library's configuration is kept. Its builder would register all of DataFusion's functions for each task.
        let mut config: SessionConfig = query.builder.config().take().unwrap_or_default();
        let options = task.session_config().options();
        config.options_mut().execution = options.execution.clone();
        config.options_mut().optimizer = options.optimizer.clone();
        config.set_distributed_user_codec(PlanCodec {
            client: view.cluster.client.clone(),
            lease: Some(Arc::clone(&lease)),
        });
        config.set_distributed_channel_resolver(Channels(Arc::clone(view)));

        let copy_header = |name| Some((HeaderName::from_static(name), query.headers.get(name)?.clone()));
        let scheduling_headers = [YIELDS_HEADER, GROUP_HEADER, WEIGHT_HEADER].into_iter().filter_map(copy_header);
        config.set_distributed_passthrough_headers(scheduling_headers.collect())?;

        let environment = task.runtime_env();
        let builder = bare_state(config.with_extension(task).with_extension(lease), environment);
        // Window functions do not reach a codec, but are looked up by name.
        Ok(builder.with_window_functions(datafusion::functions_window::all_default_window_functions()).build())
    }
}

/// Returns the resource group for which a request with these headers works.
pub fn share_of_request(headers: &HeaderMap) -> Share {
    fn number<T: std::str::FromStr>(headers: &HeaderMap, name: &str) -> Option<T> {
        headers.get(name)?.to_str().ok()?.parse().ok()
    }
    Share::from_wire(number(headers, GROUP_HEADER).unwrap_or(0), number(headers, WEIGHT_HEADER).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn one_group_leaves_half_of_the_node_to_others() {
        let workers = Workers::new();
        let admit_all = |group| {
            let admit = || tokio::task::unconstrained(workers.acquire_permits(Share::from_wire(group, 100)));
            Vec::from_iter(std::iter::from_fn(|| admit().now_or_never()))
        };

        let half = GROUP_QUERIES_PER_CORE * get_available_parallelism();
        let permits = [1, 2, 3].map(admit_all);
        assert_eq!(permits.each_ref().map(Vec::len), [half, half, 0]);
    }
}
