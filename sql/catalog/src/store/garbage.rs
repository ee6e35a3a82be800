//! Garbage notes: persistent records of keys that no snapshot needs, and that are to be deleted.
//!
//! A bulk load or index build writes outside a transaction. So it writes a note first, in case it fails, and removes
//! the note once its table or index is in the catalog. What is dropped after that has a [dropped note](super::dropped).
//!
//! The SQL node that wrote a note performs the deletion. A job handles the notes of dead nodes ([`delete_abandoned`]).

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};
use kv::{Client, Job, JobKind, OnLocked, RowLock, RowLockMode, ScanOptions, Txn};
use proto::{
    KeyRange,
    keyspace::{PREFIX_LEN, SQL_KEYSPACE, index_range, keyspace_range, table_range},
};

use crate::{
    error::SqlResult,
    store::{
        DROPPED_INDEXES, GARBAGE, commit, corrupt, dropped, number, placement_notes, storage_key, temporary_storage,
    },
};

/// A range of keys that is no longer used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Garbage {
    /// All rows and index entries of a dropped table, by its storage id (key prefix).
    Storage(u64),
    /// The entries of a dropped index of a table that still exists: storage id, index id.
    Index(u64, u32),
    /// A whole [block of temporary storage](crate::store::temporary_storage), by its first storage id.
    TemporaryBlock(u64),
    /// The temporary storage ids from the first up to, but without, the second. Their note is that of their block.
    TemporaryIds(u64, u64),
}

impl Garbage {
    /// Returns the key range that is to be deleted.
    pub fn keys(self) -> KeyRange {
        match self {
            Garbage::Storage(storage_id) => table_range(SQL_KEYSPACE, storage_id),
            Garbage::Index(storage_id, index) => index_range(SQL_KEYSPACE, storage_id, index),
            Garbage::TemporaryBlock(first_id) => {
                temporary_storage::rows_of(first_id..first_id + temporary_storage::BLOCK_SIZE)
            }
            Garbage::TemporaryIds(start, end) => temporary_storage::rows_of(start..end),
        }
    }

    /// Returns true if the keys lie in a block of temporary storage, whose note covers them.
    pub fn is_temporary(self) -> bool {
        match self {
            Garbage::Storage(storage_id) | Garbage::Index(storage_id, _) => {
                temporary_storage::is_temporary_storage(storage_id)
            }
            Garbage::TemporaryBlock(_) | Garbage::TemporaryIds(..) => true,
        }
    }

    fn record_key(self) -> Bytes {
        match self {
            Garbage::Storage(storage_id) | Garbage::TemporaryBlock(storage_id) => storage_key(GARBAGE, storage_id),
            Garbage::TemporaryIds(start, _) => storage_key(GARBAGE, start - start % temporary_storage::BLOCK_SIZE),
            Garbage::Index(storage_id, index) => {
                let mut key = BytesMut::from(&storage_key(DROPPED_INDEXES, storage_id)[..]);
                key.put_u32(index);
                key.freeze()
            }
        }
    }

    /// Deletes the garbage note in `txn`, and the placement note that may go with it.
    fn delete_notes(self, txn: &Txn) -> SqlResult<()> {
        if let Garbage::Storage(storage_id) = self {
            txn.delete(placement_notes::key(storage_id))?;
        }
        Ok(txn.delete(self.record_key())?)
    }

    /// Returns true if `txn` sees a garbage note or a dropped note for these keys, which it does until they are deleted.
    pub async fn has_note(self, txn: &Txn) -> SqlResult<bool> {
        Ok(txn.get(&self.record_key()).await?.is_some() || dropped::note_of(txn, self).await?.is_some())
    }

    /// Returns true if a table that `txn` sees uses this storage id or index, so that its data must not be deleted.
    pub async fn is_published(self, txn: &Txn) -> SqlResult<bool> {
        let (Garbage::Storage(storage_id) | Garbage::Index(storage_id, _)) = self else { return Ok(false) };
        let tables = super::tables_by_storage(txn, &[storage_id]).await?;
        Ok(tables.values().any(|(_, table)| self.is_part_of(table)))
    }

    async fn is_or_was_published(self, txn: &Txn) -> SqlResult<bool> {
        Ok(self.is_published(txn).await? || dropped::are_kept(txn, &[self]).await?.contains(&true))
    }

    fn is_part_of(self, table: &crate::TableDescriptor) -> bool {
        match self {
            Garbage::Storage(storage_id) => table.storage_id == storage_id,
            Garbage::Index(storage_id, index) => {
                let mut ids = table.indexes.iter().map(|index| index.id);
                let mut on_expressions = table.expression_indexes.iter().map(|index| index.id);
                table.storage_id == storage_id && (ids.any(|id| id == index) || on_expressions.any(|id| id == index))
            }
            Garbage::TemporaryBlock(_) | Garbage::TemporaryIds(..) => false,
        }
    }
}

/// Returns those of the key ranges `candidates` that a table or a database of the catalog uses.
pub(super) async fn in_use(txn: &Txn, candidates: &[Garbage]) -> SqlResult<Vec<Garbage>> {
    let storage_id = |garbage: &Garbage| match *garbage {
        Garbage::Storage(storage_id) | Garbage::Index(storage_id, _) => Some(storage_id),
        Garbage::TemporaryBlock(_) | Garbage::TemporaryIds(..) => None,
    };
    let storage_ids = Vec::from_iter(candidates.iter().filter_map(storage_id));
    if storage_ids.is_empty() {
        return Ok(Vec::new());
    }

    let tables = super::tables_by_storage(txn, &storage_ids).await?;
    let cluster = super::load_cluster(txn).await?;
    let large_objects = BTreeSet::from_iter(cluster.databases().map(|it| Garbage::Storage(it.large_objects)));
    let is_used = |garbage: &Garbage| {
        let table = storage_id(garbage).and_then(|id| tables.get(&id));
        large_objects.contains(garbage) || table.is_some_and(|(_, table)| garbage.is_part_of(table))
    };
    Ok(candidates.iter().copied().filter(is_used).collect())
}

/// A garbage note: a stored reminder that some table or index data has to be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GarbageRecord {
    /// The dropped table or index whose data is to be deleted.
    pub garbage: Garbage,
    /// The id of the SQL node that recorded this pending deletion, and that will perform it.
    pub owner: u64,
}

pub(crate) fn put_record(txn: &Txn, owner: u64, garbage: Garbage) -> SqlResult<()> {
    Ok(txn.put(garbage.record_key(), owner.to_be_bytes().to_vec())?)
}

/// Records a pending deletion for a new table or index, so that its data is cleaned up if the build fails. The build
/// needs this because it writes outside a transaction. After a successful build, call [`forget`].
pub async fn note(client: &Client, owner: u64, filled: Garbage) -> SqlResult<()> {
    let txn = client.begin().await?;
    put_record(&txn, owner, filled)?;
    commit(&txn).await?;
    Ok(())
}

/// Cancels the pending deletions (garbage notes) of newly built tables and indexes. Called once they are in the
/// catalog, so that their data is kept.
pub async fn forget(client: &Client, published: &[Garbage]) -> SqlResult<()> {
    let txn = client.begin().await?;
    published.iter().try_for_each(|published| published.delete_notes(&txn))?;
    commit(&txn).await?;
    Ok(())
}

/// Returns all garbage notes (reminders to delete data) that `txn` sees.
pub async fn notes(txn: &Txn) -> SqlResult<Vec<GarbageRecord>> {
    let mut records = Vec::new();
    for table in [GARBAGE, DROPPED_INDEXES] {
        let mut scan = txn.scan(ScanOptions { range: index_range(SQL_KEYSPACE, table, 0), ..Default::default() });
        while let Some(page) = scan.next_page().await? {
            for (key, value) in page.rows {
                records.push(decode(table, key.get(PREFIX_LEN..).unwrap_or_default(), &value)?);
            }
        }
    }
    Ok(records)
}

fn decode(table: u64, ids: &[u8], value: &[u8]) -> SqlResult<GarbageRecord> {
    const WHAT: &str = "a garbage record";
    let (storage_id, rest) = ids.split_first_chunk().ok_or_else(|| corrupt(WHAT))?;
    let storage_id = u64::from_be_bytes(*storage_id);
    let garbage = match (table, rest) {
        (GARBAGE, []) if temporary_storage::is_temporary_storage(storage_id) => Garbage::TemporaryBlock(storage_id),
        (GARBAGE, []) => Garbage::Storage(storage_id),
        (DROPPED_INDEXES, index) => Garbage::Index(storage_id, u32::from_be_bytes(number(index, WHAT)?)),
        _ => return Err(corrupt(WHAT)),
    };
    Ok(GarbageRecord { garbage, owner: u64::from_be_bytes(number(value, WHAT)?) })
}

/// Deletes the keys in `batch`, which no node uses any more, unless a dropped note keeps them. Then removes their
/// garbage notes. Retries the deletion until it succeeds; after an error nothing was deleted.
///
/// The key ranges may hold Percolator commit records that are needed to resolve locks elsewhere. So the last commit in
/// them must be `kv::COMMIT_MEMORY` old.
pub async fn delete(client: &Client, batch: &[Garbage]) -> SqlResult<()> {
    let are_kept = dropped::are_kept(&client.begin().await?, batch).await?;
    let unused =
        Vec::from_iter(batch.iter().zip(are_kept).filter(|(_, is_kept)| !is_kept).map(|(garbage, _)| *garbage));
    if unused.is_empty() {
        return Ok(());
    }

    let job = client.jobs().start(JobKind::DroppedData, Bytes::new(), unused.len() as u64);
    delete_keys(client, &unused, &job).await;
    while let Err(error) = job.batch(async { delete_records(&client.begin().await?, &unused).await }).await {
        job.retry_after(error).await;
    }
    job.succeed();
    Ok(())
}

/// Resolves the locks that need the key ranges of `batch`, and deletes those ranges.
pub(super) async fn delete_keys(client: &Client, batch: &[Garbage], job: &Job) {
    let ranges: Vec<KeyRange> = batch.iter().map(|garbage| garbage.keys()).collect();
    client.finish_transactions(&ranges, &keyspace_range(SQL_KEYSPACE), job).await;
    for range in &ranges {
        client.delete_range_unsafe(range, job).await;
        job.advance(1);
    }
}

/// Deletes the records of the pending deletions in `batch`, and the statistics of their tables. Then commits `txn`.
pub(super) async fn delete_records(txn: &Txn, batch: &[Garbage]) -> SqlResult<()> {
    for garbage in batch {
        if let Garbage::TemporaryIds(start, end) = *garbage {
            temporary_storage::delete_records(txn, start..end).await?;
            continue;
        }

        garbage.delete_notes(txn)?;
        if let Garbage::TemporaryBlock(first_id) = *garbage {
            temporary_storage::delete_records(txn, first_id..first_id + temporary_storage::BLOCK_SIZE).await?;
        }
        if let Garbage::Storage(storage_id) = *garbage {
            for index in [crate::store::SUMMARIES, crate::store::SAMPLES, crate::store::COLUMN_STATISTICS] {
                txn.delete(crate::store::statistics_key(index, storage_id))?;
            }
        }
    }
    commit(txn).await?;
    Ok(())
}

/// Deletes the garbage of a note whose owner is dead. If the table or index is in the catalog after all, or was until a
/// drop, only the note goes. A note that has got another owner meanwhile stays.
pub async fn delete_abandoned(client: &Client, note: GarbageRecord, job: &Job) -> SqlResult<()> {
    let txn = client.begin().await?;
    let label = Bytes::from_static(b"garbage is collected");
    let lock = RowLock { mode: RowLockMode::Update, on_locked: OnLocked::Skip, absent: false, label };
    let locked = txn.lock_rows(&[note.garbage.record_key()], &lock).await?;
    if locked.iter().all(|row| row.value.as_deref() != Some(&note.owner.to_be_bytes())) {
        txn.rollback();
        return Ok(());
    }

    if note.garbage.is_or_was_published(&txn).await? {
        note.garbage.delete_notes(&txn)?;
        return Ok(commit(&txn).await.map(drop)?);
    }

    tracing::info!(garbage = ?note.garbage, owner = note.owner, "garbage of a gateway that is gone is deleted");
    delete_keys(client, &[note.garbage], job).await;
    // The record goes last, so that a crash leaves the deletion for another node to finish.
    delete_records(&txn, &[note.garbage]).await
}
