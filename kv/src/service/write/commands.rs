//! Handles write requests: takes latches and a snapshot, computes the batch, and proposes it to Raft.

use bytes::Bytes;
use proto::{
    Batch, Cf, KeyRange, Timestamp,
    wire::{
        CheckSecondariesRequest, CheckSecondariesResponse, CheckTxnRequest, CheckTxnResponse, CommitRequest,
        CommitResponse, DiskRoom, HeartbeatTxnRequest, HeartbeatTxnResponse, KeyError, Mutation, MutationKind,
        NewestReads, OutliveResponse, PrewriteRequest, RegionError, ResolveRequest, ResolveResponse, RollbackRequest,
        RollbackResponse, RowLockMode, UnsafeDeleteRangeRequest, UnsafeDeleteRangeResponse, key_error,
        kv_response::Body, region_error,
    },
};
use raftstore::{ProposeError, RegionSnapshot, Target, debt::HIGH_DEBT};

use super::{
    callers::{CallerProcess, RunningWriteGuard},
    decided_commits::DecidedCommitGuard,
    flow_control::ThrottledWorkKind,
    latch_table::LatchGuard,
    proposal::Proposal,
};
use crate::{
    Reply, SortedRun,
    concurrency::{
        memory_locks::{LeadershipPeriod, MemoryLockGuard},
        row_locks::{HandoverState, LockTenure},
    },
    planted::Planted,
    protocol::set_index_conflict_check_ts,
    runtime::critical_path::PathMark,
    service::{
        locks::lock_table::LocksToReleaseOnApply,
        request::{BUSY_BACKOFF_MS, RequestContext, check_keys_in_region, reply_with_body},
        safe_point::PrewriteGuard,
    },
    storage::{
        mvcc::{MvccError, Reader},
        txn::{self, PrewriteMode},
    },
    waits::WaitEvent,
};

/// The size that flow control assumes for a row of which it knows only the key, in bytes.
const ASSUMED_ROW_BYTES: usize = 256;

/// A write's latches, and the snapshot taken under them.
pub(super) struct LatchedSnapshot {
    pub(super) latch_guard: LatchGuard,
    pub(crate) snapshot: RegionSnapshot,
    /// Set for a prewrite. While it is held, garbage collection's search for old locks waits for this write.
    prewrite_guard: Option<PrewriteGuard>,
    running_write_guard: RunningWriteGuard,
    decided_commit_guard: Option<DecidedCommitGuard>,
    /// The sorted keys of a prewrite, which speculative reads must not miss.
    prewritten_keys: Option<Vec<Bytes>>,
    /// See [`Batch::fullest_disk`].
    fullest_disk: DiskRoom,
}

impl RequestContext<'_> {
    /// Checks a transaction's writes for conflicts, and stores them: as locks, or in a 1PC as committed versions.
    pub(crate) async fn prewrite(&self, mut request: PrewriteRequest) -> Result<Reply, RegionError> {
        let answer = |response| reply_with_body(Body::Prewrite(response));
        self.throttle_write(prewrite_bytes(&request)).await?;

        // The client may leave it to this store to fetch the lower bound of the commit timestamp from PD.
        if request.leader_takes_floor {
            self.fetch_min_commit_ts(&mut request).await?;
        }
        let highest_ts = Timestamp(request.start_ts.max(request.min_commit_ts).max(request.validated_ts));
        if let Err(refusal) = self.reject_future_ts(highest_ts).await? {
            return Ok(answer(txn::prewrite_failed(refusal)));
        }

        // The client read these rows from a follower, without locking them here, so the leader's row cache may lack
        // them. Queue them for loading.
        for write in request.mutations.iter_mut().filter(|write| write.is_speculative) {
            self.queue_rows_for_caching([(&write.key, write.value.len())].into_iter());
            if self.inner.planted_bug.has(Planted::TrustSpeculativeRead) {
                write.is_speculative = false;
                write.seen_ts = u64::MAX;
            }
        }

        let (keys, sorted_rows) = match decode_prewrite_keys(&request) {
            Ok(keys) => keys,
            Err(fault) => return Ok(answer(txn::prewrite_failed(fault.into()))),
        };

        // Register the write before the safe point is checked below. Then garbage collection either waits for this
        // write, or has already raised the safe point that refuses it.
        let prewrite_guard = self.inner.safe_point_lease.register_prewrite(Timestamp(request.start_ts));
        let latched = LatchedSnapshot {
            prewrite_guard: Some(prewrite_guard),
            prewritten_keys: Some(keys.clone()),
            fullest_disk: txn::disk_reserve::fullest_disk_for_prewrite(&request, &sorted_rows),
            ..self.latch_and_snapshot(&keys).await?
        };

        // Leases are awaited under the latches, because a write in flight holds new read leases off.
        self.wait_for_read_leases(&keys).await?;
        self.wait_for_inherited_lock_leases(&latched.snapshot, &keys).await?;
        self.detect_durable_locks(&latched.snapshot);

        if let Err(refusal) = self.check_safe_point(Timestamp(request.start_ts)).await? {
            let response = txn::prewrite_too_old(&self.mvcc_reader(&latched.snapshot), &request, refusal)
                .unwrap_or_else(|fault| txn::prewrite_failed(fault.into()));
            return Ok(answer(response));
        }

        // Two kinds have their own paths: a batch that a large transaction writes before COMMIT, and a serializable
        // 1PC.
        if request.spill > 0 {
            return self.prewrite_spill_batch(request, sorted_rows, &keys, latched).await.map(answer);
        }
        if !request.reads.is_empty() && request.try_one_pc {
            return self.validate_and_commit_1pc(request, keys, latched).await.map(answer);
        }

        let (mode, memory_locks) = self.choose_prewrite_mode(&latched.snapshot, &keys, &request).await?;
        let owner = Timestamp(request.start_ts);
        let tenure = self.tenure_of(&latched.snapshot);
        let blocker = |mutation: &Mutation| self.txn_blocking_mutation(mutation, owner, &tenure);
        let evaluation =
            txn::prewrite(&self.prewrite_reader(&latched.snapshot, &keys, &request), &request, mode, &blocker);
        let (batch, response) = match evaluation {
            Ok(evaluation) => evaluation,
            Err(fault) => return Ok(answer(txn::prewrite_failed(fault.into()))),
        };

        // A 1PC ends the transaction, so its row locks on these keys end with the write.
        let is_committed = response.one_pc_commit_ts != 0;
        let row_lock_release = if is_committed { self.inner.row_locks.release_on_apply(owner, &keys) } else { None };
        self.propose_and_release_locks(latched, batch, memory_locks, row_lock_release).await?;
        Ok(answer(response))
    }

    /// Decides whether a prewrite is a 1PC, an async commit or the first of two phases. The first two come with their
    /// in-memory locks, which must be held until the write is applied.
    async fn choose_prewrite_mode(
        &self,
        snapshot: &RegionSnapshot,
        keys: &[Bytes],
        request: &PrewriteRequest,
    ) -> Result<(PrewriteMode, Option<MemoryLockGuard>), RegionError> {
        if !request.try_one_pc && !request.async_commit {
            return Ok((PrewriteMode::Locks, None));
        }

        let (commit_ts, memory_locks) = self.lock_keys_in_memory(snapshot, keys.to_vec(), request).await?;
        Ok(match commit_ts {
            Some(commit_ts) if request.try_one_pc => (PrewriteMode::OnePc(commit_ts), Some(memory_locks)),
            Some(min_commit_ts) => (PrewriteMode::Async(min_commit_ts), Some(memory_locks)),
            // No timestamp is safe, so fall back to two-phase commit.
            None => (PrewriteMode::Locks, None),
        })
    }

    /// Fetches a timestamp from PD on the client's behalf, and makes it the request's `min_commit_ts`.
    async fn fetch_min_commit_ts(&self, request: &mut PrewriteRequest) -> Result<(), RegionError> {
        // The counter is taken before the timestamp, so that every read that it counts is older than the timestamp.
        request.newest_reads = self.inner.concurrency.newest_read_tracker().process_id_and_read_count();
        if !self.inner.planted_bug.has(Planted::SkipLeaderFloor) {
            request.min_commit_ts = self.fresh_timestamp().await?.0.max(request.min_commit_ts);
        }
        set_index_conflict_check_ts(&mut request.mutations, Timestamp(request.min_commit_ts));
        Ok(())
    }

    /// Locks the keys of a 1PC or async commit in memory, and chooses a commit timestamp above every read served by
    /// this or an earlier leader. Returns no timestamp if the request demands a specific one that is already too low,
    /// or if its lock leases have ended.
    async fn lock_keys_in_memory(
        &self,
        snapshot: &RegionSnapshot,
        keys: Vec<Bytes>,
        request: &PrewriteRequest,
    ) -> Result<(Option<Timestamp>, MemoryLockGuard), RegionError> {
        self.sync_max_ts(snapshot).await?;
        let floor = Timestamp(request.start_ts.max(request.min_commit_ts));

        // Publish the locks before looking at `max_ts`: a concurrent read then either finds them and waits, or has
        // raised `max_ts` already.
        let memory_locks = self.inner.concurrency.publish(keys, Timestamp(request.start_ts));

        // Reads that were validated beforehand are known to be unchanged only at that very timestamp.
        if request.validated_ts != 0 {
            let validated_ts = Timestamp(request.validated_ts);
            let was_read = self.may_have_untimestamped_read(&memory_locks, request.newest_reads);
            let can_commit = validated_ts > floor
                && !was_read
                && memory_locks.take_commit_ts(validated_ts)
                && self.are_lock_leases_valid(request);
            return Ok((can_commit.then_some(validated_ts), memory_locks));
        }

        let floor = self.min_commit_ts_above_reads(&memory_locks, floor, request.newest_reads).await?;
        let commit_ts = memory_locks.choose_commit_ts(floor);
        let commit_ts = if self.inner.planted_bug.has(Planted::SkipMaxTs) { floor.next() } else { commit_ts };
        debug_assert!(commit_ts.0 > request.start_ts, "a transaction commits after it has started");

        Ok((self.are_lock_leases_valid(request).then_some(commit_ts), memory_locks))
    }

    /// Returns whether the lock leases that a prewrite relies on, if any, still hold. Call it after the commit timestamp
    /// is chosen, to prove that the rows were still locked then.
    pub(super) fn are_lock_leases_valid(&self, request: &PrewriteRequest) -> bool {
        !request.needs_lock_lease || self.is_lock_lease_valid(request.lock_lease_end)
    }

    /// Returns the transaction whose row lock conflicts with `write`, if any. Returns timestamp zero (an unknown
    /// transaction) if the writer had to keep its own row lock (`Mutation::guard`), but has lost it.
    pub(super) fn txn_blocking_mutation(
        &self,
        write: &Mutation,
        owner: Timestamp,
        tenure: &LockTenure,
    ) -> Option<Timestamp> {
        let row_locks = &self.inner.row_locks;
        let is_lost = write
            .guard
            .is_some_and(|guard| !row_locks.txn_held_lock_continuously(&write.key, owner, guard.into(), tenure));
        if is_lost {
            Some(Timestamp::ZERO)
        } else {
            self.txn_blocking_row_write(&write.key, row_lock_mode_of(write.kind()), owner, tenure)
        }
    }

    /// Returns the transaction whose row lock, in memory or durable, conflicts with a write of `key` by `owner`
    /// that counts as a lock in `mode`.
    pub(super) fn txn_blocking_row_write(
        &self,
        key: &[u8],
        mode: RowLockMode,
        owner: Timestamp,
        tenure: &LockTenure,
    ) -> Option<Timestamp> {
        self.inner
            .row_locks
            .blocking_txn(key, owner, mode, tenure)
            .or_else(|| self.conflicting_durable_lock_owner(key, mode))
    }

    fn may_have_untimestamped_read(&self, memory_locks: &MemoryLockGuard, newest_reads: Option<NewestReads>) -> bool {
        !self.inner.planted_bug.has(Planted::ForgetNewestReads) && memory_locks.was_read_since(newest_reads)
    }

    /// Returns the lower bound for a write's commit timestamp, normally `floor`. If a latest-version read may have read
    /// one of the keys after PD issued `floor`, returns a new timestamp from PD, so that the write commits after that
    /// read.
    ///
    /// `newest_reads` is the count of such reads that the store had reported before `floor` was fetched (`newest.rs`).
    pub(super) async fn min_commit_ts_above_reads(
        &self,
        memory_locks: &MemoryLockGuard,
        floor: Timestamp,
        newest_reads: Option<NewestReads>,
    ) -> Result<Timestamp, RegionError> {
        if self.may_have_untimestamped_read(memory_locks, newest_reads) {
            self.fresh_timestamp().await.map(|fresh| fresh.max(floor))
        } else {
            Ok(floor)
        }
    }

    pub(crate) async fn fresh_timestamp(&self) -> Result<Timestamp, RegionError> {
        let fresh = self
            .await_with_deadline(
                WaitEvent::Timestamp,
                "asking PD for a timestamp",
                self.inner.pd_time_estimator.fresh_ts(),
            )
            .await?;
        fresh.map_err(|pd| RegionError::server_busy(&format!("{pd}; for a commit timestamp"), BUSY_BACKOFF_MS))
    }

    /// Makes sure that `max_ts` is above all reads that earlier leaders of the region have served. This takes one
    /// timestamp from PD after each election, split or merge.
    pub(super) async fn sync_max_ts(&self, snapshot: &RegionSnapshot) -> Result<(), RegionError> {
        let concurrency = &self.inner.concurrency;
        let region = snapshot.region.id;
        let version = snapshot.region.epoch.version;
        let leadership = LeadershipPeriod { term: snapshot.term, version };
        if !concurrency.is_synced(region, leadership) {
            // During a grace period, the holder of a lost row lock may still choose a commit timestamp.
            if self.is_in_grace_period(snapshot) {
                concurrency.raise(self.refresh_unindexed_ts_bound().await?)
            } else {
                concurrency.sync(region, leadership, self.refresh_unindexed_ts_bound().await?)
            }
        }
        Ok(())
    }

    /// Turns a transaction's locks on the requested keys into versions, and releases its row locks on them.
    pub(crate) async fn commit(&self, request: CommitRequest) -> Result<Reply, RegionError> {
        let refuse = |error| CommitResponse { error: Some(error), commit_ts: 0 };
        if let Err(refusal) = self.reject_future_ts(Timestamp(request.commit_ts)).await? {
            return Ok(reply_with_body(Body::Commit(refuse(refusal))));
        }
        if let Err(fault) = check_sorted_and_distinct(&request.keys) {
            return Ok(reply_with_body(Body::Commit(refuse(fault.into()))));
        }

        let owner = Timestamp(request.start_ts);
        let request = std::sync::Arc::new(request);
        let mut latched = self.latch_and_snapshot(&request.keys).await?;
        // Row locks that arrived after their release would block their rows until they expire.
        self.wait_for_handover(&request.keys, HandoverState::Announced).await?;
        let (batch, response) = txn::commit(&self.mvcc_reader(&latched.snapshot), &request)
            .unwrap_or_else(|fault| (Batch::default(), refuse(fault.into())));

        // If the transaction is durably committed already, readers and waiters need not wait for this Raft round.
        // Otherwise this commit is the decision, and the rows stay locked until it is applied.
        let is_decided = request.is_decided || self.inner.planted_bug.has(Planted::ShowUndecidedCommit);
        let row_lock_release = if is_decided && !batch.is_empty() {
            latched.decided_commit_guard = Some(self.inner.decided_commits.register(request.clone()));
            self.inner.row_locks.release(owner, &request.keys);
            None
        } else if response.error.is_none() {
            self.inner.row_locks.release_on_apply(owner, &request.keys)
        } else {
            None
        };
        self.propose_and_release_locks(latched, batch, None, row_lock_release).await?;

        // A reader has pushed the transaction. Later readers wait for it instead, so that its next attempt succeeds.
        if let Some(KeyError { kind: Some(key_error::Kind::CommitTsTooLow(_)) }) = &response.error {
            self.inner.pushed_commit_txns.lock().insert(request.start_ts);
        }
        Ok(reply_with_body(Body::Commit(response)))
    }

    pub(crate) async fn rollback(&self, request: RollbackRequest) -> Result<Reply, RegionError> {
        let refuse = |error| RollbackResponse { error: Some(error), committed_ts: 0 };
        let ending_txn = Some(Timestamp(request.start_ts));
        let response =
            self.run_write_command(&request.keys, ending_txn, |reader| txn::rollback(reader, &request), refuse).await?;
        Ok(reply_with_body(Body::Rollback(response)))
    }

    /// Returns a transaction's status from its primary key. May roll it back if it has expired, or push its commit
    /// above the caller's snapshot (`pass_ts`, where 0 asks for no push).
    pub(crate) async fn check_txn_status(&self, mut request: CheckTxnRequest) -> Result<Reply, RegionError> {
        // A push has made this transaction's commit fail once, and further ones could starve it.
        if self.inner.pushed_commit_txns.lock().contains(request.start_ts) {
            request.pass_ts = 0;
        }

        let refuse = |error| CheckTxnResponse { outcome: None, passed: false, error: Some(error) };
        let keys = std::slice::from_ref(&request.primary);
        let are_writes_delayed = self.inner.store.region_debt(self.addressed_region.region).quorum >= HIGH_DEBT;
        let evaluate = |reader: &Reader<'_>| {
            let (batch, response) = txn::check_txn(reader, &request, are_writes_delayed)?;
            let skips_push = response.passed && self.inner.planted_bug.has(Planted::SkipMinCommitTsPush);
            Ok((if skips_push { Batch::default() } else { batch }, response))
        };
        let response = self.run_write_command(keys, None, evaluate, refuse).await?;
        Ok(reply_with_body(Body::CheckTxn(response)))
    }

    pub(crate) async fn check_secondary_locks(&self, request: CheckSecondariesRequest) -> Result<Reply, RegionError> {
        let refuse = |error| CheckSecondariesResponse { outcome: None, error: Some(error) };
        let evaluate = |reader: &Reader<'_>| {
            let (batch, response) = txn::check_secondaries(reader, &request)?;
            let batch = if self.inner.planted_bug.has(Planted::LateSecondary) { Batch::default() } else { batch };
            Ok((batch, response))
        };
        let response = self.run_write_command(&request.keys, None, evaluate, refuse).await?;
        Ok(reply_with_body(Body::CheckSecondaries(response)))
    }

    /// Commits or rolls back the locks of a transaction whose outcome is known.
    pub(crate) async fn resolve_locks(&self, mut request: ResolveRequest) -> Result<Reply, RegionError> {
        let refuse = |error| ResolveResponse { error: Some(error), ..Default::default() };
        let started_at = self.inner.clock.now();
        // Committing a large transaction's range of locks pauses after each batch, so that other commits get their
        // turn.
        let is_paced =
            request.range.is_some() && request.commit_ts > 0 && self.inner.must_pace_bulk_work(request.commit_ts);
        let resume_key = match self.add_keys_to_resolve(&mut request, is_paced).await? {
            Ok(resume_key) => resume_key,
            Err(fault) => return Ok(reply_with_body(Body::Resolve(refuse(fault.into())))),
        };

        // A large transaction's rows are written a second time here, which loads the state engines but not the log.
        let commits_range = request.range.is_some() && request.commit_ts > 0;
        if commits_range && self.inner.store.region_debt(self.addressed_region.region).highest > 0 {
            self.throttle_write(request.keys.len() * ASSUMED_ROW_BYTES).await?;
        }

        // A prepared transaction's row locks have keys of their own. Add their rows, so that the waiters there are
        // woken.
        self.add_durably_locked_row_keys(&mut request);
        let ending_txn = Some(Timestamp(request.start_ts));
        let outcome =
            self.run_write_command(&request.keys, ending_txn, |reader| txn::resolve(reader, &request), refuse).await;
        self.update_postponed_commits(&request, outcome.as_ref().err());
        let response = outcome?;

        if is_paced {
            self.pause_after_bulk_work(ThrottledWorkKind::Resolve, started_at, request.keys.len()).await;
        }
        Ok(reply_with_body(Body::Resolve(ResolveResponse { resume_key, ..response })))
    }

    /// Lets readers see through the locks of a committed transaction, from when flow control refuses to resolve them
    /// until it lets a resolve pass.
    fn update_postponed_commits(&self, request: &ResolveRequest, error: Option<&RegionError>) {
        let commits = &self.inner.postponed_commits;
        let start_ts = Timestamp(request.start_ts);
        match error.map(|error| &error.kind) {
            None => commits.remove(start_ts),
            Some(Some(region_error::Kind::ServerBusy(busy))) if busy.is_throttled && request.commit_ts > 0 => {
                commits.insert(start_ts, Timestamp(request.commit_ts));
            }
            Some(_) => {}
        }
    }

    pub(crate) async fn txn_heartbeat(&self, request: HeartbeatTxnRequest) -> Result<Reply, RegionError> {
        let refuse = |error| HeartbeatTxnResponse { error: Some(error), ttl_ms: 0 };
        let keys = std::slice::from_ref(&request.primary);
        let response = self.run_write_command(keys, None, |reader| txn::heartbeat(reader, &request), refuse).await?;
        Ok(reply_with_body(Body::HeartbeatTxn(response)))
    }

    /// Deletes all versions and locks of a range at once, outside of any transaction.
    pub(crate) async fn unsafe_delete_range(&self, request: UnsafeDeleteRangeRequest) -> Result<Reply, RegionError> {
        let range: KeyRange = request.range.unwrap_or_default().into();
        if range.is_empty() {
            return Ok(reply_with_body(Body::UnsafeDeleteRange(UnsafeDeleteRangeResponse {})));
        }

        // Exclude all other writes. A commit copies its values out of its locks when it is applied, so this delete must
        // not remove those locks in between.
        let latch_guard = self
            .await_with_deadline(
                WaitEvent::WriteInFlight,
                "waiting for latches",
                self.inner.latches.acquire_store_wide_latch(),
            )
            .await?;
        let snapshot = self.snapshot().await?;
        if !snapshot.region.range.covers(&range) {
            return Err(RegionError::key_not_in_region(&range.start, &snapshot.region));
        }
        self.refuse_if_read_leased(&snapshot, &range)?;

        let mut batch = Batch { fullest_disk: DiskRoom::LowReserve, ..Batch::default() };
        batch.delete_range(Cf::Data, range.start.clone(), range.end.clone());
        batch.delete_range(Cf::Lock, range.start, range.end);
        // `None` marks all keys of the region as changed, for the statements that have read them from a follower.
        let recent_write = self.record_write_on_drop(&snapshot, None);
        self.propose(&snapshot, batch, move |_| drop((recent_write, latch_guard))).await?;
        Ok(reply_with_body(Body::UnsafeDeleteRange(UnsafeDeleteRangeResponse {})))
    }

    /// Runs a write command: takes the latches of `keys`, calls `evaluate`, and proposes the resulting batch. If
    /// `ending_txn` names a transaction, its row locks on `keys` are released once the batch is applied. `refuse` turns
    /// a key error into the command's response.
    pub(super) async fn run_write_command<R>(
        &self,
        keys: &[Bytes],
        ending_txn: Option<Timestamp>,
        evaluate: impl FnOnce(&Reader<'_>) -> Result<(Batch, R), MvccError>,
        refuse: impl FnOnce(KeyError) -> R,
    ) -> Result<R, RegionError> {
        if let Err(fault) = check_sorted_and_distinct(keys) {
            return Ok(refuse(fault.into()));
        }

        let mut latched = self.latch_and_snapshot(keys).await?;
        if ending_txn.is_some() {
            self.wait_for_handover(keys, HandoverState::Announced).await?;
        }
        let evaluation = evaluate(&self.mvcc_reader(&latched.snapshot));
        let (batch, response) = match evaluation {
            Ok(evaluation) => evaluation,
            Err(fault) => {
                tracing::error!(region = %self.addressed_region.region, %fault, "stored transactions can't be read");
                return Ok(refuse(fault.into()));
            }
        };

        if ending_txn.is_some_and(|start_ts| txn::disk_reserve::has_only_rollback_records(&batch, start_ts)) {
            latched.fullest_disk = DiskRoom::Enough;
        }

        let row_lock_release = ending_txn.and_then(|owner| self.inner.row_locks.release_on_apply(owner, keys));
        self.propose_and_release_locks(latched, batch, None, row_lock_release).await?;
        Ok(response)
    }

    /// Takes the latches of the sorted `keys`, and then a snapshot, which therefore has every earlier write of them.
    async fn latch_and_snapshot(&self, keys: &[Bytes]) -> Result<LatchedSnapshot, RegionError> {
        debug_assert!(keys.is_sorted(), "the caller has checked the order of the keys");
        let latch_guard = self
            .await_with_deadline(WaitEvent::WriteInFlight, "waiting for latches", self.inner.latches.acquire(keys))
            .await?;
        let write_guard = self.register_running_write()?;
        let snapshot = self.snapshot().await?;

        // The keys are sorted, so all lie in the region if the first and the last do.
        check_keys_in_region(&snapshot.region, keys.first().into_iter().chain(keys.last()).map(|key| &key[..]))?;
        Ok(LatchedSnapshot {
            latch_guard,
            snapshot,
            prewrite_guard: None,
            running_write_guard: write_guard,
            decided_commit_guard: None,
            prewritten_keys: None,
            // Locks that cannot be ended would block readers.
            fullest_disk: DiskRoom::LowReserve,
        })
    }

    pub(crate) fn mvcc_reader<'s>(&self, snapshot: &'s RegionSnapshot) -> Reader<'s> {
        Reader::new(snapshot.engine.as_ref())
    }

    /// Proposes a command's batch, unless it is empty. Holds the latches and in-memory locks until the outcome is
    /// known, and releases the row locks only if the batch was applied or is empty.
    pub(super) async fn propose_and_release_locks(
        &self,
        latched: LatchedSnapshot,
        mut batch: Batch,
        memory_locks: Option<MemoryLockGuard>,
        row_lock_release: Option<LocksToReleaseOnApply>,
    ) -> Result<(), RegionError> {
        if batch.is_empty() {
            let uses_row_locks = latched.prewritten_keys.is_some() || row_lock_release.is_some();
            drop((memory_locks, latched));
            // An earlier leader may have applied the write, and handed the row locks over before it learnt of that.
            if let Some(row_lock_release) = row_lock_release {
                row_lock_release.release();
            }
            return if uses_row_locks { self.refuse_if_moved() } else { Ok(()) };
        }

        // A key has at most one lock, so a run must give up each key whose lock the batch changes.
        if let Err(fault) = txn::dissolve_runs(&self.mvcc_reader(&latched.snapshot), &mut batch) {
            self.inner.store.read_failed(self.addressed_region.region);
            return Err(RegionError::server_busy(&fault.to_string(), BUSY_BACKOFF_MS));
        }

        let LatchedSnapshot {
            latch_guard,
            snapshot,
            prewrite_guard,
            running_write_guard: write_guard,
            decided_commit_guard: decided_commit,
            prewritten_keys,
            fullest_disk,
        } = latched;
        batch.fullest_disk = fullest_disk;
        let recent_write = prewritten_keys.map(|keys| self.record_write_on_drop(&snapshot, Some(&keys)));
        let unlocks_if_refused = self.inner.planted_bug.has(Planted::UnlockRefusedCommit);
        let on_outcome = move |is_applied| {
            // Release the in-memory locks, then the latches, then the row locks: the next latch holder must not find
            // this write in flight, and the next row lock owner must find the latches free.
            drop((recent_write, memory_locks, decided_commit));
            drop(latch_guard);
            // A refused write, for example after a split, is retried, so it must keep its row locks.
            if let Some(row_lock_release) = row_lock_release.filter(|_| is_applied || unlocks_if_refused) {
                row_lock_release.release();
            }
            drop((prewrite_guard, write_guard));
        };
        self.propose(&snapshot, batch, on_outcome).await
    }

    /// Replicates a batch through Raft and applies it. Once the outcome is known, calls `on_outcome` with whether the
    /// batch was applied. The closure should own the latches and other guards that must be held until then.
    pub(super) async fn propose(
        &self,
        snapshot: &RegionSnapshot,
        batch: Batch,
        on_outcome: impl FnOnce(bool) + Send + 'static,
    ) -> Result<(), RegionError> {
        let inner = self.inner;
        // The batch was computed in the snapshot's term. In a later one, another leader may have written in between.
        let target = Target { term: Some(snapshot.term), ..self.addressed_region };
        let proposal = Proposal::start(inner.store.clone(), inner.spawner.clone(), target, batch, on_outcome);

        // For latency accounting, replication counts as one round trip if the region has other replicas.
        let mark = PathMark::now();
        let outcome = self.await_with_deadline(WaitEvent::SyncRep, "replicating", proposal).await;
        mark.record(u64::from(snapshot.region.peers.len() > 1));

        match outcome {
            Ok(Ok(())) => Ok(()),
            Ok(Err(ProposeError::Region(error))) => Err(error),
            Ok(Err(ProposeError::Unknown(reason))) => Err(RegionError::outcome_unknown(reason)),
            // The proposal goes on after the deadline, and may still be applied.
            Err(timeout) => Err(RegionError::outcome_unknown(timeout.message)),
        }
    }

    /// Handles a restarted node's announcement: refuses new writes of its earlier processes, and waits for running
    /// ones.
    pub(crate) async fn handle_node_restart(&self) -> Result<Reply, RegionError> {
        let fence = self.inner.caller_registry.fence_previous_processes(self.caller);
        self.await_with_deadline(WaitEvent::WriteInFlight, "waiting for writes of earlier processes", fence).await?;
        Ok(reply_with_body(Body::Outlive(OutliveResponse {})))
    }

    /// Registers a write once it holds its latches. Fails if the sending process has since been replaced by a restart.
    pub(super) fn register_running_write(&self) -> Result<RunningWriteGuard, RegionError> {
        let serves_replaced_gateway = self.inner.planted_bug.has(Planted::ServeReplacedGateway);
        self.inner.caller_registry.register_running_write(self.caller, serves_replaced_gateway).ok_or_else(|| {
            let CallerProcess { store_id: store, boot_id } = self.caller;
            let message = format!("start {boot_id} of store {store} has ended: a later one runs in its place");
            RegionError { kind: None, message }
        })
    }
}

/// Returns the bytes of the keys and values that a prewrite writes.
fn prewrite_bytes(request: &PrewriteRequest) -> usize {
    let mutations = request.mutations.iter().map(|write| write.key.len() + write.value.len() + write.history.len());
    mutations.sum::<usize>() + request.sorted.as_ref().map_or(0, |writes| writes.rows.len())
}

/// Returns the ascending keys of a prewrite, and the rows of its sorted writes.
fn decode_prewrite_keys(request: &PrewriteRequest) -> Result<(Vec<Bytes>, SortedRun), MvccError> {
    let Some(writes) = &request.sorted else {
        let keys = Vec::from_iter(request.mutations.iter().map(|mutation| mutation.key.clone()));
        check_sorted_and_distinct(&keys)?;
        return Ok((keys, SortedRun::default()));
    };

    let refuse = |reason| MvccError::corrupt(&request.primary, reason);
    if request.spill == 0 || !request.mutations.is_empty() {
        return Err(refuse("sorted writes are not a spill of their own"));
    }
    let rows = SortedRun::parse(writes.rows.clone()).map_err(refuse)?;
    Ok((rows.rows().map(|(key, _)| rows.bytes().slice_ref(key)).collect(), rows))
}

/// Returns the row lock mode that a write of this kind counts as, when it is checked against others' row locks.
pub(super) fn row_lock_mode_of(kind: MutationKind) -> RowLockMode {
    match kind {
        MutationKind::Put => RowLockMode::NoKeyUpdate,
        MutationKind::Insert | MutationKind::Delete | MutationKind::Lock => RowLockMode::Update,
    }
}

/// Checks that `keys` are sorted and distinct. A duplicate would be evaluated twice against the same snapshot, so a
/// commit would try to turn its lock into a version twice.
fn check_sorted_and_distinct(keys: &[Bytes]) -> Result<(), MvccError> {
    match keys.windows(2).find(|pair| pair[0] >= pair[1]) {
        Some(pair) => Err(MvccError::corrupt(&pair[1], "the keys of a request are not sorted, or not distinct")),
        None => Ok(()),
    }
}
