//! Moves a replica off a store that its placement policy does not allow, as soon as an allowed store can take it.

use proto::placement::CONSTRAINTS_RULE;

use crate::{
    cluster::RegionView,
    operator::{Kind, Plan},
    placement::{self, plan},
    scheduling_view::SchedulingView,
};

/// Plans the move of one of the region's voters from a disallowed store to an allowed one.
pub fn check(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let eligibility = scheduling_view.eligibility(view);
    // Move the leader's replica last. By then an allowed store has a replica that can take over the leadership.
    let misplaced = view.voters().map(|peer| peer.store).filter(|store| !eligibility.allows(*store));
    let from = misplaced.min_by_key(|store| (scheduling_view.is_live(*store), view.is_led_by(*store)))?;
    if !scheduling_view.may_leave(from) {
        return None;
    }

    let stores = Vec::from_iter(view.voter_stores());
    let allowed_stores = Vec::from_iter(stores.iter().copied().filter(|store| eligibility.allows(*store)));
    let to = placement::best_store(scheduling_view, view, &allowed_stores, &stores)?;
    let steps = placement::replace(scheduling_view, view, &[to], &[from])?;
    let reason = format!("{from} is outside {}; {to} takes its replica", scheduling_view.policy(view).constraints);
    Some(plan(view, Kind::Repair, CONSTRAINTS_RULE, steps, reason))
}
