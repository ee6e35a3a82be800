//! Expressions that are computed after ORDER BY, and only for the rows that LIMIT needs (PostgreSQL's `make_sort_input_target`).
//!
//! ```text
//!   SELECT a, f(b) FROM t ORDER BY c LIMIT 3       →    SELECT a, f(b) FROM (SELECT c, a, b FROM t ORDER BY c LIMIT 3)
//!   SELECT a FROM t WHERE try_lock(a) LIMIT 1      →    SELECT a, hidden: one row if try_lock(a), else none FROM t LIMIT 1
//! ```
//!
//! The engine tests all rows, and computes all columns before it sorts. Only the columns of an unsorted query stop at its LIMIT.
//! Without this pass `nextval` would draw in the table's order, and one worker of a queue would take the advisory locks of all jobs.

use rupg_analyze::{BoolOp, Case, Expr, ExprKind, FromItem, Func, Query, Relation, Target, Var};
use rupg_types::{Value, oid};

use crate::{
    own::plain_call,
    tree::{Volatility, behaviour, column, given, reads_outer, target},
    walk::visit_mut,
};

/// `generate_series(integer, integer)`.
const SERIES: u32 = 1067;

/// Rewrites each query of a statement that has such an expression.
pub(crate) fn put_in(query: &mut Query) {
    visit_mut(query, &mut |query| {
        let has_clause = query.limit.is_some() || !query.sort.is_empty();
        let merges_rows = query.grouped || !query.distinct.is_empty() || query.set_op.is_some();
        if !has_clause || merges_rows || !query.windows.is_empty() || query.write.is_some() {
            return;
        }
        let sorts_sets = query.sort.iter().any(|item| query.targets[item.target].expr.first_set_call().is_some());
        if sorts_sets || (!query.sort.is_empty() && reads_outer(query)) {
            return;
        }
        if is_limit_free(query) && !query.has_target_srfs() {
            postpone_conditions(query);
        }
        if has_postponed_column(query) {
            postpone_columns(query);
        }
    });
}

/// The query has a LIMIT that can stand apart from its sort and its row locks.
fn is_limit_free(query: &Query) -> bool {
    query.limit.is_some() && !query.with_ties && query.row_marks.is_empty()
}

/// The expression does more than compute, or may do so.
fn has_effect(expr: &Expr) -> bool {
    behaviour(expr) == (Volatility::Volatile, true)
}

/// Moves the conditions that have an effect into a hidden column.
fn postpone_conditions(query: &mut Query) {
    let Some(filter) = query.filter.take_if(|filter| has_effect(filter) && filter.first_var().is_some()) else {
        return;
    };
    let parts = if let ExprKind::Bool(BoolOp::And, parts) = filter.kind { parts } else { vec![filter] };
    let (late, early): (Vec<Expr>, Vec<Expr>) = parts.into_iter().partition(has_effect);
    let all = |parts: Vec<Expr>| Expr::new(ExprKind::Bool(BoolOp::And, parts), oid::BOOL);
    let number = |number| Expr::new(ExprKind::Const(Value::Int4(number)), oid::INT4);
    let rows = Case { arg: None, whens: vec![(all(late), number(1))], default: Box::new(number(0)) };
    let series =
        Func { retset: true, ..plain_call(SERIES, vec![number(1), Expr::new(ExprKind::Case(rows), oid::INT4)]) };
    query.targets.push(Target { junk: true, ..target(Expr::new(ExprKind::Func(series), oid::INT4)) });
    query.filter = (!early.is_empty()).then(|| all(early));
    // EXISTS computes no column of a query without OFFSET.
    query.offset.get_or_insert_with(|| Expr::new(ExprKind::Const(Value::Int8(0)), oid::INT8));
}

fn is_sorted_by(query: &Query, at: usize) -> bool {
    query.sort.iter().any(|item| item.target == at)
}

fn has_postponed_column(query: &Query) -> bool {
    let is_postponed = |(at, own): (usize, &Target)| {
        !is_sorted_by(query, at) && (has_effect(&own.expr) || (query.limit.is_some() && calls_users(&own.expr)))
    };
    match query.has_target_srfs() {
        _ if query.sort.is_empty() => false,
        true => is_limit_free(query),
        false => query.targets.iter().enumerate().any(is_postponed),
    }
}

fn calls_users(expr: &Expr) -> bool {
    let mut is_one = |expr: &Expr, _| match &expr.kind {
        ExprKind::Func(call) if !crate::extensions::is_native(call.oid) => crate::oids::object_of(call.oid),
        _ => None,
    };
    expr.find(0, &mut is_one).is_some()
}

fn postpone_columns(query: &mut Query) {
    // LIMIT counts the rows of sets, and the rows that OFFSET skips have their effects.
    let skips_effects = query.offset.is_some() && query.targets.iter().any(|own| has_effect(&own.expr));
    let counts_outside = is_limit_free(query) && (query.has_target_srfs() || skips_effects);
    let mut inner = Query {
        relations: std::mem::take(&mut query.relations),
        from: std::mem::replace(&mut query.from, vec![FromItem::Relation(0)]),
        filter: query.filter.take(),
        sort: std::mem::take(&mut query.sort),
        offset: query.offset.take_if(|_| !counts_outside),
        limit: query.limit.take_if(|_| !counts_outside),
        with_ties: std::mem::take(&mut query.with_ties),
        row_marks: std::mem::take(&mut query.row_marks),
        ..Query::default()
    };
    let read = |place: usize, levels_up| ExprKind::Var(Var { relation: 0, attnum: place as i16 + 1, levels_up });
    for (at, outer) in query.targets.iter_mut().enumerate() {
        if is_sorted_by(&inner, at) {
            inner.targets.push(target(outer.expr.clone()));
            outer.expr.kind = read(at, 0);
        } else {
            inner.targets.push(target(Expr { kind: ExprKind::Const(Value::Null), ..outer.expr.clone() }));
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
    query.targets.retain(|own| !own.junk || own.expr.first_set_call().is_some());
    let columns = inner.targets.iter().map(|target| column("", target.expr.ty, target.expr.typmod)).collect();
    query.relations = vec![Relation { subquery: Some(Box::new(inner)), ..given(columns) }];
}
