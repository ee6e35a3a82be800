//! How a replica with unreadable data gets a snapshot, although its log is complete ([`crate::repair`]).
//!
//! ```text
//!   follower  sets `needs_repair` on its messages, and goes on voting and appending
//!   leader    pauses its appends to that peer ─► builds a snapshot that includes all it has sent ─► sends it
//!   follower  installs it, unless its log is longer: the installation would drop entries that it has acknowledged
//! ```
//!
//! A leader that needs a repair hands over to a peer that needs none. A leader pauses one peer at a time, and only for
//! a limited time. raft-rs's `request_snapshot` does neither: its follower answers no append and no heartbeat until a
//! snapshot comes, so two such followers would cost the region its quorum.

use std::collections::BTreeSet;

use proto::{PeerId, StoreId};
use raft::{
    INVALID_INDEX, ProgressState,
    eraftpb::{Message, MessageType},
};
use tracing::warn;

use super::{Replica, outbox::Outbox};
use crate::{clock::Instant, snapshot::SnapshotMeta};

/// How long a leader pauses a peer for a snapshot that it cannot begin to build, in election timeouts.
const MAX_PAUSE_ELECTION_TIMEOUTS: u32 = 5;
/// The time between two attempts, in election timeouts. The peer catches up in it, and its older messages arrive.
const RETRY_ELECTION_TIMEOUTS: u32 = 2;

/// Which of a region's replicas need a repair, as far as this one knows.
#[derive(Default)]
pub(super) struct RepairState {
    /// Whether some data of this replica cannot be read.
    pub(super) is_needed: bool,
    /// The peers that have told this leader that they need a repair.
    damaged_peers: BTreeSet<PeerId>,
    /// The peer that gets no appends until its snapshot is built.
    pub(super) paused_peer: Option<PeerId>,
    /// The ticks until the pause ends, or else until the next may begin.
    ticks_left: u32,
}

impl RepairState {
    /// Returns whether no replica is known to need a repair.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_needed && self.damaged_peers.is_empty() && self.paused_peer.is_none()
    }
}

impl Replica {
    /// Returns whether some data of this replica cannot be read.
    pub(crate) fn needs_repair(&self) -> bool {
        self.snapshots.repair.is_needed
    }

    /// Records whether some data of this replica cannot be read, and if so asks for the repair. Call it repeatedly.
    pub(crate) fn set_needs_repair(&mut self, now: Instant, is_needed: bool, out: &mut Outbox) {
        if self.snapshots.is_installing() {
            return;
        }
        if is_needed && !self.needs_repair() {
            warn!(region = self.region.id.0, "a replica cannot be read whole, and waits for a snapshot");
        }
        self.snapshots.repair.is_needed = is_needed;
        if !is_needed {
            return;
        }

        self.wake();
        if self.is_leader() {
            let damaged_stores = self.stores_needing_repair();
            self.resign_leadership(now, |store| !damaged_stores.contains(&store));
        } else if let Some(leader) = self.leader() {
            // A hibernating leader sends no heartbeat to respond to. A response without a context renews no lease.
            let mut response =
                Message { to: leader.id.0, from: self.peer.id.0, term: self.term().0, ..Message::default() };
            response.set_msg_type(MessageType::MsgHeartbeatResponse);
            out.messages.extend(self.encode_envelope(response, now));
        }
    }

    /// Returns the stores of the peers that have told this leader that they need a repair.
    pub(crate) fn stores_needing_repair(&self) -> Vec<StoreId> {
        let peers = self.snapshots.repair.damaged_peers.iter().filter_map(|id| self.region.peer(*id));
        peers.map(|peer| peer.store).collect()
    }

    /// Records what a peer's message says of its data, and begins its repair if this leader can.
    pub(super) fn on_peer_repair_flag(&mut self, peer: proto::Peer, needs_repair: bool, out: &Outbox) {
        if !needs_repair || !self.is_leader() {
            self.snapshots.repair.damaged_peers.remove(&peer.id);
            return;
        }

        let repair = &mut self.snapshots.repair;
        repair.damaged_peers.insert(peer.id);
        let is_busy = repair.is_needed || repair.paused_peer.is_some() || repair.ticks_left > 0;
        if is_busy || out.snapshot_tasks.disk_full_stores.contains(&peer.store) {
            return;
        }

        // raft-rs now sends the peer nothing but a snapshot that reaches this index.
        let Some(progress) = self.raw_node.raft.mut_prs().get_mut(peer.id.0) else { return };
        progress.pending_request_snapshot = progress.next_idx.saturating_sub(1);
        repair.paused_peer = Some(peer.id);
        repair.ticks_left = MAX_PAUSE_ELECTION_TIMEOUTS * self.config.election_ticks;
    }

    /// Ends the pause of a peer, if there is one. raft-rs itself sends no append while a snapshot is on its way.
    pub(super) fn end_repair_pause(&mut self) {
        let Some(peer) = self.snapshots.repair.paused_peer.take() else { return };
        self.snapshots.repair.ticks_left = RETRY_ELECTION_TIMEOUTS * self.config.election_ticks;
        if let Some(progress) = self.raw_node.raft.mut_prs().get_mut(peer.0) {
            progress.pending_request_snapshot = INVALID_INDEX;
        }
    }

    /// Advances the timer of the pause, or of the time between two pauses.
    pub(super) fn tick_repair(&mut self) {
        if self.snapshots.repair.is_idle() {
            return;
        }
        if !self.is_leader() {
            self.end_repair_pause();
            self.snapshots.repair.damaged_peers.clear();
            self.snapshots.repair.ticks_left = 0;
            return;
        }
        self.snapshots.repair.damaged_peers.retain(|peer| self.region.peer(*peer).is_some());

        // The timer stands while a snapshot is sent, or a useful one is built. Either takes long for a large region.
        let applied = self.applied_position.index.0;
        let is_building = self.snapshots.is_building();
        let is_served = self.raw_node.raft.prs().iter().any(|(_, progress)| {
            progress.state == ProgressState::Snapshot
                || (is_building && (1..=applied).contains(&progress.pending_request_snapshot))
        });
        if is_served {
            return;
        }

        self.snapshots.repair.ticks_left = self.snapshots.repair.ticks_left.saturating_sub(1);
        if self.snapshots.repair.ticks_left == 0 {
            self.end_repair_pause();
        }
    }

    /// Returns whether this replica must install a snapshot even if it has the entries that the snapshot includes.
    pub(super) fn is_repaired_by(&self, snapshot: &SnapshotMeta) -> bool {
        self.needs_repair() && snapshot.position.index.0 >= self.raw_node.raft.raft_log.last_index()
    }
}
