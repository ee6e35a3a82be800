//! DataFusion as we run it: one state for the process, its rules, its bounds.

use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{
        Arc, LazyLock, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use datafusion::{
    catalog::{TableFunction, TableFunctionArgs, TableProvider},
    common::{DFSchema, Result, tree_node::TreeNode},
    config::{ConfigNonZeroUsize, ConfigOptions},
    execution::{
        SessionState, SessionStateBuilder, SessionStateDefaults, SpillFile, TaskContext,
        disk_manager::{DiskManagerBuilder, DiskManagerMode},
        memory_pool::FairSpillPool,
        runtime_env::{RuntimeEnv, RuntimeEnvBuilder},
    },
    functions_aggregate::{count::count_udaf, sum::sum_udaf},
    logical_expr::{Expr, JoinType, LogicalPlan},
    optimizer::Optimizer,
    physical_expr::PhysicalExpr,
    physical_optimizer::optimizer::PhysicalOptimizer,
    physical_plan::ExecutionPlan,
    physical_planner::{DefaultPhysicalPlanner, PhysicalPlanner},
    prelude::SessionConfig,
};
use tokio::runtime::Handle;

use super::{
    binder::RowsPlanner, cte_scan::CteScanPlanner, lookup::LookupPlanner, ordered::OrderedPlanner, run::Slot,
    scan::fragment, short_circuit, values::ValuesPlanner,
};

/// Partitions of a scan over several regions. More than the cores of a small node, since a partition mostly waits for stores.
pub const TARGET_PARTITIONS: usize = 4;
/// Most memory that a sort keeps for merging what it has written to disk.
const MERGE_BYTES: usize = 10 << 20;
/// Passes of the logical optimizer at most: DataFusion's default.
const PASSES: usize = 3;
/// Rows of a batch between operators.
const BATCH_ROWS: usize = 4096;

/// Optimizer rules that find nothing in the binder's plans. Each would walk every plan, the logical ones up to three times.
const IDLE_RULES: [&str; 10] = [
    // The binder makes neither set comparisons nor accesses to fields of structs.
    "rewrite_set_comparison",
    "extract_leaf_expressions",
    "push_down_leaf_projections",
    // Their settings are off.
    "filter_null_join_keys",
    "unions_to_filter",
    "HashJoinBuffering",
    "FilterPushdown(Post)",
    // A region scan has no exact statistics, and takes neither an order nor a physical filter from above.
    "FilterPushdown",
    "aggregate_statistics",
    "PushdownSort",
];

/// What all queries of a process may hold together.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Memory of sorts, aggregates and joins. Beyond it sorts and aggregates go on on disk; a join fails with 53200.
    pub memory_bytes: usize,
    /// Files of sorts, aggregates and bulk loads; beyond it a statement fails with 53100.
    pub disk_bytes: u64,
    /// Where the files are made; `None` for the system's folder of temporary files.
    pub folder: Option<PathBuf>,
    /// Threads of low priority, for queries that scan large tables while other sessions are busy; `None` for no such threads.
    pub background: Option<Handle>,
}

impl Default for Limits {
    fn default() -> Self {
        Limits { memory_bytes: 512 << 20, disk_bytes: 32 << 30, folder: None, background: None }
    }
}

static LIMITS: OnceLock<Limits> = OnceLock::new();

/// Says the limits; `false` when they are known already: the first one counts.
pub fn limit(limits: Limits) -> bool {
    LIMITS.set(limits).is_ok()
}

/// See [`Limits::background`].
pub fn background() -> Option<&'static Handle> {
    LIMITS.get()?.background.as_ref()
}

/// Everything that depends on no statement.
struct Engine {
    /// The binder has decided all types: nothing is coerced.
    state: SessionState,
    /// For plans whose joins have their smaller input on the left: one hash table for all partitions, so the larger input is not copied.
    ordered: SessionState,
    runtime: Arc<RuntimeEnv>,
    series: Arc<TableFunction>,
}

static ENGINE: LazyLock<Engine> = LazyLock::new(Engine::new);
/// How often a logical plan was made; see [`planner_runs`].
static PLANNER_RUNS: AtomicU64 = AtomicU64::new(0);
static PHYSICAL_RUNS: AtomicU64 = AtomicU64::new(0);

impl Engine {
    fn new() -> Self {
        let limits = LIMITS.get_or_init(Limits::default);
        let disk = DiskManagerBuilder::default().with_max_temp_directory_size(limits.disk_bytes);
        let disk = match &limits.folder {
            Some(folder) => disk.with_mode(DiskManagerMode::Directories(vec![folder.clone()])),
            None => disk,
        };
        let runtime = RuntimeEnvBuilder::new()
            .with_memory_pool(Arc::new(FairSpillPool::new(limits.memory_bytes)))
            .with_disk_manager_builder(disk)
            .build_arc()
            .expect("no file is made before one is written");
        let mut options = options();
        options.execution.sort_spill_reservation_bytes = MERGE_BYTES.min(limits.memory_bytes / 4);
        // What a sort holds it sorts as one batch: to merge many it would need the same memory once more, which it does not have.
        options.execution.sort_in_place_threshold_bytes = limits.memory_bytes;
        let config = SessionConfig::from(options);
        let (mut logical, mut physical) = (Optimizer::new().rules, PhysicalOptimizer::new().rules);
        logical.retain(|rule| !IDLE_RULES.contains(&rule.name()));
        physical.retain(|rule| !IDLE_RULES.contains(&rule.name()));
        // The rule stands in the list twice. Its second run finds only projections above limits.
        if let Some(second) = physical.iter().rposition(|rule| rule.name() == "ProjectionPushdown") {
            physical.remove(second);
        }
        // No default functions and file formats: the binder names what it needs, and the rest stays out of the binary.
        let state = SessionStateBuilder::new()
            .with_config(config)
            .with_runtime_env(Arc::clone(&runtime))
            // The optimizer asks for these two by name.
            .with_aggregate_functions(vec![count_udaf(), sum_udaf()])
            .with_analyzer_rules(Vec::new())
            .with_optimizer_rules(logical)
            .with_physical_optimizer_rules(physical.clone())
            .build();
        physical.retain(|rule| rule.name() != "join_selection");
        let mut ordered =
            SessionStateBuilder::new_from_existing(state.clone()).with_physical_optimizer_rules(physical).build();
        ordered.config_mut().options_mut().optimizer.repartition_joins = false;
        let series = SessionStateDefaults::default_table_functions()
            .into_iter()
            .find(|function| function.name() == "generate_series")
            .expect("DataFusion has the function");
        Engine { state, ordered, runtime, series }
    }
}

/// Physical plans hold their functions themselves: a run needs no registry.
fn task(config: SessionConfig, runtime: &Arc<RuntimeEnv>) -> TaskContext {
    let runtime = Arc::clone(runtime);
    let (scalar, higher, aggregate, window) = (HashMap::new(), HashMap::new(), HashMap::new(), HashMap::new());
    TaskContext::new(None, "flaredb".to_owned(), config, scalar, higher, aggregate, window, runtime)
}

/// DataFusion's settings for PostgreSQL's behaviour.
pub fn options() -> ConfigOptions {
    let mut options = ConfigOptions::new();
    options.execution.target_partitions = TARGET_PARTITIONS;
    options.execution.batch_size = ConfigNonZeroUsize::try_new(BATCH_ROWS).expect("not zero");
    options.execution.time_zone = Some("+00:00".parse().expect("an offset"));
    options.sql_parser.parse_float_as_decimal = true;
    options.sql_parser.map_string_types_to_utf8view = false;
    options.sql_parser.default_null_ordering = "nulls_max".into();
    // `ordered` keeps the sorts of subqueries.
    options.sql_parser.enable_subquery_sort_elimination = false;
    // `optimise` decides about further passes.
    options.optimizer.max_passes = 1;
    // Filters that change while a plan runs would stay in a plan that is cached and runs again.
    options.optimizer.enable_dynamic_filter_pushdown = false;
    // Scans are cut into partitions by regions already; dealing out the rows of a point look-up costs more than it brings.
    options.optimizer.enable_round_robin_repartition = false;
    // PostgreSQL types travel in the fields' metadata, which the two plans may keep differently.
    options.execution.skip_physical_aggregate_schema_check = true;
    options
}

/// The settings as physical expressions keep them.
pub fn config() -> Arc<ConfigOptions> {
    Arc::clone(ENGINE.state.config_options())
}

/// A file within [`Limits::disk_bytes`], which is removed when it is dropped.
pub fn temporary_file() -> Result<Arc<dyn SpillFile>> {
    ENGINE.runtime.disk_manager.create_tmp_file("a bulk load")
}

/// `generate_series` in FROM.
pub fn series(arguments: &[Expr]) -> Result<Arc<dyn TableProvider>> {
    ENGINE.series.create_table_provider_with_args(TableFunctionArgs::new(arguments, &ENGINE.state))
}

/// Optimises a plan of the binder.
pub fn optimise(mut plan: LogicalPlan) -> Result<LogicalPlan> {
    PLANNER_RUNS.fetch_add(1, Ordering::Relaxed);
    let mut state = ENGINE.state.clone();
    state.mark_start_execution();
    for _ in 0..PASSES {
        plan = state.optimizer().optimize(plan, &state, |_, _| {})?;
        if !plan.exists(|node| Ok(may_improve(node)))? {
            break;
        }
    }
    Ok(plan)
}

/// Whether another pass of the optimizer may find something at this node. After one pass most plans have their filters at the scans and only equi-joins.
fn may_improve(node: &LogicalPlan) -> bool {
    match node {
        LogicalPlan::TableScan(_) | LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) | LogicalPlan::Sort(_) => {
            false
        }
        LogicalPlan::Filter(filter) => !matches!(*filter.input, LogicalPlan::TableScan(_)),
        LogicalPlan::Join(join) => join.on.is_empty() || join.filter.is_some() || join.join_type != JoinType::Inner,
        _ => true,
    }
}

/// How often a statement was planned since the process started: flat while cached plans are used.
pub fn planner_runs() -> u64 {
    PLANNER_RUNS.load(Ordering::Relaxed)
}

/// How often a physical plan was made: once for each statement and each concurrent use of it.
pub fn physical_plans() -> u64 {
    PHYSICAL_RUNS.load(Ordering::Relaxed)
}

/// The physical plan of an optimised logical one, whose holes read from `slot`. `ordered`: each join has its smaller input on the left.
pub async fn physical(plan: &LogicalPlan, ordered: bool, slot: &Slot) -> Result<Arc<dyn ExecutionPlan>> {
    PHYSICAL_RUNS.fetch_add(1, Ordering::Relaxed);
    let state = state_with(if ordered { &ENGINE.ordered } else { &ENGINE.state }, slot);
    let planner = DefaultPhysicalPlanner::with_extension_planners(vec![
        Arc::new(ValuesPlanner),
        Arc::new(LookupPlanner),
        Arc::new(OrderedPlanner),
        Arc::new(RowsPlanner),
        Arc::new(CteScanPlanner::default()),
    ]);
    let guarded = short_circuit::rewrite(plan)?;
    fragment::push_down(planner.create_physical_plan(guarded.as_ref().unwrap_or(plan), &state).await?)
}

/// Compiles one expression over rows of `schema`; its holes read from `slot`.
pub fn physical_expr(expr: Expr, schema: &DFSchema, slot: &Slot) -> Result<Arc<dyn PhysicalExpr>> {
    state_with(&ENGINE.state, slot).create_physical_expr(expr, schema)
}

fn state_with(state: &SessionState, slot: &Slot) -> SessionState {
    let mut state = state.clone();
    state.config_mut().options_mut().extensions.insert(slot.clone());
    state.mark_start_execution();
    state
}

/// What a running plan has: settings, memory, no registries. Functions that wait find their run's slot here.
pub fn task_context(slot: &Slot) -> Arc<TaskContext> {
    Arc::new(task(state_with(&ENGINE.state, slot).config().clone(), &ENGINE.runtime))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_idle_rule_is_one_of_datafusions() {
        let (logical, physical) = (Optimizer::new().rules, PhysicalOptimizer::new().rules);
        let names =
            Vec::from_iter(logical.iter().map(|rule| rule.name()).chain(physical.iter().map(|rule| rule.name())));
        assert!(IDLE_RULES.iter().all(|idle| names.contains(idle)), "{names:?}");
        assert_eq!(names.iter().filter(|name| **name == "ProjectionPushdown").count(), 2);
        assert_eq!(ENGINE.ordered.physical_optimizers().len() + 1, ENGINE.state.physical_optimizers().len());
    }
}
