//! The engine writes that destroy a replica which is no longer a member of its region.

use proto::{Cf, Region, RegionId};

use crate::{
    engine::WriteOp,
    keys::{self, Tombstone},
};

/// Returns the writes that replace a replica's metadata records by a tombstone. The region's data is kept.
pub(crate) fn tombstone_ops(region: RegionId, tombstone: Tombstone) -> [WriteOp; 4] {
    [
        WriteOp::Put(Cf::Meta, keys::tombstone_key(region), keys::encode_tombstone(tombstone)),
        WriteOp::Delete(Cf::Meta, keys::region_key(region)),
        WriteOp::Delete(Cf::Meta, keys::apply_key(region)),
        WriteOp::Delete(Cf::Meta, keys::merges_key(region)),
    ]
}

/// Returns the writes that delete a replica's data and metadata and leave a tombstone. They are idempotent.
pub(crate) fn destroy_replica_ops(region: &Region, tombstone: Tombstone) -> Vec<WriteOp> {
    let mut ops = tombstone_ops(region.id, tombstone).to_vec();
    if !region.range.is_empty() {
        ops.extend(clear_range_ops(region));
    }
    ops
}

/// Returns the writes that delete all data and locks in the region's range.
pub(super) fn clear_range_ops(region: &Region) -> [WriteOp; 2] {
    let start = &region.range.start;
    let end = &region.range.end;
    [Cf::Data, Cf::Lock].map(|cf| WriteOp::DeleteRange(cf, start.clone(), end.clone()))
}
