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
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use proto::{
    KeyRange, StoreId, Timestamp,
    wire::{Mutation, RowLockMode, RowLockPlace},
};
use raftstore::Instant;

use crate::{Error, planted::Planted};

use super::{
    Client, KnownReads, RoundTrips,
    buffer::{self, Buffer, NEWEST, Own},
    commit::{self, CommitJob, Reads},
    held::{Downgrade, HeldRows, Proof},
    in_use::Use,
    marks::Mark,
    near::Source,
    read::At,
    reinsert::Reinsertions,
    row_locks::LockRelease,
    scan::{Scan, ScanOptions},
    snapshot::Snapshot,
    speculation::SpeculativeRead,
    spill::{Spilled, Spills},
    substitute::SubstituteSnapshot,
    tracked_reads::TrackedReads,
};

/// Shared keys up to which a commit tries one round. If that fails, their locks are checked a second time.
const MAX_EARLY_PROOFS: usize = 64;

/// What bounds a commit timestamp from below.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Floor {
    /// A timestamp taken at COMMIT: the commit follows, in timestamp order, everything acknowledged before it
    /// was asked for. For explicit transactions.
    #[default]
    Pd,
    /// The transaction's own start: it was taken within the one statement that is committed.
    StartTs,
}

/// Up to where a commit may go: the end of a lease, which can be renewed while the commit is under way.
#[derive(Clone)]
pub struct CommitBound(Arc<dyn Fn() -> Timestamp + Send + Sync>);

impl CommitBound {
    /// `now` says the bound of this moment; not zero. It is asked before each prewrite, and when the commit timestamp is known.
    pub fn new(now: impl Fn() -> Timestamp + Send + Sync + 'static) -> Self {
        CommitBound(Arc::new(now))
    }
    pub(crate) fn now(&self) -> Timestamp {
        (self.0)()
    }
}

impl std::fmt::Debug for CommitBound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CommitBound({})", self.now())
    }
}

/// How to commit.
#[derive(Clone, Debug, Default)]
pub struct CommitOptions {
    /// What bounds the commit timestamp from below.
    pub floor: Floor,
    /// The commit timestamp must be below this, or the commit is refused with [`Error::Fenced`].
    pub max_commit_ts: Option<CommitBound>,
}

/// A place in a transaction to which it can go back ([`Txn::roll_back_to`]). While it is held, what is overwritten is kept.
#[derive(Clone, Debug)]
pub struct Savepoint {
    pub(crate) writes: buffer::Place,
    pub(crate) locks: usize,
}

/// The name of a transaction that comes and goes; its clones are one.
#[derive(Clone, Debug, Default)]
pub struct Twin(Arc<AtomicU64>);

impl Twin {
    /// It is this one now; zero: none.
    pub fn set(&self, start_ts: Timestamp) {
        self.0.store(start_ts.0, Ordering::Relaxed);
    }
    fn get(&self) -> Timestamp {
        Timestamp(self.0.load(Ordering::Relaxed))
    }
}

/// A place in a transaction's row locks. The default is the place before all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LockPlace(usize);

/// A transaction. Shared by the parts of a query: cheap to clone, and all methods take `&self`.
///
/// Reads see a snapshot and the transaction's own writes. The snapshot is the one at [`Txn::start_ts`]; a handle from
/// [`Txn::at_fresh_snapshot`] has a later one. Writes are kept here until [`Txn::commit`]; nobody else sees anything of a
/// transaction that is dropped or rolled back.
///
/// A row that it writes must not have changed since it was seen: since `start_ts`, or, if [`Txn::lock_rows`] has locked it,
/// since then. A serializable one ([`Client::begin_serializable`]) also keeps what it has read, to find its place in the
/// serial order. So a transaction with one snapshot has snapshot isolation (lost updates are refused, write
/// skew is allowed), and one with a fresh one for every statement that locks what it writes is PostgreSQL's READ COMMITTED.
#[derive(Clone)]
pub struct Txn {
    pub(crate) inner: Arc<Inner>,
    pub(crate) snapshot: Snapshot,
    /// Where the handle's statement began.
    pub(crate) statement: Option<Mark>,
    /// It also reads what was written since.
    pub(crate) reads_newest: bool,
    /// Counts the reads and row locks of this handle.
    pub(crate) trips: Option<RoundTrips>,
    /// What stands for the first snapshot in this handle.
    pub(crate) substitute: Option<Arc<SubstituteSnapshot>>,
}

pub(crate) struct Inner {
    pub(crate) client: Client,
    pub(crate) start_ts: Timestamp,
    /// `start_ts`, the older timestamp of an imported snapshot, or the later one of [`Txn::with_late_snapshot`].
    first_snapshot: AtomicU64,
    known: Arc<KnownReads>,
    pub(crate) begun: Instant,
    read_only: bool,
    from: Source,
    /// Something may have been read at a later snapshot than the first.
    pub(super) renewed: AtomicBool,
    pub(crate) state: Mutex<State>,
    /// One part is spilled at a time.
    pub(crate) spilling: tokio::sync::Mutex<()>,
    /// Another transaction of the same caller.
    twin: OnceLock<Twin>,
    /// What it may still read stays.
    _in_use: Use,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) buffer: Buffer,
    pub(crate) locks: HeldRows,
    /// Rows whose locks must have stood until the writes stand, whether they are written or not.
    pub(crate) guarded: BTreeSet<Bytes>,
    /// Rows are guarded when they are spilled.
    pub(crate) guard_spills: bool,
    /// What the stores have of its writes.
    pub(crate) spilled: Option<Spilled>,
    /// Of a serializable transaction that has not ended.
    pub(crate) reads: Option<Box<TrackedReads>>,
    pub(crate) reinserted: Reinsertions,
    pub(crate) speculative: Option<SpeculativeRead>,
    /// The release of its row locks that its end has begun.
    release: Option<LockRelease>,
    pub(crate) ended: bool,
}

impl State {
    /// What it has written of a key up to a generation, as far as the stores do not have it alone.
    pub(crate) fn own(&self, key: &[u8], generation: u64) -> Own {
        match (self.buffer.own(key, generation), &self.spilled) {
            (Own::Unknown, Some(spilled)) => spilled.own(key, generation),
            (own, _) => own,
        }
    }

    /// The same for a range, in the order of keys.
    pub(crate) fn own_in(&self, range: &KeyRange, generation: u64) -> Vec<(Bytes, Own)> {
        let here = self.buffer.range(range, generation);
        match self.spilled.as_ref().and_then(Spilled::leaving) {
            None => here.collect(),
            Some(leaving) => {
                let mut all: BTreeMap<Bytes, Own> = leaving.range(range, generation).collect();
                all.extend(here.filter(|(_, own)| *own != Own::Unknown));
                all.into_iter().collect()
            }
        }
    }

    /// The generation of the key's last change and the value that it has left, unless the stores have it alone.
    pub(crate) fn newest_write(&self, key: &[u8]) -> Option<(u64, Option<Bytes>)> {
        self.buffer.newest_write(key).or_else(|| self.spilled.as_ref()?.leaving()?.newest_write(key))
    }

    /// Whether [`State::own_in`] would find a write.
    fn has_own_in(&self, range: &KeyRange, generation: u64) -> bool {
        let mut buffers = std::iter::once(&self.buffer).chain(self.spilled.as_ref().and_then(Spilled::leaving));
        buffers.any(|buffer| buffer.range(range, generation).next().is_some())
    }

    /// Rows were read under locks that are given up.
    fn have_read<'k>(&mut self, released: impl Iterator<Item = &'k Bytes>) {
        if let Some(reads) = &self.reads {
            reads.add_locked(released);
        }
    }
}

impl Inner {
    /// How long its row locks live without a heartbeat.
    pub(crate) fn lock_ttl(&self) -> Duration {
        let state = self.state.lock();
        self.client.inner.config.lock_ttl_for(state.locks.count() + state.spilled.as_ref().map_or(0, Spilled::writes))
    }

    /// Stores that keep row locks for it.
    pub(crate) fn lock_stores(&self) -> BTreeSet<StoreId> {
        self.state.lock().locks.stores()
    }

    /// A range was scanned at `read_ts`; see [`TrackedReads::add`].
    pub(crate) fn has_read(&self, range: &KeyRange, read_ts: Timestamp) -> Result<(), Error> {
        self.state.lock().reads.as_mut().map_or(Ok(()), |reads| reads.add(range, Some(read_ts)))
    }
}

impl Txn {
    /// `known` before `start_ts` was asked for.
    pub(crate) fn new(client: Client, start_ts: Timestamp, known: Arc<KnownReads>) -> Self {
        Self::begun(client, start_ts, Some(known), Source::Leader)
    }

    /// Of the past, and read-only.
    pub(crate) fn reading(client: Client, start_ts: Timestamp, from: Source) -> Self {
        Self::begun(client, start_ts, None, from)
    }

    fn begun(client: Client, start_ts: Timestamp, writes: Option<Arc<KnownReads>>, from: Source) -> Self {
        let begun = client.inner.clock.now();
        let (renewed, state) = (AtomicBool::new(false), Mutex::default());
        let in_use = client.inner.in_use.begin(start_ts);
        let (spilling, twin) = (tokio::sync::Mutex::default(), OnceLock::new());
        let (read_only, known) = (writes.is_none(), writes.unwrap_or_default());
        let inner = Arc::new(Inner {
            client,
            start_ts,
            first_snapshot: start_ts.0.into(),
            known,
            begun,
            read_only,
            from,
            renewed,
            state,
            spilling,
            twin,
            _in_use: in_use,
        });
        Txn {
            inner,
            snapshot: Snapshot::at(start_ts),
            statement: None,
            reads_newest: true,
            trips: None,
            substitute: None,
        }
    }

    /// The same new transaction with an older snapshot.
    pub(crate) fn with_snapshot(mut self, ts: Timestamp) -> Self {
        if let Some(inner) = Arc::get_mut(&mut self.inner) {
            inner.first_snapshot = ts.0.into();
            inner._in_use = inner.client.inner.in_use.begin(ts);
        }
        Txn { snapshot: Snapshot::at(ts), ..self }
    }

    /// The timestamp of its first snapshot: [`Txn::start_ts`], unless the snapshot is another transaction's, was taken late,
    /// or has a substitute in this handle.
    pub fn first_snapshot(&self) -> Timestamp {
        self.substitute.as_ref().map_or(Timestamp(self.inner.first_snapshot.load(Ordering::Relaxed)), |other| other.ts)
    }

    /// Takes the first snapshot now, for a transaction that has read nothing so far. Older handles must not read afterwards.
    pub async fn with_late_snapshot(&self) -> Result<Txn, Error> {
        self.inner.renewed.store(true, Ordering::Relaxed);
        loop {
            let late = Txn { snapshot: Snapshot::fresh(), ..self.clone() };
            let ts = late.read_ts().await?;
            self.inner.first_snapshot.store(ts.0, Ordering::Relaxed);
            if self.inner.state.lock().reads.as_ref().is_none_or(|reads| reads.set_snapshot(ts)) {
                return Ok(late);
            }
        }
    }

    /// Whether it reads at a timestamp of the past, and cannot write.
    pub fn is_historical(&self) -> bool {
        self.inner.read_only
    }

    /// Whether it records its reads, to validate them at its commit.
    pub fn is_serializable(&self) -> bool {
        self.inner.state.lock().reads.is_some()
    }

    /// Whether it is serializable and has read `key`, or a range with it.
    pub fn has_read(&self, key: &Bytes) -> bool {
        self.inner.state.lock().reads.as_ref().is_some_and(|reads| reads.contains(key))
    }

    /// What names the transaction.
    pub fn start_ts(&self) -> Timestamp {
        self.inner.start_ts
    }

    /// While it waits for locks, the transaction that is named there then, one of the same caller, does not go on: so deadlocks over
    /// locks of both are found. Said once.
    pub fn pair_with(&self, twin: &Twin) {
        let _ = self.inner.twin.set(twin.clone());
    }

    /// Zero: there is none.
    pub(crate) fn twin(&self) -> Timestamp {
        self.inner.twin.get().map(Twin::get).unwrap_or_default()
    }

    /// The client it belongs to.
    pub fn client(&self) -> &Client {
        &self.inner.client
    }

    /// The same transaction with another snapshot: what is committed when something is first read through the handle and its
    /// clones; only then PD is asked. In a serializable transaction it is for constraints: such reads are not validated, so locks must
    /// keep them true.
    pub fn at_fresh_snapshot(&self) -> Txn {
        self.inner.renewed.store(true, Ordering::Relaxed);
        Txn { snapshot: Snapshot::fresh(), ..self.clone() }
    }

    /// A handle with the same snapshot, whose reads and row locks are counted in `trips`.
    pub fn counting(&self, trips: &RoundTrips) -> Txn {
        Txn { trips: Some(trips.clone()), ..self.clone() }
    }

    /// The client for this handle's reads and row locks.
    pub(crate) fn asking(&self) -> Cow<'_, Client> {
        match &self.trips {
            None => Cow::Borrowed(&self.inner.client),
            trips => Cow::Owned(Client { trips: trips.clone(), ..self.inner.client.clone() }),
        }
    }

    /// The timestamp of this handle's snapshot.
    pub async fn read_ts(&self) -> Result<Timestamp, Error> {
        self.snapshot.get(&self.inner.client).await
    }

    /// The timestamp of this handle's snapshot, if it has been taken.
    pub fn read_ts_taken(&self) -> Option<Timestamp> {
        self.snapshot.taken()
    }

    /// What it has written and locked. [`Error::Aborted`] when it has ended.
    pub(crate) fn state(&self) -> Result<MutexGuard<'_, State>, Error> {
        let state = self.inner.state.lock();
        if state.ended { Err(Error::Aborted) } else { Ok(state) }
    }

    /// Its row locks stay while it is open.
    pub(crate) fn keep_alive(&self) {
        if self.inner.state.lock().locks.is_empty() {
            self.inner.client.keep_rows(self.inner.start_ts, Arc::downgrade(&self.inner));
        }
    }

    /// What this transaction itself has made of a key: `Some(None)` when it has removed it, `None` when it has not written it, or
    /// has spilled the write: then a read has it.
    pub fn own(&self, key: &[u8]) -> Option<Option<Bytes>> {
        match self.inner.state.lock().own(key, self.generation()) {
            Own::Value(value) => Some(Some(value)),
            Own::Gone => Some(None),
            Own::Unknown => None,
        }
    }

    /// The value of a key.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let own = {
            let mut state = self.inner.state.lock();
            let own = state.own(key, self.generation());
            if let (Own::Unknown, Some(reads)) = (&own, &mut state.reads) {
                reads.add_key(key, self.read_ts_taken())?;
            }
            own
        };
        match own {
            Own::Value(value) => Ok(Some(value)),
            Own::Gone => Ok(None),
            Own::Unknown => {
                let read_ts = self.read_ts().await?;
                self.asking().read_at(Bytes::copy_from_slice(key), self.at(read_ts)).await
            }
        }
    }

    /// The value of a key when nothing else is read from this handle's snapshot: as it is now, if the snapshot has not been taken.
    /// PD is not asked then.
    pub async fn get_alone(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        match self.own(key) {
            Some(value) => Ok(value),
            None if self.read_ts_taken().is_none() && !self.has_spilled() => self.asking().read_latest(key).await,
            None => self.get(key).await,
        }
    }

    pub(super) fn at(&self, ts: Timestamp) -> At {
        At { ts, from: self.inner.from, own: self.own_writes() }
    }

    /// The values of several keys, in the order asked; regions are asked in parallel.
    pub async fn get_many(&self, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Error> {
        let own: Vec<Own> = {
            let state = self.inner.state.lock();
            keys.iter().map(|key| state.own(key, self.generation())).collect()
        };
        let mut ask: Vec<Bytes> =
            keys.iter().zip(&own).filter(|(_, own)| **own == Own::Unknown).map(|(key, _)| key.clone()).collect();
        ask.sort_unstable();
        ask.dedup();
        if let Some(reads) = &mut self.inner.state.lock().reads {
            ask.iter().try_for_each(|key| reads.add_key(key, self.read_ts_taken()))?;
        }
        let found = match ask.is_empty() {
            true => Vec::new(),
            false => self.asking().read_many(ask, self.at(self.read_ts().await?)).await?,
        };
        if found.len() == keys.len() && found.iter().zip(keys).all(|(pair, key)| pair.key == *key) {
            return Ok(found.into_iter().map(|pair| Some(pair.value)).collect());
        }
        let stored =
            |key: &Bytes| found.binary_search_by(|pair| pair.key.cmp(key)).ok().map(|at| found[at].value.clone());
        let value = |(key, own)| match own {
            Own::Value(value) => Some(value),
            Own::Gone => None,
            Own::Unknown => stored(key),
        };
        Ok(keys.iter().zip(own).map(value).collect())
    }

    /// A scan of the snapshot and of the writes made here before the scan began.
    pub fn scan(&self, options: ScanOptions) -> Scan {
        let (own, recorded, mark) = {
            let state = self.inner.state.lock();
            let own = state.own_in(&options.range, self.generation());
            let mark = self.view().cloned().unwrap_or_else(|| state.buffer.mark());
            (own, state.reads.is_some(), mark)
        };
        let reader = recorded.then(|| self.inner.clone());
        let spills = Spills::new(self.inner.clone(), mark);
        let snapshot = (self.snapshot.clone(), self.inner.from);
        Scan::new(self.asking().into_owned(), snapshot, options, own, reader, spills)
    }

    /// The keys in `range` that were written or deleted between the snapshot of `earlier` and this one, without values.
    ///
    /// The stores read the whole range. `earlier` must stay open meanwhile: it keeps the deletions from garbage collection.
    pub async fn changed_since(&self, earlier: &Txn, range: KeyRange) -> Result<Scan, Error> {
        let scan = self.scan(ScanOptions { range, keys_only: true, ..ScanOptions::default() });
        Ok(scan.changed_after(earlier.read_ts().await?))
    }

    /// Whether writes of this transaction to `range` are held here: then a pushed-down scan would not see them, and the
    /// caller scans plainly. Those that were spilled the stores see.
    pub fn has_writes_in(&self, range: &KeyRange) -> bool {
        self.inner.state.lock().has_own_in(range, self.generation())
    }

    /// Whether this transaction has written to `range`, here or to the stores; also when it has since taken that back from them.
    pub fn may_have_written(&self, range: &KeyRange) -> bool {
        let state = self.inner.state.lock();
        state.has_own_in(range, NEWEST) || state.spilled.as_ref().is_some_and(|spilled| spilled.touches(range))
    }

    /// Sets a key.
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), Error> {
        self.write(|buffer| buffer.put(key.into(), value.into()))
    }

    /// Sets a key that must not have a value; [`Error::AlreadyExists`] comes at commit, or at once when this
    /// transaction itself has set it.
    pub fn insert(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), Error> {
        let key = key.into();
        {
            let state = self.inner.state.lock();
            // The buffer does not know the part that is on its way.
            if state.spilled.is_some() && matches!(state.own(&key, NEWEST), Own::Value(_)) {
                return Err(Error::AlreadyExists { key });
            }
        }
        self.write(|buffer| buffer.insert(key, value.into()))
    }

    /// Removes a key; a missing one is fine.
    pub fn delete(&self, key: impl Into<Bytes>) -> Result<(), Error> {
        self.write(|buffer| buffer.delete(key.into()))
    }

    /// Sets a key that is only ever written together with another key, as an index entry is with its row. That key's lock and
    /// conflict check cover it: it needs no lock, and a version from before the commit is no conflict.
    pub fn put_covered(&self, key: Bytes, value: Bytes) -> Result<(), Error> {
        self.write(|buffer| buffer.set_covered(key, Some(value)))
    }

    /// Removes such a key; see [`Txn::put_covered`].
    pub fn delete_covered(&self, key: Bytes) -> Result<(), Error> {
        self.write(|buffer| buffer.set_covered(key, None))
    }

    /// Removes a key whose row the caller writes under `new_key` afterwards. Transactions that wait for the row follow it there
    /// ([`Txn::follow_row`]). Without a new key they learn only that it has moved.
    pub fn delete_moved(&self, key: Bytes, new_key: Option<Bytes>) -> Result<(), Error> {
        self.write(|buffer| buffer.delete_moved(key, new_key))
    }

    /// Makes this transaction conflict with writers of the key, without changing it.
    pub fn lock(&self, key: impl Into<Bytes>) -> Result<(), Error> {
        self.write(|buffer| buffer.lock(key.into()))
    }

    fn write(&self, change: impl FnOnce(&mut Buffer) -> Result<(), Error>) -> Result<(), Error> {
        let mut state = self.inner.state.lock();
        if self.inner.read_only {
            return Err(Error::BadTimestamp("a transaction at a timestamp of the past is read-only".into()));
        }
        if state.ended {
            return Err(Error::Aborted);
        }
        state.buffer.attribute(self.statement.as_ref());
        change(&mut state.buffer)
    }

    /// From the moment when these rows were locked until the transaction's writes stand nobody else may have locked them, in
    /// whatever mode: otherwise it fails with [`Error::Conflict`]. A write of the row alone says only that nobody has
    /// written it; who locked it, read it and wrote elsewhere leaves no trace there. Rows that are not locked fail too,
    /// except those that the transaction has inserted: nobody else can have seen them.
    pub fn guard_rows(&self, keys: impl IntoIterator<Item = Bytes>) {
        let mut state = self.inner.state.lock();
        let state = &mut *state;
        // What was spilled was looked at then ([`Txn::guard_spills`]).
        let held = |key: &Bytes| state.spilled.is_none() || state.locks.version(key).is_some();
        state.guarded.extend(keys.into_iter().filter(|key| held(key) && !state.buffer.is_inserted(key)));
    }

    /// Gives up the locks of `keys` that were taken since `place`: of rows that turned out not to be wanted.
    pub fn unlock_rows(&self, keys: &[Bytes], place: LockPlace) {
        let released = {
            let mut state = self.inner.state.lock();
            let released = state.locks.take_some(keys, place.0);
            state.have_read(released.values().flatten());
            released
        };
        self.inner.client.release_rows(self.inner.start_ts, released);
    }

    /// Takes the locks of `keys`, which nothing that is written relies on, out of the transaction: its commit does not ask for them, and
    /// they stand until what is returned is dropped (or nobody keeps them alive).
    pub fn detach_rows(&self, keys: &[Bytes]) -> DetachedRows {
        let rows = self.inner.state.lock().locks.take_some(keys, 0);
        DetachedRows { client: self.inner.client.clone(), start_ts: self.inner.start_ts, rows }
    }

    /// A place for [`Txn::unlock_rows`], which does not go back in the writes.
    pub fn lock_place(&self) -> LockPlace {
        LockPlace(self.inner.state.lock().locks.count())
    }

    /// A place to which [`Txn::roll_back_to`] goes back.
    pub fn savepoint(&self) -> Savepoint {
        let mut state = self.inner.state.lock();
        Savepoint { writes: state.buffer.savepoint(), locks: state.locks.count() }
    }

    /// Takes back the writes and row locks since `savepoint`, which stays. Reads keep their snapshot. Rows that were spilled since
    /// then stay locked. After an error the transaction has ended.
    pub async fn roll_back_to(&self, savepoint: &Savepoint) -> Result<(), Error> {
        let spilled = {
            let mut state = self.inner.state.lock();
            state.buffer.roll_back_to(&savepoint.writes);
            state.spilled.is_some()
        };
        if spilled {
            self.drop_spilled(savepoint.writes.mark.generation()).await?;
        }
        self.restore_locks(LockPlace(savepoint.locks)).await;
        Ok(())
    }

    /// Gives up the row locks that were taken since `place`, and gives the others the modes that they had there.
    pub async fn restore_locks(&self, place: LockPlace) {
        let (released, downgrade) = {
            let mut state = self.inner.state.lock();
            let released = state.locks.take_since(place.0);
            let downgrade = state.locks.downgrade_since(place.0);
            state.have_read(released.values().chain(downgrade.rows.values()).flatten());
            (released, downgrade)
        };
        self.inner.client.undo_row_locks(self.inner.start_ts, released, downgrade).await;
    }

    /// Keys written so far.
    pub fn write_count(&self) -> usize {
        let state = self.inner.state.lock();
        state.buffer.len() + state.spilled.as_ref().map_or(0, Spilled::writes)
    }

    /// Bytes of keys and values written so far, and not spilled.
    pub fn write_bytes(&self) -> usize {
        self.inner.state.lock().buffer.bytes()
    }

    /// Makes the writes visible to everybody, all at once, and durable. Returns the commit timestamp (of a
    /// transaction without writes: its start). Whatever the result, the transaction has ended.
    pub async fn commit(&self, options: CommitOptions) -> Result<Timestamp, Error> {
        if self.has_spilled() {
            self.spill().await?;
        }
        let (mut mutations, locks, guarded, tracked, spilled, speculative) = {
            let mut state = self.inner.state.lock();
            if std::mem::replace(&mut state.ended, true) {
                return Err(Error::Aborted);
            }
            let reads = state.reads.take();
            let (locks, guarded) = (std::mem::take(&mut state.locks), std::mem::take(&mut state.guarded));
            (state.buffer.take(), locks, guarded, reads, state.spilled.take(), state.speculative.clone())
        };
        if let Some(read) = speculative {
            // The spills and locks of other rows need another kind of commit.
            if spilled.is_some() || !locks.is_empty() {
                drop(Ending { txn: self, locks });
                return Err(Error::Conflict { key: read.key });
            }
            read.attach(&mut mutations)?;
            let committed = self.commit_writes(mutations, (Vec::new(), false), (None, read.commit_ts), options).await;
            let client = &self.inner.client.inner;
            return committed.inspect_err(|_| client.hot_rows.insert(&read.key, client.clock.now()));
        }
        if let Some(spilled) = spilled {
            let ending = Ending { txn: self, locks };
            let (_, proven) = ending.sort(mutations, &guarded);
            return self.commit_spilled(&spilled, proven, tracked, options).await;
        }
        if locks.is_empty() && guarded.is_empty() {
            return match mutations.is_empty() {
                true => Ok(self.inner.start_ts),
                false => self.commit_writes(mutations, (Vec::new(), false), (tracked, Timestamp::ZERO), options).await,
            };
        }
        // Dropped before its end, or failed: what is locked is given up all the same.
        let mut ending = Ending { txn: self, locks };
        let (mutations, proven) = ending.sort(mutations, &guarded);
        // The locks of foreign-key checks.
        let shares_keys = proven.iter().all(|proof| ending.locks.seen(&proof.key, RowLockMode::Share).is_none());
        let client = &self.inner.client;
        if mutations.is_empty() {
            if let Some(tracked) = tracked {
                tracked.add_locked(ending.locks.locked());
            }
            Box::pin(client.check_rows(self.inner.start_ts, proven, client.deadline())).await?;
            ending.release().await;
            return Ok(self.inner.start_ts);
        }
        let reads = (tracked, ending.locks.newest());
        let committed = self.commit_writes(mutations, (proven.clone(), shares_keys), reads, options).await;
        if committed.is_ok() {
            // Where something was written the store has given the lock up by itself, or is about to.
            ending.locks.retain(&proven);
            // Nobody waits for the release of shared keys: that is not worth a round trip.
            if !shares_keys {
                ending.release().await;
            }
        }
        committed
    }

    fn commit_writes(
        &self,
        mut mutations: Vec<Mutation>,
        (proven, shares_keys): (Vec<Proof>, bool),
        (tracked, newest): (Option<Box<TrackedReads>>, Timestamp),
        options: CommitOptions,
    ) -> BoxFuture<'_, Result<Timestamp, Error>> {
        Box::pin(async move {
            let (client, start_ts) = (self.inner.client.clone(), self.inner.start_ts);
            let reads = Reads::new(self, tracked, &mutations, &proven);
            // A guarded write comes behind all who have shared its key before it was locked.
            let renewed =
                self.inner.renewed.load(Ordering::Relaxed) || mutations.iter().any(|write| write.guard.is_some());
            // A timestamp that a leader chooses is at most one above those that PD has issued, so that whoever begins afterwards
            // reads what was committed. Above a version that is younger than this transaction that takes a new one from PD.
            let followed = newest > start_ts;
            // The commit comes behind every snapshot it has read from, too.
            let needs_pd = options.floor == Floor::Pd || renewed || followed || reads.keeps_commit_order();
            if needs_pd && reads.tracked.is_none() && proven.is_empty() && client.leader_should_ask_pd(&mutations) {
                let job = self.commit_job(mutations, proven, reads, start_ts.max(newest), options);
                return Box::pin(commit::run(CommitJob { leader_takes_floor: true, ..job })).await;
            }
            let (known, floor) = match needs_pd {
                true => (client.known_reads(), client.timestamp().await?),
                false => (self.inner.known.clone(), start_ts),
            };
            let fresh = (floor > start_ts && floor > newest).then_some(floor);
            let reads = Reads { fresh, newest, ..reads };
            let floor = floor.max(newest);
            buffer::cover_up_to(&mut mutations, floor);
            let only_above_floor =
                shares_keys && !proven.is_empty() && proven.len() <= MAX_EARLY_PROOFS && reads.spans.is_empty();
            // Every lock was granted after `start_ts` was issued. Of a later floor the stores have to say so.
            if only_above_floor && floor > start_ts {
                Box::pin(client.check_rows(start_ts, proven.clone(), client.deadline())).await?;
            }
            let job = self.commit_job(mutations, proven, reads, floor, options);
            Box::pin(commit::run(CommitJob { only_above_floor, known, ..job })).await
        })
    }

    /// A commit at or above `floor` that takes no short cut.
    pub(super) fn commit_job(
        &self,
        mutations: Vec<Mutation>,
        proven: Vec<Proof>,
        reads: Reads,
        floor: Timestamp,
        options: CommitOptions,
    ) -> CommitJob {
        let client = self.inner.client.clone();
        CommitJob {
            ttl: client.inner.config.lock_ttl_for(mutations.len()) + client.inner.clock.now().since(self.inner.begun),
            client,
            start_ts: self.inner.start_ts,
            floor,
            max_commit_ts: options.max_commit_ts,
            mutations,
            proven,
            only_above_floor: false,
            leader_takes_floor: false,
            reads,
            known: self.inner.known.clone(),
            spilled: false,
        }
    }

    /// Forgets the writes and gives the row locks up; what was spilled is taken back in the background.
    pub fn rollback(&self) {
        let locks = {
            let mut state = self.inner.state.lock();
            state.ended = true;
            if let Some(reads) = state.reads.take() {
                reads.end(None);
            }
            state.spilled = None;
            state.buffer.take();
            std::mem::take(&mut state.locks)
        };
        if !locks.is_empty() {
            drop(Ending { txn: self, locks });
        }
    }

    /// The release of row locks that a rollback or a failed commit has begun.
    pub fn lock_release(&self) -> Option<LockRelease> {
        self.inner.state.lock().release.clone()
    }
}

/// Row locks that outlast their transaction; given up when this is dropped.
pub struct DetachedRows {
    client: Client,
    start_ts: Timestamp,
    rows: BTreeMap<StoreId, Vec<Bytes>>,
}

impl Drop for DetachedRows {
    fn drop(&mut self) {
        self.client.release_rows(self.start_ts, std::mem::take(&mut self.rows));
    }
}

/// The row locks of a transaction that ends: given up when this is dropped.
struct Ending<'a> {
    txn: &'a Txn,
    locks: HeldRows,
}

impl Ending<'_> {
    /// Gives the locks up and waits for the stores, so that a NOWAIT or SKIP LOCKED that follows does not meet them.
    async fn release(&mut self) {
        let (released, inner) = (self.locks.take_since(0), &self.txn.inner);
        Box::pin(inner.client.undo_row_locks(inner.start_ts, released, Downgrade::default())).await;
    }

    /// Says in each write what its transaction saw of the row; and names the rows that are locked and not written. The prewrite of a
    /// guarded row looks at its lock itself, under the latch that the next owner needs to read the row.
    fn sort(&self, mut mutations: Vec<Mutation>, guarded: &BTreeSet<Bytes>) -> (Vec<Mutation>, Vec<Proof>) {
        let trusting = self.txn.inner.client.inner.config.plant.has(Planted::TrustRowLocks);
        for mutation in &mut mutations {
            if let Some(seen) = self.locks.version(&mutation.key) {
                // Zero would say "since the transaction began"; no version is as old as one.
                mutation.seen_ts = if trusting { u64::MAX } else { seen.0.max(1) };
            }
            if guarded.contains(&mutation.key) {
                let place = self.locks.proof(&mutation.key).place;
                mutation.guard = Some(place.map(RowLockPlace::from).unwrap_or_default());
            }
        }
        let written = |key: &Bytes| mutations.binary_search_by(|mutation| mutation.key.cmp(key)).is_ok();
        let proofs = self.locks.locked().filter(|key| !written(key)).map(|key| self.locks.proof(key)).collect();
        (mutations, proofs)
    }
}

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        let Inner { client, start_ts, .. } = &*self.txn.inner;
        client.stop_keeping(*start_ts);
        if let Some(release) = client.start_release(*start_ts, self.locks.take_since(0), Downgrade::default()) {
            self.txn.inner.state.lock().release = Some(release);
        }
    }
}
