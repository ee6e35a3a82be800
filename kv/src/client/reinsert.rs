//! Inserting a key that another transaction has deleted since this transaction's snapshot.
//!
//! That is no write conflict: the key is free and locked. But if the snapshot has the deleted row, the transaction sees
//! two rows under one key from then on. Reads return its own row, and [`Txn::reinserted_in`] returns both.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::{KeyRange, Timestamp};

use super::{row_locks::LockedRow, txn::Txn};
use crate::Error;

/// Maximum bytes of one transaction's reinserted keys and their deleted values. They stay in memory when its writes are
/// spilled.
const MAX_REINSERTED_BYTES: usize = 32 << 20;
/// Approximate memory overhead of a reinserted key, in addition to its bytes.
const KEY_OVERHEAD: usize = 128;

/// The keys that a transaction inserts after others have deleted them since its snapshot.
#[derive(Default)]
pub(crate) struct Reinsertions {
    /// For each key: when it was deleted, and its value in the snapshot.
    keys: BTreeMap<Bytes, (Timestamp, Option<Bytes>)>,
    bytes: usize,
}

impl Reinsertions {
    pub(super) fn contains_key(&self, key: &[u8]) -> bool {
        self.keys.contains_key(key)
    }

    fn visible_in<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = (Bytes, Timestamp, Bytes)> {
        let keys = self.keys.range(range.start.clone()..).take_while(|(key, _)| range.contains(key));
        keys.filter_map(|(key, (deleted_at, value))| Some((key.clone(), *deleted_at, value.clone()?)))
    }
}

/// A key that this transaction inserts after another one deleted it, so that the snapshot still has the old value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReinsertedKey {
    /// The key.
    pub key: Bytes,
    /// The value in the snapshot.
    pub deleted: Bytes,
    /// The value that this transaction has written, if the current statement sees one.
    pub own: Option<Bytes>,
}

impl Txn {
    /// Prepares the insertion of `keys`, which were locked as `rows`, in a transaction with one snapshot. Reads the old
    /// values of the keys that were deleted since the snapshot. Fails with [`Error::Conflict`] if a serializable
    /// transaction has read such a key, or if such keys and their rows exceed 32 MiB.
    pub async fn prepare_insert(&self, keys: &[Bytes], rows: &[LockedRow]) -> Result<(), Error> {
        let (snapshot, mut deleted) = (self.first_snapshot(), BTreeMap::new());
        for (key, row) in keys.iter().zip(rows) {
            if row.value.is_none()
                && row.commit_ts > snapshot
                && (self.own(key).is_none() || self.state()?.buffer.is_inserted(key))
                && !self.state()?.reinserted.contains_key(key)
            {
                if self.has_read(key) {
                    return Err(Error::Conflict { key: key.clone() });
                }
                deleted.insert(key.clone(), row.commit_ts);
            }
        }
        if deleted.is_empty() {
            return Ok(());
        }
        let visible = self.asking().read_many(deleted.keys().cloned().collect(), self.at(snapshot)).await?;
        let reinserted = &mut self.state()?.reinserted;
        for (key, deleted_at) in deleted {
            let value = visible.binary_search_by(|pair| pair.key.cmp(&key)).ok().map(|at| visible[at].value.clone());
            reinserted.bytes += KEY_OVERHEAD + key.len() + value.as_ref().map_or(0, Bytes::len);
            if reinserted.bytes > MAX_REINSERTED_BYTES {
                return Err(Error::Conflict { key });
            }
            reinserted.keys.insert(key, (deleted_at, value));
        }
        Ok(())
    }

    /// Returns whether the transaction has inserted a key that another one deleted after its snapshot.
    pub fn has_reinserted(&self) -> bool {
        !self.inner.state.lock().reinserted.keys.is_empty()
    }

    /// Returns the reinserted keys in `range` that have a value in the snapshot, in ascending order.
    pub async fn reinserted_in(&self, range: &KeyRange) -> Result<Vec<ReinsertedKey>, Error> {
        let (keys, mut found) = (Vec::from_iter(self.state()?.reinserted.visible_in(range)), Vec::new());
        for (key, deleted_at, deleted) in keys {
            let own = match self.own(&key) {
                // Read at the deletion's timestamp, where only a spilled write of this transaction can give the key a
                // value.
                None if self.has_spilled() => self.asking().read_at(key.clone(), self.at(deleted_at)).await?,
                own => own.flatten(),
            };
            found.push(ReinsertedKey { key, deleted, own });
        }
        Ok(found)
    }
}
