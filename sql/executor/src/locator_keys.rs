//! Maps the hashed `ctid`s that a transaction's scans have computed back to row keys, so that a condition on `ctid` can
//! read by key. That serves `WHERE ctid IN (SELECT ctid …)`, and clients such as `postgres_fdw`, which select rows and
//! then write each by its `ctid`. An entry may be outdated, because the scan that uses it compares the `ctid` again.

use std::{collections::BTreeSet, sync::Arc};

use catalog::error::SqlResult;
use parking_lot::Mutex;
use proto::keyspace::PREFIX_LEN;
use table::{
    codec::locator::Locator,
    spill::{RecordStore, SpillSpace},
};

/// A map from locators (`ctid`s) to row keys, which its clones share. The keys can spill to disk; the locators stay in
/// memory.
#[derive(Clone)]
pub struct LocatorKeys(Arc<Mutex<CtidToRowKeyMap>>);

struct CtidToRowKeyMap {
    /// Pairs of a `ctid` and the index of its row key in `row_keys_without_prefix`. One `ctid` may have several keys.
    key_indexes_by_ctid: BTreeSet<(Locator, usize)>,
    /// The row keys. They are stored without their table prefix, because a `ctid` does not say which partition holds
    /// the row.
    row_keys_without_prefix: RecordStore,
}

impl LocatorKeys {
    /// Creates an empty map, whose keys spill to `space`.
    pub fn new(space: &SpillSpace) -> Self {
        let map =
            CtidToRowKeyMap { key_indexes_by_ctid: BTreeSet::new(), row_keys_without_prefix: RecordStore::new(space) };
        LocatorKeys(Arc::new(Mutex::new(map)))
    }

    /// Records that the row with the `ctid` `locator` has the storage key `key`.
    pub(crate) fn remember_row_key(&self, locator: Locator, key: &[u8]) -> SqlResult<()> {
        let (prefix, values) = key.split_at_checked(PREFIX_LEN).unwrap_or_default();
        if self.row_keys_for_ctid(locator, prefix)?.iter().any(|candidate| candidate == key) {
            return Ok(());
        }

        // The key goes first, so that a full disk leaves no `ctid` without its key.
        let mut map = self.0.lock();
        let key_index = map.row_keys_without_prefix.len();
        map.row_keys_without_prefix.push(values)?;
        map.key_indexes_by_ctid.insert((locator, key_index));
        Ok(())
    }

    /// Returns the row keys recorded for the `ctid` `locator`, each prepended with the table's key prefix `prefix`.
    pub(crate) fn row_keys_for_ctid(&self, locator: Locator, prefix: &[u8]) -> SqlResult<Vec<Vec<u8>>> {
        let CtidToRowKeyMap { key_indexes_by_ctid, row_keys_without_prefix: row_keys } = &mut *self.0.lock();
        let entries = key_indexes_by_ctid.range((locator, 0)..=(locator, usize::MAX));
        entries.map(|(_, key_index)| Ok([prefix, row_keys.get(*key_index)?.unwrap_or_default()].concat())).collect()
    }
}
