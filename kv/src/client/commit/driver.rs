//! Does the I/O for the `Committer` state machine: sends its requests, waits for responses, and sleeps between retries.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt, Stream, StreamExt,
    future::{BoxFuture, poll_fn, try_join},
    stream::{self, FuturesUnordered},
};
use proto::{
    Timestamp,
    wire::{
        CommitRequest, HeartbeatTxnRequest, LockRecord, Mutation, PrewriteRequest, PrewriteResponse, RollbackRequest,
        kv_request::Body, kv_response,
    },
};

use super::{
    committer::{Committer, Effect, Event, MutationRange, Protocol, RetryState, SendId},
    options::CommitBound,
    params::CommitParams,
    plan::Floor,
};
use crate::{
    COMMIT_MEMORY, Client, Error, Reply, Shortcut,
    client::{
        locks::resolver::LockResolveState,
        routing::{
            AttemptOutcome, Backoff, Deadline, LARGE_WRITE_KEYS, Route, backoff::timeout_for_attempt, fail_if_refused,
            response_of, unexpected_key_error, write_timeout,
        },
        serializable::validate::ValidationParams,
    },
    concurrency::conflicts::commit_ts_upper_bound,
    error::KeyErrorClass,
    planted::Planted,
    waits::{self, WaitEvent},
};

/// Maximum bytes of mutations in one request, so that its Raft log entry does not delay later entries for long.
pub(crate) const MAX_REQUEST_BYTES: usize = 512 << 10;
/// Maximum number of keys in one request, so that its Raft log entry does not delay later entries for long.
pub(crate) const MAX_REQUEST_KEYS: usize = 2048;
/// A transaction that writes at most this many keys resolves other transactions' locks one by one, not in batches.
const MAX_POINT_WRITE_KEYS: usize = 16;
/// Maximum number of concurrent requests of one commit.
const MAX_PARALLEL_REQUESTS: usize = 16;
/// Maximum number of concurrent requests of a large commit. More would only queue in the store's Raft loop, and delay
/// Raft heartbeats.
pub(crate) const MAX_PARALLEL_LARGE_REQUESTS: usize = 4;

/// How long a commit that holds locks waits for a lock of a younger transaction before it fails with a conflict.
///
/// Commits prewrite all their regions in parallel, so they can deadlock. This timeout breaks every such deadlock,
/// because in any cycle some transaction waits for a younger one.
const YOUNGER_LOCK_WAIT_TIMEOUT: Duration = Duration::from_secs(1);

/// A running request. A heartbeat yields `None`, because the committer does not learn of it.
type InFlightRequestFuture = BoxFuture<'static, Option<Event>>;

/// Runs a commit to its end. Returns the commit timestamp.
pub(super) async fn run_commit(params: CommitParams, mutations: Vec<Mutation>) -> Result<Timestamp, Error> {
    let mut committer = Committer::new(mutations, params.plan.protocols, !params.reads.spans.is_empty());
    let driver = Arc::new(CommitDriver {
        mutations: committer.mutations().to_vec(),
        params,
        is_one_pc_declined: false.into(),
        throttled_lock_ttl_ms: AtomicU64::new(0),
    });
    let client = driver.params.client.clone();

    let (mut deadline, mut last_deadline) = new_commit_deadlines(&client);
    let mut has_asked_primary = false;

    // Tells whether one lock of a younger transaction has blocked this commit for too long.
    let mut lock_first_seen = BTreeMap::new();
    let mut has_waited_too_long = |lock: &LockRecord| {
        let now = client.inner.clock.now();
        let is_younger = lock.start_ts > driver.params.start_ts.0;
        is_younger
            && now
                > *lock_first_seen.entry((lock.start_ts, lock.key.clone())).or_insert(now) + YOUNGER_LOCK_WAIT_TIMEOUT
    };

    let mut queue: VecDeque<Effect> = committer.step(Event::Start).into();
    let mut in_flight: FuturesUnordered<InFlightRequestFuture> = FuturesUnordered::new();
    let mut heartbeat_armed = false;

    loop {
        // Start the queued effects. Only prewrites are limited in number.
        while (in_flight.len() < driver.max_parallelism() || !committer.is_prewriting())
            && let Some(effect) = queue.pop_front()
        {
            match effect {
                Effect::Finish(Ok(commit_ts)) if client.has_planted_bug(Planted::ValidateAfterDecision) => {
                    let holds_locks = true;
                    return driver.validate_reads(commit_ts, holds_locks, deadline).await.map(|()| commit_ts);
                }
                Effect::Finish(outcome) => {
                    count_async_commit(&client, &committer);
                    return driver.params.reads.report_to_conflict_tracker(outcome);
                }
                Effect::CommitRest { runs, commit_ts } => driver.spawn_commit_secondaries(runs, commit_ts),
                Effect::Rollback { runs } => driver.spawn_rollback(runs),
                // Finding out the outcome gets some extra time, once.
                Effect::AskPrimary { .. } if !has_asked_primary => {
                    has_asked_primary = true;
                    let grace_start = deadline.0.max(client.inner.clock.now());
                    deadline = Deadline((grace_start + client.inner.config.outcome_grace).min(last_deadline));
                    in_flight.push(driver.clone().perform_requested_io(effect, deadline).map(Some).boxed());
                }
                // Waiting while holding locks could deadlock; see `YOUNGER_LOCK_WAIT_TIMEOUT`.
                Effect::ClearLock { id, lock } if committer.holds_locks() && has_waited_too_long(&lock) => {
                    step_committer(&mut committer, &mut queue, Event::Refused(id, Error::Conflict { key: lock.key }));
                }
                _ if client.is_past_deadline(deadline) => {
                    let reason = format!("the commit of transaction {} ran out of time", driver.params.start_ts);
                    step_committer(&mut committer, &mut queue, Event::Deadline(reason));
                }
                // The usual case: one request, and nothing else to wait for.
                effect if in_flight.is_empty() && queue.is_empty() && !committer.holds_locks() => {
                    let event = driver.clone().perform_requested_io(effect, deadline).await;
                    if committer.restarts_time(&event) {
                        (deadline, last_deadline) = new_commit_deadlines(&client);
                    }
                    step_committer(&mut committer, &mut queue, event);
                }
                effect => in_flight.push(driver.clone().perform_requested_io(effect, deadline).map(Some).boxed()),
            }
        }

        // Without heartbeats the primary lock would expire, and others could roll a slow commit back.
        if committer.holds_locks() && !heartbeat_armed {
            heartbeat_armed = true;
            in_flight.push(driver.clone().heartbeat_primary_lock(deadline).boxed());
        }

        match next_completed_request(&mut in_flight).await {
            Some(Some(event)) => {
                if committer.restarts_time(&event) {
                    (deadline, last_deadline) = new_commit_deadlines(&client);
                }
                step_committer(&mut committer, &mut queue, event);
            }
            Some(None) => heartbeat_armed = false,
            None if queue.is_empty() => {
                return Err(Error::CommitUnknown("the committer stopped without an outcome".into()));
            }
            None => {}
        }
    }
}

fn count_async_commit(client: &Client, committer: &Committer) {
    if committer.is_async_commit || committer.fell_back_to_2pc {
        client.shortcuts().record_try(Shortcut::AsyncCommit);
    }
    if committer.fell_back_to_2pc {
        client.shortcuts().record_fallback(Shortcut::AsyncCommit);
    }
}

/// Returns the deadline of a commit that starts now, and the latest one that it can get to find out its outcome. After
/// that the primary's commit record may be deleted, and a committed transaction could look rolled back.
fn new_commit_deadlines(client: &Client) -> (Deadline, raftstore::Instant) {
    let last_deadline = client.inner.clock.now() + COMMIT_MEMORY;
    (Deadline(client.new_operation_deadline().0.min(last_deadline)), last_deadline)
}

/// Waits until one of `requests` completes. Requests to the node's own store that start in the same poll are handed to
/// the store as one batch.
async fn next_completed_request<S: Stream + Unpin>(requests: &mut S) -> Option<S::Item> {
    poll_fn(|cx| raftstore::together(|| requests.poll_next_unpin(cx))).await
}

/// Passes `event` to the commit's state machine, and appends the resulting effects (I/O actions) to
/// `queue`. If the prewrite phase is over, the effects that were already queued are obsolete and are dropped.
fn step_committer(committer: &mut Committer, queue: &mut VecDeque<Effect>, event: Event) {
    let effects = committer.step(event);
    if !committer.is_prewriting() {
        queue.clear();
    }
    queue.extend(effects);
}

/// Performs the effects of one commit.
struct CommitDriver {
    params: CommitParams,
    /// Whether a leader has refused to validate the reads as part of a 1PC. The separate validation then fetches a new
    /// timestamp from PD, because the leader may already have served reads above `SerializableReads::commit_begin_ts`.
    is_one_pc_declined: AtomicBool,
    /// The TTL of new locks as of the last refusal by flow control, or zero. A TTL counts from the start timestamp.
    throttled_lock_ttl_ms: AtomicU64,
    mutations: Vec<Mutation>,
}

impl CommitDriver {
    fn primary(&self) -> &Bytes {
        &self.mutations[0].key
    }

    fn max_parallelism(&self) -> usize {
        if self.mutations.len() > MAX_REQUEST_KEYS { MAX_PARALLEL_LARGE_REQUESTS } else { MAX_PARALLEL_REQUESTS }
    }

    /// Does the I/O that the commit's state machine has asked for, and returns the result as its next event.
    async fn perform_requested_io(self: Arc<Self>, effect: Effect, deadline: Deadline) -> Event {
        match effect {
            Effect::Prewrite { id, run, protocol, validated, repeat } => {
                self.back_off(repeat).await;
                let timeout = write_timeout(run.len(), timeout_for_attempt(repeat.count));
                let result = self.prewrite(id, run, protocol, validated, timeout, deadline).await;
                result.unwrap_or_else(|error| Event::Refused(id, error))
            }
            Effect::Validate => Event::Validated(self.validate_before_prewrite(deadline).await),
            Effect::CommitPrimary { id, run, commit_ts, repeat } => {
                self.back_off(repeat).await;
                let timeout = timeout_for_attempt(repeat.count);
                let result = self.commit_primary(id, run, commit_ts, timeout, deadline).await;
                result.unwrap_or_else(|error| Event::Refused(id, error))
            }
            Effect::ClearLock { id, lock } => {
                let is_small = self.mutations.len() <= MAX_POINT_WRITE_KEYS;
                let mut lock_wait =
                    if is_small { LockResolveState::for_point_write() } else { LockResolveState::for_bulk_write() };
                match self.params.client.resolve_lock_or_wait(&lock, &mut lock_wait, deadline).await {
                    Ok(()) => Event::Cleared(id),
                    Err(error) => Event::Refused(id, error),
                }
            }
            Effect::TakeTimestamp => Event::Timestamp(self.fetch_commit_ts(deadline).await),
            Effect::AskPrimary { repeat } => {
                self.back_off(repeat).await;
                self.settle_by_primary_rollback(deadline).await
            }
            Effect::CommitRest { .. } | Effect::Rollback { .. } | Effect::Finish(_) => {
                unreachable!("done by the loop itself")
            }
        }
    }

    /// Fetches the commit timestamp from PD after all writes are prewritten. Fails with `Error::Fenced` if it is at or
    /// above `max_commit_ts`.
    async fn fetch_commit_ts(&self, deadline: Deadline) -> Result<Timestamp, Error> {
        let commit_ts = self.fetch_validated_commit_ts(deadline).await?;
        // Check the upper bound again, because the gateway's catalog lease may have expired during the prewrites.
        if self.params.max_commit_ts.as_ref().is_some_and(|bound| commit_ts >= bound.now()) {
            return Err(Error::Fenced);
        }
        Ok(commit_ts)
    }

    /// Fetches a commit timestamp from PD. Then checks that the reads are unchanged at it, and that the row locks are
    /// still held. Does not check `max_commit_ts`.
    async fn fetch_validated_commit_ts(&self, deadline: Deadline) -> Result<Timestamp, Error> {
        let client = &self.params.client;
        let rows = self.params.locks_to_verify.clone();
        if client.has_planted_bug(Planted::CheckLocksBeforeTimestamp) {
            client.verify_row_locks(self.params.start_ts, rows.clone(), deadline).await?;
            return client.timestamp().await;
        }

        if self.params.lock_lease_end.is_some() {
            client.shortcuts().record_fallback(Shortcut::LockLease);
        }

        let ts = client.timestamp().await?;
        // The order matters: first fetch the commit timestamp, then verify the row locks. Any transaction that locks
        // those rows later reads above the commit timestamp, and so sees this transaction's writes.
        let lock_check = client.verify_row_locks(self.params.start_ts, rows, deadline);
        let holds_locks = true;
        try_join(self.validate_reads(ts, holds_locks, deadline), lock_check).await?;
        Ok(ts)
    }

    /// Validates the transaction's reads for a commit at `commit_ts`. `holds_locks` is true if it may have prewritten
    /// locks.
    async fn validate_reads(&self, commit_ts: Timestamp, holds_locks: bool, deadline: Deadline) -> Result<(), Error> {
        let CommitParams { client, start_ts, reads, .. } = &self.params;
        // Reads hold at their own snapshot, where a single statement may commit (`speculation/fixed_snapshot.rs`).
        if reads.spans.is_empty() || commit_ts == reads.snapshot_ts {
            return Ok(());
        }

        let validation = ValidationParams {
            start_ts: *start_ts,
            snapshot_ts: reads.snapshot_ts,
            commit_ts,
            holds_locks,
            may_push_prepared_txns: true,
        };
        // A transaction that may be reordered survives changed reads, if it can be serialized before the first change.
        match reads.conflict_tracker_registration.as_deref().filter(|tracked| tracked.may_serialize_earlier) {
            Some(tracked) => {
                Box::pin(client.validate_or_reorder(&reads.spans, tracked, &self.mutations, validation, deadline)).await
            }
            None => client.validate_reads(&reads.spans, validation, deadline).await,
        }
    }

    /// Validates a serializable transaction's reads at a timestamp from PD, before anything is prewritten. Returns that
    /// timestamp.
    async fn validate_before_prewrite(&self, deadline: Deadline) -> Result<Timestamp, Error> {
        let client = &self.params.client;
        // The timestamp from the start of the commit saves a request to PD. After a leader has declined a one-phase
        // commit, it may be too old.
        let commit_ts = match self.params.reads.commit_begin_ts {
            Some(ts) if !self.is_one_pc_declined.load(Ordering::Relaxed) => ts,
            _ => client.timestamp().await?,
        };

        // Tests plant a bug that validates too late, to prove that they detect it.
        if !client.has_planted_bug(Planted::ValidateAfterDecision) {
            let holds_locks = false;
            self.validate_reads(commit_ts, holds_locks, deadline).await?;
        }
        Ok(commit_ts)
    }

    /// Sleeps for the backoff of a retried request. A first attempt does not wait.
    async fn back_off(&self, repeat: RetryState) {
        if repeat.count > 0 {
            let inner = &self.params.client.inner;
            let pause = Backoff::ROUTING.pause_before_retry(repeat.count, &inner.jitter).max(repeat.least);
            let _wait = waits::begin(WaitEvent::Retry);
            inner.clock.sleep(pause).await;
        }
    }

    /// Returns the longest prefix of `run` that fits into one request to one region, and the route to that region.
    async fn first_region_batch(
        &self,
        run: &MutationRange,
        deadline: Deadline,
    ) -> Result<(Route, MutationRange), Error> {
        let route = self.params.client.locate(&self.mutations[run.start].key, deadline).await?;

        let mut end = run.start;
        let mut bytes = 0;
        for mutation in &self.mutations[run.clone()] {
            bytes += mutation.key.len() + mutation.value.len() + mutation.history.len();
            bytes += mutation.row_end.as_ref().map_or(0, |end| end.new_key.len());
            let fits = bytes <= MAX_REQUEST_BYTES && end - run.start < MAX_REQUEST_KEYS;
            // The first mutation is always taken, however large it is.
            if end > run.start && !(fits && route.region.range.contains(&mutation.key)) {
                break;
            }
            end += 1;
        }
        Ok((route, run.start..end))
    }

    /// Splits the range of mutations `run` into parts that each fit into one request to one region.
    async fn split_into_batches(
        &self,
        mut run: MutationRange,
        deadline: Deadline,
    ) -> Result<Vec<MutationRange>, Error> {
        let mut runs = Vec::new();
        while !run.is_empty() {
            let (_, head) = self.first_region_batch(&run, deadline).await?;
            run.start = head.end;
            runs.push(head);
        }
        Ok(runs)
    }

    /// Returns the upper bound of the commit timestamp, which a prewrite sends as `max_commit_ts`.
    ///
    /// If the prewrite also validates serializable reads (`has_reads`), the bound is at most a few seconds ahead. Even
    /// if the response is lost, the client then knows by when the transaction must have committed, if at all.
    fn max_commit_ts(&self, has_reads: bool) -> Option<Timestamp> {
        let horizon = has_reads.then(|| commit_ts_upper_bound(self.params.commit_ts_floor));
        self.params.max_commit_ts.iter().map(CommitBound::now).chain(horizon).min()
    }

    /// Returns the end of the lock leases on the clock of `store`.
    fn lease_end_in_store_time(&self, store: proto::StoreId) -> Option<proto::wire::StoreTime> {
        self.params.client.lock_lease_end_at_store(store, self.params.lock_lease_end?)
    }

    /// Sends the mutations `run` once, to lock their keys or to commit them in one phase, and returns the event for the
    /// outcome. `validated` is the timestamp at which the reads were validated, if they were.
    async fn prewrite(
        &self,
        id: SendId,
        run: MutationRange,
        protocol: Protocol,
        validated: Option<Timestamp>,
        timeout: Duration,
        deadline: Deadline,
    ) -> Result<Event, Error> {
        let (route, head) = self.first_region_batch(&run, deadline).await?;
        if head != run {
            return Ok(Event::Split(id, self.split_into_batches(run, deadline).await?));
        }

        // A 1PC validates the reads itself, which its leader can do only if they all lie in its region.
        let reads =
            if protocol == Protocol::OnePc && validated.is_none() { self.params.reads.spans.as_slice() } else { &[] };
        if !reads.iter().all(|span| route.region.range.covers(span)) {
            return Ok(Event::ReadsElsewhere(id));
        }

        // The primary lock of an async commit lists the other keys, so that any client can find out the outcome.
        let is_async = protocol == Protocol::Async;
        let secondaries = if is_async && run.start == 0 {
            self.mutations[1..].iter().map(|mutation| mutation.key.clone()).collect()
        } else {
            Vec::new()
        };
        // After a validation, `validated_ts` sets the commit timestamp. The lower bound then only has to cover the
        // versions of the locked rows.
        let min_commit_ts =
            if validated.is_some() { self.params.reads.locked_rows_max_commit_ts } else { self.params.commit_ts_floor };
        assert!(
            protocol == Protocol::TwoPc
                || self.params.locks_to_verify.is_empty()
                || self.params.lock_lease_end.is_some(),
            "row locks without a lease are verified between two phases"
        );
        let ttl_ms = self.params.lock_ttl.as_millis() as u64;
        let request = PrewriteRequest {
            allows_runs: protocol == Protocol::TwoPc && run.len() >= self.params.client.min_run_keys(),
            mutations: self.mutations[run].to_vec(),
            primary: self.primary().clone(),
            start_ts: self.params.start_ts.0,
            ttl_ms: ttl_ms.max(self.throttled_lock_ttl_ms.load(Ordering::Relaxed)),
            min_commit_ts: min_commit_ts.0,
            max_commit_ts: self.max_commit_ts(!reads.is_empty()).map_or(0, |bound| bound.0),
            try_one_pc: protocol == Protocol::OnePc,
            txn_size: self.mutations.len() as u64,
            async_commit: is_async,
            secondaries,
            reads: reads.iter().map(Into::into).collect(),
            snapshot_ts: self.params.reads.snapshot_ts.0,
            validated_ts: validated.map_or(0, |ts| ts.0),
            needs_lock_lease: self.params.lock_lease_end.is_some(),
            lock_lease_end: self.lease_end_in_store_time(route.store),
            leader_takes_floor: self.params.plan.floor == Floor::Leader,
            newest_reads: self.params.untimestamped_read_counts_by_store.get(&route.store).copied(),
            ..PrewriteRequest::default()
        };

        let may_decide = protocol != Protocol::TwoPc;
        self.pass_gate(may_decide)?;
        let attempt = self.params.client.send_once(&route, Body::Prewrite(request), timeout, deadline).await;
        if may_decide && has_written_nothing(&attempt) {
            self.params.gate.record_no_effect();
        }

        let is_throttled = attempt.is_throttled();
        let reply = match self.reply_or_retry_event(id, attempt)? {
            Ok(reply) => reply,
            Err(Event::Again(_, pause)) if is_throttled => return Ok(self.event_for_throttling(id, pause).await),
            Err(event) => return Ok(event),
        };

        let response = response_of!(reply, Prewrite)?;
        self.event_for_prewrite_response(id, response, is_async, !reads.is_empty(), deadline).await
    }

    /// Returns the event for a prewrite that flow control has refused.
    ///
    /// Only a commit within a catalog lease may take more time. The lease keeps the primary's table from being deleted,
    /// and its session can interrupt the wait.
    async fn event_for_throttling(&self, id: SendId, pause: Duration) -> Event {
        let Some(bound) = &self.params.max_commit_ts else { return Event::Again(id, pause) };
        match self.params.client.timestamp().await {
            Ok(now) if now < bound.now() => {
                self.throttled_lock_ttl_ms.fetch_max(self.lock_ttl_ms_at(now), Ordering::Relaxed);
                Event::Throttled(id, pause)
            }
            _ => Event::Again(id, pause),
        }
    }

    /// Returns the TTL of a lock that is written or extended at `now`. It includes the transaction's age.
    fn lock_ttl_ms_at(&self, now: Timestamp) -> u64 {
        let age_ms = now.physical_ms().saturating_sub(self.params.start_ts.physical_ms());
        age_ms + self.params.client.inner.config.lock_ttl_for_key_count(self.mutations.len()).as_millis() as u64
    }

    fn pass_gate(&self, may_decide: bool) -> Result<(), Error> {
        if may_decide { self.params.gate.pass() } else { self.params.gate.check_open() }
    }

    /// Returns the event for the response to a prewrite. `has_reads` is true if it was to validate reads too.
    async fn event_for_prewrite_response(
        &self,
        id: SendId,
        response: PrewriteResponse,
        is_async: bool,
        has_reads: bool,
        deadline: Deadline,
    ) -> Result<Event, Error> {
        if response.one_pc_commit_ts != 0 {
            return Ok(Event::IsCommitted(id, Timestamp(response.one_pc_commit_ts)));
        }

        match response.errors.into_iter().next().map(KeyErrorClass::from) {
            // The leader has written two-phase locks instead of async-commit ones, so only the primary's commit
            // decides.
            None if is_async
                && response.undecided
                && !self.params.client.has_planted_bug(Planted::FallbackLockAsAsync) =>
            {
                Ok(Event::Undecided(id))
            }
            None => Ok(Event::Prewritten(id, Timestamp(response.min_commit_ts))),
            // Only a separate validation can pass the locks of a prepared transaction.
            Some(KeyErrorClass::Locked(lock)) => {
                if has_reads && self.params.client.is_prepared_lock(&lock, deadline).await? {
                    Ok(self.decline_one_pc(id))
                } else {
                    Ok(Event::Locked(id, lock))
                }
            }
            // The leader could not validate the reads as part of this request. A separate validation may still succeed.
            Some(KeyErrorClass::Error(Error::ReadConflict { .. } | Error::Fenced)) if has_reads => {
                Ok(self.decline_one_pc(id))
            }
            // Another transaction holds the row lock: this transaction never took it, or has lost it. Report a
            // conflict.
            Some(KeyErrorClass::Error(Error::RowLocked { key })) => Err(Error::Conflict { key }),
            Some(refusal) => Err(unexpected_key_error(refusal)),
        }
    }

    fn decline_one_pc(&self, id: SendId) -> Event {
        self.is_one_pc_declined.store(true, Ordering::Relaxed);
        Event::ReadsElsewhere(id)
    }

    /// Sends the commit of `run`, which has the primary key and so decides the transaction, once. Returns the event for
    /// the outcome.
    async fn commit_primary(
        &self,
        id: SendId,
        run: MutationRange,
        commit_ts: Timestamp,
        timeout: Duration,
        deadline: Deadline,
    ) -> Result<Event, Error> {
        let (route, head) = self.first_region_batch(&run, deadline).await?;
        if head != run {
            return Ok(Event::Split(id, self.split_into_batches(run, deadline).await?));
        }

        assert!(run.start == 0, "the request that decides the commit has the primary");
        let body = Body::Commit(self.commit_request(&run, commit_ts));
        self.params.gate.pass()?;
        let attempt = self.params.client.send_once(&route, body, timeout, deadline).await;
        if has_written_nothing(&attempt) {
            self.params.gate.record_no_effect();
        }

        let reply = match self.reply_or_retry_event(id, attempt)? {
            Ok(reply) => reply,
            Err(event) => return Ok(event),
        };

        match response_of!(reply, Commit)?.error.map(KeyErrorClass::from) {
            None => Ok(Event::Committed(id)),
            Some(KeyErrorClass::CommitTsTooLow(_)) => Ok(Event::CommitTsTooLow(id)),
            Some(KeyErrorClass::TxnNotFound) => Err(Error::Aborted),
            Some(refusal) => Err(unexpected_key_error(refusal)),
        }
    }

    fn commit_request(&self, run: &MutationRange, commit_ts: Timestamp) -> CommitRequest {
        CommitRequest {
            keys: self.mutations[run.clone()].iter().map(|mutation| mutation.key.clone()).collect(),
            start_ts: self.params.start_ts.0,
            commit_ts: commit_ts.0,
            primary: self.primary().clone(),
            is_decided: false,
        }
    }

    /// Returns the store's reply to the request `id`. If there was no reply, returns an `Event` that makes the commit
    /// retry the request. Fails if a retry cannot help.
    fn reply_or_retry_event(&self, id: SendId, attempt: AttemptOutcome) -> Result<Result<Reply, Event>, Error> {
        match attempt {
            AttemptOutcome::Answer(reply) => Ok(Ok(reply)),
            AttemptOutcome::Again { pause, why, .. } => {
                tracing::debug!(start_ts = %self.params.start_ts, why, "request of a commit is routed again");
                Ok(Err(Event::Again(id, pause.unwrap_or_default())))
            }
            AttemptOutcome::Lost(reason) if self.params.client.has_planted_bug(Planted::LostIsRefused) => {
                Err(Error::Unavailable(reason))
            }
            AttemptOutcome::Lost(reason) => {
                tracing::debug!(start_ts = %self.params.start_ts, why = reason, "request of a commit is repeated");
                Ok(Err(Event::Lost(id)))
            }
            AttemptOutcome::Failed(error) => Err(error),
        }
    }

    /// Settles an outcome that is in doubt. The rollback of the primary either reports the commit or prevents it.
    async fn settle_by_primary_rollback(&self, deadline: Deadline) -> Event {
        match self.roll_back_range(&(0..1), deadline).await {
            Ok(commit_ts) => Event::Outcome(commit_ts),
            Err(error) => {
                tracing::debug!(start_ts = %self.params.start_ts, %error, "the primary does not tell the outcome");
                Event::NoOutcome(Duration::ZERO)
            }
        }
    }

    /// Rolls back keys of one region. Returns their commit timestamp if they turn out to be committed.
    async fn roll_back_range(&self, run: &MutationRange, deadline: Deadline) -> Result<Option<Timestamp>, Error> {
        let keys: Vec<Bytes> = self.mutations[run.clone()].iter().map(|mutation| mutation.key.clone()).collect();
        let request = || Body::Rollback(RollbackRequest { keys: keys.clone(), start_ts: self.params.start_ts.0 });
        let (_, reply) = self.params.client.call(&keys[0], deadline, request).await?;

        let response = response_of!(reply, Rollback)?;
        if response.committed_ts != 0 {
            return Ok(Some(Timestamp(response.committed_ts)));
        }
        fail_if_refused(response.error).map(|()| None)
    }

    /// Spawns the cleanup that follows a known outcome, as bulk work if the transaction is large.
    fn spawn_lock_cleanup(&self, task: BoxFuture<'static, ()>) {
        let spawn = &self.params.client.inner.spawner;
        if self.mutations.len() >= LARGE_WRITE_KEYS { spawn.spawn_bulk(task) } else { spawn.spawn(task) }
    }

    /// Removes the locks of the mutations `runs` in a background task, after the commit has failed.
    fn spawn_rollback(self: &Arc<Self>, runs: Vec<MutationRange>) {
        let driver = self.clone();
        let task = async move {
            let deadline = driver.params.client.new_operation_deadline();
            for run in runs {
                if let Err(error) = driver.roll_back_in_batches(run, deadline).await {
                    // A transaction that runs into the remaining locks will roll them back once their TTL has expired.
                    tracing::info!(start_ts = %driver.params.start_ts, %error, "locks are left for their TTL");
                    return;
                }
            }
        };
        self.spawn_lock_cleanup(task.boxed());
    }

    async fn roll_back_in_batches(&self, run: MutationRange, deadline: Deadline) -> Result<(), Error> {
        for part in self.split_into_batches(run, deadline).await? {
            match self.roll_back_range(&part, deadline).await {
                // Full disks refuse the rollback of keys that have no locks. Other parts may have some.
                Ok(_) | Err(Error::DiskFull(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Commits the locks of the mutations `runs` in a background task, after the transaction has committed.
    fn spawn_commit_secondaries(self: &Arc<Self>, runs: Vec<MutationRange>, commit_ts: Timestamp) {
        if self.params.client.has_planted_bug(Planted::DropSecondaryCommit) {
            return self.spawn_rollback(runs);
        }

        // This node's replicas still have these locks for a while. Its speculative reads there must know that they are
        // committed.
        self.params.client.speculation_history().record_commit(self.params.start_ts, commit_ts);
        let driver = self.clone();
        let task = async move {
            if let Err(error) = driver.commit_secondaries(runs, commit_ts).await {
                // A transaction that runs into the remaining locks will see that the primary is committed, and commit
                // them.
                tracing::info!(start_ts = %driver.params.start_ts, %error, "locks are left to be resolved");
            }
        };
        self.spawn_lock_cleanup(task.boxed());
    }

    /// Commits the secondary keys `runs`, with parallel requests to their regions.
    async fn commit_secondaries(&self, runs: Vec<MutationRange>, commit_ts: Timestamp) -> Result<(), Error> {
        let deadline = self.params.client.new_operation_deadline();
        let mut parts = Vec::with_capacity(runs.len());
        for run in runs {
            parts.extend(self.split_into_batches(run, deadline).await?);
        }

        let commits = parts.into_iter().map(|part| self.commit_secondary_range(part, commit_ts, deadline));
        let mut commits = stream::iter(commits).buffer_unordered(self.max_parallelism());
        while let Some(result) = next_completed_request(&mut commits).await {
            result?;
        }
        Ok(())
    }

    /// Commits the secondary keys in `run`, after the transaction's outcome is decided.
    async fn commit_secondary_range(
        &self,
        mut run: MutationRange,
        commit_ts: Timestamp,
        deadline: Deadline,
    ) -> Result<(), Error> {
        let mut backoff = Backoff::ROUTING;
        while !run.is_empty() {
            let (route, head) = self.first_region_batch(&run, deadline).await?;
            let body = Body::Commit(CommitRequest { is_decided: true, ..self.commit_request(&head, commit_ts) });
            let attempt = self.params.client.send_once(&route, body, backoff.attempt_timeout(), deadline).await;
            let Some(reply) = self.params.client.reply_or_back_off(attempt, &mut backoff, deadline).await? else {
                continue;
            };
            if let Some(refusal) = response_of!(reply, Commit)?.error.map(KeyErrorClass::from) {
                return Err(unexpected_key_error(refusal));
            }
            run.start = head.end;
        }
        Ok(())
    }

    /// Sleeps for a third of the lock TTL, then extends the TTL of the primary lock.
    async fn heartbeat_primary_lock(self: Arc<Self>, deadline: Deadline) -> Option<Event> {
        let client = &self.params.client;
        let lock_ttl = client.inner.config.lock_ttl;
        client.inner.clock.sleep(lock_ttl / 3).await;

        let now = client.timestamp().await.ok()?;
        let request = || {
            Body::HeartbeatTxn(HeartbeatTxnRequest {
                primary: self.primary().clone(),
                start_ts: self.params.start_ts.0,
                ttl_ms: self.lock_ttl_ms_at(now),
            })
        };
        if let Err(error) = client.call(self.primary(), deadline, request).await {
            tracing::debug!(start_ts = %self.params.start_ts, %error, "heartbeat of a transaction failed");
        }
        None
    }
}

/// Returns whether an attempt to prewrite or to commit was certainly not executed, or was refused.
fn has_written_nothing(attempt: &AttemptOutcome) -> bool {
    match attempt {
        AttemptOutcome::Again { .. } | AttemptOutcome::Failed(_) => true,
        AttemptOutcome::Lost(_) => false,
        AttemptOutcome::Answer(reply) => match &reply.response.body {
            Some(kv_response::Body::Prewrite(response)) => {
                response.one_pc_commit_ts == 0 && !response.errors.is_empty()
            }
            Some(kv_response::Body::Commit(response)) => response.error.is_some(),
            _ => false,
        },
    }
}
