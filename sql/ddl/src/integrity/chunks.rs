//! Finds the chunks of long values that no row points to. A missing chunk shows when its row is read.

use std::collections::BTreeSet;

use bytes::Bytes;
use catalog::{TableDescriptor, error::SqlResult};
use kv::Txn;
use proto::keyspace::{SQL_KEYSPACE, TOAST_INDEX, index_range};
use table::codec::Pointers;

use super::{
    MAX_FAULTS,
    index::{Batches, IndexDigest},
};

/// Returns the keys of the chunks that the stored row `value` points to; none if it is corrupt.
fn chunk_keys(table: &TableDescriptor, value: &[u8]) -> Vec<Bytes> {
    let pointers = Pointers::of_row(value).unwrap_or_default();
    pointers.iter().flat_map(|pointer| pointer.chunk_keys(table.storage_id)).collect()
}

/// Adds the chunks of the stored row `value` to `digest`.
pub(super) fn add_expected(digest: &mut IndexDigest, table: &TableDescriptor, value: &[u8]) {
    for key in chunk_keys(table, value) {
        digest.add_expected_key(&key);
    }
}

/// Returns the keys of the first orphaned chunks. `digest` has the chunks of all rows.
pub(super) async fn orphans(txn: &Txn, table: &TableDescriptor, mut digest: IndexDigest) -> SqlResult<Vec<Bytes>> {
    let range = index_range(SQL_KEYSPACE, table.storage_id, TOAST_INDEX);
    let mut chunks = Batches::new(txn, range.clone());
    while let Some(batch) = chunks.next().await? {
        batch.iter().for_each(|(key, _)| digest.subtract_stored(key, &[]));
    }
    if digest.is_match() {
        return Ok(Vec::new());
    }

    let mut expected_keys = BTreeSet::new();
    let mut rows = Batches::new(txn, table.rows());
    while let Some(batch) = rows.next().await? {
        let keys = batch.iter().flat_map(|(_, value)| chunk_keys(table, value));
        expected_keys.extend(keys.filter(|key| digest.may_differ(key)));
    }

    let mut orphans = Vec::new();
    let mut chunks = Batches::new(txn, range);
    while orphans.len() < MAX_FAULTS
        && let Some(batch) = chunks.next().await?
    {
        let keys = batch.iter().map(|(key, _)| key);
        let orphaned_keys = keys.filter(|key| digest.may_differ(key) && !expected_keys.contains(*key));
        orphans.extend(orphaned_keys.map(|key| Bytes::copy_from_slice(key)));
    }
    Ok(orphans)
}
