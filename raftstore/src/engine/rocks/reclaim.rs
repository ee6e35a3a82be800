//! Frees the disk space of deleted records on a store with few writes.
//!
//! RocksDB compacts a file with many tombstones at once. But tombstones are small, so those for gigabytes of rows or
//! runs fit into a memtable, where they free nothing. Such a memtable is flushed once its family's files are at rest,
//! and a wave of deleted versions has ended. Each flush during the wave would have the same files rewritten again.

use parking_lot::Mutex;
use rocksdb::{DB, FlushOptions};

use super::{Cf, EngineError, cf_handle, engine_error, rocksdb_int_property};

/// The number of tombstones that is worth a flush, by family. A record of `lock` may be a run of 64 KiB.
const MIN_TOMBSTONES_TO_FLUSH: [(Cf, u64); 2] = [(Cf::Data, 1024), (Cf::Lock, 16)];
/// A family with fewer bytes in files has too little to free.
const MIN_FILE_BYTES_TO_RECLAIM: u64 = 1 << 20;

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

/// Decides when a memtable is flushed for the sake of its tombstones.
#[derive(Default)]
pub(super) struct SpaceReclaimer([Mutex<CfTombstoneStats>; 3]);

impl SpaceReclaimer {
    /// Records a range tombstone, which RocksDB's count of deletions leaves out.
    pub(super) fn note_range_deletion(&self, cf: Cf) {
        self.0[cf as usize].lock().has_range_tombstone = true;
    }

    /// Starts a flush of each family that has tombstones in memory, and the same files as at the last call.
    pub(super) fn flush_memtable_tombstones(&self, db: &DB) -> Result<(), EngineError> {
        for (cf, tombstones_min) in MIN_TOMBSTONES_TO_FLUSH {
            let file_bytes = rocksdb_int_property(db, cf, "rocksdb.live-sst-files-size")?;
            let tombstones = rocksdb_int_property(db, cf, "rocksdb.num-deletes-active-mem-table")?;
            let is_due =
                self.0[cf as usize].lock().update_and_check_flush_due(cf, file_bytes, tombstones, tombstones_min);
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
