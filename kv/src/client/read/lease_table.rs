//! The read leases that a client holds, and its demand for more. `leases.rs` reads under them.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use proto::{Epoch, LogIndex, RegionId};
use raftstore::Instant;

use crate::protocol::READ_LEASE_DURATION;

/// What each read adds to its table's demand, a leaky bucket that drains in real time. A slower read adds nothing.
const LEASE_DEMAND_ADDED_PER_READ: Duration = Duration::from_millis(READ_LEASE_DURATION.as_millis() as u64 / 2);

/// The demand above which the gateway asks for leases.
const MIN_DEMAND_TO_REQUEST_LEASE: Duration = Duration::from_millis(100);

/// The size of the bucket, which bridges the pauses between bursts of reads.
const LEASE_DEMAND_BUCKET_CAPACITY: Duration = Duration::from_secs(1);

/// The time between two requests for a lease. Other reads use the rest of the old lease while one renews it.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(READ_LEASE_DURATION.as_millis() as u64 * 4 / 5);

/// Maximum number of entries. Beyond it all are dropped, and those in demand return after a few reads.
const MAX_TRACKED_READ_LEASES: usize = 4096;

/// The keys that a lease covers: a region, its epoch, and a table.
pub(super) type LeasedRegionAndTable = (RegionId, Epoch, u64);

#[derive(Default)]
pub(super) struct ReadLeaseState {
    /// When the demand will have drained.
    demand_reaches_zero_at: Instant,
    next_request_at: Instant,
    /// The end and the read index of the last lease.
    pub(super) lease: Option<(Instant, LogIndex)>,
}

impl ReadLeaseState {
    pub(super) fn count_read(&mut self, start: Instant, now: Instant) {
        if now.since(start) < LEASE_DEMAND_ADDED_PER_READ {
            self.demand_reaches_zero_at = (self.demand_reaches_zero_at.max(now) + LEASE_DEMAND_ADDED_PER_READ)
                .min(now + LEASE_DEMAND_BUCKET_CAPACITY);
        }
    }

    /// Returns whether the read that begins at `now` is to ask for a lease.
    pub(super) fn claim_lease_request(&mut self, now: Instant) -> bool {
        let is_due =
            now >= self.next_request_at && self.demand_reaches_zero_at.since(now) > MIN_DEMAND_TO_REQUEST_LEASE;
        if is_due {
            self.next_request_at = now + RENEWAL_INTERVAL;
        }
        is_due
    }
}

/// A gateway's read leases, and its demand for them.
#[derive(Default)]
pub(in crate::client) struct ReadLeases(Mutex<BTreeMap<LeasedRegionAndTable, ReadLeaseState>>);

impl ReadLeases {
    pub(super) fn update_lease_state<T>(
        &self,
        scope: LeasedRegionAndTable,
        change: impl FnOnce(&mut ReadLeaseState) -> T,
    ) -> T {
        let mut entries = self.0.lock();
        if entries.len() >= MAX_TRACKED_READ_LEASES {
            entries.clear();
        }
        change(entries.entry(scope).or_default())
    }
}
