//! Lets a transaction read some keys at a timestamp other than its snapshot. This is needed for bulk-loaded keys, whose
//! versions carry the time of the load and not that of the original commits.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use proto::{KeyRange, Timestamp};

use super::{Client, Txn, active_timestamps::TimestampGuard, snapshot::Snapshot};
use crate::Error;

/// A timestamp at which a transaction reads bulk-loaded keys, instead of its own snapshot. It holds back garbage
/// collection until it is dropped.
pub struct SubstituteSnapshot {
    pub(super) ts: Timestamp,
    newer_keys: BTreeSet<Bytes>,
    _in_use: TimestampGuard,
}

impl SubstituteSnapshot {
    /// Creates a snapshot at `ts`, at which a transaction can read bulk-loaded keys. `newer_keys` are the keys whose
    /// value at `ts` is too new for the transaction's own snapshot. Reads return that value, but locking such a row
    /// reports it as changed.
    pub fn new(client: &Client, ts: Timestamp, newer_keys: BTreeSet<Bytes>) -> Arc<Self> {
        Arc::new(SubstituteSnapshot { ts, newer_keys, _in_use: client.inner.in_use.begin(ts) })
    }

    /// Returns the keys whose value in this snapshot is newer than the transaction's real snapshot.
    pub fn newer_keys(&self) -> &BTreeSet<Bytes> {
        &self.newer_keys
    }
}

impl Txn {
    /// Prepares a serializable transaction to read `range` at a `SubstituteSnapshot`, instead of its own snapshot. Such
    /// reads are not validated individually, so the whole range is added to the read set. The commit then fails if the
    /// range has changed since the transaction's own snapshot.
    pub fn track_substituted(&self, range: &KeyRange) -> Result<(), Error> {
        self.keep_commit_order();
        self.inner.has_read(range, self.first_snapshot())
    }

    /// Returns a handle of the transaction that reads at `substitute` instead of the transaction's snapshot. Its
    /// [`Txn::first_snapshot`] returns that timestamp too.
    #[must_use]
    pub fn with_substitute(&self, substitute: &Arc<SubstituteSnapshot>) -> Txn {
        self.inner.renewed.store(true, std::sync::atomic::Ordering::Relaxed);
        Txn { snapshot: Snapshot::at(substitute.ts), substitute: Some(Arc::clone(substitute)), ..self.clone() }
    }
}
