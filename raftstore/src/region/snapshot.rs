//! A replica's snapshot state: the outgoing snapshot that it keeps for lagging peers, and the one that it installs.
//!
//! ```text
//! kept       (nothing) ─wanted─► making ─made─► offered to raft-rs ─► sent to peers ─lingers─► discarded
//! incoming   (nothing) ─raft-rs accepts─► waits for pending writes ─► installing ─► ready handled ─► persisted
//! ```
//!
//! Installing a snapshot also destroys the local replicas of regions that were merged into this one.
//!
//! An outgoing snapshot is kept for a while after its last transfer, because another peer may need it. Meanwhile the
//! log entries after the snapshot are kept too, because the receiver needs them next.

use std::{collections::BTreeSet, sync::Arc};

use proto::{LogIndex, PeerId, Region, RegionId, StoreId, wire};
use raft::eraftpb::HardState;

use super::repair::RepairState;
use crate::{
    effect::{SendTask, SnapshotId, SnapshotTask},
    keys::Tombstone,
    log::Position,
    snapshot::{InstallTask, MAX_OUTGOING_SNAPSHOTS, SnapshotMeta},
};

/// Collects the snapshot tasks that replicas issue during one batch of events. `free_outgoing_slots` is how many more
/// outgoing snapshots the store may keep.
#[derive(Debug)]
pub(crate) struct SnapshotTaskBatch {
    pub(crate) free_outgoing_slots: usize,
    /// The stores whose disks are too full for a snapshot. None is built for or sent to them.
    pub(crate) disk_full_stores: Arc<BTreeSet<StoreId>>,
    pub(crate) last_snapshot_number: u64,
    pub(crate) tasks: Vec<SnapshotTask>,
}

impl Default for SnapshotTaskBatch {
    fn default() -> Self {
        SnapshotTaskBatch {
            free_outgoing_slots: MAX_OUTGOING_SNAPSHOTS,
            disk_full_stores: Arc::default(),
            last_snapshot_number: 0,
            tasks: Vec::new(),
        }
    }
}

impl SnapshotTaskBatch {
    /// Issues a task to build an outgoing snapshot, and returns its id. Returns `None` if the store already keeps the
    /// maximum number of outgoing snapshots.
    fn request_build(&mut self, region: RegionId) -> Option<SnapshotId> {
        self.free_outgoing_slots = self.free_outgoing_slots.checked_sub(1)?;
        self.last_snapshot_number += 1;
        let id = SnapshotId { region, number: self.last_snapshot_number };
        self.tasks.push(SnapshotTask::Make(id));
        Some(id)
    }

    fn discard_outgoing(&mut self, id: SnapshotId) {
        self.free_outgoing_slots += 1;
        self.tasks.push(SnapshotTask::Discard(id));
    }

    /// Issues a task to delete the files of a received snapshot that is not needed.
    pub(crate) fn discard_received(&mut self, folder: String) {
        self.tasks.push(SnapshotTask::Refuse(folder));
    }
}

/// An outgoing snapshot, being built or ready to send.
struct OutgoingSnapshotState {
    id: SnapshotId,
    /// The index from which the log must be kept for the snapshot's receivers.
    keep_log_from: LogIndex,
    /// Whether the snapshot is built and offered to raft-rs.
    is_offered_to_raft: bool,
    /// Whether the region's key range has changed since the snapshot was taken. A receiver might then be unable to
    /// install the snapshot.
    is_outdated: bool,
    receiving_peers: BTreeSet<PeerId>,
    ticks_until_expiry: u32,
}

/// The stage of a snapshot that this replica is installing.
enum IncomingSnapshotState {
    /// raft-rs has accepted the snapshot. Its installation waits for the replica's pending log writes and apply tasks.
    Accepted(SnapshotMeta, String, Vec<MergeSourceToDestroy>),
    /// The snapshot is being written to the state engine in the background.
    Installing(SnapshotMeta, Vec<RegionId>),
    /// The snapshot is installed in the state engine, but raft-rs's `Ready` for it has not been handled yet.
    Installed(SnapshotMeta),
    /// The snapshot is installed, and the log write for its raft-rs `Ready` is still in flight. The fields are that
    /// `Ready`'s number and the snapshot's log position.
    Persisting(u64, Position),
}

/// The stopped local replica of a region that was merged into another. It is destroyed when a snapshot of that other
/// region, which includes the merge, is installed.
#[derive(Clone, Debug)]
pub(crate) struct MergeSourceToDestroy {
    pub(crate) region: Arc<Region>,
    pub(crate) tombstone: Tombstone,
}

/// A replica's outgoing and incoming snapshot.
pub(super) struct ReplicaSnapshots {
    region: RegionId,
    outgoing_retention_ticks: u32,
    outgoing: Option<OutgoingSnapshotState>,
    incoming: Option<IncomingSnapshotState>,
    /// The number of snapshots that this replica has installed since the store started.
    installed_count: u64,
    pub(super) repair: RepairState,
}

impl ReplicaSnapshots {
    pub(super) fn new(region: RegionId, retention_ticks: u32) -> Self {
        ReplicaSnapshots {
            region,
            outgoing_retention_ticks: retention_ticks,
            outgoing: None,
            incoming: None,
            installed_count: 0,
            repair: RepairState::default(),
        }
    }

    /// Starts building a snapshot for a lagging peer, unless one is already being built or sent. It will include at
    /// least the entries up to `applied`. Returns `true` if it replaces an older snapshot, which raft-rs must then no
    /// longer send.
    pub(super) fn request_build(&mut self, applied: LogIndex, batch: &mut SnapshotTaskBatch) -> bool {
        let replaces_older = match &self.outgoing {
            Some(retained) if !retained.is_offered_to_raft || !retained.receiving_peers.is_empty() => return false,
            Some(retained) => {
                batch.discard_outgoing(retained.id);
                true
            }
            None => false,
        };

        let new_retained = |id| OutgoingSnapshotState {
            id,
            keep_log_from: applied,
            is_offered_to_raft: false,
            is_outdated: false,
            receiving_peers: BTreeSet::new(),
            ticks_until_expiry: self.outgoing_retention_ticks,
        };
        self.outgoing = batch.request_build(self.region).map(new_retained);
        replaces_older
    }

    /// Marks the outgoing snapshot as outdated after a range change, so that it is no longer sent.
    pub(super) fn mark_outgoing_outdated(&mut self) {
        if let Some(retained) = &mut self.outgoing {
            retained.is_outdated = true;
        }
    }

    /// Records the result of building an outgoing snapshot: `snapshot_index` is its log index, or `None` if building
    /// failed. Returns whether raft-rs may send the snapshot.
    pub(super) fn on_build_finished(
        &mut self,
        id: SnapshotId,
        snapshot_index: Option<LogIndex>,
        batch: &mut SnapshotTaskBatch,
    ) -> bool {
        match (&mut self.outgoing, snapshot_index) {
            (Some(retained), Some(index)) if retained.id == id && !retained.is_outdated => {
                retained.keep_log_from = index;
                retained.is_offered_to_raft = true;
                retained.ticks_until_expiry = self.outgoing_retention_ticks;
                true
            }
            // The build failed, or the region's range changed meanwhile, so the snapshot is useless.
            (Some(retained), _) if retained.id == id => {
                batch.discard_outgoing(id);
                self.outgoing = None;
                false
            }
            // A late result for a snapshot that was already discarded.
            _ => false,
        }
    }

    /// Issues a task to send the built snapshot to a peer. Returns `false` if that snapshot is no longer available.
    pub(super) fn send(
        &mut self,
        peer: PeerId,
        to: StoreId,
        message: wire::RaftMessage,
        batch: &mut SnapshotTaskBatch,
    ) -> bool {
        let Some(retained) =
            self.outgoing.as_mut().filter(|retained| retained.is_offered_to_raft && !retained.is_outdated)
        else {
            return false;
        };
        retained.receiving_peers.insert(peer);
        batch.tasks.push(SnapshotTask::Send(Box::new(SendTask { id: retained.id, to, peer, message })));
        true
    }

    /// Records the end of a transfer, and restarts the snapshot's expiry timer.
    pub(super) fn on_transfer_finished(&mut self, id: SnapshotId, peer: PeerId) {
        if let Some(retained) = self.outgoing.as_mut().filter(|retained| retained.id == id) {
            retained.receiving_peers.remove(&peer);
            retained.ticks_until_expiry = self.outgoing_retention_ticks;
        }
    }

    /// Discards the outgoing snapshot if it is not being sent, and has expired or is outdated. Returns whether it did
    /// so; the caller must then stop offering the snapshot to raft-rs.
    pub(super) fn discard_outgoing_if_stale(&mut self, batch: &mut SnapshotTaskBatch) -> bool {
        let Some(retained) = self
            .outgoing
            .as_mut()
            .filter(|retained| retained.is_offered_to_raft && retained.receiving_peers.is_empty())
        else {
            return false;
        };

        retained.ticks_until_expiry = retained.ticks_until_expiry.saturating_sub(1);
        let has_expired = retained.is_outdated || retained.ticks_until_expiry == 0;
        if has_expired {
            batch.discard_outgoing(retained.id);
            self.outgoing = None;
        }
        has_expired
    }

    /// Returns the index from which the log must be kept for the outgoing snapshot's receivers.
    pub(super) fn first_log_index_to_keep(&self) -> Option<LogIndex> {
        self.outgoing.as_ref().map(|retained| retained.keep_log_from)
    }

    /// Returns whether an outgoing snapshot is being built.
    pub(super) fn is_building(&self) -> bool {
        self.outgoing.as_ref().is_some_and(|retained| !retained.is_offered_to_raft)
    }

    /// Returns whether there is neither an outgoing nor an incoming snapshot.
    pub(super) fn has_no_snapshot(&self) -> bool {
        self.outgoing.is_none() && self.incoming.is_none()
    }

    /// Returns whether a received snapshot is being installed. Until that is done, the replica sends no messages and
    /// applies no entries.
    pub(super) fn is_installing(&self) -> bool {
        self.incoming.is_some()
    }

    /// Returns a counter that is odd while a snapshot is being installed; see [`super::ReplicaView::restorations`].
    pub(super) fn seqlock_version_of_installs(&self) -> u64 {
        2 * self.installed_count + u64::from(self.is_installing())
    }

    /// Returns the region's metadata in the snapshot that is being installed, if there is one.
    pub(super) fn incoming_snapshot_region(&self) -> Option<&Region> {
        match &self.incoming {
            Some(
                IncomingSnapshotState::Accepted(meta, ..)
                | IncomingSnapshotState::Installing(meta, _)
                | IncomingSnapshotState::Installed(meta),
            ) => Some(&meta.region),
            Some(IncomingSnapshotState::Persisting(..)) | None => None,
        }
    }

    /// Records that raft-rs has accepted a snapshot, whose files are in `folder`.
    pub(super) fn on_incoming_snapshot_accepted(&mut self, meta: SnapshotMeta, folder: String) {
        assert!(self.incoming.is_none(), "a replica installs one snapshot at a time");
        self.incoming = Some(IncomingSnapshotState::Accepted(meta, folder, Vec::new()));
    }

    /// Registers the local replicas to destroy when the accepted snapshot is installed. Their regions were merged into
    /// this one.
    pub(super) fn set_merge_sources_to_destroy(&mut self, replicas: Vec<MergeSourceToDestroy>) {
        match &mut self.incoming {
            Some(IncomingSnapshotState::Accepted(.., sources)) => *sources = replicas,
            _ => debug_assert!(replicas.is_empty(), "a snapshot that is begun takes no more along"),
        }
    }

    /// Takes back the replicas that `set_merge_sources_to_destroy` registered for destruction, so that the caller can
    /// destroy them itself. The list is empty if the snapshot's installation has already started.
    pub(super) fn take_merge_sources_to_destroy(&mut self) -> Vec<MergeSourceToDestroy> {
        match &mut self.incoming {
            Some(IncomingSnapshotState::Accepted(.., sources)) => std::mem::take(sources),
            _ => Vec::new(),
        }
    }

    /// Returns whether raft-rs's next `Ready` must wait until a received snapshot is installed. Starts a waiting
    /// installation if the replica has no log write or apply task pending.
    pub(super) fn defer_ready_for_install(
        &mut self,
        has_no_pending_writes: bool,
        task: impl FnOnce(SnapshotMeta, String, &[MergeSourceToDestroy]) -> InstallTask,
        batch: &mut SnapshotTaskBatch,
    ) -> bool {
        match self.incoming.take() {
            Some(IncomingSnapshotState::Accepted(meta, folder, sources)) if has_no_pending_writes => {
                batch.tasks.push(SnapshotTask::Take(Box::new(task(meta.clone(), folder, &sources))));
                self.incoming = Some(IncomingSnapshotState::Installing(
                    meta,
                    sources.iter().map(|source| source.region.id).collect(),
                ));
            }
            other => self.incoming = other,
        }
        matches!(self.incoming, Some(IncomingSnapshotState::Accepted(..) | IncomingSnapshotState::Installing(..)))
    }

    /// Records that the snapshot has been installed. Returns the merged-away regions destroyed with it.
    pub(super) fn on_installed(&mut self) -> Vec<RegionId> {
        match self.incoming.take() {
            Some(IncomingSnapshotState::Installing(meta, destroyed_regions)) => {
                self.incoming = Some(IncomingSnapshotState::Installed(meta));
                destroyed_regions
            }
            other => {
                self.incoming = other;
                Vec::new()
            }
        }
    }

    /// Records the number of raft-rs's `Ready` for the installed snapshot, and returns the snapshot's metadata.
    pub(super) fn record_install_ready_number(&mut self, number: u64) -> SnapshotMeta {
        let Some(IncomingSnapshotState::Installed(meta)) = self.incoming.take() else {
            panic!("{}: a snapshot in a ready that was never taken", self.region);
        };
        self.incoming = Some(IncomingSnapshotState::Persisting(number, meta.position));
        meta
    }

    /// Records that the raft-rs `Ready`s up to `number` are durable. Returns the snapshot's position if that completes
    /// its installation.
    pub(super) fn on_persisted(&mut self, number: u64) -> Option<Position> {
        match self.incoming {
            Some(IncomingSnapshotState::Persisting(ready_number, position)) if ready_number <= number => {
                self.incoming = None;
                self.installed_count += 1;
                Some(position)
            }
            _ => None,
        }
    }

    /// Discards the outgoing and incoming snapshots when the replica is removed. A running installation cannot be
    /// stopped; see [`ReplicaSnapshots::is_install_task_running`].
    pub(super) fn discard_all(&mut self, batch: &mut SnapshotTaskBatch) {
        if let Some(retained) = self.outgoing.take() {
            batch.discard_outgoing(retained.id);
        }
        if let Some(IncomingSnapshotState::Accepted(_, folder, _)) = self.incoming.take() {
            batch.discard_received(folder);
        }
    }

    /// Returns whether a background task is installing a snapshot.
    pub(super) fn is_install_task_running(&self) -> bool {
        matches!(self.incoming, Some(IncomingSnapshotState::Installing(..)))
    }
}

/// Returns the Raft hard state to store with an installed snapshot: the current term and vote, with the snapshot's
/// index as the commit index.
pub(super) fn hard_state_after_snapshot(raft: &HardState, position: Position) -> HardState {
    HardState { commit: position.index.0, ..raft.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REGION: RegionId = RegionId(7);

    #[test]
    fn one_is_made_offered_sent_and_discarded() {
        let mut snapshots = ReplicaSnapshots::new(REGION, 3);
        let mut batch = SnapshotTaskBatch::default();
        assert!(!snapshots.request_build(LogIndex(20), &mut batch));
        assert!(!snapshots.request_build(LogIndex(21), &mut batch), "it is being made");
        assert_eq!(
            (batch.free_outgoing_slots, snapshots.first_log_index_to_keep()),
            (MAX_OUTGOING_SNAPSHOTS - 1, Some(LogIndex(20)))
        );
        let id = SnapshotId { region: REGION, number: 1 };
        assert_eq!(batch.tasks, [SnapshotTask::Make(id)]);

        assert!(snapshots.on_build_finished(id, Some(LogIndex(25)), &mut batch));
        assert!(snapshots.send(PeerId(2), StoreId(2), wire::RaftMessage::default(), &mut batch));
        for _ in 0..9 {
            assert!(!snapshots.discard_outgoing_if_stale(&mut batch), "it is on its way");
        }
        assert!(!snapshots.request_build(LogIndex(30), &mut batch));

        snapshots.on_transfer_finished(id, PeerId(2));
        assert_eq!(snapshots.first_log_index_to_keep(), Some(LogIndex(25)), "it lingers");
        assert!(!snapshots.discard_outgoing_if_stale(&mut batch) && !snapshots.discard_outgoing_if_stale(&mut batch));
        assert!(snapshots.discard_outgoing_if_stale(&mut batch));
        assert_eq!((batch.free_outgoing_slots, snapshots.first_log_index_to_keep()), (MAX_OUTGOING_SNAPSHOTS, None));
        assert_eq!(batch.tasks.last(), Some(&SnapshotTask::Discard(id)));
    }

    #[test]
    fn one_of_other_borders_is_sent_no_more() {
        let mut snapshots = ReplicaSnapshots::new(REGION, 3);
        let mut batch = SnapshotTaskBatch::default();
        snapshots.request_build(LogIndex(20), &mut batch);
        let id = SnapshotId { region: REGION, number: 1 };
        assert!(snapshots.on_build_finished(id, Some(LogIndex(25)), &mut batch));
        let send = |snapshots: &mut ReplicaSnapshots, peer| {
            snapshots.send(PeerId(peer), StoreId(peer), wire::RaftMessage::default(), &mut SnapshotTaskBatch::default())
        };
        assert!(send(&mut snapshots, 2));

        snapshots.mark_outgoing_outdated();
        assert!(!send(&mut snapshots, 3));
        assert!(!snapshots.discard_outgoing_if_stale(&mut batch), "it is on its way to another");
        snapshots.on_transfer_finished(id, PeerId(2));
        assert!(snapshots.discard_outgoing_if_stale(&mut batch), "nobody waits for it to linger");

        snapshots.request_build(LogIndex(30), &mut batch);
        snapshots.mark_outgoing_outdated();
        let second = SnapshotId { region: REGION, number: 2 };
        assert!(
            !snapshots.on_build_finished(second, Some(LogIndex(30)), &mut batch),
            "the borders moved while it was made"
        );
        assert_eq!((batch.free_outgoing_slots, snapshots.first_log_index_to_keep()), (MAX_OUTGOING_SNAPSHOTS, None));
    }

    #[test]
    fn a_stale_one_is_replaced_and_a_full_store_waits() {
        let mut snapshots = ReplicaSnapshots::new(REGION, 3);
        let mut batch = SnapshotTaskBatch::default();
        snapshots.request_build(LogIndex(20), &mut batch);
        let first = SnapshotId { region: REGION, number: 1 };
        snapshots.on_build_finished(first, Some(LogIndex(20)), &mut batch);

        assert!(snapshots.request_build(LogIndex(90), &mut batch), "the old offer is taken back");
        assert_eq!(snapshots.first_log_index_to_keep(), Some(LogIndex(90)));
        assert!(!snapshots.on_build_finished(first, Some(LogIndex(20)), &mut batch), "a late answer");
        assert!(!snapshots.on_build_finished(SnapshotId { number: 2, ..first }, None, &mut batch), "it failed");
        assert_eq!(batch.free_outgoing_slots, MAX_OUTGOING_SNAPSHOTS);

        batch.free_outgoing_slots = 0;
        snapshots.request_build(LogIndex(90), &mut batch);
        assert_eq!(snapshots.first_log_index_to_keep(), None);
    }
}
