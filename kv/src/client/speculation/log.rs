//! What a speculative statement has read, and the locks that it has put off or taken early.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::future::{BoxFuture, Shared};
use proto::{
    KeyRange, RegionId, StoreId, Timestamp,
    wire::{self, EarlyLocks, FollowerProgress, Mutation, RowLockMode},
};
use raftstore::Instant;

use crate::{Error, PrefetchPlan, client::routing::Route};

/// The most row locks, and the most keys or spans read, of a statement that still counts as short.
pub(super) const MAX_SPECULATED_KEYS: usize = 512;
/// The most bytes that a speculation reads.
const MAX_READ_BYTES: usize = 256 << 10;

/// A row lock that the validation will take.
pub(crate) struct DeferredLock {
    pub(crate) key: Bytes,
    pub(crate) mode: RowLockMode,
    /// See `RowLock::absent`.
    pub(super) locks_absent_key: bool,
    /// Whether the key has a committed row, if the statement has assumed that without reading it.
    pub(super) assumed_row_exists: Option<bool>,
}

/// The spans that were read in one region, and the replica's state before the first read.
pub(super) struct SpeculativeRegionReads {
    pub(super) region_route: Route,
    pub(super) follower_apply_progress: FollowerProgress,
    /// Whether the replica is the leader's, because this node has none.
    pub(super) is_at_leader: bool,
    pub(crate) spans: Vec<wire::KeyRange>,
}

impl SpeculativeRegionReads {
    pub(super) fn to_wire(&self) -> wire::RegionReads {
        wire::RegionReads { replica: Some(self.follower_apply_progress), spans: self.spans.clone() }
    }
}

/// What the running statement has read, and what it has to lock.
#[derive(Default)]
pub(crate) struct SpeculationLog {
    pub(super) reads_by_region: BTreeMap<RegionId, SpeculativeRegionReads>,
    pub(super) read_bytes: usize,
    pub(super) leader_reads: LeaderReads,
    pub(super) prefetch_plan: Option<Arc<PrefetchPlan>>,
    /// The reads that were sent with that plan's locks.
    pub(super) locking_reads: Vec<LockingRead>,
    /// The locks that leaders have taken with them.
    pub(super) early_locks: Vec<EarlyLockGroup>,
    /// At least the commit timestamp of each version read: at leaders, and after the run also in this node's replicas.
    pub(super) max_commit_ts: u64,
    /// The locks, in the order of their requests.
    pub(crate) deferred_locks: Vec<DeferredLock>,
    pub(super) statement_text: Bytes,
    /// Whether the statement has asked for a fresh snapshot after a lock.
    pub(crate) wants_new_snapshot_after_lock: bool,
    /// Whether it has read the newest rows since then.
    pub(super) has_read_after_lock: bool,
    /// Set by any failure, because a caller might ignore the error.
    pub(super) has_failed: bool,
    /// The transaction's snapshot, at REPEATABLE READ and SERIALIZABLE.
    pub(super) snapshot: Option<Timestamp>,
    /// Whether the statement has asked for a fresh snapshot.
    pub(crate) has_fresh_snapshot: bool,
    /// The reads that join a serializable transaction's read set if the run is valid, each with its timestamp.
    pub(super) serializable_reads: Vec<(KeyRange, Option<Timestamp>)>,
}

impl SpeculationLog {
    pub(super) fn span_count(&self) -> usize {
        self.reads_by_region.values().map(|reads| reads.spans.len()).sum()
    }

    /// Returns whether the statement has read so little that it is worth speculating on.
    pub(super) fn is_short(&self) -> bool {
        self.span_count() <= MAX_SPECULATED_KEYS && self.read_bytes <= MAX_READ_BYTES
    }

    /// Drops all but the first `count` deferred locks.
    pub(crate) fn truncate_locks(&mut self, count: usize) {
        // Only its grant would tell whether a row has changed since the transaction's snapshot.
        self.has_failed |= self.snapshot.is_some() && count < self.deferred_locks.len();
        self.deferred_locks.truncate(count);
    }
}

/// What a run has read at leaders.
#[derive(Default)]
pub(super) struct LeaderReads {
    /// The values by the timestamp of their read and their key; `None` for a key without a row.
    pub(super) rows: BTreeMap<(Timestamp, Bytes), Option<Bytes>>,
    /// The ranges whose newest rows were prefetched, and are all in `rows`.
    pub(super) prefetched_ranges: Vec<KeyRange>,
    pub(super) request_count: usize,
    /// The number of requests that the run's first lock has made for its rows, if none came before them.
    pub(super) first_lock_request_count: Option<usize>,
    /// The number of the run's first spans that one leader has found current together.
    pub(super) validated_span_count: usize,
}

/// A read that may take early locks. Its output tells whether it was answered.
pub(super) type LockingRead = Shared<BoxFuture<'static, bool>>;

/// The locks of one mode that a leader was asked to take in one region, together with a read.
pub(super) struct EarlyLockGroup {
    pub(super) locks: EarlyLocks,
    pub(super) store: StoreId,
    pub(super) sent_at: Instant,
}

impl EarlyLockGroup {
    pub(super) fn is_granted(&self) -> bool {
        let is_locked = |row: &wire::LockedRow| (row.exists || self.locks.absent) && !row.skipped;
        let rows = self.locks.grant.as_ref().map_or(&[][..], |grant| &grant.rows[..]);
        rows.len() == self.locks.keys.len() && rows.iter().all(is_locked)
    }
}

/// The version of a row that a transaction has read from a follower.
#[derive(Clone, Debug)]
pub(crate) struct SpeculativeRead {
    pub(in crate::client) key: Bytes,
    pub(crate) commit_ts: Timestamp,
}

impl SpeculativeRead {
    /// Tells the leader to accept the write of this row only if the version that was read is still the newest. Fails
    /// with a conflict if the sorted `mutations` have no write of the row, because the read would then go unchecked.
    pub(in crate::client) fn attach_version_check(&self, mutations: &mut [Mutation]) -> Result<(), Error> {
        let Ok(index) = mutations.binary_search_by(|write| write.key.cmp(&self.key)) else {
            return Err(Error::Conflict { key: self.key.clone() });
        };

        let write = &mut mutations[index];
        write.seen_ts = self.commit_ts.0;
        write.is_speculative = true;
        Ok(())
    }
}
