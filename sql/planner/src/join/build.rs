//! Builds the plan nodes for the join order and join methods that the search has chosen.

use std::rc::Rc;

use catalog::error::SqlResult;
use pg::{
    eval::{SortOrder, as_column},
    operators::{Strategy, order_class},
    tree::Expr,
};

use super::{
    JoinHost,
    graph::hash_equality,
    method::{JoinMethod, estimate_hash_join},
    relation::Relation,
    search::{JoinCandidate, JoinSearch, JoinStep},
};
use crate::{
    access::{Condition, PathGoal, PathRequest, sort_by_cost},
    advice::JoinStrategy,
    columns::Columns,
    constraints::JoinShape,
    cost,
    plan::{
        Distinct, Estimate, Filter, HashJoin, JoinKey, JoinType, MatchCandidates, Materialize, Memoize, NestedLoop,
        Node, NodeKind, Project, Scalar, SortKey,
    },
    predicate::{Predicate, Test},
};

/// Converts a hashable equality to a join key. `inner` is the index of the operand that reads the hashed input.
fn join_key(condition: &Condition, inner: usize) -> Option<JoinKey> {
    let (sides, order) = hash_equality(condition)?;
    Some(JoinKey { outer: Scalar::new(sides[1 - inner].clone()), inner: Scalar::new(sides[inner].clone()), order })
}

/// Returns whether equal keys prove the equality that `key` comes from; see [`SortOrder::for_equality`].
fn replaces_condition(key: &JoinKey) -> bool {
    !key.order.has_anonymous_rows
}

/// If `condition` is an inequality between an inner column and an outer value, in the default order of the column's
/// type, returns the column with that order.
fn compared_column(condition: &Expr, reads_inner: &dyn Fn(&Expr) -> bool) -> Option<SortKey> {
    // A third operand is a collation.
    if condition.children().into_iter().count() != 2 {
        return None;
    }

    let Predicate { subject, class, test } = Predicate::of(condition, reads_inner)?;
    let is_inequality = matches!(test, Test::Compare(strategy, _) if strategy != Strategy::Equal);
    let order = SortOrder::ascending(subject.ty);
    if !is_inequality || class != order_class(subject.ty) || order.has_anonymous_rows {
        return None;
    }
    Some(SortKey { column: as_column(subject)?, order })
}

impl JoinSearch<'_> {
    pub(super) fn build(&self, candidate: &JoinCandidate) -> Node {
        let input = Node::clone(&candidate.inner);
        let inner_estimate = candidate.inner.estimate;
        let Some((outer, step, method)) = &candidate.join else { return input };
        let outer = self.build(outer);

        let nested_loop = |outer, inner, pushed: &[usize], is_batched| {
            let rest = Vec::from_iter(step.on.iter().copied().filter(|at| !pushed.contains(at)));
            let conditions = sort_by_cost(&self.conditions(&rest));
            NodeKind::NestedLoop(NestedLoop { join_type: step.join_type, outer, inner, conditions, is_batched })
        };
        let kind = match method {
            JoinMethod::Loop { pushed, is_batched, is_memoized: false } => {
                nested_loop(outer, input, pushed, *is_batched)
            }
            JoinMethod::Loop { pushed, is_batched, .. } => {
                nested_loop(outer, Node::new(NodeKind::Memoize(Memoize { input }), inner_estimate), pushed, *is_batched)
            }
            JoinMethod::Materialize => {
                nested_loop(outer, Node::new(NodeKind::Materialize(Materialize { input }), inner_estimate), &[], false)
            }
            JoinMethod::HashInner => self.build_hash_join(step, outer, input, false),
            JoinMethod::HashOuter => self.build_hash_join(step, input, outer, true),
        };

        let input = Node::new(kind, candidate.estimate);
        if step.after.is_empty() {
            return input;
        }
        let conditions = sort_by_cost(&self.conditions(&step.after));
        Node::new(NodeKind::Filter(Filter { input, conditions, is_one_time: false }), candidate.estimate)
    }

    /// Builds a hash join. With `is_swapped`, the newly joined relation is the `outer` (probe) side instead of the
    /// hashed side.
    fn build_hash_join(&self, step: &JoinStep, outer: Node, inner: Node, is_swapped: bool) -> NodeKind {
        let mut keys = Vec::new();
        let mut rest = Vec::new();
        for clause in step.on.iter().map(|at| &self.graph.clauses[*at]) {
            let side = clause.side_of(step.item);
            let key = side.and_then(|side| join_key(&clause.condition, side ^ usize::from(is_swapped)));
            if !key.as_ref().is_some_and(replaces_condition) {
                rest.push(Rc::clone(&clause.condition));
            }
            keys.extend(key);
        }

        let join_type = if is_swapped && step.join_type == JoinType::Left { JoinType::Right } else { step.join_type };
        let candidates = self.match_candidates(step);
        NodeKind::HashJoin(HashJoin { join_type, outer, inner, keys, conditions: sort_by_cost(&rest), candidates })
    }

    /// Returns which inner rows of each key a hash join for `step` must test.
    pub(super) fn match_candidates(&self, step: &JoinStep) -> MatchCandidates {
        if !matches!(step.join_type, JoinType::Semi | JoinType::Anti) {
            return MatchCandidates::All;
        }

        let inner_columns = &self.list.items[step.item].relation.columns;
        let mut inner_tests = Vec::new();
        for clause in step.on.iter().map(|at| &self.graph.clauses[*at]) {
            let condition = &clause.condition;
            if condition.is_volatile {
                return MatchCandidates::All;
            }
            let key = clause.side_of(step.item).and_then(|side| join_key(condition, side));
            if !key.as_ref().is_some_and(replaces_condition) && !condition.columns.is_disjoint(inner_columns) {
                inner_tests.push(condition.expr());
            }
        }

        let reads_inner = |expr: &Expr| self.host.estimator().reads(expr, |id| inner_columns.contains(&id));
        match inner_tests[..] {
            [] => MatchCandidates::First,
            [test] => compared_column(test, &reads_inner).map_or(MatchCandidates::All, MatchCandidates::Extremes),
            _ => MatchCandidates::All,
        }
    }

    /// Deduplicates the right side of a semi join by its join keys. All its clauses must be hashable equalities.
    pub(super) fn deduplicate_inner(&mut self, item: usize) -> Node {
        let mut input = Node::clone(&self.bases[item].plans[0].0);
        let clauses = &self.graph.vertices[item].clauses;
        if self.is_unique(item, clauses) {
            return input;
        }

        let mut keys = Vec::new();
        let mut columns = Vec::new();
        let mut read_columns = Columns::new();
        let clauses = clauses.iter().map(|at| &self.graph.clauses[*at]);
        for JoinKey { inner, order, .. } in
            clauses.filter_map(|clause| join_key(&clause.condition, clause.side_of(item)?))
        {
            read_columns.extend(self.host.estimator().columns(inner.expr()));
            let column = as_column(inner.expr()).unwrap_or_else(|| {
                let column = self.host.new_column(inner.expr().ty);
                columns.push((column, inner));
                column
            });
            keys.push(SortKey { column, order });
        }

        let estimate = input.estimate;
        if !columns.is_empty() {
            input = Node::new(NodeKind::Project(Project { input, columns }), estimate);
        }

        let rows = self.host.estimator().distinct_combinations(read_columns, estimate.rows).min(estimate.rows);
        Node::new(
            NodeKind::Distinct(Distinct { input, keys, is_sorted: false }),
            cost::per_row(estimate, cost::HASH_BUILD, rows),
        )
    }
}

/// Plans a full join. It cannot be reordered with other joins, and is always a hash join.
pub(super) fn plan_full_join(
    host: &mut dyn JoinHost,
    sides: &mut [Relation; 2],
    on: &[Rc<Condition>],
    needed: &Columns,
) -> SqlResult<Node> {
    let needed = on.iter().flat_map(|condition| &condition.columns).chain(needed).copied().collect();
    let request = PathRequest { conditions: &[], needed: &needed, goal: &PathGoal::default() };
    let mut inputs = [sides[0].plan(host, request)?.node, sides[1].plan(host, request)?.node];
    let violations = |build_side: usize| {
        let join = JoinShape {
            outer: sides[1 - build_side].targets(),
            inner: sides[build_side].targets(),
            strategy: JoinStrategy::Hash,
        };
        host.constraints().join_violations(&join)
    };

    // Hash the input that goes against less advice, or else the smaller one.
    let left_rank = (violations(0), inputs[0].estimate.rows);
    let right_rank = (violations(1), inputs[1].estimate.rows);
    let build_side = usize::from(right_rank <= left_rank);
    inputs.swap(build_side, 1);

    let mut keys = Vec::new();
    let mut rest = Vec::new();
    for condition in on {
        let reads = |expr: &Expr, side: usize| host.estimator().reads(expr, |id| sides[side].columns.contains(&id));
        let inner = hash_equality(condition).and_then(|(exprs, _)| {
            (0..2).find(|&at| !reads(exprs[at], 1 - build_side) && !reads(exprs[1 - at], build_side))
        });
        let key = inner.and_then(|inner| join_key(condition, inner));
        if !key.as_ref().is_some_and(replaces_condition) {
            rest.push(Rc::clone(condition));
        }
        keys.extend(key);
    }

    let [outer, inner] = inputs;
    let probe_rows = outer.estimate.rows;
    let build_rows = inner.estimate.rows;
    let rows = cost::clamp_rows(if keys.is_empty() { probe_rows * build_rows } else { probe_rows.max(build_rows) });
    let estimate =
        cost::per_row(Estimate { rows, ..estimate_hash_join(outer.estimate, inner.estimate) }, cost::ROW, rows);
    let conditions = sort_by_cost(&rest);
    let join = HashJoin { join_type: JoinType::Full, outer, inner, keys, conditions, candidates: MatchCandidates::All };
    Ok(Node::new(NodeKind::HashJoin(join), estimate))
}
