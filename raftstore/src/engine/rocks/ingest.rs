//! Ingests sorted files, also beside a damaged one.
//!
//! RocksDB reads the files that an ingested one overlaps, and a scan reads the first block behind a range tombstone. So
//! either may fail at a bad block whose records nobody needs. The new files are then read in a database of their own,
//! because RocksDB's C API has no reader for a single file.

use std::{fs, path::PathBuf};

use proto::KeyRange;
use rocksdb::IngestExternalFileOptions;

use super::{RocksEngine, RocksOptions, damage_reporting_error_mapper, file_error};
use crate::engine::{Cf, DamageDetection, Engine, EngineError, Part, Snapshot, part_name};

/// The settings of a database that is read once.
const SCRATCH_OPTIONS: RocksOptions =
    RocksOptions { block_cache_bytes: 8 << 20, memtable_bytes: 1 << 20, background_jobs: 1, open_files: 64 };
/// The size of one batch of copied records, in bytes.
const COPY_BATCH_BYTES: usize = 1 << 20;
/// How RocksDB refuses a file that overlaps a memtable. The error has no kind of its own.
const NEEDS_FLUSH_ERROR: &str = "External file requires flush";

impl RocksEngine {
    /// Returns new hard links to a snapshot's files of one family, because RocksDB takes ownership of ingested paths.
    pub(super) fn link_parts(&self, folder: &str, parts: &[Part], cf: Cf) -> Result<Vec<PathBuf>, EngineError> {
        let directory = self.snapshot_files.folder_path(folder);
        let mut links = Vec::new();
        for (index, _) in parts.iter().enumerate().filter(|(_, part)| part.cf == cf) {
            let part = directory.join(part_name(index));
            let link = part.with_extension("link");
            // An attempt before a crash may have left a link behind.
            let _ = fs::remove_file(&link);
            fs::hard_link(&part, &link).map_err(|e| file_error(&link, &e))?;
            links.push(link);
        }
        Ok(links)
    }

    /// Durably adds the records of the files to the database, and removes the files.
    pub(super) fn ingest_files(&self, cf: Cf, paths: Vec<PathBuf>) -> Result<(), EngineError> {
        match self.move_files_into_database(cf, paths.clone()) {
            Err(EngineError::Corrupt(_)) => {
                self.read_files(cf, paths, &|files| self.copy_records(files, cf))?;
                self.sync()
            }
            outcome => outcome,
        }
    }

    /// Adds the runs of a snapshot's files to the index, without a read of the database.
    pub(super) fn index_runs_of_parts(&self, folder: &str, parts: &[Part]) -> Result<(), EngineError> {
        let paths = self.link_parts(folder, parts, Cf::Lock)?;
        let all_keys = KeyRange::default();
        self.read_files(Cf::Lock, paths, &|files| self.lock_run_tracker.index_lock_runs_in_range(files, &all_keys))
    }

    /// Has RocksDB sync the files and take ownership of them. After an error they are still there.
    fn move_files_into_database(&self, cf: Cf, paths: Vec<PathBuf>) -> Result<(), EngineError> {
        if paths.is_empty() {
            return Ok(());
        }

        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        // A file that overlaps a memtable needs its flush. RocksDB would keep all writers out until that has ended.
        options.set_allow_blocking_flush(false);

        let family = self.cf_handle(cf)?;
        let engine_error = damage_reporting_error_mapper(&self.detected_corruption);
        let ingest = || {
            let _write_permit = self.table_repair.write_permit();
            self.db.ingest_external_file_cf_opts(family, &options, paths.clone())
        };
        // The caller is the only writer of these keys, so the new memtable is free of them.
        while let Err(error) = ingest() {
            if !error.to_string().contains(NEEDS_FLUSH_ERROR) {
                return Err(engine_error(error));
            }
            self.db.flush_cf(family).map_err(&engine_error)?;
        }

        // Only the manifest knows of these files, so the ledger must have it before their log entry counts as applied.
        self.record_files_in_ledger()
    }

    /// Moves the files into a temporary database, and passes its snapshot to `read`.
    fn read_files(
        &self,
        cf: Cf,
        paths: Vec<PathBuf>,
        read: &dyn Fn(&dyn Snapshot) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let directory = self.next_scratch_path();
        let scratch = RocksEngine::open_checked(
            &directory,
            SCRATCH_OPTIONS,
            DamageDetection::default(),
            self.encryption.clone(),
        )?;
        let outcome = scratch.move_files_into_database(cf, paths).and_then(|()| read(&*scratch.snapshot()));

        drop(scratch);
        // If this fails, the directory is removed at the next start.
        let _ = fs::remove_dir_all(&directory);
        outcome
    }

    /// Writes all records of one family of `source`. As in an ingestion, neither the observer nor the index sees them.
    fn copy_records(&self, source: &dyn Snapshot, cf: Cf) -> Result<(), EngineError> {
        let family = self.cf_handle(cf)?;
        let mut cursor = source.cursor(cf, b"", b"");
        let mut has_record = cursor.seek_to_first()?;
        while has_record {
            let mut writes = rocksdb::WriteBatch::default();
            while has_record && writes.size_in_bytes() < COPY_BATCH_BYTES {
                writes.put_cf(family, cursor.key(), cursor.value());
                has_record = cursor.next()?;
            }

            let _write_permit = self.table_repair.write_permit();
            self.db.write(writes).map_err(damage_reporting_error_mapper(&self.detected_corruption))?;
        }
        Ok(())
    }
}
