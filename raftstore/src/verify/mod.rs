//! Checks that the replicas of a region hold the same data. The leader proposes a *mark*: a log entry at which every
//! replica hashes its data.
//!
//! ```text
//!  asker ── mark(id) ──► leader ── log ──► every replica: applies the entry with the mark, takes an engine snapshot there
//!                                             │ off the store loop
//!                                             ▼
//!                                          Tree: hashes of the region's state, by key range ── kept by id
//!  asker ◄──────────── each store's tree (of the root, or all of it) ──────────────────────────────┘
//!  roots differ: [`differences`] names the key ranges
//! ```
//!
//! The hash covers every record of the column families `data` and `lock` in the region's range. The region's metadata
//! (range, epoch, peers) is compared directly. Each replica hashes its state right after the mark's log entry, so all
//! of them must have the same data. This relies on garbage collection deleting old versions through the Raft log, and
//! not during local compaction.
//!
//! A store hashes one region at a time, and keeps the latest trees in memory. A replica has no tree if it was down, or
//! caught up past the mark through a snapshot. Nothing here repairs a difference or decides which replica is correct.
//! The asker tells each store where it must stop answering (`quarantine`).

pub(crate) mod quarantine;
mod recent_hashes;
pub mod tree;

use std::sync::Arc;

use proto::{Cf, LogIndex, Region};

use crate::{
    engine::{EngineError, Snapshot},
    log::Position,
};

pub(crate) use recent_hashes::RecentMerkleTrees;
pub use tree::{MerkleTree, differences};

/// The maximum number of regions queued for hashing. Each holds an engine snapshot, which keeps old files alive.
pub const MAX_QUEUED_HASH_TASKS: usize = 4;

/// A region's state at a mark (the log entry at which all replicas are compared), to be hashed.
pub struct HashTask {
    /// The id of the consistency check that asked for this hash.
    pub id: u64,
    /// The region's metadata at the log entry that requested the comparison.
    pub region: Arc<Region>,
    /// The position of the log entry that requested the comparison.
    pub position: Position,
    /// An engine snapshot taken right after applying the log entry at which the replicas are compared.
    pub snapshot: Arc<dyn Snapshot>,
}

/// The hashes of one replica's data, computed for a consistency check between the replicas.
#[derive(Clone, Debug)]
pub struct HashedReplica {
    /// The id of the consistency check that these hashes belong to.
    pub id: u64,
    /// The region's metadata at the log entry that requested the comparison.
    pub region: Arc<Region>,
    /// The index of the log entry that requested the comparison.
    pub index: LogIndex,
    /// The hash tree, or the reason why the region was not hashed.
    pub tree: Result<Arc<MerkleTree>, String>,
}

impl HashTask {
    /// Hashes the region. It reads all of its data, so never call it on the store loop.
    pub fn hash(self) -> HashedReplica {
        let tree = tree_of(&*self.snapshot, &self.region).map(Arc::new).map_err(|e| e.to_string());
        self.into_replica_hash_result(tree)
    }

    /// Returns a result that says why the region was not hashed.
    pub fn refuse(self, reason: &str) -> HashedReplica {
        self.into_replica_hash_result(Err(reason.into()))
    }

    fn into_replica_hash_result(self, tree: Result<Arc<MerkleTree>, String>) -> HashedReplica {
        HashedReplica { id: self.id, region: self.region, index: self.position.index, tree }
    }
}

/// Builds the hash tree of a region's data and locks, merged in key order.
pub fn tree_of(snapshot: &dyn Snapshot, region: &Region) -> Result<MerkleTree, EngineError> {
    let range = &region.range;
    let mut data = snapshot.cursor(Cf::Data, &range.start, &range.end);
    let mut locks = snapshot.cursor(Cf::Lock, &range.start, &range.end);
    let mut has_data = data.seek_to_first()?;
    let mut has_lock = locks.seek_to_first()?;

    let mut tree = tree::Builder::new(range.clone());
    while has_data || has_lock {
        if has_data && (!has_lock || data.key() <= locks.key()) {
            tree.add(Cf::Data, data.key(), data.value());
            has_data = data.next()?;
        } else {
            tree.add(Cf::Lock, locks.key(), locks.value());
            has_lock = locks.next()?;
        }
    }
    Ok(tree.finish())
}
