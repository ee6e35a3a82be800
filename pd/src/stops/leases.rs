//! The stores that were promised a stop.

use std::collections::BTreeMap;

use proto::{StoreId, wire::StoreState};

use crate::{ClockReading, Cluster};

/// How long a stop lease lasts without a renewal, in ms.
pub const LEASE_MS: u64 = 60_000;
/// The interval at which a stopping process renews its lease, in ms. Several renewals in a row may fail.
pub const RENEW_EVERY_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug)]
struct StopLease {
    /// The process that is to stop.
    boot_id: u64,
    /// On PD's monotonic clock.
    renewed_ms: u64,
}

/// The stop leases, of which each store has at most one.
#[derive(Clone, Debug, Default)]
pub struct StopLeases(BTreeMap<StoreId, StopLease>);

impl StopLeases {
    /// Takes or renews the lease for the store's process `boot_id`.
    pub fn grant(&mut self, now: ClockReading, store: StoreId, boot_id: u64) {
        self.0.insert(store, StopLease { boot_id, renewed_ms: now.monotonic_ms });
    }

    /// Ends the store's lease.
    pub fn end(&mut self, store: StoreId) {
        self.0.remove(&store);
    }

    /// Returns the boot id of the process for which the store has a lease.
    pub fn holder(&self, store: StoreId) -> Option<u64> {
        self.0.get(&store).map(|lease| lease.boot_id)
    }

    /// Returns whether the store has a lease. One that has expired counts until it is ended.
    pub fn is_promised(&self, store: StoreId) -> bool {
        self.0.contains_key(&store)
    }

    /// Returns the stores whose leases are due to end.
    pub fn due_to_end(&self, now: ClockReading, cluster: &Cluster) -> Vec<StoreId> {
        let is_due = |store: StoreId, lease: &StopLease| {
            let Some(record) = cluster.store(store) else { return true };
            let has_expired = now.monotonic_ms.saturating_sub(lease.renewed_ms) >= LEASE_MS;
            let is_gone = record.is_replaced() || record.state() == StoreState::Removed;
            has_expired || is_gone || (record.boot_id > lease.boot_id && is_back(now, cluster, store))
        };
        self.0.iter().filter(|(store, lease)| is_due(**store, lease)).map(|(store, _)| *store).collect()
    }
}

/// Returns whether the store reports, and all its voters are current.
fn is_back(now: ClockReading, cluster: &Cluster, store: StoreId) -> bool {
    cluster.is_live(now, store) && cluster.is_complete() && !super::lagging_stores(cluster).contains(&store)
}
