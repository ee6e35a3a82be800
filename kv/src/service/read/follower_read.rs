//! Follower reads: historical reads from replicas that are not the leader.
//!
//! ```text
//!   leader    R = PD's time minus a lag ─► max_ts := max(max_ts, R) ─► for each awake region without an in-flight
//!             write that may commit at or below R ─► publish under the lease: "index i has everything visible at R"
//!   follower  (R, i) ─► has it applied i? ─► serves reads at or below R, without max_ts and without the leader
//! ```
//!
//! Publishing R is like reading the whole region at R in advance, so it is correct for the same reasons as any read.
//! Stored locks need not hold R back. A transaction that commits at or below R has a version or a lock at index i, and
//! a follower sends reads that find a lock to the leader. A transaction that locks later commits above R. So a long
//! transaction delays only reads of its own keys, not of its whole region.
//!
//! A new leader need not know R: before its first 1PC it takes a timestamp from PD, which is above R. Every replica
//! checks the safe point itself, as always after taking its snapshot.
//!
//! A read at a current snapshot brings a read index instead (`read_barrier.rs`). Only such reads use the row cache.
//!
//! Hibernating regions are skipped. Their last published timestamp stays valid, and a newer read goes to the leader,
//! which wakes the region.

use std::{sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use proto::{
    Epoch, KeyRange, RegionId, Timestamp,
    wire::{GetRequest, GetResponse, KeyError, KeyValue, RegionError, ScanRequest, key_error, kv_response::Body},
};
use raftstore::RegionSnapshot;

use super::get::{bypassed_locks, get_reply_from_error, scan_error_reply};
use crate::{
    FollowerReads, Reply, Service,
    planted::Planted,
    service::request::{RequestContext, check_keys_in_region, reply_with_body},
    storage::mvcc::BypassedLocks,
};

/// How far the timestamp published for follower reads lags behind PD's time. Without the lag, publishing it would push
/// concurrent writes to later timestamps.
const RESOLVED_TS_LAG: Duration = Duration::from_secs(1);
/// The interval at which the timestamp for follower reads is published.
const RESOLVED_TS_INTERVAL: Duration = Duration::from_millis(500);

impl Service {
    /// Periodically publishes the timestamp up to which followers may serve reads of the regions led here, and
    /// maintains the change feed's index and the read leases. Never returns.
    pub async fn keep_resolving(self) {
        loop {
            self.inner.clock.sleep(RESOLVED_TS_INTERVAL).await;
            self.inner.caches.change_feed_index.lock().deactivate_if_idle(self.inner.clock.now());
            self.inner.maintain_read_leases();
            self.advance_resolved_ts().await;
        }
    }

    /// Publishes a slightly old timestamp for the awake regions led here. Their followers may serve reads up to it.
    async fn advance_resolved_ts(&self) {
        let inner = &self.inner;
        let led_regions = inner.store.led_awake();
        if led_regions.is_empty() {
            return;
        }

        // The token is taken first, so that the timestamp is newer than every version that it stands for.
        let unknown_bounds = inner.caches.change_feed_index.lock().begin_max_ts_sync();
        // Without PD the timestamp cannot advance.
        let Ok(now) = inner.pd_time_estimator.fresh_ts().await else { return };
        if let Some(token) = unknown_bounds {
            inner.caches.change_feed_index.lock().finish_max_ts_sync(token, now);
        }
        for region in &led_regions {
            inner.caches.change_feed_index.lock().split_zone_map_at_region(&region.range);
        }

        // As in a read, `max_ts` is raised before the writes in flight are looked at.
        let raises_max_ts = !inner.planted_bug.has(Planted::ResolveWithoutMaxTs);
        let lagging_ts =
            Timestamp::new(now.physical_ms().saturating_sub(RESOLVED_TS_LAG.as_millis() as u64), now.logical());
        let ts = if raises_max_ts { lagging_ts } else { now };
        if raises_max_ts {
            inner.concurrency.raise(ts);
        }

        // A region with an unfinished write at or below `ts` is left out, because its followers could miss that write.
        let has_write_in_flight =
            |range: &KeyRange| raises_max_ts && inner.concurrency.in_flight_in(range, ts).is_some();
        let resolved_regions = led_regions.iter().filter(|region| !has_write_in_flight(&region.range));
        let regions: Vec<(RegionId, Epoch)> = resolved_regions.map(|region| (region.id, region.epoch)).collect();
        if !regions.is_empty() {
            inner.store.resolve(ts, regions);
        }
    }

    /// Returns the counters of follower reads.
    pub fn past_reads(&self) -> &FollowerReads {
        &self.inner.follower_read_counters
    }
}

impl RequestContext<'_> {
    /// Serves a get as a follower read. Returns `None` if that is not possible but this store may be the leader, so
    /// that the caller serves it as a leader read.
    pub(super) async fn follower_get(&self, request: &GetRequest) -> Result<Option<Reply>, RegionError> {
        let read_ts = Timestamp(request.read_ts);
        let Some(snapshot) = self.follower_snapshot(read_ts).await else { return self.fall_back_to_leader() };

        // The row cache is no snapshot, so its values count only if the replica is still readable afterwards.
        let cached = self.read_index.map(|_| self.cached_values(&request.keys, read_ts));
        let cached = cached.filter(|_| self.inner.store.applied(&self.addressed_region).is_some()).unwrap_or_default();
        // Queue the missed keys for loading into the row cache. Their sizes are not known yet, and count as 0.
        let misses = request.keys.iter().zip(&cached).filter(|(_, value)| value.is_none());
        self.queue_rows_for_caching(misses.map(|(key, _)| (key, 0)));

        check_keys_in_region(&snapshot.region, request.keys.iter().map(|key| key.as_ref()))?;
        if let Err(refusal) = self.check_safe_point(read_ts).await? {
            return Ok(Some(get_reply_from_error(refusal)));
        }

        let bypass = self.with_known_committed_txns(bypassed_locks(request.own, request.passed.clone()));
        match self.read_keys(&snapshot, request.keys.clone(), cached, read_ts, &bypass) {
            Ok(response) => Ok(Some(self.mark_as_follower_read(reply_with_body(Body::Get(response))))),
            Err(KeyError { kind: Some(key_error::Kind::Locked(_)) }) => self.fall_back_to_leader_on_lock(),
            Err(fault) => Ok(Some(get_reply_from_error(fault))),
        }
    }

    /// Returns this replica's newest version of `key`, which may be stale. Returns no row if the key is locked or the
    /// store has no usable replica; the client then asks the leader.
    pub(super) fn get_speculative(&self, key: &Bytes) -> Result<Reply, RegionError> {
        let mut response = GetResponse::default();
        // Timestamp zero accepts the replica's state however far it lags.
        if let Some(snapshot) = self.inner.store.past_snapshot(&self.addressed_region, Timestamp::ZERO) {
            check_keys_in_region(&snapshot.region, [key.as_ref()])?;
            let reader = self.mvcc_reader(&snapshot);
            if let (Ok(None), Ok((commit_ts, value))) = (reader.lock(key), reader.newest_value(key)) {
                response.commit_ts = commit_ts.0;
                response.is_absent = value.is_none();
                response.pairs.extend(value.map(|value| KeyValue { key: key.clone(), value }));
            }
        }

        let mut reply = reply_with_body(Body::Get(response));
        // This flag tells the client that the answer is not the leader's.
        reply.response.of_the_past = true;
        Ok(reply)
    }

    /// Serves a scan as a follower read. Like [`Self::follower_get`], returns `None` if the caller must serve it as a
    /// leader read instead.
    pub(super) async fn follower_scan(
        &self,
        range: &KeyRange,
        request: &ScanRequest,
    ) -> Result<Option<Reply>, RegionError> {
        let read_ts = Timestamp(request.read_ts);
        let watch = self.watch_writes(range, request);
        let Some(snapshot) = self.follower_snapshot(read_ts).await else { return self.fall_back_to_leader() };

        if !snapshot.region.range.covers(range) {
            return Err(RegionError::key_not_in_region(&range.start, &snapshot.region));
        }
        if let Err(refusal) = self.check_safe_point(read_ts).await? {
            return Ok(Some(scan_error_reply(refusal)));
        }

        let page = self.scan_page_via_blocks(watch, &snapshot, range, request);
        let is_lock_error = |error: &KeyError| matches!(error.kind, Some(key_error::Kind::Locked(_)));
        match &page.response.body {
            Some(Body::Scan(scan)) if scan.error.as_ref().is_some_and(is_lock_error) => {
                self.fall_back_to_leader_on_lock()
            }
            _ => Ok(Some(self.mark_as_follower_read(page))),
        }
    }

    /// Lets a read see the writes in the locks of those transactions that the caller knows to be committed.
    pub(super) fn with_known_committed_txns(&self, locks: BypassedLocks) -> BypassedLocks {
        let commits = self.committed_txns.iter().map(|start_ts| (Timestamp(*start_ts), Timestamp::ZERO));
        BypassedLocks { commits: commits.collect(), ..locks }
    }

    /// Returns a snapshot of this replica, if it has everything that is visible at `read_ts`. The request's read index
    /// decides that, or else the timestamp that the leader has published.
    pub(super) async fn follower_snapshot(&self, read_ts: Timestamp) -> Option<RegionSnapshot> {
        let mut snapshot = match self.read_index {
            Some(index) => self.snapshot_at_index(index).await,
            None => self.inner.store.past_snapshot(&self.addressed_region, read_ts),
        };
        match &mut snapshot {
            Some(snapshot) => {
                self.inner.planted_bug.hide_locks_if_bug_injected(Planted::FollowerSkipsRuns, &mut snapshot.engine)
            }
            None => _ = self.inner.follower_read_counters.behind.fetch_add(1, Ordering::Relaxed),
        }
        snapshot
    }

    pub(super) fn mark_as_follower_read(&self, mut reply: Reply) -> Reply {
        self.inner.follower_read_counters.served.fetch_add(1, Ordering::Relaxed);
        reply.response.of_the_past = true;
        reply
    }

    pub(super) fn fall_back_to_leader_on_lock(&self) -> Result<Option<Reply>, RegionError> {
        self.inner.follower_read_counters.locked.fetch_add(1, Ordering::Relaxed);
        self.fall_back_to_leader()
    }

    /// Called when a read cannot be served as a follower read. If this store may be the leader, returns `None`, and the
    /// caller serves a normal leader read. Otherwise fails with the region error that redirects the client.
    pub(super) fn fall_back_to_leader(&self) -> Result<Option<Reply>, RegionError> {
        match self.inner.store.try_snapshot(&self.addressed_region) {
            Some(Err(error)) => Err(error),
            // The caller of a read at an index has a fallback of its own.
            _ if self.read_index.is_some() => Err(RegionError::server_busy("a read at a log index", 0)),
            Some(Ok(_)) | None => Ok(None),
        }
    }
}
