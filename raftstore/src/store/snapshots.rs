//! Store-wide snapshot handling: the limit on outgoing snapshots, and when an installation may start.

use std::{collections::BTreeSet, sync::Arc};

use proto::{Region, RegionId, StoreId};
use tracing::info;

use super::StoreCore;
use crate::{
    clock::Instant,
    effect::{ArrivedSnapshot, SnapshotTask},
    region::{
        Replica, message,
        outbox::{Outbox, Removal},
        snapshot::SnapshotTaskBatch,
    },
};

/// The store-wide state of Raft snapshots: how many more outgoing ones may be built, installations that cannot start
/// yet, and replica removals that wait for an installation.
#[derive(Debug, Default)]
pub(super) struct StoreSnapshots {
    free_slots: Option<usize>,
    last_number: u64,
    /// Snapshot installations that cannot start yet, each with the sequence number of the log write that it waits for.
    /// An installation writes the region's log too, so it must not run concurrently with an earlier log write.
    pending_installs: Vec<(u64, SnapshotTask)>,
    /// Removals deferred until the replica's snapshot is installed, since nothing else may write its state meanwhile.
    deferred: Vec<Removal>,
}

impl StoreSnapshots {
    /// Defers the removal of a replica that is installing a snapshot.
    pub(super) fn defer(&mut self, removal: Removal) {
        self.deferred.push(removal);
    }

    /// Returns an empty `SnapshotTaskBatch`, in which the replicas collect their snapshot tasks during one batch of
    /// events. `full` lists the stores whose disks are too full to receive a snapshot.
    pub(super) fn new_task_batch(&self, full: Arc<BTreeSet<StoreId>>) -> SnapshotTaskBatch {
        let fresh = SnapshotTaskBatch::default();
        SnapshotTaskBatch {
            free_slots: self.free_slots.unwrap_or(fresh.free_slots),
            full_stores: full,
            last_number: self.last_number,
            ..fresh
        }
    }

    /// Returns the snapshot tasks that may start now. An installation must wait for the Raft log writes issued before
    /// it. `last` is the sequence number of the latest log write, and `first_open` that of the oldest unfinished one.
    pub(super) fn take_ready_tasks(
        &mut self,
        orders: SnapshotTaskBatch,
        last: u64,
        first_open: Option<u64>,
    ) -> Vec<SnapshotTask> {
        self.free_slots = Some(orders.free_slots);
        self.last_number = orders.last_number;
        let (taking, mut due): (Vec<_>, Vec<_>) =
            orders.tasks.into_iter().partition(|task| matches!(task, SnapshotTask::Take(_)));
        self.pending_installs.extend(taking.into_iter().map(|task| (last, task)));
        let free = |after: u64| first_open.is_none_or(|open| open > after);
        due.extend(self.pending_installs.extract_if(.., |(after, _)| free(*after)).map(|(_, task)| task));
        due
    }
}

impl StoreCore {
    /// Handles a Raft snapshot whose files have arrived. It is refused if its range overlaps another local replica,
    /// which must first apply a pending split or merge. A replica that was merged into the snapshot's region is no
    /// obstacle, because the installation destroys it.
    pub(super) fn on_snapshot_received(&mut self, now: Instant, arrived: ArrivedSnapshot, out: &mut Outbox) {
        let id = RegionId(arrived.message.region_id);
        let content = message::decode_snapshot(&arrived.message).map_err(|refused| refused.to_string());
        let fits = content.and_then(|(_, content)| Ok((self.replicas_to_replace(&content.region)?, content.region)));
        let (sources, region) = match (fits, self.replicas.get(&id)) {
            (Ok(fits), Some(_)) => fits,
            (fits, _) => {
                let reason = fits.err().unwrap_or_else(|| "its region is not here".into());
                info!(region = id.0, reason, "a snapshot is not taken");
                return out.snapshots.discard_received(arrived.folder);
            }
        };
        if self.touch_replica(id).is_some_and(|replica| replica.on_snapshot_received(now, arrived, out)) {
            let ending: Vec<_> = sources.into_iter().filter_map(|s| self.stop_merge_source(s, &region, out)).collect();
            self.absent.destroying.extend(ending.iter().map(|source| (source.region.id, source.region.clone())));
            self.replicas.entry(id).and_modify(|replica| replica.destroy_on_install(ending));
        }
    }

    /// Completes a snapshot installation, and resumes any deferred removal of the replica.
    pub(super) fn on_snapshot_installed(&mut self, region: RegionId, out: &mut Outbox) {
        out.pending_removals.extend(self.snapshots.deferred.extract_if(.., |removal| removal.region == region));
        let ended = self.touch_replica(region).map(Replica::on_snapshot_installed).unwrap_or_default();
        for source in ended {
            self.on_destroyed(source, out);
        }
    }

    /// Returns the local replicas that a snapshot of `region` will replace, because they were merged into that region.
    /// Fails if any other replica overlaps the snapshot, or if one of the merged replicas is still applying entries.
    fn replicas_to_replace(&self, region: &Region) -> Result<Vec<RegionId>, String> {
        let ends = |other: &&Replica| {
            let overlaps = other.id() != region.id && other.region().range.intersect(&region.range).is_some();
            overlaps && other.is_merged_into(region) && other.is_quiescent()
        };
        let ending: Vec<_> = self.replicas.values().filter(ends).map(Replica::id).collect();
        let ids: Vec<_> = ending.iter().copied().chain([region.id]).collect();
        match self.find_overlapping(&region.range, &ids) {
            Some(other) => Err(format!("{other} of this store covers some of its keys")),
            None => Ok(ending),
        }
    }
}
