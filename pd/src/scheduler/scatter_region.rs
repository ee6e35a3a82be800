//! Moves a region that a bulk load has begun to fill to the stores with the least data, while a move is still cheap.
//!
//! The parts of a split stay on their parent's stores. So an ascending load would write everything to the same few
//! stores, and `balance-region` would then copy it to the others.

use std::cmp::Reverse;

use proto::StoreId;

use super::{balance_region::is_pinned, colocate_replica::Copysets};
use crate::{
    cluster::RegionView,
    operator::{Kind, Plan, Step},
    placement::{self, crowding},
    scheduling_view::{SchedulingView, StoreStats, weight},
};

/// The scheduler's name.
pub const RULE: &str = "scatter-region";
/// The timeout of each step of a plan, in ms. It is short because the region cannot be split meanwhile.
const STEP_LIMIT_MS: u64 = 10_000;

/// Plans a move for each region to which a bulk load appends, and which has at most half of the split size.
pub fn plan(scheduling_view: &SchedulingView<'_>) -> Vec<Plan> {
    let mut scheduling_view = scheduling_view.clone();
    let mut plans = Vec::new();
    let mut copysets = Copysets::new(&scheduling_view);
    let max_bytes = scheduling_view.rules.split_bytes / 2;

    for view in
        scheduling_view.cluster.views().filter(|view| view.append_key.is_some() && view.approximate_bytes <= max_bytes)
    {
        if scheduling_view.is_movable(view)
            && let Some(plan) =
                scatter(&scheduling_view, &mut copysets, view).filter(|plan| scheduling_view.has_room(plan))
        {
            scheduling_view.count(&plan);
            plans.push(plan);
        }
    }
    plans
}

/// Moves the region's followers, or else hands its leadership to one that has moved. The former leader can then follow.
/// A transfer on its own lets the new leader warm its caches first, which one within a move does not.
fn scatter(scheduling_view: &SchedulingView<'_>, copysets: &mut Copysets, view: &RegionView) -> Option<Plan> {
    let unpinned = view.voters().filter(|peer| !is_pinned(scheduling_view, copysets, view, peer.store));
    let (leader, followers): (Vec<_>, Vec<_>) =
        unpinned.filter_map(|peer| scheduling_view.site(peer.store)).partition(|site| view.is_led_by(site.store));

    let steps = match replacements(scheduling_view, view, followers) {
        (arriving, leaving) if !arriving.is_empty() => placement::replace(scheduling_view, view, &arriving, &leaving)?,
        _ if scheduling_view.is_bound(view) || replacements(scheduling_view, view, leader.clone()).0.is_empty() => {
            return None;
        }
        _ => {
            let sites = view.voters().filter_map(|peer| scheduling_view.site(peer.store));
            let fits = |to: &&StoreStats| {
                to.takes_leaders()
                    && scheduling_view.may_lead(view, to.store)
                    && is_lighter(scheduling_view, view, to, leader[0])
            };
            vec![Step::TransferLeader { to: sites.filter(fits).min_by_key(|to| (to.weight, to.store))?.store }]
        }
    };

    let reason = format!("a bulk load appends to it, and it has only {} bytes yet", view.approximate_bytes);
    Some(Plan { step_limit_ms: Some(STEP_LIMIT_MS), ..placement::plan(view, Kind::Improve, RULE, steps, reason) })
}

/// Returns whether `target` has clearly less data than `source`, even after the region has moved between them.
fn is_lighter(
    scheduling_view: &SchedulingView<'_>,
    view: &RegionView,
    target: &StoreStats,
    source: &StoreStats,
) -> bool {
    target.weight + 2 * weight(view) + scheduling_view.rules.split_bytes / 2 <= source.weight
}

/// Finds a lighter store for as many of `sources` as the placement policy allows. Returns the stores that get a
/// replica, and those that lose one.
fn replacements(
    scheduling_view: &SchedulingView<'_>,
    view: &RegionView,
    mut sources: Vec<&StoreStats>,
) -> (Vec<StoreId>, Vec<StoreId>) {
    let mut stores = Vec::from_iter(view.voter_stores());
    let mut arriving = Vec::new();
    let mut leaving = Vec::new();
    sources.sort_by_key(|source| (Reverse(source.weight), source.store));

    for source in sources {
        let replaced_by =
            |to: StoreId| Vec::from_iter(stores.iter().map(|store| if *store == source.store { to } else { *store }));
        let fits = |target: &&StoreStats| {
            scheduling_view.may_arrive(target)
                && !view.is_on(target.store)
                && !arriving.contains(&target.store)
                && is_lighter(scheduling_view, view, target, source)
                && scheduling_view.eligibility(view).permits_move(&stores, source.store, target.store)
                && crowding(scheduling_view, replaced_by(target.store))
                    <= crowding(scheduling_view, stores.iter().copied())
        };

        if let Some(target) = scheduling_view.sites().filter(fits).min_by_key(|target| (target.weight, target.store)) {
            stores = replaced_by(target.store);
            arriving.push(target.store);
            leaving.push(source.store);
        }
    }
    (arriving, leaving)
}
