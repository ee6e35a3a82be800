//! Prepared transactions: those whose outcome an outside coordinator decides later, through any client.
//!
//! ```text
//!   begin_prepare   spill the writes, and store the other row locks as durable ones; the locks still expire
//!                   (the caller stores the `PreparedTxn` where other clients can find it)
//!   finish          validate the reads, then give the primary lock an endless TTL: the transaction is prepared
//!   decide          commit or roll back the primary; the first decision stands
//!   resolve         end the other locks by range; whoever meets one does that too
//! ```
//!
//! A prepared transaction is a spilled one that cannot expire, so nearly nothing else has to know of it. Readers and
//! the change feed push it above their timestamp, caches and followers leave locked keys to the leader, and writers wait.
//! Garbage collection and the validation of other transactions pass it like readers.
//!
//! Its commit checks nothing, and so cannot fail. Whatever it relies on must therefore be locked, or be protected by the
//! caller: a serializable transaction's position is its commit, so no serializable writer may change
//! [`PreparedTxn::reads`] before that.
//!
//! Its locks are all that it consists of. So with [`PreparingTxn::locks`], a cluster that has the same committed rows
//! can prepare it too ([`Txn::begin_prepare_copy`]).

use std::{sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use proto::{
    KeyRange, Timestamp,
    wire::{CommitRequest, HeartbeatTxnRequest, LockRecord, Mutation, RowEnd, kv_request::Body, kv_response},
};

use super::{
    batches::InFlightSpill,
    state::{SpillBatch, SpillState},
};
use crate::{
    Client, Error, Txn,
    client::{
        commit::{gate::CommitGate, params::SerializableReads},
        locks::{held_locks::LockToVerify, resolver::TxnOutcome},
        routing::{Deadline, response_of, unexpected_key_error, unexpected_response_error},
        serializable::validate::ValidationParams,
        write::buffer::NEWEST_GENERATION,
    },
    concurrency::read_set::prefix_range,
    error::KeyErrorClass,
    storage::mvcc::{durable_row_lock, lock::PREPARED_TTL_MS},
};

/// Only the primary lock of a prepared transaction has this much time left.
const PREPARED_TXN_MIN_TTL: Duration = Duration::from_millis(PREPARED_TTL_MS / 2);

/// What any client needs to finish a prepared transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PreparedTxn {
    /// The start timestamp, which identifies the transaction.
    pub start_ts: Timestamp,
    /// The key whose record decides the outcome.
    pub primary: Bytes,
    /// Bounded key ranges that cover all locks.
    pub lock_ranges: Vec<KeyRange>,
    /// What the transaction has read, sorted and disjoint, if it is serializable and has writes.
    pub reads: Option<Vec<KeyRange>>,
}

impl PreparedTxn {
    /// Returns whether [`PreparedTxn::reads`] overlaps one of `ranges`.
    pub fn has_read_any(&self, ranges: &[KeyRange]) -> bool {
        let reads = self.reads.as_deref().unwrap_or_default();
        ranges.iter().any(|range| {
            let first_candidate = reads.partition_point(|read| !read.end.is_empty() && read.end <= range.start);
            reads.get(first_candidate).is_some_and(|read| read.intersect(range).is_some())
        })
    }
}

/// The state of a [`PreparedTxn`], according to its primary key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreparedState {
    /// Its client is between [`Txn::begin_prepare`] and [`PreparingTxn::finish`].
    Preparing,
    /// It waits for a decision.
    Prepared,
    /// It has committed at this timestamp, or with `None` was rolled back. A commit whose locks are all resolved may
    /// look like a rollback after garbage collection.
    Ended(Option<Timestamp>),
}

/// A transaction whose locks are stored, but still expire. Dropping it rolls it back.
pub struct PreparingTxn {
    txn_info: PreparedTxn,
    spill_state: SpillState,
    reads: SerializableReads,
    gate: CommitGate,
    locks: Option<Vec<Mutation>>,
    /// Whether another cluster has prepared it first.
    is_copy: bool,
}

/// Returns the mutation that stores the same lock in a transaction without savepoints or row locks in memory.
fn plain_lock(mutation: &Mutation) -> Mutation {
    Mutation {
        kind: mutation.kind,
        key: mutation.key.clone(),
        value: mutation.value.clone(),
        row_end: mutation.row_end.clone().map(|row_end| Box::new(RowEnd { generation: 0, ..*row_end })),
        allows_key_share: mutation.allows_key_share,
        ..Mutation::default()
    }
}

impl Txn {
    /// Returns key ranges that cover all writes so far. Those of buffered writes are single keys.
    pub fn written_ranges(&self) -> Vec<KeyRange> {
        let state = self.inner.state.lock();
        let everything = KeyRange::default();
        let buffered = state.buffer.range(&everything, NEWEST_GENERATION).map(|(key, _)| prefix_range(&key));
        buffered.chain(state.spill_state.iter().flat_map(|spilled| spilled.locks_guard.spilled_ranges())).collect()
    }

    /// Stores all writes and row locks, and also locks the key `name`. The transaction has ended, whatever the result.
    ///
    /// Fails like a commit, and with [`Error::TooLarge`] if shared row locks were so many that they were packed.
    pub fn begin_prepare(&self, name: Bytes) -> BoxFuture<'_, Result<PreparingTxn, Error>> {
        Box::pin(async move {
            let preparing = self.persist_writes_and_locks(name).await;
            self.rollback();
            preparing
        })
    }

    /// Writes the transaction's buffered writes, its row locks and a lock on the key `name` to the stores, so that they
    /// outlive this client.
    async fn persist_writes_and_locks(&self, name: Bytes) -> Result<PreparingTxn, Error> {
        if self.write_count() == 0 {
            // A serializable transaction without writes keeps the position of its snapshot, and ends here.
            let mut state = self.state()?;
            if let Some(reads) = state.tracked_reads.take() {
                reads.add_locked_rows(state.locks.locked_keys());
            }
        }

        self.lock(name)?;
        // The ranges come first, because the spill leaves only one range for each index.
        let lock_ranges = self.locked_key_ranges().await?;
        let mut locks = self.spill_at_once().await?;
        // The remaining row locks exist only in their leaders' memory, and must survive a restart too.
        if let Some((batch, guard)) = self.begin_durable_lock_batch()? {
            guard.prewrite_batch(&batch).await?;
            if let Some(locks) = &mut locks {
                locks.extend(batch.mutations.iter().map(plain_lock));
            }
        }

        let (spilled, tracked) = {
            let mut state = self.state()?;
            (state.spill_state.take().ok_or(Error::Aborted)?, state.tracked_reads.take())
        };
        let is_serializable = tracked.is_some();
        // No read is exempt from the validation, so the written and locked keys are not passed.
        let reads = SerializableReads::new(self, tracked, &[], &[]);

        let prepared = PreparedTxn {
            start_ts: self.start_ts(),
            primary: spilled.locks_guard.primary.clone(),
            lock_ranges,
            reads: is_serializable.then(|| reads.spans.clone()),
        };
        let gate = self.commit_gate().clone();
        Ok(PreparingTxn { txn_info: prepared, spill_state: spilled, reads, gate, locks, is_copy: false })
    }

    /// Spills the buffered writes. Returns them if they are the transaction's first to be spilled.
    async fn spill_at_once(&self) -> Result<Option<Vec<Mutation>>, Error> {
        self.state()?.forbid_speculation()?;
        let _spill_permit = self.inner.spill_mutex.lock().await;
        let batch = self.begin_next_spill_batch().await?;
        self.finish_spill_batch().await?;

        let first_batch = batch.filter(|(batch, _)| batch.sequence_number == 1);
        Ok(first_batch.map(|(batch, _)| batch.mutations.iter().map(plain_lock).collect()))
    }

    /// Like [`Txn::begin_prepare`], for a transaction without writes of its own. It takes on the `locks` and the `reads`
    /// of one that another cluster has prepared, and has validated.
    pub fn begin_prepare_copy(
        &self,
        name: Bytes,
        locks: Vec<Mutation>,
        reads: Option<Vec<KeyRange>>,
    ) -> BoxFuture<'_, Result<PreparingTxn, Error>> {
        Box::pin(async move {
            let stored = self.store_copied_locks(name, &locks).await;
            let spilled = stored.and_then(|()| self.state()?.spill_state.take().ok_or(Error::Aborted));
            let nothing_to_validate = SerializableReads::new(self, None, &[], &[]);
            self.rollback();

            let spill_state = spilled?;
            let guard = &spill_state.locks_guard;
            let primary = guard.primary.clone();
            Ok(PreparingTxn {
                txn_info: PreparedTxn {
                    start_ts: self.start_ts(),
                    primary,
                    lock_ranges: guard.spilled_ranges(),
                    reads,
                },
                spill_state,
                reads: nothing_to_validate,
                gate: self.commit_gate().clone(),
                locks: Some(locks),
                is_copy: true,
            })
        })
    }

    async fn store_copied_locks(&self, name: Bytes, locks: &[Mutation]) -> Result<(), Error> {
        self.lock(name)?;
        self.spill().await?;

        // The writes come first, because they would conflict with the transaction's own durable row locks.
        let (row_locks, writes): (Vec<_>, Vec<_>) = locks.iter().cloned().partition(durable_row_lock::is_lock_mutation);
        for mutations in [writes, row_locks].into_iter().filter(|mutations| !mutations.is_empty()) {
            self.state()?.spill_state.as_mut().ok_or(Error::Aborted)?.begin_batch_of(mutations, Vec::new());
            self.finish_spill_batch().await?;
        }
        Ok(())
    }

    /// Returns ranges that cover the written and the locked keys. Keys in memory get one range for each region, so that
    /// the regions between them are left alone.
    async fn locked_key_ranges(&self) -> Result<Vec<KeyRange>, Error> {
        let (mut keys, mut ranges) = {
            let state = self.state()?;
            let everything = KeyRange::default();
            let written = state.buffer.range(&everything, NEWEST_GENERATION).map(|(key, _)| key);
            let keys = Vec::from_iter(written.chain(state.locks.locked_keys().cloned()));
            (keys, Vec::from_iter(state.spill_state.iter().flat_map(|spilled| spilled.locks_guard.spilled_ranges())))
        };

        keys.sort_unstable();
        for (_, group) in self.client().group_by_region(keys, |key| key, self.client().new_operation_deadline()).await?
        {
            if let (Some(first), Some(last)) = (group.first(), group.last()) {
                ranges.push(KeyRange::new(first.clone(), prefix_range(last).end));
            }
        }
        Ok(ranges)
    }

    /// Returns the batch that makes the remaining row locks durable, if there are any. All writes must be spilled.
    fn begin_durable_lock_batch(&self) -> Result<Option<InFlightSpill>, Error> {
        let mut guard = self.state()?;
        let state = &mut *guard;
        let locks = &state.locks;
        let rows = Vec::from_iter(locks.locked_keys());
        // An anchor stands for many merged shared locks. Their keys are no longer known here, so they cannot be stored.
        if rows.iter().any(|row| locks.is_pack_anchor(row)) {
            let limit = self.inner.client.inner.config.spill_rows;
            return Err(Error::TooLarge(format!("a prepared transaction has at most {limit} shared row locks")));
        }

        let Some(spilled) = state.spill_state.as_mut().filter(|_| !rows.is_empty()) else { return Ok(None) };
        let mutation =
            |row: &&Bytes| Some(durable_row_lock::durable_lock_mutation(Bytes::clone(row), locks.mode(row)?));
        let mutations = Vec::from_iter(rows.iter().filter_map(mutation));
        let locks_to_verify = Vec::from_iter(rows.iter().map(|row| locks.lock_to_verify(row)));
        Ok(Some(spilled.begin_batch_of(mutations, locks_to_verify)))
    }
}

impl SpillState {
    /// Begins a batch of sorted `mutations` that were never buffered.
    fn begin_batch_of(&mut self, mutations: Vec<Mutation>, locks_to_verify: Vec<LockToVerify>) -> InFlightSpill {
        // A durable row lock is stored under a key of its own, which the final commit or rollback must cover.
        let stored_key = |mutation: &Mutation| {
            if durable_row_lock::is_lock_mutation(mutation) {
                return durable_row_lock::record_key(&mutation.key, &mutation.value, self.locks_guard.start_ts);
            }
            mutation.key.clone()
        };
        let stored_keys = Vec::from_iter(mutations.iter().map(stored_key));
        self.locks_guard.record_spilled_keys(stored_keys.iter().map(|key| &key[..]));

        let generation = self.max_spilled_generation;
        self.begin_batch(generation, SpillBatch { mutations, locks_to_verify, ..SpillBatch::default() })
    }
}

impl PreparingTxn {
    /// Returns the description with which the transaction can be finished.
    pub fn prepared(&self) -> &PreparedTxn {
        &self.txn_info
    }

    /// Returns the transaction's writes and row locks, or `None` if it had spilled some before it was prepared.
    pub fn locks(&self) -> Option<&[Mutation]> {
        self.locks.as_deref()
    }

    /// Makes the transaction prepared. Fails with [`Error::ReadConflict`] if its reads have changed or others are about
    /// to change them, and with [`Error::Aborted`] if its locks have expired. After [`Error::CommitUnknown`] it may be
    /// prepared, and after any other error it is not.
    pub fn finish(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let guard = &self.spill_state.locks_guard;
            let start_ts = self.txn_info.start_ts;
            let client = &guard.client;
            let primary = &guard.primary;

            if !self.reads.spans.is_empty() {
                let snapshot = self.reads.snapshot_ts;
                let commit_ts = client.timestamp().await?;
                let validation = ValidationParams {
                    start_ts,
                    snapshot_ts: snapshot,
                    commit_ts,
                    holds_locks: true,
                    may_push_prepared_txns: false,
                };
                client.validate_reads(&self.reads.spans, validation, client.new_operation_deadline()).await?;
            }

            // The endless TTL makes the transaction prepared, so it is set only after the validation.
            let request = || {
                Body::HeartbeatTxn(HeartbeatTxnRequest {
                    primary: primary.clone(),
                    start_ts: start_ts.0,
                    ttl_ms: PREPARED_TTL_MS,
                })
            };
            self.gate.pass()?;
            // Whoever sees a copy prepared relies on it, also if this call fails. Without the heartbeat its locks expire.
            guard.is_resolved.fetch_or(self.is_copy, Ordering::SeqCst);
            let result = client.call(primary, client.new_operation_deadline(), request).await;
            let (_, reply) = result.map_err(|error| Error::CommitUnknown(error.to_string()))?;
            match reply.response.body {
                Some(kv_response::Body::HeartbeatTxn(response)) if response.error.is_none() => {}
                Some(kv_response::Body::HeartbeatTxn(_)) => {
                    // An attempt whose response was lost may have succeeded, and a commit may have followed it.
                    let state = client.prepared_state(&self.txn_info).await;
                    let state = state.map_err(|error| Error::CommitUnknown(error.to_string()))?;
                    if !matches!(state, PreparedState::Prepared | PreparedState::Ended(Some(_))) {
                        return Err(Error::Aborted);
                    }
                }
                _ => return Err(unexpected_response_error("heartbeat")),
            }

            // From now on, dropping the guard must not roll the transaction back.
            guard.is_resolved.store(true, Ordering::SeqCst);
            Ok(())
        })
    }
}

impl Drop for PreparingTxn {
    fn drop(&mut self) {
        // The caller protects the reads of a prepared transaction, until `Client::resolve_prepared`.
        if let Some(tracked) = &self.reads.conflict_tracker_registration {
            tracked.unregister(None);
        }
    }
}

impl Client {
    /// Returns whether `txn` has committed above `ts`, or may still do so. One that has not ended is pushed above `ts`.
    pub fn may_commit_above<'a>(&'a self, txn: &'a PreparedTxn, ts: Timestamp) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let now = self.timestamp().await?;
            let rollback_if_absent = true;
            let deadline = self.new_operation_deadline();
            let status = self.check_txn_status(&txn.primary, txn.start_ts, now, Some(ts), rollback_if_absent, deadline);
            Ok(match status.await? {
                TxnOutcome::Committed(commit_ts) => commit_ts > ts,
                TxnOutcome::RolledBack => false,
                TxnOutcome::Alive(_) | TxnOutcome::Above | TxnOutcome::Absent => true,
            })
        })
    }

    /// Returns the state of `txn`. Rolls it back if its client has died before it was prepared.
    pub fn prepared_state<'a>(&'a self, txn: &'a PreparedTxn) -> BoxFuture<'a, Result<PreparedState, Error>> {
        Box::pin(async move {
            let now = self.timestamp().await?;
            let rollback_if_absent = true;
            let status = self
                .check_txn_status(
                    &txn.primary,
                    txn.start_ts,
                    now,
                    None,
                    rollback_if_absent,
                    self.new_operation_deadline(),
                )
                .await?;
            Ok(match status {
                TxnOutcome::Committed(commit_ts) => PreparedState::Ended(Some(commit_ts)),
                TxnOutcome::RolledBack => PreparedState::Ended(None),
                // Preparing gives the primary lock a practically endless TTL.
                TxnOutcome::Alive(time_left) if time_left > PREPARED_TXN_MIN_TTL => PreparedState::Prepared,
                TxnOutcome::Alive(_) | TxnOutcome::Above | TxnOutcome::Absent => PreparedState::Preparing,
            })
        })
    }

    /// Commits a prepared transaction, or rolls back one in any state, unless it has ended. Returns its outcome: the
    /// commit timestamp, or `None` for a rollback. Fails with [`Error::CommitUnknown`] if the primary does not answer.
    pub fn decide_prepared<'a>(
        &'a self,
        txn: &'a PreparedTxn,
        commits: bool,
    ) -> BoxFuture<'a, Result<Option<Timestamp>, Error>> {
        Box::pin(async move {
            let unknown = |error: Error| Error::CommitUnknown(error.to_string());
            if !commits {
                let outcome = self
                    .roll_back_primary(&txn.primary, txn.start_ts, self.new_operation_deadline())
                    .await
                    .map_err(unknown)?;
                let TxnOutcome::Committed(commit_ts) = outcome else { return Ok(None) };
                return Ok(Some(commit_ts));
            }

            let commit_ts = self.timestamp().await?;
            let request = || {
                Body::Commit(CommitRequest {
                    keys: vec![txn.primary.clone()],
                    start_ts: txn.start_ts.0,
                    commit_ts: commit_ts.0,
                    primary: txn.primary.clone(),
                    is_decided: false,
                })
            };
            let (_, reply) = self.call(&txn.primary, self.new_operation_deadline(), request).await.map_err(unknown)?;

            let response = response_of!(reply, Commit)?;
            match response.error.map(KeyErrorClass::from) {
                None => Ok(Some(Timestamp(response.commit_ts))),
                Some(KeyErrorClass::Error(Error::Aborted) | KeyErrorClass::TxnNotFound) => Ok(None),
                Some(refusal) => Err(unexpected_key_error(refusal)),
            }
        })
    }

    /// Applies the `outcome` of an ended transaction to all its locks. Idempotent.
    ///
    /// No node tracks the reads of a prepared transaction. So from this call on, no transaction is reordered before it.
    pub fn resolve_prepared<'a>(
        &'a self,
        txn: &'a PreparedTxn,
        outcome: Option<Timestamp>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if let Some(commit_ts) = outcome.filter(|_| txn.reads.is_some()) {
                self.inner.serializable_conflicts.mark_reads_unknown(commit_ts);
            }
            self.resolve_locks_in_ranges(txn.lock_ranges.clone(), txn.start_ts, outcome.unwrap_or_default()).await
        })
    }

    /// Returns whether the owner of `lock` is a prepared transaction.
    pub(in crate::client) fn is_prepared_lock<'a>(
        &'a self,
        lock: &'a LockRecord,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            // A prepared transaction has written all its locks ahead of the commit, which marks them as spilled.
            if !lock.spilled {
                return Ok(false);
            }
            let status = self.lock_owner_status(lock, None, deadline).await?;
            Ok(matches!(status, TxnOutcome::Alive(time_left) if time_left > PREPARED_TXN_MIN_TTL))
        })
    }

    /// If the owner of `lock` is a prepared transaction, pushes its commit above `ts` and returns true.
    pub(in crate::client) fn push_prepared_txn_commit_ts<'a>(
        &'a self,
        lock: &'a LockRecord,
        ts: Timestamp,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            if !self.is_prepared_lock(lock, deadline).await? {
                return Ok(false);
            }
            Ok(self.lock_owner_status(lock, Some(ts), deadline).await? == TxnOutcome::Above)
        })
    }
}
