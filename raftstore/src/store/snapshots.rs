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

/// The store-wide state of Raft snapshots: the outgoing budget, and work that waits for or on an installation.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    room: Option<usize>,
    last_number: u64,
    /// Snapshot installations, each waiting for the log write with this sequence number. They must not overlap with it,
    /// because an installation writes the region's log too.
    waiting: Vec<(u64, SnapshotTask)>,
    /// Removals deferred until the replica's snapshot is installed, since nothing else may write its state meanwhile.
    deferred: Vec<Removal>,
}

impl Snapshots {
    /// Defers the removal of a replica that is installing a snapshot.
    pub(super) fn defer(&mut self, removal: Removal) {
        self.deferred.push(removal);
    }

    /// Returns the budget of outgoing snapshots for one batch of events. `full` are the stores whose disks are too full
    /// to receive one.
    pub(super) fn orders(&self, full: Arc<BTreeSet<StoreId>>) -> SnapshotOrders {
        let fresh = SnapshotOrders::default();
        SnapshotOrders { room: self.room.unwrap_or(fresh.room), full, last_number: self.last_number, ..fresh }
    }

    /// Returns the snapshot tasks that may start now. `last` is the sequence number of the latest log write,
    /// `first_open` that of the oldest unfinished one.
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
    /// Handles a snapshot whose files have arrived. It is refused if it overlaps another local replica, which has yet
    /// to apply a split or merge. An overlapping replica that is known to be merged away is destroyed with it instead.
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

    /// Returns the merged-away replicas that a snapshot of `region` replaces, or an error if another replica overlaps
    /// it. If a merged-away replica has earlier merges of its own to apply, it applies them first: its PrepareMerge
    /// entry proves that they are committed.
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
