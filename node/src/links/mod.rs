//! Watches the links to the other nodes, and routes around those that fail.
//!
//! ```text
//!   A ──╳── B      Each node pings all others directly. An answer lists the latencies of the peer's own links.
//!    ╲     ╱       If its link to B is down or slow, A connects to B through the peer with the best detour.
//!       C          C only copies bytes. So one mechanism carries all protocols, and TLS still runs from A to B.
//! ```
//!
//! A route has at most one relay. A store that cannot reach PD even so can commit nothing, and therefore gives its
//! leaderships to peers that can.
//!
//! Relays lie below the protocols, so neither Raft nor PD needs forwarding of its own. The price is that a change of
//! route breaks the calls in flight.

mod table;

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use async_trait::async_trait;
use kv::{Clock, Spawn};
use parking_lot::Mutex;
use proto::{
    ClusterId, StoreId,
    wire::{PingRequest, PingResponse},
};
use raftstore::StoreHandle;

pub use self::table::LinkStatus;
use self::table::{LinkTable, ROUND_INTERVAL};
use crate::{AddressBook, CallError, PdClient};

/// A node reaches PD if it has had an answer within this time, in which it sends two heartbeats.
const PD_SILENCE_MAX: Duration = Duration::from_secs(2);

/// The network under a [`LinkMonitor`].
#[async_trait]
pub trait LinkDriver: Send + Sync + 'static {
    /// Calls [`LinkMonitor::ping`] on the node at `address`, over the direct link. Gives up after a few seconds.
    async fn ping(&self, address: &str, request: PingRequest) -> Result<PingResponse, CallError>;
    /// Sends all other traffic for `address` through the node at `relay`, or directly if that is `None`. Calls in flight
    /// on the former route may be lost.
    fn set_relay(&self, address: &str, relay: Option<&str>);
    /// Closes all connections to `address`, because the store that they have reached is no longer the one meant.
    fn reconnect(&self, address: &str);
}

/// The cluster that a [`LinkMonitor`] watches.
pub(crate) struct MonitoredCluster {
    pub cluster: ClusterId,
    pub own_address: String,
    pub book: Arc<AddressBook>,
    pub pd: PdClient,
}

/// Measures a node's links, and sets its routes.
pub struct LinkMonitor {
    driver: Arc<dyn LinkDriver>,
    clock: Arc<dyn Clock>,
    table: Mutex<LinkTable>,
    cluster: OnceLock<ClusterId>,
    store: OnceLock<StoreHandle>,
}

impl LinkMonitor {
    /// Creates a monitor, which begins to ping when its node has found the cluster.
    pub fn new(driver: Arc<dyn LinkDriver>, clock: Arc<dyn Clock>) -> Arc<LinkMonitor> {
        let (table, cluster, store) = Default::default();
        Arc::new(LinkMonitor { driver, clock, table, cluster, store })
    }

    /// Answers another node's ping. The answer to a node of another cluster is empty.
    pub fn ping(&self, request: &PingRequest) -> PingResponse {
        if self.cluster.get() == Some(&ClusterId(request.cluster_id)) {
            self.table.lock().report(self.clock.now())
        } else {
            PingResponse::default()
        }
    }

    /// Returns the state of the link to each other store.
    pub fn statuses(&self) -> Vec<LinkStatus> {
        self.table.lock().statuses(self.clock.now())
    }

    /// Sets the store that is told when this node cannot reach PD.
    pub(crate) fn set_store(&self, store: StoreHandle) {
        self.store.get_or_init(|| store);
    }

    /// Pings the peers and updates the routes, until the node stops.
    pub(crate) async fn run(self: Arc<Self>, peers: MonitoredCluster, spawn: Arc<dyn Spawn>) {
        let cluster_id = self.cluster.get_or_init(|| peers.cluster).0;
        let mut relays = BTreeMap::new();
        let mut occupants = BTreeMap::new();
        let mut lacked_pd = false;
        loop {
            let with_address =
                |store| Some((store, peers.book.address(store).filter(|address| *address != peers.own_address)?));
            let addresses = BTreeMap::from_iter(peers.book.stores().into_iter().filter_map(with_address));
            for address in reassigned_addresses(&mut occupants, &addresses) {
                self.driver.reconnect(&address);
            }

            let now = self.clock.now();
            let reaches_pd = peers.pd.has_answered_within(PD_SILENCE_MAX);
            let (due, lacks_pd) = {
                let mut table = self.table.lock();
                let due = table.begin_pings(now, &Vec::from_iter(addresses.keys().copied()));
                table.update_routes(now);
                (due, table.update_pd_contact(now, reaches_pd))
            };

            for peer in due {
                let monitor = self.clone();
                let address = addresses[&peer].clone();
                spawn.spawn(Box::pin(async move {
                    let request = PingRequest { cluster_id, ..PingRequest::default() };
                    let answer = monitor.driver.ping(&address, request).await.ok();
                    monitor.table.lock().end_ping(monitor.clock.now(), peer, answer);
                }));
            }

            relays = self.apply_routes(&addresses, &relays);
            if let Some(store) = self.store.get()
                && std::mem::replace(&mut lacked_pd, lacks_pd) != lacks_pd
            {
                store.set_lacks_pd(lacks_pd);
            }
            self.clock.sleep(ROUND_INTERVAL).await;
        }
    }

    /// Tells the driver the routes that differ from `before`, and returns the current ones. Both maps hold the relay's
    /// address by that of the target.
    fn apply_routes(
        &self,
        addresses: &BTreeMap<StoreId, String>,
        before: &BTreeMap<String, String>,
    ) -> BTreeMap<String, String> {
        let route = |link: LinkStatus| Some((addresses.get(&link.peer)?.clone(), addresses.get(&link.relay?)?.clone()));
        let relays = BTreeMap::from_iter(self.statuses().into_iter().filter_map(route));

        for (address, relay) in relays.iter().filter(|(address, relay)| before.get(*address) != Some(*relay)) {
            tracing::warn!(address, relay, "the link to a peer is down or slow: another peer relays");
            self.driver.set_relay(address, Some(relay.as_str()));
        }
        for address in before.keys().filter(|address| !relays.contains_key(*address)) {
            tracing::info!(address, "the link to a peer is used directly again");
            self.driver.set_relay(address, None);
        }
        relays
    }
}

/// Returns the addresses that a store has left and another one has now. `occupants` keeps the last stores of each
/// address from one call to the next.
fn reassigned_addresses(
    occupants: &mut BTreeMap<String, Vec<StoreId>>,
    addresses: &BTreeMap<StoreId, String>,
) -> Vec<String> {
    let mut current = BTreeMap::<&String, Vec<StoreId>>::new();
    for (store, address) in addresses {
        current.entry(address).or_default().push(*store);
    }

    let mut reassigned = Vec::new();
    for (address, stores) in current {
        let former_stores = occupants.insert(address.clone(), stores.clone()).unwrap_or_default();
        if former_stores.iter().any(|store| !stores.contains(store)) {
            reassigned.push(address.clone());
        }
    }
    reassigned
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_reassigned_when_another_store_follows_its_last_one() {
        let mut occupants = BTreeMap::new();
        let mut step = |stores: &[(u64, &str)]| {
            let addresses = stores.iter().map(|(store, address)| (StoreId(*store), (*address).to_owned())).collect();
            reassigned_addresses(&mut occupants, &addresses)
        };

        assert!(step(&[(1, "a"), (2, "b")]).is_empty());
        assert!(step(&[(1, "c"), (2, "b")]).is_empty());
        assert_eq!(step(&[(1, "c"), (2, "a")]), ["a"]);
        assert!(step(&[(1, "c"), (2, "a")]).is_empty());
    }
}
