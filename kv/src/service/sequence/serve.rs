//! Serves requests about sequences, and writes their reserves.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, channel::oneshot, stream};
use proto::{
    KeyRange, Timestamp,
    wire::{
        FlushSequencesRequest, FlushSequencesResponse, KeyError, Mutation, MutationKind, PrewriteRequest, RegionError,
        SequenceRequest, SequenceResponse, SequenceState, key_error, kv_response::Body,
    },
};
use raftstore::{Instant, Target};

use super::table::{Sequence, SequenceEntry};
use crate::{
    Reply, Service, Supervise,
    planted::Planted,
    runtime::critical_path::{self, PathMark},
    sequence::{SequenceWrite, Value},
    service::{
        dispatch::DEFAULT_REQUEST_TIMEOUT,
        request::{BUSY_BACKOFF_MS, RequestContext, check_keys_in_region, reply_with_body},
        state::SharedServiceState,
        write::callers::CallerProcess,
    },
    storage::mvcc::MvccError,
    waits::{self, WaitEvent},
};

/// The number of sequences that a store keeps in memory. Those beyond it are flushed at the next tick.
const MAX_SEQUENCES: usize = 20_000;
/// The interval of a store's care for its sequences. It is shorter than the time after which a region hibernates.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// How long after its last draw a sequence keeps its reserve, and its region the lease. PostgreSQL's checkpoints end
/// its reserves at the same interval.
const SEQUENCE_RESERVE_IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a flush may delay a change of leader. The sequences that it does not reach get a gap.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of sequences that are flushed at once. Their writes share requests to PD and log entries.
const MAX_CONCURRENT_FLUSHES: usize = 256;

/// Keeps the sequences of a range from getting a new reserve. Each draw commits until the guard is dropped.
pub struct SequenceFlushGuard {
    service_state: Arc<SharedServiceState>,
    sequence_key_range: KeyRange,
}

impl Drop for SequenceFlushGuard {
    fn drop(&mut self) {
        let ranges = &mut self.service_state.sequences.lock().ranges_barred_from_reserving;
        if let Some(position) = ranges.iter().position(|range| *range == self.sequence_key_range) {
            ranges.swap_remove(position);
        }
    }
}

/// Why a sequence could not be read or written.
#[derive(Debug)]
enum SequenceError {
    Region(RegionError),
    Key(KeyError),
}

impl From<RegionError> for SequenceError {
    fn from(error: RegionError) -> Self {
        SequenceError::Region(error)
    }
}

impl From<MvccError> for SequenceError {
    fn from(error: MvccError) -> Self {
        SequenceError::Key(error.into())
    }
}

impl Service {
    /// Stores the exact state of the sequences in `range`, so that another leader continues them without a gap.
    pub async fn flush_sequences(&self, range: &KeyRange) -> SequenceFlushGuard {
        self.inner.sequences.lock().ranges_barred_from_reserving.push(range.clone());
        let guard = SequenceFlushGuard { service_state: self.inner.clone(), sequence_key_range: range.clone() };
        self.inner.flush_sequences_in_range(range).boxed().await;
        guard
    }
}

impl SharedServiceState {
    /// Returns the context for work that no request owns.
    fn background_request_context(&self, target: Target, deadline: Instant) -> RequestContext<'_> {
        RequestContext {
            inner: self,
            addressed_region: target,
            deadline,
            allows_follower_read: false,
            read_index: None,
            committed_txns: &[],
            caller: CallerProcess::default(),
            share: Default::default(),
        }
    }

    /// Returns `target` with its region's present epoch.
    fn target_with_current_epoch(&self, target: Target) -> Target {
        self.store.replica_view(target.region).map_or(target, |view| Target { epoch: view.region.epoch, ..target })
    }

    /// Returns the sequence at `key`, and notes its use.
    fn get_or_insert_sequence(self: &Arc<Self>, key: &Bytes, target: Target, is_draw: bool) -> Arc<Sequence> {
        let expires_at = self.clock.now() + if is_draw { SEQUENCE_RESERVE_IDLE_TIMEOUT } else { Duration::ZERO };
        let mut table = self.sequences.lock();
        if let Some(entry) = table.entries.get_mut(key) {
            entry.last_request_region = target;
            entry.expires_at = entry.expires_at.max(expires_at);
            return entry.shared_state.clone();
        }

        let sequence = Arc::new(Sequence { key: Bytes::copy_from_slice(key), ..Sequence::default() });
        table.entries.insert(
            sequence.key.clone(),
            SequenceEntry { shared_state: sequence.clone(), last_request_region: target, expires_at },
        );
        if !table.has_maintenance_task {
            table.has_maintenance_task = true;
            let state = self.clone();
            self.spawner.spawn_restartable("sequences", move || state.clone().maintain_sequences());
        }
        sequence
    }

    /// Keeps the regions of sequences awake, and evicts idle sequences, until the store has none in memory.
    async fn maintain_sequences(self: Arc<Self>) {
        loop {
            self.clock.sleep(MAINTENANCE_INTERVAL).await;

            // Sequences in use keep their regions awake. The idle ones, and those over the limit, are evicted.
            let now = self.clock.now();
            let mut targets = BTreeMap::new();
            let mut victims = Vec::new();
            for (position, entry) in self.sequences.lock().entries.values().enumerate() {
                entry.shared_state.allocator.lock().decay_requested_count();
                if entry.expires_at > now && position < MAX_SEQUENCES {
                    targets.insert(entry.last_request_region.region, entry.last_request_region);
                } else {
                    victims.push(entry.clone());
                }
            }

            for target in targets.into_values() {
                self.store.keep_awake(&self.target_with_current_epoch(target));
            }

            // Store their exact state first, so that their reserved values are not lost as a gap.
            self.persist_exact_sequence_values(victims.clone()).await;
            let mut table = self.sequences.lock();
            for SequenceEntry { shared_state: sequence, expires_at, .. } in victims {
                // A draw during the flush may have made a new reserve.
                if table.entries.get(&sequence.key).is_some_and(|entry| entry.expires_at == expires_at) {
                    table.entries.remove(&sequence.key);
                }
            }

            if table.entries.is_empty() {
                table.has_maintenance_task = false;
                return;
            }
        }
    }

    async fn flush_sequences_in_range(&self, range: &KeyRange) {
        let is_inside = |entry: &&SequenceEntry| range.contains(&entry.shared_state.key);
        let entries = Vec::from_iter(self.sequences.lock().entries.values().filter(is_inside).cloned());
        self.persist_exact_sequence_values(entries).await;
    }

    /// Stores the exact state of each sequence, so that its unused values leave no gap. Failures are only logged.
    async fn persist_exact_sequence_values(&self, entries: Vec<SequenceEntry>) {
        let deadline = self.clock.now() + FLUSH_TIMEOUT;
        let flush = |entry: SequenceEntry| async move {
            let context =
                self.background_request_context(self.target_with_current_epoch(entry.last_request_region), deadline);
            if let Err(error) = context.flush_sequence(&entry.shared_state).await {
                tracing::debug!(?error, "a sequence was not flushed");
            }
        };
        stream::iter(entries).for_each_concurrent(MAX_CONCURRENT_FLUSHES, flush).await;
    }

    fn may_keep_preallocated_values(&self, sequence: &Sequence) -> bool {
        !self.sequences.lock().ranges_barred_from_reserving.iter().any(|range| range.contains(&sequence.key))
    }

    /// Starts a refill if one is due and no write is under way.
    fn start_refill_if_due(self: &Arc<Self>, sequence: Arc<Sequence>, target: Target) {
        if !sequence.allocator.lock().needs_refill() {
            return;
        }
        let Ok(write_guard) = sequence.write_lock.clone().try_lock_owned() else { return };
        let keeps_reserve = self.may_keep_preallocated_values(&sequence);
        // No request waits for this refill.
        let needed_count = 0;
        let Some(write) = sequence.allocator.lock().plan_refill_write(needed_count, keeps_reserve) else { return };

        let inner = self.clone();
        self.spawner.spawn(Box::pin(async move {
            let context = inner.background_request_context(target, inner.clock.now() + DEFAULT_REQUEST_TIMEOUT);
            if let Err(error) = context.write_sequence(&sequence, write).await {
                tracing::debug!(?error, "the reserve of a sequence was not refilled");
            }
            drop(write_guard);
        }));
    }
}

impl RequestContext<'_> {
    pub(crate) async fn handle_sequence_request(
        &self,
        inner: &Arc<SharedServiceState>,
        request: SequenceRequest,
    ) -> Result<Reply, RegionError> {
        let (state, error) = match self.serve_sequence(inner, request).await {
            Ok(state) => (state, None),
            Err(SequenceError::Key(error)) => (None, Some(error)),
            Err(SequenceError::Region(error)) => return Err(error),
        };
        Ok(reply_with_body(Body::Sequence(SequenceResponse { state, error })))
    }

    pub(crate) async fn flush_sequences(&self, request: FlushSequencesRequest) -> Result<Reply, RegionError> {
        // Only the leader may answer.
        self.snapshot().await?;
        self.inner.flush_sequences_in_range(&request.range.unwrap_or_default().into()).await;
        Ok(reply_with_body(Body::FlushSequences(FlushSequencesResponse {})))
    }

    /// Serves a request from the sequence's reserve (values that are already committed as used), or else after a
    /// write that extends it. Returns `None` if the sequence was deleted.
    async fn serve_sequence(
        &self,
        inner: &Arc<SharedServiceState>,
        request: SequenceRequest,
    ) -> Result<Option<SequenceState>, SequenceError> {
        let (version, _) = self.read_sequence(&request.key).await?;
        let is_draw = request.count > 0 && request.give_back.is_none();
        let sequence = inner.get_or_insert_sequence(&request.key, self.addressed_region, is_draw);

        // The reserve counts only while the allocator's own commit is the key's newest version.
        let state = {
            let mut allocator = sequence.allocator.lock();
            allocator.record_requested_values(if is_draw { request.count } else { 0 });
            let is_valid = allocator.is_based_on_version(version) || inner.planted_bug.has(Planted::KeepStaleReserve);
            if is_valid { allocator.serve_from_reserve(&request) } else { None }
        };
        if let Some(state) = state {
            if state.count > 0 {
                inner.start_refill_if_due(sequence, self.addressed_region);
            }
            return Ok(Some(state));
        }

        // The write runs in a task of its own, so that the allocator learns its outcome even if this request is
        // cancelled.
        let inner = inner.clone();
        let target = self.addressed_region;
        let deadline = self.deadline;
        let mark = PathMark::now();
        let (sender, receiver) = oneshot::channel();
        let task = async move {
            inner.background_request_context(target, deadline).reload_and_serve_sequence(&sequence, &request).await
        };
        self.inner
            .spawner
            .spawn(critical_path::measure(0, task.boxed()).map(|outcome| _ = sender.send(outcome)).boxed());

        let _wait = waits::begin(WaitEvent::SyncRep);
        // The task's round trips count towards this request's latency.
        let (result, round_trips) =
            receiver.await.map_err(|_| RegionError::server_busy("a store that stops", BUSY_BACKOFF_MS))?;
        mark.record(round_trips);
        result
    }

    /// Serves a request for which the allocator is out of date or has too few values. Returns `None` if the sequence's
    /// key was deleted.
    async fn reload_and_serve_sequence(
        &self,
        sequence: &Sequence,
        request: &SequenceRequest,
    ) -> Result<Option<SequenceState>, SequenceError> {
        let _write_guard = self
            .await_with_deadline(WaitEvent::WriteInFlight, "waiting for a sequence", sequence.write_lock.lock())
            .await?;
        let definition = request.definition.unwrap_or_default();
        let (version, stored_value) = self.read_sequence(&sequence.key).await?;
        // A key without any version is a new sequence. One whose newest version has no value was deleted.
        let initial_value = (version == Timestamp::ZERO).then_some(Value { last: definition.first, called: false });
        let Some(stored_value) = stored_value.or(initial_value) else { return Ok(None) };
        if !sequence.allocator.lock().is_based_on_version(version) {
            sequence.allocator.lock().reset_to_stored_version(version, stored_value);
        }

        // Other draws may use up the values that a write has added.
        loop {
            let keeps_reserve = self.inner.may_keep_preallocated_values(sequence);
            let write = {
                let mut allocator = sequence.allocator.lock();
                if let Some(state) = allocator.serve_from_reserve(request) {
                    return Ok(Some(state));
                }
                allocator.set_definition(definition);
                allocator.plan_refill_write(request.count, keeps_reserve)
            };
            let write = write.ok_or_else(|| MvccError::corrupt(&sequence.key, "a sequence cannot be refilled"))?;
            self.write_sequence(sequence, write).await?;
        }
    }

    async fn flush_sequence(&self, sequence: &Sequence) -> Result<(), SequenceError> {
        let _write_guard = self
            .await_with_deadline(WaitEvent::WriteInFlight, "waiting for a sequence", sequence.write_lock.lock())
            .await?;
        let Some(write) = sequence.allocator.lock().plan_flush_write() else { return Ok(()) };
        self.write_sequence(sequence, write).await
    }

    /// Returns the newest version of a sequence's key. Fails at a lock, whose transaction may have committed.
    async fn read_sequence(&self, key: &Bytes) -> Result<(Timestamp, Option<Value>), SequenceError> {
        let snapshot = self.snapshot().await?;
        check_keys_in_region(&snapshot.region, [&key[..]])?;
        let reader = self.mvcc_reader(&snapshot);
        if let Some(lock) = reader.lock(key)? {
            return Err(SequenceError::Key(KeyError { kind: Some(key_error::Kind::Locked(lock.to_wire(key))) }));
        }

        let (version, bytes) = reader.newest_value(key)?;
        let decode = |bytes: Bytes| Value::decode(&bytes).ok_or_else(|| MvccError::corrupt(key, "not a sequence"));
        Ok((version, bytes.map(decode).transpose()?))
    }

    /// Commits `write` in one phase, and tells the allocator. The caller holds the sequence's write lock.
    async fn write_sequence(&self, sequence: &Sequence, write: SequenceWrite) -> Result<(), SequenceError> {
        debug_assert!(sequence.write_lock.try_lock().is_err(), "only one write of a sequence is under way");

        // The counter is taken before the timestamp, so that every read that it counts is older than the timestamp.
        let newest_reads = self.inner.concurrency.newest_read_tracker().process_id_and_read_count();
        let start_ts = self.fresh_timestamp().await?.0;

        // The write fails unless the key's newest version is still the one that the allocator knows.
        let mutation = Mutation {
            kind: MutationKind::Put.into(),
            key: sequence.key.clone(),
            value: write.value.encode(),
            // A `seen_ts` of 0 would stand for `start_ts`.
            seen_ts: write.expected_commit_ts.0.max(1),
            is_speculative: write.expected_commit_ts != Timestamp::ZERO,
            ..Mutation::default()
        };
        let request = PrewriteRequest {
            mutations: vec![mutation],
            primary: sequence.key.clone(),
            start_ts,
            try_one_pc: true,
            txn_size: 1,
            newest_reads,
            ..PrewriteRequest::default()
        };

        match Box::pin(self.prewrite(request)).await?.response.body {
            Some(Body::Prewrite(response)) if response.one_pc_commit_ts != 0 => {
                sequence.allocator.lock().on_write_committed(write, Timestamp(response.one_pc_commit_ts));
                Ok(())
            }
            Some(Body::Prewrite(mut response)) => Err(SequenceError::Key(response.errors.pop().unwrap_or_default())),
            _ => Err(MvccError::corrupt(&sequence.key, "a prewrite has no response").into()),
        }
    }
}
