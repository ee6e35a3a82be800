//! Finds another scan of a table if the cheapest one goes against a setting or against advice.

use super::{
    PathGoal,
    bounds::IndexMatch,
    index::{Index, IndexOrder},
    scan::{ScanCandidate, ScanPlanner},
};
use crate::{
    advice::{PlanMethod, Steering, Target},
    plan::Access,
};

impl PathGoal {
    /// Returns whether rows that are sorted by the first `presorted` keys need a disabled node to meet this goal.
    pub(crate) fn needs_disabled_node(&self, presorted: usize, steering: &Steering) -> bool {
        let can_hash = self.can_hash && !steering.disables(PlanMethod::HashAggregate);
        let can_sort_incrementally = presorted > 0 && !steering.disables(PlanMethod::IncrementalSort);
        steering.disables(PlanMethod::Sort) && presorted < self.order.len() && !can_hash && !can_sort_incrementally
    }
}

impl<'a> ScanPlanner<'a> {
    /// Returns `cheapest`, unless another scan of `target` needs fewer disabled nodes.
    pub(super) fn avoid_disabled_scan(&self, cheapest: ScanCandidate<'a>, target: &Target) -> ScanCandidate<'a> {
        let constraints = self.catalog.constraints();
        let goal = self.request.goal;
        let disabled_nodes = |candidate: &ScanCandidate| {
            usize::from(constraints.disables_scan(target, &self.table.table, &candidate.access))
                + usize::from(goal.needs_disabled_node(candidate.order.keys, constraints.steering))
        };
        if !constraints.steering.is_active() || disabled_nodes(&cheapest) == 0 {
            return cheapest;
        }

        // Advice counts for more than `enable_sort`, and a lookup by a unique key for more than any estimate.
        let rank = |candidate: &ScanCandidate| {
            let ignores_advice =
                constraints.scan_follows_advice(target, &self.table.table, &candidate.access) == Some(false);
            let cost = goal.cost(candidate.estimate, candidate.order.keys, self.catalog.estimator());
            (ignores_advice, disabled_nodes(candidate), !candidate.is_single_row(), cost)
        };

        let mut best = cheapest;
        for candidate in self.all_scans(target) {
            if rank(&candidate) < rank(&best) {
                best = candidate;
            }
        }
        best
    }

    /// Returns the scans of every kind, also those that are never the cheapest.
    fn all_scans(&self, target: &Target) -> Vec<ScanCandidate<'a>> {
        let primary = &self.table.indexes[0];
        let mut scans = vec![self.sequential_scan(), self.index_scan(primary, IndexMatch::new(primary, &self.clauses))];
        scans.extend(self.key_set_scan());

        let test_cost = self.conditions.iter().map(|condition| condition.cost).sum();
        if let Some((search, estimate)) = self.nearest_scan(self.request.goal, self.rows, test_cost) {
            scans.push(self.nearest_candidate(search, estimate));
        }

        let fetching_planner = ScanPlanner { allows_index_only: false, ..self.clone() };
        for index in &self.table.indexes[1..] {
            scans.extend(self.advised_or_useful_scan(index, target));
            scans.extend(fetching_planner.advised_or_useful_scan(index, target));
        }
        scans
    }

    /// As in PostgreSQL, no setting makes the planner read a whole index and then all rows. But advice does.
    fn advised_or_useful_scan(&self, index: &Index, target: &Target) -> Option<ScanCandidate<'a>> {
        if !self.has_all_rows(index.predicate.as_ref(), &[]) {
            return None;
        }

        let candidate = self.index_scan(index, IndexMatch::new(index, &self.clauses));
        let constraints = self.catalog.constraints();
        let is_advised = constraints.scan_follows_advice(target, &self.table.table, &candidate.access) == Some(true);
        if is_advised || matches!(&candidate.access, Access::Index(scan) if scan.is_index_only) {
            return Some(candidate);
        }
        self.secondary_scan(index)
    }

    /// Returns the forward scan of the whole table, which tests every condition on every row.
    fn sequential_scan(&self) -> ScanCandidate<'a> {
        let primary = &self.table.indexes[0];
        let unbounded_planner = ScanPlanner { clauses: Vec::new(), ..self.clone() };
        let mut candidate = unbounded_planner.index_scan(primary, IndexMatch::new(primary, &[]));

        if let Access::Index(scan) = &mut candidate.access
            && scan.is_backward
        {
            scan.is_backward = false;
            scan.is_ordered = false;
            candidate.order = IndexOrder::default();
        }
        candidate
    }
}
