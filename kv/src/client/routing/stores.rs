//! What a client knows about the stores, from PD and from their responses.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use proto::{
    StoreId,
    wire::{self, StoreTime},
};
use raftstore::Instant;

use crate::concurrency::row_locks::MAX_DRIFT_PERCENT;

/// For each store, how many latest-version reads it had served when it last responded. Such reads have no timestamp, so
/// the store uses this count to order a commit after them (`newest.rs`).
pub(crate) type UntimestampedReadCounts = BTreeMap<StoreId, wire::NewestReads>;

/// The cluster's stores, and what each has last reported in its responses, for use in later prewrites and reads.
#[derive(Default)]
pub(crate) struct KnownStores {
    /// The ids of all stores, and the time at which they were requested from PD.
    pub(crate) ids: Mutex<Option<(Vec<StoreId>, Instant)>>,
    pub(crate) untimestamped_read_counts: Mutex<Arc<UntimestampedReadCounts>>,
    pub(crate) clock_readings: Mutex<StoreClockReadings>,
    /// When flow control last refused a write.
    pub(super) throttled_at: Mutex<Option<Instant>>,
}

/// An older reading of a store's clock is refreshed, because the allowance for drift would exceed a third of a lease.
pub(crate) const MAX_CLOCK_READING_AGE: Duration = Duration::from_secs(2);

/// The last reading of each store's monotonic clock, and the time of its arrival on this node's clock.
#[derive(Debug, Default)]
pub(crate) struct StoreClockReadings(pub(crate) BTreeMap<StoreId, (StoreTime, Instant)>);

impl StoreClockReadings {
    pub(crate) fn record(&mut self, store: StoreId, reading: StoreTime, arrival: Instant) {
        self.0.insert(store, (reading, arrival));
    }

    /// Returns a time that the store's clock has certainly reached when this node's clock shows `at`. Returns `None`
    /// without a reading from before `at`.
    pub(crate) fn min_store_time_at(&self, store: StoreId, at: Instant) -> Option<StoreTime> {
        let (reading, arrival) = self.0.get(&store).filter(|(_, arrival)| *arrival <= at)?;
        let elapsed_us = at.since(*arrival).as_micros() as u64 * (100 - MAX_DRIFT_PERCENT) / 100;
        Some(StoreTime { micros: reading.micros.saturating_add(elapsed_us), ..*reading })
    }
}
