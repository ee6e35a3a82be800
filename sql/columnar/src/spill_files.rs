//! DataFusion's temporary files, as files of the node's [`SpillSpace`].
//!
//! DataFusion's own files have no checksums, and it decodes them without validation. These have checksums, and leave
//! the store its reserve of disk space.

use std::{
    io::{self, Write},
    pin::Pin,
    sync::Arc,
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
const EXTENT_BYTES: usize = 128 << 10;

/// Creates the temporary files of one query execution.
pub struct SpillFiles(pub SpillSpace);

impl TempFileFactory for SpillFiles {
    fn create_temp_file(&self, _description: &str) -> Result<Arc<dyn execution::SpillFile>> {
        let file = self.0.file().map_err(external)?;
        Ok(Arc::new(SharedFile(Arc::new(Mutex::new((file, Vec::new()))))))
    }
}

/// A file and its extents in order. It is shared because a repartition reads its file while it is still being written.
#[derive(Clone)]
struct SharedFile(Arc<Mutex<(SpillFile, Vec<Extent>)>>);

impl execution::SpillFile for SharedFile {
    fn size(&self) -> Option<u64> {
        Some(self.0.lock().0.bytes())
    }

    fn read_stream(&self) -> Result<Pin<Box<dyn Stream<Item = Result<Bytes>> + Send>>> {
        let (shared, mut position) = (self.clone(), 0);
        Ok(Box::pin(futures::stream::poll_fn(move |_| {
            let (file, extents) = &*shared.0.lock();
            Poll::Ready(extents.get(position).map(|extent| {
                let mut content = Vec::new();
                file.read(*extent, &mut content).map_err(external)?;
                position += 1;
                Ok(Bytes::from(content))
            }))
        })))
    }

    fn open_writer(&self) -> Result<Box<dyn SpillWriter>> {
        Ok(Box::new(ExtentWriter { file: self.clone(), buffer: Vec::new() }))
    }
}

/// Collects small writes into extents. Its I/O errors wrap a `SqlError`.
struct ExtentWriter {
    file: SharedFile,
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
            let (file, extents) = &mut *self.file.0.lock();
            extents.push(file.append(&self.buffer).map_err(io::Error::other)?);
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
