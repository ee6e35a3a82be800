//! Finds the damage that RocksDB's own recovery accepts without an error.
//!
//! - RocksDB ignores a MANIFEST's last records if they look torn, and with them the SST files that they add. Without
//!   the file CURRENT it creates an empty database. So the [`SyncLedger`] has the manifest's name and checksum.
//! - It replays its write-ahead log only up to the first bad record. So each sync writes its number to the database and
//!   to the ledger, and the two are compared after recovery.
//! - It takes zeros in that log for padding, and goes on with later records. So the ledger has the log's checksums too.
//! - It verifies a block only when it reads it. So it records a checksum of each whole SST file, for the scrubber.

use std::{
    ffi::CStr,
    fs::{self, File},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    ptr,
    sync::Arc,
};

use librocksdb_sys as ffi;
use parking_lot::Mutex;
use rocksdb::{AsRawPtr, DB};

use super::{cf_handle, engine_error, file_error};
use crate::{
    encryption::Encryption,
    engine::{
        Cf, EngineError,
        ledger::{FileChecksum, SyncLedger, sync_parent_directory},
    },
    keys,
};

/// Enters the state engine's syncs in the ledger.
pub(super) struct SyncLedgerRecorder {
    ledger: Arc<SyncLedger>,
    encryption: Encryption,
    /// The number of the last sync. The lock also lets only one thread at a time record files.
    last_sync_sequence_number: Mutex<u64>,
}

/// Returns the path of the manifest that the file CURRENT names; `None` if either is missing, or if CURRENT is damaged.
pub(super) fn current_manifest_path(directory: &Path, encryption: &Encryption) -> io::Result<Option<PathBuf>> {
    match encryption.read(&directory.join("CURRENT")) {
        Ok(name) => Ok(Some(directory.join(String::from_utf8_lossy(&name).trim_end())).filter(|path| path.is_file())),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) fn manifest_number(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_prefix("MANIFEST-")?.parse().ok()
}

pub(super) fn is_wal(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

/// Fails with `Corrupt` if the manifest or the write-ahead log in `directory` lacks something that was synced. Call it
/// before the database is opened, because RocksDB then deletes that log, and the files that its manifest does not name.
pub(super) fn verify_manifest_and_wal(
    ledger: &SyncLedger,
    directory: &Path,
    encryption: &Encryption,
) -> Result<(), EngineError> {
    let (wals, manifests): (Vec<_>, Vec<_>) =
        ledger.synced_prefixes_in_directory(directory).into_iter().partition(|file| is_wal(&file.path));

    // Only RocksDB knows whether it still needs a missing file of the log.
    for wal in wals.iter().filter(|wal| wal.path.exists()) {
        if let Some(defect) = wal.defect(&mut |_| {}).map_err(|e| file_error(&wal.path, &e))? {
            return Err(EngineError::Corrupt(defect));
        }
    }

    // Only the manifest in use matters. It must be the newest one that was synced, or a later one.
    let newest = manifests.into_iter().max_by_key(|file| manifest_number(&file.path));
    let Some(expected) = newest else { return Ok(()) };
    let defect = match current_manifest_path(directory, encryption).map_err(|e| file_error(directory, &e))? {
        Some(path) if path == expected.path => expected.defect(&mut |_| {}).map_err(|e| file_error(&path, &e))?,
        // RocksDB has begun a new manifest since the last sync.
        Some(path) if manifest_number(&path) > manifest_number(&expected.path) => None,
        _ => Some(format!("{} is missing, or the file CURRENT does not name it", expected.path.display())),
    };
    match defect {
        Some(defect) => Err(EngineError::Corrupt(defect)),
        None => Ok(()),
    }
}

/// Removes RocksDB's file `IDENTITY` if its encryption header is damaged. RocksDB would refuse that, although it writes
/// a missing or wrong one again from its manifest.
pub(super) fn remove_damaged_identity(directory: &Path, encryption: &Encryption) -> io::Result<()> {
    let path = directory.join("IDENTITY");
    if encryption.open(&path).is_err_and(|error| error.kind() == ErrorKind::InvalidData) {
        fs::remove_file(&path)?;
    }
    Ok(())
}

impl SyncLedgerRecorder {
    /// Fails with `Corrupt` if the recovered database lacks a sync that the ledger has.
    pub(super) fn open(
        db: &DB,
        ledger: Arc<SyncLedger>,
        encryption: Encryption,
    ) -> Result<SyncLedgerRecorder, EngineError> {
        // Each sync writes its number into the database and then into the ledger, so the database cannot be behind.
        let value = db.get_cf(cf_handle(db, Cf::Meta)?, keys::ENGINE_SYNC_COUNTER_KEY).map_err(engine_error)?;
        let syncs = value.and_then(|value| value.try_into().ok()).map_or(0, u64::from_be_bytes);
        if syncs < ledger.last_engine_sync_number() {
            return Err(EngineError::Corrupt(format!(
                "the write-ahead log in {} ends after sync {syncs} of {}",
                db.path().display(),
                ledger.last_engine_sync_number()
            )));
        }

        let state_ledger = SyncLedgerRecorder { ledger, encryption, last_sync_sequence_number: Mutex::new(syncs) };
        state_ledger.sync_and_record_files(db)?;
        Ok(state_ledger)
    }

    /// Syncs the write-ahead log, and enters that in the ledger.
    pub(super) fn sync_wal(&self, db: &DB) -> Result<(), EngineError> {
        let mut syncs = self.last_sync_sequence_number.lock();
        *syncs += 1;
        db.put_cf(cf_handle(db, Cf::Meta)?, keys::ENGINE_SYNC_COUNTER_KEY, syncs.to_be_bytes())
            .map_err(engine_error)?;
        db.flush_wal(true).map_err(engine_error)?;

        // The ledger follows the sync, so that it never claims more than is on disk.
        self.ledger.record_state_engine_sync(*syncs).map_err(|e| file_error(db.path(), &e))?;
        // `sync_and_record_files` takes the lock again.
        drop(syncs);
        self.sync_and_record_files(db)
    }

    /// Syncs the manifest and the files of the write-ahead log, and enters them in the ledger instead of earlier ones.
    pub(super) fn sync_and_record_files(&self, db: &DB) -> Result<(), EngineError> {
        let _only_recorder = self.last_sync_sequence_number.lock();
        match self.record_manifest_and_wal(db.path()) {
            // RocksDB has just replaced the manifest. The next call records the new one.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            // Until the next call succeeds, the ledger only knows less than it could.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM)) => {
                tracing::warn!(%error, "RocksDB's files cannot be entered in the sync ledger");
                Ok(())
            }
            outcome => outcome.map_err(|e| file_error(db.path(), &e)),
        }
    }

    /// Syncs the current manifest and write-ahead log files, and records their lengths and checksums in the ledger.
    fn record_manifest_and_wal(&self, directory: &Path) -> io::Result<()> {
        let Some(manifest) = current_manifest_path(directory, &self.encryption)? else { return Ok(()) };
        self.sync_and_record_file(&manifest)?;

        let mut live_files = vec![manifest];
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if !is_wal(&path) {
                continue;
            }
            match self.sync_and_record_file(&path) {
                Ok(()) => live_files.push(path),
                // RocksDB has just deleted this file.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }

        // Forget the files that RocksDB no longer uses, so that their absence is not taken for damage.
        for file in self.ledger.synced_prefixes_in_directory(directory) {
            if !live_files.contains(&file.path) {
                self.ledger.remove_file_entry(&file.path)?;
            }
        }
        Ok(())
    }

    /// Syncs a file that has grown, and records its new length and checksum in the ledger.
    fn sync_and_record_file(&self, path: &Path) -> io::Result<()> {
        let file = File::open(path)?;
        let bytes = file.metadata()?.len();
        let recorded_bytes = self.ledger.synced_bytes(path);
        if bytes <= recorded_bytes {
            return Ok(());
        }

        // The ledger must not name a new file before that name is durable.
        if recorded_bytes == 0 {
            sync_parent_directory(path)?;
        }
        file.sync_data()?;
        self.ledger.record_synced_prefix(path, &file, bytes)
    }
}

/// Returns the checksums that RocksDB has recorded for its SST files.
///
/// The crate `rocksdb` does not wrap this part of the C API.
#[allow(unsafe_code)]
pub(super) fn sst_file_checksums(db: &DB, encryption: &Encryption) -> Result<Vec<FileChecksum>, EngineError> {
    // SAFETY: `db` is open during the calls. Each object is destroyed once, after its last use. The indexes are below
    // the count, and the strings live as long as `files`.
    unsafe {
        let options = ffi::rocksdb_livefiles_storage_info_options_create();
        let mut error = ptr::null_mut();
        ffi::rocksdb_livefiles_storage_info_options_set_include_checksum_info(options, 1);
        // The default would flush the memtables.
        ffi::rocksdb_livefiles_storage_info_options_set_wal_size_for_flush(options, u64::MAX);
        let files = ffi::rocksdb_get_livefiles_storage_info(db.as_raw_ptr(), options, &raw mut error);
        ffi::rocksdb_livefiles_storage_info_options_destroy(options);
        if !error.is_null() {
            let reason = CStr::from_ptr(error).to_string_lossy().into_owned();
            ffi::rocksdb_free(error.cast());
            return Err(EngineError::Io(reason));
        }

        let checksum = |index| {
            let function = CStr::from_ptr(ffi::rocksdb_livefiles_storage_info_file_checksum_func_name(files, index));
            if function != c"FileChecksumCrc32c" {
                return None;
            }

            let name = CStr::from_ptr(ffi::rocksdb_livefiles_storage_info_relative_filename(files, index));
            // This function's checksum is four raw bytes. It is no C string, because any of them may be zero.
            let crc32c = ffi::rocksdb_livefiles_storage_info_file_checksum(files, index).cast::<[u8; 4]>().read();
            Some(FileChecksum {
                path: db.path().join(&*name.to_string_lossy()),
                bytes: ffi::rocksdb_livefiles_storage_info_size(files, index),
                crc32c: u32::from_be_bytes(crc32c),
                encryption: encryption.clone(),
            })
        };

        let checksums = (0..ffi::rocksdb_livefiles_storage_info_count(files)).filter_map(checksum).collect();
        ffi::rocksdb_livefiles_storage_info_destroy(files);
        Ok(checksums)
    }
}
