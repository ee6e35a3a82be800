//! Translates an optimised logical plan to DataFusion's operators, with every exchange and sort that they need.
//!
//! DataFusion's physical planner and its rules for orders, distributions and limits do not run. This planner relies on
//! two facts that it tracks itself: a scan returns its rows in key order, and a shuffle divides them by a key. Each
//! sort, aggregation, window and shuffle reads through a [`PropertyBarrier`], and so learns nothing else.
//!
//! Only an aggregation, a window or a join divides a single partition. So the order of a sorted subquery reaches the
//! filters, projections and limits above it, as in PostgreSQL.

mod barrier;
mod join;
mod stream;

use std::{collections::VecDeque, sync::Arc};

use arrow::datatypes::Schema;
use datafusion::{
    common::{
        Result, internal_datafusion_err, not_impl_err,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    datasource::source_as_provider,
    execution::SessionState,
    logical_expr::{
        Aggregate, EmptyRelation, Expr, Filter, LogicalPlan, Projection, Window, expr_rewriter::unnormalize_col,
        physical_planning_context::PhysicalPlanningContext,
    },
    physical_expr::aggregate::LoweredAggregateBuilder,
    physical_plan::{
        ExecutionPlan, InputOrderMode,
        aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy},
        empty::EmptyExec,
        filter::FilterExecBuilder,
        joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec},
        limit::{GlobalLimitExec, LocalLimitExec},
        placeholder_row::PlaceholderRowExec,
        union::UnionExec,
        windows::{BoundedWindowAggExec, WindowAggExec},
    },
    physical_planner::create_window_expr,
};

pub use self::barrier::PropertyBarrier;
use self::stream::{RowStream, output_name};
use crate::{
    expression::without_alias,
    join_runner::JoinRunner,
    optimizer::short_circuit,
    probe_slicer::with_probe_slicers,
    scan::exec::RegionScan,
    state::{STATES, UNREACHABLE_ROWS},
    subplan::{Subplan, SubplanScan, SubplanSource},
};

/// Builds the physical plan for one run of an optimised plan, whose subplans and scalar subqueries have run. `state`
/// has the statement's `Reader` and the number of partitions.
pub async fn plan(logical: &LogicalPlan, state: &SessionState) -> Result<Arc<dyn ExecutionPlan>> {
    let logical = short_circuit::rewrite(logical)?.unwrap_or_else(|| logical.clone());
    let scans = plan_scans(&logical, state).await?;
    let mut planner = PhysicalPlanner { scans, partitions: state.config().target_partitions(), computed_key_count: 0 };

    let mut physical = planner.plan(&logical)?.operator;
    for rule in state.physical_optimizers() {
        physical = rule.optimize(physical, state.config_options())?;
    }

    let add_runner = |node: Arc<dyn ExecutionPlan>| {
        if !(node.is::<HashJoinExec>() || node.is::<NestedLoopJoinExec>() || node.is::<CrossJoinExec>()) {
            return Ok(Transformed::no(node));
        }
        let can_spill = JoinRunner::is_divisible(&node);
        Ok(Transformed::yes(Arc::new(JoinRunner::new(node, can_spill)) as _))
    };
    Ok(with_probe_slicers(physical)?.transform_up(add_runner)?.data)
}

/// Plans the scans of `logical`, from left to right. Only they need I/O, to find their regions.
async fn plan_scans(logical: &LogicalPlan, state: &SessionState) -> Result<VecDeque<Arc<dyn ExecutionPlan>>> {
    let mut scans = Vec::new();
    logical.apply(|node| {
        if let LogicalPlan::TableScan(scan) = node {
            scans.push(scan);
        }
        Ok(TreeNodeRecursion::Continue)
    })?;

    let mut operators = VecDeque::new();
    for scan in scans {
        let table = source_as_provider(&scan.source)?;
        operators.push_back(table.scan(state, scan.projection.as_ref(), &scan.filters, scan.fetch).await?);
    }
    Ok(operators)
}

/// The state for planning one logical plan.
struct PhysicalPlanner {
    /// The operators of the scans that have not been reached yet.
    scans: VecDeque<Arc<dyn ExecutionPlan>>,
    /// The number of partitions of a shuffle.
    partitions: usize,
    /// The number of columns that have been added for join keys.
    computed_key_count: usize,
}

impl PhysicalPlanner {
    /// Returns the rows of `node`, with its columns in their order.
    fn plan(&mut self, node: &LogicalPlan) -> Result<RowStream> {
        match node {
            LogicalPlan::TableScan(_) => self.next_scan(),
            LogicalPlan::Projection(projection) => self.plan_projection(projection),
            LogicalPlan::Filter(filter) => self.plan_filter(filter, &column_names(node)),
            LogicalPlan::Join(join) => self.plan_join(join, &column_names(node)),
            LogicalPlan::Aggregate(aggregate) => self.plan_aggregate(aggregate),
            LogicalPlan::Window(window) => self.plan_window(window),
            LogicalPlan::Sort(sort) => self.plan(&sort.input)?.sort(&sort.expr, sort.fetch),
            LogicalPlan::Limit(limit) => Ok(add_limit(self.plan(&limit.input)?, node.skip()?, node.fetch()?)),
            LogicalPlan::Union(union) => {
                let mut inputs = Vec::new();
                for input in &union.inputs {
                    inputs.push(self.plan(input)?.operator);
                }
                UnionExec::try_new(inputs).map(RowStream::new)
            }
            LogicalPlan::EmptyRelation(EmptyRelation { produce_one_row: true, schema }) => {
                Ok(RowStream::new(Arc::new(PlaceholderRowExec::new(Arc::clone(schema.inner())))))
            }
            LogicalPlan::EmptyRelation(EmptyRelation { schema, .. }) => {
                Ok(RowStream::new(Arc::new(EmptyExec::new(Arc::clone(schema.inner())))))
            }
            _ if let Some(Subplan { schema, source: SubplanSource::Result(result) }) = Subplan::of(node) => {
                Ok(RowStream::new(Arc::new(SubplanScan::new(Arc::clone(result), schema))))
            }
            other => not_impl_err!("the operator {}, over columns,", other.display()),
        }
    }

    fn next_scan(&mut self) -> Result<RowStream> {
        let operator = self.scans.pop_front().ok_or_else(|| internal_datafusion_err!("a scan has not been planned"))?;
        let order = operator.downcast_ref::<RegionScan>().map_or(&[][..], |scan| &scan.shape.order);
        let key_order = order.iter().map(|at| operator.schema().field(*at).name().clone()).collect();
        Ok(RowStream { key_order, ..RowStream::new(operator) })
    }

    /// Plans a projection. A join or a filter below it copies only the columns that it reads.
    fn plan_projection(&mut self, projection: &Projection) -> Result<RowStream> {
        let mut inputs = Vec::new();
        for expr in &projection.expr {
            expr.apply(|part| {
                if let Expr::Column(column) = part
                    && !inputs.contains(&column.name)
                {
                    inputs.push(column.name.clone());
                }
                Ok(TreeNodeRecursion::Continue)
            })?;
        }

        let input = match &*projection.input {
            LogicalPlan::Join(join) => self.plan_join(join, &inputs)?,
            LogicalPlan::Filter(filter) => self.plan_filter(filter, &inputs)?,
            other => self.plan(other)?,
        };
        input.project(&projection.expr)
    }

    fn plan_filter(&mut self, filter: &Filter, outputs: &[String]) -> Result<RowStream> {
        let mut input = self.plan(&filter.input)?;
        let builder = FilterExecBuilder::new(input.compile(&filter.predicate)?, Arc::clone(&input.operator));
        let operator = builder.apply_projection(positions_of(outputs, &input.operator.schema())?)?.build()?;

        let sorted_columns = input.key_order.iter().take_while(|name| outputs.contains(name)).count();
        input.key_order.truncate(sorted_columns);
        Ok(RowStream { operator: Arc::new(operator), ..input })
    }

    /// Plans an aggregation. Unless each group lies in one partition, each partition first aggregates its own rows.
    fn plan_aggregate(&mut self, aggregate: &Aggregate) -> Result<RowStream> {
        let input = self.plan(&aggregate.input)?;
        let keys = &aggregate.group_expr;
        let groups = if keys.is_empty() {
            PhysicalGroupBy::default()
        } else {
            PhysicalGroupBy::new_single(input.compile_named(keys)?)
        };

        let schema = input.schema()?;
        let context = PhysicalPlanningContext::default();
        let mut calls = Vec::new();
        let mut filters = Vec::new();
        for call in aggregate.aggr_expr.iter().cloned().map(unnormalize_col) {
            let properties = STATES.state.execution_props();
            let call = LoweredAggregateBuilder::new(&call, &schema, schema.as_arrow(), properties, &context).build()?;
            calls.push(call.aggregate);
            filters.push(call.filter);
        }

        // A group of sorted rows is returned as soon as it ends.
        let sorted_columns = input.key_order.iter().map_while(|name| output_name(keys, name)).count();
        let rows = input.behind_barrier(sorted_columns)?;
        let phase = |mode: AggregateMode, groups: PhysicalGroupBy, rows: Arc<dyn ExecutionPlan>| -> Result<RowStream> {
            let operator =
                AggregateExec::try_new(mode, groups, calls.clone(), filters.clone(), rows, input.operator.schema())?;
            Ok(RowStream::new(Arc::new(operator)))
        };

        if input.is_single_partition() {
            return phase(AggregateMode::Single, groups, rows);
        }

        let hash_keys = input.hash_keys_among(keys);
        if !hash_keys.is_empty() {
            return Ok(RowStream { hash_keys, ..phase(AggregateMode::SinglePartitioned, groups, rows)? });
        }

        let final_groups = groups.as_final();
        let partial = phase(AggregateMode::Partial, groups, rows)?;
        if keys.is_empty() {
            return phase(AggregateMode::Final, final_groups, partial.gather().operator);
        }

        let key = keys.iter().map(|key| key.qualified_name().1).collect();
        let RowStream { operator, hash_keys, .. } = partial.partition_by(key, self.partitions)?;
        Ok(RowStream { hash_keys, ..phase(AggregateMode::FinalPartitioned, final_groups, operator)? })
    }

    /// Plans window functions, which all have the same PARTITION BY and ORDER BY.
    fn plan_window(&mut self, window: &Window) -> Result<RowStream> {
        let input = self.plan(&window.input)?;
        let Some(Expr::WindowFunction(first_call)) = window.window_expr.first().map(without_alias) else {
            return Err(internal_datafusion_err!("a window has no function"));
        };

        let partition_by = &first_call.params.partition_by;
        let partition_keys = partition_by.iter().map(|key| key.clone().sort(true, false));
        let keys = Vec::from_iter(partition_keys.chain(first_call.params.order_by.iter().cloned()));

        let is_parallel = !partition_by.is_empty() && !input.is_single_partition();
        let sorted_input = if is_parallel {
            let hash_key = partition_by.iter().map(|key| input.compile(key)).collect::<Result<_>>()?;
            input.shuffle(hash_key, self.partitions)?.sort_partitions(&keys, None)?
        } else {
            input.sort(&keys, None)?
        };

        let schema = sorted_input.schema()?;
        let context = PhysicalPlanningContext::default();
        let compile = |call: &Expr| {
            create_window_expr(&unnormalize_col(call.clone()), &schema, STATES.state.execution_props(), &context)
        };
        let calls = window.window_expr.iter().map(compile).collect::<Result<Vec<_>>>()?;

        let operator: Arc<dyn ExecutionPlan> = if calls.iter().all(|call| call.uses_bounded_memory()) {
            Arc::new(BoundedWindowAggExec::try_new(calls, sorted_input.operator, InputOrderMode::Sorted, is_parallel)?)
        } else {
            Arc::new(WindowAggExec::try_new(calls, sorted_input.operator, is_parallel)?)
        };
        Ok(RowStream::new(operator))
    }
}

fn add_limit(mut input: RowStream, skip: Option<usize>, fetch: Option<usize>) -> RowStream {
    let skip = skip.unwrap_or(0);

    // A security barrier is a limit that no result reaches. Only the optimizer needs it, and as an operator it would
    // gather all rows on the gateway.
    let fetch = fetch.filter(|rows| *rows < UNREACHABLE_ROWS);
    match fetch {
        None if skip == 0 => return input,
        Some(0) => return RowStream::new(Arc::new(EmptyExec::new(input.operator.schema()))),
        Some(rows) if !input.is_single_partition() => {
            input = RowStream::new(Arc::new(LocalLimitExec::new(input.operator, skip + rows)));
        }
        _ => {}
    }
    RowStream::new(Arc::new(GlobalLimitExec::new(input.gather().operator, skip, fetch)))
}

fn column_names(node: &LogicalPlan) -> Vec<String> {
    node.schema().fields().iter().map(|field| field.name().clone()).collect()
}

/// Returns the positions of the columns `names` in `schema`; `None` if they are all its columns, in their order.
fn positions_of(names: &[String], schema: &Schema) -> Result<Option<Vec<usize>>> {
    let positions = names.iter().map(|name| schema.index_of(name)).collect::<Result<Vec<_>, _>>()?;
    if positions.iter().copied().eq(0..schema.fields().len()) {
        return Ok(None);
    }
    Ok(Some(positions))
}
