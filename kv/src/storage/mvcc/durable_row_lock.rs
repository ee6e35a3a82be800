//! Durable row locks: the row locks of a prepared transaction on rows that it has not written. Pure logic, without I/O.
//!
//! ```text
//!   key      row's key ‖ FF × 8 ‖ 00 ‖ mode u8 ‖ start_ts u64 BE
//!   record   a spilled lock that changes nothing, but has a value: the mode
//! ```
//!
//! Each holder has a key of its own, so transactions can share a row, and a writer can lock the row itself beside them.
//! The key lies behind the row's versions and in the row's region. Readers pass the record like any lock that changes
//! nothing. It is resolved through its transaction's primary, and leaves no version.

use bytes::Bytes;
use proto::{
    Cf, KeyRange, Timestamp,
    wire::{Mutation, MutationKind, RowLockMode},
};

use super::{Lock, Reader, WriteKind, error::MvccError, lock};
use crate::{concurrency::row_locks::conflicts, storage::codec};

/// The bytes between the row's key and the mode, as [`crate::storage::codec::behind_versions`] appends them.
const SEPARATOR: [u8; 9] = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0];
/// The modes in which a row can be held, in the order of their numbers.
const MODES_BY_NUMBER: [RowLockMode; 6] = [
    RowLockMode::KeyShare,
    RowLockMode::Share,
    RowLockMode::NoKeyUpdate,
    RowLockMode::NoKeyWrite,
    RowLockMode::Update,
    RowLockMode::KeyWrite,
];

/// Returns the write that stores a lock on `row` when it is spilled.
pub(crate) fn durable_lock_mutation(row: Bytes, mode: RowLockMode) -> Mutation {
    Mutation { kind: MutationKind::Lock as i32, key: row, value: vec![mode as u8].into(), ..Mutation::default() }
}

/// Returns whether `write` is a result of [`durable_lock_mutation`].
pub(crate) fn is_lock_mutation(write: &Mutation) -> bool {
    write.kind() == MutationKind::Lock && write.value.len() == 1
}

/// Returns the key of the record of `owner`'s lock on `row`. `mode` is the record's value.
pub(crate) fn record_key(row: &[u8], mode: &[u8], owner: Timestamp) -> Bytes {
    [row, &SEPARATOR[..], mode, &owner.0.to_be_bytes()[..]].concat().into()
}

/// Returns the row's key, if `key` has the form of a durable row lock of `owner`.
pub fn row_of(key: &[u8], owner: Timestamp) -> Option<&[u8]> {
    key.strip_suffix(&owner.0.to_be_bytes()[..])?.split_last()?.1.strip_suffix(&SEPARATOR[..])
}

impl Lock {
    /// Returns the mode, if this is a durable row lock.
    pub(crate) fn row_lock_mode(&self) -> Option<RowLockMode> {
        match (self.kind, &self.value[..]) {
            (WriteKind::Lock, [mode]) => MODES_BY_NUMBER.get(usize::from(*mode)).copied(),
            _ => None,
        }
    }

    /// Returns the key under which this lock on `row` is stored.
    pub(crate) fn lock_cf_key(&self, row: &Bytes) -> Bytes {
        if self.row_lock_mode().is_some() { record_key(row, &self.value, self.start_ts) } else { row.clone() }
    }
}

impl Reader<'_> {
    /// Returns a durable row lock on `row` that conflicts with a request for `mode`.
    pub(crate) fn conflicting_durable_lock(&self, row: &[u8], mode: RowLockMode) -> Result<Option<Lock>, MvccError> {
        // A row's records are sorted by mode, so the search starts at the weakest mode that conflicts.
        let Some(weakest) = MODES_BY_NUMBER.into_iter().find(|held_mode| conflicts(*held_mode, mode)) else {
            return Ok(None);
        };
        let bound = |byte: u8| [codec::behind_versions(row), vec![byte]].concat();
        let start = bound(weakest as u8);
        let end = bound(u8::MAX);

        let mut cursor = self.snapshot.cursor(Cf::Lock, &start, &end);
        let mut is_valid = cursor.seek_to_first()?;
        while is_valid {
            if is_durable_lock_record(cursor.key(), cursor.value()) {
                let lock = lock::expect_lock(cursor.key(), cursor.value())?;
                if lock.row_lock_mode().is_some_and(|held_mode| conflicts(held_mode, mode)) {
                    return Ok(Some(lock));
                }
            }
            is_valid = cursor.next()?;
        }
        Ok(None)
    }

    /// Returns whether `range` may have a durable row lock. It reads all locks of the range.
    pub(crate) fn has_durable_locks(&self, range: &KeyRange) -> Result<bool, MvccError> {
        let mut cursor = self.snapshot.cursor(Cf::Lock, &range.start, &range.end);
        let mut is_valid = cursor.seek_to_first()?;
        while is_valid && !is_durable_lock_record(cursor.key(), cursor.value()) {
            is_valid = cursor.next()?;
        }
        Ok(is_valid)
    }
}

fn is_durable_lock_record(key: &[u8], record: &[u8]) -> bool {
    lock::start_ts_of(record).is_some_and(|owner| row_of(key, owner).is_some())
}
