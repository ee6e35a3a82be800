//! Reads and writes the Protobuf records of the system tables of origins and subscriptions.

use bytes::Bytes;
use catalog::{
    envelope::{record_of, versioned},
    error::SqlResult,
    store::commit,
};
use kv::{Client, OnLocked, RowLock, RowLockMode, ScanOptions, Txn};
use prost::Message;
use proto::{
    KeyRange,
    keyspace::{SQL_KEYSPACE, index_prefix},
};

/// Returns the key that consists of `ids` in an index of a system table.
pub(crate) fn key((table, index): (u64, u32), ids: &[u32]) -> Bytes {
    let mut key = index_prefix(SQL_KEYSPACE, table, index).to_vec();
    key.extend(ids.iter().flat_map(|id| id.to_be_bytes()));
    key.into()
}

pub(crate) async fn get<R: Message + Default>(txn: &Txn, key: &Bytes) -> SqlResult<Option<R>> {
    txn.get(key).await?.map(|value| record_of(&value)).transpose()
}

/// Returns the records from the key `start` up to, but excluding, the key `end`.
pub(crate) async fn list<R: Message + Default>(txn: &Txn, start: Bytes, end: Bytes) -> SqlResult<Vec<R>> {
    let mut scan = txn.scan(ScanOptions { range: KeyRange::new(start, end), ..ScanOptions::default() });
    let mut records = Vec::new();
    while let Some(page) = scan.next_page().await? {
        for (_, value) in &page.rows {
            records.push(record_of(value)?);
        }
    }
    Ok(records)
}

/// Locks keys for writing, and returns their newest records.
pub(crate) async fn lock_all<R: Message + Default>(txn: &Txn, keys: &[Bytes]) -> SqlResult<Vec<Option<R>>> {
    let label = Bytes::from_static(b"the state of logical replication");
    let lock = RowLock { mode: RowLockMode::KeyWrite, on_locked: OnLocked::Wait, absent: true, label };
    let rows = txn.lock_rows(keys, &lock).await?;
    rows.into_iter().map(|row| row.value.map(|value| record_of(&value)).transpose()).collect()
}

/// Locks a key for writing, and returns its newest record.
pub(crate) async fn lock<R: Message + Default>(txn: &Txn, key: &Bytes) -> SqlResult<Option<R>> {
    Ok(lock_all(txn, std::slice::from_ref(key)).await?.pop().flatten())
}

pub(crate) fn put(txn: &Txn, key: Bytes, record: &impl Message) -> SqlResult<()> {
    Ok(txn.put(key, versioned(record))?)
}

/// Replaces a record in a transaction of its own. Nothing is written if `change` returns `None` or fails.
pub(crate) async fn update<R: Message + Default>(
    client: &Client,
    key: Bytes,
    change: impl FnOnce(Option<R>) -> SqlResult<Option<R>>,
) -> SqlResult<()> {
    let txn = client.begin().await?;
    match lock(&txn, &key).await.and_then(change) {
        Ok(Some(record)) => {
            put(&txn, key, &record)?;
            Ok(commit(&txn).await.map(drop)?)
        }
        unchanged => {
            txn.rollback();
            unchanged.map(drop)
        }
    }
}
