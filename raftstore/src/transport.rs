//! How messages reach other stores.

use proto::{StoreId, wire::RaftMessage};

use crate::snapshot::OutgoingSnapshot;

/// Sends Raft messages without blocking. It may lose, repeat and reorder them, which Raft tolerates. The messages of
/// one call travel as one batch, and one stream per pair of stores normally keeps the batches in order.
pub trait Transport: Send + Sync + 'static {
    /// Sends `messages` to a store.
    fn send(&self, to: StoreId, messages: Vec<RaftMessage>);
    /// Sends a snapshot, rate-limited and alongside other traffic, to [`crate::StoreHandle::receive_snapshot`] on its
    /// store. The transport reports the outcome with [`OutgoingSnapshot::finish`].
    fn send_snapshot(&self, snapshot: OutgoingSnapshot);
}
