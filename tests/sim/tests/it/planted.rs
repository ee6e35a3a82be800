//! Tests that the simulator finds deliberately injected ("planted") bugs, each within a stated number of seeds.
//!
//! If a bug is not found, either a kind of fault is missing or a checker overlooks the anomaly.
//!
//! Each test first tries the seed that last found its bug. Most changes of the nodes' behaviour change what a seed does,
//! and the test then searches, which only takes longer. `FLAREDB_RECORD_SEEDS=1` records the seeds that it finds.
//!
//! The explorer finds the bugs in `tests/explorer/src/known_bugs.rs` without a seed. These bugs need a timing that few
//! seeds hit, so they are tested elsewhere too:
//! - `SkipMinCommitTsPush` in `kv`'s test `local::spill`
//! - `SkipGracePeriod` and `CommitPastLockLease` in `kv`'s test `local::shared_keys`
//! - `CheckLocksBeforeTimestamp`, `TrustUnlockedInsert` and `ShowUndecidedCommit` in `kv`'s test `local::row_locks`
//! - the bugs of run locks in `runs.rs`, and in `kv`'s test `local::runs`
//! - `TrustLostHandover` and `InstallLateHandover` in `handover.rs`
//! - `UnguardedParent` in `session`'s test `lost_locks`
//! - `ForgetDurableLocks` in `prepared.rs`
//! - `ValidateBeforeLocks` and `SpeculateWithoutMaxTs` in `speculation.rs`
//! - `TrustLeaderReads`, `KeepUnwantedLocks` and `IgnoreLockFilter` in `leader_reads.rs`
//! - `ResolveMerging` and `ReadRestoring` in `raftstore`'s golden scripts

use kv::planted::Planted as Kv;
use pd::Planted as Pd;
use raftstore::Planted as Store;
use sim::{
    cluster::{Bug, Settings},
    run::{Kind, run},
};

use crate::recorded_seeds;

/// Panics unless one of the seeds 1 to `within` fails in workload `kind` with `bug` injected.
fn must_be_found(kind: Kind, within: u64, bug: Bug) {
    must_be_found_by(kind, within, bug, |_| true);
}

/// Like [`must_be_found`], but counts only the failures whose reason `is_expected`.
fn must_be_found_by(kind: Kind, within: u64, bug: Bug, is_expected: fn(&str) -> bool) {
    let name = format!("{bug:?}");
    let finds_bug = |seed: u64| {
        let Err(reason) = run(seed, kind, &Settings { bug }).verdict else { return false };
        println!("{name}: seed {seed} fails: {reason}");
        is_expected(&reason)
    };

    let seeds = 1..=within;
    let recorded_seed = recorded_seeds::get(&name).expect("recorded_seeds.txt is readable");
    if recorded_seed.is_some_and(|seed| seeds.contains(&seed) && finds_bug(seed)) {
        return;
    }

    println!("{name}: no recorded seed finds it, so the test searches; FLAREDB_RECORD_SEEDS=1 records the result");
    let Some(seed) = seeds.into_iter().find(|seed| Some(*seed) != recorded_seed && finds_bug(*seed)) else {
        panic!("{name} was not found within {within} seeds");
    };

    if std::env::var_os("FLAREDB_RECORD_SEEDS").is_some() {
        recorded_seeds::set(&name, seed).expect("recorded_seeds.txt can be written");
    }
}

#[test]
fn acknowledging_before_the_sync_is_found() {
    must_be_found(Kind::Stores, 20, Bug::Store(Store::AckBeforeSync));
}

#[test]
fn serving_under_an_expired_lease_is_found() {
    must_be_found(Kind::Stores, 20, Bug::Store(Store::ServeExpiredLease));
}

#[test]
fn forgetting_a_vote_over_a_restart_is_found() {
    must_be_found(Kind::Stores, 100, Bug::Store(Store::ForgetVote));
}

#[test]
fn voting_right_after_a_restart_is_found() {
    must_be_found(Kind::Stores, 100, Bug::Store(Store::VoteAfterRestart));
}

#[test]
fn cutting_the_log_above_the_synced_state_is_found() {
    must_be_found(Kind::Stores, 10, Bug::Store(Store::TruncateUnsynced));
}

#[test]
fn an_admitted_twin_is_found() {
    must_be_found(Kind::Twins, 3, Bug::Store(Store::AdmitTwin));
}

#[test]
fn a_store_that_is_given_up_for_a_passing_read_error_is_found() {
    must_be_found(Kind::Damage, 10, Bug::Store(Store::ReadErrorIsDamage));
}

#[test]
fn a_cut_log_that_votes_is_found() {
    must_be_found(Kind::Damage, 10, Bug::Store(Store::CutLogVotes));
}

#[test]
fn a_repair_without_a_snapshot_is_found() {
    must_be_found(Kind::Damage, 20, Bug::Store(Store::RepairWithoutSnapshot));
}

#[test]
fn an_apply_in_two_halves_is_found() {
    must_be_found(Kind::Stores, 50, Bug::Store(Store::TornApply));
}

#[test]
fn an_entry_that_overtakes_the_apply_thread_is_found() {
    must_be_found(Kind::Stores, 5, Bug::Store(Store::ApplyOutOfOrder));
}

#[test]
fn an_entry_that_overtakes_the_apply_pool_is_found() {
    must_be_found(Kind::Stores, 5, Bug::Store(Store::OvertakeApplyPool));
}

#[test]
fn a_lock_that_outlives_its_buffered_deletion_is_found() {
    must_be_found(Kind::BufferedBank, 5, Bug::Store(Store::ForgetFlushedLock));
}

#[test]
fn a_snapshot_half_ingested_is_found() {
    must_be_found(Kind::Stores, 50, Bug::Store(Store::UnmarkedSnapshot));
}

#[test]
fn comparing_replicas_at_different_moments_is_found() {
    must_be_found(Kind::Stores, 10, Bug::Store(Store::EarlyChecksum));
}

#[test]
fn applying_what_was_meant_for_another_epoch_is_found() {
    must_be_found(Kind::Stores, 10, Bug::Store(Store::StaleEpoch));
}

#[test]
fn a_region_that_speaks_before_its_split_is_durable_is_found() {
    must_be_found(Kind::Stores, 40, Bug::Store(Store::SplitUnsynced));
}

#[test]
fn a_hand_over_that_keeps_the_lease_is_found() {
    must_be_found(Kind::Stores, 20, Bug::Store(Store::TransferKeepsLease));
}

#[test]
fn removing_below_quorum_is_found() {
    must_be_found(Kind::Stores, 50, Bug::Store(Store::RemoveBelowQuorum));
}

#[test]
fn sleeping_through_a_leaders_restart_is_found() {
    must_be_found(Kind::Stores, 5, Bug::Store(Store::SleepThroughRestart));
}

#[test]
fn leading_on_a_full_disk_is_found() {
    must_be_found(Kind::Register, 10, Bug::Store(Store::LeadOnFullDisk));
}

#[test]
fn leading_without_pd_is_found() {
    must_be_found(Kind::Links, 10, Bug::Store(Store::LeadWithoutPd));
}

#[test]
fn reading_a_merges_source_is_found() {
    must_be_found(Kind::Stores, 10, Bug::Store(Store::MergeSourceStillRead));
}

#[test]
fn purging_a_merges_source_before_its_target_is_durable_is_found() {
    must_be_found(Kind::Stores, 40, Bug::Store(Store::MergePurgesUnsynced));
}

#[test]
fn a_column_block_without_its_newer_versions_is_found() {
    must_be_found(Kind::ColumnBlocks, 2, Bug::Kv(Kv::StaleBlock));
}

#[test]
fn statistics_that_skip_newer_versions_are_found() {
    must_be_found(Kind::ColumnBlocks, 4, Bug::Kv(Kv::SkipNewerRows));
}

#[test]
fn a_delta_layer_from_the_future_is_found() {
    must_be_found(Kind::ColumnBlocks, 4, Bug::Kv(Kv::DeltaFromTheFuture));
}

#[test]
fn a_cached_row_from_the_future_is_found() {
    must_be_found(Kind::ColumnBlocks, 2, Bug::Kv(Kv::CachedFromTheFuture));
}

#[test]
fn a_follower_that_reads_below_its_read_index_is_found() {
    must_be_found(Kind::Bank, 20, Bug::Kv(Kv::ReadBelowReadIndex));
}

#[test]
fn a_read_barrier_that_omits_writes_in_flight_is_found() {
    must_be_found(Kind::Bank, 20, Bug::Kv(Kv::BarrierOmitsKeysInFlight));
}

#[test]
fn a_cached_read_that_later_commits_can_undercut_is_found() {
    must_be_found(Kind::Bank, 10, Bug::Kv(Kv::CachedWithoutMaxTs));
}

#[cfg(feature = "sql")]
#[test]
fn an_index_lookup_that_leaves_its_snapshot_is_found() {
    must_be_found(Kind::IndexLookup, 5, Bug::Kv(Kv::LookupReadsNewestRows));
}

#[test]
fn a_write_that_does_not_wait_for_read_leases_is_found() {
    must_be_found(Kind::ReadLease, 5, Bug::Kv(Kv::WriteUnderReadLease));
}

#[test]
fn reading_loaded_rows_from_a_follower_is_found() {
    must_be_found(Kind::FollowerRead, 5, Bug::Kv(Kv::FollowerAfterLoad));
}

#[test]
fn a_commit_below_what_pd_has_issued_is_found() {
    must_be_found(Kind::AppendSnapshot, 20, Bug::Kv(Kv::SkipLeaderFloor));
}

#[test]
fn dropping_a_secondarys_commit_is_found() {
    must_be_found(Kind::Bank, 20, Bug::Kv(Kv::DropSecondaryCommit));
}

#[test]
fn reading_past_locks_is_found() {
    must_be_found(Kind::Bank, 20, Bug::Kv(Kv::IgnoreLocks));
}

#[test]
fn calling_a_lost_answer_a_refusal_is_found() {
    must_be_found(Kind::Bank, 20, Bug::Kv(Kv::LostIsRefused));
}

#[test]
fn keeping_what_was_taken_back_is_found() {
    must_be_found(Kind::LargeTxn, 10, Bug::Kv(Kv::KeepRolledBackSpill));
}

#[test]
fn trusting_row_locks_for_writes_is_found() {
    must_be_found(Kind::RowLock, 40, Bug::Kv(Kv::TrustRowLocks));
}

#[test]
fn trusting_row_locks_that_went_with_their_leader_is_found() {
    must_be_found(Kind::RowLock, 100, Bug::Kv(Kv::TrustLostRowLocks));
}

#[test]
fn collecting_what_is_still_read_is_found() {
    must_be_found(Kind::Bank, 20, Bug::Kv(Kv::GcUnderReader));
}

#[test]
fn collecting_a_delete_marker_before_what_it_hides_is_found() {
    must_be_found(Kind::Bank, 40, Bug::Kv(Kv::GcMarkerFirst));
}

#[test]
fn committing_without_a_look_at_the_reads_is_found() {
    must_be_found(Kind::Append, 5, Bug::Kv(Kv::SkipValidation));
}

#[test]
fn looking_at_the_reads_when_the_commit_is_decided_is_found() {
    must_be_found(Kind::Append, 10, Bug::Kv(Kv::ValidateAfterDecision));
}

#[test]
fn looking_at_the_reads_without_holding_later_commits_off_is_found() {
    must_be_found(Kind::Append, 40, Bug::Kv(Kv::ValidateWithoutMaxTs));
}

#[test]
fn reordering_before_a_committed_reader_is_found() {
    must_be_found(Kind::Append, 10, Bug::Kv(Kv::ForgetCommittedReads));
}

#[test]
fn missing_the_writes_of_a_reordered_transaction_is_found() {
    must_be_found(Kind::Append, 40, Bug::Kv(Kv::IgnoreNotices));
}

#[test]
fn taking_locks_that_decide_nothing_for_a_commit_is_found() {
    must_be_found(Kind::Append, 10, Bug::Kv(Kv::FallbackLockAsAsync));
}

#[test]
fn choosing_timestamps_far_above_those_issued_is_found() {
    must_be_found(Kind::AppendContended, 100, Bug::Kv(Kv::MaxTsAboveTso));
}

#[test]
fn reading_a_newest_version_past_a_write_in_flight_is_found() {
    must_be_found(Kind::AppendContended, 20, Bug::Kv(Kv::PassWritesInFlight));
}

#[test]
fn choosing_timestamps_without_regard_to_reads_of_newest_versions_is_found() {
    must_be_found(Kind::AppendContended, 40, Bug::Kv(Kv::ForgetNewestReads));
}

#[test]
fn calling_the_past_readable_while_it_still_changes_is_found() {
    must_be_found(Kind::FollowerRead, 60, Bug::Kv(Kv::ResolveWithoutMaxTs));
}

#[test]
fn reading_a_replica_before_it_has_applied_the_past_is_found() {
    must_be_found(Kind::FollowerRead, 60, Bug::Store(Store::ReadUnapplied));
}

#[test]
fn a_resolved_timestamp_that_passes_a_lock_is_found() {
    must_be_found(Kind::Feed, 2, Bug::Kv(Kv::FeedPassesLocks));
}

#[test]
fn a_change_lost_at_a_split_is_found() {
    must_be_found(Kind::Feed, 10, Bug::Kv(Kv::FeedIgnoresSplit));
}

#[test]
fn a_reserve_that_outlives_its_version_is_found() {
    must_be_found(Kind::Sequence, 10, Bug::Kv(Kv::KeepStaleReserve));
}

#[test]
fn swapping_what_was_not_compared_is_found() {
    must_be_found(Kind::PublicKv, 20, Bug::Kv(Kv::SwapUnchecked));
}

#[test]
fn using_timestamps_before_their_window_is_durable_is_found() {
    must_be_found(Kind::Register, 40, Bug::Pd(Pd::TsoWindowNotPersisted));
}

#[test]
fn timestamps_that_follow_a_wrong_clock_are_found() {
    must_be_found(Kind::Clocks, 10, Bug::Pd(Pd::TimestampsFollowWallClock));
}

#[test]
fn a_wrong_yes_to_a_stop_is_found() {
    must_be_found_by(Kind::Maintenance, 5, Bug::Pd(Pd::StopLeaseForgotten), |reason| reason.contains("a wrong yes"));
}

#[test]
fn pd_planning_a_removal_below_quorum_is_found() {
    must_be_found(Kind::Rebalance, 20, Bug::Pd(Pd::RemovalBelowQuorum));
}

/// Tests for the injected bugs that only SQL workloads can expose.
#[cfg(feature = "sql")]
mod gateways {
    use catalog::planted::Planted as Sql;
    use kv::planted::Planted as Kv;

    use super::{Bug, Kind, must_be_found, must_be_found_by};

    #[test]
    fn acknowledging_a_table_lock_in_use_is_found() {
        must_be_found(Kind::Schema, 10, Bug::Sql(Sql::AcknowledgeInUse));
    }

    #[test]
    fn committing_past_the_catalog_lease_is_found() {
        must_be_found(Kind::IndexBuild, 150, Bug::Sql(Sql::CommitPastLease));
    }

    #[test]
    fn keeping_transactions_that_used_another_schema_is_found() {
        must_be_found(Kind::IndexBuild, 150, Bug::Sql(Sql::SkipCatalogAbort));
    }

    #[test]
    fn building_an_index_beside_writers_who_do_not_know_it_is_found() {
        must_be_found(Kind::IndexBuild, 20, Bug::Sql(Sql::IgnoreWriters));
    }

    #[test]
    fn locking_a_row_that_a_branch_has_not_filled_is_found() {
        must_be_found_by(Kind::Branch, 5, Bug::Kv(Kv::LockWithoutFill), |reason| {
            reason.contains("wrong result in branch") || reason.contains("foreign key")
        });
    }

    #[test]
    fn accepting_a_speculation_on_a_stale_replica_is_found() {
        must_be_found(Kind::ForeignKey, 40, Bug::Kv(Kv::IgnoreRecentWrites));
    }

    #[test]
    fn accepting_a_speculation_on_rows_newer_than_its_snapshot_is_found() {
        must_be_found(Kind::SqlAppendSnapshot, 20, Bug::Kv(Kv::SpeculateOnNewerRows));
    }

    #[test]
    fn forgetting_the_reads_of_a_speculation_is_found() {
        must_be_found(Kind::SqlAppend, 20, Bug::Kv(Kv::ForgetSpeculativeReads));
    }

    #[test]
    fn repeating_a_statement_of_unknown_outcome_is_found() {
        must_be_found(Kind::SqlRegister, 60, Bug::Sql(Sql::RetryUnknownCommit));
    }

    #[test]
    fn trusting_an_advisory_locks_queue_is_found() {
        must_be_found(Kind::Advisory, 20, Bug::Sql(Sql::TrustQueue));
    }

    #[test]
    fn keeping_advisory_locks_past_the_lease_is_found() {
        must_be_found(Kind::Advisory, 20, Bug::Sql(Sql::KeepLostLocks));
    }

    #[test]
    fn keeping_an_old_index_entry_is_found_by_the_integrity_check() {
        must_be_found_by(Kind::ForeignKey, 5, Bug::Sql(Sql::KeepOldEntry), |reason| {
            reason.contains("check_table found") && reason.contains("dangling_entry")
        });
    }

    #[test]
    fn forgetting_an_index_entry_is_found() {
        must_be_found(Kind::SqlRegister, 5, Bug::Sql(Sql::ForgetEntry));
    }

    #[test]
    fn looking_for_a_shared_value_without_a_lock_is_found() {
        must_be_found(Kind::DeferredUnique, 10, Bug::Sql(Sql::UniqueCheckWithoutLock));
    }

    #[test]
    fn looking_for_an_overlap_without_a_lock_is_found() {
        must_be_found(Kind::Exclusion, 10, Bug::Sql(Sql::ExclusionCheckWithoutLock));
    }

    #[test]
    fn a_trigger_that_waits_for_no_writer_is_found() {
        must_be_found(Kind::Migrations, 20, Bug::Sql(Sql::TriggerWithoutLock));
    }

    #[test]
    fn using_the_old_version_of_a_row_after_a_wait_is_found() {
        must_be_found(Kind::Warehouse, 5, Bug::Sql(Sql::SkipRecheck));
    }

    #[test]
    fn taking_a_changed_key_for_a_deleted_row_is_found() {
        must_be_found(Kind::Warehouse, 5, Bug::Sql(Sql::LoseMovedRow));
    }

    #[test]
    fn updating_a_row_twice_in_one_statement_is_found() {
        must_be_found(Kind::Warehouse, 5, Bug::Sql(Sql::UpdateTwice));
    }

    #[test]
    fn a_copy_without_its_last_catch_up_is_found() {
        must_be_found(Kind::Migrations, 10, Bug::Sql(Sql::SkipLastCatchUp));
    }

    #[test]
    fn a_flashback_without_its_last_search_is_found() {
        must_be_found_by(Kind::Undo, 10, Bug::Sql(Sql::FlashbackSkipsLastSearch), |reason| reason.contains("sum to"));
    }

    #[test]
    fn a_standby_that_keeps_rows_of_returning_storage_is_found() {
        must_be_found(Kind::Undo, 10, Bug::Sql(Sql::StandbyKeepsStaleRows));
    }

    #[test]
    fn a_job_that_outlives_its_term_is_found() {
        must_be_found_by(Kind::Expiry, 10, Bug::Sql(Sql::JobIgnoresTerm), |reason| reason.contains("stayed paused"));
    }

    #[test]
    fn looking_for_a_parent_without_a_lock_is_found() {
        must_be_found(Kind::ForeignKey, 10, Bug::Sql(Sql::SkipParentLock));
    }
}
