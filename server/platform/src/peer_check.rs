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

type Lookup = Box<dyn Fn(&str) -> Vec<Peer> + Send + Sync>;

/// The stores that a node expects at each address.
#[derive(Default)]
pub(crate) struct ExpectedPeers {
    lookup: OnceLock<Lookup>,
    /// The wrong store that each address has last led to, so that it is logged once and not at every attempt.
    wrong_peers: Mutex<HashMap<String, Peer>>,
}

impl ExpectedPeers {
    pub(crate) fn set(&self, lookup: Lookup) {
        self.lookup.get_or_init(|| lookup);
    }

    /// Returns the stores that may answer at `address`. If there are none, anybody may.
    pub(crate) fn at(&self, address: &str) -> Vec<Peer> {
        self.lookup.get().map(|lookup| lookup(address)).unwrap_or_default()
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

    #[tokio::test]
    async fn only_an_expected_store_of_the_same_cluster_passes() {
        let expected = ExpectedPeers::default();
        expected.set(Box::new(|_: &str| vec![(ClusterId(7), StoreId(2)), (ClusterId(7), StoreId(4))]));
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
}
