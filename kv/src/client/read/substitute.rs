//! Lets a transaction read some keys at a timestamp other than its snapshot. This is needed for bulk-loaded keys, whose
//! versions carry the time of the load and not that of the original commits.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use proto::{KeyRange, Timestamp};

use super::snapshot::LazyReadTs;
use crate::{
    Error,
    client::{Client, Txn, active_timestamps::TimestampGuard},
};

/// A timestamp that a transaction uses instead of its own snapshot when it reads bulk-loaded keys. Garbage collection
/// keeps the versions visible at this timestamp until the value is dropped.
pub struct SubstituteSnapshot {
    pub(in crate::client) ts: Timestamp,
    newer_keys: BTreeSet<Bytes>,
    _ts_guard: TimestampGuard,
}

impl SubstituteSnapshot {
    /// Creates a snapshot at `ts` for reading bulk-loaded keys. `newer_keys` are the keys that were changed between the
    /// transaction's own snapshot and `ts`. Reads return their newer values, but locking one of them reports a
    /// concurrent change.
    pub fn new(client: &Client, ts: Timestamp, newer_keys: BTreeSet<Bytes>) -> Arc<Self> {
        Arc::new(SubstituteSnapshot { ts, newer_keys, _ts_guard: client.inner.active_timestamps.register(ts) })
    }

    /// Returns the keys that were changed between the transaction's own snapshot and this one.
    pub fn newer_keys(&self) -> &BTreeSet<Bytes> {
        &self.newer_keys
    }
}

impl Txn {
    /// Adds all of `range` to a serializable transaction's read set, so that the commit fails if anything in it has
    /// changed. Call it before reading `range` at a `SubstituteSnapshot`, because reads at that snapshot are not
    /// tracked.
    pub fn track_substituted(&self, range: &KeyRange) -> Result<(), Error> {
        self.keep_commit_order();
        self.inner.record_range_read(range, self.first_snapshot())
    }

    /// Returns a handle of the transaction that reads at `substitute` instead of the transaction's snapshot. Its
    /// [`Txn::first_snapshot`] returns that timestamp too.
    #[must_use]
    pub fn with_substitute(&self, substitute: &Arc<SubstituteSnapshot>) -> Txn {
        self.inner.has_renewed_snapshot.store(true, std::sync::atomic::Ordering::Relaxed);
        Txn {
            snapshot: LazyReadTs::at(substitute.ts),
            substitute_snapshot: Some(Arc::clone(substitute)),
            ..self.clone()
        }
    }
}
