//! Turns the binder's logical plan into a physical plan. It applies DataFusion's optimizer rules, orders the joins, and
//! makes AND and OR short-circuit. Join filters and the modes of joins are chosen while the query runs (`adaptive`).

pub mod join_filters;
pub mod join_mode;
pub mod join_order;
pub mod semi_joins;
mod short_circuit;
mod subqueries;

use std::sync::{Arc, LazyLock};

use datafusion::{
    common::{
        Result, not_impl_err,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    execution::{SessionState, SessionStateBuilder},
    logical_expr::{Expr, JoinType, LogicalPlan},
    physical_plan::{
        ExecutionPlan,
        joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec},
    },
    physical_planner::{DefaultPhysicalPlanner, PhysicalPlanner},
};

pub use self::subqueries::check_subqueries;
use crate::{
    binder::may_fail,
    estimate,
    join_runner::JoinRunner,
    ordered::OrderedPlanner,
    probe_slicer::with_probe_slicers,
    state::{STATES, UNREACHABLE_ROWS},
    subplan::{Subplan, SubplanPlanner, SubplanSource},
};

/// The maximum number of passes of the logical optimizer: DataFusion's default.
const PASSES: usize = 3;
/// The widest rows that are joined, in bytes. A join copies a row for each match, thousands at a time, and no memory pool
/// counts those copies.
const MOST_JOINED_ROW_BYTES: u64 = 2048;

/// Returns a session state for [`physical_plan`], to which the caller must add the statement's `Reader`.
pub fn physical_state() -> SessionState {
    static STATE: LazyLock<SessionState> = LazyLock::new(|| {
        let mut rules = STATES.state.physical_optimizers().to_vec();
        rules.insert(0, Arc::new(join_mode::PartitionedJoins));
        SessionStateBuilder::new_from_existing(STATES.state.clone()).with_physical_optimizer_rules(rules).build()
    });
    STATE.clone()
}

/// Builds the physical plan for one run of an optimised plan, whose subplans and scalar subqueries have run.
pub async fn physical_plan(plan: &LogicalPlan, state: &SessionState) -> Result<Arc<dyn ExecutionPlan>> {
    let planner =
        DefaultPhysicalPlanner::with_extension_planners(vec![Arc::new(OrderedPlanner), Arc::new(SubplanPlanner)]);
    let plan = short_circuit::rewrite(plan)?.unwrap_or_else(|| plan.clone()).transform_up(without_barrier)?.data;
    let physical = planner.create_physical_plan(&plan, state).await?;

    let add_runner = |node: Arc<dyn ExecutionPlan>| {
        if !(node.is::<HashJoinExec>() || node.is::<NestedLoopJoinExec>() || node.is::<CrossJoinExec>()) {
            return Ok(Transformed::no(node));
        }
        let can_spill = JoinRunner::is_divisible(&node);
        Ok(Transformed::yes(Arc::new(JoinRunner::new(node, can_spill)) as _))
    };
    Ok(with_probe_slicers(physical)?.transform_up(add_runner)?.data)
}

/// Removes the limit of a security barrier, which would gather all rows on the gateway. No physical rule moves a filter.
fn without_barrier(mut node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let is_unreachable = node.fetch()?.is_some_and(|rows| rows >= UNREACHABLE_ROWS);
    let skips_rows = node.skip()?.is_some_and(|rows| rows > 0);
    if !is_unreachable {
        return Ok(Transformed::no(node));
    }

    match &mut node {
        LogicalPlan::Limit(limit) if !skips_rows => node = LogicalPlan::clone(&limit.input),
        LogicalPlan::Limit(limit) => limit.fetch = None,
        LogicalPlan::Sort(sort) => sort.fetch = None,
        LogicalPlan::TableScan(scan) => scan.fetch = None,
        _ => {}
    }
    Ok(Transformed::yes(node))
}

/// Returns whether the plan only filters and projects the rows of one table, or of its partitions.
pub fn is_plain_scan(plan: &LogicalPlan) -> bool {
    use datafusion::logical_expr::LogicalPlan::{Filter, Projection, TableScan, Union};
    let mixes_rows = |node: &LogicalPlan| Ok(!matches!(node, Filter(_) | Projection(_) | TableScan(_) | Union(_)));
    !plan.exists(mixes_rows).unwrap_or(true)
}

/// Optimises `plan` and the WITH queries that it shares. `shared` has those that are done, before and after.
fn optimize(plan: LogicalPlan, shared: &mut Vec<[Arc<LogicalPlan>; 2]>) -> Result<LogicalPlan> {
    let optimize_shared = |node: LogicalPlan| {
        let Some(Subplan { schema, source: SubplanSource::Shared(before) }) = Subplan::of(&node) else {
            return Ok(Transformed::no(node));
        };
        let after = match shared.iter().find(|[candidate, _]| Arc::ptr_eq(candidate, before)) {
            Some([_, after]) => Arc::clone(after),
            None => Arc::new(optimize(LogicalPlan::clone(before), shared)?),
        };
        shared.push([Arc::clone(before), Arc::clone(&after)]);
        Ok(Transformed::yes(Subplan::plan(schema, SubplanSource::Shared(after))))
    };
    let mut plan = plan.transform_up_with_subqueries(optimize_shared)?.data;

    for _ in 0..PASSES {
        plan = STATES.state.optimizer().optimize(plan, &STATES.state, |_, _| {})?;
        if !plan.exists(|node| Ok(may_improve(node)))? {
            break;
        }
    }

    plan.apply_with_subqueries(|node| {
        if matches!(node, LogicalPlan::Join(_)) && has_wide_scan(node)? {
            return not_impl_err!("a join of very wide rows, over columns,");
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(join_order::order(semi_joins::reduce(plan)?)?.data)
}

/// Returns whether `plan`, or a WITH query that it reads, scans rows that are too wide for a join.
fn has_wide_scan(plan: &LogicalPlan) -> Result<bool> {
    plan.exists(|node| match (node, Subplan::of(node)) {
        (LogicalPlan::TableScan(scan), _) => Ok(estimate::row_bytes(scan) > MOST_JOINED_ROW_BYTES),
        (_, Some(Subplan { source: SubplanSource::Shared(shared), .. })) => has_wide_scan(shared),
        _ => Ok(false),
    })
}

/// A logical plan that any number of runs can use.
#[derive(Debug)]
pub struct OptimizedPlan {
    /// The root node of the plan.
    pub plan: LogicalPlan,
}

impl OptimizedPlan {
    /// Optimises a logical plan that the binder has built, and orders its joins. Fails with 0A000 if it joins very wide
    /// rows.
    pub fn new(plan: LogicalPlan) -> Result<Self> {
        Ok(OptimizedPlan { plan: optimize(plan, &mut Vec::new())? })
    }

    /// Returns whether any scan of the plan is estimated to read many rows.
    pub fn scans_much(&self) -> bool {
        let stop = |found| Ok(if found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue });
        let search =
            self.plan.apply_with_subqueries(|node| stop(estimate::scans_much(node) || Subplan::of(node).is_some()));
        matches!(search, Ok(TreeNodeRecursion::Stop))
    }

    /// Returns whether this plan can never need the fallback to the row executor, whatever the data. That requires that
    /// no operator buffers rows, no expression can fail, and no column is an Arrow decimal (which cannot hold NaN).
    pub fn is_infallible(&self) -> bool {
        let is_subquery = |expr: &Expr| Ok(matches!(expr, Expr::ScalarSubquery(_)));
        let is_fallible = |node: &LogicalPlan| {
            use datafusion::logical_expr::LogicalPlan::{Filter, Limit, Projection, TableScan, Union};
            Ok(!matches!(node, Filter(_) | Limit(_) | Projection(_) | TableScan(_) | Union(_))
                || node.schema().fields().iter().any(|field| field.data_type().is_decimal())
                || matches!(node, TableScan(scan) if filters_by_decimal(scan))
                || node.expressions().iter().any(|expr| may_fail(expr) || expr.exists(is_subquery).unwrap_or(true)))
        };
        !self.plan.exists(is_fallible).unwrap_or(true)
    }
}

fn filters_by_decimal(scan: &datafusion::logical_expr::TableScan) -> bool {
    let schema = scan.source.schema();
    let mut columns = scan.filters.iter().flat_map(Expr::column_refs);
    columns.any(|column| schema.field_with_name(&column.name).is_ok_and(|field| field.data_type().is_decimal()))
}

/// Returns whether another pass of DataFusion's optimizer may improve this node. It cannot improve a plain inner
/// equi-join, or a filter that is already directly above its scan.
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
