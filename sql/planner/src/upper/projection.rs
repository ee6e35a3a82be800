//! Plans the select list of a query block: which expressions are computed before or after the sort, and by which nodes.

use std::mem;

use pg::{
    eval::{self, SetCall},
    tree::{Expr, ExprKind},
};

use super::{
    leaf::call_rows,
    stream::{OrderedPlan, row_cost},
};
use crate::{
    cost,
    expression::{Assignments, Columns, returns_set},
    logical::QueryBlock,
    plan::{ColumnId, Node, NodeKind, Project, ProjectSet, Scalar},
    state::PlannerState,
};

/// In a query with ORDER BY and LIMIT, a select list expression that costs more than this many operator calls is
/// evaluated after the sort, as in PostgreSQL.
const CHEAP_OPERATORS: f64 = 10.0;

/// Splits the select list into the expressions computed before DISTINCT and ORDER BY, and those postponed until after
/// them (PostgreSQL's `make_sort_input_target`).
pub(super) fn split_target_list(state: &PlannerState, block: &QueryBlock) -> (Assignments, Assignments) {
    let keys: Columns = block.sort.iter().chain(&block.distinct).map(|key| key.column).collect();
    // Set-returning functions run in lockstep. So if one of them is a sort key, all must be evaluated before the sort.
    let sorts_sets = block.projection.iter().any(|(column, expr)| keys.contains(column) && returns_set(expr));
    let is_postponed = |column: &ColumnId, expr: &Expr| {
        if keys.contains(column) {
            return false;
        }
        if !block.row_marks.is_empty() {
            return true;
        }
        if block.sort.is_empty() {
            return false;
        }
        if returns_set(expr) {
            return !sorts_sets;
        }
        state.estimator.is_volatile(expr)
            || (block.limit.count.is_some() && state.estimator.cost(expr) > CHEAP_OPERATORS * cost::OPERATOR)
    };

    block.projection.iter().cloned().partition(|(column, expr)| !is_postponed(column, expr))
}

/// Computes `assignments` for each row. Each level of nested set-returning functions gets a node, the innermost first.
pub(super) fn project(
    state: &mut PlannerState,
    OrderedPlan { mut node, order }: OrderedPlan,
    mut assignments: Assignments,
) -> OrderedPlan {
    while assignments.iter().any(|(_, expr)| returns_set(expr)) {
        let calls = take_innermost_sets(state, &mut assignments);
        let rows = calls.iter().map(|(_, call)| call_rows(state, call)).fold(1.0, f64::max);
        let per_row = row_cost(state, calls.iter().map(|(_, call)| call)) + rows * cost::ROW;
        let estimate = cost::per_row(node.estimate, per_row, node.estimate.rows * rows);

        // Nested set-returning calls need a stack of ProjectSet nodes. As in PostgreSQL, the topmost one also evaluates
        // the volatile select list expressions. A node is the topmost if no remaining expression reads its results.
        let results: Columns = calls.iter().map(|(column, _)| *column).collect();
        let is_top = assignments.iter().all(|(_, expr)| state.estimator.columns(expr).is_disjoint(&results));
        let volatile = assignments.extract_if(.., |(_, expr)| is_top && state.estimator.is_volatile(expr));
        let columns = volatile.map(|(column, expr)| (column, Scalar::new(expr))).collect();
        let calls = calls.into_iter().map(|(column, call)| (column, SetCall::in_select_list(call))).collect();
        node = Node::new(NodeKind::ProjectSet(ProjectSet { input: node, calls, columns }), estimate);
    }

    if !assignments.is_empty() {
        node = super::batching::join_subqueries(state, node, &mut assignments);
        let per_row = row_cost(state, assignments.iter().map(|(_, expr)| expr));
        let estimate = cost::per_row(node.estimate, per_row, node.estimate.rows);
        let columns = assignments.into_iter().map(|(column, expr)| (column, Scalar::new(expr))).collect();
        node = Node::new(NodeKind::Project(Project { input: node, columns }), estimate);
    }
    OrderedPlan { node, order }
}

/// Removes the innermost set-returning calls from `assignments`, and returns them. Each call is replaced by a reference
/// to the register (value slot) of its result.
fn take_innermost_sets(state: &mut PlannerState, assignments: &mut Assignments) -> Assignments {
    let is_innermost =
        |expr: &Expr| matches!(&expr.kind, ExprKind::Func(call) if call.retset && !call.args.iter().any(returns_set));
    let mut calls: Assignments = assignments.extract_if(.., |(_, expr)| is_innermost(expr)).collect();
    for (_, expr) in assignments {
        expr.each_mut(0, &mut |part, _| {
            if is_innermost(part) {
                let column = state.new_column(part.ty);
                calls.push((column, mem::replace(part, eval::column(column, part.ty, part.typmod))));
            }
            false
        });
    }
    calls
}
