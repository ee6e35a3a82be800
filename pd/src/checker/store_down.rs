//! Replaces a replica on a store that is down. The old peer is removed only after its replacement has become a voter.

use proto::{StoreId, wire::StoreState};

use crate::{
    cluster::RegionView,
    operator::{Kind, Plan},
    placement::{self, plan},
    scheduling_view::SchedulingView,
};

/// Returns whether the store's replicas count as lost: the store is down or unknown, or is removed and not running.
pub fn is_lost(scheduling_view: &SchedulingView<'_>, store: StoreId) -> bool {
    match scheduling_view.site(store) {
        None => true,
        Some(site) => site.state == StoreState::Down || (site.state == StoreState::Removed && !site.live),
    }
}

/// Plans the replacement (or, for a learner, the removal) of the region's first replica on a lost store.
pub fn check(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    if view.is_joint() {
        return None;
    }

    let lost = view.region.peers.iter().find(|p| is_lost(scheduling_view, p.store))?;
    let stores = Vec::from_iter(view.voter_stores());
    let kept_stores: Vec<_> = stores.iter().copied().filter(|s| !is_lost(scheduling_view, *s)).collect();
    let repair = |steps, reason| Some(plan(view, Kind::Repair, "store-down", steps, reason));

    if !view.voters().any(|p| p.id == lost.id) {
        let steps = placement::replace(scheduling_view, view, &[], &[lost.store])?;
        return repair(steps, format!("a learner on {}, which is down", lost.store));
    }

    let best = placement::best_store(scheduling_view, view, &kept_stores, &stores)?;
    let crowding_with =
        |store: StoreId| placement::crowding(scheduling_view, kept_stores.iter().copied().chain([store]));
    // A successor that is busy with other replicas is worth waiting for if the region would otherwise lose a zone.
    let successor = successor_of(scheduling_view, view, lost.store);
    let to = successor.filter(|store| crowding_with(*store) < crowding_with(best)).unwrap_or(best);

    let steps = placement::replace(scheduling_view, view, &[to], &[lost.store])?;
    if view.is_on(to) {
        return repair(steps, format!("{} is down; the learner on {to} takes its place", lost.store));
    }

    let left = kept_stores.len();
    let all = stores.len();
    repair(steps, format!("{} is down; {left} of {all} replicas are left, {to} is to have one", lost.store))
}

/// Returns the store that has taken the place of `lost`, if it can take a replica of the region and has none.
fn successor_of(scheduling_view: &SchedulingView<'_>, view: &RegionView, lost: StoreId) -> Option<StoreId> {
    let cluster = scheduling_view.cluster;
    let replaced = cluster.store(lost).filter(|store| store.is_replaced())?;
    let successor = StoreId(cluster.members().find(|store| store.address == replaced.replaced_at)?.id);
    (scheduling_view.may_hold(view, successor) && !view.is_on(successor)).then_some(successor)
}
