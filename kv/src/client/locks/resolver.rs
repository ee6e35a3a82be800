//! The lock resolver: finds out the status of the transaction that owns a lock, and applies its outcome.
//!
//! A transaction's status is recorded at its primary key. A client that runs into a lock checks that status:
//!
//! - If the owner has finished, the client commits or rolls back the lock at once.
//! - If the owner is still running, the client waits. Once the lock's TTL has expired, it rolls the owner back.
//! - If the owner is an expired async commit, the client determines the outcome from all its keys, and records it at
//!   the primary.
//!
//! A read does not wait for flow control to let it end a lock. It ignores the locks of a transaction that was rolled
//! back. Of one that has committed, the store remembers the refused request, and answers the read from the locks.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use proto::{
    Timestamp,
    wire::{
        AsyncLock, CheckSecondariesRequest, CheckTxnRequest, CommitRequest, LockRecord, ResolveRequest,
        RollbackRequest, check_secondaries_response::Outcome as Found, check_txn_response::Outcome, kv_request::Body,
    },
};

use crate::{
    Client, Error,
    client::routing::{
        AttemptOutcome, Backoff, Deadline, fail_if_refused, response_of, unexpected_key_error,
        unexpected_response_error,
    },
    error::KeyErrorClass,
    planted::Planted,
    waits::{self, WaitEvent},
};

/// How many locks of a transaction are resolved together when an operation on many keys finds one of them.
pub(in crate::client) const LOCKS_PER_RESOLVE_BATCH: u32 = 1024;

/// The state of one operation's waits for other transactions' locks.
pub(crate) struct LockResolveState {
    backoff: Backoff,
    max_extra_locks_to_resolve: u32,
    /// The timestamp that the operation reads at; `None` for a write.
    read_ts: Option<Timestamp>,
    /// The start timestamps of transactions that are known to commit only above `read_ts`. The read may ignore their
    /// locks.
    bypassed_txns: Vec<u64>,
    /// Whether to fail with a conflict instead of waiting for a large transaction that has written its locks before
    /// COMMIT. Such a transaction may hold them for a long time.
    fails_on_spilled_lock: bool,
}

impl LockResolveState {
    /// Creates the default way to handle blocking locks: resolve them one by one, and wait for running transactions
    /// until the caller's deadline.
    pub(crate) fn one_lock_at_a_time() -> Self {
        LockResolveState {
            backoff: Backoff::LOCK,
            max_extra_locks_to_resolve: 0,
            read_ts: None,
            bypassed_txns: Vec::new(),
            fails_on_spilled_lock: false,
        }
    }

    /// Creates the `LockResolveState` for clearing all locks of a range. It resolves each transaction's locks in
    /// batches.
    pub(crate) fn for_range() -> Self {
        LockResolveState { max_extra_locks_to_resolve: LOCKS_PER_RESOLVE_BATCH, ..Self::one_lock_at_a_time() }
    }

    /// Creates the `LockResolveState` for a write of a few keys. The write does not wait for a large transaction that
    /// has written its locks before COMMIT, but fails with a conflict.
    pub(crate) fn for_point_write() -> Self {
        LockResolveState { fails_on_spilled_lock: true, ..Self::one_lock_at_a_time() }
    }

    /// Creates the lock wait state for a write of many keys. Unlike `for_point_write`, it resolves a blocking
    /// transaction's locks in batches, because that transaction has probably locked the next keys too.
    pub(crate) fn for_bulk_write() -> Self {
        LockResolveState { max_extra_locks_to_resolve: LOCKS_PER_RESOLVE_BATCH, ..Self::for_point_write() }
    }

    /// Creates the lock wait state for point reads at `read_ts`.
    pub(crate) fn for_point_read(read_ts: Timestamp) -> Self {
        LockResolveState { read_ts: Some(read_ts), ..Self::one_lock_at_a_time() }
    }

    /// Creates the wait state for a scan at `read_ts`.
    pub(crate) fn for_scan(read_ts: Timestamp) -> Self {
        LockResolveState { max_extra_locks_to_resolve: LOCKS_PER_RESOLVE_BATCH, ..Self::for_point_read(read_ts) }
    }

    /// Returns the start timestamps of the transactions whose locks the read may ignore.
    pub(crate) fn bypassed_txns(&self) -> Vec<u64> {
        self.bypassed_txns.clone()
    }
}

/// The status of a transaction, according to its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TxnOutcome {
    /// The transaction has committed at this timestamp.
    Committed(Timestamp),
    /// The transaction is rolled back, and can never commit.
    RolledBack,
    /// Still running. Its locks stay valid for this long without a heartbeat.
    Alive(Duration),
    /// The transaction is still running, but can only commit above the reader's snapshot. The reader may ignore its
    /// locks.
    Above,
    /// The primary has no record of the transaction, and was not asked to write a rollback record.
    Absent,
}

impl Client {
    /// Resolves a lock, or waits briefly for its owner. The caller then retries its read or write.
    pub(crate) fn resolve_lock_or_wait<'a>(
        &'a self,
        lock: &'a LockRecord,
        wait: &'a mut LockResolveState,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let reason = || {
                format!("key {} is locked by transaction {}", crate::error::format_key_ids(&lock.key), lock.start_ts)
            };
            match self.lock_owner_status(lock, wait.read_ts, deadline).await? {
                TxnOutcome::Committed(commit_ts) => self.resolve_or_pass_lock(lock, commit_ts, wait, deadline).await,
                TxnOutcome::RolledBack => self.resolve_or_pass_lock(lock, Timestamp::ZERO, wait, deadline).await,
                // The owner can only commit after this read's snapshot, so the retry ignores its locks.
                TxnOutcome::Above => {
                    wait.bypassed_txns.push(lock.start_ts);
                    Ok(())
                }
                // A large transaction, which locks its keys ahead of its commit, may keep them for long.
                TxnOutcome::Alive(_) if wait.fails_on_spilled_lock && lock.spilled => {
                    Err(Error::Conflict { key: lock.key.clone() })
                }
                TxnOutcome::Alive(_) | TxnOutcome::Absent => {
                    let _wait = waits::begin_lock(WaitEvent::Transaction, &lock.key, Timestamp(lock.start_ts));
                    self.back_off(&mut wait.backoff, Duration::ZERO, deadline, &reason()).await
                }
            }
        })
    }

    /// Like [`Self::resolve_lock`], but a read goes on if flow control refuses that.
    async fn resolve_or_pass_lock(
        &self,
        lock: &LockRecord,
        commit_ts: Timestamp,
        wait: &mut LockResolveState,
        deadline: Deadline,
    ) -> Result<(), Error> {
        let neighbours = wait.max_extra_locks_to_resolve;
        if wait.read_ts.is_none() {
            return self.resolve_lock(lock, commit_ts, neighbours, deadline).await;
        }

        let mut backoff = Backoff::ROUTING;
        let reason = loop {
            let route = self.locate(&lock.key, deadline).await?;
            let request = self.resolve_request(lock, commit_ts, neighbours);
            let attempt = match self.send_once(&route, request, backoff.attempt_timeout(), deadline).await {
                AttemptOutcome::Again { why, is_throttled: true, .. } => break why,
                attempt => attempt,
            };
            if let Some(reply) = self.reply_or_back_off(attempt, &mut backoff, deadline).await? {
                return fail_if_refused(response_of!(reply, Resolve)?.error);
            }
        };

        if commit_ts == Timestamp::ZERO {
            wait.bypassed_txns.push(lock.start_ts);
        }
        self.back_off(&mut wait.backoff, Duration::ZERO, deadline, &reason).await
    }

    /// Returns the status of the transaction that owns `lock`, and ends the transaction if its TTL has expired. A large
    /// transaction is pushed above `read_ts`, and so is any two-phase commit while flow control delays writes.
    pub(in crate::client) async fn lock_owner_status(
        &self,
        lock: &LockRecord,
        read_ts: Option<Timestamp>,
        deadline: Deadline,
    ) -> Result<TxnOutcome, Error> {
        let start_ts = Timestamp(lock.start_ts);
        let now = self.timestamp().await?;
        let is_expired = now.physical_ms() >= start_ts.physical_ms().saturating_add(lock.ttl_ms);
        // A missing primary may still be on its way. It is rolled back only once this lock has expired.
        self.check_txn_status(&lock.primary, start_ts, now, read_ts, is_expired, deadline).await
    }

    /// Asks the region of a transaction's primary key for the transaction's status. If its TTL has expired at `now`,
    /// this also decides its outcome. With `rollback_if_absent`, the transaction is rolled back if the primary key has
    /// no record of it.
    pub(crate) async fn check_txn_status(
        &self,
        primary: &Bytes,
        start_ts: Timestamp,
        now: Timestamp,
        read_ts: Option<Timestamp>,
        rollback_if_absent: bool,
        deadline: Deadline,
    ) -> Result<TxnOutcome, Error> {
        let request = || {
            Body::CheckTxn(CheckTxnRequest {
                primary: primary.clone(),
                start_ts: start_ts.0,
                current_ts: now.0,
                pass_ts: read_ts.map_or(0, |ts| ts.0),
                rollback_if_absent,
            })
        };

        let (_, reply) = self.call(primary, deadline, request).await?;
        let check = response_of!(reply, CheckTxn)?;
        if let Some(error) = check.error {
            return match KeyErrorClass::from(error) {
                KeyErrorClass::TxnNotFound => Ok(TxnOutcome::Absent),
                other => Err(unexpected_key_error(other)),
            };
        }

        match check.outcome {
            Some(Outcome::CommitTs(ts)) => Ok(TxnOutcome::Committed(Timestamp(ts))),
            Some(Outcome::RolledBack(_)) => Ok(TxnOutcome::RolledBack),
            Some(Outcome::TtlMs(_)) if check.passed => Ok(TxnOutcome::Above),
            Some(Outcome::TtlMs(ms)) => Ok(TxnOutcome::Alive(Duration::from_millis(ms))),
            Some(Outcome::AsyncLock(lock)) => self.resolve_async_commit(primary, start_ts, lock, deadline).await,
            None => Err(unexpected_response_error("transaction check")),
        }
    }

    /// Determines the outcome of an async commit, and records it at the primary.
    async fn resolve_async_commit(
        &self,
        primary: &Bytes,
        start_ts: Timestamp,
        lock: AsyncLock,
        deadline: Deadline,
    ) -> Result<TxnOutcome, Error> {
        // The commit has succeeded if all its other keys are locked too. (Tests plant a bug that skips this check.)
        let skips_secondaries = self.has_planted_bug(Planted::CheckOnlyPrimary);
        let secondaries = if skips_secondaries { Vec::new() } else { lock.secondaries };
        let secondaries_ts = self.check_secondary_locks(secondaries, start_ts, deadline).await?;
        let Some(commit_ts) = secondaries_ts.map(|ts| ts.max(Timestamp(lock.min_commit_ts))) else {
            return self.roll_back_primary(primary, start_ts, deadline).await;
        };

        // The primary has the last word: another client may have recorded an outcome there first.
        let request = || {
            Body::Commit(CommitRequest {
                keys: vec![primary.clone()],
                start_ts: start_ts.0,
                commit_ts: commit_ts.0,
                primary: primary.clone(),
                is_decided: false,
            })
        };
        let (_, reply) = self.call(primary, deadline, request).await?;

        let response = response_of!(reply, Commit)?;
        match response.error.map(KeyErrorClass::from) {
            None => Ok(TxnOutcome::Committed(Timestamp(response.commit_ts))),
            Some(KeyErrorClass::Error(Error::Aborted)) => Ok(TxnOutcome::RolledBack),
            Some(refusal) => Err(unexpected_key_error(refusal)),
        }
    }

    /// Checks the secondary `keys` of an async commit. If all are locked, returns the highest `min_commit_ts` of the
    /// locks. If one is committed, returns its commit timestamp. Returns `None` if the async commit has failed.
    async fn check_secondary_locks(
        &self,
        mut keys: Vec<Bytes>,
        start_ts: Timestamp,
        deadline: Deadline,
    ) -> Result<Option<Timestamp>, Error> {
        let mut commit_ts = Timestamp::ZERO;
        let mut backoff = Backoff::ROUTING;
        keys.sort_unstable();

        while let Some(first) = keys.first() {
            let route = self.locate(first, deadline).await?;
            let keys_in_region = keys.partition_point(|key| route.region.range.contains(key));
            let request = CheckSecondariesRequest { start_ts: start_ts.0, keys: keys[..keys_in_region].to_vec() };
            let attempt =
                self.send_once(&route, Body::CheckSecondaries(request), backoff.attempt_timeout(), deadline).await;
            let Some(reply) = self.reply_or_back_off(attempt, &mut backoff, deadline).await? else { continue };

            let check = response_of!(reply, CheckSecondaries)?;
            fail_if_refused(check.error)?;
            match check.outcome {
                Some(Found::MinCommitTs(ts)) => commit_ts = commit_ts.max(Timestamp(ts)),
                Some(Found::CommitTs(ts)) => return Ok(Some(Timestamp(ts))),
                Some(Found::RolledBack(_)) => return Ok(None),
                None => return Err(unexpected_response_error("check of secondaries")),
            }
            keys.drain(..keys_in_region);
        }
        Ok(Some(commit_ts))
    }

    /// Tries to roll back a primary key, and returns the outcome, which is a commit if that came first.
    pub(in crate::client) async fn roll_back_primary(
        &self,
        primary: &Bytes,
        start_ts: Timestamp,
        deadline: Deadline,
    ) -> Result<TxnOutcome, Error> {
        let request = || Body::Rollback(RollbackRequest { keys: vec![primary.clone()], start_ts: start_ts.0 });
        let (_, reply) = self.call(primary, deadline, request).await?;
        let response = response_of!(reply, Rollback)?;
        match response.error {
            Some(error) => Err(unexpected_key_error(KeyErrorClass::from(error))),
            None if response.committed_ts != 0 => Ok(TxnOutcome::Committed(Timestamp(response.committed_ts))),
            None => Ok(TxnOutcome::RolledBack),
        }
    }

    /// Commits the lock of a finished transaction at `commit_ts`, or rolls it back if `commit_ts` is zero.
    pub(in crate::client) async fn resolve_lock(
        &self,
        lock: &LockRecord,
        commit_ts: Timestamp,
        neighbours: u32,
        deadline: Deadline,
    ) -> Result<(), Error> {
        let (_, reply) = self.call(&lock.key, deadline, || self.resolve_request(lock, commit_ts, neighbours)).await?;
        fail_if_refused(response_of!(reply, Resolve)?.error)
    }

    fn resolve_request(&self, lock: &LockRecord, commit_ts: Timestamp, neighbours: u32) -> Body {
        let commit_ts = if self.has_planted_bug(Planted::DropSecondaryCommit) { Timestamp::ZERO } else { commit_ts };
        let keys = vec![lock.key.clone()];
        Body::Resolve(ResolveRequest { start_ts: lock.start_ts, commit_ts: commit_ts.0, keys, neighbours, range: None })
    }
}
