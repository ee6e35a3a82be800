//! Inserts keys that must be new, also those that were deleted after the snapshot (`reinsert.rs`).

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::KeyRange;

use super::{
    buffer::{BufferLookup, NEWEST_GENERATION},
    reinsert::{KEY_OVERHEAD_BYTES, MAX_REINSERTED_BYTES},
};
use crate::{Error, LockedRow, Txn};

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
    /// Sets a key that must not exist yet. Fails with [`Error::AlreadyExists`] if this transaction has already set it.
    /// If another transaction has, the commit fails with that error.
    pub fn insert(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), Error> {
        let key = key.into();
        {
            let state = self.inner.state.lock();
            // The buffer's own duplicate check does not see the writes that are being spilled to the stores.
            if state.spill_state.is_some()
                && matches!(state.lookup_own_write(&key, NEWEST_GENERATION), BufferLookup::Value(_))
            {
                return Err(Error::AlreadyExists { key });
            }
        }

        self.write_to_buffer(|buffer| buffer.insert(key, value.into()))
    }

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
