//! Hibernation: the replicas of an idle region neither tick nor send messages.
//!
//! ```text
//!  leader    long idle, all peers caught up ─► sets `sleeps` on its heartbeats ─► all peers agree ─► sleeps
//!  follower  gets such a heartbeat while caught up ─► sleeps, and says so in its response
//!  both      wake on any other message, and on any request
//!  follower  wakes when its leader's store falls silent or restarts (detected by [`crate::store`])
//!  leader    wakes when a majority of its voters' stores falls silent
//! ```
//!
//! A hibernating leader's lease expires, because no heartbeats are acknowledged. The next read then asks the quorum,
//! which wakes the region. Hibernation never shortens a follower's election timeout, so the lease stays safe.

use std::collections::BTreeSet;

use proto::{PD_REGION, PeerId, StoreId, wire};
use raft::eraftpb::MessageType;
use tracing::{debug, info};

use super::{Replica, membership};
use crate::clock::Instant;

/// The number of idle election timeouts after which a leader asks its followers to hibernate.
const HIBERNATE_AFTER_ELECTION_TIMEOUTS: u32 = 2;
/// A read under the lease does not restart the idle count, so a region that is only read would keep falling asleep. It
/// counts as in use if a read wakes it again within this many election timeouts.
const READ_REWAKE_ELECTION_TIMEOUTS: u32 = 6;
/// The number of election timeouts for which a region in use stays awake.
const STAY_AWAKE_ELECTION_TIMEOUTS: u32 = 30;

/// A replica's hibernation state.
#[derive(Default)]
pub(super) struct Hibernation {
    is_hibernating: bool,
    /// When this follower began to hibernate; `None` once it has heard from the leader again. If the leader's store
    /// fails, the election timeout is counted from this time.
    leader_silent_since: Option<Instant>,
    idle_ticks: u32,
    /// The followers that have agreed to hibernate.
    peers_ready_to_hibernate: BTreeSet<PeerId>,
    /// The remaining ticks after a leader has woken, during which a silent peer is not yet considered dead.
    post_wake_grace_ticks: u32,
    /// Until when a wake-up by a read shows that the region is in use.
    read_rewake_deadline: Option<Instant>,
    /// The remaining ticks for which a region in use stays awake.
    stay_awake_ticks: u32,
}

impl Hibernation {
    /// Leaves hibernation and resets the idle count.
    fn wake_up(&mut self) {
        self.is_hibernating = false;
        self.idle_ticks = 0;
        self.peers_ready_to_hibernate.clear();
    }

    /// Records that a message from the leader has arrived, so that `leader_silent_since` no longer applies.
    pub(super) fn on_leader_message(&mut self) {
        self.leader_silent_since = None;
    }
}

impl Replica {
    /// Returns whether the replica hibernates, and so needs no ticks.
    pub(crate) fn is_hibernating(&self) -> bool {
        self.hibernation.is_hibernating
    }

    /// Wakes the replica, and restarts its idle count.
    pub(super) fn wake(&mut self) {
        if self.is_hibernating() && self.is_leader() {
            // Give peers a full timeout to respond, and forget which of them were active before hibernation.
            self.raw_node.raft.election_elapsed = 0;
            self.hibernation.post_wake_grace_ticks = self.config.election_ticks;
            for peer in self.region.peers.iter().filter(|peer| peer.id != self.peer.id) {
                if let Some(progress) = self.raw_node.raft.mut_prs().get_mut(peer.id.0) {
                    progress.recent_active = false;
                }
            }
        }
        self.hibernation.wake_up();
    }

    /// Like [`Self::wake`], for a ReadIndex request.
    pub(super) fn wake_for_read(&mut self, now: Instant) {
        if self.is_hibernating() && self.is_leader() {
            let state = &mut self.hibernation;
            let ticks = self.config.election_ticks;
            // A second wake-up within the window shows that the region is being read, so it stays awake for a while.
            state.stay_awake_ticks =
                if state.read_rewake_deadline > Some(now) { STAY_AWAKE_ELECTION_TIMEOUTS * ticks } else { 0 };
            state.read_rewake_deadline =
                Some(now + self.config.tick * (state.stay_awake_ticks + READ_REWAKE_ELECTION_TIMEOUTS * ticks));
        }
        self.wake();
    }

    /// Whether this leader has just left hibernation, and does not know yet which peers are alive.
    pub(super) fn has_just_woken(&self) -> bool {
        self.hibernation.post_wake_grace_ticks > 0
    }

    /// Returns whether the replica has applied its whole log and has no pending work.
    fn has_no_pending_work(&self) -> bool {
        let log = &self.raw_node.raft.raft_log;
        let last = log.last_index();
        let applied = self.applied_position.index.0;
        let is_log_settled = log.committed == last
            && applied == last
            && self.persist_and_apply_progress.last_ready_awaiting_log_write
                <= self.persist_and_apply_progress.persisted_ready_number;
        let has_requests = self.proposals.has_pending()
            || self.read_index_queue.len() > 0
            || self.admin_changes.has_pending_change_or_transfer();
        let is_changing = membership::is_joint(&self.region) || self.raw_node.raft.lead_transferee.is_some();

        is_log_settled
            && !has_requests
            && !is_changing
            && self.snapshots.has_no_snapshot()
            && self.snapshots.repair.is_idle()
            && self.is_initialised()
            // PD's region must keep its lease, under which timestamps are served.
            && self.region.id != PD_REGION
    }

    /// Whether every peer has all of the log.
    fn are_all_peers_caught_up(&self) -> bool {
        let last = self.raw_node.raft.raft_log.last_index();
        self.raw_node.raft.prs().iter().all(|(_, progress)| progress.matched == last)
    }

    /// Counts one more tick for which this leader has been idle. The leader hibernates once it has been idle long
    /// enough and all other peers have agreed to hibernate.
    pub(super) fn tick_hibernation_timer(&mut self) {
        self.hibernation.post_wake_grace_ticks = self.hibernation.post_wake_grace_ticks.saturating_sub(1);
        self.hibernation.stay_awake_ticks = self.hibernation.stay_awake_ticks.saturating_sub(1);

        if !self.config.hibernates
            || !self.is_leader()
            || !self.has_no_pending_work()
            || !self.are_all_peers_caught_up()
        {
            self.hibernation.wake_up();
            return;
        }
        // A leader that has been idle long enough asks its followers, in its heartbeats, to hibernate. It stops ticking
        // only when all of them have agreed.

        self.hibernation.idle_ticks += 1;
        let mut others = self.region.peers.iter().filter(|peer| peer.id != self.peer.id);
        if self.wants_to_hibernate() && others.all(|peer| self.hibernation.peers_ready_to_hibernate.contains(&peer.id))
        {
            debug!(region = self.region.id.0, peer = self.peer.id.0, "the leader falls asleep");
            self.hibernation.is_hibernating = true;
            self.raw_node.mut_store().release_cache(self.applied_position.index);
        }
    }

    fn wants_to_hibernate(&self) -> bool {
        self.hibernation.stay_awake_ticks == 0
            && self.hibernation.idle_ticks >= HIBERNATE_AFTER_ELECTION_TIMEOUTS * self.config.election_ticks
    }

    /// Returns whether to set the `sleeps` flag on an outgoing message of this type. On a heartbeat the flag asks the
    /// follower to hibernate, and on the response it confirms that.
    pub(super) fn should_set_hibernate_flag(&self, kind: MessageType) -> bool {
        match kind {
            MessageType::MsgHeartbeat => self.is_leader() && self.wants_to_hibernate(),
            MessageType::MsgHeartbeatResponse => self.is_hibernating(),
            _ => false,
        }
    }

    /// Wakes the replica for a message of the current term, unless the message is part of the hibernation handshake.
    pub(super) fn wake_on_message(&mut self, envelope: &wire::RaftMessage, kind: MessageType, from: PeerId) {
        match kind {
            MessageType::MsgHeartbeatResponse if self.is_leader() => {
                if envelope.sleeps {
                    self.hibernation.peers_ready_to_hibernate.insert(from);
                } else if self.is_hibernating() {
                    // This follower is awake: it missed the request to hibernate, or was woken. So the leader must wake
                    // too.
                    self.wake();
                } else {
                    self.hibernation.peers_ready_to_hibernate.remove(&from);
                }
            }
            // The leader's request to hibernate must not wake the follower.
            MessageType::MsgHeartbeat if envelope.sleeps => {}
            _ => self.wake(),
        }
    }

    /// Handles the leader's request to hibernate. This follower hibernates if it is caught up and idle, and otherwise
    /// stays awake.
    pub(super) fn hibernate_if_caught_up(&mut self, now: Instant, commit: u64) {
        // The vote delay after a restart is counted in ticks, so it would not end during hibernation.
        let is_follower = !self.is_leader()
            && self.raw_node.raft.leader_id != raft::INVALID_ID
            && !self.election.is_in_restart_vote_delay();
        let is_caught_up = self.raw_node.raft.raft_log.last_index() == commit && self.has_no_pending_work();

        if self.config.hibernates && is_follower && is_caught_up {
            self.hibernation.is_hibernating = true;
            self.raw_node.mut_store().release_cache(self.applied_position.index);
            self.hibernation.leader_silent_since = Some(now);
        } else {
            self.wake();
        }
    }

    /// Wakes this replica if necessary, after another `store` has fallen silent or restarted. Returns whether it woke.
    ///
    /// A follower wakes if its leader was on that store. A leader wakes if most of its voters' stores are dead
    /// according to `is_alive`, so that it can find out whether it still leads.
    pub(crate) fn wake_for_lost_store(
        &mut self,
        now: Instant,
        store: StoreId,
        is_alive: impl Fn(StoreId) -> bool,
    ) -> bool {
        let Some(leader) = self.leader() else { return false };
        if self.is_leader() {
            return self.wake_if_quorum_lost(is_alive);
        }

        // `leader_silent_since` is when this follower began to hibernate. It is unset if the leader has been heard
        // since.
        let Some(since) = self.hibernation.leader_silent_since.filter(|_| leader.store == store) else { return false };
        info!(region = self.region.id.0, peer = self.peer.id.0, store = store.0, "woken: the leader's store is lost");

        let quiet_ticks = now.since(since).as_nanos() / self.config.tick.as_nanos().max(1);
        // Count the hibernation towards the election timer, but for at most one election timeout. Otherwise all voters
        // would be overdue, and would campaign at the same moment.
        let quiet_ticks = usize::try_from(quiet_ticks).unwrap_or(usize::MAX).min(self.config.election_ticks as usize);
        self.raw_node.raft.election_elapsed = self.raw_node.raft.election_elapsed.max(quiet_ticks);
        self.wake();
        true
    }

    /// Wakes a hibernating leader if no majority of its voters' stores is alive. Returns whether it woke.
    fn wake_if_quorum_lost(&mut self, is_alive: impl Fn(StoreId) -> bool) -> bool {
        let voters: Vec<_> =
            membership::incoming_voters(&self.region.peers).filter_map(|id| self.region.peer(id)).collect();
        let living = voters.iter().filter(|voter| voter.id == self.peer.id || is_alive(voter.store)).count();
        if !self.is_hibernating() || living > voters.len() / 2 {
            return false;
        }

        info!(region = self.region.id.0, peer = self.peer.id.0, living, "woken: most voters' stores are lost");
        self.wake();
        true
    }
}
