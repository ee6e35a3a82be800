//! A buffer of rows that spills to disk when memory is short. It serializes the rows into a [`RecordStore`].

use catalog::error::SqlResult;
use pg::{
    Value,
    eval::{deserialize, serialize},
};

use super::{RecordCursor, RecordStore, SpillSpace};

/// A sequence of rows that can be read in order or by index, also while more are appended. Its methods fail with the
/// same errors as those of [`RecordStore`].
#[derive(Debug)]
pub struct RowStore(RecordStore);

impl RowStore {
    /// Creates an empty row buffer that stays in memory as long as the pool allows, like [`RecordStore::new`].
    pub fn new(space: &SpillSpace) -> Self {
        RowStore(RecordStore::new(space))
    }

    /// Appends a row, which may have any number of values.
    pub fn push<'a>(&mut self, row: impl IntoIterator<Item = &'a Value>) -> SqlResult<()> {
        self.0.push_with(|out| row.into_iter().for_each(|value| serialize(value, out)))
    }

    /// Reads the row at `cursor` into `row` and advances the cursor. Returns false at the end.
    pub fn read(&mut self, cursor: &mut RecordCursor, row: &mut Vec<Value>) -> SqlResult<bool> {
        decode(self.0.read(cursor)?, row)
    }

    /// Reads the row with this index (from 0) into `row`. Returns false beyond the end.
    pub fn get(&mut self, index: usize, row: &mut Vec<Value>) -> SqlResult<bool> {
        decode(self.0.get(index)?, row)
    }

    /// The number of rows.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the store has no rows.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes all rows. Existing cursors become invalid.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

fn decode(record: Option<&[u8]>, row: &mut Vec<Value>) -> SqlResult<bool> {
    let Some(mut record) = record else { return Ok(false) };
    row.clear();
    memory::check_room(record.len())?;
    while !record.is_empty() {
        row.push(deserialize(&mut record)?);
    }
    Ok(true)
}
