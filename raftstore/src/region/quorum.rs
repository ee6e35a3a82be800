//! Which followers a leader's next commit needs. `store::deferred_append` batches the appends for the others.

use proto::{Peer, PeerRole, StoreId};
use raft::{Progress, ProgressState};

use super::{Replica, membership};

impl Replica {
    /// The other voters with their progress, and how many of them a quorum needs.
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

    /// Returns whether the follower on `store` is spare, so that its appends may be delayed: voters of a lower `rank`
    /// form a quorum without it. No follower is spare during a region change.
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
