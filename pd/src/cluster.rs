//! PD's view of the cluster: the stores, the regions, and their leaders.
//!
//! Store records are persisted. Regions are known only from their leaders' reports or, until the first report, from the
//! cluster's initial layout. Their key ranges never overlap.
//!
//! A new report replaces all older regions that overlap its key range. It is ignored if it overlaps another region
//! whose epoch version is as new or newer.
//!
//! A report is also ignored if PD knows the same region with a newer epoch, or with the same epoch and a newer term.
//! Reports may therefore arrive late, twice, in any order, or from a leader that does not yet know that it was deposed.

mod region_view;
mod size_borders;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proto::{
    KeyRange, Region, RegionId, StoreId,
    store::EncryptionCounts,
    wire::{self, DiskRoom, RegionStatus, StoreState, StoreStatus},
};

pub use region_view::{CAUGHT_UP_ENTRIES, Load, RegionView};

use crate::{
    ClockReading,
    admin::holds::{HoldChange, Holds},
    placement_rules::PlacementRules,
    rules::DOWN_AFTER_MS,
    stops::StopLeases,
};

/// The time without a heartbeat after which a store counts as disconnected, in ms. Stores send one heartbeat a second.
pub const DISCONNECTED_AFTER_MS: u64 = 5_000;
/// How long a new PD that has heard from a majority of the stores waits for the others before it plans anything.
pub const SETTLE_MS: u64 = 2 * DISCONNECTED_AFTER_MS;
/// The slowness score (0 to 100) from which a store counts as slow and is not given leaders.
const SLOW_FROM: u32 = 50;
/// A slow store counts as healthy again below this score. The hysteresis keeps leaders from moving back and forth.
const WELL_BELOW: u32 = 35;
/// An overload is over when the store's CPU usage is below this percentage. Spreading the same load over three stores
/// does not get it that low, so leaders do not return only to overload the store again.
const OVERLOAD_ENDS_BELOW: u32 = 25;
/// The maximum number of regions in one response.
pub const MAX_SCAN: usize = 10_000;

/// The contents of a store's last heartbeat.
#[derive(Clone, Debug, PartialEq)]
struct StoreHeartbeat {
    /// When the heartbeat arrived, in ms on PD's monotonic clock.
    at_ms: u64,
    slow: bool,
    was_overloaded: bool,
    /// What the store has said, without its record.
    status: StoreStatus,
}

#[derive(Clone, Debug)]
struct StoreView {
    record: wire::Store,
    report: Option<StoreHeartbeat>,
    claim: Option<AddressClaim>,
}

/// When a new data directory has first and last asked for a store's address, in ms on PD's monotonic clock.
#[derive(Clone, Copy, Debug)]
struct AddressClaim {
    first_ms: u64,
    last_ms: u64,
}

impl AddressClaim {
    /// Returns whether the new directory still asks.
    fn is_recent(&self, now: ClockReading) -> bool {
        now.monotonic_ms.saturating_sub(self.last_ms) <= DISCONNECTED_AFTER_MS
    }
}

impl StoreView {
    /// Returns what the store has said in its last heartbeat.
    fn status(&self) -> Option<&StoreStatus> {
        self.report.as_ref().map(|report| &report.status)
    }

    /// Returns whether PD expects heartbeats from the store: it was neither removed nor replaced.
    fn is_expected(&self) -> bool {
        !matches!(self.record.state(), StoreState::Removed | StoreState::Down) && !self.record.is_replaced()
    }

    /// Returns whether an administrator drains the store.
    fn is_draining(&self) -> bool {
        self.record.state() == StoreState::Draining
    }

    /// Returns whether a new data directory asks for the store's address, and the store has been silent since.
    fn is_claimed(&self, now: ClockReading) -> bool {
        let is_unanswered = |claim: &AddressClaim| self.report.as_ref().is_none_or(|r| r.at_ms <= claim.first_ms);
        self.is_expected() && self.claim.is_some_and(|claim| claim.is_recent(now) && is_unanswered(&claim))
    }
}

/// The regions that one store leads.
#[derive(Clone, Debug, Default)]
struct Leaderships {
    regions: BTreeSet<RegionId>,
    /// The total load of the regions that the store leads.
    load: Load,
}

/// The result of processing a store's or region's report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportOutcome {
    /// The report was applied.
    Taken,
    /// The report was ignored, because newer information is known.
    Stale,
    /// The report was ignored, because it is malformed.
    Malformed,
}

/// A store's state, as input to planning.
#[derive(Clone, Copy, Debug)]
pub struct StoreSummary<'a> {
    /// The store's persisted record, with its id and labels.
    pub record: &'a wire::Store,
    /// The store's state. For planning, a store that is being drained is `Draining` also while it is silent.
    pub state: StoreState,
    /// Whether this PD has had a recent heartbeat from the store.
    pub live: bool,
    /// The disk's capacity and available bytes; zeros if the store has not reported.
    pub disk: (u64, u64),
    /// Whether the store's Raft log disk is too slow for it to lead regions.
    pub slow: bool,
    /// Whether the store's process is shutting down.
    pub stopping: bool,
    /// The CPU load of the store's process.
    pub cpu: CpuLevel,
}

/// The CPU load of a store's process. The middle level, `Busy`, keeps leaders from moving back and forth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CpuLevel {
    /// CPU usage is below 65 %. Leaders may move to this store to be near the clients that use them.
    Spare,
    /// CPU usage is 65 % to 85 %. Leaders that were placed on this store to be near their clients stay, but no more
    /// move there.
    Busy,
    /// CPU usage is 85 % or more. Leaders may be moved off this store, even those that were placed here to be near
    /// their clients.
    Overloaded,
}

impl CpuLevel {
    /// Returns the level of a CPU usage, in percent of the cores that the process counts as its own.
    pub fn from_percent(percent: u32) -> CpuLevel {
        match percent {
            ..65 => CpuLevel::Spare,
            65..85 => CpuLevel::Busy,
            85.. => CpuLevel::Overloaded,
        }
    }
}

/// When this PD saw a region's key range change, in ms on its monotonic clock.
#[derive(Clone, Copy, Debug)]
struct RangeChanges {
    /// The last split or merge.
    latest_ms: u64,
    /// The last split of the region, or of one that was merged into it.
    split_ms: u64,
}

/// PD's in-memory view of all stores and regions.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// When this PD became leader, on its monotonic clock. A store's silence is measured from then at the earliest.
    since_ms: u64,
    /// A store counts as down after this many milliseconds without a heartbeat.
    down_after_ms: u64,
    stores: BTreeMap<StoreId, StoreView>,
    regions: BTreeMap<RegionId, RegionView>,
    range_changes: BTreeMap<RegionId, RangeChanges>,
    pub(crate) size_borders: size_borders::SizeBorders,
    by_start: BTreeMap<Bytes, RegionId>,
    /// The regions that each store leads, so that a store's report is processed without scanning all regions.
    by_leader: BTreeMap<StoreId, Leaderships>,
    placement_rules: PlacementRules,
    holds: Holds,
    pub(crate) stop_leases: StopLeases,
    /// Incremented whenever a region changes in a way that matters to planning.
    revision: u64,
}

impl Default for Cluster {
    fn default() -> Self {
        Cluster {
            since_ms: 0,
            down_after_ms: DOWN_AFTER_MS,
            stores: BTreeMap::new(),

            regions: BTreeMap::new(),
            range_changes: BTreeMap::new(),
            size_borders: Default::default(),
            by_start: BTreeMap::new(),
            by_leader: BTreeMap::new(),
            placement_rules: PlacementRules::default(),
            holds: Holds::default(),
            stop_leases: StopLeases::default(),
            revision: 0,
        }
    }
}

impl Cluster {
    /// Creates a new PD's view from the persisted stores and the cluster's initial regions (`founded`).
    pub fn new(now: ClockReading, stores: Vec<wire::Store>, founded: Vec<Region>) -> Self {
        let mut cluster = Cluster { since_ms: now.monotonic_ms, ..Cluster::default() };
        for record in stores {
            cluster.put_store(record);
        }
        for region in founded {
            cluster.insert(RegionView::founded(region));
        }
        cluster
    }

    /// Sets how long a store may be silent before it counts as down.
    pub fn with_patience(mut self, down_after_ms: u64) -> Self {
        self.set_patience(down_after_ms);
        self
    }
    /// Changes how long a store may be silent before it counts as down.
    pub fn set_patience(&mut self, down_after_ms: u64) {
        self.down_after_ms = down_after_ms.max(DISCONNECTED_AFTER_MS);
    }

    /// The placement policies of all keys.
    pub fn placement_rules(&self) -> &PlacementRules {
        &self.placement_rules
    }
    /// Replaces the placement rules.
    pub fn set_placement_rules(&mut self, rules: PlacementRules) {
        self.placement_rules = rules;
        self.revision += 1;
    }

    /// The keys that administrators have placed by hand.
    pub fn holds(&self) -> &Holds {
        &self.holds
    }
    /// Adds, replaces or removes holds.
    pub fn change_holds(&mut self, changes: Vec<HoldChange>) {
        self.revision += changes.len() as u64;
        self.holds.apply(changes);
    }

    /// Adds or replaces a store's durable record.
    pub fn put_store(&mut self, record: wire::Store) {
        let id = StoreId(record.id);
        let report = self.stores.remove(&id).and_then(|s| s.report);
        self.stores.insert(id, StoreView { record, report, claim: None });
    }

    /// A store's durable record.
    pub fn store(&self, id: StoreId) -> Option<&wire::Store> {
        self.stores.get(&id).map(|s| &s.record)
    }
    /// Returns the store whose data directory has this UUID.
    pub fn store_with_uuid(&self, uuid: &[u8]) -> Option<&wire::Store> {
        self.stores.values().map(|s| &s.record).find(|s| s.uuid == uuid)
    }
    /// The records of all stores, by id.
    pub fn records(&self) -> impl Iterator<Item = &wire::Store> {
        self.stores.values().map(|view| &view.record)
    }
    /// The records of all stores but those that were removed, by id.
    pub fn members(&self) -> impl Iterator<Item = &wire::Store> {
        self.records().filter(|store| store.state() != StoreState::Removed)
    }
    /// Counts the members by their encryption.
    pub fn encryption(&self) -> EncryptionCounts {
        EncryptionCounts::of(self.records())
    }
    /// Returns for how many milliseconds this PD has not heard from the store; 0 for an unknown one.
    pub fn silent_ms(&self, now: ClockReading, store: StoreId) -> u64 {
        self.stores.get(&store).map_or(0, |view| self.ms_since_heartbeat(now, view))
    }

    /// Records that a new data directory asks for the store's address, and has to wait for it.
    pub fn observe_claim(&mut self, now: ClockReading, store: StoreId) {
        let Some(view) = self.stores.get_mut(&store) else { return };
        let first_ms = view.claim.filter(|claim| claim.is_recent(now)).map_or(now.monotonic_ms, |claim| claim.first_ms);
        view.claim = Some(AddressClaim { first_ms, last_ms: now.monotonic_ms });
    }

    /// Returns whether another data directory has taken the store's place or is about to, until the store is retired.
    pub fn is_superseded(&self, now: ClockReading, store: StoreId) -> bool {
        self.stores.get(&store).is_some_and(|view| view.record.is_replaced() || view.is_claimed(now))
    }
    /// Returns the stores for which [`Self::is_superseded`] holds.
    pub fn superseded_ids(&self, now: ClockReading) -> Vec<StoreId> {
        self.store_ids().filter(|id| self.is_superseded(now, *id)).collect()
    }

    /// Records a store's heartbeat.
    pub fn observe_store(&mut self, now: ClockReading, status: &StoreStatus) -> ReportOutcome {
        let id = status.store.as_ref().map_or(StoreId(0), |s| StoreId(s.id));
        let Some(view) = self.stores.get_mut(&id) else { return ReportOutcome::Malformed };

        let was_slow = view.report.as_ref().is_some_and(|report| report.slow);
        let was_overloaded = view.report.as_ref().is_some_and(|report| report.was_overloaded);
        let was_far_off = view.status().is_some_and(|last| last.clock_skew_ms != 0);
        self.revision += u64::from(was_far_off != (status.clock_skew_ms != 0));

        view.report = Some(StoreHeartbeat {
            at_ms: now.monotonic_ms,
            slow: status.slow_score >= if was_slow { WELL_BELOW } else { SLOW_FROM },
            was_overloaded: CpuLevel::from_percent(status.cpu_percent) == CpuLevel::Overloaded
                || (was_overloaded && status.cpu_percent >= OVERLOAD_ENDS_BELOW),
            status: StoreStatus {
                store: None,
                room: status.room() as i32,
                repairing: status.repairing && !status.damaged,
                relayed_stores: status.relayed_stores.clone(),
                ..*status
            },
        });

        ReportOutcome::Taken
    }

    /// Records a store's report of a region that it leads or has just stopped leading.
    pub fn observe_region(&mut self, now: ClockReading, status: RegionStatus) -> ReportOutcome {
        let Ok(mut view) = RegionView::try_from(status) else { return ReportOutcome::Malformed };
        if self.is_stale(&view) {
            return ReportOutcome::Stale;
        }

        let old = self.regions.get(&view.region.id);
        if let Some(old) = old {
            view.inherit_history(now, old);
        }
        if !old.is_some_and(|old| old.looks_like(&view)) {
            self.revision += 1;
        }

        let known_version = old.map(|old| old.region.epoch.version);
        if known_version != Some(view.region.epoch.version) {
            self.size_borders.observe(now.monotonic_ms, &view.region);
            self.record_range_change(now, &view.region);
        }

        for id in self.overlapping(&view.region.range) {
            if id != view.region.id {
                self.range_changes.remove(&id);
            }
            self.remove(id);
        }
        self.remove(view.region.id);
        self.insert(view);
        ReportOutcome::Taken
    }

    /// Handles a heartbeat in which `store` lists all regions that it leads (`led_regions`). Any other region that PD
    /// thought it led is marked as having no known leader.
    pub fn retain_led(&mut self, store: StoreId, led_regions: &BTreeSet<RegionId>) {
        let Some(leaderships) = self.by_leader.get_mut(&store) else { return };
        for id in leaderships.regions.extract_if(.., |id| !led_regions.contains(id)) {
            if let Some(view) = self.regions.get_mut(&id) {
                leaderships.load = leaderships.load.minus(&view.load);
                view.leader = None;
                self.revision += 1;
            }
        }
    }

    /// Returns a counter that grows whenever a region or the placement rules change in a way that matters to planning.
    /// It does not reflect changes of stores or the passage of time.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    fn is_stale(&self, new: &RegionView) -> bool {
        if let Some(old) = self.regions.get(&new.region.id) {
            let known_epoch = old.region.epoch;
            let reported_epoch = new.region.epoch;
            if reported_epoch.version < known_epoch.version || reported_epoch.conf_ver < known_epoch.conf_ver {
                return true;
            }
            // Within one epoch and term, a report without a leader never replaces a report with one. If the leader has
            // really stepped down, PD learns that when its store next lists all the regions that it leads.
            let age = |v: &RegionView| (v.term, v.leader.is_some());
            if known_epoch == reported_epoch && age(new) < age(old) {
                return true;
            }
        }

        let is_at_least_as_new =
            |id: &RegionId| *id != new.region.id && self.regions[id].region.epoch.version >= new.region.epoch.version;
        self.overlapping(&new.region.range).iter().any(is_at_least_as_new)
    }

    fn overlapping(&self, range: &KeyRange) -> Vec<RegionId> {
        self.regions_from(&range.start).take_while(|v| starts_before_end(v, range)).map(RegionView::id).collect()
    }

    /// Iterates in key order, starting at the region that contains `key` or else at the first region after it.
    fn regions_from<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = &'a RegionView> {
        let key = Bytes::copy_from_slice(key);
        let holder = self
            .by_start
            .range(..=key.clone())
            .next_back()
            .map(|(_, id)| &self.regions[id])
            .filter(|v| v.region.range.contains(&key));
        let first_behind = (std::ops::Bound::Excluded(key), std::ops::Bound::Unbounded);
        holder.into_iter().chain(self.by_start.range(first_behind).map(|(_, id)| &self.regions[id]))
    }

    fn insert(&mut self, view: RegionView) {
        self.by_start.insert(view.region.range.start.clone(), view.region.id);
        if let Some(leader) = view.leader {
            let leaderships = self.by_leader.entry(leader.store).or_default();
            leaderships.regions.insert(view.region.id);
            leaderships.load = leaderships.load.plus(&view.load);
        }
        self.regions.insert(view.region.id, view);
    }
    fn remove(&mut self, id: RegionId) {
        if let Some(view) = self.regions.remove(&id) {
            self.by_start.remove(&view.region.range.start);
            if let Some(leaderships) = view.leader.and_then(|leader| self.by_leader.get_mut(&leader.store)) {
                leaderships.regions.remove(&id);
                leaderships.load = leaderships.load.minus(&view.load);
            }
        }
    }

    /// The region that holds `key`.
    pub fn region_of(&self, key: &[u8]) -> Option<&RegionView> {
        self.regions_from(key).next().filter(|v| v.region.range.contains(key))
    }
    /// Returns up to `limit` regions that overlap `range`, in key order. A `limit` of 0 or above [`MAX_SCAN`] means
    /// `MAX_SCAN`.
    pub fn regions(&self, range: &KeyRange, limit: usize) -> Vec<&RegionView> {
        let limit = if limit == 0 { MAX_SCAN } else { limit.min(MAX_SCAN) };
        self.regions_from(&range.start).take_while(|v| starts_before_end(v, range)).take(limit).collect()
    }
    /// A region by its id.
    pub fn region(&self, id: RegionId) -> Option<&RegionView> {
        self.regions.get(&id)
    }
    /// How many stores there are, removed ones included.
    pub fn store_count(&self) -> usize {
        self.stores.len()
    }
    /// Returns the ids of all stores. Removed stores are included, because their processes may still be running.
    pub fn store_ids(&self) -> impl Iterator<Item = StoreId> {
        self.stores.keys().copied()
    }
    /// All stores but those that were removed.
    pub fn member_ids(&self) -> Vec<StoreId> {
        self.members().map(|store| StoreId(store.id)).collect()
    }
    /// How many regions are known.
    pub fn region_count(&self) -> usize {
        self.regions.len()
    }

    fn ms_since_heartbeat(&self, now: ClockReading, view: &StoreView) -> u64 {
        now.monotonic_ms.saturating_sub(view.report.as_ref().map_or(self.since_ms, |r| r.at_ms))
    }

    fn state(&self, now: ClockReading, view: &StoreView) -> StoreState {
        match view.record.state() {
            _ if view.record.is_replaced() => StoreState::Down,
            StoreState::Removed => StoreState::Removed,
            // The store was replaced, or is about to be.
            StoreState::Down => StoreState::Down,
            _ => match self.ms_since_heartbeat(now, view) {
                silent_ms if silent_ms > self.down_after_ms => StoreState::Down,
                silent_ms if silent_ms > DISCONNECTED_AFTER_MS || view.is_claimed(now) => StoreState::Disconnected,
                _ if view.is_draining() => StoreState::Draining,
                _ if view.status().is_some_and(|status| status.damaged) => StoreState::Damaged,
                _ if view.status().is_some_and(|status| status.room() != DiskRoom::Enough) => StoreState::Full,
                // A new PD has had no heartbeat from the store yet, which is no reason to call the store disconnected.
                _ => StoreState::Up,
            },
        }
    }

    /// Returns whether the store has reported damage of any kind, so that some of its replicas may be unreadable.
    pub(crate) fn has_damage(&self, store: StoreId) -> bool {
        self.stores.get(&store).and_then(StoreView::status).is_some_and(|status| status.damaged || status.repairing)
    }

    /// Returns whether a voter keeps up with its leader ([`RegionView::is_current`]).
    pub(crate) fn is_current(&self, view: &RegionView, peer: &proto::Peer) -> bool {
        // A hibernating leader of version 8 may report all its peers as inactive, until the region is used again.
        let is_led_by_version_8 = || {
            let leader = view.leader.and_then(|leader| self.store(leader.store));
            leader.and_then(|record| record.build.as_ref()).is_some_and(|build| build.max_version == 8)
        };
        let has_whole_log = |progress: &wire::PeerProgress| progress.matched >= view.committed_index;
        view.is_current(peer) || (view.progress_of(peer.id).is_some_and(has_whole_log) && is_led_by_version_8())
    }

    /// Returns whether the store has a stop lease, or has reported that it is shutting down.
    pub(crate) fn is_stopping(&self, store: StoreId) -> bool {
        self.stop_leases.is_promised(store)
            || self.stores.get(&store).and_then(StoreView::status).is_some_and(|status| status.stopping)
    }

    /// Returns the status of all stores, for `ctl store list` and for request routing.
    pub fn store_statuses(&self, now: ClockReading) -> Vec<StoreStatus> {
        let status = |(&id, view): (&StoreId, &StoreView)| {
            let mut store = view.record.clone();
            store.state = self.state(now, view) as i32;
            let report = view.status();
            let leaderships = self.by_leader.get(&id).filter(|leaderships| !leaderships.regions.is_empty());
            StoreStatus {
                store: Some(store),
                regions: match report {
                    _ if view.record.state() == StoreState::Removed => 0,
                    Some(report) if self.is_connected(now, view) => report.regions,
                    _ => self.replicas_on(id) as u64,
                },
                leaders: leaderships.map_or(0, |leaderships| leaderships.regions.len() as u64),
                silent_ms: self.ms_since_heartbeat(now, view),
                draining: view.is_draining(),
                load: leaderships.map(|leaderships| (&leaderships.load).into()),
                ..report.cloned().unwrap_or_default()
            }
        };
        self.stores.iter().map(status).collect()
    }

    /// Returns each store's state, liveness, disk space and load, as input to planning.
    pub fn store_looks(&self, now: ClockReading) -> impl Iterator<Item = StoreSummary<'_>> {
        self.stores.values().map(move |view| StoreSummary {
            record: &view.record,
            state: if view.is_draining() && !view.record.is_replaced() {
                StoreState::Draining
            } else {
                self.state(now, view)
            },
            live: self.is_connected(now, view),
            disk: view.status().map_or((0, 0), |r| (r.capacity_bytes, r.available_bytes)),
            slow: view.report.as_ref().is_some_and(|r| r.slow),
            stopping: view.status().is_some_and(|r| r.stopping),
            cpu: CpuLevel::from_percent(view.status().map_or(0, |r| r.cpu_percent)),
        })
    }

    fn is_connected(&self, now: ClockReading, view: &StoreView) -> bool {
        view.report.is_some() && self.ms_since_heartbeat(now, view) <= DISCONNECTED_AFTER_MS
    }

    /// Returns whether this PD has had a recent heartbeat from the store.
    pub fn is_live(&self, now: ClockReading, store: StoreId) -> bool {
        self.stores.get(&store).is_some_and(|view| self.is_connected(now, view))
    }

    /// Returns whether the store is live, and its node may have SQL sessions.
    pub fn serves_clients(&self, now: ClockReading, store: StoreId) -> bool {
        let status = self.stores.get(&store).and_then(StoreView::status);
        self.is_live(now, store) && status.is_some_and(|status| status.serves_clients)
    }

    /// Returns the store's last reported CPU usage in percent, which may exceed 100; 0 if it has not reported.
    pub fn cpu_percent(&self, store: StoreId) -> u32 {
        self.stores.get(&store).and_then(StoreView::status).map_or(0, |status| status.cpu_percent)
    }

    /// Returns whether the store has been [`CpuLevel::Overloaded`], and the load that caused it may still be there.
    pub fn was_overloaded(&self, store: StoreId) -> bool {
        self.stores.get(&store).and_then(|view| view.report.as_ref()).is_some_and(|report| report.was_overloaded)
    }

    /// Returns the store's state, such as up, down or draining. Returns `None` for an unknown store.
    pub fn store_state(&self, now: ClockReading, store: StoreId) -> Option<StoreState> {
        self.stores.get(&store).map(|view| self.state(now, view))
    }

    /// Counts the regions with a peer on the store.
    pub fn replicas_on(&self, store: StoreId) -> usize {
        self.regions.values().filter(|v| v.is_on(store)).count()
    }

    /// Returns whether every key belongs to a region that a leader has reported to this PD.
    pub fn is_complete(&self) -> bool {
        self.covers_all_keys() && self.regions.values().all(|v| v.term.0 > 0)
    }

    /// All regions, by id.
    pub fn views(&self) -> impl Iterator<Item = &RegionView> {
        self.regions.values()
    }

    /// The regions that a store leads, by id.
    pub fn led_by(&self, store: StoreId) -> impl Iterator<Item = &RegionView> {
        self.by_leader
            .get(&store)
            .into_iter()
            .flat_map(|leaderships| &leaderships.regions)
            .filter_map(|id| self.regions.get(id))
    }

    /// Returns the region that starts where `view` ends.
    pub fn right_of(&self, view: &RegionView) -> Option<&RegionView> {
        let id = self.by_start.get(&view.region.range.end).filter(|_| !view.region.range.end.is_empty())?;
        self.regions.get(id)
    }

    /// Returns for how many milliseconds this PD has seen the region's key range unchanged.
    pub fn shaped_for_ms(&self, now: ClockReading, region: RegionId) -> u64 {
        now.monotonic_ms.saturating_sub(self.range_changes_of(region).latest_ms)
    }

    /// Returns for how many milliseconds this PD has seen no split of the region, or of one that was merged into it.
    pub fn unsplit_for_ms(&self, now: ClockReading, region: RegionId) -> u64 {
        now.monotonic_ms.saturating_sub(self.range_changes_of(region).split_ms)
    }

    fn range_changes_of(&self, region: RegionId) -> RangeChanges {
        let at_election = RangeChanges { latest_ms: self.since_ms, split_ms: self.since_ms };
        self.range_changes.get(&region).copied().unwrap_or(at_election)
    }

    /// Records the new range of `region`, before it replaces the known regions that it overlaps.
    fn record_range_change(&mut self, now: ClockReading, region: &Region) {
        let predecessors = self.overlapping(&region.range);
        let is_merge = predecessors.len() > 1 && predecessors.contains(&region.id);
        let last_split_ms = predecessors.iter().map(|id| self.range_changes_of(*id).split_ms).max();
        let split_ms = last_split_ms.filter(|_| is_merge).unwrap_or(now.monotonic_ms);
        self.range_changes.insert(region.id, RangeChanges { latest_ms: now.monotonic_ms, split_ms });
    }

    /// Returns whether this PD has heard from enough stores to start planning. That is so once all stores have
    /// reported. If only a majority has, PD waits for `SETTLE_MS` after its election. Without a majority (possible
    /// after an unsafe recovery), it waits until the silent stores count as down.
    pub fn has_settled(&self, now: ClockReading) -> bool {
        let members: Vec<_> = self.stores.values().filter(|s| s.is_expected()).collect();
        let reporting_count = members.iter().filter(|s| s.report.is_some()).count();
        let patience = if reporting_count * 2 > members.len() { SETTLE_MS } else { self.down_after_ms };
        reporting_count == members.len() || now.monotonic_ms.saturating_sub(self.since_ms) >= patience
    }

    /// Counts the regions that have no known leader, or whose leader's store is disconnected, down or removed.
    pub fn without_leader(&self, now: ClockReading) -> usize {
        let has_live_leader = |v: &RegionView| {
            v.leader.and_then(|l| self.stores.get(&l.store)).is_some_and(|s| {
                !matches!(self.state(now, s), StoreState::Disconnected | StoreState::Down | StoreState::Removed)
            })
        };
        self.regions.values().filter(|v| !has_live_leader(v)).count()
    }

    /// Returns whether enough stores have reported, the known regions cover all keys, each has a connected leader, and
    /// no replicas of a replaced store await their rebuild.
    pub fn is_ready(&self, now: ClockReading) -> bool {
        self.has_settled(now)
            && self.covers_all_keys()
            && self.without_leader(now) == 0
            && self.superseded_ids(now).is_empty()
    }

    fn covers_all_keys(&self) -> bool {
        let mut next = Some(Bytes::new());
        for (start, id) in &self.by_start {
            if next.as_ref() != Some(start) {
                return false;
            }
            let end = self.regions[id].region.range.end.clone();
            next = (!end.is_empty()).then_some(end);
        }
        !self.by_start.is_empty() && next.is_none()
    }

    /// Returns the stores from which PD expects heartbeats: those that were neither removed nor replaced.
    pub fn expected_ids(&self) -> Vec<StoreId> {
        self.stores.iter().filter(|(_, view)| view.is_expected()).map(|(id, _)| *id).collect()
    }

    /// Returns whether the store's slow score is above that at which a slow store counts as healthy again.
    pub fn is_nearly_slow(&self, store: StoreId) -> bool {
        self.stores.get(&store).and_then(StoreView::status).is_some_and(|status| status.slow_score >= WELL_BELOW)
    }

    /// Returns whether the region is PD's own, and the store should not lead it because its wall clock is far off.
    pub fn clock_bars_leader(&self, region: RegionId, store: StoreId) -> bool {
        let report = || self.stores.get(&store).and_then(StoreView::status);
        region == proto::PD_REGION && report().is_some_and(|report| report.clock_skew_ms != 0)
    }
}

fn starts_before_end(view: &RegionView, range: &KeyRange) -> bool {
    range.end.is_empty() || view.region.range.start < range.end
}

#[cfg(test)]
mod tests;
