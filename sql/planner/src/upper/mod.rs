//! Plans the steps of a query block that follow its joins (PostgreSQL's upper planner).
//!
//! ```text
//!   joins ─► groups ─► windows ─► keys ─► DISTINCT ─► ORDER BY ─► row locks ─► postponed targets ─► LIMIT
//! ```
//!
//! Join planning is asked for the sort order of the first step that needs one. A step adds a sort only if its input
//! does not have the needed order already.
//! A vector index delivers an approximate order, so its rows are sorted once more above the LIMIT.

mod batching;
mod goal;
mod grouping;
mod leaf;
mod locking;
mod min_max;
mod nearest;
mod projection;
mod push_down;
mod run_condition;
mod set_operation;
mod stream;
mod subquery;

use std::borrow::Cow;

use catalog::error::SqlResult;
pub(crate) use leaf::{plan_functions, plan_values};
pub(crate) use locking::plan_joins;
use pg::tree::Expr;
pub(crate) use push_down::pushable_columns;

use self::{
    goal::{OrderRequirement, distinct_order},
    stream::{OrderedPlan, common_prefix_length},
};
use crate::{
    columnar::{self, BlockRequirements},
    expression::Columns,
    logical::{ColumnUsage, QueryBlock, reduce_outer_joins, table_columns},
    modify,
    plan::{Node, NodeKind, RecheckStep, Scalar},
    state::PlannerState,
};

/// Plans a simplified block for a consumer that wants `rows` rows (`None`: all).
pub(crate) fn plan_query(state: &mut PlannerState, block: &QueryBlock, rows: Option<f64>) -> SqlResult<Node> {
    Ok(plan_block(state, block, Vec::new(), &OrderRequirement { rows, ..OrderRequirement::default() })?.node)
}

/// Plans a query block, filtered by `conditions` on its output columns.
fn plan_block(
    state: &mut PlannerState,
    block: &QueryBlock,
    conditions: Vec<Expr>,
    demand: &OrderRequirement,
) -> SqlResult<OrderedPlan> {
    state.check_interrupts()?;
    let mut restricted = Cow::Borrowed(block);
    let above = push_down::push_into_block(state, &mut restricted, conditions.clone())?;
    run_condition::add_row_number_limit(&mut restricted, &above);
    let stream = plan_clauses(state, &restricted, &demand.below_filter(state, &above))?.filter(state, above);

    let Some(origin) = block.origin.as_ref().filter(|_| conditions.is_empty() || !block.is_barrier) else {
        return Ok(stream);
    };

    let order = if conditions.is_empty() { block.sort.clone() } else { Vec::new() };
    let offer = BlockRequirements {
        columns: &block.output,
        wanted_rows: demand.rows,
        loses_order: !demand.can_hash
            && common_prefix_length(&stream.order, &demand.order) > common_prefix_length(&order, &demand.order),
        only_projects: conditions.is_empty() && (block.is_plain() || has_small_windows(block, &stream.node)),
        is_plain_result: origin.query.is_none() && block.is_plain(),
    };
    let query = || origin.result_query(state.request.statement.query(), &block.output, &conditions);
    let leaf = columnar::choose_engine(state, &stream.node, offer, query);
    Ok(leaf.map_or(stream, |node| OrderedPlan { node, order }))
}

/// Returns whether the query block has window functions over few rows. Such a block stays on the row executor: the
/// columnar engine would be no faster, and would return the window partitions in a different order.
fn has_small_windows(block: &QueryBlock, plan: &Node) -> bool {
    const FEW_ROWS: f64 = 1000.0;
    let mut nodes = std::iter::successors(Some(plan), |node| node.inputs().first().copied());
    !block.windows.is_empty()
        && block.grouping.is_none()
        && nodes
            .find(|node| matches!(*node.kind, NodeKind::Window(_)))
            .is_some_and(|node| node.estimate.rows < FEW_ROWS)
}

fn plan_clauses(state: &mut PlannerState, block: &QueryBlock, demand: &OrderRequirement) -> SqlResult<OrderedPlan> {
    let (mut stream, mut recheck) = plan_from(state, block, demand)?;
    let distance = stream.node.distance_key().cloned();
    if let Some(grouping) = &block.grouping {
        stream = grouping::plan_aggregate(state, stream, block, grouping);
        stream =
            min_max::choose_min_max_plan(state, stream, &block.tree, grouping)?.filter(state, grouping.having.clone());
    }

    stream = projection::project(state, stream, nearest::reuse_distance(distance.as_ref(), block.window_keys.clone()));
    for window in &block.windows {
        stream = grouping::plan_window(state, stream, window);
    }

    let (early, mut postponed) = projection::split_target_list(state, block);
    if !block.row_marks.is_empty() {
        recheck.extend(early.iter().map(|(column, expr)| RecheckStep::Assign(*column, Scalar::new(expr.clone()))));
    }

    // PostgreSQL evaluates volatile DISTINCT keys for all rows, even under a LIMIT. To do the same, add a sort, which
    // reads its whole input.
    let reads_all = block.limit.count.is_some()
        && !block.distinct.is_empty()
        && early.iter().any(|(_, expr)| state.estimator.is_volatile(expr));
    stream = projection::project(state, stream, nearest::reuse_distance(distance.as_ref(), early));

    if block.is_distinct_on || reads_all {
        stream = stream.sort(state, &distinct_order(block), None);
    }
    if !block.distinct.is_empty() {
        stream = stream.distinct(state, &block.distinct);
    }
    stream = stream.sort(state, &block.sort, goal::rows_below_limit(&block.limit, None));

    if !block.row_marks.is_empty() {
        // As in PostgreSQL, a volatile select list expression is evaluated before the row is locked, and again if
        // locking finds a newer version of the row.
        let volatile = Vec::from_iter(postponed.extract_if(.., |(_, expr)| state.estimator.is_volatile(expr)));
        recheck.extend(volatile.iter().map(|(column, expr)| RecheckStep::Assign(*column, Scalar::new(expr.clone()))));
        stream = projection::project(state, stream, volatile);
        // Locking may substitute a newer row version with other sort keys, so the rows no longer count as sorted.
        stream = OrderedPlan::unordered(modify::lock_rows(state, stream.node, block.row_marks.clone(), recheck)?);
    }

    stream = projection::project(state, stream, postponed).limit(&block.limit, &block.sort);
    if distance.is_some() {
        stream = OrderedPlan::unordered(stream.node).sort(state, &block.sort, None);
    }
    stream.node.estimate.width = state.estimator.width(block.output.iter().copied());
    Ok(stream)
}

/// Plans FROM and WHERE. For a query with FOR UPDATE or similar, also returns the steps that recheck a concurrently
/// updated row (EvalPlanQual).
fn plan_from(
    state: &mut PlannerState,
    block: &QueryBlock,
    demand: &OrderRequirement,
) -> SqlResult<(OrderedPlan, Vec<RecheckStep>)> {
    let tree = reduce_outer_joins(block.tree.clone());
    locking::check_outer_joins(&tree, &block.row_marks)?;

    let mut usage = ColumnUsage::new(&state.estimator);
    usage.clauses(block).read.extend(&block.output);
    let columns = usage.outer_columns();
    let (mut goal, mut order) = goal::join_goal(state, block, demand, &usage.assigned);
    goal.distance = nearest::distance_key(state, block, &goal);

    let locked: Columns = block.row_marks.iter().flat_map(|mark| table_columns(&mark.table)).collect();
    let wanted_rows = goal.rows;
    let can_hash = goal.can_hash;
    let is_ordered = !goal.order.is_empty();
    let (path, recheck) = plan_joins(state, tree, columns.iter().copied().collect(), goal, locked)?;

    let offer = BlockRequirements {
        columns: &columns,
        wanted_rows: wanted_rows.filter(|_| !is_ordered || path.presorted > 0),
        loses_order: path.presorted > 0 && !can_hash,
        only_projects: false,
        is_plain_result: false,
    };
    let statement = state.request.statement.query();
    if let Some(origin) = block.origin.as_ref().filter(|_| block.row_marks.is_empty())
        && let Some(leaf) = columnar::choose_engine(state, &path.node, offer, || origin.join_query(statement, &columns))
    {
        return Ok((OrderedPlan::unordered(leaf), recheck));
    }

    order.truncate(path.presorted);
    Ok((OrderedPlan { node: path.node, order }, recheck))
}
