//! Conditions with cached properties that planning needs repeatedly (PostgreSQL's RestrictInfo).

use std::rc::Rc;

use pg::{
    Value,
    eval::as_column,
    operators::{is_leakproof, is_same, without_relabeling},
    tree::{BoolOp, Expr, ExprKind},
};

use super::{Path, PathGoal};
use crate::{
    columns::Columns,
    cost::{self, Estimator},
    plan::{ColumnId, Estimate, Filter, Node, NodeKind, Scalar, SortKey, Values},
    predicate::{combine, operands},
};

/// One conjunct of a condition, with its cached properties.
#[derive(Debug)]
pub(crate) struct Condition {
    pub scalar: Scalar,
    /// The columns that the condition reads.
    pub columns: Columns,
    pub is_volatile: bool,
    pub cost: f64,
}

/// The requirements on the plan of one relation.
#[derive(Clone, Copy)]
pub(crate) struct PathRequest<'a> {
    /// The conditions that the relation's rows must satisfy.
    pub conditions: &'a [Rc<Condition>],
    /// The registers (column slots) that the nodes above read. The plan must output those that belong to the relation.
    pub needed: &'a Columns,
    pub goal: &'a PathGoal,
}

impl Condition {
    pub fn new(expr: Expr, estimator: &Estimator) -> Rc<Self> {
        let columns = estimator.columns(&expr);
        let is_volatile = estimator.is_volatile(&expr);
        let cost = estimator.cost(&expr);
        Rc::new(Condition { scalar: Scalar::new(expr), columns, is_volatile, cost })
    }

    /// Splits `exprs` at their ANDs into separate conditions, and drops any constant TRUE.
    pub fn split(exprs: Vec<Expr>, estimator: &Estimator) -> Vec<Rc<Self>> {
        let mut conditions = Vec::with_capacity(exprs.len());
        for expr in exprs {
            match expr.kind {
                ExprKind::Bool(BoolOp::And, parts) => conditions.extend(Condition::split(parts, estimator)),
                ExprKind::Bool(BoolOp::Or, _) => {
                    let factors = factor_or_clause(&expr, estimator);
                    conditions.extend(factors.into_iter().map(|factor| Condition::new(factor, estimator)));
                }
                _ if expr.as_const() == Some(&Value::Bool(true)) => {}
                _ => conditions.push(Condition::new(expr, estimator)),
            }
        }
        conditions
    }

    pub fn expr(&self) -> &Expr {
        self.scalar.expr()
    }

    /// Returns whether the condition is the constant FALSE or NULL.
    pub fn is_false(&self) -> bool {
        self.expr().as_const().is_some_and(|value| *value != Value::Bool(true))
    }

    /// Returns whether the condition is leakproof: it reveals nothing about a row except through its result.
    pub fn is_leakproof(&self, reads_row: &dyn Fn(&Expr) -> bool) -> bool {
        let leak = self.expr().find(0, &mut |expr, _| {
            let is_safe = match &expr.kind {
                ExprKind::Func(call) => is_leakproof(call.oid),
                ExprKind::ScalarArrayOp { func, .. } | ExprKind::Distinct { equal: func, .. } => is_leakproof(*func),
                ExprKind::Var(_) | ExprKind::Bool(..) | ExprKind::Relabel(..) | ExprKind::RowCompare(_) => true,
                other => matches!(other, ExprKind::NullTest(..) | ExprKind::BooleanTest(..) | ExprKind::CurrentOf(_)),
            };
            (!is_safe && reads_row(expr)).then_some(())
        });
        leak.is_none()
    }

    /// Returns the condition's cost in whole operator calls. The rounding makes similar conditions tie, so that they
    /// are tested in the order written, as in PostgreSQL.
    pub fn calls(&self) -> u64 {
        (self.cost / cost::OPERATOR).round() as u64
    }
}

/// Factors common conjuncts out of an OR: `(a AND b) OR (a AND c)` becomes `a` and `b OR c`.
fn factor_or_clause(expr: &Expr, estimator: &Estimator) -> Vec<Expr> {
    let mut arms = Vec::from_iter(operands(BoolOp::Or, expr).into_iter().map(|arm| operands(BoolOp::And, arm)));
    let is_among = |part: &Expr, all: &[&Expr]| all.iter().any(|other| is_same(part, other));
    let mut shared = arms.first().filter(|_| arms.len() > 1).cloned().unwrap_or_default();
    shared.retain(|part| arms[1..].iter().all(|arm| is_among(part, arm)) && !estimator.is_volatile(part));
    if shared.is_empty() {
        return vec![expr.clone()];
    }

    for arm in &mut arms {
        arm.retain(|part| !is_among(part, &shared));
    }

    let mut factors = Vec::from_iter(shared.into_iter().cloned());
    if arms.iter().all(|arm| !arm.is_empty()) {
        let arms = arms.into_iter().map(|arm| combine(BoolOp::And, arm.into_iter().cloned().collect()));
        factors.push(combine(BoolOp::Or, arms.collect()));
    }
    factors
}

/// Returns the conditions in evaluation order, the cheapest first.
pub(crate) fn sort_by_cost(conditions: &[Rc<Condition>]) -> Vec<Scalar> {
    let mut sorted = Vec::from_iter(conditions);
    sorted.sort_by_key(|condition| condition.calls());
    sorted.into_iter().map(|condition| condition.scalar.clone()).collect()
}

/// Adds a Filter node for `conditions` above `input`, unless there are none. `columns` are the columns that `input`
/// produces.
pub(crate) fn add_filter(input: Node, conditions: &[Rc<Condition>], columns: &Columns, estimator: &Estimator) -> Node {
    if conditions.is_empty() {
        return input;
    }
    let exprs = Vec::from_iter(conditions.iter().map(|condition| condition.expr()));
    let rows = input.estimate.rows * estimator.selectivity_for(&exprs, &|column| columns.contains(&column));
    let estimate = cost::per_row(input.estimate, conditions.iter().map(|condition| condition.cost).sum(), rows);
    Node::new(NodeKind::Filter(Filter { input, conditions: sort_by_cost(conditions), is_one_time: false }), estimate)
}

/// The plan of a relation that is known to be empty.
pub(crate) fn empty_path(columns: impl IntoIterator<Item = ColumnId>, goal: &PathGoal) -> Path {
    let values = Values { columns: columns.into_iter().collect(), rows: Vec::new() };
    Path { node: Node::new(NodeKind::Values(values), Estimate::default()), presorted: goal.order.len() }
}

impl PathGoal {
    /// Returns the cost of meeting this goal with a plan whose own cost is `estimate`. That includes any sort still
    /// needed, given that the plan's rows are already sorted by the first `presorted` keys.
    pub(crate) fn cost(&self, estimate: Estimate, presorted: usize, estimator: &Estimator) -> f64 {
        let finished = match presorted {
            _ if presorted >= self.order.len() => estimate,
            _ if self.can_hash => cost::blocking(estimate, cost::HASH_PROBE, estimate.rows),
            0 => cost::sort(estimate, self.rows),
            _ => {
                // An incremental sort returns its first row only after reading the whole first group.
                let sorted =
                    Columns::from_iter(self.order[..presorted].iter().flat_map(|(expr, _)| estimator.columns(expr)));
                let first_group = estimate.rows / estimator.distinct_combinations(sorted, f64::INFINITY);
                return cost::for_rows(cost::incremental_sort(estimate), self.rows.map(|rows| rows + first_group));
            }
        };
        cost::for_rows(finished, self.rows)
    }

    /// Returns the longest prefix of the wanted sort order whose keys are plain references to columns in `columns`.
    pub(crate) fn sort_keys(&self, columns: &Columns) -> Vec<SortKey> {
        Vec::from_iter(self.order.iter().map_while(|(expr, order)| {
            let column =
                as_column(without_relabeling(expr)).filter(|id| columns.contains(id) && order.is_encodable())?;
            Some(SortKey { column, order: order.clone() })
        }))
    }
}
