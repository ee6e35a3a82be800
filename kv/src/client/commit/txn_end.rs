//! The end of a transaction: gathering the facts of its commit, rolling it back, and releasing its row locks.

use std::{collections::BTreeSet, sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use futures::future::{BoxFuture, try_join};
use proto::{
    Timestamp,
    wire::{Mutation, RowLockMode, RowLockPlace},
};
use raftstore::Instant;

use super::{
    driver::run_commit,
    gate::CommitGate,
    params::{CommitParams, SerializableReads},
    plan::{CommitFacts, Floor, LockProtection, Predecessors, UnwrittenLocks, plan_commit},
    spill::state::SpillState,
};
use crate::{
    Client, CommitOptions, CommitTsFloor, Error, LockRelease, Shortcut, Txn,
    client::{
        locks::held_locks::{DowngradeRequest, HeldRowLocks, LockToVerify},
        routing::LARGE_WRITE_KEYS,
        serializable::tracked_reads::TrackedReads,
        speculation::log::SpeculativeRead,
        txn::state::SharedTxnState,
        write::buffer,
    },
    concurrency::row_locks::LOCK_LEASE_DURATION,
    planted::Planted,
};

/// What a commit takes out of its transaction's state.
struct CommitInput {
    mutations: Vec<Mutation>,
    locks: HeldRowLocks,
    guarded_keys: BTreeSet<Bytes>,
    tracked_reads: Option<Box<TrackedReads>>,
    spill_state: Option<SpillState>,
    speculative_read: Option<SpeculativeRead>,
}

/// The writes of a commit, and what they rest on.
#[derive(Default)]
pub(super) struct Writes {
    /// Sorted by key. After a spill there is only the primary's.
    pub mutations: Vec<Mutation>,
    pub has_spilled: bool,
    pub unwritten_locks: Vec<LockToVerify>,
    /// Whether one of `unwritten_locks` is above KEY SHARE, which foreign key checks take.
    pub has_strong_locks: bool,
    /// The newest version that the transaction has seen under a row lock.
    pub max_locked_commit_ts: Timestamp,
    pub tracked_reads: Option<Box<TrackedReads>>,
}

impl Txn {
    /// Commits the writes atomically and durably. Returns the commit timestamp, or the start timestamp if there are no
    /// writes. The transaction has ended, whatever the result.
    pub async fn commit(&self, options: CommitOptions) -> Result<Timestamp, Error> {
        // A transaction that has spilled commits only locks, so its last writes are spilled too.
        if self.has_spilled() {
            self.spill().await.inspect_err(|_| self.rollback())?;
        }
        let CommitInput { mut mutations, locks, guarded_keys, tracked_reads, spill_state, speculative_read } =
            self.take_commit_input()?;

        if let Some(read) = speculative_read {
            // A transaction that has read from a follower (`get_speculative`) may commit only if it holds no locks at
            // all. Writes that it has already sent to the stores count as locks.
            if spill_state.is_some() || !locks.is_empty() {
                drop(RowLockGuard::new(self, locks));
                return Err(Error::Conflict { key: read.key });
            }

            read.attach_version_check(&mut mutations)?;
            let writes = Writes { mutations, max_locked_commit_ts: read.commit_ts, ..Writes::default() };
            let outcome = self.commit_writes(writes, options).await;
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
            return self.commit_writes(Writes { mutations, tracked_reads, ..Writes::default() }, options).await;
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
            let has_leases = client.shortcuts().is_enabled(Shortcut::LockLease)
                && client.oldest_lock_lease_start(&unwritten_locks, LOCK_LEASE_DURATION).is_some();
            if has_leases {
                client.shortcuts().record_try(Shortcut::LockLease);
            } else {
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

        let has_strong_locks = unwritten_locks
            .iter()
            .any(|lock| lock_guard.locks.commit_ts_if_locked_at_least(&lock.key, RowLockMode::Share).is_some());

        // Set before the commit, so that the locks also stay if this future is dropped while a prewrite is in flight.
        lock_guard.may_still_commit = !unwritten_locks.is_empty();
        let writes = Writes {
            mutations,
            has_spilled: false,
            unwritten_locks: unwritten_locks.clone(),
            has_strong_locks,
            max_locked_commit_ts: lock_guard.locks.max_locked_commit_ts(),
            tracked_reads,
        };
        let outcome = self.commit_writes(writes, options).await;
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
            locks: state.locks.take_for_commit(),
            guarded_keys: std::mem::take(&mut state.keys_needing_lock_check),
            tracked_reads: state.tracked_reads.take(),
            spill_state: state.spill_state.take(),
            speculative_read: state.speculative_read.clone(),
        })
    }

    /// Plans the commit of `writes`, fetches what the plan needs first, and runs it.
    pub(super) fn commit_writes(
        &self,
        mut writes: Writes,
        options: CommitOptions,
    ) -> BoxFuture<'_, Result<Timestamp, Error>> {
        Box::pin(async move {
            let SharedTxnState { client, start_ts, .. } = &*self.inner;
            // Spilled keys were checked for conflicts at other times, so they exempt no read from the validation.
            let checked_writes = if writes.has_spilled { &[] } else { writes.mutations.as_slice() };
            let mut reads =
                SerializableReads::new(self, writes.tracked_reads.take(), checked_writes, &writes.unwritten_locks);
            let snapshot = self.set_conflict_check_ts(&mut writes.mutations).await?;

            let lease_start = client.usable_lock_lease_start(&writes);
            let plan = plan_commit(&self.commit_facts(&writes, &reads, snapshot, lease_start, &options));
            let Writes { mut mutations, unwritten_locks, max_locked_commit_ts, .. } = writes;

            // The request to PD and the renewal of the leases share one round trip.
            let fetch_floor = async {
                if plan.floor != Floor::Pd {
                    return Ok((self.inner.untimestamped_read_counts_by_store.clone(), snapshot));
                }
                // The read counts must be older than the timestamp (`newest.rs`).
                let read_counts = client.untimestamped_read_counts_by_store();
                Ok((read_counts, client.timestamp().await?))
            };
            let secure_leases = async {
                match plan.locks {
                    LockProtection::NotNeeded | LockProtection::Check => Ok(None),
                    LockProtection::Lease => Ok(lease_start),
                    LockProtection::RenewedLease => {
                        Box::pin(client.renew_lock_leases(*start_ts, &unwritten_locks, &mutations)).await.map(Some)
                    }
                }
            };
            let ((read_counts, floor), lease_start) = try_join(fetch_floor, secure_leases).await?;
            if lease_start.is_some() {
                client.shortcuts().record_try(Shortcut::LockLease);
            }

            // Only a floor that PD has issued since the start can also serve to validate the reads.
            reads.commit_begin_ts = (floor > *start_ts && floor > max_locked_commit_ts).then_some(floor);
            reads.locked_rows_max_commit_ts = max_locked_commit_ts;
            let floor = floor.max(max_locked_commit_ts);
            // Index entries rely on their rows' conflict checks, so only versions above the floor conflict with them.
            // A leader that fetches the floor sets it there itself.
            if plan.floor != Floor::Leader {
                crate::protocol::set_index_conflict_check_ts(&mut mutations, floor);
            }

            let params = CommitParams {
                client: client.clone(),
                plan,
                start_ts: *start_ts,
                commit_ts_floor: floor,
                max_commit_ts: options.max_commit_ts,
                lock_ttl: self.prewrite_lock_ttl(mutations.len(), floor),
                locks_to_verify: unwritten_locks,
                lock_lease_end: lease_start.map(|start| start + LOCK_LEASE_DURATION),
                reads,
                untimestamped_read_counts_by_store: read_counts,
                gate: self.commit_gate().clone(),
            };
            Box::pin(run_commit(params, mutations)).await
        })
    }

    /// Gathers the facts of a commit. `snapshot` is the one at which the transaction began.
    fn commit_facts(
        &self,
        writes: &Writes,
        reads: &SerializableReads,
        snapshot: Timestamp,
        lease_start: Option<Instant>,
        options: &CommitOptions,
    ) -> CommitFacts {
        let client = &self.inner.client;
        let mutations = &writes.mutations;
        let allows_leases = client.shortcuts().is_enabled(Shortcut::LockLease);
        let unwritten_locks = match lease_start {
            _ if writes.unwritten_locks.is_empty() => UnwrittenLocks::None,
            _ if !allows_leases || !client.can_use_lock_leases(&writes.unwritten_locks) => UnwrittenLocks::Unleasable,
            Some(start) => UnwrittenLocks::Leased(client.inner.clock.now().since(start)),
            None => UnwrittenLocks::Unleased,
        };

        // A guarded row has had KEY SHARE holders. The validation of a speculative statement has followed them already.
        let is_validated = self.inner.state.lock().start_snapshot.is_some();
        let writes_guarded_row = !is_validated && mutations.iter().any(|write| write.guard.is_some());
        let predecessors = Predecessors {
            ended_transactions: options.floor == CommitTsFloor::Pd,
            renewed_snapshot: self.inner.has_renewed_snapshot.load(Ordering::Relaxed),
            locked_version: writes.max_locked_commit_ts > snapshot,
            lock_owners: writes.has_strong_locks || writes_guarded_row,
            sequence_reserve: *client.inner.newest_sequence_ts.lock() > snapshot,
            missed_writes: reads.forbids_earlier_serial_order(),
        };

        // The look at the routes costs a lock and an allocation, so it is left out where the plan cannot use it.
        let is_serializable = reads.conflict_tracker_registration.is_some();
        let may_use_leader = !is_serializable && predecessors != Predecessors::default();

        CommitFacts {
            keys: mutations.len(),
            key_bytes: mutations.iter().map(|write| write.key.len()).sum(),
            value_bytes: mutations.iter().map(|write| write.value.len()).sum(),
            has_spilled: writes.has_spilled,
            allows_async_commit: client.shortcuts().is_enabled(Shortcut::AsyncCommit),
            can_leader_ask_pd: may_use_leader && client.can_leader_ask_pd(mutations),
            has_reads: !reads.spans.is_empty(),
            is_serializable,
            has_late_snapshot: snapshot != self.inner.start_ts,
            unwritten_locks,
            predecessors,
        }
    }

    /// Returns the snapshot at which the transaction began, and lets only later versions conflict with those of
    /// `mutations` that have no row lock.
    async fn set_conflict_check_ts(&self, mutations: &mut [Mutation]) -> Result<Timestamp, Error> {
        let Some(snapshot) = self.inner.state.lock().start_snapshot.clone() else { return Ok(self.inner.start_ts) };
        let ts = snapshot.get_or_fetch(&self.inner.client).await?;
        buffer::set_default_conflict_check_ts(mutations, ts);
        Ok(ts)
    }

    /// Returns the TTL of the locks of a commit with `keys` keys and the lower bound `floor`.
    fn prewrite_lock_ttl(&self, keys: usize, floor: Timestamp) -> Duration {
        let client = &self.inner.client.inner;
        // The TTL counts from the start timestamp, which is older than the transaction if it was prefetched.
        let age = Duration::from_millis(floor.physical_ms().saturating_sub(self.inner.start_ts.physical_ms()));
        client.config.lock_ttl_for_key_count(keys) + client.clock.now().since(self.inner.started_at).max(age)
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

impl Client {
    /// Returns the start of the oldest lease of the unwritten locks, if each has one whose end all leaders can be told.
    fn usable_lock_lease_start(&self, writes: &Writes) -> Option<Instant> {
        let start = self.oldest_lock_lease_start(&writes.unwritten_locks, LOCK_LEASE_DURATION)?;
        self.leaders_with_unknown_clock(&writes.mutations).is_empty().then_some(start)
    }

    /// Returns whether to let the leader fetch the commit's timestamp from PD, instead of fetching it here. This saves
    /// a round trip if the leader's node also runs PD, and costs nothing extra otherwise.
    ///
    /// It applies to a small commit whose keys are all led by one store, if PD is remote. `mutations` must be sorted.
    fn can_leader_ask_pd(&self, mutations: &[Mutation]) -> bool {
        self.inner.pd.is_remote()
            && mutations.len() < LARGE_WRITE_KEYS
            && self.cached_leader_stores(mutations).is_some_and(|leaders| leaders.len() == 1)
    }

    /// Returns the stores that the sorted `mutations` go to, or `None` if a route is not cached.
    pub(in crate::client) fn cached_leader_stores(
        &self,
        mut mutations: &[Mutation],
    ) -> Option<BTreeSet<proto::StoreId>> {
        let regions = self.inner.region_map.read();
        let mut leaders = BTreeSet::new();
        while let Some(first) = mutations.first() {
            let route = regions.locate(&first.key)?;
            leaders.insert(route.store);
            mutations = &mutations[mutations.partition_point(|write| route.region.range.contains(&write.key))..];
        }
        Some(leaders)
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
    /// seen under its lock (`seen_ts`). The prewrite will also verify the lock (`guard`) of a row in `guarded_keys`,
    /// and a lock on which a read may rely.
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
            if guarded_keys.contains(&mutation.key) || self.txn.does_lock_protect_read(&self.locks, &mutation.key) {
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
