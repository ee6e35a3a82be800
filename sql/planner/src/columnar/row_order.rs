//! Decides whether the columnar engine would lose a row order that a query can observe.
//!
//! SQL promises only the order of the outermost ORDER BY. But PostgreSQL and the executor pass the order of a subquery
//! on to DISTINCT ON, LIMIT, window functions and the client, and applications rely on that. The engine works on
//! partitions in parallel, so it gets no such block. The block's subqueries are still offered to it one by one.

use catalog::types::PgType;
use pg::tree::{Expr, ExprKind, FrameMode, Query, Relation, SetKind, SortGroup};

/// The order in which the executor returns the rows of a query, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RowOrder {
    /// The order of a join or a hash table, which changes with the plan in every engine.
    Unspecified,
    /// The order of a scan. The engine keeps it through filters and projections.
    Scan,
    /// The order that UNION ALL, a window or DISTINCT ON implies. The engine does not have it.
    Implied,
    /// The order of an ORDER BY. The engine keeps it through filters, projections and LIMIT.
    Sorted,
    /// What a join or a grouping leaves of an ORDER BY below it. The engine does not have it.
    SortedInput,
}

/// Returns whether the engine gives the executor's result for `query`, in every order that does not depend on the plan.
pub(super) fn preserves_row_order(query: &Query) -> bool {
    matches!(output_order(query), Some(RowOrder::Unspecified | RowOrder::Scan | RowOrder::Sorted))
}

/// Returns the order of the query's result; `None` if one of its clauses observes an order that the engine loses.
fn output_order(query: &Query) -> Option<RowOrder> {
    let mut order = input_order(query)?;
    let has_key = |keys: &[SortGroup], key: &SortGroup| keys.iter().any(|candidate| candidate.target == key.target);
    // Of the engine's aggregates, only those over floats depend on the order of their input: by rounding, and by -0.
    if query.grouping.is_grouped && order >= RowOrder::Sorted && aggregates_floats(query) {
        return None;
    }

    let of_groups = |input: RowOrder, keys: &[SortGroup]| {
        let is_replaced = keys.iter().all(|key| has_key(&query.sort, key));
        if input >= RowOrder::Sorted && !is_replaced { RowOrder::SortedInput } else { RowOrder::Unspecified }
    };
    if query.grouping.is_grouped {
        order = of_groups(order, &query.grouping.keys);
    }
    if !query.windows.is_empty() {
        order = order_after_clause(order, numbers_unsorted_rows(query), RowOrder::Implied)?;
    }
    if query.distinct_clause.is_on {
        let has_no_tiebreaker = query.sort.iter().all(|key| has_key(&query.distinct_clause.keys, key));
        order = order_after_clause(order, has_no_tiebreaker, RowOrder::Implied)?;
    } else if !query.distinct_clause.keys.is_empty() {
        order = of_groups(order, &query.distinct_clause.keys);
    }
    if !query.sort.is_empty() {
        order = order_after_clause(order, false, RowOrder::Sorted)?;
    }

    let is_cut = query.limit_clause.count.is_some() || query.limit_clause.offset.is_some();
    (!is_cut || matches!(order, RowOrder::Unspecified | RowOrder::Sorted)).then_some(order)
}

/// Returns `output`, the order after a clause that sorts its `input`, or `None` if the clause observes the input's order.
/// An ORDER BY below the clause always counts, as it breaks the ties. A weaker order counts if the clause `lacks_keys`.
fn order_after_clause(input: RowOrder, lacks_keys: bool, output: RowOrder) -> Option<RowOrder> {
    (input == RowOrder::Unspecified || (input < RowOrder::Sorted && !lacks_keys)).then_some(output)
}

fn aggregates_floats(query: &Query) -> bool {
    let is_float = |expr: &Expr| [PgType::Float4.oid(), PgType::Float8.oid()].contains(&expr.ty);
    let mut is_over_floats =
        |expr: &Expr, _| matches!(&expr.kind, ExprKind::Agg(call) if call.args.iter().any(is_float)).then_some(());
    query.exprs().into_iter().any(|expr| expr.find(0, &mut is_over_floats).is_some())
}

/// Returns whether the query has a window function that depends on the rows' positions, and has no ORDER BY of its own.
fn numbers_unsorted_rows(query: &Query) -> bool {
    query.targets.iter().any(|target| {
        let positional_call = target.expr.find(0, &mut |expr, depth| {
            let (ExprKind::Window(call), 0) = (&expr.kind, depth) else { return None };
            let window = query.windows.get(call.winref - 1)?;
            (window.order.is_empty() && (!call.agg || window.frame.mode == FrameMode::Rows)).then_some(())
        });
        positional_call.is_some()
    })
}

/// Returns the order of the rows of FROM and WHERE, or of a set operation.
fn input_order(query: &Query) -> Option<RowOrder> {
    let subqueries = Vec::from_iter(query.exprs().into_iter().flat_map(Expr::subqueries));
    for subquery in &subqueries {
        output_order(subquery)?;
    }

    let orders = query.relations.iter().map(relation_order).collect::<Option<Vec<_>>>()?;
    let has_policies = query.relations.iter().any(|relation| !relation.policies.is_empty());
    // The engine turns a subquery in an expression into a join.
    let is_join = orders.len() > 1 || !subqueries.is_empty();
    Some(match orders.into_iter().max().unwrap_or(RowOrder::Unspecified) {
        RowOrder::Sorted | RowOrder::SortedInput if is_join => RowOrder::SortedInput,
        _ if query.set_op.as_ref().is_some_and(|op| op.kind == SetKind::Union && op.all) => RowOrder::Implied,
        RowOrder::Implied if query.relations.len() == 1 => RowOrder::Implied,
        _ if is_join => RowOrder::Unspecified,
        order if has_policies => order_after_barrier(order),
        order => order,
    })
}

fn relation_order(relation: &Relation) -> Option<RowOrder> {
    let Some(subquery) = &relation.subquery else { return Some(RowOrder::Scan) };
    let order = output_order(subquery)?;
    Some(if relation.is_barrier { order_after_barrier(order) } else { order })
}

/// A plan with a security barrier is no plain scan, so the engine returns its partitions' batches as they arrive.
fn order_after_barrier(order: RowOrder) -> RowOrder {
    if order == RowOrder::Scan { RowOrder::Implied } else { order }
}
