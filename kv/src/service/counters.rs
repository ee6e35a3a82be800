//! What a store counts: its running requests, its delays and lock waits, and the reads that need no leader.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
};

use parking_lot::Mutex;
use proto::RegionId;
use raftstore::Instant;

use super::write::flow_control::FlowControl;

/// Maximum number of concurrent requests. Further ones are refused, so that they wait at the client and not in this
/// store's memory.
const MAX_CONCURRENT_REQUESTS: usize = 10_000;

/// A store's count of running requests, and its flow control.
#[derive(Default)]
pub(super) struct WriteThrottle {
    pub(super) flow_control: Mutex<FlowControl>,
    pub(super) total_delay_ms: AtomicU64,
    running_requests: AtomicUsize,
}

impl WriteThrottle {
    /// Returns a permit, or `None` if too many requests are running.
    pub(super) fn admit(&self) -> Option<RequestPermit<'_>> {
        let running_count = self.running_requests.fetch_add(1, Ordering::Relaxed);
        // The permit exists even for a refused request, so that dropping it takes the count back.
        let permit = RequestPermit(&self.running_requests);
        (running_count < MAX_CONCURRENT_REQUESTS).then_some(permit)
    }
}

/// A permit for one of the `MAX_CONCURRENT_REQUESTS` concurrent requests.
pub(super) struct RequestPermit<'a>(&'a AtomicUsize);

impl Drop for RequestPermit<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Counts of the waits in this store's lock queues since its start.
#[derive(Debug, Default)]
pub struct LockWaitCounts {
    /// The number of waits that ended with the lock being granted.
    pub granted: AtomicU64,
    /// Waits that ended because the waiter was the victim of a deadlock.
    pub deadlocks: AtomicU64,
    /// The total time spent in row lock waits, in microseconds.
    pub waited_us: AtomicU64,
}

/// Counts the outcomes of follower reads since the store started.
#[derive(Debug, Default)]
pub struct FollowerReads {
    /// Reads served without the leader.
    pub served: AtomicU64,
    /// Reads not served because this replica was not known to have caught up.
    pub behind: AtomicU64,
    /// Reads not served because a lock blocked them.
    pub locked: AtomicU64,
    /// Latest-version reads served under a read lease. The other counters leave them out.
    pub under_lease: AtomicU64,
    /// The replicas that were too slow to apply a read index, and until when reads do not wait for them.
    pub(super) lagging_until_by_region: Mutex<BTreeMap<RegionId, Instant>>,
}

/// Counts the reads that the row cache has answered without a request, since the store started.
#[derive(Debug, Default)]
pub struct CachedReadCounts {
    /// Reads by keys and scans, in regions that this store leads.
    pub leader_reads: AtomicU64,
    /// Reads by keys, as a follower.
    pub follower_gets: AtomicU64,
    /// Scans, as a follower.
    pub follower_scans: AtomicU64,
}
