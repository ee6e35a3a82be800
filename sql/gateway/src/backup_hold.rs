//! Backup holds: records that postpone the deletion of dropped tables and indexes while a backup runs.
//!
//! ```text
//!   system table 14     id u64 BE → the timestamp of the last renewal, u64 BE
//! ```
//!
//! A hold ends only when its record is deleted, and that deletion conflicts with a concurrent renewal. So a successful
//! renewal proves that no dropped table was deleted since the hold was taken.

use std::time::Duration;

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    store::{BACKUP_HOLDS, commit, number},
};
use kv::{Client, ScanOptions};
use proto::{
    Timestamp,
    keyspace::{SQL_KEYSPACE, index_prefix, index_range},
};

/// How long a backup protects dropped tables from deletion without renewing its record. Long enough for several
/// failovers.
pub const TERM: Duration = Duration::from_secs(120);

fn key(id: u64) -> Bytes {
    [&index_prefix(SQL_KEYSPACE, BACKUP_HOLDS, 0)[..], &id.to_be_bytes()].concat().into()
}

/// Commits a new hold and returns its id. The caller must [`renew`] it within every [`TERM`].
pub async fn take(client: &Client) -> SqlResult<u64> {
    let txn = client.begin().await?;
    let id = txn.start_ts().0;
    txn.put(key(id), id.to_be_bytes().to_vec())?;
    commit(&txn).await?;
    Ok(id)
}

/// Extends the hold `id` by another [`TERM`]. Fails with 55000 if it has expired and was deleted.
pub async fn renew(client: &Client, id: u64) -> SqlResult<()> {
    let txn = client.begin().await?;
    if txn.get(&key(id)).await?.is_none() {
        let message = "the backup was interrupted for too long, and its snapshot is gone";
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    txn.put(key(id), txn.start_ts().0.to_be_bytes().to_vec())?;
    Ok(commit(&txn).await.map(drop)?)
}

/// Ends the hold `id`, so that dropped tables can be deleted again. It is no error if the hold is gone.
pub async fn release(client: &Client, id: u64) -> SqlResult<()> {
    let txn = client.begin().await?;
    txn.delete(key(id))?;
    Ok(commit(&txn).await.map(drop)?)
}

/// Returns whether a running backup forbids deleting dropped tables and indexes. If none does, deletes the records of
/// backups that were not renewed in time.
pub(crate) async fn is_any_active(client: &Client) -> SqlResult<bool> {
    let txn = client.begin().await?;
    let mut scan = txn.scan(ScanOptions { range: index_range(SQL_KEYSPACE, BACKUP_HOLDS, 0), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        for (key, value) in page.rows {
            let renewed = Timestamp(u64::from_be_bytes(number(&value, "a backup's hold")?));
            let age = Duration::from_millis(txn.start_ts().physical_ms().saturating_sub(renewed.physical_ms()));
            if age < TERM {
                return Ok(true);
            }
            txn.delete(key)?;
        }
    }

    commit(&txn).await?;
    Ok(false)
}
