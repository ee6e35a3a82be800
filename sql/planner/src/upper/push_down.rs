//! Pushes outer conditions down into a subquery, and HAVING conditions into WHERE, if the result stays the same.
//!
//! The rules are those of PostgreSQL's `subquery_is_pushdown_safe`. A volatile condition is pushed down exactly when
//! PostgreSQL would push it, because that decides how often volatile functions are called.

use std::{borrow::Cow, mem};

use catalog::error::SqlResult;
use pg::{
    collation::Collator,
    eval::as_column,
    operators::{compares_record_images, without_relabeling},
    tree::Expr,
};

use crate::{
    access::Condition,
    expression::{
        Assignments, as_subplan, can_inline, has_subplan, into_conjuncts, node_count, returns_set, substitute,
    },
    logical::{ColumnUsage, DerivedTable, Grouping, QueryBlock, SetOperation, SetOperator, inner_join, take_tree},
    plan::{ColumnId, SortKey},
    state::PlannerState,
};

/// Pushes the outer query's `conditions` down into the subquery `block`. Returns the conditions that could not be
/// pushed.
pub(super) fn push_into_block(
    state: &PlannerState,
    block: &mut Cow<QueryBlock>,
    conditions: Vec<Expr>,
) -> SqlResult<Vec<Expr>> {
    let mut above = Vec::new();
    let mut below = Vec::new();
    for condition in conditions {
        match push_below_targets(state, block, &condition) {
            Some(moved) if moved == condition => below.push(moved),
            Some(moved) => below.extend(into_conjuncts(pg::fold::condition(moved, None, state.request.runtime)?)),
            None => above.push(condition),
        }
    }
    if below.is_empty() && block.grouping.as_ref().is_none_or(|grouping| grouping.having.is_empty()) {
        return Ok(above);
    }

    let block = block.to_mut();
    if let Some(grouping) = &mut block.grouping {
        for condition in mem::take(&mut grouping.having).into_iter().chain(mem::take(&mut below)) {
            let moved = push_below_grouping(state, grouping, &condition);
            // Without GROUP BY, even an empty input yields one row. So a condition that was copied to WHERE must also
            // stay in HAVING.
            if moved.is_none() || grouping.keys.is_empty() {
                grouping.having.push(condition);
            }
            below.extend(moved);
        }
    }

    if !below.is_empty() {
        block.origin = None;
    }
    block.tree = inner_join([take_tree(&mut block.tree)], below);
    Ok(above)
}

/// Replaces the computed columns in `expr` by their definitions from `assignments`, so that `expr` can be pushed below
/// the step that computes them. Returns `None` if a definition is volatile or set-returning, if the result is too
/// large, or if a subquery in `expr` reads one of the columns.
pub(super) fn inline_assignments(state: &PlannerState, assignments: &Assignments, mut expr: Expr) -> Option<Expr> {
    let is_volatile = |(column, _): &(ColumnId, Expr)| {
        let mut value = state.column_expr(*column);
        substitute(&mut value, assignments);
        state.estimator.is_volatile(&value)
    };
    let size = node_count(&expr);
    let read = state.estimator.columns(&expr);
    if assignments.iter().filter(|(column, _)| read.contains(column)).any(is_volatile) {
        return None;
    }

    substitute(&mut expr, assignments);
    if !can_inline(&expr) && node_count(&expr) > size {
        return None;
    }

    let read = state.estimator.columns(&expr);
    let is_complete = assignments.iter().all(|(column, _)| !read.contains(column));
    (is_complete && !returns_set(&expr)).then_some(expr)
}

/// Returns whether `condition` can be pushed into the subquery `block` without calling volatile functions more or less
/// often than PostgreSQL would.
fn keeps_call_counts(state: &PlannerState, block: &QueryBlock, condition: &Expr) -> bool {
    let is_volatile = state.estimator.is_volatile(condition);
    if block.grouping.as_ref().is_some_and(|grouping| grouping.sets.is_some())
        || has_correlated_subplan(state, condition)
    {
        return !is_volatile && !ColumnUsage::new(&state.estimator).block(block).is_volatile;
    }
    let multiplies_rows = || block.projection.iter().any(|(_, expr)| returns_set(expr));
    !is_volatile || (block.distinct.is_empty() && block.windows.is_empty() && !multiplies_rows())
}

/// Returns whether `condition` has a correlated subquery. PostgreSQL never pushes such a condition down.
pub(super) fn has_correlated_subplan(state: &PlannerState, condition: &Expr) -> bool {
    condition.find(0, &mut |part, _| as_subplan(part).filter(|_| !state.estimator.columns(part).is_empty())).is_some()
}

/// Rewrites a condition on a subquery's output so that it can go into the subquery's HAVING, or into its WHERE if it
/// has no grouping. Returns `None` if that could change the result.
pub(super) fn push_below_targets(state: &PlannerState, block: &QueryBlock, condition: &Expr) -> Option<Expr> {
    let read = state.estimator.columns(condition);
    let output_columns = || read.iter().filter(|column| block.output.contains(column));
    let reads_only = |keys: &[SortKey]| output_columns().all(|column| keys.iter().any(|key| key.column == *column));
    let reads_row = |expr: &Expr| state.estimator.reads(expr, |column| block.output.contains(&column));
    let is_safe = !block.limit.is_present()
        && keeps_call_counts(state, block, condition)
        && (!block.is_barrier || Condition::new(condition.clone(), &state.estimator).is_leakproof(&reads_row))
        && (!block.is_distinct_on || reads_only(&block.distinct))
        && is_constant_per_group(condition, &block.distinct)
        && block
            .windows
            .iter()
            .all(|window| reads_only(&window.partition) && is_constant_per_group(condition, &window.partition));
    if !is_safe {
        return None;
    }

    let moved = inline_assignments(state, &block.projection, condition.clone())?;
    inline_assignments(state, &block.window_keys, moved)
}

/// Rewrites a HAVING condition for WHERE; `None` if it must stay in HAVING.
fn push_below_grouping(state: &PlannerState, grouping: &Grouping, condition: &Expr) -> Option<Expr> {
    let read = state.estimator.columns(condition);
    let reads_calls = grouping.calls.iter().any(|(column, _)| read.contains(column));
    // Keep an expensive subquery in HAVING: in WHERE it would run once per row instead of once per group.
    let is_costly = has_subplan(condition) && state.estimator.cost(condition) > crate::cost::ROUND_TRIP;
    if grouping.sets.is_some() || reads_calls || is_costly || state.estimator.is_volatile(condition) {
        return None;
    }
    if !is_constant_per_group(condition, &grouping.keys) {
        return None;
    }

    inline_assignments(state, &grouping.inputs, condition.clone())
}

/// Returns whether `condition` has the same result for all rows that are equal by `keys`. For a key with a
/// nondeterministic collation, that is certain only if the condition compares it under the same collation.
pub(super) fn is_constant_per_group(condition: &Expr, keys: &[SortKey]) -> bool {
    fn reads_bytes(expr: &Expr, key: &SortKey) -> bool {
        let is_column = |operand: &Expr| as_column(without_relabeling(operand)) == Some(key.column);
        match Collator::of_key(expr) {
            Some((operand, collator)) if is_column(operand) => Some(collator) != key.order.collator,
            _ => is_column(expr) || expr.children().into_iter().any(|child| reads_bytes(child, key)),
        }
    }

    let mut merging = keys.iter().filter(|key| key.order.merges_texts());
    merging.all(|key| !has_subplan(condition) && !reads_bytes(condition, key))
        && (keys.is_empty() || !compares_record_images(condition))
}

/// Returns whether a condition on the operation's result may be applied to each input instead.
pub(super) fn allows_pushdown(set: &SetOperation) -> bool {
    matches!(set.kind, SetOperator::Union | SetOperator::Intersect)
}

/// Returns those output columns of a subquery for which a join condition can be pushed down into the subquery's WHERE.
pub(crate) fn pushable_columns(state: &PlannerState, derived: &DerivedTable) -> Vec<ColumnId> {
    let in_from = |block: &QueryBlock, at: usize| {
        let expr = push_below_targets(state, block, &state.column_expr(block.output[at]))?;
        block.grouping.iter().try_fold(expr, |expr, grouping| push_below_grouping(state, grouping, &expr))
    };

    let is_pushable = |at: &usize| match derived {
        // Only plain columns qualify, not computed ones. A pushed condition could evaluate the column's expression on
        // rows that the subquery's WHERE rejects, and so raise an error that PostgreSQL would not.
        DerivedTable::Block(block) => {
            in_from(block, *at).is_some_and(|expr| as_column(without_relabeling(&expr)).is_some())
        }
        DerivedTable::Set(set) => allows_pushdown(set) && set.inputs.iter().any(|input| in_from(input, *at).is_some()),
        DerivedTable::Values(..) | DerivedTable::Functions(_) => false,
    };
    (0..derived.columns().len()).filter(is_pushable).map(|at| derived.columns()[at]).collect()
}
