//! A volatile key of GROUP BY or of a window is computed once for each row. rupg computes it again for the output.
//!
//! ```text
//!   SELECT f(a), sum(b) FROM t GROUP BY 1      →      SELECT k, sum(b) FROM (SELECT f(a) AS k, b FROM t) GROUP BY 1
//! ```

use std::{collections::BTreeSet, mem};

use rupg_analyze::{Expr, ExprKind, FromItem, Query, Relation, Target, Var};
use rupg_common::Result;

use crate::{
    parsed::not_yet,
    tree::{column, given, target},
    unread::is_volatile,
};

/// Moves FROM, WHERE and the volatile keys of one query level into a subquery.
pub(crate) fn compute_once(query: &mut Query) -> Result<()> {
    let windows = query.windows.iter().flat_map(|window| window.partition.iter().chain(&window.order));
    let keys = query.group.iter().chain(windows).map(|key| key.target);
    let mut keys = BTreeSet::from_iter(keys.filter(|at| is_volatile(&query.targets[*at].expr)));
    // The key of a window over groups is computed for each group, which the subquery cannot do.
    let is_late = |at: &usize| query.grouped && query.group.iter().all(|key| key.target != *at);
    if keys.iter().any(|at| is_late(at) && !query.targets[*at].junk) {
        return Err(not_yet("a volatile output column as the key of a window over groups"));
    }
    keys.retain(|at| !is_late(at));
    if keys.is_empty() {
        return Ok(());
    }
    let mut inner = Query {
        relations: mem::take(&mut query.relations),
        from: mem::replace(&mut query.from, vec![FromItem::Relation(0)]),
        filter: query.filter.take(),
        targets: keys.iter().map(|at| target(query.targets[*at].expr.clone())).collect(),
        ..Query::default()
    };
    query.exprs_mut().into_iter().for_each(|expr| redirect(expr, keys.len(), &mut inner.targets));
    // Two keys may have equal expressions.
    keys.iter().enumerate().for_each(|(place, at)| query.targets[*at].expr.kind = inner_column(place, 0));
    inner.each_expr_mut(0, &mut |expr, depth| expr.each_mut(depth, &mut deepen));
    let columns = inner.targets.iter().map(|target| column("", target.expr.ty, target.expr.typmod)).collect();
    query.relations = vec![Relation { subquery: Some(Box::new(inner)), ..given(columns) }];
    Ok(())
}

fn inner_column(place: usize, levels_up: usize) -> ExprKind {
    ExprKind::Var(Var { relation: 0, attnum: place as i16 + 1, levels_up })
}

/// Has an expression read the subquery's `columns`, which begin with so many `keys`. Adds the columns that are missing.
fn redirect(expr: &mut Expr, keys: usize, columns: &mut Vec<Target>) {
    expr.each_mut(0, &mut |expr, depth| {
        let place = match expr.kind {
            ExprKind::Var(var) if var.levels_up == depth => {
                let kind = ExprKind::Var(Var { levels_up: 0, ..var });
                columns.iter().position(|known| known.expr.kind == kind).or_else(|| {
                    columns.push(target(Expr { kind, ..expr.clone() }));
                    Some(columns.len() - 1)
                })
            }
            _ => columns[..keys].iter().position(|key| depth == 0 && key.expr.same(expr)),
        };
        place.inspect(|place| expr.kind = inner_column(*place, depth)).is_some()
    });
}

/// A reference to an outer query has one more level to cross.
fn deepen(expr: &mut Expr, depth: usize) -> bool {
    let levels_up = match &mut expr.kind {
        ExprKind::Var(var) => &mut var.levels_up,
        ExprKind::Agg(call) => &mut call.levels_up,
        ExprKind::Grouping(call) => &mut call.levels_up,
        _ => return false,
    };
    *levels_up += usize::from(*levels_up > depth);
    false
}
