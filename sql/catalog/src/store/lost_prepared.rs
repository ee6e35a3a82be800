//! Lost prepared transactions: those that another cluster had prepared at the time that this one was restored to, or has
//! followed up to. Their writes were only locks, which no backup holds.
//!
//! ```text
//!   system table 51    start_ts u64 → a `PreparedRecord` with the identifier, the time, the owner and the database
//! ```
//!
//! A transaction manager takes an unknown identifier for one that is finished. So the record stays until it is rolled
//! back, and meanwhile COMMIT PREPARED says what has happened. The source never stores these records for its own
//! transactions: its backups and its change log make them up (`backup::cluster`).

use bytes::Bytes;
use kv::Txn;

use super::{LOST_PREPARED, loading, prepared::PreparedRecord, rows_of, storage_key};
use crate::error::SqlResult;

/// Returns the key under which another cluster has the transaction of `record`.
pub fn key(record: &PreparedRecord) -> Bytes {
    storage_key(LOST_PREPARED, record.start_ts)
}

/// Returns the value that another cluster has for the transaction of `record`.
pub fn value(record: &PreparedRecord) -> Bytes {
    let mut lost = PreparedRecord::named(&record.gid);
    lost.start_ts = record.start_ts;
    lost.prepared_us = record.prepared_us;
    lost.owner = record.owner;
    lost.database = record.database;
    lost.to_stored().into()
}

/// Returns the records that `txn` sees, the oldest first.
pub async fn read(txn: &Txn) -> SqlResult<Vec<PreparedRecord>> {
    let mut records = Vec::new();
    let mut add = |_: Bytes, stored: Bytes| {
        records.push(PreparedRecord::from_stored(&stored)?);
        Ok(())
    };
    loading::scan(txn, vec![rows_of(LOST_PREPARED)], &mut add).await?;
    Ok(records)
}
