//! How a replica sends snapshots to lagging peers, and installs one itself.

use std::sync::Arc;

use proto::{LogIndex, PeerId, RegionId, wire};
use raft::{
    SnapshotStatus, StateRole,
    eraftpb::{Message, MessageType},
};
use tracing::info;

use super::{
    Replica, membership,
    message::{self, DropReason},
    outbox::Outbox,
    snapshot::{self, ReplicaToDestroy},
    truncate::{CATCHING_UP_TIMES, Truncation},
};
use crate::{
    clock::Instant,
    effect::{ArrivedSnapshot, SnapshotId},
    snapshot::{InstallTask, MergedSource, Outcome, SnapshotMeta},
};

/// Checks that a received snapshot is newer than the local replica, whose metadata is `here` and whose applied index is
/// `applied`. Fails with the reason if it is not.
pub(crate) fn check_newer(content: &SnapshotMeta, here: &proto::Region, applied: LogIndex) -> Result<(), String> {
    let reported_epoch = content.region.epoch;
    let known_epoch = here.epoch;
    if reported_epoch.conf_ver < known_epoch.conf_ver || reported_epoch.version < known_epoch.version {
        return Err(format!("its epoch is {reported_epoch}, this replica's is {known_epoch}"));
    }
    if content.position.index <= applied {
        return Err(format!("it ends at {}, this replica has applied {applied}", content.position.index));
    }
    Ok(())
}

impl Replica {
    /// Starts building a snapshot if raft-rs asked for one that was not available.
    pub(super) fn request_snapshot_build(&mut self, out: &mut Outbox) {
        let peers = self.node.store().take_wants_snapshot();
        let takes = |peer| self.region.peer(peer).is_none_or(|peer| !out.snapshots.full_stores.contains(&peer.store));
        if peers.into_iter().any(takes) && self.snapshots.request_build(self.applied.index, &mut out.snapshots) {
            self.node.mut_store().offer(None);
        }
    }

    /// Offers a newly built snapshot to raft-rs, which sends it after the peer's next heartbeat response.
    pub(crate) fn on_snapshot_built(&mut self, id: SnapshotId, result: Result<SnapshotMeta, String>, out: &mut Outbox) {
        let index = result.as_ref().ok().map(|content| content.position.index);
        let may_send = self.snapshots.on_build_finished(id, index, &mut out.snapshots);
        match result {
            Ok(content) if may_send => self.node.mut_store().offer(Some(content.to_raft())),
            Ok(_) => {}
            Err(_) => self.node.mut_store().offer(None),
        }
    }

    /// Passes a MsgSnapshot to the snapshot transport, which also sends the files.
    pub(super) fn send_snapshot(&mut self, message: Message, now: Instant, out: &mut Outbox) {
        let peer = PeerId(message.to);
        let sent = match self.wrap_message(message, now) {
            Some((to, envelope)) if !out.snapshots.full_stores.contains(&to) => {
                self.snapshots.send(peer, to, envelope, &mut out.snapshots)
            }
            _ => false,
        };
        if !sent {
            self.node.report_snapshot(peer.0, SnapshotStatus::Failure);
        }
    }

    /// Reports the outcome of a snapshot transfer to raft-rs.
    pub(crate) fn on_snapshot_sent(&mut self, id: SnapshotId, peer: PeerId, outcome: Outcome) {
        self.snapshots.on_transfer_finished(id, peer);
        let region = self.region.id.0;
        let to = peer.0;
        let status = match outcome {
            Ok(()) => {
                info!(region, to, "a snapshot has arrived");
                SnapshotStatus::Finish
            }
            Err(reason) => {
                info!(region, to, reason, "a snapshot did not arrive");
                SnapshotStatus::Failure
            }
        };
        self.node.report_snapshot(peer.0, status);
    }

    /// Passes a MsgSnapshot to raft-rs, once the snapshot's files have arrived. Returns whether the snapshot was
    /// accepted.
    pub(crate) fn on_snapshot_received(&mut self, now: Instant, arrived: ArrivedSnapshot, out: &mut Outbox) -> bool {
        self.wake();
        let content = self.accept_snapshot(&arrived.message);
        let is_accepted = content.is_ok();
        match content {
            Ok(content) => self.snapshots.on_accepted(content, arrived.folder),
            Err(reason) => {
                info!(region = self.region.id.0, peer = self.peer.id.0, reason, "a snapshot is not taken");
                out.snapshots.discard_received(arrived.folder);
            }
        }
        self.handle_role_change(now, out);
        is_accepted
    }

    fn accept_snapshot(&mut self, envelope: &wire::RaftMessage) -> Result<SnapshotMeta, String> {
        let (message, content) = message::decode_snapshot(envelope).map_err(|refused| refused.to_string())?;
        let own_peer = content.region.peer(self.peer.id).filter(|peer| peer.store == self.peer.store);
        let sender = content.region.peer(PeerId(message.from)).or_else(|| self.region.peer(PeerId(message.from)));
        if message.to != self.peer.id.0 || own_peer.is_none() || sender.is_none() {
            return Err("it is not between peers of its region".into());
        }
        check_newer(&content, &self.region, self.applied.index)?;
        if self.snapshots.is_installing() {
            return Err("another one is being taken".into());
        }
        if self.has_prepared_merge() && content.region.epoch.version == self.region.epoch.version {
            return Err("this replica waits for its end by a merge".into());
        }
        if self.commit_merge_wait().is_some() || self.needs_merge_before_snapshot(content.merges.absorbed) {
            return Err("this replica has a merge to apply first".into());
        }
        if self.is_leader() && message.term <= self.node.raft.term {
            return Err("this replica leads".into());
        }
        let index = content.position.index.0;
        self.node.step(message).map_err(|e| e.to_string())?;
        match self.node.snap() {
            Some(pending) if pending.get_metadata().index == index => Ok(content),
            _ => Err("the log can do without it".into()),
        }
    }

    /// Returns whether raft-rs's next `Ready` must wait until a received snapshot is installed. Also starts that
    /// installation, once the replica's pending log writes and apply tasks have finished.
    pub(super) fn waits_for_snapshot(&mut self, out: &mut Outbox) -> bool {
        let still = self.applied.index == self.write_progress.applying_index
            && self.write_progress.held_ready <= self.write_progress.persisted_ready;
        let raft = self.node.raft.hard_state();
        let own_region = &self.region;
        let task = |content: SnapshotMeta, folder, ending: &[ReplicaToDestroy]| {
            let away = |e: &ReplicaToDestroy| MergedSource { region: e.region.id, tombstone: e.tombstone };
            let ranges =
                [&own_region.range, &content.region.range].into_iter().chain(ending.iter().map(|e| &e.region.range));
            InstallTask {
                hard_state: snapshot::hard_state(&raft, content.position),
                cleared: ranges.cloned().collect(),
                merged_away: ending.iter().map(away).collect(),
                content,
                folder,
            }
        };
        self.snapshots.blocks_ready(still, task, &mut out.snapshots)
    }

    /// Records that the snapshot is installed. Returns the merged-away regions whose replicas it destroyed.
    pub(crate) fn on_snapshot_installed(&mut self) -> Vec<RegionId> {
        self.snapshots.on_installed()
    }

    /// Registers the merged-away local replicas to destroy when the accepted snapshot is installed.
    pub(crate) fn destroy_on_install(&mut self, ending: Vec<ReplicaToDestroy>) {
        self.snapshots.destroy_on_install(ending);
    }

    /// Called when this replica is removed before it could install its pending snapshot. The installation would have
    /// destroyed the local replicas of regions that were merged into this one. Returns those replicas, so that the
    /// caller can destroy them instead.
    pub(crate) fn take_replicas_to_destroy(&mut self) -> Vec<ReplicaToDestroy> {
        self.snapshots.take_replicas_to_destroy()
    }

    /// Returns whether the replica's state is quiescent: no apply task is pending and no snapshot is being installed.
    pub(crate) fn is_quiescent(&self) -> bool {
        self.applied.index == self.write_progress.applying_index && !self.snapshots.is_installing()
    }

    /// Handles raft-rs's `Ready` for the installed snapshot: restarts the log after the snapshot and adopts its
    /// metadata.
    pub(super) fn restart_log(&mut self, number: u64) {
        let SnapshotMeta { position, region, merges, .. } = self.snapshots.record_ready_number(number);
        info!(
            region = region.id.0,
            peer = self.peer.id.0,
            index = position.index.0,
            epoch = %region.epoch,
            "a snapshot was taken"
        );
        self.node.mut_store().reset_to_snapshot(position, membership::conf_state(&region));
        self.truncation = Truncation::new(self.config.log, position, position.index, position.index);
        self.peer = region.peer(self.peer.id).unwrap_or(self.peer);
        self.region = Arc::new(region);
        self.restore_merges(merges);
    }

    /// Called when the log writes up to the raft-rs `Ready` with this `number` are durable. If that completes a
    /// snapshot installation, reports the snapshot to raft-rs as applied.
    pub(super) fn on_snapshot_persisted(&mut self, number: u64) {
        if let Some(position) = self.snapshots.on_persisted(number) {
            self.applied = position;
            self.write_progress.applying_index = position.index;
            self.node.advance_apply_to(position.index.0);
        }
    }

    /// Returns the index up to which this leader allows the Raft log to be truncated. That is normally the lowest index
    /// that all peers have. It is higher if the log has grown too large to keep for a lagging peer.
    pub(super) fn truncatable_index(&self) -> LogIndex {
        let progress = self.node.raft.prs();
        let least = |active_only: bool| {
            let counts = |id: u64, active: bool| !active_only || active || id == self.peer.id.0;
            let matched = progress.iter().filter(|(id, p)| counts(**id, p.recent_active)).map(|(_, p)| p.matched);
            LogIndex(matched.min().unwrap_or(0))
        };
        if self.keeps_log_for_merge() {
            return least(false);
        }
        let last = self.node.store().last().index;
        let needed = least(true).min(self.snapshots.log_needed_from().unwrap_or(last));
        let away = self.truncation.midpoint_if_oversized(last, 1).map(|middle| middle.min(needed));
        let anyone = self.truncation.midpoint_if_oversized(last, CATCHING_UP_TIMES);
        [Some(least(false)), away, anyone].into_iter().flatten().max().unwrap_or_default()
    }

    /// Rejects a MsgSnapshot that arrives among ordinary Raft messages, and so without its files. A stale snapshot is
    /// let through, because raft-rs does not install it and only responds with this replica's log position.
    pub(super) fn reject_inline_snapshot(&self, message: &Message) -> Result<(), DropReason> {
        if message.get_msg_type() != MessageType::MsgSnapshot {
            return Ok(());
        }
        let at = message.get_snapshot().get_metadata();
        let log = &self.node.raft.raft_log;
        let is_known = at.index < log.committed || log.match_term(at.index, at.term);
        if at.index <= self.applied.index.0 && is_known {
            Ok(())
        } else {
            Err(DropReason("a snapshot without its files"))
        }
    }

    /// Returns the region's metadata in the snapshot that is being installed, if there is one.
    pub(crate) fn installing_region(&self) -> Option<&proto::Region> {
        self.snapshots.installing_region()
    }

    /// Returns whether a snapshot is being installed. The replica cannot be destroyed until that is done.
    pub(crate) fn is_installing_snapshot(&self) -> bool {
        self.snapshots.is_install_running()
    }

    /// Returns whether the replica may campaign. It may not while it installs a snapshot. A sole voter, which elects
    /// itself at once, must also wait until its entries are persisted, or raft-rs panics.
    pub(super) fn can_campaign(&self) -> bool {
        let log = &self.node.raft.raft_log;
        let durable = !self.is_sole_voter() || log.last_index() == log.persisted;
        (!self.snapshots.is_installing() && durable) || self.node.raft.state == StateRole::Leader
    }
}
