//! Region changes from request to answer: splits, merges, membership changes and leader transfers, one at a time.
//!
//! This module only decides whether to propose a change. The region changes when the entry is applied
//! ([`crate::apply`]), and the result comes back through [`Replica::on_region_changed`].

use std::{collections::VecDeque, sync::Arc};

use prost::Message;
use proto::{LogIndex, PeerId, PeerRole, Region, StoreId, wire, wire::RegionError};
use raft::{ProgressState, eraftpb::ConfChangeV2};
use tracing::{debug, info};

use super::{
    Replica,
    leader_transfer::{LeaderTransferStage, MAX_TRANSFEREE_LAG_ENTRIES, PendingLeaderTransfer},
    membership::{self, ConfChangeStep},
    merge::{MergeProgress, PreparedMerge},
    outbox::{Outbox, ReplicaRemoval},
    propose::Replies,
    split, view,
};
use crate::{
    api::{AdminError, NewRegion, PeerChange, PeerProgress},
    clock::Instant,
    config::Planted,
    effect::{AdminChange, AdminRequest, MergeStep, RegionChange, RequestId, RequestOutcome},
    log::Position,
};

/// A learner may be promoted when it lags by at most this many entries: about one or two round trips under load.
const MAX_CAUGHT_UP_LAG_ENTRIES: u64 = 1024;

/// A region's split, merge, membership change or leader transfer in progress, and the regions last split off it.
#[derive(Default)]
pub(super) struct PendingAdminChanges {
    pending_region_change: Option<PendingRegionChange>,
    leader_transfer: Option<PendingLeaderTransfer>,
    split_off_regions: Arc<[Arc<Region>]>,
    pub(super) merge_progress: MergeProgress,
}

enum PendingRegionChange {
    Split {
        ticket: RequestId,
        position: Position,
    },
    Peers {
        ticket: RequestId,
        steps: VecDeque<ConfChangeStep>,
    },
    /// A merge of this region into `into`, pending until it commits or rolls back. `position` is that of the
    /// PrepareMerge entry, or `None` until that is proposed.
    Merge {
        ticket: RequestId,
        into: Box<Region>,
        position: Option<Position>,
    },
    /// A proposed CommitMerge or AbandonMerge entry, for a merge of another region into this one. No caller waits for
    /// it.
    MergeDecision {
        position: Position,
    },
}

impl PendingRegionChange {
    fn request_id(&self) -> Option<RequestId> {
        match self {
            PendingRegionChange::Split { ticket, .. }
            | PendingRegionChange::Peers { ticket, .. }
            | PendingRegionChange::Merge { ticket, .. } => Some(*ticket),
            PendingRegionChange::MergeDecision { .. } => None,
        }
    }

    /// Returns the position of the log entry that this split or merge waits to see applied; `None` if there is none.
    fn entry_position(&self) -> Option<Position> {
        match self {
            PendingRegionChange::Split { position, .. } | PendingRegionChange::MergeDecision { position } => {
                Some(*position)
            }
            PendingRegionChange::Merge { position, .. } => *position,
            PendingRegionChange::Peers { .. } => None,
        }
    }
}

fn reply_to_admin_request(replies: &mut Replies, ticket: RequestId, result: Result<Vec<Region>, AdminError>) {
    replies.push((ticket, RequestOutcome::Admin(result)));
}

pub(super) fn admin_refusal_error(reason: impl Into<String>) -> AdminError {
    AdminError::Refused(reason.into())
}

impl PendingAdminChanges {
    pub(super) fn split_off_regions(&self) -> &Arc<[Arc<Region>]> {
        &self.split_off_regions
    }

    /// Returns whether a split or PrepareMerge is committed but not applied. The lease must not be renewed then,
    /// because another store may soon lead some of the region's keys.
    pub(super) fn has_unapplied_range_change(&self, applied: LogIndex, committed: LogIndex) -> bool {
        let position = match &self.pending_region_change {
            Some(PendingRegionChange::Split { position, .. }) => Some(*position),
            Some(PendingRegionChange::Merge { position, .. }) => *position,
            _ => None,
        };
        position.is_some_and(|position| applied < position.index && position.index <= committed)
    }

    pub(super) fn set_pending_merge(&mut self, ticket: RequestId, into: Box<Region>) {
        debug_assert!(self.pending_region_change.is_none(), "a region has one change at a time");
        self.pending_region_change = Some(PendingRegionChange::Merge { ticket, into, position: None });
    }

    /// Returns the target region of a requested merge whose PrepareMerge entry is not proposed yet.
    pub(super) fn unproposed_merge_target(&self) -> Option<&Region> {
        match &self.pending_region_change {
            Some(PendingRegionChange::Merge { into, position: None, .. }) => Some(into),
            _ => None,
        }
    }

    pub(super) fn mark_merge_proposed(&mut self, entry_position: Position) {
        if let Some(PendingRegionChange::Merge { position, .. }) = &mut self.pending_region_change {
            *position = Some(entry_position);
        }
    }

    /// Answers the caller that waits for this region's merge, if there is one.
    pub(super) fn answer_merge_request(&mut self, result: Result<Vec<Region>, AdminError>, out: &mut Outbox) {
        if let Some(PendingRegionChange::Merge { ticket, .. }) = self.pending_region_change {
            self.pending_region_change = None;
            reply_to_admin_request(&mut out.replies, ticket, result);
        }
    }

    pub(super) fn set_pending_merge_decision(&mut self, position: Position) {
        debug_assert!(self.pending_region_change.is_none(), "a region has one change at a time");
        self.pending_region_change = Some(PendingRegionChange::MergeDecision { position });
    }

    /// Returns whether a CommitMerge or AbandonMerge of this region is proposed and not yet applied.
    pub(super) fn has_pending_merge_decision(&self) -> bool {
        matches!(self.pending_region_change, Some(PendingRegionChange::MergeDecision { .. }))
    }

    /// Handles the loss of leadership. A pending change fails with an unknown outcome, since it may still commit.
    pub(super) fn on_leadership_lost(&mut self, outcome_timeout_ticks: u32, replies: &mut Replies) {
        if let Some(ticket) = self.pending_region_change.take().and_then(|change| change.request_id()) {
            reply_to_admin_request(replies, ticket, Err(AdminError::Unknown("leadership was lost on the way".into())));
        }

        // A leader transfer aims at stepping down. It now waits `outcome_timeout_ticks` to learn the new leader.
        if let Some(leader_transfer) = &mut self.leader_transfer {
            leader_transfer.stage = LeaderTransferStage::Resigned;
            leader_transfer.ticks_left = outcome_timeout_ticks;
        }
    }

    /// Fails all pending changes, because the replica is being removed.
    pub(super) fn fail_all(&mut self, error: &RegionError, unknown_reason: &str, replies: &mut Replies) {
        if let Some(ticket) = self.pending_region_change.take().and_then(|change| change.request_id()) {
            reply_to_admin_request(replies, ticket, Err(AdminError::Unknown(unknown_reason.into())));
        }
        if let Some(leader_transfer) = self.leader_transfer.take() {
            reply_to_admin_request(replies, leader_transfer.request_id, Err(error.clone().into()));
        }
    }

    pub(super) fn has_pending_region_change(&self) -> bool {
        self.pending_region_change.is_some()
    }

    pub(super) fn has_pending_change_or_transfer(&self) -> bool {
        self.pending_region_change.is_some() || self.leader_transfer.is_some() || self.merge_progress.is_active()
    }
}

impl Replica {
    /// Starts a requested split, merge, membership change or leader transfer, or answers with a refusal. For a merge,
    /// `neighbour` is the region to merge into, as its replica on this store knows it.
    pub(crate) fn handle_admin_request(
        &mut self,
        now: Instant,
        request: AdminRequest,
        neighbour: Option<&Region>,
        out: &mut Outbox,
    ) {
        self.wake();

        let AdminRequest { ticket, target, change } = request;
        let result = self.check_leader_and_epoch(&target).map_err(AdminError::from).and_then(|()| match change {
            AdminChange::Split(new_regions) => self.begin_split(ticket, &new_regions, out),
            AdminChange::Peers(changes) => self.begin_membership_change(now, ticket, &changes),
            AdminChange::Transfer(to) => self.begin_leader_transfer(ticket, to),
            AdminChange::Merge(into) => self.begin_merge(now, ticket, into, neighbour, out),
        });
        if let Err(error) = result {
            debug!(region = self.region.id.0, peer = self.peer.id.0, %error, "a change of the region is refused");
            reply_to_admin_request(&mut out.replies, ticket, Err(error));
        }

        self.handle_role_change(now, out);
    }

    /// Checks that a region change may start: the leader has applied an entry of its own term, and no other change or
    /// leader transfer is in progress.
    pub(super) fn check_no_pending_change(&self) -> Result<(), AdminError> {
        let id = self.region.id;
        let raft = &self.raw_node.raft;
        if self.admin_changes.merge_progress.is_active() {
            return Err(admin_refusal_error(format!("{id} is being merged")));
        }
        if !raft.apply_to_current_term() {
            return Err(admin_refusal_error(format!(
                "{id}: its leader is new and does not know yet what its predecessor did"
            )));
        }
        if self.admin_changes.leader_transfer.is_some() || raft.lead_transferee.is_some() {
            return Err(admin_refusal_error(format!("the leadership of {id} is being handed over")));
        }
        if self.admin_changes.pending_region_change.is_some()
            || raft.has_pending_conf()
            || membership::is_joint(&self.region)
        {
            return Err(admin_refusal_error(format!("another change of {id} is under way")));
        }
        Ok(())
    }

    /// Validates a split and proposes it. The request `ticket` is answered when the entry is applied.
    fn begin_split(
        &mut self,
        ticket: RequestId,
        new_regions: &[NewRegion],
        out: &mut Outbox,
    ) -> Result<(), AdminError> {
        self.check_no_pending_change()?;
        split::regions_after_split(&self.region, new_regions).map_err(AdminError::Refused)?;

        // Queued proposals were accepted for the old range, so propose them before the split.
        self.propose_queued_proposals(out);
        let kind = wire::region_change::Kind::Split(split::new_regions_to_wire(new_regions));
        let position = self.propose_region_change(kind, Vec::new()).map_err(|_| self.not_leader_error())?;
        info!(
            region = self.region.id.0,
            index = position.index.0,
            parts = new_regions.len() + 1,
            "a split is proposed"
        );
        self.admin_changes.pending_region_change = Some(PendingRegionChange::Split { ticket, position });

        // Broadcast the commit at once, because the new regions have no quorum until followers apply the split.
        self.raw_node.skip_bcast_commit(false);
        Ok(())
    }

    /// Validates a membership change and records its steps, which `advance_membership_change` then proposes one at a
    /// time.
    fn begin_membership_change(
        &mut self,
        now: Instant,
        ticket: RequestId,
        changes: &[PeerChange],
    ) -> Result<(), AdminError> {
        self.check_no_pending_change()?;
        let steps =
            membership::plan_conf_change_steps(&self.region, self.peer.id, changes).map_err(AdminError::Refused)?;

        // A step that changes the voters (joint consensus) must not leave the region without a working quorum.
        if let Some(step) = steps.iter().find(|step| step.is_joint()) {
            self.check_learners_caught_up(now, step)?;
            // A leader that has just left hibernation does not know who is alive. `advance_membership_change` checks
            // that later.
            if !self.has_just_woken() {
                self.check_quorum_alive(now, step)?;
            }
        }

        info!(region = self.region.id.0, epoch = %self.region.epoch, ?changes, "a change of the membership begins");
        self.admin_changes.pending_region_change = Some(PendingRegionChange::Peers { ticket, steps });
        Ok(())
    }

    /// Checks that the learners to be promoted have data and have caught up.
    fn check_learners_caught_up(&self, now: Instant, step: &ConfChangeStep) -> Result<(), AdminError> {
        let id = self.region.id;
        let progress = self.peer_progress(now);
        let progress_of = |peer: PeerId| progress.iter().find(|p| p.peer == peer);
        let last = self.raw_node.raft.raft_log.last_index();

        for promoted in step.promoted_learners() {
            // Check first that the learner has received a snapshot. While the log is short, even a peer without any
            // data lags by only a few entries.
            if progress_of(promoted).is_none_or(|p| p.needs_snapshot) {
                return Err(admin_refusal_error(format!(
                    "{promoted} of {id} has no data yet: a learner becomes a voter with it"
                )));
            }

            let lag = progress_of(promoted).map_or(last, |p| last - p.matched.0);
            if lag > MAX_CAUGHT_UP_LAG_ENTRIES {
                return Err(admin_refusal_error(format!(
                    "{promoted} lacks {lag} entries of {id}: a learner becomes a voter when it lacks at most \
                     {MAX_CAUGHT_UP_LAG_ENTRIES}"
                )));
            }
        }
        Ok(())
    }

    /// Checks that a quorum of the voters after the change is alive.
    fn check_quorum_alive(&self, now: Instant, step: &ConfChangeStep) -> Result<(), AdminError> {
        let id = self.region.id;
        let progress = self.peer_progress(now);
        let progress_of = |peer: PeerId| progress.iter().find(|p| p.peer == peer);

        let peers = step.peers_after(&self.region);
        let voters: Vec<_> = membership::incoming_voters(&peers).collect();
        // Do not count a peer that waits for a snapshot as alive, because it cannot acknowledge entries yet.
        let is_alive = |p: &PeerProgress| p.active && !p.needs_snapshot;
        let alive = voters.iter().filter(|&&voter| progress_of(voter).is_some_and(is_alive)).count();

        if alive <= voters.len() / 2 && !self.config.has_planted_bug(Planted::RemoveBelowQuorum) {
            let voters = voters.len();
            let needed = voters / 2 + 1;
            return Err(admin_refusal_error(format!(
                "{id} would have {voters} voters of which {alive} answer and have its data: {needed} are needed"
            )));
        }
        Ok(())
    }

    /// Proposes the next step of a membership change, once the previous step is applied. Also leaves a joint
    /// configuration, even one that an earlier leader entered.
    pub(super) fn advance_membership_change(&mut self, now: Instant, out: &mut Outbox) {
        if !self.is_leader() || !self.raw_node.raft.apply_to_current_term() || self.raw_node.raft.has_pending_conf() {
            return;
        }
        // A region that waits to be merged into a neighbour must keep its peers.
        if self.has_prepared_merge() {
            return;
        }

        // In raft-rs, an empty configuration change leaves the joint configuration.
        if membership::is_joint(&self.region) {
            let peers = membership::peers_after_leaving_joint(&self.region);
            self.propose_conf_change(peers, ConfChangeV2::default());
            return;
        }

        let Some(PendingRegionChange::Peers { steps, .. }) = &self.admin_changes.pending_region_change else { return };
        let Some(step) = steps.front().cloned() else {
            return self.finish_membership_change(Ok(vec![Region::clone(&self.region)]), out);
        };

        // Peers may have failed or fallen behind since the request was accepted, so check again before voters change.
        if step.is_joint() {
            let quorum_check = self.check_quorum_alive(now, &step);
            if quorum_check.is_err() && self.has_just_woken() {
                // A leader that has just left hibernation does not know yet which peers are alive. Wait for their
                // responses to the next heartbeat.
                return;
            }
            if let Err(error) = self.check_learners_caught_up(now, &step).and(quorum_check) {
                return self.finish_membership_change(Err(error), out);
            }
        }

        if self.propose_conf_change(step.peers_after(&self.region), step.to_conf_change())
            && let Some(PendingRegionChange::Peers { steps, .. }) = &mut self.admin_changes.pending_region_change
        {
            steps.pop_front();
        }
    }

    /// Proposes one membership change entry. Returns whether Raft accepted it.
    fn propose_conf_change(&mut self, peers: Vec<proto::Peer>, change: ConfChangeV2) -> bool {
        let context = wire::Membership {
            epoch: Some(self.region.epoch.into()),
            term: self.term().0,
            peers: peers.into_iter().map(Into::into).collect(),
        };

        // Proposing also sends the entry, so that followers need not wait for a heartbeat. If Raft refuses it (during a
        // leader transfer, or with too many uncommitted entries), the next loop iteration retries.
        let result = self.raw_node.propose_conf_change(context.encode_to_vec(), change);
        if let Err(error) = &result {
            debug!(region = self.region.id.0, term = self.term().0, %error, "Raft dropped a change of the membership");
        }
        result.is_ok()
    }

    fn finish_membership_change(&mut self, result: Result<Vec<Region>, AdminError>, out: &mut Outbox) {
        if let Some(PendingRegionChange::Peers { ticket, .. }) = self.admin_changes.pending_region_change {
            self.admin_changes.pending_region_change = None;
            reply_to_admin_request(&mut out.replies, ticket, result);
        }
    }

    /// Handles an applied entry that changed the region, or whose change was refused at apply.
    pub(super) fn on_region_changed(
        &mut self,
        position: Position,
        change: Result<RegionChange, RegionError>,
        out: &mut Outbox,
    ) {
        match change {
            Ok(RegionChange::Split { regions, .. }) => {
                // The first part is this region. The others are remembered for EpochMismatch errors, which redirect
                // clients.
                self.set_region(regions[0].clone());
                self.admin_changes.split_off_regions = regions[1..].into();
                let all_parts = regions.iter().map(|part| Region::clone(part)).collect();
                self.answer_pending_split_or_merge(position, Ok(all_parts), out);
            }
            Ok(RegionChange::Merge { region, step }) => self.on_merge_step_applied(position, region, step, out),
            Ok(RegionChange::Peers { region, change }) => self.on_conf_change_applied(region, &change, out),
            Err(error) => {
                self.answer_pending_split_or_merge(position, Err(error.clone().into()), out);
                // A refused step ends a membership change, unless the region still has to leave its joint
                // configuration.
                if let Some(PendingRegionChange::Peers { steps, .. }) = &self.admin_changes.pending_region_change
                    && !membership::is_joint(&self.region)
                {
                    debug!(region = self.region.id.0, steps = steps.len(), %error, "a change of the membership was refused");
                    self.finish_membership_change(Err(error.into()), out);
                }
            }
        }
    }

    /// Tells raft-rs of an applied membership change, and has this replica removed if it is no member any more.
    fn on_conf_change_applied(&mut self, region: Arc<Region>, change: &ConfChangeV2, out: &mut Outbox) {
        let applied = self.raw_node.apply_conf_change(change).expect("what is committed is a step from here");
        let expected = membership::conf_state(&region);
        assert!(
            membership::is_same_conf_state(&applied, &expected),
            "{}: Raft goes by {applied:?}, the region says {expected:?}",
            region.id
        );

        if region.peer(self.peer.id).is_none() {
            let reason = "an entry ended its membership";
            out.replicas_to_remove.push(ReplicaRemoval {
                region: region.id,
                epoch: region.epoch,
                reason,
                merged_into: None,
            });
        }
        self.set_region(region);
    }

    /// Called when the entry at `applied` is applied. If the pending split or merge was proposed at that index, answers
    /// its caller.
    fn answer_pending_split_or_merge(
        &mut self,
        applied: Position,
        result: Result<Vec<Region>, AdminError>,
        out: &mut Outbox,
    ) {
        let Some(position) =
            self.admin_changes.pending_region_change.as_ref().and_then(PendingRegionChange::entry_position)
        else {
            return;
        };
        if position.index != applied.index {
            return;
        }

        // The change is over, so followers can again learn of commits with the next append or heartbeat.
        self.raw_node.skip_bcast_commit(true);
        // Another term at the same index means that another leader's entry has replaced the proposed one.
        let result = if position.term == applied.term { result } else { Err(RegionError::stale_command().into()) };
        if let Some(ticket) = self.admin_changes.pending_region_change.take().and_then(|change| change.request_id()) {
            reply_to_admin_request(&mut out.replies, ticket, result);
        }
    }

    /// Updates the replica's metadata and merge state for an applied merge entry. `Prepared` and `RolledBack` happen
    /// in the merge's source, `Absorbed` (committed) and `Abandoned` in its target.
    fn on_merge_step_applied(&mut self, position: Position, region: Arc<Region>, step: MergeStep, out: &mut Outbox) {
        let mut record = self.admin_changes.merge_progress.persisted_merge_state.clone();
        match step {
            MergeStep::Prepared { into } => {
                record.prepared = Some(Box::new(PreparedMerge { into, at: position }));
                self.set_region(region);
                self.admin_changes.merge_progress.set_persisted_merge_state(record);
                // Fail pending reads, because a region that is being merged away serves none.
                let error = self.epoch_mismatch_error();
                self.read_index_queue.fail_all(&error, &mut out.replies);
                // PrepareMerge is applied, so commits need no broadcast of their own any more.
                self.raw_node.skip_bcast_commit(true);
            }
            MergeStep::RolledBack => {
                record.prepared = None;
                self.set_region(region);
                self.admin_changes.merge_progress.set_persisted_merge_state(record);
                let reason = "the target had changed, or too few peers were there in time: all is as before";
                self.admin_changes.answer_merge_request(Err(admin_refusal_error(reason)), out);
            }
            MergeStep::Absorbed { .. } => {
                record.absorbed = position;
                self.set_region(region.clone());
                self.admin_changes.merge_progress.set_persisted_merge_state(record);
                self.answer_pending_split_or_merge(position, Ok(Vec::new()), out);
            }
            MergeStep::Abandoned => {
                self.set_region(region);
                self.answer_pending_split_or_merge(position, Ok(Vec::new()), out);
            }
        }
    }

    /// Adopts the region's new metadata. After a split or merge, an outgoing Raft snapshot with the old key range is no
    /// longer sent.
    pub(super) fn set_region(&mut self, region: Arc<Region>) {
        debug_assert!(region.epoch > self.region.epoch, "a replica learns of the changes of its region in order");

        if let Some(peer) = region.peer(self.peer.id) {
            self.peer = peer;
        }
        if region.epoch.version != self.region.epoch.version {
            self.snapshots.mark_outgoing_outdated();
            self.raw_node.mut_store().set_sendable_snapshot(None);
        }
        self.region = region;
    }

    /// Returns an EpochMismatch error with the current region and the regions last split off it.
    pub(super) fn epoch_mismatch_error(&self) -> RegionError {
        view::epoch_mismatch_error(&self.region, &self.admin_changes.split_off_regions)
    }

    /// Validates a leader transfer to the voter on `store` and records it. `advance_leader_transfer` then carries it
    /// out.
    fn begin_leader_transfer(&mut self, ticket: RequestId, store: StoreId) -> Result<(), AdminError> {
        let id = self.region.id;
        self.check_no_pending_change()?;

        let peer =
            self.region.peer_on(store).ok_or_else(|| admin_refusal_error(format!("{id} has no peer on {store}")))?;
        if peer.id == self.peer.id {
            return Err(admin_refusal_error(format!("{store} leads {id} already")));
        }
        if peer.role != PeerRole::Voter {
            return Err(admin_refusal_error(format!("{} on {store} is no voter of {id}", peer.id)));
        }

        info!(
            region = id.0,
            peer = self.peer.id.0,
            term = self.term().0,
            to = peer.id.0,
            "leadership is to be handed over"
        );
        let ticks_left = self.config.election_ticks;
        self.admin_changes.leader_transfer = Some(PendingLeaderTransfer {
            request_id: ticket,
            transferee: peer.id,
            transferee_store: store,
            ticks_left,
            stage: LeaderTransferStage::CatchingUp,
        });
        Ok(())
    }

    /// Advances a pending leader transfer as far as possible.
    pub(super) fn advance_leader_transfer(&mut self, now: Instant, out: &mut Outbox) {
        let Some(leader_transfer) = &self.admin_changes.leader_transfer else { return };
        let to = leader_transfer.transferee;
        let store = leader_transfer.transferee_store;
        match leader_transfer.stage {
            LeaderTransferStage::CatchingUp => {
                let last = self.raw_node.raft.raft_log.last_index();
                // Start the transfer only if the new leader is responsive and nearly caught up, because proposals are
                // blocked until it ends.
                let is_ready = |peer: &PeerProgress| {
                    peer.peer == to && peer.active && last - peer.matched.0 <= MAX_TRANSFEREE_LAG_ENTRIES
                };
                if self.peer_progress(now).iter().any(is_ready) {
                    self.raw_node.transfer_leader(to.0);
                    if let Some(leader_transfer) = &mut self.admin_changes.leader_transfer {
                        leader_transfer.stage = LeaderTransferStage::HandedToRaft;
                    }
                }
            }
            LeaderTransferStage::HandedToRaft => {
                // raft-rs clears `lead_transferee` when it gives the transfer up.
                if self.is_leader() && self.raw_node.raft.lead_transferee.is_none() {
                    self.end_leader_transfer(
                        Err(admin_refusal_error(format!("{to} on {store} did not take over in time"))),
                        out,
                    );
                }
            }
            LeaderTransferStage::Resigned => {
                if self.leader().is_some_and(|leader| leader.id != self.peer.id) {
                    self.end_leader_transfer(Ok(Vec::new()), out);
                }
            }
        }
    }

    /// Counts down a pending leader transfer's timeout.
    pub(super) fn tick_leader_transfer(&mut self, out: &mut Outbox) {
        let Some(leader_transfer) = &mut self.admin_changes.leader_transfer else { return };
        leader_transfer.ticks_left = leader_transfer.ticks_left.saturating_sub(1);
        if leader_transfer.ticks_left > 0 {
            return;
        }

        let to = leader_transfer.transferee;
        let store = leader_transfer.transferee_store;
        match leader_transfer.stage {
            LeaderTransferStage::CatchingUp => {
                let reason = format!("{to} on {store} does not answer or does not catch up");
                self.end_leader_transfer(Err(admin_refusal_error(reason)), out);
            }
            // raft-rs aborts the transfer by itself, within an election timeout.
            LeaderTransferStage::HandedToRaft => {}
            LeaderTransferStage::Resigned => {
                let reason = "this store leads no more, and does not know yet who does";
                self.end_leader_transfer(Err(AdminError::Unknown(reason.into())), out);
            }
        }
    }

    fn end_leader_transfer(&mut self, result: Result<Vec<Region>, AdminError>, out: &mut Outbox) {
        if let Some(leader_transfer) = self.admin_changes.leader_transfer.take() {
            reply_to_admin_request(&mut out.replies, leader_transfer.request_id, result);
        }
    }

    /// Returns every peer's progress as this leader knows it, sorted by peer id.
    pub(super) fn peer_progress(&self, now: Instant) -> Vec<PeerProgress> {
        let truncated_index = self.raw_node.store().truncated_position().index.0;
        let peers = self.raw_node.raft.prs().iter().map(|(&id, progress)| {
            let peer = PeerId(id);
            PeerProgress {
                peer,
                matched: LogIndex(progress.matched),
                // raft-rs clears `recent_active` at each quorum check, so a recent heartbeat response counts too.
                // A leader hibernates only after all peers have answered, and then asks none.
                active: peer == self.peer.id
                    || self.is_hibernating()
                    || progress.recent_active
                    || self.lease.peer_acked_heartbeat_within(peer, now, self.config.election_timeout()),
                needs_snapshot: progress.state == ProgressState::Snapshot || progress.matched < truncated_index,
            }
        });

        let mut peers: Vec<_> = peers.collect();
        peers.sort_unstable_by_key(|p| p.peer);
        peers
    }
}
