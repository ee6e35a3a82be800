//! Sends a request to the region that holds a key: routing, attempts, and updates of the region map after failures.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use proto::{
    KeyRange, PROTOCOL_VERSION, Region, StoreId, Term,
    wire::{KeyError, KvRequest, NewestReads, RegionStatus, RequestHeader, kv_request::Body, region_error::Kind},
};
use raftstore::Instant;

use super::{
    backoff::Backoff,
    region_map::{RetryDecision, Route},
};
use crate::{
    Client, Error, Reply, RpcError, Shortcut,
    error::KeyErrorClass,
    waits::{self, WaitEvent},
};

/// The replicas that a transaction reads from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReadSource {
    /// Only the regions' leaders, which can serve reads at any timestamp.
    #[default]
    Leader,
    /// Any replica that has all commits up to the read's timestamp.
    Nearest,
}

/// The time until which an operation is retried.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline(pub(crate) Instant);

/// No request is sent with less than this time left before the deadline: the response would come too late.
const MIN_TIME_LEFT_TO_SEND: Duration = Duration::from_millis(1);
/// A write that flow control refuses is sent again only with this much time left: enough for a pause and a delay.
const MIN_TIME_LEFT_WHEN_THROTTLED: Duration = Duration::from_secs(1);
/// For this long after a refusal by flow control, the client expects more. It outlasts a failed commit and its retry.
const THROTTLING_MEMORY: Duration = Duration::from_secs(60);

/// The result of one attempt to send a request.
// The large `Reply` is not boxed: on the hot path, moving it twice is cheaper than an allocation.
#[allow(clippy::large_enum_variant)]
pub(crate) enum AttemptOutcome {
    /// The region answered (the body may still be a key error).
    Answer(Reply),
    /// The request was certainly not executed. Route it again, after the pause if there is one.
    Again {
        /// The minimum pause before the retry; `None` retries at once.
        pause: Option<Duration>,
        /// Why the attempt failed. It becomes the error message if the deadline passes.
        why: String,
        /// Whether flow control has refused the request.
        is_throttled: bool,
    },
    /// The response was lost, and the request may have been executed.
    Lost(String),
    /// Retrying can't help.
    Failed(Error),
}

impl AttemptOutcome {
    /// Returns whether flow control has refused a write. The store is then healthy, but wants the writer to be slower.
    pub(crate) fn is_throttled(&self) -> bool {
        matches!(self, AttemptOutcome::Again { is_throttled: true, .. })
    }
}

impl Client {
    pub(crate) fn new_operation_deadline(&self) -> Deadline {
        Deadline(self.inner.clock.now() + self.inner.config.operation_timeout)
    }

    pub(crate) fn time_until(&self, deadline: Deadline) -> Duration {
        deadline.0.since(self.inner.clock.now())
    }

    pub(crate) fn is_past_deadline(&self, deadline: Deadline) -> bool {
        self.time_until(deadline) < MIN_TIME_LEFT_TO_SEND
    }

    /// Returns whether flow control has lately refused a write of this client.
    pub(crate) fn was_recently_throttled(&self) -> bool {
        let throttled_at = *self.inner.stores.throttled_at.lock();
        throttled_at.is_some_and(|time| self.inner.clock.now().since(time) < THROTTLING_MEMORY)
    }

    /// Sleeps for the next pause of `backoff`, but at least `min_pause`. Fails with `reason` if the deadline would
    /// pass.
    pub(crate) async fn back_off(
        &self,
        backoff: &mut Backoff,
        min_pause: Duration,
        deadline: Deadline,
        reason: &str,
    ) -> Result<(), Error> {
        let pause = backoff.next_pause(&self.inner.jitter).max(min_pause);
        if self.time_until(deadline) <= pause {
            return Err(Error::Unavailable(format!(
                "gave up after {:?}: {reason}",
                self.inner.config.operation_timeout
            )));
        }
        let _wait = waits::begin(WaitEvent::Retry);
        self.inner.clock.sleep(pause).await;
        Ok(())
    }

    /// The region that holds `key`.
    pub(crate) async fn locate(&self, key: &[u8], deadline: Deadline) -> Result<Route, Error> {
        let mut backoff = Backoff::ROUTING;
        loop {
            if let Some(route) = self.inner.region_map.read().locate(key) {
                return Ok(route);
            }

            let status = self.inner.pd.region_of(key).await.map_err(|error| error.to_string());
            let reason = match status.and_then(|status| self.cache_region(status)) {
                Ok(()) => match self.inner.region_map.read().locate(key) {
                    Some(route) => return Ok(route),
                    // The cache has rejected PD's region as outdated: PD has not yet heard of a recent split.
                    None => "PD's picture of the region is older than this node's".to_string(),
                },
                Err(reason) => reason,
            };
            self.back_off(&mut backoff, Duration::ZERO, deadline, &reason).await?;
        }
    }

    /// Returns the region that holds the last keys of `range`.
    pub(crate) async fn locate_range_end(&self, range: &KeyRange, deadline: Deadline) -> Result<Route, Error> {
        let mut backoff = Backoff::ROUTING;
        loop {
            if let Some(route) = self.inner.region_map.read().locate_before(&range.end) {
                return Ok(route);
            }

            self.fetch_regions_in_range(range, &mut backoff, deadline).await?;

            if self.inner.region_map.read().locate_before(&range.end).is_none() {
                self.back_off(&mut backoff, Duration::ZERO, deadline, "PD knows no region for the range").await?;
            }
        }
    }

    /// Fetches all regions of `range` from PD into the region map. PD lists regions only in key order.
    async fn fetch_regions_in_range(
        &self,
        range: &KeyRange,
        backoff: &mut Backoff,
        deadline: Deadline,
    ) -> Result<(), Error> {
        const REGIONS_PER_PD_LOOKUP: u32 = 128;

        let mut rest = range.clone();
        loop {
            let statuses = match self.inner.pd.regions(&rest, REGIONS_PER_PD_LOOKUP).await {
                Ok(statuses) => statuses,
                Err(error) => {
                    self.back_off(backoff, Duration::ZERO, deadline, &error.to_string()).await?;
                    continue;
                }
            };

            let last_range = statuses.last().and_then(|status| status.region.as_ref()?.range.as_ref());
            let last_end = last_range.map(|range| range.end_key.clone());
            for status in statuses {
                self.cache_region(status).map_err(Error::Unavailable)?;
            }

            match last_end {
                Some(end) if !end.is_empty() && (rest.end.is_empty() || end < rest.end) => rest.start = end,
                _ => return Ok(()),
            }
        }
    }

    /// Removes the cached regions that a split at `keys` has outdated, so that PD is asked for the new ones.
    pub fn on_split(&self, keys: &[Bytes]) {
        let mut regions = self.inner.region_map.write();
        for key in keys {
            regions.on_split(key);
        }
    }

    /// Puts a region that PD has reported into the region map. Fails with a reason if the report is malformed.
    fn cache_region(&self, status: RegionStatus) -> Result<(), String> {
        let leader = status.leader.map(|peer| StoreId(peer.store_id)).filter(|store| store.0 != 0);
        let region = status.region.ok_or("PD named no region")?;
        let region = Region::try_from(region).map_err(|e| e.to_string())?;
        self.inner.region_map.write().learn(region, leader, Term(status.term));
        Ok(())
    }

    /// Sends a request once, and updates the region map from the result.
    pub(crate) async fn send_once(
        &self,
        route: &Route,
        body: Body,
        timeout: Duration,
        deadline: Deadline,
    ) -> AttemptOutcome {
        self.send_once_to(route, ReadSource::Leader, body, timeout, deadline).await
    }

    /// Wraps `body` in a request to the region of `route`. `source` says whether a follower may answer.
    pub(crate) fn build_request(&self, route: &Route, body: Body, timeout: Duration, source: ReadSource) -> KvRequest {
        let share = crate::runtime::resource_group::with_current(|account| account.share());
        let header = RequestHeader {
            resource_group: share.map_or(0, |share| share.group),
            resource_weight: share.map_or(0, |share| share.weight),
            deadline_ms: timeout.as_millis() as u64,
            protocol_version: PROTOCOL_VERSION,
            region_id: route.region.id.0,
            epoch: Some(route.region.epoch.into()),
            any_replica: source == ReadSource::Nearest,
            ..RequestHeader::default()
        };
        KvRequest { header: Some(header), body: Some(body) }
    }

    /// Sends a request once, and updates the region map from the result. If `source` is `Nearest`, a follower may
    /// answer it.
    pub(crate) async fn send_once_to(
        &self,
        route: &Route,
        source: ReadSource,
        body: Body,
        timeout: Duration,
        deadline: Deadline,
    ) -> AttemptOutcome {
        if self.has_fill_sources()
            && let Err(error) = self.fill_for_writes(&body).await
        {
            return AttemptOutcome::Failed(error);
        }

        let remaining = self.time_until(deadline).min(timeout);
        if remaining < MIN_TIME_LEFT_TO_SEND {
            return AttemptOutcome::Failed(Error::Unavailable(format!(
                "no time left to ask region {}",
                route.region.id
            )));
        }

        let is_barred = source == ReadSource::Nearest && !self.shortcuts().is_enabled(Shortcut::FollowerRead);
        let request = self.build_request(route, body, remaining, if is_barred { ReadSource::Leader } else { source });
        self.count_round_trip(route);
        match self.inner.rpc.call(route.store, request).await {
            Ok(mut reply) => match reply.response.region_error.take() {
                None => {
                    self.update_store_and_region_info(route, &mut reply);
                    AttemptOutcome::Answer(reply)
                }
                Some(error) => self.on_region_error(route, error, deadline),
            },
            Err(RpcError::Unreachable(store, reason)) => {
                self.inner.region_map.write().on_silence(route);
                let reason = format!("{}: store {store} is unreachable: {reason}", route.region.id);
                AttemptOutcome::Again { pause: Some(Duration::ZERO), why: reason, is_throttled: false }
            }
            Err(RpcError::Lost(store, reason)) => {
                self.inner.region_map.write().on_silence(route);
                AttemptOutcome::Lost(format!("{}: no answer from store {store}: {reason}", route.region.id))
            }
        }
    }

    /// Counts a request for EXPLAIN ANALYZE, if this clone of the client counts them.
    pub(crate) fn count_round_trip(&self, route: &Route) {
        if let Some(trips) = &self.round_trips {
            trips.record_request(route.region.id);
        }
    }

    /// Records what a successful reply reports about its store and its region.
    fn update_store_and_region_info(&self, route: &Route, reply: &mut Reply) {
        // Two reports serve later commits: the store's count of reads without a timestamp, which a commit must follow,
        // and its clock, on which the end of a lock lease is expressed.
        if let Some(newest_reads) = reply.response.newest_reads.take() {
            self.record_untimestamped_read_count(route.store, newest_reads);
        }
        self.record_store_time(route.store, reply);

        // After a write, the leader reports the commit index that it has sent to this node's replica. Speculative reads
        // there wait for that index, so that they see the write.
        let pushed_index = reply.response.pushed_index;
        if pushed_index > 0 {
            self.speculation_history().record_leader_commit_index(route.region.id, proto::LogIndex(pushed_index));
        }

        // A follower can answer a historical read, so such an answer does not show who leads.
        if !route.known_leader && !reply.response.of_the_past {
            self.inner.region_map.write().on_answer(route);
        }
    }

    pub(crate) fn record_store_time(&self, store: StoreId, reply: &Reply) {
        if let Some(reading) = reply.response.store_time {
            self.inner.stores.clock_readings.lock().record(store, reading, self.inner.clock.now());
        }
    }

    fn record_untimestamped_read_count(&self, store: StoreId, newest_reads: NewestReads) {
        let mut known_read_counts = self.inner.stores.untimestamped_read_counts.lock();
        if known_read_counts.get(&store) != Some(&newest_reads) {
            Arc::make_mut(&mut known_read_counts).insert(store, newest_reads);
        }
    }

    /// Updates the region map from a store's refusal, and returns whether and when the request may be sent again.
    fn on_region_error(&self, route: &Route, error: proto::wire::RegionError, deadline: Deadline) -> AttemptOutcome {
        let decision = self.inner.region_map.write().on_error(route, &error);
        let reason = format!("{} on {}: {error}", route.region.id, route.store);

        let is_throttled = matches!(&error.kind, Some(Kind::ServerBusy(busy)) if busy.is_throttled);
        if is_throttled {
            *self.inner.stores.throttled_at.lock() = Some(self.inner.clock.now());
        }

        // The last refusal ends the operation, so that its error names the cause and not only a timeout.
        if is_throttled && self.time_until(deadline) < MIN_TIME_LEFT_WHEN_THROTTLED {
            return AttemptOutcome::Failed(Error::Unavailable(reason));
        }

        match decision {
            RetryDecision::Retry => AttemptOutcome::Again { pause: None, why: reason, is_throttled: false },
            RetryDecision::Pause(ms) => {
                AttemptOutcome::Again { pause: Some(Duration::from_millis(ms)), why: reason, is_throttled }
            }
            RetryDecision::Unknown => AttemptOutcome::Lost(reason),
            RetryDecision::DiskFull => AttemptOutcome::Failed(Error::DiskFull(reason)),
            // Only this attempt has timed out. The operation's own deadline is checked before the next attempt.
            RetryDecision::Deadline => {
                AttemptOutcome::Again { pause: Some(Duration::ZERO), why: reason, is_throttled: false }
            }
            RetryDecision::Fatal => AttemptOutcome::Failed(Error::Unavailable(reason)),
        }
    }

    /// Sends a request for `key` until it is answered or the deadline passes. `body` is called for every attempt. Only
    /// for requests that are safe to repeat or lose: reads and idempotent cleanup.
    pub(crate) async fn call(
        &self,
        key: &[u8],
        deadline: Deadline,
        body: impl Fn() -> Body,
    ) -> Result<(Route, Reply), Error> {
        let mut backoff = Backoff::ROUTING;
        loop {
            let route = self.locate(key, deadline).await?;
            let attempt = self.send_once(&route, body(), backoff.attempt_timeout(), deadline).await;
            if let Some(reply) = self.reply_or_back_off(attempt, &mut backoff, deadline).await? {
                return Ok((route, reply));
            }
        }
    }

    /// Sends a request for the part of `range` that lies in its first region (its last, if `reverse`), and retries
    /// until it is answered. Returns that part and the reply.
    pub(crate) async fn call_first_region_of_range(
        &self,
        range: &KeyRange,
        reverse: bool,
        source: ReadSource,
        deadline: Deadline,
        body: impl Fn(KeyRange) -> Body,
    ) -> Result<(KeyRange, Reply), Error> {
        let mut backoff = Backoff::ROUTING;
        let mut tries_follower = source == ReadSource::Nearest;
        loop {
            let route = if reverse {
                self.locate_range_end(range, deadline).await?
            } else {
                self.locate(&range.start, deadline).await?
            };
            let Some(part) = route.region.range.intersect(range) else {
                return Ok((KeyRange::new(range.start.clone(), range.start.clone()), Reply::default()));
            };

            // This node's follower gets only the first attempt.
            if std::mem::take(&mut tries_follower)
                && let Some(reply) = self.read_local_follower(&route, body(part.clone()), deadline).await
            {
                return Ok((part, reply));
            }

            let attempt =
                self.send_once_to(&route, source, body(part.clone()), backoff.attempt_timeout(), deadline).await;
            if let Some(reply) = self.reply_or_back_off(attempt, &mut backoff, deadline).await? {
                return Ok((part, reply));
            }
        }
    }

    /// Handles the result of one attempt to send a request that is safe to repeat. Returns the reply if there is one.
    /// Returns `None`, after any backoff pause, if the caller should retry. Fails if a retry cannot help.
    pub(crate) async fn reply_or_back_off(
        &self,
        attempt: AttemptOutcome,
        backoff: &mut Backoff,
        deadline: Deadline,
    ) -> Result<Option<Reply>, Error> {
        match attempt {
            AttemptOutcome::Answer(reply) => Ok(Some(reply)),
            AttemptOutcome::Again { pause: None, .. } => Ok(None),
            AttemptOutcome::Again { pause: Some(min_pause), why, is_throttled } => {
                let _wait = is_throttled.then(|| waits::begin(WaitEvent::FlowControl));
                self.back_off(backoff, min_pause, deadline, &why).await?;
                Ok(None)
            }
            AttemptOutcome::Lost(reason) => {
                backoff.record_no_response();
                self.back_off(backoff, Duration::ZERO, deadline, &reason).await?;
                Ok(None)
            }
            AttemptOutcome::Failed(error) => Err(error),
        }
    }

    /// Returns the deadline for the next attempt of a large write. The first three times that an attempt gets no
    /// response, the deadline starts anew. So a few slow attempts under load do not fail a transaction that has run for
    /// minutes. Each refusal by flow control starts it anew too.
    pub(crate) fn renew_deadline(&self, deadline: Deadline, attempt: &AttemptOutcome, backoff: &Backoff) -> Deadline {
        const MAX_DEADLINE_RENEWALS: u32 = 3;
        let is_slow =
            matches!(attempt, AttemptOutcome::Lost(_)) && backoff.unanswered_attempts() < MAX_DEADLINE_RENEWALS;
        if is_slow || attempt.is_throttled() { self.new_operation_deadline() } else { deadline }
    }

    /// Groups sorted items by region. `key` returns an item's key.
    pub(crate) async fn group_by_region<T>(
        &self,
        items: impl IntoIterator<Item = T>,
        key: impl Fn(&T) -> &Bytes,
        deadline: Deadline,
    ) -> Result<Vec<(Route, Vec<T>)>, Error> {
        let mut groups: Vec<(Route, Vec<T>)> = Vec::new();
        for item in items {
            match groups.last_mut() {
                Some((route, group)) if route.region.range.contains(key(&item)) => group.push(item),
                _ => {
                    let route = self.locate(key(&item), deadline).await?;
                    groups.push((route, vec![item]));
                }
            }
        }
        Ok(groups)
    }
}

/// Returns the error for a response whose type does not match the request.
pub(crate) fn unexpected_response_error(description: &str) -> Error {
    Error::Corrupt(format!("the answer to a {description} request is of another kind"))
}

/// Takes the response of this kind out of a [`Reply`]. Gives an error if the reply is of another kind.
macro_rules! response_of {
    ($reply:ident, $kind:ident) => {
        match $reply.response.body {
            Some(proto::wire::kv_response::Body::$kind(response)) => Ok(response),
            _ => Err($crate::client::routing::unexpected_response_error(stringify!($kind))),
        }
    };
}
pub(crate) use response_of;

/// Fails if a response has an `error`. For a request whose caller handles no kind of key error.
pub(crate) fn fail_if_refused(error: Option<KeyError>) -> Result<(), Error> {
    error.map_or(Ok(()), |error| Err(unexpected_key_error(error.into())))
}

/// Converts a store's key error into the final error for the caller. Kinds that the request should never get become
/// `Error::Corrupt`.
pub(crate) fn unexpected_key_error(refusal: KeyErrorClass) -> Error {
    match refusal {
        KeyErrorClass::Error(error) => error,
        KeyErrorClass::Locked(lock) => {
            Error::Corrupt(format!("unexpected lock on key {}", crate::error::format_key_ids(&lock.key)))
        }
        KeyErrorClass::CommitTsTooLow(ts) => {
            Error::Corrupt(format!("unexpected demand for a commit timestamp of {ts}"))
        }
        KeyErrorClass::TxnNotFound => Error::Corrupt("unexpected answer: transaction not found".into()),
    }
}
