//! Speculation at REPEATABLE READ and SERIALIZABLE, where all statements of a transaction read one snapshot S.
//!
//! ```text
//!   run        reads: this node's replicas at S; under a lock, and in constraint checks, their newest rows
//!   validate   each leader: raise max_ts to S ─► take the locks ─► were the spans written since?
//!              here: is a locked key's version above S? ─► add the statement's reads to the read set
//! ```
//!
//! A valid run has seen what an ordinary one would see at the same time:
//!
//! 1. **Reads at S.** The leader raises `max_ts` before it looks for writes, as for any read (`memory_locks.rs`). So a
//!    write that it does not find commits above S. Each earlier write of the spans was in the replica before the read,
//!    as a version or as a lock, and a lock that may commit at or below S ends the run. The exception is a lock of
//!    this node's own commits, which is read only if that commit is at or below S.
//! 2. **Locks.** The run takes each locked key for unchanged since S, and the grant must confirm that. So none of the
//!    rules for a newer version applies, which fail with 40001 or keep a deleted row in sight. A key without a row
//!    gets no lock, but may have been deleted after S. It is probed for its version instead.
//! 3. **Constraint checks** read the newest rows, and are validated as at READ COMMITTED.
//! 4. **SERIALIZABLE's read set** gets the statement's reads after the validation, and before the client sees a row.
//!    A read at S has the same result at any time, so that is as if the statement had run then: it fails on the same
//!    notices, and refuses the same later ones (`serializable/reorder.rs`). An invalid run adds nothing, not even the
//!    rows whose locks it releases. They would turn a later 23505 into a 40001.
//!
//! A serializable statement that is its whole transaction can commit at S itself, if it has read nothing newer and its
//! start timestamp is older. By the first rule its reads hold at S, so the commit needs no validation of its own.

use bytes::Bytes;
use proto::{KeyRange, Timestamp, wire::RowLockMode};

use super::{log::SpeculationLog, run::Speculation};
use crate::{
    Client, Error, RowLock, Txn,
    client::{serializable::tracked_reads::TrackedReads, txn::state::MutableTxnState},
    planted::Planted,
};

impl Client {
    /// Like [`Client::begin_with_spare_timestamp`], for a serializable transaction. The caller must take its snapshot
    /// with [`Txn::with_late_snapshot`] before the first read.
    pub fn begin_serializable_with_spare_timestamp(&self) -> Option<Txn> {
        let txn = self.begin_with_spare_timestamp()?;
        let reads = TrackedReads::register_txn(self.clone(), txn.start_ts())?;
        txn.inner.state.lock().tracked_reads = Some(reads);
        Some(txn)
    }
}

impl Txn {
    /// Like [`Txn::speculate`], for a transaction that keeps its first snapshot, which must have been taken. The
    /// statement reads that snapshot through [`Txn::joining_speculation`].
    pub fn speculate_at_snapshot(&self, statement: u64) -> Option<Speculation> {
        self.begin_speculation(statement, Some(self.first_snapshot()))
    }

    /// Returns a handle with the same snapshot, which speculates if a statement of the transaction does.
    #[must_use]
    pub fn joining_speculation(self) -> Txn {
        let is_speculating = self.inner.state.lock().speculative_statement_log.is_some();
        Txn { is_speculating, ..self }
    }

    /// Adds a read of `range` through this handle to a serializable transaction's read set, or holds it back until the
    /// speculation is validated. Fails as [`TrackedReads::add_range`] does.
    pub(in crate::client) fn track_range(&self, state: &mut MutableTxnState, range: &KeyRange) -> Result<(), Error> {
        let Some(reads) = &mut state.tracked_reads else { return Ok(()) };
        match &mut state.speculative_statement_log {
            Some(log) if self.is_speculating => {
                log.serializable_reads.push((range.clone(), self.read_ts_taken()));
                Ok(())
            }
            _ => reads.add_range(range, self.read_ts_taken()),
        }
    }

    /// Defers the check of those of `keys` that `lock` leaves unlocked, and tracks them as a lock request would. Both
    /// `keys` and `existing_keys` are sorted. Fails if a key is known to have changed since the snapshot. Does nothing
    /// at READ COMMITTED.
    pub(super) fn probe_unlocked_keys(
        &self,
        keys: &[Bytes],
        existing_keys: &[Bytes],
        lock: &RowLock,
    ) -> Result<(), Error> {
        let Some(snapshot) = self.update_speculation_log(|log| Some(log.snapshot))? else { return Ok(()) };

        // A key that is locked already gets no probe. Its version is known, and may be a delete after the snapshot.
        if keys.iter().any(|key| self.locked_version(key, RowLockMode::KeyShare) > Some(snapshot)) {
            return self.forbid_speculation();
        }

        let stays_unlocked = |key: &&Bytes| {
            let is_wanted =
                lock.mode != RowLockMode::Probe && (lock.absent || existing_keys.binary_search(key).is_ok());
            !is_wanted && !self.holds_row(key, RowLockMode::KeyShare)
        };
        let unlocked_keys = Vec::from_iter(keys.iter().filter(stays_unlocked).cloned());
        self.defer_locks(&unlocked_keys, &RowLock { mode: RowLockMode::Probe, ..lock.clone() }, None)?;
        self.track_reads(&unlocked_keys)
    }
}

impl Speculation {
    /// Returns whether the run may have taken a key for unchanged whose newest version is at `commit_ts`.
    pub(super) fn accepts_locked_version(&self, log: &SpeculationLog, commit_ts: Timestamp) -> bool {
        log.snapshot.is_none_or(|snapshot| commit_ts <= snapshot)
            || self.txn.client().has_planted_bug(Planted::SpeculateOnNewerRows)
    }

    /// Adds the reads of a valid run to a serializable transaction's read set. Fails as [`TrackedReads::add_range`]
    /// does.
    pub(super) fn track_validated_reads(&self, log: &SpeculationLog) -> Result<(), Error> {
        if self.txn.client().has_planted_bug(Planted::ForgetSpeculativeReads) {
            return Ok(());
        }

        let mut state = self.txn.state()?;
        let Some(reads) = &mut state.tracked_reads else { return Ok(()) };
        log.serializable_reads.iter().try_for_each(|(range, read_ts)| reads.add_range(range, *read_ts))
    }

    /// Returns the snapshot if it can be the lower bound of the commit timestamp, in place of a new timestamp from PD.
    pub(super) fn snapshot_as_commit_floor(&self, log: &SpeculationLog) -> Option<Timestamp> {
        let snapshot = log.snapshot.filter(|_| !log.has_fresh_snapshot)?;
        let state = self.txn.inner.state.lock();
        // Serializable reads are validated at a timestamp above the start. The write of a guarded row must follow the
        // row's earlier KEY SHARE holders.
        let can_validate = state.tracked_reads.is_none() || snapshot > self.txn.start_ts();
        (can_validate && state.keys_needing_lock_check.is_empty()).then_some(snapshot)
    }
}
