//! The handle through which callers use a transaction, and what identifies the transaction.

use std::{
    any::Any,
    borrow::Cow,
    sync::{Arc, atomic::Ordering},
};

use parking_lot::MutexGuard;
use proto::Timestamp;

use super::{
    read_ts::LazyReadTs,
    state::{MutableTxnState, PairedTxnId, SharedTxnState},
    substitute::SubstituteSnapshot,
};
use crate::{
    Client, Error, ReadBarrier, RoundTrips,
    client::{read::statement_cache::IndexLookup, write::undo_marks::UndoMark},
};

/// A transaction. Shared by the parts of a query: cheap to clone, and all methods take `&self`.
///
/// Reads see a snapshot and the transaction's own writes. The snapshot is the one at [`Txn::start_ts`]; a handle from
/// [`Txn::at_fresh_snapshot`] has a later one. Writes are kept here until [`Txn::commit`]; nobody else sees anything of
/// a transaction that is dropped or rolled back.
///
/// A written row must not have changed since the transaction saw it: since `start_ts`, or since [`Txn::lock_rows`]
/// locked it. So a transaction with one snapshot has snapshot isolation (lost updates are refused, write skew is
/// allowed). One that takes a fresh snapshot for every statement and locks the rows it writes has PostgreSQL's READ
/// COMMITTED. A serializable one ([`Client::begin_serializable`]) also records its reads, to find its position in the
/// serial order.
///
/// | To | Call | In `client/` |
/// |---|---|---|
/// | choose a snapshot | [`Txn::at_fresh_snapshot`], [`Txn::with_late_snapshot`] | `txn/snapshot.rs` |
/// | read | [`Txn::get`], [`Txn::get_many`], [`Txn::scan`], [`Txn::scan_spans`] | `read/` |
/// | have reads validated | [`Txn::track_reads`], [`Txn::make_snapshot_safe`] | `serializable/` |
/// | write | [`Txn::put`], [`Txn::insert`], [`Txn::delete`] | `write/` |
/// | lock | [`Txn::lock_rows`], [`Txn::lock_first_free`], [`Txn::unlock_rows`] | `locks/` |
/// | run a statement | [`Txn::as_statement`], [`Txn::own_change`] | `txn/statement.rs` |
/// | undo | [`Txn::savepoint`], [`Txn::roll_back_to`] | `txn/savepoint.rs` |
/// | speculate | [`Txn::speculate`], [`Txn::defer_locks`], [`Txn::get_speculative`] | `speculation/` |
/// | outgrow memory | [`Txn::make_room`], [`Txn::send_sorted`] | `commit/spill/` |
/// | load in bulk | [`Txn::load_at`] | `load.rs` |
/// | end | [`Txn::commit`], [`Txn::rollback`], [`Txn::begin_prepare`] | `commit/` |
#[derive(Clone)]
pub struct Txn {
    pub(crate) inner: Arc<SharedTxnState>,
    pub(crate) snapshot: LazyReadTs,
    /// The start of the statement that this clone of the transaction was made for, if any. The statement does not see
    /// later writes, unless `sees_all_own_writes` is set.
    pub(crate) statement_start: Option<UndoMark>,
    /// Whether reads also see the writes made since the current statement began.
    pub(crate) sees_all_own_writes: bool,
    /// See [`Txn::is_speculating`].
    pub(crate) is_speculating: bool,
    /// The number of the transaction's lock requests that precede this handle's snapshot.
    pub(crate) locks_before_snapshot: u32,
    /// Counts the read and row lock requests sent through this handle, for EXPLAIN ANALYZE.
    pub(crate) round_trips: Option<RoundTrips>,
    /// If set, reads use this timestamp instead of the transaction's snapshot. Needed for bulk-loaded keys.
    pub(crate) substitute_snapshot: Option<Arc<SubstituteSnapshot>>,
    /// Lets this node's replicas answer the reads of one statement; see [`Txn::expect_reads`].
    pub(crate) read_barrier: Option<ReadBarrier>,
    /// Lets reads of index entries bring their rows; see [`Txn::with_index_lookup`].
    pub(crate) index_lookup: Option<Arc<IndexLookup>>,
}

impl Txn {
    /// Returns whether the transaction is a read-only one at a past timestamp.
    pub fn is_historical(&self) -> bool {
        self.inner.read_only
    }

    /// Returns the start timestamp, which identifies the transaction.
    pub fn start_ts(&self) -> Timestamp {
        self.inner.start_ts
    }

    /// Links this transaction to `paired_txn`, another transaction of the same session. Deadlock detection then knows
    /// that `paired_txn` cannot release its locks while this transaction waits. Only the first call has an effect.
    pub fn pair_with(&self, paired_txn: &PairedTxnId) {
        let _ = self.inner.same_session_txn.set(paired_txn.clone());
    }

    /// Returns the start timestamp of the same session's other transaction (see `pair_with`), or zero if there is none.
    pub(crate) fn same_session_txn_start_ts(&self) -> Timestamp {
        self.inner.same_session_txn.get().map(PairedTxnId::start_ts).unwrap_or_default()
    }

    /// Returns the transaction's client.
    pub fn client(&self) -> &Client {
        &self.inner.client
    }

    /// Returns a clone of the transaction that counts its read and row lock requests in `trips`, for EXPLAIN ANALYZE.
    pub fn counting(&self, trips: &RoundTrips) -> Txn {
        Txn { round_trips: Some(trips.clone()), ..self.clone() }
    }

    /// Returns the client to use for reads and row locks. Under EXPLAIN ANALYZE, it counts its requests in
    /// `round_trips`.
    pub(crate) fn round_trip_counting_client(&self) -> Cow<'_, Client> {
        match &self.round_trips {
            None => Cow::Borrowed(&self.inner.client),
            trips => Cow::Owned(Client { round_trips: trips.clone(), ..self.inner.client.clone() }),
        }
    }

    /// Locks and returns the transaction's state. Fails with [`Error::Aborted`] if the transaction has ended.
    pub(crate) fn state(&self) -> Result<MutexGuard<'_, MutableTxnState>, Error> {
        let state = self.inner.state.lock();
        if state.has_ended { Err(Error::Aborted) } else { Ok(state) }
    }

    /// Returns the number by which the caller marks the values that it writes now. It is the start timestamp, unless
    /// [`Txn::set_writer_id`] has changed it.
    pub fn writer_id(&self) -> u64 {
        self.inner.writer_id.load(Ordering::Relaxed)
    }

    /// Sets the [`Txn::writer_id`] of all handles of the transaction.
    pub fn set_writer_id(&self, id: u64) {
        self.inner.writer_id.store(id, Ordering::Relaxed);
    }

    /// Returns a [`Txn::writer_id`] for a new subtransaction. It differs from the start timestamp in its highest bits.
    pub fn new_writer_id(&self) -> u64 {
        let number = self.next_serial() + 1;
        self.inner.start_ts.0 ^ number.reverse_bits()
    }

    /// Returns a number that no other call in this transaction returns. With the start timestamp it is unique in the
    /// cluster.
    pub fn next_serial(&self) -> u64 {
        self.inner.issued_serials.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the value that the caller has attached to the transaction, if it has this type.
    pub fn attachment<T: Any>(&self) -> Option<&T> {
        self.inner.caller_data.get()?.downcast_ref()
    }

    /// Attaches a value to all handles of the transaction. Only the first call has an effect.
    pub fn attach<T: Any + Send + Sync>(&self, value: T) {
        let _ = self.inner.caller_data.set(Box::new(value));
    }
}
