//! Plans UNION, INTERSECT and EXCEPT, including the UNION of a recursive WITH query.

use catalog::error::{SqlError, SqlResult};
use pg::tree::Expr;

use super::{
    goal::OrderRequirement,
    plan_block,
    push_down::{
        allows_pushdown, has_correlated_subplan, inline_assignments, is_constant_per_group, push_below_targets,
    },
    stream::{OrderedPlan, common_prefix_length},
};
use crate::{
    cost,
    expression::Assignments,
    join::{DerivedRelation, DerivedSource, JoinTree},
    logical::{DerivedTable, QueryBlock, SetOperation, SetOperator},
    plan::{Append, Branch, Estimate, Node, NodeKind, RecursiveUnion, SetOp, SortKey},
    state::PlannerState,
};

/// The assumed number of iterations of a recursive query, as in PostgreSQL.
const RECURSION_ROUNDS: f64 = 10.0;

/// Plans a set operation, returning only the rows that satisfy `conditions`.
pub(super) fn plan_set(
    state: &mut PlannerState,
    set: &SetOperation,
    conditions: Vec<Expr>,
    demand: &OrderRequirement,
) -> SqlResult<OrderedPlan> {
    let (below, above): (Vec<Expr>, Vec<Expr>) =
        conditions.into_iter().partition(|condition| can_push_into_inputs(state, set, condition));
    let appends = set.kind == SetOperator::Union && set.all;
    let demand = if appends { demand.below_filter(state, &above) } else { OrderRequirement::default() };

    let mut inputs = Vec::new();
    for input in &set.inputs {
        let conditions = below.iter().filter_map(|condition| input_condition(state, set, input, condition)).collect();
        let demand = OrderRequirement { order: input_order(set, input, &demand.order), ..demand };
        inputs.push((plan_block(state, input, conditions, &demand)?, demand.order));
    }

    // Merging sorted inputs (Merge Append) is cheaper than sorting the result if some input is already sorted.
    let is_sorted = |(input, order): &(OrderedPlan, Vec<SortKey>)| common_prefix_length(&input.order, order) > 0;
    let is_encodable = demand.order.iter().all(|key| key.order.is_encodable());
    let merges =
        is_encodable && if demand.can_hash { inputs.iter().all(is_sorted) } else { inputs.iter().any(is_sorted) };
    let branches = inputs.into_iter().zip(&set.inputs).map(|((input, order), block)| Branch {
        node: if merges { input.sort(state, &order, demand.rows).node } else { input.node },
        columns: block.output.clone(),
    });
    let branches = branches.collect();

    let stream = match set.kind {
        SetOperator::Union if set.all => append(set, branches, if merges { demand.order } else { Vec::new() }),
        SetOperator::Union => append(set, branches, Vec::new()).distinct(state, &set.keys),
        _ => OrderedPlan::unordered(plan_binary_set_op(set, branches)?),
    };
    Ok(stream.filter(state, above))
}

/// Returns whether `condition` can be pushed down into the inputs of a set operation. Except for UNION ALL, a volatile
/// condition is pushed only if every input accepts it, as in PostgreSQL.
fn can_push_into_inputs(state: &PlannerState, set: &SetOperation, condition: &Expr) -> bool {
    let takes = |input: &QueryBlock| {
        let Some(pushed) =
            input_condition(state, set, input, condition).and_then(|pushed| push_below_targets(state, input, &pushed))
        else {
            return false;
        };
        nested_set(state, input).is_none_or(|nested| can_push_into_inputs(state, nested, &pushed))
    };

    let appends = set.kind == SetOperator::Union && set.all;
    allows_pushdown(set)
        && is_constant_per_group(condition, &set.keys)
        && input_condition(state, set, &set.inputs[0], condition).is_some()
        && (!state.estimator.is_volatile(condition)
            || (!has_correlated_subplan(state, condition) && (appends || set.inputs.iter().all(takes))))
}

/// Returns the set operation that forms a block's whole FROM, if any.
fn nested_set<'a>(state: &'a PlannerState, block: &QueryBlock) -> Option<&'a SetOperation> {
    let JoinTree::Derived(DerivedRelation { source: DerivedSource::Subquery { id, .. }, .. }) = &block.tree else {
        return None;
    };
    if let DerivedTable::Set(set) = &*state.derived[*id] { Some(set) } else { None }
}

fn input_condition(state: &PlannerState, set: &SetOperation, input: &QueryBlock, condition: &Expr) -> Option<Expr> {
    let columns = set.columns.iter().zip(&input.output);
    let renaming: Assignments = columns.map(|(column, source)| (*column, state.column_expr(*source))).collect();
    inline_assignments(state, &renaming, condition.clone())
}

fn input_order(set: &SetOperation, input: &QueryBlock, order: &[SortKey]) -> Vec<SortKey> {
    let renamed = |key: &SortKey| {
        let at = set.columns.iter().position(|column| *column == key.column)?;
        Some(SortKey { column: input.output[at], ..key.clone() })
    };
    order.iter().map_while(renamed).collect()
}

fn append(set: &SetOperation, branches: Vec<Branch>, order: Vec<SortKey>) -> OrderedPlan {
    let sum = |part: fn(Estimate) -> f64| branches.iter().map(|branch| part(branch.node.estimate)).sum::<f64>();
    let first = branches[0].node.estimate;
    let startup = if order.is_empty() { first.startup } else { sum(|input| input.startup) };
    let inputs =
        Estimate { rows: sum(|input| input.rows), width: first.width, startup, total: sum(|input| input.total) };
    let append = Append { branches, columns: set.columns.clone(), merge_keys: order.clone(), pruning: None };
    OrderedPlan { node: Node::new(NodeKind::Append(append), cost::per_row(inputs, cost::OPERATOR, inputs.rows)), order }
}

fn plan_binary_set_op(set: &SetOperation, branches: Vec<Branch>) -> SqlResult<Node> {
    let [left, right]: [Branch; 2] =
        branches.try_into().map_err(|_| SqlError::internal("a set operation needs two inputs"))?;
    let first = left.node.estimate;
    let second = right.node.estimate;
    let both = |rounds: f64| Estimate {
        rows: first.rows + rounds * second.rows,
        total: first.total + rounds * second.total,
        ..first
    };

    if let SetOperator::Recursive(work_table) = set.kind {
        let columns = set.columns.clone();
        let distinct = (!set.all).then(|| set.keys.clone());
        let union = RecursiveUnion { work_table, initial: left, recursive: right, columns, distinct };
        return Ok(Node::new(NodeKind::RecursiveUnion(union), both(RECURSION_ROUNDS)));
    }

    let intersects = set.kind == SetOperator::Intersect;
    let estimate =
        cost::blocking(both(1.0), cost::HASH_BUILD, if intersects { first.rows.min(second.rows) } else { first.rows });
    Ok(Node::new(
        NodeKind::SetOp(SetOp {
            intersects,
            all: set.all,
            left,
            right,
            columns: set.columns.clone(),
            keys: set.keys.clone(),
        }),
        estimate,
    ))
}
