//! Moves conditions towards the scans, and turns equalities between two inputs into the keys of their join.
//!
//! | a condition passes | if |
//! | --- | --- |
//! | a projection, a sort, UNION ALL | always |
//! | an aggregation | there is a GROUP BY, and the condition reads only its keys |
//! | a window | it reads only columns of PARTITION BY |
//! | a join | it reads one input, and [`FilterableInputs`] allows that |
//!
//! It passes nothing else, and so no limit and no security barrier. The binder groups and partitions only by values
//! that are equal if their bytes are, so a condition cannot tell apart the rows of one group.

use std::sync::Arc;

use datafusion::{
    common::{
        DFSchema, Result,
        tree_node::{Transformed, TransformedResult, TreeNode},
    },
    logical_expr::{
        BinaryExpr, EmptyRelation, Expr, Filter, Join, JoinType, LogicalPlan, Operator, TableScan, lit,
        utils::{conjunction, disjunction, split_binary, split_conjunction, split_conjunction_owned},
    },
};

use crate::{
    binder::may_fail,
    expression::{
        as_join_key, fold_constants, inline, is_comparison, reads_only, repeats_computation, unwrap_casts,
        without_alias,
    },
    scan::RegionTable,
};

/// Returns the rows of `plan` that satisfy `conditions`, with those and its own conditions as low as they can go.
pub fn push_down(plan: LogicalPlan, conditions: Vec<Expr>) -> Result<LogicalPlan> {
    // `conjuncts` has removed the constant true, so a constant condition is false or NULL.
    if conditions.iter().any(|condition| matches!(condition, Expr::Literal(..))) {
        let schema = Arc::clone(plan.schema());
        return Ok(LogicalPlan::EmptyRelation(EmptyRelation { produce_one_row: false, schema }));
    }

    match plan {
        LogicalPlan::Filter(filter) => {
            let mut all_conditions = conjuncts(filter.predicate);
            all_conditions.extend(conditions);
            push_down(Arc::unwrap_or_clone(filter.input), all_conditions)
        }
        LogicalPlan::Join(join) => push_into_join(join, conditions),
        LogicalPlan::TableScan(scan) if RegionTable::of(&scan).is_some() => push_into_scan(scan, conditions),
        node => push_into_inputs(node, conditions),
    }
}

/// Splits a condition at its ANDs. `(a AND b) OR (a AND c)` gives `a` and `b OR c`.
fn conjuncts(condition: Expr) -> Vec<Expr> {
    let parts = split_conjunction_owned(condition).into_iter().filter(|part| *part != lit(true));
    parts.flat_map(factor_out).collect()
}

/// Splits an OR into the conditions that all its branches share, and the OR of what remains of the branches.
fn factor_out(condition: Expr) -> Vec<Expr> {
    let branches = Vec::from_iter(split_binary(&condition, Operator::Or).into_iter().map(split_conjunction));
    let is_common = |part: &Expr| !may_fail(part) && branches[1..].iter().all(|branch| branch.contains(&part));
    let mut factors = Vec::from_iter(branches[0].iter().copied().filter(|part| is_common(part)).cloned());
    if branches.len() == 1 || factors.is_empty() {
        return vec![condition];
    }

    // A branch that has only the common factors is true whenever they are.
    let rest_of =
        |branch: &Vec<&Expr>| conjunction(branch.iter().copied().filter(|part| !factors.contains(part)).cloned());
    let rests = branches.iter().map(rest_of).collect::<Option<Vec<_>>>();
    factors.extend(rests.and_then(disjunction));
    factors
}

fn add_filter(plan: LogicalPlan, conditions: Vec<Expr>) -> Result<LogicalPlan> {
    match conjunction(conditions) {
        Some(condition) => Filter::try_new(condition, Arc::new(plan)).map(LogicalPlan::Filter),
        None => Ok(plan),
    }
}

fn push_into_scan(mut scan: TableScan, conditions: Vec<Expr>) -> Result<LogicalPlan> {
    let mut above = Vec::new();
    for condition in conditions {
        // Estimates evaluate a scan's conditions on a sample, before any subquery has run.
        if condition.contains_scalar_subquery() || !condition.any_column_refs() {
            above.push(condition);
            continue;
        }

        let condition = unwrap_casts(condition, &scan.projected_schema)?;
        if !scan.filters.contains(&condition) {
            scan.filters.push(condition);
        }
    }

    // The costly conditions come last, as in PostgreSQL.
    scan.filters.sort_by_key(|condition| may_fail(condition) || matches!(condition, Expr::Like(_)));
    add_filter(LogicalPlan::TableScan(scan), above)
}

fn push_into_inputs(node: LogicalPlan, conditions: Vec<Expr>) -> Result<LogicalPlan> {
    let mut above = Vec::new();
    let mut below = Vec::new();
    for condition in conditions {
        match condition_on_input(&node, &condition)? {
            Some(input_condition) => below.extend(conjuncts(input_condition)),
            None => above.push(condition),
        }
    }

    let node = node.map_children(|input| push_down(input, below.clone()).map(Transformed::yes))?.data;
    add_filter(node, above)
}

/// Returns the condition on the inputs of `node` that has the same effect as `condition` on its output, if there is
/// one.
fn condition_on_input(node: &LogicalPlan, condition: &Expr) -> Result<Option<Expr>> {
    let definitions = match node {
        LogicalPlan::Sort(sort) if sort.fetch.is_none() => return Ok(Some(condition.clone())),
        // The binder gives all inputs of a union the same column names.
        LogicalPlan::Union(_) => return Ok(Some(condition.clone())),
        LogicalPlan::Window(window) => {
            let keeps_partitions = window.window_expr.iter().all(|call| reads_partition_keys(condition, call));
            return Ok(keeps_partitions.then(|| condition.clone()));
        }
        LogicalPlan::Projection(projection) => &projection.expr,
        LogicalPlan::Aggregate(aggregate) if !aggregate.group_expr.is_empty() => &aggregate.group_expr,
        _ => return Ok(None),
    };

    let schema = node.schema();
    let mut positions = condition.column_refs().into_iter().map(|column| schema.maybe_index_of_column(column));
    let is_defined = positions.all(|position| position.is_some_and(|at| at < definitions.len()));
    if !is_defined || repeats_computation(std::slice::from_ref(condition), schema, definitions)? {
        return Ok(None);
    }
    fold_constants(inline(condition.clone(), schema, definitions)?).map(Some)
}

fn reads_partition_keys(condition: &Expr, call: &Expr) -> bool {
    let Expr::WindowFunction(call) = without_alias(call) else { return false };
    let keys = &call.params.partition_by;
    condition.column_refs().into_iter().all(|column| keys.iter().any(|key| key.try_as_col() == Some(column)))
}

/// Which inputs of a join, left and right, a condition can be pushed into.
struct FilterableInputs {
    /// For a condition on the join's result: the join returns this input's values, and never NULLs in their place.
    by_where_clause: [bool; 2],
    /// For a condition of the join itself: a row of this input has no effect unless it has a partner.
    by_on_clause: [bool; 2],
}

impl FilterableInputs {
    fn of(join_type: JoinType) -> Self {
        let (by_where_clause, by_on_clause) = match join_type {
            JoinType::Inner => ([true, true], [true, true]),
            JoinType::LeftSemi => ([true, false], [true, true]),
            JoinType::Left | JoinType::LeftAnti => ([true, false], [false, true]),
            JoinType::Right => ([false, true], [true, false]),
            _ => ([false, false], [false, false]),
        };
        FilterableInputs { by_where_clause, by_on_clause }
    }
}

fn push_into_join(join: Join, mut above: Vec<Expr>) -> Result<LogicalPlan> {
    let join_type = reduce_outer_join(&join, &above);
    let filterable_inputs = FilterableInputs::of(join_type);
    let schemas = [join.left.schema(), join.right.schema()];

    let mut join_conditions = join.filter.map_or_else(Vec::new, conjuncts);
    if join_type == JoinType::Inner {
        join_conditions.append(&mut above);
    }

    let mut below = [Vec::new(), Vec::new()];
    for (side, schema) in schemas.into_iter().enumerate() {
        if filterable_inputs.by_where_clause[side] {
            below[side].extend(take_conditions(&mut above, schema));
        }
        if filterable_inputs.by_on_clause[side] {
            below[side].extend(take_conditions(&mut join_conditions, schema));
        }
    }

    // Only a null-aware join comes with a key from the binder, and no condition may be copied across its key.
    let mut keys = join.on;
    let mut residual_conditions = Vec::new();
    for condition in join_conditions {
        let Some((left_key, right_key)) = as_join_key(&condition, schemas[0], schemas[1]) else {
            residual_conditions.push(condition);
            continue;
        };
        copy_across_key([&left_key, &right_key], &filterable_inputs, &mut below)?;
        keys.push((left_key, right_key));
    }

    let [on_left, on_right] = below;
    let join = Join::try_new(
        Arc::new(push_down(Arc::unwrap_or_clone(join.left), on_left)?),
        Arc::new(push_down(Arc::unwrap_or_clone(join.right), on_right)?),
        keys,
        conjunction(residual_conditions),
        join_type,
        join.join_constraint,
        join.null_equality,
        join.null_aware,
    )?;
    add_filter(LogicalPlan::Join(join), above)
}

/// Removes the conditions that read only `input`, and returns them with those that the others imply for it.
fn take_conditions(conditions: &mut Vec<Expr>, input: &DFSchema) -> Vec<Expr> {
    let mut on_input = Vec::from_iter(conditions.extract_if(.., |condition| reads_only(condition, input)));
    on_input.extend(conditions.iter().filter_map(|condition| implied_condition(condition, input)));
    on_input
}

/// Returns a condition on `input` alone that is true whenever `condition` is. For `(a.x = 1 AND b.y = 2) OR (a.x = 3
/// AND b.y = 4)` and the input `a`, that is `a.x = 1 OR a.x = 3`.
fn implied_condition(condition: &Expr, input: &DFSchema) -> Option<Expr> {
    let is_usable = |part: &Expr| part.any_column_refs() && reads_only(part, input) && !may_fail(part);
    let of_branch = |branch| conjunction(split_conjunction(branch).into_iter().filter(|part| is_usable(part)).cloned());
    let branches = split_binary(condition, Operator::Or).into_iter().map(of_branch);
    disjunction(branches.collect::<Option<Vec<_>>>()?)
}

/// Copies the conditions on one column of a join's `key` to the other. Rows that match have the same bytes in both.
fn copy_across_key(key: [&Expr; 2], filterable_inputs: &FilterableInputs, below: &mut [Vec<Expr>; 2]) -> Result<()> {
    let [Some(left), Some(right)] = key.map(Expr::try_as_col) else { return Ok(()) };

    for (from, to, source) in [(0, 1, left), (1, 0, right)] {
        if !filterable_inputs.by_on_clause[to] {
            continue;
        }

        let is_on_key = |condition: &&Expr| condition.column_refs().into_iter().eq([source]) && !may_fail(condition);
        let originals = Vec::from_iter(below[from].iter().filter(is_on_key).cloned());
        let replace = |expr: Expr| match expr {
            Expr::Column(_) => Ok(Transformed::yes(key[to].clone())),
            other => Ok(Transformed::no(other)),
        };

        for original in originals {
            let copy = original.transform_up(replace).data()?;
            if !below[to].contains(&copy) {
                below[to].push(copy);
            }
        }
    }
    Ok(())
}

/// Returns the type that `join` can have, given that `conditions` on its result reject the rows that it fills with
/// NULLs.
fn reduce_outer_join(join: &Join, conditions: &[Expr]) -> JoinType {
    let is_required = |input: &LogicalPlan| conditions.iter().any(|condition| rejects_nulls(condition, input.schema()));
    match (join.join_type, is_required(&join.left), is_required(&join.right)) {
        (JoinType::Left, _, true) | (JoinType::Right, true, _) | (JoinType::Full, true, true) => JoinType::Inner,
        (JoinType::Full, true, false) => JoinType::Left,
        (JoinType::Full, false, true) => JoinType::Right,
        (other, ..) => other,
    }
}

/// Returns whether `condition` cannot be true if all columns of `input` are NULL.
fn rejects_nulls(condition: &Expr, input: &DFSchema) -> bool {
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
            rejects_nulls(left, input) || rejects_nulls(right, input)
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            rejects_nulls(left, input) && rejects_nulls(right, input)
        }
        Expr::IsNotNull(operand) | Expr::IsTrue(operand) | Expr::IsFalse(operand) => is_strict(operand, input),
        other => is_strict(other, input),
    }
}

/// Returns whether `expr` is NULL if all columns of `input` are.
fn is_strict(expr: &Expr, input: &DFSchema) -> bool {
    match expr {
        Expr::Column(column) => input.has_column(column),
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(*op) => {
            is_strict(left, input) || is_strict(right, input)
        }
        Expr::Not(operand) => is_strict(operand, input),
        Expr::Cast(cast) => is_strict(&cast.expr, input),
        Expr::Like(like) => is_strict(&like.expr, input),
        Expr::InList(test) => !test.list.is_empty() && is_strict(&test.expr, input),
        _ => false,
    }
}
