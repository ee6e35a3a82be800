//! Reads one step of the change feed ([`crate::feed`]), in rounds.
//!
//! A round asks all stores for the keys that are still pending. Keys for which no store answers, such as those of a
//! region in an election, are then read region by region. Each round runs as a background task, so that the next page
//! is fetched while the current one is consumed.

use std::time::Duration;

use futures::{
    FutureExt, StreamExt,
    channel::oneshot,
    future::{BoxFuture, try_join_all},
    stream::FuturesUnordered,
};
use proto::{
    KeyRange, StoreId, Timestamp,
    wire::{FeedRequest, FeedResponse, KvRequest, LockRecord, RequestHeader, kv_request::Body, kv_response},
};
use raftstore::Instant;

use super::{
    locks::resolver::{LOCKS_PER_RESOLVE_BATCH, TxnOutcome},
    routing::{Backoff, Deadline, backoff::FIRST_ATTEMPT_TIMEOUT, fail_if_refused, response_of},
    txn::active_timestamps::TimestampGuard,
};
use crate::{
    Client, Error,
    feed::{
        Change, FeedOptions, FeedQuery,
        progress::{FetchedChanges, HibernatedLeaderCheck},
    },
};

/// How long a step uses a cached list of stores. The regions of a store that it misses are read one by one.
const STORE_LIST_MAX_AGE: Duration = Duration::from_secs(2);
/// How long a step reads region by region before it asks all stores again. After a failover, most regions have their
/// new leaders once the first has.
const REBROADCAST_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of blocking transactions that one round asks about.
const MAX_BLOCKING_TXNS_PER_ROUND: usize = 32;
/// Maximum number of regions in which one round resolves the locks of a transaction.
const MAX_REGIONS_RESOLVED_PER_TXN: usize = 4;

/// One running step of the change feed. Until it is dropped, it holds back garbage collection at its `since`.
pub struct ChangeScan {
    client: Client,
    /// The step between two rounds; `None` during a round.
    reader_between_fetches: Option<Box<ChangeIntervalReader>>,
    /// The running round, which hands the step back.
    running_fetch: Option<oneshot::Receiver<ReaderWithFetchResult>>,
    _ts_guard: Option<TimestampGuard>,
}

/// A step after one of its rounds, with that round's outcome.
type ReaderWithFetchResult = (Box<ChangeIntervalReader>, Result<(), Error>);

struct ChangeIntervalReader {
    client: Client,
    /// The keys that are still pending, and the transactions that are out of the way.
    remaining_query: FeedQuery,
    /// The changes that were read, and are not returned yet.
    buffered_changes: Vec<Change>,
    /// Whether the last round has completed some keys.
    has_made_progress: bool,
    /// When all stores were last asked, if they had no more to give.
    last_caught_up_at: Option<Instant>,
    backoff: Backoff,
}

impl Client {
    /// Begins a step of the change feed: the writes in `options.ranges` that were committed after `options.since`, up
    /// to `options.until`. Once all pages are read, no further commit can land in that interval.
    ///
    /// A step costs about as much as its changes, if `since` is recent. Otherwise it scans the tables that have changed
    /// since then, so a backlog is best read in one step.
    pub fn changes(&self, options: FeedOptions) -> ChangeScan {
        let FeedOptions { ranges, since, until, old_values } = options;
        let ranges = ranges.into_iter().filter(|_| since < until).collect();
        let step = ChangeIntervalReader {
            client: self.clone(),
            remaining_query: FeedQuery {
                ranges,
                since_ts: since,
                until_commit_ts: until,
                wants_old_values: old_values,
                bypassed_txns: Vec::new(),
            },
            buffered_changes: Vec::new(),
            has_made_progress: false,
            last_caught_up_at: None,
            backoff: Backoff::LOCK,
        };
        let in_use = (since != Timestamp::ZERO).then(|| self.inner.active_timestamps.register(since));
        ChangeScan {
            client: self.clone(),
            reader_between_fetches: Some(Box::new(step)),
            running_fetch: None,
            _ts_guard: in_use,
        }
    }

    /// Sends a request for all regions that `store` leads. The result is `None` if the store does not answer.
    fn request_store_feed(
        &self,
        store: StoreId,
        request: FeedRequest,
    ) -> BoxFuture<'static, Option<(StoreId, FeedResponse)>> {
        let header =
            RequestHeader { deadline_ms: FIRST_ATTEMPT_TIMEOUT.as_millis() as u64, ..RequestHeader::default() };
        let rpc = self.inner.rpc.clone();
        let body = Some(Body::Feed(request));
        Box::pin(async move {
            match rpc.call(store, KvRequest { header: Some(header), body }).await.ok()?.response.body? {
                kv_response::Body::Feed(response) => Some((store, response)),
                _ => None,
            }
        })
    }

    /// Asks for the outcome of the transaction that owns `locks`, and pushes it above `until` or resolves the locks.
    async fn push_or_resolve_locks(
        &self,
        locks: &[LockRecord],
        until: Timestamp,
        deadline: Deadline,
    ) -> Result<TxnOutcome, Error> {
        let outcome = self.lock_owner_status(&locks[0], Some(until), deadline).await?;
        let commit_ts = match outcome {
            TxnOutcome::Committed(commit_ts) => commit_ts,
            TxnOutcome::RolledBack => Timestamp::ZERO,
            TxnOutcome::Alive(_) | TxnOutcome::Above | TxnOutcome::Absent => return Ok(outcome),
        };

        let mut requests = Vec::new();
        for lock in locks.iter().take(MAX_REGIONS_RESOLVED_PER_TXN) {
            requests.push(self.resolve_lock(lock, commit_ts, LOCKS_PER_RESOLVE_BATCH, deadline).boxed());
        }
        try_join_all(requests).await.map(|_| outcome)
    }
}

impl ChangeScan {
    /// Returns the next changes, or `None` at the end of the step. Changes come in any order, and each exactly once. A
    /// page is not empty, and has about a megabyte from each store at most.
    ///
    /// Fails with [`Error::SnapshotTooOld`] if `since` is below the GC safe point, with [`Error::BadTimestamp`] if
    /// `until` is in the future, and with [`Error::Unavailable`] if the step has made no progress for the client's
    /// operation timeout. No change is lost if the call fails or is cancelled, so it may be repeated.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Change>>, Error> {
        let mut deadline = self.client.new_operation_deadline();
        loop {
            if let Some(round) = &mut self.running_fetch {
                let (step, outcome) = round.await.map_err(|_| Error::Unavailable("this node is stopping".into()))?;
                if step.has_made_progress {
                    deadline = self.client.new_operation_deadline();
                }
                self.reader_between_fetches = Some(step);
                self.running_fetch = None;
                outcome?;
            }

            let changes = self
                .reader_between_fetches
                .as_mut()
                .map(|step| std::mem::take(&mut step.buffered_changes))
                .unwrap_or_default();
            // The next round runs while the caller consumes these changes.
            if let Some(step) = self.reader_between_fetches.take_if(|step| !step.remaining_query.ranges.is_empty()) {
                self.start_fetch(step, deadline);
            }

            if !changes.is_empty() {
                return Ok(Some(changes));
            }
            if self.running_fetch.is_none() {
                return Ok(None);
            }
        }
    }

    fn start_fetch(&mut self, mut step: Box<ChangeIntervalReader>, deadline: Deadline) {
        let (sender, receiver) = oneshot::channel();
        self.running_fetch = Some(receiver);
        let task = async move {
            let outcome = step.fetch_changes(deadline).await;
            // The send fails if the scan was dropped.
            let _ = sender.send((step, outcome));
        };
        self.client.inner.spawner.spawn_bulk(task.boxed());
    }
}

impl ChangeIntervalReader {
    /// Reads more changes, from all stores or from one region, and deals with the locks that block the rest. Pauses if
    /// that brings no progress.
    async fn fetch_changes(&mut self, deadline: Deadline) -> Result<(), Error> {
        self.has_made_progress = false;
        self.reject_future_end_ts().await?;

        let now = self.client.inner.clock.now();
        let mut round = FetchedChanges::default();
        // Once the stores have no more to give, the remaining keys are read region by region for a while.
        let broadcasts = self
            .last_caught_up_at
            .is_none_or(|stores_exhausted_at| now.since(stores_exhausted_at) >= REBROADCAST_INTERVAL);
        let outcome = if broadcasts {
            self.read_from_stores(&mut round).await
        } else {
            self.read_from_region(&mut round, deadline).await
        };
        // The changes are kept even if the round has failed, because their keys are no longer pending.
        self.buffered_changes.append(&mut round.changes);
        outcome?;

        if broadcasts {
            let has_more = round.has_more && (round.has_made_progress || !round.blocking_locks_by_txn.is_empty());
            self.last_caught_up_at = (!has_more).then(|| self.client.inner.clock.now());
        }

        let is_cleared = self.resolve_blocking_locks(&round, deadline).await?;
        self.has_made_progress = round.has_made_progress;
        if round.has_made_progress {
            self.backoff = Backoff::LOCK;
        // Without progress, wait. But after a broadcast that has met no lock, the next round asks a region at once.
        } else if !is_cleared && (!broadcasts || !round.blocking_locks_by_txn.is_empty()) {
            let owner = round.blocking_locks_by_txn.keys().next().copied().unwrap_or_default();
            let reason = format!("the change feed waits for the locks of transaction {owner}");
            self.client.back_off(&mut self.backoff, Duration::ZERO, deadline, &reason).await?;
        }
        Ok(())
    }

    /// Refuses an `until` that PD has not reached, because later commits could then take lower timestamps.
    async fn reject_future_end_ts(&self) -> Result<(), Error> {
        let until = self.remaining_query.until_commit_ts;
        let recent = self.client.inner.newest_pd_timestamp.lock().0;
        let now = if until <= recent { recent } else { self.client.timestamp().await? };
        if until > now {
            return Err(Error::BadTimestamp(format!("{until} is in the future: PD is at {now}")));
        }
        Ok(())
    }

    /// Asks all stores, and waits until each pending key has a leader's answer, or all stores have answered.
    async fn read_from_stores(&mut self, round: &mut FetchedChanges) -> Result<(), Error> {
        let mut stores = self.client.cached_store_ids(STORE_LIST_MAX_AGE).await?;
        // This node's own store reads within the call, so the other requests must be sent first.
        let local = self.client.local_store();
        stores.sort_by_key(|store| Some(*store) == local);

        let request = FeedRequest::from(&self.remaining_query);
        let mut calls = FuturesUnordered::new();
        calls.extend(stores.into_iter().map(|store| self.client.request_store_feed(store, request.clone())));

        let mut unanswered = self.remaining_query.ranges.clone();
        // A store's pages count only once its leadership of their region is confirmed.
        let mut leaders = HibernatedLeaderCheck::default();
        while !unanswered.is_empty()
            && let Some(answer) = calls.next().await
        {
            let Some((store, response)) = answer else { continue };
            for page in leaders.add_response(store, fail_on_key_error(response)?) {
                unanswered.remove(&KeyRange::from(page.range.clone().unwrap_or_default()));
                round.add_page(page, &mut self.remaining_query.ranges);
            }
        }

        // The remaining stores get their requests all the same, which keeps their indexes ready for a failover.
        if !calls.is_empty() {
            self.client.inner.spawner.spawn_bulk(Box::pin(async move { while calls.next().await.is_some() {} }));
        }
        Ok(())
    }

    /// Asks the leader of the first pending key.
    async fn read_from_region(&mut self, round: &mut FetchedChanges, deadline: Deadline) -> Result<(), Error> {
        let Some(first) = self.remaining_query.ranges.iter().next() else { return Ok(()) };
        let request = FeedRequest::from(&self.remaining_query);
        let (_, reply) = self.client.call(&first.start, deadline, || Body::Feed(request.clone())).await?;
        let response = response_of!(reply, Feed)?;

        for page in fail_on_key_error(response)?.pages {
            round.add_page(page, &mut self.remaining_query.ranges);
        }
        Ok(())
    }

    /// Gets the round's blocking locks out of the way, unless their transactions are still committing. Returns whether
    /// that has succeeded for any of them.
    async fn resolve_blocking_locks(&mut self, round: &FetchedChanges, deadline: Deadline) -> Result<bool, Error> {
        let until = self.remaining_query.until_commit_ts;
        let mut requests = Vec::new();
        for locks in round.blocking_locks_by_txn.values().take(MAX_BLOCKING_TXNS_PER_ROUND) {
            requests.push(self.client.push_or_resolve_locks(locks, until, deadline).boxed());
        }
        let outcomes = try_join_all(requests).await?;

        let mut is_cleared = false;
        for (owner, outcome) in round.blocking_locks_by_txn.keys().zip(outcomes) {
            match outcome {
                TxnOutcome::Alive(_) | TxnOutcome::Absent => continue,
                // The commit belongs to this step. Its locks were resolved, so the next round reads its versions.
                TxnOutcome::Committed(commit_ts) if commit_ts <= until => {}
                TxnOutcome::Committed(_) | TxnOutcome::RolledBack | TxnOutcome::Above => {
                    self.remaining_query.bypassed_txns.push(*owner)
                }
            }
            is_cleared = true;
        }
        Ok(is_cleared)
    }
}

fn fail_on_key_error(mut response: FeedResponse) -> Result<FeedResponse, Error> {
    fail_if_refused(response.error.take()).map(|()| response)
}
