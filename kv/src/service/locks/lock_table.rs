//! Wraps the row lock table for requests: wakes waiters whose locks are granted, and reports waits to the deadlock
//! detector.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::channel::oneshot;
use parking_lot::Mutex;
use proto::{
    KeyRange, Timestamp,
    wire::{self, RowLockMode},
};
use raftstore::Instant;

use super::inherited::{DurableLockRegions, Handovers};
use crate::{
    Clock, Pd, Spawn, Supervise,
    concurrency::{
        deadlock::{Deadlock, report_pause},
        row_locks::{
            AcquireOutcome, GracePeriods, Grant, LockRequest, LockScope, LockTenure, RowLocks, StoredLock, WaitEdge,
            Waiter, overlaps,
        },
    },
    service::LockWaitCounts,
    storage::mvcc::Lock,
};

/// The row lock table of a store, with its waiting requests.
pub(crate) struct RowLockTable {
    state: Mutex<LockTableState>,
    /// The number of locked rows. It is usually zero, which lets writes skip the mutex.
    locked_row_count: AtomicUsize,
    /// Whether a task is reporting waits to PD.
    is_reporting_waits: AtomicBool,
    pub(super) lock_wait_stats: LockWaitCounts,
    pub(super) handovers: Handovers,
    pub(crate) durable_lock_regions: DurableLockRegions,
    pd: Arc<dyn Pd>,
    clock: Arc<dyn Clock>,
    spawner: Arc<dyn Spawn>,
}

#[derive(Default)]
struct LockTableState {
    locks: RowLocks,
    waiters: BTreeMap<(Timestamp, Bytes), WaiterHandle>,
    last_waiter_id: u64,
    /// The first and the last key of each `LocksToReleaseOnApply`, by its id.
    pending_releases: BTreeMap<u64, [Bytes; 2]>,
    last_release_id: u64,
    /// The youngest transaction whose locks this process has handed over.
    newest_moved_owner: Option<Timestamp>,
}

impl LockTableState {
    fn release(&mut self, owner: Timestamp, keys: &[Bytes]) -> Vec<Grant> {
        if !self.waiters.is_empty() {
            for key in keys {
                self.waiters.remove(&(owner, key.clone()));
            }
        }
        self.locks.release(owner, keys)
    }
}

/// The channel that wakes a waiting request.
struct WaiterHandle {
    id: u64,
    sender: oneshot::Sender<WakeReason>,
}

/// Why a wait ended.
pub(super) enum WakeReason {
    /// The waiter now holds the row.
    Granted,
    /// The waiter was chosen to resolve a deadlock.
    Deadlock(wire::Deadlock),
}

/// The result of a row lock request.
pub(super) enum LockAttempt {
    Held,
    Waits(LockWaiter),
    Full,
    /// Another transaction has a conflicting lock on the row, as part of a group of merged shared locks
    /// (`SharedLockPack`). The caller must wait for the lock on this synthetic key, which stands for the group.
    Packed(Bytes),
}

/// A request that waits in a row's lock queue. Dropping it does not remove the queue entry, so that the transaction
/// keeps its position when it repeats the request.
pub(super) struct LockWaiter {
    table: Arc<RowLockTable>,
    txn_and_row_key: (Timestamp, Bytes),
    id: u64,
    wake_receiver: oneshot::Receiver<WakeReason>,
}

/// Row locks to release once their transaction's proposal is applied.
pub(crate) struct LocksToReleaseOnApply {
    lock_table: Arc<RowLockTable>,
    id: u64,
    owner: Timestamp,
    keys: Vec<Bytes>,
    is_applied: bool,
}

impl RowLockTable {
    pub(crate) fn new(pd: Arc<dyn Pd>, clock: Arc<dyn Clock>, spawner: Arc<dyn Spawn>) -> Arc<Self> {
        Arc::new(RowLockTable {
            state: Mutex::default(),
            locked_row_count: AtomicUsize::new(0),
            is_reporting_waits: AtomicBool::new(false),
            lock_wait_stats: Default::default(),
            handovers: Default::default(),
            durable_lock_regions: Default::default(),
            pd,
            clock,
            spawner,
        })
    }

    /// Changes the lock table, and wakes the requests that are granted as a result.
    fn update_and_wake_granted<T>(&self, change: impl FnOnce(&mut LockTableState, &mut Vec<Grant>) -> T) -> T {
        let mut state = self.state.lock();
        let mut grants = Vec::new();
        let result = change(&mut state, &mut grants);

        for Grant { owner, key } in grants {
            if let Some(waiter) = state.waiters.remove(&(owner, key)) {
                // The send fails if the request has timed out. Its retry then finds the lock already granted.
                let _ = waiter.sender.send(WakeReason::Granted);
            }
        }

        self.locked_row_count.store(state.locks.len(), Ordering::SeqCst);
        result
    }

    /// Requests the lock of a row, and queues the request if it has to wait.
    pub(super) fn acquire_or_enqueue(
        self: &Arc<Self>,
        key: &Bytes,
        tenure: &LockTenure,
        request: LockRequest,
    ) -> LockAttempt {
        let now = self.clock.now();
        let waiter_key = (request.owner, key.clone());
        let attempt = self.update_and_wake_granted(|state, grants| {
            // The row may be in another transaction's pack (many shared locks held as one). Its anchor key stands for
            // it.
            if let Some((_, anchor)) = state.locks.blocking_pack(key, request.owner, request.mode, tenure, now) {
                return LockAttempt::Packed(anchor.clone());
            }

            match state.locks.claim(key, tenure, request, now, grants) {
                AcquireOutcome::Held => LockAttempt::Held,
                AcquireOutcome::Full => LockAttempt::Full,
                AcquireOutcome::Waits => {
                    let (sender, wake_receiver) = oneshot::channel();
                    state.last_waiter_id += 1;
                    let id = state.last_waiter_id;
                    // If the transaction has an earlier request waiting for this row, this replaces it. The earlier
                    // request's caller is told to retry.
                    state.waiters.insert(waiter_key.clone(), WaiterHandle { id, sender });
                    LockAttempt::Waits(LockWaiter {
                        table: self.clone(),
                        txn_and_row_key: waiter_key,
                        id,
                        wake_receiver,
                    })
                }
            }
        });

        // The new wait may close a cycle, so the deadlock detector must hear of it.
        if let LockAttempt::Waits(_) = attempt {
            self.start_wait_reporter();
        }
        attempt
    }

    /// Returns whether a write of keys in `range` is in flight that will release row locks.
    pub(super) fn has_pending_release(&self, range: &KeyRange) -> bool {
        self.state.lock().pending_releases.values().any(|ends| overlaps(ends, range))
    }

    /// Takes the locks of `range` out; see [`RowLocks::take_range`]. The requests that wait there are told to retry.
    pub(super) fn take_range(&self, range: &KeyRange, tenure: &LockTenure, max_bytes: usize) -> wire::LockHandover {
        self.update_and_wake_granted(|state, _| {
            let handover = state.locks.take_range(range, tenure, max_bytes, self.clock.now());
            state.waiters.retain(|(_, key), _| !range.contains(key));

            let newest_owner = handover.owners.iter().map(|owner| Timestamp(owner.start_ts)).max();
            state.newest_moved_owner = state.newest_moved_owner.max(newest_owner);
            handover
        })
    }

    /// Installs the locks of `handover` in `scope`, if there is room and `accept` agrees at the time that it is given.
    pub(super) fn install(
        &self,
        handover: wire::LockHandover,
        scope: LockScope,
        accept: impl FnOnce(&mut GracePeriods, Instant) -> bool,
    ) -> bool {
        self.update_and_wake_granted(|state, grants| {
            // Once the grace period has ended, no write may skip the mutex until the locks are in.
            self.locked_row_count.fetch_add(1, Ordering::SeqCst);
            let is_accepted = state.locks.has_room() && {
                let mut grace_periods = self.handovers.grace_periods.lock();
                accept(&mut grace_periods, self.clock.now())
            };

            if is_accepted {
                *grants = state.locks.install(handover, scope, self.clock.now());
            }
            is_accepted
        })
    }

    /// Returns whether a lock of `owner` that is not here may have been handed over by this process, or be on its way
    /// to it.
    pub(super) fn may_have_moved(&self, owner: Timestamp) -> bool {
        let has_left = self.state.lock().newest_moved_owner >= Some(owner);
        has_left || self.handovers.grace_periods.lock().expects_any(self.clock.now())
    }

    /// Transfers the in-memory row lock from the sender of `request` to the owner of `lock`, which turns out to be
    /// stored for the row. The transferred lock expires after `lock_ttl`.
    pub(super) fn transfer_to_stored_lock_owner(
        &self,
        lock: &Lock,
        key: &Bytes,
        request: &wire::LockRowsRequest,
        lock_ttl: Duration,
    ) {
        let stored_lock = StoredLock { owner: lock.start_ts, mode: lock.mode(), is_spilled: lock.spilled.is_some() };
        let claimant = Timestamp(request.start_ts);
        let is_upgrade = request.held.binary_search(key).is_ok();
        let until = self.clock.now() + lock_ttl;
        self.update_and_wake_granted(|state, _| state.locks.yield_to(stored_lock, key, claimant, is_upgrade, until));
    }

    /// Tells deadlock detection that `owner` waits for the transactions `others` to end. Returns `None` unless `owner`
    /// holds the row lock on `key`.
    pub(super) fn register_txn_wait(
        self: &Arc<Self>,
        owner: Timestamp,
        key: &Bytes,
        others: Vec<Timestamp>,
        waiter: Waiter,
    ) -> Option<WaitEdgeGuard> {
        let (sender, wake_receiver) = oneshot::channel();
        let waiter_key = (owner, key.clone());
        let id = self.update_and_wake_granted(|state, _| {
            if !state.locks.begin_txn_wait(owner, key, others, waiter) {
                return None;
            }
            state.last_waiter_id += 1;
            let id = state.last_waiter_id;
            state.waiters.insert(waiter_key.clone(), WaiterHandle { id, sender });
            Some(id)
        })?;

        self.start_wait_reporter();
        Some(WaitEdgeGuard(LockWaiter { table: self.clone(), txn_and_row_key: waiter_key, id, wake_receiver }))
    }

    /// Releases the owner's locks on `keys`, and cancels its waits for them. Returns whether all of them were here.
    pub(crate) fn release(&self, owner: Timestamp, keys: &[Bytes]) -> bool {
        if self.locked_row_count.load(Ordering::SeqCst) == 0 {
            return false;
        }
        self.update_and_wake_granted(|state, grants| {
            let has_all = state.locks.has_entries(owner, keys);
            *grants = state.release(owner, keys);
            has_all
        })
    }

    /// Weakens locks; see [`RowLocks::downgrade`]. Returns whether all of them were here.
    pub(super) fn downgrade(&self, owner: Timestamp, keys: &[Bytes], mode: RowLockMode, number: u64) -> bool {
        self.update_and_wake_granted(|state, grants| {
            let has_all = state.locks.has_entries(owner, keys);
            *grants = state.locks.downgrade(owner, keys, mode, number);
            has_all
        })
    }

    /// Merges the owner's shared row locks into one compact lock; see [`RowLocks::pack`]. `keys` starts with the
    /// synthetic key for the merged lock, followed by the rows.
    pub(super) fn pack_shared_locks(
        &self,
        owner: Timestamp,
        keys: &[Bytes],
        mode: RowLockMode,
        grant: LockScope,
        tenure: &LockTenure,
    ) -> bool {
        let now = self.clock.now();
        let Some(anchor_and_rows) = keys.split_first() else { return false };
        self.update_and_wake_granted(|state, _| state.locks.pack(owner, anchor_and_rows, mode, grant, tenure, now))
    }

    /// Starts a lease on the owner's locks, and runs `check`. No handover can come between the two.
    pub(super) fn renew_lease_and_check(
        &self,
        owner: Timestamp,
        check: impl FnOnce(&RowLocks, Instant) -> bool,
    ) -> bool {
        let mut state = self.state.lock();
        let now = self.clock.now();
        state.locks.start_lease(owner, now);
        check(&state.locks, now)
    }

    pub(super) fn has_packed_shared_locks(&self, owner: Timestamp) -> bool {
        self.state.lock().locks.pack_owners(&KeyRange::default()).any(|packer| packer == owner)
    }

    /// Returns a handle with which to release the owner's locks on the sorted `keys` once its write is applied. Returns
    /// `None` if the store has no row locks at all.
    pub(crate) fn release_on_apply(
        self: &Arc<Self>,
        owner: Timestamp,
        keys: &[Bytes],
    ) -> Option<LocksToReleaseOnApply> {
        if self.locked_row_count.load(Ordering::SeqCst) == 0 {
            return None;
        }
        let ends = [keys.first()?.clone(), keys.last()?.clone()];

        let mut state = self.state.lock();
        state.last_release_id += 1;
        let id = state.last_release_id;
        state.pending_releases.insert(id, ends);
        Some(LocksToReleaseOnApply { lock_table: self.clone(), id, owner, keys: keys.to_vec(), is_applied: false })
    }

    /// Starts a lease on the owner's locks. Call it before the snapshot that confirms the leadership, so that a
    /// handover of the region cannot miss the lease.
    pub(super) fn start_lock_lease(&self, owner: Timestamp) {
        self.state.lock().locks.start_lease(owner, self.clock.now());
    }

    pub(super) fn extend_ttl(&self, owners: &[u64], until: Instant) {
        let now = self.clock.now();
        self.update_and_wake_granted(|state, grants| {
            for owner in owners {
                grants.extend(state.locks.keep(Timestamp(*owner), until, now));
            }
        });
    }

    /// Returns another transaction whose lock on `key` conflicts with `mode`.
    pub(crate) fn blocking_txn(
        &self,
        key: &[u8],
        owner: Timestamp,
        mode: RowLockMode,
        tenure: &LockTenure,
    ) -> Option<Timestamp> {
        if self.locked_row_count.load(Ordering::SeqCst) == 0 {
            return None;
        }
        self.state.lock().locks.blocker(key, owner, mode, tenure, self.clock.now())
    }

    /// Returns whether the owner holds the locks on `keys` now. Unlike `txn_held_lock_continuously`, it does not check
    /// that they were held without interruption.
    pub(super) fn txn_holds_locks_now(&self, keys: &[Bytes], owner: Timestamp, tenure: &LockTenure) -> bool {
        let state = self.state.lock();
        let now = self.clock.now();
        keys.iter().all(|key| state.locks.holds_now(key, owner, tenure, now))
    }

    /// Returns whether the owner's lock on `key` was held without interruption since the scope `grant`.
    pub(crate) fn txn_held_lock_continuously(
        &self,
        key: &[u8],
        owner: Timestamp,
        grant: LockScope,
        tenure: &LockTenure,
    ) -> bool {
        self.state.lock().locks.holds(key, owner, grant, tenure, self.clock.now())
    }

    pub(super) fn list_locks(&self, limit: usize) -> Vec<wire::RowLockStatus> {
        let now = self.clock.now();
        self.update_and_wake_granted(|state, _| {
            state.locks.sweep(now);
            state.locks.list(limit)
        })
    }

    pub(super) fn wait_edges(&self) -> Vec<WaitEdge> {
        let now = self.clock.now();
        self.update_and_wake_granted(|state, _| {
            state.locks.sweep(now);
            state.locks.waits()
        })
    }

    fn wait_edges_to_report(&self) -> Vec<WaitEdge> {
        let now = self.clock.now();
        self.update_and_wake_granted(|state, _| {
            state.locks.sweep(now);
            state.locks.waits_to_report(|waiter, key| state.waiters.contains_key(&(waiter, key.clone())))
        })
    }

    /// Starts a task, unless one is running, that reports the waits to PD for as long as there are any.
    fn start_wait_reporter(self: &Arc<Self>) {
        if self.is_reporting_waits.swap(true, Ordering::SeqCst) {
            return;
        }

        let table = self.clone();
        self.spawner.spawn_restartable("lock wait reports", move || table.clone().report_waits());
    }

    async fn report_waits(self: Arc<Self>) {
        let mut wait_count = 0;
        loop {
            self.clock.sleep(report_pause(wait_count)).await;
            let waits = self.wait_edges_to_report();
            wait_count = waits.len();
            if waits.is_empty() {
                self.is_reporting_waits.store(false, Ordering::SeqCst);
                // Check again. A new waiter may have arrived before the flag was cleared, and started no task.
                if self.wait_edges_to_report().is_empty() || self.is_reporting_waits.swap(true, Ordering::SeqCst) {
                    return;
                }
                continue;
            }

            match self.pd.report_waits(waits).await {
                Ok(deadlocks) => {
                    for deadlock in deadlocks {
                        self.resolve_deadlock(deadlock);
                    }
                }
                // Without PD no deadlocks are detected, and the waiters keep waiting.
                Err(error) => tracing::debug!(%error, "who waits for whom was not reported"),
            }
        }
    }

    /// Resolves a deadlock, normally by ending the victim's wait with an error.
    ///
    /// If reordering a lock queue is enough, the victim jumps the queue instead. If the cycle passes through a row's
    /// holder that is only waiting for other transactions to end (`register_txn_wait`), the holder gets the error and
    /// can release the row.
    fn resolve_deadlock(&self, deadlock: Deadlock) {
        let Some(wait) = deadlock.cycle.first() else { return };
        let is_soft = wait.soft;
        let txn = if is_soft { wait.holder } else { deadlock.victim };
        let waiter_key = (txn, wait.key.clone());

        self.update_and_wake_granted(|state, grants| {
            let key = &waiter_key.1;
            if is_soft && !state.locks.waits_for_txns(txn, key) {
                grants.extend(state.locks.jump_queue(deadlock.victim, key));
                return;
            }

            let Some(waiter) = state.waiters.remove(&waiter_key) else { return };
            let _ = waiter.sender.send(WakeReason::Deadlock(deadlock.into()));
            *grants = state.locks.give_up(txn, key);
        });
    }
}

impl LockWaiter {
    /// Completes when the wait is over. Returns `None` if a later request has replaced this one, or the transaction has
    /// released the row.
    pub(super) async fn wait_for_wakeup(&mut self) -> Option<WakeReason> {
        (&mut self.wake_receiver).await.ok()
    }

    /// Takes the row lock ahead of earlier waiters. Returns `false` if a current holder conflicts with the request.
    pub(super) fn jump_queue(&self) -> bool {
        let (owner, key) = &self.txn_and_row_key;
        self.table.update_and_wake_granted(|state, _| state.locks.jump_queue(*owner, key).is_some())
    }

    /// Cancels this request, and removes it from the row's lock queue.
    pub(super) fn cancel(&self) {
        let (owner, key) = &self.txn_and_row_key;
        self.table.update_and_wake_granted(|state, grants| *grants = state.locks.give_up(*owner, key));
    }
}

/// Keeps a transaction's wait for other transactions registered with deadlock detection, until it is dropped.
pub(super) struct WaitEdgeGuard(LockWaiter);

impl WaitEdgeGuard {
    /// Completes when the wait ends. Returns the deadlock, if that is what has ended it.
    pub(super) async fn wait_for_deadlock(&mut self) -> Option<wire::Deadlock> {
        match self.0.wait_for_wakeup().await {
            Some(WakeReason::Deadlock(deadlock)) => Some(deadlock),
            Some(WakeReason::Granted) | None => None,
        }
    }
}

impl Drop for WaitEdgeGuard {
    fn drop(&mut self) {
        let mut state = self.0.table.state.lock();
        // Unregister the wait, unless a newer request of the same transaction has registered it again.
        if state.waiters.get(&self.0.txn_and_row_key).is_none_or(|waiter| waiter.id == self.0.id) {
            state.locks.end_txn_wait(self.0.txn_and_row_key.0);
        }
    }
}

impl Drop for LockWaiter {
    fn drop(&mut self) {
        let mut state = self.table.state.lock();
        if state.waiters.get(&self.txn_and_row_key).is_some_and(|waiter| waiter.id == self.id) {
            state.waiters.remove(&self.txn_and_row_key);
        }
    }
}

impl LocksToReleaseOnApply {
    /// Releases the locks. Call it once the proposal is applied.
    pub(crate) fn release(mut self) {
        self.is_applied = true;
        drop(self);
    }
}

impl Drop for LocksToReleaseOnApply {
    fn drop(&mut self) {
        self.lock_table.update_and_wake_granted(|state, grants| {
            state.pending_releases.remove(&self.id);
            if self.is_applied {
                *grants = state.release(self.owner, &self.keys);
            }
        });
    }
}
