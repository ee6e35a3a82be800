//! DataFusion's temporary files, as files of the node's [`SpillSpace`].
//!
//! DataFusion's own files have no checksums, and it decodes them without validation. These have checksums, and leave
//! the store its reserve of disk space. Small ones share a file on disk, so that thousands need few descriptors.

use std::{
    io::{self, Write},
    pin::Pin,
    sync::{Arc, Weak},
    task::Poll,
};

use bytes::Bytes;
use datafusion::{
    common::Result,
    execution::{self, SpillWriter, TempFileFactory},
};
use futures::Stream;
use parking_lot::Mutex;
use table::spill::{Extent, SpillFile, SpillSpace};

use crate::failure::external;

/// The most bytes that are written, checked and read at a time. A merge holds this much of each of its files.
pub const EXTENT_BYTES: usize = 128 << 10;
/// A file on disk takes no further temporary files from this size on, in bytes. Its space is freed with the last of them.
const SHARED_BYTES: u64 = 16 << 20;

/// Creates the temporary files of one query execution.
pub struct SpillFiles {
    space: SpillSpace,
    newest: Mutex<Weak<Mutex<SpillFile>>>,
}

impl SpillFiles {
    /// Creates a factory of files in `space`.
    pub fn new(space: SpillSpace) -> Self {
        SpillFiles { space, newest: Mutex::default() }
    }
}

impl TempFileFactory for SpillFiles {
    fn create_temp_file(&self, _description: &str) -> Result<Arc<dyn execution::SpillFile>> {
        let mut newest = self.newest.lock();
        let file = match newest.upgrade().filter(|file| file.lock().bytes() < SHARED_BYTES) {
            Some(file) => file,
            None => Arc::new(Mutex::new(self.space.file().map_err(external)?)),
        };
        *newest = Arc::downgrade(&file);
        Ok(Arc::new(TemporaryFile { file, extents: Arc::default() }))
    }
}

/// Some extents of a file on disk. Clones share them, because a repartition reads its file while it is being written.
#[derive(Clone)]
struct TemporaryFile {
    file: Arc<Mutex<SpillFile>>,
    /// The extents in order, each with its size in bytes.
    extents: Arc<Mutex<Vec<(Extent, usize)>>>,
}

impl execution::SpillFile for TemporaryFile {
    fn size(&self) -> Option<u64> {
        Some(self.extents.lock().iter().map(|(_, bytes)| *bytes as u64).sum())
    }

    fn read_stream(&self) -> Result<Pin<Box<dyn Stream<Item = Result<Bytes>> + Send>>> {
        let TemporaryFile { file, extents } = self.clone();
        let mut position = 0;
        Ok(Box::pin(futures::stream::poll_fn(move |_| {
            let next = extents.lock().get(position).copied();
            let Some((extent, _)) = next else { return Poll::Ready(None) };

            let mut content = Vec::new();
            if let Err(error) = file.lock().read(extent, &mut content) {
                return Poll::Ready(Some(Err(external(error))));
            }
            position += 1;
            Poll::Ready(Some(Ok(Bytes::from(content))))
        })))
    }

    fn open_writer(&self) -> Result<Box<dyn SpillWriter>> {
        Ok(Box::new(ExtentWriter { file: self.clone(), buffer: Vec::new() }))
    }
}

/// Collects small writes into extents. Its I/O errors wrap a `SqlError`.
struct ExtentWriter {
    file: TemporaryFile,
    buffer: Vec<u8>,
}

impl Write for ExtentWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == EXTENT_BYTES {
            self.flush()?;
        }
        let length = bytes.len().min(EXTENT_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..length]);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            let extent = self.file.file.lock().append(&self.buffer).map_err(io::Error::other)?;
            self.file.extents.lock().push((extent, self.buffer.len()));
            self.buffer.clear();
        }
        Ok(())
    }
}

impl SpillWriter for ExtentWriter {
    fn finish(&mut self) -> Result<()> {
        Ok(self.flush()?)
    }
}
