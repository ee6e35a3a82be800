//! Fetches timestamps for many callers in one request, and keeps spare ones from a distant PD.

use std::{sync::Arc, time::Duration};

use kv::{Clock, PdError};
use proto::{
    Timestamp,
    wire::{self, TimestampRequest, pd_request::Body, pd_response::Body as Out},
};
use raftstore::Instant;
use tokio::sync::oneshot;

use super::{Inner, PdClient, unexpected_response};

/// The number of extra timestamps that are prefetched with each timestamp request to a remote PD.
const SPARE_TIMESTAMPS: u32 = 32;

/// How long a prefetched timestamp may be used after it was requested: `SPARE_ROUND_TRIPS` times the duration of that
/// request, within these bounds. They are far shorter than the time for which GC retains old versions.
const SPARE_LIFETIME: std::ops::Range<Duration> = Duration::from_millis(50)..Duration::from_millis(800);
const SPARE_ROUND_TRIPS: u32 = 10;

/// Prefetched timestamps that last at least this long come from a distant PD. They are renewed before they expire,
/// until none has been wanted for `SPARE_IDLE_TIME`.
const MIN_RENEWED_LIFETIME: Duration = Duration::from_millis(200);
pub(super) const SPARE_IDLE_TIME: Duration = Duration::from_secs(30);

/// A caller starts another request for timestamps if the last one has been in flight for this long. Otherwise a
/// distant PD would cost it up to two round trips.
pub(super) const TIMESTAMP_REQUEST_GAP: Duration = Duration::from_millis(4);

/// Maximum number of concurrent requests for timestamps.
pub(super) const MAX_TIMESTAMP_REQUESTS: usize = 16;

/// The callers that wait for a timestamp. The next request serves all of them.
#[derive(Default)]
pub(super) struct TimestampQueue {
    pub(super) waiting: Vec<oneshot::Sender<Result<Timestamp, PdError>>>,
    /// The number of tasks that fetch timestamps, and when one last sent a request.
    pub(super) in_flight: usize,
    pub(super) last_request: Instant,
    /// The prefetched timestamps that remain from PD's last response, and the time at which they expire.
    pub(super) prefetched: (std::ops::Range<u64>, Instant),
    /// When to renew the prefetched timestamps; `None` if PD is near.
    pub(super) next_renewal: Option<Instant>,
    /// When the task that renews them ends; `None` if there is no such task.
    pub(super) renewals_end: Option<Instant>,
}

impl PdClient {
    /// Tells the next PD where this node's has stopped. Gives up when that would no longer shorten its wait.
    pub async fn hand_over_timestamps(self, handover: wire::TimestampHandover) {
        let deadline = self.inner.drivers.clock.now() + Duration::from_millis(pd::tso::WINDOW_MS);
        if let Err(error) = self.call(Body::TimestampHandover(handover), deadline).await {
            tracing::debug!(%error, "the next PD has not taken the handover");
        }
    }

    /// Fetches timestamps in batches until no caller is waiting. A short statement may start this task, so it does not
    /// register with the supervisor. A panic fails only its batch.
    pub(super) async fn fetch_timestamps(self) {
        loop {
            let waiters = {
                let mut queue = self.inner.timestamps.lock();
                let count = queue.waiting.len().min((pd::tso::MAX_COUNT - SPARE_TIMESTAMPS) as usize);
                if count == 0 {
                    queue.in_flight -= 1;
                    return;
                }
                queue.last_request = self.inner.drivers.clock.now();
                queue.waiting.drain(..count).collect::<Vec<_>>()
            };

            let request = self.request_timestamps(waiters.len() as u32);
            let supervisor = self.inner.drivers.spawn.supervisor();
            let answer = match kv::supervisor::contain_panic(supervisor, "timestamp requests", request).await {
                Ok(answer) => answer,
                Err(reason) => Err(PdError::Unavailable(format!("internal error: {reason}"))),
            };
            for (waiter, position) in waiters.into_iter().zip(1..) {
                // If a caller has stopped waiting, its timestamp simply stays unused.
                let _ = waiter.send(answer.clone().map(|before| Timestamp(before + position)));
            }
        }
    }

    /// Asks PD for `caller_count` consecutive timestamps, and returns the number before the first. The same request
    /// replaces the prefetched timestamps, with older ones than those.
    async fn request_timestamps(&self, caller_count: u32) -> Result<u64, PdError> {
        let count = caller_count + SPARE_TIMESTAMPS;
        let requested_at = self.inner.drivers.clock.now();
        let request = TimestampRequest { count, spare: SPARE_TIMESTAMPS };
        let first = match self.call(Body::Timestamp(request), self.deadline()).await? {
            Out::Timestamp(t) if t.count == count && t.last >= u64::from(count) => t.last - u64::from(count) + 1,
            _ => return Err(unexpected_response()),
        };

        let lifetime = self.inner.drivers.clock.now().since(requested_at) * SPARE_ROUND_TRIPS;
        let lifetime = lifetime.clamp(SPARE_LIFETIME.start, SPARE_LIFETIME.end);
        let mut queue = self.inner.timestamps.lock();
        let spares_end = first + u64::from(SPARE_TIMESTAMPS);
        if first >= queue.prefetched.0.end {
            queue.prefetched = (first..spares_end, requested_at + lifetime);
            queue.next_renewal = (lifetime >= MIN_RENEWED_LIFETIME).then(|| requested_at + lifetime / 2);
        }
        Ok(spares_end - 1)
    }
}

/// Renews the prefetched timestamps, so that a write after a pause need not wait for PD before it locks.
pub(super) async fn renew_spare_timestamps(client: std::sync::Weak<Inner>, clock: Arc<dyn Clock>) {
    while let Some(inner) = client.upgrade() {
        let pause = {
            let mut queue = inner.timestamps.lock();
            let now = clock.now();
            let Some(due) = queue.next_renewal.filter(|_| queue.renewals_end > Some(now)) else {
                queue.renewals_end = None;
                return;
            };
            if due <= now {
                queue.next_renewal = None;
            }
            due.since(now)
        };

        if pause.is_zero() {
            // Only a response schedules the next renewal, so a failure ends the task.
            let _ = PdClient { inner }.request_timestamps(1).await;
        } else {
            drop(inner);
            clock.sleep(pause).await;
        }
    }
}
