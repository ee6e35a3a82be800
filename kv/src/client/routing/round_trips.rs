//! A count of requests to stores, for EXPLAIN ANALYZE.

use std::{collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;
use proto::RegionId;

/// Counts the requests to stores sent through handles from [`crate::Txn::counting`]. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct RoundTrips(Arc<Mutex<(usize, BTreeSet<RegionId>)>>);

impl RoundTrips {
    pub(crate) fn record_request(&self, region: RegionId) {
        let (requests, regions) = &mut *self.0.lock();
        *requests += 1;
        regions.insert(region);
    }

    /// Adds the requests and regions counted by `other` to this count.
    pub fn include(&self, other: &RoundTrips) {
        let (other_requests, other_regions) = other.0.lock().clone();
        let (requests, regions) = &mut *self.0.lock();
        *requests += other_requests;
        regions.extend(other_regions);
    }

    /// Requests to stores, the node's own store and retries included.
    pub fn requests(&self) -> usize {
        self.0.lock().0
    }

    /// How many regions were asked.
    pub fn regions(&self) -> usize {
        self.0.lock().1.len()
    }
}
