//! Bounds the load of a store: limits concurrent requests, and applies the write delays of `flow_control.rs`.

use std::{sync::atomic::Ordering, time::Duration};

use proto::{Timestamp, wire::RegionError};
use raftstore::debt::{FLOW_CONTROL_BACKOFF_MS, flow_control_error};

use super::flow_control::{LARGE_WRITE_BYTES, ThrottledWorkKind};
use crate::{
    Service,
    service::{request::RequestContext, state::SharedServiceState},
    waits::{self, WaitEvent},
};

/// The shortest delay that timers support. Shorter delays add up until they are applied to a later write.
const MIN_DELAY: Duration = Duration::from_millis(1);

impl Service {
    /// Milliseconds by which flow control has delayed writes since the start, summed over all writes.
    pub fn write_delay_ms(&self) -> u64 {
        self.inner.throttle.total_delay_ms.load(Ordering::Relaxed)
    }

    /// Returns the highest commit timestamp of the users' rows that this store has written since it started.
    pub fn newest_commit(&self) -> Timestamp {
        self.inner.max_written_commit_ts()
    }
}

impl SharedServiceState {
    fn max_written_commit_ts(&self) -> Timestamp {
        Timestamp(self.caches.max_written_commit_ts.load(Ordering::Relaxed))
    }

    /// Returns whether a transaction's bulk work must give way to others; see `FlowControl::must_pace_bulk_work`.
    pub(super) fn must_pace_bulk_work(&self, own_ts: u64) -> bool {
        self.throttle.flow_control.lock().must_pace_bulk_work(
            self.clock.now(),
            self.max_written_commit_ts(),
            Timestamp(own_ts),
        )
    }
}

impl RequestContext<'_> {
    /// Leaves the store to other transactions, after paced `work` on `keys` keys since `started_at`.
    pub(super) async fn pause_after_bulk_work(
        &self,
        work: ThrottledWorkKind,
        started_at: raftstore::Instant,
        keys: usize,
    ) {
        let now = self.inner.clock.now();
        let pause = self.inner.throttle.flow_control.lock().pause_duration_after_bulk_work(
            now,
            self.share,
            work,
            now.since(started_at),
            keys,
        );
        if pause >= MIN_DELAY {
            let _wait = waits::begin(WaitEvent::FlowControl);
            self.inner.clock.sleep(pause).await;
        }
    }

    /// Waits until `bytes` of new data may be written, or fails if the client must do the waiting. The commit that
    /// decides a transaction never waits, nor does a rollback, because they release locks.
    pub(super) async fn throttle_write(&self, bytes: usize) -> Result<(), RegionError> {
        let inner = self.inner;
        let region = self.addressed_region.region;
        let control = &inner.throttle.flow_control;
        // Any write is delayed while the state engines are behind. A large one also depends on how far replication lags.
        let debt = inner.store.region_debt(region);
        let replication = if bytes >= LARGE_WRITE_BYTES { inner.store.replication(region) } else { None };
        let delay = match replication {
            Some(log) => control.lock().large_write_delay(inner.clock.now(), self.share, bytes, debt, (region, log)),
            // A follower's own refusal tells the client who leads.
            None if debt.quorum > 0 && inner.store.replication(region).is_some() => {
                control.lock().small_write_delay(inner.clock.now(), self.share, bytes, debt.quorum)
            }
            None => return Ok(()),
        };

        let Some(delay) = delay else {
            inner.throttle.total_delay_ms.fetch_add(FLOW_CONTROL_BACKOFF_MS, Ordering::Relaxed);
            return Err(flow_control_error(region));
        };
        if delay >= MIN_DELAY {
            inner.throttle.total_delay_ms.fetch_add(delay.as_millis() as u64, Ordering::Relaxed);
            let _wait = waits::begin(WaitEvent::FlowControl);
            inner.clock.sleep(delay).await;
        }
        Ok(())
    }
}
