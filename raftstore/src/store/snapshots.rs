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
        snapshot::SnapshotOrders,
    },
};

/// The store-wide state of Raft snapshots: how many more outgoing ones may be built, installations that cannot start
/// yet, and replica removals that wait for an installation.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    room: Option<usize>,
    last_number: u64,
    /// Snapshot installations that cannot start yet, each with the sequence number of the log write that it waits for.
    /// An installation writes the region's log too, so it must not run concurrently with an earlier log write.
    waiting: Vec<(u64, SnapshotTask)>,
    /// Removals deferred until the replica's snapshot is installed, since nothing else may write its state meanwhile.
    deferred: Vec<Removal>,
}

impl Snapshots {
    /// Defers the removal of a replica that is installing a snapshot.
    pub(super) fn defer(&mut self, removal: Removal) {
        self.deferred.push(removal);
    }

    /// Returns an empty `SnapshotOrders`, in which the replicas collect their snapshot tasks during one batch of
    /// events. `full` lists the stores whose disks are too full to receive a snapshot.
    pub(super) fn orders(&self, full: Arc<BTreeSet<StoreId>>) -> SnapshotOrders {
        let fresh = SnapshotOrders::default();
        SnapshotOrders { room: self.room.unwrap_or(fresh.room), full, last_number: self.last_number, ..fresh }
    }

    /// Returns the snapshot tasks that may start now. An installation must wait for the Raft log writes issued before
    /// it. `last` is the sequence number of the latest log write, and `first_open` that of the oldest unfinished one.
    pub(super) fn tasks(&mut self, orders: SnapshotOrders, last: u64, first_open: Option<u64>) -> Vec<SnapshotTask> {
        (self.room, self.last_number) = (Some(orders.room), orders.last_number);
        let (taking, mut due): (Vec<_>, Vec<_>) =
            orders.tasks.into_iter().partition(|task| matches!(task, SnapshotTask::Take(_)));
        self.waiting.extend(taking.into_iter().map(|task| (last, task)));
        let free = |after: u64| first_open.is_none_or(|open| open > after);
        due.extend(self.waiting.extract_if(.., |(after, _)| free(*after)).map(|(_, task)| task));
        due
    }
}

impl StoreCore {
    /// Handles a Raft snapshot whose files have arrived. It is refused if its range overlaps another local replica,
    /// which must first apply a pending split or merge. A replica that was merged into the snapshot's region is no
    /// obstacle, because the installation destroys it.
    pub(super) fn snapshot_arrived(&mut self, now: Instant, arrived: ArrivedSnapshot, out: &mut Outbox) {
        let id = RegionId(arrived.message.region_id);
        let content = message::decode_snapshot(&arrived.message).map_err(|refused| refused.to_string());
        let fits = content.and_then(|(_, content)| Ok((self.make_room(&content.region)?, content.region)));
        let (sources, region) = match (fits, self.replicas.get(&id)) {
            (Ok(fits), Some(_)) => fits,
            (fits, _) => {
                let reason = fits.err().unwrap_or_else(|| "its region is not here".into());
                info!(region = id.0, reason, "a snapshot is not taken");
                return out.snapshots.refuse(arrived.folder);
            }
        };
        if self.replica(id).is_some_and(|replica| replica.snapshot_arrived(now, arrived, out)) {
            let ending: Vec<_> = sources.into_iter().filter_map(|s| self.silence(s, &region, out)).collect();
            self.absent.dying.extend(ending.iter().map(|source| (source.region.id, source.region.clone())));
            self.replicas.entry(id).and_modify(|replica| replica.end_with_snapshot(ending));
        }
    }

    /// Completes a snapshot installation, and resumes any deferred removal of the replica.
    pub(super) fn snapshot_taken(&mut self, region: RegionId, out: &mut Outbox) {
        out.removed.extend(self.snapshots.deferred.extract_if(.., |removal| removal.region == region));
        let ended = self.replica(region).map(Replica::snapshot_taken).unwrap_or_default();
        for source in ended {
            self.destroyed(source, out);
        }
    }

    /// Returns the local replicas that a snapshot of `region` will replace, because they were merged into that region.
    /// Fails if any other replica overlaps the snapshot, or if one of the merged replicas is still applying entries.
    fn make_room(&self, region: &Region) -> Result<Vec<RegionId>, String> {
        let ends = |other: &&Replica| {
            let overlaps = other.id() != region.id && other.region().range.intersect(&region.range).is_some();
            overlaps && other.ends_with(region) && other.is_still()
        };
        let ending: Vec<_> = self.replicas.values().filter(ends).map(Replica::id).collect();
        let ids: Vec<_> = ending.iter().copied().chain([region.id]).collect();
        match self.covered_by(&region.range, &ids) {
            Some(other) => Err(format!("{other} of this store covers some of its keys")),
            None => Ok(ending),
        }
    }
}
