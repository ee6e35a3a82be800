//! Plans the Aggregate and Window nodes of a query block.

use pg::{
    aggregate::AggregateCall,
    window::{WindowCall, WindowFrame},
};

use super::{
    goal::{group_order, window_order},
    projection::project,
    stream::{OrderedPlan, group_count, groups_by_sorting, row_cost},
};
use crate::{
    cost,
    expression::{Assignments, sorts_rows},
    logical::{Grouping, QueryBlock, WindowClause},
    plan::{Aggregate, Node, NodeKind, Window},
    state::PlannerState,
};

/// With at most this many input rows, GROUP BY sorts instead of hashing if an aggregate has DISTINCT or ORDER BY.
/// PostgreSQL always sorts in that case, so small results come in the same order as there.
const SORTED_GROUP_ROWS: f64 = 1000.0;

/// Plans the aggregation, without HAVING. It streams if the input is sorted by the group keys, and hashes otherwise.
pub(super) fn plan_aggregate(
    state: &mut PlannerState,
    input: OrderedPlan,
    block: &QueryBlock,
    grouping: &Grouping,
) -> OrderedPlan {
    let Grouping { keys, sets, .. } = grouping;
    let mut input = project(state, input, grouping.inputs.clone());
    let is_small = input.node.estimate.rows <= SORTED_GROUP_ROWS;
    let sorts = groups_by_sorting(state, keys) || (is_small && grouping.calls.iter().any(|(_, call)| sorts_rows(call)));
    if sorts && sets.is_none() && !input.is_grouped_by(keys) {
        input = input.sort(state, &group_order(block, grouping), None);
    }

    let is_sorted = sets.is_none() && input.is_grouped_by(keys);
    let below = input.node.estimate;
    let mut per_row = calls_cost(state, &grouping.calls) + keys.len() as f64 * cost::OPERATOR;
    if !is_sorted {
        per_row += cost::HASH_BUILD;
    }
    let estimate = match sets {
        Some(all) => {
            let rows = all.sets.iter().map(|set| group_count(state, set.iter().map(|at| &keys[*at]), &input.node));
            cost::blocking(below, per_row * all.sets.len() as f64, rows.sum())
        }
        None if is_sorted && !keys.is_empty() => cost::per_row(below, per_row, group_count(state, keys, &input.node)),
        None => cost::blocking(below, per_row, group_count(state, keys, &input.node)),
    };

    let calls = grouping.calls.iter().map(|(column, call)| (*column, AggregateCall::new(call.clone()))).collect();
    let aggregate = Aggregate { input: input.node, keys: keys.clone(), is_sorted, calls, grouping_sets: sets.clone() };
    let order = input.order.into_iter().take_while(|key| is_sorted && keys.contains(key)).collect();
    OrderedPlan { node: Node::new(NodeKind::Aggregate(aggregate), estimate), order }
}

fn calls_cost(state: &PlannerState, calls: &Assignments) -> f64 {
    row_cost(state, calls.iter().map(|(_, call)| call)) + calls.len() as f64 * cost::OPERATOR
}

pub(super) fn plan_window(state: &PlannerState, input: OrderedPlan, clause: &WindowClause) -> OrderedPlan {
    let keys = window_order(clause);
    let OrderedPlan { node: input, order } = input.sort(state, &keys, None);
    let per_row = calls_cost(state, &clause.calls) + 2.0 * cost::ROW;
    let estimate = if keys.is_empty() {
        cost::blocking(input.estimate, per_row, input.estimate.rows)
    } else {
        cost::per_row(input.estimate, per_row, input.estimate.rows)
    };

    let window = Window {
        input,
        partition: clause.partition.clone(),
        order: clause.order.clone(),
        frame: WindowFrame::new(clause.frame.clone(), clause.order.first().map(|key| &key.order)),
        calls: clause.calls.iter().map(|(column, call)| (*column, WindowCall::new(call.clone()))).collect(),
    };
    OrderedPlan { node: Node::new(NodeKind::Window(window), estimate), order }
}
