//! The planted bugs that the explorer must find.

use kv::planted::Planted;

/// A planted bug, and where it shows.
#[derive(Clone, Copy, Debug)]
pub struct KnownBug {
    /// The bug to plant in all clients and stores.
    pub bug: Planted,
    /// The name of a scenario that shows it within its short bounds.
    pub scenario: &'static str,
}

const fn shows(scenario: &'static str, bug: Planted) -> KnownBug {
    KnownBug { bug, scenario }
}

/// All of them.
pub const KNOWN_BUGS: &[KnownBug] = &[
    shows("one_phase", Planted::SkipMaxTs),
    shows("async_commit_read", Planted::CheckOnlyPrimary),
    shows("async_commit_read", Planted::LateSecondary),
    shows("lock_lease", Planted::CommitPastLockLease),
    shows("lock_check", Planted::CheckLocksBeforeTimestamp),
    shows("speculative_row", Planted::TrustSpeculativeRead),
    shows("one_phase", Planted::LostIsRefused),
    shows("async_commit_read", Planted::IgnoreLocks),
    shows("speculative_update", Planted::TrustRowLocks),
    shows("lock_lease", Planted::UnguardedReadUnderLock),
    shows("speculation_under_lock", Planted::UnguardedReadUnderLock),
    shows("lock_lease", Planted::SkipGracePeriod),
    shows("lock_check", Planted::TrustLostRowLocks),
    shows("handover_check", Planted::TrustLostHandover),
    shows("handover_check", Planted::InstallLateHandover),
    shows("serializable", Planted::SkipValidation),
    shows("serializable", Planted::ValidateWithoutMaxTs),
    shows("newest_version", Planted::PassWritesInFlight),
    shows("newest_version", Planted::ForgetNewestReads),
    shows("speculative_update", Planted::IgnoreRecentWrites),
];
