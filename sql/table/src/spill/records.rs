//! An append-only sequence of byte records, in memory while the pool allows it (PostgreSQL's tuplestore).
//!
//! ```text
//!   block   record* ‖ (end of a record, u32 LE)*
//! ```
//!
//! Records are collected in blocks. When the memory pool refuses a block, all blocks move to a file.

use catalog::error::{SqlError, SqlResult, sql_bail};

use super::{Extent, Reservation, SpillFile, SpillSpace};
use memory::OperatorMemory;

/// The approximate size of a block of records, in bytes. It is large enough to need few system calls. It is small
/// enough that a merge can hold one block of each of hundreds of sorted runs.
const BLOCK_BYTES: usize = 64 << 10;
/// The number of file blocks that are cached for random access. A window function needs several: it reads at the start
/// of its frame, at the end, and at the current row.
const CACHED_BLOCKS: usize = 4;
const END_BYTES: usize = size_of::<u32>();

/// A read position in a `RecordStore`. The default is the first record. A cursor at the end also reads records that are
/// pushed later.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordCursor(usize);

impl RecordCursor {
    /// Returns a cursor that reads the record with this index next.
    pub fn at(index: usize) -> Self {
        RecordCursor(index)
    }
}

#[derive(Debug)]
struct Block {
    /// The indexes of the block's records.
    records: std::ops::Range<usize>,
    /// The records of this block, as bytes. Empty while the block is only in the temporary file.
    content: Vec<u8>,
    /// Where the block is in the temporary file, once there is one.
    extent: Extent,
    bytes: usize,
}

/// A sequence of byte records that can be read in order or by index, also while more are appended.
#[derive(Debug)]
pub struct RecordStore {
    reservation: Reservation,
    /// The memory that the store needs even when it has spilled: `tail`, the list of blocks, and the cached ones.
    buffer_memory: OperatorMemory,
    is_on_disk: bool,
    blocks: Vec<Block>,
    /// The last block of records, which is still being filled: the records' bytes, and their end offsets.
    tail: (Vec<u8>, Vec<u8>),
    len: usize,
    block_bytes: usize,
    file: Option<SpillFile>,
    /// The blocks of the temporary file that are currently loaded into memory, least recently used first.
    cached_blocks: Vec<usize>,
    /// The block that was read last.
    current_block: usize,
    /// Whether a reader has ever moved backwards in the temporary file. If so, several blocks are cached instead of
    /// one.
    is_random: bool,
}

impl RecordStore {
    /// Creates an empty record buffer that stays in memory as long as the memory pool allows, and then moves to a
    /// temporary file.
    pub fn new(space: &SpillSpace) -> Self {
        RecordStore {
            reservation: space.reservation(),
            buffer_memory: OperatorMemory::default(),
            is_on_disk: false,
            blocks: Vec::new(),
            tail: Default::default(),
            len: 0,
            block_bytes: 0,
            file: None,
            cached_blocks: Vec::new(),
            current_block: 0,
            is_random: false,
        }
    }

    /// Creates an empty record buffer that writes every full block to a temporary file. Used for sorted runs and hash
    /// partitions.
    pub fn on_disk(space: &SpillSpace) -> Self {
        RecordStore { is_on_disk: true, ..RecordStore::new(space) }
    }

    /// Appends a record. Fails with 53100 if the disk is full.
    pub fn push(&mut self, record: &[u8]) -> SqlResult<()> {
        self.push_with(|out| out.extend_from_slice(record))
    }

    /// Appends a record, which `write` appends to the given buffer. Fails with 53100 if the disk is full.
    #[inline]
    pub fn push_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> SqlResult<()> {
        let (records, ends) = &mut self.tail;
        let start = records.len();
        write(records);
        let Ok(end) = u32::try_from(records.len()) else {
            records.truncate(start);
            sql_bail!(PROGRAM_LIMIT_EXCEEDED, "an intermediate row exceeds 4 GB");
        };

        ends.extend_from_slice(&end.to_le_bytes());
        self.len += 1;

        if records.len() + ends.len() >= BLOCK_BYTES.min(self.reservation.guaranteed_bytes()) {
            self.end_block()?;
        }
        self.update_buffer_memory();
        Ok(())
    }

    #[inline]
    fn update_buffer_memory(&mut self) {
        let cached: usize = self.cached_blocks.iter().map(|at| self.blocks[*at].content.capacity()).sum();
        let tail = self.tail.0.capacity() + self.tail.1.capacity();
        self.buffer_memory.set(cached + tail + self.blocks.capacity() * size_of::<Block>());
    }

    fn end_block(&mut self) -> SqlResult<()> {
        let content = [&self.tail.0[..], &self.tail.1].concat();
        let records = self.tail_start()..self.len;
        let bytes = content.len();
        let block = match &mut self.file {
            Some(file) => Block { records, extent: file.append(&content)?, content: Vec::new(), bytes },
            None => Block { records, extent: Extent::default(), content, bytes },
        };
        self.blocks.push(block);
        self.block_bytes += bytes;

        self.tail.0.clear();
        self.tail.0.shrink_to(2 * BLOCK_BYTES);
        self.tail.1.clear();

        if self.file.is_none() && (self.is_on_disk || !self.reservation.try_resize(self.block_bytes)) {
            let mut file = self.reservation.space().file()?;
            for block in &mut self.blocks {
                block.extent = file.append(&block.content)?;
            }
            // The blocks stay in memory until all are written, so that a failed write loses none.
            for block in &mut self.blocks {
                block.content = Vec::new();
            }
            self.reservation.try_resize(0);
            self.file = Some(file);
        }
        Ok(())
    }

    fn tail_start(&self) -> usize {
        self.len - self.tail.1.len() / END_BYTES
    }

    /// The number of records.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the store has no records.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the size of the temporary file in bytes, or 0 if all records still fit into memory.
    pub fn spilled_bytes(&self) -> u64 {
        self.file.as_ref().map_or(0, SpillFile::bytes)
    }

    /// Removes all records. Existing cursors become invalid.
    pub fn clear(&mut self) {
        self.blocks.clear();
        self.cached_blocks.clear();
        self.tail.0.clear();
        self.tail.1.clear();

        self.len = 0;
        self.block_bytes = 0;
        self.current_block = 0;
        self.file = None;
        self.reservation.try_resize(0);
        self.update_buffer_memory();
    }

    /// Returns the record at `cursor` and advances the cursor, or returns `None` at the end. Fails as
    /// [`SpillFile::read`] does.
    pub fn read(&mut self, cursor: &mut RecordCursor) -> SqlResult<Option<&[u8]>> {
        let record = self.get(cursor.0)?;
        cursor.0 += usize::from(record.is_some());
        Ok(record)
    }

    /// Returns the record with this index (from 0), or `None` beyond the end. Fails as [`SpillFile::read`] does.
    pub fn get(&mut self, index: usize) -> SqlResult<Option<&[u8]>> {
        if index >= self.len {
            return Ok(None);
        }

        let record = match index.checked_sub(self.tail_start()) {
            Some(at) => record_at(&self.tail.0, &self.tail.1, at),
            None => {
                let block = &self.blocks[self.current_block];
                if !block.records.contains(&index) || block.content.is_empty() {
                    self.load(self.blocks.partition_point(|block| block.records.end <= index))?;
                }
                let block = &self.blocks[self.current_block];
                let (records, ends) = block.content.split_at(block.bytes - block.records.len() * END_BYTES);
                record_at(records, ends, index - block.records.start)
            }
        };
        record.map(Some).ok_or_else(|| SqlError::internal("a block has lost a record"))
    }

    /// Makes a block the current one, and reads it from the file if necessary.
    fn load(&mut self, at: usize) -> SqlResult<()> {
        self.is_random |= at < self.current_block;
        self.current_block = at;
        let Some(file) = &self.file else { return Ok(()) };

        self.cached_blocks.retain(|cached| *cached != at);
        if self.blocks[at].content.is_empty() {
            let mut content = Vec::new();
            let max_cached_blocks = if self.is_random { CACHED_BLOCKS } else { 1 };
            if self.cached_blocks.len() >= max_cached_blocks {
                content = std::mem::take(&mut self.blocks[self.cached_blocks.remove(0)].content);
            }
            file.read(self.blocks[at].extent, &mut content)?;
            self.blocks[at].content = content;
        }

        self.cached_blocks.push(at);
        self.update_buffer_memory();
        Ok(())
    }
}

fn record_at<'a>(records: &'a [u8], ends: &[u8], at: usize) -> Option<&'a [u8]> {
    let end = |at: usize| Some(u32::from_le_bytes(*ends.get(at * END_BYTES..)?.first_chunk()?) as usize);
    records.get(at.checked_sub(1).map_or(Some(0), end)?..end(at)?)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn records_come_back_between_pushes(steps in vec((vec(any::<u8>(), 0..30), 0usize..80), 0..80), pool in 0usize..2000) {
            let mut store = RecordStore::new(&SpillSpace::in_memory(pool));
            for _ in 0..2 {
                let mut cursor = RecordCursor::default();
                for (at, (record, index)) in steps.iter().enumerate() {
                    store.push(record).unwrap();
                    prop_assert_eq!(store.get(*index).unwrap(), steps[..=at].get(*index).map(|step| &step.0[..]));
                    prop_assert_eq!(store.read(&mut cursor).unwrap(), Some(&record[..]));
                    prop_assert_eq!(store.read(&mut cursor).unwrap(), None);
                }
                store.clear();
            }
        }
    }
}
