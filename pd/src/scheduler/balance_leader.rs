//! Moves leaders from stores that lead many regions to stores that lead few, idle regions first. A busy region's leader
//! is not moved if that would unbalance the stores' load.
//!
//! A leader is not moved:
//! - if `colocate_leader` keeps it near the clients that use it, or with its placement group;
//! - if the move would violate the leader preference of its placement policy.

use std::collections::{BTreeMap, BTreeSet};

use proto::{RegionId, StoreId};

use crate::{
    cluster::RegionView,
    operator::{Kind, Plan, Step},
    placement::plan as make,
    scheduler::hot_region,
    scheduling_view::{SchedulingView, StoreStats},
};

const RULE: &str = "balance-leader";

/// The regions whose leadership one store may transfer, by target store. The idlest region is last.
type TransferCandidates<'a> = BTreeMap<StoreId, Vec<&'a RegionView>>;

/// Plans leader transfers until the stores' leader counts are even or a limit is reached.
pub fn plan(scheduling_view: &SchedulingView<'_>) -> Vec<Plan> {
    let mut scheduling_view = scheduling_view.clone();
    let mut plans = Vec::new();
    // Cache each store's possible transfers, so that a round scans its regions once however many leaders it moves.
    let mut transfers = BTreeMap::new();
    let mut taken_regions = BTreeSet::new();
    while let Some(plan) = next_plan(&scheduling_view, &mut transfers, &taken_regions) {
        scheduling_view.count(&plan);
        taken_regions.insert(plan.region);
        plans.push(plan);
    }
    plans
}

fn transfer_candidates<'a>(scheduling_view: &SchedulingView<'a>, from: StoreId) -> TransferCandidates<'a> {
    let mut transfers = TransferCandidates::new();
    for view in scheduling_view.cluster.led_by(from) {
        let followers = view.voters().map(|peer| peer.store).filter(|to| *to != from);
        let mut targets = followers.filter(|to| scheduling_view.may_lead(view, *to)).peekable();
        if targets.peek().is_some() && scheduling_view.is_movable(view) && !scheduling_view.is_bound(view) {
            for to in targets {
                transfers.entry(to).or_default().push(view);
            }
        }
    }

    for views in transfers.values_mut() {
        views.sort_unstable_by_key(|v| std::cmp::Reverse((v.load_at(scheduling_view.now).score(), v.id())));
    }
    transfers
}

/// Returns the stores that can take part in another leader transfer, sorted by their leader count.
fn stores_by_leader_count<'a>(scheduling_view: &'a SchedulingView<'_>) -> Vec<&'a StoreStats> {
    let limit = scheduling_view.rules.limits.leaders_per_store;
    let mut sites: Vec<&StoreStats> =
        scheduling_view.sites().filter(|s| s.takes_leaders() && s.leaders_moving < limit).collect();
    sites.sort_by_key(|s| (s.leaders, s.store));
    sites
}

fn next_plan<'a>(
    scheduling_view: &SchedulingView<'a>,
    transfers: &mut BTreeMap<StoreId, TransferCandidates<'a>>,
    taken_regions: &BTreeSet<RegionId>,
) -> Option<Plan> {
    let sites = stores_by_leader_count(scheduling_view);
    for from in sites.iter().rev() {
        // With leader counts less than two apart, a transfer would only reverse the imbalance.
        for to in sites.iter().take_while(|to| to.leaders + 2 <= from.leaders) {
            let store_transfers =
                transfers.entry(from.store).or_insert_with(|| transfer_candidates(scheduling_view, from.store));
            let Some(views) = store_transfers.get(&to.store) else { continue };

            // Skip a leader transfer that the `hot_region` scheduler would undo to balance the load.
            let stays = |load: u64| hot_region::improves_balance(load, to.load + load, from.load.saturating_sub(load));
            let may_transfer =
                |v: &&&RegionView| !taken_regions.contains(&v.id()) && !stays(v.load_at(scheduling_view.now).score());
            let Some(view) = views.iter().rfind(may_transfer) else { continue };

            let reason = format!(
                "{} leads {} regions, {} leads {}; after: {} and {}",
                from.store,
                from.leaders,
                to.store,
                to.leaders,
                from.leaders - 1,
                to.leaders + 1
            );
            return Some(make(view, Kind::Improve, RULE, vec![Step::TransferLeader { to: to.store }], reason));
        }
    }
    None
}
