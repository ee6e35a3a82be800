//! Turns correlated subqueries in a select list into lookup joins, so that one storage request serves many outer rows.
//!
//! ```text
//!   SELECT (SELECT count(*) FROM b WHERE b.a = a.id) FROM a     →     SELECT n FROM a LEFT JOIN LATERAL (SELECT count(*) n …) ON true
//! ```

use pg::{
    Value, eval, oid,
    tree::{Expr, ExprKind},
};

use super::stream::OrderedPlan;
use crate::{
    advice::PlanMethod,
    cost,
    expression::{Assignments, Columns, as_subplan, boolean, is_not_null},
    logical::{LimitClause, SubLink},
    plan::{ColumnId, JoinType, NestedLoop, Node, NodeKind, Project, Scalar, Subplan, SubplanId, SubplanKind},
    state::PlannerState,
};

/// The maximum number of select list subqueries that are turned into joins. Each join buffers the results of all
/// earlier ones, so memory use grows quadratically.
const MAX_JOINS: usize = 32;

/// Replaces the correlated scalar and EXISTS subqueries in `assignments` by batched left joins on top of `input`. The
/// assignments are rewritten to read the joins' results.
pub(super) fn join_subqueries(state: &mut PlannerState, mut input: Node, assignments: &mut Assignments) -> Node {
    if state.request.steering.disables(PlanMethod::NestedLoop) {
        return input;
    }

    let mut candidates = Vec::new();
    for (_, expr) in assignments.iter() {
        unconditional_subplans(expr, &mut candidates);
    }
    let mut own_columns = Columns::new();
    if candidates.is_empty() || input.estimate.rows <= 1.0 || !can_read_ahead(state, &input, &mut own_columns) {
        return input;
    }

    for id in candidates.into_iter().take(MAX_JOINS) {
        let SubLink::Planned { plan, readers: 1, .. } = &state.sublinks[id.index()] else { continue };
        if !can_become_lookup_join(plan, &own_columns) {
            continue;
        }

        let root = plan.root.clone();
        let is_exists = matches!(plan.kind, SubplanKind::Exists);
        let (inner, result) = if is_exists { limit_to_first_row(state, root) } else { (root, plan.output[0]) };
        for (_, expr) in assignments.iter_mut() {
            expr.each_mut(0, &mut |part, _| {
                if as_subplan(part) == Some(id) {
                    let value = eval::column(result, part.ty, part.typmod);
                    *part = if is_exists { is_not_null(value) } else { value };
                }
                false
            });
        }

        let shared = cost::batchable_cost(&inner);
        let mut estimate =
            cost::per_row(input.estimate, (inner.estimate.total - shared).max(cost::GET), input.estimate.rows);
        estimate.startup += shared;
        estimate.total += shared;
        let join =
            NestedLoop { join_type: JoinType::Left, outer: input, inner, conditions: Vec::new(), is_batched: true };
        input = Node::new(NodeKind::NestedLoop(join), estimate);
    }
    input
}

/// Limits a subquery to its first row, and adds a boolean column that is true in that row. Returns the plan and that
/// column.
fn limit_to_first_row(state: &mut PlannerState, root: Node) -> (Node, ColumnId) {
    let count = Some(Expr::new(ExprKind::Const(Value::Int8(1)), oid::INT8));
    let input = OrderedPlan::unordered(root).limit(&LimitClause { count, ..LimitClause::default() }, &[]).node;
    let marker = state.new_column(oid::BOOL);
    let estimate = input.estimate;
    let columns = vec![(marker, Scalar::new(boolean(true)))];
    (Node::new(NodeKind::Project(Project { input, columns }), estimate), marker)
}

/// Collects the subplans that run every time `expr` is evaluated, unlike one in a CASE branch, for example.
fn unconditional_subplans(expr: &Expr, found: &mut Vec<SubplanId>) {
    let certain_operands = match expr.kind {
        ExprKind::Func(_) | ExprKind::Relabel(..) | ExprKind::CoerceViaIo(..) | ExprKind::Row(..) => usize::MAX,
        ExprKind::Coalesce(_) | ExprKind::Case(_) | ExprKind::Bool(..) => 1,
        _ => 0,
    };
    found.extend(as_subplan(expr));
    expr.children().into_iter().take(certain_operands).for_each(|operand| unconditional_subplans(operand, found));
}

/// Returns whether the node's rows can be read ahead without side effects. Also adds the columns that it produces to
/// `assigned`.
fn can_read_ahead(state: &PlannerState, node: &Node, assigned: &mut Columns) -> bool {
    assigned.extend(node.assigned_columns());
    let is_pure = match &*node.kind {
        NodeKind::LockRows(_) => false,
        NodeKind::CteScan(scan) => state.ctes[scan.cte].root.is_repeatable,
        _ => !node.exprs().into_iter().any(|expr| state.estimator.is_volatile(expr)),
    };
    is_pure && node.inputs().into_iter().all(|input| can_read_ahead(state, input, assigned))
}

/// Returns whether a subquery can become a lookup join. It must scan a table, read some of the outer columns `outer`,
/// and not be volatile. It must also be an EXISTS, or a scalar subquery with at most one row.
fn can_become_lookup_join(plan: &Subplan, outer: &Columns) -> bool {
    let is_single = matches!(plan.kind, SubplanKind::Scalar) && has_one_row_at_most(&plan.root);
    (is_single || matches!(plan.kind, SubplanKind::Exists))
        && plan.root.is_repeatable
        && cost::batchable_cost(&plan.root) > 0.0
        && plan.outer_columns.iter().any(|column| outer.contains(column))
}

fn has_one_row_at_most(node: &Node) -> bool {
    match &*node.kind {
        NodeKind::Scan(scan) => scan.is_unique_lookup(),
        NodeKind::Aggregate(aggregate) => aggregate.keys.is_empty() && aggregate.grouping_sets.is_none(),
        NodeKind::Limit(limit) if limit.ties.is_empty() => {
            limit.count.as_ref().and_then(|count| count.expr().as_const()?.as_i64()) == Some(1)
        }
        NodeKind::Project(_) | NodeKind::Filter(_) => node.inputs().into_iter().all(has_one_row_at_most),
        _ => false,
    }
}
