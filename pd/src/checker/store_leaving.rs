//! Moves replicas off a store that is draining, or that was removed but is still running. Each new replica is added
//! before the old one is removed.

use proto::wire::StoreState;

use crate::{
    cluster::RegionView,
    operator::{Kind, Plan},
    placement::{self, plan},
    scheduling_view::SchedulingView,
};

/// Plans the move of one of the region's voters off a draining or removed store.
pub fn check(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let leaves = |store| {
        scheduling_view.site(store).is_some_and(|s| matches!(s.state, StoreState::Draining | StoreState::Removed))
    };
    let from = view.voter_stores().find(|store| leaves(*store))?;

    let stores = Vec::from_iter(view.voter_stores());
    let kept_stores: Vec<_> = stores.iter().copied().filter(|s| !leaves(*s)).collect();
    let to = placement::best_store(scheduling_view, view, &kept_stores, &stores)?;
    let steps = placement::replace(scheduling_view, view, &[to], &[from])?;

    let left = scheduling_view.site(from).map_or(0, |s| s.replicas);
    let reason = format!("{from} is to be left, it has {left} replicas; {to} takes this one");
    Some(plan(view, Kind::Repair, "store-leaving", steps, reason))
}
