//! Moves the replicas of the regions that one SQL gateway uses onto one group of stores. The group consists of the
//! store on the gateway's own node, and the stores with the next higher ids.
//!
//! `colocate-leader` can then make the gateway's requests local. Commits that span these regions also need the same
//! followers, so they share network messages and log syncs, however large the cluster is. Such a group of stores is a
//! copyset (Cidon et al., USENIX ATC 2013).
//!
//! Balancing has priority. No replica moves to a store that has much more data than the average, and `balance-region`
//! may move any replica off a store that has grown even larger.

use std::collections::BTreeMap;

use proto::StoreId;

use crate::{
    cluster::{CpuLevel, RegionView},
    operator::{Kind, Plan, Step},
    placement::{self, may_move, plan as make},
    scheduling_view::{SchedulingView, StoreStats, weight},
};

/// The scheduler's name.
pub const RULE: &str = "colocate-replica";
/// How long the same SQL gateway must have been a region's main user before PD moves the region's replicas near it, in
/// ms. Brief use does not justify the snapshots that a move needs.
const STEADY_MS: u64 = 10_000;
/// A region is moved near its SQL gateway only if it is busy for its size. With this value, it needs at least one
/// request per second for each MiB.
const BYTES_A_REQUEST: u64 = 1 << 20;
/// A replica is moved near its SQL gateway only if the target store stays below this percentage of the average store
/// size. Twice the size of the moved region is allowed on top.
const ARRIVE_PERCENT: u64 = 125;
/// A replica stays near its SQL gateway as long as its store is below this percentage of the average store size. The
/// value is above `ARRIVE_PERCENT`, so that replicas do not move back and forth.
const STAY_PERCENT: u64 = 150;

/// The copysets of one planning round. A copyset is the group of stores that should hold one gateway's regions.
pub(super) struct Copysets {
    /// A cache of the store groups chosen so far, keyed by the SQL gateway's own store and the placement policy.
    cache: BTreeMap<(StoreId, usize), Vec<StoreId>>,
    mean_weight: u64,
}

impl Copysets {
    pub(super) fn new(scheduling_view: &SchedulingView<'_>) -> Self {
        let weights =
            Vec::from_iter(scheduling_view.sites().filter(|site| site.takes_replicas()).map(|site| site.weight));
        Copysets { cache: BTreeMap::new(), mean_weight: weights.iter().sum::<u64>() / weights.len().max(1) as u64 }
    }

    /// Returns the stores that should hold the region's replicas. The first is on the node whose SQL gateway uses the
    /// region most. The list is empty if there is no such gateway, or if that store is unfit to lead the region.
    fn copyset_for(&mut self, scheduling_view: &SchedulingView<'_>, view: &RegionView) -> &[StoreId] {
        let gateway = view.gateway().and_then(|store| scheduling_view.site(store));
        let eligibility = scheduling_view.eligibility(view);
        let may_lead = |site: &&StoreStats| {
            site.takes_replicas()
                && site.cpu != CpuLevel::Overloaded
                && eligibility.allows(site.store)
                && eligibility.prefers(site.store)
        };
        let Some(gateway) = gateway.filter(may_lead).filter(|_| !scheduling_view.rules.disabled.contains(RULE)) else {
            return &[];
        };

        let policy = scheduling_view.cluster.placement_rules().policy_at(&view.region.range.start);
        self.cache.entry((gateway.store, policy)).or_insert_with(|| {
            let mut ring = Vec::from_iter(
                scheduling_view.sites().filter(|site| site.takes_replicas() && eligibility.allows(site.store)),
            );
            ring.sort_by_key(|site| (site.store < gateway.store, site.store));
            placement::spread(ring, eligibility.replicas).iter().map(|site| site.store).collect()
        })
    }

    /// Returns whether the `balance-region` scheduler must leave the region's replica on `site`, to keep it near the
    /// SQL gateway that uses the region.
    pub(super) fn pins_replica(
        &mut self,
        scheduling_view: &SchedulingView<'_>,
        view: &RegionView,
        site: &StoreStats,
    ) -> bool {
        site.weight <= self.weight_limit(STAY_PERCENT, view)
            && self.copyset_for(scheduling_view, view).contains(&site.store)
    }

    fn weight_limit(&self, percent: u64, view: &RegionView) -> u64 {
        self.mean_weight / 100 * percent + 2 * weight(view)
    }

    /// Plans one replica move towards the group of stores that should hold the region (its copyset).
    fn next_move(&mut self, scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
        let limit = self.weight_limit(ARRIVE_PERCENT, view);
        let copyset = self.copyset_for(scheduling_view, view);
        let gateway = scheduling_view.site(*copyset.first()?).filter(|site| site.cpu == CpuLevel::Spare)?.store;
        let to = *copyset.iter().find(|store| !view.is_on(**store))?;
        scheduling_view
            .site(to)
            .filter(|site| scheduling_view.may_arrive(site) && site.weight + weight(view) <= limit)?;

        let strays = view.region.peers.iter().map(|peer| peer.store).filter(|store| !copyset.contains(store));
        let from = strays
            .filter(|from| may_move(scheduling_view, view, *from, to))
            .min_by_key(|from| view.is_led_by(*from))?;

        let reason =
            format!("the gateway of {gateway} sends most of its requests, and its regions gather on the same stores");
        // If the replica to move is the leader, plan only a leader transfer for now. A transfer on its own waits until
        // the region's row locks are released, whereas one within a move would abort the transactions that hold them.
        let steps = if view.is_led_by(from) && view.region.peers.len() > 1 {
            vec![Step::TransferLeader { to: placement::best_leader(scheduling_view, view, &[from])? }]
        } else {
            placement::replace(scheduling_view, view, &[to], &[from])?
        };
        Some(make(view, Kind::Improve, RULE, steps, reason))
    }
}

/// Plans replica moves that put the regions of one SQL gateway on the same group of stores. Only regions that the
/// gateway uses steadily and often are moved.
pub fn plan(scheduling_view: &SchedulingView<'_>) -> Vec<Plan> {
    let mut scheduling_view = scheduling_view.clone();
    let mut plans = Vec::new();
    let mut copysets = Copysets::new(&scheduling_view);
    let now = scheduling_view.now;
    let is_worth_it = |view: &&RegionView| {
        view.affinity.is_some()
            && now.monotonic_ms >= view.gateway_since_ms + STEADY_MS
            && view.load_at(now).score() >= weight(view) / BYTES_A_REQUEST
    };

    for view in scheduling_view.cluster.views().filter(is_worth_it) {
        if scheduling_view.is_movable(view)
            && let Some(plan) = copysets.next_move(&scheduling_view, view).filter(|plan| scheduling_view.has_room(plan))
        {
            scheduling_view.count(&plan);
            plans.push(plan);
        }
    }
    plans
}
