//! Reads some keys at a timestamp other than the transaction's snapshot. This is for keys that were loaded outside of
//! any transaction, whose version timestamps do not determine their visibility.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use proto::{KeyRange, Timestamp};

use super::{Client, Txn, active_timestamps::TimestampGuard, snapshot::Snapshot};
use crate::Error;

/// A timestamp that replaces a transaction's snapshot. Its versions are protected from garbage collection while it
/// exists.
pub struct SubstituteSnapshot {
    pub(super) ts: Timestamp,
    newer_keys: BTreeSet<Bytes>,
    _in_use: TimestampGuard,
}

impl SubstituteSnapshot {
    /// Creates a substitute at `ts`. `newer_keys` have a value at `ts` that the real snapshot lacks. Reads still return
    /// that value, but row locks report it as newer.
    pub fn new(client: &Client, ts: Timestamp, newer_keys: BTreeSet<Bytes>) -> Arc<Self> {
        Arc::new(SubstituteSnapshot { ts, newer_keys, _in_use: client.inner.in_use.begin(ts) })
    }

    /// The keys whose values the real snapshot lacks.
    pub fn newer_keys(&self) -> &BTreeSet<Bytes> {
        &self.newer_keys
    }
}

impl Txn {
    /// In a serializable transaction, adds all of `range` to the read set at the transaction's original snapshot, and
    /// disables reordering. This is needed because reads at a later `SubstituteSnapshot` are not validated.
    pub fn track_substituted(&self, range: &KeyRange) -> Result<(), Error> {
        self.keep_commit_order();
        self.inner.has_read(range, self.first_snapshot())
    }

    /// Returns a handle that reads at `substitute`, and reports it as its [`Txn::first_snapshot`].
    #[must_use]
    pub fn with_substitute(&self, substitute: &Arc<SubstituteSnapshot>) -> Txn {
        self.inner.renewed.store(true, std::sync::atomic::Ordering::Relaxed);
        Txn { snapshot: Snapshot::at(substitute.ts), substitute: Some(Arc::clone(substitute)), ..self.clone() }
    }
}
