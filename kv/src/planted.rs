//! Deliberate bugs, which show that the simulator can find them. Without the feature `planted-bugs` none can be
//! planted, and every check for one is constant `false`.

/// A deliberate bug. Each breaks one rule of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// Store: a 1PC takes its commit timestamp without regard to the reads that were served (`max_ts`), and a read
    /// does not wait for writes in flight.
    SkipMaxTs,
    /// Client: after the primary's commit the secondaries' locks are rolled back, by the owner and by whoever
    /// resolves them: half of a transaction is lost.
    DropSecondaryCommit,
    /// Store: reads ignore locks.
    IgnoreLocks,
    /// Client: an expired async commit is committed after checking only its primary, not its secondaries.
    PrimaryAlone,
    /// Store: checking a missing lock of an async commit writes no rollback record, so a late prewrite succeeds.
    LateSecondary,
    /// Client: a request whose answer was lost counts as refused: committed writes are reported as failed.
    LostIsRefused,
    /// Public KV: compare-and-swap compares in one transaction and writes in another.
    SwapUnchecked,
    /// Store: the commit's check of row locks without a write always succeeds, even after a leader change.
    TrustLostRowLocks,
    /// Client: row locks are checked before the commit timestamp is issued, so another transaction may take them and
    /// read in between.
    ProveBeforeTimestamp,
    /// Store: the row locks of a commit are released even if its proposal was refused, for example because of a split.
    FreeUnapplied,
    /// Client and store: snapshots in use are not reported, and reads below the safe point are not refused.
    GcUnderReader,
    /// Store: writes from a gateway process that has been replaced by a restart are still executed.
    ServeTheDead,
    /// Store: a delete marker is collected before the versions it hides.
    GcMarkerFirst,
    /// Client: a write under a row lock is not checked against what was committed since the lock was granted.
    TrustRowLocks,
    /// Client: a serializable transaction commits without validating its reads.
    SkipValidation,
    /// Client: reads are validated after the commit is decided, so a committed transaction may be reported as failed.
    ValidateAfterDecision,
    /// Client: a transaction is serialized before its commit timestamp, although committed readers have missed its
    /// writes.
    ForgetCommittedReads,
    /// Client: a serializable read may miss the writes of a transaction that was serialized before its snapshot.
    IgnoreNotices,
    /// Client: a lock that fell back to two-phase commit, because its leader has served a later read, is treated as an
    /// async commit's lock.
    TakeUndecided,
    /// Client: a rollback to a savepoint does not undo spilled writes.
    KeepDropped,
    /// Store: a reader is told that a spilled transaction will commit above its snapshot, but the lock's
    /// `min_commit_ts` is not raised.
    PassUnsaid,
    /// Store: followers are allowed to serve a timestamp at or below which a 1PC may still commit.
    ResolveUnannounced,
    /// Store: validation does not raise `max_ts`, so later commits may land at or below the validated timestamp.
    ValidateUnannounced,
    /// Store: a serializable 1PC raises `max_ts` to its own commit timestamp, so that repeated commits climb above what
    /// PD has issued.
    ClimbAboveIssued,
    /// Store: a read of the newest version does not wait for in-flight writes.
    PassWritesInFlight,
    /// Store: commit timestamps are chosen without regard to reads of newest versions.
    ForgetNewestReads,
    /// Store: a scan of a column block ignores newer versions of its keys.
    StaleBlock,
    /// Store: a scan that skips a column block by its min/max statistics also skips the newer versions of its keys.
    SkipNewerRows,
    /// Store: the row cache answers a read with a version above the read's timestamp.
    CachedFromTheFuture,
    /// Store: a leader that should take a commit's lower bound from PD uses the transaction's start timestamp instead.
    SkipLeaderFloor,
    /// Store: a write that was computed from a follower's version of its row is not checked against the leader's.
    TrustSpeculativeRead,
}

/// The bug planted in a client or a service, if any.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlantedSlot {
    #[cfg(feature = "planted-bugs")]
    bug: Option<Planted>,
}

impl PlantedSlot {
    /// Plants `bug`.
    #[cfg(feature = "planted-bugs")]
    pub fn of(bug: Planted) -> Self {
        PlantedSlot { bug: Some(bug) }
    }

    #[cfg(feature = "planted-bugs")]
    /// Returns whether `bug` is planted.
    pub fn has(self, bug: Planted) -> bool {
        self.bug == Some(bug)
    }

    #[cfg(not(feature = "planted-bugs"))]
    /// Always returns `false`: no bug can be planted without the feature `planted-bugs`.
    pub fn has(self, _: Planted) -> bool {
        false
    }
}
