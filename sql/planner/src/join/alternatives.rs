//! Counts the disabled nodes of the candidates for a join, and widens their choice if all of them are disabled.

use std::rc::Rc;

use catalog::error::SqlResult;

use super::{
    item_set::ItemSet,
    method::{JoinMethod, MethodChoice},
    search::{CandidateSet, JoinSearch, JoinStep},
};
use crate::{
    advice::{JoinStrategy, Target},
    constraints::JoinShape,
};

impl JoinMethod {
    /// Describes the join of `earlier_targets` with `added_targets` by this method.
    fn shape(&self, earlier_targets: &[Target], added_targets: &[Target]) -> JoinShape {
        let strategy = match self {
            JoinMethod::Loop { is_memoized: true, .. } => JoinStrategy::MemoizedLoop,
            JoinMethod::Loop { .. } => JoinStrategy::PlainLoop,
            JoinMethod::Materialize => JoinStrategy::MaterializedLoop,
            JoinMethod::HashInner | JoinMethod::HashOuter => JoinStrategy::Hash,
        };
        let [outer, inner] = if matches!(self, JoinMethod::HashOuter) {
            [added_targets, earlier_targets]
        } else {
            [earlier_targets, added_targets]
        };
        JoinShape { outer: outer.to_vec(), inner: inner.to_vec(), strategy }
    }
}

impl JoinSearch<'_> {
    /// Returns the candidates for the join `step` of one more relation to the relations `items`, whose plans are
    /// `outer`.
    pub(super) fn constrained_candidates(
        &mut self,
        items: &ItemSet,
        outer: &CandidateSet,
        step: &Rc<JoinStep>,
    ) -> SqlResult<CandidateSet> {
        let mut candidate_set = self.join_candidates(outer, step, MethodChoice::Promising)?;
        if !self.host.constraints().steering.is_active() || self.count_disabled_nodes(items, &mut candidate_set) {
            return Ok(candidate_set);
        }

        let mut candidate_set = self.join_candidates(outer, step, MethodChoice::All)?;
        self.count_disabled_nodes(items, &mut candidate_set);
        Ok(candidate_set)
    }

    /// Sets `disabled_nodes` of each candidate. Returns whether some candidate adds none to those of its outer plan.
    fn count_disabled_nodes(&self, items: &ItemSet, candidate_set: &mut CandidateSet) -> bool {
        let constraints = self.host.constraints();
        let targets = |item: usize| self.list.items[item].relation.targets();
        let earlier_targets = Vec::from_iter(items.iter().flat_map(targets));

        let mut has_enabled_join = false;
        for candidate in &mut candidate_set.candidates {
            let Some((outer, step, method)) = &candidate.join else { continue };
            let shape = method.shape(&earlier_targets, &targets(step.item));
            let added_nodes = constraints.join_violations(&shape) + constraints.disabled_nodes(&candidate.inner);
            has_enabled_join |= added_nodes == 0;

            let disabled_nodes = outer.disabled_nodes + added_nodes;
            Rc::make_mut(candidate).disabled_nodes = disabled_nodes;
        }
        has_enabled_join
    }
}
