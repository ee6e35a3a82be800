//! Makes a rule's action evaluate a column of NEW once for each reference to it, and not at all if it is unreferenced,
//! as PostgreSQL does. The rupg library evaluates the whole row exactly once.

use rupg_analyze::{Expr, ExprKind, Query, Relation};
use rupg_types::Value;

use crate::parse::walk::visit_mut;

/// The name of the subquery that supplies NEW and OLD to a rewrite rule's action.
pub(crate) const NAME: &str = "*rule*";

/// Returns true if `relation` is the subquery that supplies NEW and OLD to a rewrite rule's action.
pub(crate) fn is_old_new_subquery(relation: &Relation) -> bool {
    relation.name == NAME && relation.oid == 0 && relation.alias.is_none() && relation.cte.is_none()
}

/// Replaces each reference to a column of NEW in an analysed rule action with that column's expression.
pub(crate) fn inline_new_columns(action: &mut Query) {
    visit_mut(action, &mut |query| {
        let Some(at) = query.relations.iter().position(is_old_new_subquery) else { return };
        // If an INSERT fired the rule, NEW may come from two nested subqueries, because the analyser adds one to
        // compute generated columns. So also inline the columns of the inner subquery.
        let of_insert = |query: &mut Query| {
            if let Some(rows) = query.relations[at].subquery.as_deref_mut()
                && rows.relations.first().is_some_and(|first| first.oid == 0)
            {
                pull_up(rows, 0);
            }
        };
        of_insert(query);
        pull_up(query, at);
        of_insert(query);
    });
}

/// Inlines the output columns of the subquery at FROM position `at` into `query`, if they read no input column. An
/// example is a column default such as `nextval(…)`. Output columns that are no longer referenced become NULL.
fn pull_up(query: &mut Query, at: usize) {
    let Some(mut rows) = query.relations[at].subquery.take() else { return };
    let is_movable = |value: &Expr| {
        let input =
            value.find(0, &mut |part, _| matches!(part.kind, ExprKind::Var(_) | ExprKind::SubLink(_)).then_some(()));
        input.is_none() && value.first_set_call().is_none()
    };
    let mut is_read = vec![false; rows.targets.len()];
    query.each_expr_mut(0, &mut |expr, depth| {
        expr.each_mut(depth, &mut |expr, depth| {
            let ExprKind::Var(var) = expr.kind else { return false };
            if (var.relation, var.levels_up) == (at, depth) {
                match usize::try_from(var.attnum - 1).ok().filter(|column| *column < is_read.len()) {
                    Some(column) if is_movable(&rows.targets[column].expr) => *expr = rows.targets[column].expr.clone(),
                    Some(column) => is_read[column] = true,
                    None => is_read.fill(true),
                }
            }
            true
        });
    });
    for (target, is_read) in rows.targets.iter_mut().zip(is_read) {
        if !is_read && target.expr.first_set_call().is_none() {
            target.expr.kind = ExprKind::Const(Value::Null);
        }
    }
    query.relations[at].subquery = Some(rows);
}
