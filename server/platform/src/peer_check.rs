//! Checks that a new connection has reached the store that its caller means.
//!
//! ```text
//!   caller ── MARKER, the connection's own marker or GRPC, TLS handshake, preface ──► callee
//!          ◄── preface, cluster id (u64), store id (u64) ────────────────────────────
//! ```
//!
//! A name may still resolve to an IP address that another node has got since, and a wildcard certificate does not tell
//! the two apart. The caller then closes the connection before it has sent a request. Its next attempt resolves the
//! name again.
//!
//! A store of the caller's cluster for which it has no address is no sign of such a fault. It has replaced the store
//! that the caller remembers, and a new node remembers only the founders. That connection is closed too, but without a
//! warning: PD soon tells the caller of the store.

use std::{collections::HashMap, fmt, io, sync::OnceLock};

use parking_lot::Mutex;
use proto::{ClusterId, StoreId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::socket::{Socket, exchange_preface};

/// The first byte of a connection whose callee must say who it is. Neither TLS nor HTTP/2 begins with it.
pub const MARKER: u8 = 0xF3;
/// The byte after [`MARKER`] on a gRPC connection, which has no marker of its own.
pub const GRPC: u8 = 0;

/// A store, and the cluster that it belongs to.
pub type Peer = (ClusterId, StoreId);

/// What a node knows of the addresses of its cluster's stores.
pub trait StoreAddresses: Send + Sync {
    /// Returns the stores at `address`.
    fn stores_at(&self, address: &str) -> Vec<Peer>;

    /// Returns whether the address of `store` is known.
    fn has_address(&self, store: StoreId) -> bool;
}

/// The stores that a node expects at each address.
#[derive(Default)]
pub(crate) struct ExpectedPeers {
    addresses: OnceLock<Box<dyn StoreAddresses>>,
    /// The wrong store that each address has last led to, so that it is logged once and not at every attempt.
    wrong_peers: Mutex<HashMap<String, Peer>>,
}

impl ExpectedPeers {
    pub(crate) fn set(&self, addresses: Box<dyn StoreAddresses>) {
        self.addresses.get_or_init(|| addresses);
    }

    /// Returns the stores that may answer at `address`. If there are none, anybody may.
    pub(crate) fn at(&self, address: &str) -> Vec<Peer> {
        self.addresses.get().map(|addresses| addresses.stores_at(address)).unwrap_or_default()
    }

    /// Returns whether a store that has answered at `address` may have replaced those that are expected there.
    fn may_be_successor(&self, address: &str, (cluster, store): Peer) -> bool {
        let is_of_own_cluster = self.at(address).iter().any(|(own_cluster, _)| *own_cluster == cluster);
        is_of_own_cluster && self.addresses.get().is_some_and(|addresses| !addresses.has_address(store))
    }

    /// Reads the callee's introduction, and fails unless that store is expected at `address`.
    pub(crate) async fn verify<S: Socket>(&self, socket: &mut S, address: &str) -> io::Result<()> {
        exchange_preface(socket).await?;
        let cluster = ClusterId(socket.read_u64().await?);
        let store = StoreId(socket.read_u64().await?);
        if self.at(address).contains(&(cluster, store)) {
            self.wrong_peers.lock().remove(address);
            return Ok(());
        }
        if store.0 == 0 {
            return Err(io::Error::other("the node at this address runs no store yet"));
        }
        if self.may_be_successor(address, (cluster, store)) {
            return Err(io::Error::other(format!("the address leads to {store}, which this node does not know yet")));
        }

        let reason = format!("the address leads to the wrong store: {store} of cluster {:x}", cluster.0);
        let former_peer = self.wrong_peers.lock().insert(address.to_owned(), (cluster, store));
        if former_peer != Some((cluster, store)) {
            tracing::warn!(address, reason, "a connection is closed, and its name is resolved again");
        }
        Err(io::Error::other(reason))
    }
}

impl fmt::Debug for ExpectedPeers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ExpectedPeers")
    }
}

/// Tells the caller which store it has reached, after the TLS handshake. `own_store` is `None` until the store runs.
pub async fn introduce<S: Socket>(socket: &mut S, own_store: Option<Peer>) -> io::Result<()> {
    exchange_preface(socket).await?;
    let (cluster, store) = own_store.unwrap_or((ClusterId(0), StoreId(0)));
    socket.write_all(&[cluster.0.to_be_bytes(), store.0.to_be_bytes()].concat()).await?;
    socket.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores 2 and 4 of cluster 7 are at the address that is called, and the stores 1 and 3 elsewhere.
    struct FourStores;

    impl StoreAddresses for FourStores {
        fn stores_at(&self, _: &str) -> Vec<Peer> {
            vec![(ClusterId(7), StoreId(2)), (ClusterId(7), StoreId(4))]
        }

        fn has_address(&self, store: StoreId) -> bool {
            store.0 <= 4
        }
    }

    #[tokio::test]
    async fn only_an_expected_store_of_the_same_cluster_passes() {
        let expected = ExpectedPeers::default();
        expected.set(Box::new(FourStores));
        for (callee, passes) in [
            (Some((ClusterId(7), StoreId(2))), true),
            (Some((ClusterId(7), StoreId(4))), true),
            (Some((ClusterId(7), StoreId(1))), false),
            (Some((ClusterId(8), StoreId(2))), false),
            (None, false),
        ] {
            let (mut near, mut far) = tokio::io::duplex(64);
            let (verdict, introduction) = tokio::join!(expected.verify(&mut near, "n:1"), introduce(&mut far, callee));
            introduction.unwrap();
            assert_eq!(verdict.is_ok(), passes, "{callee:?}");
        }
    }

    #[tokio::test]
    async fn an_unknown_store_of_the_same_cluster_is_refused_but_not_reported() {
        for (cluster, store, is_reported) in [(7, 5, false), (7, 3, true), (8, 5, true)] {
            let expected = ExpectedPeers::default();
            expected.set(Box::new(FourStores));
            let callee = Some((ClusterId(cluster), StoreId(store)));

            let (mut near, mut far) = tokio::io::duplex(64);
            let (verdict, introduction) = tokio::join!(expected.verify(&mut near, "n:1"), introduce(&mut far, callee));
            introduction.unwrap();
            assert!(verdict.is_err(), "{callee:?}");
            assert_eq!(expected.wrong_peers.lock().contains_key("n:1"), is_reported, "{callee:?}");
        }
    }
}
