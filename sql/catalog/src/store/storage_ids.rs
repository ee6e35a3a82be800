//! Storage ids: the key prefixes of tables' rows, sequences' values and databases' large objects.
//!
//! They come from a stored counter and are never used again, so no key of a dropped table can be taken for a new one's.
//! A gateway that uses many reserves some in advance, which saves a commit for each.

use std::ops::Range;

use kv::{Client, Txn};
use parking_lot::Mutex;

use super::{COUNTER_ATTEMPTS, NEXT_STORAGE_ID, commit, corrupt, counter, next_id, set_counter, temporary_storage};
use crate::error::{SqlError, SqlResult, sql_bail};

/// A gateway reserves one id in advance for every `AHEAD_DIVISOR` ids that it has used. So the first tables of a new
/// cluster get consecutive ids, for which its regions are split beforehand.
const AHEAD_DIVISOR: u64 = 8;
const MAX_AHEAD: u64 = 1024;

/// The storage ids that this gateway has reserved in advance.
#[derive(Default)]
pub struct StorageIdAllocator(Mutex<ReservedIds>);

#[derive(Default)]
struct ReservedIds {
    remaining: Range<u64>,
    used_count: u64,
}

impl StorageIdAllocator {
    /// Allocates `count` consecutive storage ids and returns the first. Fails with 54000 if they are used up, and with
    /// 55000 while a backup is being restored.
    pub async fn take(&self, client: &Client, count: u64) -> SqlResult<u64> {
        let ahead = {
            let mut reserve = self.0.lock();
            let ahead = (reserve.used_count / AHEAD_DIVISOR).min(MAX_AHEAD);
            reserve.used_count += count;
            let first = reserve.remaining.start;
            if first + count <= reserve.remaining.end {
                reserve.remaining.start += count;
                return Ok(first);
            }
            ahead
        };

        let first = allocate(client, count + ahead).await?;
        self.0.lock().remaining = first + count..first + count + ahead;
        Ok(first)
    }
}

/// Returns the first storage id that no gateway has reserved.
pub async fn next(txn: &Txn) -> SqlResult<u64> {
    counter(txn, NEXT_STORAGE_ID).await?.ok_or_else(|| corrupt("no counter of storage ids"))
}

/// Advances the stored counter by `count`, in a transaction of its own, and returns its former value.
async fn allocate(client: &Client, count: u64) -> SqlResult<u64> {
    for _ in 0..COUNTER_ATTEMPTS {
        let txn = client.begin().await?;
        next_id(&txn).await?;
        let first = next(&txn).await?;
        let Some(end) = first.checked_add(count).filter(|end| *end <= temporary_storage::FIRST_STORAGE_ID) else {
            sql_bail!(PROGRAM_LIMIT_EXCEEDED, "the cluster's storage ids are used up");
        };

        set_counter(&txn, NEXT_STORAGE_ID, end)?;
        match commit(&txn).await {
            Ok(_) => return Ok(first),
            Err(e) if e.is_retryable() || matches!(e, kv::Error::CommitUnknown(_)) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Err(SqlError::serialization("Storage ids are being taken by too many statements at once."))
}
