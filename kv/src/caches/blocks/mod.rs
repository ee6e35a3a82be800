//! Column blocks: the decoded results of pushed-down scans, cached in a store's memory for later scans. Pure logic,
//! without I/O.
//!
//! ```text
//!   block      a b c d e      the rows of a key range at the block's timestamp, as columns (opaque to kv)
//!   delta      . B . . . F    rows that were written since, and that an earlier scan has read
//!   outdated   . . . d . .    keys with a lock, or written since the delta layer was read
//!   a scan     a B c D e F    D comes from the row store, with the usual rules for locks, and joins the delta layer
//! ```
//!
//! The first scan of a range builds its blocks. To warm the cache, such a scan is sent after a bulk load, after
//! ANALYZE, and to a region's next leader. A scan that finds a large delta layer merges it into the block.
//!
//! Invariant: for a key that is not outdated, the delta layer or else the block has the newest version. A scan below
//! that version's timestamp reads the row store.
//!
//! - The engine reports every write of this store, so a block outlives splits, merges and changes of the leader.
//! - A write marks its keys before it counts as applied, and so before its latches and in-memory locks are released. No
//!   read is required to see the write earlier.
//! - Before a scan takes its snapshot, the cache starts to record writes, because the snapshot may lack them.
//! - Garbage collection marks nothing, because it changes nothing that a permitted read can see.
//!
//! A block records the minimum and maximum of each column. If these rule out a match, a scan skips the block's rows,
//! but still returns the changed ones.
//!
//! A follower keeps blocks for the follower reads that it answers. Reverse scans and scans with a limit use the row
//! store alone.
//!
//! Blocks are only a cache. Rows stay the only stored form, so analytics need no second copy on disk.

mod block;
mod cache;
mod delta;
mod keys;

use proto::Timestamp;
use raftstore::engine::Snapshot;

use crate::StoreScan;

pub use block::Block;
pub use cache::{BlockCache, BlockLookup, BlockView};
pub use delta::{DeltaLayer, DeltaRead};

/// A block ends after this many bytes of stored rows, so that its columns fit into a message.
const MAX_BLOCK_BYTES: usize = 4 << 20;

/// The context of a read from column blocks.
pub struct BlockRead<'a> {
    /// The engine snapshot from which rows and locks are read.
    pub snapshot: &'a dyn Snapshot,
    /// The SQL layer's implementation of pushed-down scans, which builds the columns.
    pub scan: &'a dyn StoreScan,
    /// The timestamp at which the scan reads.
    pub ts: Timestamp,
}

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
    fn min_block_rows(self) -> usize {
        self.rows / 64
    }
    /// Returns the number of rows above which a delta layer is merged into its block. A merge encodes the whole block
    /// again, while each row of the layer slows every scan a little.
    fn max_delta_rows(self) -> usize {
        (self.rows / 128).max(2)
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
