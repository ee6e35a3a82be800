//! Clears away what a crash has left unfinished in a closed, encrypted database.
//!
//! A power loss may leave zeros in the place of unsynced writes. In a plain file RocksDB takes them for padding. In an
//! encrypted one they would decrypt to noise, so they are cut off before RocksDB recovers.

use std::{
    fs::{self, File, OpenOptions},
    io,
    path::Path,
};

use super::{
    integrity::{is_wal, manifest_number},
    manifest::{FRAGMENT_HEADER_BYTES, FULL_FRAGMENT, LAST_FRAGMENT, LOG_BLOCK_BYTES},
};
use crate::encryption::{Encryption, FileHeader, HEADER_BYTES};

/// Call it after the files were compared with the sync ledger, which finds zeros in the place of synced writes.
pub(super) fn clear_unfinished_files(directory: &Path, encryption: &Encryption) -> io::Result<()> {
    if encryption.key_ring().is_none() {
        return Ok(());
    }

    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        // RocksDB never deletes an unfinished file of options, whose data key could then not be retired
        // (`tests/upstream/rocksdb_options_temp_file.sh`).
        if path.extension().is_some_and(|extension| extension == "dbtmp") {
            fs::remove_file(&path)?;
        } else if is_wal(&path) && FileHeader::read(&path)?.is_none() {
            // RocksDB refuses a log without a header, but accepts an empty one.
            File::create(&path)?.sync_all()?;
        } else if is_wal(&path) || manifest_number(&path).is_some() {
            cut_unwritten_records(&path, encryption)?;
        }
    }
    Ok(())
}

/// Ends a file in RocksDB's log format before the first fragment whose kind was never written.
fn cut_unwritten_records(path: &Path, encryption: &Encryption) -> io::Result<()> {
    let content = match encryption.open(path) {
        // RocksDB reports such a header itself, if it needs the file.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(()),
        content => content?,
    };
    let stored_bytes = Encryption::default().open(path)?;

    for offset in (0..fs::metadata(path)?.len()).step_by(LOG_BLOCK_BYTES) {
        let stored_offset = offset + HEADER_BYTES as u64;
        let block = content.read_up_to(offset, LOG_BLOCK_BYTES)?;
        let stored_block = stored_bytes.read_up_to(stored_offset, LOG_BLOCK_BYTES)?;
        if let Some(position) = find_unwritten_kind(&block, &stored_block) {
            // The bytes before the kind stay, because they may be synced. RocksDB ignores an incomplete header.
            let file = OpenOptions::new().write(true).open(path)?;
            file.set_len(stored_offset + position as u64)?;
            return file.sync_all();
        }
    }
    Ok(())
}

/// Returns the position of the first fragment's kind that is stored as zero, and decrypts to no kind. Other damage is
/// left for RocksDB to report.
fn find_unwritten_kind(block: &[u8], stored_block: &[u8]) -> Option<usize> {
    let mut start = 0;
    loop {
        let [.., length_low, length_high, kind] = *block.get(start..)?.first_chunk::<FRAGMENT_HEADER_BYTES>()?;
        if !(FULL_FRAGMENT..=LAST_FRAGMENT).contains(&kind) {
            let position = start + FRAGMENT_HEADER_BYTES - 1;
            return (stored_block.get(position) == Some(&0)).then_some(position);
        }
        start += FRAGMENT_HEADER_BYTES + usize::from(u16::from_le_bytes([length_low, length_high]));
    }
}
