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
    snapshot::{self, MergeSourceToDestroy},
    truncate::{CATCH_UP_LOG_LIMIT_FACTOR, LogTruncation},
};
use crate::{
    clock::Instant,
    effect::{ArrivedSnapshot, SnapshotId},
    snapshot::{InstallTask, MergedSource, Outcome, SnapshotMeta},
};

/// Checks that a received snapshot is newer than the local replica, whose metadata is `local_region` and whose applied
/// index is `applied`. Fails with the reason if it is not. For a repair, the same index will do.
pub(crate) fn check_snapshot_is_newer(
    meta: &SnapshotMeta,
    local_region: &proto::Region,
    applied: LogIndex,
    is_repair: bool,
) -> Result<(), String> {
    let snapshot_epoch = meta.region.epoch;
    let local_epoch = local_region.epoch;
    if snapshot_epoch.conf_ver < local_epoch.conf_ver || snapshot_epoch.version < local_epoch.version {
        return Err(format!("its epoch is {snapshot_epoch}, this replica's is {local_epoch}"));
    }
    if meta.position.index < applied || (meta.position.index == applied && !is_repair) {
        return Err(format!("it ends at {}, this replica has applied {applied}", meta.position.index));
    }
    Ok(())
}

impl Replica {
    /// Starts building a snapshot if raft-rs asked for one that was not available.
    pub(super) fn request_snapshot_build(&mut self, out: &mut Outbox) {
        let peers = self.raw_node.store().take_peers_needing_snapshot();
        // Build nothing if all peers that need a snapshot are on stores whose disks are full.
        let has_room =
            |peer| self.region.peer(peer).is_none_or(|peer| !out.snapshot_tasks.disk_full_stores.contains(&peer.store));
        if !peers.into_iter().any(has_room) {
            return;
        }

        let replaces_older = self.snapshots.request_build(self.applied_position.index, &mut out.snapshot_tasks);
        // The older snapshot is being deleted, so raft-rs must no longer send it.
        if replaces_older {
            self.raw_node.mut_store().set_sendable_snapshot(None);
        }
    }

    /// Offers a newly built snapshot to raft-rs, which sends it after the peer's next heartbeat response.
    pub(crate) fn on_snapshot_built(&mut self, id: SnapshotId, result: Result<SnapshotMeta, String>, out: &mut Outbox) {
        let index = result.as_ref().ok().map(|meta| meta.position.index);
        let may_send = self.snapshots.on_build_finished(id, index, &mut out.snapshot_tasks);
        match result {
            Ok(meta) if may_send => self.raw_node.mut_store().set_sendable_snapshot(Some(meta.to_raft())),
            Ok(_) => {}
            Err(_) => {
                self.raw_node.mut_store().set_sendable_snapshot(None);
                self.end_repair_pause();
            }
        }
    }

    /// Passes a MsgSnapshot to the snapshot transport, which also sends the files.
    pub(super) fn send_snapshot(&mut self, message: Message, now: Instant, out: &mut Outbox) {
        let peer = PeerId(message.to);
        if self.snapshots.repair.paused_peer == Some(peer) {
            self.end_repair_pause();
        }

        let is_sending = match self.encode_envelope(message, now) {
            Some((to, envelope)) if !out.snapshot_tasks.disk_full_stores.contains(&to) => {
                self.snapshots.send(peer, to, envelope, &mut out.snapshot_tasks)
            }
            _ => false,
        };
        // raft-rs sends the peer no entries until it learns the snapshot's outcome, so report the failure at once.
        if !is_sending {
            self.raw_node.report_snapshot(peer.0, SnapshotStatus::Failure);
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
        self.raw_node.report_snapshot(peer.0, status);
    }

    /// Passes a MsgSnapshot to raft-rs, once the snapshot's files have arrived. Returns whether the snapshot was
    /// accepted.
    pub(crate) fn on_snapshot_received(&mut self, now: Instant, arrived: ArrivedSnapshot, out: &mut Outbox) -> bool {
        self.wake();

        let result = self.accept_snapshot(&arrived.message);
        let is_accepted = result.is_ok();
        match result {
            Ok(meta) => self.snapshots.on_incoming_snapshot_accepted(meta, arrived.folder),
            Err(reason) => {
                info!(region = self.region.id.0, peer = self.peer.id.0, reason, "a snapshot is not taken");
                out.snapshot_tasks.discard_received(arrived.folder);
            }
        }

        self.handle_role_change(now, out);
        is_accepted
    }

    /// Checks that this replica can use a received snapshot, and passes it to raft-rs. Fails with the reason if not.
    fn accept_snapshot(&mut self, envelope: &wire::RaftMessage) -> Result<SnapshotMeta, String> {
        let (message, meta) = message::decode_snapshot(envelope).map_err(|reason| reason.to_string())?;

        let own_peer = meta.region.peer(self.peer.id).filter(|peer| peer.store == self.peer.store);
        let sender = meta.region.peer(PeerId(message.from)).or_else(|| self.region.peer(PeerId(message.from)));
        if message.to != self.peer.id.0 || own_peer.is_none() || sender.is_none() {
            return Err("it is not between peers of its region".into());
        }

        let is_repair = self.is_repaired_by(&meta);
        check_snapshot_is_newer(&meta, &self.region, self.applied_position.index, is_repair)?;
        if self.snapshots.is_installing() {
            return Err("another one is being taken".into());
        }
        // A replica that waits to be merged into a neighbour must stay as it is, unless the snapshot has a later
        // version of the region. And the target of a merge applies CommitMerge from its own log, because that destroys
        // the source's local replica.
        if self.has_prepared_merge() && meta.region.epoch.version == self.region.epoch.version {
            return Err("this replica waits for its end by a merge".into());
        }
        if self.commit_merge_wait_condition().is_some() || self.needs_merge_before_snapshot(meta.merges.absorbed) {
            return Err("this replica has a merge to apply first".into());
        }
        if self.is_leader() && message.term <= self.raw_node.raft.term {
            return Err("this replica leads".into());
        }

        // raft-rs ignores a snapshot whose last entry is in the log already, unless it has requested one. So check
        // that it has kept this one.
        let index = meta.position.index.0;
        if is_repair {
            self.raw_node.raft.pending_request_snapshot = index;
        }
        let outcome = self.raw_node.step(message);
        self.raw_node.raft.pending_request_snapshot = raft::INVALID_INDEX;
        outcome.map_err(|e| e.to_string())?;

        match self.raw_node.snap() {
            Some(pending) if pending.get_metadata().index == index => Ok(meta),
            _ => Err("the log can do without it".into()),
        }
    }

    /// Returns whether raft-rs's next `Ready` must wait until a received snapshot is installed. Also starts that
    /// installation, once the replica's pending log writes and apply tasks have finished.
    pub(super) fn defer_ready_for_snapshot_install(&mut self, out: &mut Outbox) -> bool {
        // A write that is still in flight would land on top of the snapshot's state.
        let has_no_pending_writes = self.applied_position.index
            == self.persist_and_apply_progress.last_index_sent_to_apply
            && self.persist_and_apply_progress.last_ready_awaiting_log_write
                <= self.persist_and_apply_progress.persisted_ready_number;

        // The installation deletes the data of the old range, of the new range, and of regions merged into this one.
        let hard_state = self.raw_node.raft.hard_state();
        let own_region = &self.region;
        let install_task = |content: SnapshotMeta, folder, sources: &[MergeSourceToDestroy]| {
            let merged_source =
                |source: &MergeSourceToDestroy| MergedSource { region: source.region.id, tombstone: source.tombstone };
            let source_ranges = sources.iter().map(|source| &source.region.range);
            let ranges = [&own_region.range, &content.region.range].into_iter().chain(source_ranges);
            InstallTask {
                hard_state: snapshot::hard_state_after_snapshot(&hard_state, content.position),
                cleared: ranges.cloned().collect(),
                merged_away: sources.iter().map(merged_source).collect(),
                content,
                folder,
            }
        };

        self.snapshots.defer_ready_for_install(has_no_pending_writes, install_task, &mut out.snapshot_tasks)
    }

    /// Records that the snapshot is installed. Returns the merged-away regions whose replicas it destroyed.
    pub(crate) fn on_snapshot_installed(&mut self) -> Vec<RegionId> {
        self.snapshots.on_installed()
    }

    /// Registers the merged-away local replicas to destroy when the accepted snapshot is installed.
    pub(crate) fn set_merge_sources_to_destroy(&mut self, replicas: Vec<MergeSourceToDestroy>) {
        self.snapshots.set_merge_sources_to_destroy(replicas);
    }

    /// Called when this replica is removed before it could install its pending snapshot. The installation would have
    /// destroyed the local replicas of regions that were merged into this one. Returns those replicas, so that the
    /// caller can destroy them instead.
    pub(crate) fn take_merge_sources_to_destroy(&mut self) -> Vec<MergeSourceToDestroy> {
        self.snapshots.take_merge_sources_to_destroy()
    }

    /// Returns whether the replica's state is quiescent: no apply task is pending and no snapshot is being installed.
    pub(crate) fn is_apply_idle(&self) -> bool {
        self.applied_position.index == self.persist_and_apply_progress.last_index_sent_to_apply
            && !self.snapshots.is_installing()
    }

    /// Handles raft-rs's `Ready` for the installed snapshot: restarts the log after the snapshot and adopts its
    /// metadata.
    pub(super) fn reset_log_after_snapshot(&mut self, number: u64) {
        assert!(
            self.applied_position.index == self.persist_and_apply_progress.last_index_sent_to_apply,
            "no apply task lands on top of a snapshot"
        );

        let SnapshotMeta { position, region, merges, .. } = self.snapshots.record_install_ready_number(number);
        info!(
            region = region.id.0,
            peer = self.peer.id.0,
            index = position.index.0,
            epoch = %region.epoch,
            "a snapshot was taken"
        );

        self.raw_node.mut_store().reset_to_snapshot(position, membership::conf_state(&region));
        self.log_truncation = LogTruncation::new(self.config.log, position, position.index, position.index);
        self.peer = region.peer(self.peer.id).unwrap_or(self.peer);
        self.region = Arc::new(region);
        self.restore_merge_state(merges);
        self.snapshots.repair.is_needed = false;
    }

    /// Called when the log writes up to the raft-rs `Ready` with this `number` are durable. If that completes a
    /// snapshot installation, reports the snapshot to raft-rs as applied.
    pub(super) fn on_snapshot_persisted(&mut self, number: u64) {
        if let Some(position) = self.snapshots.on_persisted(number) {
            assert!(position.index >= self.applied_position.index, "a snapshot never takes the applied index back");
            self.applied_position = position;
            self.persist_and_apply_progress.last_index_sent_to_apply = position.index;
            self.raw_node.advance_apply_to(position.index.0);
        }
    }

    /// Returns the index up to which this leader allows the Raft log to be truncated. That is normally the lowest index
    /// that all peers have. It is higher if the log has grown too large to keep for a lagging peer.
    pub(super) fn truncatable_index(&self) -> LogIndex {
        let progress = self.raw_node.raft.prs();
        let matched_by_all = LogIndex(progress.iter().map(|(_, peer)| peer.matched).min().unwrap_or(0));
        if self.keeps_log_for_merge() {
            return matched_by_all;
        }

        let last = self.raw_node.store().last_position().index;
        let active_peers = progress.iter().filter(|(id, peer)| peer.recent_active || **id == self.peer.id.0);
        let matched_by_active = LogIndex(active_peers.map(|(_, peer)| peer.matched).min().unwrap_or(0));
        let needed_by_active = matched_by_active.min(self.snapshots.first_log_index_to_keep().unwrap_or(last));

        // An oversized log loses the entries that only absent peers need. A far larger one loses its older half, even
        // if an active peer then needs a snapshot.
        let normal_limit_factor = 1;
        let past_absent_peers = self
            .log_truncation
            .middle_index_if_log_oversized(last, normal_limit_factor)
            .map(|middle| middle.min(needed_by_active));
        let past_all_peers = self.log_truncation.middle_index_if_log_oversized(last, CATCH_UP_LOG_LIMIT_FACTOR);
        [past_absent_peers, past_all_peers].into_iter().flatten().fold(matched_by_all, Ord::max)
    }

    /// Rejects a MsgSnapshot that arrives among ordinary Raft messages, and so without its files. A stale snapshot is
    /// let through, because raft-rs does not install it and only responds with this replica's log position.
    pub(super) fn reject_snapshot_without_files(&self, message: &Message) -> Result<(), DropReason> {
        if message.get_msg_type() != MessageType::MsgSnapshot {
            return Ok(());
        }

        let snapshot = message.get_snapshot().get_metadata();
        let log = &self.raw_node.raft.raft_log;
        let is_in_log = snapshot.index < log.committed || log.match_term(snapshot.index, snapshot.term);
        let is_stale = snapshot.index <= self.applied_position.index.0 && is_in_log;
        if !is_stale {
            return Err(DropReason("a snapshot without its files"));
        }
        Ok(())
    }

    /// Returns the region's metadata in the snapshot that is being installed, if there is one.
    pub(crate) fn incoming_snapshot_region(&self) -> Option<&proto::Region> {
        self.snapshots.incoming_snapshot_region()
    }

    /// Returns whether a snapshot is being installed. The replica cannot be destroyed until that is done.
    pub(crate) fn is_installing_snapshot(&self) -> bool {
        self.snapshots.is_install_task_running()
    }

    /// Returns whether the replica may campaign. It may not while it installs a snapshot. A sole voter, which elects
    /// itself at once, must also wait until its entries are persisted, or raft-rs panics.
    pub(super) fn can_campaign(&self) -> bool {
        let log = &self.raw_node.raft.raft_log;
        let is_log_ready = !self.is_sole_voter() || log.last_index() == log.persisted;
        (!self.snapshots.is_installing() && is_log_ready) || self.raw_node.raft.state == StateRole::Leader
    }
}
