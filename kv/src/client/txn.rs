//! A transaction as its user sees it: a snapshot to read from, a buffer to write to, and a commit.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;

use parking_lot::{Mutex, MutexGuard};
use proto::{KeyRange, StoreId, Timestamp};
use raftstore::Instant;

use super::{
    Client, RoundTrips, UntimestampedReadCounts,
    active_timestamps::TimestampGuard,
    buffer::{self, Buffer, BufferLookup, NEWEST_GENERATION},
    commit::spill::{SpillState, VisibleSpilledWrites},
    locks::{held_locks::HeldRowLocks, row_locks::LockRelease},
    read::{
        PointReadOptions,
        barrier::ReadBarrier,
        follower_read::ReadSource,
        index_lookup::IndexLookup,
        scan::{Scan, ScanOptions},
        snapshot::LazyReadTs,
        substitute::SubstituteSnapshot,
    },
    reinsert::ReinsertedKeys,
    serializable::{read_set::prefix_range, tracked_reads::TrackedReads},
    speculation::{NEWEST_TS, SpeculationLog, single_row::SpeculativeRead},
    undo_marks::UndoMark,
    write_quota::WriteQuota,
};
use crate::Error;

/// The source of a commit timestamp's lower bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CommitTsFloor {
    /// The lower bound is a timestamp fetched from PD at COMMIT. This orders the commit after all transactions that
    /// have finished before COMMIT. Meant for explicit transactions.
    #[default]
    Pd,
    /// The transaction's start timestamp is the lower bound, which saves a request to PD. Meant for an autocommit
    /// statement that has just fetched that timestamp.
    StartTs,
}

/// The upper bound of a commit timestamp: the time at which the gateway's lease on its cached catalog expires. The
/// bound moves if the lease is renewed during the commit.
#[derive(Clone)]
pub struct CommitBound(Arc<dyn Fn() -> Timestamp + Send + Sync>);

impl CommitBound {
    /// Creates a bound that can move. `now` returns its current value, which must not be zero. It is called before each
    /// prewrite, and once the commit timestamp is known.
    pub fn new(now: impl Fn() -> Timestamp + Send + Sync + 'static) -> Self {
        CommitBound(Arc::new(now))
    }

    /// Returns the bound's current value.
    pub fn now(&self) -> Timestamp {
        (self.0)()
    }
}

impl std::fmt::Debug for CommitBound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CommitBound({})", self.now())
    }
}

/// The options of a commit.
#[derive(Clone, Debug, Default)]
pub struct CommitOptions {
    /// The source of the commit timestamp's lower bound.
    pub floor: CommitTsFloor,
    /// The commit timestamp must be below this, or the commit is refused with [`Error::Fenced`].
    pub max_commit_ts: Option<CommitBound>,
}

/// A point that a transaction can roll back to ([`Txn::roll_back_to`]). While it is held, overwritten values are
/// retained.
#[derive(Clone, Debug)]
pub struct Savepoint {
    pub(crate) buffer_savepoint: buffer::BufferSavepoint,
    pub(crate) lock_request_count: usize,
    /// The most bytes that the writes before the savepoint take of the [`WriteQuota`].
    max_quota_charge: u64,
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

    fn start_ts(&self) -> Timestamp {
        Timestamp(self.0.load(Ordering::Relaxed))
    }
}

/// A savepoint for row locks only: the locks taken after it can be released. The default is the transaction's start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LockPlace(pub(super) usize);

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
    /// Counts the read and row lock requests sent through this handle, for EXPLAIN ANALYZE.
    pub(crate) round_trips: Option<RoundTrips>,
    /// If set, reads use this timestamp instead of the transaction's snapshot. Needed for bulk-loaded keys.
    pub(crate) substitute_snapshot: Option<Arc<SubstituteSnapshot>>,
    /// Lets this node's replicas answer the reads of one statement; see [`Txn::expect_reads`].
    pub(crate) read_barrier: Option<ReadBarrier>,
    /// Lets reads of index entries bring their rows; see [`Txn::with_index_lookup`].
    pub(crate) index_lookup: Option<Arc<IndexLookup>>,
}

pub(crate) struct SharedTxnState {
    pub(crate) client: Client,
    pub(crate) start_ts: Timestamp,
    /// The timestamp of the transaction's first snapshot. It is `start_ts`, unless the snapshot was imported from
    /// another transaction or taken by [`Txn::with_late_snapshot`].
    first_snapshot_ts: AtomicU64,
    /// See [`Txn::writer_id`].
    writer_id: AtomicU64,
    /// The number of results of [`Txn::next_serial`] so far.
    issued_serials: AtomicU64,
    pub(super) commit_gate: super::commit::gate::CommitGate,
    pub(super) untimestamped_read_counts_by_store: Arc<UntimestampedReadCounts>,
    pub(crate) started_at: Instant,
    read_only: bool,
    pub(super) replica_read_mode: ReadSource,
    /// Whether the transaction may have read at a later snapshot than its first.
    pub(super) has_renewed_snapshot: AtomicBool,
    pub(crate) state: Mutex<MutableTxnState>,
    /// Ensures that only one batch of writes is spilled to the stores at a time.
    pub(crate) spill_mutex: tokio::sync::Mutex<()>,
    /// The other transaction of the same session, which runs a helper transaction for its advisory locks. Deadlock
    /// detection needs it, because neither transaction can release its locks while the other waits.
    same_session_txn: OnceLock<PairedTxnId>,
    /// See [`Txn::attach`].
    pub(super) caller_data: OnceLock<Box<dyn std::any::Any + Send + Sync>>,
    /// Protects the versions that the transaction may still read from garbage collection.
    _ts_guard: TimestampGuard,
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
    /// Whether the transaction has bulk-loaded keys below its own snapshot; see [`Txn::load_at`].
    pub(crate) has_bulk_loaded: bool,
    /// The read set, while a serializable transaction is open.
    pub(crate) tracked_reads: Option<Box<TrackedReads>>,
    pub(crate) reinserted_keys: ReinsertedKeys,
    /// Whether [`Txn::try_omit_insert_lock`] has succeeded.
    pub(crate) has_unlocked_inserts: bool,
    pub(crate) speculative_read: Option<SpeculativeRead>,
    /// Set while a statement runs speculatively.
    pub(super) speculative_statement_log: Option<Box<SpeculationLog>>,
    /// The snapshot of [`Client::begin_without_waiting`], or the timestamp from [`super::Speculation::validate`]. It
    /// takes the place of the start timestamp in conflict checks, and as the lower bound of the commit timestamp.
    pub(crate) start_snapshot: Option<LazyReadTs>,
    /// The background release of the row locks, started when the transaction ended.
    pub(super) background_lock_release: Option<LockRelease>,
    /// See [`Txn::set_write_quota`].
    pub(super) write_quota: Option<Arc<WriteQuota>>,
    pub(crate) has_ended: bool,
}

impl MutableTxnState {
    /// Returns the number of lock requests so far, with those that a speculation has deferred.
    fn lock_request_count(&self) -> usize {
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
    fn has_own_writes_in(&self, range: &KeyRange, generation: u64) -> bool {
        let mut buffers =
            std::iter::once(&self.buffer).chain(self.spill_state.as_ref().and_then(SpillState::batch_in_flight));
        buffers.any(|buffer| buffer.range(range, generation).next().is_some())
    }

    /// Adds rows to a serializable transaction's read set before their locks are released and stop protecting them.
    fn track_unlocked_rows_as_reads<'k>(&mut self, released: impl Iterator<Item = &'k Bytes>) {
        if let Some(reads) = &self.tracked_reads {
            reads.add_locked_rows(released);
        }
    }
}

impl SharedTxnState {
    /// Returns how long the transaction's row locks live without a heartbeat.
    pub(crate) fn lock_ttl(&self) -> Duration {
        let state = self.state.lock();
        let spilled_keys = state.spill_state.as_ref().map_or(0, SpillState::spilled_key_count);
        self.client.inner.config.lock_ttl_for_key_count(state.locks.request_count() + spilled_keys)
    }

    /// Returns the stores that hold the transaction's row locks.
    pub(crate) fn stores_with_row_locks(&self) -> BTreeSet<StoreId> {
        self.state.lock().locks.stores()
    }

    /// Adds a scan of `range` at `read_ts` to a serializable transaction's read set; see [`TrackedReads::add_range`].
    pub(crate) fn record_range_read(&self, range: &KeyRange, read_ts: Timestamp) -> Result<(), Error> {
        match &mut self.state.lock().tracked_reads {
            Some(reads) => reads.add_range(range, Some(read_ts)),
            None => Ok(()),
        }
    }
}

impl Txn {
    /// Creates a read-write transaction. `read_counts` must be the result of a
    /// `Client::untimestamped_read_counts_by_store` call made before `start_ts` was requested. The commit needs it to
    /// be ordered after latest-version reads (`newest.rs`).
    pub(crate) fn new(client: Client, start_ts: Timestamp, read_counts: Arc<UntimestampedReadCounts>) -> Self {
        Self::with_start_ts(client, start_ts, Some(read_counts), ReadSource::Leader)
    }

    /// Creates a read-only transaction at a past timestamp.
    pub(crate) fn read_only_at(client: Client, start_ts: Timestamp, read_source: ReadSource) -> Self {
        Self::with_start_ts(client, start_ts, None, read_source)
    }

    /// Creates a transaction. It is read-only without `read_counts`, which only a commit needs.
    fn with_start_ts(
        client: Client,
        start_ts: Timestamp,
        read_counts: Option<Arc<UntimestampedReadCounts>>,
        read_source: ReadSource,
    ) -> Self {
        let started_at = client.inner.clock.now();
        let in_use = client.inner.active_timestamps.register(start_ts);
        let inner = Arc::new(SharedTxnState {
            client,
            start_ts,
            first_snapshot_ts: start_ts.0.into(),
            writer_id: start_ts.0.into(),
            issued_serials: AtomicU64::new(0),
            commit_gate: Default::default(),
            read_only: read_counts.is_none(),
            untimestamped_read_counts_by_store: read_counts.unwrap_or_default(),
            started_at,
            replica_read_mode: read_source,
            has_renewed_snapshot: AtomicBool::new(false),
            state: Mutex::default(),
            spill_mutex: tokio::sync::Mutex::default(),
            same_session_txn: OnceLock::new(),
            caller_data: OnceLock::new(),
            _ts_guard: in_use,
        });

        Txn {
            inner,
            snapshot: LazyReadTs::at(start_ts),
            statement_start: None,
            sees_all_own_writes: true,
            is_speculating: false,
            round_trips: None,
            substitute_snapshot: None,
            read_barrier: None,
            index_lookup: None,
        }
    }

    /// Makes a newly created transaction read at the older timestamp `ts`, to import another transaction's snapshot.
    pub(crate) fn with_imported_snapshot(mut self, ts: Timestamp) -> Self {
        if let Some(inner) = Arc::get_mut(&mut self.inner) {
            inner.first_snapshot_ts = ts.0.into();
            inner._ts_guard = inner.client.inner.active_timestamps.register(ts);
        }
        Txn { snapshot: LazyReadTs::at(ts), ..self }
    }

    /// Returns the timestamp of the transaction's first snapshot, normally [`Txn::start_ts`]. It differs if the
    /// snapshot was imported, taken late (`with_late_snapshot`), or replaced (`with_substitute`).
    pub fn first_snapshot(&self) -> Timestamp {
        match &self.substitute_snapshot {
            Some(substitute) => substitute.substitute_read_ts,
            None => Timestamp(self.inner.first_snapshot_ts.load(Ordering::Relaxed)),
        }
    }

    /// Takes the transaction's first snapshot now, instead of at `start_ts`, and returns a clone that reads at it. The
    /// transaction must not have read anything yet. Afterwards, do not read through older clones.
    pub async fn with_late_snapshot(&self) -> Result<Txn, Error> {
        self.inner.has_renewed_snapshot.store(true, Ordering::Relaxed);
        loop {
            let txn = Txn { snapshot: LazyReadTs::deferred(), ..self.clone() };
            let ts = txn.read_ts().await?;
            self.inner.first_snapshot_ts.store(ts.0, Ordering::Relaxed);
            // A serializable transaction tries again if the conflict tracker has already evicted writes concurrent with
            // `ts`.
            if self.inner.state.lock().tracked_reads.as_ref().is_none_or(|reads| reads.set_snapshot(ts)) {
                return Ok(txn);
            }
        }
    }

    /// Returns whether the transaction is a read-only one at a past timestamp.
    pub fn is_historical(&self) -> bool {
        self.inner.read_only
    }

    /// Returns whether the transaction records its reads, to validate them at commit.
    pub fn is_serializable(&self) -> bool {
        self.inner.state.lock().tracked_reads.is_some()
    }

    /// Returns whether the transaction is serializable and has read `key`, alone or in a range.
    pub fn has_read(&self, key: &Bytes) -> bool {
        self.inner.state.lock().tracked_reads.as_ref().is_some_and(|reads| reads.contains(key))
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

    /// Returns a handle of the same transaction with a new snapshot. The timestamp is fetched from PD on the first read
    /// through the handle or its clones.
    ///
    /// A serializable transaction uses this for constraint checks. Such reads are not validated at commit, so row locks
    /// must protect them.
    pub fn at_fresh_snapshot(&self) -> Txn {
        self.inner.has_renewed_snapshot.store(true, Ordering::Relaxed);
        let snapshot = match &mut self.inner.state.lock().speculative_statement_log {
            // A speculative statement reads the newest versions, without a timestamp. Its validation has to know
            // whether those reads follow a lock.
            Some(log) => {
                log.has_fresh_snapshot = true;
                log.wants_new_snapshot_after_lock |= !log.deferred_locks.is_empty();
                LazyReadTs::at(NEWEST_TS)
            }
            None => LazyReadTs::deferred(),
        };
        let is_speculating = snapshot.known_ts() == Some(NEWEST_TS);
        Txn { snapshot, is_speculating, read_barrier: None, ..self.clone() }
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

    /// The timestamp of this handle's snapshot.
    pub async fn read_ts(&self) -> Result<Timestamp, Error> {
        self.snapshot.get_or_fetch(&self.inner.client).await
    }

    /// The timestamp of this handle's snapshot, if it has been taken.
    pub fn read_ts_taken(&self) -> Option<Timestamp> {
        self.snapshot.known_ts()
    }

    /// Locks and returns the transaction's state. Fails with [`Error::Aborted`] if the transaction has ended.
    pub(crate) fn state(&self) -> Result<MutexGuard<'_, MutableTxnState>, Error> {
        let state = self.inner.state.lock();
        if state.has_ended { Err(Error::Aborted) } else { Ok(state) }
    }

    /// Registers the transaction for row lock keep-alives, before its first lock.
    pub(crate) fn start_lock_heartbeat(&self) {
        if self.inner.state.lock().locks.is_empty() {
            self.inner.client.start_lock_heartbeat(self.inner.start_ts, Arc::downgrade(&self.inner));
        }
    }

    /// Looks `key` up in the transaction's in-memory writes. Returns `Some(None)` for a delete, and `None` if there is
    /// no write. Unlike `get`, it does not see the writes that a large transaction has already moved to the stores.
    pub fn own(&self, key: &[u8]) -> Option<Option<Bytes>> {
        match self.inner.state.lock().lookup_own_write(key, self.visible_write_generation()) {
            BufferLookup::Value(value) => Some(Some(value)),
            BufferLookup::Gone => Some(None),
            BufferLookup::Unknown => None,
        }
    }

    /// Returns the value of `key` at this handle's snapshot, or the transaction's own uncommitted write of it.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let own_write = {
            let mut state = self.inner.state.lock();
            let own_write = state.lookup_own_write(key, self.visible_write_generation());
            // A serializable transaction validates only the reads that its own writes do not answer.
            if own_write == BufferLookup::Unknown && state.tracked_reads.is_some() {
                self.track_range(&mut state, &prefix_range(key))?;
            }
            own_write
        };

        match own_write {
            BufferLookup::Value(value) => Ok(Some(value)),
            BufferLookup::Gone => Ok(None),
            BufferLookup::Unknown => {
                let read_ts = self.read_ts().await?;
                self.round_trip_counting_client()
                    .read_at(Bytes::copy_from_slice(key), self.point_read_options(read_ts))
                    .await
            }
        }
    }

    /// Like `get`, for the only read that will use this snapshot. If the snapshot's timestamp has not been fetched from
    /// PD yet, this skips that request and reads the newest version.
    pub async fn get_alone(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        match self.own(key) {
            Some(value) => Ok(value),
            None if self.read_ts_taken().is_none() && !self.has_spilled() => {
                self.round_trip_counting_client().read_latest(key, self.usable_index_lookup()).await
            }
            None => self.get(key).await,
        }
    }

    /// Returns the options for a read at `ts` through this handle.
    pub(super) fn point_read_options(&self, ts: Timestamp) -> PointReadOptions<'_> {
        // A read barrier lets this node's followers answer, but only at the snapshot for which it was obtained.
        let barrier = self.follower_read_barrier(&self.inner.state.lock()).filter(|_| self.read_ts_taken() == Some(ts));
        PointReadOptions {
            ts,
            source: self.inner.replica_read_mode,
            barrier,
            own_spilled_writes: self.spilled_writes_filter(),
            speculating_txn: self.is_speculating().then_some(self),
            index_lookup: self.usable_index_lookup(),
            is_claimed: false,
        }
    }

    /// The values of several keys, in the order asked; regions are asked in parallel.
    pub async fn get_many(&self, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Error> {
        let own_writes: Vec<BufferLookup> = {
            let state = self.inner.state.lock();
            keys.iter().map(|key| state.lookup_own_write(key, self.visible_write_generation())).collect()
        };

        // The stores are asked for the keys without an own write, in key order and once each.
        let mut requested_keys: Vec<Bytes> = keys
            .iter()
            .zip(&own_writes)
            .filter(|(_, own_write)| **own_write == BufferLookup::Unknown)
            .map(|(key, _)| key.clone())
            .collect();
        requested_keys.sort_unstable();
        requested_keys.dedup();

        self.track_reads(&requested_keys)?;

        let pairs = if requested_keys.is_empty() {
            Vec::new()
        } else {
            self.round_trip_counting_client()
                .read_many(requested_keys, self.point_read_options(self.read_ts().await?))
                .await?
        };

        // If the keys were sorted and all exist, the answer already has the caller's order.
        if pairs.len() == keys.len() && pairs.iter().zip(keys).all(|(pair, key)| pair.key == *key) {
            return Ok(pairs.into_iter().map(|pair| Some(pair.value)).collect());
        }

        let stored_value =
            |key: &Bytes| pairs.binary_search_by(|pair| pair.key.cmp(key)).ok().map(|index| pairs[index].value.clone());
        let value = |(key, own_write)| match own_write {
            BufferLookup::Value(value) => Some(value),
            BufferLookup::Gone => None,
            BufferLookup::Unknown => stored_value(key),
        };
        Ok(keys.iter().zip(own_writes).map(value).collect())
    }

    /// Starts a scan of the snapshot, merged with the transaction's writes so far.
    pub fn scan(&self, options: ScanOptions) -> Scan {
        let (own_writes, is_serializable, mark) = {
            let state = self.inner.state.lock();
            let own_writes = state.own_writes_in(&options.range, self.visible_write_generation());
            // The mark pins the current point in the transaction's writes, so that the scan does not see later ones,
            // even if they are sent to the stores meanwhile.
            let mark = self.statement_start_mark().cloned().unwrap_or_else(|| state.buffer.create_undo_mark());
            (own_writes, state.tracked_reads.is_some(), mark)
        };

        let serializable_txn = is_serializable.then(|| self.inner.clone());
        let spill_view = VisibleSpilledWrites::new(self.inner.clone(), mark);
        let snapshot = (self.snapshot.clone(), self.inner.replica_read_mode);
        let client = self.round_trip_counting_client().into_owned();
        Scan::new(client, snapshot, options, own_writes, serializable_txn, spill_view).with_speculation(self)
    }

    /// Returns whether another node can scan on behalf of this transaction, with [`Client::begin_at`]. It cannot if the
    /// transaction reads from the nearest replicas or speculates, or if `range` has a fill source, which that node may
    /// not know yet.
    pub fn can_delegate_scans(&self, range: &KeyRange) -> bool {
        self.inner.replica_read_mode == ReadSource::Leader
            && !self.is_speculating()
            && !self.client().has_fill_source_in(range)
    }

    /// Prepares for another node to scan `range` at [`Txn::read_ts`]: takes the snapshot, and adds `range` to a
    /// serializable transaction's read set. That node sees none of this transaction's writes.
    pub async fn delegate_scan(&self, range: &KeyRange) -> Result<(), Error> {
        self.inner.record_range_read(range, self.read_ts().await?)
    }

    /// Starts a scan of the keys in `range` that were written or deleted between the snapshot of `earlier` and this
    /// transaction's. The scan returns no values, but the stores have to read the whole range.
    ///
    /// Keep `earlier` open during the scan, so that garbage collection does not remove the delete markers.
    pub async fn changed_since(&self, earlier: &Txn, range: KeyRange) -> Result<Scan, Error> {
        let scan = self.scan(ScanOptions { range, keys_only: true, ..ScanOptions::default() });
        Ok(scan.only_keys_changed_after(earlier.read_ts().await?))
    }

    /// Returns whether the transaction has writes to `range` in memory. A pushed-down scan would miss them, so the
    /// caller must use a plain scan. Spilled writes do not count, because the stores see them.
    pub fn has_writes_in(&self, range: &KeyRange) -> bool {
        self.inner.state.lock().has_own_writes_in(range, self.visible_write_generation())
    }

    /// Returns whether the transaction may have written a key in `range`. It can be a false positive if the transaction
    /// has spilled writes to the stores.
    pub fn may_have_written(&self, range: &KeyRange) -> bool {
        let state = self.inner.state.lock();
        state.has_own_writes_in(range, NEWEST_GENERATION)
            || state.spill_state.as_ref().is_some_and(|spilled| spilled.may_have_spilled_in(range))
    }

    /// Sets a key's value. The write is buffered until the commit.
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), Error> {
        self.write_to_buffer(|buffer| buffer.put(key.into(), value.into()))
    }

    /// Sets a key that must not exist yet. Fails with [`Error::AlreadyExists`] if this transaction has already set it.
    /// If another transaction has, the commit fails with that error.
    pub fn insert(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), Error> {
        let key = key.into();
        {
            let state = self.inner.state.lock();
            // The buffer's own duplicate check does not see the writes that are being spilled to the stores.
            if state.spill_state.is_some()
                && matches!(state.lookup_own_write(&key, NEWEST_GENERATION), BufferLookup::Value(_))
            {
                return Err(Error::AlreadyExists { key });
            }
        }

        self.write_to_buffer(|buffer| buffer.insert(key, value.into()))
    }

    /// Deletes a key. It is no error if the key does not exist.
    pub fn delete(&self, key: impl Into<Bytes>) -> Result<(), Error> {
        self.write_to_buffer(|buffer| buffer.delete(key.into()))
    }

    /// Sets a key that is only ever written together with another key, as an index entry is with its row. The other
    /// key's lock and conflict check protect both. So this key needs no lock, and other transactions' earlier writes of
    /// it cause no conflict.
    pub fn put_covered(&self, key: Bytes, value: Bytes) -> Result<(), Error> {
        self.write_to_buffer(|buffer| buffer.write_without_conflict_check(key, Some(value)))
    }

    /// Like [`Txn::put_covered`], for a piece of a value that may exceed the limit of the buffer. It does not count
    /// towards that limit, because the caller has the whole value in memory. Call [`Txn::make_room`] soon.
    pub fn put_chunk(&self, key: Bytes, value: Bytes) -> Result<(), Error> {
        self.write_to_buffer(|buffer| {
            buffer.exempt_from_limit(key.len() + value.len());
            buffer.write_without_conflict_check(key, Some(value))
        })
    }

    /// Deletes a key without a lock or conflict check of its own, such as an index entry; see [`Txn::put_covered`].
    pub fn delete_covered(&self, key: Bytes) -> Result<(), Error> {
        self.write_to_buffer(|buffer| buffer.write_without_conflict_check(key, None))
    }

    /// Deletes `key` because its row is moving; the caller writes the row under `new_key` next. Transactions that wait
    /// for the row can then follow it ([`Txn::follow_row`]). If `new_key` is `None`, they learn only that it has moved.
    pub fn delete_moved(&self, key: Bytes, new_key: Option<Bytes>) -> Result<(), Error> {
        self.write_to_buffer(|buffer| buffer.delete_for_primary_key_change(key, new_key))
    }

    /// Makes this transaction conflict with writers of the key, without changing it.
    pub fn lock(&self, key: impl Into<Bytes>) -> Result<(), Error> {
        self.write_to_buffer(|buffer| buffer.lock(key.into()))
    }

    /// Applies `change` to the write buffer. Fails if the transaction is read-only or has ended.
    pub(super) fn write_to_buffer(&self, change: impl FnOnce(&mut Buffer) -> Result<(), Error>) -> Result<(), Error> {
        let mut state = self.inner.state.lock();
        if self.inner.read_only {
            return Err(Error::BadTimestamp("a transaction at a timestamp of the past is read-only".into()));
        }
        if state.has_ended {
            return Err(Error::Aborted);
        }

        // Each write is attributed to its statement, so that a statement can tell its own changes from those of nested
        // ones.
        state.buffer.record_writing_statement(self.statement_start.as_ref());
        if self.is_for_private_keys() {
            state.buffer.with_txn_private_writes(change)
        } else {
            change(&mut state.buffer)
        }
    }

    /// Makes the commit verify that the row locks on `keys` were held until all writes were prewritten. The commit
    /// fails with [`Error::Conflict`] if a lock was lost or never taken. Keys that this transaction has inserted are
    /// exempt.
    ///
    /// Foreign keys need this. If the lock on a parent row is lost, another transaction can lock that row and insert a
    /// child without writing the parent, so there would be no write conflict.
    pub fn guard_rows(&self, keys: impl IntoIterator<Item = Bytes>) {
        let mut state = self.inner.state.lock();
        let state = &mut *state;
        // Skip rows that a large transaction has already sent to the stores. Their row locks were verified at that time
        // (`Txn::guard_spills`).
        let is_locked = |key: &Bytes| state.spill_state.is_none() || state.locks.commit_ts_at_lock(key).is_some();
        state
            .keys_needing_lock_check
            .extend(keys.into_iter().filter(|key| is_locked(key) && !state.buffer.is_inserted(key)));
    }

    /// Releases the locks on `keys`, for rows that turned out not to be needed. Locks taken before `place` stay held.
    pub fn unlock_rows(&self, keys: &[Bytes], place: LockPlace) {
        let released = {
            let mut state = self.inner.state.lock();
            // A speculative statement cannot give up single locks, so it is marked as failed, and will run again.
            _ = state.forbid_speculation();
            let released = state.locks.take_keys_requested_since(keys, place.0);
            state.track_unlocked_rows_as_reads(released.values().flatten());
            released
        };
        self.inner.client.release_rows_in_background(self.inner.start_ts, released);
    }

    /// Takes the row locks on `keys` out of the transaction, so that they can outlive it. They are held until the
    /// result is dropped or their TTL expires. The commit does not verify them, so no write may rely on them.
    pub fn detach_rows(&self, keys: &[Bytes]) -> DetachedRows {
        let rows = self.inner.state.lock().locks.take_keys_requested_since(keys, 0);
        DetachedRows {
            lock_release_client: self.inner.client.clone(),
            start_ts: self.inner.start_ts,
            locked_keys_by_store: rows,
        }
    }

    /// Returns a marker that separates the row locks taken so far from later ones, for [`Txn::unlock_rows`]. Unlike a
    /// savepoint, it cannot undo writes.
    pub fn lock_place(&self) -> LockPlace {
        LockPlace(self.inner.state.lock().lock_request_count())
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

    /// Creates a savepoint for [`Txn::roll_back_to`].
    pub fn savepoint(&self) -> Savepoint {
        let mut state = self.inner.state.lock();
        Savepoint {
            buffer_savepoint: state.buffer.savepoint(),
            lock_request_count: state.lock_request_count(),
            max_quota_charge: state.max_quota_charge(),
        }
    }

    /// Undoes the writes and releases the row locks since `savepoint`, which stays valid. The snapshot does not change.
    /// Rows whose writes were already sent to the stores (spilled) stay locked. An error ends the transaction.
    pub async fn roll_back_to(&self, savepoint: &Savepoint) -> Result<(), Error> {
        let has_spilled = {
            let mut state = self.inner.state.lock();
            state.buffer.roll_back_to(&savepoint.buffer_savepoint);
            state.refund_write_quota(savepoint.max_quota_charge);
            state.spill_state.is_some()
        };

        if has_spilled {
            self.roll_back_spilled(savepoint.buffer_savepoint.mark.generation()).await?;
        }

        // The locks are released last, once the writes that they protect are undone.
        self.restore_locks(LockPlace(savepoint.lock_request_count)).await;
        Ok(())
    }

    /// Releases the row locks taken since `place`, and restores the modes that the other locks had at that point.
    pub async fn restore_locks(&self, place: LockPlace) {
        let (released, downgrade) = {
            let mut state = self.inner.state.lock();
            // The locks that a speculative statement has only noted are counted after the requested ones.
            let deferred_count = place.0.saturating_sub(state.locks.request_count());
            if let Some(log) = &mut state.speculative_statement_log {
                log.truncate_locks(deferred_count);
            }

            let released = state.locks.take_locks_requested_since(place.0);
            let downgrade = state.locks.undo_upgrades_since(place.0);
            // A speculation that is undone has shown none of its rows.
            if !self.is_speculating {
                state.track_unlocked_rows_as_reads(
                    released.values().chain(downgrade.keys_by_store_and_mode.values()).flatten(),
                );
            }
            (released, downgrade)
        };
        self.inner.client.release_and_downgrade_locks(self.inner.start_ts, released, downgrade).await;
    }

    /// Returns the number of keys written so far.
    pub fn write_count(&self) -> usize {
        let state = self.inner.state.lock();
        state.buffer.len() + state.spill_state.as_ref().map_or(0, SpillState::spilled_key_count)
    }

    /// Returns the bytes of keys and values in the write buffer. Writes already sent to the stores (spilled) do not
    /// count.
    pub fn write_bytes(&self) -> usize {
        self.inner.state.lock().buffer.size_bytes()
    }
}

/// Row locks that were taken out of their transaction, and may outlive it. Dropping this value releases them.
pub struct DetachedRows {
    lock_release_client: Client,
    start_ts: Timestamp,
    locked_keys_by_store: BTreeMap<StoreId, Vec<Bytes>>,
}

impl Drop for DetachedRows {
    fn drop(&mut self) {
        self.lock_release_client
            .release_rows_in_background(self.start_ts, std::mem::take(&mut self.locked_keys_by_store));
    }
}
