//! The records of the history of waits (crate `diagnosis`).
//!
//! ```text
//!   system table 53    end u64 ‖ store u64 → record    what one node has seen until `end`, in microseconds since 1970
//! ```
//!
//! The records belong to one cluster, and are in no backup.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use kv::{Client, ScanOptions, Txn};
use prost::Message;
use proto::{
    KeyRange,
    keyspace::{SQL_KEYSPACE, index_prefix},
};

use super::WAIT_HISTORY;
use crate::{
    envelope::{record_of, versioned},
    error::SqlResult,
};

/// How long a record is kept.
pub const RETENTION: Duration = Duration::from_hours(24);
/// The time between two deletions of expired records by one node.
pub const EXPIRY_INTERVAL: Duration = Duration::from_mins(10);
/// The most records that one transaction deletes.
const DELETIONS_PER_COMMIT: u64 = 500;

fn key(end_us: u64, store: u64) -> Bytes {
    [&index_prefix(SQL_KEYSPACE, WAIT_HISTORY, 0)[..], &end_us.to_be_bytes(), &store.to_be_bytes()].concat().into()
}

fn keys_of(ends_us: Range<u64>) -> KeyRange {
    KeyRange::new(key(ends_us.start, 0), key(ends_us.end, 0))
}

/// Writes the record of `store` that ends at `end_us`.
pub fn write(txn: &Txn, end_us: u64, store: u64, record: &impl Message) -> SqlResult<()> {
    Ok(txn.put(key(end_us, store), versioned(record))?)
}

/// Visits the records that end within `ends_us`, newest first, until `visit` returns false.
pub async fn visit<R: Message + Default>(
    client: &Client,
    ends_us: Range<u64>,
    mut visit: impl FnMut(R) -> SqlResult<bool>,
) -> SqlResult<()> {
    if ends_us.is_empty() {
        return Ok(());
    }

    let txn = client.begin().await?;
    let mut scan = txn.scan(ScanOptions { range: keys_of(ends_us), reverse: true, ..ScanOptions::default() });
    while let Some(page) = scan.next_page().await? {
        for (_, value) in page.rows {
            if !visit(record_of(&value)?)? {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Deletes some of the records of all nodes that have expired at `now_us`. Returns when to call it again; `None` if no
/// record is left.
pub async fn delete_expired(client: &Client, now_us: u64) -> SqlResult<Option<u64>> {
    let txn = client.begin().await?;
    let options = ScanOptions { range: keys_of(0..u64::MAX), limit: DELETIONS_PER_COMMIT, ..ScanOptions::default() };
    let mut scan = txn.scan(options);
    let mut oldest = Vec::new();
    while let Some(page) = scan.next_page().await? {
        oldest.extend(page.rows.into_iter().map(|(key, _)| key));
    }

    let first_kept = key(now_us.saturating_sub(RETENTION.as_micros() as u64), 0);
    let (expired, kept) = oldest.split_at(oldest.partition_point(|key| *key < first_kept));
    for key in expired {
        txn.delete(key.clone())?;
    }
    super::commit(&txn).await?;

    let end_us = |key: &Bytes| Some(u64::from_be_bytes(*key[..key.len() - size_of::<u64>()].last_chunk()?));
    Ok(match kept.first().and_then(end_us) {
        Some(end_us) => Some(end_us.min(now_us) + (RETENTION + EXPIRY_INTERVAL).as_micros() as u64),
        None => (expired.len() as u64 == DELETIONS_PER_COMMIT).then_some(now_us),
    })
}
