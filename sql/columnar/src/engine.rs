//! The columnar engine's interface to the planner: it accepts query blocks and creates their physical plans.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use catalog::{
    error::{SqlError, SqlResult},
    types::ColumnType,
};
use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use pg::{SessionSnapshot, Value};
use planner::plan::{ColumnarBlock, ColumnarCost, ColumnarEngine, ColumnarInput, ColumnarPlan, ColumnarRun};
use tokio::runtime::Handle;

use crate::{
    binder, cost,
    distributed::{Admission, Cluster, Workers},
    export,
    failure::from_datafusion,
    optimizer::OptimizedPlan,
    poll_queue::Threads,
    run::PlanRun,
    step::StepRunner,
};

/// The threads of an [`Engine`]. Memory and temporary files are passed with each run.
#[derive(Clone, Debug, Default)]
pub struct Limits {
    /// The Tokio runtime on which queries run at normal priority; `None` for the runtime on which the engine is
    /// created.
    pub foreground: Option<Handle>,
    /// A Tokio runtime with low-priority threads, if any. Scans of large tables run on it while other sessions are
    /// busy.
    pub background: Option<Handle>,
}

/// Runs query blocks through DataFusion.
#[derive(Clone, Debug)]
pub struct Engine {
    workers: Arc<Workers>,
    foreground: Threads,
    background: Option<Threads>,
}

impl Engine {
    /// Creates an engine. Panics outside a tokio runtime, unless `foreground` is set.
    pub fn new(Limits { foreground, background }: Limits) -> Self {
        crate::task_scope::inherit_in_tasks();
        let foreground = Threads::new(foreground.unwrap_or_else(Handle::current));
        Engine { workers: Workers::new(), foreground, background: background.map(Threads::new) }
    }

    /// Lets the engine use the other nodes of `cluster`, and work for them. Until then, all plans run on this node.
    /// Call it once, and keep [`Engine::clean_up`] running from then on.
    pub fn join(&self, cluster: Cluster) {
        self.workers.join(cluster);
    }

    /// Returns the future that frees the memory of finished tasks.
    pub fn clean_up(&self, clock: Arc<dyn kv::Clock>) -> BoxFuture<'static, ()> {
        self.workers.clean_up(clock).boxed()
    }

    /// Waits until a call to [`Engine::worker`] with these headers may run. Hold the result until the call's response has
    /// ended. Fails if the node runs too many queries for 5 s.
    pub async fn admit(&self, headers: &http::HeaderMap) -> SqlResult<Option<Arc<Admission>>> {
        self.workers.admit(headers).await.map_err(from_datafusion)
    }

    /// Returns the worker that runs other nodes' tasks. Only nodes may reach it, because it checks no privileges.
    pub fn worker(&self) -> datafusion_distributed::Worker {
        self.workers.worker.clone()
    }

    /// Returns the runtime on which to serve a request to [`Engine::worker`] that has these headers.
    pub fn runtime_for(&self, headers: &http::HeaderMap) -> &Handle {
        &self.threads(headers.contains_key(crate::distributed::YIELDS_HEADER)).runtime
    }

    fn threads(&self, yields: bool) -> &Threads {
        self.background.as_ref().filter(|_| yields).unwrap_or(&self.foreground)
    }
}

impl ColumnarEngine for Engine {
    fn accept(&self, block: ColumnarBlock) -> SqlResult<Arc<dyn ColumnarPlan>> {
        catch_panic(|| binder::bind(&block, &[], &Arc::default()))?;
        Ok(Arc::new(BlockPlan { engine: self.clone(), block, cached_plan: Mutex::default() }))
    }
}

/// Turns a panic of DataFusion during planning into an error, so that the row executor runs the query. Ignoring the
/// panic is safe, because an unfinished plan shares no state.
fn catch_panic<T>(plan: impl FnOnce() -> SqlResult<T>) -> SqlResult<T> {
    let outcome = catch_unwind(AssertUnwindSafe(plan));
    let outcome = outcome.unwrap_or_else(|_| Err(SqlError::internal("DataFusion's planner has panicked")));
    outcome.inspect_err(|error| tracing::debug!(%error, "the columnar engine declines a block"))
}

/// Returns whether the process uses over 13/16 of its limit, without caches. The batches in flight cannot spill, and may
/// take 100 MB for wide rows. The row executor needs almost none.
fn is_node_nearly_full() -> bool {
    let Some(meter) = memory::meter() else { return false };
    let is_above = || meter.pressure(0).1 > meter.limit_bytes() / 16 * 13;
    is_above() && {
        meter.release_free_pages();
        is_above()
    }
}

/// A logical plan and the types of its columns.
type TypedPlan = (Arc<OptimizedPlan>, Vec<ColumnType>);

/// A query block that the columnar engine has accepted. It is planned at execution time, when its parameter values are
/// known and can guide the choice of key ranges, kernels and join order.
#[derive(Debug)]
struct BlockPlan {
    engine: Engine,
    block: ColumnarBlock,
    /// A cache of the latest logical plan, with the serialised arguments that it was made for. A run with the same
    /// arguments reuses it. Plans that depend on session settings are not cached.
    cached_plan: Mutex<Option<(Vec<u8>, TypedPlan)>>,
}

impl BlockPlan {
    fn logical_plan(&self, values: &[Value], session_snapshot: &Arc<SessionSnapshot>) -> SqlResult<TypedPlan> {
        let mut arguments = Vec::new();
        for value in values {
            pg::eval::serialize(value, &mut arguments);
        }
        if let Some((_, plan)) = self.cached_plan.lock().as_ref().filter(|(candidate, _)| *candidate == arguments) {
            return Ok(plan.clone());
        }

        let bound = binder::bind(&self.block, values, session_snapshot)?;
        let plan = (Arc::new(OptimizedPlan::new(bound.plan).map_err(from_datafusion)?), bound.column_types);
        if !bound.reads_settings {
            *self.cached_plan.lock() = Some((arguments, plan.clone()));
        }
        Ok(plan)
    }

    fn new_run(&self, mut input: ColumnarInput) -> SqlResult<Box<dyn ColumnarRun>> {
        if is_node_nearly_full() {
            return Err(memory::out_of_memory());
        }

        let (logical, column_types) = self.logical_plan(&input.arguments, &input.session_snapshot)?;
        // The planner has seen the plan for other arguments, which may have made a join needless.
        if cost::nested_loops(&logical.plan) > input.max_nested_loops {
            return Err(SqlError::unsupported("a join of all pairs of rows, over columns,"));
        }

        input.yields = input.yields && logical.scans_much();
        let result_types = if input.export.is_some() { export::result_types() } else { column_types.clone() };
        let threads = self.engine.threads(input.yields).clone();
        let workers = Arc::clone(&self.engine.workers);
        let runner = StepRunner::new(input, column_types, threads, workers).map_err(from_datafusion)?;
        Ok(Box::new(PlanRun::new(logical, runner, result_types)))
    }
}

impl ColumnarPlan for BlockPlan {
    fn cost(&self, arguments: &[Value], session_snapshot: &Arc<SessionSnapshot>) -> SqlResult<ColumnarCost> {
        catch_panic(|| {
            let (logical, _) = self.logical_plan(arguments, session_snapshot)?;
            Ok(ColumnarCost { work: cost::work(&logical.plan), nested_loops: cost::nested_loops(&logical.plan) })
        })
    }

    fn open(&self, input: ColumnarInput) -> BoxFuture<'_, Option<Box<dyn ColumnarRun>>> {
        async { catch_panic(|| self.new_run(input)).ok() }.boxed()
    }
}
