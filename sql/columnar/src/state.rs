//! DataFusion's configuration and optimizer rules. They do not depend on the statement, so they are built once.

use std::sync::{Arc, LazyLock};

use datafusion::{
    catalog::{TableFunction, TableFunctionArgs, TableProvider},
    common::{DFSchema, Result},
    config::{ConfigNonZeroUsize, ConfigOptions},
    execution::{SessionState, SessionStateBuilder, SessionStateDefaults, runtime_env::RuntimeEnv},
    functions_aggregate::{count::count_udaf, sum::sum_udaf},
    logical_expr::Expr,
    optimizer::Optimizer,
    physical_expr::PhysicalExpr,
    physical_optimizer::optimizer::PhysicalOptimizer,
    prelude::SessionConfig,
};

/// The number of partitions that a range scan is split into to run in parallel. It may exceed the number of cores,
/// because a partition mostly waits for the stores.
pub const TARGET_PARTITIONS: usize = 4;
/// The number of rows in each Arrow batch that DataFusion's operators pass on.
pub const BATCH_ROWS: usize = 8192;

/// A number of rows that no result reaches, so that a limit from here on has no effect.
pub const UNREACHABLE_ROWS: usize = 1 << 60;

/// DataFusion's optimizer rules that are disabled because they never apply to FlareDB's plans. Leaving them out saves
/// planning time.
const IDLE_RULES: [&str; 11] = [
    // The binder never produces the expressions that these rules rewrite: set comparisons and struct field accesses.
    "rewrite_set_comparison",
    "extract_leaf_expressions",
    "push_down_leaf_projections",
    // DataFusion's configuration options turn these rules off anyway.
    "filter_null_join_keys",
    "unions_to_filter",
    "HashJoinBuffering",
    "FilterPushdown(Post)",
    // These rules need support that `RegionScan` lacks: physical filter pushdown, exact statistics, sort pushdown.
    "FilterPushdown",
    "aggregate_statistics",
    "PushdownSort",
    // `join_order` and `join_mode` choose the sides and modes of joins.
    "join_selection",
];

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
        let mut logical = Optimizer::new().rules;
        let mut physical = PhysicalOptimizer::new().rules;
        logical.retain(|rule| !IDLE_RULES.contains(&rule.name()));
        physical.retain(|rule| !IDLE_RULES.contains(&rule.name()));
        // DataFusion lists `ProjectionPushdown` twice. Drop the second run, which only moves projections past limits.
        if let Some(second) = physical.iter().rposition(|rule| rule.name() == "ProjectionPushdown") {
            physical.remove(second);
        }

        // DataFusion's default functions and file formats are not registered, which keeps them out of the binary. The
        // binder calls the functions that it needs directly, not by name.
        let state = SessionStateBuilder::new()
            .with_config(SessionConfig::from(options()))
            // DataFusion's optimizer looks up `count` and `sum` by name, so they must be registered.
            .with_aggregate_functions(vec![count_udaf(), sum_udaf()])
            .with_analyzer_rules(Vec::new())
            .with_optimizer_rules(logical)
            .with_physical_optimizer_rules(physical)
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

    // `OptimizedPlan::new` decides whether further passes are worthwhile.
    options.optimizer.max_passes = 1;
    // All partitions of a join share one hash table, so its larger input need not be repartitioned.
    options.optimizer.repartition_joins = false;
    // `RegionScan` does not support dynamic filters, which change while the plan runs.
    options.optimizer.enable_dynamic_filter_pushdown = false;
    // Scans are already partitioned by region, and repartitioning the rows of a point lookup costs more than it gains.
    options.optimizer.enable_round_robin_repartition = false;

    // DataFusion would check that an aggregate's logical and physical schemas match, including field metadata. That
    // metadata holds the PostgreSQL types, and may differ between the two plans.
    options.execution.skip_physical_aggregate_schema_check = true;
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
pub fn physical_expr(expr: Expr, schema: &DFSchema) -> Result<Arc<dyn PhysicalExpr>> {
    STATES.state.create_physical_expr(expr, schema)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_idle_rule_is_one_of_datafusions() {
        let logical = Optimizer::new().rules;
        let physical = PhysicalOptimizer::new().rules;
        let names =
            Vec::from_iter(logical.iter().map(|rule| rule.name()).chain(physical.iter().map(|rule| rule.name())));
        assert!(IDLE_RULES.iter().all(|idle| names.contains(idle)), "{names:?}");
        assert_eq!(names.iter().filter(|name| **name == "ProjectionPushdown").count(), 2);
    }
}
