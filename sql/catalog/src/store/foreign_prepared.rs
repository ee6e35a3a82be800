//! Foreign prepared transactions: those that another cluster had prepared at the time that this one was restored to, or
//! has followed up to.
//!
//! ```text
//!   system table 51    start_ts u64 → a `PreparedRecord`, with its locks or only with its name
//! ```
//!
//! A promotion prepares those with locks here too, and deletes their records. The others are *lost*. A transaction
//! manager takes an unknown identifier for one that is finished. So such a record stays until it is rolled back, and
//! meanwhile COMMIT PREPARED says what has happened.
//!
//! The source never stores these records for its own transactions: its backups and its change log make them up
//! (`backup::cluster`).

use bytes::Bytes;
use kv::Txn;

use super::{
    FOREIGN_PREPARED, loading,
    prepared::{PreparedRecord, StoredLocks},
    rows_of, storage_key,
};
use crate::error::SqlResult;

/// Returns the key under which another cluster has the transaction of `record`.
pub fn key(record: &PreparedRecord) -> Bytes {
    storage_key(FOREIGN_PREPARED, record.start_ts)
}

/// Returns the value that has only the identifier, the time, the owner and the database of `record`.
pub fn name_only(record: &PreparedRecord) -> Bytes {
    let mut name = PreparedRecord::named(&record.gid);
    name.start_ts = record.start_ts;
    name.prepared_us = record.prepared_us;
    name.owner = record.owner;
    name.database = record.database;
    name.to_stored().into()
}

/// Returns the value with which another cluster can prepare the transaction of `record`.
pub fn with_locks(record: &PreparedRecord, locks: StoredLocks) -> Bytes {
    let mut foreign = record.clone();
    foreign.locks_bytes = 0;
    foreign.locks = Some(locks);
    foreign.to_stored().into()
}

/// Makes all transactions lost in `txn`, because the cluster will change the rows that their locks were taken on.
pub async fn drop_locks(txn: &Txn) -> SqlResult<()> {
    for record in read(txn).await?.iter().filter(|record| record.locks.is_some()) {
        txn.put(key(record), name_only(record))?;
    }
    Ok(())
}

/// Returns the records that `txn` sees, the oldest first.
pub async fn read(txn: &Txn) -> SqlResult<Vec<PreparedRecord>> {
    let mut records = Vec::new();
    let mut add = |_: Bytes, stored: Bytes| {
        records.push(PreparedRecord::from_stored(&stored)?);
        Ok(())
    };
    loading::scan(txn, vec![rows_of(FOREIGN_PREPARED)], &mut add).await?;
    Ok(records)
}
