//! Temporary files: on a disk, or in memory for the simulator.
//!
//! A session can keep any number of temporary files, for example one for each cursor, but descriptors are scarce. So
//! beyond a limit, further ones are parts of one shared file. Nobody is refused, but their writes take turns.

use std::{
    fs::File,
    io,
    ops::Range,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};

/// The unit in which the shared file is handed out, in bytes.
const BLOCK_BYTES: u64 = 1 << 20;

static OPEN_FILES: AtomicUsize = AtomicUsize::new(0);
static MAX_OPEN_FILES: AtomicUsize = AtomicUsize::new(usize::MAX);
static SHARED_FILE: Mutex<Weak<SharedFile>> = Mutex::new(Weak::new());

/// Lets the temporary files of the process have `count` descriptors of their own, and one that the others share.
pub fn limit_open_files(count: usize) {
    MAX_OPEN_FILES.store(count, Relaxed);
}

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
    Disk(OwnFile),
    Part(FilePart),
    Memory(Vec<u8>, fn(&mut Vec<u8>)),
}

/// A file that counts among the [`OPEN_FILES`].
#[derive(Debug)]
pub(super) struct OwnFile(File);

impl Drop for OwnFile {
    fn drop(&mut self) {
        OPEN_FILES.fetch_sub(1, Relaxed);
    }
}

/// A file that holds several temporary files.
#[derive(Debug)]
struct SharedFile {
    file: File,
    blocks: Mutex<Blocks>,
}

#[derive(Debug, Default)]
struct Blocks {
    /// The offsets of the blocks that have been given back.
    free: Vec<u64>,
    /// The offset of the first block that has never been used.
    end: u64,
}

/// The blocks of a [`SharedFile`] that make up one temporary file.
#[derive(Debug)]
pub(super) struct FilePart {
    shared: Arc<SharedFile>,
    /// The offsets of its blocks, in their order.
    blocks: Vec<u64>,
}

impl FilePart {
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        while (self.blocks.len() as u64) < (offset + bytes.len() as u64).div_ceil(BLOCK_BYTES) {
            let mut blocks = self.shared.blocks.lock();
            let block = blocks.free.pop().unwrap_or(blocks.end);
            blocks.end = blocks.end.max(block + BLOCK_BYTES);
            self.blocks.push(block);
        }
        self.for_each_piece(offset, bytes.len(), |piece, at| self.shared.file.write_all_at(&bytes[piece], at))
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.for_each_piece(offset, out.len(), |piece, at| self.shared.file.read_exact_at(&mut out[piece], at))
    }

    /// Cuts the `length` bytes from `offset` on at the borders of blocks. `visit` gets each piece as a range of these
    /// bytes, with its offset in the shared file.
    fn for_each_piece(
        &self,
        offset: u64,
        length: usize,
        mut visit: impl FnMut(Range<usize>, u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut start = 0;
        while start < length {
            let position = offset + start as u64;
            let block = self.blocks.get((position / BLOCK_BYTES) as usize).ok_or(io::ErrorKind::UnexpectedEof)?;
            let offset_in_block = position % BLOCK_BYTES;
            let end = length.min(start + (BLOCK_BYTES - offset_in_block) as usize);
            visit(start..end, block + offset_in_block)?;
            start = end;
        }
        Ok(())
    }
}

impl Drop for FilePart {
    fn drop(&mut self) {
        for block in &self.blocks {
            // A file system without holes frees the space when the last part is dropped.
            let _ = fallocate(
                &self.shared.file,
                FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                *block,
                BLOCK_BYTES,
            );
        }
        self.shared.blocks.lock().free.append(&mut self.blocks);
    }
}

fn create_in(folder: Option<&Path>) -> io::Result<File> {
    let Some(folder) = folder else { return tempfile::tempfile() };
    std::fs::create_dir_all(folder)?;
    tempfile::tempfile_in(folder)
}

impl FileDriver {
    pub(super) fn create(&self) -> io::Result<TemporaryFile> {
        let folder = match self {
            FileDriver::Disk(folder) => folder.as_deref(),
            FileDriver::Memory(damage) => return Ok(TemporaryFile::Memory(Vec::new(), *damage)),
        };

        let mut newest_shared = SHARED_FILE.lock();
        if OPEN_FILES.load(Relaxed) < MAX_OPEN_FILES.load(Relaxed) {
            let file = create_in(folder)?;
            OPEN_FILES.fetch_add(1, Relaxed);
            return Ok(TemporaryFile::Disk(OwnFile(file)));
        }

        let shared = match newest_shared.upgrade() {
            Some(shared) => shared,
            None => Arc::new(SharedFile { file: create_in(folder)?, blocks: Mutex::default() }),
        };
        *newest_shared = Arc::downgrade(&shared);
        Ok(TemporaryFile::Part(FilePart { shared, blocks: Vec::new() }))
    }
}

impl TemporaryFile {
    /// Writes at `end`, the end of the last successful write.
    pub(super) fn append(&mut self, end: u64, bytes: &[u8]) -> io::Result<()> {
        match self {
            TemporaryFile::Disk(OwnFile(file)) => file.write_all_at(bytes, end)?,
            TemporaryFile::Part(part) => part.write_at(end, bytes)?,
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
        let file = match self {
            TemporaryFile::Disk(OwnFile(file)) => file,
            TemporaryFile::Part(part) => &part.shared.file,
            TemporaryFile::Memory(..) => return Ok(u64::MAX),
        };
        Ok(rustix::fs::fstatvfs(file).map(|disk| disk.f_bavail * disk.f_frsize)?)
    }

    pub(super) fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        match self {
            TemporaryFile::Disk(OwnFile(file)) => file.read_exact_at(out, offset),
            TemporaryFile::Part(part) => part.read_at(offset, out),
            TemporaryFile::Memory(content, _) => {
                io::Read::read_exact(&mut content.get(offset as usize..).unwrap_or_default(), out)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_one_file_keep_their_bytes_apart_and_use_free_blocks_again() {
        let shared = Arc::new(SharedFile { file: create_in(None).unwrap(), blocks: Mutex::default() });
        let new_part = || FilePart { shared: Arc::clone(&shared), blocks: Vec::new() };
        let content = |seed: usize| Vec::from_iter((seed..seed + 700_000).map(|number| (number % 251) as u8));

        let mut parts = [new_part(), new_part()];
        for round in 0..3 {
            for (number, part) in parts.iter_mut().enumerate() {
                part.write_at(round as u64 * 700_000, &content(2 * round + number)).unwrap();
            }
        }
        let [first, second] = parts;
        drop(first);
        new_part().write_at(0, &content(9)).unwrap();
        assert_eq!(shared.blocks.lock().end, 6 * BLOCK_BYTES);

        let mut read = vec![0; 700_000];
        for round in 0..3 {
            second.read_at(round as u64 * 700_000, &mut read).unwrap();
            assert!(read == content(2 * round + 1), "round {round}");
        }
    }
}
