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
    Client,
    active_timestamps::TimestampGuard,
    backoff::{Backoff, FIRST_ATTEMPT_TIMEOUT},
    locks::resolver::{RESOLVE_BATCH_LOCKS, TxnOutcome},
    read::{unexpected_key_error, wrong_answer},
    route::Deadline,
};
use crate::{
    Error,
    error::KeyErrorClass,
    feed::{
        Change, FeedOptions, FeedQuery,
        progress::{LeadershipCheck, Round},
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
const MAX_RESOLVED_REGIONS: usize = 4;

/// One running step of the change feed. Until it is dropped, it holds back garbage collection at its `since`.
pub struct ChangeScan {
    client: Client,
    /// The step between two rounds; `None` during a round.
    step: Option<Box<FeedStep>>,
    /// The running round, which hands the step back.
    round: Option<oneshot::Receiver<FinishedRound>>,
    _ts_guard: Option<TimestampGuard>,
}

/// A step after one of its rounds, with that round's outcome.
type FinishedRound = (Box<FeedStep>, Result<(), Error>);

struct FeedStep {
    client: Client,
    /// The keys that are still pending, and the transactions that are out of the way.
    query: FeedQuery,
    /// The changes that were read, and are not returned yet.
    changes: Vec<Change>,
    /// Whether the last round has completed some keys.
    has_advanced: bool,
    /// When all stores were last asked, if they had no more to give.
    stores_exhausted_at: Option<Instant>,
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
        let step = FeedStep {
            client: self.clone(),
            query: FeedQuery { ranges, since, until, old_values, bypassed_txns: Vec::new() },
            changes: Vec::new(),
            has_advanced: false,
            stores_exhausted_at: None,
            backoff: Backoff::LOCK,
        };
        let in_use = (since != Timestamp::ZERO).then(|| self.inner.active_timestamps.begin(since));
        ChangeScan { client: self.clone(), step: Some(Box::new(step)), round: None, _ts_guard: in_use }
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
        for lock in locks.iter().take(MAX_RESOLVED_REGIONS) {
            requests.push(self.resolve(lock, commit_ts, RESOLVE_BATCH_LOCKS, deadline).boxed());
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
        let mut deadline = self.client.deadline();
        loop {
            if let Some(round) = &mut self.round {
                let (step, outcome) = round.await.map_err(|_| Error::Unavailable("this node is stopping".into()))?;
                if step.has_advanced {
                    deadline = self.client.deadline();
                }
                self.step = Some(step);
                self.round = None;
                outcome?;
            }

            let changes = self.step.as_mut().map(|step| std::mem::take(&mut step.changes)).unwrap_or_default();
            // The next round runs while the caller consumes these changes.
            if let Some(step) = self.step.take_if(|step| !step.query.ranges.is_empty()) {
                self.start_round(step, deadline);
            }

            if !changes.is_empty() {
                return Ok(Some(changes));
            }
            if self.round.is_none() {
                return Ok(None);
            }
        }
    }

    fn start_round(&mut self, mut step: Box<FeedStep>, deadline: Deadline) {
        let (sender, receiver) = oneshot::channel();
        self.round = Some(receiver);
        let task = async move {
            let outcome = step.run_round(deadline).await;
            // The send fails if the scan was dropped.
            let _ = sender.send((step, outcome));
        };
        self.client.inner.spawner.spawn_bulk(task.boxed());
    }
}

impl FeedStep {
    /// Reads more changes, from all stores or from one region, and deals with the locks that block the rest. Pauses if
    /// that brings no progress.
    async fn run_round(&mut self, deadline: Deadline) -> Result<(), Error> {
        self.has_advanced = false;
        self.check_until_not_in_future().await?;

        let now = self.client.inner.clock.now();
        let mut round = Round::default();
        // Once the stores have no more to give, the remaining keys are read region by region for a while.
        let broadcasts = self
            .stores_exhausted_at
            .is_none_or(|stores_exhausted_at| now.since(stores_exhausted_at) >= REBROADCAST_INTERVAL);
        let outcome = if broadcasts {
            self.read_from_stores(&mut round).await
        } else {
            self.read_from_region(&mut round, deadline).await
        };
        // The changes are kept even if the round has failed, because their keys are no longer pending.
        self.changes.append(&mut round.changes);
        outcome?;

        if broadcasts {
            let has_more = round.has_more && (round.has_advanced || !round.locks.is_empty());
            self.stores_exhausted_at = (!has_more).then(|| self.client.inner.clock.now());
        }

        let is_cleared = self.resolve_blocking_locks(&round, deadline).await?;
        self.has_advanced = round.has_advanced;
        if round.has_advanced {
            self.backoff = Backoff::LOCK;
        // Without progress, wait. But after a broadcast that has met no lock, the next round asks a region at once.
        } else if !is_cleared && (!broadcasts || !round.locks.is_empty()) {
            let owner = round.locks.keys().next().copied().unwrap_or_default();
            let reason = format!("the change feed waits for the locks of transaction {owner}");
            self.client.pause(&mut self.backoff, Duration::ZERO, deadline, &reason).await?;
        }
        Ok(())
    }

    /// Refuses an `until` that PD has not reached, because later commits could then take lower timestamps.
    async fn check_until_not_in_future(&self) -> Result<(), Error> {
        let until = self.query.until;
        let recent = self.client.inner.recent_ts.lock().0;
        let now = if until <= recent { recent } else { self.client.timestamp().await? };
        if until > now {
            return Err(Error::BadTimestamp(format!("{until} is in the future: PD is at {now}")));
        }
        Ok(())
    }

    /// Asks all stores, and waits until each pending key has a leader's answer, or all stores have answered.
    async fn read_from_stores(&mut self, round: &mut Round) -> Result<(), Error> {
        let mut stores = self.client.cached_store_ids(STORE_LIST_MAX_AGE).await?;
        // This node's own store reads within the call, so the other requests must be sent first.
        let local = self.client.local_store();
        stores.sort_by_key(|store| Some(*store) == local);

        let request = FeedRequest::from(&self.query);
        let mut calls = FuturesUnordered::new();
        calls.extend(stores.into_iter().map(|store| self.client.request_store_feed(store, request.clone())));

        let mut unanswered = self.query.ranges.clone();
        // A store's pages count only once its leadership of their region is confirmed.
        let mut leaders = LeadershipCheck::default();
        while !unanswered.is_empty()
            && let Some(answer) = calls.next().await
        {
            let Some((store, response)) = answer else { continue };
            for page in leaders.add_response(store, fail_on_key_error(response)?) {
                unanswered.remove(&KeyRange::from(page.range.clone().unwrap_or_default()));
                round.accept(page, &mut self.query.ranges);
            }
        }

        // The remaining stores get their requests all the same, which keeps their indexes ready for a failover.
        if !calls.is_empty() {
            self.client.inner.spawner.spawn_bulk(Box::pin(async move { while calls.next().await.is_some() {} }));
        }
        Ok(())
    }

    /// Asks the leader of the first pending key.
    async fn read_from_region(&mut self, round: &mut Round, deadline: Deadline) -> Result<(), Error> {
        let Some(first) = self.query.ranges.iter().next() else { return Ok(()) };
        let request = FeedRequest::from(&self.query);
        let (_, reply) = self.client.call(&first.start, deadline, || Body::Feed(request.clone())).await?;
        let Some(kv_response::Body::Feed(response)) = reply.response.body else {
            return Err(wrong_answer("change feed"));
        };

        for page in fail_on_key_error(response)?.pages {
            round.accept(page, &mut self.query.ranges);
        }
        Ok(())
    }

    /// Gets the round's blocking locks out of the way, unless their transactions are still committing. Returns whether
    /// that has succeeded for any of them.
    async fn resolve_blocking_locks(&mut self, round: &Round, deadline: Deadline) -> Result<bool, Error> {
        let until = self.query.until;
        let mut requests = Vec::new();
        for locks in round.locks.values().take(MAX_BLOCKING_TXNS_PER_ROUND) {
            requests.push(self.client.push_or_resolve_locks(locks, until, deadline).boxed());
        }
        let outcomes = try_join_all(requests).await?;

        let mut is_cleared = false;
        for (owner, outcome) in round.locks.keys().zip(outcomes) {
            match outcome {
                TxnOutcome::Alive(_) | TxnOutcome::Absent => continue,
                // The commit belongs to this step. Its locks were resolved, so the next round reads its versions.
                TxnOutcome::Committed(commit_ts) if commit_ts <= until => {}
                TxnOutcome::Committed(_) | TxnOutcome::RolledBack | TxnOutcome::Above => {
                    self.query.bypassed_txns.push(*owner)
                }
            }
            is_cleared = true;
        }
        Ok(is_cleared)
    }
}

fn fail_on_key_error(mut response: FeedResponse) -> Result<FeedResponse, Error> {
    match response.error.take() {
        Some(error) => Err(unexpected_key_error(KeyErrorClass::from(error))),
        None => Ok(response),
    }
}
