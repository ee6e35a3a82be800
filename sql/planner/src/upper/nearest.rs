//! Decides whether a query block may take its rows from a vector index, whose order is approximate.

use pg::{eval::SortOrder, extensions::vector_index::Metric, oid, tree::ExprKind};

use super::{goal::window_order, stream::common_prefix_length};
use crate::{
    access::PathGoal,
    expression::Assignments,
    logical::{QueryBlock, WindowClause},
    plan::DistanceKey,
    state::PlannerState,
};

/// Returns the first key of `goal` if the block is `ORDER BY distance … LIMIT`, and none of its steps depends on an
/// exact order. A window in the same order, such as a rank of the results, is allowed.
pub(super) fn distance_key(state: &mut PlannerState, block: &QueryBlock, goal: &PathGoal) -> Option<DistanceKey> {
    let (expr, order) = goal.order.first()?;
    let ExprKind::Func(call) = &expr.kind else { return None };

    let ranks_results = |window: &WindowClause| {
        common_prefix_length(&window_order(window), &block.sort) > 0
            && window.frame.start.is_none()
            && window.frame.end.is_none()
    };
    let is_assigned = Metric::of_function(call.oid).is_some();
    let is_search = (is_assigned || pg::spatial_index::is_distance(call.oid))
        && *order == SortOrder::ascending(oid::FLOAT8)
        && goal.rows.is_some()
        && !state.estimator.is_volatile(expr)
        && block.limit.count.is_some()
        && !block.sort.is_empty()
        && block.grouping.is_none()
        && block.distinct.is_empty()
        && block.windows.iter().all(ranks_results);
    if !is_search {
        return None;
    }

    Some(DistanceKey { expr: expr.clone(), column: state.new_column(oid::FLOAT8), is_assigned })
}

/// Makes `assignments` read the distance that the scan of a vector index has computed, instead of computing it again.
pub(super) fn reuse_distance(distance: Option<&DistanceKey>, mut assignments: Assignments) -> Assignments {
    if let Some(distance) = distance {
        assignments.iter_mut().for_each(|(_, expr)| distance.reuse_in(expr));
    }
    assignments
}
