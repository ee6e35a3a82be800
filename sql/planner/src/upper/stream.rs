//! `OrderedPlan`, a plan with the known order of its rows, and the simple steps on it: filter, sort, DISTINCT and LIMIT.

use pg::tree::Expr;

use crate::{
    advice::PlanMethod,
    cost,
    logical::LimitClause,
    plan::{ColumnId, Distinct, Filter, Limit, Node, NodeKind, Scalar, Sort, SortKey},
    state::PlannerState,
};

pub(super) struct OrderedPlan {
    pub node: Node,
    /// The sort order of the rows. A key may name a column that a later step will compute, such as `a + 1`, if the rows
    /// are already sorted by that expression.
    pub order: Vec<SortKey>,
}

/// How many of the first keys two orders share.
pub(super) fn common_prefix_length(first: &[SortKey], second: &[SortKey]) -> usize {
    first.iter().zip(second).take_while(|(first, second)| first == second).count()
}

/// Returns the estimated number of distinct values of `keys` among the rows of `input`.
pub(super) fn group_count<'k>(state: &PlannerState, keys: impl IntoIterator<Item = &'k SortKey>, input: &Node) -> f64 {
    let defined = |column| (column, definition(input, column).cloned().unwrap_or_else(|| state.column_expr(column)));
    let keys = Vec::from_iter(keys.into_iter().map(|key| defined(key.column)));
    if keys.is_empty() { 1.0 } else { state.estimator.groups(&keys, input.estimate.rows) }
}

/// Returns the expression by which the projections at the top of `node` compute `column`.
fn definition(node: &Node, column: ColumnId) -> Option<&Expr> {
    match &*node.kind {
        NodeKind::Project(project) => match project.columns.iter().find(|(candidate, _)| *candidate == column) {
            Some((_, scalar)) => Some(scalar.expr()),
            None => definition(&project.input, column),
        },
        NodeKind::Sort(sort) => definition(&sort.input, column),
        _ => None,
    }
}

/// Microseconds to compute all expressions for one row.
pub(super) fn row_cost<'e>(state: &PlannerState, exprs: impl IntoIterator<Item = &'e Expr>) -> f64 {
    exprs.into_iter().map(|expr| state.estimator.cost(expr)).sum()
}

impl OrderedPlan {
    pub fn unordered(node: Node) -> Self {
        OrderedPlan { node, order: Vec::new() }
    }

    /// Returns whether rows with equal `keys` are adjacent.
    pub fn is_grouped_by(&self, keys: &[SortKey]) -> bool {
        let length = self.order.iter().take_while(|candidate| keys.contains(candidate)).count();
        keys.iter().all(|key| self.order[..length].contains(key))
    }

    pub fn filter(self, state: &PlannerState, conditions: Vec<Expr>) -> Self {
        if conditions.is_empty() {
            return self;
        }
        let rows = (self.node.estimate.rows * state.estimator.selectivity(&conditions)).max(1.0);
        let estimate = cost::per_row(self.node.estimate, row_cost(state, &conditions), rows);
        let conditions = conditions.into_iter().map(Scalar::new).collect();
        let filter = Filter { input: self.node, conditions, is_one_time: false };
        OrderedPlan { node: Node::new(NodeKind::Filter(filter), estimate), order: self.order }
    }

    /// Adds a sort by `keys`, unless the rows already have that order. `top` is the row limit of a top-N sort, for
    /// costing.
    pub fn sort(self, state: &PlannerState, keys: &[SortKey], top: Option<f64>) -> Self {
        let presorted = match common_prefix_length(&self.order, keys) {
            length if length == keys.len() => return self,
            _ if state.request.steering.disables(PlanMethod::IncrementalSort) => 0,
            length => length,
        };
        let estimate = match presorted {
            0 => cost::sort(self.node.estimate, top),
            _ => cost::incremental_sort(self.node.estimate),
        };
        let sort = Sort { input: self.node, keys: keys.to_vec(), presorted };
        OrderedPlan { node: Node::new(NodeKind::Sort(sort), estimate), order: keys.to_vec() }
    }

    pub fn distinct(mut self, state: &PlannerState, keys: &[SortKey]) -> Self {
        if groups_by_sorting(state, keys) && !self.is_grouped_by(keys) {
            self = self.sort(state, keys, None);
        }

        let is_sorted = self.is_grouped_by(keys);
        let input = self.node.estimate;
        let per_row = keys.len() as f64 * cost::OPERATOR + if is_sorted { 0.0 } else { cost::HASH_BUILD };
        let estimate = cost::per_row(input, per_row, group_count(state, keys, &self.node));
        let node =
            Node::new(NodeKind::Distinct(Distinct { input: self.node, keys: keys.to_vec(), is_sorted }), estimate);
        OrderedPlan { node, order: if is_sorted { self.order } else { Vec::new() } }
    }

    /// Adds OFFSET and LIMIT. `sort` is the ORDER BY that defines WITH TIES.
    pub fn limit(self, clause: &LimitClause, sort: &[SortKey]) -> Self {
        let scalar = |bound: &Option<Expr>| bound.clone().map(Scalar::new);
        let is_zero = |offset: &Scalar| offset.expr().as_const().is_some_and(|rows| rows.as_i64() == Some(0));
        let offset = scalar(&clause.offset).filter(|offset| !is_zero(offset));
        let count = scalar(&clause.count);
        if offset.is_none() && count.is_none() {
            return self;
        }

        let estimate =
            cost::limit(self.node.estimate, bound_rows(&clause.offset).unwrap_or(0.0), bound_rows(&clause.count));
        let ties = if clause.with_ties { sort.to_vec() } else { Vec::new() };
        let node = Node::new(NodeKind::Limit(Limit { input: self.node, offset, count, ties }), estimate);
        OrderedPlan { node, order: self.order }
    }
}

/// Returns whether rows must be grouped by sorting instead of hashing: if only hashing is disabled, or if one of `keys`
/// is an anonymous record. As in PostgreSQL, its fields that cannot be compared then raise an error.
pub(super) fn groups_by_sorting(state: &PlannerState, keys: &[SortKey]) -> bool {
    let steering = state.request.steering;
    (steering.disables(PlanMethod::HashAggregate) && !steering.disables(PlanMethod::Sort))
        || keys.iter().any(|key| state.columns[key.column.index()].type_oid == pg::oid::RECORD)
}

/// Returns the value of an OFFSET or LIMIT clause, or a guess if it is not a constant. `None` if the clause is absent
/// or NULL.
pub(super) fn bound_rows(bound: &Option<Expr>) -> Option<f64> {
    match bound.as_ref()?.as_const() {
        Some(rows) => rows.as_i64().map(|rows| rows.max(0) as f64),
        None => Some(cost::UNKNOWN_LIMIT),
    }
}
