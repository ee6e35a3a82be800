//! Serves the change feed, for one region or for all regions that the store leads. [`crate::feed`] has the logic
//! without I/O.

use std::{pin::pin, sync::Arc, time::Duration};

use futures::future::{Either, select};
use proto::{
    KeyRange, PD_REGION, PeerRole, RegionId,
    wire::{FeedRequest, FeedResponse, KeyError, RegionError, RegionFeedPage, ReplicaTerm, kv_response::Body},
};
use raftstore::{RegionSnapshot, ReplicaView, Role, Target, engine::Snapshot};

use super::request::{RequestContext, reply_with_body};
use crate::{
    Reply,
    feed::{FeedQuery, lock_index::PossibleLockLocations, page::PageReader, range_set::RangeSet},
    planted::Planted,
    storage::mvcc::MvccError,
    waits::WaitEvent,
};

/// How long a request for all regions waits for writes in flight. A region that takes longer is left out, so that it
/// does not hold up the others.
const IN_FLIGHT_WRITE_TIMEOUT: Duration = Duration::from_millis(200);
/// The pause between two looks at the locks of small transactions. Most of them are gone within one commit's time, so
/// waiting here is cheaper than asking their primaries.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(3);
/// The number of such pauses, after which the locks are reported to the client.
const MAX_LOCK_POLLS: usize = 8;

/// A region that this store has led at some instant after the request arrived.
struct LeaderRegion {
    replica_view: Arc<ReplicaView>,
    /// The stores of its voters, if it had no lease because it hibernates. Otherwise empty.
    hibernated_voter_stores: Vec<u64>,
}

impl RequestContext<'_> {
    pub(super) async fn serve_change_feed(&self, request: FeedRequest) -> Result<Reply, RegionError> {
        let response = self.feed_response(&FeedQuery::from(request)).await?;
        let error_response = |error| FeedResponse { error: Some(error), ..FeedResponse::default() };
        Ok(reply_with_body(Body::Feed(response.unwrap_or_else(error_response))))
    }

    /// Returns the changes between the query's two timestamps, or the error that refuses one of them.
    async fn feed_response(&self, query: &FeedQuery) -> Result<Result<FeedResponse, KeyError>, RegionError> {
        if let Err(refusal) = self.reject_future_ts(query.until_commit_ts).await? {
            return Ok(Err(refusal));
        }

        // From now on, no 1PC or async commit of this store chooses a timestamp at or below `until`.
        self.inner.concurrency.close(query.until_commit_ts);
        self.activate_recent_writes_index().await?;

        // Region 0 stands for all regions that this store leads.
        let response = match self.addressed_region.region {
            RegionId(0) => self.read_store_changes(query).await,
            _ => self.read_region_changes(query).await?,
        };

        // As after any read, the safe point is checked once the snapshot has been taken.
        Ok(self.check_safe_point(query.since_ts).await?.and_then(|()| response.map_err(KeyError::from)))
    }

    /// Keeps the index of recent writes at its full size, and tells it how old the data is that it has not seen.
    async fn activate_recent_writes_index(&self) -> Result<(), RegionError> {
        let index = &self.inner.caches.change_feed_index;
        index.lock().record_feed_request(self.inner.clock.now());
        if index.lock().begin_max_ts_sync().is_some() {
            self.refresh_unindexed_ts_bound().await?;
        }
        Ok(())
    }

    /// Returns a fresh timestamp from PD, and tells the index of recent writes that no version unknown to it is newer.
    pub(super) async fn refresh_unindexed_ts_bound(&self) -> Result<proto::Timestamp, RegionError> {
        // The token is taken first, so that the timestamp is newer than every version that it stands for.
        let token = self.inner.caches.change_feed_index.lock().begin_max_ts_sync();
        let fresh = self.fresh_timestamp().await?;
        if let Some(token) = token {
            self.inner.caches.change_feed_index.lock().finish_max_ts_sync(token, fresh);
        }
        Ok(fresh)
    }

    /// Reads the request's region as its leader, which wakes the region if it hibernates.
    async fn read_region_changes(&self, query: &FeedQuery) -> Result<Result<FeedResponse, MvccError>, RegionError> {
        // The lock index is complete only once this store is known to have applied all acknowledged writes, and
        // only while it stays the leader.
        let RegionSnapshot { region, term, .. } = self.snapshot().await?;
        let ranges = RangeSet::from_iter(query.ranges.intersection_with(&region.range));
        self.await_with_deadline(
            WaitEvent::WriteInFlight,
            "waiting for a write in flight",
            self.wait_for_in_flight_writes(query, &ranges),
        )
        .await?;

        // The locks are listed before the snapshot, so that a commit in between shows up in one of the two.
        let locks = self.wait_for_small_txn_locks(query, &ranges).await;
        let mut snapshot = self.snapshot().await?;
        self.inner.planted_bug.hide_locks_if_bug_injected(Planted::FeedSkipsRuns, &mut snapshot.engine);
        if snapshot.term != term {
            return Err(RegionError::stale_command());
        }

        let pages = self.read_feed_pages(query, &locks, &*snapshot.engine, &[&snapshot.region.range]);
        Ok(pages.map(|pages| FeedResponse { pages, ..FeedResponse::default() }))
    }

    /// Reads the regions that this store leads under a lease or in hibernation. It wakes none of them.
    async fn read_store_changes(&self, query: &FeedQuery) -> Result<FeedResponse, MvccError> {
        let store = &self.inner.store;
        let mut views = store.replica_views();
        views.retain(|view| view.region.id != PD_REGION && query.ranges.overlaps(&view.region.range));
        let term = |view: &Arc<ReplicaView>| ReplicaTerm { region_id: view.region.id.0, term: view.term.0 };
        let hibernating = views.iter().filter(|view| view.asleep).map(term).collect();

        let mut led_regions = Vec::from_iter(views.into_iter().filter_map(|view| self.leader_region(view)));
        led_regions.sort_by(|a, b| a.replica_view.region.range.start.cmp(&b.replica_view.region.range.start));
        // The views are not of one instant, so a region and its predecessor may both be among them.
        led_regions.dedup_by(|later, earlier| {
            earlier.replica_view.region.range.contains(&later.replica_view.region.range.start)
        });

        let ranges = led_regions
            .iter()
            .flat_map(|leader_region| query.ranges.intersection_with(&leader_region.replica_view.region.range));
        let ranges = RangeSet::from_iter(ranges);
        let writes_ended = pin!(self.wait_for_in_flight_writes(query, &ranges));
        if let Either::Right(_) = select(writes_ended, self.inner.clock.sleep(IN_FLIGHT_WRITE_TIMEOUT)).await {
            // Leave out the regions that still have a write in flight.
            led_regions.retain(|leader_region| {
                self.inner
                    .concurrency
                    .in_flight_in(&leader_region.replica_view.region.range, query.until_commit_ts)
                    .is_none()
            });
        }

        let locks = self.wait_for_small_txn_locks(query, &ranges).await;
        let mut snapshot = store.engine_snapshot();
        self.inner.planted_bug.hide_locks_if_bug_injected(Planted::FeedSkipsRuns, &mut snapshot);
        // A write in flight also ends when its leader steps down, and the next leader may still commit it.
        led_regions.retain(|leader_region| {
            store
                .replica_view(leader_region.replica_view.region.id)
                .is_some_and(|now| has_kept_leadership(&leader_region.replica_view, &now))
        });

        let regions = Vec::from_iter(led_regions.iter().map(|leader_region| &leader_region.replica_view.region.range));
        let mut pages = self.read_feed_pages(query, &locks, &*snapshot, &regions)?;
        for (page, LeaderRegion { replica_view: view, hibernated_voter_stores: voters }) in
            pages.iter_mut().zip(led_regions)
        {
            page.region_id = view.region.id.0;
            page.term = view.term.0;
            page.voters = voters;
            if self.inner.planted_bug.has(Planted::FeedIgnoresSplit)
                && let Some(child) = view.split_off.last()
            {
                page.range = Some((&KeyRange::new(view.region.range.start.clone(), child.range.end.clone())).into());
            }
        }
        Ok(FeedResponse { pages, hibernating, error: None })
    }

    /// Returns the region of `view` if this store leads it, either under a lease or in hibernation.
    fn leader_region(&self, view: Arc<ReplicaView>) -> Option<LeaderRegion> {
        if view.role != Role::Leader || !view.serves || view.merging {
            return None;
        }

        let target = Target { region: view.region.id, epoch: view.region.epoch, term: Some(view.term) };
        if self.inner.store.leased(&target).is_some() {
            return Some(LeaderRegion { replica_view: view, hibernated_voter_stores: Vec::new() });
        }

        // A hibernating leader has applied its whole log, and is in no joint state.
        let voters = view.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let voters = Vec::from_iter(voters.map(|peer| peer.store.0));
        (view.asleep && !voters.is_empty())
            .then_some(LeaderRegion { replica_view: view, hibernated_voter_stores: voters })
    }

    /// Completes when `ranges` have no write in flight that may commit at or below the query's `until`.
    async fn wait_for_in_flight_writes(&self, query: &FeedQuery, ranges: &RangeSet) {
        let ranges = Vec::from_iter(ranges.iter());
        for range in &ranges {
            while let Some(write) = self.inner.concurrency.in_flight_in(range, query.until_commit_ts) {
                write.done().await;
            }
        }
    }

    /// Waits briefly for the small transactions that have locks in `ranges`, and returns where locks may be left.
    async fn wait_for_small_txn_locks(&self, query: &FeedQuery, ranges: &RangeSet) -> PossibleLockLocations {
        if self.inner.planted_bug.has(Planted::FeedPassesLocks) {
            return PossibleLockLocations::default();
        }

        let index = &self.inner.caches.change_feed_index;
        for _ in 0..MAX_LOCK_POLLS {
            let is_blocked = index.lock().lock_index_mut().has_blocking_lock(query, ranges);
            if !is_blocked {
                break;
            }
            self.inner.clock.sleep(LOCK_POLL_INTERVAL).await;
        }
        index.lock().lock_index_mut().possible_lock_locations(query)
    }

    /// Reads one page for each of the sorted `regions`. `locks` must have been taken before `snapshot`.
    fn read_feed_pages(
        &self,
        query: &FeedQuery,
        locks: &PossibleLockLocations,
        snapshot: &dyn Snapshot,
        regions: &[&KeyRange],
    ) -> Result<Vec<RegionFeedPage>, MvccError> {
        if regions.is_empty() {
            return Ok(Vec::new());
        }

        let index = &self.inner.caches.change_feed_index;
        let limits = index.lock().limits();
        // The index of recent writes tells where new versions may be, so that the reader can skip the rest.
        let versions = index.lock().version_locations(query);
        let mut reader = PageReader::new(locks, snapshot, &versions, query, limits);
        let pages = regions.iter().map(|range| reader.read_region(range)).collect::<Result<Vec<_>, _>>()?;
        index.lock().lock_index_mut().narrow_lock_ranges(reader.into_scanned_lock_ranges());
        Ok(pages)
    }
}

/// Returns whether a replica that led its region in the state `before` has led it without a change until `now`.
fn has_kept_leadership(before: &ReplicaView, now: &ReplicaView) -> bool {
    now.role == Role::Leader && now.term == before.term && now.region.epoch == before.region.epoch
}
