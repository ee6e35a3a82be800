//! Reading some keys at another timestamp than the transaction's snapshot: keys that were filled outside of any transaction, so that the
//! timestamps of their versions do not tell who may see them.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use proto::{KeyRange, Timestamp};

use super::{Client, Txn, in_use::Use, snapshot::Snapshot};
use crate::Error;

/// A timestamp that stands for a transaction's snapshot. Its versions are kept while it exists.
pub struct SubstituteSnapshot {
    pub(super) ts: Timestamp,
    newer_keys: BTreeSet<Bytes>,
    _in_use: Use,
}

impl SubstituteSnapshot {
    /// `newer_keys` have a value at `ts` that the real snapshot lacks. Reads return it all the same; row locks report it as newer.
    pub fn new(client: &Client, ts: Timestamp, newer_keys: BTreeSet<Bytes>) -> Arc<Self> {
        Arc::new(SubstituteSnapshot { ts, newer_keys, _in_use: client.inner.in_use.begin(ts) })
    }

    /// The keys whose values the real snapshot lacks.
    pub fn newer_keys(&self) -> &BTreeSet<Bytes> {
        &self.newer_keys
    }
}

impl Txn {
    /// Reads at a later substitute are not validated. So a serializable transaction counts all of `range` as read at its own snapshot,
    /// and keeps the order of commits.
    pub fn track_substituted(&self, range: &KeyRange) -> Result<(), Error> {
        self.keep_commit_order();
        self.inner.has_read(range, self.first_snapshot())
    }

    /// A handle that reads at `substitute`, and has it as its [`Txn::first_snapshot`].
    #[must_use]
    pub fn with_substitute(&self, substitute: &Arc<SubstituteSnapshot>) -> Txn {
        self.inner.renewed.store(true, std::sync::atomic::Ordering::Relaxed);
        Txn { snapshot: Snapshot::at(substitute.ts), substitute: Some(Arc::clone(substitute)), ..self.clone() }
    }
}
