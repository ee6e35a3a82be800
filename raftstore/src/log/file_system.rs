//! The files below raft-engine. Each sync is entered in the [`SyncLedger`], and recovery may not cut what was synced.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind, Read, Seek, SeekFrom, Write},
    ops::Range,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use raft_engine::env::{FileSystem, Handle, Permission, WriteExt};
use rustix::{fs::FallocateFlags, io::Errno};

use super::zero_fill::{self, ZeroFill};
use crate::engine::ledger::{SyncLedger, sync_parent_directory};

/// The size of one read and write of [`write_again`].
const REWRITE_BYTES: usize = 1 << 20;

/// raft-engine's access to its files. Without a ledger it is plain file I/O.
pub(super) struct LogFileSystem(pub(super) Option<Arc<SyncLedger>>);

/// An open file of the log.
pub(super) struct LogFile {
    path: PathBuf,
    file: File,
    /// The end of the last write. The file may be longer, because it is preallocated or recycled.
    write_end_offset: AtomicU64,
    /// Whether a read has failed. Recovery takes that for a bad record.
    has_failed_read: AtomicBool,
    /// Whether a sync has failed. A later one, as when the file is closed, succeeds without writing the same bytes.
    has_failed_sync: AtomicBool,
    synced_length_ledger: Option<Arc<SyncLedger>>,
}

/// A position in a [`LogFile`], from which raft-engine reads or writes.
pub(super) struct LogFileCursor {
    file: Arc<LogFile>,
    offset: u64,
    zero_fill: ZeroFill,
}

impl LogFileSystem {
    fn open_with_options(&self, path: &Path, options: &mut OpenOptions) -> io::Result<LogFile> {
        let file = options.read(true).open(path)?;
        Ok(LogFile {
            path: path.into(),
            file,
            write_end_offset: AtomicU64::new(0),
            has_failed_read: AtomicBool::new(false),
            has_failed_sync: AtomicBool::new(false),
            synced_length_ledger: self.0.clone(),
        })
    }

    fn forget_synced_length(&self, path: &Path) -> io::Result<()> {
        let Some(ledger) = &self.0 else { return Ok(()) };
        ledger.remove_file_entry(path)
    }
}

impl FileSystem for LogFileSystem {
    type Handle = LogFile;
    type Reader = LogFileCursor;
    type Writer = LogFileCursor;

    // `create` and `rename` sync the directory, because the ledger must not name a file that a power loss can undo.
    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<LogFile> {
        let file =
            self.open_with_options(path.as_ref(), OpenOptions::new().write(true).create(true).truncate(false))?;
        sync_parent_directory(path.as_ref())?;
        Ok(file)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        self.forget_synced_length(from.as_ref())?;
        fs::rename(from, to.as_ref())?;
        sync_parent_directory(to.as_ref())
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<LogFile> {
        self.open_with_options(path.as_ref(), OpenOptions::new().write(permission == Permission::ReadWrite))
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        self.forget_synced_length(path.as_ref())?;
        fs::remove_file(path)
    }

    fn new_reader(&self, file: Arc<LogFile>) -> io::Result<LogFileCursor> {
        Ok(LogFileCursor { file, offset: 0, zero_fill: ZeroFill::default() })
    }

    fn new_writer(&self, file: Arc<LogFile>) -> io::Result<LogFileCursor> {
        Ok(LogFileCursor { file, offset: 0, zero_fill: ZeroFill::default() })
    }
}

impl Handle for LogFile {
    /// Recovery calls this at the first bad record. Fails with `InvalidData`, and leaves the file alone, if that record
    /// was synced. Fails with another error if the record may just have been unreadable.
    fn truncate(&self, offset: usize) -> io::Result<()> {
        let is_recovering = self.write_end_offset.load(Ordering::Acquire) == 0;
        if is_recovering && self.has_failed_read.load(Ordering::Acquire) {
            return Err(io::Error::other(format!("the disk has failed a read of {}", self.path.display())));
        }

        let offset = offset as u64;
        let synced = self.synced_length_ledger.as_ref().map_or(0, |ledger| ledger.synced_bytes(&self.path));
        if offset < synced {
            let path = self.path.display();
            let defect = format!("{path} has a bad record at byte {offset}, but {synced} bytes were synced");
            return Err(io::Error::new(ErrorKind::InvalidData, defect));
        }

        self.write_end_offset.fetch_min(offset, Ordering::AcqRel);
        self.file.set_len(offset)
    }

    fn file_size(&self) -> io::Result<usize> {
        Ok(self.file.metadata()?.len() as usize)
    }

    fn sync(&self) -> io::Result<()> {
        // The end is read first, because the sync need not cover a write that comes during it.
        let end = self.write_end_offset.load(Ordering::Acquire);
        if let Err(error) = self.file.sync_data() {
            self.has_failed_sync.store(true, Ordering::Release);
            return Err(error);
        }

        match &self.synced_length_ledger {
            Some(ledger) if !self.has_failed_sync.load(Ordering::Acquire) => {
                ledger.record_synced_prefix(&self.path, &self.file, end)
            }
            _ => Ok(()),
        }
    }
}

impl Read for LogFileCursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let outcome = self.file.file.read_at(buffer, self.offset);
        if outcome.as_ref().is_err_and(|error| error.kind() != ErrorKind::Interrupted) {
            self.file.has_failed_read.store(true, Ordering::Release);
        }

        let bytes = outcome?;
        self.offset += bytes as u64;
        Ok(bytes)
    }
}

impl Write for LogFileCursor {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        static ZEROS: [u8; zero_fill::STEP_BYTES] = [0; _];

        let records = self.offset..self.offset + bytes.len() as u64;
        self.file.file.write_all_at(bytes, records.start)?;
        // Recovery finds zeros behind the records either way, so a failure only costs speed. A sync reports a bad disk.
        if let Some(zeros) = self.zero_fill.on_written(records.clone()) {
            _ = self.file.file.write_all_at(&ZEROS[..(zeros.end - zeros.start) as usize], zeros.start);
        }

        self.offset = records.end;
        self.file.write_end_offset.store(self.offset, Ordering::Release);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for LogFileCursor {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let offset = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(by) => self.offset.checked_add_signed(by),
            SeekFrom::End(by) => self.file.file.metadata()?.len().checked_add_signed(by),
        };
        self.offset = offset.ok_or(ErrorKind::InvalidInput)?;
        Ok(self.offset)
    }
}

impl WriteExt for LogFileCursor {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        self.file.truncate(offset)?;
        self.offset = offset as u64;
        self.zero_fill = ZeroFill::default();
        Ok(())
    }

    fn allocate(&mut self, offset: usize, bytes: usize) -> io::Result<()> {
        match rustix::fs::fallocate(&self.file.file, FallocateFlags::empty(), offset as u64, bytes as u64) {
            Ok(()) => self.zero_fill.on_allocated(offset as u64..(offset + bytes) as u64),
            Err(Errno::OPNOTSUPP) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

/// Returns the defect of the first file in `directory` that is missing or shorter than its synced length.
pub(super) fn find_truncated_file(ledger: &SyncLedger, directory: &Path) -> io::Result<Option<String>> {
    for expected in ledger.synced_prefixes_in_directory(directory) {
        let path = expected.path.display();
        match fs::metadata(&expected.path).map(|metadata| metadata.len()) {
            Ok(bytes) if bytes >= expected.bytes => {}
            Ok(bytes) => return Ok(Some(format!("{path} has {bytes} bytes, but {} were synced", expected.bytes))),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Some(format!("{path} is missing"))),
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Syncs the files that recovery has left in `directory`, and enters them in the ledger. The store may now acknowledge
/// their records, even those that were not synced before the restart.
pub(super) fn record_recovered_files(ledger: &SyncLedger, directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        // These are raft-engine's two kinds of log file: appended records, and old ones that a purge has rewritten.
        if path.extension().is_some_and(|extension| extension == "raftlog" || extension == "rewrite") {
            let file = File::open(&path)?;
            let length = file.metadata()?.len();
            write_again(&path, ledger.synced_bytes(&path)..length)?;
            file.sync_data()?;
            ledger.record_synced_prefix(&path, &file, length)?;
        }
    }
    Ok(())
}

/// Writes a range of a file's bytes over themselves. After a failed sync, Linux keeps their pages in memory and marks
/// them as clean. So recovery finds their records, but no later sync would bring them to the disk.
fn write_again(path: &Path, range: Range<u64>) -> io::Result<()> {
    if range.is_empty() {
        return Ok(());
    }

    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let mut buffer = vec![0; REWRITE_BYTES];
    for offset in range.clone().step_by(REWRITE_BYTES) {
        let chunk = &mut buffer[..REWRITE_BYTES.min((range.end - offset) as usize)];
        file.read_exact_at(chunk, offset)?;
        file.write_all_at(chunk, offset)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    /// No sync can fail here, so the time of a file's last change tells whether it was written.
    #[test]
    fn recovery_writes_a_file_again_only_if_its_end_was_not_synced() {
        let directory = tempfile::tempdir().unwrap();
        let ledger = SyncLedger::open(&directory.path().join("SYNCED")).unwrap();
        let path = directory.path().join("1.raftlog");
        let records = Vec::from_iter((0..=250_u8).cycle().take(2 * REWRITE_BYTES + 100));
        fs::write(&path, &records).unwrap();

        let file = OpenOptions::new().read(true).write(true).open(&path).unwrap();
        ledger.record_synced_prefix(&path, &file, 10).unwrap();
        for has_unsynced_end in [true, false] {
            file.set_modified(UNIX_EPOCH).unwrap();
            record_recovered_files(&ledger, directory.path()).unwrap();

            assert_eq!(file.metadata().unwrap().modified().unwrap() != UNIX_EPOCH, has_unsynced_end);
            assert_eq!(ledger.synced_bytes(&path), records.len() as u64);
            assert!(fs::read(&path).unwrap() == records, "the records have changed");
        }
    }

    #[test]
    fn recovery_cuts_no_file_that_it_could_not_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("1.raftlog");
        fs::write(&path, "acknowledged").unwrap();

        // Reads fail on a descriptor that is only for writing.
        let files = LogFileSystem(None);
        let write_only = OpenOptions::new().write(true).open(&path).unwrap();
        let file = Arc::new(LogFile { file: write_only, ..files.open(&path, Permission::ReadWrite).unwrap() });
        assert!(files.new_reader(file.clone()).unwrap().read(&mut [0; 4]).is_err());

        assert_ne!(Handle::truncate(&*file, 0).unwrap_err().kind(), ErrorKind::InvalidData);
        assert_eq!(fs::read_to_string(&path).unwrap(), "acknowledged");
    }
}
