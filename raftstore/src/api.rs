//! The request, response and error types of a store's public API.

use std::sync::Arc;

use bytes::Bytes;
use proto::{Epoch, LogIndex, Peer, PeerId, Region, RegionId, Term, wire::RegionError};

use crate::engine::Snapshot;

/// The region that a request addresses, as the caller knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    /// The id of the region that the request is for.
    pub region: RegionId,
    /// The expected epoch. If the region has another one, the request fails with `EpochMismatch`.
    pub epoch: Epoch,
    /// If set, the request succeeds only if this store leads the region in exactly this term.
    pub term: Option<Term>,
}

/// A linearizable snapshot of a region: it shows the region's state at some instant between the request and its answer.
#[derive(Clone)]
pub struct RegionSnapshot {
    /// The engine snapshot. It covers the whole store, so the reader must stay inside the region's range.
    pub engine: Arc<dyn Snapshot>,
    /// The region's metadata at the time of the snapshot.
    pub region: Arc<Region>,
    /// The term in which this store leads the region.
    pub term: Term,
    /// The snapshot includes at least the entries up to this index.
    pub applied: LogIndex,
}

/// The error of a proposal: it either certainly failed, or its outcome is unknown.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ProposeError {
    /// The proposal was not applied and never will be, so it is safe to retry.
    #[error(transparent)]
    Region(#[from] RegionError),
    /// The proposal may have been applied, or may still be: leadership was lost or the deadline passed meanwhile.
    #[error("the outcome of the proposal is unknown: {0}")]
    Unknown(String),
}

/// One change of a region's membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerChange {
    /// Adds a peer that starts to receive the log. It needs an unused id, a store that has no peer of the region, and
    /// the role [`proto::PeerRole::Learner`].
    AddLearner(Peer),
    /// A learner that has caught up becomes a voter.
    Promote(PeerId),
    /// A voter becomes a learner.
    Demote(PeerId),
    /// Removes a peer, whose replica then destroys itself.
    Remove(PeerId),
}

/// A region to create by a split. It covers the keys from `start` to the next new region's start or the parent's end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewRegion {
    /// The new region's first key.
    pub start: Bytes,
    /// The new region's id, which must be unused.
    pub id: RegionId,
    /// Unused peer ids, in the order of the parent's peers. The new peers get the same stores and roles.
    pub peers: Vec<PeerId>,
}

/// Why a split, merge, membership change or leader transfer did not report success.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum AdminError {
    /// The change was not made: another store leads the region, or the caller's epoch is outdated.
    #[error(transparent)]
    Region(#[from] RegionError),
    /// The change was refused for this reason. A retry can succeed only once the reason is gone.
    #[error("{0}")]
    Refused(String),
    /// The change may have been made, wholly or in part. Check the region's metadata.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

/// A peer's replication progress, as the leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerProgress {
    /// The peer's id.
    pub peer: PeerId,
    /// The peer's log matches the leader's up to this index.
    pub matched: LogIndex,
    /// Whether the peer responded within the last election timeout. Always true for the leader, and in hibernation.
    pub active: bool,
    /// Whether the peer is waiting for a snapshot or receiving one.
    pub needs_snapshot: bool,
}
