//! The search for a join order: dynamic programming over sets of relations, called items (Selinger et al., 1979).
//!
//! With up to eight relations, the search is exhaustive. With more, it keeps only the cheapest partial joins of each
//! size. For very large joins it keeps just one, and so becomes greedy.

use std::{collections::BTreeMap, rc::Rc};

use catalog::error::{SqlError, SqlResult};

use super::{
    JoinHost,
    equivalence::as_mergeable_equality,
    graph::{JoinClause, JoinGraph},
    item_set::ItemSet,
    method::{JoinMethod, ParameterizedPlan},
    relation::JoinList,
};
use crate::{
    access::{Condition, Path, PathGoal, PathRequest, sort_by_cost},
    advice::Rule,
    cost,
    plan::{Estimate, Filter, JoinType, MatchCandidates, Node, NodeKind, Sort},
};

/// The work budget of the join order search. For `n` relations, the search keeps only the `SEARCH_EFFORT / n²` cheapest
/// partial joins of each size. Up to eight relations, that keeps them all.
const SEARCH_EFFORT: usize = 4500;
/// Costs within this factor count as equal; the join order written in the statement then wins.
const FUZZ: f64 = 1.01;
/// The minimum fraction of its rows that an anti join is assumed to keep. A query that searches for unmatched rows
/// usually finds some.
const LEAST_UNMATCHED: f64 = 0.1;

pub(super) struct JoinSearch<'a> {
    pub host: &'a mut dyn JoinHost,
    pub list: &'a mut JoinList,
    pub graph: JoinGraph,
    pub goal: &'a PathGoal,
    /// For each joined relation (item), its plans before any join.
    pub bases: Vec<BaseRelationPaths>,
    /// The estimate of each join clause.
    clause_estimates: Vec<ClauseEstimate>,
    /// A cache of the plans for a relation as the inner side of a join, keyed by the relation and the join clauses.
    pub lookups: BTreeMap<(usize, Vec<usize>), Rc<ParameterizedPlan>>,
}

/// The plans for reading one relation (item) before any join, with only the conditions on that relation.
pub(super) struct BaseRelationPaths {
    /// The candidate plans, each with the number of leading ORDER BY keys that its output is already sorted by. The
    /// first is the cheapest for reading all rows. Any others are better for the wanted order or LIMIT.
    pub plans: Vec<(Rc<Node>, usize)>,
    /// Whether the relation is known to yield at most one row.
    pub is_single: bool,
    pub is_volatile: bool,
}

struct ClauseEstimate {
    selectivity: f64,
    /// The numbers of distinct values of the two sides of a hashable equality.
    distinct: [f64; 2],
    /// For a hashable equality: the row count of the smaller of the two tables whose columns it compares.
    table_rows: f64,
    /// For a hashable equality: the share of all pairs of rows that it accepts, if both columns have the same frequent
    /// values. It is 0 without statistics.
    collision_share: f64,
}

/// One step of a join order: adds the relation `item` to those joined so far, by a method that is chosen separately.
pub(super) struct JoinStep {
    pub item: usize,
    pub join_type: JoinType,
    /// The join conditions of this step, as indexes into the graph's clauses.
    pub on: Vec<usize>,
    /// The conditions that filter the result of an outer join afterwards, as indexes into the graph's clauses.
    pub after: Vec<usize>,
}

/// A candidate plan that joins one set of relations (items).
#[derive(Clone)]
pub(super) struct JoinCandidate {
    /// The plan's topmost join: its outer input, the relation that it adds, and its method. `None` if the plan reads a
    /// single relation.
    pub join: Option<(Rc<JoinCandidate>, Rc<JoinStep>, JoinMethod)>,
    /// The plan of the relation that is joined last.
    pub inner: Rc<Node>,
    pub estimate: Estimate,
    pub presorted: usize,
    /// How often the plan goes against a setting or against advice. That counts before its cost.
    pub disabled_nodes: usize,
}

/// The candidate plans for joining one set of relations. A plan is kept only if no other is at least as good in both
/// cost and sort order.
pub(super) struct CandidateSet {
    pub rows: f64,
    pub is_single: bool,
    pub is_volatile: bool,
    pub candidates: Vec<Rc<JoinCandidate>>,
}

type JoinLevel = BTreeMap<ItemSet, CandidateSet>;

/// Returns the cheapest plan that joins all relations in `list`.
pub(super) fn plan(host: &mut dyn JoinHost, list: &mut JoinList, request: PathRequest) -> SqlResult<Path> {
    let graph = JoinGraph::new(list, request, host.estimator());
    let conditions = sort_by_cost(&graph.one_time);
    let mut search = JoinSearch {
        host,
        list,
        graph,
        goal: request.goal,
        bases: Default::default(),
        clause_estimates: Default::default(),
        lookups: Default::default(),
    };
    let mut path = if search.list.items.len() == 1 { search.plan_single_relation()? } else { search.plan_joins()? };

    if !conditions.is_empty() {
        let estimate = path.node.estimate;
        let input = path.node;
        path.node = Node::new(NodeKind::Filter(Filter { input, conditions, is_one_time: true }), estimate);
    }
    Ok(path)
}

impl CandidateSet {
    fn add(&mut self, new: Rc<JoinCandidate>, goal: &PathGoal) {
        let is_as_good = |one: &JoinCandidate, other: &JoinCandidate| {
            let is_as_cheap = one.estimate.total <= other.estimate.total * FUZZ
                && (goal.rows.is_none() || one.estimate.startup <= other.estimate.startup * FUZZ);
            one.presorted >= other.presorted
                && if one.disabled_nodes == other.disabled_nodes {
                    is_as_cheap
                } else {
                    one.disabled_nodes < other.disabled_nodes
                }
        };
        if !self.candidates.iter().any(|candidate| is_as_good(candidate, &new)) {
            self.candidates.retain(|candidate| !is_as_good(&new, candidate));
            self.candidates.push(new);
        }
    }
}

impl JoinSearch<'_> {
    pub fn conditions(&self, clauses: &[usize]) -> Vec<Rc<Condition>> {
        clauses.iter().map(|at| Rc::clone(&self.graph.clauses[*at].condition)).collect()
    }

    /// Returns the conditions on the relation `item` alone, followed by the join `clauses`.
    fn item_conditions(&self, item: usize, clauses: &[usize]) -> Vec<Rc<Condition>> {
        let of_joins = clauses.iter().map(|at| &self.graph.clauses[*at].condition);
        self.graph.vertices[item].restrictions.iter().chain(of_joins).cloned().collect()
    }

    /// Plans one relation of the join with its own conditions, plus the pushed-down join `clauses`.
    pub fn plan_item(&mut self, item: usize, clauses: &[usize], goal: &PathGoal) -> SqlResult<Path> {
        let conditions = self.item_conditions(item, clauses);
        self.list.items[item]
            .relation
            .plan(self.host, PathRequest { conditions: &conditions, needed: &self.graph.needed, goal })
    }

    /// Returns whether at most one row of the relation `item` satisfies its own conditions and the join `clauses`.
    pub fn is_unique(&self, item: usize, clauses: &[usize]) -> bool {
        self.list.items[item].relation.is_unique_for(&self.item_conditions(item, clauses), self.host.estimator())
    }

    pub fn may_plan_again(&self, item: usize) -> bool {
        self.list.items[item].relation.is_table() || self.host.estimator().try_count_alternative()
    }

    fn plan_single_relation(&mut self) -> SqlResult<Path> {
        let (goal, reach) = self.graph.goal_for(0, self.goal, self.host.estimator());
        let Path { node, presorted } = self.plan_item(0, &[], &goal)?;
        Ok(Path { node, presorted: reach[presorted.min(goal.order.len())] })
    }

    fn plan_joins(&mut self) -> SqlResult<Path> {
        let count = self.list.items.len();
        self.bases = (0..count).map(|item| self.base_paths(item)).collect::<SqlResult<_>>()?;
        self.clause_estimates = self.graph.clauses.iter().map(|clause| self.clause_estimate(clause)).collect();

        let mut level = JoinLevel::from_iter(
            (0..count).filter_map(|item| Some((ItemSet::default().with(item), self.initial_candidates(item)?))),
        );
        level = self.keep_cheapest(level, (SEARCH_EFFORT / count).max(1));
        for _ in 1..count {
            let mut next = JoinLevel::new();
            for (items, outer) in &level {
                self.extend(items, outer, &mut next)?;
            }
            level = self.keep_cheapest(next, (SEARCH_EFFORT / count.pow(2)).max(1));
        }

        let candidates = level.values().flat_map(|all| &all.candidates);
        let best = candidates.min_by_key(|candidate| self.rank(candidate, candidate.estimate));
        let best = best.ok_or_else(|| SqlError::internal("the relations of a join read each other"))?;
        Ok(Path { node: self.build(best), presorted: best.presorted })
    }

    /// Returns the key by which candidates are sorted, the best first: the disabled nodes, then the cost of `estimate`.
    fn rank(&self, candidate: &JoinCandidate, estimate: Estimate) -> (usize, u64) {
        let needs_disabled_node = self.goal.needs_disabled_node(candidate.presorted, self.host.constraints().steering);
        let cost = self.goal.cost(estimate, candidate.presorted, self.host.estimator());
        // Positive floats sort like their bit patterns.
        (candidate.disabled_nodes + usize::from(needs_disabled_node), cost.to_bits())
    }

    fn base_paths(&mut self, item: usize) -> SqlResult<BaseRelationPaths> {
        let (goal, reach) = self.graph.goal_for(item, self.goal, self.host.estimator());
        let relation = &self.list.items[item].relation;
        let vertex = &self.graph.vertices[item];
        let is_volatile = relation.is_volatile || vertex.restrictions.iter().any(|condition| condition.is_volatile);
        let is_single = self.is_unique(item, &[]);
        let has_goal = vertex.join_type == JoinType::Inner && (goal.rows.is_some() || !goal.order.is_empty());
        let follows_goal = has_goal && !is_single && relation.follows_goals() && self.may_plan_again(item);

        let cheapest = Rc::new(self.plan_item(item, &[], &PathGoal::default())?.node);
        let mut plans = vec![(cheapest, reach[if is_single { goal.order.len() } else { 0 }])];
        if follows_goal {
            let Path { node, presorted } = self.plan_item(item, &[], &goal)?;
            plans.push((Rc::new(node), reach[presorted.min(goal.order.len())]));
            // With a LIMIT, also try sorting this relation before the joins. They can then stop after the first rows.
            let keys = goal.sort_keys(&self.graph.needed);
            if presorted == 0 && goal.rows.is_some() && !keys.is_empty() {
                let input = Node::clone(&plans[0].0);
                let sorted = reach[keys.len()];
                let estimate = cost::sort(input.estimate, None);
                plans.push((Rc::new(Node::new(NodeKind::Sort(Sort { input, keys, presorted }), estimate)), sorted));
            }
        }
        Ok(BaseRelationPaths { plans, is_single, is_volatile })
    }

    fn base_rows(&self, item: usize) -> f64 {
        cost::clamp_rows(self.bases[item].plans[0].0.estimate.rows)
    }

    /// Estimates a join clause's selectivity. An operand without statistics is assumed to be unique in its relation.
    fn clause_estimate(&self, clause: &JoinClause) -> ClauseEstimate {
        let estimator = self.host.estimator();
        let expr = clause.condition.expr();
        let Some(sides) = clause.sides.as_ref().filter(|sides| sides.iter().all(|side| !side.is_empty())) else {
            // A condition such as `b.x IS NULL` after a left join also matches the NULL-extended rows, which the column
            // statistics do not count. So keep a minimum selectivity.
            let least = if clause.items.only().is_some() { LEAST_UNMATCHED } else { 0.0 };
            let selectivity = estimator.selectivity(std::slice::from_ref(expr)).max(least);
            return ClauseEstimate { selectivity, distinct: [1.0; 2], table_rows: 1.0, collision_share: 0.0 };
        };

        let [left, right] = [0, 1].map(|at: usize| {
            let rows = sides[at].iter().map(|item| self.base_rows(item)).fold(1.0, f64::max);
            estimator
                .source_estimate(Vec::from_iter(expr.children())[at])
                .map_or((rows, rows), |origin| (origin.distinct, origin.table_rows))
        });
        let collision_share = |side| estimator.source_estimate(side).map_or(0.0, |origin| origin.collision_share);
        ClauseEstimate {
            collision_share: expr.children().into_iter().map(collision_share).fold(1.0, f64::min),
            selectivity: 1.0 / left.0.max(right.0),
            distinct: [left.0, right.0],
            table_rows: left.1.min(right.1),
        }
    }

    /// Returns the plans whose join order starts with the relation `item`; `None` if it cannot come first. The right
    /// side of a semi join can come first if it is deduplicated.
    fn initial_candidates(&mut self, item: usize) -> Option<CandidateSet> {
        let vertex = &self.graph.vertices[item];
        let BaseRelationPaths { is_single, is_volatile, .. } = &self.bases[item];
        let mut set =
            CandidateSet { rows: 1.0, is_single: *is_single, is_volatile: *is_volatile, candidates: Vec::new() };

        let is_key = |at: &usize| {
            let clause = &self.graph.clauses[*at];
            clause.on_of == Some(item)
                && clause.side_of(item).is_some()
                && as_mergeable_equality(&clause.condition).is_some()
        };
        let plans = match vertex.join_type {
            _ if !vertex.lateral.is_empty() => return None,
            JoinType::Inner => self.bases[item].plans.clone(),
            JoinType::Semi if !vertex.clauses.is_empty() && vertex.clauses.iter().all(is_key) => {
                vec![(Rc::new(self.deduplicate_inner(item)), 0)]
            }
            _ => return None,
        };

        set.rows = cost::clamp_rows(plans[0].0.estimate.rows);
        for (inner, presorted) in plans {
            let disabled_nodes = self.host.constraints().disabled_nodes(&inner);
            let candidate = JoinCandidate { join: None, estimate: inner.estimate, inner, presorted, disabled_nodes };
            set.add(Rc::new(candidate), self.goal);
        }
        Some(set)
    }

    /// Describes the join of the relation `item` to the already joined relations `outer`. Returns `None` if `item` is
    /// among them, or if it depends on a relation that is not joined yet.
    fn step(&self, outer: &ItemSet, item: usize) -> Option<JoinStep> {
        let vertex = &self.graph.vertices[item];
        let all = outer.clone().with(item);
        if outer.contains(item) || !vertex.lateral.is_subset(outer) {
            return None;
        }

        let mut step = JoinStep { item, join_type: vertex.join_type, on: Vec::new(), after: Vec::new() };
        for at in vertex.clauses.iter().copied() {
            let JoinClause { items, on_of, equivalence, .. } = &self.graph.clauses[at];
            let is_implied = equivalence.is_some()
                && step.on.iter().any(|clause_index| self.graph.clauses[*clause_index].equivalence == *equivalence);
            match (items.is_subset(&all), *on_of == Some(item)) {
                (false, true) => return None,
                (true, false) if vertex.join_type != JoinType::Inner => step.after.push(at),
                (true, _) if !is_implied => step.on.push(at),
                _ => {}
            }
        }
        Some(step)
    }

    /// Extends the partial join `items` by each remaining relation in turn, and adds the resulting plans to `next`. A
    /// cross join is considered only if one side has a single row, if no other join is possible, or if advice may
    /// ask for it.
    fn extend(&mut self, items: &ItemSet, outer: &CandidateSet, next: &mut JoinLevel) -> SqlResult<()> {
        self.host.check_interrupts()?;
        let mut steps = Vec::from_iter((0..self.bases.len()).filter_map(|item| self.step(items, item)));
        let is_linked = |step: &JoinStep| {
            !step.on.is_empty() || !self.graph.vertices[step.item].lateral.is_empty() || self.bases[step.item].is_single
        };
        let has_advised_order = self.host.constraints().steering.rules().any(|rule| matches!(rule, Rule::JoinOrder(_)));
        if !outer.is_single && !has_advised_order && steps.iter().any(is_linked) {
            steps.retain(is_linked);
        }

        for step in steps {
            let joined_items = items.clone().with(step.item);
            let mut joined = self.constrained_candidates(items, outer, &Rc::new(step))?;
            let candidates = std::mem::take(&mut joined.candidates);
            let rows = joined.rows;
            let is_single = joined.is_single;

            let set = next.entry(joined_items).or_insert(joined);
            set.rows = set.rows.min(rows);
            set.is_single |= is_single;
            for candidate in candidates {
                set.add(candidate, self.goal);
            }
        }
        Ok(())
    }

    /// Returns how many inner rows with an equal key a hash join for `step` tests per outer row, beyond the first. It is
    /// 0 if the keys are the only conditions, because each such row is then a result.
    pub fn surplus_tests(&self, step: &JoinStep) -> f64 {
        let is_key = |at: &&usize| self.graph.clauses[**at].side_of(step.item).is_some();
        if step.on.iter().all(|at| is_key(&at)) || self.match_candidates(step) != MatchCandidates::All {
            return 0.0;
        }

        let share: f64 = step.on.iter().filter(is_key).map(|at| self.clause_estimates[*at].collision_share).product();
        (self.base_rows(step.item) * share - 1.0).max(0.0)
    }

    /// Returns the estimated number of rows that the join `step` produces per outer row.
    pub fn fanout(&self, step: &JoinStep, is_unique: bool) -> f64 {
        let mut key_selectivity = 1.0_f64;
        let mut other_selectivity = 1.0_f64;
        let mut matched_share = 1.0_f64;
        let mut rarest = 1.0_f64;
        let mut table_rows = f64::INFINITY;

        for (clause, statistics) in step.on.iter().map(|at| (&self.graph.clauses[*at], &self.clause_estimates[*at])) {
            let Some(side) = clause.side_of(step.item) else {
                other_selectivity *= statistics.selectivity;
                continue;
            };
            key_selectivity *= statistics.selectivity;
            rarest = rarest.min(statistics.selectivity);
            table_rows = table_rows.min(statistics.table_rows);
            matched_share = matched_share.min(statistics.distinct[side] / statistics.distinct[1 - side]);
        }

        // Several join equalities usually form one multi-column foreign key, so they are not independent. Assume that
        // together they match about one of the referenced table's `table_rows` rows, not fewer.
        let matches = self.base_rows(step.item) * key_selectivity.max(rarest.min(1.0 / table_rows)) * other_selectivity;
        let matches = if is_unique { matches.min(1.0) } else { matches };
        let joined = match step.join_type {
            JoinType::Left => matches.max(1.0),
            JoinType::Semi => matches.min(matched_share),
            JoinType::Anti => (1.0 - matches.min(matched_share)).max(LEAST_UNMATCHED),
            _ => matches,
        };
        step.after.iter().fold(joined, |rows, at| rows * self.clause_estimates[*at].selectivity)
    }

    /// Prunes the partial joins of one size to the `count` cheapest. Before that, all plans that join the same
    /// relations get the same row estimate.
    fn keep_cheapest(&self, mut level: JoinLevel, count: usize) -> JoinLevel {
        for set in level.values_mut() {
            for candidate in &mut set.candidates {
                Rc::make_mut(candidate).estimate.rows = set.rows;
            }
        }
        if level.len() <= count {
            return level;
        }

        let mut sets = Vec::from_iter(level);
        sets.sort_by_cached_key(|(_, set)| {
            // Rank each partial join by its cost plus one key lookup per result row, as a rough cost of the remaining
            // joins.
            let rank = |candidate: &Rc<JoinCandidate>| {
                self.rank(candidate, cost::per_row(candidate.estimate, cost::GET, set.rows))
            };
            set.candidates.iter().map(rank).min()
        });
        sets.into_iter().take(count).collect()
    }
}
