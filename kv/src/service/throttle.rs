//! Makes writes wait before they take their latches: the driver of `flow_control.rs`.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::Mutex;

use super::{Call, Service};
use crate::flow_control::{FlowControl, LARGE_WRITE_BYTES};

/// Timers cannot wait less. A shorter delay stays in its queue, and a later write pays it.
const LEAST_DELAY: Duration = Duration::from_millis(1);

/// The flow control of a store, and what it has cost.
#[derive(Default)]
pub(super) struct Throttle {
    control: Mutex<FlowControl>,
    delayed_ms: AtomicU64,
}

impl Service {
    /// Milliseconds by which flow control has delayed writes since the start, summed over all writes.
    pub fn write_delay_ms(&self) -> u64 {
        self.inner.throttle.delayed_ms.load(Ordering::Relaxed)
    }
}

impl Call<'_> {
    /// Waits until new data of so many bytes may be written. Commits and rollbacks never wait, because they end locks.
    pub(super) async fn throttle(&self, bytes: usize) {
        let (inner, region) = (self.inner, self.target.region);
        let (control, debt) = (&inner.throttle.control, inner.store.compaction_debt());
        let delay = match (bytes >= LARGE_WRITE_BYTES).then(|| inner.store.replication(region)).flatten() {
            Some(log) => control.lock().delay_large(inner.clock.now(), bytes, debt, (region, log)),
            None if debt > 0 => control.lock().delay_small(inner.clock.now(), bytes, debt),
            None => return,
        };
        if delay >= LEAST_DELAY {
            inner.throttle.delayed_ms.fetch_add(delay.as_millis() as u64, Ordering::Relaxed);
            inner.clock.sleep(delay).await;
        }
    }
}
