//! Handles the insert of a key that another transaction has deleted after this transaction's snapshot.
//!
//! Such an insert is no write conflict, because the key is free and this transaction has locked it. But the snapshot
//! may still contain the deleted row, and the transaction then has two rows under one key. Reads return the new row,
//! and [`Txn::reinserted_in`] returns both.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::{KeyRange, Timestamp};

use super::{locks::row_locks::LockedRow, txn::Txn};
use crate::Error;

/// Maximum bytes of the keys that one transaction re-inserts after a concurrent delete, including their old values. A
/// limit is needed because they cannot be spilled to the stores.
const MAX_REINSERTED_BYTES: usize = 32 << 20;
/// Approximate memory overhead of one entry of `ReinsertedKeys`, in bytes, in addition to its key and value.
const KEY_OVERHEAD_BYTES: usize = 128;

/// The keys that this transaction inserts, and that a concurrent transaction has deleted after this transaction's
/// snapshot was taken.
#[derive(Default)]
pub(crate) struct ReinsertedKeys {
    /// For each key: when it was deleted, and its value in the snapshot.
    keys: BTreeMap<Bytes, (Timestamp, Option<Bytes>)>,
    bytes: usize,
}

impl ReinsertedKeys {
    pub(super) fn contains_key(&self, key: &[u8]) -> bool {
        self.keys.contains_key(key)
    }

    fn rows_before_delete_in<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = (Bytes, Timestamp, Bytes)> {
        let keys = self.keys.range(range.start.clone()..).take_while(|(key, _)| range.contains(key));
        keys.filter_map(|(key, (deleted_at, value))| Some((key.clone(), *deleted_at, value.clone()?)))
    }
}

/// A key that a concurrent transaction has deleted, and that this transaction has inserted again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReinsertedKey {
    /// The key that was deleted and inserted again.
    pub key: Bytes,
    /// The key's old value. Another transaction has deleted it, but this transaction's snapshot still contains it.
    pub deleted: Bytes,
    /// The key's new value, as written by this transaction. `None` if the current statement sees no such value.
    pub own: Option<Bytes>,
}

impl Txn {
    /// Prepares to insert `keys` under REPEATABLE READ or SERIALIZABLE. `rows` is the result of locking the keys. If a
    /// concurrent transaction has deleted one of them, remembers its old value, which the snapshot still contains.
    ///
    /// Fails with [`Error::Conflict`] if this transaction is serializable and has read a deleted key, or if the
    /// remembered keys and values exceed 32 MiB.
    pub async fn prepare_insert(&self, keys: &[Bytes], rows: &[LockedRow]) -> Result<(), Error> {
        let snapshot = self.first_snapshot();
        let mut deleted_keys = BTreeMap::new();
        for (key, row) in keys.iter().zip(rows) {
            let is_deleted_concurrently = row.value.is_none() && row.commit_ts > snapshot;
            if is_deleted_concurrently
                && (self.own(key).is_none() || self.state()?.buffer.is_inserted(key))
                && !self.state()?.reinserted_keys.contains_key(key)
            {
                // A serializable transaction cannot both have seen the old row and insert after its delete.
                if self.has_read(key) {
                    return Err(Error::Conflict { key: key.clone() });
                }
                deleted_keys.insert(key.clone(), row.commit_ts);
            }
        }
        if deleted_keys.is_empty() {
            return Ok(());
        }

        // The snapshot still contains the deleted rows, so their values are kept beside the new ones.
        let old_rows = self
            .round_trip_counting_client()
            .read_many(deleted_keys.keys().cloned().collect(), self.point_read_options(snapshot))
            .await?;

        let reinserted = &mut self.state()?.reinserted_keys;
        for (key, deleted_at) in deleted_keys {
            let value =
                old_rows.binary_search_by(|pair| pair.key.cmp(&key)).ok().map(|index| old_rows[index].value.clone());
            reinserted.bytes += KEY_OVERHEAD_BYTES + key.len() + value.as_ref().map_or(0, Bytes::len);
            if reinserted.bytes > MAX_REINSERTED_BYTES {
                return Err(Error::Conflict { key });
            }
            reinserted.keys.insert(key, (deleted_at, value));
        }
        Ok(())
    }

    /// Returns whether this transaction has inserted a key that a concurrent transaction had deleted.
    pub fn has_reinserted(&self) -> bool {
        !self.inner.state.lock().reinserted_keys.keys.is_empty()
    }

    /// Returns the keys in `range` that this transaction has inserted after a concurrent transaction deleted them, in
    /// ascending order. Lists only those whose old row is still visible in the snapshot.
    pub async fn reinserted_in(&self, range: &KeyRange) -> Result<Vec<ReinsertedKey>, Error> {
        let keys = Vec::from_iter(self.state()?.reinserted_keys.rows_before_delete_in(range));
        let mut reinserted = Vec::new();
        for (key, deleted_at, deleted) in keys {
            let own_value = match self.own(&key) {
                // This transaction's write may already be at the store. To read only that write, read at the timestamp
                // of the delete, when the key had no committed value.
                None if self.has_spilled() => {
                    self.round_trip_counting_client().read_at(key.clone(), self.point_read_options(deleted_at)).await?
                }
                own_value => own_value.flatten(),
            };
            reinserted.push(ReinsertedKey { key, deleted, own: own_value });
        }
        Ok(reinserted)
    }
}
