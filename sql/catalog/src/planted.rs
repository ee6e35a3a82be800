//! Deliberate bugs that prove that the simulator detects them. Without the feature `planted-bugs`, every check for one
//! is a constant `false`.

/// A deliberate bug that breaks one correctness rule of the gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// Commits are not bounded by the catalog lease, so a gateway with an expired lease can commit against an outdated
    /// schema.
    CommitPastLease,
    /// A new catalog version, or a new catalog lease after an expiry, does not abort the transactions that depend on
    /// the old one.
    KeepDoomed,
    /// A single statement with an unknown commit outcome is retried like a conflict, so it may be applied twice.
    RepeatUnknown,
    /// An UPDATE writes no entries of the new row into the secondary indexes.
    ForgetEntry,
    /// An UPDATE leaves the entries of the old row in the secondary indexes.
    KeepOldEntry,
    /// Deleting a referenced key relies on its row lock until commit, although a leader change may have lost that lock.
    UnguardedParent,
    /// The first waiter for an advisory lock gets it without checking the replicated record of holders. That is unsafe,
    /// because a leader change loses the in-memory wait queue.
    TrustQueue,
    /// A session keeps its advisory locks after its gateway's lease has expired and other nodes presume it dead.
    KeepLostLocks,
    /// A gateway acknowledges another session's table lock while its own transactions still use the table.
    AcknowledgeInUse,
    /// The check of a deferrable unique value does not lock it, so two concurrent checks can miss each other's row.
    LookAlone,
    /// CREATE INDEX CONCURRENTLY does not wait for transactions that wrote the table before they knew the index.
    IgnoreWriters,
    /// A foreign key check does not lock the parent row, which may then be deleted before the child commits.
    SkipParentLock,
    /// CREATE TRIGGER does not wait for the writers of its table. Their rows commit later, and never fire the trigger.
    TriggerWithoutLock,
    /// ALTER COLUMN TYPE misses the rows that were committed while it waited for its lock.
    SkipLastCatchUp,
    /// After waiting for a row lock, a statement continues with the row version of its snapshot instead of the newest.
    SkipRecheck,
    /// A row whose primary key another transaction has updated is treated as deleted, instead of being followed.
    LoseMovedRow,
    /// An UPDATE modifies a row twice if a join returns it twice.
    UpdateTwice,
}

/// The deliberate bug that is enabled in a gateway, if any.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlantedSlot {
    #[cfg(feature = "planted-bugs")]
    bug: Option<Planted>,
}

impl PlantedSlot {
    /// Enables `bug`.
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
