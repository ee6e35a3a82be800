//! Derives the order and number of rows that each step of a query block wants from the step below.

use pg::tree::Expr;

use super::stream::{bound_rows, common_prefix_length};
use crate::{
    access::PathGoal,
    expression::{Columns, returns_set, substitute},
    logical::{Grouping, LimitClause, QueryBlock, WindowClause},
    plan::SortKey,
    state::PlannerState,
};

/// The assumed number of rows per group, for converting a LIMIT on groups to a number of input rows. It is needed
/// before the joins are planned, when no better estimate exists.
const ROWS_PER_GROUP: f64 = 10.0;

/// The sort order and number of rows that a step wants from its input. Unlike in a [`PathGoal`], the sort keys are
/// registers (value slots) instead of expressions.
#[derive(Clone, Default)]
pub(super) struct OrderRequirement {
    pub order: Vec<SortKey>,
    pub can_hash: bool,
    pub rows: Option<f64>,
}

impl OrderRequirement {
    pub fn below_filter(&self, state: &PlannerState, conditions: &[Expr]) -> OrderRequirement {
        let rows = self.rows.map(|rows| rows / state.estimator.selectivity(conditions));
        OrderRequirement { rows: rows.filter(|rows| rows.is_finite()), ..self.clone() }
    }

    /// Returns the order and row count that a plan step needs from its input; `self` is what is needed from its output.
    /// The step requires input sorted by `order`, and reads `fan_in` input rows per output row.
    fn demand_on_input(&self, order: Vec<SortKey>, can_hash: bool, fan_in: f64) -> OrderRequirement {
        // The row limit applies to the input only if no full sort follows this step, because a full sort reads all
        // rows.
        let stops_early = self.order.is_empty() || common_prefix_length(&self.order, &order) > 0;
        OrderRequirement { rows: self.rows.filter(|_| stops_early).map(|rows| rows * fan_in), order, can_hash }
    }
}

/// Returns the number of input rows that OFFSET and LIMIT read, for a consumer that wants `wanted_rows` rows.
pub(super) fn rows_below_limit(limit: &LimitClause, wanted_rows: Option<f64>) -> Option<f64> {
    let rows = bound_rows(&limit.count).into_iter().chain(wanted_rows).reduce(f64::min)?;
    Some((rows + bound_rows(&limit.offset).unwrap_or(0.0)).max(1.0))
}

/// Returns `keys` in their order, without duplicates.
fn deduplicate_keys<'k>(keys: impl Iterator<Item = &'k SortKey>) -> Vec<SortKey> {
    let mut order = Vec::new();
    for key in keys {
        if !order.contains(key) {
            order.push(key.clone());
        }
    }
    order
}

/// Returns the sort order for DISTINCT ON: its keys, then ORDER BY. The row to keep then comes first in each group.
pub(super) fn distinct_order(block: &QueryBlock) -> Vec<SortKey> {
    deduplicate_keys(block.distinct.iter().chain(&block.sort))
}

pub(super) fn window_order(window: &WindowClause) -> Vec<SortKey> {
    deduplicate_keys(window.partition.iter().chain(&window.order))
}

/// Returns the GROUP BY keys, reordered so that those that are a prefix of ORDER BY come first.
pub(super) fn group_order(block: &QueryBlock, grouping: &Grouping) -> Vec<SortKey> {
    deduplicate_keys(block.sort.iter().take_while(|key| grouping.keys.contains(key)).chain(&grouping.keys))
}

/// Returns the sort order and row count that a query block wants from its joins, and the same order as sort keys. The
/// order ends before the first key that reads `computed`, the columns that exist only after the joins.
pub(super) fn join_goal(
    state: &PlannerState,
    block: &QueryBlock,
    reader: &OrderRequirement,
    computed: &Columns,
) -> (PathGoal, Vec<SortKey>) {
    let mut demand = reader.clone();
    if !block.sort.is_empty() || block.limit.is_present() || !block.row_marks.is_empty() {
        demand = demand.demand_on_input(block.sort.clone(), false, 1.0);
    }
    demand.rows = rows_below_limit(&block.limit, demand.rows);

    if !block.distinct.is_empty() {
        let can_hash = !block.is_distinct_on;
        // A hashed DISTINCT streams its rows, so a LIMIT without ORDER BY gains nothing from sorted input.
        let is_streaming = can_hash && demand.order.is_empty() && demand.rows.is_some();
        let order = if is_streaming { Vec::new() } else { distinct_order(block) };
        demand = demand.demand_on_input(order, can_hash, ROWS_PER_GROUP);
    }

    for window in block.windows.iter().rev() {
        match window_order(window) {
            order if order.is_empty() => demand.rows = None,
            order => demand = demand.demand_on_input(order, false, 1.0),
        }
    }
    match &block.grouping {
        Some(grouping) if grouping.keys.is_empty() || grouping.sets.is_some() => demand = OrderRequirement::default(),
        Some(grouping) => demand = demand.demand_on_input(group_order(block, grouping), true, ROWS_PER_GROUP),
        None => {}
    }

    let over_joins = |key: &SortKey| {
        let mut expr = state.column_expr(key.column);
        for assignments in block.row_assignments() {
            substitute(&mut expr, assignments);
        }
        let is_known = state.estimator.columns(&expr).is_disjoint(computed) && !returns_set(&expr);
        (is_known && !state.estimator.is_volatile(&expr)).then(|| (expr, key.order.clone()))
    };
    let order: Vec<_> = demand.order.iter().map_while(over_joins).collect();
    let rows = demand.rows.filter(|_| !order.is_empty() || demand.order.is_empty());
    demand.order.truncate(order.len());

    let observes_ties = !block.windows.is_empty() && block.grouping.is_none();
    (PathGoal { order, can_hash: demand.can_hash, rows, distance: None, observes_ties }, demand.order)
}
