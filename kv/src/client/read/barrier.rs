//! The read barrier: one round trip, after which a statement reads its node's own replicas at a current snapshot.
//!
//! ```text
//!   first read of a region led elsewhere ──► one request to each store that leads a region of the statement's ranges
//!                                        ◄── for each region: a read index, and the keys of the writes in flight
//!   each read ── touches none of those keys? ──► own replica, once it has applied the read index ──► answer
//!                      │ it does                      │ a lock, or the replica lags
//!                      └──────────► leader ◄──────────┘
//! ```
//!
//! The leader's half, and why it is correct, is in `service/read/read_barrier.rs`.
//!
//! A barrier costs about as much as a read, so it is sent only if at least two reads would go to other nodes. A region
//! that the statement has not announced gets its barrier at its second read. A read waits only for the store that leads
//! its own region. A barrier is never needed for an answer: whatever goes wrong, the read goes to the leader.
//!
//! Read indexes last for one statement, even if the snapshot lasts longer. Another session may bulk-load an index below
//! that snapshot, and a later statement may use it.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt, channel::oneshot};
use proto::{
    KeyRange, LogIndex, StoreId, Timestamp,
    wire::{FollowerProgress, ReadBarrierRequest, RegionReadIndex, kv_request::Body, kv_response},
};
use raftstore::Target;

use super::statement_cache::{ReadBarrier, RegionReadBarrier, SharedBarrierResponse, SnapshotRegionKey};
use crate::{
    Client, Reply, Shortcut, Txn,
    client::{
        routing::{AttemptOutcome, Deadline, ReadSource, Route, backoff::FIRST_ATTEMPT_TIMEOUT},
        txn::state::MutableTxnState,
    },
    planted::Planted,
    protocol::MAX_BARRIER_REGIONS,
    waits::{self, WaitEvent},
};

/// A range with more regions than this is left out of a barrier, because a short statement reads few of them.
const MAX_REGIONS_PER_RANGE: usize = 16;
/// The number of a region's reads that may go to the leader despite a barrier, before the next barrier is sent. The
/// writes that were in flight have ended by then.
const LEADER_READS_BEFORE_NEXT_BARRIER: u32 = 4;
/// Maximum number of regions that a barrier remembers. Those of the oldest snapshot are dropped first.
const MAX_REMEMBERED_REGIONS: usize = 1024;

fn barrier_cache_key(ts: Timestamp, route: &Route) -> SnapshotRegionKey {
    (ts, route.region.id, route.region.epoch)
}

/// Returns the region's read index, unless the answer has none or `is_read` accepts the key of a write in flight.
fn usable_read_index(answer: &[RegionReadIndex], route: &Route, is_read: impl Fn(&Bytes) -> bool) -> Option<LogIndex> {
    let region = answer.iter().find(|region| region.region_id == route.region.id.0)?;
    if region.keys_in_flight.iter().any(is_read) {
        return None;
    }
    Some(LogIndex(region.read_index))
}

/// Returns whether `request` may read `key`.
fn request_may_read_key(request: &Body, key: &Bytes) -> bool {
    match request {
        Body::Get(get) => get.keys.contains(key),
        Body::ScanSpans(scan) => {
            scan.spans.iter().any(|span| span.start_key <= *key && (span.end_key.is_empty() || *key < span.end_key))
        }
        _ => true,
    }
}

impl Txn {
    /// Announces that one statement will read `ranges` through this handle, one after another. A range that is read
    /// repeatedly is listed twice. The reads by keys and by spans then share one round trip; see [`ReadBarrier`].
    pub fn expect_reads(&mut self, ranges: &Arc<[KeyRange]>) {
        if ranges.len() > 1 {
            self.read_barrier.get_or_insert_default().expected_read_ranges = Some(Arc::clone(ranges));
            if self.inner.replica_read_mode == ReadSource::Leader {
                self.client().wake_locally_led_regions(ranges);
            }
        }
    }

    /// Lets a statement of a function use the read indexes of its caller, or else those in `shared`. Read indexes from
    /// another version of the catalog are dropped, because they may be older than the bulk load of an index.
    pub fn share_barrier(&mut self, shared: &mut Option<ReadBarrier>, catalog_version: u64) {
        let catalog_version = Some(catalog_version);
        let mut candidates = [self.read_barrier.take(), shared.take()].into_iter().flatten();
        let barrier = candidates.find(|barrier| barrier.catalog_version == catalog_version).unwrap_or_default();
        self.read_barrier = Some(ReadBarrier { expected_read_ranges: None, catalog_version, ..barrier });
        shared.clone_from(&self.read_barrier);
    }

    /// Returns the barrier if reads may use it. A follower may lack the transaction's spilled writes and bulk-loaded
    /// keys, because both can be stored after the read index.
    pub(in crate::client) fn follower_read_barrier(&self, state: &MutableTxnState) -> Option<&ReadBarrier> {
        let has_bulk_loaded = state.has_bulk_loaded && !self.inner.client.has_planted_bug(Planted::FollowerAfterLoad);
        let is_current = self.inner.replica_read_mode == ReadSource::Leader && self.substitute_snapshot.is_none();
        let barrier =
            self.read_barrier.as_ref().filter(|_| is_current && state.spill_state.is_none() && !has_bulk_loaded);
        barrier.filter(|_| self.client().shortcuts().is_enabled(Shortcut::ReadBarrier))
    }
}

impl ReadBarrier {
    /// Returns the read index for the keys that `is_read` accepts, if the leader has already answered.
    pub(super) fn known_read_index(
        &self,
        ts: Timestamp,
        route: &Route,
        is_read: impl Fn(&Bytes) -> bool,
    ) -> Option<LogIndex> {
        let entries = self.region_barriers.lock();
        let answer = entries.get(&barrier_cache_key(ts, route))?.leader_response.as_ref()?.peek()?;
        usable_read_index(answer, route, is_read)
    }

    /// Reads this node's replica of a region that is led elsewhere. Returns `None` if the leader must answer.
    pub(super) async fn try_follower_read(
        &self,
        client: &Client,
        ts: Timestamp,
        route: &Route,
        request: Body,
        deadline: Deadline,
    ) -> Option<Reply> {
        let answer = waits::during(WaitEvent::Store, self.read_index_future_for(client, ts, route)?).await;
        client.shortcuts().record_try(Shortcut::ReadBarrier);
        if let Some(index) = usable_read_index(&answer, route, |key| request_may_read_key(&request, key))
            && let Some(reply) = client.read_follower_at_index(route, index, request, Vec::new(), deadline).await
        {
            return Some(reply);
        }

        // This read goes to the leader, which brings the next barrier closer.
        client.shortcuts().record_fallback(Shortcut::ReadBarrier);
        if let Some(entry) = self.region_barriers.lock().get_mut(&barrier_cache_key(ts, route)) {
            entry.leader_reads_left = entry.leader_reads_left.saturating_sub(1);
        }
        None
    }

    /// Returns the answer that a read of `route` waits for, and sends the barriers that are due.
    fn read_index_future_for(&self, client: &Client, ts: Timestamp, route: &Route) -> Option<SharedBarrierResponse> {
        let key = barrier_cache_key(ts, route);
        let mut entries = self.region_barriers.lock();
        let routes = match entries.get(&key) {
            Some(entry) if entry.leader_reads_left > 0 => return entry.leader_response.clone(),
            // The region's second read, or a renewal: a barrier for this region alone.
            Some(_) => vec![route.clone()],
            // The region's first read: a barrier for all announced regions that have none yet.
            None => {
                let mut routes =
                    client.locally_followed_routes(self.expected_read_ranges.as_deref().unwrap_or_default());
                routes.retain(|route| {
                    entries.get(&barrier_cache_key(ts, route)).is_none_or(|entry| entry.leader_response.is_none())
                });
                routes
            }
        };

        while entries.len() >= MAX_REMEMBERED_REGIONS {
            entries.pop_first();
        }
        // Even if no barrier is sent for the region now, the entry makes its next read send one.
        entries.insert(key, RegionReadBarrier::default());

        let by_leader = client.group_by_leader(routes);

        for (routes, followers) in by_leader.into_values() {
            let keys = Vec::from_iter(routes.iter().map(|route| barrier_cache_key(ts, route)));
            let request = ReadBarrierRequest { read_ts: ts.0, followers };
            let mut answer = client.clone().send_barrier(routes, request).boxed();
            // The caller drives the request that it waits for, which saves a switch of threads.
            if !keys.contains(&key) {
                let (send, receive) = oneshot::channel();
                client.inner.spawner.spawn(answer.map(|regions| drop(send.send(regions))).boxed());
                answer = receive.map(Result::unwrap_or_default).boxed();
            }

            let answer = answer.shared();
            let entry = || RegionReadBarrier {
                leader_response: Some(answer.clone()),
                leader_reads_left: LEADER_READS_BEFORE_NEXT_BARRIER,
            };
            entries.extend(keys.into_iter().map(|key| (key, entry())));
        }

        entries.get(&key)?.leader_response.clone()
    }
}

impl Client {
    /// Groups the regions that this node follows by their leader's store, each with the progress of its follower.
    /// Regions whose leader is not known are left out.
    fn group_by_leader(&self, routes: Vec<Route>) -> BTreeMap<StoreId, (Vec<Route>, Vec<FollowerProgress>)> {
        let mut by_leader = BTreeMap::<StoreId, (Vec<Route>, Vec<FollowerProgress>)>::new();
        for route in routes.into_iter().filter(|route| route.known_leader) {
            let target = Target { region: route.region.id, epoch: route.region.epoch, term: None };
            if let Some(progress) = self.inner.rpc.follower_progress(&target) {
                let (routes, followers) = by_leader.entry(route.store).or_default();
                routes.push(route);
                followers.push(progress);
            }
        }
        by_leader
    }

    /// Wakes the regions that this node leads, and that hold all of one of `ranges`. Each would otherwise cost its
    /// first read a round trip. Of a larger range, it is not known which regions will be read.
    fn wake_locally_led_regions(&self, ranges: &[KeyRange]) {
        let regions = self.inner.region_map.read();
        let local_store = self.inner.rpc.local_store();
        let sole_target = |range: &KeyRange| {
            let mut routes = regions.routes_in(range);
            let route = routes.next()?;
            if Some(route.store) != local_store || routes.next().is_some() {
                return None;
            }
            Some(Target { region: route.region.id, epoch: route.region.epoch, term: None })
        };

        let mut targets = Vec::from_iter(ranges.iter().take(MAX_REGIONS_PER_RANGE).filter_map(sole_target));
        drop(regions);

        targets.sort_unstable_by_key(|target| target.region);
        targets.dedup_by_key(|target| target.region);
        // A single region gains nothing from an early start. Several wake in parallel, and go to the store as one
        // batch.
        if targets.len() > 1 {
            raftstore::together(|| {
                for target in &targets {
                    self.inner.rpc.wake(target);
                }
            });
        }
    }

    /// Returns the cached regions of `ranges` that this node follows; none unless at least two ranges have one.
    fn locally_followed_routes(&self, ranges: &[KeyRange]) -> Vec<Route> {
        let regions = self.inner.region_map.read();
        let mut routes = Vec::new();
        let mut remote_ranges = 0;
        for range in ranges.iter().take(MAX_BARRIER_REGIONS) {
            let range_routes = Vec::from_iter(regions.routes_in(range).take(MAX_REGIONS_PER_RANGE + 1));
            let is_followed = |route: &Route| self.local_follower_store(route).is_some();
            if range_routes.iter().any(is_followed) {
                remote_ranges += 1;
            }
            if range_routes.len() <= MAX_REGIONS_PER_RANGE {
                routes.extend(range_routes.into_iter().filter(is_followed));
            }
        }

        // A barrier costs about as much as one remote read, so it must replace at least two.
        if remote_ranges < 2 {
            return Vec::new();
        }

        routes.sort_unstable_by_key(|route| route.region.id);
        routes.dedup_by_key(|route| route.region.id);
        routes.truncate(MAX_BARRIER_REGIONS);
        routes
    }

    /// Sends a barrier once, to the store that all of `routes` name.
    async fn send_barrier(self, routes: Vec<Route>, request: ReadBarrierRequest) -> Arc<[RegionReadIndex]> {
        match self
            .send_once(&routes[0], Body::ReadBarrier(request), FIRST_ATTEMPT_TIMEOUT, self.new_operation_deadline())
            .await
        {
            AttemptOutcome::Answer(reply) => {
                if let Some(kv_response::Body::ReadBarrier(response)) = reply.response.body {
                    return response.regions.into();
                }
            }
            // Spare the reads of the other regions a second timeout.
            AttemptOutcome::Lost(_) => {
                for route in &routes[1..] {
                    self.inner.region_map.write().on_silence(route);
                }
            }
            AttemptOutcome::Again { .. } | AttemptOutcome::Failed(_) => {}
        }
        Arc::default()
    }

    /// Reads this node's replica once it has applied `index`. Returns `None` after any error.
    pub(in crate::client) async fn read_follower_at_index(
        &self,
        route: &Route,
        index: LogIndex,
        body: Body,
        committed_txns: Vec<u64>,
        deadline: Deadline,
    ) -> Option<Reply> {
        let timeout = self.time_until(deadline).min(FIRST_ATTEMPT_TIMEOUT);
        let mut request = self.build_request(route, body, timeout, ReadSource::Nearest);

        // The replica waits for the index, and treats the locks of `committed_txns` as committed.
        let header = request.header.as_mut()?;
        header.read_index = index.0;
        header.committed_txns = committed_txns;

        self.count_round_trip(route);
        let reply = self.inner.rpc.call(self.inner.rpc.local_store()?, request).await.ok()?;

        let is_complete = match reply.response.body.as_ref()? {
            kv_response::Body::Get(response) => response.error.is_none(),
            kv_response::Body::ScanSpans(response) => response.error.is_none(),
            _ => false,
        };
        is_complete.then_some(reply)
    }
}
