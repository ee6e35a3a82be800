//! What a transaction remembers of the writes that it has spilled, or is spilling.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use futures::{channel::oneshot, future::Shared};
use parking_lot::Mutex;
use proto::{KeyRange, Timestamp, wire::Mutation};

use crate::{
    Client, Error, SortedRun,
    client::{
        locks::held_locks::LockToVerify,
        write::buffer::{Buffer, BufferLookup},
    },
};

/// The state of a large transaction that has spilled: sent buffered writes to the stores as locks before its commit.
pub(crate) struct SpillState {
    pub(super) locks_guard: Arc<SpilledLocksGuard>,
    /// The sequence number of the last batch of writes sent to the stores. A rollback to a savepoint takes a number
    /// too.
    pub(super) last_batch_number: u64,
    /// The highest generation (write sequence number) that the writes sent to the stores can have.
    pub(super) max_spilled_generation: u64,
    /// The highest commit timestamp among the row versions that the transaction has locked and then written to the
    /// stores. It must commit above this timestamp.
    pub(super) max_locked_row_commit_ts: Timestamp,
    /// The batch of writes that is being sent to the stores.
    pub(super) batch_in_flight: Option<Arc<SpillBatch>>,
    /// Receives the result of the background task that sends `batch_in_flight`. Dropping the receiver stops the task.
    pub(super) batch_result_receiver: Option<Shared<oneshot::Receiver<Result<(), Error>>>>,
}

/// One batch ("part") of spilled writes. It is resent unchanged until all its locks are written.
#[derive(Default)]
pub(super) struct SpillBatch {
    /// Writes that were never buffered. A batch with these has nothing else.
    pub(super) sorted_writes: Option<Arc<SortedPart>>,
    pub(super) sequence_number: u64,
    pub(super) buffer: Buffer,
    pub(super) mutations: Vec<Mutation>,
    /// The keys of this batch that have in-memory row locks, each with whether its stored lock allows KEY SHARE. The
    /// row locks are released once the batch is written.
    pub(super) locked_keys: Vec<(Bytes, bool)>,
    /// The row locks that must stay held until this batch is written. They are verified afterwards.
    pub(super) locks_to_verify: Vec<LockToVerify>,
    pub(super) live_write_generations: Vec<u64>,
}

/// Owns the locks that a large transaction has written to the stores before its commit. If it is dropped before the
/// commit has succeeded, a background task determines the outcome and commits or rolls back the locks.
pub(super) struct SpilledLocksGuard {
    pub(super) client: Client,
    pub(super) start_ts: Timestamp,
    pub(super) started_at: raftstore::Instant,
    /// The total number of keys that the transaction has spilled to the stores.
    pub(super) spilled_key_count: AtomicUsize,
    pub(super) primary: Bytes,
    /// The lowest and the highest key sent to the stores for each index, by the index's key prefix. The client does not
    /// remember the single keys, so it commits or rolls back its locks by these ranges.
    pub(super) key_bounds_by_index_prefix: Mutex<BTreeMap<Bytes, (Bytes, Bytes)>>,
    /// Whether the primary lock has been written.
    pub(super) is_primary_written: AtomicBool,
    /// Whether another transaction has removed the primary lock.
    pub(super) is_primary_lost: AtomicBool,
    pub(super) is_resolved: AtomicBool,
    /// Whether the store that answered last has asked for small requests.
    pub(super) store_wants_small_requests: AtomicBool,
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

/// Sorted writes on their way to the stores; see `Txn::send_sorted`.
pub struct SortedPart {
    pub(super) sorted_writes: SortedRun,
    pub(super) conflict_check_ts: Timestamp,
    pub(super) generation: u64,
    pub(super) lock_order: LockOrder,
    /// The writes that no store has taken: all of them until the part is written.
    pub(super) unwritten_rows: Mutex<SortedRun>,
}

/// Whether sorted writes may lock keys behind one that another transaction has locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockOrder {
    /// They may, and their requests run in parallel.
    Any,
    /// All later keys are skipped. The caller can then wait for that key without a deadlock, if others lock in key
    /// order too.
    Ascending,
}
