//! Makes a rule's action evaluate a column of NEW once for each reference to it, and not at all if it is unreferenced,
//! as PostgreSQL does. The rupg library evaluates the whole row exactly once.

use rupg_analyze::{Expr, ExprKind, Query, Relation};
use rupg_types::Value;

use crate::parse::walk::visit_mut;

/// The name of the subquery that supplies NEW and OLD.
pub(crate) const NAME: &str = "*rule*";

/// Returns true for the subquery that supplies NEW and OLD. It contains the statement that fired the rule.
pub(crate) fn is_rule_rows(relation: &Relation) -> bool {
    relation.name == NAME && relation.oid == 0 && relation.alias.is_none() && relation.cte.is_none()
}

/// Replaces each reference to a column of NEW in an analysed rule action with that column's expression.
pub(crate) fn compute_where_read(action: &mut Query) {
    visit_mut(action, &mut |query| {
        let Some(at) = query.relations.iter().position(is_rule_rows) else { return };
        // If an INSERT fired the rule, the analyser may have wrapped the new rows in one more subquery, to compute
        // generated columns. Inline that subquery's columns too. UPDATE and DELETE have no such subquery.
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

/// For the subquery at FROM position `at`, copies each output expression that reads no input column, such as a default,
/// to the places that refer to it. Output columns that are then unused become NULL.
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
