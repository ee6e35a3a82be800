//! Handles messages between replicas that disagree on the membership, and lets a removed replica learn of its removal.
//!
//! ```text
//!   the sender is            its message is              result
//!   a member                 anything                    passed to Raft
//!   unknown, newer epoch     anything                    passed to Raft: its addition is not applied here yet
//!   unknown, older epoch     vote request or `asks`      it is sent the current region, and destroys itself
//!   unknown, uninitialised   `asks`                      the same, only by a leader that applied in its term
//!   unknown, older epoch     anything else               dropped
//! ```
//!
//! Each message carries an epoch in which its sender was a member. If the receiver has a newer epoch that does not list
//! the sender, the sender must have been removed. An uninitialised sender has no epoch, so it may just as well be a new
//! peer whose addition the receiver has not applied yet.
//!
//! A replica that hears from no leader for a long time asks its peers whether it is still a member (the `asks` flag).
//! That is how a replica that was removed while it was down finds out. Until then, pre-vote keeps it from disrupting
//! the group.

use std::collections::VecDeque;

use bytes::Bytes;
use proto::{Epoch, Peer, PeerId, Region, wire};
use raft::{StateRole, eraftpb::Message};
use tracing::debug;

use super::{
    Replica, message,
    outbox::{Outbox, ReplicaRemoval},
};

/// The maximum number of peers that a replica remembers although they are not in its copy of the membership yet. Such a
/// peer has sent it Raft messages, and may need a response.
const MAX_NON_MEMBER_SENDERS: usize = 16;
/// After this many election timeouts without a leader, a replica asks whether it is still a member.
const STALE_CHECK_ELECTION_TIMEOUTS: u32 = 5;

/// The peers that have sent this replica messages but are not in its copy of the membership yet, newest last. Also
/// counts the ticks for which the replica has had no leader.
#[derive(Default)]
pub(super) struct NonMemberSenders {
    peers: VecDeque<Peer>,
    leaderless_ticks: u32,
}

impl NonMemberSenders {
    pub(super) fn find_peer(&self, id: PeerId) -> Option<Peer> {
        self.peers.iter().copied().find(|p| p.id == id)
    }

    fn remember(&mut self, peer: Peer) {
        self.peers.retain(|p| p.id != peer.id);
        self.peers.push_back(peer);
        if self.peers.len() > MAX_NON_MEMBER_SENDERS {
            self.peers.pop_front();
        }
    }
}

/// Extracts the sending peer and its epoch from an envelope.
fn sender_peer_and_epoch(envelope: &wire::RaftMessage) -> Result<(Peer, Epoch), message::DropReason> {
    let from = envelope.from.and_then(|p| Peer::try_from(p).ok()).ok_or(message::DropReason("it names no sender"))?;
    Ok((from, envelope.epoch.map(Epoch::from).unwrap_or_default()))
}

impl Replica {
    /// Returns the peer that sent a Raft message. Fails, so that the message is dropped, if that peer cannot be a
    /// member of the region.
    pub(super) fn validated_sender(
        &mut self,
        message: &Message,
        envelope: &wire::RaftMessage,
    ) -> Result<Peer, message::DropReason> {
        if let Some(peer) = self.region.peer(message.from.into()) {
            return Ok(peer);
        }

        let (from, epoch) = sender_peer_and_epoch(envelope)?;
        if from.id.0 != message.from {
            return Err(message::DropReason("its sender is not the one who wrote it"));
        }
        // Only a newer membership can have a peer that this replica does not know yet.
        if epoch.conf_ver <= self.region.epoch.conf_ver {
            return Err(message::DropReason("its sender is no peer"));
        }

        // Remember the sender's store, so that responses can be addressed to it.
        self.non_member_senders.remember(from);
        Ok(from)
    }

    /// Tells a removed peer of its removal when it requests votes or asks whether it is still a member. Returns whether
    /// the message is fully handled.
    pub(crate) fn notify_stale_peer(&mut self, envelope: &wire::RaftMessage, out: &mut Outbox) -> bool {
        // `envelope.asks` marks the question "am I still a member?". It carries no Raft message, so it ends here.
        let Ok((from, epoch)) = sender_peer_and_epoch(envelope) else { return envelope.asks };
        let is_sender_behind = match epoch.conf_ver {
            // An uninitialised sender may be a new peer. Only a leader that is up to date knows that it is not.
            0 => self.has_applied_current_term(),
            conf_ver => conf_ver < self.region.epoch.conf_ver,
        };
        let is_removed = self.is_initialised() && self.region.peer(from.id).is_none() && is_sender_behind;

        let is_campaigning =
            || message::decode_raft_message(envelope).is_ok_and(|m| message::is_vote_request(m.get_msg_type()));
        if is_removed && (envelope.asks || is_campaigning()) {
            debug!(region = self.region.id.0, from = from.id.0, "a replica that is no peer any more is told so");
            let answer = wire::RaftMessage {
                region_id: self.region.id.0,
                from: Some(self.peer.into()),
                to: Some(from.into()),
                epoch: Some(self.region.epoch.into()),
                gone: Some((&*self.region).into()),
                ..wire::RaftMessage::default()
            };
            out.messages.push((from.store, answer));
            return true;
        }

        if envelope.asks && self.region.peer(from.id).is_some() {
            // The asking peer is still a member, but has had no leader for a long time. If it is a learner, it cannot
            // start an election itself. So wake up, and campaign if the region really has no leader.
            self.wake();
        }
        envelope.asks
    }

    /// Handles a removal notice from another peer: removes this replica if `current` is a newer membership without it.
    pub(crate) fn on_removal_notice(&self, current: Region, out: &mut Outbox) {
        let is_newer = current.id == self.region.id && current.epoch.conf_ver > self.region.epoch.conf_ver;
        if is_newer && current.peer(self.peer.id).is_none() {
            let reason = "another replica says that it is no peer any more";
            out.replicas_to_remove.push(ReplicaRemoval {
                region: self.region.id,
                epoch: current.epoch,
                reason,
                merged_into: None,
            });
        }
    }

    /// Asks the known peers whether this replica is still a member, after a long time without a leader. Call it every
    /// tick.
    pub(super) fn ask_peers_if_still_member(&mut self, out: &mut Outbox) {
        let raft = &self.raw_node.raft;
        let is_timer_fresh = raft.election_elapsed < self.config.election_ticks as usize;
        let hears_leader = raft.state == StateRole::Follower && raft.leader_id != raft::INVALID_ID && is_timer_fresh;
        if raft.state == StateRole::Leader || hears_leader {
            self.non_member_senders.leaderless_ticks = 0;
            return;
        }

        self.non_member_senders.leaderless_ticks += 1;
        if self.non_member_senders.leaderless_ticks < STALE_CHECK_ELECTION_TIMEOUTS * self.config.election_ticks {
            return;
        }

        self.non_member_senders.leaderless_ticks = 0;
        for &peer in
            self.region.peers.iter().chain(&self.non_member_senders.peers).filter(|peer| peer.id != self.peer.id)
        {
            let question = wire::RaftMessage {
                region_id: self.region.id.0,
                from: Some(self.peer.into()),
                to: Some(peer.into()),
                epoch: Some(self.region.epoch.into()),
                message: Bytes::new(),
                asks: true,
                ..wire::RaftMessage::default()
            };
            out.messages.push((peer.store, question));
        }
    }
}
