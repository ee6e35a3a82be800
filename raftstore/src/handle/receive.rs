//! Decides from the local replicas' current state whether an offered snapshot is worth receiving.

use proto::StoreId;

use super::ReplicaStatus;
use crate::snapshot::SnapshotMeta;

/// Returns whether the local replica has already applied everything in the snapshot.
pub(super) fn is_already_applied(content: &SnapshotMeta, replicas: &[ReplicaStatus]) -> bool {
    let of_it = |replica: &&ReplicaStatus| replica.view.region.id == content.region.id;
    replicas.iter().find(of_it).is_some_and(|replica| content.position.index <= replica.applied)
}

/// Rejects a useless snapshot early, to save the transfer. The store checks again once the snapshot has arrived.
pub(super) fn precheck_snapshot(
    content: &SnapshotMeta,
    store: StoreId,
    replicas: &[ReplicaStatus],
) -> Result<(), String> {
    let region = &content.region;
    if region.peer_on(store).is_none() {
        return Err(format!("{store} has no peer in {}", region.id));
    }
    for replica in replicas {
        let here = &replica.view.region;
        if here.id != region.id {
            if !replica.view.merged_away && here.range.intersect(&region.range).is_some() {
                return Err(format!("{} of this store covers keys of {}", here.id, region.id));
            }
            continue;
        }
        crate::region::check_snapshot_is_newer(content, here, replica.applied)?;
    }
    Ok(())
}
