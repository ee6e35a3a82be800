//! Plans the joins under FOR UPDATE, UPDATE and DELETE. If locking finds a newer version of a row, the WHERE and join
//! conditions are rechecked on that version (EvalPlanQual).

use catalog::error::{SqlResult, sql_error};
use pg::tree::{Expr, LockStrength};

use crate::{
    access::{Path, PathGoal},
    cost::Estimator,
    expression::{Columns, conjunction},
    join::{self, JoinProblem, JoinTree},
    logical::{RowMark, for_each_subtree, table_columns, tree_columns},
    plan::{JoinType, RecheckStep, Scalar},
    state::PlannerState,
};

/// Plans a join tree under FOR UPDATE or a write. Also plans the steps that recheck a joined row (EvalPlanQual) when
/// locking finds a newer row version. `locked` identifies the locked tables by their columns.
pub(crate) fn plan_joins(
    state: &mut PlannerState,
    tree: JoinTree,
    mut needed: Columns,
    goal: PathGoal,
    locked: Columns,
) -> SqlResult<(Path, Vec<RecheckStep>)> {
    needed.extend(&locked);
    let mut recheck = RecheckBuilder { estimator: &state.estimator, changeable_columns: locked, steps: Vec::new() };
    if !recheck.changeable_columns.is_empty() {
        let conditions = recheck.visit(&tree);
        recheck.steps.extend(conditions.into_iter().map(|condition| RecheckStep::Condition(Scalar::new(condition))));
    }

    let steps = recheck.steps;
    needed.extend(steps.iter().flat_map(|step| state.estimator.columns(step.scalar().expr())));
    Ok((join::plan(state, JoinProblem { tree, needed, goal })?, steps))
}

struct RecheckBuilder<'e> {
    estimator: &'e Estimator,
    /// The columns whose values may change when locking finds a newer version of a row.
    changeable_columns: Columns,
    steps: Vec<RecheckStep>,
}

impl RecheckBuilder<'_> {
    fn can_change(&self, expr: &Expr) -> bool {
        !self.estimator.columns(expr).is_disjoint(&self.changeable_columns) || self.estimator.is_volatile(expr)
    }

    fn add_affected_conditions(&self, mut below: Vec<Expr>, exprs: &[Expr]) -> Vec<Expr> {
        below.extend(exprs.iter().filter(|condition| self.can_change(condition)).cloned());
        below
    }

    /// Adds the EvalPlanQual steps that recompute the columns of `tree` when locking finds a newer version of a row.
    /// Returns the conditions in `tree` that must then be tested again.
    fn visit(&mut self, tree: &JoinTree) -> Vec<Expr> {
        match tree {
            JoinTree::Table(table) => self.add_affected_conditions(Vec::new(), &table.security),
            JoinTree::System(_) | JoinTree::Derived(_) => Vec::new(),
            JoinTree::Inner { items, conditions } => {
                let below = items.iter().flat_map(|item| self.visit(item)).collect();
                self.add_affected_conditions(below, conditions)
            }
            JoinTree::Project { input, columns } => {
                let below = self.visit(input);
                for (column, expr) in columns {
                    if self.can_change(expr) {
                        self.changeable_columns.insert(*column);
                        self.steps.push(RecheckStep::Assign(*column, Scalar::new(expr.clone())));
                    }
                }
                below
            }
            // As in PostgreSQL, an anti join is not rechecked: a row that had no match is assumed to still have none.
            JoinTree::Outer { join_type: JoinType::Anti, left, .. } => self.visit(left),
            // Only MERGE locks rows of a full join, on its right side. Such a row outlasts the loss of its source row.
            JoinTree::Outer { join_type: JoinType::Full, left, right, conditions }
                if !tree_columns(right).is_disjoint(&self.changeable_columns) =>
            {
                let below = self.visit(right);
                let on = self.add_affected_conditions(Vec::new(), conditions);
                let columns = Vec::from_iter(tree_columns(left));
                self.steps.push(RecheckStep::OuterJoin(Scalar::new(conjunction(on)), columns));
                below
            }
            JoinTree::Outer { join_type, left, right, conditions } => {
                let mut below = self.visit(left);
                let of_right = self.visit(right);
                let on = self.add_affected_conditions(of_right, conditions);
                if *join_type == JoinType::Semi {
                    below.extend(on);
                } else if !on.is_empty() {
                    let columns = Vec::from_iter(tree_columns(right));
                    self.changeable_columns.extend(&columns);
                    self.steps.push(RecheckStep::OuterJoin(Scalar::new(conjunction(on)), columns));
                }
                below
            }
        }
    }
}

/// Fails with 0A000 if a locked table is on the nullable side of an outer join.
pub(super) fn check_outer_joins(tree: &JoinTree, marks: &[RowMark]) -> SqlResult<()> {
    if marks.is_empty() {
        return Ok(());
    }

    let mut nullable = Columns::new();
    for_each_subtree(tree, &mut |part| match part {
        JoinTree::Outer { join_type: JoinType::Full, .. } => nullable.extend(tree_columns(part)),
        JoinTree::Outer { right, .. } => nullable.extend(tree_columns(right)),
        _ => {}
    });

    let is_nullable = |mark: &&RowMark| table_columns(&mark.table).any(|column| nullable.contains(&column));
    let clause = match marks.iter().find(is_nullable).map(|mark| mark.strength) {
        None => return Ok(()),
        Some(LockStrength::KeyShare) => "FOR KEY SHARE",
        Some(LockStrength::Share) => "FOR SHARE",
        Some(LockStrength::NoKeyUpdate) => "FOR NO KEY UPDATE",
        Some(LockStrength::Update) => "FOR UPDATE",
    };
    Err(sql_error!(FEATURE_NOT_SUPPORTED, "{clause} cannot be applied to the nullable side of an outer join"))
}
