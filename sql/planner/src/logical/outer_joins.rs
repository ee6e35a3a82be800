//! Turns an outer join into an inner join if a later condition rejects its NULL-extended rows, or into an anti join if
//! a condition accepts only those rows (PostgreSQL's `reduce_outer_joins`).
//!
//! ```text
//!   a LEFT JOIN b ON … WHERE b.x = 1                   →   a JOIN b
//!   a LEFT JOIN b ON b.x = a.x WHERE b.x IS NULL       →   a ANTI JOIN b
//! ```

use pg::{
    eval::as_column,
    tree::{Expr, ExprKind},
};

use super::{for_each_subtree, inner_join, outer_join, tree_columns, with_placeholders};
use crate::{
    expression::{Columns, rejects_null},
    join::JoinTree,
    plan::{ColumnId, JoinType},
};

/// Turns outer joins into inner or anti joins where the conditions allow it. The conditions must already be
/// constant-folded and split into conjuncts.
pub(crate) fn reduce_outer_joins(tree: JoinTree) -> JoinTree {
    reduce(tree, &[], &[])
}

/// Turns outer joins in `tree` into inner or anti joins where later conditions allow it. `strict` lists all conditions
/// that are applied to the tree's rows later. `exact` is the subset with no other outer join in between; only these can
/// produce an anti join.
fn reduce(tree: JoinTree, strict: &[&Expr], exact: &[&Expr]) -> JoinTree {
    match tree {
        JoinTree::Inner { items, mut conditions } => {
            let strict = concat_conditions(strict, &conditions);
            let exact = concat_conditions(exact, &conditions);
            let items: Vec<_> = items.into_iter().map(|item| reduce(item, &strict, &exact)).collect();

            let always_null = anti_joined_columns(&items);
            conditions
                .retain(|condition| !null_tested_column(condition).is_some_and(|column| always_null.contains(&column)));
            inner_join(items, conditions)
        }
        JoinTree::Project { input, columns } => with_placeholders(reduce(*input, strict, exact), columns),
        JoinTree::Outer { mut join_type, mut left, mut right, conditions } => {
            if join_type == JoinType::Full && rejects_null_extended(&right, strict) {
                join_type = JoinType::Left;
                std::mem::swap(&mut left, &mut right);
            } else if join_type == JoinType::Full && rejects_null_extended(&left, strict) {
                join_type = JoinType::Left;
            }
            if join_type == JoinType::Left && rejects_null_extended(&right, strict) {
                return reduce(JoinTree::Inner { items: vec![*left, *right], conditions }, strict, exact);
            }
            if join_type == JoinType::Left && keeps_only_unmatched(&right, &conditions, exact) {
                join_type = JoinType::Anti;
            }

            let own_conditions = concat_conditions(&[], &conditions);
            let (left, right) = match join_type {
                JoinType::Full => (reduce(*left, &[], &[]), reduce(*right, &[], &[])),
                JoinType::Semi => (
                    reduce(*left, &concat_conditions(strict, &conditions), exact),
                    reduce(*right, &own_conditions, &[]),
                ),
                _ => (reduce(*left, strict, exact), reduce(*right, &own_conditions, &[])),
            };
            outer_join(join_type, left, right, conditions)
        }
        leaf => leaf,
    }
}

fn concat_conditions<'e>(above: &[&'e Expr], exprs: &'e [Expr]) -> Vec<&'e Expr> {
    above.iter().copied().chain(exprs).collect()
}

/// Returns whether `conditions` reject every row in which `side` is NULL-extended.
fn rejects_null_extended(side: &JoinTree, conditions: &[&Expr]) -> bool {
    let columns = tree_columns(side);
    conditions.iter().any(|condition| rejects_null(condition, &|column| columns.contains(&column)))
}

/// Returns whether `conditions` keep only a left join's unmatched rows, as in `a LEFT JOIN b ON b.x = a.x WHERE b.x IS
/// NULL`. `side` is the join's right side, and `on` its ON conditions.
fn keeps_only_unmatched(side: &JoinTree, on: &[Expr], conditions: &[&Expr]) -> bool {
    conditions.iter().filter_map(|condition| null_tested_column(condition)).any(|tested| {
        on.iter().any(|on| rejects_null(on, &|column| column == tested)) && tree_columns(side).contains(&tested)
    })
}

/// If `condition` is `column IS NULL`, returns that column. Columns of row types are excluded, because a non-NULL row
/// whose fields are all NULL also passes IS NULL.
fn null_tested_column(condition: &Expr) -> Option<ColumnId> {
    match &condition.kind {
        ExprKind::NullTest(operand, true) if !pg::operators::is_row_type(operand.ty) => as_column(operand),
        _ => None,
    }
}

fn anti_joined_columns(items: &[JoinTree]) -> Columns {
    let mut columns = Columns::new();
    for item in items {
        for_each_subtree(item, &mut |part| {
            if let JoinTree::Outer { join_type: JoinType::Anti, right, .. } = part {
                columns.extend(tree_columns(right));
            }
        });
    }
    columns
}
