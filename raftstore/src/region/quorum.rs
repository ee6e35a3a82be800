//! Determines which followers a leader needs for its next commit. `store::deferred_append` delays and batches the
//! appends for the other followers.

use proto::{Peer, PeerRole, StoreId};
use raft::{Progress, ProgressState};

use super::{Replica, membership};

impl Replica {
    /// Returns the voters other than this replica with their replication progress, and how many of them a quorum needs.
    fn voters_progress(&self) -> (impl Iterator<Item = (&Peer, &Progress)>, usize) {
        let voters = || self.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let others = voters().filter(|peer| peer.id != self.peer.id);
        (others.filter_map(|peer| Some((peer, self.node.raft.prs().get(peer.id.0)?))), voters().count() / 2)
    }

    /// Whether a quorum needs the acknowledgement of `index` that `from` has just sent.
    pub(super) fn needs_acknowledgement(&self, from: Peer, index: u64) -> bool {
        let (others, needed) = self.voters_progress();
        self.leads()
            && from.role == PeerRole::Voter
            && others.filter(|(_, progress)| progress.matched >= index).count() < needed
    }

    /// Returns whether appends to the follower on `store` may be delayed, because the quorum does not need it. That is
    /// so if the leader and the voters with a lower `rank` form a quorum, and no region change is in progress.
    pub(crate) fn is_spare(&self, store: StoreId, rank: impl Fn(StoreId) -> usize) -> bool {
        let is_steady = self.leads()
            && self.node.raft.lead_transferee.is_none()
            && !self.changes.any()
            && !membership::is_joint(&self.region);
        let replicates = |progress: &Progress| progress.state == ProgressState::Replicate;
        let own = self.region.peer_on(store).and_then(|peer| self.node.raft.prs().get(peer.id.0));
        let (others, needed) = self.voters_progress();
        is_steady
            && own.is_some_and(replicates)
            && others.filter(|(peer, progress)| replicates(progress) && rank(peer.store) < rank(store)).count()
                >= needed
    }
}
