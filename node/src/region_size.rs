//! Measures the sizes of the regions that this store leads, a few at a time, so that a store with many regions does not
//! stall. [`SizeHistogramBuilder`] finds the distribution of a region's bytes, for a split by size.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::{Cf, KeyRange, LogIndex, Region, RegionId};
use raftstore::{
    ReplicaStatus, StoreHandle,
    engine::{Engine, EngineError},
};

use crate::split_keys::{self, SizeHistogram};

/// The number of regions measured in one round, least recently measured first: a few milliseconds of work.
const AT_A_TIME: usize = 16;
/// The number of records read to estimate the average record size.
const RECORDS: u64 = 64;
/// A region whose estimated size is below this many bytes is measured by scanning it, and the scan stops at this size.
/// The engine's estimate is unreliable for small regions, because it omits the memtable.
const READ_BYTES: u64 = 512 << 10;

/// A region's size when it was last measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionSize {
    /// The region's approximate size on disk, in bytes.
    pub bytes: u64,
    /// The approximate number of records, extrapolated from the size of the first few.
    pub keys: u64,
    /// The replica's applied index when the size was measured. The region is measured again once the index changes.
    applied: LogIndex,
    version: u64,
    /// The number of the `RegionSizes::round` call that measured the region, so that the oldest can be measured first.
    round: u64,
}

#[derive(Default)]
struct SizeCache {
    round: u64,
    sizes: BTreeMap<RegionId, RegionSize>,
}

/// The sizes of a store's regions.
#[derive(Default)]
pub struct RegionSizes(Mutex<SizeCache>);

impl RegionSizes {
    /// Measures a few of the regions in `led_regions` that have changed since their last measurement, the least
    /// recently measured first. Returns whether more regions are waiting to be measured.
    pub fn round(&self, store: &StoreHandle, engine: &dyn Engine, led_regions: &[&ReplicaStatus]) -> bool {
        let mut state = self.0.lock();
        state.round += 1;
        let round = state.round;
        let here: BTreeSet<_> = led_regions.iter().map(|r| r.view.region.id).collect();
        state.sizes.retain(|id, _| here.contains(id));
        let mut due: Vec<_> = led_regions
            .iter()
            .filter_map(|r| {
                let (id, version) = (r.view.region.id, r.view.region.epoch.version);
                match state.sizes.get(&id) {
                    Some(s) if s.applied == r.applied && s.version == version => None,
                    size => Some((size.map_or(0, |s| s.round), r)),
                }
            })
            .collect();
        due.sort_by_key(|(measured, r)| (*measured, r.view.region.id));
        let more = due.len() > AT_A_TIME;
        for (_, replica) in due.into_iter().take(AT_A_TIME) {
            match measure(store, engine, &replica.view.region) {
                Ok((bytes, keys)) => {
                    let (applied, version) = (replica.applied, replica.view.region.epoch.version);
                    state.sizes.insert(replica.view.region.id, RegionSize { bytes, keys, applied, version, round });
                }
                Err(error) => {
                    tracing::warn!(region = replica.view.region.id.0, %error, "a region could not be measured")
                }
            }
        }
        more
    }

    /// Returns a region's last measured size, or zero if it was not measured yet.
    pub fn of(&self, region: RegionId) -> RegionSize {
        self.0.lock().sizes.get(&region).copied().unwrap_or_default()
    }
}

fn measure(store: &StoreHandle, engine: &dyn Engine, region: &Region) -> Result<(u64, u64), EngineError> {
    let bytes = store.approximate_bytes(&region.range)?;
    let (mut records, mut seen, mut all) = (0, 0, true);
    for_each_version(engine, &region.range, |_, size| {
        records += 1;
        seen += size;
        all = if bytes < READ_BYTES { seen < READ_BYTES } else { records < RECORDS };
        all
    })?;
    let keys = if all { records } else { bytes.max(seen).saturating_mul(records) / seen.max(1) };
    Ok((bytes.max(seen), keys))
}

fn user_key(engine_key: &[u8]) -> &[u8] {
    kv::codec::split_versioned(engine_key).map_or(engine_key, |(user, _)| user)
}

/// Calls `next` with the user key and byte size of each MVCC version in `range`, in key order, until it returns false.
/// Returns the engine key at which to resume, or `None` at the end of the range.
fn for_each_version(
    engine: &dyn Engine,
    range: &KeyRange,
    mut next: impl FnMut(&[u8], u64) -> bool,
) -> Result<Option<Bytes>, EngineError> {
    let snapshot = engine.snapshot();
    let mut cursor = snapshot.cursor(Cf::Data, &range.start, &range.end);
    let (mut more, mut wants_key) = (cursor.seek_to_first()?, true);
    while more && wants_key {
        wants_key = next(user_key(cursor.key()), (cursor.key().len() + cursor.value().len()) as u64);
        more = cursor.next()?;
    }
    Ok(more.then(|| Bytes::copy_from_slice(cursor.key())))
}

/// The bytes that one call of `advance` reads when it scans a region: a few milliseconds of work.
const PAGE_BYTES: u64 = 1 << 20;
/// The number of engine size estimates in one call of `advance`: a few milliseconds of work.
const ESTIMATES_AT_A_TIME: usize = 16;
/// A region with at least this many bytes in SST files gets its size histogram from the engine's size estimates. A
/// smaller region is scanned instead, because the estimates miss the data in the memtable.
const ESTIMATED_FROM_BYTES: u64 = 8 << 20;
/// The resolution of an estimated size histogram: it has at least this many buckets for each region that the split will
/// produce.
const SPANS_OF_A_PART: u64 = 32;

/// Builds a histogram of a region's bytes over its keys, to choose split keys. Works in steps of a few milliseconds.
///
/// A large region is not scanned. Its range is bisected until the engine's size estimate for each piece is small. That
/// takes a few hundred seeks, however many records there are.
pub struct SizeHistogramBuilder {
    /// A stack of the key ranges that are not in the histogram yet. The range with the lowest keys is on top.
    pending_ranges: Vec<KeyRange>,
    /// Maximum estimated bytes of a histogram bucket; `None` if the region is scanned instead of estimated.
    span_bytes: Option<u64>,
    /// The histogram, which is complete once [`SizeHistogramBuilder::advance`] has returned `false`.
    pub outline: SizeHistogram,
}

impl SizeHistogramBuilder {
    /// Starts an empty histogram of the data size by key, to find the keys that split `range` into `parts` equal parts.
    pub fn new(engine: &dyn Engine, range: &KeyRange, parts: usize) -> Result<Self, EngineError> {
        let bytes = engine.approximate_size(&range.start, &range.end)?;
        let span_bytes = (bytes >= ESTIMATED_FROM_BYTES).then(|| bytes / SPANS_OF_A_PART / parts.max(1) as u64);
        Ok(SizeHistogramBuilder { pending_ranges: vec![range.clone()], span_bytes, outline: SizeHistogram::default() })
    }

    /// Adds the next part of the region to the size histogram, doing a few milliseconds of work. Returns whether more
    /// is left.
    pub fn advance(&mut self, engine: &dyn Engine) -> Result<bool, EngineError> {
        match self.span_bytes {
            Some(most) => (0..ESTIMATES_AT_A_TIME).try_for_each(|_| self.estimate_next_range(engine, most))?,
            None => self.read_page(engine)?,
        }
        Ok(!self.pending_ranges.is_empty())
    }

    fn read_page(&mut self, engine: &dyn Engine) -> Result<(), EngineError> {
        let (Some(range), mut read) = (self.pending_ranges.pop(), 0) else { return Ok(()) };
        let next = for_each_version(engine, &range, |key, bytes| {
            self.outline.push(key, bytes);
            read += bytes;
            read < PAGE_BYTES
        })?;
        self.pending_ranges.extend(next.map(|start| KeyRange::new(start, range.end)));
        Ok(())
    }

    fn estimate_next_range(&mut self, engine: &dyn Engine, most: u64) -> Result<(), EngineError> {
        let (Some(range), snapshot) = (self.pending_ranges.pop(), engine.snapshot()) else { return Ok(()) };
        let mut cursor = snapshot.cursor(Cf::Data, &range.start, &range.end);
        if !cursor.seek_to_first()? {
            return Ok(());
        }
        let first = cursor.key().to_vec();
        let last = if cursor.seek_to_last()? { cursor.key() } else { &first[..] };
        // Narrow the range to its first and last existing key, so that the estimate leaves out deleted records around
        // them.
        let bytes = engine.approximate_size(&first, &[last, &[0][..]].concat())?;
        match split_keys::between(&first, last).filter(|_| bytes > most) {
            Some(key) => {
                self.pending_ranges.extend([KeyRange::new(key.clone(), range.end.clone()), KeyRange::new(first, key)])
            }
            None => self.outline.push(user_key(&first), bytes),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proto::{Timestamp, keyspace};
    use raftstore::engine::rocks::{RocksEngine, RocksOptions};

    use super::*;

    fn key(table: u32, row: u32) -> Vec<u8> {
        [&keyspace::index_prefix(1, table, 0)[..], &row.to_be_bytes()].concat()
    }

    /// Creates the tables given as (table id, number of 1 KiB rows), and returns the keys that split them into `parts`
    /// parts. Also returns the number of calls of `advance` that left work to do.
    fn cuts(tables: &[(u32, u32)], parts: usize) -> (Vec<Bytes>, usize) {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), RocksOptions::default()).unwrap();
        // Use random values, so that compression does not shrink the SST file.
        let noise = Vec::from_iter(
            std::iter::successors(Some(1u32), |n| Some(n.wrapping_mul(1_664_525).wrapping_add(1_013_904_223)))
                .map(|n| n.to_be_bytes()[0])
                .take(64 << 10),
        );
        let rows = || tables.iter().flat_map(|(table, rows)| (0..*rows).map(|row| key(*table, row)));
        let file = engine.sorted_file(&|put| {
            let mut records = rows().zip(noise.chunks(1 << 10).cycle());
            records.try_for_each(|(key, value)| put(&kv::codec::versioned(&key, Timestamp(7)), value))
        });
        engine.ingest_file(Cf::Data, file.unwrap()).unwrap();
        let range = keyspace::keyspace_range(keyspace::SQL_KEYSPACE);
        let (mut outliner, mut pauses) = (SizeHistogramBuilder::new(&engine, &range, parts).unwrap(), 0);
        while outliner.advance(&engine).unwrap() {
            pauses += 1;
        }
        (outliner.outline.cuts(range, parts), pauses)
    }

    #[test]
    fn a_small_region_is_read() {
        let (cuts, pauses) = cuts(&[(100, 3_000)], 2);
        assert!(key(100, 1_500) <= cuts[0] && cuts[0] <= key(100, 1_502), "{cuts:?}");
        assert_eq!(pauses, 2);
    }

    #[test]
    fn a_large_region_is_estimated() {
        let (found, pauses) = cuts(&[(100, 60_000)], 3);
        assert_eq!(found.len(), 2);
        for (cut, row) in found.iter().zip([20_000, 40_000]) {
            assert!(key(100, row - 1_000) < *cut && *cut < key(100, row + 1_000), "{cut:?}");
        }
        assert!(pauses < 30, "{pauses} pauses, and reading takes 60");
        assert_eq!(cuts(&[(100, 9_000), (107, 11_000)], 2).0, [keyspace::table_prefix(1, 107)]);
    }
}
