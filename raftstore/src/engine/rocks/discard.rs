//! Frees disk space in the closed database of a store that was set aside, and keeps the rest of it usable.

use std::path::Path;

use proto::KeyRange;
use rocksdb::{Cache, ColumnFamilyDescriptor, DB};

use super::{
    CF_NAMES, RocksOptions, cf_handle, column_family_options, database_options, encrypted_env, end_key_or_max,
    engine_error, integrity, open_error,
};
use crate::{
    encryption::Encryption,
    engine::{Cf, EngineError, ledger::SyncLedger, lock_directory},
};

/// Deletes the table files below level 0 whose rows all lie in one of `ranges`. What remains of these ranges is
/// inconsistent, so the store must never run again.
///
/// Fails without a change if the manifest or the write-ahead log is damaged, since recovery would then delete more.
pub fn discard_tables(
    directory: &Path,
    options: RocksOptions,
    ledger: &SyncLedger,
    encryption: &Encryption,
    ranges: &[KeyRange],
) -> Result<(), EngineError> {
    let _directory_lock = lock_directory(directory)?;
    integrity::verify_manifest_and_wal(ledger, directory, encryption)?;

    let cache = Cache::new_lru_cache(options.memtable_bytes);
    let families = CF_NAMES.map(|(cf, name)| {
        let mut family = column_family_options(cf, options.memtable_bytes, &cache);
        family.set_disable_auto_compactions(true);
        ColumnFamilyDescriptor::new(name, family)
    });
    let mut database = database_options(options, encrypted_env(encryption).as_ref());
    database.create_if_missing(false);
    let db = DB::open_cf_descriptors(&database, directory, families).map_err(|e| open_error(directory, &e))?;

    for range in ranges {
        // RocksDB includes the upper bound. A proper prefix of the range's end lies below that end.
        let end = end_key_or_max(&range.end);
        let last = &end[..end.len() - 1];
        if &range.start[..] < last {
            db.delete_file_in_range_cf(cf_handle(&db, Cf::Data)?, &range.start[..], last).map_err(engine_error)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Engine, rocks::RocksEngine};

    #[test]
    fn only_the_tables_inside_the_ranges_go() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state");
        let keys: [&[u8]; 3] = [b"a1 and version", b"b1 and version", b"c1 and version"];
        let engine = RocksEngine::open(&state, RocksOptions::default()).unwrap();
        for key in keys {
            engine.ingest_file(Cf::Data, engine.sorted_file(&|put| put(key, b"row")).unwrap()).unwrap();
        }
        drop(engine);

        let ledger = SyncLedger::open(&directory.path().join("SYNCED")).unwrap();
        let range = KeyRange::new(keys[1].to_vec(), keys[2].to_vec());
        discard_tables(&state, RocksOptions::default(), &ledger, &Encryption::default(), &[range]).unwrap();

        let engine = RocksEngine::open(&state, RocksOptions::default()).unwrap();
        assert_eq!(keys.map(|key| engine.snapshot().get(Cf::Data, key).unwrap().is_some()), [true, false, true]);
    }
}
