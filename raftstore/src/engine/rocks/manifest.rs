//! Drops repaired table files from a closed database.
//!
//! RocksDB has no call for that: a compaction would read the file, and `DeleteFilesInRange` spares level 0. So a record
//! that deletes the file is appended to the manifest, as `ldb unsafe_remove_sst_file` does. The empty marker file
//! `N.repaired` says that durable range tombstones cover all keys of `N.sst`. It is removed last.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use librocksdb_sys as ffi;
use prost::encoding::encode_varint;
use rocksdb::{AsColumnFamilyRef, DB, LiveFile};

use super::{engine_error, file_error, integrity::current_manifest_path};
use crate::{
    encryption::Encryption,
    engine::{EngineError, ledger::sync_parent_directory},
};

const MARKER_EXTENSION: &str = "repaired";

// The tags of a version edit's fields, from RocksDB's `db/version_edit.h`.
const DELETED_FILE_TAG: u64 = 6;
const COLUMN_FAMILY_TAG: u64 = 200;

// The framing of records, from RocksDB's `db/log_format.h` and `util/crc32c.h`.
pub(super) const LOG_BLOCK_BYTES: usize = 32 << 10;
pub(super) const FRAGMENT_HEADER_BYTES: usize = 7;
pub(super) const FULL_FRAGMENT: u8 = 1;
const FIRST_FRAGMENT: u8 = 2;
const MIDDLE_FRAGMENT: u8 = 3;
pub(super) const LAST_FRAGMENT: u8 = 4;
const CHECKSUM_MASK_DELTA: u32 = 0xa282_ead8;

/// Returns the path of a table file of `db`.
pub(super) fn table_path(db: &DB, file: &LiveFile) -> PathBuf {
    db.path().join(file.name.trim_start_matches('/'))
}

/// Has the next start drop a table file. The tombstones that cover it must be durable.
pub(super) fn mark_repaired(table: &Path) -> Result<(), EngineError> {
    let marker = table.with_extension(MARKER_EXTENSION);
    File::create(&marker).and_then(|_| sync_parent_directory(&marker)).map_err(|e| file_error(&marker, &e))
}

/// Drops the marked files of the closed database in `directory`. `open` opens it without compactions, which would
/// change the files' levels.
pub(super) fn drop_repaired_tables(
    directory: &Path,
    encryption: &Encryption,
    open: impl FnOnce() -> Result<DB, EngineError>,
) -> Result<(), EngineError> {
    let markers = list_markers(directory).map_err(|e| file_error(directory, &e))?;
    if markers.is_empty() {
        return Ok(());
    }

    // RocksDB begins a new manifest when it opens, so the record follows no torn one.
    let db = open()?;
    let mut edits = Vec::new();
    for file in db.live_files().map_err(engine_error)? {
        let path = table_path(&db, &file);
        if markers.contains(&path.with_extension(MARKER_EXTENSION)) {
            tracing::warn!(file = %path.display(), "a damaged file is dropped: all its data was written again");
            edits.push(encode_file_deletion(&db, &file)?);
        }
    }
    drop(db);

    // The sync ledger stays true, because it covers only a prefix of the manifest.
    append_to_manifest(directory, encryption, &edits).map_err(|e| file_error(directory, &e))?;
    for marker in markers {
        fs::remove_file(&marker).map_err(|e| file_error(&marker, &e))?;
    }
    Ok(())
}

fn list_markers(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut markers = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == MARKER_EXTENSION) {
            markers.push(path);
        }
    }
    Ok(markers)
}

/// Encodes the version edit that deletes `file`.
#[allow(unsafe_code)]
fn encode_file_deletion(db: &DB, file: &LiveFile) -> Result<Vec<u8>, EngineError> {
    let unknown_file = || EngineError::Io(format!("{} is no table file of a known family", file.name));
    let digits = file.name.trim_start_matches('/').trim_end_matches(".sst");
    let number: u64 = digits.parse().map_err(|_| unknown_file())?;
    let level = u64::try_from(file.level).map_err(|_| unknown_file())?;
    let family = db.cf_handle(&file.column_family_name).ok_or_else(unknown_file)?;
    // SAFETY: the handle lives as long as `db`, and the call only reads its id.
    let family_id = unsafe { ffi::rocksdb_column_family_handle_get_id(family.inner()) };

    let mut edit = Vec::new();
    for field in [DELETED_FILE_TAG, level, number, COLUMN_FAMILY_TAG, u64::from(family_id)] {
        encode_varint(field, &mut edit);
    }
    Ok(edit)
}

/// Replaces the manifest by a longer copy, so that a crash leaves no part of a record.
fn append_to_manifest(directory: &Path, encryption: &Encryption, edits: &[Vec<u8>]) -> io::Result<()> {
    let manifest = current_manifest_path(directory, encryption)?.ok_or(io::ErrorKind::NotFound)?;
    let mut contents = encryption.read(&manifest)?;
    let old_length = contents.len();
    for edit in edits {
        append_record(&mut contents, edit);
    }

    let temporary = directory.join("manifest.new");
    fs::copy(&manifest, &temporary)?;
    encryption.append(&temporary, &contents[old_length..])?;
    File::open(&temporary)?.sync_all()?;
    fs::rename(&temporary, &manifest)?;
    sync_parent_directory(&manifest)
}

/// Appends a record in RocksDB's log format, in which no fragment crosses the end of a block.
fn append_record(log: &mut Vec<u8>, record: &[u8]) {
    let mut rest = record;
    let mut is_first = true;
    while !rest.is_empty() {
        let room = LOG_BLOCK_BYTES - log.len() % LOG_BLOCK_BYTES;
        if room < FRAGMENT_HEADER_BYTES {
            log.resize(log.len() + room, 0);
            continue;
        }

        let (fragment, later_fragments) = rest.split_at(rest.len().min(room - FRAGMENT_HEADER_BYTES));
        let kind = match (is_first, later_fragments.is_empty()) {
            (true, true) => FULL_FRAGMENT,
            (true, false) => FIRST_FRAGMENT,
            (false, false) => MIDDLE_FRAGMENT,
            (false, true) => LAST_FRAGMENT,
        };
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&[kind]), fragment);
        log.extend(checksum.rotate_right(15).wrapping_add(CHECKSUM_MASK_DELTA).to_le_bytes());
        log.extend((fragment.len() as u16).to_le_bytes());
        log.push(kind);
        log.extend_from_slice(fragment);

        rest = later_fragments;
        is_first = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_fragment_crosses_the_end_of_a_block() {
        // The room in the block, and then the offset, length and kind of each fragment, counted from the block's end.
        type Fragment = (isize, u8, u8);
        let cases: [(usize, &[Fragment]); 4] = [
            (12, &[(-12, 5, FULL_FRAGMENT)]),
            (9, &[(-9, 2, FIRST_FRAGMENT), (0, 3, LAST_FRAGMENT)]),
            (7, &[(-7, 0, FIRST_FRAGMENT), (0, 5, LAST_FRAGMENT)]),
            (6, &[(0, 5, FULL_FRAGMENT)]),
        ];
        for (room, fragments) in cases {
            let mut log = vec![1; LOG_BLOCK_BYTES - room];
            append_record(&mut log, b"edit!");
            for (offset, length, kind) in fragments {
                let start = LOG_BLOCK_BYTES.wrapping_add_signed(*offset);
                assert_eq!(log[start + 4..start + FRAGMENT_HEADER_BYTES], [*length, 0, *kind], "{room} bytes of room");
            }
        }
    }
}
