//! Fetches the long values of a scan's rows ([`table::toast`]).
//!
//! A row's values are fetched only once the conditions on its other columns have passed. While row after row needs its
//! values, those of the next rows come with the same request. So no more is fetched in vain than has been used.
//!
//! Below a top-N sort, the values of the [`DeferredColumns`] are fetched only for the rows that the sort returns.

use std::collections::VecDeque;

use bytes::Bytes;
use catalog::{error::SqlResult, types::Datum};
use pg::Value;
use planner::plan::{DeferredColumns, Scan};
use table::{
    codec::{IndexCodec, Pointers, RowDecoder},
    read::{
        cursor::IndexCursor,
        long_values::{Detoaster, READ_AHEAD_BYTES, column_flags, decode_fetching, memory_for},
    },
    toast::{detoasted_len, has_pointers, needs_detoast},
    write::Target,
};

use super::output::{registers_for_writing, stored_columns};
use crate::execution::Execution;

pub(super) struct LongValueReader {
    /// For each column of the table, whether the scan outputs or tests it.
    scanned_columns: Vec<bool>,
    /// Like `scanned_columns`, without the deferred columns.
    wanted_columns: Vec<bool>,
    /// The rows that were fetched ahead, in scan order: each stored value, and the same with its long values.
    fetched_rows: VecDeque<(Bytes, Bytes)>,
    /// How many rows have needed their values since one has been rejected without them.
    streak_rows: usize,
}

impl LongValueReader {
    pub(super) fn new(node: &Scan) -> Self {
        let positions = || stored_columns(node).map(|(position, _)| position);
        let scanned_columns = column_flags(&node.table, positions());
        let wanted_columns = column_flags(&node.table, positions().filter(|position| !is_deferred(node, *position)));
        LongValueReader { scanned_columns, wanted_columns, fetched_rows: VecDeque::new(), streak_rows: 0 }
    }

    /// Returns whether the stored row `value` has a long value that the scan outputs or tests.
    pub(super) fn is_needed_for(&self, node: &Scan, value: &[u8]) -> SqlResult<bool> {
        needs_detoast(&node.table, value, Some(&self.scanned_columns))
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
            if batch_bytes + row_bytes > READ_AHEAD_BYTES {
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

/// Returns whether the column at `position` of the scanned table is one of the [`DeferredColumns`].
pub(super) fn is_deferred(node: &Scan, position: usize) -> bool {
    node.deferred_columns.as_ref().is_some_and(|deferred| deferred.positions.contains(&position))
}

/// Completes a row of the scan `node` that is in the registers, with the long values of the `deferred` columns.
pub(in crate::operator) fn fetch_deferred_values(
    node: &Scan,
    deferred: &DeferredColumns,
    execution: &mut Execution,
) -> SqlResult<()> {
    let Value::Bytea(value) = execution.get(deferred.stored_row) else { return Ok(()) };
    let value = Bytes::copy_from_slice(value);
    let pointers = Pointers::of_row(&value)?;
    let is_long = |position: usize| pointers.get(node.table.columns[position].id).is_some();
    let missing_columns = Vec::from_iter(stored_columns(node).filter(|(at, _)| is_deferred(node, *at) && is_long(*at)));

    let wanted_columns = column_flags(&node.table, missing_columns.iter().map(|(position, _)| *position));
    execution.runtime.host().reserve(memory_for(detoasted_len(&node.table, &value, Some(&wanted_columns))?))?;
    let txn = execution.state.reader.txn(node.table.storage_id);
    let detoaster = Detoaster { txn, table: &node.table, wanted_columns: Some(&wanted_columns) };
    let row = execution.wait(Box::pin(detoaster.row(value)))?;

    // No long value lies in a key, so the decoder needs none.
    RowDecoder::new(&node.table, missing_columns).decode(&[], &row, registers_for_writing(node, execution))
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
