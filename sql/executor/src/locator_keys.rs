//! Maps the hashed `ctid`s that a transaction's scans have computed back to row keys, so that a condition on `ctid` can
//! read by key. That serves `WHERE ctid IN (SELECT ctid …)`, and clients such as `postgres_fdw`, which select rows and
//! then write each by its `ctid`. An entry may be outdated, because the scan that uses it compares the `ctid` again.

use std::sync::Arc;

use catalog::error::SqlResult;
use parking_lot::Mutex;
use proto::keyspace::PREFIX_LEN;
use table::{
    codec::locator::Locator,
    spill::{RecordStore, SpillMultimap, SpillSpace},
};

/// The most `ctid`s that a transaction keeps in memory, where they take about 8 MB. Earlier ones go to a temporary
/// file. Forgetting them would cost a scan of the table for each later write by `ctid`.
const MAX_CTIDS_IN_MEMORY: usize = 1 << 18;

/// A map from locators (`ctid`s) to row keys, which its clones share. Both spill to disk.
#[derive(Clone)]
pub struct LocatorKeys(Arc<Mutex<CtidToRowKeyMap>>);

struct CtidToRowKeyMap {
    /// For each `ctid`, the indexes of its row keys in `row_keys_without_prefix`. One `ctid` may have several keys.
    key_indexes_by_ctid: SpillMultimap,
    /// The row keys. They are stored without their table prefix, because a `ctid` does not say which partition holds
    /// the row.
    row_keys_without_prefix: RecordStore,
}

impl LocatorKeys {
    /// Creates an empty map, which spills to `space`.
    pub fn new(space: &SpillSpace) -> Self {
        let map = CtidToRowKeyMap {
            key_indexes_by_ctid: SpillMultimap::new(space, MAX_CTIDS_IN_MEMORY),
            row_keys_without_prefix: RecordStore::new(space),
        };
        LocatorKeys(Arc::new(Mutex::new(map)))
    }

    /// Records that the row with the `ctid` `locator` has the storage key `key`.
    pub(crate) fn remember_row_key(&self, locator: Locator, key: &[u8]) -> SqlResult<()> {
        let ctid = u64::from_be_bytes(locator.to_bytes());
        let key_values = key.get(PREFIX_LEN..).unwrap_or_default();
        let CtidToRowKeyMap { key_indexes_by_ctid, row_keys_without_prefix: row_keys } = &mut *self.0.lock();

        // Searching the spilled entries for each scanned row would be too slow, so those may be recorded again.
        for key_index in key_indexes_by_ctid.recent_values(ctid) {
            if row_keys.get(key_index as usize)? == Some(key_values) {
                return Ok(());
            }
        }

        // The key goes first, so that a full disk leaves no `ctid` without its key.
        let key_index = row_keys.len() as u64;
        row_keys.push(key_values)?;
        key_indexes_by_ctid.insert(ctid, key_index)
    }

    /// Returns the distinct row keys recorded for the `ctid` `locator`, each prepended with the table's key prefix
    /// `prefix`.
    pub(crate) fn row_keys_for_ctid(&self, locator: Locator, prefix: &[u8]) -> SqlResult<Vec<Vec<u8>>> {
        let ctid = u64::from_be_bytes(locator.to_bytes());
        let CtidToRowKeyMap { key_indexes_by_ctid, row_keys_without_prefix: row_keys } = &mut *self.0.lock();

        let mut keys: Vec<Vec<u8>> = Vec::new();
        for key_index in key_indexes_by_ctid.values(ctid)? {
            let key = [prefix, row_keys.get(key_index as usize)?.unwrap_or_default()].concat();
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        Ok(keys)
    }
}
