//! Tracks the reads of one node's serializable transactions, and checks them against *notices*. A notice lists the
//! writes of a reordered transaction: one that is serialized before its commit timestamp. `reorder.rs` has the rules.
//!
//! A reader first records its key range, and then checks the notices. A new notice is first made visible, and then
//! checked against the recorded ranges. So of a concurrent read and notice, at least one sees the other.
//!
//! Lock order: the tracker's mutex is taken before that of a [`ReadSet`].

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use proto::{KeyRange, Timestamp, wire::ReorderRequest};

use super::read_set::{ReadSpans, SpanList};

/// Memory for the reads of committed transactions, in bytes: about 30,000 short transactions. The oldest are evicted.
const MAX_COMMITTED_READ_BYTES: usize = 8 << 20;
/// Memory for the writes announced by reordered transactions (`ReorderNotice`), in bytes: enough for a few thousand
/// small transactions. The limit is low because serializable reads have to search these writes.
const MAX_REORDERED_WRITE_BYTES: usize = 1 << 20;
/// How far a serializable transaction's commit timestamp may lie beyond the last timestamp that its client got from PD,
/// in milliseconds.
const MAX_COMMIT_TS_AHEAD_MS: u64 = 5000;

/// Returns the highest timestamp at which a client's serializable transactions can commit. `issued` is the last
/// timestamp that the client got from PD.
pub(crate) fn commit_ts_upper_bound(issued: Timestamp) -> Timestamp {
    Timestamp::new(issued.physical_ms() + MAX_COMMIT_TS_AHEAD_MS, 0)
}

/// The phase of an open serializable transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum OpenTxnPhase {
    /// The transaction has not started to commit. If it stays read-only, it is serialized at its snapshot.
    #[default]
    Reading,
    /// The transaction reads a safe snapshot (SERIALIZABLE DEFERRABLE), so its reads must never fail. No concurrent
    /// writer may be placed before that snapshot in the serial order.
    SafeSnapshot,
    /// The transaction is committing writes, at a position in the serial order that is not known yet.
    Committing,
}

/// The reads of an open transaction.
#[derive(Debug, Default)]
pub(crate) struct ReadSet {
    pub snapshot: Timestamp,
    pub spans: ReadSpans,
    pub phase: OpenTxnPhase,
}

/// The writes of a reordered transaction, as announced to all nodes. The transaction commits at `writer_commit_ts`, but
/// comes earlier in the serial order: just before `first_missed_change_ts` (`reorder.rs`).
struct ReorderNotice {
    first_missed_change_ts: Timestamp,
    writer_commit_ts: Timestamp,
    written_spans: SpanList,
}

impl ReorderNotice {
    /// Returns whether a read at `snapshot` ought to see these writes, but cannot. That happens if the writer comes
    /// before `snapshot` in the serial order, yet commits after `snapshot`.
    fn are_writes_missed_by_snapshot(&self, snapshot: Timestamp) -> bool {
        (self.first_missed_change_ts..self.writer_commit_ts).contains(&snapshot)
    }

    fn conflicts_with_reads(&self, reads: &ReadSet) -> bool {
        match reads.phase {
            OpenTxnPhase::Reading => {
                self.are_writes_missed_by_snapshot(reads.snapshot)
                    && self.written_spans.overlaps_any(reads.spans.iter())
            }
            OpenTxnPhase::SafeSnapshot => self.are_writes_missed_by_snapshot(reads.snapshot),
            OpenTxnPhase::Committing => self.written_spans.overlaps_any(reads.spans.iter()),
        }
    }
}

/// The id of a removed store, and the boot id of its last process. A replaced store may return, and be removed again.
type RemovedStore = (u64, u64);

#[derive(Default)]
struct ConflictTrackerState {
    /// The reads of open transactions, by start timestamp.
    open_txn_reads: BTreeMap<Timestamp, Arc<Mutex<ReadSet>>>,
    /// The reads of committed transactions, by position in the serial order and start timestamp.
    committed_reads: BTreeMap<(Timestamp, Timestamp), SpanList>,
    committed_read_bytes: usize,
    /// Reads up to this timestamp in the serial order may have been forgotten. All later reads are still tracked.
    max_forgotten_read_ts: Timestamp,
    /// Whether the node has restarted, and has not fetched a timestamp from PD since. The restart has lost the record
    /// of earlier reads. Until PD's time is known, any of those reads must be assumed to be recent.
    has_lost_reads_in_restart: bool,
    /// The stores that are known to have been removed from the cluster. When this changes, `max_forgotten_read_ts` is
    /// raised, because the reads that their nodes had tracked are lost.
    removed_stores: Vec<RemovedStore>,
    /// The keys of latest-version reads, which have no timestamp. A background task fetches timestamps from PD to place
    /// them in the serial order. The first set waits for the request in flight, and the second for the next request.
    /// `None` if the task is not running.
    untimestamped_reads: Option<[ReadSpans; 2]>,
    /// The writes announced by transactions that are serialized before their commit timestamp (`reorder.rs`), keyed by
    /// commit timestamp and start timestamp.
    reorder_notices: BTreeMap<(Timestamp, Timestamp), ReorderNotice>,
    reorder_notice_bytes: usize,
    /// The highest commit timestamp among the `ReorderNotice`s that were evicted to save memory. A read at an older
    /// snapshot could conflict with one of them unnoticed.
    max_evicted_notice_ts: Timestamp,
}

impl ConflictTrackerState {
    fn has_all_reads_since(&self, position: Timestamp) -> bool {
        !self.has_lost_reads_in_restart && position > self.max_forgotten_read_ts
    }

    fn reorder_notices_committed_after(&self, snapshot: Timestamp) -> impl Iterator<Item = &ReorderNotice> {
        self.reorder_notices.range((snapshot.next(), Timestamp::ZERO)..).map(|(_, notice)| notice)
    }

    /// Remembers the reads of a committed transaction, whose place in the serial order is `position`.
    fn add_committed_reads(&mut self, position: Timestamp, start_ts: Timestamp, spans: SpanList) {
        if spans.is_empty() {
            return;
        }

        self.committed_read_bytes += spans.memory_bytes();
        self.committed_reads.insert((position, start_ts), spans);
        // Evict the oldest reads. The low-water mark then keeps any transaction from being reordered before them.
        while self.committed_read_bytes > MAX_COMMITTED_READ_BYTES
            && let Some(((position, _), spans)) = self.committed_reads.pop_first()
        {
            self.committed_read_bytes -= spans.memory_bytes();
            self.max_forgotten_read_ts = self.max_forgotten_read_ts.max(position);
        }
    }

    /// Returns whether a transaction other than `writer` has read keys of `notice`, and may have to see its writes.
    fn has_conflicting_reader(&self, writer: Timestamp, notice: &ReorderNotice) -> bool {
        let mut committed = self.committed_reads.range((notice.first_missed_change_ts, Timestamp::ZERO)..);
        self.open_txn_reads
            .iter()
            .any(|(start_ts, reads)| *start_ts != writer && notice.conflicts_with_reads(&reads.lock()))
            || self.untimestamped_reads.iter().flatten().any(|spans| notice.written_spans.overlaps_any(spans.iter()))
            || committed.any(|(_, spans)| notice.written_spans.overlaps_any(spans.iter()))
    }

    /// Makes room for `bytes` more bytes of announced writes (`ReorderNotice`). Evicts the oldest announcements that no
    /// open transaction needs. Returns `false` if that does not free enough.
    fn make_room_for_notice(&mut self, bytes: usize) -> bool {
        while self.reorder_notice_bytes + bytes > MAX_REORDERED_WRITE_BYTES {
            let is_needed = |notice: &ReorderNotice| {
                self.open_txn_reads.values().any(|set| notice.are_writes_missed_by_snapshot(set.lock().snapshot))
            };
            let Some((&key, _)) = self.reorder_notices.iter().find(|(_, notice)| !is_needed(notice)) else {
                return false;
            };
            self.max_evicted_notice_ts = self.max_evicted_notice_ts.max(key.0);
            self.remove_reorder_notice(key);
        }
        true
    }

    fn remove_reorder_notice(&mut self, key: (Timestamp, Timestamp)) {
        self.reorder_notice_bytes -=
            self.reorder_notices.remove(&key).map_or(0, |notice| notice.written_spans.memory_bytes());
    }
}

/// Tracks the reads of this client's serializable transactions, to detect conflicts with reordered transactions of any
/// node. A reordered transaction comes earlier in the serial order than its commit timestamp (`reorder.rs`).
#[derive(Default)]
pub(crate) struct ConflictTracker {
    state: Mutex<ConflictTrackerState>,
    /// The highest commit timestamp that a reordered transaction has announced (`ReorderNotice`). A read at or above it
    /// misses no such transaction's writes, and so need not lock `state` to check.
    max_reordered_commit_ts: AtomicU64,
}

impl ConflictTracker {
    /// Handles a transaction's request to come earlier in the serial order than its commit timestamp (`reorder.rs`).
    /// Returns `false` if the transaction's writes may conflict with reads on this node. Otherwise stores the writes,
    /// so that later reads are checked against them.
    ///
    /// A request without writes withdraws the transaction's earlier requests.
    pub(crate) fn handle_reorder_request(&self, request: ReorderRequest) -> bool {
        let writer = Timestamp(request.start_ts);
        let commit_ts = Timestamp(request.commit_ts);
        let mut writes = ReadSpans::default();
        for span in request.writes {
            writes.add(&span.into());
        }
        let notice = ReorderNotice {
            first_missed_change_ts: Timestamp(request.first_change_ts),
            writer_commit_ts: commit_ts,
            written_spans: writes.to_span_list(),
        };

        let mut state = self.state.lock();
        if notice.written_spans.is_empty() {
            let later_keys = state.reorder_notices.range((writer, writer)..).map(|(key, _)| *key);
            for key in Vec::from_iter(later_keys.filter(|(_, start_ts)| *start_ts == writer)) {
                state.remove_reorder_notice(key);
            }
            return true;
        }

        // Raised before the check, so that a read that the check misses waits for the mutex and then sees the notice.
        self.max_reordered_commit_ts.fetch_max(commit_ts.0, Ordering::SeqCst);
        let is_accepted = state.has_all_reads_since(notice.first_missed_change_ts)
            && !state.has_conflicting_reader(writer, &notice)
            && state.make_room_for_notice(notice.written_spans.memory_bytes());

        if is_accepted {
            state.remove_reorder_notice((commit_ts, writer));
            state.reorder_notice_bytes += notice.written_spans.memory_bytes();
            state.reorder_notices.insert((commit_ts, writer), notice);
        }
        is_accepted
    }

    /// Registers a serializable transaction before its first read. Returns `false` if `snapshot` is too old, because
    /// the tracker has evicted concurrent writes that the reads would have to be checked against.
    pub(crate) fn register_txn(&self, start_ts: Timestamp, reads: &Arc<Mutex<ReadSet>>, snapshot: Timestamp) -> bool {
        let mut state = self.state.lock();
        let mut set = reads.lock();
        set.snapshot = snapshot;
        set.phase = OpenTxnPhase::Reading;
        state.open_txn_reads.insert(start_ts, Arc::clone(reads));
        snapshot >= state.max_evicted_notice_ts
    }

    /// Unregisters an open transaction. If it may have committed, pass its place in the serial order and its reads as
    /// `committed`, so that they are remembered. Repeated calls have no effect.
    pub(crate) fn unregister_txn(&self, start_ts: Timestamp, committed: Option<(Timestamp, SpanList)>) {
        let mut state = self.state.lock();
        let was_open = state.open_txn_reads.remove(&start_ts).is_some();
        if was_open && let Some((position, spans)) = committed {
            state.add_committed_reads(position, start_ts, spans);
        }
    }

    fn has_reordered_commit_after(&self, snapshot: Timestamp) -> bool {
        self.max_reordered_commit_ts.load(Ordering::SeqCst) > snapshot.0
    }

    /// Returns whether a read of `range` at `snapshot` would violate serializability. That is so if another transaction
    /// wrote in `range`, and is serialized before the snapshot but commits after it.
    pub(crate) fn snapshot_misses_reordered_write(&self, snapshot: Timestamp, range: &KeyRange) -> bool {
        let hides = |notice: &ReorderNotice| {
            notice.are_writes_missed_by_snapshot(snapshot) && notice.written_spans.overlaps(&range.start, &range.end)
        };
        self.has_reordered_commit_after(snapshot)
            && self.state.lock().reorder_notices_committed_after(snapshot).any(hides)
    }

    /// Returns whether reads of `spans` at `snapshot` may have missed a write of a reordered transaction. Such a
    /// transaction takes a place in the serial order that is earlier than its commit timestamp (`reorder.rs`).
    pub(crate) fn reads_may_miss_reordered_writes(&self, snapshot: Timestamp, spans: &ReadSpans) -> bool {
        if !self.has_reordered_commit_after(snapshot) {
            return false;
        }

        let state = self.state.lock();
        snapshot < state.max_evicted_notice_ts
            || state
                .reorder_notices_committed_after(snapshot)
                .any(|notice| notice.written_spans.overlaps_any(spans.iter()))
    }

    /// Records that the newest version of `key` is read without a timestamp. A background task later fetches a
    /// timestamp from PD, as the read's place in the serial order. Returns `true` if the caller must start that task.
    pub(crate) fn record_read_awaiting_ts(&self, key: &[u8]) -> bool {
        let mut state = self.state.lock();
        let is_first = state.untimestamped_reads.is_none();
        let [_, later] = state.untimestamped_reads.get_or_insert_default();
        later.add_key(key);
        is_first
    }

    /// Sets aside the latest-version reads recorded so far. They have no timestamp, and `assign_ts_to_staged_reads`
    /// will give them one. Call this before requesting that timestamp from PD. Returns `false` if there are no such
    /// reads.
    pub(crate) fn batch_reads_for_next_timestamp(&self) -> bool {
        let mut state = self.state.lock();
        let [mut awaiting, later] = state.untimestamped_reads.take().unwrap_or_default();
        awaiting.union_with(&later);
        let has_reads = awaiting.iter().next().is_some();
        state.untimestamped_reads = has_reads.then(|| [awaiting, ReadSpans::default()]);
        has_reads
    }

    /// Places the reads set aside by [`Self::batch_reads_for_next_timestamp`] at the timestamp `position` in the serial
    /// order.
    pub(crate) fn assign_ts_to_staged_reads(&self, position: Timestamp) {
        let mut state = self.state.lock();
        if let Some([awaiting, _]) = &mut state.untimestamped_reads {
            let spans = std::mem::take(awaiting);
            state.add_committed_reads(position, position, spans.to_span_list());
        }
    }

    /// Returns whether no serializable read at or after the timestamp `position` has been forgotten.
    pub(crate) fn has_all_reads_since(&self, position: Timestamp) -> bool {
        self.state.lock().has_all_reads_since(position)
    }

    /// Records that the serializable reads of another node are unknown, because it was removed or does not answer. That
    /// node may have read anything until a few seconds after the timestamp `issued`. So no transaction can be reordered
    /// to before that time.
    pub(crate) fn mark_reads_unknown(&self, issued: Timestamp) {
        let mut state = self.state.lock();
        state.max_forgotten_read_ts = state.max_forgotten_read_ts.max(commit_ts_upper_bound(issued));
    }

    /// Records that the node has restarted, so that the reads of its earlier transactions are unknown.
    pub(crate) fn record_node_restart(&self) {
        self.state.lock().has_lost_reads_in_restart = true;
    }

    /// Records the first timestamp that this process got from PD. After a restart, it tells how recent the previous
    /// process's forgotten reads can be.
    pub(crate) fn record_first_ts_since_start(&self, ts: Timestamp) {
        let mut state = self.state.lock();
        if std::mem::take(&mut state.has_lost_reads_in_restart) {
            state.max_forgotten_read_ts = state.max_forgotten_read_ts.max(commit_ts_upper_bound(ts));
        }
    }

    /// Returns whether the tracker already knows that just these `stores` are removed from the cluster. See
    /// [`Self::note_removed_stores`].
    pub(crate) fn knows_removed_stores(&self, stores: &[RemovedStore]) -> bool {
        self.state.lock().removed_stores.as_slice() == stores
    }

    /// Records that `stores` had been removed from the cluster by the timestamp `issued`. The
    /// serializable reads of their nodes count as unknown (see `mark_reads_unknown`).
    pub(crate) fn note_removed_stores(&self, stores: Vec<RemovedStore>, issued: Timestamp) {
        self.mark_reads_unknown(issued);
        self.state.lock().removed_stores = stores;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notice(first_change_ts: u64, commit_ts: u64) -> ReorderRequest {
        ReorderRequest { start_ts: 1, first_change_ts, commit_ts, writes: vec![(&KeyRange::new("k", "l")).into()] }
    }

    #[test]
    fn forgotten_reads_refuse_every_notice_that_they_could_concern() {
        let tracker = ConflictTracker::default();
        let mut spans = ReadSpans::default();
        spans.add_key(&[b'a'; 50_000]);
        for ts in (10..200).map(Timestamp) {
            tracker.register_txn(ts, &Arc::default(), ts);
            tracker.unregister_txn(ts, Some((ts, spans.to_span_list())));
        }
        assert_eq!(
            (tracker.handle_reorder_request(notice(20, 300)), tracker.handle_reorder_request(notice(190, 300))),
            (false, true)
        );
    }

    #[test]
    fn a_removal_is_noticed_although_another_store_has_returned() {
        let tracker = ConflictTracker::default();
        assert!(tracker.knows_removed_stores(&[]));
        tracker.note_removed_stores(vec![(3, 1)], Timestamp(10));
        assert!(tracker.knows_removed_stores(&[(3, 1)]) && !tracker.has_all_reads_since(Timestamp(10)));
        assert!(!tracker.knows_removed_stores(&[(4, 1)]));
        assert!(!tracker.knows_removed_stores(&[(3, 2)]), "it has run again meanwhile");
    }

    #[test]
    fn a_restarted_node_refuses_until_its_predecessor_cannot_commit() {
        let tracker = ConflictTracker::default();
        let horizon = commit_ts_upper_bound(Timestamp(10)).0;
        tracker.record_node_restart();
        assert!(!tracker.handle_reorder_request(notice(horizon + 1, horizon + 2)));
        tracker.record_first_ts_since_start(Timestamp(10));
        assert!(!tracker.handle_reorder_request(notice(horizon, horizon + 2)));
        assert!(tracker.handle_reorder_request(notice(horizon + 1, horizon + 2)));
    }

    #[test]
    fn a_notice_stays_while_a_snapshot_needs_it_unless_it_is_withdrawn() {
        let tracker = ConflictTracker::default();
        let reader = Timestamp(10);
        let all = KeyRange::default();
        tracker.register_txn(reader, &Arc::default(), reader);

        assert!((10..20_000).all(|ts| tracker.handle_reorder_request(notice(ts, ts + 1))));
        assert!(tracker.snapshot_misses_reordered_write(reader, &all));
        assert!(tracker.reads_may_miss_reordered_writes(Timestamp(5), &ReadSpans::default()));
        assert!(!tracker.register_txn(Timestamp(11), &Arc::default(), Timestamp(11)));

        tracker.handle_reorder_request(ReorderRequest { start_ts: 1, ..Default::default() });
        assert!(!tracker.snapshot_misses_reordered_write(reader, &all));
    }
}
