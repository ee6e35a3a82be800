//! What several commands write when a lock is committed or rolled back. Pure logic, without I/O.

use bytes::Bytes;
use proto::{
    Batch, Cf, Timestamp,
    wire::{self, key_error::Kind},
};

use crate::storage::{
    codec,
    mvcc::{Lock, WriteKind, lock::rollback_record, version},
};

/// A commit of at least this many keys puts its short values into the Raft entry. Otherwise each replica copies
/// them from the locks. Each such lookup runs in the store's Raft loop, and costs more than the bytes that it saves.
const MIN_KEYS_TO_INLINE_VALUES: usize = 4;

/// The longest value, in bytes, that a commit of several keys puts directly into its Raft entry. Each replica copies
/// longer values from their locks.
const SHORT_VALUE_BYTES: usize = 512;

/// Adds the operations that turn a lock into a version. `key_count` is the number of keys in the batch.
pub(super) fn commit_lock(batch: &mut Batch, key: &Bytes, lock: &Lock, commit_ts: Timestamp, key_count: usize) {
    // A durable row lock stands for no write, so it leaves no version.
    if lock.row_lock_mode().is_some() {
        batch.delete(Cf::Lock, key.clone());
        return;
    }

    let version_key = codec::versioned(key, commit_ts);
    let is_long = lock.history.len() + lock.value.len() > SHORT_VALUE_BYTES;
    let is_small_commit = key_count < MIN_KEYS_TO_INLINE_VALUES;
    // An entry of a run has no record of its own that a replica could copy the value from.
    let copies_from_lock = !lock.is_run_entry && (is_long || (lock.kind == WriteKind::Put && is_small_commit));
    if copies_from_lock {
        let header = version::header_of(lock);
        batch.move_value((Cf::Lock, key.clone()), lock.payload_offset(), (Cf::Data, version_key), header);
    } else {
        let record =
            version::full_record(lock.kind, lock.start_ts, lock.row_end.as_deref(), &lock.history, &lock.value);
        batch.put(Cf::Data, version_key, record);
        batch.delete(Cf::Lock, key.clone());
    }
}

/// Removes a lock. At the primary, also writes a rollback record, which rejects late prewrites.
pub(super) fn roll_back_lock(batch: &mut Batch, key: &Bytes, lock: &Lock) {
    batch.delete(Cf::Lock, key.clone());
    if lock.primary == key {
        put_rollback_record(batch, key, lock.start_ts);
    }
}

/// Adds a rollback record of transaction `start_ts` for `key`, so that a late prewrite of that key fails. Two-phase
/// commit checks these records only on the primary key; async commit checks them on all keys.
pub(super) fn put_rollback_record(batch: &mut Batch, key: &[u8], start_ts: Timestamp) {
    batch.put(Cf::Lock, codec::versioned(key, start_ts), rollback_record());
}

pub(super) fn key_error(kind: Kind) -> wire::KeyError {
    wire::KeyError { kind: Some(kind) }
}
