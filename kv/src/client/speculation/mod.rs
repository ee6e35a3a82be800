//! Speculative execution: a short statement costs one round trip, whatever it reads and locks.
//!
//! ```text
//!   run        reads: the newest rows of this node's replicas     locks: only noted     writes: buffered, as always
//!   validate   one request to each leader: take these locks without waiting; were these spans written since?
//!   invalid?   undo the writes, release the locks, and run the statement in the ordinary way
//! ```
//!
//! This is optimistic concurrency control for a single statement, with the read validation of Silo (Tu et al., 2013,
//! section 4.4). Each value was committed before it was read, and is still the newest when its leader answers. So all
//! were current at the instant between the run and the validation, and that instant is the statement's snapshot. It
//! needs no timestamp. Afterwards the transaction holds the same locks as after an ordinary run.
//!
//! A constraint check reads at a fresh snapshot *after* it has locked, so its reads must be validated after those locks
//! are granted. One store does both in one request. Several stores take a second round.
//!
//! A speculating handle reads the newest rows at [`NEWEST_TS`], which no leader accepts. So a kind of read that is not
//! recorded here fails, and ends the speculation. `service/speculation` has the leader's half.
//!
//! That is READ COMMITTED. `fixed_snapshot.rs` has what REPEATABLE READ and SERIALIZABLE add.
//!
//! A region without a replica on this node is read at its leader, which costs a round trip (`leader_read.rs`). The
//! same request may read and lock what the statement needs next (`prefetch.rs`).
//!
//! A transaction that changes one row by its key needs no validation of its own; its commit does that (`single_row.rs`).

mod fixed_snapshot;
mod history;
mod leader_read;
mod prefetch;
pub(super) mod single_row;
mod validate;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use proto::{
    KeyRange, LogIndex, RegionId, Timestamp,
    keyspace::user_table,
    wire::{self, FollowerProgress, RowLockMode, kv_request::Body, kv_response},
};
use raftstore::Target;

pub(super) use self::history::SpeculationHistory;
pub use self::prefetch::{ChildScan, EntryLocks, PrefetchPlan};
use self::{
    leader_read::LeaderReads,
    prefetch::{EarlyLockGroup, LockingRead},
};
use super::{LockedRow, Route, RowLock, Savepoint, Txn, route::Deadline, txn::MutableTxnState};
use crate::{Error, Reply, Shortcut, codec};

/// The fresh snapshot of a speculating handle: the newest version of each key.
pub(super) const NEWEST_TS: Timestamp = Timestamp::MAX;
/// The most row locks, and the most keys or spans read, of a statement that still counts as short.
const MAX_SPECULATED_KEYS: usize = 512;
/// The most bytes that a speculation reads.
const MAX_READ_BYTES: usize = 256 << 10;

/// The error that ends a speculation. The statement runs again, so no client sees it.
pub(super) fn speculation_failed_error() -> Error {
    Error::Conflict { key: Bytes::new() }
}

/// A row lock that the validation will take.
pub(super) struct DeferredLock {
    pub(super) key: Bytes,
    pub(super) mode: RowLockMode,
    /// See [`RowLock::absent`].
    locks_absent_key: bool,
    /// Whether the key has a committed row, if the statement has assumed that without reading it.
    assumed_row_exists: Option<bool>,
}

/// The spans that were read in one region, and the replica's state before the first read.
struct SpeculativeRegionReads {
    region_route: Route,
    follower_apply_progress: FollowerProgress,
    /// Whether the replica is the leader's, because this node has none.
    is_at_leader: bool,
    spans: Vec<wire::KeyRange>,
}

impl SpeculativeRegionReads {
    fn to_wire(&self) -> wire::RegionReads {
        wire::RegionReads { replica: Some(self.follower_apply_progress), spans: self.spans.clone() }
    }
}

/// What the running statement has read, and what it has to lock.
#[derive(Default)]
pub(crate) struct SpeculationLog {
    reads_by_region: BTreeMap<RegionId, SpeculativeRegionReads>,
    read_bytes: usize,
    leader_reads: LeaderReads,
    prefetch_plan: Option<Arc<PrefetchPlan>>,
    /// The reads that were sent with that plan's locks.
    locking_reads: Vec<LockingRead>,
    /// The locks that leaders have taken with them.
    early_locks: Vec<EarlyLockGroup>,
    /// At least the commit timestamp of each version read: at leaders, and after the run also in this node's replicas.
    max_commit_ts: u64,
    /// The locks, in the order of their requests.
    pub(super) deferred_locks: Vec<DeferredLock>,
    statement_text: Bytes,
    /// Whether the statement has asked for a fresh snapshot after a lock.
    pub(super) wants_new_snapshot_after_lock: bool,
    /// Whether it has read the newest rows since then.
    has_read_after_lock: bool,
    /// Set by any failure, because a caller might ignore the error.
    has_failed: bool,
    /// The transaction's snapshot, at REPEATABLE READ and SERIALIZABLE.
    snapshot: Option<Timestamp>,
    /// Whether the statement has asked for a fresh snapshot.
    pub(super) has_fresh_snapshot: bool,
    /// The reads that join a serializable transaction's read set if the run is valid, each with its timestamp.
    serializable_reads: Vec<(KeyRange, Option<Timestamp>)>,
}

impl SpeculationLog {
    fn span_count(&self) -> usize {
        self.reads_by_region.values().map(|reads| reads.spans.len()).sum()
    }

    /// Returns whether the statement has read so little that it is worth speculating on.
    fn is_short(&self) -> bool {
        self.span_count() <= MAX_SPECULATED_KEYS && self.read_bytes <= MAX_READ_BYTES
    }

    /// Drops all but the first `count` deferred locks.
    pub(super) fn truncate_locks(&mut self, count: usize) {
        // Only its grant would tell whether a row has changed since the transaction's snapshot.
        self.has_failed |= self.snapshot.is_some() && count < self.deferred_locks.len();
        self.deferred_locks.truncate(count);
    }
}

impl MutableTxnState {
    /// Ends a running speculation with an error, before an operation that it cannot defer.
    pub(super) fn forbid_speculation(&mut self) -> Result<(), Error> {
        let Some(log) = &mut self.speculative_statement_log else { return Ok(()) };
        log.has_failed = true;
        Err(speculation_failed_error())
    }
}

/// The speculative run of one statement. Its results count only if [`Speculation::validate`] returns true; otherwise
/// the caller must call [`Speculation::undo`] or abort the transaction.
pub struct Speculation {
    txn: Txn,
    statement_hash: u64,
    savepoint: Savepoint,
}

impl Speculation {
    /// The time after which the caller must end the run. On stale rows, a statement might compute for ever.
    pub const MAX_RUN_TIME: std::time::Duration = std::time::Duration::from_secs(1);

    /// Undoes the statement's writes and locks. An error ends the transaction.
    pub async fn undo(self) -> Result<(), Error> {
        self.finish_locking_reads().await;
        self.txn.inner.state.lock().take_speculation_log();
        self.txn.client().shortcuts().record_fallback(Shortcut::Speculation);
        let is_valid = false;
        self.txn.client().speculation_history().record_outcome(self.statement_hash, is_valid);
        self.txn.roll_back_to(&self.savepoint).await?;

        // A guard without a lock or a write would fail the commit.
        let MutableTxnState { keys_needing_lock_check: guarded_keys, locks, buffer, .. } = &mut *self.txn.state()?;
        guarded_keys.retain(|key| locks.mode(key).is_some() || buffer.newest_write(key).is_some());
        Ok(())
    }
}

impl Drop for Speculation {
    fn drop(&mut self) {
        self.txn.inner.state.lock().take_speculation_log();
    }
}

impl super::Client {
    /// Returns whether a statement should speculate on this run. `statement` is a hash by which its failures are
    /// remembered.
    pub fn should_speculate(&self, statement: u64) -> bool {
        self.shortcuts().is_enabled(Shortcut::Speculation) && self.speculation_history().should_speculate(statement)
    }
}

impl Txn {
    /// Makes the handles from [`Txn::at_fresh_snapshot`] speculate, until the result is dropped. Only for READ
    /// COMMITTED. Returns `None` if the transaction has stored writes, which this node's replicas may lack.
    pub fn speculate(&self, statement: u64) -> Option<Speculation> {
        self.begin_speculation(statement, None)
    }

    /// Begins a statement's speculation. `snapshot` is the transaction's, if it keeps one.
    fn begin_speculation(&self, statement: u64, snapshot: Option<Timestamp>) -> Option<Speculation> {
        let savepoint = self.savepoint();
        let mut state = self.state().ok()?;
        if self.is_historical()
            || state.spill_state.is_some()
            || state.has_bulk_loaded
            || state.speculative_statement_log.is_some()
        {
            return None;
        }

        self.client().shortcuts().record_try(Shortcut::Speculation);
        state.speculative_statement_log = Some(Box::new(SpeculationLog { snapshot, ..SpeculationLog::default() }));
        let txn = Txn { is_speculating: true, ..self.clone() };
        Some(Speculation { txn, statement_hash: statement, savepoint })
    }

    /// Fails if a statement of the transaction is speculating, and ends that run. For an action that cannot be undone.
    pub fn forbid_speculation(&self) -> Result<(), Error> {
        self.inner.state.lock().forbid_speculation()
    }

    /// Returns whether this handle reads speculatively, and defers its row locks.
    pub fn is_speculating(&self) -> bool {
        self.is_speculating
    }

    /// Runs `change` on the log. If it returns `None`, the speculation fails.
    fn update_speculation_log<T>(&self, change: impl FnOnce(&mut SpeculationLog) -> Option<T>) -> Result<T, Error> {
        let mut state = self.state()?;
        let log = state
            .speculative_statement_log
            .as_mut()
            .filter(|log| !log.has_failed)
            .ok_or_else(speculation_failed_error)?;
        let result = change(log);
        log.has_failed = result.is_none();
        result.ok_or_else(speculation_failed_error)
    }

    /// Defers the locks of `keys` on a speculating handle. With `assumed_row`, the speculation is valid only if each
    /// key has a committed row (`true`) or has none (`false`). It stays valid if another transaction updates that row.
    pub fn defer_locks(&self, keys: &[Bytes], lock: &RowLock, assumed_row: Option<bool>) -> Result<(), Error> {
        // The rows of system tables are queues, whose users rely on waiting.
        let is_user_key = |key: &Bytes| user_table(key).is_some();
        self.update_speculation_log(|log| {
            let RowLock { mode, absent, .. } = *lock;
            log.deferred_locks.extend(keys.iter().map(|key| DeferredLock {
                key: key.clone(),
                mode,
                locks_absent_key: absent,
                assumed_row_exists: assumed_row,
            }));
            log.statement_text.clone_from(&lock.label);
            (log.deferred_locks.len() <= MAX_SPECULATED_KEYS && keys.iter().all(is_user_key)).then_some(())
        })
    }

    /// Reads the committed rows of the sorted `keys`, and defers their locks.
    pub(super) async fn lock_speculatively(&self, keys: &[Bytes], lock: &RowLock) -> Result<Vec<LockedRow>, Error> {
        let pairs = self.read_rows_to_lock(keys).await?;
        let existing_keys = Vec::from_iter(pairs.iter().map(|pair| pair.key.clone()));
        self.defer_locks(if lock.absent { keys } else { &existing_keys }, lock, None)?;
        self.probe_unlocked_keys(keys, &existing_keys, lock)?;

        let value = |key| existing_keys.binary_search(key).ok().map(|index| pairs[index].value.clone());
        Ok(keys.iter().map(|key| LockedRow { value: value(key), ..LockedRow::default() }).collect())
    }

    fn local_follower_progress(&self, route: &Route) -> Option<FollowerProgress> {
        let target = Target { region: route.region.id, epoch: route.region.epoch, term: None };
        self.client().inner.rpc.follower_progress(&target)
    }

    /// Sends a read by keys or spans to this node's replica, and records it. Fails if it meets a lock.
    pub(super) async fn read_speculatively(
        &self,
        route: &Route,
        body: Body,
        deadline: Deadline,
    ) -> Result<Reply, Error> {
        let client = self.client();
        let read_ts = match &body {
            Body::Get(request) => Timestamp(request.read_ts),
            Body::ScanSpans(request) => Timestamp(request.read_ts),
            _ => NEWEST_TS,
        };
        if client.lacks_replica_of(route) {
            return Box::pin(self.read_speculatively_at_leader(route, body, read_ts, deadline)).await;
        }
        let progress = self.local_follower_progress(route);

        // The replica may lag behind this node's own commits. To see them, the read waits for the commit index that the
        // leader has last sent, and treats their remaining locks as committed.
        let (pushed_index, commits) = {
            let history = client.speculation_history();
            (history.leader_commit_index(route.region.id).unwrap_or_default(), history.txns_committed_by(read_ts))
        };

        // The region is recorded before its first read, so that the validation covers all writes from that index on.
        let index = self.update_speculation_log(|log| {
            let progress = progress?;
            log.has_read_after_lock |= log.wants_new_snapshot_after_lock && read_ts == NEWEST_TS;
            let replica =
                FollowerProgress { applied_index: progress.applied_index.max(pushed_index.0), reads: 0, ..progress };
            let new_reads = || SpeculativeRegionReads {
                region_route: route.clone(),
                follower_apply_progress: replica,
                is_at_leader: false,
                spans: Vec::new(),
            };
            let reads = log.reads_by_region.entry(route.region.id).or_insert_with(new_reads);
            reads.follower_apply_progress.reads += progress.reads;
            (reads.follower_apply_progress.epoch == replica.epoch)
                .then_some(LogIndex(reads.follower_apply_progress.applied_index))
        })?;

        let reply = client.read_follower_at_index(route, index, body.clone(), commits, deadline).await;
        // Record which keys the result depends on.
        self.update_speculation_log(|log| {
            let (spans, bytes) = spans_read(body, reply.as_ref()?.response.body.as_ref()?)?;
            log.reads_by_region.get_mut(&route.region.id)?.spans.extend(spans);
            log.read_bytes += bytes;
            reply.filter(|_| log.is_short())
        })
    }
}

/// Returns the span that holds only `key`.
pub(crate) fn span_of_key(key: &Bytes) -> wire::KeyRange {
    (&KeyRange::new(key.clone(), codec::behind_versions(key))).into()
}

/// Returns the spans on which the response to a read depends, and the bytes of its rows.
pub(crate) fn spans_read(request: Body, response: &kv_response::Body) -> Option<(Vec<wire::KeyRange>, usize)> {
    match (request, response) {
        (Body::Get(request), kv_response::Body::Get(response)) => {
            let bytes = response.pairs.iter().map(|pair| pair.value.len()).sum();
            Some((request.keys.iter().map(span_of_key).collect(), bytes))
        }
        (Body::ScanSpans(mut request), kv_response::Body::ScanSpans(response)) => {
            // The result depends only on the keys that were scanned.
            request.spans.truncate(response.pages.len());
            for (span, page) in request.spans.iter_mut().zip(&response.pages).filter(|(_, page)| page.more) {
                let unread_bound = if request.reverse { &mut span.start_key } else { &mut span.end_key };
                *unread_bound = page.resume_key.clone();
            }
            Some((request.spans, response.rows.len()))
        }
        _ => None,
    }
}
