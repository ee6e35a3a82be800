//! The published state of a replica, for lease reads, PD and administrators.

use std::{fmt, sync::Arc};

use proto::{Peer, Region, Term, wire::RegionError};
use raft::StateRole;

use crate::clock::Instant;

/// A replica's Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The replica accepts entries from the leader, or waits for a leader to be elected.
    Follower,
    /// The replica runs a pre-vote, to learn whether it could be elected.
    PreCandidate,
    /// The replica requests votes in an election.
    Candidate,
    /// The replica leads the region.
    Leader,
}

impl From<StateRole> for Role {
    fn from(role: StateRole) -> Self {
        match role {
            StateRole::Follower => Role::Follower,
            StateRole::PreCandidate => Role::PreCandidate,
            StateRole::Candidate => Role::Candidate,
            StateRole::Leader => Role::Leader,
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Follower => "follower",
            Role::PreCandidate => "pre-candidate",
            Role::Candidate => "candidate",
            Role::Leader => "leader",
        })
    }
}

/// A replica's state, as published after each batch of events.
#[derive(Clone, Debug, PartialEq)]
pub struct ReplicaView {
    /// The region's metadata: key range, epoch and peers.
    pub region: Arc<Region>,
    /// The regions that this region's last split created, as of that split. They are included in EpochMismatch errors,
    /// so that callers can update their routes.
    pub split_off: Arc<[Arc<Region>]>,
    /// The region's peer on this store.
    pub peer: Peer,
    /// The replica's Raft role.
    pub role: Role,
    /// The replica's current term.
    pub term: Term,
    /// The leader, as far as the replica knows.
    pub leader: Option<Peer>,
    /// Whether the replica is the leader and has applied an entry of its own term. It has then also applied everything
    /// that earlier leaders committed.
    pub serves: bool,
    /// Whether the region is being merged into a neighbour, and serves no requests until that commits or rolls back.
    pub merging: bool,
    /// Whether this region is known to have been merged into a neighbour. Its replica still exists, because the
    /// neighbour's replica on this store has not applied the merge yet.
    pub merged_away: bool,
    /// The end of the leader lease, if there is one. Until then only this store serves current reads of the region.
    pub lease_until: Option<Instant>,
    /// Whether the replica hibernates, and so neither ticks nor sends messages.
    pub asleep: bool,
    /// A counter that is incremented when a snapshot installation starts and again when it ends. It is odd during an
    /// installation.
    pub restorations: u64,
    /// Whether the replica stepped down as leader because no quorum responded, and knows of no other leader.
    pub lost_quorum: bool,
}

impl ReplicaView {
    /// Returns an EpochMismatch error with the current region and the regions last split off it.
    pub fn epoch_mismatch(&self) -> RegionError {
        epoch_mismatch_error(&self.region, &self.split_off)
    }
}

pub(crate) fn epoch_mismatch_error(region: &Region, split_off: &[Arc<Region>]) -> RegionError {
    let all: Vec<&Region> = std::iter::once(region).chain(split_off.iter().map(|r| &**r)).collect();
    RegionError::epoch_mismatch(&all)
}
