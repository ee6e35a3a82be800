//! Columns of subqueries in FROM that nothing reads: PostgreSQL does not compute them, so they can't fail either.
//!
//! ```text
//!   SELECT a FROM (SELECT a, 1 / b FROM t) AS q (a, b)      1 / b is NULL here
//! ```
//!
//! As PostgreSQL's planner does it (`remove_unused_subquery_outputs`), for views and queries of WITH, too.

use std::collections::{BTreeMap, BTreeSet};

use rupg_analyze::{Expr, ExprKind, Query, SetKind, SetOp, SetTree, SubLinkKind};
use rupg_types::{Value, oid::BOOL};

use crate::{
    tree::{Volatility, behaviour, gives_others, set_leaves},
    walk::{clauses, visit_mut},
};

/// Leaves them out, in all queries inside of one.
pub(crate) fn leave_out(query: &mut Query) {
    visit_mut(query, &mut |query| query.exprs_mut().into_iter().for_each(keep_sets));
    let mut readers = BTreeMap::new();
    count_readers(query, &mut readers);
    visit_mut(query, &mut |query| of_one(query, &readers));
}

/// `EXISTS (SELECT count(*) …)` and `EXISTS (… GROUP BY ROLLUP (a))` are true even without rows.
///
/// The engine leaves groups out of EXISTS where it sees no aggregate, but not with HAVING. Constant folding may take the last aggregate away.
fn keep_sets(expr: &mut Expr) {
    expr.each_mut(0, &mut |expr, depth| {
        if let ExprKind::SubLink(link) = &mut expr.kind
            && link.kind == SubLinkKind::Exists
            && (!link.query.grouping_sets.is_empty() || (link.query.grouped && link.query.group.is_empty()))
        {
            let always = || Expr { kind: ExprKind::Const(Value::Bool(true)), ty: BOOL, typmod: -1, location: None };
            link.query.having.get_or_insert_with(always);
        }
        depth > 0
    });
}

/// The statement has a query of WITH whose columns are all computed, read or not.
pub(crate) fn keeps_rows(query: &Query) -> bool {
    let mut readers = BTreeMap::new();
    count_readers(query, &mut readers);
    readers.values().any(|count| *count > 1)
}

/// How many places read each query of WITH. PostgreSQL computes all of it where it keeps the rows: for several readers or by MATERIALIZED.
pub(crate) fn count_readers(query: &Query, readers: &mut BTreeMap<String, usize>) {
    for relation in &query.relations {
        match (&relation.cte, &relation.subquery) {
            (Some(reference), _) => *readers.entry(reference.name.clone()).or_default() += 1,
            (None, Some(inner)) => count_readers(inner, readers),
            (None, None) => {}
        }
    }
    for expr in query.exprs() {
        expr.find(0, &mut |expr, depth| {
            if let (ExprKind::SubLink(inner), 0) = (&expr.kind, depth) {
                count_readers(&inner.query, readers);
            }
            None::<()>
        });
    }
    for cte in &query.ctes {
        if cte.materialized == Some(true) {
            *readers.entry(cte.name.clone()).or_default() += 2;
        }
        count_readers(&cte.query, readers);
    }
    clauses(query).for_each(|part| count_readers(part, readers));
}

fn of_one(query: &mut Query, readers: &BTreeMap<String, usize>) {
    // A write hands its relations' rows to its clauses.
    if query.write.is_some() || query.set_op.is_some() {
        return;
    }
    for at in 0..query.relations.len() {
        let relation = &query.relations[at];
        let is_kept = relation.cte.as_ref().is_some_and(|reference| readers.get(&reference.name) != Some(&1));
        if is_kept || (relation.subquery.is_none() && relation.values.as_ref().is_none_or(|rows| rows.len() != 1)) {
            continue;
        }
        // An unread column may hold the only outer reference, which makes volatile columns run again for each outer row.
        if relation.lateral
            && (relation.subquery.as_deref().is_some_and(gives_others)
                || relation.values.iter().flatten().flatten().any(is_volatile))
        {
            continue;
        }
        let Some(read) = columns_read(query, at) else { continue };
        let relation = &mut query.relations[at];
        // The values of several rows are computed at once.
        for (place, value) in relation.values.iter_mut().flatten().flatten().enumerate() {
            if !read.contains(&place) && !is_volatile(value) {
                value.kind = ExprKind::Const(Value::Null);
            }
        }
        match relation.subquery.as_deref_mut() {
            Some(union) if is_union(union) => {
                for leaf in union.set_op.as_ref().map(set_leaves).unwrap_or_default() {
                    let leaf = union.relations[leaf].subquery.as_deref_mut().filter(|leaf| !leaf.has_target_srfs());
                    leaf.into_iter().for_each(|leaf| without(leaf, &read, is_computed));
                }
            }
            Some(inner) => without(inner, &read, always_runs),
            None => {}
        }
    }
}

/// A column that is computed even if nothing reads it.
pub(crate) fn always_runs(column: &Expr) -> bool {
    column.first_set_call().is_some() || is_volatile(column)
}

/// Makes columns NULL that are not read, but for those that are `computed` all the same.
fn without(query: &mut Query, read: &BTreeSet<usize>, computed: impl Fn(&Expr) -> bool) {
    if query.set_op.is_some() || !query.distinct.is_empty() {
        return;
    }
    // Groups, orders and windows read targets by their places.
    let windows = query.windows.iter().flat_map(|window| window.partition.iter().chain(&window.order));
    let items = query.group.iter().chain(&query.sort).chain(windows);
    let needed: BTreeSet<usize> = items.map(|item| item.target).chain(read.iter().copied()).collect();
    for (place, target) in query.targets.iter_mut().enumerate() {
        if !target.junk && !needed.contains(&place) && !computed(&target.expr) {
            target.expr.kind = ExprKind::Const(Value::Null);
        }
    }
}

/// Members of UNION ALL: PostgreSQL computes constants when it plans, and what gives another value each time.
fn is_computed(expr: &Expr) -> bool {
    let reads = expr.find(0, &mut |expr, _| matches!(expr.kind, ExprKind::Var(_) | ExprKind::SubLink(_)).then_some(()));
    reads.is_none() || is_volatile(expr)
}

/// It gives another value each time, or a subquery of it does.
pub fn is_volatile(expr: &Expr) -> bool {
    let others = expr.find(0, &mut |expr, _| match &expr.kind {
        ExprKind::SubLink(link) => gives_others(&link.query).then_some(()),
        _ => None,
    });
    others.is_some() || behaviour(expr).0 == Volatility::Volatile
}

/// `is_simple_union_all` of PostgreSQL's planner.
fn is_union(union: &Query) -> bool {
    fn all(op: &SetOp) -> bool {
        let inner = |tree: &SetTree| match tree {
            SetTree::Op(op) => all(op),
            SetTree::Leaf(_) => true,
        };
        op.kind == SetKind::Union && op.all && op.work.is_none() && inner(&op.left) && inner(&op.right)
    }
    union.set_op.as_ref().is_some_and(all) && union.sort.is_empty() && union.limit.is_none() && union.offset.is_none()
}

/// The places of the columns of a relation that a query reads; `None`: it reads whole rows.
fn columns_read(query: &Query, relation: usize) -> Option<BTreeSet<usize>> {
    let (mut read, mut whole) = (BTreeSet::new(), false);
    for (expr, depth) in query.all_exprs(0) {
        expr.find(depth, &mut |expr, depth| {
            if let ExprKind::Var(var) = &expr.kind
                && (var.relation, var.levels_up) == (relation, depth)
            {
                match usize::try_from(var.attnum - 1) {
                    Ok(place) => drop(read.insert(place)),
                    Err(_) => whole = true,
                }
            }
            None::<()>
        });
    }
    (!whole).then_some(read)
}
