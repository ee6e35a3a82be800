//! Takes the row locks of a speculative statement, and validates its reads.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::{join, join_all};
use proto::{
    KeyRange, LogIndex, PD_REGION, RegionId, StoreId, Timestamp,
    wire::{
        FetchedRows, FollowerProgress, KeyValue, LockRowsResponse, RegionEpoch, RegionError, RegionLocks, RegionReads,
        SpeculationRequest, SpeculationResponse, kv_response::Body,
    },
};
use raftstore::{Instant, RegionSnapshot, Target};

use super::recent_writes::WriteKeys;
use crate::{
    RegionStore, Reply,
    planted::Planted,
    protocol::MAX_BARRIER_REGIONS,
    service::{
        caches::state::Caches,
        request::{RequestContext, reply_with_body},
    },
    storage::packed::iter_packed_rows,
};

/// After a prewrite that took this long, the leader sends its commit index to the caller's replica at once. On a faster
/// network that message costs more than the speculations that it would save.
const SLOW_PREWRITE_THRESHOLD: Duration = Duration::from_millis(20);

/// Adds a write to the store's `RecentWrites` when it is dropped. That must happen after the outcome of the proposal
/// is known, and before its in-memory locks and latches are released.
pub(crate) struct RecordWriteOnDrop {
    store: Arc<dyn RegionStore>,
    caches: Arc<Caches>,
    addressed_region: Target,
    keys: Option<WriteKeys>,
}

impl Drop for RecordWriteOnDrop {
    fn drop(&mut self) {
        let mut writes = self.caches.recent_writes.lock();
        let region = self.addressed_region.region;
        // If the keys are unknown or the term has changed, any key of the region counts as written.
        match (self.keys.take(), self.store.applied(&self.addressed_region)) {
            (Some(keys), Some((view, index))) if Some(view.term) == self.addressed_region.term => {
                writes.record(region, view.term, index, keys);
            }
            _ => writes.record_write_of_unknown_keys(region),
        }
    }
}

/// The spans that a statement has read in one region, and the state of the replica that it has read.
struct RegionReadSet<'a> {
    context: RequestContext<'a>,
    replica_state_at_read: FollowerProgress,
    spans: Vec<KeyRange>,
}

impl<'a> RequestContext<'a> {
    /// Returns the guard of a write of the sorted `keys`, or with `None` of any keys.
    pub(crate) fn record_write_on_drop(&self, snapshot: &RegionSnapshot, keys: Option<&[Bytes]>) -> RecordWriteOnDrop {
        RecordWriteOnDrop {
            store: Arc::clone(&self.inner.store),
            caches: Arc::clone(&self.inner.caches),
            addressed_region: Target { term: Some(snapshot.term), ..self.addressed_region },
            keys: keys.and_then(WriteKeys::new),
        }
    }

    /// Lets the replica on `caller` apply a slow prewrite before the session's next statement. Returns the index that
    /// it will reach, or 0 if nothing was sent.
    pub(crate) fn send_commit_index_to_caller(&self, caller: StoreId, started_at: Instant) -> u64 {
        if self.inner.clock.now().since(started_at) < SLOW_PREWRITE_THRESHOLD {
            return 0;
        }
        let Some((view, index)) = self.inner.store.applied(&self.addressed_region) else { return 0 };
        if view.peer.store == caller || view.region.peer_on(caller).is_none() {
            return 0;
        }

        self.inner.store.send_commit_index(caller, vec![self.addressed_region.region]);
        index.0
    }

    pub(crate) async fn validate_speculation(
        &self,
        caller: StoreId,
        request: SpeculationRequest,
    ) -> Result<Reply, RegionError> {
        Ok(reply_with_body(Body::Speculation(self.lock_and_validate(caller, request).await.unwrap_or_default())))
    }

    /// Takes the row locks of a statement that has run on a follower's data, and checks that its reads are current.
    /// Returns `None` if the request is refused before it has taken a lock.
    pub(super) async fn lock_and_validate(
        &self,
        caller: StoreId,
        request: SpeculationRequest,
    ) -> Option<SpeculationResponse> {
        let SpeculationRequest { locks, reads, reads_follow_locks, max_commit_ts, snapshot_ts } = request;
        // A write that is not found below must commit above the statement's snapshot.
        if snapshot_ts > 0 && !self.inner.planted_bug.has(Planted::SpeculateWithoutMaxTs) {
            self.prepare_read(Timestamp(snapshot_ts), |_, _| None).await.ok()?.ok()?;
        }
        // A write that the statement has missed must not commit before one that it has seen. A commit timestamp may be
        // one above what PD has issued, and `max_ts` may not.
        if max_commit_ts > 1 {
            self.prepare_read(Timestamp(max_commit_ts - 1), |_, _| None).await.ok()?.ok()?;
        }

        // Refuse early what would fail anyway, so that the caller has no locks to release.
        let reads: Vec<RegionReadSet<'_>> =
            reads.into_iter().map(|reads| self.decode_read_set(reads)).collect::<Option<_>>()?;
        if reads.len().max(locks.len()) > MAX_BARRIER_REGIONS
            || !reads.iter().all(RegionReadSet::are_reads_up_to_date)
            || !locks.iter().all(|locks| self.has_no_row_lock_conflict(locks) == Some(true))
        {
            return None;
        }

        // The caller's term is from before the locks, so it cannot confirm a hibernating leader after them.
        let witness = (!reads_follow_locks).then_some(caller);
        let validate = || join_all(Vec::from_iter(reads.iter().map(|reads| reads.validate(witness))));
        let grants = join_all(Vec::from_iter(locks.into_iter().map(|locks| self.lock_region_rows(locks))));
        // The first validation only wakes regions while the locks are taken.
        let (grants, _) = join(grants, validate()).await;

        let locks = grants.into_iter().map(Option::unwrap_or_default).collect();
        let are_reads_current = !validate().await.contains(&false);
        Some(SpeculationResponse { locks, are_reads_current })
    }

    pub(super) fn context_for_region(&self, region: u64, epoch: Option<RegionEpoch>) -> Option<RequestContext<'a>> {
        let target = Target { region: RegionId(region), epoch: epoch?.into(), term: None };
        (target.region != PD_REGION).then_some(RequestContext { addressed_region: target, ..*self })
    }

    fn decode_read_set(&self, RegionReads { replica, spans }: RegionReads) -> Option<RegionReadSet<'a>> {
        let replica = replica?;
        let spans = spans.into_iter().map(KeyRange::from).collect();
        Some(RegionReadSet {
            context: self.context_for_region(replica.region_id, replica.epoch)?,
            replica_state_at_read: replica,
            spans,
        })
    }

    /// Returns whether no other transaction's row lock conflicts with `locks`, or `None` if the region is not here.
    fn has_no_row_lock_conflict(&self, locks: &RegionLocks) -> Option<bool> {
        let (view, _) =
            self.inner.store.applied(&self.context_for_region(locks.region_id, locks.epoch)?.addressed_region)?;
        let request = locks.request.as_ref()?;
        let tenure = self.inner.lock_tenure(&view.region, view.term);
        let blocker =
            |key| self.inner.row_locks.blocking_txn(key, Timestamp(request.start_ts), request.mode(), &tenure);
        Some(request.keys.iter().all(|key| blocker(key).is_none()))
    }

    /// Locks rows, and leaves out their values, which the caller already has.
    async fn lock_region_rows(&self, locks: RegionLocks) -> Option<LockRowsResponse> {
        let reply = self.context_for_region(locks.region_id, locks.epoch)?.lock_rows(locks.request?).await.ok()?;
        let Body::LockRows(mut response) = reply.response.body? else { return None };
        for row in &mut response.rows {
            row.value = Bytes::new();
        }
        Some(response)
    }
}

/// Returns the keys and values in the reply to a read, with its `reads`: those of its own region, and then those of
/// each region in which it has looked up rows.
pub(super) fn fetched_rows(reply: &Reply, reads: &[RegionReads]) -> Vec<FetchedRows> {
    let first = match &reply.response.body {
        Some(Body::Get(get)) => (get.pairs.clone(), false),
        Some(Body::ScanSpans(scan)) => {
            let pairs = iter_packed_rows(&scan.rows)
                .map(|(key, value)| KeyValue { key: scan.rows.slice_ref(key), value: scan.rows.slice_ref(value) });
            (pairs.collect(), true)
        }
        _ => return Vec::new(),
    };

    let looked_up = reply.response.looked_up_rows.iter().map(|rows| (rows.pairs.clone(), false));
    let parts = std::iter::once(first).chain(looked_up).zip(reads);
    parts.map(|((pairs, is_scan), reads)| FetchedRows { reads: Some(reads.clone()), pairs, is_scan }).collect()
}

impl RegionReadSet<'_> {
    /// Returns whether this store is the leader, and the reads are current. `witness` may confirm a hibernating leader.
    async fn validate(&self, witness: Option<StoreId>) -> bool {
        let RequestContext { inner, addressed_region: target, .. } = &self.context;
        let is_leader = inner.store.leased(target).is_some()
            || witness.is_some_and(|witness| {
                inner.is_hibernated_leader_confirmed(witness, &self.replica_state_at_read, target)
            })
            || self.context.snapshot().await.is_ok();
        is_leader && self.are_reads_up_to_date()
    }

    /// Returns whether no write of the spans is in flight, or was applied after the index of the caller's replica.
    fn are_reads_up_to_date(&self) -> bool {
        let RequestContext { inner, addressed_region: target, .. } = &self.context;
        let index = LogIndex(self.replica_state_at_read.applied_index);
        // Look at the writes in flight first. One that leaves the flight meanwhile is then among the recent writes.
        let is_idle = self.spans.iter().all(|span| inner.concurrency.in_flight_in(span, Timestamp::MAX).is_none());

        let Some((view, applied)) = inner.store.applied(target) else { return false };
        let is_unchanged = applied <= index
            || inner.caches.recent_writes.lock().are_spans_unchanged(target.region, view.term, index, &self.spans)
            || inner.planted_bug.has(Planted::IgnoreRecentWrites);
        is_idle && is_unchanged && view.term.0 == self.replica_state_at_read.term
    }
}
