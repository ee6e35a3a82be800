//! A store's caches, and how they follow the writes of its engine.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use proto::{Cf, KeyRange, Timestamp};
use raftstore::{
    Target,
    engine::{Observer, WriteOp, run::Run},
};
use smallvec::SmallVec;

use super::lease_registry::ReadLeaseRegistry;
use crate::{
    CachedReadCounts, Shortcut, Shortcuts, VectorGraph,
    caches::{
        blocks::BlockCache,
        graphs::{RecentVersions, VectorGraphCache},
        row_cache::RowCache,
    },
    feed::index::FeedIndex,
    planted::{Planted, PlantedSlot},
    service::speculation::recent_writes::RecentWrites,
};

/// The number of write operations that are checked against the caches together. Large batches are mostly sorted, so a
/// cache can skip a whole group whose key range it does not hold.
const WRITE_OPS_PER_CACHE_CHECK: usize = 64;

/// The graph of one range of a vector index, with the versions that it has taken in last.
pub(crate) struct CachedVectorGraph {
    pub(super) vector_graph: Box<dyn VectorGraph>,
    pub(super) recently_written_keys: RecentVersions,
}

/// A graph that searches and a background task share. Lock it before the cache of graphs, never after.
pub(super) type SharedGraph = Arc<RwLock<CachedVectorGraph>>;

/// A store's volatile caches. The column blocks, the graphs, the row cache and the change feed's index are updated from
/// the engine's writes.
#[derive(Default)]
pub(crate) struct Caches {
    pub(super) blocks: Mutex<BlockCache>,
    pub(super) vector_graphs: Mutex<VectorGraphCache<SharedGraph>>,
    pub(crate) rows: RwLock<RowCache>,
    pub(super) fill_queue: Mutex<FillQueue>,
    pub(super) cached_read_counts: CachedReadCounts,
    pub(crate) read_leases: ReadLeaseRegistry,
    pub(crate) change_feed_index: Mutex<FeedIndex>,
    pub(crate) recent_writes: Mutex<RecentWrites>,
    /// The highest commit timestamp of the user rows that were written to the engine.
    pub(crate) max_written_commit_ts: AtomicU64,
    /// The switches of the node's client, once that is registered.
    pub(crate) shortcuts: std::sync::OnceLock<Arc<Shortcuts>>,
    pub(crate) planted_bug: std::sync::OnceLock<PlantedSlot>,
}

impl Caches {
    pub(crate) fn is_row_cache_enabled(&self) -> bool {
        self.shortcuts.get().is_none_or(|shortcuts| shortcuts.is_enabled(Shortcut::RowCache))
    }

    /// Locks the row cache for a read. Returns `None` if it is switched off.
    pub(crate) fn rows_if_enabled(&self) -> Option<RwLockReadGuard<'_, RowCache>> {
        self.is_row_cache_enabled().then(|| self.rows.read())
    }

    /// Counts a request that has used the row cache, and a fallback unless it was a hit.
    pub(crate) fn record_row_cache_try(&self, is_hit: bool) {
        if let Some(shortcuts) = self.shortcuts.get() {
            shortcuts.record_outcome(Shortcut::RowCache, is_hit.then_some(()));
        }
    }

    /// Drops the cached blocks, graphs and rows of `range`.
    pub(super) fn invalidate_cached_range(&self, range: &KeyRange) {
        self.blocks.lock().forget(range);
        self.vector_graphs.lock().forget(range);
        self.rows.write().forget(range);
    }

    /// Takes the memory of the graphs from the column blocks, and lends the row cache what neither uses now.
    pub(super) fn rebalance_memory(&self) {
        let graph_bytes = self.vector_graphs.lock().bytes();
        let mut blocks = self.blocks.lock();
        blocks.lend(graph_bytes);
        let unused = blocks.limits().memory_bytes.saturating_sub(blocks.bytes() + graph_bytes);
        drop(blocks);
        self.rows.write().borrow(unused);
    }
}

impl Observer for Caches {
    fn writing(&self, ops: &[WriteOp]) {
        self.change_feed_index.lock().log_batch_versions(ops);

        // Track the highest commit timestamp of user rows. Bulk writes are paced by it.
        let commit_ts = |op: &WriteOp| match op {
            WriteOp::Put(Cf::Data, key, _) => {
                proto::keyspace::user_table(key).and(crate::storage::codec::split_versioned(key)).map(|(_, ts)| ts.0)
            }
            _ => None,
        };
        self.max_written_commit_ts.fetch_max(ops.iter().filter_map(commit_ts).max().unwrap_or(0), Ordering::SeqCst);
    }

    fn written(&self, ops: &[WriteOp]) {
        self.change_feed_index.lock().track_batch_locks(ops);

        // A deliberate bug, which the tests must detect.
        if self.planted_bug.get().is_some_and(|slot| slot.has(Planted::CachesSkipRuns))
            && ops.iter().any(|op| Run::written_by(op).is_some())
        {
            return;
        }

        // A chunk without bounds is shown to each cache.
        let bounds_of =
            |chunk| if ops.len() > WRITE_OPS_PER_CACHE_CHECK { min_and_max_written_key(chunk) } else { None };
        let chunks =
            SmallVec::<_, 1>::from_iter(ops.chunks(WRITE_OPS_PER_CACHE_CHECK).map(|chunk| (chunk, bounds_of(chunk))));

        let mut blocks = self.blocks.lock();
        for (chunk, bounds) in &chunks {
            if bounds.is_none_or(|(first, last)| blocks.follows(first, last)) {
                blocks.written(chunk);
            }
        }
        drop(blocks);

        self.vector_graphs.lock().written(ops);

        // A row cache that is switched off is emptied, so that it starts afresh.
        let mut rows = self.rows.write();
        if !self.is_row_cache_enabled() {
            rows.forget(&KeyRange::default());
        }
        for (chunk, bounds) in &chunks {
            if bounds.is_none_or(|(first, last)| rows.follows(first, last)) {
                rows.written(chunk);
            }
        }
    }

    fn ingested(&self, file: &proto::wire::Ingest) {
        self.invalidate_cached_range(&file.range());
        self.change_feed_index.lock().on_file_ingested(Timestamp(file.version_ts));
    }

    fn restored(&self, range: &KeyRange) {
        self.invalidate_cached_range(range);
        self.change_feed_index.lock().on_snapshot_applied(range);
    }
}

/// Returns the lowest and the highest user key of `ops`, or `None` unless each operation has a single key.
fn min_and_max_written_key(ops: &[WriteOp]) -> Option<(&[u8], &[u8])> {
    let mut keys = ops.iter().map(|op| match op {
        WriteOp::Put(Cf::Data, key, _) | WriteOp::Delete(Cf::Data, key) => {
            Some(crate::storage::codec::split_versioned(key)?.0)
        }
        // A run locks many keys with one record.
        WriteOp::Put(Cf::Lock, key, record) if raftstore::engine::run::user_key(key, record).is_some() => None,
        WriteOp::Put(_, key, _) | WriteOp::Delete(_, key) => Some(&key[..]),
        WriteOp::DeleteRange(..) => None,
    });

    let start = keys.next()??;
    keys.try_fold((start, start), |(first, last), key| {
        key.map(|key| if key >= last { (first, key) } else { (first.min(key), last) })
    })
}

/// Keys that a read has not found in the row cache.
pub(super) struct CacheMiss {
    pub(super) addressed_region: Target,
    pub(super) first_key: Bytes,
    pub(super) last_key: Bytes,
    /// The timestamp of the scan that missed, or zero for a point read. Keys deleted long before it are not cached.
    pub(super) read_ts: Timestamp,
    /// Whether a follower read has missed. Other misses are loaded only while this store leads the region.
    pub(super) is_follower_read: bool,
}

/// The row cache misses of a store whose keys are still to be loaded, oldest first.
#[derive(Default)]
pub(in crate::service) struct FillQueue {
    pub(super) misses: VecDeque<CacheMiss>,
    /// Whether a task is draining the queue.
    pub(super) is_task_running: bool,
}
