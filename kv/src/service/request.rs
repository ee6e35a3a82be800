//! The context of one request, and the steps that all kinds of requests share.

use std::{future::Future, pin::pin, time::Duration};

use futures::future::{Either, select};
use proto::{
    LogIndex, Region,
    wire::{KvResponse, RegionError, kv_response::Body},
};
use raftstore::{Instant, RegionSnapshot, Target};

use super::{state::SharedServiceState, write::callers::CallerProcess};
use crate::{
    Reply,
    runtime::resource_group::Share,
    waits::{self, WaitEvent},
};

/// How long a client should wait before it retries a request that the store was too busy for.
pub(super) const BUSY_BACKOFF_MS: u64 = 20;

/// How long a request waits here for an election or a merge to finish: several times their normal duration. The wait is
/// bounded because this replica may be cut off from its group, and the client should then ask another.
const ELECTION_OR_MERGE_WAIT: Duration = Duration::from_millis(20);

/// The context of one request.
pub(super) struct RequestContext<'a> {
    pub(super) inner: &'a SharedServiceState,
    pub(super) addressed_region: Target,
    pub(super) deadline: Instant,
    /// Whether a follower may answer.
    pub(super) allows_follower_read: bool,
    /// The index that a follower must have applied to answer. With `None`, its resolved timestamp decides.
    pub(super) read_index: Option<LogIndex>,
    /// See `RequestHeader::committed_txns`.
    pub(super) committed_txns: &'a [u64],
    pub(super) caller: CallerProcess,
    pub(super) share: Share,
}

impl RequestContext<'_> {
    /// Waits for `future`, at most until the deadline.
    pub(super) async fn await_with_deadline<T>(
        &self,
        event: WaitEvent,
        description: &str,
        future: impl Future<Output = T>,
    ) -> Result<T, RegionError> {
        let mut future = pin!(future);
        // Most futures are ready at once, so poll before setting a timer.
        if let std::task::Poll::Ready(output) = futures::poll!(future.as_mut()) {
            return Ok(output);
        }

        let remaining = self.deadline.since(self.inner.clock.now());
        if remaining.is_zero() {
            return Err(RegionError::deadline_exceeded(description));
        }
        let _wait = waits::begin(event);
        match select(future, self.inner.clock.sleep(remaining)).await {
            Either::Left((output, _)) => Ok(output),
            Either::Right(_) => Err(RegionError::deadline_exceeded(description)),
        }
    }

    /// Returns a current snapshot of the region: at once under the leader lease, otherwise after a ReadIndex. If an
    /// election or merge is in progress, waits briefly for it, which is usually faster than a retry by the client.
    pub(super) async fn snapshot(&self) -> Result<RegionSnapshot, RegionError> {
        let store = &self.inner.store;
        let mut attempt = store.try_snapshot(&self.addressed_region);
        if let Some(Err(error)) = &attempt
            && error.is_passing()
        {
            let max_wait = self.deadline.since(self.inner.clock.now()).min(ELECTION_OR_MERGE_WAIT);
            let _wait = waits::begin(WaitEvent::Retry);
            let settled = store.settled(self.addressed_region.region);
            if let Either::Right(_) = select(settled, self.inner.clock.sleep(max_wait)).await {
                tracing::debug!(region = self.addressed_region.region.0, %error, "it does not settle");
            }
            attempt = store.try_snapshot(&self.addressed_region);
        }

        match attempt {
            Some(snapshot) => snapshot,
            None => {
                self.await_with_deadline(
                    WaitEvent::ReadIndex,
                    "asking the quorum",
                    store.snapshot(&self.addressed_region),
                )
                .await?
            }
        }
    }

    /// Fails if the region is known to have moved since the request's snapshot. Call it before a row lock is reported
    /// as missing: it may have been handed over, and the client must then ask the next leader.
    pub(super) fn refuse_if_moved(&self) -> Result<(), RegionError> {
        self.inner.store.try_snapshot(&self.addressed_region).transpose().map(drop)
    }
}

/// Checks that all keys lie in the region. A matching epoch only shows that the client knows the boundaries, not that
/// it has respected them.
pub(super) fn check_keys_in_region<'k>(
    region: &Region,
    keys: impl IntoIterator<Item = &'k [u8]>,
) -> Result<(), RegionError> {
    match keys.into_iter().find(|key| !region.range.contains(key)) {
        Some(outside) => Err(RegionError::key_not_in_region(outside, region)),
        None => Ok(()),
    }
}

pub(super) fn reply_with_body(body: Body) -> Reply {
    Reply { response: KvResponse { body: Some(body), ..KvResponse::default() }, chunk: None }
}
