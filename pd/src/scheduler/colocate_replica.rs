//! Moves the replicas of a placement group, or of the regions that one SQL gateway uses, onto one *copyset* of stores
//! (Cidon et al., USENIX ATC 2013). It consists of the group's home or the gateway's store, and the stores with the next
//! higher ids. So each store follows as many copysets as any other, and even leaders make for even followers.
//! The tables of a component that is divided within its copyset all keep it, whichever of its stores leads them.
//!
//! `colocate-leader` can then move the leaders there. Commits that span these regions also need the same followers, so
//! they share network messages and log syncs, however large the cluster is.
//!
//! Balancing has priority. No replica moves to a store that has much more data than the average, and `balance-region`
//! may move any replica off a store that has grown even larger.

use std::{collections::BTreeMap, sync::Arc};

use proto::StoreId;

use crate::{
    cluster::{CpuLevel, RegionView},
    groups::{BYTES_A_REQUEST, GROUP_ALLOWANCE_BYTES, Home, PlacementAction, STEADY_MS},
    operator::{Kind, Plan, Step},
    placement::{self, may_move, plan as make},
    scheduling_view::{SchedulingView, StoreStats, weight},
};

/// The scheduler's name.
pub const RULE: &str = "colocate-replica";
/// A replica is moved near its SQL gateway only if the target store stays below this percentage of the average store
/// size. Twice the size of the moved region is allowed on top.
const ARRIVE_PERCENT: u64 = 125;
/// A replica stays near its SQL gateway as long as its store is below this percentage of the average store size. The
/// value is above `ARRIVE_PERCENT`, so that replicas do not move back and forth.
const STAY_PERCENT: u64 = 150;

/// The copysets of one planning round. A copyset is the set of stores that should hold the regions of one leading store.
pub(super) struct Copysets {
    /// A cache of the copysets chosen so far, keyed by the leading store and the placement policy.
    cache: BTreeMap<(StoreId, usize), Vec<StoreId>>,
    mean_weight: u64,
}

fn mean_weight(scheduling_view: &SchedulingView<'_>) -> u64 {
    let weights = Vec::from_iter(scheduling_view.sites().filter(|site| site.takes_replicas()).map(|site| site.weight));
    weights.iter().sum::<u64>() / weights.len().max(1) as u64
}

/// Returns the weight of the largest placement group that a store may hold, in bytes. No group exceeds it where each
/// store holds all regions.
pub fn group_weight_max(scheduling_view: &SchedulingView<'_>) -> u64 {
    mean_weight(scheduling_view) / 100 * ARRIVE_PERCENT + GROUP_ALLOWANCE_BYTES
}

/// Returns the copyset of `first` under the placement policy with this index, beginning with that store. It is empty if
/// the store is gone or full, or if the policy does not let it lead. A store that restarts stays in its copysets.
pub fn copyset(scheduling_view: &SchedulingView<'_>, first: StoreId, policy: usize) -> Vec<StoreId> {
    let eligibility = scheduling_view.eligibility_of(policy);
    let may_hold = |site: &&StoreStats| site.may_recover() && eligibility.allows(site.store);
    let first = scheduling_view.site(first).filter(may_hold).filter(|site| eligibility.prefers(site.store));
    let Some(first) = first else { return Vec::new() };

    let ring = ring_from(first, &Vec::from_iter(scheduling_view.sites().filter(may_hold)));
    placement::spread(ring, eligibility.replicas).iter().map(|site| site.store).collect()
}

impl Copysets {
    pub(super) fn new(scheduling_view: &SchedulingView<'_>) -> Self {
        Copysets { cache: BTreeMap::new(), mean_weight: mean_weight(scheduling_view) }
    }

    /// Returns the stores that should hold the region's replicas. They are the copyset that its group names, or else
    /// that of the store whose SQL gateway uses the region most. The list is empty if there is neither, or if that
    /// store is unfit to lead.
    fn copyset_for(&mut self, scheduling_view: &SchedulingView<'_>, view: &RegionView) -> &[StoreId] {
        let leader = match scheduling_view.homes.of(view.id()) {
            Some(home) => scheduling_view.site(home.copyset_of).filter(|_| home.action == PlacementAction::Gather),
            None => {
                let gateway = view.gateway().and_then(|store| scheduling_view.site(store));
                gateway.filter(|site| site.cpu != CpuLevel::Overloaded)
            }
        };
        let leader = leader.filter(|site| site.takes_replicas());
        let Some(leader) = leader.filter(|_| !scheduling_view.rules.disabled.contains(RULE)) else { return &[] };

        let policy = scheduling_view.cluster.placement_rules().policy_at(&view.region.range.start);
        self.cache.entry((leader.store, policy)).or_insert_with(|| copyset(scheduling_view, leader.store, policy))
    }

    /// Returns whether the `balance-region` scheduler must leave the region's replica on `site`, because it is in
    /// its copyset or about to move there, or because its group is new.
    pub(super) fn pins_replica(
        &mut self,
        scheduling_view: &SchedulingView<'_>,
        view: &RegionView,
        site: &StoreStats,
    ) -> bool {
        if site.weight > self.weight_limit(scheduling_view, STAY_PERCENT, view) {
            return false;
        }

        let copyset = self.copyset_for(scheduling_view, view);
        let soon_ms = scheduling_view.now.monotonic_ms + STEADY_MS;
        let may_move_soon = |home: &Home| home.is_new || (home.replica_moves_from_ms <= soon_ms && !copyset.is_empty());
        copyset.contains(&site.store) || (scheduling_view.homes.of(view.id()).is_some_and(may_move_soon) && !site.full)
    }

    fn weight_limit(&self, scheduling_view: &SchedulingView<'_>, percent: u64, view: &RegionView) -> u64 {
        let allowance = if scheduling_view.homes.of(view.id()).is_some() { GROUP_ALLOWANCE_BYTES } else { 0 };
        self.mean_weight / 100 * percent + 2 * weight(view) + allowance
    }

    /// Plans one replica move towards the region's copyset.
    fn next_move(&mut self, scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
        let limit = self.weight_limit(scheduling_view, ARRIVE_PERCENT, view);
        let copyset = self.copyset_for(scheduling_view, view);
        let home = scheduling_view.homes.of(view.id());
        let leader =
            scheduling_view.site(*copyset.first()?).filter(|site| home.is_some() || site.cpu == CpuLevel::Spare)?.store;
        // The home comes first, so that the leadership need not wait for the other replicas.
        let missing_stores = copyset.iter().copied().filter(|store| !view.has_voter_on(*store));
        let to = missing_stores.min_by_key(|store| home.is_none_or(|home| home.store != *store))?;
        scheduling_view
            .site(to)
            .filter(|site| scheduling_view.may_arrive(site) && site.weight + weight(view) <= limit)?;

        let strays = view.voter_stores().filter(|store| !copyset.contains(store));
        let from = strays
            .filter(|from| may_move(scheduling_view, view, *from, to))
            .min_by_key(|from| view.is_led_by(*from))?;

        let reason = match home {
            Some(home) => {
                format!("{} (by oid) is busy, so its replicas gather on {leader} and its copyset", home.group)
            }
            None => {
                format!("the gateway of {leader} sends most of its requests, and its regions gather on the same stores")
            }
        };
        // If the replica to move is the leader, plan only a leader transfer for now. A transfer on its own waits until
        // the region's row locks are released, whereas one within a move would abort the transactions that hold them.
        let steps = if view.is_led_by(from) && view.voters().count() > 1 {
            vec![Step::TransferLeader { to: placement::best_leader(scheduling_view, view, &[from])? }]
        } else {
            placement::replace(scheduling_view, view, &[to], &[from])?
        };
        Some(make(view, Kind::Improve, RULE, steps, reason))
    }
}

/// Sorts `sites`, which are ordered by id, as candidates for the copyset of `leader`: by their position in their own
/// zone, counted from the leader's position in its zone. Otherwise the first store of a zone would follow all others.
fn ring_from<'s>(leader: &StoreStats, sites: &[&'s StoreStats]) -> Vec<&'s StoreStats> {
    let zone_of = |site: &StoreStats| (site.labels[0], site.labels[1]);
    let mut zones = BTreeMap::<_, Vec<StoreId>>::new();
    for site in sites {
        zones.entry(zone_of(site)).or_default().push(site.store);
    }

    let position_in_zone = |site: &StoreStats| {
        let zone = zones.get(&zone_of(site)).map_or(&[][..], Vec::as_slice);
        (zone.partition_point(|other| *other < site.store), zone.len())
    };
    let (start, _) = position_in_zone(leader);

    let mut ring = sites.to_vec();
    ring.sort_by_cached_key(|site| {
        let (position, zone_size) = position_in_zone(site);
        ((position + zone_size - start % zone_size) % zone_size, site.store < leader.store, site.store)
    });
    ring
}

/// Plans replica moves that put regions on their copysets. A region that is in no group moves only if its gateway uses
/// it steadily and often.
pub fn plan(scheduling_view: &SchedulingView<'_>) -> Vec<Plan> {
    let mut scheduling_view = scheduling_view.clone();
    let mut plans = Vec::new();
    let mut copysets = Copysets::new(&scheduling_view);
    let now = scheduling_view.now;
    let homes = Arc::clone(&scheduling_view.homes);
    let is_worth_it = |view: &&RegionView| match homes.of(view.id()) {
        Some(home) => now.monotonic_ms >= home.replica_moves_from_ms,
        None => {
            view.affinity.is_some()
                && now.monotonic_ms >= view.gateway_since_ms + STEADY_MS
                && view.load_at(now).score() >= weight(view) / BYTES_A_REQUEST
        }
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
