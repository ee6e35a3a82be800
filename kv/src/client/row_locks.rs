//! Locking rows for a transaction, with what they hold now.
//!
//! Regions are asked one after the other in the order of keys: transactions that lock the same rows do it in the same order
//! and wait for each other instead of standing in each other's way. Who waits asks again and again and keeps its place.

use std::{collections::BTreeMap, time::Duration};

use crate::{Error, error::Refusal, row_locks::Place};
use bytes::Bytes;
use futures::{
    FutureExt,
    channel::oneshot,
    future::{BoxFuture, Either, Shared, join_all, select, try_join_all},
};
use proto::{
    RegionId, StoreId, Term, Timestamp,
    wire::{
        self, KvRequest, LockRowsRequest, RequestHeader, RowLockMode, RowLockPolicy, RowLockStatus, RowLocksAction,
        RowLocksRequest, kv_request::Body, kv_response,
    },
};

use super::{
    Client, OwnChange,
    backoff::Backoff,
    buffer::{NEWEST, Own},
    held::{Downgrade, Proof},
    read::{unexpected, wrong_answer},
    resolver::LockWait,
    route::Deadline,
    txn::Txn,
};

/// Rows of one request at most.
const MAX_KEYS: usize = 1024;
/// Rows that one call locks before it looks whether the transaction has too many locks in memory.
const KEYS_BETWEEN_SPILLS: usize = 16 * MAX_KEYS;
/// Bytes of the statement that others are shown.
const MAX_LABEL_BYTES: usize = 200;

/// How long a store is asked to look out for a deadlock, and the pause when it does not answer.
const AWAIT: Duration = Duration::from_secs(1);
const AWAIT_PAUSE: Duration = Duration::from_millis(100);

/// Completes when the stores have released row locks, or have failed to answer. The release goes on without being polled.
pub type LockRelease = Shared<BoxFuture<'static, ()>>;

/// What happens at a row that another transaction has locked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnLocked {
    /// Wait, as long as it takes.
    #[default]
    Wait,
    /// Wait so long, then [`Error::LockTimeout`].
    WaitFor(Duration),
    /// [`Error::RowLocked`].
    Refuse,
    /// Leave the row out.
    Skip,
}

/// How rows are locked.
#[derive(Clone, Debug)]
pub struct RowLock {
    /// Which locks of others it excludes.
    pub mode: RowLockMode,
    /// What happens at rows locked by others.
    pub on_locked: OnLocked,
    /// Keys without a value are locked as well.
    pub absent: bool,
    /// What those see who look at who waits for whom; cut at 200 bytes.
    pub label: Bytes,
}

/// A row as it is once it is locked, the transaction's own writes included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockedRow {
    /// Its value.
    pub value: Option<Bytes>,
    /// When another transaction changed it last; zero: never.
    pub commit_ts: Timestamp,
    /// It was left out, and the rest says nothing.
    pub skipped: bool,
    /// Whether this transaction has changed the key since the handle's statement began.
    pub own_change: OwnChange,
    /// What other transactions have done to the row that the key had in the handle's snapshot. Not for [`RowLock::absent`].
    pub fate: RowFate,
}

/// What became of a row since a snapshot. Unless it is the same row, the key's value is that of another row, or none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RowFate {
    /// It still has its key, and may have been updated.
    #[default]
    Same,
    /// It was deleted.
    Deleted,
    /// Its key was changed.
    Moved {
        /// The new key.
        key: Bytes,
        /// When that was committed.
        at: Timestamp,
    },
    /// It has moved to another table, or by a transaction that has spilled.
    Untraceable,
}

impl Txn {
    /// Gives up the locks of `keys`. When it returns, others can have them, unless a store could not be told.
    pub async fn give_up_rows(&self, keys: &[Bytes]) {
        let Ok(released) = self.state().map(|mut state| state.locks.take_some(keys, 0)) else { return };
        self.client().rows_released(self.start_ts(), released).await;
    }

    /// Weakens the locks of `keys` to `mode`. When it returns, the stores know, unless one could not be told.
    pub async fn downgrade_rows(&self, keys: &[Bytes], mode: RowLockMode) {
        let rows = keys.iter().map(|key| (key.clone(), mode));
        let Ok(downgrade) = self.state().map(|mut state| state.locks.downgrade(rows)) else { return };
        self.client().undo_row_locks(self.start_ts(), BTreeMap::new(), downgrade).await;
    }

    /// Of `keys`, the rows that were locked for a write and not written stay locked, but a probe no longer waits for them.
    pub async fn downgrade_unwritten(&self, keys: &[Bytes]) {
        let downgrade = {
            let Ok(mut state) = self.state() else { return };
            let weaker = |key: &Bytes| match (state.own(key, NEWEST), state.locks.mode(key)?) {
                (Own::Unknown, RowLockMode::NoKeyWrite) => Some((key.clone(), RowLockMode::NoKeyUpdate)),
                (Own::Unknown, RowLockMode::KeyWrite) => Some((key.clone(), RowLockMode::Update)),
                _ => None,
            };
            let rows = Vec::from_iter(keys.iter().filter_map(weaker));
            state.locks.downgrade(rows)
        };
        self.client().undo_row_locks(self.start_ts(), BTreeMap::new(), downgrade).await;
    }

    /// When another transaction last changed a row that this one has locked in `mode` or a stronger one.
    pub fn locked_version(&self, key: &Bytes, mode: RowLockMode) -> Option<Timestamp> {
        self.state().ok()?.locks.seen(key, mode)
    }

    /// Whether the transaction has a row lock of `key` in `mode` or a stronger one.
    pub fn holds_row(&self, key: &Bytes, mode: RowLockMode) -> bool {
        self.state().is_ok_and(|state| state.locks.seen(key, mode).is_some())
    }

    /// The transaction, which holds the lock of `key`, waits for others to end; this tells those who look for deadlocks so, as long as it
    /// is polled, and completes with [`Error::Deadlock`] when it is part of one and has to give way.
    pub async fn wait_behind(&self, key: &Bytes, others: &[Timestamp], label: &Bytes) -> Error {
        let client = self.client().clone();
        loop {
            let store = match self.state() {
                Ok(state) => state.locks.store_of(key),
                Err(error) => return error,
            };
            let Some(store) = store else { return Error::Aborted };
            let header = RequestHeader { deadline_ms: AWAIT.as_millis() as u64, ..RequestHeader::default() };
            let request = RowLocksRequest {
                start_ts: self.start_ts().0,
                action: RowLocksAction::Await as i32,
                keys: vec![key.clone()],
                transactions: others.iter().map(|other| other.0).collect(),
                label: label.slice(..label.len().min(MAX_LABEL_BYTES)),
                twin: self.twin().0,
                ..RowLocksRequest::default()
            };
            let request = KvRequest { header: Some(header), body: Some(Body::RowLocks(request)) };
            let answer = client.inner.rpc.call(store, request).await.map(|reply| reply.response.body);
            match answer {
                Ok(Some(kv_response::Body::RowLocks(answer))) => {
                    if let Some(refusal) = answer.error.map(Refusal::from) {
                        return unexpected(refusal);
                    }
                }
                // Deadlocks are not looked for while the store is away.
                _ => client.inner.clock.sleep(AWAIT_PAUSE).await,
            }
        }
    }

    /// Locks rows until the transaction ends, and reads them: in the order asked, each as it is now, whatever the
    /// snapshot. Rows that do not exist are locked only when `lock` says so.
    pub async fn lock_rows(&self, keys: &[Bytes], lock: &RowLock) -> Result<Vec<LockedRow>, Error> {
        let (snapshot, mut rows) = (self.read_ts_taken().filter(|_| !lock.absent), Vec::new());
        for keys in keys.chunks(KEYS_BETWEEN_SPILLS) {
            rows.append(&mut self.lock_since(keys, lock, snapshot).await?);
            self.make_room_for_locks().await?;
        }
        Ok(rows)
    }

    /// Locks keys that were written since the last [`Txn::make_room`]. A row has a value only where an insertion of this
    /// transaction has met a stored value: that is a duplicate. Never spills.
    pub async fn lock_written(&self, keys: &[Bytes], lock: &RowLock) -> Result<Vec<LockedRow>, Error> {
        let mut rows = self.lock_any_order(keys, keys.to_vec(), lock, None).await?;
        let state = self.state()?;
        for (key, row) in keys.iter().zip(&mut rows) {
            row.value.take_if(|_| !state.buffer.is_inserted(key));
        }
        Ok(rows)
    }

    /// Follows a row that [`Txn::lock_rows`] has returned through all changes of its key, and locks it there. Returns its present key
    /// and the row, which has no value if it was deleted or is [`RowFate::Untraceable`].
    pub async fn follow_row(
        &self,
        mut key: Bytes,
        mut row: LockedRow,
        lock: &RowLock,
    ) -> Result<(Bytes, LockedRow), Error> {
        while let RowFate::Moved { key: new_key, at } = row.fate {
            row = self.lock_since(std::slice::from_ref(&new_key), lock, Some(at)).await?.pop().unwrap_or_default();
            key = new_key;
        }
        if row.fate != RowFate::Same {
            (row.value, row.own_change) = (None, OwnChange::None);
        }
        Ok((key, row))
    }

    async fn lock_since(
        &self,
        keys: &[Bytes],
        lock: &RowLock,
        snapshot: Option<Timestamp>,
    ) -> Result<Vec<LockedRow>, Error> {
        let (mut ask, mut own) = (Vec::with_capacity(keys.len()), Vec::with_capacity(keys.len()));
        {
            let state = self.state()?;
            for key in keys {
                let write = state.newest_write(key);
                let version = write.as_ref().and_then(|_| state.locks.seen(key, lock.mode));
                if version.is_none_or(|version| snapshot.is_some_and(|snapshot| version > snapshot)) {
                    ask.push(key.clone());
                }
                own.push(write.map(|write| (write, version, state.reinserted.contains_key(key))));
            }
        }
        let mut rows = self.lock_any_order(keys, ask, lock, snapshot).await?;
        if let Some(substitute) = &self.substitute {
            let newer = rows.iter_mut().zip(keys).filter(|(_, key)| substitute.newer_keys().contains(*key));
            newer.for_each(|(row, _)| row.commit_ts = row.commit_ts.max(substitute.ts.next()));
        }
        for (row, own) in rows.iter_mut().zip(own) {
            let Some(((generation, value), version, is_reinserted)) = own else { continue };
            (row.value, row.own_change) = (value, self.change_in(generation));
            // After a reinsertion the other transaction has deleted an earlier row, not this one.
            row.commit_ts =
                if is_reinserted { Timestamp::ZERO } else { row.commit_ts.max(version.unwrap_or_default()) };
            if row.own_change == OwnChange::None || is_reinserted {
                // The handle has read this write, not the snapshot's row.
                row.fate = RowFate::Same;
            }
        }
        Ok(rows)
    }

    /// Locks those of `keys` that are in `ask`. Returns what the stores have of each of `keys`; for the others an empty row.
    async fn lock_any_order(
        &self,
        keys: &[Bytes],
        mut ask: Vec<Bytes>,
        lock: &RowLock,
        snapshot: Option<Timestamp>,
    ) -> Result<Vec<LockedRow>, Error> {
        ask.sort_unstable();
        ask.dedup();
        let rows = match ask.len() {
            0 => Vec::new(),
            2.. if lock.on_locked == OnLocked::Skip => Box::pin(self.lock_in_parallel(&ask, lock, snapshot)).await?,
            _ => self.lock_stored(&ask, lock, snapshot).await?,
        };
        if ask == keys {
            return Ok(rows);
        }
        Ok(keys.iter().map(|key| ask.binary_search(key).map(|at| rows[at].clone()).unwrap_or_default()).collect())
    }

    /// Asks all regions at once. Only for requests that wait in no queue, and so need no order.
    async fn lock_in_parallel(
        &self,
        keys: &[Bytes],
        lock: &RowLock,
        snapshot: Option<Timestamp>,
    ) -> Result<Vec<LockedRow>, Error> {
        let groups = self.client().group(keys.to_vec(), |key| key, self.client().deadline()).await?;
        let requests = Vec::from_iter(groups.iter().map(|(_, keys)| self.lock_stored(keys, lock, snapshot)));
        Ok(try_join_all(requests).await?.into_iter().flatten().collect())
    }

    /// Makes the shared locks exclusive where nobody else holds the row, and leaves them to the next spill.
    pub(super) async fn escalate_shared_locks(&self) -> Result<(), Error> {
        let lock = RowLock { mode: RowLockMode::Update, on_locked: OnLocked::Skip, absent: true, label: Bytes::new() };
        let keys = self
            .state()
            .map(|state| Vec::from_iter(state.locks.locked().filter(|key| !state.locks.is_anchor(key)).cloned()))?;
        let (mut rest, mut waits) = (&keys[..], Waits::new(self.client(), None));
        while !rest.is_empty() {
            let rows = self.lock_head(rest, &lock, &mut waits).await?;
            let mut state = self.state()?;
            for (key, _) in rest.iter().zip(&rows).filter(|(_, row)| !row.skipped) {
                state.guarded.insert(key.clone());
                state.buffer.lock(key.clone())?;
            }
            rest = &rest[rows.len()..];
        }
        Ok(())
    }

    async fn lock_stored(
        &self,
        keys: &[Bytes],
        lock: &RowLock,
        snapshot: Option<Timestamp>,
    ) -> Result<Vec<LockedRow>, Error> {
        let client = self.client();
        let until = match lock.on_locked {
            OnLocked::WaitFor(limit) => Some(client.inner.clock.now() + limit),
            _ => None,
        };
        self.keep_alive();
        let mut waits = Waits::new(client, snapshot);
        let mut rows = Vec::with_capacity(keys.len());
        while rows.len() < keys.len() {
            let rest = &keys[rows.len()..];
            let attempt = self.lock_head(rest, lock, &mut waits);
            let locked = match until {
                None => attempt.await?,
                Some(until) => {
                    let left = until.since(client.inner.clock.now());
                    match select(std::pin::pin!(attempt), client.inner.clock.sleep(left)).await {
                        Either::Left((locked, _)) => locked?,
                        Either::Right(_) => return Err(Error::LockTimeout),
                    }
                }
            };
            if !locked.is_empty() {
                waits.snapshot_ts = snapshot.unwrap_or_default().0;
            }
            rows.extend(locked);
        }
        Ok(rows)
    }

    /// Asks the region of the first of `keys` for those that lie in it: the first of their rows, or none when it has to be asked again.
    async fn lock_head(&self, keys: &[Bytes], lock: &RowLock, waits: &mut Waits) -> Result<Vec<LockedRow>, Error> {
        let client = self.asking();
        let route = client.locate(&keys[0], waits.deadline).await?;
        let inside = keys.partition_point(|key| route.region.range.contains(key)).clamp(1, MAX_KEYS);
        let keys = &keys[..inside];
        self.state()?.locks.ask(keys, lock.mode, route.store);
        let body = Body::LockRows(self.request(keys, lock, waits.snapshot_ts)?);
        let attempt = client.attempt(&route, body, waits.backoff.patience(), waits.deadline).await;
        let Some(reply) = client.settle(attempt, &mut waits.backoff, waits.deadline).await? else {
            return Ok(Vec::new());
        };
        let Some(kv_response::Body::LockRows(response)) = reply.response.body else {
            return Err(wrong_answer("row lock"));
        };
        // It lives, and the wait may take as long as it takes.
        waits.deadline = client.deadline();
        waits.snapshot_ts = response.snapshot_ts;
        match response.error.map(Refusal::from) {
            None if response.waiting => Ok(Vec::new()),
            None if (1..=keys.len()).contains(&response.rows.len()) => {
                let place = Place { region: RegionId(response.region_id), term: Term(response.term) };
                self.granted((keys, place), lock, response.rows)
            }
            None => Err(wrong_answer("row lock")),
            Some(Refusal::Locked(lock)) => {
                client.clear_lock(&lock, &mut waits.locks, waits.deadline).await?;
                Ok(Vec::new())
            }
            Some(refusal) => Err(unexpected(refusal)),
        }
    }

    fn request(&self, keys: &[Bytes], lock: &RowLock, snapshot_ts: u64) -> Result<LockRowsRequest, Error> {
        let policy = match lock.on_locked {
            OnLocked::Wait | OnLocked::WaitFor(_) => RowLockPolicy::Wait,
            OnLocked::Refuse => RowLockPolicy::Refuse,
            OnLocked::Skip => RowLockPolicy::Skip,
        };
        let (held, downgrades) = {
            let state = self.state()?;
            (keys.iter().filter(|key| state.locks.version(key).is_some()).cloned().collect(), state.locks.downgrades())
        };
        Ok(LockRowsRequest {
            keys: keys.to_vec(),
            start_ts: self.start_ts().0,
            mode: lock.mode as i32,
            policy: policy as i32,
            absent: lock.absent,
            ttl_ms: self.inner.lock_ttl().as_millis() as u64,
            label: lock.label.slice(..lock.label.len().min(MAX_LABEL_BYTES)),
            spilled: self.may_have_spilled(keys),
            twin: self.twin().0,
            held,
            downgrades,
            snapshot_ts,
        })
    }

    fn granted(
        &self,
        (keys, place): (&[Bytes], Place),
        lock: &RowLock,
        rows: Vec<wire::LockedRow>,
    ) -> Result<Vec<LockedRow>, Error> {
        let mut state = self.state()?;
        let mut locked = Vec::with_capacity(rows.len());
        for (key, row) in keys.iter().zip(rows) {
            let commit_ts = Timestamp(row.commit_ts);
            let is_wanted = lock.mode != RowLockMode::Probe && (row.exists || lock.absent);
            if row.own {
                // Its written lock stands there, and says more than one in memory would.
                state.locks.forget(key);
            } else if row.skipped || !(is_wanted || state.locks.version(key).is_some()) {
                state.locks.forget(key);
                // A probe only says which key to lock, and that lock is what the caller relies on.
                let is_hint = lock.mode == RowLockMode::Probe && commit_ts > self.first_snapshot();
                if let (false, Some(reads)) = (row.skipped || is_hint, &mut state.reads) {
                    // That it is not there, nothing else keeps true.
                    reads.add_key(key, self.read_ts_taken())?;
                }
            } else if !state.locks.granted(key, lock.mode, commit_ts, place) {
                // The first lock went with a leader, and somebody wrote before this one.
                return Err(Error::Conflict { key: key.clone() });
            }
            // A spilled reinsertion is another row than the one that was deleted.
            let is_reinserted = row.own_generation > 0 && state.reinserted.contains_key(key);
            let commit_ts = if is_reinserted { Timestamp::ZERO } else { commit_ts };
            let fate = match row.row_end.filter(|_| !is_reinserted) {
                None => RowFate::Same,
                Some(end) if !end.moved => RowFate::Deleted,
                Some(end) if end.new_key.is_empty() => RowFate::Untraceable,
                Some(end) => RowFate::Moved { key: end.new_key, at: Timestamp(row.ended_ts) },
            };
            let (value, own_change) = (row.exists.then_some(row.value), self.change_in(row.own_generation));
            locked.push(LockedRow { value, commit_ts, skipped: row.skipped, own_change, fate });
        }
        Ok(locked)
    }
}

/// What stores are told about rows that are given up.
fn releases(
    start_ts: Timestamp,
    rows: impl IntoIterator<Item = (StoreId, Vec<Bytes>)>,
) -> impl Iterator<Item = (StoreId, RowLocksRequest)> {
    let request = move |keys: &[Bytes]| RowLocksRequest {
        start_ts: start_ts.0,
        action: RowLocksAction::Release as i32,
        keys: keys.to_vec(),
        ..RowLocksRequest::default()
    };
    let of_store = move |(store, keys): (StoreId, Vec<Bytes>)| {
        keys.chunks(MAX_KEYS).map(|keys| (store, request(keys))).collect::<Vec<_>>()
    };
    rows.into_iter().flat_map(of_store)
}

/// What the requests of one call to lock rows share.
struct Waits {
    deadline: Deadline,
    backoff: Backoff,
    locks: LockWait,
    /// See [`LockRowsRequest::snapshot_ts`].
    snapshot_ts: u64,
}

impl Waits {
    fn new(client: &Client, snapshot: Option<Timestamp>) -> Self {
        let snapshot_ts = snapshot.unwrap_or_default().0;
        Waits { deadline: client.deadline(), backoff: Backoff::ROUTING, locks: LockWait::on_keys(), snapshot_ts }
    }
}

impl Client {
    /// Gives row locks up, in the background.
    pub(crate) fn release_rows(&self, start_ts: Timestamp, rows: impl IntoIterator<Item = (StoreId, Vec<Bytes>)>) {
        releases(start_ts, rows).for_each(|(store, request)| self.tell(store, request));
    }

    /// The same, waited for.
    pub(crate) async fn rows_released(&self, start_ts: Timestamp, rows: BTreeMap<StoreId, Vec<Bytes>>) {
        let requests: Vec<_> = releases(start_ts, rows).collect();
        join_all(requests.into_iter().map(|(store, request)| self.told(store, request))).await;
    }

    /// Gives row locks up and weakens others, and waits for the stores. They are told even if the future is dropped.
    pub(crate) async fn undo_row_locks(
        &self,
        start_ts: Timestamp,
        released: BTreeMap<StoreId, Vec<Bytes>>,
        downgrade: Downgrade,
    ) {
        if let Some(release) = self.start_release(start_ts, released, downgrade) {
            release.await;
        }
    }

    /// Begins to give row locks up and to weaken others. `None` if there are none.
    pub(crate) fn start_release(
        &self,
        start_ts: Timestamp,
        released: BTreeMap<StoreId, Vec<Bytes>>,
        downgrade: Downgrade,
    ) -> Option<LockRelease> {
        let mut requests: Vec<_> = releases(start_ts, released).collect();
        for ((store, mode), keys) in downgrade.rows {
            for (store, request) in releases(start_ts, [(store, keys)]) {
                let (action, mode) = (RowLocksAction::Downgrade as i32, mode as i32);
                requests.push((store, RowLocksRequest { action, mode, downgrades: downgrade.number, ..request }));
            }
        }
        if requests.is_empty() {
            return None;
        }
        let (client, (done, finished)) = (self.clone(), oneshot::channel());
        let tell = async move {
            join_all(requests.into_iter().map(|(store, request)| client.told(store, request))).await;
            let _ = done.send(());
        };
        self.inner.spawn.spawn(tell.boxed());
        Some(finished.map(drop).boxed().shared())
    }

    /// Tells a store something about row locks, in the background. If it does not get there, they go when their time is over.
    pub(crate) fn tell(&self, store: StoreId, request: RowLocksRequest) {
        let client = self.clone();
        self.inner.spawn.spawn(async move { client.told(store, request).await }.boxed());
    }

    async fn told(&self, store: StoreId, request: RowLocksRequest) {
        let header = RequestHeader { deadline_ms: 1_000, ..RequestHeader::default() };
        let request = KvRequest { header: Some(header), body: Some(Body::RowLocks(request)) };
        if let Err(error) = self.inner.rpc.call(store, request).await {
            tracing::debug!(%store, %error, "a store was not told about row locks");
        }
    }

    /// The row locks of all stores that answer, with the store that keeps them.
    pub async fn row_locks(&self) -> Result<Vec<(StoreId, RowLockStatus)>, Error> {
        let list = RowLocksRequest { action: RowLocksAction::List as i32, ..RowLocksRequest::default() };
        let mut found = Vec::new();
        for (store, answer) in self.ask_all(Body::RowLocks(list)).await? {
            let kv_response::Body::RowLocks(answer) = answer else { return Err(wrong_answer("row lock list")) };
            found.extend(answer.locks.into_iter().map(|lock| (store, lock)));
        }
        Ok(found)
    }

    /// Whether all of these rows (sorted) have been locked by the transaction without a gap. A leader that granted one, was none
    /// for a while and is one again may have granted it anew since, out of its queue; the term tells.
    pub(crate) async fn check_rows(
        &self,
        start_ts: Timestamp,
        proofs: Vec<Proof>,
        deadline: Deadline,
    ) -> Result<(), Error> {
        for anchor in proofs.iter().filter(|proof| proof.pack.is_some()) {
            Box::pin(self.check_pack(start_ts, anchor, deadline)).await?;
        }
        let regions = proofs.chunk_by(|a, b| a.place == b.place);
        let checks = Vec::from_iter(regions.map(|proofs| self.check_region_rows(start_ts, proofs, deadline)));
        try_join_all(checks).await.map(drop)
    }

    async fn check_region_rows(
        &self,
        start_ts: Timestamp,
        mut rest: &[Proof],
        deadline: Deadline,
    ) -> Result<(), Error> {
        let mut backoff = Backoff::ROUTING;
        while let Some(first) = rest.first() {
            let route = self.locate(&first.key, deadline).await?;
            let inside = rest.partition_point(|proof| route.region.range.contains(&proof.key)).clamp(1, MAX_KEYS);
            let (asked, others) = rest.split_at(inside);
            let granted = first.place.ok_or_else(|| Error::Conflict { key: first.key.clone() })?;
            let body = Body::RowLocks(RowLocksRequest {
                start_ts: start_ts.0,
                action: RowLocksAction::Check as i32,
                keys: asked.iter().map(|proof| proof.key.clone()).collect(),
                granted: Some(granted.into()),
                ..RowLocksRequest::default()
            });
            let attempt = self.attempt(&route, body, backoff.patience(), deadline).await;
            let Some(reply) = self.settle(attempt, &mut backoff, deadline).await? else { continue };
            match reply.response.body {
                Some(kv_response::Body::RowLocks(answer)) if answer.held => rest = others,
                Some(kv_response::Body::RowLocks(_)) => return Err(Error::Conflict { key: first.key.clone() }),
                _ => return Err(wrong_answer("row lock check")),
            }
        }
        Ok(())
    }
}
