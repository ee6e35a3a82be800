//! Runs a statement speculatively: reads the newest rows, and notes the locks that it would take.

use bytes::Bytes;
use proto::{
    LogIndex, Timestamp,
    keyspace::user_table,
    wire::{FollowerProgress, kv_request::Body},
};
use raftstore::Target;

use super::log::{DeferredLock, MAX_SPECULATED_KEYS, SpeculationLog, SpeculativeRegionReads};
use crate::{
    Client, Error, LockedRow, Reply, RowLock, Savepoint, Shortcut, Txn,
    client::{
        routing::{Deadline, Route},
        txn::state::MutableTxnState,
    },
    protocol::spans_read,
};

/// The fresh snapshot of a speculating handle: the newest version of each key.
pub(crate) const NEWEST_TS: Timestamp = Timestamp::MAX;

/// The error that ends a speculation. The statement runs again, so no client sees it.
pub(crate) fn speculation_failed_error() -> Error {
    Error::Conflict { key: Bytes::new() }
}

impl MutableTxnState {
    /// Ends a running speculation with an error, before an operation that it cannot defer.
    pub(crate) fn forbid_speculation(&mut self) -> Result<(), Error> {
        let Some(log) = &mut self.speculative_statement_log else { return Ok(()) };
        log.has_failed = true;
        Err(speculation_failed_error())
    }
}

/// The speculative run of one statement. Its results count only if [`Speculation::validate`] returns true; otherwise
/// the caller must call [`Speculation::undo`] or abort the transaction.
pub struct Speculation {
    pub(super) txn: Txn,
    pub(super) statement_hash: u64,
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

impl Client {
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
    pub(super) fn begin_speculation(&self, statement: u64, snapshot: Option<Timestamp>) -> Option<Speculation> {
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
    pub(super) fn update_speculation_log<T>(
        &self,
        change: impl FnOnce(&mut SpeculationLog) -> Option<T>,
    ) -> Result<T, Error> {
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
    pub(crate) async fn lock_speculatively(&self, keys: &[Bytes], lock: &RowLock) -> Result<Vec<LockedRow>, Error> {
        let pairs = self.read_rows_to_lock(keys).await?;
        let existing_keys = Vec::from_iter(pairs.iter().map(|pair| pair.key.clone()));
        self.defer_locks(if lock.absent { keys } else { &existing_keys }, lock, None)?;
        self.probe_unlocked_keys(keys, &existing_keys, lock)?;

        let value = |key| existing_keys.binary_search(key).ok().map(|index| pairs[index].value.clone());
        Ok(keys.iter().map(|key| LockedRow { value: value(key), ..LockedRow::default() }).collect())
    }

    pub(super) fn local_follower_progress(&self, route: &Route) -> Option<FollowerProgress> {
        let target = Target { region: route.region.id, epoch: route.region.epoch, term: None };
        self.client().inner.rpc.follower_progress(&target)
    }

    /// Sends a read by keys or spans to this node's replica, and records it. Fails if it meets a lock.
    pub(crate) async fn read_speculatively(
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
