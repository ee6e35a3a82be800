//! Orders the concurrent reads and one-phase commits (1PC) of one store.
//!
//! In a 1PC the leader chooses the commit timestamp. It must be above every snapshot already read on the store, or that
//! reader would have missed the commit. Each side announces itself before it checks for the other:
//!
//! ```text
//!   read at R                          1PC
//!   1  max_ts := max(max_ts, R)        1  publish an in-memory lock on the keys
//!   2  a lock in memory on the key     2  commit_ts := max(max_ts, start_ts, floor) + 1
//!      that may commit at or below R?  3  write it into the lock, replicate, apply
//!      wait until it is gone           4  remove the lock
//!   3  take the snapshot, read
//! ```
//!
//! Whichever comes second sees the other. If the read's step 1 precedes the write's step 2, commit_ts is above R.
//! Otherwise the write's step 1 preceded the read's step 2, and the read waits.
//!
//! A new leader does not know the reads that its predecessor has served, nor those of keys that a merge has added to
//! its region. So it takes a timestamp from PD before the first 1PC of a term, and after every split or merge: every
//! earlier read had an older one.
//!
//! **`max_ts` never exceeds what PD has issued**, so a commit timestamp is at most one above that. A transaction that
//! begins after a commit therefore sees its writes.
//!
//! A serializable 1PC is both a read and a write. It announces a read just below the commit timestamp that it chooses,
//! so no later commit chooses a lower one. Commits with equal timestamps are ordered by when they chose. A serializable
//! 1PC waits only for in-flight writes that chose before it did, so the waits form no cycle.
//!
//! A read of the newest version has no timestamp, but is still ordered after all finished transactions (`newest.rs`).
//! It waits for any in-flight write on its key, since that write may have chosen its timestamp long ago.

use std::{
    collections::BTreeMap,
    ops::Bound,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::{KeyRange, RegionId, Term, Timestamp, wire};
use tokio::sync::watch;

use super::newest::NewestReadTracker;

/// Orders a store's reads with its 1PC and async commits, so that no commit lands below a snapshot that was already
/// read.
#[derive(Default)]
pub struct ConcurrencyManager {
    /// A timestamp at or above every snapshot read on this store, and not above what PD has issued.
    max_ts: AtomicU64,
    /// Tracks reads of a key's newest version, which have no timestamp to raise `max_ts` to.
    newest_read_tracker: NewestReadTracker,
    /// How many keys are locked in memory: usually none, and then a read need not take the mutex.
    locked_key_count: AtomicU64,
    memory_locks: Mutex<MemoryLockTable>,
    /// For each region, the leadership period for which `max_ts` was last raised to a new timestamp from PD. This is
    /// needed once per period, so that `max_ts` also covers the reads that earlier leaders have served.
    max_ts_synced_leaderships: Mutex<BTreeMap<RegionId, LeadershipPeriod>>,
}

#[derive(Default)]
struct MemoryLockTable {
    by_key: BTreeMap<Bytes, MemoryLock>,
    /// The number of commit timestamps chosen so far.
    chosen_commit_ts_count: u64,
    /// The lowest timestamp that a commit may still demand. Below it, the commit could change rows that a serializable
    /// 1PC has already validated as unchanged, or that the change feed has already read.
    min_allowed_commit_ts: Timestamp,
}

/// The value of `MemoryLock::commit_order_number` for a write that has not chosen its commit timestamp yet.
const UNASSIGNED_COMMIT_SEQUENCE: u64 = u64::MAX;

/// A period in which a region has had the same leader term and the same key range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeadershipPeriod {
    /// The leader's term.
    pub term: Term,
    /// The region's epoch version, which changes with its boundaries.
    pub version: u64,
}

struct MemoryLock {
    start_ts: Timestamp,
    /// The commit timestamp; zero until it is chosen.
    commit_ts: Timestamp,
    /// A sequence number, assigned when the write chooses its commit timestamp. `UNASSIGNED_COMMIT_SEQUENCE` until
    /// then.
    commit_order_number: u64,
    /// Closes when the write is done, because its sender is dropped.
    done_receiver: watch::Receiver<()>,
}

/// An in-flight write that a read has to wait for.
pub struct InFlight {
    done_receiver: watch::Receiver<()>,
}

impl InFlight {
    /// Completes when the write has succeeded or failed.
    pub async fn done(mut self) {
        while self.done_receiver.changed().await.is_ok() {}
    }
}

impl ConcurrencyManager {
    /// Raises `max_ts` to `ts`. Call it before reading a snapshot at `ts`.
    pub fn raise(&self, ts: Timestamp) {
        self.max_ts.fetch_max(ts.0, Ordering::SeqCst);
    }

    /// Like [`ConcurrencyManager::raise`], for a timestamp that PD need not have issued to the reader. A serializable
    /// transaction may have validated its reads at `ts`, so this also rules out a commit at exactly `ts`.
    pub fn close(&self, ts: Timestamp) {
        let mut locks = self.memory_locks.lock();
        locks.min_allowed_commit_ts = locks.min_allowed_commit_ts.max(ts.next());
        self.raise(ts);
    }

    /// Returns a timestamp at or above every snapshot read on this store.
    pub fn max_ts(&self) -> Timestamp {
        Timestamp(self.max_ts.load(Ordering::SeqCst))
    }

    /// Returns an in-flight write on one of `keys` that may commit at or below `read_ts`, and that the read must wait
    /// for. Call [`ConcurrencyManager::raise`] first.
    pub fn in_flight_on<'a>(&self, keys: impl IntoIterator<Item = &'a Bytes>, read_ts: Timestamp) -> Option<InFlight> {
        if self.locked_key_count.load(Ordering::SeqCst) == 0 {
            return None;
        }

        let locks = self.memory_locks.lock();
        keys.into_iter().find_map(|key| {
            locks.by_key.get(key).filter(|lock| lock.blocks_read_at(read_ts)).map(MemoryLock::to_in_flight_write)
        })
    }

    /// Returns an in-flight write in `range` that may commit at or below `read_ts`, and that the read must wait for.
    pub fn in_flight_in(&self, range: &KeyRange, read_ts: Timestamp) -> Option<InFlight> {
        self.in_flight_beside(Timestamp::MAX, range, read_ts)
    }

    /// Returns an in-flight write in `range` that may commit at or below `read_ts`, ignoring those of transaction
    /// `own_start_ts`.
    pub fn in_flight_beside(&self, own_start_ts: Timestamp, range: &KeyRange, read_ts: Timestamp) -> Option<InFlight> {
        self.find_in_flight_write(range, |lock| lock.start_ts != own_start_ts && lock.blocks_read_at(read_ts))
    }

    /// Returns an in-flight write in `range` that precedes the commit `chosen`. Such a write has chosen its commit
    /// timestamp first, and has chosen an equal or lower one.
    pub fn in_flight_before(&self, chosen: ChosenCommitTs, range: &KeyRange) -> Option<InFlight> {
        self.find_in_flight_write(range, |lock| {
            lock.commit_order_number < chosen.commit_sequence_number && lock.commit_ts <= chosen.commit_ts
        })
    }

    /// Returns the keys in `range` of the in-flight writes that may commit at or below `read_ts`, or `None` if they
    /// have more than `max_bytes`. Call [`ConcurrencyManager::raise`] first.
    pub fn keys_in_flight(&self, range: &KeyRange, read_ts: Timestamp, mut max_bytes: usize) -> Option<Vec<Bytes>> {
        let locks = self.memory_locks.lock();
        let mut keys = Vec::new();
        let range_locks = locks.by_key.range::<Bytes, _>(&range.start..).take_while(|(key, _)| range.contains(key));
        for (key, _) in range_locks.filter(|(_, lock)| lock.blocks_read_at(read_ts)) {
            max_bytes = max_bytes.checked_sub(key.len())?;
            keys.push(key.clone());
        }
        Some(keys)
    }

    /// Returns the first in-flight write in `range` whose in-memory lock passes `is_match`.
    fn find_in_flight_write(&self, range: &KeyRange, is_match: impl Fn(&MemoryLock) -> bool) -> Option<InFlight> {
        if range.is_empty() || self.locked_key_count.load(Ordering::SeqCst) == 0 {
            return None;
        }

        let upper = if range.end.is_empty() { Bound::Unbounded } else { Bound::Excluded(&range.end) };
        let locks = self.memory_locks.lock();
        let mut range_locks = locks.by_key.range::<Bytes, _>((Bound::Included(&range.start), upper));
        range_locks.find(|(_, lock)| is_match(lock)).map(|(_, lock)| lock.to_in_flight_write())
    }

    /// Records a read of the newest version of `key`, so that later writes commit after it. Returns any in-flight write
    /// on the key, which the read must wait for.
    pub fn read_newest(&self, key: &Bytes) -> Option<InFlight> {
        self.newest_read_tracker.record_read(key);
        self.in_flight_on([key], Timestamp::MAX)
    }

    /// Returns the tracker of reads that fetch a key's newest version without a timestamp.
    pub(crate) fn newest_read_tracker(&self) -> &NewestReadTracker {
        &self.newest_read_tracker
    }

    /// Locks `keys` in memory for a 1PC or async commit, so that reads wait for the write. The caller must hold their
    /// latches. Dropping the result removes the locks.
    pub fn publish(self: &Arc<Self>, keys: Vec<Bytes>, start_ts: Timestamp) -> MemoryLockGuard {
        let mut locks = self.memory_locks.lock();
        let (sender, done) = watch::channel(());
        for key in &keys {
            let lock = MemoryLock {
                start_ts,
                commit_ts: Timestamp::ZERO,
                commit_order_number: UNASSIGNED_COMMIT_SEQUENCE,
                done_receiver: done.clone(),
            };
            let previous_lock = locks.by_key.insert(key.clone(), lock);
            assert!(previous_lock.is_none(), "two writes in flight on one key: latches do not hold");
        }
        self.locked_key_count.fetch_add(keys.len() as u64, Ordering::SeqCst);
        MemoryLockGuard { concurrency: self.clone(), keys, _done_sender: sender }
    }

    /// Returns whether `sync` was called for this leadership period of the region. If so, `max_ts` also covers the
    /// reads that earlier leaders have served.
    pub fn is_synced(&self, region: RegionId, leadership: LeadershipPeriod) -> bool {
        self.max_ts_synced_leaderships.lock().get(&region) == Some(&leadership)
    }

    /// Raises `max_ts` to the timestamp `fresh`, so that it covers the reads that the region's earlier leaders have
    /// served. PD must have issued `fresh` after the period `leadership` began.
    pub fn sync(&self, region: RegionId, leadership: LeadershipPeriod, fresh: Timestamp) {
        self.raise(fresh);
        // Reads without a timestamp are numbered per process. The first sync provides that process's unique id.
        self.newest_read_tracker.init_process_id(fresh);
        let mut synced = self.max_ts_synced_leaderships.lock();
        // A late call for an older period must not undo a newer one.
        let synced_state = synced.entry(region).or_default();
        *synced_state = (*synced_state).max(leadership);
    }
}

impl MemoryLock {
    fn blocks_read_at(&self, read_ts: Timestamp) -> bool {
        self.commit_ts <= read_ts && self.start_ts <= read_ts
    }

    fn to_in_flight_write(&self) -> InFlight {
        InFlight { done_receiver: self.done_receiver.clone() }
    }
}

/// A commit timestamp that this store has chosen, with a sequence number that orders commits with equal timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChosenCommitTs {
    /// The timestamp at which the write commits.
    pub commit_ts: Timestamp,
    commit_sequence_number: u64,
}

/// The in-memory locks of an in-flight write. Until the guard is dropped, reads that might see the write wait for it.
pub struct MemoryLockGuard {
    concurrency: Arc<ConcurrencyManager>,
    keys: Vec<Bytes>,
    _done_sender: watch::Sender<()>,
}

impl MemoryLockGuard {
    /// Returns whether a latest-version read may have read one of this write's keys since the store reported the read
    /// count `newest_reads` (`newest.rs`). Reads that start after this call are no concern, because they wait for the
    /// write.
    pub fn was_read_since(&self, newest_reads: Option<wire::NewestReads>) -> bool {
        self.concurrency.newest_read_tracker.was_any_read_since(newest_reads, &self.keys)
    }

    /// Chooses a commit timestamp above `floor` and above every read on this store (`max_ts`). Reads below that
    /// timestamp no longer wait for the write.
    pub fn choose_commit_ts(&self, floor: Timestamp) -> Timestamp {
        let mut locks = self.concurrency.memory_locks.lock();
        let commit_ts = self.concurrency.max_ts().max(floor).next();
        self.publish_commit_ts(&mut locks, commit_ts);
        commit_ts
    }

    /// Chooses the commit timestamp of a 1PC that validates serializable reads. Also keeps later commits from choosing
    /// a lower timestamp, which would invalidate those reads. `floor` must have been issued by PD.
    pub fn choose_as_reader(&self, floor: Timestamp) -> ChosenCommitTs {
        let mut locks = self.concurrency.memory_locks.lock();
        let read_ts = self.concurrency.max_ts().max(floor);
        // Raise `max_ts` only to `commit_ts` - 1. If it were raised to `commit_ts`, each commit would increment it, and
        // it could run ahead of PD.
        self.concurrency.raise(read_ts);

        let commit_ts = read_ts.next();
        locks.min_allowed_commit_ts = locks.min_allowed_commit_ts.max(commit_ts);
        ChosenCommitTs { commit_ts, commit_sequence_number: self.publish_commit_ts(&mut locks, commit_ts) }
    }

    /// Tries to commit at exactly `commit_ts`, at which this transaction has validated its reads. Returns `false` if
    /// the store has already served a read at a later timestamp.
    pub fn take_commit_ts(&self, commit_ts: Timestamp) -> bool {
        let mut locks = self.concurrency.memory_locks.lock();
        if self.concurrency.max_ts().max(locks.min_allowed_commit_ts) > commit_ts {
            return false;
        }
        self.publish_commit_ts(&mut locks, commit_ts);
        true
    }

    /// Writes `commit_ts` into this write's in-memory locks, where readers see it. Returns the write's sequence number,
    /// which orders commits with equal timestamps.
    fn publish_commit_ts(&self, locks: &mut MemoryLockTable, commit_ts: Timestamp) -> u64 {
        assert!(commit_ts >= locks.min_allowed_commit_ts, "no commit changes what was validated or closed");

        locks.chosen_commit_ts_count += 1;
        let sequence = locks.chosen_commit_ts_count;
        for key in &self.keys {
            let lock = locks.by_key.get_mut(key).expect("published keys stay until dropped");
            assert!(
                lock.commit_order_number == UNASSIGNED_COMMIT_SEQUENCE,
                "a commit timestamp that readers may have seen is final"
            );
            lock.commit_ts = commit_ts;
            lock.commit_order_number = sequence;
        }
        sequence
    }
}

impl Drop for MemoryLockGuard {
    fn drop(&mut self) {
        let mut locks = self.concurrency.memory_locks.lock();
        for key in &self.keys {
            locks.by_key.remove(key);
        }
        self.concurrency.locked_key_count.fetch_sub(self.keys.len() as u64, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn key(k: &'static str) -> Bytes {
        Bytes::from_static(k.as_bytes())
    }

    #[test]
    fn a_barrier_lists_the_keys_of_its_range_that_may_commit_below_it() {
        let manager = Arc::new(ConcurrencyManager::default());
        let write = manager.publish(["a", "b", "c", "d"].map(key).to_vec(), Timestamp(10));
        let list = |ts, max_bytes| manager.keys_in_flight(&KeyRange::new("b", "d"), Timestamp(ts), max_bytes);
        assert_eq!((list(20, 2), list(20, 1)), (Some(vec![key("b"), key("c")]), None));
        write.choose_commit_ts(Timestamp(20));
        assert_eq!((list(20, 2), list(21, 2)), (Some(Vec::new()), Some(vec![key("b"), key("c")])));
    }

    #[test]
    fn a_write_lands_above_every_read_announced_before_it_chose() {
        let manager = Arc::new(ConcurrencyManager::default());
        manager.raise(Timestamp(50));
        let write = manager.publish(vec![key("a")], Timestamp(10));

        // The write has no commit timestamp yet, and might commit below 60. So a read at 60 must wait.
        manager.raise(Timestamp(60));
        assert!(manager.in_flight_on([&key("a")], Timestamp(60)).is_some());
        assert!(manager.in_flight_on([&key("b")], Timestamp(60)).is_none());

        assert_eq!(write.choose_commit_ts(Timestamp(10)), Timestamp(61));
        assert!(manager.in_flight_on([&key("a")], Timestamp(60)).is_none());
        assert!(manager.in_flight_in(&KeyRange::new("a", "b"), Timestamp(61)).is_some());
    }

    #[test]
    fn of_two_that_write_what_the_other_reads_one_waits() {
        let manager = Arc::new(ConcurrencyManager::default());
        manager.raise(Timestamp(50));
        let a = manager.publish(vec![key("a")], Timestamp(10));
        let b = manager.publish(vec![key("b")], Timestamp(11));

        let first = b.choose_as_reader(Timestamp(20));
        let second = a.choose_as_reader(Timestamp(20));

        // Both commits get the timestamp 51 and leave `max_ts` at 50. Repeated commits thus cannot run ahead of PD.
        assert_eq!(
            (first.commit_ts, second.commit_ts, manager.max_ts()),
            (Timestamp(51), Timestamp(51), Timestamp(50))
        );
        assert!(manager.in_flight_before(first, &KeyRange::default()).is_none());
        assert!(manager.in_flight_before(second, &KeyRange::new("a", "b")).is_none(), "its own");
        assert!(manager.in_flight_before(second, &KeyRange::new("b", "c")).is_some());
    }

    #[test]
    fn nobody_commits_below_one_that_has_read() {
        let manager = Arc::new(ConcurrencyManager::default());
        manager.raise(Timestamp(50));
        let reader = manager.publish(vec![key("a")], Timestamp(10)).choose_as_reader(Timestamp(20));
        let plain = manager.publish(vec![key("b")], Timestamp(11));
        let exact = manager.publish(vec![key("c")], Timestamp(12));

        assert!(!exact.take_commit_ts(Timestamp(50)));
        assert!(exact.take_commit_ts(reader.commit_ts));
        assert_eq!(plain.choose_commit_ts(Timestamp(11)), reader.commit_ts);
    }

    #[test]
    fn a_read_of_the_newest_version_waits_or_leaves_a_note() {
        let manager = Arc::new(ConcurrencyManager::default());
        let early = manager.publish(vec![key("a")], Timestamp(10));
        assert!(!early.was_read_since(None));
        early.choose_commit_ts(Timestamp(10));
        assert!(manager.read_newest(&key("a")).is_some());
        assert!(manager.read_newest(&key("b")).is_none());
        assert!(manager.publish(vec![key("b")], Timestamp(10)).was_read_since(None));
    }

    #[test]
    fn a_given_timestamp_is_taken_unless_somebody_has_read_later() {
        let manager = Arc::new(ConcurrencyManager::default());
        manager.raise(Timestamp(50));
        let write = manager.publish(vec![key("a")], Timestamp(10));
        assert!(!write.take_commit_ts(Timestamp(49)));
        // A commit at exactly `max_ts` (50) is allowed, because the transaction's own validation raises `max_ts` to it.
        assert!(write.take_commit_ts(Timestamp(50)));
        assert!(manager.in_flight_on([&key("a")], Timestamp(49)).is_none());
        assert!(manager.in_flight_on([&key("a")], Timestamp(50)).is_some());
    }

    #[test]
    fn nothing_commits_at_a_closed_timestamp() {
        let manager = Arc::new(ConcurrencyManager::default());
        manager.close(Timestamp(50));
        let write = manager.publish(vec![key("a")], Timestamp(10));
        assert!(!write.take_commit_ts(Timestamp(50)));
        assert_eq!(write.choose_commit_ts(Timestamp(10)), Timestamp(51));
    }

    #[test]
    fn a_reader_that_waits_is_woken_when_the_write_is_done() {
        let manager = Arc::new(ConcurrencyManager::default());
        let write = manager.publish(vec![key("a")], Timestamp(10));
        let waiting = manager.in_flight_on([&key("a")], Timestamp(10)).unwrap();
        let mut done = Box::pin(waiting.done());
        assert!(done.as_mut().now_or_never().is_none());
        drop(write);
        assert!(done.now_or_never().is_some());
        assert!(manager.in_flight_in(&KeyRange::default(), Timestamp::MAX).is_none());
    }

    #[test]
    fn a_reign_is_synced_once_and_older_ones_do_not_undo_it() {
        let manager = ConcurrencyManager::default();
        let leadership = |term, version| LeadershipPeriod { term: Term(term), version };
        assert!(!manager.is_synced(RegionId(2), leadership(5, 1)));
        manager.sync(RegionId(2), leadership(5, 1), Timestamp(100));
        manager.sync(RegionId(2), leadership(4, 1), Timestamp(90));
        assert!(manager.is_synced(RegionId(2), leadership(5, 1)) && manager.max_ts() == Timestamp(100));
        assert!(!manager.is_synced(RegionId(2), leadership(5, 2)), "it has other keys");
    }
}
