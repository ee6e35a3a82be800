//! What the requests of one commit share: its plan, its timestamps, and the reads that it must validate.

use std::{sync::Arc, time::Duration};

use proto::{KeyRange, Timestamp, wire::Mutation};

use super::{gate::CommitGate, options::CommitBound, plan::CommitPlan};
use crate::{
    Client, Error, Txn,
    client::{
        locks::held_locks::LockToVerify, routing::stores::UntimestampedReadCounts,
        serializable::tracked_reads::TrackedReads,
    },
    planted::Planted,
};

/// The parameters of one commit, shared by its requests.
pub(crate) struct CommitParams {
    pub(crate) client: Client,
    pub(crate) plan: CommitPlan,
    pub(crate) start_ts: Timestamp,
    /// The lower bound of the commit timestamp, usually a recent timestamp from PD.
    pub(crate) commit_ts_floor: Timestamp,
    /// The exclusive upper bound of the commit timestamp.
    pub(crate) max_commit_ts: Option<CommitBound>,
    /// The TTL of the locks, counted from `start_ts`.
    pub(crate) lock_ttl: Duration,
    /// The rows that the transaction has locked but not written, sorted. The commit verifies that their row locks were
    /// held until all writes were prewritten.
    pub(crate) locks_to_verify: Vec<LockToVerify>,
    /// The end of the leases of all `locks_to_verify`, if they have any. A 1PC or async commit that chooses its
    /// timestamp before then needs no check of those locks.
    pub(crate) lock_lease_end: Option<raftstore::Instant>,
    /// The reads to validate. Empty unless the transaction is serializable.
    pub(crate) reads: SerializableReads,
    /// For each store, how many latest-version reads it had reported before `commit_ts_floor` was fetched. Such reads
    /// have no timestamp. A leader uses the count to detect newer reads of the written keys, and commits after them
    /// (`newest.rs`).
    pub(crate) untimestamped_read_counts_by_store: Arc<UntimestampedReadCounts>,
    pub(crate) gate: CommitGate,
}

/// The reads of a serializable transaction. Empty at other isolation levels.
#[derive(Default)]
pub(crate) struct SerializableReads {
    /// The key ranges that were read, sorted and disjoint.
    pub(crate) spans: Vec<KeyRange>,
    /// The snapshot at which the transaction has read `spans`.
    pub(crate) snapshot_ts: Timestamp,
    /// The timestamp that was fetched from PD when the commit began, if any. The validation of the reads can reuse it,
    /// which saves a request to PD.
    pub(crate) commit_begin_ts: Option<Timestamp>,
    /// The highest commit timestamp that any of the transaction's locked rows had when it was locked.
    pub(crate) locked_rows_max_commit_ts: Timestamp,
    /// The transaction's registration with this node's `ConflictTracker`, which checks serializable reads.
    pub(crate) conflict_tracker_registration: Option<Box<TrackedReads>>,
}

impl SerializableReads {
    /// Collects the reads that the commit has to validate. `mutations` has the transaction's writes. `unwritten_locks`
    /// has the rows that it has locked without writing them.
    pub(crate) fn new(
        txn: &Txn,
        tracked: Option<Box<TrackedReads>>,
        mutations: &[Mutation],
        unwritten_locks: &[LockToVerify],
    ) -> Self {
        let snapshot = txn.first_snapshot();
        let Some(mut tracked) = tracked.filter(|_| !txn.client().has_planted_bug(Planted::SkipValidation)) else {
            return SerializableReads { snapshot_ts: snapshot, ..SerializableReads::default() };
        };

        let mut spans = tracked.begin_commit();

        // The locked rows join the read set only after `begin_commit` has copied the spans to validate. Their locks
        // keep them unchanged, and they may have been read at a version newer than the snapshot, which validation would
        // take for a conflict. The conflict tracker still needs them, so that no later writer is reordered before this
        // read.
        tracked.add_locked_rows(unwritten_locks.iter().map(|lock| &lock.key));

        // The prewrite checks each written key for versions newer than its `seen_ts`. If `seen_ts` is not later than
        // the transaction's start or its snapshot, that check already covers the read, so the key needs no validation.
        let validated_since = snapshot.max(txn.start_ts());
        for mutation in mutations.iter().filter(|mutation| mutation.seen_ts <= validated_since.0) {
            spans.remove_key(&mutation.key);
        }
        SerializableReads {
            spans: spans.take(),
            snapshot_ts: snapshot,
            conflict_tracker_registration: Some(tracked),
            ..SerializableReads::default()
        }
    }

    /// Returns whether this is a serializable transaction that must not be reordered, that is, placed earlier in the
    /// serial order than its commit timestamp (`reorder.rs`). Such a transaction needs a new timestamp from PD, to
    /// commit after the concurrent writes that it may have missed.
    pub(crate) fn forbids_earlier_serial_order(&self) -> bool {
        self.conflict_tracker_registration.as_ref().is_some_and(|tracked| !tracked.may_serialize_earlier)
    }

    /// Reports a serializable transaction's `outcome` to this node's `ConflictTracker`, unless the outcome is unknown.
    /// Returns `outcome`.
    pub(super) fn report_to_conflict_tracker(&self, outcome: Result<Timestamp, Error>) -> Result<Timestamp, Error> {
        let is_known = !matches!(outcome, Err(Error::CommitUnknown(_)));
        if is_known && let Some(tracked) = &self.conflict_tracker_registration {
            tracked.unregister(outcome.as_ref().ok().copied());
        }
        outcome
    }
}
