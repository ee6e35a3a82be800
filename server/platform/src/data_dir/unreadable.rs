//! Finds the files of a data directory that the disk cannot read.

use std::{
    fmt,
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use raftstore::read_errors::is_device_error;

use super::{LOG, STATE, SYNC_LEDGER, VERSION, quarantine::IDENTITY, sync_directory};

/// The size of one read at the start or the end of a file, in bytes.
const SAMPLE_BYTES: usize = 512;

/// How much of each file is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// The first and the last bytes, which shows an outage of the disk.
    Ends,
    /// All bytes, which shows a bad sector too.
    Whole,
}

/// A file or folder that the disk has failed to read.
#[derive(Debug)]
pub struct UnreadableFile {
    /// Its path.
    pub path: PathBuf,
    error: io::Error,
}

impl fmt::Display for UnreadableFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} cannot be read: {}", self.path.display(), self.error)
    }
}

/// Returns the first unreadable file of the store in `directory`. `IDENTITY` and `VERSION` come last.
pub fn find(directory: &Path, extent: Extent) -> Option<UnreadableFile> {
    [SYNC_LEDGER, LOG, STATE, IDENTITY, VERSION].into_iter().find_map(|name| find_below(&directory.join(name), extent))
}

/// Renames `file` if it is `IDENTITY` or `VERSION` and the other one is readable, so that the next start writes it
/// again. Returns whether it has done so.
pub fn drop_if_redundant(directory: &Path, file: &UnreadableFile) -> io::Result<bool> {
    for (name, other) in [(IDENTITY, VERSION), (VERSION, IDENTITY)] {
        if file.path == directory.join(name) && fs::read(directory.join(other)).is_ok() {
            fs::rename(&file.path, file.path.with_extension("unreadable"))?;
            sync_directory(directory)?;
            return Ok(true);
        }
    }
    Ok(false)
}

fn find_below(path: &Path, extent: Extent) -> Option<UnreadableFile> {
    match read_or_list(path, extent) {
        Ok(children) => children.iter().find_map(|child| find_below(child, extent)),
        Err(error) if is_device_error(&error) => Some(UnreadableFile { path: path.into(), error }),
        Err(_) => None,
    }
}

/// Reads a file, or returns the entries of a folder.
fn read_or_list(path: &Path, extent: Extent) -> io::Result<Vec<PathBuf>> {
    let metadata = fs::metadata(path)?;
    if metadata.is_dir() {
        return fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.path())).collect();
    }

    let mut file = File::open(path)?;
    if extent == Extent::Whole {
        io::copy(&mut file, &mut io::sink())?;
        return Ok(Vec::new());
    }

    for offset in [0, metadata.len().saturating_sub(SAMPLE_BYTES as u64)] {
        let _bytes_read = file.read_at(&mut [0; SAMPLE_BYTES], offset)?;
    }
    Ok(Vec::new())
}
