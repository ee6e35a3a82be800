//! Deliberate bugs, which show that the simulator can find them. Without the feature `planted-bugs` none can be
//! planted, and every check for one is constant `false`.

use std::sync::Arc;

use bytes::Bytes;
use raftstore::engine::{Cf, Engine, EngineError, Snapshot, WriteBatch, WriteOp, memory::MemoryEngine, run};

/// A deliberate bug. Each breaks one rule of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// Injected store bug: a 1PC takes its commit timestamp without regard to the reads that were served (`max_ts`),
    /// and a read does not wait for writes in flight.
    SkipMaxTs,
    /// Injected client bug: the secondary keys of a committed transaction are rolled back instead of committed, so part
    /// of the transaction is lost.
    DropSecondaryCommit,
    /// Injected store bug: reads ignore locks.
    IgnoreLocks,
    /// Injected client bug: an expired async commit is committed after checking only its primary, not its secondaries.
    CheckOnlyPrimary,
    /// Injected store bug: when an async commit is rolled back because one of its locks is missing, that key gets no
    /// rollback record. A late prewrite of it can then still succeed.
    LateSecondary,
    /// Injected client bug: a request whose response was lost counts as failed, so committed writes may be reported as
    /// failed.
    LostIsRefused,
    /// Injected bug in the public KV service: compare-and-swap compares in one transaction and writes in another.
    SwapUnchecked,
    /// Injected store bug: the check at commit that row locks are still held always succeeds, even after a leader
    /// change.
    TrustLostRowLocks,
    /// Injected store bug: a new leader whose announced handover is lost takes its predecessor's row locks for held.
    TrustLostHandover,
    /// Injected store bug: a new leader installs handed row locks after its grace period, when others may have had
    /// their rows.
    InstallLateHandover,
    /// Injected store bug: a new leader grants row locks while the lock leases of its predecessor may still be valid.
    SkipGracePeriod,
    /// Injected store bug: a 1PC or async commit chooses its timestamp after its lock leases have ended.
    CommitPastLockLease,
    /// Injected store bug: the commit of a two-phase primary shows its values before it is replicated.
    ShowUndecidedCommit,
    /// Injected client bug: a commit verifies its row locks before it fetches its timestamp. Another transaction may
    /// lock and read the rows in between.
    CheckLocksBeforeTimestamp,
    /// Injected store bug: the row locks of a commit are released even if its proposal was refused, for example because
    /// of a split.
    UnlockRefusedCommit,
    /// Injected bug in client and store: garbage collection ignores open snapshots, and reads below the GC safe point
    /// are served anyway.
    GcUnderReader,
    /// Injected store bug: writes from a gateway process that has been replaced by a restart are still executed.
    ServeReplacedGateway,
    /// Injected store bug: garbage collection removes a delete marker before the older versions that it hides.
    GcMarkerFirst,
    /// Injected client bug: a write under a row lock is not checked against what was committed since the lock was
    /// granted.
    TrustRowLocks,
    /// Injected client bug: a written row's lock is not verified, although a later read may rely on it.
    UnguardedReadUnderLock,
    /// Injected client bug: a key that was inserted without a lock can be deleted although it has a committed row.
    TrustUnlockedInsert,
    /// Injected client bug: a serializable transaction commits without validating its reads.
    SkipValidation,
    /// Injected client bug: reads are validated after the commit is decided, so a committed transaction may be reported
    /// as failed.
    ValidateAfterDecision,
    /// Injected client bug: the reads of committed transactions are forgotten. A writer can then be serialized before a
    /// reader that did not see its writes.
    ForgetCommittedReads,
    /// Injected client bug: a serializable read does not fail when it misses a write that precedes it in the serial
    /// order.
    IgnoreNotices,
    /// Injected client bug: an async commit counts as committed although a leader has fallen back to two-phase commit.
    FallbackLockAsAsync,
    /// Injected client bug: a rollback to a savepoint does not undo spilled writes.
    KeepRolledBackSpill,
    /// Injected store bug: a reader is told that a large transaction will commit above its snapshot, but that
    /// transaction's `min_commit_ts` is not raised.
    SkipMinCommitTsPush,
    /// Injected store bug: the leader allows follower reads at a timestamp, although a 1PC may still commit at or below
    /// it.
    ResolveWithoutMaxTs,
    /// Injected store bug: validation does not raise `max_ts`, so later commits may land at or below the validated
    /// timestamp.
    ValidateWithoutMaxTs,
    /// Injected store bug: each serializable 1PC adds 10 ms to `max_ts`, so that commit timestamps run ahead of PD.
    MaxTsAboveTso,
    /// Injected store bug: a read of the newest version does not wait for in-flight writes.
    PassWritesInFlight,
    /// Injected store bug: a write may commit as if before a latest-version read that did not see it (`newest.rs`).
    ForgetNewestReads,
    /// Injected store bug: a scan of a column block ignores newer versions of its keys.
    StaleBlock,
    /// Injected store bug: a scan that skips a column block by its min/max statistics also skips the newer versions of
    /// its keys.
    SkipNewerRows,
    /// Injected store bug: a scan of a column block uses rows of the delta layer that were committed above its timestamp.
    DeltaFromTheFuture,
    /// Injected store bug: the row cache answers a read with a version above the read's timestamp.
    CachedFromTheFuture,
    /// Injected store bug: a leader that is asked to fetch a commit's timestamp from PD uses `start_ts` instead.
    SkipLeaderFloor,
    /// Injected store bug: the leader accepts a write based on a follower read without checking that the read was
    /// current.
    TrustSpeculativeRead,
    /// Injected store bug: a speculative statement is valid although its replica has missed a write of what it has read.
    IgnoreRecentWrites,
    /// Injected client bug: a speculative statement's constraint checks are validated before other stores have granted
    /// its locks.
    ValidateBeforeLocks,
    /// Injected client bug: a speculative statement without locks does not validate what it has read at leaders.
    TrustLeaderReads,
    /// Injected client bug: a speculative statement keeps the early locks of rows that it leaves alone.
    KeepUnwantedLocks,
    /// Injected client bug: a speculative read asks for its early locks without the statement's filter.
    IgnoreLockFilter,
    /// Injected store bug: the validation of a speculative statement does not raise `max_ts` to its snapshot.
    SpeculateWithoutMaxTs,
    /// Injected client bug: a speculative statement is valid although a row that it locks is newer than its snapshot.
    SpeculateOnNewerRows,
    /// Injected client bug: the reads of a speculative statement do not join a serializable transaction's read set.
    ForgetSpeculativeReads,
    /// Injected client bug: a transaction reads from followers after it has bulk-loaded keys at its own snapshot.
    FollowerAfterLoad,
    /// Injected client bug: a request for row locks passes the gate of a branch without filling its keys.
    LockWithoutFill,
    /// Injected store bug: a follower answers after a read barrier although it has not applied the read index.
    ReadBelowReadIndex,
    /// Injected store bug: the answer to a read barrier does not name the keys of the writes in flight.
    BarrierOmitsKeysInFlight,
    /// Injected store bug: a leader's row cache answers its own gateway without raising `max_ts`, and without regard
    /// to writes in flight.
    CachedWithoutMaxTs,
    /// Injected store bug: an index lookup returns the newest rows of its entries, instead of those at its timestamp.
    LookupReadsNewestRows,
    /// Injected store bug: a write does not wait for the read leases of its table.
    WriteUnderReadLease,
    /// Injected store bug: the change feed ignores locks, so its resolved timestamp passes commits that are under way.
    FeedPassesLocks,
    /// Injected store bug: the change feed's page of a region that was split claims the range from before the split,
    /// so the changes of the new regions are lost.
    FeedIgnoresSplit,
    /// Injected store bug: a store draws from its reserve of a sequence although another leader has written the key.
    KeepStaleReserve,
    /// Injected store bug: the row cache, the column blocks and the graphs do not learn of new runs.
    CachesSkipRuns,
    /// Injected store bug: the change feed sees only single locks.
    FeedSkipsRuns,
    /// Injected store bug: a follower read sees only single locks.
    FollowerSkipsRuns,
    /// Injected store bug: the search for old locks, which precedes garbage collection, sees only single locks.
    GcSkipsRuns,
    /// Injected store bug: the validation of reads sees only single locks.
    ValidationSkipsRuns,
    /// Injected store bug: sorted writes see only runs, so a late request replaces the newer writes of its keys.
    LateRunReplacesWrite,
    /// Injected store bug: a new leader does not look for the durable row locks of prepared transactions.
    ForgetDurableLocks,
}

/// The deliberate bug that a test has injected into a client or a store, if any.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlantedSlot {
    #[cfg(feature = "planted-bugs")]
    bug: Option<Planted>,
}

impl PlantedSlot {
    /// Returns a slot in which `bug` is injected.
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

    /// If `bug` is planted, replaces `snapshot` by a copy without the locks that this bug overlooks.
    #[inline]
    pub(crate) fn hide_locks_if_bug_injected(self, bug: Planted, snapshot: &mut Arc<dyn Snapshot>) {
        if self.has(bug) {
            let keeps_runs = bug == Planted::LateRunReplacesWrite;
            *snapshot = copy_without_some_locks(&**snapshot, keeps_runs).expect("the engine of a test does not fail");
        }
    }
}

/// Copies all versions, and either the runs or the other records of the `lock` column family.
fn copy_without_some_locks(snapshot: &dyn Snapshot, keeps_runs: bool) -> Result<Arc<dyn Snapshot>, EngineError> {
    let copy = MemoryEngine::new();
    let mut ops = Vec::new();
    for cf in [Cf::Data, Cf::Lock] {
        let mut cursor = snapshot.cursor(cf, &[], &[]);
        let mut is_valid = cursor.seek_to_first()?;
        while is_valid {
            let [key, record] = [cursor.key(), cursor.value()].map(Bytes::copy_from_slice);
            if cf == Cf::Data || run::user_key(&key, &record).is_some() == keeps_runs {
                ops.push(WriteOp::Put(cf, key, record));
            }
            is_valid = cursor.next()?;
        }
    }

    copy.write(WriteBatch { ops })?;
    Ok(copy.snapshot())
}
