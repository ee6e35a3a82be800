//! The row locks that outlast a region's leader: those that it hands over, and durable ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, Ordering},
};

use parking_lot::{Mutex, RwLock};
use proto::RegionId;
use tokio::sync::Notify;

use crate::concurrency::{memory_locks::LeadershipPeriod, row_locks::GracePeriods};

/// The handovers of row locks to and from a store.
#[derive(Default)]
pub(super) struct Handovers {
    /// Whoever changes them reads the clock under this mutex, and whoever waits reads it before. So a request that has
    /// seen a grace period end cannot miss a change that was in time.
    pub(super) grace_periods: Mutex<GracePeriods>,
    pub(super) grace_shortened: Notify,
    /// The regions whose keys this store is about to give away, or whose locks it has yet to deliver.
    pub(super) moving_regions: Mutex<BTreeSet<RegionId>>,
}

/// The regions of a store that may have durable row locks.
#[derive(Default)]
pub(in crate::service) struct DurableLockRegions {
    regions: RwLock<BTreeSet<RegionId>>,
    /// Whether `regions` has any. It usually has none, which lets requests skip its lock.
    has_regions: AtomicBool,
    /// The period in which each region's locks were last scanned.
    pub(super) scanned_leadership_by_region: RwLock<BTreeMap<RegionId, LeadershipPeriod>>,
}

impl DurableLockRegions {
    /// Records that `region` has a durable row lock, or is about to get one.
    pub(in crate::service) fn insert(&self, region: RegionId) {
        self.regions.write().insert(region);
        self.has_regions.store(true, Ordering::SeqCst);
    }

    pub(super) fn contains(&self, region: RegionId) -> bool {
        self.has_regions.load(Ordering::SeqCst) && self.regions.read().contains(&region)
    }
}
