//! A store's caches of rows, column blocks and graphs, and the reads that use the row cache ([`crate::row_cache`]).

mod blocks;
pub(super) mod cache_fill;
pub(super) mod cached_read;
mod graph_tasks;
mod nearest;
pub(super) mod read_leases;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use proto::{Cf, KeyRange, Timestamp};
use raftstore::{
    RegionSnapshot, Target,
    engine::{Observer, WriteOp, run::Run},
};
use smallvec::SmallVec;

use self::{cache_fill::FillQueue, cached_read::CachedReadCounts};
use super::{RequestContext, pushed_commit_txns::PushedCommitTxns, sequence::SequenceTable};
use crate::{
    Shortcut, Shortcuts, VectorGraph,
    blocks::BlockCache,
    feed::index::FeedIndex,
    graphs::{RecentVersions, VectorGraphCache},
    mvcc::Reader,
    planted::{Planted, PlantedSlot},
    row_cache::RowCache,
};

/// The number of write operations that are checked against the caches together. Large batches are mostly sorted, so a
/// cache can skip a whole group whose key range it does not hold.
const WRITE_OPS_PER_CACHE_CHECK: usize = 64;

/// The graph of one range of a vector index, with the versions that it has taken in last.
pub(super) struct CachedVectorGraph {
    pub(super) vector_graph: Box<dyn VectorGraph>,
    pub(super) recently_written_keys: RecentVersions,
}

/// A graph that searches and a background task share. Lock it before the cache of graphs, never after.
pub(super) type SharedGraph = Arc<RwLock<CachedVectorGraph>>;

/// A store's volatile caches. The column blocks, the graphs, the row cache and the change feed's index are updated from
/// the engine's writes.
#[derive(Default)]
pub(super) struct Caches {
    pub(super) blocks: Mutex<BlockCache>,
    pub(super) vector_graphs: Mutex<VectorGraphCache<SharedGraph>>,
    pub(super) rows: RwLock<RowCache>,
    pub(super) fill_queue: Mutex<FillQueue>,
    pub(super) cached_read_counts: CachedReadCounts,
    pub(super) read_leases: read_leases::ReadLeaseRegistry,
    pub(super) sequences: Mutex<SequenceTable>,
    pub(super) change_feed_index: Mutex<FeedIndex>,
    pub(super) pushed_commit_txns: Mutex<PushedCommitTxns>,
    pub(super) recent_writes: Mutex<super::speculation::RecentWrites>,
    /// The highest commit timestamp of the user rows that were written to the engine.
    pub(super) max_written_commit_ts: AtomicU64,
    pub(super) decided_commits: std::sync::Arc<super::decided_commits::InFlightDecidedCommits>,
    /// The committed transactions whose locks stay for now, because of flow control.
    pub(super) postponed_commits: super::decided_commits::PostponedCommits,
    /// The switches of the node's client, once that is registered.
    pub(super) shortcuts: std::sync::OnceLock<Arc<Shortcuts>>,
    pub(super) planted_bug: std::sync::OnceLock<PlantedSlot>,
}

impl Caches {
    pub(super) fn is_row_cache_enabled(&self) -> bool {
        self.shortcuts.get().is_none_or(|shortcuts| shortcuts.is_enabled(Shortcut::RowCache))
    }

    /// Locks the row cache for a read. Returns `None` if it is switched off.
    pub(super) fn rows_if_enabled(&self) -> Option<RwLockReadGuard<'_, RowCache>> {
        self.is_row_cache_enabled().then(|| self.rows.read())
    }

    /// Counts a request that has used the row cache, and a fallback unless it was a hit.
    pub(super) fn record_row_cache_try(&self, is_hit: bool) {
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
                proto::keyspace::user_table(key).and(crate::codec::split_versioned(key)).map(|(_, ts)| ts.0)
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
        WriteOp::Put(Cf::Data, key, _) | WriteOp::Delete(Cf::Data, key) => Some(crate::codec::split_versioned(key)?.0),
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

/// The cached value of each key of a read: `Some(None)` if it has no row, `None` if the row cache does not know.
pub(super) type CachedRowValues = Vec<Option<Option<Bytes>>>;

impl RequestContext<'_> {
    /// Looks up `keys` at `ts` in the row cache. The caller must first wait for in-flight writes (`prepare_read`) and
    /// check the leader lease, or the values may be stale.
    pub(super) fn cached_values(&self, keys: &[Bytes], ts: Timestamp) -> CachedRowValues {
        let ts = if self.inner.planted_bug.has(Planted::CachedFromTheFuture) { Timestamp::MAX } else { ts };
        let Some(cache) = self.inner.caches.rows_if_enabled() else { return vec![None; keys.len()] };
        let values = Vec::from_iter(cache.values_at(keys, ts));
        self.inner.caches.record_row_cache_try(values.iter().all(Option::is_some));
        values
    }

    /// Returns a reader for the sorted `keys` that uses the row cache where it can. The caller must hold their latches,
    /// so that the cache agrees with `snapshot`.
    pub(super) fn cached_reader_under_latches<'s>(&self, snapshot: &'s RegionSnapshot, keys: &[Bytes]) -> Reader<'s> {
        let Some(cache) = self.inner.caches.rows_if_enabled() else { return Reader::for_keys(&*snapshot.engine, keys) };
        let states = keys.iter().zip(cache.latest_of_each(keys));
        let mut latest_states =
            Vec::from_iter(states.filter_map(|(key, latest)| latest.map(|latest| (key.clone(), latest))));
        drop(cache);

        // Use the cached state only while this store has the leader lease in the snapshot's term. A later leader could
        // write these keys without taking this store's latches.
        if !latest_states.is_empty()
            && self.inner.store.leased(&Target { term: Some(snapshot.term), ..self.addressed_region }).is_none()
        {
            latest_states.clear();
        }

        let engine_keys: &[Bytes] = if latest_states.len() == keys.len() { &[] } else { keys };
        Reader::for_keys(&*snapshot.engine, engine_keys).knowing(latest_states)
    }
}
