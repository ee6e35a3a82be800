//! Removes a left join whose right side is never read and matches each row at most once (PostgreSQL's
//! `remove_useless_joins`).

use pg::{
    eval::as_column,
    oid,
    tree::{Expr, ExprKind},
};

use crate::{
    expression::{Columns, as_equality},
    join::JoinTree,
    logical::{ColumnUsage, tree_columns, tree_unique_keys},
    plan::ColumnId,
    state::PlannerState,
};

/// Returns whether a left join with the right side `right` can be removed. `conditions` are the conjuncts of its ON
/// clause, and `read` has the columns that are used above the join.
pub(super) fn is_removable(state: &PlannerState, right: &JoinTree, conditions: &[Expr], read: &Columns) -> bool {
    let columns = tree_columns(right);
    if !columns.is_disjoint(read) || ColumnUsage::new(&state.estimator).trees([right]).is_volatile {
        return false;
    }

    let equalities = conditions.iter().filter_map(as_equality).filter(|(.., order)| !order.merges_times());
    let sides = equalities.flat_map(|(left, right, _)| [(left, right), (right, left)]);
    let fixed: Columns = sides
        .filter(|(_, value)| state.estimator.columns(value).is_disjoint(&columns))
        .filter_map(|(key, _)| key_column(key))
        .collect();
    tree_unique_keys(right).iter().any(|key| key.iter().all(|column| fixed.contains(column)))
}

/// Returns the column that `operand` is, ignoring casts that preserve uniqueness. A cast to `character` gives `None`,
/// because it makes values that differ only in trailing spaces equal.
fn key_column(operand: &Expr) -> Option<ColumnId> {
    match &operand.kind {
        ExprKind::Relabel(inner, _) if operand.ty != oid::BPCHAR => key_column(inner),
        _ => as_column(operand),
    }
}
