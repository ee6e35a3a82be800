//! Bugs that tests inject on purpose, to verify that the simulator and the seeded tests detect them. Without the
//! Cargo feature `planted-bugs`, every check for such a bug is a constant `false`.

/// A bug that tests inject into the SQL layer on purpose. Each breaks one correctness rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// Injected bug: a node can commit after its lease on the cached catalog has expired, and so against an outdated
    /// schema.
    CommitPastLease,
    /// Injected bug: a new catalog version, or the expiry of the catalog lease, does not abort the transactions that
    /// depend on the old catalog.
    SkipCatalogAbort,
    /// Injected bug: a single statement with an unknown commit outcome is retried like a conflict, so it may be applied
    /// twice.
    RetryUnknownCommit,
    /// Injected bug: an UPDATE writes no secondary index entries for the new row.
    ForgetEntry,
    /// Injected bug: an UPDATE leaves the old row's entries in the secondary indexes.
    KeepOldEntry,
    /// Injected bug: deleting a row that a foreign key references commits even if the row's lock was lost in a Raft
    /// leader change.
    UnguardedParent,
    /// Injected bug: the first session in an advisory lock's wait queue gets the lock without checking the stored list
    /// of holders. After a Raft leader change the in-memory queue is empty, so two sessions can hold the lock.
    TrustQueue,
    /// Injected bug: a session keeps its advisory locks after its node's lease has expired, although other nodes may
    /// then grant those locks again.
    KeepLostLocks,
    /// Injected bug: a node agrees to another session's request for a table lock without waiting for its own
    /// transactions that use the table.
    AcknowledgeInUse,
    /// Injected bug: the check of a deferrable unique constraint does not lock the value, so two concurrent checks can
    /// miss each other's row.
    UniqueCheckWithoutLock,
    /// Injected bug: the check of an exclusion constraint locks no guard keys, so two concurrent checks can miss each
    /// other's row.
    ExclusionCheckWithoutLock,
    /// Injected bug: CREATE INDEX CONCURRENTLY does not wait for transactions that wrote to the table before the new
    /// index was visible to them.
    IgnoreWriters,
    /// Injected bug: a foreign key check does not lock the parent row, which may then be deleted before the child
    /// commits.
    SkipParentLock,
    /// Injected bug: CREATE TRIGGER does not wait for the table's writers. Their rows commit later, without having
    /// fired the trigger.
    TriggerWithoutLock,
    /// Injected bug: the table rewrite of ALTER COLUMN TYPE misses the rows that were committed while it waited for its
    /// table lock.
    SkipLastCatchUp,
    /// Injected bug: after waiting for a row lock, a statement continues with the row version of its snapshot instead
    /// of the newest one.
    SkipRecheck,
    /// Injected bug: if another transaction has updated a row's primary key, the row is treated as deleted instead of
    /// being followed to its new key.
    LoseMovedRow,
    /// Injected bug: an UPDATE modifies a row twice if a join returns the row twice.
    UpdateTwice,
    /// Injected bug: the past of a table shows the rows of a partition or child that has left it since.
    ForgetFormerChildren,
    /// Injected bug: a view, function or policy counts as unchanged in the past although the columns or fields that it
    /// uses were renamed, or have got another type.
    IgnoreChangedFields,
    /// Injected bug: in a branch of the past, a trigger runs as another role for everybody who can set it off.
    UnguardedTriggers,
    /// Injected bug: the former owner of a job goes on after its term, and overwrites the job's record.
    JobIgnoresTerm,
    /// Injected bug: a flashback misses the rows that were committed while it waited for its table locks.
    FlashbackSkipsLastSearch,
    /// Injected bug: a standby keeps the rows that a table had at its drop when a flashback brings it back.
    StandbyKeepsStaleRows,
}

/// The bug that a test has injected into a node's SQL layer, if any.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlantedSlot {
    #[cfg(feature = "planted-bugs")]
    bug: Option<Planted>,
}

impl PlantedSlot {
    /// Creates a value in which the injected bug `bug` is enabled.
    #[cfg(feature = "planted-bugs")]
    pub fn of(bug: Planted) -> Self {
        PlantedSlot { bug: Some(bug) }
    }

    /// Returns true if `bug` is enabled.
    #[cfg(feature = "planted-bugs")]
    pub fn has(self, bug: Planted) -> bool {
        self.bug == Some(bug)
    }

    /// Always returns false, because the feature `planted-bugs` is off.
    #[cfg(not(feature = "planted-bugs"))]
    pub fn has(self, _: Planted) -> bool {
        false
    }
}
