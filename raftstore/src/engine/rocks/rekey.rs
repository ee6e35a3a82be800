//! Moves the files of an open database from old data keys to the current one.
//!
//! Table files are compacted. RocksDB replaces the write-ahead log at a flush, the manifest and `CURRENT` when the
//! manifest is too long, and its `OPTIONS` files when an option changes. It never writes `IDENTITY` again.

use std::{
    ffi::{CStr, c_char},
    fs::{self, File},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    ptr,
};

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr, BottommostLevelCompaction, CompactOptions, DB};

use super::{
    CF_NAMES, RocksEngine, SCRATCH_DIRECTORY, SNAPSHOT_DIRECTORY, damage_reporting_error_mapper, engine_error,
    file_error, manifest,
};
use crate::{
    encryption::{FileHeader, KeyId, KeyUsage},
    engine::{Cf, Engine, EngineError, ledger::sync_parent_directory},
};

/// The options that limit the manifest's length, in bytes and in percent of its first record.
const MANIFEST_LIMIT_OPTIONS: [&CStr; 2] = [c"max_manifest_file_size", c"max_manifest_space_amp_pct"];
/// RocksDB's defaults of these options.
const DEFAULT_MANIFEST_LIMITS: [&CStr; 2] = [c"1073741824", c"500"];
/// The limits with which each change begins a new manifest.
const LOWEST_MANIFEST_LIMITS: [&CStr; 2] = [c"1", c"0"];

impl RocksEngine {
    /// Has all files of the database but its tables written again, with the current data key.
    pub fn renew_logs_and_metadata(&self) -> Result<(), EngineError> {
        set_manifest_limits(&self.db, LOWEST_MANIFEST_LIMITS)?;
        let flushed = self.flush_all_families();
        set_manifest_limits(&self.db, DEFAULT_MANIFEST_LIMITS)?;
        flushed?;

        let identity = self.db.path().join("IDENTITY");
        self.rewrite_file(&identity).map_err(|e| file_error(&identity, &e))?;
        self.sync()
    }

    /// Compacts the keys of up to `max_tables` table files that have an older data key than `current`, and returns how
    /// many those were. One of them may take as long as a compaction of the whole family.
    pub fn rewrite_tables_older_than(&self, current: KeyId, max_tables: usize) -> Result<usize, EngineError> {
        // A compaction takes the files of upper levels down, so the narrow files of the last level go first.
        let mut tables = self.db.live_files().map_err(engine_error)?;
        tables.sort_by_key(|table| -table.level);

        let mut table_count = 0;
        for table in tables {
            if table_count == max_tables {
                break;
            }

            let path = manifest::table_path(&self.db, &table);
            let header = match FileHeader::read(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                header => header.map_err(|e| file_error(&path, &e))?,
            };
            let Some(family) = self.db.cf_handle(&table.column_family_name) else { continue };
            if header.is_none_or(|header| header.key_id >= current) {
                continue;
            }

            // By default, a file that overlaps no other one is only moved, and keeps its key.
            let mut options = CompactOptions::default();
            options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
            options.set_exclusive_manual_compaction(false);
            self.db.compact_range_cf_opt(family, table.start_key, table.end_key, &options);
            table_count += 1;
        }
        Ok(table_count)
    }

    /// Waits until no compaction runs or is due. Until then, one may hold files that another has replaced.
    pub fn wait_for_compactions(&self) -> Result<(), EngineError> {
        self.db.wait_for_compact(&Default::default()).map_err(engine_error)
    }

    /// Returns the bytes of the engine's files by their data keys, snapshots included. A file that was deleted before
    /// the call does not return after a power loss.
    pub fn key_usage(&self) -> Result<KeyUsage, EngineError> {
        let root = self.db.path();
        let mut usage = KeyUsage::default();
        let mut count_files = || {
            // An ingestion links a file into the root before it removes the source. In this order, one of them is seen.
            for folder in [SNAPSHOT_DIRECTORY, SCRATCH_DIRECTORY] {
                count_folder(&root.join(folder), &mut usage)?;
            }
            for path in list_folder(root)?.iter().filter(|path| !path.is_dir()) {
                count_file(path, &mut usage)?;
            }
            File::open(root)?.sync_all()
        };
        count_files().map_err(|e| file_error(root, &e))?;
        Ok(usage)
    }

    fn flush_all_families(&self) -> Result<(), EngineError> {
        // RocksDB keeps an empty write-ahead log, so it gets a record. No key is empty.
        let report_error = damage_reporting_error_mapper(&self.detected_corruption);
        self.db.delete_cf(self.cf_handle(Cf::Meta)?, b"").map_err(&report_error)?;

        for (cf, _) in CF_NAMES {
            self.db.flush_cf(self.cf_handle(cf)?).map_err(&report_error)?;
        }
        Ok(())
    }

    /// Replaces a file that RocksDB does not have open by a copy under the current data key.
    fn rewrite_file(&self, path: &Path) -> io::Result<()> {
        let copy = self.next_scratch_path();
        self.encryption.append(&copy, &self.encryption.read(path)?)?;
        File::open(&copy)?.sync_all()?;
        fs::rename(&copy, path)?;
        sync_parent_directory(path)
    }
}

/// Returns the entries of a folder; none if it has just been deleted.
fn list_folder(folder: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| entry.map(|entry| entry.path())).collect(),
    }
}

fn count_folder(folder: &Path, usage: &mut KeyUsage) -> io::Result<()> {
    for path in list_folder(folder)? {
        if path.is_dir() {
            count_folder(&path, usage)?;
        } else {
            count_file(&path, usage)?;
        }
    }
    Ok(())
}

fn count_file(path: &Path, usage: &mut KeyUsage) -> io::Result<()> {
    let key_and_size = FileHeader::read(path).and_then(|header| Ok((header, fs::metadata(path)?.len())));
    match key_and_size {
        Ok((Some(header), bytes)) => usage.add(header.key_id, bytes),
        // RocksDB may have chosen the key of a new file, and not have written its header yet.
        Ok((None, _)) => usage.has_file_without_header |= may_get_contents(path),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Returns whether a file is of a kind that the store writes and reads, unlike `LOCK` or a stranger's file.
fn may_get_contents(path: &Path) -> bool {
    let has_extension = |name: &str| path.extension().is_some_and(|extension| extension == name);
    ["sst", "log", "dbtmp"].into_iter().any(has_extension) || super::integrity::manifest_number(path).is_some()
}

/// Sets [`MANIFEST_LIMIT_OPTIONS`]. The crate `rocksdb` does not wrap this part of the C API.
#[allow(unsafe_code)]
fn set_manifest_limits(db: &DB, limits: [&CStr; 2]) -> Result<(), EngineError> {
    let names = MANIFEST_LIMIT_OPTIONS.map(CStr::as_ptr);
    let values = limits.map(CStr::as_ptr);
    let mut error: *mut c_char = ptr::null_mut();

    // SAFETY: `db` is open during the call, and both arrays have two C strings. RocksDB allocates the error's text.
    unsafe {
        ffi::rocksdb_set_db_options(db.as_raw_ptr(), 2, names.as_ptr(), values.as_ptr(), &raw mut error);
        if error.is_null() {
            return Ok(());
        }
        let reason = CStr::from_ptr(error).to_string_lossy().into_owned();
        ffi::rocksdb_free(error.cast());
        Err(EngineError::Io(reason))
    }
}
