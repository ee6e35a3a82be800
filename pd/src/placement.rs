//! Chooses the stores for a region's replicas and leader.

use proto::StoreId;

use crate::{
    cluster::RegionView,
    operator::{Kind, Plan, Step, safety},
    rules::LABEL_LEVELS,
    scheduling_view::{SchedulingView, StoreStats},
};

/// How poorly a set of stores is spread over failure domains. For each label level (zone, rack, …), widest first, it
/// counts the pairs of stores with the same label value. Lower is better, and scores compare lexicographically: a
/// shared zone is worse than any number of shared racks.
pub type IsolationScore = [usize; LABEL_LEVELS];

/// Counts, for each label level (zone, rack, …), the pairs of `stores` that share a value. Lower is better.
pub fn crowding(scheduling_view: &SchedulingView<'_>, stores: impl IntoIterator<Item = StoreId>) -> IsolationScore {
    isolation_score(&Vec::from_iter(stores.into_iter().filter_map(|store| scheduling_view.site(store))))
}

fn isolation_score(sites: &[&StoreStats]) -> IsolationScore {
    let add = |sum: IsolationScore, more: IsolationScore| std::array::from_fn(|level| sum[level] + more[level]);
    (0..sites.len()).map(|at| shared_label_counts(&sites[..at], sites[at])).fold(IsolationScore::default(), add)
}

/// Counts, for each label level (zone, rack, …), how many stores in `others` have the same label value as `new`.
fn shared_label_counts(others: &[&StoreStats], new: &StoreStats) -> IsolationScore {
    let sharing = |level: usize| others.iter().filter(|other| other.labels[level] == new.labels[level]).count();
    std::array::from_fn(|level| new.labels[level].map_or(0, |_| sharing(level)))
}

/// Greedily picks `replicas` of the candidate stores `open`, spread over failure domains (zones, racks, …). Each pick
/// shares the fewest domains with the earlier picks. Ties go to the earlier candidate.
pub fn spread(mut open: Vec<&StoreStats>, replicas: usize) -> Vec<&StoreStats> {
    let mut chosen = Vec::new();
    while chosen.len() < replicas
        && let Some(at) = (0..open.len()).min_by_key(|at| shared_label_counts(&chosen, open[*at]))
    {
        chosen.push(open.remove(at));
    }
    chosen
}

/// Returns the best isolation score that `replicas` replicas can reach on the candidate stores `open`. It is the score
/// of the stores that [`spread`] picks.
pub fn least_crowding(open: Vec<&StoreStats>, replicas: usize) -> IsolationScore {
    isolation_score(&spread(open, replicas))
}

/// Returns the best allowed store for a new replica of the region. `kept_stores` are the stores whose replicas stay,
/// and `taken_stores` those that must not be picked.
///
/// If no store in `kept_stores` matches the leader preference, stores that match it come first. Next comes the store
/// that shares the fewest failure domains with `kept_stores`, then one that has a learner, and then the one with
/// the least data.
pub fn best_store(
    scheduling_view: &SchedulingView<'_>,
    view: &RegionView,
    kept_stores: &[StoreId],
    taken_stores: &[StoreId],
) -> Option<StoreId> {
    let eligibility = scheduling_view.eligibility(view);
    let has_preferred = eligibility.prefers_any(kept_stores);
    let kept_sites = Vec::from_iter(kept_stores.iter().filter_map(|store| scheduling_view.site(*store)));

    let fits = |s: &&StoreStats| {
        let is_able = match view.learners().find(|peer| peer.store == s.store) {
            Some(learner) => scheduling_view.may_promote(view, learner),
            None => scheduling_view.may_arrive(s) && eligibility.allows(s.store),
        };
        is_able && !taken_stores.contains(&s.store)
    };
    let cost = |s: &&StoreStats| {
        let lacks_preferred = !has_preferred && !eligibility.prefers(s.store);
        let learner = view.region.peer_on(s.store);
        let catch_up_cost = (learner.is_none(), learner.is_some_and(|peer| !view.is_caught_up(&peer)));
        (lacks_preferred, shared_label_counts(&kept_sites, s), catch_up_cost, s.weight, s.replicas, s.store)
    };
    scheduling_view.sites().filter(fits).min_by_key(cost).map(|s| s.store)
}

/// Returns the best store for the region's next leader, among its live, caught-up voters outside `leaving`. Stores that
/// match the policy's leader preference rank first, then those that match its constraints. Ties go to the store with
/// the fewest leaders.
pub fn best_leader(scheduling_view: &SchedulingView<'_>, view: &RegionView, leaving: &[StoreId]) -> Option<StoreId> {
    let live = |store| scheduling_view.is_live(store);
    let eligibility = scheduling_view.eligibility(view);
    let fits = |store: &StoreId| {
        scheduling_view.site(*store).is_some_and(StoreStats::takes_leaders) && !leaving.contains(store)
    };
    view.voters()
        .filter(|p| view.is_caught_up(p) && safety::is_live(view, p, &live))
        .map(|p| p.store)
        .filter(fits)
        .min_by_key(|s| {
            let has_wrong_clock = scheduling_view.cluster.clock_bars_leader(view.id(), *s);
            let leaders = scheduling_view.site(*s).map(|s| s.leaders);
            (has_wrong_clock, !eligibility.prefers(*s), !eligibility.allows(*s), leaders, *s)
        })
}

/// Returns the steps that replace the peers on `leaving` by peers on `arriving`: add learners, move the leader off a
/// leaving store, swap the voters in one joint change, remove the old peers. `None` if no peer can take over as leader.
/// A learner that is on one of `arriving` already is promoted.
pub fn replace(
    scheduling_view: &SchedulingView<'_>,
    view: &RegionView,
    arriving: &[StoreId],
    leaving: &[StoreId],
) -> Option<Vec<Step>> {
    let new_stores = arriving.iter().copied().filter(|store| !view.is_on(*store));
    let mut steps = Vec::from_iter(new_stores.map(|store| Step::AddLearner { store, peer: proto::PeerId(0) }));
    if view.leader.is_some_and(|l| leaving.contains(&l.store)) {
        let eligibility = scheduling_view.eligibility(view);
        let preferred = arriving.iter().copied().find(|store| eligibility.prefers(*store));
        match best_leader(scheduling_view, view, leaving).filter(|to| eligibility.prefers(*to) || preferred.is_none()) {
            Some(to) => steps.push(Step::TransferLeader { to }),
            // No suitable existing replica can take over as leader. So promote the new replicas to voters first, and
            // then transfer the leadership to one of them.
            None => {
                let to = preferred.or(arriving.first().copied())?;
                steps.push(Step::Joint { promote: arriving.to_vec(), demote: vec![] });
                steps.push(Step::TransferLeader { to });
            }
        }
    }

    let votes = |s: &&StoreId| view.voters().any(|p| p.store == **s);
    let demote: Vec<_> = leaving.iter().filter(votes).copied().collect();
    let promoted = steps.iter().any(|s| matches!(s, Step::Joint { .. }));
    let promote = if promoted { vec![] } else { arriving.to_vec() };
    if !promote.is_empty() || !demote.is_empty() {
        steps.push(Step::Joint { promote, demote });
    }
    steps.extend(leaving.iter().map(|&store| Step::Remove { store }));
    Some(steps)
}

/// Builds a plan for the region at its current epoch.
pub fn plan(view: &RegionView, kind: Kind, rule: &'static str, steps: Vec<Step>, reason: String) -> Plan {
    Plan { region: view.id(), epoch: view.epoch(), kind, steps, step_limit_ms: None, rule, reason }
}

/// Returns whether moving the replica from `from` to `to` obeys the placement policy and does not put more replicas
/// into one failure domain.
pub(crate) fn may_move(scheduling_view: &SchedulingView<'_>, view: &RegionView, from: StoreId, to: StoreId) -> bool {
    if view.has_voter_on(to) {
        return false;
    }
    let stores = Vec::from_iter(view.voter_stores());
    let after = stores.iter().map(|store| if *store == from { to } else { *store });
    scheduling_view.eligibility(view).permits_move(&stores, from, to)
        && crowding(scheduling_view, after) <= crowding(scheduling_view, stores.iter().copied())
}
