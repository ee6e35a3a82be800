//! The columnar engine's interface to the planner: it accepts query blocks and creates their physical plans.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use catalog::{
    error::{SqlError, SqlResult},
    types::ColumnType,
};
use datafusion::{
    execution::{
        TaskContext,
        disk_manager::DiskManagerBuilder,
        runtime_env::{RuntimeEnv, RuntimeEnvBuilder},
    },
    prelude::SessionConfig,
};
use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use planner::plan::{ColumnarBlock, ColumnarEngine, ColumnarInput, ColumnarPlan, ColumnarRun};
use tokio::runtime::Handle;

use crate::{
    binder,
    failure::from_datafusion,
    memory_pool::SharedPool,
    optimizer::{self, OptimizedPlan},
    run::PlanRun,
    spill_files::SpillFiles,
    state,
};

/// The maximum memory that a sort reserves for merging its spill files.
const MERGE_BYTES: usize = 10 << 20;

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
    /// DataFusion's runtime environment, or the error from creating it. After an error every query falls back to the
    /// row executor.
    environment: SqlResult<Arc<RuntimeEnv>>,
    foreground: Handle,
    background: Option<Handle>,
}

impl Engine {
    /// Creates an engine. Panics outside a tokio runtime, unless `foreground` is set.
    pub fn new(Limits { foreground, background }: Limits) -> Self {
        let environment = RuntimeEnvBuilder::new().build_arc().map_err(from_datafusion);
        let environment =
            environment.inspect_err(|error| tracing::warn!(%error, "the columnar engine is not available"));
        Engine { environment, foreground: foreground.unwrap_or_else(Handle::current), background }
    }

    /// Builds DataFusion's task context for one execution: settings, memory pool, files and transaction. It registers
    /// no functions, because a physical plan never looks them up by name.
    fn task_context(&self, input: &ColumnarInput) -> SqlResult<TaskContext> {
        let (mut options, memory_bytes) = (state::options(), input.space.limit());
        options.execution.sort_spill_reservation_bytes = MERGE_BYTES.min(memory_bytes / 16);
        // Sort the buffered rows as one batch, because merging many batches would double the memory needed.
        options.execution.sort_in_place_threshold_bytes = memory_bytes;
        let config = SessionConfig::from(options).with_extension(Arc::new(input.reader.clone()));
        let mut environment = Arc::unwrap_or_clone(self.environment.clone()?);
        environment.memory_pool = Arc::new(SharedPool::new(input.space.clone()));
        let disk = DiskManagerBuilder::default().with_temp_file_factory(Arc::new(SpillFiles(input.space.clone())));
        environment.disk_manager = Arc::new(disk.build().map_err(from_datafusion)?);
        let (scalar, higher, aggregate, window) = Default::default();
        Ok(TaskContext::new(None, String::new(), config, scalar, higher, aggregate, window, Arc::new(environment)))
    }
}

impl ColumnarEngine for Engine {
    fn accept(&self, block: ColumnarBlock) -> Option<Arc<dyn ColumnarPlan>> {
        let check = || optimizer::check_subqueries(&binder::bind(&block, &[], &Arc::default())?.plan);
        catch_planning_failure(catch_unwind(AssertUnwindSafe(check)))?;
        Some(Arc::new(BlockPlan { engine: self.clone(), block, cached_plan: Mutex::default() }))
    }
}

/// Turns an error or panic of DataFusion's planner into `None`, so that the row executor runs the query. (DataFusion 56
/// panics on an outer join below NOT EXISTS.) Ignoring the panic is safe, because an unfinished plan shares no state.
fn catch_planning_failure<T, Panic>(outcome: Result<SqlResult<T>, Panic>) -> Option<T> {
    let outcome = outcome.unwrap_or_else(|_| Err(SqlError::internal("DataFusion's planner has panicked")));
    outcome.inspect_err(|error| tracing::debug!(%error, "the columnar engine declines a block")).ok()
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
    fn logical_plan(&self, input: &ColumnarInput) -> SqlResult<TypedPlan> {
        let mut arguments = Vec::new();
        input.arguments.iter().for_each(|value| pg::eval::serialize(value, &mut arguments));
        if let Some((_, plan)) = self.cached_plan.lock().as_ref().filter(|(candidate, _)| *candidate == arguments) {
            return Ok(plan.clone());
        }
        let bound = binder::bind(&self.block, &input.arguments, &input.session_snapshot)?;
        let plan = (Arc::new(OptimizedPlan::new(bound.plan).map_err(from_datafusion)?), bound.column_types);
        if !bound.reads_settings {
            *self.cached_plan.lock() = Some((arguments, plan.clone()));
        }
        Ok(plan)
    }

    async fn new_run(&self, input: ColumnarInput) -> SqlResult<Box<dyn ColumnarRun>> {
        let (logical, column_types) = self.logical_plan(&input)?;
        let physical = logical.physical().await.map_err(from_datafusion)?;
        let background = self.engine.background.as_ref().filter(|_| input.yields && logical.scans_much());
        let threads = background.unwrap_or(&self.engine.foreground).clone();
        Ok(Box::new(PlanRun::new(
            logical,
            physical,
            column_types,
            self.engine.task_context(&input)?,
            threads,
            &input.space,
        )))
    }
}

impl ColumnarPlan for BlockPlan {
    fn open(&self, input: ColumnarInput) -> BoxFuture<'_, Option<Box<dyn ColumnarRun>>> {
        AssertUnwindSafe(self.new_run(input)).catch_unwind().map(catch_planning_failure).boxed()
    }
}
