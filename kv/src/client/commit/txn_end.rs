//! The end of a transaction: choosing how it commits, rolling it back, and releasing its row locks.

use std::{collections::BTreeSet, sync::atomic::Ordering};

use bytes::Bytes;
use futures::future::{BoxFuture, try_join};
use proto::{
    Timestamp,
    wire::{Mutation, RowLockMode, RowLockPlace},
};

use crate::{
    Error,
    client::{
        CommitOptions, CommitTsFloor, LockRelease, Txn, buffer,
        commit::{self, CommitParams, SerializableReads, gate::CommitGate, spill::SpillState},
        locks::held_locks::{DowngradeRequest, HeldRowLocks, LockToVerify},
        serializable::tracked_reads::TrackedReads,
        speculation::single_row::SpeculativeRead,
        txn::SharedTxnState,
    },
    planted::Planted,
    row_locks::LOCK_LEASE_DURATION,
};

/// What a commit takes out of its transaction's state.
struct CommitInput {
    mutations: Vec<Mutation>,
    locks: HeldRowLocks,
    keys_needing_lock_check: BTreeSet<Bytes>,
    conflict_tracker_registration: Option<Box<TrackedReads>>,
    spill_state: Option<SpillState>,
    unvalidated_replica_read: Option<SpeculativeRead>,
}

impl Txn {
    /// Commits the writes atomically and durably. Returns the commit timestamp, or the start timestamp if there are no
    /// writes. The transaction has ended, whatever the result.
    pub async fn commit(&self, options: CommitOptions) -> Result<Timestamp, Error> {
        // A transaction that has spilled commits only locks, so its last writes are spilled too.
        if self.has_spilled() {
            self.spill().await.inspect_err(|_| self.rollback())?;
        }
        let CommitInput {
            mut mutations,
            locks,
            keys_needing_lock_check: guarded_keys,
            conflict_tracker_registration: tracked_reads,
            spill_state,
            unvalidated_replica_read: speculative_read,
        } = self.take_commit_input()?;

        if let Some(read) = speculative_read {
            // A transaction that has read from a follower (`get_speculative`) may commit only if it holds no locks at
            // all. Writes that it has already sent to the stores count as locks.
            if spill_state.is_some() || !locks.is_empty() {
                drop(RowLockGuard::new(self, locks));
                return Err(Error::Conflict { key: read.key });
            }

            read.attach_version_check(&mut mutations)?;
            let outcome = self.commit_writes(mutations, Vec::new(), None, read.commit_ts, options).await;
            // The follower's version was probably stale, so the row is read at the leader for a while.
            if outcome.is_err() {
                let client = &self.inner.client.inner;
                client.contended_rows.insert(&read.key, client.clock.now());
            }
            return outcome;
        }

        if let Some(spill_state) = spill_state {
            let lock_guard = RowLockGuard::new(self, locks);
            let (_, unwritten_locks) = lock_guard.attach_lock_checks_to_mutations(mutations, &guarded_keys);
            return self.commit_spilled(&spill_state, unwritten_locks, tracked_reads, options).await;
        }

        // Without row locks, there is nothing to verify or release.
        if locks.is_empty() && guarded_keys.is_empty() {
            if mutations.is_empty() {
                return Ok(self.inner.start_ts);
            }
            return self.commit_writes(mutations, Vec::new(), tracked_reads, Timestamp::ZERO, options).await;
        }

        let mut lock_guard = RowLockGuard::new(self, locks);
        let (mutations, unwritten_locks) = lock_guard.attach_lock_checks_to_mutations(mutations, &guarded_keys);

        // A transaction that has only locked rows writes nothing. It still fails if it has lost one of its locks.
        if mutations.is_empty() {
            if let Some(tracked_reads) = tracked_reads {
                tracked_reads.add_locked_rows(lock_guard.locks.locked_keys());
            }
            // A lease is the leader's promise to keep a row lock for a time. With valid leases, no store need be asked.
            let client = &self.inner.client;
            if client.oldest_lock_lease_start(&unwritten_locks, LOCK_LEASE_DURATION).is_none() {
                Box::pin(client.verify_row_locks(
                    self.inner.start_ts,
                    unwritten_locks,
                    client.new_operation_deadline(),
                ))
                .await?;
            }
            lock_guard.release().await;
            return Ok(self.inner.start_ts);
        }

        // A lock above KEY SHARE (which foreign key checks take) needs a new timestamp. The commit must follow those of
        // the row's earlier owners, which may have left no version there.
        let has_strong_locks = unwritten_locks
            .iter()
            .any(|lock| lock_guard.locks.commit_ts_if_locked_at_least(&lock.key, RowLockMode::Share).is_some());
        let options = if has_strong_locks { CommitOptions { floor: CommitTsFloor::Pd, ..options } } else { options };

        // Set before the commit, so that the locks also stay if this future is dropped while a prewrite is in flight.
        lock_guard.may_still_commit = !unwritten_locks.is_empty();
        let max_locked_commit_ts = lock_guard.locks.max_locked_commit_ts();
        let outcome =
            self.commit_writes(mutations, unwritten_locks.clone(), tracked_reads, max_locked_commit_ts, options).await;
        lock_guard.may_still_commit &= matches!(outcome, Err(Error::CommitUnknown(_)));

        if outcome.is_ok() {
            // The stores release the row locks of written rows when they apply the writes. Only the others are left to
            // release.
            lock_guard.locks.retain(&unwritten_locks);
            // Wait for the release, unless only KEY SHARE locks are left. Those rarely block anyone, so save the round
            // trip.
            if has_strong_locks {
                lock_guard.release().await;
            }
        }
        outcome
    }

    /// Returns the gate through which another task can interrupt the transaction's commit or its preparation.
    pub fn commit_gate(&self) -> &CommitGate {
        &self.inner.commit_gate
    }

    /// Ends the transaction, and moves its writes, locks and reads out. Fails if it has already ended.
    fn take_commit_input(&self) -> Result<CommitInput, Error> {
        let mut state = self.state()?;
        state.has_ended = true;
        Ok(CommitInput {
            mutations: state.buffer.take_mutations(),
            locks: std::mem::take(&mut state.locks),
            keys_needing_lock_check: std::mem::take(&mut state.keys_needing_lock_check),
            conflict_tracker_registration: state.tracked_reads.take(),
            spill_state: state.spill_state.take(),
            unvalidated_replica_read: state.speculative_read.clone(),
        })
    }

    /// Chooses the lower bound of the commit timestamp and the protection of `unwritten_locks`, and runs the commit.
    /// `max_locked_commit_ts` is the newest version that the transaction has seen under a row lock.
    fn commit_writes(
        &self,
        mut mutations: Vec<Mutation>,
        unwritten_locks: Vec<LockToVerify>,
        tracked: Option<Box<TrackedReads>>,
        max_locked_commit_ts: Timestamp,
        options: CommitOptions,
    ) -> BoxFuture<'_, Result<Timestamp, Error>> {
        Box::pin(async move {
            let client = self.inner.client.clone();
            let start_ts = self.inner.start_ts;
            let reads = SerializableReads::new(self, tracked, &mutations, &unwritten_locks);
            let start_snapshot = self.set_conflict_check_ts(&mut mutations).await?;

            // The commit needs a new timestamp from PD if the transaction has read at a snapshot later than `start_ts`.
            // It also needs one if it writes a row from `guard_rows`, to commit after the row's earlier KEY SHARE
            // holders. The validation of a speculative statement has made sure of both.
            let is_validated = self.inner.state.lock().start_snapshot.is_some();
            let needs_new_ts = self.inner.has_renewed_snapshot.load(Ordering::Relaxed)
                || (!is_validated && mutations.iter().any(|write| write.guard.is_some()));
            // A locked row with a version newer than `start_ts` also requires a new timestamp from PD. Simply
            // committing one above that version could run ahead of PD's clock, and later snapshots would then miss the
            // commit.
            let has_locked_newer_row = max_locked_commit_ts > start_snapshot;
            // So does a newer reserve of a sequence. A snapshot with a drawn value but without it would repeat the value.
            let may_precede_reserve = *client.inner.last_replies.sequence_ts.lock() > start_snapshot;
            // Leases spare the commit a check of its row locks after the prewrites.
            let uses_leases = client.can_use_lock_leases(&unwritten_locks);
            // Reads need a timestamp for their validation. The leases might not outlast a later request for it.
            let lacks_validation_ts = uses_leases && !reads.spans.is_empty() && start_snapshot == start_ts;
            let needs_pd = options.floor == CommitTsFloor::Pd
                || lacks_validation_ts
                || needs_new_ts
                || has_locked_newer_row
                || may_precede_reserve
                || reads.forbids_earlier_serial_order();

            // A lease is at least one round trip old. It must last for one more, or for two if PD is asked first.
            let max_age = if needs_pd { LOCK_LEASE_DURATION / 4 } else { LOCK_LEASE_DURATION * 2 / 5 };
            let lease_start = client
                .oldest_lock_lease_start(&unwritten_locks, max_age)
                .filter(|_| uses_leases && client.leaders_with_unknown_clock(&mutations).is_empty());
            let are_locks_safe = unwritten_locks.is_empty() || lease_start.is_some();

            // The leader can ask PD in place of this client, which saves a round trip.
            if needs_pd
                && reads.conflict_tracker_registration.is_none()
                && are_locks_safe
                && client.should_leader_fetch_ts(&mutations)
            {
                let job = self.commit_params(
                    mutations,
                    unwritten_locks,
                    reads,
                    start_snapshot.max(max_locked_commit_ts),
                    options,
                );
                let lock_lease_end = lease_start.map(|start| start + LOCK_LEASE_DURATION);
                return Box::pin(commit::run_commit(CommitParams {
                    leader_fetches_min_commit_ts: true,
                    lock_lease_end,
                    ..job
                }))
                .await;
            }

            // The request to PD and the renewal of the leases share one round trip.
            let fetch_floor = async {
                if !needs_pd {
                    return Ok((self.inner.untimestamped_read_counts_by_store.clone(), start_snapshot));
                }
                // The read counts must be older than the timestamp (`newest.rs`).
                let known_read_counts = client.untimestamped_read_counts_by_store();
                Ok((known_read_counts, client.timestamp().await?))
            };
            let renew_leases = async {
                if uses_leases && lease_start.is_none() {
                    Box::pin(client.renew_lock_leases(start_ts, &unwritten_locks, &mutations)).await.map(Some)
                } else {
                    Ok(lease_start)
                }
            };
            let ((known_read_counts, floor), lease_start) = try_join(fetch_floor, renew_leases).await?;

            // Only a floor that PD has just issued can also serve to validate the reads.
            let fresh_ts = (floor > start_ts && floor > max_locked_commit_ts).then_some(floor);
            let reads = SerializableReads {
                commit_begin_ts: fresh_ts,
                locked_rows_max_commit_ts: max_locked_commit_ts,
                ..reads
            };
            let floor = floor.max(max_locked_commit_ts);
            // Index entries rely on their rows' conflict checks, so only versions above the floor conflict with them.
            buffer::set_index_conflict_check_ts(&mut mutations, floor);
            let lock_lease_end = lease_start.map(|start| start + LOCK_LEASE_DURATION);

            let job = self.commit_params(mutations, unwritten_locks, reads, floor, options);
            Box::pin(commit::run_commit(CommitParams {
                lock_lease_end,
                untimestamped_read_counts_by_store: known_read_counts,
                ..job
            }))
            .await
        })
    }

    /// Returns the snapshot at which the transaction began, and lets only later versions conflict with those of
    /// `mutations` that have no row lock.
    async fn set_conflict_check_ts(&self, mutations: &mut [Mutation]) -> Result<Timestamp, Error> {
        let Some(snapshot) = self.inner.state.lock().start_snapshot.clone() else { return Ok(self.inner.start_ts) };
        let ts = snapshot.get_or_fetch(&self.inner.client).await?;
        buffer::set_default_conflict_check_ts(mutations, ts);
        Ok(ts)
    }

    /// Builds the parameters of an ordinary commit, with `floor` as the lower bound of its timestamp. Callers override
    /// single fields of the result for special cases.
    pub(super) fn commit_params(
        &self,
        mutations: Vec<Mutation>,
        unwritten_locks: Vec<LockToVerify>,
        reads: SerializableReads,
        floor: Timestamp,
        options: CommitOptions,
    ) -> CommitParams {
        let client = self.inner.client.clone();
        // The TTL counts from the start timestamp, which is older than the transaction if it was prefetched.
        let age =
            std::time::Duration::from_millis(floor.physical_ms().saturating_sub(self.inner.start_ts.physical_ms()));

        CommitParams {
            lock_ttl: client.inner.config.lock_ttl_for_key_count(mutations.len())
                + client.inner.clock.now().since(self.inner.started_at).max(age),
            client,
            start_ts: self.inner.start_ts,
            commit_ts_floor: floor,
            max_commit_ts: options.max_commit_ts,
            mutations,
            locks_to_verify: unwritten_locks,
            lock_lease_end: None,
            leader_fetches_min_commit_ts: false,
            reads,
            untimestamped_read_counts_by_store: self.inner.untimestamped_read_counts_by_store.clone(),
            has_spilled: false,
            gate: self.commit_gate().clone(),
        }
    }

    /// Discards the writes and releases the row locks. Spilled writes are rolled back in the background.
    pub fn rollback(&self) {
        let locks = {
            let mut state = self.inner.state.lock();
            state.has_ended = true;
            if let Some(reads) = state.tracked_reads.take() {
                reads.unregister(None);
            }
            state.spill_state = None;
            state.buffer.take_mutations();
            std::mem::take(&mut state.locks)
        };

        if !locks.is_empty() {
            drop(RowLockGuard::new(self, locks));
        }
    }

    /// Returns a future of the row lock release that a rollback or a failed commit has started.
    pub fn lock_release(&self) -> Option<LockRelease> {
        self.inner.state.lock().background_lock_release.clone()
    }
}

/// The row locks of an ending transaction. Dropping this releases them.
struct RowLockGuard<'a> {
    txn: &'a Txn,
    locks: HeldRowLocks,
    /// Whether a prewrite that relies on the leases of these locks may still be executed.
    may_still_commit: bool,
}

impl<'a> RowLockGuard<'a> {
    fn new(txn: &'a Txn, locks: HeldRowLocks) -> Self {
        RowLockGuard { txn, locks, may_still_commit: false }
    }

    /// Releases the locks, and waits until the stores have done so. A following NOWAIT or SKIP LOCKED then finds the
    /// rows free.
    async fn release(&mut self) {
        let released = self.locks.take_locks_requested_since(0);
        let inner = &self.txn.inner;
        Box::pin(inner.client.release_and_downgrade_locks(inner.start_ts, released, DowngradeRequest::default())).await;
    }

    /// Prepares the mutations of locked rows for the prewrite. Each will conflict only with versions newer than the one
    /// seen under its lock (`seen_ts`). For rows in `guarded_keys`, the prewrite will also verify the lock (`guard`).
    ///
    /// Returns the mutations, and the locks of the unwritten rows, which the commit must verify separately.
    fn attach_lock_checks_to_mutations(
        &self,
        mut mutations: Vec<Mutation>,
        guarded_keys: &BTreeSet<Bytes>,
    ) -> (Vec<Mutation>, Vec<LockToVerify>) {
        let trusts_locks = self.txn.inner.client.has_planted_bug(Planted::TrustRowLocks);
        for mutation in &mut mutations {
            if let Some(seen_ts) = self.locks.commit_ts_at_lock(&mutation.key) {
                // `seen_ts` is zero if the row had no version when it was locked. Send 1 then, because the store reads
                // a `seen_ts` of zero as "use `start_ts`".
                mutation.seen_ts = if trusts_locks { u64::MAX } else { seen_ts.0.max(1) };
            }
            if guarded_keys.contains(&mutation.key) {
                let scope = self.locks.lock_to_verify(&mutation.key).grant_region_and_term;
                mutation.guard = Some(scope.map(RowLockPlace::from).unwrap_or_default());
            }
        }

        let is_written = |key: &Bytes| mutations.binary_search_by(|mutation| mutation.key.cmp(key)).is_ok();
        let unwritten_keys = self.locks.locked_keys().filter(|key| !is_written(key));
        let unwritten_locks = unwritten_keys.map(|key| self.locks.lock_to_verify(key)).collect();
        (mutations, unwritten_locks)
    }
}

impl Drop for RowLockGuard<'_> {
    fn drop(&mut self) {
        let SharedTxnState { client, start_ts, .. } = &*self.txn.inner;
        client.stop_lock_heartbeat(*start_ts);
        if self.may_still_commit {
            // The locks must outlast their leases, so they are left to expire.
            return;
        }
        if let Some(release) =
            client.start_lock_release(*start_ts, self.locks.take_locks_requested_since(0), DowngradeRequest::default())
        {
            self.txn.inner.state.lock().background_lock_release = Some(release);
        }
    }
}
