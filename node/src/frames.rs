//! Raft traffic between stores: adds the sender's identity to outgoing messages, and checks it on incoming ones.

use std::sync::Arc;

use bytes::Bytes;
use proto::{
    ClusterId, StoreId,
    wire::{RaftFrame, RaftMessage, SnapshotHead},
};
use raftstore::{Transport, snapshot::OutgoingSnapshot};

use crate::{AddressBook, FrameSender, admission::OwnStamp};

/// The identity of the sending store.
#[derive(Clone, Debug)]
pub struct Sender {
    /// The id of the cluster that the sending store belongs to.
    pub cluster: ClusterId,
    /// The sending store's id.
    pub store: StoreId,
    /// The UUID of the store's data directory.
    pub uuid: Bytes,
    /// The sending process's boot id: a counter that grows with every start of the node.
    pub boot_id: u64,
    /// The sending process, and the generation of its data directory.
    pub stamp: Arc<OwnStamp>,
}

/// The `Transport` of `raftstore`: resolves store ids to addresses, and adds the sender's identity.
pub struct FrameTransport {
    sender: Sender,
    max_version: u32,
    book: Arc<AddressBook>,
    frames: Arc<dyn FrameSender>,
}

impl FrameTransport {
    /// Creates the transport of `sender`, whose build supports cluster versions up to `max_version`.
    pub fn new(sender: Sender, max_version: u32, book: Arc<AddressBook>, frames: Arc<dyn FrameSender>) -> Self {
        FrameTransport { sender, max_version, book, frames }
    }
}

impl Transport for FrameTransport {
    fn send(&self, to: StoreId, messages: Vec<RaftMessage>) {
        // Drop messages for a store without a known address. A store loses its address when its data directory is wiped
        // and a new store takes the address over.
        let Some(address) = self.book.address(to) else { return };

        let Sender { cluster, store, uuid, boot_id, stamp } = self.sender.clone();
        let frame = RaftFrame {
            cluster_id: cluster.0,
            from_store: store.0,
            from_uuid: uuid,
            to_store: to.0,
            messages,
            boot_id,
            max_version: self.max_version,
            stamp: Some(stamp.get()),
        };
        self.frames.send(&address, frame);
    }

    fn send_snapshot(&self, snapshot: OutgoingSnapshot) {
        let to = snapshot.to();
        let Some(address) = self.book.address(to) else {
            return snapshot.finish(Err(format!("nobody knows where {to} is")));
        };

        let Sender { cluster, store, uuid, boot_id, stamp } = self.sender.clone();
        let head = SnapshotHead {
            cluster_id: cluster.0,
            from_store: store.0,
            from_uuid: uuid,
            to_store: to.0,
            boot_id,
            message: Some(snapshot.message().clone()),
            stamp: Some(stamp.get()),
        };
        self.frames.send_snapshot(&address, head, snapshot);
    }
}

/// The cluster, sender and receiver named in an incoming batch of Raft messages or snapshot, before they are checked.
pub struct ClaimedRoute<'a> {
    cluster: u64,
    from: u64,
    uuid: &'a Bytes,
    to: u64,
}

impl<'a> From<&'a RaftFrame> for ClaimedRoute<'a> {
    fn from(frame: &'a RaftFrame) -> Self {
        ClaimedRoute { cluster: frame.cluster_id, from: frame.from_store, uuid: &frame.from_uuid, to: frame.to_store }
    }
}

impl<'a> From<&'a SnapshotHead> for ClaimedRoute<'a> {
    fn from(head: &'a SnapshotHead) -> Self {
        ClaimedRoute { cluster: head.cluster_id, from: head.from_store, uuid: &head.from_uuid, to: head.to_store }
    }
}

/// Returns the reason to refuse Raft traffic that names another cluster, another receiver or the wrong data directory.
pub fn refusal<'a>(me: &Sender, book: &AddressBook, route: impl Into<ClaimedRoute<'a>>) -> Option<String> {
    let ClaimedRoute { cluster, from, uuid, to } = route.into();
    if cluster != me.cluster.0 {
        return Some(format!("Raft frame of cluster {cluster:x}, this node belongs to {:x}", me.cluster.0));
    }
    if to != me.store.0 {
        return Some(format!("Raft frame for s{to}, this is {}: its directory is not here any more", me.store));
    }

    match book.uuid(StoreId(from)) {
        Some(known_uuid) if known_uuid != *uuid => Some(format!(
            "Raft frame from a data directory that is not the one of s{from}: it must join as a new store"
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proto::wire::Store;

    use super::*;

    #[test]
    fn frames_of_other_clusters_stores_and_directories_are_refused() {
        let uuid = |n: u8| Bytes::copy_from_slice(&[n; 16]);
        let me = Sender { cluster: ClusterId(7), store: StoreId(1), uuid: uuid(1), boot_id: 1, stamp: Arc::default() };
        let book = AddressBook::default();
        book.update(&[Store { id: 2, address: "n2:1".into(), uuid: uuid(2), ..Store::default() }]);
        let good = RaftFrame {
            cluster_id: 7,
            from_store: 2,
            from_uuid: uuid(2),
            to_store: 1,
            boot_id: 1,
            ..RaftFrame::default()
        };
        assert_eq!(refusal(&me, &book, &good), None);

        let refused = |frame: RaftFrame| refusal(&me, &book, &frame).expect("refused");
        assert!(refused(RaftFrame { cluster_id: 8, ..good.clone() }).contains("cluster 8"));
        assert!(refused(RaftFrame { to_store: 3, ..good.clone() }).contains("for s3"));
        assert!(refused(RaftFrame { from_uuid: uuid(9), ..good }).contains("new store"));
    }
}
