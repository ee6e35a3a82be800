//! Rewrites the binder's logical plan to a faster one with the same result. Each pass runs once, in this order:
//!
//! | pass | |
//! | --- | --- |
//! | `expression` | computes constants |
//! | `conditions` | moves conditions down, and finds the keys of joins |
//! | `limits` | lets sorts and scans stop early |
//! | DataFusion's rules in `state` | compute repeated expressions once |
//! | `columns` | removes unused columns |
//! | `semi_joins` | leaves one inner row for each key of a semi or an anti join |
//! | `join_order` | orders the joins |
//!
//! No pass reads what DataFusion infers about a plan, such as nullability or functional dependencies. `join_filters`,
//! `join_mode` and `short_circuit` apply to each step while the query runs (`adaptive`).
//!
//! DataFusion's other rules give wrong rows. In `tests/upstream`, see `datafusion_aggregate_filter.sh`,
//! `datafusion_group_order.sh`, `datafusion_in_lists.sh`, `datafusion_null_safe_join.sh` and
//! `datafusion_subquery_null.sh`.

mod columns;
mod conditions;
pub mod join_filters;
pub mod join_mode;
pub mod join_order;
mod limits;
pub mod semi_joins;
pub mod short_circuit;

use std::sync::Arc;

use datafusion::{
    common::{
        Result, not_impl_err,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    logical_expr::{Expr, LogicalPlan},
};

use crate::{
    binder::may_fail,
    estimate, expression,
    state::STATES,
    subplan::{Subplan, SubplanSource},
};

/// The widest rows that are joined, in bytes. A join copies a row for each match, thousands at a time, and no memory pool
/// counts those copies.
const MOST_JOINED_ROW_BYTES: u64 = 2048;
/// The widest rows that are sorted, grouped or exchanged, in bytes. A batch of those operators then has 64 MiB.
const MOST_GATHERED_ROW_BYTES: u64 = 8 << 10;

/// Returns whether the plan only filters and projects the rows of one table, or of its partitions.
pub fn is_plain_scan(plan: &LogicalPlan) -> bool {
    use datafusion::logical_expr::LogicalPlan::{Filter, Projection, TableScan, Union};
    let mixes_rows = |node: &LogicalPlan| Ok(!matches!(node, Filter(_) | Projection(_) | TableScan(_) | Union(_)));
    !plan.exists(mixes_rows).unwrap_or(true)
}

/// The WITH queries that a plan shares and that have been optimised, each before and after.
type SharedPlans = Vec<[Arc<LogicalPlan>; 2]>;

/// Optimises `plan`, its scalar subqueries and the WITH queries that it shares.
fn optimize(plan: LogicalPlan, shared_plans: &mut SharedPlans) -> Result<LogicalPlan> {
    let plan = plan.transform_up(|node| optimize_operands(node, shared_plans))?.data;
    let plan = conditions::push_down(plan, Vec::new())?;
    let plan = limits::push_down(plan)?;
    let plan = STATES.state.optimizer().optimize(plan, &STATES.state, |_, _| {})?;
    let plan = columns::prune(plan)?;

    if !is_plain_scan(&plan) && has_wide_scan(&plan, MOST_GATHERED_ROW_BYTES)? {
        return not_impl_err!("a query of long values, over columns,");
    }
    plan.apply(|node| {
        if matches!(node, LogicalPlan::Join(_)) && has_wide_scan(node, MOST_JOINED_ROW_BYTES)? {
            return not_impl_err!("a join of very wide rows, over columns,");
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(join_order::order(semi_joins::reduce(plan)?)?.data)
}

/// Optimises what one node reads besides its inputs: a shared WITH query, or its expressions and their subqueries.
fn optimize_operands(node: LogicalPlan, shared_plans: &mut SharedPlans) -> Result<Transformed<LogicalPlan>> {
    if let Some(Subplan { schema, source: SubplanSource::Shared(before) }) = Subplan::of(&node) {
        let after = match shared_plans.iter().find(|[candidate, _]| Arc::ptr_eq(candidate, before)) {
            Some([_, after]) => Arc::clone(after),
            None => Arc::new(optimize(LogicalPlan::clone(before), shared_plans)?),
        };
        shared_plans.push([Arc::clone(before), Arc::clone(&after)]);
        return Ok(Transformed::yes(Subplan::plan(schema, SubplanSource::Shared(after))));
    }

    let mut optimize_subquery = |expr: Expr| {
        let Expr::ScalarSubquery(mut scalar) = expr else { return Ok(Transformed::no(expr)) };
        scalar.subquery = Arc::new(optimize(Arc::unwrap_or_clone(scalar.subquery), shared_plans)?);
        Ok(Transformed::yes(Expr::ScalarSubquery(scalar)))
    };
    node.map_expressions(|expr| {
        expression::fold_constants(expr.transform_up(&mut optimize_subquery)?.data).map(Transformed::yes)
    })
}

/// Returns whether `plan`, or a WITH query that it reads, scans rows of more than `max_row_bytes` on average.
fn has_wide_scan(plan: &LogicalPlan, max_row_bytes: u64) -> Result<bool> {
    plan.exists(|node| match (node, Subplan::of(node)) {
        (LogicalPlan::TableScan(scan), _) => Ok(estimate::row_bytes(scan) > max_row_bytes),
        (_, Some(Subplan { source: SubplanSource::Shared(query), .. })) => has_wide_scan(query, max_row_bytes),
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
