//! Locks rows for a transaction and reads their newest values.
//!
//! Regions are asked sequentially in key order, so transactions that lock the same rows queue behind each other instead
//! of deadlocking. A waiter repeats its request and keeps its position in the queue. Requests that never wait go to
//! all regions at once.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Either, select, try_join, try_join_all};
use proto::{
    StoreId, Timestamp,
    wire::{
        self, KvRequest, LockRowsRequest, RequestHeader, RowLockMode, RowLockPolicy, RowLockStatus, RowLocksAction,
        RowLocksRequest, RowLocksResponse, kv_request::Body, kv_response,
    },
};
use raftstore::Instant;

use super::{
    held_locks::LockToVerify,
    holders::LockHolder,
    resolver::{LockResolveState, TxnOutcome},
};
use crate::{
    Client, Error, OwnChange, Txn,
    client::routing::{
        AttemptOutcome, Backoff, Deadline, response_of, unexpected_key_error, unexpected_response_error,
    },
    concurrency::row_locks::{LockScope, mode_needs_lock_lease},
    error::KeyErrorClass,
};

/// Maximum number of rows in one request.
pub(super) const MAX_KEYS_PER_REQUEST: usize = 1024;
/// A call that locks many rows pauses after this many, to check whether the locks take too much memory.
const KEYS_PER_SPILL_CHECK: usize = 16 * MAX_KEYS_PER_REQUEST;
/// Maximum bytes of the statement text that a lock request carries, for lock listings and deadlock reports.
const MAX_STATEMENT_TEXT_BYTES: usize = 200;

/// The pause after a failed `Await` request, which tells deadlock detection that a transaction waits for others to end.
const TXN_WAIT_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The action for a row that another transaction has locked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnLocked {
    /// Wait without a time limit.
    #[default]
    Wait,
    /// Wait this long, then fail with [`Error::LockTimeout`].
    WaitFor(Duration),
    /// Fail with [`Error::RowLocked`].
    Refuse,
    /// Skip the row without locking it (SKIP LOCKED).
    Skip,
}

/// The parameters of a row lock request, such as that of SELECT FOR UPDATE.
#[derive(Clone, Debug)]
pub struct RowLock {
    /// The lock mode, which determines the conflicts with other locks.
    pub mode: RowLockMode,
    /// The action for rows that other transactions have locked.
    pub on_locked: OnLocked,
    /// Whether keys without a value are locked too.
    pub absent: bool,
    /// The statement text for lock listings and deadlock reports. Truncated to 200 bytes.
    pub label: Bytes,
}

/// The state of a row after it was locked, including the transaction's own writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockedRow {
    /// The row's value, if it exists.
    pub value: Option<Bytes>,
    /// The commit timestamp of the last change by another transaction, or zero if there is none.
    pub commit_ts: Timestamp,
    /// Whether the row was skipped because it is locked. The other fields are then meaningless.
    pub skipped: bool,
    /// Whether this transaction has itself changed the key since the current statement began.
    pub own_change: OwnChange,
    /// Whether other transactions have deleted the row or changed its key since the snapshot. Not reported if the
    /// request has set [`RowLock::absent`].
    pub fate: RowStatus,
}

/// Whether a row was deleted, or got a new key, since a snapshot. In both cases, any value that is now stored under the
/// old key belongs to a different row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RowStatus {
    /// The key still holds the same row, though it may have been updated.
    #[default]
    Same,
    /// The row was deleted.
    Deleted,
    /// The row's key was changed.
    Moved {
        /// The key that the row has moved to.
        key: Bytes,
        /// The commit timestamp of the change.
        at: Timestamp,
    },
    /// The row's key was changed, but the new key is not recorded. That happens if the row moved to another table, or
    /// if the writing transaction was so large that it sent its writes to the stores before COMMIT.
    Untraceable,
}

impl Txn {
    /// Returns the commit timestamp that a row had when this transaction locked it. Returns `None` unless it is locked
    /// in `mode` or a stronger one.
    pub fn locked_version(&self, key: &Bytes, mode: RowLockMode) -> Option<Timestamp> {
        self.state().ok()?.locks.commit_ts_if_locked_at_least(key, mode)
    }

    /// Returns whether the transaction holds the row lock on `key` in `mode` or a stronger one, or has deferred it.
    pub fn holds_row(&self, key: &Bytes, mode: RowLockMode) -> bool {
        self.state().is_ok_and(|state| {
            let mut deferred_locks = state.speculative_statement_log.iter().flat_map(|log| &log.deferred_locks);
            state.locks.commit_ts_if_locked_at_least(key, mode).is_some()
                || deferred_locks.any(|lock| lock.key == *key && lock.mode >= mode)
        })
    }

    /// Returns whether the key had a committed row when this transaction locked it, or `None` if it holds no such lock.
    pub fn locked_key_has_row(&self, key: &Bytes) -> Option<bool> {
        self.state().ok()?.locks.has_committed_row(key)
    }

    /// Tells the deadlock detector that this transaction waits for the transactions `others` to end. The report lasts
    /// while the future is polled. It goes through the leader of `key`, a row that this transaction must have locked.
    ///
    /// The future completes only with an error, such as [`Error::Deadlock`] if this transaction is the victim.
    pub async fn wait_behind(&self, key: &Bytes, others: &[Timestamp], label: &Bytes) -> Error {
        let client = self.client().clone();
        loop {
            match self.state().map(|state| state.locks.mode(key)) {
                Ok(Some(_)) => {}
                Ok(None) => return Error::Aborted,
                Err(error) => return error,
            }

            let request = RowLocksRequest {
                start_ts: self.start_ts().0,
                action: RowLocksAction::Await as i32,
                keys: vec![key.clone()],
                transactions: others.iter().map(|other| other.0).collect(),
                label: label.slice(..label.len().min(MAX_STATEMENT_TEXT_BYTES)),
                twin: self.same_session_txn_start_ts().0,
                ..RowLocksRequest::default()
            };
            let answer = client.call(key, client.new_operation_deadline(), || Body::RowLocks(request.clone())).await;
            match answer.map(|(_, reply)| reply.response.body) {
                Ok(Some(kv_response::Body::RowLocks(answer))) => {
                    if let Some(refusal) = answer.error.map(KeyErrorClass::from) {
                        return unexpected_key_error(refusal);
                    }
                }
                // Deadlocks are not detected while the row has no leader.
                _ => client.inner.clock.sleep(TXN_WAIT_RETRY_PAUSE).await,
            }
        }
    }

    /// Locks rows until the transaction ends, and returns their newest values in the order of `keys`, regardless of the
    /// snapshot. Rows that do not exist are locked only if `lock.absent` is set.
    pub fn lock_rows<'a>(
        &'a self,
        keys: &'a [Bytes],
        lock: &'a RowLock,
    ) -> BoxFuture<'a, Result<Vec<LockedRow>, Error>> {
        Box::pin(async move {
            let snapshot = self.read_ts_taken().filter(|_| !lock.absent);
            let mut rows = Vec::new();
            for keys in keys.chunks(KEYS_PER_SPILL_CHECK) {
                rows.append(&mut self.lock_and_read_rows(keys, lock, snapshot).await?);
                self.shrink_row_lock_memory().await?;
            }

            // A probe and an absent row keep no lock, so they are plain reads.
            if lock.mode == RowLockMode::Probe || (!lock.absent && rows.iter().any(|row| row.value.is_none())) {
                self.record_read_under_locks();
            }
            Ok(rows)
        })
    }

    /// Locks `keys` after they were written. The writes must still be in the buffer, that is, made since the last
    /// [`Txn::make_room`].
    ///
    /// A returned row has a value only if it is a duplicate: the transaction has inserted a key that already exists.
    ///
    /// The rows `parents` are locked FOR KEY SHARE in the same round trip, unless any row is busy.
    pub fn lock_written<'a>(
        &'a self,
        keys: &'a [Bytes],
        lock: &'a RowLock,
        parents: &'a [Bytes],
    ) -> BoxFuture<'a, Result<Vec<LockedRow>, Error>> {
        Box::pin(async move {
            // A speculative statement takes its locks when it is validated. An inserted key must then have no committed
            // row.
            if self.is_speculating() {
                for key in keys {
                    let is_new = self.state()?.buffer.is_inserted(key);
                    self.defer_locks(std::slice::from_ref(key), lock, is_new.then_some(false))?;
                }
                return Ok(vec![LockedRow::default(); keys.len()]);
            }

            // Locking in key order takes one round trip for each region. So first try all at once, without waiting.
            let needs_several_rounds =
                !parents.is_empty() || (keys.len() > 1 && keys.iter().any(|key| self.client().is_remote(key)));
            let rows_in_one_round =
                if needs_several_rounds { Box::pin(self.lock_all_or_none(keys, lock, parents)).await? } else { None };
            let mut rows = match rows_in_one_round {
                Some(rows) => rows,
                None => self.lock_key_subset(keys, keys.to_vec(), lock, None).await?,
            };

            let state = self.state()?;
            for (key, row) in keys.iter().zip(&mut rows) {
                if !state.buffer.is_inserted(key) {
                    row.value = None;
                }
            }
            Ok(rows)
        })
    }

    /// Locks `keys` and `parents` in one round trip. If one of them is busy, releases them all and returns `None`:
    /// holding any during the wait could cause a deadlock.
    async fn lock_all_or_none(
        &self,
        keys: &[Bytes],
        lock: &RowLock,
        parents: &[Bytes],
    ) -> Result<Option<Vec<LockedRow>>, Error> {
        let place = self.lock_place();
        let lock = RowLock { on_locked: OnLocked::Skip, ..lock.clone() };
        let key_share = RowLock { mode: RowLockMode::KeyShare, absent: false, ..lock.clone() };
        // A parent row that this transaction has written needs no further lock.
        let parents = Vec::from_iter(parents.iter().filter(|key| self.own(key).is_none()).cloned());

        let (rows, parent_rows) = try_join(
            self.lock_key_subset(keys, keys.to_vec(), &lock, None),
            self.lock_key_subset(&parents, parents.clone(), &key_share, None),
        )
        .await?;

        if rows.iter().chain(&parent_rows).all(|row| !row.skipped) {
            return Ok(Some(rows));
        }
        self.restore_locks(place).await;
        Ok(None)
    }

    /// Follows a locked `row` whose primary key other transactions have changed, as PostgreSQL follows `t_ctid`. Locks
    /// the row under its current key, and returns that key and the row. The row has no value if it was deleted or is
    /// [`RowStatus::Untraceable`].
    pub fn follow_row<'a>(
        &'a self,
        mut key: Bytes,
        mut row: LockedRow,
        lock: &'a RowLock,
    ) -> BoxFuture<'a, Result<(Bytes, LockedRow), Error>> {
        Box::pin(async move {
            while let RowStatus::Moved { key: new_key, at: moved_at } = row.fate {
                let mut rows = self.lock_and_read_rows(std::slice::from_ref(&new_key), lock, Some(moved_at)).await?;
                row = rows.pop().unwrap_or_default();
                key = new_key;
            }

            if row.fate != RowStatus::Same {
                row.value = None;
                row.own_change = OwnChange::None;
            }
            Ok((key, row))
        })
    }

    /// Locks `keys`, and returns their rows with the transaction's own writes applied. A row's fate is reported since
    /// `snapshot`.
    async fn lock_and_read_rows(
        &self,
        keys: &[Bytes],
        lock: &RowLock,
        snapshot: Option<Timestamp>,
    ) -> Result<Vec<LockedRow>, Error> {
        let mut requested_keys = Vec::with_capacity(keys.len());
        let mut own_writes = Vec::with_capacity(keys.len());
        {
            let state = self.state()?;
            for key in keys {
                let write = state.newest_write_of_key(key);
                let version = write.as_ref().and_then(|_| state.locks.commit_ts_if_locked_at_least(key, lock.mode));
                // A row that is written and locked needs no request, unless it has changed since the snapshot.
                if version.is_none_or(|version| snapshot.is_some_and(|snapshot| version > snapshot)) {
                    requested_keys.push(key.clone());
                }
                own_writes.push(write.map(|write| (write, version, state.reinserted_keys.contains_key(key))));
            }
        }

        let mut rows = self.lock_key_subset(keys, requested_keys, lock, snapshot).await?;
        // A key that was inserted without a lock may only now turn out to be a duplicate.
        self.check_unlocked_inserts(keys, &rows)?;
        self.keep_locked_values(keys, &rows, lock);

        // Bulk-loaded versions do not show which keys have changed since the transaction's own snapshot.
        if let Some(substitute) = &self.substitute_snapshot {
            for (row, key) in rows.iter_mut().zip(keys) {
                if substitute.newer_keys().contains(key) {
                    row.commit_ts = row.commit_ts.max(substitute.substitute_read_ts.next());
                }
            }
        }

        for (row, own_write) in rows.iter_mut().zip(own_writes) {
            let Some(((generation, value), version, is_reinserted)) = own_write else { continue };
            row.value = value;
            row.own_change = self.classify_write_by_statement(generation);
            // A key that this transaction has inserted after a concurrent delete holds a new row. The delete has not
            // changed that row, so do not report its commit timestamp.
            row.commit_ts =
                if is_reinserted { Timestamp::ZERO } else { row.commit_ts.max(version.unwrap_or_default()) };
            if row.own_change == OwnChange::None || is_reinserted {
                // The statement sees this transaction's own write of the key. So it does not matter whether the
                // committed row was deleted or moved.
                row.fate = RowStatus::Same;
            }
        }
        Ok(rows)
    }

    /// Locks the keys in `requested_keys`, which is a subset of `keys` and need not be sorted. Returns one row for each
    /// of `keys`, with a default row for those that are not in `requested_keys`.
    async fn lock_key_subset(
        &self,
        keys: &[Bytes],
        mut requested_keys: Vec<Bytes>,
        lock: &RowLock,
        snapshot: Option<Timestamp>,
    ) -> Result<Vec<LockedRow>, Error> {
        requested_keys.sort_unstable();
        requested_keys.dedup();

        let rows = match requested_keys.len() {
            0 => Vec::new(),
            _ if self.is_speculating() => Box::pin(self.lock_speculatively(&requested_keys, lock)).await?,
            2.. if lock.on_locked == OnLocked::Skip => {
                Box::pin(self.lock_in_parallel(&requested_keys, lock, snapshot)).await?
            }
            _ => self.lock_region_by_region(&requested_keys, lock, snapshot).await?,
        };

        if requested_keys == keys {
            return Ok(rows);
        }
        let row_of = |key: &Bytes| match requested_keys.binary_search(key) {
            Ok(index) => rows[index].clone(),
            Err(_) => LockedRow::default(),
        };
        Ok(keys.iter().map(row_of).collect())
    }

    /// Locks rows in all their regions in parallel. Only for SKIP LOCKED: it never waits, so it cannot deadlock by
    /// locking out of key order.
    async fn lock_in_parallel(
        &self,
        keys: &[Bytes],
        lock: &RowLock,
        snapshot: Option<Timestamp>,
    ) -> Result<Vec<LockedRow>, Error> {
        let groups =
            self.client().group_by_region(keys.to_vec(), |key| key, self.client().new_operation_deadline()).await?;
        let requests = Vec::from_iter(groups.iter().map(|(_, keys)| self.lock_region_by_region(keys, lock, snapshot)));
        Ok(try_join_all(requests).await?.into_iter().flatten().collect())
    }

    /// Upgrades the transaction's shared row locks to exclusive ones, so that they can be written to the stores like
    /// prewrites and dropped from memory. Skips rows that other transactions have locked too.
    pub(in crate::client) async fn upgrade_shared_locks_to_exclusive(&self) -> Result<(), Error> {
        let lock = RowLock { mode: RowLockMode::Update, on_locked: OnLocked::Skip, absent: true, label: Bytes::new() };
        let keys = self.state().map(|state| {
            Vec::from_iter(state.locks.locked_keys().filter(|key| !state.locks.is_pack_anchor(key)).cloned())
        })?;

        let mut rest = &keys[..];
        let mut retry = RowLockRetryState::new(self.client(), None);
        while !rest.is_empty() {
            let rows = self.lock_keys_in_first_region(rest, &lock, &mut retry).await?;
            let mut state = self.state()?;
            for (key, _) in rest.iter().zip(&rows).filter(|(_, row)| !row.skipped) {
                // The lock becomes a buffered write. Until that is stored, the row lock must not be lost, which the
                // guard verifies.
                state.keys_needing_lock_check.insert(key.clone());
                state.buffer.lock(key.clone())?;
            }
            rest = &rest[rows.len()..];
        }
        Ok(())
    }

    /// Locks the sorted `keys` region by region, in key order.
    async fn lock_region_by_region(
        &self,
        keys: &[Bytes],
        lock: &RowLock,
        snapshot: Option<Timestamp>,
    ) -> Result<Vec<LockedRow>, Error> {
        debug_assert!(keys.is_sorted(), "rows are locked in key order");

        let client = self.client();
        let wait_end = match lock.on_locked {
            OnLocked::WaitFor(limit) => Some(client.inner.clock.now() + limit),
            _ => None,
        };

        // A speculative statement must defer its locks, so it fails here. Real locks need heartbeats, or they expire.
        self.state()?.forbid_speculation()?;
        self.start_lock_heartbeat();

        let mut retry = RowLockRetryState::new(client, snapshot);
        let mut rows = Vec::with_capacity(keys.len());
        while rows.len() < keys.len() {
            let rest = &keys[rows.len()..];
            let attempt = self.lock_keys_in_first_region(rest, lock, &mut retry);
            let region_rows = match wait_end {
                None => attempt.await?,
                Some(wait_end) => {
                    let time_left = wait_end.since(client.inner.clock.now());
                    match select(std::pin::pin!(attempt), client.inner.clock.sleep(time_left)).await {
                        Either::Left((region_rows, _)) => region_rows?,
                        Either::Right(_) => return Err(Error::LockTimeout),
                    }
                }
            };

            // The store's answer has replaced the snapshot for the retries of these rows. The next rows start with the
            // caller's.
            if !region_rows.is_empty() {
                retry.snapshot_ts = snapshot.unwrap_or_default().0;
            }
            rows.extend(region_rows);
        }
        Ok(rows)
    }

    /// Sends one lock request, with those of the sorted `keys` that lie in the first key's region. Returns the locked
    /// rows, which correspond to a prefix of `keys`. An empty result means that the caller must try again.
    async fn lock_keys_in_first_region(
        &self,
        keys: &[Bytes],
        lock: &RowLock,
        retry: &mut RowLockRetryState,
    ) -> Result<Vec<LockedRow>, Error> {
        let client = self.round_trip_counting_client();
        let route = client.locate(&keys[0], retry.deadline).await?;
        let keys_in_region =
            keys.partition_point(|key| route.region.range.contains(key)).clamp(1, retry.max_keys_per_request);
        let keys = &keys[..keys_in_region];

        // The request is recorded before it is sent, so that the locks are released even if its answer is lost.
        self.state()?.locks.record_request(keys, lock.mode, route.store);
        let request = self.build_lock_request(keys, lock, retry.snapshot_ts)?;
        let body =
            Body::LockRows(LockRowsRequest { running_txns: retry.known_running_spilled_txns.clone(), ..request });
        let lease_start = mode_needs_lock_lease(lock.mode).then(|| client.inner.clock.now());
        let attempt = client.send_once(&route, body, retry.backoff.attempt_timeout(), retry.deadline).await;

        // The lost request may still arrive at any time, so no lease of these rows can be trusted.
        if let AttemptOutcome::Lost(_) = attempt {
            let mut state = self.state()?;
            for key in keys {
                state.locks.mark_row_unleasable(key);
            }
        }
        let Some(reply) = client.reply_or_back_off(attempt, &mut retry.backoff, retry.deadline).await? else {
            return Ok(Vec::new());
        };

        let response = response_of!(reply, LockRows)?;
        // The store is responsive, so renew the deadline: a lock wait may take any time.
        retry.deadline = client.new_operation_deadline();
        retry.snapshot_ts = response.snapshot_ts;

        let scope = LockScope::from(&response);
        match response.error.map(KeyErrorClass::from) {
            None if response.waiting => Ok(Vec::new()),
            None if (1..=keys.len()).contains(&response.rows.len()) => {
                // The request was cut short at a spilled lock, and is now past it.
                if retry.max_keys_per_request < MAX_KEYS_PER_REQUEST {
                    retry.max_keys_per_request = MAX_KEYS_PER_REQUEST;
                    retry.resolve_state = LockResolveState::one_lock_at_a_time();
                }
                self.on_locks_granted(keys, scope, lock, lease_start, response.rows)
            }
            None => Err(unexpected_response_error("row lock")),
            Some(KeyErrorClass::Locked(stored_lock)) => {
                let may_pass = stored_lock.spilled && lock.mode == RowLockMode::KeyShare;
                if may_pass && Box::pin(self.push_and_bypass_lock_owner(&stored_lock, retry)).await? {
                    return Ok(Vec::new());
                }

                // The store remembers a spilled lock's owner only briefly. So skip its row before another one is met.
                if stored_lock.spilled && lock.on_locked == OnLocked::Skip {
                    retry.max_keys_per_request = keys.partition_point(|key| *key <= stored_lock.key).max(1);
                }
                client.resolve_lock_or_wait(&stored_lock, &mut retry.resolve_state, retry.deadline).await?;
                Ok(Vec::new())
            }
            Some(refusal) => Err(unexpected_key_error(refusal)),
        }
    }

    /// Adds the owner of a spilled lock to the running transactions of `retry`, and makes it commit above this
    /// transaction's snapshot. Returns `false` if it is among them already, or has ended.
    async fn push_and_bypass_lock_owner(
        &self,
        lock: &wire::LockRecord,
        retry: &mut RowLockRetryState,
    ) -> Result<bool, Error> {
        if retry.known_running_spilled_txns.contains(&lock.start_ts) {
            return Ok(false);
        }

        let snapshot = self.read_ts_taken().unwrap_or(self.start_ts());
        if self.round_trip_counting_client().lock_owner_status(lock, Some(snapshot), retry.deadline).await?
            != TxnOutcome::Above
        {
            return Ok(false);
        }
        retry.known_running_spilled_txns.push(lock.start_ts);
        Ok(true)
    }

    /// Builds the request that locks `keys`. `snapshot_ts` is the timestamp at which the caller has read them, or 0.
    pub(in crate::client) fn build_lock_request(
        &self,
        keys: &[Bytes],
        lock: &RowLock,
        snapshot_ts: u64,
    ) -> Result<LockRowsRequest, Error> {
        let policy = match lock.on_locked {
            OnLocked::Wait | OnLocked::WaitFor(_) => RowLockPolicy::Wait,
            OnLocked::Refuse => RowLockPolicy::Refuse,
            OnLocked::Skip => RowLockPolicy::Skip,
        };

        // The store is told which locks the transaction believes it holds, and how many downgrades it has started.
        let (held_keys, downgrades) = {
            let state = self.state()?;
            let held_keys = keys.iter().filter(|key| state.locks.commit_ts_at_lock(key).is_some()).cloned().collect();
            (held_keys, state.locks.downgrade_count())
        };

        Ok(LockRowsRequest {
            keys: keys.to_vec(),
            start_ts: self.start_ts().0,
            mode: lock.mode as i32,
            policy: policy as i32,
            absent: lock.absent,
            ttl_ms: self.inner.lock_ttl().as_millis() as u64,
            label: lock.label.slice(..lock.label.len().min(MAX_STATEMENT_TEXT_BYTES)),
            spilled: self.may_have_spilled(keys),
            twin: self.same_session_txn_start_ts().0,
            held: held_keys,
            downgrades,
            snapshot_ts,
            limit: 0,
            running_txns: Vec::new(),
        })
    }

    /// Records the leader's answer for each of `keys` in the transaction's locks, and returns the rows. Fails with
    /// [`Error::Conflict`] if the answer shows that an earlier lock was lost.
    pub(in crate::client) fn on_locks_granted(
        &self,
        keys: &[Bytes],
        scope: LockScope,
        lock: &RowLock,
        lease_start: Option<Instant>,
        rows: Vec<wire::LockedRow>,
    ) -> Result<Vec<LockedRow>, Error> {
        let mut state = self.state()?;
        let mut locked_rows = Vec::with_capacity(rows.len());
        for (key, row) in keys.iter().zip(rows) {
            let commit_ts = Timestamp(row.commit_ts);
            let is_wanted = lock.mode != RowLockMode::Probe && (row.exists || lock.absent);
            if row.own {
                // The transaction has already written this key to the store, as a prewritten lock. That lock is
                // strong enough, so no in-memory row lock is needed.
                state.locks.cancel_request(key);
            } else if row.skipped || !(is_wanted || state.locks.commit_ts_at_lock(key).is_some()) {
                state.locks.cancel_request(key);
                // A uniqueness check (`Probe`) may find a row that is newer than the snapshot. Do not add such a row to
                // the read set: the caller uses it only to choose which key to lock next.
                let is_hint = lock.mode == RowLockMode::Probe && commit_ts > self.first_snapshot();
                // A speculation has noted its reads during its run.
                if !row.skipped
                    && !is_hint
                    && !self.is_speculating()
                    && let Some(reads) = &mut state.tracked_reads
                {
                    // The key stays unlocked, so a serializable transaction must validate this read at commit.
                    reads.add_key(key, self.read_ts_taken())?;
                }
            } else if state.locks.record_grant(key, lock.mode, commit_ts, scope) {
                state.locks.record_existence_and_lease(key, row.exists, scope, lease_start);
            } else {
                // The row has changed since this transaction first locked it, so that lock was lost, for example in a
                // leader change.
                return Err(Error::Conflict { key: key.clone() });
            }

            // A key that this transaction has inserted after a concurrent delete holds a new row. Do not report that
            // row as changed or deleted.
            let is_reinserted = row.own_generation > 0 && state.reinserted_keys.contains_key(key);
            let commit_ts = if is_reinserted { Timestamp::ZERO } else { commit_ts };
            let fate = match row.row_end.filter(|_| !is_reinserted) {
                None => RowStatus::Same,
                Some(end) if !end.moved => RowStatus::Deleted,
                Some(end) if end.new_key.is_empty() => RowStatus::Untraceable,
                Some(end) => RowStatus::Moved { key: end.new_key, at: Timestamp(row.ended_ts) },
            };
            let value = row.exists.then_some(row.value);
            let own_change = self.classify_write_by_statement(row.own_generation);
            locked_rows.push(LockedRow { value, commit_ts, skipped: row.skipped, own_change, fate });
        }
        Ok(locked_rows)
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
}

/// The retry state shared by the requests of one call that locks rows.
struct RowLockRetryState {
    deadline: Deadline,
    backoff: Backoff,
    resolve_state: LockResolveState,
    /// The timestamp at which the caller read the rows that it is locking, or 0. See [`LockRowsRequest::snapshot_ts`].
    snapshot_ts: u64,
    /// The most keys that the next request may have; at least 1.
    max_keys_per_request: usize,
    /// See [`LockRowsRequest::running_txns`].
    known_running_spilled_txns: Vec<u64>,
}

impl RowLockRetryState {
    fn new(client: &Client, snapshot: Option<Timestamp>) -> Self {
        let snapshot_ts = snapshot.unwrap_or_default().0;
        RowLockRetryState {
            deadline: client.new_operation_deadline(),
            backoff: Backoff::ROUTING,
            resolve_state: LockResolveState::one_lock_at_a_time(),
            snapshot_ts,
            max_keys_per_request: MAX_KEYS_PER_REQUEST,
            known_running_spilled_txns: Vec::new(),
        }
    }
}

impl Client {
    /// Sends a row lock request to a store, once. Returns the answer, which is empty if the store has refused.
    pub(super) async fn send_row_locks_request(
        &self,
        store: StoreId,
        request: RowLocksRequest,
    ) -> Option<RowLocksResponse> {
        let header = RequestHeader { deadline_ms: 1_000, ..RequestHeader::default() };
        let request = KvRequest { header: Some(header), body: Some(Body::RowLocks(request)) };
        match self.inner.rpc.call(store, request).await {
            Ok(reply) => {
                self.record_store_time(store, &reply);
                Some(response_of!(reply, RowLocks).unwrap_or_default())
            }
            Err(error) => {
                tracing::debug!(%store, %error, "a store was not told about row locks");
                None
            }
        }
    }

    /// Returns the row locks of all stores that answer, each with its store.
    pub async fn row_locks(&self) -> Result<Vec<(StoreId, RowLockStatus)>, Error> {
        let list = RowLocksRequest { action: RowLocksAction::List as i32, ..RowLocksRequest::default() };
        let mut locks = Vec::new();
        for (store, answer) in self.broadcast_to_stores(Body::RowLocks(list)).await? {
            let kv_response::Body::RowLocks(answer) = answer else {
                return Err(unexpected_response_error("row lock list"));
            };
            locks.extend(answer.locks.into_iter().map(|lock| (store, lock)));
        }
        Ok(locks)
    }

    /// Asks the stores whether the row locks in the sorted list `locks` were held without interruption. Fails with
    /// `Error::Conflict` if not. Each request names the scope in which the lock was granted, so that a lock that was
    /// lost and granted again in a later one does not count.
    pub(crate) async fn verify_row_locks(
        &self,
        start_ts: Timestamp,
        locks: Vec<LockToVerify>,
        deadline: Deadline,
    ) -> Result<(), Error> {
        // A pack (many shared locks held as one) covers a key range, which may span several regions by now.
        for anchor in locks.iter().filter(|lock| lock.pack_range.is_some()) {
            Box::pin(self.verify_packed_shared_locks(start_ts, anchor, deadline)).await?;
        }

        let regions = locks.chunk_by(|a, b| a.grant_region_and_term == b.grant_region_and_term);
        let checks = Vec::from_iter(regions.map(|locks| self.verify_region_row_locks(start_ts, locks, deadline)));
        try_join_all(checks).await.map(drop)
    }

    /// Checks that the sorted locks `rest`, all granted in one region and Raft term, are still held. Fails with
    /// [`Error::Conflict`] if not.
    async fn verify_region_row_locks(
        &self,
        start_ts: Timestamp,
        mut rest: &[LockToVerify],
        deadline: Deadline,
    ) -> Result<(), Error> {
        let mut backoff = Backoff::ROUTING;
        while let Some(first) = rest.first() {
            let route = self.locate(&first.key, deadline).await?;
            let keys_in_region =
                rest.partition_point(|lock| route.region.range.contains(&lock.key)).clamp(1, MAX_KEYS_PER_REQUEST);
            let (region_keys, others) = rest.split_at(keys_in_region);
            let granted = first.grant_region_and_term.ok_or_else(|| Error::Conflict { key: first.key.clone() })?;

            let body = Body::RowLocks(RowLocksRequest {
                start_ts: start_ts.0,
                action: RowLocksAction::Check as i32,
                keys: region_keys.iter().map(|lock| lock.key.clone()).collect(),
                granted: Some(granted.into()),
                ..RowLocksRequest::default()
            });

            let attempt = self.send_once(&route, body, backoff.attempt_timeout(), deadline).await;
            let Some(reply) = self.reply_or_back_off(attempt, &mut backoff, deadline).await? else { continue };
            match reply.response.body {
                Some(kv_response::Body::RowLocks(answer)) if answer.held => rest = others,
                Some(kv_response::Body::RowLocks(_)) => return Err(Error::Conflict { key: first.key.clone() }),
                _ => return Err(unexpected_response_error("row lock check")),
            }
        }
        Ok(())
    }
}
