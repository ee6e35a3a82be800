//! The RocksDB state engine: one database with a column family each for data, locks and the store's metadata.
//!
//! RocksDB's write-ahead log is not synced on the commit path, because acknowledged writes are in the Raft log. After a
//! crash RocksDB recovers to a point in time (a prefix of the batches), and the Raft log is replayed from there.
//! [`Engine::sync`] advances that point, and with it how far the Raft log may be truncated.

mod backlog;
mod discard;
mod encrypted_env;
mod errors;
mod ingest;
mod integrity;
mod manifest;
mod options;
mod reclaim;
mod rekey;
mod repair;
mod snapshot;
mod unfinished;

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Once,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use encrypted_env::encrypted_env;
use integrity::SyncLedgerRecorder;
use proto::KeyRange;
use reclaim::SpaceReclaimer;
use repair::TableRepair;
use rocksdb::{Cache, ColumnFamily, ColumnFamilyDescriptor, DB, Env, Options, Range, ReadOptions, SstFileWriter};

use self::{
    errors::{damage_reporting_error_mapper, engine_error, file_error, open_error, report_if_corruption},
    options::{column_family_options, database_options, sst_file_options, table_options},
    snapshot::RocksSnapshot,
};
use super::{
    Cf, DamageDetection, Engine, EngineBacklog, EngineError, Files, ObserverSlot, Part, Snapshot, SortedRecords,
    WriteBatch, WriteOp,
    files::DiskFiles,
    ledger::FileChecksum,
    parts::{self, PartWriter},
    run::RunTracker,
};
use crate::{damage::DamageSlot, encryption::Encryption};
pub use options::RocksOptions;

pub use discard::discard_tables;

const CF_NAMES: [(Cf, &str); 3] = [(Cf::Data, "data"), (Cf::Lock, "lock"), (Cf::Meta, "meta")];

/// RocksDB's properties that become metrics: the property, the metric's name and its help text.
const ROCKSDB_PROPERTY_METRICS: [(&str, &str, &str); 7] = [
    ("rocksdb.total-sst-files-size", "rocksdb_sst_bytes", "Size of all SST files."),
    ("rocksdb.estimate-live-data-size", "rocksdb_live_data_bytes", "Estimated size after a full compaction."),
    ("rocksdb.size-all-mem-tables", "rocksdb_memtable_bytes", "Memory of all memtables."),
    ("rocksdb.num-immutable-mem-table", "rocksdb_immutable_memtables", "Memtables that wait for a flush."),
    ("rocksdb.num-files-at-level0", "rocksdb_level0_files", "Files in level 0."),
    ("rocksdb.estimate-pending-compaction-bytes", "rocksdb_pending_compaction_bytes", "Bytes that await compaction."),
    ("rocksdb.block-cache-usage", "rocksdb_block_cache_bytes", "Memory of the block cache, which all families share."),
];

/// The state engine implemented on RocksDB.
#[derive(Clone)]
pub struct RocksEngine {
    db: Arc<DB>,
    encryption: Encryption,
    /// The environment that encrypts RocksDB's files; `None` if they are plain.
    env: Option<Env>,
    snapshot_files: Arc<DiskFiles>,
    scratch_file_counter: Arc<AtomicU64>,
    /// [`RocksOptions::memtable_bytes`], and the size in force, which may be smaller.
    largest_memtable_bytes: u64,
    memtable_bytes: Arc<AtomicU64>,
    write_observer: Arc<ObserverSlot>,
    lock_run_tracker: Arc<RunTracker>,
    /// The keys whose runs could not be read at the start. Reads of their locks fail.
    unreadable_lock_range: Option<Arc<KeyRange>>,
    space_reclaimer: Arc<SpaceReclaimer>,
    table_repair: Arc<TableRepair>,
    sync_recorder: Option<Arc<SyncLedgerRecorder>>,
    detected_corruption: Arc<DamageSlot>,
    /// The last field, so that the directory is unlocked only after `db` is released. A snapshot may still keep the
    /// database open.
    _directory_lock: Arc<fs::File>,
}

/// The subdirectory for snapshot folders. It is inside RocksDB's directory, because ingestion hard-links from it.
const SNAPSHOT_DIRECTORY: &str = "snapshots";
/// The subdirectory for temporary SST files that are being built or ingested. It is emptied at startup.
const SCRATCH_DIRECTORY: &str = "scratch";

impl RocksEngine {
    /// Like [`RocksEngine::open_checked`], for plain files, of which it accepts whatever RocksDB can recover.
    pub fn open(directory: &Path, options: RocksOptions) -> Result<Self, EngineError> {
        Self::open_checked(directory, options, DamageDetection::default(), Encryption::default())
    }

    /// Opens or creates the database in `directory`. If damage is already known, compactions stay off.
    /// `encryption` must be that of the files, because RocksDB takes any other one for damage.
    ///
    /// Fails with `Corrupt` if synced data is lost. Fails with `Directory` if another process has the database open, or
    /// if the directory cannot be written.
    pub fn open_checked(
        directory: &Path,
        options: RocksOptions,
        integrity: DamageDetection,
        encryption: Encryption,
    ) -> Result<Self, EngineError> {
        let DamageDetection { ledger, damage } = integrity;
        let directory_lock = super::lock_directory(directory)?;
        // Opening the database deletes files, so the check must come first.
        if let Some(ledger) = &ledger {
            integrity::verify_manifest_and_wal(ledger, directory, &encryption)?;
        }
        unfinished::clear_unfinished_files(directory, &encryption).map_err(|e| file_error(directory, &e))?;
        integrity::remove_damaged_identity(directory, &encryption).map_err(|e| file_error(directory, &e))?;

        start_background_threads();
        let env = encrypted_env(&encryption);
        // With an estimate of 0, the cache sizes its table by itself.
        let estimated_entry_bytes = 0;
        let cache = Cache::new_hyper_clock_cache(options.block_cache_bytes, estimated_entry_bytes);
        let open = |are_compactions_paused: bool| {
            let families = CF_NAMES.map(|(cf, name)| {
                let mut family = column_family_options(cf, options.memtable_bytes, &cache);
                family.set_disable_auto_compactions(are_compactions_paused);
                ColumnFamilyDescriptor::new(name, family)
            });
            DB::open_cf_descriptors(&database_options(options, env.as_ref()), directory, families)
                .map_err(|e| open_error(directory, &e))
        };

        manifest::drop_repaired_tables(directory, &encryption, || {
            let db = open(true)?;
            // A store that has lost writes may have lost the tombstones that cover the file.
            if let Some(ledger) = &ledger {
                SyncLedgerRecorder::open(&db, ledger.clone(), encryption.clone())?;
            }
            Ok(db)
        })?;

        let db = open(damage.is_set())?;
        // The ledger, a separate file that records each sync, shows whether recovery has lost synced writes.
        let ledger =
            ledger.map(|ledger| SyncLedgerRecorder::open(&db, ledger, encryption.clone())).transpose()?.map(Arc::new);

        // Temporary files of an earlier process are of no use.
        let scratch = directory.join(SCRATCH_DIRECTORY);
        if scratch.exists() {
            fs::remove_dir_all(&scratch).map_err(|e| file_error(&scratch, &e))?;
        }
        fs::create_dir(&scratch).map_err(|e| file_error(&scratch, &e))?;

        let engine = RocksEngine {
            lock_run_tracker: Arc::default(),
            unreadable_lock_range: None,
            db: Arc::new(db),
            scratch_file_counter: Arc::default(),
            largest_memtable_bytes: options.memtable_bytes as u64,
            memtable_bytes: Arc::new(AtomicU64::new(options.memtable_bytes as u64)),
            write_observer: Arc::default(),
            space_reclaimer: Arc::default(),
            table_repair: Arc::default(),
            snapshot_files: Arc::new(DiskFiles::open(&directory.join(SNAPSHOT_DIRECTORY), encryption.clone())?),
            encryption,
            env,
            sync_recorder: ledger,
            detected_corruption: damage,
            _directory_lock: Arc::new(directory_lock),
        };
        // Rebuild the in-memory index of run locks. If a damaged block hides some, lock reads in their range must fail.
        let unreadable_lock_range =
            engine.lock_run_tracker.index_undamaged_lock_runs(&*engine.snapshot())?.map(Arc::new);
        Ok(RocksEngine { unreadable_lock_range, ..engine })
    }

    /// Returns the checksums of the SST files, and brings those of RocksDB's other files up to date in the ledger.
    pub fn file_checksums(&self) -> Result<Vec<FileChecksum>, EngineError> {
        self.record_files_in_ledger()?;
        integrity::sst_file_checksums(&self.db, &self.encryption)
    }

    /// Returns whether a flush or a compaction has failed. RocksDB may then refuse all writes until it is reopened.
    pub fn has_background_errors(&self) -> bool {
        let count = |cf| rocksdb_int_property(&self.db, cf, "rocksdb.background-errors").unwrap_or(0);
        CF_NAMES.iter().any(|(cf, _)| count(*cf) > 0)
    }

    fn record_files_in_ledger(&self) -> Result<(), EngineError> {
        let Some(ledger) = &self.sync_recorder else { return Ok(()) };
        ledger.sync_and_record_files(&self.db)
    }

    /// Returns the options of an SST file that is written outside of the database, for the family `cf` or for any.
    fn external_file_options(&self, cf: Option<Cf>) -> Options {
        let mut options = sst_file_options(table_options(), cf);
        if let Some(env) = &self.env {
            options.set_env(env);
        }
        options
    }

    fn next_scratch_path(&self) -> PathBuf {
        self.db
            .path()
            .join(SCRATCH_DIRECTORY)
            .join(format!("{}.sst", self.scratch_file_counter.fetch_add(1, Ordering::Relaxed)))
    }

    /// Adds the deletion of `start..end` to `writes`. `earlier_ops` are the operations before it in the same batch.
    /// Returns whether it has added a range tombstone.
    fn delete_range(
        &self,
        writes: &mut rocksdb::WriteBatch,
        cf: Cf,
        start: &[u8],
        end: &[u8],
        earlier_ops: &[WriteOp],
    ) -> Result<bool, EngineError> {
        let range = start..end_key_or_max(end);
        if range.is_empty() {
            return Ok(false);
        }

        // The database does not have the keys that this batch puts, so only a range tombstone would delete those.
        let is_put_in_range = |op: &WriteOp| match op {
            WriteOp::Put(put_cf, key, _) => *put_cf == cf && range.start <= &key[..] && &key[..] < range.end,
            _ => false,
        };
        let family = self.cf_handle(cf)?;
        // A small range is deleted key by key, because RocksDB keeps each range tombstone in memory.
        // Only a range tombstone makes the records of a damaged file obsolete, though.
        if !self.detected_corruption.is_set()
            && let Some(keys) = keys_for_point_deletes(&self.db, family, &range)
            && !earlier_ops.iter().any(is_put_in_range)
        {
            for key in keys {
                writes.delete_cf(family, key);
            }
            return Ok(false);
        }

        writes.delete_range_cf(family, range.start, range.end);
        Ok(true)
    }

    fn cf_handle(&self, cf: Cf) -> Result<&ColumnFamily, EngineError> {
        cf_handle(&self.db, cf)
    }
}

/// Starts RocksDB's first threads for flushes and compactions, which all engines of the process share. They get the
/// priority of the apply thread, so they keep up with it and give way to short requests.
fn start_background_threads() {
    static START: Once = Once::new();
    let start = || {
        if let Ok(mut env) = Env::new() {
            env.set_low_priority_background_threads(1);
            env.set_high_priority_background_threads(1);
        }
    };
    // After a failure RocksDB starts the threads itself, with ordinary priority.
    START.call_once(|| crate::driver::try_run_at_low_priority(start));
}

/// Returns the end of a range as an explicit key, which RocksDB requires. An empty `end` means "unbounded", and becomes
/// a key above all stored keys.
fn end_key_or_max(end: &[u8]) -> &[u8] {
    const MAX_KEY: [u8; 16] = [0xff; 16];
    if end.is_empty() { &MAX_KEY } else { end }
}

fn cf_handle(db: &DB, cf: Cf) -> Result<&ColumnFamily, EngineError> {
    let name = CF_NAMES[cf as usize].1;
    db.cf_handle(name).ok_or_else(|| EngineError::Corrupt(format!("column family {name} is missing")))
}

fn rocksdb_int_property(db: &DB, cf: Cf, name: &str) -> Result<u64, EngineError> {
    Ok(db.property_int_value_cf(cf_handle(db, cf)?, name).map_err(engine_error)?.unwrap_or(0))
}

/// Returns the keys of a range that holds little data; `None` for a larger range, or if it cannot be read.
///
/// Such a range is deleted key by key. RocksDB keeps each range tombstone in memory, outside of its caches, until a
/// compaction drops it. Every dropped temporary table would leave two.
fn keys_for_point_deletes(db: &DB, family: &ColumnFamily, range: &std::ops::Range<&[u8]>) -> Option<Vec<Vec<u8>>> {
    const MAX_POINT_DELETE_KEYS: usize = 256;
    const MAX_POINT_DELETE_BYTES: usize = 256 << 10;
    let mut options = ReadOptions::default();
    options.set_total_order_seek(true);
    options.set_iterate_upper_bound(range.end);
    // Give up early in a range that is full of tombstones: the iterator then ends with an error status.
    options.set_max_skippable_internal_keys(MAX_POINT_DELETE_KEYS as u64);
    options.fill_cache(false);

    let mut iterator = db.raw_iterator_cf_opt(family, options);
    let mut keys = Vec::new();
    let mut bytes = 0;
    iterator.seek(range.start);
    while let Some((key, value)) = iterator.item() {
        bytes += key.len() + value.len();
        if keys.len() == MAX_POINT_DELETE_KEYS || bytes > MAX_POINT_DELETE_BYTES {
            return None;
        }
        keys.push(key.to_vec());
        iterator.next();
    }
    iterator.status().is_ok().then_some(keys)
}

impl Engine for RocksEngine {
    fn snapshot(&self) -> Arc<dyn Snapshot> {
        Arc::new(self.lock_run_tracker.with_lock_run_index(|runs| RocksSnapshot::new(self, runs)))
    }

    fn write(&self, batch: WriteBatch) -> Result<(), EngineError> {
        let write_permit = self.table_repair.write_permit();
        let mut writes = rocksdb::WriteBatch::default();
        let families = [self.cf_handle(Cf::Data)?, self.cf_handle(Cf::Lock)?, self.cf_handle(Cf::Meta)?];
        let mut range_tombstones = Vec::new();
        for (position, op) in batch.ops.iter().enumerate() {
            match op {
                WriteOp::Put(cf, key, value) => writes.put_cf(families[*cf as usize], key, value),
                WriteOp::Delete(cf, key) => writes.delete_cf(families[*cf as usize], key),
                WriteOp::DeleteRange(cf, start, end) => {
                    if self.delete_range(&mut writes, *cf, start, end, &batch.ops[..position])? {
                        range_tombstones.push((*cf, &start[..]..end_key_or_max(end)));
                    }
                }
            }
        }

        // The index may name too many runs, but never too few. So a run enters it before the write, and leaves after.
        self.write_observer.before_write(&batch.ops);
        self.lock_run_tracker.index_runs_before_write(&batch.ops);
        self.db.write(writes).map_err(damage_reporting_error_mapper(&self.detected_corruption))?;
        self.table_repair.note_range_deletions(&batch.ops);
        drop(write_permit);

        self.lock_run_tracker.update_index_after_write(&batch.ops);
        self.write_observer.after_write(&batch.ops);

        for (cf, range) in range_tombstones {
            self.space_reclaimer.note_range_deletion(cf, range);
        }
        Ok(())
    }

    fn run_tracker(&self) -> &RunTracker {
        &self.lock_run_tracker
    }

    fn observer(&self) -> &ObserverSlot {
        &self.write_observer
    }

    fn damage(&self) -> &DamageSlot {
        &self.detected_corruption
    }

    fn pause_compactions(&self) -> Result<(), EngineError> {
        for (cf, _) in CF_NAMES {
            self.db
                .set_options_cf(self.cf_handle(cf)?, &[("disable_auto_compactions", "true")])
                .map_err(engine_error)?;
        }
        Ok(())
    }

    fn repair_table(&self) -> Result<Vec<KeyRange>, EngineError> {
        self.advance_table_repair()
    }

    fn statistics(&self) -> Vec<super::Statistic> {
        let statistic = |(property, name, help): (&str, &'static str, &'static str)| {
            let value = |cf| self.db.property_int_value_cf(self.cf_handle(cf).ok()?, property).ok()?;
            let values = CF_NAMES.iter().filter_map(|(cf, family)| Some((*family, value(*cf)?))).collect();
            super::Statistic { name, help, values }
        };

        // RocksDB does not know about run locks, so their count comes from this engine's own index.
        let values = vec![("lock", self.lock_run_tracker.with_lock_run_index(|index| index.len() as u64))];
        let runs = super::Statistic {
            name: "run_locks",
            help: "Records that each lock many keys of a large transaction.",
            values,
        };
        ROCKSDB_PROPERTY_METRICS.into_iter().map(statistic).chain([runs]).collect()
    }

    fn backlog(&self) -> Result<EngineBacklog, EngineError> {
        backlog::measure(&self.db, self.largest_memtable_bytes)
    }

    fn write_sequence(&self) -> Option<u64> {
        Some(self.db.latest_sequence_number())
    }

    fn sync(&self) -> Result<(), EngineError> {
        match &self.sync_recorder {
            Some(ledger) => {
                ledger.sync_wal(&self.db).map_err(|error| report_if_corruption(&self.detected_corruption, error))
            }
            None => self.db.flush_wal(true).map_err(damage_reporting_error_mapper(&self.detected_corruption)),
        }
    }

    fn family_size(&self, cf: Cf, start: &[u8], end: &[u8]) -> Result<u64, EngineError> {
        Ok(self
            .db
            .get_approximate_sizes_cf(self.cf_handle(cf)?, &[Range::new(start, end_key_or_max(end))])
            .iter()
            .sum())
    }

    fn limit_write_buffer(&self, bytes: u64) -> Result<(), EngineError> {
        let data_bytes = bytes.min(self.largest_memtable_bytes);
        if self.memtable_bytes.swap(data_bytes, Ordering::Relaxed) == data_bytes {
            return Ok(());
        }

        for (cf, bytes) in [(Cf::Data, data_bytes), (Cf::Lock, data_bytes / 2)] {
            // RocksDB derives the size of a block only when it opens. A memtable below one block is flushed at once.
            let block_bytes = (bytes / 8).min(1 << 20).next_multiple_of(4 << 10);
            let [size, block_size] = [bytes, block_bytes].map(|number| number.to_string());
            let options = [("write_buffer_size", size.as_str()), ("arena_block_size", block_size.as_str())];
            self.db.set_options_cf(self.cf_handle(cf)?, &options).map_err(engine_error)?;
        }
        Ok(())
    }

    fn files_version(&self) -> u64 {
        let version = |cf| rocksdb_int_property(&self.db, cf, "rocksdb.current-super-version-number").unwrap_or(0);
        version(Cf::Data) + version(Cf::Lock)
    }

    fn reclaim_space(&self) -> Result<(), EngineError> {
        self.space_reclaimer.flush_memtable_tombstones(&self.db)
    }

    fn has_deleted_ranges(&self) -> bool {
        self.space_reclaimer.has_deleted_ranges()
    }

    fn compact_deleted_range(&self, free_bytes: u64) -> Result<(), EngineError> {
        self.space_reclaimer.compact_deleted_range(&self.db, free_bytes)
    }

    fn files(&self) -> &dyn Files {
        &*self.snapshot_files
    }

    fn export(&self, snapshot: &dyn Snapshot, range: &KeyRange, folder: &str) -> Result<Vec<Part>, EngineError> {
        self.snapshot_files.create(folder)?;
        let directory = self.snapshot_files.folder_path(folder);
        // No column family is given, so that the files have filters for any of them.
        let options = self.external_file_options(None);
        parts::export_range(&*self.snapshot_files, snapshot, range, folder, &mut |file| {
            let writer = SstFileWriter::create(&options);
            writer.open(directory.join(file)).map_err(engine_error)?;
            Ok(Box::new(SstExportWriter(writer)))
        })
    }

    fn ingest(&self, folder: &str, parts: &[Part], cf: Cf) -> Result<(), EngineError> {
        self.ingest_files(cf, self.link_parts(folder, parts, cf)?)
    }

    fn index_ingested_runs(&self, folder: &str, parts: &[Part], range: &KeyRange) -> Result<(), EngineError> {
        match self.lock_run_tracker.index_lock_runs_in_range(&*self.snapshot(), range) {
            Err(EngineError::Corrupt(_)) => self.index_runs_of_parts(folder, parts),
            outcome => outcome,
        }
    }

    fn sorted_file(&self, records: &SortedRecords<'_>) -> Result<Bytes, EngineError> {
        // RocksDB writes an SST file only to a path, so it is built in a temporary file and read back.
        let path = self.next_scratch_path();
        let options = self.external_file_options(Some(Cf::Data));
        let mut writer = SstFileWriter::create(&options);
        writer.open(&path).map_err(engine_error)?;

        let written = records(&mut |key, value| writer.put(key, value).map_err(engine_error))
            .and_then(|()| writer.finish().map_err(engine_error));
        let file = written.and_then(|()| self.encryption.read(&path).map_err(|e| file_error(&path, &e)));
        // If this fails, the file is removed at the next start.
        let _ = fs::remove_file(&path);
        file.map(Bytes::from)
    }

    fn ingest_file(&self, cf: Cf, file: Bytes) -> Result<(), EngineError> {
        let path = self.next_scratch_path();
        self.encryption.append(&path, &file).map_err(|e| file_error(&path, &e))?;
        self.ingest_files(cf, vec![path])
    }
}

/// Writes one exported file in RocksDB's SST format.
struct SstExportWriter<'a>(SstFileWriter<'a>);

impl PartWriter for SstExportWriter<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
        self.0.put(key, value).map_err(engine_error)
    }
    fn finish(mut self: Box<Self>) -> Result<(), EngineError> {
        self.0.finish().map_err(engine_error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn small() -> RocksOptions {
        RocksOptions { block_cache_bytes: 1 << 20, memtable_bytes: 1 << 20, background_jobs: 1, open_files: 64 }
    }

    #[test]
    fn passes_the_contract() {
        let directories = std::cell::RefCell::new(Vec::new());
        super::super::contract::run_contract_tests(&|| {
            let directory = tempfile::tempdir().unwrap();
            let engine = RocksEngine::open(directory.path(), small()).unwrap();
            directories.borrow_mut().push(directory);
            Arc::new(engine)
        });
    }

    #[test]
    fn only_a_large_range_leaves_a_range_tombstone() {
        for (count, tombstones) in [(0_u32, 0), (100, 0), (1000, 1)] {
            let directory = tempfile::tempdir().unwrap();
            let engine = RocksEngine::open(directory.path(), small()).unwrap();

            let put = |number| WriteOp::Put(Cf::Data, format!("key {number:010}").into(), Bytes::new());
            engine.write(WriteBatch { ops: (0..count).map(put).collect() }).unwrap();
            engine.write(WriteBatch { ops: vec![WriteOp::DeleteRange(Cf::Data, "k".into(), "l".into())] }).unwrap();
            assert!(!engine.snapshot().cursor(Cf::Data, b"", b"").seek_to_first().unwrap());

            let property =
                |name: &str| engine.db.property_int_value_cf(engine.cf_handle(Cf::Data).unwrap(), name).unwrap();
            let point_deletions = property("rocksdb.num-deletes-active-mem-table").unwrap();
            let entries = property("rocksdb.num-entries-active-mem-table").unwrap();
            assert_eq!(entries - point_deletions - u64::from(count), tombstones, "{count} keys");
        }
    }

    #[test]
    fn a_file_that_was_ingested_beside_a_snapshot_is_not_rewritten() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), small()).unwrap();
        let files = || Vec::from_iter(engine.db.live_files().unwrap().into_iter().map(|file| file.name));

        let snapshot = engine.snapshot();
        engine.ingest_file(Cf::Data, engine.sorted_file(&|put| put(b"a long key", b"1")).unwrap()).unwrap();
        let ingested = files();
        engine.write(WriteBatch { ops: vec![WriteOp::Put(Cf::Meta, "a".into(), "1".into())] }).unwrap();
        drop(snapshot);
        // RocksDB must not rewrite the ingested file: no compaction is pending or running, and the files are unchanged.
        for property in ["rocksdb.compaction-pending", "rocksdb.num-running-compactions"] {
            assert_eq!(engine.db.property_int_value_cf(engine.cf_handle(Cf::Data).unwrap(), property), Ok(Some(0)));
        }
        assert_eq!(files(), ingested);
    }

    #[test]
    fn a_damaged_block_of_runs_fails_the_reads_of_its_locks_only() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), small()).unwrap();
        let key = |table, row: u8| [&proto::keyspace::index_prefix(1, table, 0)[..], &[row]].concat();
        let mut noise = std::iter::successors(Some(1u32), |n| Some(n.wrapping_mul(1_664_525).wrapping_add(1)));
        for table in 100..109 {
            // A run of this size is a block of its own.
            let value = Vec::from_iter(noise.by_ref().take(20 << 10).map(|n| n.to_be_bytes()[0]));
            let run =
                crate::engine::run::pack([0; 16], b"h", &[[&key(table, 1), &value], [&key(table, 2), b""]]).unwrap();
            engine.write(WriteBatch { ops: vec![WriteOp::Put(Cf::Lock, run.key, run.record)] }).unwrap();
        }

        engine.db.flush_cf(engine.cf_handle(Cf::Lock).unwrap()).unwrap();
        let path = directory.path().join(engine.db.live_files().unwrap()[0].name.trim_start_matches('/'));
        drop(engine);
        let mut bytes = fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&path, bytes).unwrap();

        let snapshot = RocksEngine::open(directory.path(), small()).unwrap().snapshot();
        let has_lock = |table| {
            let mut runs = crate::engine::run::RunLookup::new(&*snapshot);
            let key = key(table, 1);
            Ok(runs.find(&key)?.is_some() || snapshot.get(Cf::Lock, &key)?.is_some())
        };
        assert!(matches!(has_lock(104), Err(EngineError::Corrupt(_))));
        assert_eq!([100, 108].map(has_lock), [Ok(true), Ok(true)]);
    }

    #[test]
    fn partitioned_filters_hide_no_version_of_a_key() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), small()).unwrap();
        let key = |row: u32, version: u64| [&row.to_be_bytes()[..], &version.to_be_bytes()].concat();
        let rows = || (0..60_000).step_by(2);
        let records = || rows().flat_map(|row| [1, 3].map(|version| key(row, version)));
        engine
            .ingest_file(Cf::Data, engine.sorted_file(&|put| records().try_for_each(|key| put(&key, b""))).unwrap())
            .unwrap();

        let snapshot = engine.snapshot();
        let first_from = |row, version| {
            let mut cursor = snapshot.group_cursor(&key(row, 0), &key(row + 1, 0));
            cursor.seek(&key(row, version)).unwrap().then(|| cursor.key().to_vec())
        };
        for row in rows() {
            let first_keys = [first_from(row, 0), first_from(row, 2), first_from(row, 4), first_from(row + 1, 0)];
            assert_eq!(first_keys, [Some(key(row, 1)), Some(key(row, 3)), None, None]);
        }
    }

    #[test]
    fn a_second_opener_is_told_why() {
        let directory = tempfile::tempdir().unwrap();
        let _first = RocksEngine::open(directory.path(), small()).unwrap();
        let error = RocksEngine::open(directory.path(), small()).err().unwrap();
        assert!(error.to_string().contains("in use by another process"), "{error}");
    }

    #[test]
    fn what_was_synced_is_there_after_reopening() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), small()).unwrap();
        engine.write(WriteBatch { ops: vec![WriteOp::Put(Cf::Data, "a".into(), "1".into())] }).unwrap();
        engine.sync().unwrap();
        drop(engine);
        let engine = RocksEngine::open(directory.path(), small()).unwrap();
        assert_eq!(engine.snapshot().get(Cf::Data, b"a").unwrap(), Some("1".into()));
    }
}
