//! The engine keys of the versions that a store has written last, in chunks. The oldest chunk leaves its commit
//! timestamps to the zone map.
//!
//! A writer only appends a key. A full chunk never changes, so readers sort and search it without blocking writers.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
    sync::{Arc, OnceLock},
};

use proto::{Cf, Timestamp, keyspace::PD_KEYSPACE};
use raftstore::engine::WriteOp;

use super::{query::FeedQuery, range_set::RangeSet, zone_map::ZoneMap};
use crate::storage::codec;

/// The size of a full chunk, in bytes. Each request examines the whole of the newest chunk, while writers wait.
const MAX_CHUNK_BYTES: usize = 128 << 10;
/// The log has at least this many chunks when it is full, so that an eviction removes only a small part of it.
const MIN_CHUNKS_AT_CAPACITY: usize = 16;

/// Engine keys of versions, in the order in which they were written.
struct VersionKeyChunk {
    keys: Vec<u8>,
    /// The offset in `keys` at which each key ends.
    key_end_offsets: Vec<u32>,
    min_commit_ts: Timestamp,
    max_commit_ts: Timestamp,
    /// The positions of the keys in key order. The first reader computes them.
    sorted_positions: OnceLock<Vec<u32>>,
}

impl Default for VersionKeyChunk {
    fn default() -> Self {
        VersionKeyChunk {
            keys: Vec::new(),
            key_end_offsets: Vec::new(),
            min_commit_ts: Timestamp::MAX,
            max_commit_ts: Timestamp::ZERO,
            sorted_positions: OnceLock::new(),
        }
    }
}

fn commit_ts_of(version_key: &[u8]) -> Timestamp {
    codec::split_versioned(version_key).map_or(Timestamp::ZERO, |(_, commit_ts)| commit_ts)
}

impl VersionKeyChunk {
    fn push(&mut self, version_key: &[u8]) {
        let commit_ts = commit_ts_of(version_key);
        self.min_commit_ts = self.min_commit_ts.min(commit_ts);
        self.max_commit_ts = self.max_commit_ts.max(commit_ts);
        self.keys.extend_from_slice(version_key);
        self.key_end_offsets.push(self.keys.len() as u32);
    }

    /// Returns the chunk's memory in bytes, including `sorted_positions`.
    fn memory_bytes(&self) -> usize {
        self.keys.len() + 2 * size_of_val(&self.key_end_offsets[..])
    }

    fn key(&self, position: u32) -> &[u8] {
        let start = position.checked_sub(1).map_or(0, |previous| self.key_end_offsets[previous as usize]);
        &self.keys[start as usize..self.key_end_offsets[position as usize] as usize]
    }

    fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.key_end_offsets.len() as u32).map(|position| self.key(position))
    }

    fn overlaps_ts_interval(&self, query: &FeedQuery) -> bool {
        self.max_commit_ts > query.since_ts && self.min_commit_ts <= query.until_commit_ts
    }

    /// Returns the lowest key from `from` on whose commit timestamp lies in the interval of `query`.
    fn first_key_from(&self, from: &[u8], query: &FeedQuery) -> Option<&[u8]> {
        let order = self.sorted_positions.get_or_init(|| {
            let mut order = Vec::from_iter(0..self.key_end_offsets.len() as u32);
            order.sort_unstable_by_key(|position| self.key(*position));
            order
        });
        let later_positions = &order[order.partition_point(|position| self.key(*position) < from)..];
        later_positions
            .iter()
            .map(|position| self.key(*position))
            .find(|key| query.includes_commit_ts(commit_ts_of(key)))
    }
}

/// A store's log of recent versions. Each version in its engine is listed here, or is within its zone's bound.
pub(super) struct VersionLog {
    open_chunk: VersionKeyChunk,
    full_chunks: VecDeque<Arc<VersionKeyChunk>>,
    /// The memory of `full_chunks`, in bytes.
    bytes: usize,
    limit_bytes: usize,
    max_chunk_bytes: usize,
    pub(super) zone_map: ZoneMap,
}

impl VersionLog {
    /// Creates an empty log whose chunks suit a limit of `memory_bytes`.
    pub(super) fn new(memory_bytes: usize) -> Self {
        VersionLog {
            open_chunk: VersionKeyChunk::default(),
            full_chunks: VecDeque::new(),
            bytes: 0,
            limit_bytes: memory_bytes,
            max_chunk_bytes: (memory_bytes / MIN_CHUNKS_AT_CAPACITY).min(MAX_CHUNK_BYTES),
            zone_map: ZoneMap::default(),
        }
    }

    pub(super) fn set_memory_limit(&mut self, limit_bytes: usize) {
        self.limit_bytes = limit_bytes;
        self.evict();
    }

    /// Logs the versions of a batch.
    pub(super) fn log_batch_versions(&mut self, ops: &[WriteOp]) {
        for op in ops {
            // PD's keys have no timestamp. Their last bytes would make a chunk overlap every interval.
            if let WriteOp::Put(Cf::Data, key, _) = op
                && !key.starts_with(&PD_KEYSPACE.to_be_bytes())
            {
                self.push(key);
            }
        }
    }

    /// Logs one version. A chunk that becomes full is frozen, so that readers can share it.
    fn push(&mut self, version_key: &[u8]) {
        self.open_chunk.push(version_key);
        if self.open_chunk.memory_bytes() >= self.max_chunk_bytes {
            let mut chunk = std::mem::take(&mut self.open_chunk);
            chunk.keys.shrink_to_fit();
            chunk.key_end_offsets.shrink_to_fit();
            self.bytes += chunk.memory_bytes();
            self.full_chunks.push_back(Arc::new(chunk));
            self.evict();
        }
    }

    /// Drops the oldest chunks until the log fits its memory limit.
    fn evict(&mut self) {
        while self.bytes > self.limit_bytes
            && let Some(chunk) = self.full_chunks.pop_front()
        {
            self.bytes -= chunk.memory_bytes();
            // The zone map takes over, so that a catch-up scan still finds these versions.
            for key in chunk.iter() {
                self.zone_map.record_unlogged_version(key);
            }
        }
    }

    /// Returns where the versions in the interval of `query` can be.
    pub(super) fn version_locations(&self, query: &FeedQuery) -> IntervalVersionLocations {
        let mut chunks =
            Vec::from_iter(self.full_chunks.iter().filter(|chunk| chunk.overlaps_ts_interval(query)).cloned());
        if self.open_chunk.overlaps_ts_interval(query) {
            // The open chunk still grows, so the reader gets a copy of its keys.
            let mut copy = VersionKeyChunk::default();
            for key in self.open_chunk.iter().filter(|key| query.includes_commit_ts(commit_ts_of(key))) {
                copy.push(key);
            }
            chunks.push(Arc::new(copy));
        }
        IntervalVersionLocations { chunks, ranges_to_scan: self.zone_map.ranges_newer_than(query.since_ts) }
    }
}

/// Where an engine snapshot can have the versions of one interval.
pub(crate) struct IntervalVersionLocations {
    chunks: Vec<Arc<VersionKeyChunk>>,
    /// The engine keys that must be scanned, because the chunks may lack some of their versions.
    pub(super) ranges_to_scan: RangeSet,
}

impl IntervalVersionLocations {
    /// Returns whether the engine keys `range` may have a version in the interval of `query`.
    pub(crate) fn may_have_version(&self, range: &proto::KeyRange, query: &FeedQuery) -> bool {
        let is_match = |key: &[u8]| query.includes_commit_ts(commit_ts_of(key)) && range.contains(key);
        self.ranges_to_scan.overlaps(range) || self.chunks.iter().any(|chunk| chunk.iter().any(is_match))
    }

    /// Returns a cursor over the listed versions in the interval of `query`.
    pub(super) fn versions_in_interval<'a>(&'a self, query: &'a FeedQuery) -> ChunkMergeCursor<'a> {
        let head_of = |(position, chunk): (usize, &'a Arc<VersionKeyChunk>)| {
            Some(Reverse((chunk.first_key_from(&[], query)?, position)))
        };
        let heads = self.chunks.iter().enumerate().filter_map(head_of).collect();
        ChunkMergeCursor { chunks: &self.chunks, feed_query: query, next_key_heap: heads }
    }
}

/// Merges the keys of several chunks in key order.
pub(super) struct ChunkMergeCursor<'a> {
    chunks: &'a [Arc<VersionKeyChunk>],
    feed_query: &'a FeedQuery,
    /// The next key of each chunk that has one, with the chunk's position.
    next_key_heap: BinaryHeap<Reverse<(&'a [u8], usize)>>,
}

impl<'a> ChunkMergeCursor<'a> {
    /// Returns the lowest listed engine key from `from` on. `from` must not decrease between calls.
    pub(super) fn first_key_from(&mut self, from: &[u8]) -> Option<&'a [u8]> {
        let chunks = self.chunks;
        loop {
            let Reverse((key, position)) = *self.next_key_heap.peek()?;
            if key >= from {
                return Some(key);
            }
            self.next_key_heap.pop();
            self.next_key_heap
                .extend(chunks[position].first_key_from(from, self.feed_query).map(|key| Reverse((key, position))));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_request_examines_only_the_chunks_of_its_interval() {
        let mut log = VersionLog::new(1 << 16);
        for ts in 1..1000 {
            let keys = [codec::versioned(b"row", Timestamp(ts)), proto::keyspace::index_prefix(PD_KEYSPACE, 1, 0)];
            log.log_batch_versions(&keys.map(|key| WriteOp::Put(Cf::Data, key, Default::default())));
        }

        let query = FeedQuery { since_ts: Timestamp(998), until_commit_ts: Timestamp(999), ..FeedQuery::default() };
        assert!(log.full_chunks.len() > 1);
        assert_eq!(log.version_locations(&query).chunks.len(), 1);
    }

    proptest! {
        #[test]
        fn every_version_is_listed_or_to_be_scanned(
            versions in prop::collection::vec((0..20u8, 1..50u64), 0..200),
            since in 0..50u64,
            memory_bytes in 0..4000usize,
        ) {
            let mut log = VersionLog::new(memory_bytes);
            log.zone_map.finish_max_ts_sync(0, Timestamp::ZERO);
            let keys = Vec::from_iter(versions.iter().map(|(key, ts)| codec::versioned(&[*key], Timestamp(*ts))));
            for key in &keys {
                log.push(key);
            }
            prop_assert!(log.bytes <= memory_bytes);

            let query = FeedQuery {
                since_ts: Timestamp(since),
                until_commit_ts: Timestamp(since + 10),
                ..FeedQuery::default()
            };
            let hints = log.version_locations(&query);
            let mut cursor = hints.versions_in_interval(&query);
            let mut listed = Vec::new();
            let mut from = Vec::new();
            while let Some(key) = cursor.first_key_from(&from) {
                prop_assert!(query.includes_commit_ts(commit_ts_of(key)));
                from = [key, &[0]].concat();
                listed.push(key);
            }
            for key in keys.iter().filter(|key| query.includes_commit_ts(commit_ts_of(key))) {
                prop_assert!(listed.contains(&&key[..]) || hints.ranges_to_scan.contains(key));
            }
            prop_assert!(hints.ranges_to_scan.is_empty() || keys.len() * 17 > memory_bytes);
        }
    }
}
