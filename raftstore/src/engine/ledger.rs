//! The sync ledger: a small file that says how much of each append-only file of the store was synced.
//!
//! raft-engine and RocksDB take a bad record near the end of a file for a write that a crash has torn, and drop it with
//! everything behind it. Neither notices a file that was cut short, deleted, or replaced by an older copy. The ledger
//! tells these cases apart: bytes within a file's synced length were promised to others, and bytes beyond it were not.
//!
//! ```text
//! state-syncs 212                          the number of the state engine's last sync
//! log/0000000000000003.raftlog 88211 1c9e2f40     path below the data directory, synced bytes, their CRC-32C
//! state/MANIFEST-000041 1733 0b7d11aa
//! crc32c 5f0c93e1                          the checksum of the lines above; what follows it is padding
//! ```
//!
//! The ledger is overwritten in place after each sync, before anything is acknowledged. It is itself synced only by
//! [`SyncLedger::sync`], so a commit still costs one sync. After a power loss it may therefore be behind, but never
//! ahead.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs::{File, OpenOptions},
    io::{self, ErrorKind, Read},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use parking_lot::Mutex;

use crate::encryption::Encryption;

/// The size to which a new ledger is padded, in bytes, so that it can be overwritten on a full disk.
const SYNC_LEDGER_PREALLOCATED_BYTES: usize = 16 << 10;
/// The size of a write that a power failure cannot tear, in bytes.
const SECTOR_BYTES: usize = 512;
/// The size of one read of a file whose checksum is computed, in bytes.
const CHECKSUM_READ_BYTES: u64 = 256 << 10;

/// The expected start of a file.
#[derive(Clone, Debug)]
pub struct FileChecksum {
    /// The file's path.
    pub path: PathBuf,
    /// How many bytes the checksum covers. The file may be longer.
    pub bytes: u64,
    /// The CRC-32C (Castagnoli) of these bytes.
    pub crc32c: u32,
    /// How the file is decrypted first. RocksDB's checksums are of the plain text, and the ledger's of the stored bytes.
    pub(crate) encryption: Encryption,
}

impl FileChecksum {
    /// Reads the file, and returns its defect if it is missing, too short or has another checksum. `pace`
    /// gets the number of bytes after each read, and may wait.
    ///
    /// Fails on errors that say nothing about the file's bytes, such as EIO or a lack of file descriptors.
    pub fn defect(&self, pace: &mut dyn FnMut(u64)) -> io::Result<Option<String>> {
        let checksum = self.encryption.open(&self.path).and_then(|file| {
            extend_checksum(0, &|chunk, offset| file.read_exact_at(chunk, offset), 0..self.bytes, pace)
        });
        let defect = match checksum {
            Ok(crc32c) if crc32c == self.crc32c => return Ok(None),
            Ok(crc32c) => format!("has the checksum {crc32c:08x}, not {:08x}", self.crc32c),
            Err(error) if error.kind() == ErrorKind::NotFound => "is missing".into(),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => format!("has fewer than {} bytes", self.bytes),
            Err(error) if error.kind() == ErrorKind::InvalidData => format!("cannot be decrypted: {error}"),
            Err(error) => return Err(error),
        };
        Ok(Some(format!("{} {defect}", self.path.display())))
    }
}

/// Continues the checksum `crc32c` over a range of a file's bytes.
fn extend_checksum(
    mut crc32c: u32,
    read_exact_at: &dyn Fn(&mut [u8], u64) -> io::Result<()>,
    range: std::ops::Range<u64>,
    pace: &mut dyn FnMut(u64),
) -> io::Result<u32> {
    let mut buffer = vec![0; (range.end - range.start).min(CHECKSUM_READ_BYTES) as usize];
    for offset in range.clone().step_by(CHECKSUM_READ_BYTES as usize) {
        let chunk = &mut buffer[..(range.end - offset).min(CHECKSUM_READ_BYTES) as usize];
        read_exact_at(chunk, offset)?;
        crc32c = crc32c::crc32c_append(crc32c, chunk);
        pace(chunk.len() as u64);
    }
    Ok(crc32c)
}

#[derive(Debug, Default, PartialEq)]
struct LedgerContents {
    last_engine_sync_number: u64,
    /// The synced length and checksum of each file, by its path below the ledger's directory.
    synced_prefixes_by_path: BTreeMap<String, (u64, u32)>,
}

impl LedgerContents {
    fn encode(&self) -> String {
        let mut text = String::with_capacity(SECTOR_BYTES);
        writeln!(text, "state-syncs {}", self.last_engine_sync_number).expect("a string grows");
        for (name, (bytes, crc32c)) in &self.synced_prefixes_by_path {
            writeln!(text, "{name} {bytes} {crc32c:08x}").expect("a string grows");
        }

        let checksum = crc32c::crc32c(text.as_bytes());
        writeln!(text, "crc32c {checksum:08x}").expect("a string grows");
        text
    }

    /// Parses the text that `encode` wrote. Returns `None` if it is malformed or fails its checksum.
    fn decode(bytes: &[u8]) -> Option<LedgerContents> {
        let text = String::from_utf8_lossy(bytes);
        let (body, rest) = text.split_once("crc32c ")?;
        if u32::from_str_radix(rest.get(..8)?, 16).ok()? != crc32c::crc32c(body.as_bytes()) {
            return None;
        }

        let mut lines = body.lines();
        let state_sync_number = lines.next()?.strip_prefix("state-syncs ")?.parse().ok()?;
        let file = |line: &str| {
            let mut words = line.split(' ');
            let name = words.next()?;
            let bytes = words.next()?;
            let crc32c = words.next()?;
            Some((name.to_string(), (bytes.parse().ok()?, u32::from_str_radix(crc32c, 16).ok()?)))
        };
        Some(LedgerContents {
            last_engine_sync_number: state_sync_number,
            synced_prefixes_by_path: lines.map(file).collect::<Option<_>>()?,
        })
    }
}

/// The open sync ledger of a data directory. Both engines write to it.
#[derive(Debug)]
pub struct SyncLedger {
    directory: PathBuf,
    file: File,
    contents: Mutex<LedgerContents>,
    has_unsaved_changes: AtomicBool,
    has_failed_read: AtomicBool,
}

impl SyncLedger {
    /// Returns the contents of a ledger that lists no file.
    pub fn empty_contents() -> String {
        LedgerContents::default().encode()
    }

    /// Returns whether the ledger at `path` is missing, or damaged in a way that no power failure explains. Lost writes
    /// in other files would then go unnoticed.
    pub fn is_lost(path: &Path) -> io::Result<bool> {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(true),
            bytes => bytes?,
        };

        // Only a text that reaches beyond its first sector can be torn, and that sector then has no padding.
        let is_text = |sector: &[u8]| sector.starts_with(b"state-syncs ") && !sector.ends_with(b"\n\n");
        let may_be_torn = bytes.len() >= SYNC_LEDGER_PREALLOCATED_BYTES && is_text(&bytes[..SECTOR_BYTES]);
        Ok(LedgerContents::decode(&bytes).is_none() && !may_be_torn)
    }

    /// Opens or creates the ledger at `path`. The engines' directories must be beside it.
    ///
    /// A damaged ledger is logged and begun anew, because it holds no data: the engines enter their files again.
    pub fn open(path: &Path) -> io::Result<SyncLedger> {
        let mut file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let contents = LedgerContents::decode(&bytes);
        if contents.is_none() && !bytes.is_empty() {
            tracing::error!(path = %path.display(), "the sync ledger is damaged and begins anew");
        }

        // Padding reserves the space now, so that later updates succeed on a full disk.
        file.write_all_at(
            &vec![b'\n'; SYNC_LEDGER_PREALLOCATED_BYTES.saturating_sub(bytes.len())],
            bytes.len() as u64,
        )?;
        let directory = path.parent().unwrap_or(Path::new("")).to_path_buf();
        let ledger = SyncLedger {
            directory,
            file,
            contents: contents.unwrap_or_default().into(),
            has_unsaved_changes: true.into(),
            has_failed_read: false.into(),
        };

        // An empty change writes the contents, so that a new or damaged file becomes a valid ledger.
        ledger.update_and_write_file(|_| {})?;
        ledger.sync()?;
        sync_parent_directory(path)?;
        Ok(ledger)
    }

    /// Makes the ledger durable, if it has changed.
    pub fn sync(&self) -> io::Result<()> {
        if self.has_unsaved_changes.swap(false, Ordering::AcqRel) {
            self.file.sync_data()?;
        }
        Ok(())
    }

    /// Returns whether a sync has failed because its bytes could not be read back for their checksum.
    pub fn has_failed_read(&self) -> bool {
        self.has_failed_read.load(Ordering::Acquire)
    }

    /// Returns the synced part of every file in the ledger.
    pub fn files(&self) -> Vec<FileChecksum> {
        let checksum = |(name, &(bytes, crc32c))| FileChecksum {
            path: self.directory.join(name),
            bytes,
            crc32c,
            encryption: Encryption::default(),
        };
        self.contents.lock().synced_prefixes_by_path.iter().map(checksum).collect()
    }

    /// Returns the synced part of every file in `directory`.
    pub(crate) fn synced_prefixes_in_directory(&self, directory: &Path) -> Vec<FileChecksum> {
        self.files().into_iter().filter(|file| file.path.starts_with(directory)).collect()
    }

    /// Returns how many bytes of a file were synced; 0 for an unknown file.
    pub(crate) fn synced_bytes(&self, path: &Path) -> u64 {
        self.synced_length_and_checksum(path).0
    }

    /// Records that the first `bytes` of `file` are synced. The caller must not record one file concurrently.
    pub(crate) fn record_synced_prefix(&self, path: &Path, file: &File, bytes: u64) -> io::Result<()> {
        let (recorded_bytes, crc32c) = self.synced_length_and_checksum(path);
        if bytes <= recorded_bytes {
            return Ok(());
        }

        // The file is append-only, so only its new bytes are read to continue the checksum.
        let crc32c = extend_checksum(
            crc32c,
            &|chunk, offset| file.read_exact_at(chunk, offset),
            recorded_bytes..bytes,
            &mut |_| {},
        )
        .inspect_err(|_| self.has_failed_read.store(true, Ordering::Release))?;
        self.update_and_write_file(|contents| {
            contents.synced_prefixes_by_path.insert(self.relative_path(path), (bytes, crc32c));
        })
    }

    /// Durably removes a file from the ledger. Call it before the file is deleted or renamed.
    pub(crate) fn remove_file_entry(&self, path: &Path) -> io::Result<()> {
        self.update_and_write_file(|contents| {
            contents.synced_prefixes_by_path.remove(&self.relative_path(path));
        })?;
        self.file.sync_data()
    }

    /// Returns the number of the state engine's last sync.
    pub(crate) fn last_engine_sync_number(&self) -> u64 {
        self.contents.lock().last_engine_sync_number
    }

    /// Records the number of the state engine's last sync.
    pub(crate) fn record_state_engine_sync(&self, number: u64) -> io::Result<()> {
        self.update_and_write_file(|contents| contents.last_engine_sync_number = number)
    }

    fn relative_path(&self, path: &Path) -> String {
        path.strip_prefix(&self.directory).unwrap_or(path).to_string_lossy().into_owned()
    }

    fn synced_length_and_checksum(&self, path: &Path) -> (u64, u32) {
        self.contents.lock().synced_prefixes_by_path.get(&self.relative_path(path)).copied().unwrap_or_default()
    }

    fn update_and_write_file(&self, change: impl FnOnce(&mut LedgerContents)) -> io::Result<()> {
        let mut contents = self.contents.lock();
        change(&mut contents);
        self.file.write_all_at(contents.encode().as_bytes(), 0)?;
        self.has_unsaved_changes.store(true, Ordering::Release);
        Ok(())
    }
}

/// Makes the names in the directory of `path` durable.
pub(crate) fn sync_parent_directory(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_is_noticed() {
        let files = [("log/1.raftlog".to_string(), (4711, 0xdead_beef))].into();
        let contents = LedgerContents { last_engine_sync_number: 7, synced_prefixes_by_path: files };
        let text = contents.encode().into_bytes();
        assert_eq!(LedgerContents::decode(&[&text[..], b"left over"].concat()).as_ref(), Some(&contents));
        for bit in 0..text.len() * 8 {
            let mut damaged = text.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(LedgerContents::decode(&damaged).is_none_or(|decoded| decoded == contents), "bit {bit}");
        }
    }

    #[test]
    fn a_ledger_is_lost_unless_it_is_intact_or_may_be_torn() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("SYNCED");
        assert!(SyncLedger::is_lost(&path).unwrap());
        for (file_count, is_lost) in [(2, true), (40, false)] {
            let files = (0..file_count).map(|number| (format!("log/{number}.raftlog"), (1, 1))).collect();
            SyncLedger::open(&path)
                .unwrap()
                .update_and_write_file(|contents| contents.synced_prefixes_by_path = files)
                .unwrap();
            assert!(!SyncLedger::is_lost(&path).unwrap());
            File::options().write(true).open(&path).unwrap().write_all_at(b"7", 12).unwrap();
            assert_eq!(SyncLedger::is_lost(&path).unwrap(), is_lost);
        }
    }

    #[test]
    fn the_checksum_covers_the_synced_part_of_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("data");
        let ledger_path = directory.path().join("SYNCED");
        std::fs::write(&path, b"first second unsynced").unwrap();
        let ledger = SyncLedger::open(&ledger_path).unwrap();
        for bytes in [6, 13] {
            ledger.record_synced_prefix(&path, &File::open(&path).unwrap(), bytes).unwrap();
        }
        let expected = SyncLedger::open(&ledger_path).unwrap().files().pop().unwrap();

        let defect = |contents: &[u8]| {
            std::fs::write(&path, contents).unwrap();
            expected.defect(&mut |_| {}).unwrap()
        };
        assert_eq!(defect(b"first second torn"), None);
        assert!(defect(b"first sekond unsynced").unwrap().contains("checksum"));
        assert!(defect(b"first ").unwrap().contains("fewer than 13 bytes"));
        std::fs::remove_file(&path).unwrap();
        assert!(expected.defect(&mut |_| {}).unwrap().unwrap().contains("missing"));
    }
}
