//! Spilling: a transaction too large for the client's memory writes parts of its buffer to the stores as locks, and
//! continues.
//!
//! ```text
//!   buffer ── make_room ──► leaving ── prewrites, numbered ──► locks, with values and generations
//!      ▲                       │  read here until all are written   │ read at the stores, by their owner alone
//!      └── writes continue     │                                    │ ROLLBACK TO: by range, back to a generation
//!                              ▼                                    ▼ COMMIT: the last part, then the primary decides;
//!                  in-memory row locks are released                   the rest by range, in the background
//! ```
//!
//! The first key of the first part is the primary. Its lock is written before any other, and is kept alive by
//! heartbeats. For the other keys, the client only remembers one range for each index that was written.
//!
//! A part with many keys is sent by a background task while the buffer fills again, as in TiDB's pipelined DML. The
//! transaction collects that task's result before it sends the next part, or when it ends. Until then, the part stays
//! readable in memory and its row locks stay held.
//!
//! Each write carries a *generation*, a counter like PostgreSQL's command id. A statement ([`Txn::as_statement`]) sees
//! only the generations from before its start, both in memory and in the stores.
//!
//! Readers do not wait for spilled locks: they push the transaction's commit timestamp above their snapshot
//! ([`crate::client::locks::resolver`]).
//!
//! However the transaction ends, its outcome is fixed at the primary before the other locks are resolved.

pub(in crate::client) mod prepared;
pub(in crate::client) mod sorted;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt, TryStreamExt,
    channel::oneshot,
    future::{BoxFuture, Either, Shared, select},
    stream,
};
use parking_lot::Mutex;
use proto::{
    KeyRange, Timestamp, keyspace,
    wire::{
        DropGenerationsRequest, HeartbeatTxnRequest, KeyError, Mutation, MutationKind, OwnWrites, PrewriteRequest,
        PrewriteResponse, ResolveRequest, RowLockMode, kv_request::Body, kv_response,
    },
};

use super::{
    driver::{MAX_PARALLEL_LARGE_REQUESTS, MAX_REQUEST_BYTES, MAX_REQUEST_KEYS},
    txn_end::Writes,
};
use crate::{
    Error, Reply,
    client::{
        Client, CommitOptions, Route,
        backoff::{Backoff, LARGE_WRITE_KEYS, write_timeout},
        buffer::{self, Buffer, BufferLookup},
        locks::{
            held_locks::LockToVerify,
            resolver::{LockResolveState, TxnOutcome},
        },
        read::{follower_read::ReadSource, unexpected_key_error, unexpected_response_error},
        route::{AttemptOutcome, Deadline},
        serializable::{read_set::prefix_range, tracked_reads::TrackedReads},
        txn::{SharedTxnState, Txn},
        undo_marks::UndoMark,
    },
    error::KeyErrorClass,
    planted::Planted,
};

/// The most that a transaction buffers while flow control refuses writes. A spill slows the statement that
/// writes the rows, and leaves little to hold in memory and to send at the commit.
const THROTTLED_SPILL_BYTES: usize = 2 * MAX_REQUEST_BYTES;
/// The pause before a finished transaction's locks are resolved anew, after flow control has outlasted an attempt.
const THROTTLED_RESOLVE_PAUSE: Duration = Duration::from_secs(1);

/// The state of a large transaction that has spilled: sent buffered writes to the stores as locks before its commit.
pub(crate) struct SpillState {
    locks_guard: Arc<SpilledLocksGuard>,
    /// The sequence number of the last batch of writes sent to the stores. A rollback to a savepoint takes a number
    /// too.
    last_batch_number: u64,
    /// The highest generation (write sequence number) that the writes sent to the stores can have.
    max_spilled_generation: u64,
    /// The highest commit timestamp among the row versions that the transaction has locked and then written to the
    /// stores. It must commit above this timestamp.
    max_locked_row_commit_ts: Timestamp,
    /// The batch of writes that is being sent to the stores.
    batch_in_flight: Option<Arc<SpillBatch>>,
    /// Receives the result of the background task that sends `batch_in_flight`. Dropping the receiver stops the task.
    batch_result_receiver: Option<Shared<oneshot::Receiver<Result<(), Error>>>>,
}

/// One batch ("part") of spilled writes. It is resent unchanged until all its locks are written.
#[derive(Default)]
struct SpillBatch {
    /// Writes that were never buffered. A batch with these has nothing else.
    sorted_writes: Option<Arc<sorted::SortedPart>>,
    sequence_number: u64,
    buffer: Buffer,
    mutations: Vec<Mutation>,
    /// The keys of this batch that have in-memory row locks, each with whether its stored lock allows KEY SHARE. The
    /// row locks are released once the batch is written.
    locked_keys: Vec<(Bytes, bool)>,
    /// The row locks that must stay held until this batch is written. They are verified afterwards.
    locks_to_verify: Vec<LockToVerify>,
    live_write_generations: Vec<u64>,
}

/// A batch of writes to send to the stores, with the guard that owns the transaction's locks there.
type InFlightSpill = (Arc<SpillBatch>, Arc<SpilledLocksGuard>);

/// Owns the locks that a large transaction has written to the stores before its commit. If it is dropped before the
/// commit has succeeded, a background task determines the outcome and commits or rolls back the locks.
struct SpilledLocksGuard {
    client: Client,
    start_ts: Timestamp,
    started_at: raftstore::Instant,
    /// The total number of keys that the transaction has spilled to the stores.
    spilled_key_count: AtomicUsize,
    primary: Bytes,
    /// The lowest and the highest key sent to the stores for each index, by the index's key prefix. The client does not
    /// remember the single keys, so it commits or rolls back its locks by these ranges.
    key_bounds_by_index_prefix: Mutex<BTreeMap<Bytes, (Bytes, Bytes)>>,
    /// Whether the primary lock has been written.
    is_primary_written: AtomicBool,
    /// Whether another transaction has removed the primary lock.
    is_primary_lost: AtomicBool,
    is_resolved: AtomicBool,
    /// Whether the store that answered last has asked for small requests.
    store_wants_small_requests: AtomicBool,
}

/// The result of sending a prewrite once.
enum PrewriteAttemptOutcome {
    Answered(PrewriteResponse),
    /// The request must be sent again. If its reply `is_lost`, the store may still execute it.
    Retry {
        is_lost: bool,
    },
}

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

impl SpillState {
    /// Looks `key` up in the batch of writes that is being sent to the stores. Ignores writes after `generation`.
    pub(crate) fn lookup_in_flight_write(&self, key: &[u8], generation: u64) -> BufferLookup {
        self.batch_in_flight().map_or(BufferLookup::Unknown, |buffer| buffer.lookup(key, generation))
    }

    /// Returns the batch of writes that is being sent to the stores, if there is one.
    pub(crate) fn batch_in_flight(&self) -> Option<&Buffer> {
        self.batch_in_flight.as_ref().map(|batch| &batch.buffer)
    }

    /// Returns a counter that grows whenever a batch of writes has reached the stores and is dropped from the client's
    /// memory.
    pub(crate) fn finished_batch_count(&self) -> u64 {
        self.last_batch_number - u64::from(self.batch_in_flight.is_some())
    }

    /// Returns whether keys of `range` may have been spilled.
    pub(crate) fn may_have_spilled_in(&self, range: &KeyRange) -> bool {
        let extents = self.locks_guard.key_bounds_by_index_prefix.lock();
        extents.values().any(|(first, last)| *last >= range.start && (range.end.is_empty() || *first < range.end))
    }

    /// Returns the number of keys spilled to the stores. A key that was in several batches counts once for each.
    pub(crate) fn spilled_key_count(&self) -> usize {
        self.locks_guard.spilled_key_count.load(Ordering::Relaxed)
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
    fn prewrite_in_background(&self, (batch, locks_guard): InFlightSpill) -> Result<(), Error> {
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
    async fn begin_next_spill_batch(&self) -> Result<Option<InFlightSpill>, Error> {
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
        buffer::set_index_conflict_check_ts(&mut mutations, covered_check_ts);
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
    async fn finish_spill_batch(&self) -> Result<(), Error> {
        let (batch, locks_guard, flush) = match &mut self.state()?.spill_state {
            Some(SpillState { locks_guard, batch_in_flight: Some(batch), batch_result_receiver: flush, .. }) => {
                (batch.clone(), locks_guard.clone(), flush.clone())
            }
            _ => return Ok(()),
        };

        let result = match flush {
            Some(flush) => flush.await.unwrap_or(Err(Error::Aborted)),
            None => locks_guard.prewrite_batch(&batch).await,
        };
        if let Err(error) = result {
            self.rollback();
            return Err(error);
        }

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
    fn begin_batch(&mut self, generation: u64, batch: SpillBatch) -> InFlightSpill {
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

impl SpilledLocksGuard {
    /// Counts the sorted `keys`, and widens the per-index key ranges in `key_bounds_by_index_prefix` so that they
    /// include them.
    fn record_spilled_keys<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        fn index_prefix_of(key: &[u8]) -> Option<&[u8; keyspace::PREFIX_LEN]> {
            key.first_chunk()
        }

        let mut extents = self.key_bounds_by_index_prefix.lock();
        let mut keys = keys.peekable();
        let mut count = 0;
        while let Some(low) = keys.next() {
            // The keys of one index are adjacent.
            let mut high = low;
            count += 1;
            while let Some(key) = keys.next_if(|key| index_prefix_of(key) == index_prefix_of(low)) {
                high = key;
                count += 1;
            }

            let index = Bytes::copy_from_slice(index_prefix_of(low).map_or(&[][..], |index| index));
            let low = Bytes::copy_from_slice(low);
            let high = Bytes::copy_from_slice(high);
            let (first, last) = extents.entry(index).or_insert_with(|| (low.clone(), high.clone()));
            *first = low.min(first.clone());
            *last = high.max(last.clone());
        }
        self.spilled_key_count.fetch_add(count, Ordering::Relaxed);
    }

    /// Returns a prewrite of `batch` without its writes.
    fn prewrite_request(&self, batch: &SpillBatch) -> PrewriteRequest {
        PrewriteRequest {
            primary: self.primary.clone(),
            start_ts: self.start_ts.0,
            ttl_ms: self.client.inner.clock.now().since(self.started_at).as_millis() as u64 + self.ttl_ms(),
            spill: batch.sequence_number,
            marks: batch.live_write_generations.clone(),
            accepts_partial: true,
            allows_runs: true,
            ..PrewriteRequest::default()
        }
    }

    /// Returns how long the transaction's stored locks live without a heartbeat, in milliseconds.
    fn ttl_ms(&self) -> u64 {
        self.client.inner.config.lock_ttl_for_key_count(self.spilled_key_count.load(Ordering::Relaxed)).as_millis()
            as u64
    }

    /// Returns key ranges that cover all spilled locks, one for each index.
    fn spilled_ranges(&self) -> Vec<KeyRange> {
        let successor = |key: &Bytes| Bytes::from([key, &[0][..]].concat());
        self.key_bounds_by_index_prefix
            .lock()
            .values()
            .map(|(first, last)| KeyRange::new(first.clone(), successor(last)))
            .collect()
    }

    /// Prewrites a batch of a large transaction's writes at the stores. Returns once all its locks are written.
    async fn prewrite_batch(&self, batch: &SpillBatch) -> Result<(), Error> {
        if let Some(sorted) = &batch.sorted_writes {
            return self.prewrite_sorted_rows(batch, sorted).await;
        }

        if batch.sequence_number == 1 {
            // Write the primary lock first, because the other locks are resolved through it.
            let primary_index =
                batch.mutations.binary_search_by(|mutation| mutation.key.cmp(&self.primary)).unwrap_or(0);
            self.prewrite(batch, &batch.mutations[primary_index..=primary_index]).await?;
        }

        let requests: Vec<BoxFuture<'_, Result<(), Error>>> = split_into_requests(&batch.mutations)
            .into_iter()
            .map(|group| self.prewrite(batch, group).boxed())
            .collect();
        stream::iter(requests).buffer_unordered(MAX_PARALLEL_LARGE_REQUESTS).try_collect::<()>().await?;
        self.is_primary_written.store(true, Ordering::SeqCst);

        // The row locks must have lasted until the stored locks took over, so they are verified only now.
        if batch.locks_to_verify.is_empty() {
            return Ok(());
        }
        self.client
            .verify_row_locks(self.start_ts, batch.locks_to_verify.clone(), self.client.new_operation_deadline())
            .await
    }

    /// Prewrites `mutations`, a sorted slice of `batch`, with one request for each region.
    async fn prewrite(&self, batch: &SpillBatch, mut mutations: &[Mutation]) -> Result<(), Error> {
        let client = &self.client;
        let mut backoff = Backoff::ROUTING;
        let mut lock_wait = LockResolveState::for_bulk_write();
        let mut deadline = client.new_operation_deadline();
        while let Some(first) = mutations.first() {
            let route = client.locate(&first.key, deadline).await?;
            let keys_in_region =
                mutations.partition_point(|mutation| route.region.range.contains(&mutation.key)).max(1);
            let request =
                PrewriteRequest { mutations: mutations[..keys_in_region].to_vec(), ..self.prewrite_request(batch) };
            let attempt = self.try_prewrite(&route, request, keys_in_region, &mut backoff, &mut deadline).await?;
            let PrewriteAttemptOutcome::Answered(response) = attempt else { continue };

            match response.errors.into_iter().next().map(KeyErrorClass::from) {
                None => {
                    // The store may have left the last keys unwritten. Any progress starts the retry limits anew.
                    mutations = &mutations[keys_in_region.saturating_sub(response.unwritten as usize)..];
                    backoff = Backoff::ROUTING;
                    deadline = client.new_operation_deadline();
                }
                Some(KeyErrorClass::Locked(lock)) => {
                    client.resolve_lock_or_wait(&lock, &mut lock_wait, deadline).await?
                }
                // Another transaction holds the row lock: this transaction never took it, or has lost it. Report a
                // conflict.
                Some(KeyErrorClass::Error(Error::RowLocked { key })) => return Err(Error::Conflict { key }),
                Some(refusal) => return Err(unexpected_key_error(refusal)),
            }
        }
        Ok(())
    }

    /// Sends a prewrite of `key_count` keys once. After a failure that can be retried, it also waits for the back-off.
    async fn try_prewrite(
        &self,
        route: &Route,
        request: PrewriteRequest,
        key_count: usize,
        backoff: &mut Backoff,
        deadline: &mut Deadline,
    ) -> Result<PrewriteAttemptOutcome, Error> {
        let client = &self.client;
        let timeout = write_timeout(key_count, backoff.attempt_timeout());
        let attempt = client.send_once(route, Body::Prewrite(request), timeout, *deadline).await;
        let is_lost = matches!(attempt, AttemptOutcome::Lost(_));
        // A large write may be slow under load, so its first few timeouts do not use up the deadline.
        if key_count >= LARGE_WRITE_KEYS || attempt.is_throttled() {
            *deadline = client.renew_deadline(*deadline, &attempt, backoff);
        }

        let Some(reply) = client.reply_or_back_off(attempt, backoff, *deadline).await? else {
            return Ok(PrewriteAttemptOutcome::Retry { is_lost });
        };
        let Some(kv_response::Body::Prewrite(response)) = reply.response.body else {
            return Err(unexpected_response_error("prewrite"));
        };
        // A store that also serves short transactions asks for smaller requests.
        self.store_wants_small_requests.store(response.is_paced, Ordering::Relaxed);
        Ok(PrewriteAttemptOutcome::Answered(response))
    }

    /// Undoes the spilled writes of the generations after `keep`. The request has the batch number `spill`.
    async fn undo_writes_after_generation(&self, keep: u64, spill: u64) -> Result<(), Error> {
        let request = |range| {
            Body::DropGenerations(DropGenerationsRequest { start_ts: self.start_ts.0, keep, spill, range: Some(range) })
        };
        self.client
            .send_for_each_range(self.spilled_ranges(), request, |reply| match reply.response.body {
                Some(kv_response::Body::DropGenerations(answer)) => Ok((answer.error, answer.resume_key)),
                _ => Err(unexpected_response_error("dropping of generations")),
            })
            .await
    }

    /// Commits all spilled locks of the transaction at `commit_ts`, or rolls them back if `commit_ts` is zero. It waits
    /// for flow control without a limit, so it is only for background tasks.
    async fn resolve_locks(&self, commit_ts: Timestamp) -> Result<(), Error> {
        let client = &self.client;
        loop {
            let ranges = self.spilled_ranges();
            let result = client.resolve_locks_in_ranges(ranges, self.start_ts, commit_ts).await;
            if !matches!(result, Err(Error::Unavailable(_))) || !client.was_recently_throttled() {
                return result;
            }
            client.inner.clock.sleep(THROTTLED_RESOLVE_PAUSE).await;
        }
    }

    fn resolve_in_background(self: Arc<Self>, commit_ts: Timestamp) {
        let spawn = self.client.inner.spawner.clone();
        let task = async move {
            if let Err(error) = self.resolve_locks(commit_ts).await {
                // A transaction that runs into the remaining locks will check the primary, and resolve them.
                tracing::info!(start_ts = %self.start_ts, %error, "locks are left to be resolved");
            }
        };
        spawn.spawn_bulk(task.boxed());
    }

    /// Extends the TTL of the primary lock. Sets `is_primary_lost` if another transaction has removed that lock.
    async fn heartbeat(&self) {
        let client = &self.client;
        let was_primary_written = self.is_primary_written.load(Ordering::SeqCst);
        let Ok(now) = client.timestamp().await else { return };

        let age_ms = now.physical_ms().saturating_sub(self.start_ts.physical_ms());
        let request = || {
            Body::HeartbeatTxn(HeartbeatTxnRequest {
                primary: self.primary.clone(),
                start_ts: self.start_ts.0,
                ttl_ms: age_ms + self.ttl_ms(),
            })
        };

        match client.call(&self.primary, client.new_operation_deadline(), request).await {
            Ok((_, reply)) => {
                // A missing primary lock was rolled back by another transaction only if it had been written before this
                // heartbeat began. Otherwise its prewrite may still be in flight.
                if let Some(kv_response::Body::HeartbeatTxn(answer)) = reply.response.body
                    && answer.error.is_some()
                    && was_primary_written
                {
                    self.is_primary_lost.store(true, Ordering::SeqCst);
                }
            }
            Err(error) => {
                tracing::debug!(start_ts = %self.start_ts, %error, "heartbeat of a transaction failed");
            }
        }
    }
}

impl Client {
    /// Commits a transaction's locks in `ranges` at `commit_ts`, or rolls them back if `commit_ts` is zero.
    async fn resolve_locks_in_ranges(
        &self,
        ranges: Vec<KeyRange>,
        start_ts: Timestamp,
        commit_ts: Timestamp,
    ) -> Result<(), Error> {
        let request = |range| {
            Body::Resolve(ResolveRequest {
                start_ts: start_ts.0,
                commit_ts: commit_ts.0,
                range: Some(range),
                ..ResolveRequest::default()
            })
        };
        self.send_for_each_range(ranges, request, |reply| match reply.response.body {
            Some(kv_response::Body::Resolve(answer)) => Ok((answer.error, answer.resume_key)),
            _ => Err(unexpected_response_error("resolve")),
        })
        .await
    }

    /// Sends `request` for each of `ranges`. Repeats it, region by region, until the whole range is processed. `answer`
    /// extracts a reply's error and the key to resume at.
    async fn send_for_each_range(
        &self,
        ranges: Vec<KeyRange>,
        request: impl Fn(proto::wire::KeyRange) -> Body + Sync,
        answer: impl Fn(Reply) -> Result<(Option<KeyError>, Bytes), Error> + Sync,
    ) -> Result<(), Error> {
        let request = &request;
        let answer = &answer;
        let send = |mut rest: KeyRange| async move {
            loop {
                let deadline = self.new_operation_deadline();
                let body = |part: KeyRange| request((&part).into());
                let reverse = false;
                let (part, reply) =
                    self.call_first_region_of_range(&rest, reverse, ReadSource::Leader, deadline, body).await?;

                let (error, resume_key) = answer(reply)?;
                if let Some(error) = error {
                    return Err(unexpected_key_error(KeyErrorClass::from(error)));
                }

                let next = if resume_key.is_empty() { part.end } else { resume_key };
                if next.is_empty() || next >= rest.end {
                    return Ok(());
                }
                rest.start = next;
            }
        };

        let ranges = Vec::from_iter(ranges.into_iter().map(|range| send(range).boxed()));
        stream::iter(ranges).buffer_unordered(MAX_PARALLEL_LARGE_REQUESTS).try_collect().await
    }
}

impl Drop for SpilledLocksGuard {
    fn drop(&mut self) {
        if self.is_resolved.load(Ordering::SeqCst) {
            return;
        }

        // The task needs a guard of its own. It counts as resolved, so that its drop starts no further task.
        let guard = SpilledLocksGuard {
            client: self.client.clone(),
            start_ts: self.start_ts,
            started_at: self.started_at,
            spilled_key_count: AtomicUsize::new(0),
            primary: self.primary.clone(),
            key_bounds_by_index_prefix: Mutex::new(std::mem::take(&mut self.key_bounds_by_index_prefix.lock())),
            is_primary_written: AtomicBool::new(false),
            is_primary_lost: AtomicBool::new(true),
            is_resolved: AtomicBool::new(true),
            store_wants_small_requests: AtomicBool::new(false),
        };

        let spawn = self.client.inner.spawner.clone();
        let task = async move {
            // The primary comes first: a commit whose answer was lost may have succeeded.
            let outcome = guard
                .client
                .roll_back_primary(&guard.primary, guard.start_ts, guard.client.new_operation_deadline())
                .await;
            let result = match outcome {
                Ok(TxnOutcome::Committed(commit_ts)) => guard.resolve_locks(commit_ts).await,
                Ok(_) => guard.resolve_locks(Timestamp::ZERO).await,
                Err(error) => Err(error),
            };
            if let Err(error) = result {
                // A transaction that runs into the remaining locks will resolve them, at the latest after the primary's
                // TTL.
                tracing::info!(start_ts = %guard.start_ts, %error, "locks are left for their TTL");
            }
        };
        spawn.spawn_bulk(task.boxed());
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

/// Splits mutations into groups that each fit into one request, ignoring region boundaries.
fn split_into_requests(mutations: &[Mutation]) -> Vec<&[Mutation]> {
    let size = |mutation: &Mutation| {
        let earlier: usize = mutation.earlier.iter().map(|earlier| earlier.value.len()).sum();
        mutation.key.len() + mutation.value.len() + mutation.history.len() + earlier
    };

    let mut groups = Vec::new();
    let mut start = 0;
    let mut bytes = 0;
    for (index, mutation) in mutations.iter().enumerate() {
        bytes += size(mutation);
        if index > start && (bytes > MAX_REQUEST_BYTES || index - start >= MAX_REQUEST_KEYS) {
            groups.push(&mutations[start..index]);
            start = index;
            bytes = size(mutation);
        }
    }

    if start < mutations.len() {
        groups.push(&mutations[start..]);
    }
    groups
}
