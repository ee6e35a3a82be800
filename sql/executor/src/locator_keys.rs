//! Maps the hashed `ctid`s that a statement has computed back to row keys, so that `WHERE ctid IN (SELECT ctid …)` can
//! read by key.

use std::collections::{BTreeMap, BTreeSet};

use catalog::error::SqlResult;
use proto::keyspace::PREFIX_LEN;
use table::{
    codec::locator::Locator,
    spill::{RecordStore, SpillSpace},
};

/// A map from locators (`ctid`s) to row keys. The keys can spill to disk; the locators stay in memory.
pub(crate) struct LocatorKeys {
    /// Pairs of a `ctid` and the index of its row key in `row_keys`. One `ctid` may have several keys.
    key_indexes_by_ctid: BTreeSet<(Locator, usize)>,
    /// The row keys. They are stored without their table prefix, because a `ctid` does not say which partition holds
    /// the row.
    row_keys: RecordStore,
    /// For each table (by storage id), how many full scans were made to find `ctid`s that are not in this map.
    pub searches: BTreeMap<u32, u32>,
}

impl LocatorKeys {
    pub fn new(space: &SpillSpace) -> Self {
        LocatorKeys {
            key_indexes_by_ctid: BTreeSet::new(),
            row_keys: RecordStore::new(space),
            searches: BTreeMap::new(),
        }
    }

    /// Records that the row with the `ctid` `locator` has the storage key `key`.
    pub fn insert(&mut self, locator: Locator, key: &[u8]) -> SqlResult<()> {
        let (prefix, values) = key.split_at_checked(PREFIX_LEN).unwrap_or_default();
        if !self.get(locator, prefix)?.iter().any(|candidate| candidate == key) {
            self.key_indexes_by_ctid.insert((locator, self.row_keys.len()));
            self.row_keys.push(values)?;
        }
        Ok(())
    }

    /// Returns the row keys recorded for the `ctid` `locator`, each prepended with the table's key prefix `prefix`.
    pub fn get(&mut self, locator: Locator, prefix: &[u8]) -> SqlResult<Vec<Vec<u8>>> {
        let numbers = self.key_indexes_by_ctid.range((locator, 0)..=(locator, usize::MAX));
        numbers.map(|(_, number)| Ok([prefix, self.row_keys.get(*number)?.unwrap_or_default()].concat())).collect()
    }
}
