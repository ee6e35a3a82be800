//! Orders joins by estimated row counts. DataFusion always builds the hash table from the left input.
//!
//! Inner joins are ordered greedily (Fegaras, "A New Heuristic for Optimizing Large Queries", 1998): the pair with the smallest result is joined first.
//! Every join gets its smaller input on the left.

use std::sync::Arc;

use datafusion::{
    common::{
        Column, DFSchema, NullEquality, Result,
        tree_node::{Transformed, TreeNode},
    },
    logical_expr::{
        BinaryExpr, Expr, Join, JoinConstraint, JoinType, LogicalPlan, Operator, Projection,
        utils::{conjunction, split_conjunction},
    },
};

use crate::estimate::Estimate;

/// The maximum number of inputs that are reordered together. The ordering time is cubic in this number.
const MOST_INPUTS: usize = 20;

/// A tree of inner joins, flattened into its inputs and its conditions.
#[derive(Default)]
struct JoinGraph {
    inputs: Vec<LogicalPlan>,
    equalities: Vec<(Expr, Expr)>,
    other_conditions: Vec<Expr>,
}

/// Orders the joins of an optimised plan. The result has the same columns and rows.
pub fn order(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let mut graph = JoinGraph::default();
    graph.add(&plan);
    if (2..=MOST_INPUTS).contains(&graph.inputs.len())
        && let Some(ordered) = graph.join_greedily(plan.schema().columns())?
    {
        return Ok(Transformed::yes(ordered));
    }

    plan.map_children(order)?.transform_data(put_smaller_input_left)?.map_data(merge_projections)
}

/// Merges two stacked projections if the lower one only selects columns.
fn merge_projections(plan: LogicalPlan) -> Result<LogicalPlan> {
    if let LogicalPlan::Projection(upper) = &plan
        && let LogicalPlan::Projection(lower) = &*upper.input
        && lower.expr.iter().all(|expr| matches!(expr, Expr::Column(_)))
    {
        return Projection::try_new_with_schema(
            upper.expr.clone(),
            Arc::clone(&lower.input),
            Arc::clone(&upper.schema),
        )
        .map(LogicalPlan::Projection);
    }
    Ok(plan)
}

/// Swaps the inputs of a join if the right one is smaller. DataFusion hashes the left input.
pub fn put_smaller_input_left(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Join(join) = &plan else { return Ok(Transformed::no(plan)) };
    let Some((left, right)) = Estimate::of(&join.left).zip(Estimate::of(&join.right)) else {
        return Ok(Transformed::no(plan));
    };
    if left.rows <= right.rows
        || join.on.is_empty()
        || join.null_aware
        || matches!(join.join_type, JoinType::LeftMark | JoinType::RightMark)
    {
        return Ok(Transformed::yes(plan));
    }

    let Join { left, right, on, filter, join_type, null_equality, .. } = join.clone();
    let on = on.into_iter().map(|(left, right)| (right, left)).collect();
    let swapped = Join::try_new(right, left, on, filter, join_type.swap(), JoinConstraint::On, null_equality, false)?;
    project(LogicalPlan::Join(swapped), plan.schema().columns()).map(Transformed::yes)
}

fn project(plan: LogicalPlan, columns: Vec<Column>) -> Result<LogicalPlan> {
    if plan.schema().columns() == columns {
        return Ok(plan);
    }
    merge_projections(LogicalPlan::Projection(Projection::try_new(
        columns.into_iter().map(Expr::Column).collect(),
        Arc::new(plan),
    )?))
}

fn reads_only(expr: &Expr, schemas: &[&DFSchema]) -> bool {
    let is_there = |column: &Column| schemas.iter().any(|schema| schema.has_column(column));
    expr.try_as_col().map_or_else(|| expr.column_refs().into_iter().all(is_there), is_there)
}

fn can_reorder(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Join(join) => {
            join.join_type == JoinType::Inner && join.null_equality == NullEquality::NullEqualsNothing
        }
        LogicalPlan::Projection(projection) => {
            projection.expr.iter().all(|expr| matches!(expr, Expr::Column(_))) && can_reorder(&projection.input)
        }
        _ => false,
    }
}

impl JoinGraph {
    fn add(&mut self, plan: &LogicalPlan) {
        if !can_reorder(plan) {
            return self.inputs.push(plan.clone());
        }
        if let LogicalPlan::Join(join) = plan {
            self.equalities.extend(join.on.iter().cloned());
            for condition in join.filter.iter().flat_map(split_conjunction) {
                // An equality of three inputs, such as `a.x + b.x = c.x`, is a key in some orders.
                match condition {
                    Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right })
                        if left.any_column_refs() && right.any_column_refs() =>
                    {
                        self.equalities.push((Expr::clone(left), Expr::clone(right)));
                    }
                    other => self.other_conditions.push(other.clone()),
                }
            }
        }
        plan.inputs().into_iter().for_each(|input| self.add(input));
    }

    /// Returns the two operands of an equality as a join key: first the one that reads `left`, then the one that reads
    /// `right`. Returns `None` if the equality does not compare the two inputs.
    fn as_join_key((one, other): &(Expr, Expr), left: &LogicalPlan, right: &LogicalPlan) -> Option<(Expr, Expr)> {
        let fits = |(left_key, right_key): &(&Expr, &Expr)| {
            reads_only(left_key, &[left.schema()]) && reads_only(right_key, &[right.schema()])
        };
        [(one, other), (other, one)]
            .into_iter()
            .find(fits)
            .map(|(left_key, right_key)| (left_key.clone(), right_key.clone()))
    }

    fn keys(&self, left: &LogicalPlan, right: &LogicalPlan) -> Vec<(Expr, Expr)> {
        self.equalities.iter().filter_map(|equality| JoinGraph::as_join_key(equality, left, right)).collect()
    }

    /// Joins all inputs greedily. Returns `None` if, for example, two inputs have a column of the same name.
    fn join_greedily(mut self, output: Vec<Column>) -> Result<Option<LogicalPlan>> {
        let inputs = std::mem::take(&mut self.inputs);
        let are_apart = inputs.iter().try_fold(DFSchema::empty(), |all, input| all.join(input.schema())).is_ok();
        let Some(estimates) = inputs.iter().map(Estimate::of).collect::<Option<Vec<_>>>().filter(|_| are_apart) else {
            return Ok(None);
        };

        let mut parts = inputs
            .into_iter()
            .zip(estimates)
            .map(|(input, estimate)| Ok((order(input)?.data, estimate)))
            .collect::<Result<Vec<_>>>()?;
        while let Some((later, earlier)) = self.best_pair(&parts) {
            let mut pair = [parts.remove(later), parts.remove(earlier)];
            pair.sort_by(|one, other| one.1.rows.total_cmp(&other.1.rows));
            let [(left, left_estimate), (right, right_estimate)] = pair;
            let estimate = left_estimate.joined(right_estimate, &self.keys(&left, &right));
            parts.push((self.join_two(left, right, &output)?, estimate));
        }

        let is_whole = self.equalities.is_empty() && self.other_conditions.is_empty();
        parts.pop().filter(|_| is_whole).map(|(plan, _)| project(plan, output)).transpose()
    }

    /// Returns the indexes of the two parts whose join has the fewest estimated rows. Cross joins come last.
    fn best_pair(&self, parts: &[(LogicalPlan, Estimate)]) -> Option<(usize, usize)> {
        (0..parts.len()).flat_map(|later| (0..later).map(move |earlier| (later, earlier))).min_by_key(
            |(later, earlier)| {
                let (one, of_one) = &parts[*later];
                let (other, of_other) = &parts[*earlier];
                let on = self.keys(one, other);
                (on.is_empty(), of_one.join_rows(of_other, &on) as u64)
            },
        )
    }

    /// Joins two inputs on all conditions that read only their columns, and keeps the columns that are still needed.
    fn join_two(&mut self, left: LogicalPlan, right: LogicalPlan, output: &[Column]) -> Result<LogicalPlan> {
        let on = self.keys(&left, &right);
        let both = [&**left.schema(), right.schema()];
        self.equalities.retain(|equality| JoinGraph::as_join_key(equality, &left, &right).is_none());
        let mixed = self.equalities.extract_if(.., |(one, other)| reads_only(one, &both) && reads_only(other, &both));
        let filter = conjunction(
            mixed
                .map(|(one, other)| one.eq(other))
                .chain(self.other_conditions.extract_if(.., |condition| reads_only(condition, &both))),
        );

        let join = Join::try_new(
            left.into(),
            right.into(),
            on,
            filter,
            JoinType::Inner,
            JoinConstraint::On,
            NullEquality::NullEqualsNothing,
            false,
        )?;

        let later = self.equalities.iter().flat_map(|(one, other)| [one, other]).chain(&self.other_conditions);
        let needed = Vec::from_iter(later.flat_map(Expr::column_refs).chain(output).map(|column| &column.name));
        let kept_columns = join.schema.columns().into_iter().filter(|column| needed.contains(&&column.name)).collect();
        project(LogicalPlan::Join(join), kept_columns)
    }
}
