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
        commit::{self, CommitJob, SerializableReads},
        locks::held_locks::{Downgrade, HeldRowLocks, LockToVerify},
        serializable::tracked_reads::TrackedReads,
        txn::Inner,
    },
    planted::Planted,
    row_locks::LOCK_LEASE,
};

impl Txn {
    /// Commits the writes atomically and durably. Returns the commit timestamp, or the start timestamp if there are no
    /// writes. The transaction has ended, whatever the result.
    pub async fn commit(&self, options: CommitOptions) -> Result<Timestamp, Error> {
        if self.has_spilled() {
            self.spill().await?;
        }
        let (mut mutations, locks, guarded, tracked, spilled, speculative) = {
            let mut state = self.inner.state.lock();
            if std::mem::replace(&mut state.has_ended, true) {
                return Err(Error::Aborted);
            }
            let reads = state.reads.take();
            let locks = std::mem::take(&mut state.locks);
            let guarded = std::mem::take(&mut state.guarded_keys);
            (state.buffer.take(), locks, guarded, reads, state.spill_state.take(), state.speculative_read.clone())
        };
        if let Some(read) = speculative {
            // A transaction that has read from a follower (`get_speculative`) may commit only if it holds no locks at
            // all. Writes that it has already sent to the stores count as locks.
            if spilled.is_some() || !locks.is_empty() {
                drop(RowLockGuard::new(self, locks));
                return Err(Error::Conflict { key: read.key });
            }
            read.attach(&mut mutations)?;
            let committed = self.commit_writes(mutations, Vec::new(), None, read.commit_ts, options).await;
            let client = &self.inner.client.inner;
            return committed.inspect_err(|_| client.hot_rows.insert(&read.key, client.clock.now()));
        }
        if let Some(spilled) = spilled {
            let ending = RowLockGuard::new(self, locks);
            let (_, proven) = ending.prepare_mutations(mutations, &guarded);
            return self.commit_spilled(&spilled, proven, tracked, options).await;
        }
        if locks.is_empty() && guarded.is_empty() {
            return if mutations.is_empty() {
                Ok(self.inner.start_ts)
            } else {
                self.commit_writes(mutations, Vec::new(), tracked, Timestamp::ZERO, options).await
            };
        }

        let mut ending = RowLockGuard::new(self, locks);
        let (mutations, proven) = ending.prepare_mutations(mutations, &guarded);
        // `shares_keys` is true if all locked but unwritten rows have only KEY SHARE locks, as foreign key checks take.
        let shares_keys =
            proven.iter().all(|proof| ending.locks.commit_ts_if_held_in(&proof.key, RowLockMode::Share).is_none());
        let client = &self.inner.client;
        if mutations.is_empty() {
            if let Some(tracked) = tracked {
                tracked.add_locked(ending.locks.locked_keys());
            }
            if client.lease_start(&proven, LOCK_LEASE).is_none() {
                Box::pin(client.check_rows(self.inner.start_ts, proven, client.deadline())).await?;
            }
            ending.release().await;
            return Ok(self.inner.start_ts);
        }
        // The commit must follow those of the rows' earlier owners, which may have left no version there.
        let options = if shares_keys { options } else { CommitOptions { floor: CommitTsFloor::Pd, ..options } };
        ending.may_still_commit = !proven.is_empty();
        let committed =
            self.commit_writes(mutations, proven.clone(), tracked, ending.locks.max_locked_commit_ts(), options).await;
        ending.may_still_commit &= matches!(committed, Err(Error::CommitUnknown(_)));
        if committed.is_ok() {
            // The stores release the row locks of written rows when they apply the writes. Only the others are left to
            // release.
            ending.locks.retain(&proven);
            // Wait for the release, unless only KEY SHARE locks are left. Those rarely block anyone, so save the round
            // trip.
            if !shares_keys {
                ending.release().await;
            }
        }
        committed
    }

    fn commit_writes(
        &self,
        mut mutations: Vec<Mutation>,
        proven: Vec<LockToVerify>,
        tracked: Option<Box<TrackedReads>>,
        newest: Timestamp,
        options: CommitOptions,
    ) -> BoxFuture<'_, Result<Timestamp, Error>> {
        Box::pin(async move {
            let client = self.inner.client.clone();
            let start_ts = self.inner.start_ts;
            let reads = SerializableReads::new(self, tracked, &mutations, &proven);
            let start_snapshot = self.set_conflict_check_ts(&mut mutations).await?;
            // The commit needs a new timestamp from PD if the transaction has read at a snapshot later than `start_ts`.
            // It also needs one if it writes a row from `guard_rows`, to commit after the row's earlier KEY SHARE
            // holders. The validation of a speculative statement has made sure of both.
            let is_validated = self.inner.state.lock().start_snapshot.is_some();
            let renewed = self.inner.has_renewed_snapshot.load(Ordering::Relaxed)
                || (!is_validated && mutations.iter().any(|write| write.guard.is_some()));
            // A locked row with a version newer than `start_ts` also requires a new timestamp from PD. Simply
            // committing one above that version could run ahead of PD's clock, and later snapshots would then miss the
            // commit.
            let followed = newest > start_snapshot;
            let needs_pd = options.floor == CommitTsFloor::Pd || renewed || followed || reads.keeps_commit_order();
            let uses_leases = reads.spans.is_empty() && client.can_lease(&proven);
            // A lease is at least one round trip old. It must last for one more, or for two if PD is asked first.
            let max_age = if needs_pd { LOCK_LEASE / 4 } else { LOCK_LEASE * 2 / 5 };
            let lease_start = client
                .lease_start(&proven, max_age)
                .filter(|_| uses_leases && client.leaders_with_unknown_clock(&mutations).is_empty());
            let are_locks_safe = proven.is_empty() || lease_start.is_some();
            if needs_pd && reads.tracked.is_none() && are_locks_safe && client.leader_should_ask_pd(&mutations) {
                let job = self.commit_job(mutations, proven, reads, start_snapshot.max(newest), options);
                let lock_lease_end = lease_start.map(|start| start + LOCK_LEASE);
                return Box::pin(commit::run(CommitJob { leader_takes_floor: true, lock_lease_end, ..job })).await;
            }
            let floor = async {
                Ok(if needs_pd {
                    (client.store_read_counts(), client.timestamp().await?)
                } else {
                    (self.inner.store_read_counts.clone(), start_snapshot)
                })
            };
            let lease_start = async {
                if uses_leases && lease_start.is_none() {
                    Box::pin(client.renew_leases(start_ts, &proven, &mutations)).await.map(Some)
                } else {
                    Ok(lease_start)
                }
            };
            let ((known_reads, floor), lease_start) = try_join(floor, lease_start).await?;
            let fresh = (floor > start_ts && floor > newest).then_some(floor);
            let reads = SerializableReads { fresh_ts: fresh, max_locked_commit_ts: newest, ..reads };
            let floor = floor.max(newest);
            buffer::set_covered_check_ts(&mut mutations, floor);
            let lock_lease_end = lease_start.map(|start| start + LOCK_LEASE);
            let job = self.commit_job(mutations, proven, reads, floor, options);
            Box::pin(commit::run(CommitJob { lock_lease_end, known_reads, ..job })).await
        })
    }

    /// Returns the snapshot at which the transaction began, and lets only later versions conflict with those of
    /// `mutations` that have no row lock.
    async fn set_conflict_check_ts(&self, mutations: &mut [Mutation]) -> Result<Timestamp, Error> {
        let Some(snapshot) = self.inner.state.lock().start_snapshot.clone() else { return Ok(self.inner.start_ts) };
        let ts = snapshot.get_or_fetch(&self.inner.client).await?;
        buffer::set_default_check_ts(mutations, ts);
        Ok(ts)
    }

    /// Builds the parameters of an ordinary commit, with `floor` as the lower bound of its timestamp. Callers override
    /// single fields of the result for special cases.
    pub(super) fn commit_job(
        &self,
        mutations: Vec<Mutation>,
        proven: Vec<LockToVerify>,
        reads: SerializableReads,
        floor: Timestamp,
        options: CommitOptions,
    ) -> CommitJob {
        let client = self.inner.client.clone();
        // The TTL counts from the start timestamp, which is older than the transaction if it was prefetched.
        let age =
            std::time::Duration::from_millis(floor.physical_ms().saturating_sub(self.inner.start_ts.physical_ms()));
        CommitJob {
            ttl: client.inner.config.lock_ttl_for(mutations.len())
                + client.inner.clock.now().since(self.inner.started_at).max(age),
            client,
            start_ts: self.inner.start_ts,
            commit_ts_floor: floor,
            max_commit_ts: options.max_commit_ts,
            mutations,
            locks_to_verify: proven,
            lock_lease_end: None,
            leader_takes_floor: false,
            reads,
            known_reads: self.inner.store_read_counts.clone(),
            spilled: false,
        }
    }

    /// Discards the writes and releases the row locks. Spilled writes are rolled back in the background.
    pub fn rollback(&self) {
        let locks = {
            let mut state = self.inner.state.lock();
            state.has_ended = true;
            if let Some(reads) = state.reads.take() {
                reads.unregister(None);
            }
            state.spill_state = None;
            state.buffer.take();
            std::mem::take(&mut state.locks)
        };
        if !locks.is_empty() {
            drop(RowLockGuard::new(self, locks));
        }
    }

    /// Returns a future of the row lock release that a rollback or a failed commit has started.
    pub fn lock_release(&self) -> Option<LockRelease> {
        self.inner.state.lock().release.clone()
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
        let released = self.locks.take_since(0);
        let inner = &self.txn.inner;
        Box::pin(inner.client.undo_row_locks(inner.start_ts, released, Downgrade::default())).await;
    }

    /// Prepares the mutations of locked rows for the prewrite. Each will conflict only with versions newer than the one
    /// seen under its lock (`seen_ts`). For rows in `guarded`, the prewrite will also verify the lock (`guard`).
    ///
    /// Returns the mutations, and the locks of the unwritten rows, which the commit must verify separately.
    fn prepare_mutations(
        &self,
        mut mutations: Vec<Mutation>,
        guarded: &BTreeSet<Bytes>,
    ) -> (Vec<Mutation>, Vec<LockToVerify>) {
        let trusting = self.txn.inner.client.inner.config.plant.has(Planted::TrustRowLocks);
        for mutation in &mut mutations {
            if let Some(seen) = self.locks.commit_ts_at_lock(&mutation.key) {
                // `seen` is zero if the row had no version when it was locked. Send 1 then, because the store reads a
                // `seen_ts` of zero as "use `start_ts`".
                mutation.seen_ts = if trusting { u64::MAX } else { seen.0.max(1) };
            }
            if guarded.contains(&mutation.key) {
                let place = self.locks.lock_to_verify(&mutation.key).scope;
                mutation.guard = Some(place.map(RowLockPlace::from).unwrap_or_default());
            }
        }
        let written = |key: &Bytes| mutations.binary_search_by(|mutation| mutation.key.cmp(key)).is_ok();
        let proofs =
            self.locks.locked_keys().filter(|key| !written(key)).map(|key| self.locks.lock_to_verify(key)).collect();
        (mutations, proofs)
    }
}

impl Drop for RowLockGuard<'_> {
    fn drop(&mut self) {
        let Inner { client, start_ts, .. } = &*self.txn.inner;
        client.stop_lock_heartbeat(*start_ts);
        if self.may_still_commit {
            // The locks must outlast their leases, so they are left to expire.
            return;
        }
        if let Some(release) = client.start_release(*start_ts, self.locks.take_since(0), Downgrade::default()) {
            self.txn.inner.state.lock().release = Some(release);
        }
    }
}
