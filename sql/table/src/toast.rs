//! Fetches the long values that lie beside their rows; [`crate::codec::toast`] has their format.
//!
//! ```text
//!   stored row ─► detoast(wanted columns) ─► row with those values inline ─► the pure decoders
//! ```
//!
//! A fetched field keeps its pointer, so a writer can take [`Pointers`](crate::codec::Pointers) from either form.
//!
//! A chunk never changes, so any snapshot that has it will do. The handle's own is tried first. A row version that a
//! lock has returned may be newer than that, and a version that the transaction has replaced is older.

use std::collections::VecDeque;

use bytes::Bytes;
use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
};
use kv::{FeedOptions, Txn};
use proto::{KeyRange, Timestamp};

use crate::codec::{
    key::prefix_end,
    row::{self, Fields, Payload, RawField, StoredValue},
    toast::{CHUNK_BYTES, Pointer, unpack_chunk},
};

pub use crate::codec::row::has_pointers;

/// The most bytes of values whose chunks are requested together.
const FETCH_BYTES: usize = 4 << 20;
/// The bytes of detoasted rows that [`take_batch`] takes, unless one row has more.
const BATCH_BYTES: usize = 16 << 20;

/// Returns the row `value` with the long values of `wanted_columns` inline. That has a flag for each of the table's
/// columns, or is `None` for all of them. Fails with XX001 if a chunk is missing or corrupt.
pub async fn detoast(
    txn: &Txn,
    table: &TableDescriptor,
    mut value: Bytes,
    wanted_columns: Option<&[bool]>,
) -> SqlResult<Bytes> {
    if has_pointers(&value) {
        Box::pin(fetch_into(&Source::Txn(txn), table, vec![&mut value], wanted_columns)).await?;
    }
    Ok(value)
}

/// Like [`detoast`] for many rows in place, with few requests. The caller bounds their [`detoasted_len`].
pub fn detoast_all<'a, 'v: 'a>(
    txn: &'a Txn,
    table: &'a TableDescriptor,
    values: impl IntoIterator<Item = &'v mut Bytes>,
    wanted_columns: Option<&'a [bool]>,
) -> futures::future::BoxFuture<'a, SqlResult<()>> {
    let values = Vec::from_iter(values.into_iter().filter(|value| has_pointers(value)));
    Box::pin(async move { fetch_into(&Source::Txn(txn), table, values, wanted_columns).await })
}

/// Like [`detoast`], for the old or new row of a change that logical decoding has read.
pub async fn detoast_change(
    client: &kv::Client,
    commit_ts: Timestamp,
    table: &TableDescriptor,
    mut value: Bytes,
    wanted_columns: Option<&[bool]>,
) -> SqlResult<Bytes> {
    if has_pointers(&value) {
        Box::pin(fetch_into(&Source::Commit(client, commit_ts), table, vec![&mut value], wanted_columns)).await?;
    }
    Ok(value)
}

/// Returns the length in bytes that the row `value` has after [`detoast`].
#[inline]
pub fn detoasted_len(table: &TableDescriptor, value: &[u8], wanted_columns: Option<&[bool]>) -> SqlResult<usize> {
    if !has_pointers(value) {
        return Ok(value.len());
    }
    let pointers = wanted_pointers(table, value, wanted_columns)?;
    Ok(value.len() + pointers.iter().map(|pointer| pointer.size as usize).sum::<usize>())
}

/// Takes as many of the first `rows`, which are keys and stored values, as may be detoasted together. A corrupt row
/// counts as it is stored.
pub fn take_batch(
    table: &TableDescriptor,
    rows: &mut VecDeque<(Bytes, Bytes)>,
    wanted_columns: Option<&[bool]>,
) -> Vec<(Bytes, Bytes)> {
    let mut count = 0;
    let mut bytes = 0;
    for (_, value) in rows.iter() {
        bytes += detoasted_len(table, value, wanted_columns).unwrap_or(value.len());
        if count > 0 && bytes > BATCH_BYTES {
            break;
        }
        count += 1;
    }
    rows.drain(..count).collect()
}

/// Like [`take_batch`], and detoasts the rows. Returns `None` if there are none.
pub async fn next_batch(
    txn: &Txn,
    table: &TableDescriptor,
    rows: &mut VecDeque<(Bytes, Bytes)>,
    wanted_columns: Option<&[bool]>,
) -> SqlResult<Option<Vec<(Bytes, Bytes)>>> {
    let mut batch = take_batch(table, rows, wanted_columns);
    let values = Vec::from_iter(batch.iter_mut().map(|(_, value)| value));
    detoast_all(txn, table, values, wanted_columns).await?;
    Ok(Some(batch).filter(|batch| !batch.is_empty()))
}

/// Returns whether [`detoast`] would fetch anything for the row `value`.
#[inline]
pub fn needs_detoast(table: &TableDescriptor, value: &[u8], wanted_columns: Option<&[bool]>) -> SqlResult<bool> {
    Ok(detoasted_len(table, value, wanted_columns)? > value.len())
}

/// Returns the pointer of a field that is wanted and has not been fetched.
fn wanted_pointer(table: &TableDescriptor, field: &RawField<'_>, wanted_columns: Option<&[bool]>) -> Option<Pointer> {
    let pointer = field.pointer.filter(|_| matches!(field.payload, Payload::Pointer(_)))?;
    let at = table.columns.iter().position(|column| column.id == field.column_id)?;
    wanted_columns.is_none_or(|is_wanted| is_wanted[at]).then(|| Pointer::decode(pointer))
}

fn wanted_pointers(table: &TableDescriptor, value: &[u8], wanted_columns: Option<&[bool]>) -> SqlResult<Vec<Pointer>> {
    let mut pointers = Vec::new();
    let mut fields = Fields::new(StoredValue::Lent(value))?;
    while let Some(field) = fields.next_raw_field()? {
        pointers.extend(wanted_pointer(table, &field, wanted_columns));
    }
    Ok(pointers)
}

/// A chunk to fetch, and its place in a detoasted row.
struct Piece {
    pointer: Pointer,
    key: Bytes,
    row_index: usize,
    range: std::ops::Range<usize>,
}

async fn fetch_into(
    source: &Source<'_>,
    table: &TableDescriptor,
    values: Vec<&mut Bytes>,
    wanted_columns: Option<&[bool]>,
) -> SqlResult<()> {
    let mut rows = Vec::with_capacity(values.len());
    let mut pieces = Vec::new();
    for value in &values {
        rows.push(lay_out(table, value, wanted_columns, rows.len(), &mut pieces)?);
    }

    let mut rest = &pieces[..];
    while !rest.is_empty() {
        let (batch, later) = rest.split_at(batch_len(rest));
        rest = later;

        let keys = Vec::from_iter(batch.iter().map(|piece| piece.key.clone()));
        for (piece, chunk) in batch.iter().zip(source.chunks(&keys).await?) {
            let chunk = chunk.ok_or_else(|| piece.pointer.missing_chunk(&table.name))?;
            unpack_chunk(&chunk, &mut rows[piece.row_index][piece.range.clone()])?;
        }
    }

    for (value, row) in values.into_iter().zip(rows) {
        *value = row.into();
    }
    Ok(())
}

/// Returns how many of the first pieces are fetched together.
fn batch_len(pieces: &[Piece]) -> usize {
    let mut bytes = 0;
    for (count, piece) in pieces.iter().enumerate() {
        bytes += piece.range.len();
        if bytes > FETCH_BYTES {
            return count;
        }
    }
    pieces.len()
}

/// Returns the detoasted form of `value` with zeros in place of the wanted values, and adds their chunks to `pieces`.
fn lay_out(
    table: &TableDescriptor,
    value: &[u8],
    wanted_columns: Option<&[bool]>,
    row_index: usize,
    pieces: &mut Vec<Piece>,
) -> SqlResult<Vec<u8>> {
    let mut out = Vec::with_capacity(detoasted_len(table, value, wanted_columns)?);
    let mut fields = Fields::new(StoredValue::Lent(value))?;
    out.push(value[0]);

    while let Some(field) = fields.next_raw_field()? {
        let Some((pointer, encoded)) = wanted_pointer(table, &field, wanted_columns).zip(field.pointer) else {
            out.extend_from_slice(field.encoded);
            continue;
        };

        row::start_fetched(field.column_id, encoded, &mut out);
        let end = out.len() + pointer.size as usize;
        for (key, start) in pointer.chunk_keys(table.storage_id).zip((out.len()..end).step_by(CHUNK_BYTES)) {
            pieces.push(Piece { pointer, key, row_index, range: start..end.min(start + CHUNK_BYTES) });
        }
        out.resize(end, 0);
    }
    Ok(out)
}

/// Where chunks are read.
enum Source<'a> {
    /// Through the handle that has read or locked the row.
    Txn(&'a Txn),
    /// Around the commit of the transaction that has changed the row.
    Commit(&'a kv::Client, Timestamp),
}

impl Source<'_> {
    async fn chunks(&self, keys: &[Bytes]) -> SqlResult<Vec<Option<Bytes>>> {
        let mut chunks = vec![None; keys.len()];
        match *self {
            Source::Txn(txn) => {
                if fill_gaps(txn, keys, &mut chunks).await? {
                    return Ok(chunks);
                }

                // A speculative read has no snapshot, so the row may have been replaced since.
                txn.forbid_speculation()?;
                if !fill_gaps(&txn.at_fresh_snapshot().reading_newest(), keys, &mut chunks).await? {
                    fill_gaps(&txn.client().begin_at(txn.read_ts().await?), keys, &mut chunks).await?;
                }
            }
            Source::Commit(client, commit_ts) => {
                let is_complete = fill_gaps(&client.begin_at(commit_ts), keys, &mut chunks).await?
                    || fill_gaps(&client.begin_at(Timestamp(commit_ts.0 - 1)), keys, &mut chunks).await?;
                if !is_complete {
                    fill_gaps_from_histories(client, commit_ts, keys, &mut chunks).await?;
                }
            }
        }
        Ok(chunks)
    }
}

/// Reads the chunks that one transaction has written and deleted, which are in the write histories of their deletes.
async fn fill_gaps_from_histories(
    client: &kv::Client,
    commit_ts: Timestamp,
    keys: &[Bytes],
    chunks: &mut [Option<Bytes>],
) -> SqlResult<()> {
    let ranges = keys.iter().map(|key| KeyRange::new(key.clone(), prefix_end(key))).collect();
    let since = Timestamp(commit_ts.0 - 1);
    let mut scan = client.changes(FeedOptions { ranges, since, until: commit_ts, old_values: false });

    while let Some(changes) = scan.next_page().await? {
        for change in changes {
            let entries = kv::mvcc::history::decode(&change.key, &change.history, change.value.as_ref())
                .map_err(|error| SqlError::new(SqlState::DATA_CORRUPTED, error.to_string()))?;
            let Some(chunk) = entries.into_iter().find_map(|entry| entry.value) else { continue };
            for at in (0..keys.len()).filter(|at| keys[*at] == change.key) {
                chunks[at] = Some(chunk.clone());
            }
        }
    }
    Ok(())
}

/// Reads those of `keys` whose chunks are still missing. Returns whether all have been found.
async fn fill_gaps(txn: &Txn, keys: &[Bytes], chunks: &mut [Option<Bytes>]) -> SqlResult<bool> {
    let gaps = Vec::from_iter((0..keys.len()).filter(|at| chunks[*at].is_none()));
    let missing_keys = Vec::from_iter(gaps.iter().map(|at| keys[*at].clone()));
    for (at, chunk) in gaps.into_iter().zip(txn.get_many(&missing_keys).await?) {
        chunks[at] = chunk;
    }
    Ok(chunks.iter().all(Option::is_some))
}
