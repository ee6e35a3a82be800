//! Frees the disk space of deleted records on a store with few writes.
//!
//! RocksDB compacts a file with many tombstones at once. But tombstones are small, so those for gigabytes of rows or
//! runs fit into a memtable, where they free nothing. Such a memtable is flushed once its family's files are at rest,
//! and a wave of deleted versions has ended. Each flush during the wave would have the same files rewritten again.
//!
//! A range tombstone frees space only once compactions have carried it down to the data. On a full disk no writes come
//! that would cause them, so the deleted ranges are remembered, and then compacted one by one.

use std::{collections::VecDeque, ops::Range};

use parking_lot::Mutex;
use rocksdb::{BottommostLevelCompaction, CompactOptions, DB, FlushOptions, ReadOptions};

use super::{CF_NAMES, Cf, EngineError, cf_handle, engine_error, rocksdb_int_property};

/// The number of tombstones that is worth a flush, by family. A record of `lock` may be a run of 64 KiB.
const MIN_TOMBSTONES_TO_FLUSH: [(Cf, u64); 2] = [(Cf::Data, 1024), (Cf::Lock, 16)];
/// A family with fewer bytes in files has too little to free.
const MIN_FILE_BYTES_TO_RECLAIM: u64 = 1 << 20;
/// The number of deleted ranges that are remembered. Older ones are left to ordinary compactions.
const MAX_DELETED_RANGES: usize = 4096;
/// The most that the compaction of a deleted range is expected to rewrite below level 0: the whole first level.
const MAX_REWRITTEN_BYTES_BELOW_LEVEL_0: u64 = 128 << 20;

/// The keys that a range tombstone covers.
struct DeletedRange {
    cf: Cf,
    start: Vec<u8>,
    end: Vec<u8>,
}

impl DeletedRange {
    /// Returns whether the range has records again, as after the installation of a snapshot.
    fn has_records(&self, db: &DB) -> Result<bool, EngineError> {
        let mut options = ReadOptions::default();
        options.set_total_order_seek(true);
        options.set_iterate_upper_bound(self.end.clone());
        options.fill_cache(false);

        let mut iterator = db.raw_iterator_cf_opt(cf_handle(db, self.cf)?, options);
        iterator.seek(&self.start);
        iterator.status().map_err(engine_error)?;
        Ok(iterator.valid())
    }

    /// Estimates the bytes that a compaction of the range writes before it can delete any file. They come from the
    /// files that have other keys too.
    fn compaction_output_bytes(&self, db: &DB) -> Result<u64, EngineError> {
        let mut level_0_bytes = 0;
        let mut lower_level_bytes = 0;
        for file in db.live_files().map_err(engine_error)? {
            let (Some(first), Some(last)) = (&file.start_key, &file.end_key) else { continue };
            let is_inside = *first >= self.start && *last <= self.end;
            if is_inside || file.column_family_name != CF_NAMES[self.cf as usize].1 {
                continue;
            }

            if file.level == 0 {
                level_0_bytes += file.size as u64;
            } else {
                lower_level_bytes += file.size as u64;
            }
        }
        Ok(level_0_bytes + lower_level_bytes.min(MAX_REWRITTEN_BYTES_BELOW_LEVEL_0))
    }
}

#[derive(Default)]
struct CfTombstoneStats {
    /// The size of the family's files at the last check.
    sst_bytes: u64,
    /// The number of tombstones in the memtable at the last check.
    memtable_tombstone_count: u64,
    has_range_tombstone: bool,
}

impl CfTombstoneStats {
    /// Records the family's current numbers, and returns whether its memtable should be flushed.
    fn update_and_check_flush_due(&mut self, cf: Cf, file_bytes: u64, tombstones: u64, tombstones_min: u64) -> bool {
        // Changing files mean that flushes or compactions are under way, which may free the space anyway.
        let are_files_at_rest = file_bytes == self.sst_bytes;
        let new_tombstones = tombstones.saturating_sub(self.memtable_tombstone_count);
        self.sst_bytes = file_bytes;
        self.memtable_tombstone_count = tombstones;
        if !are_files_at_rest {
            return false;
        }

        // One range tombstone may cover any amount of data, so it is always worth a flush.
        if self.has_range_tombstone {
            self.has_range_tombstone = false;
            return true;
        }

        // Wait until a wave of deletions has ended, or each flush would have the same files rewritten.
        // The `lock` family does not wait, because every commit leaves a tombstone there.
        let has_wave_ended = cf == Cf::Lock || new_tombstones < tombstones_min;
        has_wave_ended && tombstones >= tombstones_min
    }
}

/// Decides when a memtable is flushed for the sake of its tombstones, and compacts deleted ranges.
#[derive(Default)]
pub(super) struct SpaceReclaimer {
    tombstone_stats: [Mutex<CfTombstoneStats>; 3],
    /// Oldest first.
    deleted_ranges: Mutex<VecDeque<DeletedRange>>,
}

impl SpaceReclaimer {
    /// Records a range tombstone, which RocksDB's count of deletions leaves out.
    pub(super) fn note_range_deletion(&self, cf: Cf, range: Range<&[u8]>) {
        self.tombstone_stats[cf as usize].lock().has_range_tombstone = true;

        let mut deleted_ranges = self.deleted_ranges.lock();
        if deleted_ranges.len() == MAX_DELETED_RANGES {
            deleted_ranges.pop_front();
        }
        deleted_ranges.push_back(DeletedRange { cf, start: range.start.to_vec(), end: range.end.to_vec() });
    }

    pub(super) fn has_deleted_ranges(&self) -> bool {
        !self.deleted_ranges.lock().is_empty()
    }

    /// Compacts the latest deleted range. If `free_bytes` might not suffice, the range waits behind all others.
    pub(super) fn compact_deleted_range(&self, db: &DB, free_bytes: u64) -> Result<(), EngineError> {
        let Some(range) = self.deleted_ranges.lock().pop_back() else { return Ok(()) };
        if range.has_records(db)? {
            return Ok(());
        }
        if range.compaction_output_bytes(db)? >= free_bytes {
            self.deleted_ranges.lock().push_front(range);
            return Ok(());
        }

        // The write-ahead log may hold the deleted records too, and is deleted only when all families are flushed.
        for (cf, _) in CF_NAMES {
            db.flush_cf(cf_handle(db, cf)?).map_err(engine_error)?;
        }

        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        // A file of the last level may have both the tombstone and the records, if a snapshot saw them.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        db.compact_range_cf_opt(cf_handle(db, range.cf)?, Some(&range.start), Some(&range.end), &options);
        Ok(())
    }

    /// Starts a flush of each family that has tombstones in memory, and the same files as at the last call.
    pub(super) fn flush_memtable_tombstones(&self, db: &DB) -> Result<(), EngineError> {
        for (cf, tombstones_min) in MIN_TOMBSTONES_TO_FLUSH {
            let file_bytes = rocksdb_int_property(db, cf, "rocksdb.live-sst-files-size")?;
            let tombstones = rocksdb_int_property(db, cf, "rocksdb.num-deletes-active-mem-table")?;
            let is_due = self.tombstone_stats[cf as usize].lock().update_and_check_flush_due(
                cf,
                file_bytes,
                tombstones,
                tombstones_min,
            );
            if is_due && file_bytes >= MIN_FILE_BYTES_TO_RECLAIM {
                let mut options = FlushOptions::default();
                options.set_wait(false);
                db.flush_cf_opt(cf_handle(db, cf)?, &options).map_err(engine_error)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::*, *};

    #[test]
    fn a_deleted_range_is_compacted_when_there_is_room_for_that() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), RocksOptions::default()).unwrap();
        let mut noise = std::iter::successors(Some(1u32), |n| Some(n.wrapping_mul(1_664_525).wrapping_add(1)));
        let put = |number: u32| {
            let value = noise.by_ref().take(1024).map(|n| n.to_be_bytes()[0]).collect();
            WriteOp::Put(Cf::Data, format!("key {number:04}").into(), value)
        };
        engine.write(WriteBatch { ops: (0..2_000).map(put).collect() }).unwrap();
        engine.db.flush_cf(engine.cf_handle(Cf::Data).unwrap()).unwrap();
        let delete = WriteOp::DeleteRange(Cf::Data, "key 0001".into(), "key 1999".into());
        engine.write(WriteBatch { ops: vec![delete] }).unwrap();

        engine.compact_deleted_range(0).unwrap();
        assert!(engine.has_deleted_ranges());

        engine.compact_deleted_range(1 << 30).unwrap();
        assert!(!engine.has_deleted_ranges());
        let file_bytes = rocksdb_int_property(&engine.db, Cf::Data, "rocksdb.live-sst-files-size").unwrap();
        assert!((2048..MIN_FILE_BYTES_TO_RECLAIM / 10).contains(&file_bytes), "{file_bytes}");
    }

    #[test]
    fn deleted_records_leave_the_disk_without_further_writes() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), RocksOptions::default()).unwrap();
        let keys = || (0..2_000).map(|number| Bytes::from(format!("key {number:010}")));
        let mut noise = std::iter::successors(Some(1u32), |n| Some(n.wrapping_mul(1_664_525).wrapping_add(1)));
        for cf in [Cf::Data, Cf::Lock] {
            let put = |key| WriteOp::Put(cf, key, noise.by_ref().take(1024).map(|n| n.to_be_bytes()[0]).collect());
            engine.write(WriteBatch { ops: keys().map(put).collect() }).unwrap();
            engine.db.flush_cf(engine.cf_handle(cf).unwrap()).unwrap();
            engine.write(WriteBatch { ops: keys().map(|key| WriteOp::Delete(cf, key)).collect() }).unwrap();
        }

        let size_after_check = || {
            engine.reclaim_space().unwrap();
            engine.db.wait_for_compact(&Default::default()).unwrap();
            engine.approximate_size(b"", b"").unwrap()
        };
        let version = engine.files_version();
        assert!(size_after_check() > 3 * MIN_FILE_BYTES_TO_RECLAIM, "the files have only just changed");
        assert!(size_after_check() < MIN_FILE_BYTES_TO_RECLAIM / 10);
        assert_ne!(engine.files_version(), version);
    }
}
