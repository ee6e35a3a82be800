//! A store's cache of the most recent hash trees.

use std::collections::VecDeque;

use parking_lot::Mutex;
use proto::RegionId;

use super::HashedReplica;

/// The number of recent hash trees that a store keeps. That is enough for the replica comparisons that run
/// concurrently. Each tree takes at most a few hundred KiB ([`super::tree::NODES_KEPT`]).
const MAX_RECENT_MERKLE_TREES: usize = 32;

/// The hashes of recent replica comparisons. The oldest are evicted first.
#[derive(Default)]
pub(crate) struct RecentMerkleTrees(Mutex<VecDeque<HashedReplica>>);

impl RecentMerkleTrees {
    pub(crate) fn insert(&self, hashed: HashedReplica) {
        let mut hashes = self.0.lock();
        // Replace an earlier result of the same comparison, whose entry may be replayed after a restart.
        hashes.retain(|old| old.id != hashed.id || old.region.id != hashed.region.id);
        if hashes.len() == MAX_RECENT_MERKLE_TREES {
            hashes.pop_front();
        }
        hashes.push_back(hashed);
    }

    pub(crate) fn get(&self, region: RegionId, id: u64) -> Option<HashedReplica> {
        self.0.lock().iter().rev().find(|hashed| hashed.id == id && hashed.region.id == region).cloned()
    }
}
