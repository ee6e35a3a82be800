//! Handles the requests that lock and read rows.
//!
//! ```text
//!   request each row lock, waiting in its queue ─► latches ─► snapshot ─► newest versions ─► reply, release latches
//!                                                  (earlier writes of these rows are applied by then)
//! ```
//!
//! A row whose lock was just granted may turn out to be prewritten by another transaction, the writer. The row lock
//! then passes to the writer, and the requester waits in the queue. Usually the writer has already committed, and its
//! lock is resolved in a moment. Otherwise, or if the writer is a large transaction, the client gets the lock record
//! and checks the writer's status. A durable row lock of a prepared transaction is met in the same way (`durable.rs`).
//!
//! A large transaction's lock may allow KEY SHARE ([`crate::storage::mvcc::spilled`]). Such a request keeps its row
//! lock, and reads the committed version once its client has found that transaction running.
//!
//! A request that locks only existing rows does not wait for a key that has no committed row. It also waits only at its
//! first key. If a later key is locked, it returns the results for the keys before it, and the client asks again.
//!
//! A response also ends at [`MAX_PAGE_BYTES`]. The later rows stay locked, so the next request gets them at once.
//!
//! A request waits at most [`MAX_LOCK_WAIT`], and the client then repeats it. It keeps its place in the queue, and the
//! client notices if the leader has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::future::{Either, select};
use proto::{
    Region, Term, Timestamp,
    wire::{
        CommitRequest, KeyError, LockRowsRequest, LockRowsResponse, LockedRow, RegionError, RowLockMode, RowLockPolicy,
        RowLocked, TooManyRowLocks, key_error::Kind, kv_response::Body,
    },
};
use raftstore::RegionSnapshot;

use super::lock_table::{LockAttempt, WakeReason};
use crate::{
    Reply, Service,
    concurrency::row_locks::{
        LockRequest, LockScope, LockTenure, MAX_LOCK_TTL, MAX_ROWS, WaitEdge, Waiter, mode_needs_lock_lease,
    },
    service::{
        LockWaitCounts,
        read::get::MAX_PAGE_BYTES,
        request::{RequestContext, check_keys_in_region, reply_with_body},
        state::SharedServiceState,
    },
    storage::mvcc::{Lock, MvccError, Reader, WriteKind, spilled::OwnWrite},
    waits::{self, WaitEvent},
};

/// Maximum number of rows in one request.
const MAX_LOCK_KEYS: usize = 4096;
/// How long a row lock request waits for another transaction's prewrite on the row to be resolved. After that, the
/// client is told to resolve it.
const MAX_WAIT_FOR_PREWRITE: Duration = Duration::from_millis(50);
/// The TTL of a row lock that the store takes on behalf of a large transaction, after a waiter has found that
/// transaction's prewritten lock. During this time, the waiter's client checks whether the transaction is alive.
const SPILLED_ROW_LOCK_TTL: Duration = Duration::from_secs(2);
/// The longest wait of one request. The caller then repeats it.
pub(super) const MAX_LOCK_WAIT: Duration = Duration::from_millis(500);
/// The pause before a request is repeated that waits for a pack whose anchor has itself been taken for a packed row.
const PACKED_ANCHOR_PAUSE: Duration = Duration::from_millis(2);

/// The result of requesting the lock of one row.
enum RowLockOutcome {
    Held,
    Skipped,
    /// The caller must repeat the request.
    Waiting,
    Refused(Kind),
}

impl Service {
    /// Counts of the waits in this store's lock queues.
    pub fn lock_wait_counts(&self) -> &LockWaitCounts {
        &self.inner.row_locks.lock_wait_stats
    }

    /// Returns the row lock waits on this store.
    pub fn row_waits(&self) -> Vec<WaitEdge> {
        self.inner.row_locks.wait_edges()
    }
}

impl SharedServiceState {
    /// Returns the tenure of this store as the leader of `region` in `term`.
    pub(in crate::service) fn lock_tenure(&self, region: &Region, term: Term) -> LockTenure {
        let scope = LockScope { region: region.id, term, version: region.epoch.version };
        LockTenure { scope, merges: self.store.tenure(region.id).merges }
    }
}

impl RequestContext<'_> {
    pub(crate) fn tenure_of(&self, snapshot: &RegionSnapshot) -> LockTenure {
        self.inner.lock_tenure(&snapshot.region, snapshot.term)
    }

    pub(crate) async fn lock_rows(&self, mut request: LockRowsRequest) -> Result<Reply, RegionError> {
        let response = match request.limit {
            0 => self.lock_and_read(&mut request).await?,
            _ => Box::pin(self.lock_first_unlocked_rows(&mut request)).await?,
        };
        Ok(reply_with_body(Body::LockRows(LockRowsResponse { snapshot_ts: request.snapshot_ts, ..response })))
    }

    /// Locks the first `request.limit` rows that are free and exist. Each step tries only as many keys as rows are
    /// missing, so no further row is locked even for a moment.
    async fn lock_first_unlocked_rows(&self, request: &mut LockRowsRequest) -> Result<LockRowsResponse, RegionError> {
        let mut candidates = std::mem::take(&mut request.keys).into_iter().take(MAX_LOCK_KEYS);
        let mut response = LockRowsResponse::default();
        let mut missing = request.limit as usize;
        let mut response_bytes = 0;
        loop {
            let keys = Vec::from_iter(candidates.by_ref().take(missing));
            if keys.is_empty() {
                return Ok(response);
            }

            // A lock request needs sorted keys, but the response keeps the caller's order.
            request.keys.clone_from(&keys);
            request.keys.sort_unstable();
            let step = self.lock_and_read(request).await?;
            // A step that is incomplete, or from another leader's term than the earlier ones, does not add up with
            // them. Nor does one after a full response. The client then sends an ordinary request.
            let has_new_term = !response.rows.is_empty() && step.term != response.term;
            if step.rows.len() != keys.len() || has_new_term || response_bytes >= MAX_PAGE_BYTES {
                return Ok(LockRowsResponse { waiting: true, ..Default::default() });
            }

            response.region_id = step.region_id;
            response.term = step.term;
            response.version = step.version;
            for key in &keys {
                let row = &step.rows[request.keys.partition_point(|other| other < key)];
                // The client follows a row that has moved, and locks it under its new key.
                missing -= usize::from(row.exists || row.row_end.as_ref().is_some_and(|end| end.moved));
                response_bytes += row.value.len() as u64;
                response.rows.push(row.clone());
            }
        }
    }

    /// Takes the row lock of each requested key in order, and returns the rows' newest versions. If a lock is not
    /// granted in time, the response tells the client to ask again.
    async fn lock_and_read(&self, request: &mut LockRowsRequest) -> Result<LockRowsResponse, RegionError> {
        if let Err(refusal) = self.reject_future_ts(Timestamp(request.start_ts)).await? {
            return Ok(error_response(refusal));
        }
        let keys = &request.keys;
        let owner = Timestamp(request.start_ts);
        if keys.len() > MAX_LOCK_KEYS || !keys.is_sorted_by(|a, b| a < b) {
            let reason = "the keys of a lock request are too many, not sorted, or not distinct";
            return Ok(error_response(MvccError::corrupt(b"", reason).into()));
        }

        // Wait for the previous leader's lock leases. Then find the keys that need no row lock: those that the
        // requester has prewritten, and those without a committed row.
        let (tenure, own_keys, mut unlocked) = {
            let snapshot = self.snapshot().await?;
            check_keys_in_region(&snapshot.region, keys.iter().map(|key| key.as_ref()))?;
            self.wait_for_inherited_lock_leases(&snapshot, keys).await?;
            self.detect_durable_locks(&snapshot);
            let tenure = self.tenure_of(&snapshot);
            let own_keys = self.own_prewritten_keys(&snapshot, request);
            match (own_keys, self.absent_rows_locked_by_others(&snapshot, &tenure, request)) {
                (Ok(own_keys), Ok(absent_rows)) => (tenure, own_keys, absent_rows),
                (Err(fault), _) | (_, Err(fault)) => return Ok(error_response(fault.into())),
            }
        };

        for (index, key) in request.keys.iter().enumerate() {
            // A request for existing rows waits only at its first key. At a later one, it answers for the keys before.
            let ends_early = index > 0 && !request.absent;
            let outcome = if own_keys.contains(key) {
                // The requester's own prewrite locks the row, but may not have excluded KEY SHARE locks.
                let has_key_share_holder = request.mode() >= RowLockMode::Update
                    && self.inner.row_locks.blocking_txn(key, owner, request.mode(), &tenure).is_some();
                if !has_key_share_holder {
                    continue;
                }
                Box::pin(self.wait_for_key_share_holders(key, &tenure, request)).await?
            } else if unlocked.contains_key(key) {
                continue;
            } else {
                let max_wait = if ends_early { Duration::ZERO } else { MAX_LOCK_WAIT };
                self.acquire_row_lock(key, &tenure, request, max_wait).await?
            };

            match outcome {
                RowLockOutcome::Waiting if ends_early => {
                    request.keys.truncate(index);
                    break;
                }
                RowLockOutcome::Held => {}
                RowLockOutcome::Skipped => {
                    unlocked.insert(key.clone(), LockedRow { skipped: true, ..Default::default() });
                }
                RowLockOutcome::Waiting => return Ok(LockRowsResponse { waiting: true, ..Default::default() }),
                RowLockOutcome::Refused(kind) => return Ok(error_response(KeyError { kind: Some(kind) })),
            }
        }

        self.read_granted_rows(request, &tenure, &unlocked, &own_keys).await
    }

    /// Releases the row locks that this request has newly taken after `key`. Called when the request is blocked at
    /// `key` by a large transaction's prewritten lock. The client will request the rows again.
    ///
    /// The large transaction may have written those rows too, and must not end up waiting for this request's locks.
    fn release_locks_past_key(&self, request: &LockRowsRequest, key: &Bytes) {
        let new_keys = request.keys.iter().filter(|later| *later > key && request.held.binary_search(later).is_err());
        self.inner.row_locks.release(Timestamp(request.start_ts), &Vec::from_iter(new_keys.cloned()));
    }

    /// Reads the rows whose locks were just granted. If another transaction has prewritten one of them, waits briefly
    /// for that write to be resolved. If it is not, returns its lock to the client.
    async fn read_granted_rows(
        &self,
        request: &LockRowsRequest,
        tenure: &LockTenure,
        unlocked: &BTreeMap<Bytes, LockedRow>,
        own_keys: &BTreeSet<Bytes>,
    ) -> Result<LockRowsResponse, RegionError> {
        let mut last_conflict = None;
        loop {
            // A lock that no prewrite will check gets a lease: a promise that holds for a short time even after a
            // failover.
            if mode_needs_lock_lease(request.mode()) {
                self.inner.row_locks.start_lock_lease(Timestamp(request.start_ts));
            }
            // Commits that are durable, but not yet applied here, need not be waited for: their locks have the values.
            let decided_commits = self.inner.decided_commits.commits_of_keys(&request.keys);
            let (key, lock) = match self.read_locked_rows(request, unlocked, own_keys, &decided_commits).await? {
                Ok(response) => return Ok(response),
                Err(conflict) => conflict,
            };

            // Wait only once for a lock. If it is still there afterwards, the client must check on its transaction.
            let conflict = Some((key.clone(), lock.start_ts));
            let waits = request.policy() == RowLockPolicy::Wait && lock.spilled.is_none() && last_conflict != conflict;
            let error = if waits {
                match self.acquire_row_lock(&key, tenure, request, MAX_WAIT_FOR_PREWRITE).await? {
                    RowLockOutcome::Held => {
                        last_conflict = conflict;
                        continue;
                    }
                    RowLockOutcome::Refused(kind) => kind,
                    RowLockOutcome::Waiting | RowLockOutcome::Skipped => Kind::Locked(lock.to_wire(&key)),
                }
            } else {
                Kind::Locked(lock.to_wire(&lock.lock_cf_key(&key)))
            };
            return Ok(error_response(KeyError { kind: Some(error) }));
        }
    }

    /// Returns the requested keys on which the requesting transaction already has a prewritten lock that is strong
    /// enough. It needs no row lock on those, and must not queue behind the transactions that wait for that lock.
    fn own_prewritten_keys(
        &self,
        snapshot: &RegionSnapshot,
        request: &LockRowsRequest,
    ) -> Result<BTreeSet<Bytes>, MvccError> {
        let mut own_keys = BTreeSet::new();
        if request.spilled {
            let reader = self.mvcc_reader(snapshot);
            for key in &request.keys {
                if reader.lock(key)?.is_some_and(|lock| is_own_sufficient_lock(&lock, request)) {
                    own_keys.insert(key.clone());
                }
            }
        }
        Ok(own_keys)
    }

    /// Finds the requested keys that another transaction has locked but that have no committed row, and returns them as
    /// absent. The request need not wait for those. A prewritten key is never among them, because its write may be
    /// committed.
    ///
    /// If a single-row request has no `snapshot_ts` and must wait, this also sets `snapshot` to the row's current
    /// commit timestamp. A delete or move during the wait can then be reported.
    fn absent_rows_locked_by_others(
        &self,
        snapshot: &RegionSnapshot,
        tenure: &LockTenure,
        request: &mut LockRowsRequest,
    ) -> Result<BTreeMap<Bytes, LockedRow>, MvccError> {
        let owner = Timestamp(request.start_ts);
        let mut rows = BTreeMap::new();
        if request.absent || request.policy() == RowLockPolicy::Skip {
            return Ok(rows);
        }

        for key in request.keys.iter().filter(|key| request.held.binary_search(key).is_err()) {
            if self.inner.row_locks.blocking_txn(key, owner, request.mode(), tenure).is_none() {
                continue;
            }

            let cached = self.inner.caches.rows_if_enabled().and_then(|cache| cache.latest(key));
            let cached = cached.filter(|latest| latest.value.is_some());
            let reader = self.mvcc_reader(snapshot).knowing(Vec::from_iter(cached.map(|latest| (key.clone(), latest))));
            let (commit_ts, value) = reader.newest_value(key)?;
            if value.is_none() && reader.lock(key)?.is_none() {
                let row = LockedRow { commit_ts: commit_ts.0, ..Default::default() };
                rows.insert(key.clone(), annotate_if_deleted_or_moved(row, &reader, key, request.snapshot_ts)?);
            } else if request.snapshot_ts == 0 && request.keys.len() == 1 {
                request.snapshot_ts = commit_ts.0;
            }
        }
        Ok(rows)
    }

    /// Handles a request for an exclusive lock on a row that the requester has already prewritten. Waits for the
    /// transactions that had taken KEY SHARE locks before that prewrite.
    async fn wait_for_key_share_holders(
        &self,
        key: &Bytes,
        tenure: &LockTenure,
        request: &LockRowsRequest,
    ) -> Result<RowLockOutcome, RegionError> {
        let row_locks = &self.inner.row_locks;
        let owner = Timestamp(request.start_ts);
        let outcome = self.acquire_row_lock(key, tenure, request, MAX_LOCK_WAIT).await?;
        let (RowLockOutcome::Held, Some(sharer)) =
            (&outcome, row_locks.blocking_txn(key, owner, request.mode(), tenure))
        else {
            return Ok(outcome);
        };

        // The requester holds the row although `sharer` still has a conflicting lock. This happens if the store took
        // the row lock on the requester's behalf (`transfer_to_stored_lock_owner`). The queue cannot represent this
        // wait, so wait explicitly.
        let waiter = Waiter { label: request.label.clone(), twin: Timestamp(request.twin) };
        let mut txn_wait = match request.policy() {
            RowLockPolicy::Skip => return Ok(RowLockOutcome::Skipped),
            RowLockPolicy::Refuse => {
                return Ok(RowLockOutcome::Refused(Kind::RowLocked(RowLocked { key: key.clone(), owner: 0 })));
            }
            RowLockPolicy::Wait => row_locks.register_txn_wait(owner, key, vec![sharer], waiter),
        };

        let _wait = waits::begin_lock(WaitEvent::Tuple, key, sharer);
        let deadlock = pin!(async { txn_wait.as_mut()?.wait_for_deadlock().await });
        Ok(match select(deadlock, self.inner.clock.sleep(MAX_LOCK_WAIT / 2)).await {
            Either::Left((Some(deadlock), _)) => RowLockOutcome::Refused(Kind::Deadlock(deadlock)),
            _ => RowLockOutcome::Waiting,
        })
    }

    /// Requests a row lock, and waits for it for at most `max_wait`. If the row is in another transaction's
    /// `SharedLockPack` (many shared locks held as one), waits for that pack instead.
    async fn acquire_row_lock(
        &self,
        key: &Bytes,
        tenure: &LockTenure,
        request: &LockRowsRequest,
        max_wait: Duration,
    ) -> Result<RowLockOutcome, RegionError> {
        let anchor = match self.request_row_lock(key, tenure, request) {
            LockAttempt::Packed(anchor) => anchor,
            attempt => return self.wait_for_grant(attempt, key, tenure, request, max_wait).await,
        };

        // The pack's anchor is locked only to wait for the pack's end. The row itself must then be requested again.
        let outcome =
            self.wait_for_grant(self.request_row_lock(&anchor, tenure, request), key, tenure, request, max_wait).await;
        self.inner.row_locks.release(Timestamp(request.start_ts), &[anchor]);
        if matches!(outcome, Ok(RowLockOutcome::Held)) { Ok(RowLockOutcome::Waiting) } else { outcome }
    }

    /// Enters the request for `key` into the row lock table, without waiting. Its TTL also covers the longest wait.
    fn request_row_lock(&self, key: &Bytes, tenure: &LockTenure, request: &LockRowsRequest) -> LockAttempt {
        let row_locks = &self.inner.row_locks;
        let clock = &self.inner.clock;
        let claim = LockRequest {
            owner: Timestamp(request.start_ts),
            mode: request.mode(),
            until: clock.now() + Duration::from_millis(request.ttl_ms).min(MAX_LOCK_TTL) + MAX_LOCK_WAIT,
            label: request.label.clone(),
            twin: Timestamp(request.twin),
            downgrades: request.downgrades,
        };
        row_locks.acquire_or_enqueue(key, tenure, claim)
    }

    /// Turns a lock attempt into an outcome. If the request is queued, follows its policy: gives up (NOWAIT, SKIP
    /// LOCKED), or waits for at most `max_wait`.
    async fn wait_for_grant(
        &self,
        attempt: LockAttempt,
        key: &Bytes,
        tenure: &LockTenure,
        request: &LockRowsRequest,
        max_wait: Duration,
    ) -> Result<RowLockOutcome, RegionError> {
        let clock = &self.inner.clock;
        let mut lock_wait = match attempt {
            LockAttempt::Held => return Ok(RowLockOutcome::Held),
            LockAttempt::Full => {
                return Ok(RowLockOutcome::Refused(Kind::TooManyRowLocks(TooManyRowLocks { limit: MAX_ROWS as u64 })));
            }
            LockAttempt::Packed(_) => {
                clock.sleep(PACKED_ANCHOR_PAUSE).await;
                return Ok(RowLockOutcome::Waiting);
            }
            // As in PostgreSQL, a request to lock an existing row skips the queue if it conflicts with no holder. A
            // request that also locks absent keys, as for an INSERT, always waits its turn.
            LockAttempt::Waits(lock_wait) if !request.absent && lock_wait.jump_queue() => {
                return Ok(RowLockOutcome::Held);
            }
            LockAttempt::Waits(lock_wait) => lock_wait,
        };

        match request.policy() {
            RowLockPolicy::Wait => {}
            RowLockPolicy::Skip => {
                lock_wait.cancel();
                return Ok(RowLockOutcome::Skipped);
            }
            RowLockPolicy::Refuse => {
                lock_wait.cancel();
                return Ok(RowLockOutcome::Refused(Kind::RowLocked(RowLocked { key: key.clone(), owner: 0 })));
            }
        }

        // Wait at most half the remaining time, so that the response arrives before the caller considers this store
        // down.
        let started_at = clock.now();
        let counts = &self.inner.row_locks.lock_wait_stats;
        let slice = (self.deadline.since(started_at) / 2).min(max_wait);
        let holder = self.inner.row_locks.blocking_txn(key, Timestamp(request.start_ts), request.mode(), tenure);
        let _wait = waits::begin_lock(WaitEvent::Tuple, key, holder.unwrap_or_default());
        let wakeup = pin!(lock_wait.wait_for_wakeup());
        let outcome = select(wakeup, clock.sleep(slice)).await;
        counts.waited_us.fetch_add(clock.now().since(started_at).as_micros() as u64, Ordering::Relaxed);

        Ok(match outcome {
            Either::Left((Some(WakeReason::Granted), _)) => {
                counts.granted.fetch_add(1, Ordering::Relaxed);
                RowLockOutcome::Held
            }
            Either::Left((Some(WakeReason::Deadlock(deadlock)), _)) => {
                counts.deadlocks.fetch_add(1, Ordering::Relaxed);
                RowLockOutcome::Refused(Kind::Deadlock(deadlock))
            }
            Either::Left((None, _)) | Either::Right(_) => RowLockOutcome::Waiting,
        })
    }

    /// Reads the newest versions of the rows just locked, after waiting for in-flight writes to them. If another
    /// transaction has prewritten one of the rows, returns that key and its lock instead.
    ///
    /// It does not wait for `decided_commits`. They had the latches of their keys after the row locks were granted, so
    /// no other write of those keys can be in flight that the locks forbid.
    async fn read_locked_rows(
        &self,
        request: &LockRowsRequest,
        unlocked: &BTreeMap<Bytes, LockedRow>,
        own_keys: &BTreeSet<Bytes>,
        decided_commits: &[Arc<CommitRequest>],
    ) -> Result<Result<LockRowsResponse, (Bytes, Lock)>, RegionError> {
        let owner = Timestamp(request.start_ts);
        let held_keys: Vec<Bytes> = request.keys.iter().filter(|key| !unlocked.contains_key(*key)).cloned().collect();
        let mut keys_to_latch = std::borrow::Cow::Borrowed(&held_keys[..]);
        for commit in decided_commits {
            keys_to_latch.to_mut().retain(|key| commit.keys.binary_search(key).is_err());
        }

        let latch_guard = self
            .await_with_deadline(
                WaitEvent::WriteInFlight,
                "waiting for latches",
                self.inner.latches.acquire(&keys_to_latch),
            )
            .await?;
        let snapshot = self.snapshot().await?;

        // If the term has changed, another store may have led in between, and the row locks may be void.
        let tenure = self.tenure_of(&snapshot);
        let row_locked_keys: Vec<Bytes> = held_keys.iter().filter(|key| !own_keys.contains(*key)).cloned().collect();
        if !self.inner.row_locks.txn_holds_locks_now(&row_locked_keys, owner, &tenure) {
            return Ok(Ok(LockRowsResponse { waiting: true, ..Default::default() }));
        }
        check_keys_in_region(&snapshot.region, held_keys.iter().map(|key| key.as_ref()))?;

        // Prepared transactions keep their row locks in the engine, so look there too. The row cache is used only if
        // all keys are latched.
        let read = match (self.first_durable_conflict(&held_keys, request.mode()), decided_commits) {
            (Err(fault), _) => Err(fault),
            (Ok(Some(conflict)), _) => Ok(Err(conflict)),
            (Ok(None), []) => {
                read_rows(&self.cached_reader_under_latches(&snapshot, &held_keys), request, unlocked, &[])
            }
            (Ok(None), _) => read_rows(&self.mvcc_reader(&snapshot), request, unlocked, decided_commits),
        };
        let rows = match read {
            Ok(Ok(rows)) => rows,
            // Passing the row lock to the writer is only safe under the latch, so read again with all latches.
            Ok(Err(_)) if !decided_commits.is_empty() => {
                drop(latch_guard);
                return Box::pin(self.read_locked_rows(request, unlocked, own_keys, &[])).await;
            }
            Ok(Err((key, lock))) => {
                self.transfer_lock_to_prewriter(request, &key, &lock);
                return Ok(Err((key, lock)));
            }
            Err(fault) => return Ok(Ok(error_response(fault.into()))),
        };
        drop(latch_guard);

        let existing_rows = request.keys.iter().zip(&rows).filter(|(_, row)| row.exists);
        self.queue_rows_for_caching(existing_rows.map(|(key, row)| (key, row.value.len())));
        self.release_temporary_row_locks(request, &rows);

        let LockScope { region, term, version } = tenure.scope;
        Ok(Ok(LockRowsResponse { rows, region_id: region.0, term: term.0, version, ..Default::default() }))
    }

    /// Gives the row lock of `key` to the transaction that has prewritten the row, so that the request queues behind
    /// it. The caller must hold the key's latch. The writer then cannot commit meanwhile, so its commit will wake the
    /// request.
    fn transfer_lock_to_prewriter(&self, request: &LockRowsRequest, key: &Bytes, lock: &Lock) {
        if is_lock_compatible(lock, request) {
            return;
        }

        match (&lock.spilled, request.policy()) {
            (Some(_), _) => {
                self.inner.row_locks.transfer_to_stored_lock_owner(lock, key, request, SPILLED_ROW_LOCK_TTL);
                self.release_locks_past_key(request, key);
            }
            (None, RowLockPolicy::Wait) => {
                self.inner.row_locks.transfer_to_stored_lock_owner(lock, key, request, MAX_WAIT_FOR_PREWRITE)
            }
            // With NOWAIT and SKIP LOCKED, the requester keeps the row lock. Its client resolves the prewritten
            // lock and retries, and the retry would be refused if the row lock had gone to the writer.
            (None, RowLockPolicy::Refuse | RowLockPolicy::Skip) => {}
        }
    }

    /// Releases the locks that the request has taken only to read `rows`: those of a probe, and those of absent rows
    /// that it did not ask to lock. Locks that the transaction had before stay.
    fn release_temporary_row_locks(&self, request: &LockRowsRequest, rows: &[LockedRow]) {
        let is_unwanted = |(key, row): &(&Bytes, &LockedRow)| {
            let is_wanted = request.mode() != RowLockMode::Probe && (row.exists || request.absent);
            !is_wanted && !row.skipped && request.held.binary_search(key).is_err()
        };
        let keys = Vec::from_iter(request.keys.iter().zip(rows).filter(is_unwanted).map(|(key, _)| key.clone()));
        if !keys.is_empty() {
            self.inner.row_locks.release(Timestamp(request.start_ts), &keys);
        }
    }
}

fn error_response(error: KeyError) -> LockRowsResponse {
    LockRowsResponse { error: Some(error), ..Default::default() }
}

/// Returns whether `lock` is the requester's own, and holds the row at least in the requested mode.
fn is_own_sufficient_lock(lock: &Lock, request: &LockRowsRequest) -> bool {
    lock.start_ts.0 == request.start_ts && lock.mode() >= request.mode()
}

/// Returns whether the requester may hold the row beside another transaction's `lock`.
fn is_lock_compatible(lock: &Lock, request: &LockRowsRequest) -> bool {
    request.mode() == RowLockMode::KeyShare && lock.allows_key_share()
}

/// Reads the newest version of each requested row, as the requester sees it, until they have [`MAX_PAGE_BYTES`].
/// Returns the first key and lock of another transaction instead, unless that is among `decided_commits`, or compatible
/// and known to be running.
fn read_rows(
    reader: &Reader<'_>,
    request: &LockRowsRequest,
    unlocked: &BTreeMap<Bytes, LockedRow>,
    decided_commits: &[Arc<CommitRequest>],
) -> Result<Result<Vec<LockedRow>, (Bytes, Lock)>, MvccError> {
    let owner = Timestamp(request.start_ts);
    let mut rows = Vec::<LockedRow>::with_capacity(request.keys.len());
    let mut page_bytes = 0;
    for key in &request.keys {
        page_bytes += rows.last().map_or(0, |row| row.value.len() as u64);
        if page_bytes >= MAX_PAGE_BYTES {
            break;
        }
        if let Some(row) = unlocked.get(key) {
            rows.push(row.clone());
            continue;
        }

        let is_passed =
            |lock: &Lock| is_lock_compatible(lock, request) && request.running_txns.contains(&lock.start_ts.0);
        let lock = reader.lock(key)?.filter(|lock| !is_passed(lock));
        if let Some(lock) = lock.as_ref().filter(|lock| lock.start_ts != owner) {
            // A write that ends the row is left to become a version, from which `annotate_if_deleted_or_moved` reports
            // it.
            let keeps_row = lock.kind == WriteKind::Put && lock.row_end.is_none();
            let Some(commit) = decided_commits.iter().find(|commit| commit.start_ts == lock.start_ts.0 && keeps_row)
            else {
                return Ok(Err((key.clone(), lock.clone())));
            };

            let row = LockedRow {
                exists: true,
                value: lock.value.clone(),
                commit_ts: commit.commit_ts,
                ..Default::default()
            };
            rows.push(annotate_if_deleted_or_moved(row, reader, key, request.snapshot_ts)?);
            continue;
        }

        // A write that the requester has spilled takes the place of the committed value.
        let (commit_ts, committed_value) = reader.newest_value(key)?;
        let is_own = lock.as_ref().is_some_and(|lock| is_own_sufficient_lock(lock, request));
        let own_write = lock.as_ref().filter(|lock| lock.kind != WriteKind::Lock);
        let own_generation = own_write.and_then(|lock| lock.spilled.as_ref()).map_or(0, |spilled| spilled.generation);
        let value = match lock.map_or(OwnWrite::Unchanged, |lock| lock.own(u64::MAX)) {
            OwnWrite::Value(value) => Some(value),
            OwnWrite::Gone => None,
            OwnWrite::Unchanged => committed_value,
        };

        let exists = value.is_some();
        let value = value.unwrap_or_default();
        let row =
            LockedRow { exists, value, commit_ts: commit_ts.0, own: is_own, own_generation, ..Default::default() };
        rows.push(annotate_if_deleted_or_moved(row, reader, key, request.snapshot_ts)?);
    }
    Ok(Ok(rows))
}

/// Checks whether the row that was under `key` at `snapshot_ts` has since been deleted or given a new key. If so,
/// records how and when in `row.row_end` and `row.ended_ts`.
fn annotate_if_deleted_or_moved(
    mut row: LockedRow,
    reader: &Reader<'_>,
    key: &[u8],
    snapshot_ts: u64,
) -> Result<LockedRow, MvccError> {
    let has_newer_version = snapshot_ts != 0 && snapshot_ts < row.commit_ts;
    if has_newer_version && let Some((ended_ts, end)) = reader.row_end(key, Timestamp(snapshot_ts))? {
        row.ended_ts = ended_ts.0;
        row.row_end = Some(end);
    }
    Ok(row)
}
