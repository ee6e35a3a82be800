//! Inserting a key that another transaction has deleted since this transaction's snapshot.
//!
//! That is no write conflict: the key is free and locked. But if the snapshot has the deleted row, the transaction sees two rows under
//! one key from then on. A read returns one value for a key, so a read of that key at that snapshot fails with [`Error::Conflict`].

use bytes::Bytes;
use proto::KeyRange;

use super::{
    buffer::Own,
    row_locks::LockedRow,
    txn::{State, Txn},
};
use crate::Error;

/// Reinserted keys of one transaction at most. They stay in memory when its writes are spilled.
const MAX_REINSERTED: usize = 100_000;

impl Txn {
    /// Prepares the insertion of `keys`, which were locked as `rows`, in a transaction with one snapshot. Asks the stores only about keys
    /// that were deleted since the snapshot. [`Error::Conflict`] for such a key that a serializable transaction has read.
    pub async fn prepare_insert(&self, keys: &[Bytes], rows: &[LockedRow]) -> Result<(), Error> {
        let (snapshot, mut deleted) = (self.first_snapshot(), Vec::new());
        for (key, row) in keys.iter().zip(rows) {
            if row.value.is_none()
                && row.commit_ts > snapshot
                && (self.own(key).is_none() || self.state()?.buffer.is_inserted(key))
            {
                let count = self.state()?.reinserted.len() + deleted.len();
                if count >= MAX_REINSERTED || self.has_read(key) {
                    return Err(Error::Conflict { key: key.clone() });
                }
                deleted.push(key.clone());
            }
        }
        if deleted.is_empty() {
            return Ok(());
        }
        deleted.sort_unstable();
        deleted.dedup();
        let visible = self.asking().read_many(deleted.clone(), self.at(snapshot)).await?;
        let mut state = self.state()?;
        for key in deleted {
            let is_visible = visible.binary_search_by(|pair| pair.key.cmp(&key)).is_ok();
            *state.reinserted.entry(key).or_default() |= is_visible;
        }
        Ok(())
    }

    /// Whether it has inserted a key that was deleted since its snapshot. Only a read of that very key notices the two rows.
    pub fn has_reinserted(&self) -> bool {
        !self.inner.state.lock().reinserted.is_empty()
    }

    /// [`Error::Conflict`] if this handle sees both a deleted row and the transaction's own row under `key`.
    pub(super) fn check_single_version(&self, state: &State, key: &[u8]) -> Result<(), Error> {
        let sees_both = state.reinserted.get(key) == Some(&true)
            && self.read_ts_taken() == Some(self.first_snapshot())
            && (state.spilled.is_some() || state.own(key, self.generation()) != Own::Unknown);
        if sees_both { Err(Error::Conflict { key: Bytes::copy_from_slice(key) }) } else { Ok(()) }
    }

    /// The first key of `range` for which [`Txn::check_single_version`] fails.
    pub(super) fn key_with_two_versions(&self, state: &State, range: &KeyRange) -> Option<Bytes> {
        let keys = state.reinserted.range(range.start.clone()..).map(|(key, _)| key);
        keys.take_while(|key| range.contains(key)).find(|key| self.check_single_version(state, key).is_err()).cloned()
    }
}
