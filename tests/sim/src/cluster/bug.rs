//! The bugs that can be planted (deliberately injected), and the settings of a simulated cluster.

/// A bug to inject on purpose, which the simulator must then find. Bugs take effect only with the Cargo feature
/// `planted-bugs`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Bug {
    /// No bug.
    #[default]
    None,
    /// A bug injected into the Raft layer, `raftstore`.
    Store(raftstore::Planted),
    /// A bug injected into the transaction layer, `kv`.
    #[cfg(feature = "planted-bugs")]
    Kv(kv::planted::Planted),
    /// A bug injected into the placement driver (PD).
    #[cfg(feature = "planted-bugs")]
    Pd(pd::Planted),
    /// A bug injected into the SQL layer.
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Sql(catalog::planted::Planted),
}

impl Bug {
    pub(super) fn store_bug(self) -> raftstore::Planted {
        match self {
            Bug::Store(bug) => bug,
            _ => raftstore::Planted::Nothing,
        }
    }
    pub(super) fn kv_bug(self) -> kv::planted::PlantedSlot {
        match self {
            #[cfg(feature = "planted-bugs")]
            Bug::Kv(bug) => kv::planted::PlantedSlot::of(bug),
            // The search for a parent's children is a read under its lock, which would be guarded for that reason too.
            #[cfg(all(feature = "planted-bugs", feature = "sql"))]
            Bug::Sql(catalog::planted::Planted::UnguardedParent) => {
                kv::planted::PlantedSlot::of(kv::planted::Planted::UnguardedReadUnderLock)
            }
            _ => kv::planted::PlantedSlot::default(),
        }
    }
    pub(super) fn pd_bug(self) -> Option<pd::Planted> {
        match self {
            #[cfg(feature = "planted-bugs")]
            Bug::Pd(bug) => Some(bug),
            _ => None,
        }
    }
    /// Adjusts PD's settings so that this injected bug can be detected.
    ///
    /// The bug `TsoWindowNotPersisted` makes PD hand out old timestamps again. It needs an hour of GC retention,
    /// because otherwise those timestamps would be refused as too old, which would hide the bug.
    pub(super) fn adjust_pd_rules(self, rules: node::Rules) -> node::Rules {
        match self {
            #[cfg(feature = "planted-bugs")]
            Bug::Pd(pd::Planted::TsoWindowNotPersisted) => {
                node::Rules { gc: node::GcRules::with_retention(3_600_000), ..rules }
            }
            _ => rules,
        }
    }
    #[cfg(feature = "sql")]
    pub(crate) fn sql_bug(self) -> catalog::planted::PlantedSlot {
        match self {
            #[cfg(feature = "planted-bugs")]
            Bug::Sql(bug) => catalog::planted::PlantedSlot::of(bug),
            _ => catalog::planted::PlantedSlot::default(),
        }
    }
}

/// All bugs that this build can plant.
pub const BUGS: &[Bug] = &[
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::AckBeforeSync),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::ServeExpiredLease),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::ForgetVote),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::VoteAfterRestart),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::TruncateUnsynced),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::TornApply),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::ApplyOutOfOrder),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::OvertakeApplyPool),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::ForgetFlushedLock),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::CutLogVotes),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::ReadErrorIsDamage),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::AdmitTwin),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::RepairWithoutSnapshot),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::UnmarkedSnapshot),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::SleepThroughRestart),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::StaleEpoch),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::SplitUnsynced),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::TransferKeepsLease),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::RemoveBelowQuorum),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::EarlyChecksum),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::MergeSourceStillRead),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::MergePurgesUnsynced),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::ReadUnapplied),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::ReadRestoring),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::ResolveMerging),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::LeadWithoutPd),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::LeadOnFullDisk),
    #[cfg(feature = "planted-bugs")]
    Bug::Store(raftstore::Planted::UncutRun),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::CachesSkipRuns),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::FeedSkipsRuns),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::FollowerSkipsRuns),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::GcSkipsRuns),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::ValidationSkipsRuns),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::LateRunReplacesWrite),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::ForgetDurableLocks),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::SkipMaxTs),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::DropSecondaryCommit),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::IgnoreLocks),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::CheckOnlyPrimary),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::LateSecondary),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::UnlockRefusedCommit),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::ServeReplacedGateway),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::StaleBlock),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::SkipNewerRows),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::DeltaFromTheFuture),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::CachedFromTheFuture),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::ReadBelowReadIndex),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::BarrierOmitsKeysInFlight),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::CachedWithoutMaxTs),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::LookupReadsNewestRows),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::WriteUnderReadLease),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::KeepStaleReserve),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::FollowerAfterLoad),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::LockWithoutFill),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::SkipLeaderFloor),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::TrustSpeculativeRead),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::IgnoreRecentWrites),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::ValidateBeforeLocks),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::TrustLeaderReads),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::KeepUnwantedLocks),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::IgnoreLockFilter),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::SpeculateWithoutMaxTs),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::SpeculateOnNewerRows),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::ForgetSpeculativeReads),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::LostIsRefused),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::TrustRowLocks),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::TrustLostRowLocks),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::TrustLostHandover),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::InstallLateHandover),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::CheckLocksBeforeTimestamp),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::GcUnderReader),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::GcMarkerFirst),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::SkipValidation),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::ValidateAfterDecision),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::ValidateWithoutMaxTs),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::ForgetCommittedReads),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::IgnoreNotices),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::FallbackLockAsAsync),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::MaxTsAboveTso),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::PassWritesInFlight),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::ForgetNewestReads),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::SwapUnchecked),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::ResolveWithoutMaxTs),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::KeepRolledBackSpill),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::SkipMinCommitTsPush),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::FeedPassesLocks),
    #[cfg(feature = "planted-bugs")]
    Bug::Kv(kv::planted::Planted::FeedIgnoresSplit),
    #[cfg(feature = "planted-bugs")]
    Bug::Pd(pd::Planted::TsoWindowNotPersisted),
    #[cfg(feature = "planted-bugs")]
    Bug::Pd(pd::Planted::RemovalBelowQuorum),
    #[cfg(feature = "planted-bugs")]
    Bug::Pd(pd::Planted::TimestampsFollowWallClock),
    #[cfg(feature = "planted-bugs")]
    Bug::Pd(pd::Planted::StopLeaseForgotten),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::CommitPastLease),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::SkipCatalogAbort),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::AcknowledgeInUse),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::IgnoreWriters),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::RetryUnknownCommit),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::ForgetEntry),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::KeepOldEntry),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::SkipParentLock),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::UniqueCheckWithoutLock),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::ExclusionCheckWithoutLock),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::UnguardedParent),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::TrustQueue),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::KeepLostLocks),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::TriggerWithoutLock),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::SkipLastCatchUp),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::SkipRecheck),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::LoseMovedRow),
    #[cfg(all(feature = "planted-bugs", feature = "sql"))]
    Bug::Sql(catalog::planted::Planted::UpdateTwice),
];

/// The settings of a simulated cluster.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The bug that is deliberately injected in this run, to test that the simulator finds it.
    pub bug: Bug,
}
