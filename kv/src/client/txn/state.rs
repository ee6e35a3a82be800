//! The state that all handles of a transaction share.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use proto::{KeyRange, StoreId, Timestamp};
use raftstore::Instant;

use super::{active_timestamps::TimestampGuard, read_ts::LazyReadTs};
use crate::{
    Client, Error, WriteQuota,
    client::{
        commit::{gate::CommitGate, spill::state::SpillState},
        locks::{held_locks::HeldRowLocks, holders::LockHolder},
        routing::{ReadSource, stores::UntimestampedReadCounts},
        serializable::tracked_reads::TrackedReads,
        speculation::log::{SpeculationLog, SpeculativeRead},
        write::{
            buffer::{Buffer, BufferLookup},
            reinsert::ReinsertedKeys,
        },
    },
};

pub(crate) struct SharedTxnState {
    pub(crate) client: Client,
    pub(crate) start_ts: Timestamp,
    /// The timestamp of the transaction's first snapshot. It is `start_ts`, unless the snapshot was imported from
    /// another transaction or taken by `Txn::with_late_snapshot`.
    pub(super) first_snapshot_ts: AtomicU64,
    /// See `Txn::writer_id`.
    pub(super) writer_id: AtomicU64,
    /// The number of results of `Txn::next_serial` so far.
    pub(super) issued_serials: AtomicU64,
    pub(crate) commit_gate: CommitGate,
    pub(crate) untimestamped_read_counts_by_store: Arc<UntimestampedReadCounts>,
    pub(crate) started_at: Instant,
    pub(crate) read_only: bool,
    pub(crate) replica_read_mode: ReadSource,
    /// Whether the transaction may have read at a later snapshot than its first.
    pub(crate) has_renewed_snapshot: AtomicBool,
    /// See `Txn::record_read_under_locks`.
    pub(super) locks_before_reads: AtomicUsize,
    pub(crate) state: Mutex<MutableTxnState>,
    /// Ensures that only one batch of writes is spilled to the stores at a time.
    pub(crate) spill_mutex: tokio::sync::Mutex<()>,
    /// The other transaction of the same session, which runs a helper transaction for its advisory locks. Deadlock
    /// detection needs it, because neither transaction can release its locks while the other waits.
    pub(super) same_session_txn: OnceLock<PairedTxnId>,
    /// See `Txn::attach`.
    pub(super) caller_data: OnceLock<Box<dyn std::any::Any + Send + Sync>>,
    /// Protects the versions that the transaction may still read from garbage collection.
    pub(super) _ts_guard: TimestampGuard,
}

#[derive(Default)]
pub(crate) struct MutableTxnState {
    pub(crate) buffer: Buffer,
    pub(crate) locks: HeldRowLocks,
    /// The rows whose row locks must not be lost before all writes are prewritten. See `Txn::guard_rows`.
    pub(crate) keys_needing_lock_check: BTreeSet<Bytes>,
    /// Whether to verify the row locks of all written rows whenever a large transaction sends writes to the stores
    /// before its commit. Otherwise only the rows in `keys_needing_lock_check` are verified.
    pub(crate) verifies_locks_on_spill: bool,
    /// Set once the transaction has spilled, that is, sent writes to the stores before its commit.
    pub(crate) spill_state: Option<SpillState>,
    /// Whether the transaction has bulk-loaded keys below its own snapshot; see `Txn::load_at`.
    pub(crate) has_bulk_loaded: bool,
    /// The read set, while a serializable transaction is open.
    pub(crate) tracked_reads: Option<Box<TrackedReads>>,
    pub(crate) reinserted_keys: ReinsertedKeys,
    /// Whether `Txn::try_omit_insert_lock` has succeeded.
    pub(crate) has_unlocked_inserts: bool,
    pub(crate) speculative_read: Option<SpeculativeRead>,
    /// Set while a statement runs speculatively.
    pub(crate) speculative_statement_log: Option<Box<SpeculationLog>>,
    /// The snapshot of [`Client::begin_without_waiting`], or the timestamp from [`crate::Speculation::validate`]. It
    /// takes the place of the start timestamp in conflict checks, and as the lower bound of the commit timestamp.
    pub(crate) start_snapshot: Option<LazyReadTs>,
    /// The background release of the row locks, started when the transaction ended.
    pub(crate) background_lock_release: Option<LockRelease>,
    /// See `Txn::set_write_quota`.
    pub(crate) write_quota: Option<Arc<WriteQuota>>,
    pub(crate) has_ended: bool,
}

impl MutableTxnState {
    /// Returns the number of lock requests so far, with those that a speculation has deferred.
    pub(super) fn lock_request_count(&self) -> usize {
        self.locks.request_count() + self.speculative_statement_log.as_ref().map_or(0, |log| log.deferred_locks.len())
    }

    /// Looks `key` up in the transaction's in-memory writes. Ignores writes with a sequence number above `generation`.
    pub(crate) fn lookup_own_write(&self, key: &[u8], generation: u64) -> BufferLookup {
        match (self.buffer.lookup(key, generation), &self.spill_state) {
            (BufferLookup::Unknown, Some(spilled)) => spilled.lookup_in_flight_write(key, generation),
            (own_write, _) => own_write,
        }
    }

    /// Returns the in-memory writes to `range` in key order. Ignores those with a sequence number above `generation`.
    pub(crate) fn own_writes_in(&self, range: &KeyRange, generation: u64) -> Vec<(Bytes, BufferLookup)> {
        let buffered_writes = self.buffer.range(range, generation);
        let Some(batch) = self.spill_state.as_ref().and_then(SpillState::batch_in_flight) else {
            return buffered_writes.collect();
        };

        // The buffer's writes are newer than those of the batch that is being spilled, and replace them.
        let mut writes: BTreeMap<Bytes, BufferLookup> = batch.range(range, generation).collect();
        writes.extend(buffered_writes.filter(|(_, own_write)| *own_write != BufferLookup::Unknown));
        writes.into_iter().collect()
    }

    /// Returns the generation (sequence number) and value of the key's last write, if that write is still in memory.
    pub(crate) fn newest_write_of_key(&self, key: &[u8]) -> Option<(u64, Option<Bytes>)> {
        self.buffer.newest_write(key).or_else(|| self.spill_state.as_ref()?.batch_in_flight()?.newest_write(key))
    }

    /// Returns whether `range` has in-memory writes. Ignores those with a sequence number above `generation`.
    pub(crate) fn has_own_writes_in(&self, range: &KeyRange, generation: u64) -> bool {
        let mut buffers =
            std::iter::once(&self.buffer).chain(self.spill_state.as_ref().and_then(SpillState::batch_in_flight));
        buffers.any(|buffer| buffer.range(range, generation).next().is_some())
    }

    /// Adds rows to a serializable transaction's read set before their locks are released and stop protecting them.
    pub(crate) fn track_unlocked_rows_as_reads<'k>(&mut self, released: impl Iterator<Item = &'k Bytes>) {
        if let Some(reads) = &self.tracked_reads {
            reads.add_locked_rows(released);
        }
    }

    /// Calls [`WriteQuota::charge`] if the transaction has a quota.
    pub(crate) fn charge_write_quota(&self, bytes: impl FnOnce() -> usize) -> Result<(), Error> {
        self.write_quota.as_ref().map_or(Ok(()), |quota| quota.charge(bytes))
    }

    /// Returns the most that the writes so far can be charged. That includes the buffer, whose writes outlast a
    /// rollback to this point even if they are spilled later.
    pub(super) fn max_quota_charge(&self) -> u64 {
        let charged_bytes = self.write_quota.as_ref().map_or(0, |quota| quota.charged_bytes.load(Ordering::Relaxed));
        charged_bytes + self.buffer.size_bytes() as u64
    }

    /// Refunds the writes since [`Self::max_quota_charge`] returned `max_charge`.
    pub(super) fn refund_write_quota(&self, max_charge: u64) {
        if let Some(quota) = &self.write_quota {
            quota.charged_bytes.fetch_min(max_charge, Ordering::Relaxed);
        }
    }
}

impl LockHolder for SharedTxnState {
    fn lock_ttl(&self) -> Duration {
        let state = self.state.lock();
        let spilled_keys = state.spill_state.as_ref().map_or(0, SpillState::spilled_key_count);
        self.client.inner.config.lock_ttl_for_key_count(state.locks.request_count() + spilled_keys)
    }

    fn stores_with_row_locks(&self) -> BTreeSet<StoreId> {
        self.state.lock().locks.stores()
    }
}

impl SharedTxnState {
    /// Adds a scan of `range` at `read_ts` to a serializable transaction's read set; see [`TrackedReads::add_range`].
    pub(crate) fn record_range_read(&self, range: &KeyRange, read_ts: Timestamp) -> Result<(), Error> {
        match &mut self.state.lock().tracked_reads {
            Some(reads) => reads.add_range(range, Some(read_ts)),
            None => Ok(()),
        }
    }
}

/// A shared cell with the start timestamp of one of a session's two transactions: its SQL transaction, or the helper
/// transaction that queues for advisory locks. The other transaction reads it; see `Txn::pair_with`.
#[derive(Clone, Debug, Default)]
pub struct PairedTxnId(Arc<AtomicU64>);

impl PairedTxnId {
    /// Stores the start timestamp of the session's new transaction, or zero if it has none.
    pub fn set(&self, start_ts: Timestamp) {
        self.0.store(start_ts.0, Ordering::Relaxed);
    }

    pub(super) fn start_ts(&self) -> Timestamp {
        Timestamp(self.0.load(Ordering::Relaxed))
    }
}

/// A future that completes when the stores have released row locks, or have failed to answer. The release runs in a
/// background task, so the future need not be polled.
pub type LockRelease = Shared<BoxFuture<'static, ()>>;
