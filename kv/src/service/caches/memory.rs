//! Sets the limits of a store's caches, tells what they hold, and empties them.

use bytes::Bytes;
use proto::KeyRange;

use crate::{
    ReadLeaseLimits, Service,
    caches::{
        blocks::{BlockCache, BlockLimits},
        graphs::VectorGraphCache,
        row_cache::{RowCache, RowCacheLimits},
    },
    feed::{FeedLimits, index::FeedIndex},
};

/// The limits of a store's read caches.
#[derive(Clone, Copy, Debug, Default)]
pub struct CacheLimits {
    /// The limits of the column blocks. The graphs of vector indexes take their memory from the same limit.
    pub blocks: BlockLimits,
    /// The limits of the row cache.
    pub rows: RowCacheLimits,
    /// The limits of the change feed's index of recent writes.
    pub feed: FeedLimits,
    /// When followers may answer reads of the newest version.
    pub read_leases: ReadLeaseLimits,
}

impl Service {
    /// Sets the limits of the caches. Call it before the service is used.
    pub fn with_caches(self, limits: CacheLimits) -> Self {
        *self.inner.caches.blocks.lock() = BlockCache::new(limits.blocks);
        *self.inner.caches.vector_graphs.lock() = VectorGraphCache::new(limits.blocks.memory_bytes);
        *self.inner.caches.rows.write() = RowCache::new(limits.rows);
        *self.inner.caches.change_feed_index.lock() = FeedIndex::new(limits.feed);
        *self.inner.caches.read_leases.grant_conditions.lock() = limits.read_leases;
        self
    }

    /// Memory of the column blocks, in bytes.
    pub fn block_bytes(&self) -> usize {
        self.inner.caches.blocks.lock().bytes()
    }

    /// Returns the key range and the pushed-down scan spec of each column block that the next leader of `range` needs.
    pub fn blocks_to_warm(&self, range: &KeyRange) -> Vec<(KeyRange, Bytes)> {
        let blocks = self.inner.caches.blocks.lock().blocks_to_warm(range, self.inner.clock.now());
        blocks.iter().filter_map(|block| Some((block.range.intersect(range)?, block.spec.clone()))).collect()
    }

    /// Returns the vector indexes that have a graph in `range`: a part of the range for each, and its
    /// `NearestSearch.index`.
    pub fn graphs_in(&self, range: &KeyRange) -> Vec<(KeyRange, Bytes)> {
        self.inner.caches.vector_graphs.lock().ready_in(range)
    }

    /// Memory of the graphs of vector indexes, in bytes.
    pub fn graph_bytes(&self) -> usize {
        self.inner.caches.vector_graphs.lock().bytes()
    }

    /// Memory of the row cache, in bytes.
    pub fn row_cache_bytes(&self) -> usize {
        self.inner.caches.rows.read().bytes()
    }

    /// Evicts the cached rows of system tables that were not read since the previous call. Schema changes leave many
    /// rows there that nobody reads again.
    pub fn evict_unread_system_rows(&self) {
        use proto::keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, table_prefix};
        let system_tables = KeyRange::new(table_prefix(SQL_KEYSPACE, 0), table_prefix(SQL_KEYSPACE, FIRST_USER_TABLE));
        self.inner.caches.rows.write().evict_unread(&system_tables);
    }

    /// Frees the memory of the graphs, the column blocks and the row cache.
    pub fn drop_caches(&self) {
        self.inner.caches.invalidate_cached_range(&KeyRange::default());
    }
}
