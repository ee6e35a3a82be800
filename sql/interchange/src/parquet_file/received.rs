//! A temporary copy of a Parquet file. The format is read from its end, so a stream must be stored first.

use std::{
    io::{self, Read},
    sync::Arc,
};

use bytes::{Buf, Bytes};
use catalog::error::SqlResult;
use parquet::{
    errors::ParquetError,
    file::reader::{ChunkReader, Length},
};
use table::spill::{Extent, SpillFile, SpillSpace};

/// The size of each write to the temporary file, and of each read.
const EXTENT_BYTES: usize = 64 << 10;

/// The bytes of a file that have been received so far, in the node's space for temporary files.
pub struct ReceivedFile {
    file: SpillFile,
    extents: Vec<Extent>,
    /// The bytes after the last extent.
    tail: Vec<u8>,
}

impl ReceivedFile {
    /// Creates an empty file. Fails with 53100 if the disk is full.
    pub fn new(space: &SpillSpace) -> SqlResult<Self> {
        Ok(ReceivedFile { file: space.file()?, extents: Vec::new(), tail: Vec::new() })
    }

    /// Appends bytes. Fails with 53100 if the disk is full.
    pub fn append(&mut self, mut bytes: &[u8]) -> SqlResult<()> {
        while let Some((filling, rest)) = bytes.split_at_checked(EXTENT_BYTES - self.tail.len()) {
            self.tail.extend_from_slice(filling);
            self.extents.push(self.file.append(&self.tail)?);
            self.tail.clear();
            bytes = rest;
        }
        self.tail.extend_from_slice(bytes);
        Ok(())
    }
}

/// Reads a complete [`ReceivedFile`] from some position on.
#[derive(Clone)]
pub(super) struct FileCursor {
    file: Arc<ReceivedFile>,
    position: usize,
    /// The bytes from `position` to the end of its extent; empty until they are needed.
    buffer: Bytes,
}

impl FileCursor {
    pub fn new(file: ReceivedFile) -> Self {
        FileCursor { file: Arc::new(file), position: 0, buffer: Bytes::new() }
    }
}

impl Read for FileCursor {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.buffer.is_empty() && (self.position as u64) < self.len() {
            let mut extent = Vec::new();
            match self.file.extents.get(self.position / EXTENT_BYTES) {
                Some(place) => self.file.file.read(*place, &mut extent).map_err(io::Error::other)?,
                None => extent.clone_from(&self.file.tail),
            }
            self.buffer = Bytes::from(extent).slice(self.position % EXTENT_BYTES..);
        }

        let count = out.len().min(self.buffer.len());
        self.buffer.copy_to_slice(&mut out[..count]);
        self.position += count;
        Ok(count)
    }
}

impl Length for FileCursor {
    fn len(&self) -> u64 {
        (self.file.extents.len() * EXTENT_BYTES + self.file.tail.len()) as u64
    }
}

impl ChunkReader for FileCursor {
    type T = FileCursor;

    fn get_read(&self, start: u64) -> Result<FileCursor, ParquetError> {
        Ok(FileCursor { file: Arc::clone(&self.file), position: start.try_into()?, buffer: Bytes::new() })
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        if start.saturating_add(length as u64) > self.len() {
            return Err(ParquetError::EOF("a page lies beyond the end of the file".to_owned()));
        }
        let mut bytes = vec![0; length];
        self.get_read(start)?.read_exact(&mut bytes)?;
        Ok(bytes.into())
    }
}
