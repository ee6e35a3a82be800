//! Columns that are computed after ORDER BY and LIMIT, as PostgreSQL's planner has it (`make_sort_input_target`).
//!
//! ```text
//!   SELECT a, f(b) FROM t ORDER BY c LIMIT 3    →    SELECT a, f(b) FROM (SELECT c, a, b FROM t ORDER BY c LIMIT 3)
//! ```
//!
//! The engine computes all columns before it sorts. `nextval` would then draw in the table's order, and a user's function would run for every row.

use rupg_analyze::{Expr, ExprKind, FromItem, Query, Relation, Target, Var};

use crate::{
    tree::{Volatility, behaviour, column, given, reads_outer, target},
    walk::visit_mut,
};

/// Rewrites each query of a statement that has such a column.
pub(crate) fn put_in(query: &mut Query) {
    visit_mut(query, &mut |query| {
        if has_one(query) {
            postpone(query);
        }
    });
}

fn has_one(query: &Query) -> bool {
    let is_postponed = |(at, target): (usize, &Target)| {
        let (volatility, asks) = behaviour(&target.expr);
        let is_costly = query.limit.is_some() && calls_users(&target.expr);
        (is_costly || (asks && volatility == Volatility::Volatile)) && query.sort.iter().all(|item| item.target != at)
    };
    let is_plain = || !query.grouped && query.distinct.is_empty() && query.windows.is_empty() && query.set_op.is_none();
    !query.sort.is_empty()
        && query.targets.iter().enumerate().any(is_postponed)
        && is_plain()
        && query.write.is_none()
        && !query.has_target_srfs()
        && !reads_outer(query)
}

fn calls_users(expr: &Expr) -> bool {
    let mut is_one = |expr: &Expr, _| match &expr.kind {
        ExprKind::Func(call) if !crate::extensions::is_native(call.oid) => crate::oids::object_of(call.oid),
        _ => None,
    };
    expr.find(0, &mut is_one).is_some()
}

fn postpone(query: &mut Query) {
    let mut inner = Query {
        relations: std::mem::take(&mut query.relations),
        from: std::mem::replace(&mut query.from, vec![FromItem::Relation(0)]),
        filter: query.filter.take(),
        sort: std::mem::take(&mut query.sort),
        offset: query.offset.take(),
        limit: query.limit.take(),
        with_ties: std::mem::take(&mut query.with_ties),
        row_marks: std::mem::take(&mut query.row_marks),
        ..Query::default()
    };
    let read = |place: usize, levels_up| ExprKind::Var(Var { relation: 0, attnum: place as i16 + 1, levels_up });
    for (at, outer) in query.targets.iter_mut().enumerate() {
        if inner.sort.iter().any(|item| item.target == at) {
            inner.targets.push(target(outer.expr.clone()));
            outer.expr.kind = read(at, 0);
        } else {
            inner.targets.push(target(Expr { kind: ExprKind::Const(rupg_types::Value::Null), ..outer.expr.clone() }));
        }
    }
    // Each sort key keeps its place. The columns that the other expressions read follow.
    for (_, outer) in
        query.targets.iter_mut().enumerate().filter(|(at, _)| inner.sort.iter().all(|item| item.target != *at))
    {
        outer.expr.each_mut(0, &mut |expr, depth| {
            if let ExprKind::Var(var) = expr.kind
                && var.levels_up == depth
            {
                inner.targets.push(target(Expr { kind: ExprKind::Var(Var { levels_up: 0, ..var }), ..expr.clone() }));
                expr.kind = read(inner.targets.len() - 1, depth);
            }
            false
        });
    }
    query.targets.retain(|target| !target.junk);
    let columns = inner.targets.iter().map(|target| column("", target.expr.ty, target.expr.typmod)).collect();
    query.relations = vec![Relation { subquery: Some(Box::new(inner)), ..given(columns) }];
}
