//! Temporary files: on a disk, or in memory for the simulator.

use std::{fs::File, io, os::unix::fs::FileExt, path::PathBuf};

/// Where temporary files are created.
#[derive(Debug)]
pub(super) enum FileDriver {
    /// On disk, in this folder. `None` selects the system's temporary folder.
    Disk(Option<PathBuf>),
    /// In memory. The function gets a file's content after each write, and may damage it.
    Memory(fn(&mut Vec<u8>)),
}

/// A file without a name. Its space is freed when it is dropped, or when the process dies.
#[derive(Debug)]
pub(super) enum TemporaryFile {
    Disk(File),
    Memory(Vec<u8>, fn(&mut Vec<u8>)),
}

impl FileDriver {
    pub(super) fn create(&self) -> io::Result<TemporaryFile> {
        match self {
            FileDriver::Disk(Some(folder)) => {
                std::fs::create_dir_all(folder)?;
                tempfile::tempfile_in(folder).map(TemporaryFile::Disk)
            }
            FileDriver::Disk(None) => tempfile::tempfile().map(TemporaryFile::Disk),
            FileDriver::Memory(damage) => Ok(TemporaryFile::Memory(Vec::new(), *damage)),
        }
    }
}

impl TemporaryFile {
    /// Writes at `end`, the end of the last successful write.
    pub(super) fn append(&mut self, end: u64, bytes: &[u8]) -> io::Result<()> {
        match self {
            TemporaryFile::Disk(file) => file.write_all_at(bytes, end)?,
            TemporaryFile::Memory(content, damage) => {
                content.resize(end as usize, 0);
                content.extend_from_slice(bytes);
                damage(content);
            }
        }
        Ok(())
    }

    /// Returns the free bytes on the file's disk.
    pub(super) fn free_bytes(&self) -> io::Result<u64> {
        match self {
            TemporaryFile::Disk(file) => Ok(rustix::fs::fstatvfs(file).map(|disk| disk.f_bavail * disk.f_frsize)?),
            TemporaryFile::Memory(..) => Ok(u64::MAX),
        }
    }

    pub(super) fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        match self {
            TemporaryFile::Disk(file) => file.read_exact_at(out, offset),
            TemporaryFile::Memory(content, _) => {
                io::Read::read_exact(&mut content.get(offset as usize..).unwrap_or_default(), out)
            }
        }
    }
}
