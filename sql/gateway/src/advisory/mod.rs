//! Advisory locks: application-defined locks, held by a session or a transaction (PostgreSQL manual, 13.3.5).
//!
//! ```text
//!   lock     1  queue for a row lock on the advisory lock's key                        in a leader's memory
//!               (this provides fairness, deadlock detection, lock_timeout and pg_locks)
//!            2  add the session to the holder record, once no live holder conflicts    replicated
//!   unlock   remove the session from the record ─► release the row lock
//! ```
//!
//! The holder record, a replicated list of the sessions that hold the lock, is authoritative. If a leader change loses
//! the queue, the next waiter gets the row lock but still waits for the holders in the record.
//!
//! A holder counts only while its session is alive, which the session's node reports. If the node does not answer, PD
//! reports whether the node's catalog lease is still valid. This is safe because a session with advisory locks is
//! terminated when that lease cannot be renewed.
//!
//! Locks may outlive the session's transaction, so a session queues with a separate transaction, the *owner*. Deadlock
//! detection treats both as one: while either waits, the other counts as blocked too (`kv::deadlock`).
//!
//! | file | |
//! | --- | --- |
//! | `name` | lock names and their keys |
//! | `holders` | the holder record, and a session's hold counts |
//! | `migration` | how the locks change their owner with a session that moves |

pub mod holders;
mod migration;
pub mod name;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use catalog::{
    LeasedCatalog, SessionRef,
    error::{SqlError, SqlResult, sql_error},
    planted::{Planted, PlantedSlot},
};
use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use kv::{
    CommitOptions, CommitTsFloor, OnLocked, PairedTxnId, RowLock, RowLockMode, Txn,
    waits::{self, WaitEvent},
};
use memory::KeptMemory;
use parking_lot::Mutex;

use self::holders::{HeldLocks, Holder, add_holder, decode, encode};
use crate::{
    config::GatewayConfig,
    liveness::{LivenessRule, SessionList},
};

pub(crate) use self::migration::MigratableLock;
pub use self::{holders::Scope, name::Name};

/// Maximum number of advisory locks per session. Each takes a row lock in some leader's memory.
const MAX_LOCKS: usize = 20_000;
/// The memory of one lock: in the session, in its transaction and at the leader. The statement's label is shared.
const LOCK_BYTES: usize = 768;
/// The first pause between polls of an advisory lock's stored list of holders. Waiters poll when a leader change has
/// lost the lock's in-memory wait queue.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(200);
/// Maximum attempts to remove the session from a lock's stored list of holders. After that, the entry stays until
/// another session finds that this one has ended.
const LEAVE_ATTEMPTS: usize = 20;

/// A session's advisory locks.
pub struct SessionAdvisoryLocks {
    config: GatewayConfig,
    catalog: Arc<LeasedCatalog>,
    session: SessionRef,
    /// The id of the session's database. Each database has its own advisory locks.
    namespace: u32,
    injected_bug: PlantedSlot,
    paired_txns: PairedTxns,
    state: Mutex<State>,
}

/// The start timestamps of a session's SQL transaction, and of the helper transaction in which it waits for advisory
/// locks. Deadlock detection treats both transactions as one waiter.
#[derive(Default)]
struct PairedTxns {
    helper_txn: PairedTxnId,
    sql_txn: PairedTxnId,
}

#[derive(Default)]
struct State {
    held_locks: HeldLocks,
    memory: KeptMemory,
    /// The count of this node's catalog lease expirations when the session took its first advisory lock. A higher count
    /// later means that the session has lost its advisory locks.
    lease_expirations: u64,
    /// The helper transaction in which the session waits for and holds advisory locks. It holds one row lock per
    /// advisory lock, and other sessions wait in that row lock's queue.
    helper_txn: Option<Txn>,
    /// The number of advisory lock requests in progress. They wait in `helper_txn`.
    pending_requests: usize,
    /// The background task that is releasing advisory locks, if any. Later lock and unlock calls wait for it.
    release_task: Option<Shared<BoxFuture<'static, ()>>>,
    /// `lock_timeout`; `None` means no limit.
    lock_timeout: Option<Duration>,
}

/// A request for an advisory lock.
#[derive(Clone, Debug)]
pub struct AdvisoryRequest {
    /// The lock's name.
    pub name: Name,
    /// Whether to lock in shared mode rather than exclusively.
    pub shared: bool,
    /// Whether the lock lasts for the session or for the transaction.
    pub scope: Scope,
    /// Whether to wait for a conflicting holder. If false, the request returns `false` at once.
    pub wait: bool,
    /// The statement's text, shown in lock views and deadlock reports.
    pub label: Bytes,
}

/// Guard for an acquisition in progress. If the acquisition fails or is cancelled, dropping it releases the lock.
struct AcquireGuard<'a> {
    advisory: &'a Arc<SessionAdvisoryLocks>,
    name: Name,
    shared: bool,
}

impl SessionAdvisoryLocks {
    /// Creates the empty lock set of a new session.
    pub(crate) fn new(
        config: GatewayConfig,
        catalog: Arc<LeasedCatalog>,
        session: SessionRef,
        namespace: u32,
        plant: PlantedSlot,
    ) -> Arc<Self> {
        Arc::new(SessionAdvisoryLocks {
            config,
            catalog,
            session,
            namespace,
            injected_bug: plant,
            paired_txns: PairedTxns::default(),
            state: Mutex::default(),
        })
    }

    /// Fails with 57P01 if the session has lost its advisory locks because this node's catalog lease expired.
    pub fn check(&self) -> SqlResult<()> {
        if self.are_lost() { Err(SqlError::locks_lost()) } else { Ok(()) }
    }

    /// Sets how long a lock request may wait; `None` means no limit.
    pub fn set_timeout(&self, timeout: Option<Duration>) {
        self.state.lock().lock_timeout = timeout;
    }

    /// Returns whether this node's catalog lease has expired while the session held advisory locks. Other sessions may
    /// then have taken those locks.
    pub fn are_lost(&self) -> bool {
        self.has_lost_locks(&self.state.lock())
    }

    fn has_lost_locks(&self, state: &State) -> bool {
        // A lease in doubt loses nothing. Statements wait until the doubt is resolved, and then check again.
        let is_still_held = || state.lease_expirations == self.catalog.lapses() && !self.catalog.has_expired();
        !state.held_locks.is_empty() && !is_still_held() && !self.injected_bug.has(Planted::KeepLostLocks)
    }

    /// Returns whether the session holds an advisory lock.
    pub fn holds_any(&self) -> bool {
        !self.state.lock().held_locks.is_empty()
    }

    /// Returns the start timestamp of the helper transaction in which the session waits for advisory locks, if any.
    pub(crate) fn helper_start_ts(&self) -> Option<proto::Timestamp> {
        self.state.lock().helper_txn.as_ref().map(Txn::start_ts)
    }

    /// Records that the session has begun the SQL transaction `txn`. The session waits for advisory locks in a separate
    /// helper transaction, and deadlock detection must treat both as one waiter.
    pub fn begins(&self, txn: &Txn) {
        txn.pair_with(&self.paired_txns.helper_txn);
        self.paired_txns.sql_txn.set(txn.start_ts());
    }

    /// Records that the session's SQL transaction has ended, so that deadlock detection stops linking it to the
    /// session's advisory locks.
    pub fn ends(&self) {
        self.paired_txns.sql_txn.set(proto::Timestamp::ZERO);
    }

    /// Takes a lock. Returns `false` if another session holds it and `request.wait` is false. Fails with 40P01 or 55P03
    /// like a row lock.
    pub async fn take(self: &Arc<Self>, request: AdvisoryRequest) -> SqlResult<bool> {
        let AdvisoryRequest { name, shared, scope, wait, .. } = request;
        self.freed().await;

        let lapses = self.catalog.lapses();
        let (mode, on_locked) = {
            let mut state = self.state.lock();
            if state.held_locks.covers(name, shared) {
                state.held_locks.add(name, shared, scope);
                return Ok(true);
            }
            if state.held_locks.len() >= MAX_LOCKS {
                return Err(sql_error!(OUT_OF_MEMORY, "out of shared memory")
                    .with_hint(format!("A session has at most {MAX_LOCKS} advisory locks; unlock some first.")));
            }
            let bytes = (state.held_locks.len() + 1) * LOCK_BYTES;
            state.memory.try_resize(bytes)?;

            let mode = if shared { RowLockMode::Share } else { RowLockMode::Update };
            let on_locked = match (wait, state.lock_timeout) {
                (false, _) => OnLocked::Refuse,
                (true, Some(limit)) => OnLocked::WaitFor(limit),
                (true, None) => OnLocked::Wait,
            };
            (mode, on_locked)
        };

        let helper_txn = self.begin_request().await?;
        let _acquire_guard = AcquireGuard { advisory: self, name, shared };
        let row_lock = RowLock { mode, on_locked, absent: true, label: request.label.clone() };
        match helper_txn.lock_rows(&[name.queue(self.namespace)], &row_lock).await {
            Ok(_) => {}
            Err(kv::Error::RowLocked { .. }) if !wait => return Ok(false),
            Err(error) => return Err(error.into()),
        }

        if !self.add_holder(&request).await? {
            return Ok(false);
        }

        let mut state = self.state.lock();
        if state.held_locks.is_empty() {
            state.lease_expirations = lapses;
        }
        state.held_locks.add(name, shared, scope);
        if state.lease_expirations == self.catalog.lapses() { Ok(true) } else { Err(SqlError::locks_lost()) }
    }

    /// Releases one session-level hold of a lock. Returns `false` if the session has no such hold.
    pub async fn unlock(self: &Arc<Self>, name: Name, shared: bool) -> bool {
        let Some(released) = self.state.lock().held_locks.remove(name, shared) else { return false };
        if released {
            self.release_in_background(vec![name]);
        }
        self.freed().await;
        true
    }

    /// Releases all session-level locks.
    pub async fn unlock_all(self: &Arc<Self>) {
        let released = self.state.lock().held_locks.end_session();
        self.release_in_background(released);
        self.freed().await;
    }

    /// Returns how many transaction-level advisory locks have been taken so far. Passing this count to
    /// [`SessionAdvisoryLocks::end_since`] releases the locks taken later.
    pub fn place(&self) -> usize {
        self.state.lock().held_locks.place()
    }

    /// Releases transaction-level advisory locks in the background, keeping only the oldest `place` ones. Called at
    /// ROLLBACK TO and at the end of a transaction.
    pub fn end_since(self: &Arc<Self>, place: usize) {
        let released = self.state.lock().held_locks.end_since(place);
        self.release_in_background(released);
    }

    /// Releases all locks in the background, at the end of the session.
    pub fn end(self: &Arc<Self>) {
        let released = {
            let mut state = self.state.lock();
            [state.held_locks.end_since(0), state.held_locks.end_session()].concat()
        };
        self.release_in_background(released);
    }

    /// Makes all later releases and requests wait for `event`.
    pub fn defer_releases(&self, event: BoxFuture<'static, ()>) {
        let mut state = self.state.lock();
        let previous_task = futures::future::OptionFuture::from(state.release_task.take());
        state.release_task = Some(previous_task.then(|_| event).boxed().shared());
    }

    /// Returns whether a background task is still releasing locks of this session.
    pub fn is_releasing(&self) -> bool {
        self.state.lock().release_task.as_ref().is_some_and(|task| task.peek().is_none())
    }

    /// Waits until the background task that releases this session's advisory locks has finished.
    pub async fn freed(&self) {
        let freeing = self.state.lock().release_task.clone();
        if let Some(freeing) = freeing {
            freeing.await;
        }
    }

    /// Counts a new advisory lock request as in progress. Returns the helper transaction in which the request waits,
    /// and begins that transaction if necessary.
    async fn begin_request(&self) -> SqlResult<Txn> {
        let existing_txn = self.state.lock().helper_txn.clone();
        let txn = match existing_txn {
            Some(helper_txn) => helper_txn,
            None => self.config.client.begin().await?,
        };

        let mut state = self.state.lock();
        state.pending_requests += 1;
        let helper_txn = state.helper_txn.get_or_insert(txn);
        helper_txn.pair_with(&self.paired_txns.sql_txn);
        self.paired_txns.helper_txn.set(helper_txn.start_ts());
        Ok(helper_txn.clone())
    }

    fn own_holder(&self, shared: bool) -> Holder {
        Holder { session: self.session, shared }
    }

    /// Adds this session to the lock's stored list of holders, after waiting until no live holder conflicts with it.
    /// Returns `false` if it would have to wait and `request.wait` is false.
    async fn add_holder(&self, request: &AdvisoryRequest) -> SqlResult<bool> {
        let me = self.own_holder(request.shared);
        let key = request.name.holders(self.namespace);
        let deadline = self.state.lock().lock_timeout.map(|limit| self.config.clock.now() + limit);
        let mut backoff = kv::Backoff::new(FIRST_PAUSE, MAX_PAUSE);

        loop {
            let txn = self.config.client.begin().await?;
            let mut holders = read_holders(&txn, &key).await?;

            let trusts_queue = self.injected_bug.has(Planted::TrustQueue);
            let conflicting = holders.iter().filter(|holder| holder.excludes(&me) && !trusts_queue);
            let conflicting: Vec<Holder> = conflicting.copied().collect();
            let dead = self.dead_holders(&conflicting).await?;
            if dead.len() < conflicting.len() {
                if !request.wait {
                    return Ok(false);
                }
                if deadline.is_some_and(|deadline| self.config.clock.now() >= deadline) {
                    return Err(kv::Error::LockTimeout.into());
                }

                waits::during(WaitEvent::Advisory, self.config.clock.sleep(backoff.next_pause())).await;
                continue;
            }

            holders.retain(|holder| holder.session != self.session && !dead.contains(holder));
            add_holder(&mut holders, me)?;
            if commit_holders(txn, &[(key.clone(), holders)]).await? {
                return Ok(true);
            }
        }
    }

    /// Returns those `holders` whose session has ended.
    async fn dead_holders(&self, holders: &[Holder]) -> SqlResult<Vec<Holder>> {
        let mut dead = Vec::new();
        if holders.is_empty() {
            return Ok(dead);
        }

        let sessions = SessionList::fetch(&self.config.client).await?;
        for holder in holders {
            if sessions.liveness(holder.session, LivenessRule::LeaseExpiry).await?.is_gone() {
                dead.push(*holder);
            }
        }
        Ok(dead)
    }

    /// Releases these advisory locks in a background task. A lock that the session still holds in shared mode is only
    /// downgraded.
    fn release_in_background(self: &Arc<Self>, names: Vec<Name>) {
        if names.is_empty() {
            return;
        }

        let mut state = self.state.lock();
        let bytes = state.held_locks.len() * LOCK_BYTES;
        state.memory.set(bytes);

        let previous_task = state.release_task.take();
        let this = Arc::clone(self);
        let release = async move {
            if let Some(previous_task) = previous_task {
                previous_task.await;
            }
            this.remove_holder(&names).await;
        };

        let release = release.boxed().shared();
        state.release_task = Some(release.clone());
        self.config.spawn.spawn(release.boxed());
    }

    async fn remove_holder(&self, names: &[Name]) {
        let (shared, free): (Vec<Name>, Vec<Name>) =
            names.iter().partition(|name| self.state.lock().held_locks.holds(**name));

        let mut backoff = kv::Backoff::new(FIRST_PAUSE, MAX_PAUSE);
        for attempt in 1.. {
            match self.try_remove_holder(names, &shared).await {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) if attempt >= LEAVE_ATTEMPTS => {
                    tracing::warn!(?names, %error, "advisory locks were not freed; they are when their session's end is seen");
                    break;
                }
                Err(error) => tracing::debug!(?names, %error, "advisory locks are not freed yet"),
            }
            self.config.clock.sleep(backoff.next_pause()).await;
        }

        let helper_txn = self.state.lock().helper_txn.clone();
        if let Some(helper_txn) = helper_txn {
            let queues = |names: Vec<Name>| Vec::from_iter(names.into_iter().map(|name| name.queue(self.namespace)));
            helper_txn.give_up_rows(&queues(free)).await;
            helper_txn.downgrade_rows(&queues(shared), RowLockMode::Share).await;
        }

        let mut state = self.state.lock();
        if state.held_locks.is_empty()
            && state.pending_requests == 0
            && let Some(helper_txn) = state.helper_txn.take()
        {
            self.paired_txns.helper_txn.set(proto::Timestamp::ZERO);
            helper_txn.rollback();
        }
    }

    async fn try_remove_holder(&self, names: &[Name], shared: &[Name]) -> SqlResult<bool> {
        let txn = self.config.client.begin().await?;
        let me = self.own_holder(true);

        let mut changed_lists = Vec::new();
        for name in names {
            let mut holders = read_holders(&txn, &name.holders(self.namespace)).await?;
            let old_count = holders.len();
            holders.retain(|holder| holder.session != self.session);
            if holders.len() < old_count {
                if shared.contains(name) {
                    holders.push(me);
                }
                changed_lists.push((name.holders(self.namespace), holders));
            }
        }

        commit_holders(txn, &changed_lists).await
    }
}

impl Drop for AcquireGuard<'_> {
    fn drop(&mut self) {
        let unwanted = {
            let mut state = self.advisory.state.lock();
            state.pending_requests -= 1;
            !state.held_locks.covers(self.name, self.shared)
        };
        if unwanted {
            self.advisory.release_in_background(vec![self.name]);
        }
    }
}

async fn read_holders(txn: &Txn, key: &[u8]) -> SqlResult<Vec<Holder>> {
    decode_holders(txn.get(key).await?)
}

pub(crate) fn decode_holders(record: Option<Bytes>) -> SqlResult<Vec<Holder>> {
    let Some(record) = record else { return Ok(Vec::new()) };
    decode(record).ok_or_else(|| sql_error!(DATA_CORRUPTED, "the record of an advisory lock is damaged"))
}

/// Writes and commits the stored lists of advisory lock holders. Returns `false` on a write conflict or an unknown
/// outcome; the caller then retries.
pub(crate) async fn commit_holders(txn: Txn, records: &[(Bytes, Vec<Holder>)]) -> SqlResult<bool> {
    for (key, holders) in records {
        if holders.is_empty() { txn.delete(key.clone())? } else { txn.put(key.clone(), encode(holders))? }
    }
    match txn.commit(CommitOptions { floor: CommitTsFloor::StartTs, max_commit_ts: None }).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_retryable() || matches!(error, kv::Error::CommitUnknown(_)) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
