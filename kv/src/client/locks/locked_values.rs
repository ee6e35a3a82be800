//! The rows that a locking clause has locked at a remote leader. Their statement does not fetch them again.
//!
//! A statement such as `DELETE … WHERE id IN (SELECT id … FOR UPDATE)` looks each locked row up by its key, one after
//! another. Nobody else can change a row while it is locked. So if its newest version was visible at the snapshot when
//! the lock was granted, that version is the snapshot's.

use bytes::Bytes;
use proto::wire::RowLockMode;

use super::{
    held_locks::LockedValues,
    row_locks::{LockedRow, RowLock},
};
use crate::{Shortcut, Txn, client::write::buffer::BufferLookup};

/// The most bytes of keys and values that are kept for one snapshot: those of a short statement.
const MAX_KEPT_BYTES: usize = 64 << 10;

impl Txn {
    /// Keeps the values of `rows`, which a leader has returned for the first of `keys`.
    pub(super) fn keep_locked_values(&self, keys: &[Bytes], rows: &[LockedRow], lock: &RowLock) {
        let is_locking_clause =
            matches!(lock.mode, RowLockMode::Share | RowLockMode::NoKeyUpdate | RowLockMode::Update);
        if !is_locking_clause || self.is_speculating() || self.substitute_snapshot.is_some() {
            return;
        }
        let Some(snapshot) = self.read_ts_taken() else { return };
        let is_enabled = self.client().shortcuts().is_enabled(Shortcut::LockedValues);
        if !is_enabled || !keys.first().is_some_and(|key| self.client().is_remote(key)) {
            return;
        }

        // The rows of a transaction that has spilled may have its own writes.
        let mut state = self.inner.state.lock();
        if state.spill_state.is_some() {
            return;
        }
        let cache = &mut state.locks.values;
        if cache.snapshot != snapshot {
            *cache = LockedValues { snapshot, ..LockedValues::default() };
        }

        for (key, row) in keys.iter().zip(rows).filter(|(_, row)| !row.skipped && row.commit_ts <= snapshot) {
            let Some(value) = &row.value else { continue };
            cache.bytes += key.len() + value.len();
            if cache.bytes > MAX_KEPT_BYTES {
                return;
            }
            // These are copies, so that they do not keep whole responses in memory.
            cache.values.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        }
    }

    /// Returns the result of [`Txn::get_many`], if all `keys` are still locked and their values are kept.
    pub(in crate::client) fn get_locked(&self, keys: &[Bytes]) -> Option<Vec<Option<Bytes>>> {
        let state = self.inner.state.lock();
        let cache = &state.locks.values;
        // A speculation and a serializable transaction must record their reads.
        let is_plain_read = !self.is_speculating() && state.tracked_reads.is_none() && state.spill_state.is_none();
        if cache.values.is_empty() || !is_plain_read || self.read_ts_taken() != Some(cache.snapshot) {
            return None;
        }

        let value = |key: &Bytes| match state.lookup_own_write(key, self.visible_write_generation()) {
            BufferLookup::Value(own_value) => Some(Some(own_value)),
            BufferLookup::Gone => Some(None),
            BufferLookup::Unknown => {
                state.locks.commit_ts_if_locked_at_least(key, RowLockMode::Share)?;
                cache.values.get(key).cloned().map(Some)
            }
        };
        self.client().shortcuts().record_outcome(Shortcut::LockedValues, keys.iter().map(value).collect())
    }
}
