//! Determines which followers a leader needs for its next commit. `store::deferred_append` delays and batches the
//! appends for the other followers.

use proto::{Peer, PeerRole, StoreId};
use raft::{Progress, ProgressState};

use super::{Replica, membership};

impl Replica {
    /// Returns the other voters with their replication progress. Also returns how many of them, besides this replica,
    /// are needed for a quorum.
    fn voter_progress_and_acks_needed(&self) -> (impl Iterator<Item = (&Peer, &Progress)>, usize) {
        let voters = || self.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let others = voters().filter(|peer| peer.id != self.peer.id);
        let with_progress = others.filter_map(|peer| Some((peer, self.raw_node.raft.prs().get(peer.id.0)?)));
        (with_progress, voters().count() / 2)
    }

    /// Returns whether the acknowledgement of log `index` by the peer `from` helps to commit it, that is, whether
    /// `index` had no quorum yet.
    pub(super) fn is_ack_needed_for_quorum(&self, from: Peer, index: u64) -> bool {
        let (others, needed) = self.voter_progress_and_acks_needed();
        self.is_leader()
            && from.role == PeerRole::Voter
            && others.filter(|(_, progress)| progress.matched >= index).count() < needed
    }

    /// Sends the commit index to the follower on `store`, which would otherwise learn it with the next entry or
    /// heartbeat. Does nothing if the follower has confirmed that index, or is being probed.
    pub(crate) fn send_commit_index(&mut self, store: StoreId) {
        let Some(peer) = self.region.peer_on(store).filter(|peer| peer.id != self.peer.id) else { return };
        let committed = self.raw_node.raft.raft_log.committed;
        let is_behind =
            |progress: &Progress| progress.state == ProgressState::Replicate && progress.committed_index < committed;
        if self.is_leader() && self.raw_node.raft.prs().get(peer.id.0).is_some_and(is_behind) {
            self.raw_node.raft.send_append(peer.id.0);
        }
    }

    /// Returns whether appends to the follower on `store` may be delayed and batched. They may if the followers ranked
    /// before it (lower `rank`) already form a quorum with the leader. They are never delayed during a split, merge,
    /// membership change or leader transfer.
    pub(crate) fn can_defer_appends(&self, store: StoreId, rank: impl Fn(StoreId) -> usize) -> bool {
        let is_steady = self.is_leader()
            && self.raw_node.raft.lead_transferee.is_none()
            && !self.admin_changes.has_pending_change_or_transfer()
            && !membership::is_joint(&self.region);
        let is_replicating = |progress: &Progress| progress.state == ProgressState::Replicate;
        let progress = self.region.peer_on(store).and_then(|peer| self.raw_node.raft.prs().get(peer.id.0));
        if !is_steady || !progress.is_some_and(is_replicating) {
            return false;
        }

        let (others, needed) = self.voter_progress_and_acks_needed();
        let ranked_before =
            others.filter(|(peer, progress)| is_replicating(progress) && rank(peer.store) < rank(store));
        ranked_before.count() >= needed
    }
}
