//! Sends the requests that write, undo, resolve and keep alive the locks of a spilled transaction.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream};
use parking_lot::Mutex;
use proto::{
    KeyRange, Timestamp, keyspace,
    wire::{
        DropGenerationsRequest, HeartbeatTxnRequest, KeyError, Mutation, PrewriteRequest, PrewriteResponse,
        ResolveRequest, kv_request::Body, kv_response,
    },
};

use super::state::{SpillBatch, SpilledLocksGuard};
use crate::{
    Client, Error, Reply,
    client::{
        commit::driver::{MAX_PARALLEL_LARGE_REQUESTS, MAX_REQUEST_BYTES, MAX_REQUEST_KEYS},
        locks::resolver::{LockResolveState, TxnOutcome},
        routing::{
            AttemptOutcome, Backoff, Deadline, LARGE_WRITE_KEYS, ReadSource, Route, fail_if_refused, response_of,
            unexpected_key_error, write_timeout,
        },
    },
    error::KeyErrorClass,
};

/// The pause before a finished transaction's locks are resolved anew, after flow control has outlasted an attempt.
const THROTTLED_RESOLVE_PAUSE: Duration = Duration::from_secs(1);

/// The result of sending a prewrite once.
pub(super) enum PrewriteAttemptOutcome {
    Answered(PrewriteResponse),
    /// The request must be sent again. If its reply `is_lost`, the store may still execute it.
    Retry {
        is_lost: bool,
    },
}

impl SpilledLocksGuard {
    /// Counts the sorted `keys`, and widens the per-index key ranges in `key_bounds_by_index_prefix` so that they
    /// include them.
    pub(super) fn record_spilled_keys<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        fn index_prefix_of(key: &[u8]) -> Option<&[u8; keyspace::PREFIX_LEN]> {
            key.first_chunk()
        }

        let mut extents = self.key_bounds_by_index_prefix.lock();
        let mut keys = keys.peekable();
        let mut count = 0;
        while let Some(low) = keys.next() {
            // The keys of one index are adjacent.
            let mut high = low;
            count += 1;
            while let Some(key) = keys.next_if(|key| index_prefix_of(key) == index_prefix_of(low)) {
                high = key;
                count += 1;
            }

            let index = Bytes::copy_from_slice(index_prefix_of(low).map_or(&[][..], |index| index));
            let low = Bytes::copy_from_slice(low);
            let high = Bytes::copy_from_slice(high);
            let (first, last) = extents.entry(index).or_insert_with(|| (low.clone(), high.clone()));
            *first = low.min(first.clone());
            *last = high.max(last.clone());
        }
        self.spilled_key_count.fetch_add(count, Ordering::Relaxed);
    }

    /// Returns a prewrite of `batch` without its writes.
    pub(super) fn prewrite_request(&self, batch: &SpillBatch) -> PrewriteRequest {
        PrewriteRequest {
            primary: self.primary.clone(),
            start_ts: self.start_ts.0,
            ttl_ms: self.client.inner.clock.now().since(self.started_at).as_millis() as u64 + self.ttl_ms(),
            spill: batch.sequence_number,
            marks: batch.live_write_generations.clone(),
            accepts_partial: true,
            allows_runs: true,
            ..PrewriteRequest::default()
        }
    }

    /// Returns how long the transaction's stored locks live without a heartbeat, in milliseconds.
    fn ttl_ms(&self) -> u64 {
        self.client.inner.config.lock_ttl_for_key_count(self.spilled_key_count.load(Ordering::Relaxed)).as_millis()
            as u64
    }

    /// Returns key ranges that cover all spilled locks, one for each index.
    pub(super) fn spilled_ranges(&self) -> Vec<KeyRange> {
        let successor = |key: &Bytes| Bytes::from([key, &[0][..]].concat());
        self.key_bounds_by_index_prefix
            .lock()
            .values()
            .map(|(first, last)| KeyRange::new(first.clone(), successor(last)))
            .collect()
    }

    /// Prewrites a batch of a large transaction's writes at the stores. Returns once all its locks are written.
    pub(super) async fn prewrite_batch(&self, batch: &SpillBatch) -> Result<(), Error> {
        if let Some(sorted) = &batch.sorted_writes {
            return self.prewrite_sorted_rows(batch, sorted).await;
        }

        if batch.sequence_number == 1 {
            // Write the primary lock first, because the other locks are resolved through it.
            let primary_index =
                batch.mutations.binary_search_by(|mutation| mutation.key.cmp(&self.primary)).unwrap_or(0);
            self.prewrite(batch, &batch.mutations[primary_index..=primary_index]).await?;
        }

        let requests: Vec<BoxFuture<'_, Result<(), Error>>> = split_into_requests(&batch.mutations)
            .into_iter()
            .map(|group| self.prewrite(batch, group).boxed())
            .collect();
        stream::iter(requests).buffer_unordered(MAX_PARALLEL_LARGE_REQUESTS).try_collect::<()>().await?;
        self.is_primary_written.store(true, Ordering::SeqCst);

        // The row locks must have lasted until the stored locks took over, so they are verified only now.
        if batch.locks_to_verify.is_empty() {
            return Ok(());
        }
        self.client
            .verify_row_locks(self.start_ts, batch.locks_to_verify.clone(), self.client.new_operation_deadline())
            .await
    }

    /// Prewrites `mutations`, a sorted slice of `batch`, with one request for each region.
    async fn prewrite(&self, batch: &SpillBatch, mut mutations: &[Mutation]) -> Result<(), Error> {
        let client = &self.client;
        let mut backoff = Backoff::ROUTING;
        let mut lock_wait = LockResolveState::for_bulk_write();
        let mut deadline = client.new_operation_deadline();
        while let Some(first) = mutations.first() {
            let route = client.locate(&first.key, deadline).await?;
            let keys_in_region =
                mutations.partition_point(|mutation| route.region.range.contains(&mutation.key)).max(1);
            let request =
                PrewriteRequest { mutations: mutations[..keys_in_region].to_vec(), ..self.prewrite_request(batch) };
            let attempt = self.try_prewrite(&route, request, keys_in_region, &mut backoff, &mut deadline).await?;
            let PrewriteAttemptOutcome::Answered(response) = attempt else { continue };

            match response.errors.into_iter().next().map(KeyErrorClass::from) {
                None => {
                    // The store may have left the last keys unwritten. Any progress starts the retry limits anew.
                    mutations = &mutations[keys_in_region.saturating_sub(response.unwritten as usize)..];
                    backoff = Backoff::ROUTING;
                    deadline = client.new_operation_deadline();
                }
                Some(KeyErrorClass::Locked(lock)) => {
                    client.resolve_lock_or_wait(&lock, &mut lock_wait, deadline).await?
                }
                // Another transaction holds the row lock: this transaction never took it, or has lost it. Report a
                // conflict.
                Some(KeyErrorClass::Error(Error::RowLocked { key })) => return Err(Error::Conflict { key }),
                Some(refusal) => return Err(unexpected_key_error(refusal)),
            }
        }
        Ok(())
    }

    /// Sends a prewrite of `key_count` keys once. After a failure that can be retried, it also waits for the back-off.
    pub(super) async fn try_prewrite(
        &self,
        route: &Route,
        request: PrewriteRequest,
        key_count: usize,
        backoff: &mut Backoff,
        deadline: &mut Deadline,
    ) -> Result<PrewriteAttemptOutcome, Error> {
        let client = &self.client;
        let timeout = write_timeout(key_count, backoff.attempt_timeout());
        let attempt = client.send_once(route, Body::Prewrite(request), timeout, *deadline).await;
        let is_lost = matches!(attempt, AttemptOutcome::Lost(_));
        // A large write may be slow under load, so its first few timeouts do not use up the deadline.
        if key_count >= LARGE_WRITE_KEYS || attempt.is_throttled() {
            *deadline = client.renew_deadline(*deadline, &attempt, backoff);
        }

        let Some(reply) = client.reply_or_back_off(attempt, backoff, *deadline).await? else {
            return Ok(PrewriteAttemptOutcome::Retry { is_lost });
        };
        let response = response_of!(reply, Prewrite)?;
        // A store that also serves short transactions asks for smaller requests.
        self.store_wants_small_requests.store(response.is_paced, Ordering::Relaxed);
        Ok(PrewriteAttemptOutcome::Answered(response))
    }

    /// Undoes the spilled writes of the generations after `keep`. The request has the batch number `spill`.
    pub(super) async fn undo_writes_after_generation(&self, keep: u64, spill: u64) -> Result<(), Error> {
        let request = |range| {
            Body::DropGenerations(DropGenerationsRequest { start_ts: self.start_ts.0, keep, spill, range: Some(range) })
        };
        self.client
            .send_for_each_range(self.spilled_ranges(), request, |reply| {
                response_of!(reply, DropGenerations).map(|answer| (answer.error, answer.resume_key))
            })
            .await
    }

    /// Commits all spilled locks of the transaction at `commit_ts`, or rolls them back if `commit_ts` is zero. It waits
    /// for flow control without a limit, so it is only for background tasks.
    async fn resolve_locks(&self, commit_ts: Timestamp) -> Result<(), Error> {
        let client = &self.client;
        loop {
            let ranges = self.spilled_ranges();
            let result = client.resolve_locks_in_ranges(ranges, self.start_ts, commit_ts).await;
            if !matches!(result, Err(Error::Unavailable(_))) || !client.was_recently_throttled() {
                return result;
            }
            client.inner.clock.sleep(THROTTLED_RESOLVE_PAUSE).await;
        }
    }

    pub(super) fn resolve_in_background(self: Arc<Self>, commit_ts: Timestamp) {
        let spawn = self.client.inner.spawner.clone();
        let task = async move {
            if let Err(error) = self.resolve_locks(commit_ts).await {
                // A transaction that runs into the remaining locks will check the primary, and resolve them.
                tracing::info!(start_ts = %self.start_ts, %error, "locks are left to be resolved");
            }
        };
        spawn.spawn_bulk(task.boxed());
    }

    /// Extends the TTL of the primary lock. Sets `is_primary_lost` if another transaction has removed that lock.
    pub(super) async fn heartbeat(&self) {
        let client = &self.client;
        let was_primary_written = self.is_primary_written.load(Ordering::SeqCst);
        let Ok(now) = client.timestamp().await else { return };

        let age_ms = now.physical_ms().saturating_sub(self.start_ts.physical_ms());
        let request = || {
            Body::HeartbeatTxn(HeartbeatTxnRequest {
                primary: self.primary.clone(),
                start_ts: self.start_ts.0,
                ttl_ms: age_ms + self.ttl_ms(),
            })
        };

        match client.call(&self.primary, client.new_operation_deadline(), request).await {
            Ok((_, reply)) => {
                // A missing primary lock was rolled back by another transaction only if it had been written before this
                // heartbeat began. Otherwise its prewrite may still be in flight.
                if let Some(kv_response::Body::HeartbeatTxn(answer)) = reply.response.body
                    && answer.error.is_some()
                    && was_primary_written
                {
                    self.is_primary_lost.store(true, Ordering::SeqCst);
                }
            }
            Err(error) => {
                tracing::debug!(start_ts = %self.start_ts, %error, "heartbeat of a transaction failed");
            }
        }
    }
}

impl Drop for SpilledLocksGuard {
    fn drop(&mut self) {
        if self.is_resolved.load(Ordering::SeqCst) {
            return;
        }

        // The task needs a guard of its own. It counts as resolved, so that its drop starts no further task.
        let guard = SpilledLocksGuard {
            client: self.client.clone(),
            start_ts: self.start_ts,
            started_at: self.started_at,
            spilled_key_count: AtomicUsize::new(0),
            primary: self.primary.clone(),
            key_bounds_by_index_prefix: Mutex::new(std::mem::take(&mut self.key_bounds_by_index_prefix.lock())),
            is_primary_written: AtomicBool::new(false),
            is_primary_lost: AtomicBool::new(true),
            is_resolved: AtomicBool::new(true),
            store_wants_small_requests: AtomicBool::new(false),
        };

        let spawn = self.client.inner.spawner.clone();
        let task = async move {
            // The primary comes first: a commit whose answer was lost may have succeeded.
            let outcome = guard
                .client
                .roll_back_primary(&guard.primary, guard.start_ts, guard.client.new_operation_deadline())
                .await;
            let result = match outcome {
                Ok(TxnOutcome::Committed(commit_ts)) => guard.resolve_locks(commit_ts).await,
                Ok(_) => guard.resolve_locks(Timestamp::ZERO).await,
                Err(error) => Err(error),
            };
            if let Err(error) = result {
                // A transaction that runs into the remaining locks will resolve them, at the latest after the primary's
                // TTL.
                tracing::info!(start_ts = %guard.start_ts, %error, "locks are left for their TTL");
            }
        };
        spawn.spawn_bulk(task.boxed());
    }
}

impl Client {
    /// Commits a transaction's locks in `ranges` at `commit_ts`, or rolls them back if `commit_ts` is zero.
    pub(super) async fn resolve_locks_in_ranges(
        &self,
        ranges: Vec<KeyRange>,
        start_ts: Timestamp,
        commit_ts: Timestamp,
    ) -> Result<(), Error> {
        let request = |range| {
            Body::Resolve(ResolveRequest {
                start_ts: start_ts.0,
                commit_ts: commit_ts.0,
                range: Some(range),
                ..ResolveRequest::default()
            })
        };
        self.send_for_each_range(ranges, request, |reply| {
            response_of!(reply, Resolve).map(|answer| (answer.error, answer.resume_key))
        })
        .await
    }

    /// Sends `request` for each of `ranges`. Repeats it, region by region, until the whole range is processed. `answer`
    /// extracts a reply's error and the key to resume at.
    async fn send_for_each_range(
        &self,
        ranges: Vec<KeyRange>,
        request: impl Fn(proto::wire::KeyRange) -> Body + Sync,
        answer: impl Fn(Reply) -> Result<(Option<KeyError>, Bytes), Error> + Sync,
    ) -> Result<(), Error> {
        let request = &request;
        let answer = &answer;
        let send = |mut rest: KeyRange| async move {
            loop {
                let deadline = self.new_operation_deadline();
                let body = |part: KeyRange| request((&part).into());
                let reverse = false;
                let (part, reply) =
                    self.call_first_region_of_range(&rest, reverse, ReadSource::Leader, deadline, body).await?;

                let (error, resume_key) = answer(reply)?;
                fail_if_refused(error)?;

                let next = if resume_key.is_empty() { part.end } else { resume_key };
                if next.is_empty() || next >= rest.end {
                    return Ok(());
                }
                rest.start = next;
            }
        };

        let ranges = Vec::from_iter(ranges.into_iter().map(|range| send(range).boxed()));
        stream::iter(ranges).buffer_unordered(MAX_PARALLEL_LARGE_REQUESTS).try_collect().await
    }
}

/// Splits mutations into groups that each fit into one request, ignoring region boundaries.
fn split_into_requests(mutations: &[Mutation]) -> Vec<&[Mutation]> {
    let size = |mutation: &Mutation| {
        let earlier: usize = mutation.earlier.iter().map(|earlier| earlier.value.len()).sum();
        mutation.key.len() + mutation.value.len() + mutation.history.len() + earlier
    };

    let mut groups = Vec::new();
    let mut start = 0;
    let mut bytes = 0;
    for (index, mutation) in mutations.iter().enumerate() {
        bytes += size(mutation);
        if index > start && (bytes > MAX_REQUEST_BYTES || index - start >= MAX_REQUEST_KEYS) {
            groups.push(&mutations[start..index]);
            start = index;
            bytes = size(mutation);
        }
    }

    if start < mutations.len() {
        groups.push(&mutations[start..]);
    }
    groups
}
