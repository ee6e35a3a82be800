//! Passes a session's advisory locks to its copy on another gateway.
//!
//! ```text
//!   holder record   [old] ── join ──► [old, new] ─┬─ the new copy claims them ─► [new]
//!                                                 └─ the old copy claims them ─► [old]
//! ```
//!
//! Both copies hold the locks while neither runs a statement, so no other session gets one in between. A copy runs on
//! only after a *claim*: one transaction that finds it in all the records, and removes the other one. So at most one
//! claim succeeds. A copy that ends releases its own entries as any session does, and those of a dead node count only
//! until its lease has expired. Each step needs the entries of the step before, so a lock that was lost stays lost.
//!
//! A wait queue's row lock belongs to a transaction of one node. The old copy gives it up, and the one that goes on
//! takes it again. If a waiter has got it by then, that waiter polls the record, as after the crash of a leader.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use catalog::{
    SessionRef,
    error::{SqlError, SqlResult},
};
use kv::{OnLocked, RowLock, RowLockMode, Txn};

use super::{
    FIRST_PAUSE, LOCK_BYTES, MAX_PAUSE, Name, SessionAdvisoryLocks, commit_holders, decode_holders,
    holders::{Holder, add_holder},
    name::pid_key,
};

/// How long a step tries to change the records. It outlasts the election of a leader.
const UPDATE_PATIENCE: Duration = Duration::from_secs(10);
/// How long a session waits for the row locks of its queues. Another one that only tries for a lock leaves sooner.
const QUEUE_PATIENCE: Duration = Duration::from_millis(50);
/// What the views of locks show as the statement of a move.
const LABEL: Bytes = Bytes::from_static(b"the move of a session");

/// A session-level advisory lock of a session that moves.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct MigratableLock {
    #[prost(sint64, tag = "1")]
    key: i64,
    /// The second key, if the name has two.
    #[prost(sint32, optional, tag = "2")]
    second_key: Option<i32>,
    #[prost(uint32, tag = "3")]
    exclusive_holds: u32,
    #[prost(uint32, tag = "4")]
    shared_holds: u32,
}

impl MigratableLock {
    fn new(name: Name, [exclusive_holds, shared_holds]: [u32; 2]) -> Self {
        match name {
            Name::One(key) => MigratableLock { key, second_key: None, exclusive_holds, shared_holds },
            Name::Two(key, second) => {
                MigratableLock { key: key.into(), second_key: Some(second), exclusive_holds, shared_holds }
            }
        }
    }

    fn name(&self) -> Name {
        self.second_key.map_or(Name::One(self.key), |second| Name::Two(self.key as i32, second))
    }

    fn is_shared(&self) -> bool {
        self.exclusive_holds == 0
    }
}

impl SessionAdvisoryLocks {
    /// Returns the locks of a session that is between transactions.
    pub(crate) fn migratable(&self) -> Vec<MigratableLock> {
        self.state.lock().held_locks.session_holds().map(|(name, holds)| MigratableLock::new(name, holds)).collect()
    }

    /// Gives up the row locks of the wait queues. The locks themselves stay held.
    pub(crate) async fn leave_queues(&self) {
        let Some(helper_txn) = self.state.lock().helper_txn.take() else { return };
        self.paired_txns.helper_txn.set(proto::Timestamp::ZERO);

        let queues = Vec::from_iter(self.migratable().iter().map(|lock| lock.name().queue(self.namespace)));
        helper_txn.give_up_rows(&queues).await;
        helper_txn.rollback();
    }

    /// Makes this new session a holder of `locks` beside its `old` copy. The same transaction lists both in the record of
    /// their process id. Fails with 57P01 if `old` has lost a lock.
    pub(crate) async fn join(&self, old: SessionRef, locks: &[MigratableLock]) -> SqlResult<()> {
        // The locks count as held before they are written, so that the session's end removes them in any case.
        self.catalog.held().await?;
        {
            let mut state = self.state.lock();
            state.memory.try_resize(locks.len() * LOCK_BYTES)?;
            state.lease_expirations = self.catalog.lapses();
            for lock in locks {
                state.held_locks.set_session_holds(lock.name(), [lock.exclusive_holds, lock.shared_holds]);
            }
        }

        let mut keys = self.record_keys(locks);
        keys.push(pid_key(self.session.pid));
        let join_record = |at: usize, holders: &mut Vec<Holder>| {
            let Some(lock) = locks.get(at) else {
                // One entry for each store is enough, because a store's earlier processes have ended.
                holders.retain(|holder| ![old.store, self.session.store].contains(&holder.session.store));
                holders.extend([old, self.session].map(|session| Holder { session, shared: true }));
                return Ok(());
            };

            check_holds(holders, old, lock)?;
            holders.retain(|holder| holder.session != self.session);
            add_holder(holders, self.own_holder(lock.is_shared()))
        };
        self.update_records(&keys, join_record).await?;
        self.check()
    }

    /// Takes the session's locks from all its other copies. Fails with 57P01 if one of those has done so first.
    pub(crate) async fn claim(self: &Arc<Self>) -> SqlResult<()> {
        let locks = self.migratable();
        if locks.is_empty() {
            return Ok(());
        }

        let claim_record = |at: usize, holders: &mut Vec<Holder>| {
            check_holds(holders, self.session, &locks[at])?;
            holders.retain(|holder| holder.session == self.session || holder.session.pid != self.session.pid);
            Ok(())
        };
        self.update_records(&self.record_keys(&locks), claim_record).await?;

        if let Err(error) = self.enter_queues(&locks).await {
            tracing::debug!(%error, "the waiters for a moved session's advisory locks have to poll");
        }
        self.check()
    }

    fn record_keys(&self, locks: &[MigratableLock]) -> Vec<Bytes> {
        locks.iter().map(|lock| lock.name().holders(self.namespace)).collect()
    }

    /// Applies `change` to the records of `keys` in one transaction. It also gets the key's index, and must be idempotent.
    async fn update_records(
        &self,
        keys: &[Bytes],
        change: impl Fn(usize, &mut Vec<Holder>) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let clock = &self.config.clock;
        let deadline = clock.now() + UPDATE_PATIENCE;
        let mut backoff = kv::Backoff::new(FIRST_PAUSE, MAX_PAUSE);
        while clock.now() < deadline {
            let txn = self.config.client.begin().await?;
            let outcome = try_update_records(&txn, keys, &change).await;
            if matches!(outcome, Ok(true)) {
                return Ok(());
            }

            txn.rollback();
            outcome?;
            clock.sleep(backoff.next_pause()).await;
        }
        Err(SqlError::unavailable("the move of the session could not be recorded"))
    }

    /// Takes the row locks of those wait queues that no waiter has taken.
    async fn enter_queues(&self, locks: &[MigratableLock]) -> SqlResult<()> {
        let helper_txn = self.begin_request().await?;
        // The session holds locks and runs no statement, so nothing can end the transaction meanwhile.
        self.state.lock().pending_requests -= 1;

        for (is_shared, mode) in [(false, RowLockMode::Update), (true, RowLockMode::Share)] {
            let locks = locks.iter().filter(|lock| lock.is_shared() == is_shared);
            let queues = Vec::from_iter(locks.map(|lock| lock.name().queue(self.namespace)));
            let row_lock = RowLock { mode, on_locked: OnLocked::WaitFor(QUEUE_PATIENCE), absent: true, label: LABEL };
            if helper_txn.lock_rows(&queues, &row_lock).await.is_err() {
                helper_txn.lock_rows(&queues, &RowLock { on_locked: OnLocked::Skip, ..row_lock }).await?;
            }
        }
        Ok(())
    }
}

/// Changes the records of `keys`, and commits `txn`. Returns `false` on a conflict or an unknown outcome.
async fn try_update_records(
    txn: &Txn,
    keys: &[Bytes],
    change: &impl Fn(usize, &mut Vec<Holder>) -> SqlResult<()>,
) -> SqlResult<bool> {
    // The many sessions that share a lock move at the same time. Without row locks they would keep conflicting.
    let on_locked = OnLocked::WaitFor(UPDATE_PATIENCE);
    let row_lock = RowLock { mode: RowLockMode::Update, on_locked, absent: true, label: LABEL };
    let rows = match txn.lock_rows(keys, &row_lock).await {
        Err(error) if error.is_retryable() => return Ok(false),
        rows => rows?,
    };

    let mut records = Vec::new();
    for (at, row) in rows.into_iter().enumerate() {
        let mut holders = decode_holders(row.value)?;
        change(at, &mut holders)?;
        records.push((keys[at].clone(), holders));
    }
    commit_holders(txn.clone(), &records).await
}

/// Fails with 57P01 unless `session` is among the `holders` in at least the mode of `lock`.
fn check_holds(holders: &[Holder], session: SessionRef, lock: &MigratableLock) -> SqlResult<()> {
    if holders.iter().any(|holder| holder.session == session && (lock.is_shared() || !holder.shared)) {
        return Ok(());
    }
    Err(SqlError::locks_lost())
}
