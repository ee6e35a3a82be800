//! Moves leaders, including PD's, off stores that are draining, removed or stopping, or whose disk is slow or full.
//! Moves PD off a store whose wall clock is far off.

use proto::{StoreId, wire::StoreState};

use crate::{
    operator::{Kind, Plan, Step},
    placement::{best_leader, plan as make},
    scheduling_view::{SchedulingView, StoreStats},
};

const RULE: &str = "evict-leader";
const SLOW_DISK: &str = "has a slow disk";

/// Plans leader transfers off stores that are draining, removed, stopping, slow or full, within the concurrency limits.
pub fn plan(scheduling_view: &SchedulingView<'_>) -> Vec<Plan> {
    let mut scheduling_view = scheduling_view.clone();
    let mut plans = Vec::new();
    for view in scheduling_view.cluster.views() {
        let Some(site) = view.leader.and_then(|l| scheduling_view.site(l.store)) else { continue };
        let has_wrong_clock = |store| scheduling_view.cluster.clock_bars_leader(view.id(), store);
        let store_cause = eviction_reason(site);
        let clock_cause = has_wrong_clock(site.store).then_some("has a clock that is far off");
        let Some(cause) = store_cause.or(clock_cause) else { continue };
        if !scheduling_view.is_free(view) || view.is_joint() {
            continue;
        }

        let from = site.store;
        let left = site.leaders;
        // Stores with equal disks and equal writes become slow one after another, and a move would gain nothing.
        let is_no_better = |store: &StoreId| cause == SLOW_DISK && scheduling_view.cluster.is_nearly_slow(*store);
        let unfit_stores = Vec::from_iter(view.voters().map(|peer| peer.store).filter(is_no_better).chain([from]));
        let Some(to) = best_leader(&scheduling_view, view, &unfit_stores) else { continue };
        if store_cause.is_none() && has_wrong_clock(to) {
            continue;
        }

        let reason = format!("{from} {cause} and leads {left} regions; {to} takes this one");
        let plan = make(view, Kind::Repair, RULE, vec![Step::TransferLeader { to }], reason);
        if scheduling_view.has_room(&plan) {
            scheduling_view.count(&plan);
            plans.push(plan);
        }
    }
    plans
}

fn eviction_reason(site: &StoreStats) -> Option<&'static str> {
    match site.state {
        StoreState::Draining => Some("drains"),
        StoreState::Removed => Some("was removed"),
        StoreState::Full => Some("has a full disk"),
        StoreState::Damaged => Some("has a damaged file"),
        _ if site.stopping => Some("is about to stop"),
        _ if site.slow => Some(SLOW_DISK),
        _ => None,
    }
}
