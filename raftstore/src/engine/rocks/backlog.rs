//! Turns RocksDB's write stalls off, and measures their causes for [`crate::debt`].
//!
//! RocksDB delays or stops all writes for a family's immutable memtables, its files in level 0 and its pending
//! compaction bytes (`ColumnFamilyData::GetWriteStallConditionAndCause`). The limit on all memtables only starts
//! flushes, because the manager that `db_write_buffer_size` creates may not stall. The last cause is an ingestion that
//! waits for a flush; see `ingest`.

use rocksdb::{DB, Options};

use super::{CF_NAMES, rocksdb_int_property};
use crate::engine::{EngineBacklog, EngineError};

/// Puts a family's limits out of reach. A limit of 0 bytes would also turn them off, but changes how compactions run.
pub(super) fn disable_write_stalls(family: &mut Options) {
    const UNREACHABLE_COUNT: i32 = 1 << 20;
    const UNREACHABLE_BYTES: usize = 1 << 60;
    family.set_max_write_buffer_number(UNREACHABLE_COUNT);
    family.set_level_zero_slowdown_writes_trigger(UNREACHABLE_COUNT);
    family.set_level_zero_stop_writes_trigger(UNREACHABLE_COUNT);
    family.set_soft_pending_compaction_bytes_limit(UNREACHABLE_BYTES);
    family.set_hard_pending_compaction_bytes_limit(UNREACHABLE_BYTES);
}

/// Reads the backlog from RocksDB's memory. `memtable_bytes` is the largest size of a memtable.
pub(super) fn measure(db: &DB, memtable_bytes: u64) -> Result<EngineBacklog, EngineError> {
    let mut backlog = EngineBacklog { memtable_bytes, ..EngineBacklog::default() };
    for (cf, _) in CF_NAMES {
        let property = |name| rocksdb_int_property(db, cf, name);
        let immutable_memtables = property("rocksdb.num-immutable-mem-table")?;
        backlog.immutable_memtables = backlog.immutable_memtables.max(immutable_memtables);
        // The active memtable counts too, so that the backlog grows with each write and not in steps.
        if immutable_memtables > 0 {
            backlog.unflushed_bytes += property("rocksdb.cur-size-all-mem-tables")?;
        }

        backlog.level_0_files = backlog.level_0_files.max(property("rocksdb.num-files-at-level0")?);
        let pending_bytes = property("rocksdb.estimate-pending-compaction-bytes")?;
        backlog.pending_compaction_bytes = backlog.pending_compaction_bytes.max(pending_bytes);
    }
    Ok(backlog)
}

#[cfg(test)]
mod tests {
    use librocksdb_sys as ffi;
    use rocksdb::AsRawPtr;

    use super::super::*;

    /// Pauses or continues all flushes and compactions.
    #[allow(unsafe_code)]
    fn set_paused(db: &DB, is_paused: bool) {
        let call = if is_paused { ffi::rocksdb_pause_background_work } else { ffi::rocksdb_continue_background_work };
        let mut error = std::ptr::null_mut();
        // SAFETY: `db` is open during the call.
        unsafe { call(db.as_raw_ptr(), &raw mut error) };
        assert!(error.is_null());
    }

    #[test]
    fn no_write_waits_for_a_flush_even_beside_an_ingestion_that_does() {
        let directory = tempfile::tempdir().unwrap();
        let options = RocksOptions { memtable_bytes: 1 << 20, ..RocksOptions::default() };
        let engine = RocksEngine::open(directory.path(), options).unwrap();
        let put = |cf, key: &'static str, bytes| {
            engine.write(WriteBatch { ops: vec![WriteOp::Put(cf, key.into(), vec![7; bytes].into())] }).unwrap();
        };

        set_paused(&engine.db, true);
        for _ in 0..6 {
            put(Cf::Data, "a large value", 1 << 20);
            put(Cf::Lock, "a large value", 1 << 20);
        }
        put(Cf::Data, "an ingested key", 1);
        let backlog = engine.backlog().unwrap();
        assert_eq!(backlog.immutable_memtables, 6);
        assert!((12..16).contains(&(backlog.unflushed_bytes >> 20)), "{backlog:?}");

        let file = engine.sorted_file(&|put| put(b"an ingested key", b"new")).unwrap();
        std::thread::scope(|scope| {
            let ingestion = scope.spawn(|| engine.ingest_file(Cf::Data, file));
            while engine.backlog().unwrap().immutable_memtables == 6 && !ingestion.is_finished() {
                std::thread::yield_now();
            }
            put(Cf::Data, "another key", 1);
            assert!(!ingestion.is_finished());

            set_paused(&engine.db, false);
            ingestion.join().unwrap().unwrap();
        });
        assert_eq!(engine.snapshot().get(Cf::Data, b"an ingested key").unwrap(), Some("new".into()));
    }
}
