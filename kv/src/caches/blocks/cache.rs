//! The cache of a store's column blocks. It tracks the keys written since each block was built, or while it is built.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use proto::{Cf, KeyRange};
use raftstore::{
    Instant,
    engine::{WriteOp, run::Run},
};

use super::{Block, BlockLimits, DeltaLayer};
use crate::storage::{codec, mvcc::lock};

/// A block that was read within this time is not evicted. Otherwise a table larger than the cache would evict its own
/// blocks before their next use.
const EVICTION_GRACE_PERIOD: Duration = Duration::from_secs(30);
/// A block counts as in use for this long after a query has scanned it.
const IN_USE_PERIOD_AFTER_SCAN: Duration = Duration::from_secs(300);
/// Memory overhead of marking one key of a cached block as outdated, in bytes, in addition to the key itself.
const KEY_OVERHEAD_BYTES: usize = 64;
/// A block that was built ahead, and that no query has read, is dropped when so many of its keys have been written.
/// Its table then serves transactions, which should not pay for a report that may never come.
const MAX_OUTDATED_KEYS_BEFORE_SCAN: usize = 256;

/// A block with the changes since it was built.
pub struct BlockView {
    /// The block.
    pub block: Arc<Block>,
    /// The changes that a scan has already read.
    pub delta: Arc<DeltaLayer>,
    /// The keys for which both may be outdated, so that a scan must read them from the engine.
    pub outdated_keys: Vec<Bytes>,
}

/// The result of a cache lookup at the start of a range.
pub enum BlockLookup {
    /// A cached block contains the start of the requested range.
    Block(BlockView),
    /// No cached block contains the start of the requested range. This part of the range, up to the next block, is
    /// uncached.
    Gap(KeyRange),
}

struct CachedBlock {
    block: Arc<Block>,
    delta: Arc<DeltaLayer>,
    outdated_keys: BTreeSet<Bytes>,
    bytes: usize,
    last_used_at: Instant,
    /// When a query last read the block; `None` if it was only built ahead.
    last_scanned_at: Option<Instant>,
}

/// A store's cache of column blocks, by their first key. The blocks' key ranges do not overlap.
#[derive(Default)]
pub struct BlockCache {
    limits: BlockLimits,
    blocks_by_start: BTreeMap<Bytes, CachedBlock>,
    used_bytes: usize,
    /// The part of the memory limit that the graphs of vector indexes use.
    vector_graph_bytes: usize,
    /// The watches by id. A watch collects the keys written in a range during a scan, and is removed if they are too
    /// many.
    write_watches: BTreeMap<u64, (KeyRange, Vec<Bytes>)>,
    last_watch_id: u64,
}

fn key_range_up_to(key: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Unbounded, Bound::Included(key))
}

impl BlockCache {
    /// Creates an empty cache with the given limits.
    pub fn new(limits: BlockLimits) -> Self {
        BlockCache { limits, ..BlockCache::default() }
    }
    /// Returns the cache's limits.
    pub fn limits(&self) -> BlockLimits {
        self.limits
    }
    /// Memory of all blocks, in bytes.
    pub fn bytes(&self) -> usize {
        self.used_bytes
    }

    /// Returns whether blocks may be built ahead of queries. Such blocks fill at most three quarters of the memory, so
    /// they cause no eviction.
    pub fn has_spare_room(&self) -> bool {
        self.used_bytes < self.capacity_bytes() / 4 * 3
    }

    fn capacity_bytes(&self) -> usize {
        self.limits.memory_bytes.saturating_sub(self.vector_graph_bytes)
    }

    /// Leaves `bytes` of the memory limit to the graphs of vector indexes. Evicts the least recently used blocks until
    /// the others fit into the rest.
    pub fn lend(&mut self, bytes: usize) {
        self.vector_graph_bytes = bytes;
        while self.used_bytes > self.capacity_bytes() {
            let oldest = self.blocks_by_start.iter().min_by_key(|(_, entry)| entry.last_used_at);
            let Some(start) = oldest.map(|(start, _)| start.clone()) else { break };
            self.remove(&start);
        }
    }

    /// Starts to record concurrent writes for a scan of `range` that may build a block. Returns the recording's id. If
    /// `range` starts inside a cached block, this records writes to that block's range, because the scan may rebuild
    /// it.
    pub fn watch(&mut self, range: &KeyRange) -> u64 {
        let watched_range = self.entry_containing(&range.start).map_or(range, |entry| &entry.block.range).clone();
        self.last_watch_id += 1;
        self.write_watches.insert(self.last_watch_id, (watched_range, Vec::new()));
        self.last_watch_id
    }

    /// Returns whether a scan is about to build the block of `key`.
    pub fn is_being_built(&mut self, key: &[u8]) -> bool {
        self.entry_containing(key).is_none() && self.write_watches.values().any(|(range, _)| range.contains(key))
    }

    /// Stops collecting written keys for the scan that started `watch`.
    pub fn unwatch(&mut self, watch: u64) {
        self.write_watches.remove(&watch);
    }

    fn entry_containing(&mut self, key: &[u8]) -> Option<&mut CachedBlock> {
        let (_, entry) = self.blocks_by_start.range_mut::<[u8], _>(key_range_up_to(key)).next_back()?;
        entry.block.range.contains(key).then_some(entry)
    }

    /// Returns the cached block that contains the start of `range`. If there is none, returns the uncached part of
    /// `range` up to the next block.
    pub fn find(&mut self, range: &KeyRange, now: Instant) -> BlockLookup {
        if let Some(entry) = self.entry_containing(&range.start) {
            entry.last_used_at = now;
            let outdated_keys = entry.outdated_keys.iter().filter(|key| range.contains(key)).cloned().collect();
            let block = Arc::clone(&entry.block);
            let delta = Arc::clone(&entry.delta);
            return BlockLookup::Block(BlockView { block, delta, outdated_keys });
        }

        let next_start = self.blocks_by_start.range(range.start.clone()..).next().map(|(start, _)| start);
        let gap_end = next_start.filter(|start| range.contains(start)).unwrap_or(&range.end);
        BlockLookup::Gap(KeyRange::new(range.start.clone(), gap_end.clone()))
    }

    /// Adds a newly built block to the cache if there is memory for it, and removes the blocks that it overlaps. Two
    /// sets of keys are marked as outdated in the block: `outdated_keys`, and those written during the build, as
    /// recorded under the id `watch`.
    pub fn offer(&mut self, watch: u64, block: &Arc<Block>, outdated_keys: &[Bytes], now: Instant) {
        let Some(written_keys) = self.take_watched_written_keys(watch, block) else { return };
        // The new block replaces the overlapping ones. They go even if the new one is not kept.
        self.remove_in(&block.range);
        if !block.has_cacheable_size(self.limits) || !self.evict_to_fit(block.bytes, now) {
            return;
        }

        let entry = CachedBlock {
            block: Arc::clone(block),
            delta: Arc::default(),
            outdated_keys: BTreeSet::new(),
            bytes: block.bytes,
            last_used_at: now,
            last_scanned_at: None,
        };
        self.used_bytes += entry.bytes;
        self.blocks_by_start.insert(block.range.start.clone(), entry);

        for key in outdated_keys.iter().chain(&written_keys) {
            self.mark_outdated(key);
        }
    }

    /// Replaces the delta layer of `block`, if that block is still cached and there is memory for it. `delta` must
    /// cover the block's whole range, and come from a snapshot that was taken after the start of `watch`.
    pub fn offer_delta(&mut self, watch: u64, block: &Arc<Block>, delta: &Arc<DeltaLayer>, now: Instant) {
        let Some(written_keys) = self.take_watched_written_keys(watch, block) else { return };
        let Some(entry) = self.blocks_by_start.get(&block.range.start).filter(|entry| Arc::ptr_eq(&entry.block, block))
        else {
            return;
        };

        let bytes = block.bytes + delta.bytes;
        // Making room may evict this very block, so it is looked up again.
        if self.evict_to_fit(bytes.saturating_sub(entry.bytes), now)
            && let Some(entry) = self.blocks_by_start.get_mut(&block.range.start)
        {
            self.used_bytes = self.used_bytes - entry.bytes + bytes;
            entry.delta = Arc::clone(delta);
            entry.outdated_keys = BTreeSet::new();
            entry.bytes = bytes;
            for key in delta.locked_or_newer_keys.iter().chain(&written_keys) {
                self.mark_outdated(key);
            }
        }
    }

    /// Ends `watch` and returns the keys that it has recorded. Returns `None` if it may have missed a key of `block`.
    fn take_watched_written_keys(&mut self, watch: u64, block: &Block) -> Option<Vec<Bytes>> {
        self.write_watches.remove(&watch).filter(|(range, _)| range.covers(&block.range)).map(|(_, keys)| keys)
    }

    /// Returns whether writes to the keys between `first` and `last` may affect a cached block, or one being built.
    pub fn follows(&self, first: &[u8], last: &[u8]) -> bool {
        let end = self
            .blocks_by_start
            .range::<[u8], _>(key_range_up_to(last))
            .next_back()
            .map(|(_, entry)| &entry.block.range.end);
        !self.write_watches.is_empty() || end.is_some_and(|end| end.is_empty() || *first < **end)
    }

    /// Marks the keys of a written batch as outdated in the cached blocks, so that scans read them from the engine.
    /// Lock removals are ignored, because their keys were already marked when the locks were written.
    pub fn written(&mut self, ops: &[WriteOp]) {
        if self.blocks_by_start.is_empty() && self.write_watches.is_empty() {
            return;
        }

        for op in ops {
            match op {
                // A new version: its engine key is the user key and a timestamp.
                WriteOp::Put(Cf::Data, key, _) => self.on_key_written(&key[..key.len().saturating_sub(codec::TS_LEN)]),
                // A run: the locks of many keys, packed into one record.
                _ if let Some(run) = Run::written_by(op) => {
                    if self.follows(&run.first_key(), &run.key) {
                        for key in run.keys() {
                            self.on_key_written(&key);
                        }
                    }
                }
                WriteOp::Put(Cf::Lock, key, record) if !lock::is_rollback(record) => self.on_key_written(key),
                WriteOp::DeleteRange(Cf::Data | Cf::Lock, start, end) => {
                    self.forget(&KeyRange::new(start.clone(), end.clone()));
                }
                WriteOp::Put(..) | WriteOp::Delete(..) | WriteOp::DeleteRange(Cf::Meta, ..) => {}
            }
        }
    }

    /// Drops the blocks that overlap `range`, including those being built, because any of its keys may have changed.
    pub fn forget(&mut self, range: &KeyRange) {
        self.remove_in(range);
        self.write_watches.retain(|_, (watched_range, _)| watched_range.intersect(range).is_none());
    }

    fn on_key_written(&mut self, key: &[u8]) {
        match self.entry_containing(key) {
            Some(entry)
                if entry.last_scanned_at.is_none() && entry.outdated_keys.len() >= MAX_OUTDATED_KEYS_BEFORE_SCAN =>
            {
                let start = entry.block.range.start.clone();
                self.remove(&start);
            }
            Some(_) => self.mark_outdated(key),
            None => {}
        }

        // Tell the scans that are building blocks. A watch with too many keys is dropped, so its block is not cached.
        self.write_watches.retain(|_, (range, keys)| {
            if range.contains(key) {
                keys.push(Bytes::copy_from_slice(key));
            }
            keys.len() <= self.limits.max_outdated_keys()
        });
    }

    /// Records that the cached block with `key`, if any, may lack its newest version. Scans then read it from the
    /// engine.
    fn mark_outdated(&mut self, key: &[u8]) {
        let max_keys = self.limits.max_outdated_keys();
        let bytes = key.len() + KEY_OVERHEAD_BYTES;
        let has_room = self.used_bytes + bytes <= self.capacity_bytes();
        let Some(entry) = self.entry_containing(key) else { return };

        if !entry.outdated_keys.insert(Bytes::copy_from_slice(key)) {
            return;
        }
        if entry.outdated_keys.len() <= max_keys && has_room {
            entry.bytes += bytes;
            self.used_bytes += bytes;
        } else {
            // A block that cannot track one more key would be wrong for it.
            let start = entry.block.range.start.clone();
            self.remove(&start);
        }
    }

    /// The blocks that overlap `range`, in key order.
    fn blocks_in(&mut self, range: &KeyRange) -> Vec<Arc<Block>> {
        let first = self.entry_containing(&range.start).map_or(&range.start, |entry| &entry.block.range.start).clone();
        let entries =
            self.blocks_by_start.range(first..).take_while(|(start, _)| range.end.is_empty() || **start < range.end);
        entries.map(|(_, entry)| Arc::clone(&entry.block)).collect()
    }

    /// Records that a query has read the block that contains `key`.
    pub fn note_scan(&mut self, key: &[u8], now: Instant) {
        if let Some(entry) = self.entry_containing(key) {
            entry.last_scanned_at = Some(now);
        }
    }

    /// Returns the blocks that the next leader of `range` should build. Loads and ANALYZE build blocks that no query
    /// may ever read. Once transactions change the range, only blocks that queries use are worth building again.
    pub fn blocks_to_warm(&mut self, range: &KeyRange, now: Instant) -> Vec<Arc<Block>> {
        let blocks = self.blocks_in(range);
        let entries = blocks.iter().filter_map(|block| self.blocks_by_start.get(&block.range.start));
        let is_unchanged = entries.clone().all(|entry| entry.outdated_keys.is_empty() && entry.delta.rows.is_empty());
        entries
            .filter(|entry| {
                is_unchanged
                    || entry.last_scanned_at.is_some_and(|last_scan| now.since(last_scan) < IN_USE_PERIOD_AFTER_SCAN)
            })
            .map(|entry| Arc::clone(&entry.block))
            .collect()
    }

    /// Drops all blocks that overlap `range`.
    pub fn remove_in(&mut self, range: &KeyRange) {
        for block in self.blocks_in(range) {
            self.remove(&block.range.start);
        }
    }

    fn remove(&mut self, start: &[u8]) {
        if let Some(entry) = self.blocks_by_start.remove(start) {
            self.used_bytes -= entry.bytes;
        }
    }

    /// Evicts the least recently used blocks until `bytes` more fit.
    fn evict_to_fit(&mut self, bytes: usize, now: Instant) -> bool {
        let fits = |cache: &Self| cache.used_bytes + bytes <= cache.capacity_bytes();
        if !fits(self) {
            let idle_blocks =
                self.blocks_by_start.iter().filter(|(_, entry)| now.since(entry.last_used_at) >= EVICTION_GRACE_PERIOD);
            let mut idle_blocks =
                BTreeSet::from_iter(idle_blocks.map(|(start, entry)| (entry.last_used_at, start.clone())));
            while !fits(self)
                && let Some((_, start)) = idle_blocks.pop_first()
            {
                self.remove(&start);
            }
        }
        fits(self)
    }
}
