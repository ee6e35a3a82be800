//! Background jobs that walk over many regions, to resolve old locks or to delete the keys of dropped tables. Each is a
//! [`Job`], and retries a failed batch until it succeeds.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use proto::{
    KeyRange, Timestamp, keyspace,
    wire::{FindLocksRequest, LockRecord, UnsafeDeleteRangeRequest, kv_request::Body},
};

use super::hibernated_regions;
use crate::{
    Client, Error, Job, JobKind,
    client::{
        locks::resolver::LockResolveState,
        routing::{ReadSource, fail_if_refused, response_of},
    },
};

/// The pause between two requests of a scan for old locks. Each request may wake a hibernating region, and the pause
/// keeps the number of woken regions small. Ten thousand regions take a few minutes.
const LOCK_SCAN_PAUSE: Duration = Duration::from_millis(20);

/// The scan for old locks skips hibernating regions, and refreshes its list of them after this many requests (about
/// five seconds). With an outdated list, it would wake regions that have begun to hibernate since.
const PAGES_PER_HIBERNATION_CHECK: usize = 256;

/// The state of a scan that finds and resolves the locks in a key range.
struct LockScan<F> {
    /// The key range that is still to be scanned for locks.
    remaining_range: KeyRange,
    request: FindLocksRequest,
    /// A predicate that returns whether a lock found by the scan must be resolved.
    should_resolve_lock: F,
    resolve_state: LockResolveState,
    /// The start timestamps of the prepared transactions that were pushed above the GC safe point.
    pushed_prepared_txns: Vec<u64>,
}

impl<F> LockScan<F> {
    fn new(remaining_range: KeyRange, request: FindLocksRequest, must_resolve: F) -> Self {
        LockScan {
            remaining_range,
            request,
            should_resolve_lock: must_resolve,
            resolve_state: LockResolveState::for_range(),
            pushed_prepared_txns: Vec::new(),
        }
    }

    /// Continues the scan at `key`. Returns whether any of the range is left.
    fn resume_at(&mut self, key: Bytes) -> bool {
        let has_more = !hibernated_regions::is_at_or_past_end(&key, &self.remaining_range);
        self.remaining_range.start = key;
        has_more
    }
}

impl Client {
    /// Prepares the deletion of the key ranges `dropped`, such as those of a dropped table. Searches `range` for locks
    /// whose key or primary key is to be deleted, and resolves them. Waits if their transaction is still running.
    ///
    /// From this call on, no transaction that writes in `dropped` may begin its commit.
    pub fn finish_transactions<'a>(
        &'a self,
        dropped: &'a [KeyRange],
        range: &'a KeyRange,
        job: &'a Job,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let request = FindLocksRequest { primaries: Some(range.into()), ..Default::default() };
            // A lock matters if its primary is to be deleted, because the primary records the outcome. It also matters
            // if only its own key is: the outcome of an async commit is determined from all its keys.
            let is_dropped = |key: &[u8]| dropped.iter().any(|keys| keys.contains(key));
            let needs_dropped = |lock: &LockRecord| is_dropped(&lock.primary) || is_dropped(&lock.key);
            let mut scan = LockScan::new(range.clone(), request, needs_dropped);
            while self.resolve_next_lock_page(&mut scan, job).await {}
        })
    }

    /// Waits until no lock of a transaction that started before `safe_point` is left in the cluster. Resolves the locks
    /// of finished and dead transactions. Hibernating regions without such locks are not woken. A prepared transaction
    /// keeps its locks, and is pushed above `safe_point` instead.
    ///
    /// Before the call, PD must have stored `safe_point` durably. Each store that is asked then starts to refuse older
    /// transactions, if it does not already.
    pub async fn finish_older(&self, safe_point: Timestamp) {
        let all_keys = KeyRange::new(keyspace::keyspace_range(keyspace::PD_KEYSPACE).end, Bytes::new());
        let request = FindLocksRequest { started_before: safe_point.0, ..Default::default() };
        let job = self.jobs().start(JobKind::OldLocks, Bytes::new(), 0);
        let mut scan = LockScan::new(all_keys, request, |_: &LockRecord| true);

        'pass: loop {
            let lock_free_ranges = match self.lock_free_hibernated_ranges(safe_point).await {
                Ok(lock_free_ranges) => lock_free_ranges,
                Err(error) => {
                    job.retry_after(error).await;
                    continue;
                }
            };
            tracing::debug!(%safe_point, sleepers = lock_free_ranges.len(), "old locks are looked for, but for sleepers that have none");

            for _ in 0..PAGES_PER_HIBERNATION_CHECK {
                // Skip the hibernating regions at the scan's position, so that they are not woken.
                let has_more =
                    match hibernated_regions::end_of_adjoining_ranges(&lock_free_ranges, &scan.remaining_range.start) {
                        Some(end) => scan.resume_at(end),
                        None => true,
                    };
                if !has_more || !self.resolve_next_lock_page(&mut scan, &job).await {
                    break 'pass;
                }

                job.advance(1);
                self.inner.clock.sleep(LOCK_SCAN_PAUSE).await;
            }
        }
        job.succeed();
    }

    /// Resolves the locks in the next page of the lock scan's results. Returns whether another page follows.
    async fn resolve_next_lock_page(&self, scan: &mut LockScan<impl Fn(&LockRecord) -> bool>, job: &Job) -> bool {
        loop {
            match job.batch(self.try_resolve_lock_page(scan)).await {
                Ok(Some(next)) => return scan.resume_at(next),
                // This part of the range had locks, whose owners may still be running. Scan it again.
                Ok(None) => {}
                Err(error) => job.retry_after(error).await,
            }
        }
    }

    /// Fetches the next batch of locks. If none of them has to be resolved, returns the key at which the scan
    /// continues. Otherwise resolves them or waits briefly for their owners, and returns `None` so that the caller
    /// scans the same keys again.
    async fn try_resolve_lock_page(
        &self,
        scan: &mut LockScan<impl Fn(&LockRecord) -> bool>,
    ) -> Result<Option<Bytes>, Error> {
        let request = &scan.request;
        let body =
            |part: KeyRange| Body::FindLocks(FindLocksRequest { range: Some((&part).into()), ..request.clone() });
        let reverse = false;
        let (part, reply) = self
            .call_first_region_of_range(
                &scan.remaining_range,
                reverse,
                ReadSource::Leader,
                self.new_operation_deadline(),
                body,
            )
            .await?;
        let response = response_of!(reply, FindLocks)?;
        fail_if_refused(response.error)?;

        // Take only the first lock of each transaction: `resolve_lock_or_wait` also resolves that transaction's locks
        // on later keys.
        let mut first_locks = BTreeMap::new();
        for lock in &response.locks {
            if (scan.should_resolve_lock)(lock) && !scan.pushed_prepared_txns.contains(&lock.start_ts) {
                first_locks.entry(lock.start_ts).or_insert(lock);
            }
        }
        if first_locks.is_empty() {
            return Ok(Some(if response.resume_key.is_empty() { part.end } else { response.resume_key }));
        }

        // A prepared transaction may wait long for its coordinator. A scan for garbage collection (one with a safe
        // point) does not wait with it, but forces it to commit above the safe point, and then ignores its locks.
        let safe_point = Timestamp(scan.request.started_before);
        for lock in first_locks.into_values() {
            if safe_point != Timestamp::ZERO
                && self.push_prepared_txn_commit_ts(lock, safe_point, self.new_operation_deadline()).await?
            {
                scan.pushed_prepared_txns.push(lock.start_ts);
            } else {
                self.resolve_lock_or_wait(lock, &mut scan.resolve_state, self.new_operation_deadline()).await?;
            }
        }
        Ok(None)
    }

    /// Deletes every version and lock in `range`, region by region, outside of any transaction. Idempotent.
    ///
    /// Only for ranges that are no longer read or written, such as a dropped or truncated table. Call it after
    /// [`Client::finish_transactions`], and at least [`crate::COMMIT_MEMORY`] after the last commit in the range.
    pub fn delete_range_unsafe<'a>(&'a self, range: &'a KeyRange, job: &'a Job) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut rest = range.clone();
            let body =
                |part: KeyRange| Body::UnsafeDeleteRange(UnsafeDeleteRangeRequest { range: Some((&part).into()) });
            let reverse = false;
            loop {
                let delete = async {
                    self.call_first_region_of_range(
                        &rest,
                        reverse,
                        ReadSource::Leader,
                        self.new_operation_deadline(),
                        body,
                    )
                    .await
                };
                match job.batch(delete).await {
                    Ok((part, _)) if hibernated_regions::is_at_or_past_end(&part.end, range) => return,
                    Ok((part, _)) => rest.start = part.end,
                    Err(error) => job.retry_after(error).await,
                }
            }
        })
    }
}
