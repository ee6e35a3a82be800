//! Adds or removes voters until a region has as many as its placement policy asks for, or as the available stores
//! allow. The count is rounded down to an odd number, because one more voter would tolerate no more failures.

use proto::wire::StoreState;

use super::store_down::is_lost;
use crate::{
    cluster::RegionView,
    operator::{Kind, Plan},
    placement::{self, crowding, plan},
    scheduling_view::SchedulingView,
};

/// How many voters the region should have.
pub fn wanted(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> usize {
    // Count the stores that could hold a voter: those that may receive a new replica, and those that already have one
    // and are neither lost nor draining.
    let eligibility = scheduling_view.eligibility(view);
    let can_hold_voter = |s: &crate::scheduling_view::StoreStats| {
        (s.takes_replicas() && eligibility.allows(s.store))
            || (view.has_voter_on(s.store) && !is_lost(scheduling_view, s.store) && s.state != StoreState::Draining)
    };
    let sites = view.region.peers.iter().filter_map(|peer| scheduling_view.site(peer.store));
    let others = scheduling_view.sites().filter(|s| !view.is_on(s.store));
    let count = sites.chain(others).filter(|s| can_hold_voter(s)).take(eligibility.replicas).count().max(1);

    // An even count tolerates no more failures than the odd count below it.
    count - usize::from(count % 2 == 0)
}

/// Plans adding or removing voters if the region has too few or too many.
pub fn check(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let voters = view.voters().count();
    let target_count = wanted(scheduling_view, view);
    match voters.cmp(&target_count) {
        std::cmp::Ordering::Less => plan_add_voters(scheduling_view, view, target_count - voters),
        std::cmp::Ordering::Greater => plan_remove_voter(scheduling_view, view),
        std::cmp::Ordering::Equal => None,
    }
}

/// Plans to add all `missing` voters in one change, so that their number is never even.
fn plan_add_voters(scheduling_view: &SchedulingView<'_>, view: &RegionView, missing: usize) -> Option<Plan> {
    let mut stores = Vec::from_iter(view.voter_stores());
    let mut arriving = Vec::new();
    for _ in 0..missing {
        let to = placement::best_store(scheduling_view, view, &stores, &stores)?;
        stores.push(to);
        arriving.push(to);
    }

    let awaits_learner = view.learners().any(|peer| arriving.contains(&peer.store) && !view.is_caught_up(peer));
    if awaits_learner {
        return None;
    }

    let steps = placement::replace(scheduling_view, view, &arriving, &[])?;
    let reason = format!("{} of {} voters", view.voters().count(), view.voters().count() + missing);
    Some(plan(view, Kind::Repair, "replica-count", steps, reason))
}

/// Plans the removal of one surplus voter. Voters on draining stores are left to the `store_leaving` checker.
///
/// The voter is chosen by these preferences, most important first:
/// 1. Its store is dead.
/// 2. The placement policy does not allow its store.
/// 3. It is not the only voter that matches the leader preference.
/// 4. The remaining voters are spread best over failure domains.
/// 5. It is a follower.
/// 6. Its store has the most data.
fn plan_remove_voter(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let target_count = wanted(scheduling_view, view);
    let eligibility = scheduling_view.eligibility(view);
    // Remove voters only down to the policy's count, even if fewer stores are usable at present.
    if target_count < eligibility.replicas {
        return None;
    }

    let stores: Vec<_> = view.voters().map(|p| p.store).collect();
    let without = |store: proto::StoreId| stores.iter().copied().filter(|s| *s != store).collect::<Vec<_>>();
    let leads = |store| view.is_led_by(store);
    let surplus = stores.iter().copied().min_by_key(|&s| {
        let weight = scheduling_view.site(s).map_or(u64::MAX, |site| site.weight);
        let is_last_preferred = eligibility.prefers(s) && !eligibility.prefers_any(&without(s));
        (
            scheduling_view.is_live(s),
            eligibility.allows(s),
            is_last_preferred,
            crowding(scheduling_view, without(s)),
            leads(s),
            std::cmp::Reverse(weight),
            s,
        )
    })?;

    let steps = placement::replace(scheduling_view, view, &[], &[surplus])?;
    let reason = format!("{} voters, {target_count} are enough", stores.len());
    Some(plan(view, Kind::Repair, "replica-count", steps, reason))
}
