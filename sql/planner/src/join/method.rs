//! Chooses how to execute one join (nested loop or hash join), and estimates the cost of each method.

use std::rc::Rc;

use catalog::error::SqlResult;

use super::search::{CandidateSet, JoinCandidate, JoinSearch, JoinStep};
use crate::{
    access::{Path, PathGoal},
    advice::PlanMethod,
    columns::Columns,
    cost::{self, BYTE, HASH_BUILD, HASH_PROBE, ROW},
    plan::{Estimate, JoinType, Node, NodeKind},
};

/// The average number of outer rows in a lookup join's batch.
const BATCH_ROWS: f64 = 512.0;
/// The minimum number of outer rows per distinct join key at which caching the inner rows (Memoize) pays off.
const MEMOIZE_FROM_REPEATS: f64 = 4.0;
/// The minimum number of outer rows assumed when costing a nested loop over a materialized inner side. This is a safety
/// margin: such a join becomes very slow if the outer rows are underestimated.
const LEAST_RESCANS: f64 = 4.0;

#[derive(Clone)]
pub(super) enum JoinMethod {
    /// The inner plan runs for each outer row.
    Loop {
        /// The join clauses that are pushed down into the inner plan.
        pushed: Rc<[usize]>,
        is_batched: bool,
        is_memoized: bool,
    },
    /// The inner plan runs once, and its rows are stored.
    Materialize,
    HashInner,
    HashOuter,
}

/// The join methods that are costed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MethodChoice {
    /// Those that can be the cheapest, and that stay bearable if the rows are underestimated.
    Promising,
    /// All that give the right rows. A setting or advice may rule the promising ones out.
    All,
}

/// The cached result of planning a relation as the inner side of a nested loop, for one set of join clauses.
pub(super) struct ParameterizedPlan {
    /// Whether an outer row has at most one match.
    is_unique: bool,
    /// The parameterized plan for one outer row; `None` if it would read as much as the unparameterized plan.
    plan: Option<Rc<Node>>,
    pushed_clauses: Rc<[usize]>,
    /// The estimated number of distinct values of the outer columns by which `plan` is parameterized.
    outer_values: f64,
}

/// An inner plan that returns its rows in the wanted order. If the outer side has only one row, the join's result is in
/// that order too.
struct SortedInnerPlan {
    plan: Rc<Node>,
    pushed_clauses: Rc<[usize]>,
    /// The number of leading keys of the wanted order by which the plan is sorted.
    presorted: usize,
}

/// Estimates a hash join, excluding the cost of its conditions and its output rows.
pub(super) fn estimate_hash_join(probe: Estimate, build: Estimate) -> Estimate {
    let built = build.total + build.rows * HASH_BUILD;
    let total = built + probe.total + probe.rows * HASH_PROBE;
    Estimate { rows: probe.rows, width: probe.width + build.width, startup: built + probe.startup, total }
}

/// Returns the number of row pairs from which the cost of a nested loop over a materialized inner side is computed.
///
/// The count is slightly biased, so that a cross join picks the same outer side as PostgreSQL and returns rows in the
/// same order. PostgreSQL's outer side is the smaller input if both are functions, and otherwise the larger one.
fn materialized_row_pairs(outer_rows: f64, inner: &Node, step: &JoinStep) -> f64 {
    match *inner.kind {
        NodeKind::FunctionScan(_) if step.on.is_empty() => outer_rows * (inner.estimate.rows + 1.0),
        _ => (outer_rows.max(LEAST_RESCANS) + 1.0) * inner.estimate.rows,
    }
}

impl JoinStep {
    /// Returns the number of inner rows needed per outer row: one for a semi or anti join, otherwise all (`None`).
    fn wanted_rows(&self) -> Option<f64> {
        matches!(self.join_type, JoinType::Semi | JoinType::Anti).then_some(1.0)
    }
}

impl JoinSearch<'_> {
    /// Returns all candidate plans that join one more relation, described by `step`, to the already joined relations
    /// `outer`.
    pub(super) fn join_candidates(
        &mut self,
        outer: &CandidateSet,
        step: &Rc<JoinStep>,
        choice: MethodChoice,
    ) -> SqlResult<CandidateSet> {
        let sorted = if outer.is_single { self.plan_sorted_lookup(step)? } else { None };
        let lookup = self.plan_lookup(step)?;
        let tries_all = choice == MethodChoice::All;

        let base = &self.bases[step.item];
        let clauses = || step.on.iter().chain(&step.after).map(|at| &self.graph.clauses[*at]);
        let rows = cost::clamp_rows(outer.rows * self.fanout(step, lookup.is_unique));
        let test_cost = clauses().fold(ROW, |sum, clause| sum + clause.condition.cost);
        let is_lateral = !self.graph.vertices[step.item].lateral.is_empty();
        let has_keys = step.on.iter().any(|at| self.graph.clauses[*at].side_of(step.item).is_some());
        let surplus_tests = if has_keys && !lookup.is_unique { self.surplus_tests(step) } else { 0.0 };
        let rejection_cost = (outer.rows * surplus_tests - rows).max(0.0) * test_cost;

        let mut candidates = Vec::new();
        for left in &outer.candidates {
            let mut add = |method, inner: &Rc<Node>, startup: f64, total: f64, presorted| {
                let width = left.estimate.width + step.wanted_rows().map_or(inner.estimate.width, |_| 0.0);
                let estimate =
                    Estimate { rows, width, startup, total: total.max(startup) + rows * (test_cost + width * BYTE) };
                let join = Some((Rc::clone(left), Rc::clone(step), method));
                candidates.push(Rc::new(JoinCandidate {
                    join,
                    inner: Rc::clone(inner),
                    estimate,
                    presorted,
                    disabled_nodes: 0,
                }));
            };

            let outer_estimate = left.estimate;
            let cheapest = &base.plans[0].0;
            if let Some(inner) = &lookup.plan {
                let startup = outer_estimate.startup + inner.estimate.startup;
                for (method, run) in self.lookup_joins(outer, step, &lookup, inner, choice).into_iter().flatten() {
                    add(method, inner, startup, outer_estimate.total + run, left.presorted);
                }
            }

            if let Some(SortedInnerPlan { plan, pushed_clauses: pushed, presorted }) = &sorted {
                let method = JoinMethod::Loop { pushed: Rc::clone(pushed), is_batched: false, is_memoized: false };
                let startup = outer_estimate.total + plan.estimate.startup;
                let total = outer_estimate.total + plan.estimate.total;
                add(method, plan, startup, total, left.presorted.max(*presorted));
            }

            if outer.is_single {
                for (inner, presorted) in &base.plans {
                    let method = JoinMethod::Loop { pushed: Rc::default(), is_batched: false, is_memoized: false };
                    let run = inner.estimate.total + inner.estimate.rows * test_cost;
                    let presorted = left.presorted.max(if step.join_type == JoinType::Inner { *presorted } else { 0 });
                    let first = cost::for_rows(inner.estimate, Some(inner.estimate.rows / rows));
                    add(method, inner, outer_estimate.total + first, outer_estimate.total + run, presorted);
                }
            } else if tries_all && !is_lateral && !base.is_volatile {
                let method = JoinMethod::Loop { pushed: Rc::default(), is_batched: false, is_memoized: false };
                let run = outer.rows * (cheapest.estimate.total + cheapest.estimate.rows * test_cost);
                let startup = outer_estimate.startup + cheapest.estimate.startup;
                add(method, cheapest, startup, outer_estimate.total + run, left.presorted);
            }

            if !is_lateral && (tries_all || !outer.is_single) {
                let inner = cheapest.estimate;
                if has_keys {
                    let hashed = estimate_hash_join(outer_estimate, inner);
                    add(JoinMethod::HashInner, cheapest, hashed.startup, hashed.total + rejection_cost, 0);
                }
                if has_keys && step.wanted_rows().is_none() {
                    let hashed = estimate_hash_join(inner, outer_estimate);
                    add(JoinMethod::HashOuter, cheapest, hashed.startup, hashed.total + rejection_cost, 0);
                }
                if tries_all || !has_keys || (left.presorted > 0 && self.goal.rows.is_some()) {
                    let first = if step.on.is_empty() { inner.startup } else { inner.total };
                    let run = inner.total + materialized_row_pairs(outer.rows, cheapest, step) * test_cost;
                    add(
                        JoinMethod::Materialize,
                        cheapest,
                        outer_estimate.startup + first,
                        outer_estimate.total + run,
                        left.presorted,
                    );
                }
            }
        }

        let is_single = outer.is_single && (lookup.is_unique || step.wanted_rows().is_some());
        let is_volatile = outer.is_volatile || base.is_volatile || clauses().any(|clause| clause.condition.is_volatile);
        Ok(CandidateSet { rows, is_single, is_volatile, candidates })
    }

    /// Costs a nested loop whose `inner` plan looks rows up by the outer row's values. Returns the loop without
    /// and with Memoize, as far as `choice` has them, each with the total cost of all lookups.
    fn lookup_joins(
        &self,
        outer: &CandidateSet,
        step: &JoinStep,
        lookup: &ParameterizedPlan,
        inner: &Node,
        choice: MethodChoice,
    ) -> [Option<(JoinMethod, f64)>; 2] {
        let is_repeated = !outer.is_single && !self.bases[step.item].is_volatile;
        let shared = if is_repeated && !outer.is_volatile { cost::batchable_cost(inner) } else { 0.0 };
        let each = (cost::for_rows(inner.estimate, step.wanted_rows()) - shared).max(shared.min(cost::GET));

        let wanted_rows = self.goal.rows.map_or(outer.rows, |rows| rows.min(outer.rows));
        let memoize_pays = is_repeated
            && each >= cost::GET
            && wanted_rows >= MEMOIZE_FROM_REPEATS * lookup.outer_values
            && !self.host.constraints().steering.disables(PlanMethod::Memoize);

        let join = |is_memoized: bool, runs: f64, cache_cost: f64| {
            let pushed = Rc::clone(&lookup.pushed_clauses);
            let method = JoinMethod::Loop { pushed, is_batched: shared > 0.0, is_memoized };
            (method, shared * (1.0 + runs / BATCH_ROWS) + runs * each + cache_cost)
        };
        let tries_all = choice == MethodChoice::All;
        let may_memoize = memoize_pays || (tries_all && is_repeated);
        [
            (tries_all || !memoize_pays).then(|| join(false, outer.rows, 0.0)),
            may_memoize.then(|| join(true, lookup.outer_values.min(outer.rows), outer.rows * HASH_BUILD)),
        ]
    }

    /// Plans an index lookup into the table that `step` joins, such that it returns its rows in the wanted order.
    /// Returns `None` if there is no row limit, or if the relation is not a table with a suitable index.
    fn plan_sorted_lookup(&mut self, step: &JoinStep) -> SqlResult<Option<SortedInnerPlan>> {
        let relation = &self.list.items[step.item].relation;
        if self.goal.rows.is_none() || step.wanted_rows().is_some() || !relation.is_table() {
            return Ok(None);
        }

        let (goal, reach) = self.graph.goal_for(step.item, self.goal, self.host.estimator());
        let is_usable = |at: &usize| relation.can_use(&self.graph.clauses[*at].condition);
        let pushed: Rc<[usize]> = step.on.iter().copied().filter(is_usable).collect();
        if goal.order.is_empty() || pushed.is_empty() {
            return Ok(None);
        }

        let Path { node, presorted: keys } = self.plan_item(step.item, &pushed, &goal)?;
        Ok((keys > 0).then(|| SortedInnerPlan {
            plan: Rc::new(node),
            pushed_clauses: pushed,
            presorted: reach[keys.min(goal.order.len())],
        }))
    }

    fn plan_lookup(&mut self, step: &JoinStep) -> SqlResult<Rc<ParameterizedPlan>> {
        let item = step.item;
        let key = (item, step.on.clone());
        if let Some(cached) = self.lookups.get(&key) {
            return Ok(Rc::clone(cached));
        }

        let relation = &self.list.items[item].relation;
        let whole = Rc::clone(&self.bases[item].plans[0].0);
        let mut pushed = step.on.clone();
        pushed.retain(|at| relation.can_use(&self.graph.clauses[*at].condition));
        let mut plan = None;
        if !pushed.is_empty() && self.may_plan_again(item) {
            // Look rows up for each outer row only if one lookup is cheaper than reading the whole relation. For a
            // subquery it must cost less than half: a smaller gain suggests that each lookup would still run the entire
            // subquery.
            let gain = if relation.is_table() { 1.0 } else { 2.0 };
            let node =
                self.plan_item(item, &pushed, &PathGoal { rows: step.wanted_rows(), ..PathGoal::default() })?.node;
            let without_trips = |node: &Node| node.estimate.total - cost::batchable_cost(node);
            let constraints = self.host.constraints();
            if (constraints.disabled_nodes(&node), without_trips(&node) * gain)
                < (constraints.disabled_nodes(&whole), without_trips(&whole))
            {
                plan = Some(Rc::new(node));
            }
        }
        if plan.is_none() {
            pushed.clear();
            if !self.graph.vertices[item].lateral.is_empty() {
                plan = Some(whole);
            }
        }

        let relation = &self.list.items[item].relation;
        let read =
            pushed.iter().flat_map(|at| &self.graph.clauses[*at].condition.columns).chain(&relation.outer_columns);
        let outer_columns = &Columns::from_iter(read.copied()) - &relation.columns;

        // As in PostgreSQL, memoize only if the distinct counts come from real statistics.
        let estimator = self.host.estimator();
        let is_measured = outer_columns.iter().all(|column| estimator.is_analyzed(*column));
        let outer_values =
            if is_measured { estimator.distinct_combinations(outer_columns, 1.0) } else { f64::INFINITY };

        let lookup = Rc::new(ParameterizedPlan {
            is_unique: self.is_unique(item, &step.on),
            plan,
            pushed_clauses: pushed.into(),
            outer_values,
        });
        self.lookups.insert(key, Rc::clone(&lookup));
        Ok(lookup)
    }
}
