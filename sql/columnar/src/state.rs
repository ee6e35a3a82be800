//! DataFusion's configuration, and the allow lists of its rules. They do not depend on the statement, so they are built
//! once. A rule that is not named here never runs, whatever a release of DataFusion adds.

use std::sync::{Arc, LazyLock};

use datafusion::{
    catalog::{TableFunction, TableFunctionArgs, TableProvider},
    common::{DFSchema, Result},
    config::{ConfigNonZeroUsize, ConfigOptions},
    execution::{SessionState, SessionStateBuilder, SessionStateDefaults, runtime_env::RuntimeEnv},
    logical_expr::{Expr, physical_planning_context::PhysicalPlanningContext},
    optimizer::{OptimizerRule, common_subexpr_eliminate::CommonSubexprEliminate},
    physical_expr::{PhysicalExpr, create_physical_expr},
    physical_optimizer::{PhysicalOptimizerRule, ensure_coop::EnsureCooperative},
    prelude::SessionConfig,
};

/// The number of partitions that a range scan is split into to run in parallel. It may exceed the number of cores,
/// because a partition mostly waits for the stores.
pub const TARGET_PARTITIONS: usize = 4;
/// The number of rows in each Arrow batch that DataFusion's operators pass on.
pub const BATCH_ROWS: usize = 8192;

/// A number of rows that no result reaches, so that a limit from here on has no effect.
pub const UNREACHABLE_ROWS: usize = 1 << 60;

/// Returns DataFusion's logical rules that run.
fn logical_rules() -> Vec<Arc<dyn OptimizerRule + Send + Sync>> {
    vec![
        // Computes an expression once if one operator has it several times. It only compares expressions, and leaves
        // those in place that CASE, AND or OR may skip.
        Arc::new(CommonSubexprEliminate::new()),
    ]
}

/// Returns DataFusion's physical rules that run.
fn physical_rules() -> Vec<Arc<dyn PhysicalOptimizerRule + Send + Sync>> {
    vec![
        // Makes each leaf and exchange yield its thread, so that a query can be cancelled. It changes no row.
        Arc::new(EnsureCooperative::new()),
    ]
}

/// The parts of DataFusion that are used for planning.
pub struct PlannerStates {
    /// The DataFusion session state. It has no analyzer rules, because FlareDB has already resolved all types.
    pub state: SessionState,
    generate_series: Arc<TableFunction>,
}

/// The planner states, shared by the whole process.
pub static STATES: LazyLock<PlannerStates> = LazyLock::new(PlannerStates::new);

impl PlannerStates {
    fn new() -> Self {
        // DataFusion's default functions and file formats are not registered, which keeps them out of the binary. The
        // binder calls the functions that it needs directly, not by name.
        let state = SessionStateBuilder::new()
            .with_config(SessionConfig::from(options()))
            .with_analyzer_rules(Vec::new())
            .with_optimizer_rules(logical_rules())
            .with_physical_optimizer_rules(physical_rules())
            .build();

        let series = SessionStateDefaults::default_table_functions()
            .into_iter()
            .find(|function| function.name() == "generate_series")
            .expect("DataFusion has the function");
        PlannerStates { state, generate_series: series }
    }
}

/// Returns the DataFusion configuration that the columnar engine plans and runs with.
pub fn options() -> ConfigOptions {
    let mut options = ConfigOptions::new();
    options.execution.target_partitions = TARGET_PARTITIONS;
    options.execution.batch_size = ConfigNonZeroUsize::try_new(BATCH_ROWS).expect("not zero");
    // Each batch that a repartition spills gets a file of its own. Otherwise concurrent writers fill several files in
    // turns, while the reader waits for the first to end, and DataFusion 55 can deadlock.
    options.execution.max_spill_file_size_bytes = ConfigNonZeroUsize::try_new(1).expect("not zero");
    options.execution.time_zone = Some("+00:00".parse().expect("an offset"));

    options.optimizer.max_passes = 1;
    options.optimizer.skip_failed_rules = false;

    // The other options of the optimizer belong to rules that do not run, or to DataFusion's physical planner.
    // Operators also read these.
    options.optimizer.enable_dynamic_filter_pushdown = false;
    options.optimizer.enable_aggregate_dynamic_filter_pushdown = false;
    options.optimizer.enable_join_dynamic_filter_pushdown = false;
    options.optimizer.enable_topk_dynamic_filter_pushdown = false;
    options.optimizer.enable_topk_aggregation = false;
    options.optimizer.enable_distinct_aggregation_soft_limit = false;
    options.optimizer.prefer_existing_sort = false;
    options
}

/// Returns a builder of a session state that optimises nothing. DataFusion would otherwise create all its default rules,
/// a catalog and a runtime environment.
pub fn bare_state(config: SessionConfig, environment: Arc<RuntimeEnv>) -> SessionStateBuilder {
    SessionStateBuilder::new()
        .with_config(config.with_create_default_catalog_and_schema(false))
        .with_runtime_env(environment)
        .with_session_id(String::new())
        .with_analyzer_rules(Vec::new())
        .with_optimizer_rules(Vec::new())
        .with_physical_optimizer_rules(Vec::new())
}

/// Returns a table provider for a call of `generate_series` in FROM with these arguments.
pub fn series(arguments: &[Expr]) -> Result<Arc<dyn TableProvider>> {
    STATES.generate_series.create_table_provider_with_args(TableFunctionArgs::new(arguments, &STATES.state))
}

/// Compiles one expression over rows of `schema`.
pub fn physical_expr(expr: &Expr, schema: &DFSchema) -> Result<Arc<dyn PhysicalExpr>> {
    create_physical_expr(expr, schema, STATES.state.execution_props(), &PhysicalPlanningContext::default())
}

#[cfg(test)]
mod tests {
    use datafusion::config::ExtensionOptions;
    use datafusion_distributed::DistributedConfig;

    use super::*;

    /// Fails when a release adds an option or changes a default. Read what the option does, set it if it matters, and
    /// only then change the list.
    #[test]
    fn the_options_of_the_libraries_are_the_reviewed_ones() {
        let is_relevant = |key: &str| {
            let is_ignored =
                ["parquet", "target_partitions", "planning_concurrency"].iter().any(|part| key.contains(part));
            (key.starts_with("datafusion.execution.") || key.starts_with("datafusion.optimizer.")) && !is_ignored
        };
        let of_datafusion = ConfigOptions::new().entries().into_iter().filter(|entry| is_relevant(&entry.key));
        let entries = of_datafusion.chain(DistributedConfig::default().entries());

        let defaults = Vec::from_iter(entries.map(|entry| {
            let name = entry.key.rsplit('.').next().unwrap();
            format!("{name}={}", entry.value.as_deref().unwrap_or_default())
        }));
        assert_eq!(defaults, Vec::from_iter(include_str!("../reviewed_options.txt").lines()));
    }
}
