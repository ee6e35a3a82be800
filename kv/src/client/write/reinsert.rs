//! Handles the insert of a key that another transaction has deleted after this transaction's snapshot.
//!
//! Such an insert is no write conflict, because the key is free and this transaction has locked it. But the snapshot
//! may still contain the deleted row, and the transaction then has two rows under one key. Reads return the new row,
//! and `Txn::reinserted_in` returns both.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::{KeyRange, Timestamp};

/// Maximum bytes of the keys that one transaction re-inserts after a concurrent delete, including their old values. A
/// limit is needed because they cannot be spilled to the stores.
pub(super) const MAX_REINSERTED_BYTES: usize = 32 << 20;
/// Approximate memory overhead of one entry of `ReinsertedKeys`, in bytes, in addition to its key and value.
pub(super) const KEY_OVERHEAD_BYTES: usize = 128;

/// The keys that this transaction inserts, and that a concurrent transaction has deleted after this transaction's
/// snapshot was taken.
#[derive(Default)]
pub(crate) struct ReinsertedKeys {
    /// For each key: when it was deleted, and its value in the snapshot.
    pub(super) keys: BTreeMap<Bytes, (Timestamp, Option<Bytes>)>,
    pub(super) bytes: usize,
}

impl ReinsertedKeys {
    pub(crate) fn contains_key(&self, key: &[u8]) -> bool {
        self.keys.contains_key(key)
    }

    pub(super) fn rows_before_delete_in<'a>(
        &'a self,
        range: &'a KeyRange,
    ) -> impl Iterator<Item = (Bytes, Timestamp, Bytes)> {
        let keys = self.keys.range(range.start.clone()..).take_while(|(key, _)| range.contains(key));
        keys.filter_map(|(key, (deleted_at, value))| Some((key.clone(), *deleted_at, value.clone()?)))
    }
}
