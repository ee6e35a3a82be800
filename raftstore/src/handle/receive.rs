//! Decides from the local replicas' current state whether an offered snapshot is worth receiving.

use proto::StoreId;

use super::ReplicaStatus;
use crate::snapshot::SnapshotMeta;

/// Returns whether the local replica has already applied everything in the snapshot.
pub(super) fn is_snapshot_already_applied(meta: &SnapshotMeta, replicas: &[ReplicaStatus]) -> bool {
    let is_same_region = |replica: &&ReplicaStatus| replica.view.region.id == meta.region.id;
    replicas.iter().find(is_same_region).is_some_and(|replica| meta.position.index <= replica.applied)
}

/// Rejects a useless snapshot early, to save the transfer. The store checks again once the snapshot has arrived.
/// `may_repair` says that some replicas of the store may have unreadable data.
pub(super) fn precheck_snapshot(
    meta: &SnapshotMeta,
    store: StoreId,
    replicas: &[ReplicaStatus],
    may_repair: bool,
) -> Result<(), String> {
    let region = &meta.region;
    if region.peer_on(store).is_none() {
        return Err(format!("{store} has no peer in {}", region.id));
    }

    // The snapshot must be newer than the region's own replica, and must not overwrite another region's keys. A replica
    // that was merged away is no obstacle, because the merge's target replaces it.
    for replica in replicas {
        let local_region = &replica.view.region;
        if local_region.id == region.id {
            crate::region::check_snapshot_is_newer(meta, local_region, replica.applied, may_repair)?;
        } else if !replica.view.merged_away && local_region.range.intersect(&region.range).is_some() {
            return Err(format!("{} of this store covers keys of {}", local_region.id, region.id));
        }
    }
    Ok(())
}
