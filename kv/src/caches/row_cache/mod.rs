//! The row cache: the newest version of each key of recently read key ranges, in a store's memory. Pure logic,
//! without I/O.
//!
//! ```text
//!   segment [b, g)    b@7   c@9 locked   e@3 deleted   f@12         a read at 10:  b, and no row for d and e
//!                                                                                  c and f come from the row store
//! ```
//!
//! The cache consists of *segments*: small key ranges whose keys are all cached. A seek in RocksDB opens a cursor over
//! every level, whereas the cache needs only two binary searches. A miss loads a segment around its key, and more of
//! the same index while memory is spare. The cache is write-through: the engine reports each batch that it writes.
//!
//! Scans remove the tombstones (entries of deleted keys) that they step over, and an empty segment is merged into the
//! next one. So in a table used as a job queue, the first job is found at once, however many deleted jobs precede it. A
//! read whose snapshot is older than a removed tombstone uses the engine.
//!
//! Invariant: a segment has every key of its range that has a version or a lock in this store's engine, apart from
//! pruned tombstones and a batch that is being written.
//!
//! - That batch is not acknowledged yet, and its latches and in-memory locks are still held. So no request is required
//!   to see it. On a follower it does not count as applied yet, so no read after a barrier depends on it.
//! - The cache is not a snapshot. It serves a key's read completely or not at all, so each key is read at one instant.
//! - Before a segment is loaded from a snapshot, the cache starts to watch for writes. The segment is cut off at the
//!   first key written meanwhile.
//! - A write that cannot be applied to a segment drops the segment.
//!
//! Pushed-down scans do not use the cache. A follower uses it only for its own gateway's reads, after a read barrier
//! or under a read lease.

mod segment;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    ops::Bound,
    sync::atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use proto::{Cf, KeyRange, Timestamp};
use raftstore::engine::{WriteOp, run::Run};
use smallvec::SmallVec;

use crate::storage::{
    codec,
    mvcc::{lock, reader::LatestState},
};
use segment::{KEYS_PER_CPU_PREFETCH, PruneThresholds};

pub use segment::Segment;

/// The size of the largest cached value. Copying a larger one would cost more than the seek that it saves.
pub const LARGEST_VALUE_BYTES: usize = 8 << 10;
/// A scan response with more rows than this is not cached, so that one large scan does not evict frequently read rows.
pub const SHORT_SCAN_ROWS: u64 = 1024;
/// Once the cache is full, only one in this many misses loads rows into it. So a working set far larger than the cache
/// costs little more than having no cache.
const MISSES_PER_FILL_WHEN_FULL: u64 = 32;
/// The minimum age of a tombstone (a deleted key's entry) before it is removed from the cache. Reads with snapshots
/// older than a removed tombstone cannot use that part of the cache.
const TOMBSTONE_LIFETIME_MS: u64 = 1000;

/// After a cache miss, a scan looks this many segments ahead for a key at which it can return to the cache.
const SCAN_RESUME_LOOKAHEAD_SEGMENTS: usize = 4;

/// Bounds of a store's row cache.
#[derive(Clone, Copy, Debug)]
pub struct RowCacheLimits {
    /// The cache's memory limit, in bytes. [`RowCache::borrow`] can allow more.
    pub memory_bytes: usize,
    /// Maximum number of rows in a new segment (cached key range). One that grows to twice as many is truncated.
    pub rows: usize,
}

impl Default for RowCacheLimits {
    fn default() -> Self {
        RowCacheLimits { memory_bytes: 128 << 20, rows: 128 }
    }
}

/// Why a scan of the cache has stopped.
#[derive(Debug, PartialEq, Eq)]
pub enum ScanStop {
    /// The range has no more rows.
    End,
    /// The scan has reached the end of a cached key range, or the callback has returned `false`. Call again to
    /// continue.
    Border,
    /// This key is locked, or its cached version is newer than the read. The caller must read it from the engine.
    Unknown(Bytes),
    /// The cached range around this key has many old tombstones. Call [`RowCache::prune`], then continue the scan.
    Tombstones(Bytes),
    /// The next keys are not cached, or not for a timestamp as old as the read's. The caller must scan the engine.
    Gap,
}

/// Tracks the writes that happen while a key range is being loaded into the cache.
struct FillWriteWatch {
    start_key: Bytes,
    /// The lowest key from `start_key` on that was written since the load began.
    lowest_written_key: Option<Vec<u8>>,
}

/// The first key of a segment (a cached key range), as its key in the B-tree. Most keys, even UUID keys, fit inline, so
/// a lookup follows no extra pointers.
type SegmentStartKey = SmallVec<u8, 32>;

/// The row cache: segments (cached key ranges) by their first key. Their ranges do not overlap.
#[derive(Default)]
pub struct RowCache {
    limits: RowCacheLimits,
    segments: BTreeMap<SegmentStartKey, Segment>,
    bytes: usize,
    /// The extra memory that the cache may use beyond its own limit, in bytes. See [`RowCache::borrow`].
    extra_capacity_bytes: usize,
    /// The hand of the CLOCK eviction.
    clock_hand: SegmentStartKey,
    miss_count_while_full: AtomicU64,
    fill_watches: BTreeMap<u64, FillWriteWatch>,
    last_watch_id: u64,
}

fn key_bounds_up_to_inclusive(key: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Unbounded, Bound::Included(key))
}

fn bounds_starting_at(key: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Included(key), Bound::Unbounded)
}

impl RowCache {
    /// An empty cache.
    pub fn new(limits: RowCacheLimits) -> Self {
        RowCache { limits, ..RowCache::default() }
    }

    /// Returns the cache's limits.
    pub fn limits(&self) -> RowCacheLimits {
        self.limits
    }

    /// Memory of all segments, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets how many bytes the cache may use beyond its own limit. Evicts whatever no longer fits.
    pub fn borrow(&mut self, bytes: usize) {
        self.extra_capacity_bytes = bytes;
        self.evict();
    }

    fn capacity_bytes(&self) -> usize {
        self.limits.memory_bytes + self.extra_capacity_bytes
    }

    /// Returns whether the cache has memory for read-ahead. An eighth of its memory is reserved for actual misses.
    pub fn has_spare_room(&self) -> bool {
        self.bytes < self.capacity_bytes() / 8 * 7
    }

    fn pruning_thresholds(&self, read_ts: Timestamp) -> PruneThresholds {
        let before = Timestamp::new(read_ts.physical_ms().saturating_sub(TOMBSTONE_LIFETIME_MS), 0);
        PruneThresholds { before, min_rows: self.limits.rows.div_ceil(4) }
    }

    fn segment_containing(&self, key: &[u8]) -> Option<&Segment> {
        let (_, segment) = self.segments.range::<[u8], _>(key_bounds_up_to_inclusive(key)).next_back()?;
        segment.ends_after_key(key).then_some(segment)
    }

    /// Returns the newest state of a key, or `None` if the key is locked or the cache does not know it. A key without
    /// an entry is unknown if entries of deleted keys were removed from its range.
    pub fn latest(&self, key: &[u8]) -> Option<LatestState> {
        self.segment_containing(key)?.newest_state_of_key(key)
    }

    /// Returns the newest state of each of `keys`, or `None` where the cache does not know it. See `latest`.
    pub fn latest_of_each(&self, keys: &[Bytes]) -> impl Iterator<Item = Option<LatestState>> {
        self.pair_keys_with_segments(keys).map(|(key, segment)| segment?.newest_state_of_key(key))
    }

    /// Like [`RowCache::values_at`], for one key.
    pub fn value_at(&self, key: &[u8], ts: Timestamp) -> Option<Option<Bytes>> {
        self.segment_containing(key)?.value_at_ts(key, ts)
    }

    /// Returns each key's value at `ts`: `Some(None)` if it has no row, `None` if the cache does not know.
    pub fn values_at(&self, keys: &[Bytes], ts: Timestamp) -> impl Iterator<Item = Option<Option<Bytes>>> {
        self.pair_keys_with_segments(keys).map(move |(key, segment)| segment?.value_at_ts(key, ts))
    }

    /// Pairs each key with the segment (cached key range) that holds it. Consecutive keys in one segment share a
    /// search.
    fn pair_keys_with_segments<'k>(&self, keys: &'k [Bytes]) -> impl Iterator<Item = (&'k Bytes, Option<&Segment>)> {
        let mut last_segment: Option<&Segment> = None;
        keys.chunks(KEYS_PER_CPU_PREFETCH).flat_map(move |keys| {
            let mut group = SmallVec::<(&'k Bytes, Option<&Segment>), KEYS_PER_CPU_PREFETCH>::new();
            for key in keys {
                if last_segment.is_none_or(|segment| !segment.range.contains(key)) {
                    last_segment = self.segment_containing(key);
                }
                group.push((key, last_segment));
            }
            segment::prefetch_into_cpu_cache(&group);
            group
        })
    }

    /// Scans the cached rows of `rest` at `ts`, and passes them to `accept` until it returns false. Unless the result
    /// is `End`, shrinks `rest` to the part that is left. One call reads at most one segment (cached key range), so
    /// that it blocks writers only briefly.
    pub fn scan(
        &self,
        rest: &mut KeyRange,
        ts: Timestamp,
        reverse: bool,
        accept: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> ScanStop {
        let segment = if reverse { self.segment_before(&rest.end) } else { self.segment_containing(&rest.start) };
        segment.map_or(ScanStop::Gap, |segment| segment.scan(rest, (ts, self.pruning_thresholds(ts)), reverse, accept))
    }

    /// For a scan that has fallen back to the engine, returns the key in `rest` at which to return to the cache, if
    /// any. That is where a stretch of deleted rows begins: the cache skips them at once, whereas the engine steps over
    /// each.
    pub fn end_of_gap(&self, rest: &KeyRange, ts: Timestamp, reverse: bool) -> Option<Bytes> {
        // Look a few segments ahead, in scan order, for the first deleted key whose entry was removed.
        let first_pruned_key = |(_, segment): (&SegmentStartKey, &Segment)| {
            segment
                .first_pruned_deleted_key(ts, reverse)
                .filter(|key| **key > rest.start && rest.contains(key))
                .cloned()
        };
        if !reverse {
            return self
                .segments
                .range::<[u8], _>(bounds_starting_at(&rest.start))
                .take(SCAN_RESUME_LOOKAHEAD_SEGMENTS)
                .find_map(first_pruned_key);
        }
        let upper = if rest.end.is_empty() { Bound::Unbounded } else { Bound::Excluded(&rest.end[..]) };
        self.segments
            .range::<[u8], _>((Bound::Unbounded, upper))
            .rev()
            .take(SCAN_RESUME_LOOKAHEAD_SEGMENTS)
            .find_map(first_pruned_key)
    }

    /// Removes old tombstones from the segment (cached key range) that holds `key`, if there are many. Their age is
    /// measured from `read_ts`.
    pub fn prune(&mut self, key: &[u8], read_ts: Timestamp) {
        let start = self.segment_containing(key).map(|segment| segment.range.start.clone());
        if let Some(mut segment) = start.and_then(|start| self.remove_segment(&start)) {
            segment.prune_tombstones(self.pruning_thresholds(read_ts));
            self.insert_segment(segment);
        }
    }

    /// Adds a segment (a cached key range) that overlaps no other. An empty segment directly before it is merged into
    /// it.
    fn insert_segment(&mut self, mut segment: Segment) {
        let previous = self.segments.range::<[u8], _>(key_bounds_up_to_inclusive(&segment.range.start)).next_back();
        let empty =
            previous.filter(|(_, previous)| previous.is_empty_predecessor_of(&segment)).map(|(start, _)| start.clone());
        if let Some(empty) = empty.and_then(|start| self.remove_segment(&start)) {
            segment.merge_empty_predecessor(empty);
        }

        self.bytes += segment.bytes();
        self.segments.insert(SegmentStartKey::from(&segment.range.start[..]), segment);
    }

    /// Returns the segment that holds the keys just below `end`. An empty `end` means the end of the key space.
    fn segment_before(&self, end: &[u8]) -> Option<&Segment> {
        let upper = if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(end) };
        let (_, segment) = self.segments.range::<[u8], _>((Bound::Unbounded, upper)).next_back()?;
        segment.extends_to(end).then_some(segment)
    }

    /// Returns the uncached range between `key` and the segment before it, if there is one.
    pub fn gap_before(&self, key: &Bytes) -> Option<KeyRange> {
        let start = match self.segments.range::<[u8], _>(key_bounds_up_to_inclusive(key)).next_back() {
            Some((_, segment)) if segment.ends_after_key(key) => return None,
            Some((_, segment)) => segment.range.end.clone(),
            None => Bytes::new(),
        };
        (start < *key).then(|| KeyRange::new(start, key.clone()))
    }

    /// Returns the lowest key from `first` to `last` that is not cached, if there is one.
    pub fn first_missing(&self, first: &[u8], last: &[u8]) -> Option<Bytes> {
        let mut start = first;
        while let Some(segment) = self.segment_containing(start) {
            let end = &segment.range.end[..];
            if end.is_empty() || end > last {
                return None;
            }
            start = end;
        }
        Some(Bytes::copy_from_slice(start))
    }

    /// Counts a cache miss. Returns whether the missed keys should be loaded into the cache.
    pub fn admits_miss(&self) -> bool {
        let is_full = self.bytes >= self.capacity_bytes() / 16 * 15;
        !is_full || self.miss_count_while_full.fetch_add(1, Ordering::Relaxed).is_multiple_of(MISSES_PER_FILL_WHEN_FULL)
    }

    /// Starts to record the writes to keys from `start` on, before those keys are loaded into the cache. The load's
    /// snapshot may miss these writes. Returns the recording's id, and the uncached range that begins at `start`.
    pub fn watch(&mut self, start: Bytes) -> (u64, KeyRange) {
        let next =
            self.segments.range::<[u8], _>(bounds_starting_at(&start)).next().map(|(_, next)| next.range.start.clone());
        self.last_watch_id += 1;
        self.fill_watches
            .insert(self.last_watch_id, FillWriteWatch { start_key: start.clone(), lowest_written_key: None });
        (self.last_watch_id, KeyRange::new(start, next.unwrap_or_default()))
    }

    /// Adds a newly loaded segment (a key range with its rows) to the cache. Returns the end of the cached range, or
    /// `None` if nothing was cached.
    ///
    /// The segment is cut off at the first key that was written during the load, as recorded under the id `watch`. Keys
    /// that were deleted long before `read_ts` are left out.
    pub fn offer(&mut self, watch: u64, segment: Option<Segment>, read_ts: Timestamp) -> Option<Bytes> {
        let watch = self.fill_watches.remove(&watch)?;
        let mut segment = segment?;

        // The segment's snapshot may lack the writes since the watch began.
        match watch.lowest_written_key.filter(|key| segment.ends_after_key(key)) {
            Some(key) if *key <= *segment.range.start => return None,
            Some(key) => segment.truncate(&key),
            None => {}
        }

        // Another load may have cached some of these keys meanwhile.
        if self.overlapping_segment_starts(&segment.range).next().is_some() {
            return None;
        }

        let end = segment.range.end.clone();
        segment.prune_tombstones(self.pruning_thresholds(read_ts));
        self.insert_segment(segment);
        self.evict();
        Some(end)
    }

    /// Returns whether writes to the keys between `first` and `last` may affect a cached range, or one being loaded.
    pub fn follows(&self, first: &[u8], last: &[u8]) -> bool {
        let previous = self.segments.range::<[u8], _>(key_bounds_up_to_inclusive(last)).next_back();
        !self.fill_watches.is_empty() || previous.is_some_and(|(_, segment)| segment.ends_after_key(first))
    }

    /// Updates the cache with a batch that the engine has written.
    pub fn written(&mut self, ops: &[WriteOp]) {
        if self.segments.is_empty() && self.fill_watches.is_empty() {
            return;
        }

        for op in ops {
            match op {
                WriteOp::Put(Cf::Data, key, record) => {
                    let Some((key, ts)) = codec::split_versioned(key) else { continue };
                    self.on_write(key, |segment| segment.put_version(key, ts, record));
                }
                // Garbage collection has deleted a version.
                WriteOp::Delete(Cf::Data, key) => {
                    let Some((key, ts)) = codec::split_versioned(key) else { continue };
                    self.on_write(key, |segment| segment.stays_valid_after_gc(key, ts));
                }
                // The end of a run does not name its keys, so their segments are dropped instead of marked.
                _ if let Some(run) = Run::written_by(op) => {
                    if self.follows(&run.first_key(), &run.key) {
                        for key in run.keys() {
                            self.on_write(&key, |_| false);
                        }
                    }
                }
                WriteOp::Put(Cf::Lock, key, record) if !lock::is_rollback(record) => self.on_write(key, |segment| {
                    segment.mark_locked(key);
                    true
                }),
                WriteOp::Delete(Cf::Lock, key) => self.on_write(key, |segment| {
                    segment.mark_key_unlocked(key);
                    true
                }),
                WriteOp::DeleteRange(Cf::Data | Cf::Lock, start, end) => {
                    self.forget(&KeyRange::new(start.clone(), end.clone()));
                }
                WriteOp::Put(..) | WriteOp::Delete(Cf::Meta, _) | WriteOp::DeleteRange(Cf::Meta, ..) => {}
            }
        }
        self.evict();
    }

    /// Drops the segments that overlap `range`, including those being loaded, because any of its keys may have changed.
    pub fn forget(&mut self, range: &KeyRange) {
        for start in Vec::from_iter(self.overlapping_segment_starts(range).cloned()) {
            self.remove_segment(&start);
        }
        self.fill_watches.retain(|_, watch| !range.end.is_empty() && range.end <= watch.start_key);
    }

    /// Drops the segments that start in `range`, and were not read since the previous call.
    pub fn evict_unread(&mut self, range: &KeyRange) {
        let mut unread_starts = Vec::new();
        let segments = self.segments.range_mut::<[u8], _>(bounds_starting_at(&range.start));
        for (start, segment) in segments.take_while(|(start, _)| range.contains(start)) {
            if !segment.take_used_flag() {
                unread_starts.push(start.clone());
            }
        }

        for start in unread_starts {
            self.remove_segment(&start);
        }
    }

    /// Handles a write of `key`: records it for the segments that are being loaded, and applies `change` to the cached
    /// segment that holds the key. Drops that segment if `change` returns false.
    fn on_write(&mut self, key: &[u8], change: impl FnOnce(&mut Segment) -> bool) {
        for watch in self.fill_watches.values_mut().filter(|watch| *watch.start_key <= *key) {
            if watch.lowest_written_key.as_deref().is_none_or(|first| key < first) {
                watch.lowest_written_key = Some(key.to_vec());
            }
        }

        let previous = self.segments.range_mut::<[u8], _>(key_bounds_up_to_inclusive(key)).next_back();
        let Some((start, segment)) = previous.filter(|(_, segment)| segment.ends_after_key(key)) else { return };

        // The change may resize the segment, so its memory is counted again.
        self.bytes -= segment.bytes();
        let is_valid = change(segment);
        segment.truncate_if_too_many_rows(self.limits.rows);
        self.bytes += segment.bytes();
        if !is_valid {
            let start = start.clone();
            self.remove_segment(&start);
        }
    }

    /// The first keys of the segments that overlap `range`.
    fn overlapping_segment_starts<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a SegmentStartKey> {
        let first = self.segment_containing(&range.start).map_or(&range.start, |segment| &segment.range.start);
        let starts = self.segments.range::<[u8], _>(bounds_starting_at(first)).map(|(start, _)| start);
        starts.take_while(|start| range.end.is_empty() || start[..] < range.end[..])
    }

    fn remove_segment(&mut self, start: &[u8]) -> Option<Segment> {
        let segment = self.segments.remove(start)?;
        self.bytes -= segment.bytes();
        Some(segment)
    }

    /// Evicts segments until the cache fits its capacity, choosing those not read since the CLOCK hand last passed
    /// them.
    fn evict(&mut self) {
        while self.bytes > self.capacity_bytes() {
            let mut victim = None;
            for (start, segment) in self.segments.range_mut::<[u8], _>(bounds_starting_at(&self.clock_hand)) {
                if !segment.take_used_flag() {
                    victim = Some(start.clone());
                    break;
                }
            }

            // At the end of the key space, the hand wraps around.
            self.clock_hand = victim.clone().unwrap_or_default();
            if let Some(start) = victim {
                self.remove_segment(&start);
            }
        }
    }
}
