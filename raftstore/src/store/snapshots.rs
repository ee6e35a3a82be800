//! Store-wide snapshot handling: the limit on outgoing snapshots, and when an installation may start.

use std::{collections::BTreeSet, sync::Arc};

use proto::{KeyRange, Region, RegionId, StoreId};
use tracing::info;

use super::StoreCore;
use crate::{
    clock::Instant,
    effect::{ArrivedSnapshot, SnapshotTask},
    region::{
        Replica, message,
        outbox::{Outbox, ReplicaRemoval},
        snapshot::SnapshotTaskBatch,
    },
};

/// The store-wide state of Raft snapshots: how many more outgoing ones may be built, installations that cannot start
/// yet, and replica removals that wait for an installation.
#[derive(Debug, Default)]
pub(super) struct StoreSnapshots {
    free_outgoing_slots: Option<usize>,
    last_snapshot_number: u64,
    /// Snapshot installations that cannot start yet, each with the sequence number of the log write that it waits for.
    /// An installation writes the region's log too, so it must not run concurrently with an earlier log write.
    pending_installs: Vec<(u64, SnapshotTask)>,
    /// Removals deferred until the replica's snapshot is installed, since nothing else may write its state meanwhile.
    deferred_replica_removals: Vec<ReplicaRemoval>,
}

impl StoreSnapshots {
    /// Defers the removal of a replica that is installing a snapshot.
    pub(super) fn defer_replica_removal(&mut self, removal: ReplicaRemoval) {
        self.deferred_replica_removals.push(removal);
    }

    /// Returns an empty `SnapshotTaskBatch`, in which the replicas collect their snapshot tasks during one batch of
    /// events. `full` lists the stores whose disks are too full to receive a snapshot.
    pub(super) fn new_snapshot_task_batch(&self, full: Arc<BTreeSet<StoreId>>) -> SnapshotTaskBatch {
        let fresh = SnapshotTaskBatch::default();
        SnapshotTaskBatch {
            free_outgoing_slots: self.free_outgoing_slots.unwrap_or(fresh.free_outgoing_slots),
            disk_full_stores: full,
            last_snapshot_number: self.last_snapshot_number,
            ..fresh
        }
    }

    /// Returns the snapshot tasks that may start now. An installation must wait for the Raft log writes issued before
    /// it. `last_write` is the sequence number of the latest log write, and `oldest_write` that of the oldest
    /// unfinished one.
    pub(super) fn take_runnable_tasks(
        &mut self,
        batch: SnapshotTaskBatch,
        last_write: u64,
        oldest_write: Option<u64>,
    ) -> Vec<SnapshotTask> {
        // The batch has updated the limit on outgoing snapshots and their numbering. The next batch continues from
        // there.
        self.free_outgoing_slots = Some(batch.free_outgoing_slots);
        self.last_snapshot_number = batch.last_snapshot_number;

        // `Take` installs a received snapshot. All other tasks may start at once.
        let (installs, mut ready_tasks): (Vec<_>, Vec<_>) =
            batch.tasks.into_iter().partition(|task| matches!(task, SnapshotTask::Take(_)));
        self.pending_installs.extend(installs.into_iter().map(|task| (last_write, task)));

        let is_written = |sequence: u64| oldest_write.is_none_or(|oldest| oldest > sequence);
        ready_tasks
            .extend(self.pending_installs.extract_if(.., |(sequence, _)| is_written(*sequence)).map(|(_, task)| task));
        ready_tasks
    }
}

impl StoreCore {
    /// Has the replicas with keys in `unreadable_ranges`, and no others, ask for a snapshot.
    pub(super) fn request_repairs(&mut self, now: Instant, unreadable_ranges: &[KeyRange], out: &mut Outbox) {
        for (region, replica) in &mut self.replicas {
            let is_needed = unreadable_ranges.iter().any(|range| range.intersect(&replica.region().range).is_some());
            if is_needed || replica.needs_repair() {
                replica.set_needs_repair(now, is_needed, out);
                self.regions_with_output.insert(*region);
            }
        }
    }

    /// Handles a Raft snapshot whose files have arrived. It is refused if its range overlaps another local replica,
    /// which must first apply a pending split or merge. A replica that was merged into the snapshot's region is no
    /// obstacle, because the installation destroys it.
    pub(super) fn on_snapshot_received(&mut self, now: Instant, arrived: ArrivedSnapshot, out: &mut Outbox) {
        let id = RegionId(arrived.message.region_id);
        let (region, sources) = match self.check_received_snapshot(id, &arrived) {
            Ok(region_and_sources) => region_and_sources,
            Err(reason) => {
                info!(region = id.0, reason, "a snapshot is not taken");
                return out.snapshot_tasks.discard_received(arrived.folder);
            }
        };

        let Some(replica) = self.replica_mut_noting_output(id) else { return };
        if !replica.on_snapshot_received(now, arrived, out) {
            return;
        }

        // The merge sources stop now. Their state stays on disk, and their ranges taken, until the installation ends.
        let mut stopped_sources = Vec::new();
        for source in sources {
            if let Some(stopped) = self.stop_merge_source(source, &region, out) {
                self.absent_replica_records.regions_being_destroyed.insert(source, stopped.region.clone());
                stopped_sources.push(stopped);
            }
        }
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.set_merge_sources_to_destroy(stopped_sources);
        }
    }

    /// Checks that this store can take a snapshot of the region `id`. Returns the region as the snapshot has it, and
    /// the local replicas that the snapshot replaces.
    fn check_received_snapshot(
        &self,
        id: RegionId,
        arrived: &ArrivedSnapshot,
    ) -> Result<(Region, Vec<RegionId>), String> {
        let (_, meta) = message::decode_snapshot(&arrived.message).map_err(|reason| reason.to_string())?;
        let sources = self.replicas_replaced_by_snapshot(&meta.region)?;
        if !self.replicas.contains_key(&id) {
            return Err("its region is not here".into());
        }
        Ok((meta.region, sources))
    }

    /// Completes a snapshot installation, and resumes any deferred removal of the replica.
    pub(super) fn on_snapshot_installed(&mut self, region: RegionId, out: &mut Outbox) {
        out.replicas_to_remove
            .extend(self.snapshots.deferred_replica_removals.extract_if(.., |removal| removal.region == region));
        let destroyed_sources =
            self.replica_mut_noting_output(region).map(Replica::on_snapshot_installed).unwrap_or_default();
        for source in destroyed_sources {
            self.on_replica_destroyed(source, out);
        }
    }

    /// Returns the local replicas that a snapshot of `region` will replace, because they were merged into that region.
    /// Fails if any other replica overlaps the snapshot, or if one of the merged replicas is still applying entries.
    fn replicas_replaced_by_snapshot(&self, region: &Region) -> Result<Vec<RegionId>, String> {
        let is_replaced = |other: &&Replica| {
            let overlaps = other.region_id() != region.id && other.region().range.intersect(&region.range).is_some();
            overlaps && other.is_merged_into(region) && other.is_apply_idle()
        };
        let sources: Vec<_> = self.replicas.values().filter(is_replaced).map(Replica::region_id).collect();

        let ignored: Vec<_> = sources.iter().copied().chain([region.id]).collect();
        match self.find_overlapping_region(&region.range, &ignored) {
            Some(other) => Err(format!("{other} of this store covers some of its keys")),
            None => Ok(sources),
        }
    }
}
