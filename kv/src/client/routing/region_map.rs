//! The region cache: this node's knowledge of each key's region and leader. Pure logic, without I/O.
//!
//! The cache may be stale. Every request carries the epoch it was routed by, and a store answers a stale epoch with the
//! current regions. PD is asked only for keys that no entry covers.
//!
//! ```text
//!   borders      a          g                 p
//!   regions      ├─ r2 ─────┼─ r5 ────────────┼─ (unknown: ask PD)
//!   leader         store 1    unknown: try the voters in turn
//! ```

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use proto::{
    KeyRange, Region, StoreId, Term,
    region::PeerRole,
    wire::{RegionError, region_error::Kind},
};

/// Where to send a request for a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The region, as last cached.
    pub region: Arc<Region>,
    /// The store to ask.
    pub store: StoreId,
    /// Whether `store` is known to lead, or only a guess among the peers.
    pub known_leader: bool,
}

/// What to do after a region error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RetryDecision {
    /// The map was updated; route the request again at once.
    Retry,
    /// Route again after a pause of at least this many milliseconds (0: the usual back-off).
    Pause(u64),
    /// The request's deadline has passed.
    Deadline,
    /// The request may have been executed.
    Unknown,
    /// The store refuses writes for lack of disk.
    DiskFull,
    /// The error is permanent, for example a wrong cluster id. Do not retry.
    Fatal,
}

struct CachedRegion {
    region: Arc<Region>,
    leader: Option<StoreId>,
    /// The term in which `leader` was learnt. Hints from older terms are ignored.
    term: Term,
    /// Which voter to guess next while no leader is known.
    next_voter_index: usize,
    /// Consecutive attempts that found no leader. After `PEER_PASSES_BEFORE_PD_LOOKUP` rounds over the peers, the entry
    /// is dropped and PD is asked.
    failed_leader_attempts: usize,
    /// A store that did not answer. It is avoided for a while, even if hints name it, since asking it costs a timeout.
    unresponsive_store: Option<UnresponsiveStore>,
}

struct UnresponsiveStore {
    store: StoreId,
    /// How many more `NotLeader` errors that name this store as the leader are ignored, before it is tried again.
    hints_to_ignore: usize,
}

impl CachedRegion {
    fn route(&self) -> Option<Route> {
        let (store, known_leader) = match self.leader {
            Some(store) => (store, true),
            None => {
                (self.leader_candidates().nth(self.next_voter_index % self.leader_candidates().count().max(1))?, false)
            }
        };
        Some(Route { region: self.region.clone(), store, known_leader })
    }

    /// Returns the stores that may lead, in order. The unresponsive store is left out unless it is the only voter.
    fn leader_candidates(&self) -> impl Iterator<Item = StoreId> {
        let voters = || self.region.peers.iter().filter(|p| p.role != PeerRole::Learner).map(|p| p.store);
        let unresponsive = self.unresponsive_store.as_ref().map(|s| s.store).filter(|_| voters().count() > 1);
        voters().filter(move |&store| Some(store) != unresponsive)
    }
}

/// After a store has failed to answer, followers may still name it as the leader in `NotLeader` errors. This many of
/// those hints are ignored before the store is tried again, which takes about a third of a second. That is short if
/// only a message was lost, and avoids most timeouts if the store is down.
const MAX_IGNORED_LEADER_HINTS: usize = 8;
/// How many times all peers of a region are tried without finding its leader, before the region is looked up at PD
/// again.
const PEER_PASSES_BEFORE_PD_LOOKUP: usize = 2;

/// The cache of regions and their leaders.
#[derive(Default)]
pub struct RegionMap {
    regions_by_start: BTreeMap<Bytes, CachedRegion>,
}

impl RegionMap {
    /// The region that holds `key`.
    pub fn locate(&self, key: &[u8]) -> Option<Route> {
        let (_, entry) = self
            .regions_by_start
            .range::<[u8], _>((std::ops::Bound::Unbounded, std::ops::Bound::Included(key)))
            .next_back()?;
        if entry.region.range.contains(key) { entry.route() } else { None }
    }

    /// Returns the cached region that holds the keys just below `end`, for reverse scans. An empty `end` selects the
    /// last region.
    pub fn locate_before(&self, end: &[u8]) -> Option<Route> {
        let (_, entry) = if end.is_empty() {
            self.regions_by_start.iter().next_back()?
        } else {
            self.regions_by_start
                .range::<[u8], _>((std::ops::Bound::Unbounded, std::ops::Bound::Excluded(end)))
                .next_back()?
        };

        let region_end = &entry.region.range.end;
        let reaches_end = region_end.is_empty() || (!end.is_empty() && region_end.as_ref() >= end);
        if reaches_end { entry.route() } else { None }
    }

    /// Returns the cached regions that overlap `range`, in key order.
    pub fn routes_in(&self, range: &KeyRange) -> impl Iterator<Item = Route> {
        let later = self
            .regions_by_start
            .range::<Bytes, _>((std::ops::Bound::Excluded(&range.start), std::ops::Bound::Unbounded));
        let inside = later.take_while(move |(start, _)| range.contains(start));
        self.locate(&range.start).into_iter().chain(inside.filter_map(|(_, entry)| entry.route()))
    }

    /// Inserts a region and removes the entries that it overlaps, unless one of them has a newer epoch. `leader`, if
    /// known, is the leader in `term`.
    pub fn learn(&mut self, region: Region, leader: Option<StoreId>, term: Term) {
        let overlapping: Vec<Bytes> = self
            .regions_by_start
            .iter()
            .filter(|(_, entry)| entry.region.range.intersect(&region.range).is_some())
            .map(|(start, _)| start.clone())
            .collect();

        let mut leadership = (leader, term, 0);
        for start in &overlapping {
            let old = &self.regions_by_start[start];
            let is_same_region = old.region.id == region.id;
            let is_outdated = old.region.epoch.version > region.epoch.version
                || (is_same_region && old.region.epoch.conf_ver > region.epoch.conf_ver);
            if is_outdated {
                return;
            }
            // Keep the cached leader if the report names none, or one of an older term.
            if is_same_region && (leader.is_none() || old.term > term) {
                leadership =
                    (old.leader.filter(|&store| region.peer_on(store).is_some()), old.term, old.next_voter_index);
            }
        }

        let mut unresponsive_store = None;
        for start in overlapping {
            let old = self.regions_by_start.remove(&start);
            unresponsive_store = old.filter(|old| old.region.id == region.id).and_then(|old| old.unresponsive_store);
        }

        let (leader, term, next_voter_index) = leadership;
        let region = Arc::new(region);
        let entry =
            CachedRegion { region, leader, term, next_voter_index, failed_leader_attempts: 0, unresponsive_store };
        self.regions_by_start.insert(entry.region.range.start.clone(), entry);
    }

    /// Records a successful response: the store of `route` is the leader.
    pub fn on_answer(&mut self, route: &Route) {
        if let Some(entry) = self.cached_region_for_route(route) {
            entry.leader = Some(route.store);
            entry.failed_leader_attempts = 0;
            if entry.unresponsive_store.as_ref().is_some_and(|s| s.store == route.store) {
                entry.unresponsive_store = None;
            }
        }
    }

    /// Records that the store of `route` did not answer, so that another peer is tried next.
    pub fn on_silence(&mut self, route: &Route) {
        if let Some(entry) = self.cached_region_for_route(route) {
            entry.unresponsive_store =
                Some(UnresponsiveStore { store: route.store, hints_to_ignore: MAX_IGNORED_LEADER_HINTS });
        }
        self.record_leader_miss(route);
    }

    /// Records that `key` has become a region boundary. A cached region that reaches across it is removed.
    pub fn on_split(&mut self, key: &[u8]) {
        if let Some(route) = self.locate(key).filter(|route| route.region.range.start[..] != *key) {
            self.invalidate_region(&route);
        }
    }

    /// Updates the map from a region error, and returns how to retry.
    pub fn on_error(&mut self, route: &Route, error: &RegionError) -> RetryDecision {
        match &error.kind {
            Some(Kind::NotLeader(not_leader)) => {
                let Some(leader) = error.leader_hint() else {
                    self.record_leader_miss(route);
                    return RetryDecision::Pause(0);
                };
                self.follow_leader_hint(route, leader.store, Term(not_leader.term))
            }
            Some(Kind::EpochMismatch(mismatch)) => {
                self.invalidate_region(route);
                // The store has sent its current regions. It is taken for their leader, in an unknown term (0).
                for region in mismatch.regions.iter().cloned().filter_map(|r| Region::try_from(r).ok()) {
                    let leader = region.peer_on(route.store).map(|p| p.store);
                    self.learn(region, leader, Term(0));
                }

                // Retry at once only if the cache has learnt a newer region. Otherwise pause first, because PD may
                // still report the outdated one.
                let new_route = self.locate(&route.region.range.start);
                let has_changed = new_route
                    .is_some_and(|new| (new.region.id, new.region.epoch) != (route.region.id, route.region.epoch));
                if has_changed { RetryDecision::Retry } else { RetryDecision::Pause(0) }
            }
            Some(Kind::KeyNotInRegion(_)) => {
                self.invalidate_region(route);
                RetryDecision::Pause(0)
            }
            Some(Kind::RegionNotFound(_)) => {
                self.record_leader_miss(route);
                RetryDecision::Pause(0)
            }
            Some(Kind::ServerBusy(busy)) => RetryDecision::Pause(busy.backoff_ms.max(1)),
            Some(Kind::StaleCommand(_)) => RetryDecision::Pause(0),
            Some(Kind::DeadlineExceeded(_)) => RetryDecision::Deadline,
            Some(Kind::OutcomeUnknown(_)) => RetryDecision::Unknown,
            Some(Kind::DiskFull(_)) => RetryDecision::DiskFull,
            Some(Kind::ClusterMismatch(_)) | None => RetryDecision::Fatal,
        }
    }

    /// Returns each cached region with its leader and term, in key order.
    #[cfg(test)]
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<Region>, Option<StoreId>, Term)> {
        self.regions_by_start.values().map(|e| (&e.region, e.leader, e.term))
    }

    fn cached_region_for_route(&mut self, route: &Route) -> Option<&mut CachedRegion> {
        self.regions_by_start.get_mut(&route.region.range.start).filter(|e| e.region.id == route.region.id)
    }

    /// Follows the hint of the store of `route` that `leader` leads in `term`, unless the hint cannot be trusted.
    fn follow_leader_hint(&mut self, route: &Route, leader: StoreId, term: Term) -> RetryDecision {
        let asked_store = route.store;
        let Some(entry) = self.cached_region_for_route(route) else { return RetryDecision::Retry };
        // A lagging follower may name a former leader, so ignore hints from older terms.
        if term < entry.term || leader == asked_store || entry.region.peer_on(leader).is_none() {
            self.record_leader_miss(route);
            return RetryDecision::Pause(0);
        }

        // Followers go on naming a leader that has hung. Only a newer term shows that it is alive.
        let is_same_term = entry.term == Term(0) || term == entry.term;
        if let Some(unresponsive) = entry.unresponsive_store.as_mut().filter(|s| s.store == leader && is_same_term) {
            entry.term = term;
            unresponsive.hints_to_ignore = unresponsive.hints_to_ignore.saturating_sub(1);
            if unresponsive.hints_to_ignore > 0 {
                self.record_leader_miss(route);
                return RetryDecision::Pause(0);
            }
            entry.unresponsive_store = None;
        }

        // A hint that only repeats the cached leader is no news, so the retry pauses first.
        let is_worth_retrying = entry.leader != Some(leader) || entry.leader == Some(asked_store);
        entry.leader = Some(leader);
        entry.term = term;
        if is_worth_retrying { RetryDecision::Retry } else { RetryDecision::Pause(0) }
    }

    /// Records that the store of `route` did not serve as the leader, so that the next voter is tried.
    fn record_leader_miss(&mut self, route: &Route) {
        let Some(entry) = self.cached_region_for_route(route) else { return };
        // Keep the cached leader if another request has meanwhile found a different one.
        if entry.leader.is_some_and(|l| l != route.store) {
            return;
        }

        entry.leader = None;
        entry.failed_leader_attempts += 1;
        let candidates: Vec<StoreId> = entry.leader_candidates().collect();
        let position = candidates.iter().position(|&store| store == route.store);
        let next = position.map_or(entry.next_voter_index, |position| position + 1);
        entry.next_voter_index = next % candidates.len().max(1);

        // The cached peers may be outdated. Without the entry, the next request asks PD.
        if entry.failed_leader_attempts >= PEER_PASSES_BEFORE_PD_LOOKUP * entry.region.peers.len().max(1) {
            self.invalidate_region(route);
        }
    }

    fn invalidate_region(&mut self, route: &Route) {
        if self.cached_region_for_route(route).is_some() {
            self.regions_by_start.remove(&route.region.range.start);
        }
    }
}
