//! Tells the check of new connections where the node believes its cluster's stores to be.

use std::sync::Weak;

use node::Node;
use platform::peer_check::{Peer, StoreAddresses};
use proto::StoreId;

/// A node's address book. It does not keep the node alive, which owns the connections that use it.
pub(crate) struct KnownAddresses(pub(crate) Weak<Node>);

impl StoreAddresses for KnownAddresses {
    fn stores_at(&self, address: &str) -> Vec<Peer> {
        self.0.upgrade().map(|node| node.stores_at(address)).unwrap_or_default()
    }

    fn has_address(&self, store: StoreId) -> bool {
        self.0.upgrade().is_some_and(|node| node.store_address(store).is_some())
    }
}
