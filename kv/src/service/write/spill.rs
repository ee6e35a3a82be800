//! Handles the requests of transactions too large for their gateway's memory: stores batches of their writes as locks
//! (spilling), rolls those back to a savepoint, and finds them by range.

use bytes::Bytes;
use proto::{
    Batch, KeyRange, Timestamp,
    wire::{
        DropGenerationsRequest, DropGenerationsResponse, Mutation, PrewriteRequest, PrewriteResponse, RegionError,
        ResolveRequest, RowLockMode, kv_response::Body,
    },
};
use raftstore::RegionSnapshot;

use super::{
    commands::{LatchedSnapshot, row_lock_mode_of},
    flow_control::ThrottledWorkKind,
};
use crate::{
    Reply, SortedRun,
    feed::FeedQuery,
    planted::Planted,
    service::request::{RequestContext, reply_with_body},
    storage::{
        codec,
        mvcc::{MvccError, Reader, durable_row_lock},
        txn,
    },
};

/// Maximum number of locks changed in one proposal, so that its log entry does not delay later entries for long.
const MAX_LOCKS_PER_PROPOSAL: usize = 1024;
/// Maximum number of records examined for one request. Bounds the search in a range where other transactions have many
/// locks.
const MAX_VISITED_RECORDS: usize = 16_384;
/// A resolve takes no further run once its runs have this many keys.
const MAX_RUN_KEYS_PER_RESOLVE: usize = 8192;
/// A resolve takes no further run once its runs have this many bytes.
const MAX_RUN_BYTES_PER_RESOLVE: usize = 512 << 10;
/// `MAX_RUN_KEYS_PER_RESOLVE` for a resolve that gives way to other transactions, whose writes wait for its engine
/// batch.
const MAX_RUN_KEYS_PER_PACED_RESOLVE: usize = 512;

impl RequestContext<'_> {
    /// Stores a batch of a large transaction's uncommitted writes as locks. The caller has latched `keys` in `latched`.
    pub(super) async fn prewrite_spill_batch(
        &self,
        request: PrewriteRequest,
        sorted_rows: SortedRun,
        keys: &[Bytes],
        mut latched: LatchedSnapshot,
    ) -> Result<PrewriteResponse, RegionError> {
        if request.sorted.is_some() {
            self.inner
                .planted_bug
                .hide_locks_if_bug_injected(Planted::LateRunReplacesWrite, &mut latched.snapshot.engine);
        }
        // With these bounds, the change feed's index can spare `prewrite_reader` its look-ups.
        if self.inner.caches.change_feed_index.lock().begin_max_ts_sync().is_some() {
            self.refresh_unindexed_ts_bound().await?;
        }

        let started_at = self.inner.clock.now();
        // A paced transaction pauses after each batch, so that it does not slow down the store's other commits.
        let is_paced = self.inner.must_pace_bulk_work(request.start_ts);

        let owner = Timestamp(request.start_ts);
        let tenure = self.tenure_of(&latched.snapshot);
        // Mark the region before the lock is written, so that no request can skip the search for it.
        if request.mutations.iter().any(durable_row_lock::is_lock_mutation) {
            self.inner.row_locks.durable_lock_regions.insert(tenure.scope.region);
        }

        let blocker = |key: &[u8], mode| self.txn_blocking_row_write(key, mode, owner, &tenure);
        let evaluation = {
            let reader = self.prewrite_reader(&latched.snapshot, keys, &request);
            match &request.sorted {
                Some(writes) => txn::write_sorted(&reader, &request, (writes, &sorted_rows), &|key, kind| {
                    blocker(key, row_lock_mode_of(kind)).is_some()
                }),
                None => txn::spill(&reader, &request, &|write: &Mutation| {
                    let mode =
                        if write.allows_key_share { RowLockMode::NoKeyUpdate } else { row_lock_mode_of(write.kind()) };
                    blocker(&write.key, mode)
                }),
            }
        };
        let (batch, response) =
            evaluation.unwrap_or_else(|fault| (Batch::default(), txn::prewrite_failed(fault.into())));

        // A spill has no commit timestamp and ends no transaction: no in-memory locks to hold, no row locks to release.
        self.propose_and_release_locks(latched, batch, None, None).await?;
        if is_paced {
            self.pause_after_bulk_work(ThrottledWorkKind::Spill, started_at, keys.len()).await;
        }
        Ok(PrewriteResponse { is_paced, ..response })
    }

    /// Returns a reader for the latched `keys` of a prewrite. In a large one, it asks the change feed's index whether
    /// any version in their range is new enough to conflict. If not, puts and deletes need no look-up.
    pub(super) fn prewrite_reader<'s>(
        &self,
        snapshot: &'s RegionSnapshot,
        keys: &[Bytes],
        request: &PrewriteRequest,
    ) -> Reader<'s> {
        if !request.allows_runs {
            return self.cached_reader_under_latches(snapshot, keys);
        }
        let [first, .., last] = keys else { return self.cached_reader_under_latches(snapshot, keys) };

        // Only a version above the timestamp at which the writer has seen the keys can conflict.
        let since = match &request.sorted {
            Some(writes) => Timestamp(writes.seen_ts),
            None => Timestamp(request.mutations[0].seen_ts.max(request.start_ts)),
        };
        let range = KeyRange::new(first.clone(), codec::behind_versions(last));
        let query = FeedQuery {
            ranges: Default::default(),
            since_ts: since,
            until_commit_ts: Timestamp::MAX,
            wants_old_values: false,
            bypassed_txns: Vec::new(),
        };

        let hints = self.inner.caches.change_feed_index.lock().version_locations_if_complete(&query);
        let has_no_newer_version = hints.is_some_and(|hints| !hints.may_have_version(&range, &query));
        let max_commit_ts = has_no_newer_version.then_some(since);
        Reader::for_keys(&*snapshot.engine, keys).with_max_commit_ts(max_commit_ts)
    }

    /// Adds more of the transaction's locks to a resolve request: those of its `range`, its `neighbours`, or else those
    /// that share a run with its last key. Runs come first, and whole. Returns the key at which `range` resumes, which
    /// is empty at its end. The search takes no latches, so the caller must read the locks again under latches.
    pub(super) async fn add_keys_to_resolve(
        &self,
        request: &mut ResolveRequest,
        is_paced: bool,
    ) -> Result<Result<Bytes, MvccError>, RegionError> {
        let snapshot = self.snapshot().await?;
        let start_ts = Timestamp(request.start_ts);
        let reader = self.mvcc_reader(&snapshot);
        let region = &snapshot.region;

        // `limit` counts the single locks to add if the range has no run.
        let (range, limit) = match (request.range.take(), request.keys.last(), request.neighbours as usize) {
            (Some(range), ..) => (range.into(), MAX_LOCKS_PER_PROPOSAL),
            (None, Some(last), 0) => (KeyRange::new(last.clone(), [last, &[0][..]].concat()), 0),
            (None, Some(last), limit) => {
                (KeyRange::new(last.clone(), region.range.end.clone()), limit.min(MAX_LOCKS_PER_PROPOSAL))
            }
            (None, None, _) => return Ok(Ok(Bytes::new())),
        };
        if !region.range.covers(&range) {
            return Err(RegionError::key_not_in_region(&range.start, region));
        }

        let max_keys = if is_paced { MAX_RUN_KEYS_PER_PACED_RESOLVE } else { MAX_RUN_KEYS_PER_RESOLVE };
        let search = match keys_of_run_locks(&reader, start_ts, &range, &region.range, max_keys) {
            Ok(keys) if keys.is_empty() && limit > 0 => reader.own_locks(start_ts, &range, limit, MAX_VISITED_RECORDS),
            // The range may have more locks anywhere, so it resumes at its start.
            Ok(keys) => Ok((keys, Some(range.start.clone()))),
            Err(fault) => Err(fault),
        };
        let (keys, resume_key) = match search {
            Ok(page) => page,
            Err(fault) => return Ok(Err(fault)),
        };

        request.keys.extend(keys);
        request.keys.sort();
        request.keys.dedup();
        Ok(Ok(resume_key.unwrap_or_default()))
    }

    /// Rolls a batch of a large transaction's stored writes back to a savepoint. The response has the key to resume at.
    pub(crate) async fn roll_back_spilled_writes(&self, request: DropGenerationsRequest) -> Result<Reply, RegionError> {
        let answer = |response| Ok(reply_with_body(Body::DropGenerations(response)));
        let refuse = |error| DropGenerationsResponse { error: Some(error), ..Default::default() };

        let range = request.range.clone().unwrap_or_default().into();
        let (keys, resume_key) = match self.scan_txn_locks(Timestamp(request.start_ts), range).await? {
            Ok(page) => page,
            Err(fault) => return answer(refuse(fault.into())),
        };

        let evaluate = |reader: &Reader<'_>| {
            let (batch, rest) = txn::drop_generations(reader, &request, &keys)?;
            Ok((batch, DropGenerationsResponse { error: None, resume_key: rest.unwrap_or_else(|| resume_key.clone()) }))
        };
        answer(self.run_write_command(&keys, None, evaluate, refuse).await?)
    }

    /// Returns a batch of the keys that a transaction has locked in `range`, and the key to resume at (empty at the
    /// end). The search takes no latches, so the caller must read the locks again under latches.
    async fn scan_txn_locks(
        &self,
        start_ts: Timestamp,
        range: KeyRange,
    ) -> Result<Result<(Vec<Bytes>, Bytes), MvccError>, RegionError> {
        let snapshot = self.snapshot().await?;
        if !snapshot.region.range.covers(&range) {
            return Err(RegionError::key_not_in_region(&range.start, &snapshot.region));
        }
        let page = self.mvcc_reader(&snapshot).own_locks(start_ts, &range, MAX_LOCKS_PER_PROPOSAL, MAX_VISITED_RECORDS);
        Ok(page.map(|(keys, resume)| (keys, resume.unwrap_or_default())))
    }
}

/// Returns the keys in `region_range` of a transaction's runs that overlap `range`. Takes whole runs, until they have
/// `max_keys` keys or [`MAX_RUN_BYTES_PER_RESOLVE`].
fn keys_of_run_locks(
    reader: &Reader<'_>,
    start_ts: Timestamp,
    range: &KeyRange,
    region_range: &KeyRange,
    max_keys: usize,
) -> Result<Vec<Bytes>, MvccError> {
    // The run of the first key goes first, or it might be dissolved for that key alone.
    let first_run =
        reader.run_key_of(&range.start)?.filter(|run_key| txn::runs::run_owner_start_ts(run_key) == start_ts);
    let later_runs = txn::runs::txn_run_locks_in_range(reader, start_ts, range)
        .filter(|run| !run.as_ref().is_ok_and(|run| Some(&run.key) == first_run.as_ref()));
    let mut runs = first_run.iter().filter_map(|run_key| reader.run(run_key).transpose()).chain(later_runs);

    let mut keys = Vec::new();
    let mut bytes = 0;
    while keys.len() < max_keys
        && bytes < MAX_RUN_BYTES_PER_RESOLVE
        && let Some(run) = runs.next().transpose()?
    {
        keys.extend(run.keys().filter(|key| region_range.contains(key)));
        bytes += run.record.len();
    }
    Ok(keys)
}
