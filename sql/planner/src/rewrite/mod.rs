//! Simplifies query blocks. It works from the outermost query inwards, so that it knows which columns of each subquery
//! are used.
//!
//! Unused expressions are dropped before constant folding. So, as in PostgreSQL, `SELECT a FROM (SELECT a, 1 / 0 FROM
//! t) s` does not fail.
//!
//! The rewrites work on the planner's own tree, not on rupg's.

mod join_removal;
mod subplan;
mod tree;

use std::mem;

use catalog::error::SqlResult;
use pg::tree::{Expr, ExprKind};
pub(crate) use tree::simplify_tree;

use crate::{
    expression::{Assignments, Columns, conjunction, into_conjuncts, returns_set, take},
    join::JoinTree,
    logical::{Grouping, QueryBlock, for_each_subtree, primary_key, table_columns, take_tree},
    plan::SortKey,
    state::PlannerState,
};

/// Simplifies a block, assuming that all of [`QueryBlock::output`] is read.
pub(crate) fn simplify_block(state: &mut PlannerState, block: &mut QueryBlock) -> SqlResult<()> {
    state.check_interrupts()?;
    let read = &mut Columns::from_iter(block.output.iter().copied());
    read.extend(block.row_marks.iter().flat_map(|mark| table_columns(&mark.table)));
    add_keys(read, block.sort.iter().chain(&block.distinct));
    simplify_assignments(state, &mut block.projection, read)?;

    for window in &mut block.windows {
        simplify_assignments(state, &mut window.calls, read)?;
        for offset in window.frame.start.iter_mut().chain(&mut window.frame.end) {
            fold(state, offset)?;
        }
        // Keep the PARTITION BY and ORDER BY keys even of an unused window, because PostgreSQL evaluates them too.
        add_keys(read, window.partition.iter().chain(&window.order));
    }
    block.windows.retain(|window| !window.calls.is_empty());
    simplify_assignments(state, &mut block.window_keys, read)?;

    if let Some(grouping) = &mut block.grouping {
        grouping.having = fold_conditions(state, mem::take(&mut grouping.having))?;
        add_reads(state, read, &grouping.having);
        drop_dependent_keys(grouping, &block.tree);
        add_keys(read, grouping.keys.iter());
        simplify_assignments(state, &mut grouping.calls, read)?;
        simplify_assignments(state, &mut grouping.inputs, read)?;
    }

    for bound in block.limit.offset.iter_mut().chain(&mut block.limit.count) {
        fold(state, bound)?;
    }
    block.tree = simplify_tree(state, take_tree(&mut block.tree), read)?;
    Ok(())
}

/// Folds constants, inlines SQL functions, and plans the subqueries that are left.
pub(crate) fn fold(state: &mut PlannerState, expr: &mut Expr) -> SqlResult<()> {
    if matches!(expr.kind, ExprKind::Const(_) | ExprKind::Var(_)) {
        return Ok(());
    }
    *expr = pg::fold::expression(take(expr), state.request.parameters, state.request.runtime)?;
    subplan::plan_sublinks(state, expr)
}

/// Like [`fold`], for a list of ANDed conditions. Folding stops at the first condition that is constant false.
fn fold_conditions(state: &mut PlannerState, conditions: Vec<Expr>) -> SqlResult<Vec<Expr>> {
    if conditions.is_empty() {
        return Ok(conditions);
    }
    let mut all = pg::fold::condition(conjunction(conditions), state.request.parameters, state.request.runtime)?;
    subplan::plan_sublinks(state, &mut all)?;
    Ok(into_conjuncts(all))
}

fn add_keys<'k>(read: &mut Columns, keys: impl Iterator<Item = &'k SortKey>) {
    read.extend(keys.map(|key| key.column));
}

fn add_reads<'e>(state: &PlannerState, read: &mut Columns, exprs: impl IntoIterator<Item = &'e Expr>) {
    read.extend(exprs.into_iter().flat_map(|expr| state.estimator.columns(expr)));
}

/// Simplifies a list of computed columns. Unused ones (not in `read`) are dropped, unless they are volatile or
/// set-returning. The others are constant-folded, and their input columns are added to `read`.
fn simplify_assignments(state: &mut PlannerState, assignments: &mut Assignments, read: &mut Columns) -> SqlResult<()> {
    assignments
        .retain(|(column, expr)| read.contains(column) || state.estimator.is_volatile(expr) || returns_set(expr));
    for (column, expr) in assignments {
        fold(state, expr)?;
        state.estimator.add_alias(*column, expr);
        add_reads(state, read, [&*expr]);
    }
    Ok(())
}

/// If GROUP BY includes a table's primary key, drops that table's other columns from the group keys. They have the same
/// value in all rows of a group, so it is taken from the first row.
fn drop_dependent_keys(grouping: &mut Grouping, tree: &JoinTree) {
    if grouping.sets.is_some() || grouping.keys.len() < 2 {
        return;
    }

    // Under a nondeterministic collation, a group may hold several values of the primary key.
    let is_exact_on = |key: &crate::plan::SortKey, column| key.column == column && !key.order.merges_texts();
    for_each_subtree(tree, &mut |part| {
        if let JoinTree::Table(table) = part
            && let Some(primary) = primary_key(table)
            && primary.iter().all(|column| grouping.keys.iter().any(|key| is_exact_on(key, *column)))
        {
            grouping.keys.retain(|key| {
                primary.contains(&key.column) || table_columns(table).all(|table_column| table_column != key.column)
            });
        }
    });
}
