//! The input to planning: the reported cluster state, with running operators counted as already done.
//!
//! A scheduler that used only the reported state would move too much: a move takes seconds, and until it is reported
//! the full store still looks full.

mod eligibility;

use std::{collections::BTreeMap, sync::Arc};

pub use eligibility::Eligibility;
use proto::{Peer, RegionId, StoreId, placement::PlacementPolicy, wire::StoreState};

use crate::{
    ClockReading, Cluster,
    admin::holds,
    cluster::{CpuLevel, RegionView},
    groups::{Homes, PlacementGroups, read_replicas::ReadReplicas},
    operator::{Operators, Plan},
    placement,
    rules::{LABEL_LEVELS, Rules},
    scheduler::colocate_leader,
};

/// The bytes added to every replica's size when balancing, to account for its log, snapshots and bookkeeping.
pub const EMPTY_REGION_BYTES: u64 = 8 << 20;
/// A store gets no more replicas once its free disk space is below both this percentage and `FREE_BYTES_MIN`. The
/// second condition keeps large disks from counting as full too early.
const FREE_PERCENT_MIN: u64 = 5;
const FREE_BYTES_MIN: u64 = 4 << 30;

/// A store's state and totals, for planning.
#[derive(Clone, Debug, PartialEq)]
pub struct StoreStats {
    /// The store's id.
    pub store: StoreId,
    /// The store's state, such as up, down or draining.
    pub state: StoreState,
    /// Whether PD has had a recent heartbeat from the store.
    pub live: bool,
    /// Whether the store's disk is nearly full.
    pub full: bool,
    /// Whether the store's disk is too slow for it to lead regions.
    pub slow: bool,
    /// Whether the store's process is shutting down.
    pub stopping: bool,
    /// The CPU load of the store's process.
    pub cpu: CpuLevel,
    /// The store's values of the `Rules::spread_over` labels, interned as numbers; `None` for a missing label.
    pub labels: [Option<u32>; LABEL_LEVELS],
    /// The number of voters on the store. Read replicas do not count, so that they cause no balancing.
    pub replicas: u64,
    /// The total size of the store's voters in bytes, plus `EMPTY_REGION_BYTES` for each.
    pub weight: u64,
    /// The number of regions that the store leads.
    pub leaders: u64,
    /// The total load of the regions that the store leads, roughly in requests per second (see `Load::score`).
    pub load: u64,
    /// The number of replicas being added to the store.
    pub arriving: usize,
    /// The number of replicas being removed from the store.
    pub leaving: usize,
    /// The number of leader transfers in progress to or from the store.
    pub leaders_moving: usize,
}

impl StoreStats {
    /// Returns whether the store may receive new replicas.
    pub fn takes_replicas(&self) -> bool {
        self.state == StoreState::Up && self.live && !self.full
    }
    /// Returns whether the store may receive leaders.
    pub fn takes_leaders(&self) -> bool {
        self.state == StoreState::Up && self.live && !self.slow && !self.stopping
    }
    /// Returns whether the store may become the home of a placement group.
    pub fn takes_groups(&self) -> bool {
        self.takes_leaders() && self.takes_replicas()
    }
    /// Returns whether the store has room, and either takes leaders or may soon do so again.
    pub fn may_recover(&self) -> bool {
        matches!(self.state, StoreState::Up | StoreState::Disconnected) && !self.full
    }
}

/// The cluster state for one planning round.
#[derive(Clone, Debug)]
pub struct SchedulingView<'a> {
    /// The reported stores and regions.
    pub cluster: &'a Cluster,
    /// The operators (multi-step region changes) that PD is currently running.
    pub operators: &'a Operators,
    /// The scheduling configuration.
    pub rules: &'a Rules,
    /// The time at which this planning round runs.
    pub now: ClockReading,
    store_stats: BTreeMap<StoreId, StoreStats>,
    /// The stores that each placement policy admits, indexed by policy id.
    eligibilities: Arc<[Eligibility]>,
    /// Where the placement groups put their regions. Empty unless the view is [`Self::with_groups`].
    pub homes: Arc<Homes>,
    /// Where read replicas are wanted. Empty unless the view is [`Self::with_groups`].
    pub read_replicas: Arc<ReadReplicas>,
    /// The regions that an administrator holds, each with the store that shall lead it.
    pub held: Arc<BTreeMap<RegionId, Option<StoreId>>>,
    /// The number of splits and merges in progress.
    pub borders: usize,
}

/// Returns whether a disk with this capacity and available space, in bytes, is too full for more replicas.
pub fn is_full((capacity, available): (u64, u64)) -> bool {
    available < FREE_BYTES_MIN && available < capacity.saturating_mul(FREE_PERCENT_MIN) / 100
}

/// Returns the size of one of the region's replicas for balancing: its data plus a fixed overhead, in bytes.
pub fn weight(view: &RegionView) -> u64 {
    view.approximate_bytes + EMPTY_REGION_BYTES
}

impl<'a> SchedulingView<'a> {
    /// Computes the totals of all stores in one pass over the regions and the running operators.
    pub fn new(cluster: &'a Cluster, operators: &'a Operators, rules: &'a Rules, now: ClockReading) -> Self {
        let mut numbers = BTreeMap::new();
        let mut number_of = |value: &'a String| {
            let next = numbers.len() as u32;
            *numbers.entry(value).or_insert(next)
        };
        let mut sites: BTreeMap<_, _> = cluster
            .store_looks(now)
            .map(|store| {
                let site = StoreStats {
                    store: StoreId(store.record.id),
                    state: store.state,
                    live: store.live,
                    full: is_full(store.disk),
                    slow: store.slow,
                    stopping: store.stopping,
                    cpu: store.cpu,
                    labels: rules.spread_over.each_ref().map(|key| store.record.labels.get(key).map(&mut number_of)),
                    replicas: 0,
                    weight: 0,
                    leaders: 0,
                    load: 0,
                    arriving: 0,
                    leaving: 0,
                    leaders_moving: 0,
                };
                (site.store, site)
            })
            .collect();

        for view in cluster.views() {
            for store in view.voter_stores() {
                if let Some(site) = sites.get_mut(&store) {
                    site.replicas += 1;
                    site.weight += weight(view);
                }
            }
            if let Some(site) = view.leader.and_then(|l| sites.get_mut(&l.store)) {
                site.leaders += 1;
                site.load += view.load_at(now).score();
            }
        }

        let eligibility = |policy| {
            let mut eligibility = Eligibility::new(policy, cluster, rules);
            let open = sites.values().filter(|site| site.takes_replicas() && eligibility.allows(site.store));
            eligibility.least_crowding = placement::least_crowding(open.collect(), eligibility.replicas);
            eligibility
        };
        let eligibilities = cluster.placement_rules().policies().iter().map(eligibility).collect();

        let mut view = SchedulingView {
            cluster,
            operators,
            rules,
            now,
            store_stats: sites,
            eligibilities,
            homes: Arc::default(),
            read_replicas: Arc::default(),
            held: Arc::new(cluster.holds().by_region(cluster)),
            borders: 0,
        };
        for operator in operators.running() {
            view.count(&operator.plan);
        }
        view
    }

    /// Returns the view with the updated placement groups and read replicas. Call it once for each planning round.
    pub fn with_groups(mut self, groups: &mut PlacementGroups) -> Self {
        self.homes = Arc::new(groups.update(&self));
        self.read_replicas = Arc::new(groups.update_read_replicas(&self));
        self
    }

    /// Updates the stores' totals as if the plan had been executed.
    pub fn count(&mut self, plan: &Plan) {
        self.borders += usize::from(plan.changes_borders());
        let Some(view) = self.cluster.region(plan.region) else { return };
        let weight = weight(view);

        for store in plan.arrivals() {
            let Some(site) = self.store_stats.get_mut(&store) else { continue };
            site.arriving += 1;
        }

        for store in plan.promotions().filter(|store| !view.has_voter_on(*store)) {
            let Some(site) = self.store_stats.get_mut(&store) else { continue };
            site.replicas += 1;
            site.weight += weight;
        }

        for store in plan.departures() {
            let Some(site) = self.store_stats.get_mut(&store) else { continue };
            site.leaving += 1;
            if view.has_voter_on(store) {
                site.replicas = site.replicas.saturating_sub(1);
                site.weight = site.weight.saturating_sub(weight);
            }
        }

        let (Some(to), Some(from)) = (plan.new_leader(), view.leader.map(|l| l.store)) else { return };
        if to == from {
            return;
        }

        let load = view.load_at(self.now).score();
        if let Some(site) = self.store_stats.get_mut(&to) {
            site.leaders += 1;
            site.load += load;
            site.leaders_moving += 1;
        }
        if let Some(site) = self.store_stats.get_mut(&from) {
            site.leaders = site.leaders.saturating_sub(1);
            site.load = site.load.saturating_sub(load);
            site.leaders_moving += 1;
        }
    }

    /// All stores, by id.
    pub fn sites(&self) -> impl Iterator<Item = &StoreStats> {
        self.store_stats.values()
    }
    /// Returns a store by id.
    pub fn site(&self, store: StoreId) -> Option<&StoreStats> {
        self.store_stats.get(&store)
    }
    /// Returns whether PD has had a recent heartbeat from the store.
    pub fn is_live(&self, store: StoreId) -> bool {
        self.store_stats.get(&store).is_some_and(|s| s.live)
    }
    /// The placement policy of the region's first key.
    pub fn policy(&self, view: &RegionView) -> &'a PlacementPolicy {
        let rules = self.cluster.placement_rules();
        &rules.policies()[rules.policy_at(&view.region.range.start)]
    }
    /// Returns the stores that the region's placement policy admits.
    pub fn eligibility(&self, view: &RegionView) -> &Eligibility {
        self.eligibility_of(self.cluster.placement_rules().policy_at(&view.region.range.start))
    }
    /// Returns the stores that a placement policy admits. `policy` must be an index of the cluster's present policies.
    pub fn eligibility_of(&self, policy: usize) -> &Eligibility {
        &self.eligibilities[policy]
    }
    /// Whether the region's keys have different placement policies.
    pub fn spans_policies(&self, view: &RegionView) -> bool {
        self.cluster.placement_rules().borders_in(&view.region.range).next().is_some()
    }
    /// Returns whether the placement policy lets `store` lead the region. A store that matches the leader preference
    /// always may. Any other store may only if no matching store can lead the region at present.
    pub fn may_lead(&self, view: &RegionView, store: StoreId) -> bool {
        let eligibility = self.eligibility(view);
        let can_lead = |store| eligibility.prefers(store) && self.site(store).is_some_and(StoreStats::takes_leaders);
        eligibility.prefers(store) || !view.voters().any(|peer| can_lead(peer.store))
    }
    /// Returns whether the store takes replicas, and the region's placement policy allows it.
    pub fn may_hold(&self, view: &RegionView, store: StoreId) -> bool {
        self.site(store).is_some_and(StoreStats::takes_replicas) && self.eligibility(view).allows(store)
    }
    /// Returns whether one of the region's learners may become a voter, once it has caught up.
    pub fn may_promote(&self, view: &RegionView, learner: &Peer) -> bool {
        self.may_hold(view, learner.store) && view.progress_of(learner.id).is_none_or(|progress| progress.active)
    }
    /// Returns whether the store may receive one more replica now.
    pub fn may_arrive(&self, site: &StoreStats) -> bool {
        site.takes_replicas() && site.arriving < self.rules.limits.arriving_per_store
    }
    /// Returns whether one more replica may start moving off the store. A store that is down has no limit, because it
    /// takes no part in the move. All other stores can then replace its replicas in parallel.
    pub fn may_leave(&self, store: StoreId) -> bool {
        self.site(store)
            .is_none_or(|site| site.state == StoreState::Down || site.leaving < self.rules.limits.leaving_per_store)
    }
    /// Returns whether the region has a reported leader and no operator is running on it.
    pub fn is_free(&self, view: &RegionView) -> bool {
        view.leader.is_some() && view.term.0 > 0 && !self.operators.holds(view.id())
    }
    /// Returns whether an optimization such as balancing may change the region: no operator is running on it, it needs
    /// no repair, nobody holds it, and it is not PD's own region.
    pub fn is_movable(&self, view: &RegionView) -> bool {
        let eligibility = self.eligibility(view);
        self.is_free(view)
            && !self.spans_policies(view)
            && view.is_settled()
            && view.id() != proto::PD_REGION
            && !self.held.contains_key(&view.id())
            && view.region.peers.iter().all(|p| self.is_live(p.store) && eligibility.allows(p.store))
    }
    /// Returns whether the `colocate-leader` scheduler decides where the region is led: by its group's home, or by the
    /// store whose SQL gateway uses it most. The balancing schedulers must not move such a leader.
    pub fn is_bound(&self, view: &RegionView) -> bool {
        if self.homes.of(view.id()).is_some() {
            return true;
        }

        let Some(gateway) = view.gateway().and_then(|store| self.site(store)) else { return false };
        let holds = if view.is_led_by(gateway.store) {
            gateway.cpu != CpuLevel::Overloaded
        } else {
            gateway.cpu == CpuLevel::Spare && gateway.takes_leaders() && view.has_voter_on(gateway.store)
        };
        holds && self.may_lead(view, gateway.store) && !self.rules.disabled.contains(colocate_leader::RULE)
    }
    /// Returns whether the plan would undo an administrator's move.
    pub fn breaks_hold(&self, plan: &Plan) -> bool {
        holds::yields_to_hold(plan) && plan.regions().any(|region| self.held.contains_key(&region))
    }
    /// Returns whether the plan fits the concurrency limits.
    pub fn has_room(&self, plan: &Plan) -> bool {
        let limits = &self.rules.limits;
        let site = |store: StoreId| self.store_stats.get(&store);
        let leaders =
            |store: Option<StoreId>| store.and_then(site).is_none_or(|s| s.leaders_moving < limits.leaders_per_store);
        let from = self.cluster.region(plan.region).and_then(|v| v.leader).map(|l| l.store);
        plan.arrivals().all(|s| site(s).is_some_and(|s| s.arriving < limits.arriving_per_store))
            && plan.departures().all(|store| self.may_leave(store))
            && (plan.new_leader().is_none() || (leaders(plan.new_leader()) && leaders(from)))
            && (!plan.changes_borders() || self.borders < limits.borders)
    }
    /// A region by its id.
    pub fn region(&self, id: RegionId) -> Option<&'a RegionView> {
        self.cluster.region(id)
    }
}
