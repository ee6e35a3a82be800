//! Fetches the long values of a scan's rows ([`table::toast`]).
//!
//! A row's values are fetched only once the conditions on its other columns have passed. While row after row needs its
//! values, those of the next rows come with the same request. So no more is fetched in vain than has been used.

use std::collections::VecDeque;

use bytes::Bytes;
use catalog::{error::SqlResult, types::Datum};
use planner::plan::{Scan, ScanColumn};
use table::{
    codec::IndexCodec,
    read::{
        cursor::IndexCursor,
        long_values::{BATCH_BYTES, Detoaster, column_flags, decode_fetching, memory_for},
    },
    toast::{detoasted_len, has_pointers, needs_detoast},
    write::Target,
};

use crate::execution::Execution;

pub(super) struct LongValueReader {
    /// For each column of the table, whether the scan outputs or tests it.
    wanted_columns: Vec<bool>,
    /// The rows that were fetched ahead, in scan order: each stored value, and the same with its long values.
    fetched_rows: VecDeque<(Bytes, Bytes)>,
    /// How many rows have needed their values since one has been rejected without them.
    streak_rows: usize,
}

impl LongValueReader {
    pub(super) fn new(node: &Scan) -> Self {
        let positions = node.columns.iter().filter_map(|(_, column)| match column {
            ScanColumn::Column(position) => Some(*position),
            _ => None,
        });
        let wanted_columns = column_flags(&node.table, positions);
        LongValueReader { wanted_columns, fetched_rows: VecDeque::new(), streak_rows: 0 }
    }

    /// Returns whether the stored row `value` has a long value that the scan outputs or tests.
    pub(super) fn is_needed_for(&self, node: &Scan, value: &[u8]) -> SqlResult<bool> {
        needs_detoast(&node.table, value, Some(&self.wanted_columns))
    }

    /// Stops fetching ahead, because the filter has rejected a row without its values, or the scan starts again.
    pub(super) fn end_streak(&mut self) {
        self.streak_rows = 0;
    }

    /// Returns the stored row `value` with its long values. `cursor` has the rows that follow it.
    pub(super) fn fetch(
        &mut self,
        node: &Scan,
        txn: &kv::Txn,
        value: &Bytes,
        cursor: &IndexCursor,
        execution: &Execution,
    ) -> SqlResult<Bytes> {
        let ahead_count = self.streak_rows;
        self.streak_rows += 1;
        // Pointers are unique, so equal stored values have equal long values.
        while let Some((stored_value, row)) = self.fetched_rows.pop_front() {
            if stored_value == *value {
                return Ok(row);
            }
        }

        let wanted_columns = Some(&self.wanted_columns[..]);
        let mut batch_bytes = detoasted_len(&node.table, value, wanted_columns)?;
        let mut rows = vec![(value.clone(), value.clone())];
        for (_, next_value) in cursor.upcoming_rows().filter(|(_, value)| has_pointers(value)).take(ahead_count) {
            let row_bytes = detoasted_len(&node.table, next_value, wanted_columns)?;
            if batch_bytes + row_bytes > BATCH_BYTES {
                break;
            }
            batch_bytes += row_bytes;
            let next_value = Bytes::copy_from_slice(next_value);
            rows.push((next_value.clone(), next_value));
        }

        execution.runtime.host().reserve(memory_for(batch_bytes))?;
        let detoaster = Detoaster { txn, table: &node.table, wanted_columns };
        self.fetched_rows = execution.wait(detoaster.batch(&mut rows))?.into();
        Ok(self.fetched_rows.pop_front().map(|(_, row)| row).unwrap_or_default())
    }
}

/// Decodes a stored row of the scanned table, with the long values that `index` reads.
pub(super) fn decode_for_index(
    node: &Scan,
    index: &IndexCodec,
    (key, value): (&Bytes, &Bytes),
    execution: &Execution,
) -> SqlResult<Vec<Datum>> {
    let codec = &Target::of(&node.table).codec;
    if !has_pointers(value) {
        return codec.decode(key, value);
    }
    let txn = execution.state.reader.txn(node.table.storage_id);
    execution.wait(decode_fetching(txn, &node.table, codec, (&key[..], value), &index.input_columns()))
}
