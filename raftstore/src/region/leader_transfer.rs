//! Leader transfer to a chosen peer.
//!
//! ```text
//!   asked ──► the peer catches up, writes continue ──────► Raft's transfer: no proposals, TimeoutNow, no lease
//!                │ too slow: refused                           │ another leader is seen: done
//!                                                              │ an election timeout passed: refused, still leading
//! ```
//!
//! Raft's transfer starts only when the peer has nearly caught up, so that proposals are blocked for only a round trip
//! or two. The lease ends when TimeoutNow is sent, and not before.
//!
//! A leader also transfers leadership on its own if it has become a learner, or its store cannot write.

use proto::{PeerId, PeerRole, StoreId};
use tracing::{debug, info};

use super::Replica;
use crate::{api::PeerProgress, clock::Instant, config::Planted, effect::RequestId};

/// A leader transfer starts only once the new leader lags by at most this many log entries.
pub(super) const MAX_TRANSFEREE_LAG_ENTRIES: u64 = 128;

/// A leader transfer that a caller waits for.
#[derive(Debug)]
pub(super) struct PendingLeaderTransfer {
    pub(super) request_id: RequestId,
    pub(super) transferee: PeerId,
    pub(super) transferee_store: StoreId,
    /// The ticks until the current stage times out.
    pub(super) ticks_left: u32,
    pub(super) stage: LeaderTransferStage,
}

/// The stage of a leader transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaderTransferStage {
    /// Waiting for the target peer to catch up.
    CatchingUp,
    /// raft-rs is executing the transfer.
    HandedToRaft,
    /// This replica has stepped down and waits to learn the new leader.
    Resigned,
}

impl Replica {
    /// Picks the next leader: a responsive, caught-up voter on a store that `may_lead` accepts. The choice varies with
    /// the region id, so that this store's leaders do not all move to the same store.
    fn pick_transferee(&self, now: Instant, may_lead: impl Fn(StoreId) -> bool) -> Option<PeerId> {
        let last = self.raw_node.raft.raft_log.last_index();
        let is_caught_up = |p: &PeerProgress| p.active && last - p.matched.0 <= MAX_TRANSFEREE_LAG_ENTRIES;
        let is_eligible = |p: &PeerProgress| self.other_voters().any(|peer| peer.id == p.peer && may_lead(peer.store));
        let candidates: Vec<_> =
            self.peer_progress(now).into_iter().filter(|p| is_caught_up(p) && is_eligible(p)).collect();
        candidates.get(self.region.id.0 as usize % candidates.len().max(1)).map(|p| p.peer)
    }

    fn other_voters(&self) -> impl Iterator<Item = &proto::Peer> {
        self.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter && peer.id != self.peer.id)
    }

    /// Transfers the leadership to a voter if this leader is a learner, which happens when it is elected during its own
    /// demotion. A learner must not stay leader, because it could not campaign again after losing its quorum.
    pub(super) fn transfer_leader_if_learner(&mut self, now: Instant) {
        let is_learner = self.is_leader() && self.peer.role == PeerRole::Learner;
        if !is_learner || self.raw_node.raft.lead_transferee.is_some() || self.admin_changes.has_pending_region_change()
        {
            return;
        }

        if let Some(transferee) = self.pick_transferee(now, |_| true) {
            info!(region = self.region.id.0, peer = self.peer.id.0, to = transferee.0, "a learner that leads resigns");
            self.raw_node.transfer_leader(transferee.0);
        }
    }

    /// Starts to transfer the leadership away, because this store is not fit to lead. `may_lead` tells which stores
    /// are fit to lead. Returns whether it took any action.
    pub(crate) fn resign_leadership(&mut self, now: Instant, may_lead: impl Fn(StoreId) -> bool) -> bool {
        if self.raw_node.raft.lead_transferee.is_some() || self.config.has_planted_bug(Planted::LeadOnFullDisk) {
            return false;
        }

        // A replica that can read its data hands over to none that cannot.
        let damaged_stores = if self.needs_repair() { Vec::new() } else { self.stores_needing_repair() };
        let may_lead = |store: StoreId| may_lead(store) && !damaged_stores.contains(&store);

        if self.is_hibernating() {
            // Leave hibernation first: only the peers' responses show which of them are caught up.
            let wakes = self.other_voters().any(|peer| may_lead(peer.store));
            if wakes {
                self.wake();
            }
            return wakes;
        }

        let Some(transferee) = self.pick_transferee(now, may_lead) else { return false };
        debug!(
            region = self.region.id.0,
            peer = self.peer.id.0,
            to = transferee.0,
            "a leader whose store can't write resigns"
        );
        self.raw_node.transfer_leader(transferee.0);
        true
    }

    /// Postpones this replica's campaign, because its store is not fit to lead. If no other voter has won after
    /// one more election timeout, it campaigns anyway, so that the region can at least be read.
    pub(super) fn postpone_campaign(&mut self) {
        let may_postpone = !self.is_leader() && !self.is_sole_voter();
        let raft = &mut self.raw_node.raft;
        let due = may_postpone && raft.election_elapsed + 1 >= raft.randomized_election_timeout();
        if self.election.should_postpone_campaign(due) {
            // Take back the tick that would make the timer expire.
            raft.election_elapsed = raft.election_elapsed.saturating_sub(1);
        }
    }
}
