//! The round trip that ends a speculative statement: one request to each store that leads a region of it.

use std::{collections::BTreeMap, sync::atomic::Ordering};

use bytes::Bytes;
use futures::future::{BoxFuture, OptionFuture, join, join_all};
use proto::{
    StoreId, Timestamp,
    wire::{LockRowsResponse, RegionLocks, RowLockMode, SpeculationRequest, kv_request::Body, kv_response},
};
use raftstore::Instant;

use super::{
    log::{DeferredLock, SpeculationLog},
    run::Speculation,
};
use crate::{
    LockPlace, OnLocked, RowLock,
    client::{
        routing::{AttemptOutcome, Route, backoff::FIRST_ATTEMPT_TIMEOUT},
        txn::read_ts::LazyReadTs,
    },
    concurrency::row_locks::{LockScope, mode_needs_lock_lease},
    planted::Planted,
};

/// The sorted keys of one region that get the same kind of lock.
struct RegionLockGroup {
    route: Route,
    lock_options: RowLock,
    keys: Vec<Bytes>,
}

/// Returns the strongest lock of each key, grouped by mode and by whether the key may be absent. Returns `None` if no
/// single mode serves a key.
fn strongest_locks(locks: &[DeferredLock]) -> Option<BTreeMap<(RowLockMode, bool), Vec<Bytes>>> {
    let mut by_key = BTreeMap::new();
    for lock in locks {
        let (mode, absent) = by_key.entry(&lock.key).or_insert((lock.mode, lock.locks_absent_key));
        // A probe waits for all writers of the row, and KEY SHARE does not.
        if (lock.mode.min(*mode), lock.mode.max(*mode)) == (RowLockMode::Probe, RowLockMode::KeyShare) {
            return None;
        }
        *mode = lock.mode.max(*mode);
        *absent = lock.locks_absent_key || *absent;
    }

    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (key, kind) in by_key {
        groups.entry(kind).or_default().push(key.clone());
    }
    Some(groups)
}

impl Speculation {
    /// Takes the statement's locks, and returns whether its reads were current. Never waits for a row lock.
    ///
    /// `is_whole_txn` tells that the statement is all of its transaction. The lower bound of the commit timestamp is
    /// then fetched in the same round trip. It is above every version that the statement has read.
    pub fn validate(&self, is_whole_txn: bool) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let inner = &self.txn.inner;
            let client = self.txn.client();
            let Some((mut log, before_early_locks)) = self.take_log_to_validate() else { return false };
            if self.note_replicas_after_run(&mut log).is_none()
                || self.keep_or_release_early_locks(&mut log, before_early_locks).await.is_none()
            {
                return false;
            }

            let commits = is_whole_txn && self.txn.write_count() > 0;
            let known_floor = self.snapshot_as_commit_floor(&log).filter(|_| commits);
            let floor = OptionFuture::from((commits && known_floor.is_none()).then(|| client.timestamp()));
            let (Some(()), floor) = join(self.lock_and_validate(&log), floor).await else { return false };
            if self.track_validated_reads(&log).is_err() {
                return false;
            }

            // The run's snapshots were chosen before its locks were requested, so they have not counted them.
            if log.has_read_after_lock {
                let lock_count = inner.state.lock().locks.request_count();
                self.txn.record_read_after_lock_requests(lock_count);
            }

            // The commit uses this timestamp as its lower bound. It follows all reads, so PD need not be asked again.
            if let Some(floor) = known_floor.or(floor.and_then(Result::ok)) {
                inner.state.lock().start_snapshot = Some(LazyReadTs::at(floor));
                inner.has_renewed_snapshot.store(false, Ordering::Relaxed);
            }
            client.speculation_history().record_outcome(self.statement_hash, !log.is_slower_than_locking());
            true
        })
    }

    /// Ends the run, and returns its log and the place before its early locks. If the run cannot be valid, leaves the
    /// log to [`Speculation::undo`].
    fn take_log_to_validate(&self) -> Option<(Box<SpeculationLog>, LockPlace)> {
        let mut state = self.txn.inner.state.lock();
        if state.speculative_statement_log.as_ref().is_some_and(|log| log.has_failed || log.may_have_unknown_locks()) {
            return None;
        }

        let place = LockPlace(state.locks.request_count());
        Some((state.take_speculation_log()?, place))
    }

    /// Records the terms that this node's replicas have after the run, and the newest commit that they may have shown.
    /// Returns `None` if one is no longer readable.
    fn note_replicas_after_run(&self, log: &mut SpeculationLog) -> Option<()> {
        for reads in log.reads_by_region.values_mut().filter(|reads| !reads.is_at_leader) {
            let progress = self.txn.local_follower_progress(&reads.region_route)?;
            let replica = &mut reads.follower_apply_progress;
            replica.term = progress.term;
            replica.reads += progress.reads;
            log.max_commit_ts = log.max_commit_ts.max(progress.max_commit_ts);
        }
        Some(())
    }

    /// Takes the row locks that the statement has deferred, and checks that its reads are still current. Returns `None`
    /// if either fails.
    async fn lock_and_validate(&self, log: &SpeculationLog) -> Option<()> {
        if log.is_validated_by_last_read() {
            return self.are_locked_rows_as_assumed(log).then_some(());
        }

        let client = self.txn.client();
        let mut groups = Vec::new();
        for ((mode, absent), keys) in strongest_locks(&log.deferred_locks)? {
            let lock = RowLock { mode, absent, on_locked: OnLocked::Skip, label: log.statement_text.clone() };
            for (route, keys) in client.group_by_region(keys, |key| key, client.new_operation_deadline()).await.ok()? {
                // The lock of a row must be granted in the same request that validates the read of it.
                let read_route = log.reads_by_region.get(&route.region.id).map(|reads| reads.region_route.clone());
                groups.push(RegionLockGroup { route: read_route.unwrap_or(route), lock_options: lock.clone(), keys });
            }
        }

        // Row locks expire without heartbeats.
        if !groups.is_empty() {
            self.txn.start_lock_heartbeat();
        }
        let store_count = self.validate_reads_on_leaders(log, &groups).await?;

        if !self.are_locked_rows_as_assumed(log) {
            return None;
        }

        // One store may have validated reads before another granted the locks that they rely on.
        if log.has_read_after_lock && store_count > 1 && !client.has_planted_bug(Planted::ValidateBeforeLocks) {
            self.validate_reads_on_leaders(log, &[]).await?;
        }
        Some(())
    }

    /// Returns whether the grants confirm that the locked keys have a row, or none, where the statement has assumed that
    /// without reading them.
    fn are_locked_rows_as_assumed(&self, log: &SpeculationLog) -> bool {
        log.deferred_locks.iter().all(|lock| {
            lock.assumed_row_exists.is_none() || lock.assumed_row_exists == self.txn.locked_key_has_row(&lock.key)
        })
    }

    /// Sends `groups` and all reads to their leaders at once. Returns the number of stores, if all have agreed.
    async fn validate_reads_on_leaders(&self, log: &SpeculationLog, groups: &[RegionLockGroup]) -> Option<usize> {
        let routes = log
            .reads_by_region
            .values()
            .map(|reads| &reads.region_route)
            .chain(groups.iter().map(|group| &group.route));
        let stores = BTreeMap::from_iter(routes.map(|route| (route.store, route)));
        let requests = Vec::from_iter(stores.values().map(|route| self.validate_reads_on_leader(log, groups, route)));
        join_all(requests).await.iter().all(Option::is_some).then_some(stores.len())
    }

    /// Sends its locks and reads to the store of `route`, and records the grants. Returns `None` unless it agrees.
    async fn validate_reads_on_leader(
        &self,
        log: &SpeculationLog,
        groups: &[RegionLockGroup],
        route: &Route,
    ) -> Option<()> {
        let groups = Vec::from_iter(groups.iter().filter(|group| group.route.store == route.store));
        let client = self.txn.client();
        let body = Body::Speculation(self.build_validation_request(log, &groups, route.store)?);

        // Any store answers this request, so the answer must not count as that of a leader.
        let route = Route { known_leader: true, ..route.clone() };
        let sent_at = client.inner.clock.now();
        let AttemptOutcome::Answer(reply) =
            client.send_once(&route, body, FIRST_ATTEMPT_TIMEOUT, client.new_operation_deadline()).await
        else {
            return None;
        };
        let kv_response::Body::Speculation(response) = reply.response.body? else { return None };

        // The store has granted nothing, so there will be nothing to release.
        if response.locks.is_empty() {
            let mut state = self.txn.state().ok()?;
            for key in groups.iter().flat_map(|group| &group.keys) {
                state.locks.cancel_request(key);
            }
        }
        if !response.are_reads_current || response.locks.len() != groups.len() {
            return None;
        }

        for (group, grant) in groups.iter().zip(response.locks) {
            if !grant.rows.iter().all(|row| self.accepts_locked_version(log, Timestamp(row.commit_ts))) {
                return None;
            }
            self.record_granted_locks(&group.keys, &group.lock_options, grant, sent_at)?;
        }
        Some(())
    }

    /// Builds the request to `store`, and records its locks as requested.
    fn build_validation_request(
        &self,
        log: &SpeculationLog,
        groups: &[&RegionLockGroup],
        store: StoreId,
    ) -> Option<SpeculationRequest> {
        let max_commit_ts = self.txn.client().speculation_history().max_commit_ts.0.max(log.max_commit_ts);
        let mut request = SpeculationRequest {
            max_commit_ts,
            reads_follow_locks: log.has_read_after_lock,
            snapshot_ts: log.snapshot.unwrap_or_default().0,
            ..Default::default()
        };

        // With each region's reads goes the state of the replica that served them, so that the leader can look for
        // later writes.
        for reads in log.reads_by_region.values().filter(|reads| reads.region_route.store == store) {
            request.reads.push(reads.to_wire());
        }

        for RegionLockGroup { route, lock_options: lock, keys } in groups {
            self.txn.state().ok()?.locks.record_request(keys, lock.mode, store);
            let region_id = route.region.id.0;
            let epoch = Some(route.region.epoch.into());
            request.locks.push(RegionLocks {
                region_id,
                epoch,
                request: Some(self.txn.build_lock_request(keys, lock, 0).ok()?),
            });
        }
        Some(request)
    }

    /// Records the granted locks of `keys` in the transaction. Returns `None` if one is missing, or an earlier one was
    /// lost.
    pub(super) fn record_granted_locks(
        &self,
        keys: &[Bytes],
        lock: &RowLock,
        grant: LockRowsResponse,
        sent_at: Instant,
    ) -> Option<()> {
        if grant.rows.len() != keys.len() || grant.rows.iter().any(|row| row.skipped) {
            return None;
        }
        let scope = LockScope::from(&grant);
        let lease_start = mode_needs_lock_lease(lock.mode).then_some(sent_at);
        self.txn.on_locks_granted(keys, scope, lock, lease_start, grant.rows).ok().map(drop)
    }
}
