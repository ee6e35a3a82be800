//! What the reads of one statement share: the answers to its read barrier, and the rows of its index lookups.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use proto::{
    Epoch, KeyRange, RegionId, Timestamp,
    wire::{RegionReadIndex, RowKeyRule},
};

/// One store's answer, which all reads of its regions wait for. It is empty if the request has failed.
pub(super) type SharedBarrierResponse = Shared<BoxFuture<'static, Arc<[RegionReadIndex]>>>;

pub(super) type SnapshotRegionKey = (Timestamp, RegionId, Epoch);

/// What a barrier knows of one region at one snapshot.
#[derive(Default)]
pub(super) struct RegionReadBarrier {
    pub(super) leader_response: Option<SharedBarrierResponse>,
    /// How many more reads may go to the leader before a barrier is sent.
    pub(super) leader_reads_left: u32,
}

/// The read indexes that one statement has obtained. Clones share them.
#[derive(Clone, Default)]
pub struct ReadBarrier {
    pub(super) region_barriers: Arc<Mutex<BTreeMap<SnapshotRegionKey, RegionReadBarrier>>>,
    pub(super) expected_read_ranges: Option<Arc<[KeyRange]>>,
    pub(super) catalog_version: Option<u64>,
}

/// A secondary index, as far as a store must know it to find the rows of its entries.
#[derive(Clone, Debug)]
pub struct IndexLayout {
    /// The keys of all entries.
    pub entries: KeyRange,
    /// The keys of all rows.
    pub rows: KeyRange,
    /// How a row's key is made from an entry.
    pub rule: RowKeyRule,
}

/// The rows that the reads of one index have brought.
pub(crate) struct IndexLookup {
    pub(super) layout: IndexLayout,
    /// The values, by the timestamp of the read and the key. Timestamp zero stands for the newest version.
    pub(super) rows: Mutex<BTreeMap<(Timestamp, Bytes), Bytes>>,
}
