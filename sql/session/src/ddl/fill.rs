//! Filling an index with the entries of the rows that are there.
//!
//! ```text
//!   nobody writes      rows at one timestamp ─► entries ─► sorted and ingested (`table::write::loader`)
//!                      No transaction: nobody knows the index before its table's new descriptor is committed, and without that
//!                      the entries are garbage
//!   others write       batches of rows, each in a transaction of its own: it and who changes one of its rows meanwhile write under the
//!                      same entry's key. They meet as writers do, and one of the two runs again
//! ```

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use catalog::{
    Table,
    error::{SqlError, SqlResult},
    garbage::Garbage,
    types::Datum,
};
use kv::{CommitOptions, Floor, Rows, Scan, ScanOptions, Txn};
use proto::{KeyRange, Timestamp};
use table::{
    codec::{Entry, IndexCodec, TableCodec, row::Stored},
    read::bounds::prefix_end,
    write::{
        Target,
        loader::{CHUNK_BYTES, Loader},
    },
};

use super::{constraint::DdlTransaction, index::not_created, reindex::Rebuild};
use crate::{gateway::Gateway, thread::yield_now};

/// Bytes of a page of rows: as many as a store gives.
const PAGE_BYTES: u64 = 4 << 20;
/// Rows whose entries are written in one transaction at most: its locks are short. A batch that met a writer is halved.
const BATCH_ROWS: u64 = 500;
/// How long a batch waits for those who have locked entries of its rows, or write them: as long as writers wait for ADD PRIMARY KEY.
const PATIENCE: Duration = Duration::from_secs(600);
/// Pause between two attempts of a batch.
const PAUSE: Duration = Duration::from_millis(10);

/// Entries of a table that nobody writes, in an index that nobody else knows: those of the rows that `reader` sees.
/// `false`: there are none. 23505 when a value is several rows'.
pub async fn load(
    (gateway, reader): (&Gateway, &Txn),
    table: &Table,
    index: IndexCodec,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<bool> {
    let (unique, garbage) = (index.descriptor.unique, Garbage::Index(table.storage_id, index.descriptor.id));
    let mut loader = Loader::new(
        gateway.client().clone(),
        Arc::new(Target::new(Arc::clone(table))),
        gateway.config().spill.clone(),
        unique,
        CHUNK_BYTES,
    );
    let (mut reading, mut has_entries) = (Reading::new(table, index, reader), false);
    while let Some(entries) = reading.next(transaction).await? {
        if !has_entries && !entries.is_empty() {
            gateway.note_garbage(garbage).await?;
            has_entries = true;
        }
        for entry in entries {
            if loader.push(&entry.key, &entry.value) {
                loader.advance().await.map_err(not_created)?;
            }
        }
    }
    loader.finish().await.map(|()| has_entries).map_err(not_created)
}

/// The same at the `snapshot` of the transaction `older`, which can then use its own index.
///
/// `false`, and nothing is written, when that snapshot has other entries than `reader`, or the entries do not fit into one chunk.
pub async fn load_at(
    (gateway, reader): (&Gateway, &Txn),
    (older, snapshot): (&Txn, Timestamp),
    table: &Table,
    index: &IndexCodec,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<bool> {
    let mut runs = Vec::new();
    for txn in [reader, older] {
        let (mut reading, mut entries) = (Reading::new(table, index.clone(), txn), Rows::default());
        while let Some(more) = reading.next(transaction).await? {
            more.iter().for_each(|entry| entries.push(&entry.key, &entry.value));
            if entries.bytes() >= CHUNK_BYTES {
                return Ok(false);
            }
        }
        // A duplicate is reported by the other way to load.
        runs.push(entries.sort().ok());
    }
    let (Some(then), Some(now)) = (runs.pop().flatten(), runs.pop().flatten()) else { return Ok(false) };
    if then != now {
        return Ok(false);
    }
    gateway.note_garbage(Garbage::Index(table.storage_id, index.descriptor.id)).await?;
    Ok(gateway.client().load(snapshot, now, false).await.map(|()| true)?)
}

/// Rows on their way to be entries.
struct Reading {
    rows: TableCodec,
    index: IndexCodec,
    /// The columns of the index.
    wanted: Vec<bool>,
    row: Vec<Datum>,
    scan: Scan,
}

impl Reading {
    fn new(table: &Table, index: IndexCodec, reader: &Txn) -> Self {
        let scan =
            reader.scan(ScanOptions { range: table.rows(), page_bytes: PAGE_BYTES, ..Default::default() }).untracked();
        let columns = &index.descriptor.columns;
        let is_wanted = |at: usize| index.labels().is_some() || columns.iter().any(|column| column.at == at);
        let wanted = (0..table.columns.len()).map(is_wanted).collect();
        let (rows, row) = (TableCodec::new(table), vec![Datum::Null; table.columns.len()]);
        Reading { rows, index, wanted, row, scan }
    }

    /// The entries of the next page of rows; `None` at the end.
    async fn next(&mut self, transaction: &DdlTransaction<'_>) -> SqlResult<Option<Vec<Entry>>> {
        let Some(page) = self.scan.next_page().await? else { return Ok(None) };
        // Where nothing is waited for, a cancel would not be seen before the end.
        yield_now().await;
        transaction.backend.progresses(page.rows.len(), 0);
        let mut entries = Vec::with_capacity(page.rows.len());
        for (key, value) in page.rows {
            // A NULL has no field that would take the place of the row's before.
            self.row.fill(Datum::Null);
            self.rows.decode_into(&key, Stored::Shared(&value), Some(&self.wanted), &mut self.row)?;
            entries.extend(self.index.entries(&self.row, &key, &transaction.evaluator)?);
        }
        Ok(Some(entries))
    }
}

/// The same while others write: the index is not public, and everybody keeps it up.
pub async fn beside_writers(
    gateway: &Gateway,
    table: &Table,
    index: u32,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let target = Target::new(Arc::clone(table));
    let Some(codec) = target.indexes.iter().find(|known| known.descriptor.id == index) else { return Ok(()) };
    let (rebuild, mut rest) =
        (Rebuild { target: &target, index: codec, evaluator: transaction.evaluator }, table.rows());
    let clock = &gateway.config().clock;
    let (mut rows, mut since) = (BATCH_ROWS, clock.now());
    loop {
        yield_now().await;
        match fill_batch(gateway, rebuild, &rest, rows).await {
            // A writer that removed one of two duplicates has deleted the entry of the other one.
            Ok(None) if codec.descriptor.unique => {
                return Box::pin(rebuild.beside_writers(gateway)).await;
            }
            Ok(None) => return Ok(()),
            Ok(Some((last, count))) => {
                transaction.backend.progresses(count, 0);
                // No key begins with another one.
                rest = KeyRange::new(prefix_end(&last), rest.end);
                (rows, since) = ((rows * 2).min(BATCH_ROWS), clock.now());
            }
            Err(error) if error.is_retryable() && clock.now().since(since) < PATIENCE => {
                rows = (rows / 2).max(1);
                clock.sleep(PAUSE).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Writes the entries of the first rows of a range; the key of the last one and their number, `None` when there is none.
async fn fill_batch(
    gateway: &Gateway,
    Rebuild { target, index, evaluator }: Rebuild<'_>,
    range: &KeyRange,
    rows: u64,
) -> SqlResult<Option<(Bytes, usize)>> {
    let txn = gateway.client().begin().await?;
    let mut scan = txn.scan(ScanOptions { range: range.clone(), limit: rows, ..Default::default() });
    let mut entries: Vec<(Entry, Vec<Datum>)> = Vec::new();
    let mut last: Option<(Bytes, usize)> = None;
    while let Some(page) = scan.next_page().await? {
        for (key, value) in page.rows {
            let row = target.codec.decode(&key, &value)?;
            entries.extend(index.entries(&row, &key, &evaluator)?.into_iter().map(|entry| (entry, row.clone())));
            last = Some((key, last.map_or(1, |(_, count)| count + 1)));
        }
    }
    for (entry, row) in missing(&txn, target, index, entries).await? {
        match if entry.unique {
            txn.insert(entry.key.clone(), entry.value)
        } else {
            txn.put(entry.key.clone(), entry.value)
        } {
            Err(kv::Error::AlreadyExists { .. }) => {
                return Err(not_created(target.duplicate_in(index, &entry.key, &row)));
            }
            other => other?,
        }
    }
    match txn.commit(CommitOptions { floor: Floor::StartTs, max_commit_ts: None }).await {
        Ok(_) => Ok(last),
        // Written a moment ago or locked, maybe by the row's own writer: the next attempt looks.
        Err(kv::Error::AlreadyExists { .. } | kv::Error::CommitUnknown(_) | kv::Error::RowLocked { .. }) => {
            Err(SqlError::serialization("An index entry was written at the same time."))
        }
        Err(error) => Err(error.into()),
    }
}

/// The entries that are still to be written; what the rows' writers have written since the index was published is there. 23505 when a
/// value is another row's.
async fn missing(
    txn: &Txn,
    target: &Target,
    index: &IndexCodec,
    entries: Vec<(Entry, Vec<Datum>)>,
) -> SqlResult<Vec<(Entry, Vec<Datum>)>> {
    if !index.descriptor.unique {
        return Ok(entries);
    }
    let keys: Vec<Bytes> = entries.iter().map(|(entry, _)| entry.key.clone()).collect();
    let mut missing = Vec::with_capacity(entries.len());
    for ((entry, row), found) in entries.into_iter().zip(txn.get_many(&keys).await?) {
        match found {
            None => missing.push((entry, row)),
            Some(value) if value == entry.value => {}
            Some(_) => return Err(not_created(target.duplicate_in(index, &entry.key, &row))),
        }
    }
    Ok(missing)
}
