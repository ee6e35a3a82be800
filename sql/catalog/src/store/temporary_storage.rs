//! The storage ids of temporary tables and sequences.
//!
//! They are the upper half of all storage ids, so their rows lie in one key range, which backups leave out. A gateway
//! reserves them in blocks. Each block has one garbage note from the start, so whatever it holds is deleted once the
//! gateway's process has ended, and no table in it needs a note of its own.

use std::ops::Range;

use bytes::Bytes;
use kv::{Client, ScanOptions, Txn};
use proto::{
    KeyRange,
    keyspace::{SQL_KEYSPACE, index_prefix, keyspace_range, table_range},
};

use crate::{
    database::LAST_PERMANENT_STORAGE_ID,
    error::{SqlError, SqlResult, sql_bail},
    store::{self, garbage, garbage::Garbage},
};

/// The lowest storage id of a temporary table or sequence.
pub const FIRST_STORAGE_ID: u64 = LAST_PERMANENT_STORAGE_ID + 1;
/// The number of storage ids in a block.
pub const BLOCK_SIZE: u64 = 4096;
/// The number of blocks. The last ids stay unused, so that each block ends where another storage id begins.
const BLOCK_COUNT: u64 = FIRST_STORAGE_ID / BLOCK_SIZE - 1;

/// The index, in the internal table of garbage notes, whose prefix is the key of the last block's number.
const LAST_BLOCK_INDEX: u32 = 1;
/// The maximum number of attempts to reserve a block while other gateways do the same.
const MAX_ATTEMPTS: usize = 200;

/// Returns true for the storage id of a temporary table or sequence.
pub fn is_temporary_storage(storage_id: u64) -> bool {
    storage_id >= FIRST_STORAGE_ID
}

/// Returns the key range with the rows of all temporary tables.
pub fn rows() -> KeyRange {
    KeyRange::new(table_range(SQL_KEYSPACE, FIRST_STORAGE_ID).start, keyspace_range(SQL_KEYSPACE).end)
}

/// Returns the key range with the rows that have these storage ids.
pub(crate) fn rows_of(ids: Range<u64>) -> KeyRange {
    KeyRange::new(table_range(SQL_KEYSPACE, ids.start).start, table_range(SQL_KEYSPACE, ids.end).start)
}

/// Reserves a block for the gateway with the id `owner`, and returns its first storage id. Fails with 54000 if none is
/// left.
pub async fn reserve_block(client: &Client, owner: u64) -> SqlResult<u64> {
    for _ in 0..MAX_ATTEMPTS {
        let txn = client.begin().await?;
        let first_id = FIRST_STORAGE_ID + draw_block_number(&txn).await? * BLOCK_SIZE;
        garbage::put_record(&txn, owner, Garbage::TemporaryBlock(first_id))?;

        match store::commit(&txn).await {
            Ok(_) => return Ok(first_id),
            Err(error) if error.is_retryable() || matches!(error, kv::Error::CommitUnknown(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(SqlError::serialization("Too many nodes are creating temporary tables at once."))
}

async fn draw_block_number(txn: &Txn) -> SqlResult<u64> {
    let key = index_prefix(SQL_KEYSPACE, store::GARBAGE, LAST_BLOCK_INDEX);
    let last_number = match txn.get(&key).await? {
        Some(bytes) => u64::from_be_bytes(store::number(&bytes, "the counter of temporary storage")?),
        None => 0,
    };

    // A backup has statistics by storage id, but not this counter. Following the clock keeps a restored cluster from
    // using the ids of its original.
    let number = (last_number + 1).max(txn.start_ts().physical_ms() / 1000);
    if number >= BLOCK_COUNT {
        sql_bail!(PROGRAM_LIMIT_EXCEEDED, "the storage ids of temporary tables are used up");
    }

    txn.put(key, number.to_be_bytes().to_vec())?;
    Ok(number)
}

/// Deletes in `txn` the statistics and the sequence values that are stored under these storage ids.
pub(crate) async fn delete_records(txn: &Txn, ids: Range<u64>) -> SqlResult<()> {
    let range_of = |key: &dyn Fn(u64) -> Bytes| KeyRange::new(key(ids.start), key(ids.end));
    let ranges = [
        range_of(&|id| store::storage_key(store::SEQUENCE_VALUES, id)),
        range_of(&|id| store::statistics_key(store::SUMMARIES, id)),
        range_of(&|id| store::statistics_key(store::SAMPLES, id)),
        range_of(&|id| store::statistics_key(store::COLUMN_STATISTICS, id)),
    ];

    for range in ranges {
        let mut scan = txn.scan(ScanOptions { range, ..ScanOptions::default() });
        while let Some(page) = scan.next_page().await? {
            for (key, _) in page.rows {
                txn.delete(key)?;
            }
        }
    }
    Ok(())
}
