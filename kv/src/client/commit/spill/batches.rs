//! Cuts a large transaction's writes into batches, spills them, and rolls them back or commits them.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

use bytes::Bytes;
use futures::{
    FutureExt,
    channel::oneshot,
    future::{BoxFuture, Either, select},
};
use parking_lot::Mutex;
use proto::{
    KeyRange, Timestamp,
    wire::{Mutation, MutationKind, OwnWrites, RowLockMode},
};

use super::state::{SpillBatch, SpillState, SpilledLocksGuard};
use crate::{
    CommitOptions, Error, Txn,
    client::{
        commit::{driver::MAX_REQUEST_BYTES, txn_end::Writes},
        locks::held_locks::LockToVerify,
        serializable::tracked_reads::TrackedReads,
        txn::state::SharedTxnState,
        write::{buffer, undo_marks::UndoMark},
    },
    concurrency::read_set::prefix_range,
    planted::Planted,
    waits::{self, WaitEvent},
};

/// The most that a transaction buffers while flow control refuses writes. A spill slows the statement that
/// writes the rows, and leaves little to hold in memory and to send at the commit.
const THROTTLED_SPILL_BYTES: usize = 2 * MAX_REQUEST_BYTES;

/// A batch of writes to send to the stores, with the guard that owns the transaction's locks there.
pub(super) type InFlightSpill = (Arc<SpillBatch>, Arc<SpilledLocksGuard>);

/// The spilled writes that a scan sees: those that its transaction made before the scan.
pub(crate) struct VisibleSpilledWrites {
    txn: Arc<SharedTxnState>,
    mark: UndoMark,
}

impl VisibleSpilledWrites {
    pub(crate) fn new(txn: Arc<SharedTxnState>, mark: UndoMark) -> Self {
        VisibleSpilledWrites { txn, mark }
    }

    pub(crate) fn spilled_writes_filter(&self) -> Option<OwnWrites> {
        self.txn.spilled_writes_filter(self.mark.generation())
    }
}

impl SharedTxnState {
    fn spilled_writes_filter(&self, generation: u64) -> Option<OwnWrites> {
        let start_ts = self.start_ts.0;
        self.state.lock().spill_state.is_some().then_some(OwnWrites { start_ts, generation })
    }
}

impl Txn {
    /// Returns whether some of the transaction's writes may have been spilled to the stores.
    pub fn has_spilled(&self) -> bool {
        self.inner.state.lock().spill_state.is_some()
    }

    /// Returns a counter that grows whenever writes are moved from the client's memory to the stores. If it is
    /// unchanged between two calls, all writes made in between are still in memory.
    pub fn spill_count(&self) -> u64 {
        self.inner.state.lock().spill_state.as_ref().map_or(0, SpillState::finished_batch_count)
    }

    /// Returns whether the transaction may have a spilled lock on one of the sorted `keys`.
    pub fn may_have_spilled(&self, keys: &[Bytes]) -> bool {
        let state = self.inner.state.lock();
        let (Some(spilled), Some(low), Some(high)) = (&state.spill_state, keys.first(), keys.last()) else {
            return false;
        };
        spilled.locks_guard.key_bounds_by_index_prefix.lock().values().any(|(first, last)| last >= low && first <= high)
    }

    pub(crate) fn spilled_writes_filter(&self) -> Option<OwnWrites> {
        self.inner.spilled_writes_filter(self.visible_write_generation())
    }

    /// Spills the buffered writes to the stores if they exceed the memory limits. Call it regularly during large
    /// writes. An error other than [`Error::QuotaExceeded`] ends the transaction.
    pub async fn make_room(&self) -> Result<(), Error> {
        let config = &self.inner.client.inner.config;
        let (is_full, is_flush_due, is_primary_lost) = {
            let state = self.state()?;
            let bytes = state.buffer.memory_bytes();
            let is_full = bytes > config.spill_bytes
                || state.locks.len() > config.spill_rows
                || (bytes > THROTTLED_SPILL_BYTES && self.inner.client.was_recently_throttled());
            let is_flush_due = state.buffer.len() >= config.flush_keys;
            let is_primary_lost = state
                .spill_state
                .as_ref()
                .is_some_and(|spilled| spilled.locks_guard.is_primary_lost.load(Ordering::SeqCst));
            (is_full, is_flush_due, is_primary_lost)
        };

        // Another transaction has rolled this one back, so further work would be wasted.
        if is_primary_lost {
            self.rollback();
            return Err(Error::Aborted);
        }
        if !is_full && !is_flush_due {
            return Ok(());
        }

        // A speculative statement may have to run again, and so must not store any writes.
        self.state()?.forbid_speculation()?;
        if is_full { self.spill().await } else { Box::pin(self.spill_in_background()).await }
    }

    /// Makes a large transaction verify its row locks whenever it sends writes to the stores before its commit. It
    /// fails if it has lost the lock of a written row. See [`Txn::guard_rows`].
    pub fn guard_spills(&self) {
        self.inner.state.lock().verifies_locks_on_spill = true;
    }

    /// Frees the client's memory if the transaction has more than `spill_rows` row locks:
    ///
    /// - Exclusive locks are written to the stores, like prewrites.
    /// - Shared locks are merged into compact groups (packs). A serializable transaction skips this step, because it
    ///   has to record each row that it releases.
    /// - If too many shared locks remain, they are upgraded to exclusive ones and written to the stores too.
    ///
    /// Fails with [`Error::TooLarge`] if that is not enough, because other transactions share the rows.
    pub(crate) async fn shrink_row_lock_memory(&self) -> Result<(), Error> {
        let limit = self.inner.client.inner.config.spill_rows;
        let lock_count = || self.state().map(|state| state.locks.len());
        if lock_count()? <= limit {
            return Ok(());
        }

        // Aim well below the limit, so that the next few locks do not start all this again.
        let target = limit - limit / 8;
        self.spill().await?;
        if lock_count()? > target && !self.is_serializable() {
            Box::pin(self.pack_shared_locks()).await?;
        }
        if lock_count()? > target {
            Box::pin(self.upgrade_shared_locks_to_exclusive()).await?;
            self.spill().await?;
        }

        if lock_count()? > limit {
            return Err(Error::TooLarge(format!("a transaction shares the locks of at most {limit} rows with others")));
        }
        Ok(())
    }

    /// Sends all buffered writes to the stores, where they are kept as locks until the commit (a spill).
    pub fn spill(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.inner.state.lock().forbid_speculation()?;
            let _spill_permit = self.inner.spill_mutex.lock().await;
            while self.begin_next_spill_batch().await?.is_some() {}
            Ok(())
        })
    }

    /// Starts a background task that sends the buffered writes to the stores, where they are kept as locks.
    async fn spill_in_background(&self) -> Result<(), Error> {
        let _spill_permit = self.inner.spill_mutex.lock().await;
        let Some(batch) = self.begin_next_spill_batch().await? else { return Ok(()) };
        self.prewrite_in_background(batch)
    }

    /// Prewrites `batch` in a background task. `finish_spill_batch` collects the result.
    pub(super) fn prewrite_in_background(&self, (batch, locks_guard): InFlightSpill) -> Result<(), Error> {
        let (mut sender, receiver) = oneshot::channel();
        if let Some(spilled) = &mut self.state()?.spill_state {
            spilled.batch_result_receiver = Some(receiver.shared());
        }

        // The task stops early if the transaction ends, which drops the receiver.
        let task = async move {
            let result = match select(sender.cancellation(), locks_guard.prewrite_batch(&batch).boxed()).await {
                Either::Left(_) => return,
                Either::Right((result, _)) => result,
            };
            let _ = sender.send(result);
        };
        self.inner.client.inner.spawner.spawn_bulk(task.boxed());
        Ok(())
    }

    /// Waits until the previous batch of writes has reached the stores, then turns the write buffer into the next
    /// batch. An error other than [`Error::QuotaExceeded`] ends the transaction.
    pub(super) async fn begin_next_spill_batch(&self) -> Result<Option<InFlightSpill>, Error> {
        self.finish_spill_batch().await?;
        // Index entries ("covered" keys) rely on their rows' conflict checks. A new timestamp for their own check keeps
        // the earlier commits of other transactions from conflicting with them.
        let has_covered = self.state()?.buffer.has_row_checked_writes();
        let covered_check_ts = if has_covered {
            self.inner.client.timestamp().await.inspect_err(|_| self.rollback())?
        } else {
            self.inner.start_ts
        };
        self.prepare_spill_batch(covered_check_ts)
    }

    /// Turns the write buffer into the next batch to send to the stores. Returns `None` if the buffer is empty.
    /// `covered_check_ts` is the timestamp of the write conflict check for index entries (`Txn::put_covered`).
    fn prepare_spill_batch(&self, covered_check_ts: Timestamp) -> Result<Option<InFlightSpill>, Error> {
        let mut guard = self.state()?;
        let state = &mut *guard;

        // Too many row locks: the exclusive ones go to the stores with this batch, and then leave the memory.
        if state.locks.len() > self.inner.client.inner.config.spill_rows {
            let rows: Vec<Bytes> = state.locks.exclusive_keys().cloned().collect();
            for key in rows {
                state.buffer.lock(key)?;
            }
        }
        if state.buffer.is_empty() {
            return Ok(None);
        }

        state.charge_write_quota(|| state.buffer.put_bytes())?;
        let buffer = state.buffer.take_for_spill();
        let mut mutations = buffer.to_spill_mutations();
        crate::protocol::set_index_conflict_check_ts(&mut mutations, covered_check_ts);
        if let Some(ts) = state.start_snapshot.as_ref().and_then(|snapshot| snapshot.known_ts()) {
            buffer::set_default_conflict_check_ts(&mut mutations, ts);
        }

        // The first key of the first batch becomes the primary.
        let spilled = match &mut state.spill_state {
            Some(spilled) => spilled,
            none => none.insert(SpillState::new_with_heartbeat(self, &mutations[0].key)),
        };
        spilled.locks_guard.record_spilled_keys(mutations.iter().map(|mutation| &mutation.key[..]));

        // A locked row conflicts only with versions newer than the one seen under its lock. A `seen_ts` of zero would
        // mean `start_ts`, so 1 stands for no version.
        let trusts_locks = self.inner.client.has_planted_bug(Planted::TrustRowLocks);
        let mut locked_keys = Vec::new();
        let mut locks_to_verify = Vec::new();
        for mutation in &mut mutations {
            mutation.allows_key_share = is_key_share_compatible(mutation, state.locks.granted_mode(&mutation.key));
            let Mutation { key, seen_ts, allows_key_share, .. } = mutation;
            let Some(commit_ts_at_lock) = state.locks.commit_ts_at_lock(key) else { continue };
            *seen_ts = if trusts_locks { u64::MAX } else { commit_ts_at_lock.0.max(1) };
            spilled.max_locked_row_commit_ts = spilled.max_locked_row_commit_ts.max(commit_ts_at_lock);
            locked_keys.push((key.clone(), *allows_key_share));
            if state.keys_needing_lock_check.remove(key) || state.verifies_locks_on_spill {
                locks_to_verify.push(state.locks.lock_to_verify(key));
            }
        }

        // The conflict check of such a write also covers the read of its key.
        if let Some(reads) = &mut state.tracked_reads {
            for mutation in mutations.iter().filter(|mutation| mutation.seen_ts <= self.inner.start_ts.0) {
                reads.remove_key(&mutation.key);
            }
        }

        let generation = buffer.next_generation();
        let live_generations = buffer.referenced_write_generations();
        let batch = SpillBatch {
            buffer,
            mutations,
            locked_keys,
            locks_to_verify,
            live_write_generations: live_generations,
            ..SpillBatch::default()
        };
        Ok(Some(spilled.begin_batch(generation, batch)))
    }

    /// Waits until the current batch of writes has reached the stores, and then releases its in-memory row locks. If no
    /// background task is sending the batch, this call sends it. An error ends the transaction.
    pub(super) async fn finish_spill_batch(&self) -> Result<(), Error> {
        let (batch, locks_guard, flush) = match &mut self.state()?.spill_state {
            Some(SpillState { locks_guard, batch_in_flight: Some(batch), batch_result_receiver: flush, .. }) => {
                (batch.clone(), locks_guard.clone(), flush.clone())
            }
            _ => return Ok(()),
        };

        let result = match flush {
            Some(flush) => waits::during(WaitEvent::SyncRep, flush).await.unwrap_or(Err(Error::Aborted)),
            None => locks_guard.prewrite_batch(&batch).await,
        };
        if let Err(error) = result {
            self.rollback();
            return Err(error);
        }
        Box::pin(self.verify_locks_that_protect_reads(&batch)).await.inspect_err(|_| self.rollback())?;

        // The stored locks now protect the rows, so their row locks can go. One that was upgraded meanwhile is
        // stronger than its stored lock, and stays.
        let released = {
            let mut state = self.state()?;
            if let Some(spilled) = &mut state.spill_state {
                spilled.batch_in_flight = None;
                spilled.batch_result_receiver = None;
            }
            let is_replaced = |(key, allows_key_share): &&(Bytes, bool)| {
                !allows_key_share || state.locks.granted_mode(key) < Some(RowLockMode::Update)
            };
            let keys = Vec::from_iter(batch.locked_keys.iter().filter(is_replaced).map(|(key, _)| key));
            state.locks.take_keys(keys)
        };
        self.inner.client.release_row_locks_and_wait(self.inner.start_ts, released).await;
        Ok(())
    }

    /// Verifies the row locks of a stored `batch` on which a read may rely. They are chosen only now: the transaction may
    /// have read while the batch was in flight, or released some for a rollback to a savepoint.
    async fn verify_locks_that_protect_reads(&self, batch: &SpillBatch) -> Result<(), Error> {
        let is_verified = |key: &Bytes| batch.locks_to_verify.binary_search_by(|lock| lock.key.cmp(key)).is_ok();
        let locks = {
            let state = self.state()?;
            let keys = batch.locked_keys.iter().map(|(key, _)| key);
            let keys = keys.filter(|key| self.does_lock_protect_read(&state.locks, key) && !is_verified(key));
            Vec::from_iter(keys.map(|key| state.locks.lock_to_verify(key)))
        };
        self.client().verify_row_locks(self.start_ts(), locks, self.client().new_operation_deadline()).await
    }

    /// Undoes the spilled writes of generations after `keep`, for a rollback to a savepoint.
    pub(crate) async fn roll_back_spilled(&self, keep: u64) -> Result<(), Error> {
        let _spill_permit = self.inner.spill_mutex.lock().await;
        // Finish the spill in progress first, or its writes could arrive after the rollback.
        self.finish_spill_batch().await?;
        let Some((locks_guard, batch_number)) = self.prepare_spill_rollback(keep)? else { return Ok(()) };
        locks_guard.undo_writes_after_generation(keep, batch_number).await.inspect_err(|_| self.rollback())
    }

    /// Prepares the request that rolls the writes at the stores back to a savepoint. `keep` is the sequence number
    /// (generation) of the last write to keep. Returns the guard of the stored locks and a new request number, or
    /// `None` if no later write was sent.
    fn prepare_spill_rollback(&self, keep: u64) -> Result<Option<(Arc<SpilledLocksGuard>, u64)>, Error> {
        let mut state = self.state()?;
        let Some(spilled) = state.spill_state.as_mut().filter(|spilled| spilled.max_spilled_generation > keep) else {
            return Ok(None);
        };

        if self.inner.client.has_planted_bug(Planted::KeepRolledBackSpill) {
            return Ok(None);
        }
        spilled.last_batch_number += 1;
        Ok(Some((spilled.locks_guard.clone(), spilled.last_batch_number)))
    }

    /// Commits a transaction that has already sent all its writes to the stores as locks. Commits the primary key, and
    /// leaves the other locks to a background task.
    pub(crate) fn commit_spilled<'a>(
        &'a self,
        spilled: &'a SpillState,
        unwritten_locks: Vec<LockToVerify>,
        mut tracked: Option<Box<TrackedReads>>,
        options: CommitOptions,
    ) -> BoxFuture<'a, Result<Timestamp, Error>> {
        Box::pin(async move {
            let locks_guard = &spilled.locks_guard;

            // The conflict tracker needs the written keys, of which the client only knows one range for each index.
            if let Some(tracked) = &mut tracked {
                for (first, last) in locks_guard.key_bounds_by_index_prefix.lock().values() {
                    tracked.spilled_write_spans.add(&KeyRange::new(first.clone(), prefix_range(last).end));
                }
            }

            let writes = Writes {
                mutations: vec![Mutation { key: locks_guard.primary.clone(), ..Mutation::default() }],
                has_spilled: true,
                unwritten_locks,
                max_locked_commit_ts: spilled.max_locked_row_commit_ts,
                tracked_reads: tracked,
                ..Writes::default()
            };
            let commit_ts = self.commit_writes(writes, options).await?;

            // The outcome is known, so the guard need not ask the primary when it is dropped.
            locks_guard.is_resolved.store(true, Ordering::SeqCst);
            locks_guard.clone().resolve_in_background(commit_ts);
            Ok(commit_ts)
        })
    }
}

impl SpillState {
    /// Numbers `batch`, whose writes have at most this `generation`, and makes it the batch in flight.
    pub(super) fn begin_batch(&mut self, generation: u64, batch: SpillBatch) -> InFlightSpill {
        self.last_batch_number += 1;
        self.max_spilled_generation = generation;
        let batch = Arc::new(SpillBatch { sequence_number: self.last_batch_number, ..batch });
        (self.batch_in_flight.insert(batch).clone(), self.locks_guard.clone())
    }

    /// Creates the state for the first spill, and starts the heartbeats of the `primary` lock.
    fn new_with_heartbeat(txn: &Txn, primary: &Bytes) -> Self {
        let client = txn.inner.client.clone();
        let start_ts = txn.inner.start_ts;
        let locks_guard = Arc::new(SpilledLocksGuard {
            client: client.clone(),
            start_ts,
            started_at: txn.inner.started_at,
            spilled_key_count: AtomicUsize::new(0),
            primary: primary.clone(),
            key_bounds_by_index_prefix: Mutex::default(),
            is_primary_written: AtomicBool::new(false),
            is_primary_lost: AtomicBool::new(false),
            is_resolved: AtomicBool::new(false),
            store_wants_small_requests: AtomicBool::new(false),
        });

        // The task must not keep the guard alive, whose drop ends the transaction.
        let weak_guard = Arc::downgrade(&locks_guard);
        let clock = client.inner.clock.clone();
        let pause = client.inner.config.lock_ttl / 3;
        let heartbeats = async move {
            loop {
                clock.sleep(pause).await;
                let Some(locks_guard) = weak_guard.upgrade() else { return };
                locks_guard.heartbeat().await;
            }
        };
        client.inner.spawner.spawn(heartbeats.boxed());

        SpillState {
            locks_guard,
            last_batch_number: 0,
            max_spilled_generation: 0,
            max_locked_row_commit_ts: Timestamp::ZERO,
            batch_in_flight: None,
            batch_result_receiver: None,
        }
    }
}

/// Returns whether the stored lock of a spilled `write` may allow KEY SHARE. `mode` is that of the row's lock in
/// memory. A row has none if an earlier stored lock serves as such, but a change of its key takes one anyway.
fn is_key_share_compatible(write: &Mutation, mode: Option<RowLockMode>) -> bool {
    if write.row_end.is_some() || mode >= Some(RowLockMode::Update) {
        return false;
    }
    match write.kind() {
        MutationKind::Put => true,
        // Without an exclusive row lock, this is a `Txn::lock`, unless it only carries the key's write history.
        MutationKind::Lock => mode >= Some(RowLockMode::NoKeyUpdate) || !write.history.is_empty(),
        MutationKind::Insert | MutationKind::Delete => false,
    }
}
