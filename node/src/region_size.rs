//! Measures the sizes of the regions that this store leads, a few at a time, so that a store with many regions does not
//! stall. [`SizeHistogramBuilder`] finds the distribution of a region's bytes, for a split by size.
//!
//! A size is that of the versions and locks in the engine's files. Both are compressed, so a region keeps about its
//! size when locks become versions. Deleted records stay in the files for a while, and must not cause a split: the
//! estimate of an oversized region is narrowed to the records that exist.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use pd::checker::split_region::split_ahead_bytes;
use proto::{Cf, KeyRange, LogIndex, Region, RegionId, keyspace};
use raftstore::{
    Instant, ReplicaStatus,
    engine::{Engine, EngineError},
};

use crate::split_keys::{self, SizeHistogram};

/// The number of regions measured in one round, least recently measured first: a few milliseconds of work.
const AT_A_TIME: usize = 16;
/// The number of regions without writes that one round checks for the effects of flushes and compactions.
const IDLE_AT_A_TIME: usize = 64;
/// The column families that hold a region's records.
const FAMILIES: [Cf; 2] = [Cf::Data, Cf::Lock];
/// An extent leaves out locks of up to 1/16 of the versions' size: seeking them steps over each recent commit's lock.
const LOCKS_PART: u64 = 16;
/// The number of records read to estimate the average record size.
const RECORDS: u64 = 64;
/// A region whose estimated size is below this many bytes is measured by scanning it, and the scan stops at this size.
/// The engine's estimate is unreliable for small regions, because it omits the memtable.
const READ_BYTES: u64 = 512 << 10;
/// The bytes of one region that are scanned in a round, on average. Otherwise each write to a small region would have
/// all of it read again.
const SCAN_BYTES_PER_ROUND: u64 = 32 << 10;
/// How long a region is reported with the key of its last appending bulk write.
const APPEND_LIFETIME: Duration = Duration::from_secs(2);
/// Other indexes and tables above an append may take up to 1/8 of the split size.
const ABOVE_APPEND_PART: u64 = 8;

/// A region's size when it was last measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionSize {
    /// The region's approximate size on disk, in bytes.
    pub bytes: u64,
    /// The approximate number of records, extrapolated from the size of the first few.
    pub keys: u64,
    /// The replica's applied index when the size was measured. The region is due again once the index changes.
    applied: LogIndex,
    version: u64,
    /// The engine's estimate for the whole range, which includes deleted records.
    file_bytes: u64,
    /// [`Engine::files_version`] at the time of `file_bytes`.
    files_version: u64,
    /// The number of the `RegionSizes::round` call that measured the region, so that the oldest can be measured first.
    round: u64,
    /// The first round in which writes that are only in the memtable cause another scan.
    next_scan_round: u64,
}

#[derive(Default)]
struct SizeCache {
    round: u64,
    sizes: BTreeMap<RegionId, RegionSize>,
    /// The latest appending bulk write to each region.
    appends: BTreeMap<RegionId, BulkAppend>,
    /// See [`RegionSizes::take_urgent`].
    urgent_regions: BTreeSet<RegionId>,
}

/// A bulk write above the data in its region's files. The memtables may have later keys.
struct BulkAppend {
    first_key: Bytes,
    /// The version of the region's epoch.
    version: u64,
    time: Instant,
}

/// The sizes of a store's regions.
pub struct RegionSizes {
    split_bytes: AtomicU64,
    cache: Mutex<SizeCache>,
}

impl RegionSizes {
    /// Creates an empty cache of sizes.
    pub fn new(split_bytes: u64) -> Self {
        RegionSizes { split_bytes: split_bytes.into(), cache: Mutex::default() }
    }

    /// Returns the size above which PD splits a region, in bytes.
    pub fn split_bytes(&self) -> u64 {
        self.split_bytes.load(Ordering::Relaxed)
    }

    /// Follows a change of the cluster's split size.
    pub fn set_split_bytes(&self, bytes: u64) {
        self.split_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Measures a few of the regions in `led_regions` that may have changed since their last measurement, the least
    /// recently measured first. Adds those with a new size to `resized_regions`. Returns whether more are waiting.
    pub fn round(
        &self,
        engine: &dyn Engine,
        led_regions: &[&ReplicaStatus],
        resized_regions: &mut BTreeSet<RegionId>,
    ) -> bool {
        let files_version = engine.files_version();
        let led_ids: BTreeSet<_> = led_regions.iter().map(|r| r.view.region.id).collect();
        let mut cache = self.cache.lock();
        cache.round += 1;
        cache.sizes.retain(|id, _| led_ids.contains(id));
        cache.appends.retain(|id, _| led_ids.contains(id));
        let round = cache.round;
        drop(cache);

        let mut due = Vec::from_iter(led_regions.iter().map(|r| (self.of(&r.view.region), *r)));
        due.retain(|(size, r)| size.applied != r.applied || size.files_version != files_version);
        due.sort_by_key(|(size, r)| (size.round, r.view.region.id));
        let (idle, active): (Vec<_>, Vec<_>) = due.into_iter().partition(|(size, r)| size.applied == r.applied);

        let mut has_more = active.len() > AT_A_TIME || idle.len() > IDLE_AT_A_TIME;
        for (old, replica) in active.iter().take(AT_A_TIME).chain(idle.iter().take(IDLE_AT_A_TIME)) {
            let region = &replica.view.region;
            match self.refresh(engine, *old, (region, replica.applied), round) {
                Ok(size) => {
                    has_more |= size.applied != replica.applied;
                    let size = RegionSize { version: region.epoch.version, files_version, round, ..size };

                    let mut cache = self.cache.lock();
                    cache.sizes.insert(region.id, size);
                    if size.bytes != old.bytes {
                        resized_regions.insert(region.id);
                    }
                    if (old.bytes..size.bytes).contains(&self.split_bytes()) {
                        cache.urgent_regions.insert(region.id);
                    }
                }
                Err(error) => tracing::warn!(region = region.id.0, %error, "a region could not be measured"),
            }
        }
        has_more
    }

    /// Returns a region's last measured size, or zero if it was not measured since its last split or merge.
    pub fn of(&self, region: &Region) -> RegionSize {
        let size = self.cache.lock().sizes.get(&region.id).copied();
        size.filter(|size| size.version == region.epoch.version).unwrap_or_default()
    }

    /// Estimates a region's present size in bytes, without reading a record. If it has outgrown the split size, it is
    /// measured and reported next. Fails if the engine does.
    pub fn current_bytes(&self, engine: &dyn Engine, region: &Region) -> Result<u64, EngineError> {
        let old = self.of(region);
        let deleted_bytes = old.file_bytes.saturating_sub(old.bytes);
        let bytes = engine.approximate_size(&region.range.start, &region.range.end)?.saturating_sub(deleted_bytes);
        if (old.bytes..bytes).contains(&self.split_bytes()) {
            let mut cache = self.cache.lock();
            cache.sizes.entry(region.id).and_modify(|size| size.round = 0);
            cache.urgent_regions.insert(region.id);
        }
        Ok(bytes)
    }

    /// Notes a bulk write that begins at `first_key`, in a region of `bytes`. It counts as an append if the files have
    /// no later version of its index, and little else above it. Fails if the engine does.
    pub fn note_bulk_write(
        &self,
        engine: &dyn Engine,
        (region, bytes): (&Region, u64),
        first_key: &[u8],
        now: Instant,
    ) -> Result<(), EngineError> {
        let Some((keyspace, table, index, _)) = keyspace::split_prefix(first_key) else { return Ok(()) };
        let index_range = keyspace::index_range(keyspace, table, index).intersect(&region.range);
        let Some(index_range) = index_range.filter(|range| range.contains(first_key)) else { return Ok(()) };

        if engine.family_size(Cf::Data, first_key, &index_range.end)? > 0
            || engine.approximate_size(first_key, &region.range.end)? > self.split_bytes() / ABOVE_APPEND_PART
        {
            return Ok(());
        }

        let is_new = self.append_key(region, now).is_none();
        let append =
            BulkAppend { first_key: Bytes::copy_from_slice(first_key), version: region.epoch.version, time: now };
        let mut cache = self.cache.lock();
        cache.appends.insert(region.id, append);
        if is_new || bytes > split_ahead_bytes(self.split_bytes()) {
            cache.sizes.entry(region.id).and_modify(|size| size.round = 0);
            cache.urgent_regions.insert(region.id);
        }
        Ok(())
    }

    /// Returns the key that a bulk load has reached, if one has just appended to the region.
    pub fn append_key(&self, region: &Region, now: Instant) -> Option<Bytes> {
        let is_current =
            |append: &&BulkAppend| append.version == region.epoch.version && now.since(append.time) < APPEND_LIFETIME;
        self.cache.lock().appends.get(&region.id).filter(is_current).map(|append| append.first_key.clone())
    }

    /// Returns the regions that PD should hear of at once: since the last call they have become due for a split, or a
    /// bulk load has begun to append to them.
    pub fn take_urgent(&self) -> BTreeSet<RegionId> {
        std::mem::take(&mut self.cache.lock().urgent_regions)
    }

    /// Returns a region's size at the index `applied`. Returns `old` if the files are as they were, and either nothing
    /// was written or the last scan is too recent.
    fn refresh(
        &self,
        engine: &dyn Engine,
        old: RegionSize,
        (region, applied): (&Region, LogIndex),
        round: u64,
    ) -> Result<RegionSize, EngineError> {
        let range = &region.range;
        let file_bytes = engine.approximate_size(&range.start, &range.end)?;
        if file_bytes == old.file_bytes && (applied == old.applied || round < old.next_scan_round) {
            return Ok(old);
        }

        let bytes = if file_bytes > self.split_bytes() {
            RecordExtent::of(engine, range)?.map_or(0, |extent| extent.bytes)
        } else {
            file_bytes
        };

        let mut records = 0;
        let mut scanned_bytes = 0;
        let mut is_complete = true;
        // A cursor over locks would step over a tombstone for each recent commit.
        for_each_record(engine, &[Cf::Data], range, |_, size| {
            records += 1;
            scanned_bytes += size;
            is_complete = if bytes < READ_BYTES { scanned_bytes < READ_BYTES } else { records < RECORDS };
            is_complete
        })?;

        let keys =
            if is_complete { records } else { bytes.max(scanned_bytes).saturating_mul(records) / scanned_bytes.max(1) };
        let next_scan_round = round + scanned_bytes.min(READ_BYTES) / SCAN_BYTES_PER_ROUND;
        Ok(RegionSize { bytes: bytes.max(scanned_bytes), keys, applied, file_bytes, next_scan_round, ..old })
    }
}

/// The part of a range from its first record to its last. It leaves out the deleted records around them.
struct RecordExtent {
    first_key: Vec<u8>,
    first_user_key: Vec<u8>,
    last_key: Vec<u8>,
    bytes: u64,
}

impl RecordExtent {
    /// Returns `None` if the range has neither versions nor locks that count.
    fn of(engine: &dyn Engine, range: &KeyRange) -> Result<Option<RecordExtent>, EngineError> {
        let snapshot = engine.snapshot();
        let mut extents = Vec::new();
        let size = |cf| engine.family_size(cf, &range.start, &range.end);
        let counts_locks = size(Cf::Lock)? > size(Cf::Data)? / LOCKS_PART;

        for cf in FAMILIES.into_iter().filter(|cf| *cf != Cf::Lock || counts_locks) {
            let mut cursor = snapshot.cursor(cf, &range.start, &range.end);
            if cursor.seek_to_first()? {
                let first_key = cursor.key().to_vec();
                let first_user_key = user_key(cf, cursor.key(), cursor.value()).to_vec();
                let last_key = if cursor.seek_to_last()? { cursor.key().to_vec() } else { first_key.clone() };
                let bytes = engine.family_size(cf, &first_key, &[&last_key[..], &[0]].concat())?;
                extents.push(RecordExtent { first_key, first_user_key, last_key, bytes });
            }
        }

        Ok(extents.into_iter().reduce(|one, other| RecordExtent {
            first_key: one.first_key.min(other.first_key),
            first_user_key: one.first_user_key.min(other.first_user_key),
            last_key: one.last_key.max(other.last_key),
            bytes: one.bytes + other.bytes,
        }))
    }
}

/// Returns the user key under which a record is stored. A split anywhere else could part the records of one key.
fn user_key<'a>(cf: Cf, key: &'a [u8], record: &'a [u8]) -> &'a [u8] {
    if cf == Cf::Lock && !kv::mvcc::lock::is_rollback(record) {
        let locked_row = || kv::mvcc::durable_row_lock::row_of(key, kv::mvcc::lock::start_ts_of(record)?);
        return raftstore::engine::run::user_key(key, record).or_else(locked_row).unwrap_or(key);
    }
    kv::codec::split_versioned(key).map_or(key, |(user, _)| user)
}

/// Calls `next` with the user key and byte size of each record of `families` in `range`, in key order, until it returns
/// false. Returns the engine key at which to resume, or `None` at the end of the range.
fn for_each_record(
    engine: &dyn Engine,
    families: &[Cf],
    range: &KeyRange,
    mut next: impl FnMut(&[u8], u64) -> bool,
) -> Result<Option<Bytes>, EngineError> {
    let snapshot = engine.snapshot();
    let mut cursors = Vec::new();
    for cf in families {
        let mut cursor = snapshot.cursor(*cf, &range.start, &range.end);
        if cursor.seek_to_first()? {
            cursors.push((*cf, cursor));
        }
    }

    let mut wants_key = true;
    while let Some(index) = (0..cursors.len()).min_by_key(|index| cursors[*index].1.key()) {
        let (cf, cursor) = &mut cursors[index];
        let key = cursor.key();
        let record = cursor.value();
        // Resuming at the start would never end, if two families have a record there.
        if !wants_key && key != range.start {
            return Ok(Some(Bytes::copy_from_slice(key)));
        }

        wants_key = next(user_key(*cf, key, record), (key.len() + record.len()) as u64);
        if !cursor.next()? {
            cursors.remove(index);
        }
    }
    Ok(None)
}

/// The bytes that one call of `advance` reads when it scans a region: a few milliseconds of work.
const PAGE_BYTES: u64 = 1 << 20;
/// The number of engine size estimates in one call of `advance`: a few milliseconds of work.
const ESTIMATES_AT_A_TIME: usize = 16;
/// A region with at least this many bytes in SST files gets its size histogram from the engine's size estimates. A
/// smaller region is scanned instead, because the estimates miss the data in the memtable.
pub(crate) const ESTIMATED_FROM_BYTES: u64 = 8 << 20;
/// The resolution of an estimated size histogram: it has at least this many buckets for each region that the split will
/// produce.
const SPANS_OF_A_PART: u64 = 32;
/// A range below this many bytes is not bisected. An estimate misses the range's last block, which may be a whole run.
const SPAN_BYTES_MIN: u64 = 256 << 10;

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
        let next = for_each_record(engine, &FAMILIES, &range, |key, bytes| {
            self.outline.push(key, bytes);
            read += bytes;
            read < PAGE_BYTES
        })?;
        self.pending_ranges.extend(next.map(|start| KeyRange::new(start, range.end)));
        Ok(())
    }

    fn estimate_next_range(&mut self, engine: &dyn Engine, max_bytes: u64) -> Result<(), EngineError> {
        let Some(range) = self.pending_ranges.pop() else { return Ok(()) };
        let Some(RecordExtent { first_key, first_user_key, last_key, bytes }) = RecordExtent::of(engine, &range)?
        else {
            return Ok(());
        };

        match split_keys::between(&first_key, &last_key).filter(|_| bytes > max_bytes.max(SPAN_BYTES_MIN)) {
            Some(key) => {
                let end = [&last_key[..], &[0]].concat();
                self.pending_ranges.extend([KeyRange::new(key.clone(), end), KeyRange::new(first_key, key)]);
            }
            None => self.outline.push(&first_user_key, bytes),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proto::Timestamp;
    use raftstore::engine::{
        WriteBatch, WriteOp,
        memory::MemoryEngine,
        rocks::{RocksEngine, RocksOptions},
    };

    use super::*;

    fn key(table: u64, row: u32) -> Vec<u8> {
        [&keyspace::index_prefix(1, table, 0)[..], &row.to_be_bytes()].concat()
    }

    /// Creates the tables given as (table id, number of 1 KiB rows), and returns the keys that split them into `parts`
    /// parts. Also returns the number of calls of `advance` that left work to do.
    fn cuts(tables: &[(u64, u32)], parts: usize) -> (Vec<Bytes>, usize) {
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
        cuts_of(&engine, parts)
    }

    fn cuts_of(engine: &dyn Engine, parts: usize) -> (Vec<Bytes>, usize) {
        let range = keyspace::keyspace_range(keyspace::SQL_KEYSPACE);
        let mut outliner = SizeHistogramBuilder::new(engine, &range, parts).unwrap();
        let mut pauses = 0;
        while outliner.advance(engine).unwrap() {
            pauses += 1;
        }
        (outliner.outline.cuts(range, parts), pauses)
    }

    #[test]
    fn only_a_bulk_write_above_the_data_is_an_append() {
        let engine = MemoryEngine::default();
        let sizes = RegionSizes::new(8 << 10);
        let put = |table, row, bytes| {
            let op =
                WriteOp::Put(Cf::Data, kv::codec::versioned(&key(table, row), Timestamp(7)), vec![0; bytes].into());
            engine.write(WriteBatch { ops: vec![op] }).unwrap();
        };
        let range = keyspace::keyspace_range(keyspace::SQL_KEYSPACE);
        let region = Region { id: RegionId(2), range, epoch: Default::default(), peers: Vec::new() };

        let append_key_after = |seconds, row| {
            let now = Instant(Duration::from_secs(seconds));
            sizes.note_bulk_write(&engine, (&region, 0), &key(100, row), now).unwrap();
            sizes.append_key(&region, now)
        };

        put(100, 5, 100);
        put(101, 0, 100);
        assert_eq!(append_key_after(0, 3), None);
        assert_eq!(append_key_after(0, 6), Some(key(100, 6).into()));
        assert_eq!(sizes.take_urgent(), [region.id].into());

        put(101, 1, 2 << 10);
        assert_eq!(append_key_after(10, 7), None, "another table fills the region");
    }

    #[test]
    fn writes_to_a_small_region_have_it_scanned_only_now_and_then() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), RocksOptions::default()).unwrap();
        let range = keyspace::keyspace_range(keyspace::SQL_KEYSPACE);
        let region = Region { id: RegionId(2), range, epoch: Default::default(), peers: Vec::new() };
        let sizes = RegionSizes::new(96 << 20);

        // Each round follows the write of one more row. The first has as many bytes as four rounds may scan.
        let mut size = RegionSize::default();
        let mut measured_keys = Vec::new();
        for round in 1..=9 {
            let value = vec![0; if round == 1 { 4 * SCAN_BYTES_PER_ROUND as usize } else { 1 }];
            let row = kv::codec::versioned(&key(100, round as u32), Timestamp(7));
            engine.write(WriteBatch { ops: vec![WriteOp::Put(Cf::Data, row, value.into())] }).unwrap();

            size = sizes.refresh(&engine, size, (&region, LogIndex(round)), round).unwrap();
            measured_keys.push(size.keys);
        }
        assert_eq!(measured_keys, [1, 1, 1, 1, 5, 5, 5, 5, 9]);
    }

    #[test]
    fn a_region_of_few_versions_and_many_locks_is_cut_evenly() {
        // The first is scanned, and the second estimated.
        for record_bytes in [2 << 10, 32 << 10] {
            let engine = MemoryEngine::default();
            let record = Bytes::from(vec![0; record_bytes]);
            let put = |row| {
                if row < 100 {
                    WriteOp::Put(Cf::Data, kv::codec::versioned(&key(100, row), Timestamp(7)), record.clone())
                } else {
                    WriteOp::Put(Cf::Lock, key(100, row).into(), record.clone())
                }
            };
            engine.write(WriteBatch { ops: (0..1_000).map(put).collect() }).unwrap();

            let (cuts, _) = cuts_of(&engine, 4);
            assert_eq!(cuts.len(), 3);
            for (cut, row) in cuts.iter().zip([250, 500, 750]) {
                assert!((row - 10..row + 10).any(|row| key(100, row) == *cut), "{cut:?}");
            }
        }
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
