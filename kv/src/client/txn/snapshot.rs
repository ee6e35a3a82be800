//! Chooses the snapshot at which a handle of a transaction reads.

use std::sync::{Arc, atomic::Ordering};

use proto::{KeyRange, Timestamp};

use super::{read_ts::LazyReadTs, substitute::SubstituteSnapshot};
use crate::{
    Error, Txn,
    client::{locks::held_locks::HeldRowLocks, speculation::run::NEWEST_TS},
    planted::Planted,
};

impl Txn {
    /// The timestamp of this handle's snapshot.
    pub async fn read_ts(&self) -> Result<Timestamp, Error> {
        self.snapshot.get_or_fetch(&self.inner.client).await
    }

    /// The timestamp of this handle's snapshot, if it has been taken.
    pub fn read_ts_taken(&self) -> Option<Timestamp> {
        self.snapshot.known_ts()
    }

    /// Returns the timestamp of the transaction's first snapshot, normally [`Txn::start_ts`]. It differs if the
    /// snapshot was imported, taken late (`with_late_snapshot`), or replaced (`with_substitute`).
    pub fn first_snapshot(&self) -> Timestamp {
        match &self.substitute_snapshot {
            Some(substitute) => substitute.substitute_read_ts,
            None => Timestamp(self.inner.first_snapshot_ts.load(Ordering::Relaxed)),
        }
    }

    /// Takes the transaction's first snapshot now, instead of at `start_ts`, and returns a clone that reads at it. The
    /// transaction must not have read anything yet. Afterwards, do not read through older clones.
    pub async fn with_late_snapshot(&self) -> Result<Txn, Error> {
        self.inner.has_renewed_snapshot.store(true, Ordering::Relaxed);
        loop {
            let txn = Txn { snapshot: LazyReadTs::deferred(), ..self.clone() };
            let ts = txn.read_ts().await?;
            self.inner.first_snapshot_ts.store(ts.0, Ordering::Relaxed);
            // A serializable transaction tries again if the conflict tracker has already evicted writes concurrent with
            // `ts`.
            if self.inner.state.lock().tracked_reads.as_ref().is_none_or(|reads| reads.set_snapshot(ts)) {
                return Ok(txn);
            }
        }
    }

    /// Returns a handle of the same transaction with a new snapshot. The timestamp is fetched from PD on the first read
    /// through the handle or its clones.
    ///
    /// A serializable transaction uses this for constraint checks. Such reads are not validated at commit, so row locks
    /// must protect them.
    pub fn at_fresh_snapshot(&self) -> Txn {
        self.inner.has_renewed_snapshot.store(true, Ordering::Relaxed);
        let mut state = self.inner.state.lock();
        let snapshot = match &mut state.speculative_statement_log {
            // A speculative statement reads the newest versions, without a timestamp. Its validation has to know
            // whether those reads follow a lock.
            Some(log) => {
                log.has_fresh_snapshot = true;
                log.wants_new_snapshot_after_lock |= !log.deferred_locks.is_empty();
                LazyReadTs::at(NEWEST_TS)
            }
            None => LazyReadTs::deferred(),
        };
        let is_speculating = snapshot.known_ts() == Some(NEWEST_TS);
        let locks_before_snapshot = state.locks.request_count().try_into().unwrap_or(u32::MAX);
        Txn { snapshot, is_speculating, locks_before_snapshot, read_barrier: None, ..self.clone() }
    }

    /// Notes that this handle has read what the transaction neither writes nor keeps locked. Every such read calls it.
    ///
    /// The caller may rely on the row locks from before the snapshot to keep that data as it is: it locks a parent,
    /// sees that it has no children, and closes it. If such a lock is lost, another owner can add a child and leave no
    /// version in the parent. So the commit must prove these locks, even of the rows that it writes.
    pub(crate) fn record_read_under_locks(&self) {
        self.record_read_after_lock_requests(self.locks_before_snapshot as usize);
    }

    /// Like [`Txn::record_read_under_locks`], for a read that follows the transaction's first `count` lock requests.
    pub(crate) fn record_read_after_lock_requests(&self, count: usize) {
        if count > 0 {
            self.inner.locks_before_reads.fetch_max(count, Ordering::Relaxed);
        }
    }

    /// Returns whether a read may rely on the lock of `key`, which is among `locks`.
    pub(crate) fn does_lock_protect_read(&self, locks: &HeldRowLocks, key: &[u8]) -> bool {
        let count = self.inner.locks_before_reads.load(Ordering::Relaxed);
        count > 0
            && locks.is_among_first_requests(key, count)
            && !self.client().has_planted_bug(Planted::UnguardedReadUnderLock)
    }

    /// Returns whether this handle has a snapshot from [`SubstituteSnapshot::for_private_keys`].
    pub fn is_for_private_keys(&self) -> bool {
        self.substitute_snapshot.as_ref().is_some_and(|substitute| substitute.is_for_txn_private_keys)
    }

    /// Drops the buffered writes of the private keys in `range`, which nobody will read. Spilled writes stay. The
    /// transaction must end next: a rollback to a savepoint does not bring the writes back.
    pub fn discard_private_writes(&self, range: &KeyRange) {
        self.inner.state.lock().buffer.discard_range(range);
    }

    /// Adds all of `range` to a serializable transaction's read set, so that the commit fails if anything in it has
    /// changed. Call it before reading `range` at a `SubstituteSnapshot`, because reads at that snapshot are not
    /// tracked.
    pub fn track_substituted(&self, range: &KeyRange) -> Result<(), Error> {
        self.keep_commit_order();
        self.inner.record_range_read(range, self.first_snapshot())
    }

    /// Returns a handle of the transaction that reads at `substitute` instead of the transaction's snapshot. Its
    /// [`Txn::first_snapshot`] returns that timestamp too.
    #[must_use]
    pub fn with_substitute(&self, substitute: &Arc<SubstituteSnapshot>) -> Txn {
        self.inner.has_renewed_snapshot.store(true, Ordering::Relaxed);
        Txn {
            snapshot: LazyReadTs::at(substitute.substitute_read_ts),
            substitute_snapshot: Some(Arc::clone(substitute)),
            is_speculating: false,
            ..self.clone()
        }
    }
}
