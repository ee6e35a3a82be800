//! The engine as the planner sees it: it accepts blocks, and makes the operators of their runs.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    sync::Arc,
};

use catalog::{
    error::{SqlError, SqlResult},
    types::ColumnType,
};
use datafusion::{
    execution::{
        TaskContext,
        disk_manager::{DiskManagerBuilder, DiskManagerMode},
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
    run::Run,
    state,
};

/// Most memory that a sort keeps for merging what it has written to disk.
const MERGE_BYTES: usize = 10 << 20;

/// The files and threads of an [`Engine`]. Its memory comes with each run.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Bytes of the files of all sorts and aggregates; a block that needs more runs by its row plan.
    pub disk_bytes: u64,
    /// Where the files are made; `None` for the system's folder of temporary files.
    pub folder: Option<PathBuf>,
    /// Threads for the operators; `None` for the runtime on which the engine is made.
    pub foreground: Option<Handle>,
    /// Threads of low priority, for queries that scan large tables while other sessions are busy; `None` for no such threads.
    pub background: Option<Handle>,
}

impl Default for Limits {
    fn default() -> Self {
        Limits { disk_bytes: 32 << 30, folder: None, foreground: None, background: None }
    }
}

/// Runs query blocks through DataFusion.
#[derive(Clone, Debug)]
pub struct Engine {
    /// The error of a folder that cannot be used. All blocks then run by their row plans.
    environment: SqlResult<Arc<RuntimeEnv>>,
    foreground: Handle,
    background: Option<Handle>,
}

impl Engine {
    /// Panics outside of a tokio runtime, unless `foreground` names one.
    pub fn new(Limits { disk_bytes, folder, foreground, background }: Limits) -> Self {
        let mode = folder.map_or(DiskManagerMode::OsTmpDirectory, |folder| DiskManagerMode::Directories(vec![folder]));
        let disk = DiskManagerBuilder::default().with_max_temp_directory_size(disk_bytes).with_mode(mode);
        let environment = RuntimeEnvBuilder::new().with_disk_manager_builder(disk).build_arc().map_err(from_datafusion);
        let environment =
            environment.inspect_err(|error| tracing::warn!(%error, "the columnar engine is not available"));
        Engine { environment, foreground: foreground.unwrap_or_else(Handle::current), background }
    }

    /// The settings, the memory and the transaction of a run. Physical plans hold their functions, so it needs no registry.
    fn task(&self, input: &ColumnarInput) -> SqlResult<TaskContext> {
        let (mut options, memory_bytes) = (state::options(), input.space.limit());
        options.execution.sort_spill_reservation_bytes = MERGE_BYTES.min(memory_bytes / 16);
        // A sort sorts what it holds as one batch: to merge many it would need the same memory once more.
        options.execution.sort_in_place_threshold_bytes = memory_bytes;
        let config = SessionConfig::from(options).with_extension(Arc::new(input.reader.clone()));
        let mut environment = Arc::unwrap_or_clone(self.environment.clone()?);
        environment.memory_pool = Arc::new(SharedPool::new(input.space.clone()));
        let (scalar, higher, aggregate, window) = Default::default();
        Ok(TaskContext::new(None, String::new(), config, scalar, higher, aggregate, window, Arc::new(environment)))
    }
}

impl ColumnarEngine for Engine {
    fn accept(&self, block: ColumnarBlock) -> Option<Arc<dyn ColumnarPlan>> {
        let check = || optimizer::check_subqueries(&binder::bind(&block, &[], &Arc::default())?.plan);
        unless_declined(catch_unwind(AssertUnwindSafe(check)))?;
        Some(Arc::new(BlockPlan { engine: self.clone(), block, last: Mutex::default() }))
    }
}

/// `optimize_projections` of DataFusion 56 panics on an outer join below NOT EXISTS. A plan in the making shares nothing.
fn unless_declined<T, Panic>(outcome: Result<SqlResult<T>, Panic>) -> Option<T> {
    let outcome = outcome.unwrap_or_else(|_| Err(SqlError::internal("DataFusion's planner has panicked")));
    outcome.inspect_err(|error| tracing::debug!(%error, "the columnar engine declines a block")).ok()
}

/// A logical plan and the types of its columns.
type TypedPlan = (Arc<OptimizedPlan>, Vec<ColumnType>);

/// An accepted block. It is bound with its arguments as constants, which choose key ranges, kernels and the order of joins.
#[derive(Debug)]
struct BlockPlan {
    engine: Engine,
    block: ColumnarBlock,
    /// The last plan that depended on no setting, with its serialised arguments.
    last: Mutex<Option<(Vec<u8>, TypedPlan)>>,
}

impl BlockPlan {
    fn logical(&self, input: &ColumnarInput) -> SqlResult<TypedPlan> {
        let mut arguments = Vec::new();
        input.arguments.iter().for_each(|value| pg::eval::serialize(value, &mut arguments));
        if let Some((_, plan)) = self.last.lock().as_ref().filter(|(known, _)| *known == arguments) {
            return Ok(plan.clone());
        }
        let bound = binder::bind(&self.block, &input.arguments, &input.facts)?;
        let plan = (Arc::new(OptimizedPlan::new(bound.plan).map_err(from_datafusion)?), bound.column_types);
        if !bound.reads_settings {
            *self.last.lock() = Some((arguments, plan.clone()));
        }
        Ok(plan)
    }

    async fn new_run(&self, input: ColumnarInput) -> SqlResult<Box<dyn ColumnarRun>> {
        let (logical, column_types) = self.logical(&input)?;
        let physical = logical.physical().await.map_err(from_datafusion)?;
        let background = self.engine.background.as_ref().filter(|_| input.yields && logical.scans_much());
        let threads = background.unwrap_or(&self.engine.foreground).clone();
        Ok(Box::new(Run::new(logical, physical, column_types, self.engine.task(&input)?, threads, &input.space)))
    }
}

impl ColumnarPlan for BlockPlan {
    fn open(&self, input: ColumnarInput) -> BoxFuture<'_, Option<Box<dyn ColumnarRun>>> {
        AssertUnwindSafe(self.new_run(input)).catch_unwind().map(unless_declined).boxed()
    }
}
