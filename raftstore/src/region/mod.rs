//! One replica: raft-rs, and the logic that raft-rs leaves to its user. A pure state machine: events in, effects out.
//!
//! ```text
//!            Received  Propose  Read  Tick  Persisted  Applied
//!                │        │      │     │        │         │
//!                ▼        ▼      ▼     ▼        ▼         ▼
//!   message ► RawNode ◄ propose  read  election lease   truncate
//!                │                                        collect_output()
//!                ▼ ready
//!   messages now · log changes · messages held until they are synced · committed entries · answers
//! ```
//!
//! The only I/O happens when raft-rs reads old log entries through `LogStorage`.
//!
//! Regions change through log entries: see `split`, `membership` and `merge`; `change` admits one change at a time.
//! `leader_transfer` transfers leadership, `hibernate` suspends idle regions, and `resolved_ts` enables follower reads.
//! `snapshot` and `catch_up` serve peers that cannot catch up from the log, and `repair` those with damaged data.
//!
//! Other replicas of the store ([`crate::store`]), applying entries ([`crate::apply`]), clocks and threads are handled
//! elsewhere.

pub(crate) mod catch_up;
mod change;
pub(crate) mod election;
mod hibernate;
mod leader_transfer;
pub(crate) mod lease;
pub(crate) mod log_storage;
pub(crate) mod membership;
pub mod merge;
pub(crate) mod message;
pub(crate) mod outbox;
pub(crate) mod propose;
mod quorum;
pub(crate) mod read;
mod repair;
pub mod resolved_ts;
pub(crate) mod snapshot;
pub(crate) mod split;
pub(crate) mod stale_peer;
pub(crate) mod truncate;
pub(crate) mod view;

use std::sync::Arc;

use bytes::Bytes;
use proto::{Epoch, KeyRange, LogIndex, Peer, PeerRole, Region, RegionId, StoreId, Term, wire, wire::RegionError};
use raft::{Config, RawNode, StateRole, eraftpb::MessageType};
use tracing::{debug, info, warn};

use crate::{
    api::Target,
    clock::Instant,
    config::{MAX_PROPOSAL_BYTES, Planted, StoreConfig},
    effect::{EntryOutcome, ProposeRequest, ReplicaObservation, RequestId, RequestOutcome},
    keys::INITIAL,
    log::Position,
    region::{
        change::PendingAdminChanges,
        election::{ElectionState, ElectionTimeoutInputs},
        hibernate::Hibernation,
        lease::Lease,
        log_storage::LogStorage,
        outbox::Outbox,
        propose::PendingProposals,
        read::ReadIndexQueue,
        snapshot::ReplicaSnapshots,
        stale_peer::NonMemberSenders,
        truncate::LogTruncation,
    },
};
pub(crate) use catch_up::check_snapshot_is_newer;
pub use view::{ReplicaView, Role};

/// The maximum bytes of entries in one append message, which is also what a lost message costs to resend. A larger
/// entry travels alone.
const MAX_APPEND_BYTES: u64 = 256 << 10;
/// The maximum append messages in flight to one peer. That is 32 MiB, unless single entries are larger.
const MAX_APPENDS_IN_FLIGHT: usize = 128;
/// Bytes of committed entries handed to the applier at once, so that one region does not hold up the others.
const MAX_APPLY_BATCH_BYTES: u64 = 4 << 20;
/// The backoff suggested to a caller when the region's queue of proposals or reads is full, in ms. It is about the time
/// of one log sync and apply.
const BUSY_BACKOFF_MS: u64 = 20;
/// How long a leader keeps a built snapshot after its last use, in election timeouts. Another lagging peer may ask for
/// it in that time.
const SNAPSHOT_RETENTION_ELECTION_TIMEOUTS: u32 = 3;

/// One region's replica on one store: its raft-rs node, and the state around it.
pub(crate) struct Replica {
    config: Arc<StoreConfig>,
    region: Arc<Region>,
    peer: Peer,
    raw_node: RawNode<LogStorage>,
    election: ElectionState,
    lease: Lease,
    proposals: PendingProposals,
    read_index_queue: ReadIndexQueue,
    admin_changes: PendingAdminChanges,
    non_member_senders: NonMemberSenders,
    log_truncation: LogTruncation,
    snapshots: ReplicaSnapshots,
    applied_position: Position,
    hibernation: Hibernation,
    persist_and_apply_progress: PersistAndApplyProgress,
}

/// The replica's log writes and apply tasks in flight.
#[derive(Default)]
struct PersistAndApplyProgress {
    /// The number of the last raft-rs `Ready` whose messages are held back until a log write completes.
    last_ready_awaiting_log_write: u64,
    /// The number of the last raft-rs `Ready` known to be written to the log.
    persisted_ready_number: u64,
    /// The number of the last raft-rs `Ready` that changed the term or vote.
    last_vote_change_ready: u64,
    /// The index of the last committed entry that was taken from raft-rs to be applied.
    last_index_sent_to_apply: LogIndex,
}

impl Replica {
    /// Creates a replica from its persisted state. `applied` is the last entry that the state engine has applied.
    pub(crate) fn new(
        config: Arc<StoreConfig>,
        region: Arc<Region>,
        peer: Peer,
        storage: LogStorage,
        applied: Position,
    ) -> raft::Result<Self> {
        let election_tick = config.election_ticks as usize;
        let raft_config = Config {
            id: peer.id.0,
            election_tick,
            heartbeat_tick: config.heartbeat_ticks as usize,
            applied: applied.index.0,
            max_size_per_msg: MAX_APPEND_BYTES,
            max_inflight_msgs: MAX_APPENDS_IN_FLIGHT,
            check_quorum: true,
            pre_vote: true,
            // raft-rs would join appends beyond `max_size_per_msg`, and to an empty append whose index does not fit
            // them. The proposals of one turn share an entry anyway, and its messages share a frame.
            batch_append: false,
            // Send no separate message for a commit: followers learn of it with the next append or heartbeat. That is
            // soon enough, because followers serve no linearizable reads.
            skip_bcast_commit: true,
            max_committed_size_per_ready: MAX_APPLY_BATCH_BYTES,
            ..Config::default()
        };

        let truncation =
            LogTruncation::new(config.log, storage.truncated_position(), applied.index, storage.last_position().index);
        let node = RawNode::new(&raft_config, storage, &crate::raft_logger::replica_logger(region.id, peer))?;

        // The replica has never heard from a leader if it is still in a new region's initial term. A new uninitialised
        // replica, with term 0, counts too.
        let never_led = node.raft.term <= INITIAL.term.0;
        let skips_vote_delay = never_led || config.has_planted_bug(Planted::VoteAfterRestart);
        // A region's only peer may vote right after a restart, because no other peer can hold a lease. Being the only
        // voter is not enough: a learner may be a just-demoted leader whose lease is still valid.
        let is_only_peer = region.peers.len() == 1;
        // In a new cluster, each region's first peer campaigns without waiting for a timeout. A region created by a
        // split must not do that, because the parent's leader may still hold a lease on its keys.
        let is_founding_region = region.epoch == Epoch { conf_ver: 1, version: 1 };
        let is_first_leader = is_founding_region && region.peers.first().is_some_and(|first| first.id == peer.id);
        let seed = config.seed ^ region.id.0.rotate_left(32) ^ peer.id.0;
        let election = ElectionState::new(
            config.election_ticks,
            seed,
            skips_vote_delay || is_only_peer,
            never_led && is_first_leader,
        );

        let mut replica = Replica {
            election,
            lease: Lease::new(config.lease()),
            proposals: PendingProposals::default(),
            read_index_queue: ReadIndexQueue::default(),
            admin_changes: PendingAdminChanges::default(),
            non_member_senders: NonMemberSenders::default(),
            log_truncation: truncation,
            snapshots: ReplicaSnapshots::new(region.id, config.election_ticks * SNAPSHOT_RETENTION_ELECTION_TIMEOUTS),
            applied_position: applied,
            hibernation: Hibernation::default(),
            persist_and_apply_progress: PersistAndApplyProgress {
                last_index_sent_to_apply: applied.index,
                ..PersistAndApplyProgress::default()
            },
            config,
            region,
            peer,
            raw_node: node,
        };

        replica.set_election_timeout();
        if is_only_peer {
            // A region's only peer need not wait for an election timeout. Ignore the error: campaigning fails only
            // while a membership change is not yet applied.
            let _ = replica.raw_node.campaign();
        }
        Ok(replica)
    }

    /// Creates an empty replica for a message of a leader or candidate. It learns its region from its first snapshot,
    /// and may vote before that.
    pub(crate) fn new_uninitialised(
        config: Arc<StoreConfig>,
        id: RegionId,
        peer: Peer,
        from: Peer,
        storage: LogStorage,
    ) -> raft::Result<Self> {
        // The placeholder has no keys and is a learner, so it serves no request and never campaigns.
        let empty_range = KeyRange::new(vec![0], vec![0]);
        let peer = Peer { role: PeerRole::Learner, ..peer };
        let region = Region { id, range: empty_range, epoch: Epoch::default(), peers: vec![peer, from] };
        Replica::new(config, Arc::new(region), peer, storage, Position::default())
    }

    /// Returns whether the replica knows its region's metadata. If not, it is waiting for its first snapshot.
    pub(crate) fn is_initialised(&self) -> bool {
        self.region.epoch != Epoch::default()
    }

    pub(crate) fn region_id(&self) -> RegionId {
        self.region.id
    }

    /// The region's peer on this store.
    pub(crate) fn peer(&self) -> Peer {
        self.peer
    }

    pub(crate) fn region(&self) -> &Arc<Region> {
        &self.region
    }

    /// Returns the current term, vote and commit index, whether or not they are on disk yet.
    pub(crate) fn hard_state(&self) -> raft::eraftpb::HardState {
        self.raw_node.raft.hard_state()
    }

    /// Takes over the term and vote of the uninitialised replica that this new one replaces. raft-rs sees them as a
    /// change, so no message leaves before they are synced.
    pub(crate) fn inherit_term_and_vote(&mut self, hard_state: &raft::eraftpb::HardState) {
        self.raw_node.raft.become_follower(hard_state.term, raft::INVALID_ID);
        self.raw_node.raft.vote = hard_state.vote;
        self.election.reset_vote_delay();
    }

    fn term(&self) -> Term {
        Term(self.raw_node.raft.term)
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raw_node.raft.state == StateRole::Leader
    }

    fn leader(&self) -> Option<Peer> {
        self.region.peer(self.raw_node.raft.leader_id.into())
    }

    /// Returns a NotLeader error that points the client to the leader, or to the target of a running leader transfer.
    fn not_leader_error(&self) -> RegionError {
        let transferee = self.raw_node.raft.lead_transferee.and_then(|id| self.region.peer(id.into()));
        let leader = transferee.or_else(|| self.leader()).filter(|leader| leader.id != self.peer.id);
        RegionError::not_leader(self.region.id, leader, self.term())
    }

    /// Advances the replica's timers by one tick. `may_lead` is false if the store's disk is full or hangs. Returns
    /// whether the replica may now have messages or writes, so that the store must call `flush_to_outbox` on it.
    pub(crate) fn tick(&mut self, now: Instant, may_lead: bool, out: &mut Outbox) -> bool {
        self.election.tick_restart_vote_delay();
        if self.snapshots.discard_outgoing_if_stale(&mut out.snapshot_tasks) {
            // The outgoing snapshot was discarded, so raft-rs must not send it.
            self.raw_node.mut_store().set_sendable_snapshot(None);
        }

        // Ticking raft-rs could start an election, so it is skipped while the replica must not campaign.
        if !self.can_campaign() {
            return false;
        }
        if !may_lead {
            self.postpone_campaign();
        }

        let has_work = self.raw_node.tick()
            || self.is_sole_voter()
            || self.proposals.has_pending()
            || self.read_index_queue.len() > 0
            || self.admin_changes.has_pending_change_or_transfer()
            || membership::is_joint(&self.region);
        self.tick_merge_timers();
        self.tick_repair();

        // In a new cluster, each region's first peer campaigns without waiting for an election timeout.
        let role = self.raw_node.raft.state;
        let leader_known = self.leader().is_some();
        if may_lead && self.election.should_campaign_now(self.term(), role, leader_known) {
            // Ignore the error: campaigning fails only while a membership change is not yet applied.
            let _ = self.raw_node.campaign();
        }
        self.handle_role_change(now, out);

        // Fail the proposals and reads that have waited too long.
        self.proposals.tick_in_doubt_timeouts(&mut out.replies);
        let timeout_error = RegionError::not_leader(self.region.id, None, self.term());
        self.read_index_queue.tick(&timeout_error, &mut out.replies);

        // Time out a leader transfer, hand over if this leader was demoted, ask whether a long leaderless replica is
        // still a member, and count towards hibernation.
        self.tick_leader_transfer(out);
        self.transfer_leader_if_learner(now);
        self.ask_peers_if_still_member(out);
        self.tick_hibernation_timer();

        has_work || self.is_hibernating() || self.raw_node.has_ready()
    }

    /// Returns whether this replica is the region's only voter.
    pub(super) fn is_sole_voter(&self) -> bool {
        is_only_voter(&self.region, self.peer)
    }

    /// Handles an incoming Raft message, dropping it if it is invalid.
    pub(crate) fn receive_raft_message(&mut self, now: Instant, envelope: &wire::RaftMessage, out: &mut Outbox) {
        if let Err(reason) = self.try_step_message(now, envelope, out) {
            if reason == message::LOST_LOG_DROP_REASON {
                out.log_conflict = Some(crate::LogConflict::Lost(self.region.id));
            }
            if reason == message::DIVERGED_LOG_DROP_REASON {
                out.log_conflict = Some(crate::LogConflict::Diverged(self.region.id));
            }
            info!(
                region = self.region.id.0, peer = self.peer.id.0, term = self.term().0,
                from = envelope.from.map(|p| p.id), reason = %reason, "a Raft message was dropped"
            );
        }

        self.handle_role_change(now, out);
    }

    /// Validates a Raft message, updates the hibernation state, and passes it on to raft-rs. Fails with the reason
    /// if the message is dropped as invalid.
    fn try_step_message(
        &mut self,
        now: Instant,
        envelope: &wire::RaftMessage,
        out: &mut Outbox,
    ) -> Result<(), message::DropReason> {
        let mut message = message::decode_raft_message(envelope)?;
        if message.to != self.peer.id.0 {
            return Err(message::DropReason("it is for another peer"));
        }

        let from = self.validated_sender(&message, envelope)?;
        let raft = &self.raw_node.raft;
        let term_at = |index| raft.raft_log.term(index).ok().filter(|term| *term != 0);
        message::check_append_keeps_commits(&message, raft.term, raft.raft_log.committed, term_at)?;
        message::check_message_matches_log(
            &message,
            self.raw_node.store().truncated_position(),
            self.raw_node.raft.raft_log.last_index(),
        )?;
        let kind = message.get_msg_type();
        self.reject_snapshot_without_files(&message)?;

        // A just-restarted replica may still back a leader's lease.
        if message::is_vote_request(kind) && self.election.is_in_restart_vote_delay() {
            debug!(region = self.region.id.0, from = from.id.0, "this replica may not vote yet");
            return Ok(());
        }

        let is_current_term = message.term == self.raw_node.raft.term;
        if matches!(kind, MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot) {
            self.hibernation.on_leader_message();
        }
        if is_current_term {
            self.wake_on_message(envelope, kind, from.id);
        } else {
            self.wake();
        }

        self.handle_piggybacked_fields(now, envelope, from, &mut message, out)?;
        self.on_peer_repair_flag(from, envelope.needs_repair, out);
        let commit = message.commit;
        // Ignore the error: raft-rs refuses only messages from non-members here.
        self.raw_node.step(message).unwrap_or_default();

        // `sleeps` on a heartbeat is the leader's request to hibernate.
        if kind == MessageType::MsgHeartbeat && is_current_term && envelope.sleeps {
            self.hibernate_if_caught_up(now, commit);
        }
        Ok(())
    }

    /// Handles the parts of a message that raft-rs does not know, such as a heartbeat's send time, before raft-rs gets
    /// the message. Fails if raft-rs must not get it.
    fn handle_piggybacked_fields(
        &mut self,
        now: Instant,
        envelope: &wire::RaftMessage,
        from: Peer,
        message: &mut raft::eraftpb::Message,
        out: &mut Outbox,
    ) -> Result<(), message::DropReason> {
        let is_current_term = message.term == self.raw_node.raft.term;
        let role = self.raw_node.raft.state;
        match message.get_msg_type() {
            MessageType::MsgHeartbeat if message.term >= self.raw_node.raft.term => {
                // A heartbeat also tells how far the log may be truncated, and where the last committed merge entry is.
                self.log_truncation.set_truncatable_index(LogIndex(envelope.replicated));
                let index = LogIndex(envelope.absorbed_index);
                let term = Term(envelope.absorbed_term);
                self.on_merge_commit_notice(Position { index, term });
            }
            MessageType::MsgTimeoutNow if !is_current_term || message.from != self.raw_node.raft.leader_id => {
                // Accept TimeoutNow only from the current leader. The election that it starts bypasses the leader's
                // lease, which is safe only if that leader has given the lease up.
                return Err(message::DropReason("only the leader hands over"));
            }
            MessageType::MsgTimeoutNow if !self.can_campaign() => {
                return Err(message::DropReason("it hands over to a replica that is taking a snapshot"));
            }
            MessageType::MsgHeartbeatResponse => {
                if let Some((send_time, context)) = lease::strip_send_time(message.take_context()) {
                    // Do not renew the lease while a split or merge is committed but not applied here. Another store
                    // may soon lead some of the region's keys.
                    let committed = LogIndex(self.raw_node.raft.raft_log.committed);
                    let is_range_changing =
                        self.admin_changes.has_unapplied_range_change(self.applied_position.index, committed);
                    if is_current_term && self.is_leader() && !is_range_changing {
                        self.lease.record_heartbeat_ack(from.id, send_time, now);
                    }

                    // raft-rs matches ReadIndex requests by the context, so it must see it without the send time.
                    message.context = context;
                }
            }
            MessageType::MsgAppendResponse
                if is_current_term && !message.reject && self.is_ack_needed_for_quorum(from, message.index) =>
            {
                // This follower helped to complete a quorum, so appends to its store must not be delayed for batching.
                out.stores_needed_for_quorum.push(from.store);
            }
            MessageType::MsgRequestVoteResponse
                if is_current_term && message.reject && role == StateRole::Candidate =>
            {
                // The voter has chosen another candidate, so this may be a split vote. Treat the election timeout as
                // elapsed, so that this replica retries after only its short per-voter delay.
                let raft = &mut self.raw_node.raft;
                raft.election_elapsed = raft.election_elapsed.max(self.config.election_ticks as usize);
            }
            _ => {}
        }
        Ok(())
    }

    /// Queues a proposal, or answers it with a refusal.
    pub(crate) fn propose(&mut self, request: ProposeRequest, out: &mut Outbox) {
        self.wake();
        if let Err(refusal) = self.check_proposal(&request) {
            propose::reply_to_proposal(&mut out.replies, request.ticket, Err(refusal.into()));
            return;
        }

        // The entry carries the epoch and the term, so that every replica can check them again when it applies it.
        let proposal = wire::Proposal { epoch: Some(self.region.epoch.into()), term: self.term().0, ops: request.ops };
        self.proposals.push(request.ticket, proposal, request.bytes);
    }

    /// Checks that this replica can accept a write: it leads the target, no leader transfer or merge is running, the
    /// keys are in its range, and the size and queue limits hold.
    fn check_proposal(&self, request: &ProposeRequest) -> Result<(), RegionError> {
        self.check_leader_and_epoch(&request.target)?;
        if self.raw_node.raft.lead_transferee.is_some() {
            return Err(self.not_leader_error());
        }
        if self.has_prepared_merge() {
            return Err(RegionError::merging(self.region.id));
        }

        if request.bytes > MAX_PROPOSAL_BYTES {
            let message =
                format!("a batch of {} bytes is above the {MAX_PROPOSAL_BYTES} a proposal may have", request.bytes);
            return Err(RegionError { kind: None, message });
        }

        if !self.config.has_planted_bug(Planted::StaleEpoch) {
            crate::apply::check_keys_in_region(&self.region, &request.ops)?;
        }

        if !self.proposals.has_room(request.bytes, &self.config.limits) {
            return Err(RegionError::server_busy("the region's queue of proposals", BUSY_BACKOFF_MS));
        }

        Ok(())
    }

    /// Checks that this replica leads the region in the expected term and epoch, and is not being merged.
    fn check_leader_and_epoch(&self, target: &Target) -> Result<(), RegionError> {
        if !self.is_leader() || target.term.is_some_and(|term| term != self.term()) {
            return Err(self.not_leader_error());
        }
        if target.epoch != self.region.epoch && !self.config.has_planted_bug(Planted::StaleEpoch) {
            return Err(self.epoch_mismatch_error());
        }
        if self.merge_blocks_reads() {
            return Err(RegionError::merging(self.region.id));
        }
        Ok(())
    }

    /// Queues a ReadIndex request, or answers it with a refusal.
    pub(crate) fn request_read_index(&mut self, now: Instant, ticket: RequestId, target: &Target, out: &mut Outbox) {
        self.wake_for_read(now);
        match self.check_can_serve_read(target) {
            Ok(()) => self.read_index_queue.push(ticket, self.config.election_ticks),
            Err(refusal) => out.replies.push((ticket, RequestOutcome::Readable(Err(refusal)))),
        }
    }

    fn check_can_serve_read(&self, target: &Target) -> Result<(), RegionError> {
        self.check_leader_and_epoch(target)?;
        if self.read_index_queue.len() >= self.config.limits.inbox_requests {
            return Err(RegionError::server_busy("the region's queue of reads", BUSY_BACKOFF_MS));
        }
        Ok(())
    }

    /// Starts an election now, unless the replica has just restarted or is installing a snapshot.
    pub(crate) fn campaign(&mut self, now: Instant, out: &mut Outbox) {
        self.wake();
        if !self.election.is_in_restart_vote_delay() && self.can_campaign() {
            // Ignore the error: campaigning fails only while a membership change is not yet applied.
            let _ = self.raw_node.campaign();
            self.handle_role_change(now, out);
        }
    }

    /// Starts an election at once in a region that was just split off a region led by this store. The new region has
    /// never had a leader, so pre-vote is skipped, as it is in a leader transfer.
    pub(crate) fn campaign_after_split(&mut self, now: Instant, out: &mut Outbox) {
        let own_id = self.peer.id.0;
        let mut message = raft::eraftpb::Message { to: own_id, from: own_id, ..Default::default() };
        message.set_msg_type(MessageType::MsgTimeoutNow);
        // Ignore the error: campaigning fails only while a membership change is not yet applied.
        let _ = self.raw_node.step(message);
        self.handle_role_change(now, out);
    }

    /// Records that the log writes up to the raft-rs `Ready` with this number are complete.
    pub(crate) fn on_persisted(&mut self, number: u64) {
        self.persist_and_apply_progress.persisted_ready_number =
            self.persist_and_apply_progress.persisted_ready_number.max(number);
        self.raw_node.on_persist_ready(number);
        self.on_snapshot_persisted(number);
    }

    /// Records that the entries up to `position` were applied, and answers their proposals and reads.
    pub(crate) fn on_applied(&mut self, position: Position, outcomes: Vec<EntryOutcome>, out: &mut Outbox) {
        assert!(
            self.applied_position.index < position.index,
            "region {}: applied goes from {:?} to {position:?}",
            self.region.id.0,
            self.applied_position,
        );

        assert!(
            position.index <= self.persist_and_apply_progress.last_index_sent_to_apply,
            "only entries handed to the applier are applied"
        );
        self.applied_position = position;

        for mut outcome in outcomes {
            if let Some(change) = outcome.change.take() {
                self.on_region_changed(outcome.position, change, out);
            }
            for refusal in outcome.proposals.iter_mut().filter_map(|result| result.as_mut().err()) {
                if matches!(refusal.kind, Some(wire::region_error::Kind::EpochMismatch(_))) {
                    // Replace the applier's EpochMismatch error by one that also lists the regions split off this one,
                    // so that the caller can find its keys.
                    *refusal = self.epoch_mismatch_error();
                }
            }
            self.proposals.on_applied(outcome, &mut out.replies);
        }

        // Tell raft-rs, release the reads that waited for this index, and evict applied entries from a full cache.
        self.raw_node.advance_apply_to(position.index.0);
        self.read_index_queue.on_applied(self.applied_position.index, &mut out.replies);
        self.raw_node.mut_store().shrink_cache(position.index);
    }

    /// Fails all pending requests, because the replica is being removed or replaced by a newer peer.
    pub(crate) fn fail_pending_requests(&mut self, out: &mut Outbox) {
        let error = RegionError::region_not_found(self.region.id);
        let unknown_reason = "the replica was removed from its store on the way";
        self.proposals.fail_on_removal(&error, unknown_reason, &mut out.replies);
        self.read_index_queue.fail_all(&error, &mut out.replies);
        self.admin_changes.fail_all(&error, unknown_reason, &mut out.replies);
        self.snapshots.discard_all(&mut out.snapshot_tasks);
    }

    /// Records that the state engine is durable up to this applied index.
    pub(crate) fn on_engine_synced(&mut self, applied: LogIndex) {
        self.log_truncation.on_engine_synced(applied);
    }

    /// Returns whether the replica has applied entries that the state engine has not synced.
    pub(crate) fn wants_engine_sync(&self) -> bool {
        self.log_truncation.needs_engine_sync(self.applied_position.index)
    }

    pub(crate) fn applied_index(&self) -> LogIndex {
        self.applied_position.index
    }

    /// Reacts to a change of role or term. Call it after anything that may cause one.
    fn handle_role_change(&mut self, now: Instant, out: &mut Outbox) {
        self.set_election_timeout();

        let is_leader = self.is_leader();
        let term = self.term();
        let (was_leader, last_term) = self.election.last_is_leader_and_term;
        // A leader that steps down without seeing a higher term has lost its quorum.
        let stepped_down = was_leader && !is_leader && term == last_term;
        self.election.has_lost_quorum = (self.election.has_lost_quorum || stepped_down) && self.leader().is_none();
        if is_leader == was_leader && term == last_term {
            return;
        }

        // Requests that need the leadership fail. Proposals already in the log may still commit, so they get one
        // election timeout to learn their outcome.
        if was_leader {
            info!(
                region = self.region.id.0,
                peer = self.peer.id.0,
                term = term.0,
                led_in = last_term.0,
                leader = self.leader().map(|leader| leader.id.0),
                "leadership lost: a higher term was seen or no quorum answers"
            );
            let error = self.not_leader_error();
            self.proposals.on_leadership_lost(&error, self.config.election_ticks, &mut out.replies);
            self.read_index_queue.fail_all(&error, &mut out.replies);
            self.admin_changes.on_leadership_lost(self.config.election_ticks, &mut out.replies);
            // A split or merge that was in progress may have turned the broadcast of commits on.
            self.raw_node.skip_bcast_commit(true);
        }

        if is_leader {
            info!(region = self.region.id.0, peer = self.peer.id.0, term = term.0, "elected leader");
            self.lease.reset_for_term(term, now);
            self.election.previous_term = self.last_logged_term_before(term);
        }

        self.election.last_is_leader_and_term = (is_leader, term);
        self.admin_changes.merge_progress.on_leader_change();
    }

    /// Returns the term of the last log entry from before `term`, or zero if the log does not tell.
    fn last_logged_term_before(&self, term: Term) -> Term {
        let log = &self.raw_node.raft.raft_log;
        let mut terms = (0..=log.last_index()).rev().map(|index| log.term(index).unwrap_or(0));
        Term(terms.find(|entry_term| *entry_term < term.0).unwrap_or(0))
    }

    fn set_election_timeout(&mut self) {
        let role = self.raw_node.raft.state;
        let leader = self.leader().map(|leader| leader.id);
        let timeout = self.election.staggered_timeout_ticks(
            &self.region,
            self.peer.id,
            ElectionTimeoutInputs { term: self.term(), role, leader },
        );
        self.raw_node.raft.set_randomized_election_timeout(timeout);
    }

    /// Turns the queued requests and raft-rs's `Ready`s into messages, log writes and apply tasks. Call it once after
    /// each batch of events.
    pub(crate) fn flush_to_outbox(&mut self, now: Instant, out: &mut Outbox) {
        self.handle_role_change(now, out);

        self.propose_queued_proposals(out);
        self.advance_membership_change(now, out);
        self.advance_leader_transfer(now, out);
        self.start_read_index_round(out);

        // Nothing may be sent, written or applied while a received snapshot is being installed.
        if self.defer_ready_for_snapshot_install(out) {
            return;
        }

        while self.raw_node.has_ready() {
            self.handle_ready(now, out);
        }

        self.read_index_queue.on_applied(self.applied_position.index, &mut out.replies);
        self.truncate_log(out);
        self.request_snapshot_build(out);
    }

    /// Asks a quorum to confirm the leadership for the queued reads, once raft-rs can be trusted with the request.
    fn start_read_index_round(&mut self, out: &mut Outbox) {
        if !self.read_index_queue.has_queued_reads() || !self.is_leader() {
            return;
        }

        // raft-rs takes a leader for the only voter if there is just one, and then asks nobody. If the leader has been
        // demoted, that voter may have elected itself.
        if self.peer.role == PeerRole::Learner {
            let error = self.not_leader_error();
            return self.read_index_queue.fail_all(&error, &mut out.replies);
        }

        // raft-rs drops a ReadIndex request until the leader has committed an entry of its own term.
        if self.raw_node.raft.commit_to_current_term() {
            let context = self.read_index_queue.start_read_index_request(self.config.election_ticks);
            self.raw_node.read_index(context);
        }
    }

    /// Passes all queued proposals to raft-rs, batched into log entries. Those it refuses fail with NotLeader.
    fn propose_queued_proposals(&mut self, out: &mut Outbox) {
        while self.proposals.has_queued() {
            let Some(mut batch) = self.proposals.take_batch(self.term()) else { return };
            match self.raw_node.propose(Vec::new(), std::mem::take(&mut batch.entry_data)) {
                Ok(()) => {
                    let index = LogIndex(self.raw_node.raft.raft_log.last_index());
                    self.proposals.on_proposed(batch, Position { index, term: self.term() });
                }
                Err(e) => {
                    debug!(region = self.region.id.0, term = self.term().0, error = %e, "Raft dropped a proposal");
                    self.proposals.on_proposal_dropped(batch, &self.not_leader_error(), &mut out.replies);
                }
            }
        }
    }

    /// Handles one raft-rs `Ready`: queues its log write and its committed entries, and sends or holds its messages.
    fn handle_ready(&mut self, now: Instant, out: &mut Outbox) {
        assert!(!self.snapshots.is_install_task_running(), "nothing is sent or written during a snapshot installation");
        let mut ready = self.raw_node.ready();
        let number = ready.number();
        for state in ready.take_read_states() {
            self.read_index_queue.on_read_index_confirmed(&state.request_ctx, LogIndex(state.index));
        }
        self.queue_log_write(&mut ready, out);

        // A MsgSnapshot travels with its files, and not among the other messages.
        let (snapshot_messages, messages): (Vec<_>, Vec<_>) =
            ready.take_messages().into_iter().partition(|message| message.get_msg_type() == MessageType::MsgSnapshot);
        // Votes and acknowledgements promise something, so they may leave only when that is on disk.
        let mut promises = ready.take_persisted_messages();

        // A leader may send appends while it is still writing its own log, but not before its new term is on disk.
        // Otherwise a sole voter could crash, be elected in the same term again, and send different entries for the
        // same indexes.
        if self.persist_and_apply_progress.last_vote_change_ready
            > self.persist_and_apply_progress.persisted_ready_number
        {
            promises.splice(..0, messages);
        } else {
            out.messages.extend(self.encode_envelopes(messages, now));
        }

        if self.config.has_planted_bug(Planted::AckBeforeSync) {
            let is_response = |message: &raft::eraftpb::Message| {
                matches!(message.get_msg_type(), MessageType::MsgAppendResponse | MessageType::MsgRequestVoteResponse)
            };
            let (responses, others) = promises.into_iter().partition(is_response);
            out.messages.extend(self.encode_envelopes(responses, now));
            promises = others;
        }
        let promises = self.encode_envelopes(promises, now);

        let committed = ready.take_committed_entries();
        if let Some(last) = committed.last() {
            assert!(
                last.index > self.persist_and_apply_progress.last_index_sent_to_apply.0,
                "entries go to the applier in order"
            );
            assert!(last.index <= self.raw_node.raft.raft_log.committed, "only committed entries are applied");
            assert!(last.index <= self.raw_node.raft.raft_log.persisted, "only entries on disk are applied");
            self.persist_and_apply_progress.last_index_sent_to_apply = LogIndex(last.index);
        }
        // A CommitMerge entry, and all after it, must wait until the merge's source has caught up on this store.
        let committed = self.defer_commit_merge(committed, out);
        out.queue_apply(&self.region, committed);

        // A `Ready` that writes nothing still waits behind an earlier write, because its messages may acknowledge the
        // entries of that write.
        let waits_for_log = ready.must_sync()
            || self.persist_and_apply_progress.last_ready_awaiting_log_write
                > self.persist_and_apply_progress.persisted_ready_number;
        self.raw_node.advance_append_async(ready);
        if waits_for_log {
            self.persist_and_apply_progress.last_ready_awaiting_log_write = number;
            out.defer_messages_until_persisted(self.region.id, number, promises);
        } else {
            assert!(
                self.persist_and_apply_progress.last_vote_change_ready
                    <= self.persist_and_apply_progress.persisted_ready_number,
                "a promise leaves only after the term and the vote are on disk"
            );
            out.messages.extend(promises);
            self.on_persisted(number);
        }

        for message in snapshot_messages {
            self.send_snapshot(message, now, out);
        }
    }

    /// Adds the entries and the hard state of `ready` to the replica's log storage, and to the store's next log write.
    fn queue_log_write(&mut self, ready: &mut raft::Ready, out: &mut Outbox) {
        // The entries follow the snapshot, so the log must restart first.
        if !ready.snapshot().is_empty() {
            self.reset_log_after_snapshot(ready.number());
        }

        let entries = ready.take_entries();
        assert!(entries.is_empty() || ready.must_sync(), "new entries are synced");
        self.log_truncation.on_appended(&entries);
        let storage = self.raw_node.mut_store();
        // raft-rs must be able to read the entries before `advance_append_async`, although they are not written yet.
        storage.append(&entries);

        // Note the `Ready` that changes the term or vote, because no message may be sent until it is on disk.
        if let Some(hard_state) = ready.hs() {
            let previous = storage.hard_state();
            if (hard_state.term, hard_state.vote) != (previous.term, previous.vote) {
                assert!(ready.must_sync(), "a new term or vote is synced");
                self.persist_and_apply_progress.last_vote_change_ready = ready.number();
            }
            storage.set_hard_state(hard_state.clone());
        }

        // A `Ready` that only advances the commit index is not written, since the apply state records that index too.
        if ready.must_sync() {
            let mut hard_state = storage.hard_state().clone();
            if self.config.has_planted_bug(Planted::ForgetVote) {
                hard_state.vote = 0;
            }
            out.append_log(self.region.id, entries, hard_state);
        }
    }

    fn encode_envelopes(
        &mut self,
        messages: Vec<raft::eraftpb::Message>,
        now: Instant,
    ) -> Vec<(StoreId, wire::RaftMessage)> {
        messages.into_iter().filter_map(|message| self.encode_envelope(message, now)).collect()
    }

    /// Encodes a message in its envelope, with the store that it is for. Returns `None` if its receiver is unknown.
    fn encode_envelope(
        &mut self,
        mut message: raft::eraftpb::Message,
        now: Instant,
    ) -> Option<(StoreId, wire::RaftMessage)> {
        let to =
            self.region.peer(message.to.into()).or_else(|| self.non_member_senders.find_peer(message.to.into()))?;

        let kind = message.get_msg_type();
        let mut truncatable_index = 0;
        let mut last_merge = Position::default();
        match kind {
            MessageType::MsgHeartbeat => {
                // The response echoes the send time, from which the lease then counts.
                message.context = lease::prepend_send_time(now, &message.context);
                // Followers also learn how far they may truncate their log, and that the last merge entry is committed.
                truncatable_index = self.truncatable_index().0;
                last_merge = self.last_commit_merge_position();
            }
            // The lease must end before TimeoutNow leaves, because its receiver may be elected at once.
            MessageType::MsgTimeoutNow if !self.config.has_planted_bug(Planted::TransferKeepsLease) => {
                self.lease.revoke_for_term();
            }
            _ => {}
        }

        // A store that has no replica of the region yet needs its range to decide whether to create one.
        let is_first_contact =
            self.is_leader() && self.raw_node.raft.prs().get(message.to).is_some_and(|progress| progress.matched == 0);
        let needs_range = is_first_contact || message::is_vote_request(kind);

        let bytes = protobuf::Message::write_to_bytes(&message).expect("raft-rs's messages are complete");
        let envelope = wire::RaftMessage {
            region_id: self.region.id.0,
            from: Some(self.peer.into()),
            to: Some(to.into()),
            epoch: Some(self.region.epoch.into()),
            message: Bytes::from(bytes),
            replicated: truncatable_index,
            sleeps: self.should_set_hibernate_flag(kind),
            range: needs_range.then(|| (&self.region.range).into()),
            absorbed_index: last_merge.index.0,
            absorbed_term: last_merge.term.0,
            needs_repair: self.needs_repair(),
            ..wire::RaftMessage::default()
        };
        Some((to.store, envelope))
    }

    /// Drops the start of the Raft log, if enough of it is durably applied and no longer kept for any peer.
    fn truncate_log(&mut self, out: &mut Outbox) {
        // The leader decides how far the log may be truncated. Followers learn that from its heartbeats.
        if self.is_leader() {
            self.log_truncation.set_truncatable_index(self.truncatable_index());
        }

        // `planted_end` is `None`, unless a test injects the bug of truncating entries that are not durably applied.
        let planted_end = self.config.has_planted_bug(Planted::TruncateUnsynced).then_some(self.applied_position.index);
        let last = self.raw_node.store().last_position().index;
        let Some(index) = self.log_truncation.index_to_truncate_now(last, planted_end) else { return };
        assert!(index <= self.applied_position.index, "only applied entries are truncated");
        assert!(
            planted_end.is_some() || !self.log_truncation.needs_engine_sync(index),
            "the state engine holds the truncated entries durably"
        );

        let position = match raft::Storage::term(self.raw_node.store(), index.0) {
            Ok(term) => Position { index, term: Term(term) },
            Err(e) => {
                warn!(region = self.region.id.0, index = index.0, error = %e, "the log is not cut: no term");
                return;
            }
        };

        debug!(region = self.region.id.0, peer = self.peer.id.0, index = position.index.0, "the log is cut");
        self.raw_node.mut_store().truncate_prefix(position);
        self.log_truncation.on_truncated(position.index);
        out.truncate_log(self.region.id, position);
    }

    /// Returns the applied index to announce with a resolved timestamp, for follower reads. Returns `None` unless this
    /// replica leads the region in `epoch` under a valid lease.
    pub(crate) fn applied_index_for_resolved_ts(&self, now: Instant, epoch: Epoch) -> Option<LogIndex> {
        let merging = self.merge_blocks_reads() && !self.config.has_planted_bug(Planted::ResolveMerging);
        let lease_end = self.lease.expiry(&self.region, self.peer.id, self.term(), now);
        let is_sole_server = self.has_applied_current_term() && !merging && lease_end.is_some_and(|end| now < end);
        (is_sole_server && self.region.epoch == epoch).then_some(self.applied_position.index)
    }

    /// Returns whether this replica leads and has applied an entry of its own term. It has then also applied everything
    /// that earlier leaders committed.
    fn has_applied_current_term(&self) -> bool {
        self.is_leader() && self.raw_node.raft.apply_to_current_term()
    }

    /// Returns the replica's state for publishing to readers and PD.
    pub(crate) fn state_to_publish(&self, now: Instant) -> ReplicaObservation {
        let raft = &self.raw_node.raft;
        // Readers may use the lease only once the leader has applied all earlier terms, and not during a merge.
        let serves = self.has_applied_current_term() && !self.merge_blocks_reads();
        let lease_until = if serves { self.lease.expiry(&self.region, self.peer.id, self.term(), now) } else { None };

        let view = ReplicaView {
            region: self.region.clone(),
            split_off: self.admin_changes.split_off_regions().clone(),
            peer: self.peer,
            role: Role::from(raft.state),
            term: self.term(),
            leader: self.leader(),
            serves,
            merging: self.merge_blocks_reads(),
            merged_away: self.merged_into().is_some(),
            lease_until,
            asleep: self.is_hibernating(),
            restorations: self.snapshots.seqlock_version_of_installs(),
            lost_quorum: self.election.has_lost_quorum,
        };

        let progress = if self.is_leader() { self.peer_progress(now) } else { Vec::new() };
        ReplicaObservation {
            view,
            applied: self.applied_position.index,
            committed: LogIndex(raft.raft_log.committed),
            progress,
            previous_term: self.election.previous_term,
        }
    }
}

/// Returns whether `peer` is the region's only voter.
fn is_only_voter(region: &Region, peer: Peer) -> bool {
    let mut voters = region.peers.iter().filter(|p| p.role != PeerRole::Learner);
    voters.next().is_some_and(|only| only.id == peer.id) && voters.next().is_none()
}
