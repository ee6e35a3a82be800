//! Column blocks: the decoded results of pushed-down scans, cached in a store's memory for later scans. Pure logic,
//! without I/O.
//!
//! ```text
//!   block     keys  a b c d e     columns (opaque to kv)     the rows of a key range at the block's timestamp
//!   changed         . b . . . f                              keys with a lock or a newer version
//!   a read          a B c d e F                              B and F come from the row store, with the usual rules for locks
//! ```
//!
//! The first scan of a range builds its blocks. To warm the cache, such a scan is sent after a bulk load, after
//! ANALYZE, and to a region's next leader. A scan that finds many changed keys rebuilds the block.
//!
//! Invariant: for a key that is not marked as changed, the block has the same value as every later snapshot.
//!
//! - The engine reports every write of this store, so a block outlives splits, merges and changes of the leader.
//! - A write marks its keys before it counts as applied, and so before its latches and in-memory locks are released. No
//!   read is required to see the write earlier.
//! - Before a scan takes its snapshot, the cache starts to record writes, because the snapshot may lack them.
//! - Garbage collection marks nothing, because it changes nothing that a permitted read can see.
//!
//! A block records the minimum and maximum of each column. If these rule out a match, a scan skips the block's rows,
//! but still reads the changed keys.
//!
//! A follower keeps blocks for the follower reads that it answers. Reverse scans and scans with a limit use the row
//! store alone.
//!
//! Blocks are only a cache. Rows stay the only stored form, so analytics need no second copy on disk.

mod block;
mod cache;
mod keys;

pub use block::{Block, BlockRead, DeltaLayer};
pub use cache::{BlockCache, BlockLookup};

/// The size limits of a store's cache of column blocks.
#[derive(Clone, Copy, Debug)]
pub struct BlockLimits {
    /// Maximum bytes of all blocks; 0 disables the cache.
    pub memory_bytes: usize,
    /// Maximum number of rows in a new column block.
    pub rows: usize,
}

impl BlockLimits {
    /// The minimum number of rows in a cached block. For fewer rows, the row store is about as fast.
    fn least_rows(self) -> usize {
        self.rows / 64
    }
    /// Returns the number of outdated keys above which a scan rebuilds a cached block. Each scan must read such keys
    /// from the engine, so at this number a rebuild pays off after about two scans.
    pub(crate) fn rebuild_threshold(self) -> usize {
        (self.rows / 512).max(1)
    }
    /// Returns the number of outdated keys above which a block is dropped from the cache. Reading that many keys one by
    /// one is slower than scanning the block's whole range.
    fn max_outdated_keys(self) -> usize {
        (self.rows / 8).max(4)
    }
}

impl Default for BlockLimits {
    fn default() -> Self {
        BlockLimits { memory_bytes: 256 << 20, rows: 16_384 }
    }
}
