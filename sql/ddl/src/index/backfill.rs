//! Backfill of a new index from the table's existing rows.
//!
//! ```text
//!   writers blocked    rows at one timestamp ─► entries ─► sorted and ingested (`table::write::loader`)
//!                      No transaction is needed: the index is invisible until the table's new descriptor commits,
//!                      and if it never does, the entries are garbage.
//!   writers running    batches of rows, each in its own transaction. A batch and a concurrent writer of one of its
//!                      rows write the same entry key, so they conflict and one of them retries.
//! ```

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use catalog::{
    Table,
    error::{SqlError, SqlResult},
    garbage::Garbage,
    types::Datum,
};
use gateway::{Gateway, thread::yield_now};
use kv::{CommitOptions, CommitTsFloor, ScanOptions, SortedRunBuilder, Txn, WriteQuota};
use proto::{KeyRange, Timestamp};
use table::{
    codec::{Entry, IndexCodec},
    read::{bounds::prefix_end, full_scan::FullScan},
    write::{
        Target,
        loader::{CHUNK_BYTES, Loader},
    },
};

use super::{not_created, reindex::Rebuild};
use crate::{constraint::DdlTransaction, scan_job::ScanJob};

/// Maximum number of rows per backfill transaction, which keeps its locks short. A batch is halved after a conflict.
const BATCH_ROWS: u64 = 500;
/// A batch ends early once the values of its entries have this many bytes. INCLUDE columns can make them long.
const BATCH_VALUE_BYTES: usize = 4 << 20;
/// How long a backfill batch is retried while it conflicts with concurrent writers.
const PATIENCE: Duration = Duration::from_secs(600);
/// Pause between two attempts of a batch.
const PAUSE: Duration = Duration::from_millis(10);

/// Bulk-loads a new index, not yet visible to others, from the rows that `reader` sees. Writers of the table must be
/// blocked. Returns whether there were any entries. Fails with 23505 for a duplicate value.
pub async fn load(
    gateway: &Gateway,
    reader: &Txn,
    table: &Table,
    index: IndexCodec,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<bool> {
    let unique = index.descriptor.unique;
    let garbage = Garbage::Index(table.storage_id, index.descriptor.id);
    let mut loader = Loader::new(
        gateway.client().clone(),
        Arc::new(Target::for_index_build(Arc::clone(table), index.clone())),
        gateway.spill_space(&transaction.backend),
        unique,
        CHUNK_BYTES,
    );

    let mut scan = FullScan::new(reader, table, &index.input_columns(), true);
    let mut has_entries = false;
    let mut job = ScanJob::of_index(gateway, &transaction.backend, table, &index.descriptor.name);
    while let Some(rows) = scan.next_batch().await? {
        let had_entries = has_entries;
        let mut is_full = false;
        scan.for_each_entry(&index, &transaction.evaluator, &mut |key, value| {
            has_entries = true;
            is_full = loader.push(key, value);
        })?;

        if has_entries && !had_entries {
            // The index is noted as garbage before its first entries are stored, so that a crash cannot leak them.
            gateway.note_garbage(garbage).await?;
        }
        if is_full {
            loader.advance().await.map_err(not_created)?;
        }

        transaction.backend.progresses(rows, 0);
        job.advance(rows).await?;
    }

    loader.finish().await.map_err(not_created)?;
    job.succeed();
    Ok(has_entries)
}

/// Bulk-loads a new index so that `older`, the transaction that creates it, can use it at once. For that, the entries
/// are written at the timestamp `snapshot`, at which `older` reads.
///
/// `reader` sees the table's current rows. Writes nothing and returns `false` if the current rows need different
/// entries than the rows at `snapshot`, or if the entries exceed `CHUNK_BYTES`.
pub async fn load_at(
    gateway: &Gateway,
    reader: &Txn,
    older: &Txn,
    snapshot: Timestamp,
    table: &Table,
    index: &IndexCodec,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<bool> {
    let mut runs = Vec::new();
    for txn in [reader, older] {
        let mut scan = FullScan::new(txn, table, &index.input_columns(), true);
        let mut entries = SortedRunBuilder::default();
        while scan.next_batch().await?.is_some() {
            yield_now().await;
            scan.for_each_entry(index, &transaction.evaluator, &mut |key, value| entries.push(key, value))?;
            if entries.bytes() >= CHUNK_BYTES {
                return Ok(false);
            }
        }
        // Sorting fails on a duplicate key. The caller then falls back to `load`, which reports the duplicate.
        runs.push(entries.sort().ok());
    }

    let (Some(then), Some(now)) = (runs.pop().flatten(), runs.pop().flatten()) else { return Ok(false) };
    if then != now {
        return Ok(false);
    }

    gateway.note_garbage(Garbage::Index(table.storage_id, index.descriptor.id)).await?;
    older.load_at(snapshot, now).await?;
    Ok(true)
}

/// Backfills an index in batches while others write. The index is not public yet, but all writers maintain it.
pub async fn beside_writers(
    gateway: &Gateway,
    table: &Table,
    index: u32,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let target = Target::new(Arc::clone(table));
    let Some(codec) = target.indexes.iter().find(|candidate| candidate.descriptor.id == index) else { return Ok(()) };
    let rebuild = Rebuild { target: &target, index: codec, evaluator: transaction.evaluator };

    let mut rest = table.rows();
    let clock = &gateway.config().clock;
    let mut rows = BATCH_ROWS;
    let mut last_progress = clock.now();
    let mut job = ScanJob::of_index(gateway, &transaction.backend, table, &codec.descriptor.name);
    loop {
        match fill_batch(gateway, rebuild, &rest, rows, transaction.backend.resources.write_quota()).await {
            Ok(None) => {
                // A unique index may still lack an entry. Two duplicate rows share one entry key, so a writer that
                // deleted one row may have deleted the other's entry. Check the index and repair it.
                if codec.descriptor.unique {
                    Box::pin(rebuild.beside_writers(gateway)).await?;
                }
                job.succeed();
                return Ok(());
            }
            Ok(Some((last, count))) => {
                transaction.backend.progresses(count, 0);
                job.advance(count).await?;
                // Continue after the row `last`. No row key is a prefix of another, so `prefix_end` skips no other row.
                rest = KeyRange::new(prefix_end(&last), rest.end);
                rows = (rows * 2).min(BATCH_ROWS);
                last_progress = clock.now();
            }
            Err(error) if error.is_retryable() && clock.now().since(last_progress) < PATIENCE => {
                rows = (rows / 2).max(1);
                clock.sleep(PAUSE).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Writes the entries for the first rows of a range, at most `rows`. Returns the last row's key and the row count, or
/// `None` if the range has no rows. Fails with 53100 once the batches have exceeded `quota`.
async fn fill_batch(
    gateway: &Gateway,
    Rebuild { target, index, evaluator }: Rebuild<'_>,
    range: &KeyRange,
    rows: u64,
    quota: &WriteQuota,
) -> SqlResult<Option<(Bytes, usize)>> {
    let txn = gateway.client().begin().await?;
    let mut scan = txn.scan(ScanOptions { range: range.clone(), limit: rows, ..Default::default() });
    let mut entries: Vec<(Entry, Vec<Datum>)> = Vec::new();
    let mut last: Option<(Bytes, usize)> = None;
    let input_columns = index.input_flags(&target.table);
    let mut value_bytes = 0;
    'batch: while let Some(page) = scan.next_page().await? {
        for (key, value) in page.rows {
            let fetched_value = table::toast::detoast(&txn, &target.table, value, Some(&input_columns)).await?;
            let row = target.codec.decode_keeping_pointers(&key, &fetched_value)?;
            // Only the error for a duplicate in a plain index needs the row.
            let shown_row = if index.labels().is_some() { &[][..] } else { &row[..] };
            for entry in index.entries(&row, &key, &evaluator)? {
                value_bytes += entry.value.len();
                entries.push((entry, shown_row.to_vec()));
            }

            last = Some((key, last.map_or(1, |(_, count)| count + 1)));
            if value_bytes >= BATCH_VALUE_BYTES {
                break 'batch;
            }
        }
    }

    for (entry, row) in unwritten_entries(&txn, target, index, entries).await? {
        let outcome = if entry.unique {
            txn.insert(entry.key.clone(), entry.value)
        } else {
            txn.put(entry.key.clone(), entry.value)
        };
        match outcome {
            Err(kv::Error::AlreadyExists { .. }) => {
                return Err(not_created(target.duplicate_in(index, &entry.key, &row)));
            }
            other => other?,
        }
    }

    let written_bytes = txn.write_bytes();
    match txn.commit(CommitOptions { floor: CommitTsFloor::StartTs, max_commit_ts: None }).await {
        Ok(_) => {
            quota.charge(|| written_bytes)?;
            Ok(last)
        }
        // Another transaction has just written or locked the same index entry. That may be a duplicate, or just an
        // update of the same row. Return a retryable error, so that the next attempt finds out.
        Err(kv::Error::AlreadyExists { .. } | kv::Error::CommitUnknown(_) | kv::Error::RowLocked { .. }) => {
            Err(SqlError::serialization("An index entry was written at the same time."))
        }
        Err(error) => Err(error.into()),
    }
}

/// Filters out the entries of a unique index that concurrent writers have already written. Fails with 23505 if an
/// entry's key is taken by another row.
async fn unwritten_entries(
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
    for ((entry, row), stored_value) in entries.into_iter().zip(txn.get_many(&keys).await?) {
        match stored_value {
            None => missing.push((entry, row)),
            Some(value) if value == entry.value => {}
            Some(_) => return Err(not_created(target.duplicate_in(index, &entry.key, &row))),
        }
    }
    Ok(missing)
}
