//! The row locks that outlast a region's leader: the lock leases that it hands over, and durable row locks.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::atomic::{AtomicBool, Ordering},
};

use parking_lot::{Mutex, RwLock};
use proto::{KeyRange, Region, RegionId, Term};
use raftstore::Instant;
use tokio::sync::Notify;

use crate::concurrency::{memory_locks::LeadershipPeriod, row_locks::LockScope};

/// Maximum number of handovers that a store remembers. A forgotten one costs its region a full grace period.
const MAX_LEASE_HANDOVERS: usize = 1024;

/// The time at which all leases end that other stores have granted on `range` before the leadership `scope`.
pub(super) struct LeaseHandover {
    pub(super) new_leadership: LockScope,
    pub(super) range: KeyRange,
    pub(super) leases_end: Instant,
}

/// The recent handovers of regions to this store.
#[derive(Default)]
pub(super) struct LockLeaseHandovers {
    recent_handovers: Mutex<VecDeque<LeaseHandover>>,
    pub(super) handover_arrived: Notify,
}

impl LockLeaseHandovers {
    pub(super) fn record(&self, handover: LeaseHandover) {
        let mut recent = self.recent_handovers.lock();
        recent.truncate(MAX_LEASE_HANDOVERS - 1);
        recent.push_front(handover);
        self.handover_arrived.notify_waiters();
    }

    pub(super) fn inherited_leases_expiry(&self, region: &Region, term: Term) -> Option<Instant> {
        let scope = LockScope { region: region.id, term };
        let is_match =
            |handover: &&LeaseHandover| handover.new_leadership == scope && handover.range.covers(&region.range);
        self.recent_handovers.lock().iter().find(is_match).map(|handover| handover.leases_end)
    }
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
