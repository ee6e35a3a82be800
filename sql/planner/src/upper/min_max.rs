//! Computes `min` and `max` by reading one end of an index (PostgreSQL's `preprocess_minmax_aggregates`).
//!
//! ```text
//!   SELECT max(a) FROM t     →     SELECT max(a) FROM (SELECT a FROM t WHERE a IS NOT NULL ORDER BY a DESC LIMIT 1)
//! ```

use catalog::error::SqlResult;
use pg::{
    Value,
    aggregate::AggregateCall,
    collation::Collator,
    eval::SortOrder,
    oid,
    tree::{self, Expr, ExprKind},
};

use super::stream::OrderedPlan;
use crate::{
    access::{AccessCatalog, PathGoal},
    cost,
    expression::is_not_null,
    join::{self, JoinProblem, JoinTree},
    logical::{ColumnUsage, Grouping, LimitClause, inner_join, items_of},
    plan::{Aggregate, ColumnId, Estimate, JoinType, NestedLoop, Node, NodeKind},
    state::PlannerState,
};

/// Returns the cheaper of two plans: `plain`, which aggregates all rows, or one that answers each `min` or `max` call
/// by reading one end of an index.
pub(super) fn choose_min_max_plan(
    state: &mut PlannerState,
    plain: OrderedPlan,
    tree: &JoinTree,
    grouping: &Grouping,
) -> SqlResult<OrderedPlan> {
    let applies = grouping.keys.is_empty()
        && grouping.sets.is_none()
        && matches!(items_of(tree).0, [JoinTree::Table(table)] if table.sample.is_none())
        && grouping.calls.iter().all(|(_, call)| as_extremum(call).is_some())
        && !ColumnUsage::new(&state.estimator).trees([tree]).assignments(&grouping.calls).is_volatile;
    if !applies {
        return Ok(plain);
    }

    let parts: SqlResult<Option<Vec<Node>>> =
        grouping.calls.iter().map(|(column, call)| plan_call(state, tree, *column, call)).collect();
    let combined = parts?.into_iter().flatten().reduce(|outer, inner| {
        let total = outer.estimate.total + inner.estimate.total;
        let estimate = Estimate { startup: total, total, ..outer.estimate };
        let join = NestedLoop { join_type: JoinType::Inner, outer, inner, conditions: Vec::new(), is_batched: false };
        Node::new(NodeKind::NestedLoop(join), estimate)
    });
    let rank = |node: &Node| (state.constraints().disabled_nodes(node), node.estimate.total);
    Ok(combined.filter(|node| rank(node) < rank(&plain.node)).map_or(plain, OrderedPlan::unordered))
}

/// If `call` is a built-in `min` or `max` that an index could answer, returns its argument and whether it is `max`.
fn as_extremum(call: &Expr) -> Option<(&Expr, bool)> {
    let ExprKind::Agg(call) = &call.kind else { return None };
    let ([argument], None, []) = (&call.args[..], &call.filter, &call.order[..]) else { return None };
    let name = tree::function(call.oid).filter(|_| !pg::oids::is_user_defined(call.oid))?.name;
    (matches!(name, "min" | "max") && !pg::operators::is_row_type(argument.ty)).then_some((argument, name == "max"))
}

/// Plans one `min` or `max` call as an index scan with LIMIT 1; `None` if no index has the argument's order.
fn plan_call(state: &mut PlannerState, tree: &JoinTree, column: ColumnId, call: &Expr) -> SqlResult<Option<Node>> {
    let Some((argument, descending)) = as_extremum(call) else { return Ok(None) };
    let (argument, collator) =
        Collator::of_prefixed(argument).map_or((argument, None), |(inner, by)| (inner, Some(by)));

    for nulls_first in [descending, !descending] {
        let mut order = SortOrder::ascending(argument.ty);
        order.descending = descending;
        order.nulls_first = nulls_first;
        order.collator = collator;

        let problem = JoinProblem {
            tree: inner_join([tree.clone()], vec![is_not_null(argument.clone())]),
            needed: state.estimator.columns(argument),
            goal: PathGoal { order: vec![(argument.clone(), order)], rows: Some(1.0), ..PathGoal::default() },
        };
        let path = join::plan(state, problem)?;
        if path.presorted > 0 {
            let count = Some(Expr::new(ExprKind::Const(Value::Int8(1)), oid::INT8));
            let input =
                OrderedPlan::unordered(path.node).limit(&LimitClause { count, ..LimitClause::default() }, &[]).node;
            let estimate = cost::blocking(input.estimate, cost::OPERATOR, 1.0);
            let calls = vec![(column, AggregateCall::new(call.clone()))];
            let aggregate = Aggregate { input, keys: Vec::new(), is_sorted: true, calls, grouping_sets: None };
            return Ok(Some(Node::new(NodeKind::Aggregate(aggregate), estimate)));
        }
    }
    Ok(None)
}
