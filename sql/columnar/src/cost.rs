//! What an optimised plan costs beyond one vectorised pass over its rows. The planner compares that with its row plan.
//! No I/O.

use std::sync::Arc;

use datafusion::{
    common::tree_node::TreeNodeRecursion,
    logical_expr::{Expr, Join, LogicalPlan},
};

use crate::{
    binder::row_cost,
    estimate::{self, Estimate},
    optimizer::semi_joins::{has_unique_input, needs_one_match},
    subplan::{Subplan, SubplanSource},
};

/// The cost of forming one pair of rows in a join, and of a vectorised test of it, in microseconds.
const PAIR_COST: f64 = 0.01;
/// The price of one pair in a semi or anti join that visits all its pairs, in microseconds. It is above the row
/// executor's, because that stops at the first match.
const SEMI_JOIN_PAIR_COST: f64 = 0.25;

/// Returns the plan's [`planner::plan::ColumnarCost::work`], in microseconds.
pub fn work(plan: &LogicalPlan) -> f64 {
    let mut work = 0.0;
    visit_nodes(plan, &mut Vec::new(), &mut |node| work += node_work(node));
    work
}

/// Returns the plan's [`planner::plan::ColumnarCost::nested_loops`].
pub fn nested_loops(plan: &LogicalPlan) -> usize {
    let is_nested_loop = |node: &LogicalPlan| match node {
        LogicalPlan::Join(join) => join.on.is_empty() && !has_unique_input(join),
        _ => false,
    };

    let mut count = 0;
    visit_nodes(plan, &mut Vec::new(), &mut |node| count += usize::from(is_nested_loop(node)));
    count
}

/// Visits the nodes of `plan`, of its subqueries, and of the shared WITH queries that are not in `shared_queries` yet.
fn visit_nodes(plan: &LogicalPlan, shared_queries: &mut Vec<Arc<LogicalPlan>>, visit: &mut dyn FnMut(&LogicalPlan)) {
    _ = plan.apply_with_subqueries(|node| {
        visit(node);
        if let Some(Subplan { source: SubplanSource::Shared(query), .. }) = Subplan::of(node)
            && !shared_queries.iter().any(|earlier| Arc::ptr_eq(earlier, query))
        {
            shared_queries.push(Arc::clone(query));
            visit_nodes(query, shared_queries, visit);
        }
        Ok(TreeNodeRecursion::Continue)
    });
}

fn node_work(node: &LogicalPlan) -> f64 {
    if let LogicalPlan::Join(join) = node {
        return join_work(join);
    }

    let cost_per_row: f64 = node.expressions().iter().map(row_cost).sum();
    if cost_per_row == 0.0 {
        return 0.0;
    }

    let rows = match node {
        LogicalPlan::TableScan(scan) => estimate::rows_read(scan),
        _ => node.inputs().into_iter().filter_map(Estimate::of).map(|input| input.rows).sum(),
    };
    rows * cost_per_row
}

fn join_work(join: &Join) -> f64 {
    let left = Estimate::of(&join.left).unwrap_or_default();
    let right = Estimate::of(&join.right).unwrap_or_default();
    let key_work =
        |(left_key, right_key): &(Expr, Expr)| left.rows * row_cost(left_key) + right.rows * row_cost(right_key);

    let (pairs, pair_cost) = if has_unique_input(join) {
        (left.join_rows(&right, &join.on), 0.0)
    } else if needs_one_match(join) {
        // Statistics may miss a frequent key, so assume that all keys are equal.
        (left.rows * right.rows, SEMI_JOIN_PAIR_COST)
    } else if join.filter.is_some() {
        (left.skewed_join_rows(&right, &join.on), PAIR_COST)
    } else {
        (left.join_rows(&right, &join.on), PAIR_COST)
    };

    let surplus_pairs = (pairs - left.rows - right.rows).max(0.0);
    let filter_work = pairs * join.filter.as_ref().map_or(0.0, row_cost);
    join.on.iter().map(key_work).sum::<f64>() + surplus_pairs * pair_cost + filter_work
}
