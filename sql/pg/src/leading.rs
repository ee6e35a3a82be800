//! Queries that need only the first rows of a table: `ORDER BY … LIMIT`, `min`, `max` and EXISTS.
//!
//! ```text
//!   SELECT f(id) FROM t WHERE ready ORDER BY id DESC LIMIT 10 OFFSET 5      the last 15 ready rows by id
//!   SELECT max(at) FROM t WHERE owner = $1                                  the owner's last row by at, NULLs aside
//! ```
//!
//! Every condition of such a query is on that table alone. So each row that meets the conditions gives at least one row of the result.

use rupg_analyze::{Aggref, Expr, ExprKind, FromItem, JoinKind, Query, Var};
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use crate::tree::{descends, has_subquery};

/// The rows of a scan that count, of those that meet its conditions.
#[derive(Clone, Debug, PartialEq)]
pub struct Leading {
    /// Their order; empty when any rows do.
    pub order: Vec<SortColumn>,
    /// The expressions whose sum is the number of rows.
    pub(crate) count: Vec<Expr>,
}

/// One column of an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortColumn {
    /// Its position among the table's visible columns, from 0.
    pub column: usize,
    /// The greatest value comes first.
    pub descending: bool,
    /// `None`: rows with NULL do not count.
    pub nulls_first: Option<bool>,
}

impl Leading {
    /// One row, whichever.
    pub(crate) fn any_row() -> Self {
        Leading { order: Vec::new(), count: vec![Expr::new(ExprKind::Const(Value::Int8(1)), oid::INT8)] }
    }
}

/// The relation of which the query needs only the first rows, and which rows these are.
pub(crate) fn of(query: &Query) -> Option<(usize, Leading)> {
    let relation = preserved(query)?;
    if query.grouped {
        let order = vec![only_extreme(query).filter(|_| query.relations.len() == 1)?];
        return Some((relation, Leading { order, ..Leading::any_row() }));
    }
    let count = [query.limit.as_ref()?].into_iter().chain(&query.offset).cloned().collect();
    let column = |item: &rupg_analyze::SortGroup| {
        let column = column_of(&query.targets[item.target].expr, relation)?;
        Some(SortColumn { column, descending: descends(item.operator)?, nulls_first: Some(item.nulls_first) })
    };
    Some((relation, Leading { order: query.sort.iter().map(column).collect::<Option<_>>()?, count }))
}

/// The query gives a row as soon as its one table has a row that meets the conditions.
pub(crate) fn has_one_table(query: &Query) -> bool {
    let is_table = matches!(&query.relations[..], [one] if one.oid != 0 && one.subquery.is_none() && one.cte.is_none());
    is_table && !query.grouped && query.offset.is_none() && preserved(query).is_some()
}

/// The argument of `min` or `max`, and whether the call is `max`.
pub(crate) fn extreme(call: &Aggref) -> Option<(&Expr, bool)> {
    let name = builtin::proc_by_oid(call.oid).filter(|_| call.oid < rupg_catalog::FIRST_NORMAL_OID)?.name;
    let ([argument], "min" | "max", 0) = (&call.args[..], name, call.levels_up) else { return None };
    Some((argument, name == "max"))
}

/// The leftmost relation of a chain of left joins, if WHERE reads that relation alone and no other clause merges or drops rows.
fn preserved(query: &Query) -> Option<usize> {
    let mut item = if let [item] = &query.from[..] { item } else { return None };
    let relation = loop {
        match item {
            FromItem::Relation(at) => break *at,
            FromItem::Join(join) if join.kind == JoinKind::Left => item = &join.left,
            FromItem::Join(_) => return None,
        }
    };
    let mut is_other = |expr: &Expr, _| match expr.kind {
        ExprKind::Var(var) if (var.relation, var.levels_up) != (relation, 0) || var.attnum < 1 => Some(()),
        _ => None,
    };
    let is_own = |condition: &Expr| condition.first_var().is_some() && !has_subquery(condition);
    let filters = query.filter.iter().all(|all| all.find(0, &mut is_other).is_none() && each_conjunct(all, &is_own));
    let keeps_rows = query.group.is_empty() && query.grouping_sets.is_empty() && query.distinct.is_empty();
    let is_plain = query.windows.is_empty() && !query.with_ties && !query.has_target_srfs() && query.having.is_none();
    (filters && keeps_rows && is_plain && query.relations[relation].tablesample.is_none()).then_some(relation)
}

fn each_conjunct(condition: &Expr, holds: &dyn Fn(&Expr) -> bool) -> bool {
    match &condition.kind {
        ExprKind::Bool(rupg_analyze::BoolOp::And, parts) => parts.iter().all(|part| each_conjunct(part, holds)),
        _ => holds(condition),
    }
}

/// The order whose first row answers all aggregates of the query.
fn only_extreme(query: &Query) -> Option<SortColumn> {
    let mut orders = Vec::new();
    for target in &query.targets {
        target.expr.find(0, &mut |expr, depth| {
            if let ExprKind::Agg(call) = &expr.kind {
                let extreme = extreme(call).filter(|_| depth == 0 && call.filter.is_none());
                orders.push(extreme.and_then(|(argument, descending)| {
                    Some(SortColumn { column: column_of(argument, 0)?, descending, nulls_first: None })
                }));
            }
            None::<()>
        });
    }
    orders.dedup();
    if let [one] = orders[..] { one } else { None }
}

/// A cast that changes no value may change the order: `text` to `citext`, `integer` to `oid`. Only `varchar` to `text` passes.
fn column_of(expr: &Expr, own: usize) -> Option<usize> {
    match &expr.kind {
        ExprKind::Relabel(inner, _) if (inner.ty, expr.ty) == (oid::VARCHAR, oid::TEXT) => column_of(inner, own),
        ExprKind::Var(Var { relation, attnum, levels_up: 0 }) if *relation == own => usize::try_from(attnum - 1).ok(),
        _ => None,
    }
}
