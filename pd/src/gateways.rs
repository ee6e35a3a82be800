//! Tracks which SQL gateways may still believe that they hold a catalog lease. PD needs to know that, because an
//! unreachable gateway's advisory locks may be released only once that gateway knows that its lease has expired. This
//! module does no I/O.
//!
//! This module measures leases on the monotonic clock, as the gateways do. PD's timestamps are unsuitable, because they
//! can jump forward when a node with a faster wall clock becomes PD. A new PD assumes that its predecessor granted
//! leases until the moment of the fail-over.
//!
//! PD need not wait for a lease to expire if the gateway's node has restarted since. The restarted node proves that the
//! old gateway is gone:
//!
//! - It holds the lock on the data directory, so the old process has exited.
//! - Every store has confirmed that it refuses the old process's requests, and has finished those in flight.
//!
//! Every lease request repeats this proof, because each new PD needs it. Once the gateways of all stores have a lease
//! from this PD and have sent the proof, no unknown gateway can still hold a lease from an earlier PD.
//!
//! Nor need PD wait for a gateway that has released its lease, as one does whose node stops in order.

use std::collections::{BTreeMap, BTreeSet};

use proto::StoreId;

use crate::catalog_lease::{LEASE_MS, MAX_GATEWAYS};

/// How long a SQL gateway may consider its catalog lease valid after requesting it, in ms. This is the lease duration
/// plus two seconds, which allow for long polling and clock drift.
const BELIEF_MS: u64 = LEASE_MS + 2_000;

/// Identifies one run of a store's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Process {
    /// The id of the store that the process runs; 0 if there is none.
    pub store: StoreId,
    /// A counter that grows with every start of the store.
    pub boot_id: u64,
}

#[derive(Clone, Copy, Debug)]
struct LastHeartbeat {
    at_ms: u64,
    process: Process,
    /// Whether the gateway has released its lease, or its process has ended and none of its requests can still be written.
    process_ended: bool,
}

/// Tracks when each SQL gateway last requested a catalog lease, to tell which gateways may still be alive.
#[derive(Clone, Debug, Default)]
pub struct Gateways {
    since_ms: u64,
    last_heartbeats: BTreeMap<u64, LastHeartbeat>,
    /// The stores on whose nodes no catalog lease from an earlier PD can be in use. The SQL gateway there has a lease
    /// from this PD, and has proved that the node's processes from before its last restart are gone.
    fenced_stores: BTreeSet<StoreId>,
    /// Whether `fenced_stores` contains all stores of the cluster. If so, no catalog lease from an earlier PD is still
    /// in use.
    all_stores_fenced: bool,
}

impl Gateways {
    /// Creates the state of a PD that became leader at `now_ms`.
    pub fn new(now_ms: u64) -> Self {
        Gateways { since_ms: now_ms, ..Gateways::default() }
    }

    /// Records a gateway's lease request. Returns `false` for a delayed request of a process that is known to have
    /// ended.
    pub fn hear(&mut self, gateway: u64, process: Process, now_ms: u64) -> bool {
        if self.last_heartbeats.len() >= MAX_GATEWAYS {
            self.last_heartbeats.retain(|_, heartbeat| now_ms.saturating_sub(heartbeat.at_ms) < BELIEF_MS);
        }
        let over = self.last_heartbeats.get(&gateway).is_some_and(|heartbeat| heartbeat.process_ended);
        if !over {
            self.last_heartbeats.insert(gateway, LastHeartbeat { at_ms: now_ms, process, process_ended: over });
        }
        !over
    }

    /// Records that a gateway has given up its lease for good.
    pub fn release(&mut self, gateway: u64, process: Process, now_ms: u64) {
        self.hear(gateway, process, now_ms);
        self.last_heartbeats.entry(gateway).and_modify(|heartbeat| heartbeat.process_ended = true);
    }

    /// Handles a node's restart, where `by` is its new process. Marks the SQL gateways of the node's earlier processes
    /// as ended, and returns the ids of those not marked before. Call it only once all stores reject their requests.
    pub fn outlived(&mut self, by: Process) -> Vec<u64> {
        let earlier =
            |heartbeat: &LastHeartbeat| heartbeat.process.store == by.store && heartbeat.process.boot_id < by.boot_id;
        let ended =
            self.last_heartbeats.iter_mut().filter(|(_, heartbeat)| earlier(heartbeat) && !heartbeat.process_ended);
        let over = |(gateway, heartbeat): (&u64, &mut LastHeartbeat)| {
            heartbeat.process_ended = true;
            *gateway
        };
        ended.map(over).collect()
    }

    /// Records that no catalog lease from an earlier PD can be in use on the node of `store`. Returns `true` when this
    /// first becomes true for all of the cluster's `stores`.
    pub fn mark_fenced(&mut self, store: StoreId, stores: impl IntoIterator<Item = StoreId>) -> bool {
        self.fenced_stores.insert(store);
        let all_stores_fenced = stores.into_iter().all(|store| self.fenced_stores.contains(&store));
        all_stores_fenced && !std::mem::replace(&mut self.all_stores_fenced, true)
    }

    /// Returns the store on the same node as the SQL gateway.
    pub fn store_of(&self, gateway: u64) -> Option<StoreId> {
        self.last_heartbeats.get(&gateway).map(|heartbeat| heartbeat.process.store)
    }

    /// Returns whether a SQL gateway may still believe that it holds a catalog lease. `false` means that the lease has
    /// expired by the gateway's own clock, or that the gateway's process has exited.
    pub fn is_alive(&self, gateway: u64, now_ms: u64) -> bool {
        let heartbeat = self.last_heartbeats.get(&gateway);
        let since = if self.all_stores_fenced { None } else { Some(self.since_ms) };
        let last = heartbeat.map(|heartbeat| heartbeat.at_ms).max(since);
        !heartbeat.is_some_and(|heartbeat| heartbeat.process_ended)
            && last.is_some_and(|last| now_ms.saturating_sub(last) < BELIEF_MS)
    }

    /// Returns the ids of the SQL gateways that may still believe that they hold a catalog lease. Shortly after a PD
    /// fail-over, the list includes id 0 as a placeholder for gateways that only the previous PD knew.
    pub fn alive(&self, now_ms: u64) -> Vec<u64> {
        let older = (!self.all_stores_fenced && now_ms.saturating_sub(self.since_ms) < BELIEF_MS).then_some(0);
        let believes =
            |heartbeat: &LastHeartbeat| !heartbeat.process_ended && now_ms.saturating_sub(heartbeat.at_ms) < BELIEF_MS;
        let live_gateways = self.last_heartbeats.iter().filter(|(_, heartbeat)| believes(heartbeat));
        older.into_iter().chain(live_gateways.map(|(gateway, _)| *gateway)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(store: u64, boot_id: u64) -> Process {
        Process { store: StoreId(store), boot_id }
    }

    #[test]
    fn a_gateway_is_alive_as_long_as_any_lease_of_it_may_run() {
        let mut gateways = Gateways::new(1_000);
        assert!(gateways.is_alive(7, 1_000 + BELIEF_MS - 1), "an older PD may have granted one");
        assert!(!gateways.is_alive(7, 1_000 + BELIEF_MS));
        gateways.hear(7, process(1, 1), 5_000);
        assert!(gateways.is_alive(7, 5_000 + BELIEF_MS - 1) && !gateways.is_alive(8, 5_000 + BELIEF_MS - 1));
        assert!(!gateways.is_alive(7, 5_000 + BELIEF_MS));
        assert_eq!(gateways.alive(5_000), [0, 7], "an older PD may have granted one to somebody else");
        assert_eq!(gateways.alive(1_000 + BELIEF_MS), [7]);
        assert_eq!(gateways.alive(5_000 + BELIEF_MS), Vec::<u64>::new());
    }

    #[test]
    fn one_that_was_outlived_is_over_at_once() {
        let mut gateways = Gateways::new(1_000);
        gateways.hear(7, process(1, 1), 2_000);
        gateways.hear(8, process(2, 1), 2_000);
        gateways.hear(9, process(1, 2), 2_500);
        assert!(gateways.is_alive(7, 2_500), "a later process runs, but what this one sent may still be written");
        assert_eq!(gateways.outlived(process(1, 2)), [7]);
        assert_eq!(gateways.outlived(process(1, 2)), Vec::<u64>::new(), "that is no news");
        assert!(!gateways.hear(7, process(1, 1), 2_600) && !gateways.is_alive(7, 2_600), "a late request");
        assert_eq!(gateways.alive(2_600), [0, 8, 9]);
    }

    #[test]
    fn when_all_stores_are_known_nobody_else_can_hold_an_older_lease() {
        let mut gateways = Gateways::new(1_000);
        let stores = [1, 2].map(StoreId);
        gateways.hear(7, process(1, 1), 1_100);
        assert!(!gateways.mark_fenced(StoreId(1), stores) && gateways.is_alive(8, 1_100));
        gateways.hear(9, process(2, 4), 1_200);
        assert!(gateways.mark_fenced(StoreId(2), stores) && !gateways.mark_fenced(StoreId(2), stores));
        assert!(!gateways.is_alive(8, 1_200) && gateways.is_alive(9, 1_200));
        assert_eq!(gateways.alive(1_200), [7, 9]);
    }
}
