//! Fetches the long values of rows that are read ([`crate::toast`]), in batches of bounded size.
//!
//! A stored row is short whatever its values hold, so a page of rows may stand for gigabytes. Readers therefore keep
//! rows in their stored form, and fetch values only for the rows that they are about to decode.

use bytes::Bytes;
use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult},
    types::Datum,
};
use kv::{Page, Scan, Txn};

use crate::{
    codec::TableCodec,
    toast::{detoast, detoast_all, detoasted_len, has_pointers},
};

/// The most bytes that the rows of a batch have with their long values, for work that waits for no client.
pub const BATCH_BYTES: usize = 4 << 20;
/// The most bytes that a scan fetches at a time, unless its next row alone has more. Hundreds of statements may hold
/// that much for clients that do not read.
pub const READ_AHEAD_BYTES: usize = 512 << 10;
/// How many copies of a fetched value exist at a time: the row's, and the decoded or the encoded value.
const VALUE_COPIES: usize = 2;

/// Returns a flag for each of the table's columns that says whether it is at one of `positions`.
pub fn column_flags(table: &TableDescriptor, positions: impl IntoIterator<Item = usize>) -> Vec<bool> {
    let mut flags = vec![false; table.columns.len()];
    for at in positions {
        flags[at] = true;
    }
    flags
}

/// Returns the memory in bytes that a reader needs for rows of `row_bytes`, including their long values.
pub fn memory_for(row_bytes: usize) -> usize {
    row_bytes.saturating_mul(VALUE_COPIES)
}

/// Says which long values a reader fetches, and where.
#[derive(Clone, Copy)]
pub struct Detoaster<'a> {
    /// The handle that has read or locked the rows.
    pub txn: &'a Txn,
    /// The table of the rows.
    pub table: &'a TableDescriptor,
    /// For each of the table's columns, whether its values are fetched; `None` for all.
    pub wanted_columns: Option<&'a [bool]>,
}

impl Detoaster<'_> {
    /// Returns the stored row `value` with its wanted values inline. Fails with 53200 if the node lacks the memory, and
    /// with XX001 if a chunk is missing.
    pub async fn row(self, value: Bytes) -> SqlResult<Bytes> {
        let row_bytes = detoasted_len(self.table, &value, self.wanted_columns)?;
        if row_bytes == value.len() {
            return Ok(value);
        }
        memory::check_room(memory_for(row_bytes))?;
        detoast(self.txn, self.table, value, self.wanted_columns).await
    }

    /// Like [`Detoaster::row`], for the newest version of a row that is locked FOR KEY SHARE. That lock lets others
    /// replace the row's long values, so the row is read again, at the same snapshot as they are.
    pub async fn key_shared_row(self, key: &[u8]) -> SqlResult<Bytes> {
        let txn = self.txn.at_fresh_snapshot().reading_newest();
        let value = txn.get(key).await?.ok_or_else(rows_keep_changing_error)?;
        Detoaster { txn: &txn, ..self }.row(value).await
    }

    /// Removes the first rows of `pending_rows`, as many as fit into [`READ_AHEAD_BYTES`] and at least one. Returns them
    /// with their wanted values inline. Fails like [`Detoaster::row`].
    pub async fn batch(self, pending_rows: &mut Vec<(Bytes, Bytes)>) -> SqlResult<Vec<(Bytes, Bytes)>> {
        if !pending_rows.iter().any(|(_, value)| has_pointers(value)) {
            return Ok(std::mem::take(pending_rows));
        }

        let mut count = 0;
        let mut batch_bytes = 0;
        for (_, value) in pending_rows.iter() {
            let row_bytes = detoasted_len(self.table, value, self.wanted_columns)?;
            if count > 0 && batch_bytes + row_bytes > READ_AHEAD_BYTES {
                break;
            }
            count += 1;
            batch_bytes += row_bytes;
        }
        memory::check_room(memory_for(batch_bytes))?;

        let mut rows = Vec::from_iter(pending_rows.drain(..count));
        let values = Vec::from_iter(rows.iter_mut().map(|(_, value)| value));
        detoast_all(self.txn, self.table, values, self.wanted_columns).await?;
        Ok(rows)
    }

    /// Returns the next page of `scan` with the wanted values inline, or `None` at its end. The rows that do not fit
    /// into [`READ_AHEAD_BYTES`] wait in `pending_rows`, which must be empty at first.
    pub async fn next_page(self, scan: &mut Scan, pending_rows: &mut Vec<(Bytes, Bytes)>) -> SqlResult<Option<Page>> {
        if pending_rows.is_empty() {
            match scan.next_page().await? {
                Some(page) if !page.rows.is_empty() => *pending_rows = page.rows,
                page_without_rows => return Ok(page_without_rows),
            }
        }
        let rows = self.batch(pending_rows).await?;
        Ok(Some(Page { row_count: rows.len() as u64, rows, chunk: None }))
    }
}

/// Decodes a stored row of `table`, whose codec is `codec`. Only the long values at `positions` are fetched, and the
/// others become [`Datum::Toasted`]. Fails like [`Detoaster::row`].
pub async fn decode_fetching(
    txn: &Txn,
    table: &TableDescriptor,
    codec: &TableCodec,
    (key, value): (&[u8], &Bytes),
    positions: &[usize],
) -> SqlResult<Vec<Datum>> {
    if !has_pointers(value) {
        return codec.decode(key, value);
    }
    let wanted_columns = column_flags(table, positions.iter().copied());
    let value = Detoaster { txn, table, wanted_columns: Some(&wanted_columns) }.row(value.clone()).await?;
    codec.decode_keeping_pointers(key, &value)
}

/// Returns error 40001 for a statement that gives up because other transactions keep changing its rows.
pub fn rows_keep_changing_error() -> SqlError {
    SqlError::serialization("The rows that the statement changes went on changing.")
}
