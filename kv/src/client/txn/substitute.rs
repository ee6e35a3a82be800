//! Lets a transaction read some keys at a timestamp other than its snapshot. This is needed for bulk-loaded keys, whose
//! versions carry the time of the load and not that of the original commits.
//!
//! *Private keys* are those that no other transaction can write, such as the rows of a table that is not committed yet.
//! Their only versions are those that the transaction's owner has bulk-loaded, so these cause no write conflict.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use proto::Timestamp;

use super::active_timestamps::TimestampGuard;
use crate::Client;

/// A timestamp that a transaction uses instead of its own snapshot when it reads bulk-loaded keys. Garbage collection
/// keeps the versions visible at this timestamp until the value is dropped.
pub struct SubstituteSnapshot {
    pub(in crate::client) substitute_read_ts: Timestamp,
    keys_changed_since_txn_snapshot: BTreeSet<Bytes>,
    pub(super) is_for_txn_private_keys: bool,
    _ts_guard: TimestampGuard,
}

impl SubstituteSnapshot {
    /// Creates a snapshot at `ts` for reading bulk-loaded keys. `newer_keys` are the keys that were changed between the
    /// transaction's own snapshot and `ts`. Reads return their newer values, but locking one of them reports a
    /// concurrent change.
    pub fn new(client: &Client, ts: Timestamp, newer_keys: BTreeSet<Bytes>) -> Arc<Self> {
        let guard = client.inner.active_timestamps.register(ts);
        Arc::new(SubstituteSnapshot {
            substitute_read_ts: ts,
            keys_changed_since_txn_snapshot: newer_keys,
            is_for_txn_private_keys: false,
            _ts_guard: guard,
        })
    }

    /// Creates a snapshot for keys that no other transaction can write, and whose last bulk load ended before `ts`.
    /// Writes through a handle with this snapshot need no row locks, and do not conflict with the loaded versions.
    pub fn for_private_keys(client: &Client, ts: Timestamp) -> Arc<Self> {
        let guard = client.inner.active_timestamps.register(ts);
        Arc::new(SubstituteSnapshot {
            substitute_read_ts: ts,
            keys_changed_since_txn_snapshot: BTreeSet::new(),
            is_for_txn_private_keys: true,
            _ts_guard: guard,
        })
    }

    /// Returns the keys that were changed between the transaction's own snapshot and this one.
    pub fn newer_keys(&self) -> &BTreeSet<Bytes> {
        &self.keys_changed_since_txn_snapshot
    }
}
