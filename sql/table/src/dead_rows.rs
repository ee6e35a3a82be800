//! Dead rows: row versions that a transaction's snapshot must still see, but that a read by key no longer returns.
//!
//! This happens in two cases:
//! - Another transaction deleted or changed the row, and this transaction then reused its key or a unique value.
//! - The table was rewritten after the row was deleted ([`crate::old_snapshot`]).
//!
//! Scans return such rows in addition, under keys with a marker prefix. Locking or writing one fails with 40001.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use catalog::{Table, error::SqlResult, store::rows_of};
use kv::{ReinsertedKey, SubstituteSnapshot};

use crate::{reader::Reader, write::Target};

/// The marker for a dead row: a deleted row that the transaction's snapshot must still see. It replaces the first two
/// bytes of the row's key, which decoders ignore.
const DEAD_KEYSPACE: [u8; 2] = [0xff; 2];

/// Marks a row key as that of a dead row, by overwriting its keyspace prefix. A dead row is deleted, but the
/// transaction's snapshot must still see it.
pub fn dead_key(key: &[u8]) -> Bytes {
    [&DEAD_KEYSPACE, key.get(DEAD_KEYSPACE.len()..).unwrap_or_default()].concat().into()
}

/// Whether `key` has the marker that [`dead_key`] gives to a deleted row which the snapshot still sees.
pub fn is_dead(key: &[u8]) -> bool {
    key.starts_with(&DEAD_KEYSPACE)
}

/// A row that scans must return in addition to the rows that they read.
pub struct ExtraRow {
    /// The row's real key, without the marker that `dead_key` adds.
    pub key: Bytes,
    /// The row's stored value.
    pub value: Bytes,
    /// True for a deleted row that only the transaction's snapshot still sees. False for a row that the transaction
    /// itself has inserted under the same key.
    pub is_dead: bool,
}

/// The rows to add to and remove from the reads of one table, so that a statement sees its snapshot correctly.
#[derive(Default)]
pub struct RowCorrections {
    /// The rows that a scan must return in addition to those that it reads from the store. A key may occur twice: first
    /// with the snapshot's version of the row, then with this transaction's own.
    pub extra: Vec<ExtraRow>,
    hidden_keys: BTreeSet<Bytes>,
    substitute: Option<Arc<SubstituteSnapshot>>,
}

impl RowCorrections {
    /// Determines which rows the scans of `table` through `reader` must add or skip, so that they return exactly what
    /// the transaction's snapshot should see.
    pub async fn load(reader: &Reader, table: &Table) -> SqlResult<Self> {
        let txn = reader.txn(table.storage_id);
        let mut corrections = RowCorrections::default();
        if let Some(snapshot) = reader.old_snapshot(table.storage_id) {
            corrections.substitute = Some(Arc::clone(&snapshot.substitute));
            for (key, value) in &snapshot.dead_rows {
                corrections.add(key, Some(value.clone()), true);
            }
        }

        let target = Target::of(table);
        let rows = table.rows();
        // The keys come in ascending order, so all row keys are handled before any index entry.
        for ReinsertedKey { key, deleted, own } in txn.reinserted_in(&rows_of(table.storage_id)).await? {
            if rows.contains(&key) {
                corrections.add(&key, (!corrections.hides(&key)).then_some(deleted), true);
                corrections.add(&key, own, false);
                corrections.hidden_keys.insert(key);
            } else if let Some(index) = target.index_of(&key)
                && let Some(key) = Some(index.row_key(&key, &deleted)?).filter(|key| !corrections.hides(key))
            {
                corrections.add(&key, txn.get(&key).await?, true);
                corrections.hidden_keys.insert(key);
            }
        }
        Ok(corrections)
    }

    fn add(&mut self, key: &Bytes, value: Option<Bytes>, is_dead: bool) {
        self.extra.extend(value.map(|value| ExtraRow { key: key.clone(), value, is_dead }));
    }

    /// Whether the row that a read returns under this key must be skipped.
    pub fn hides(&self, key: &[u8]) -> bool {
        self.hidden_keys.contains(key) || self.substitute.as_ref().is_some_and(|other| other.newer_keys().contains(key))
    }

    /// Returns true if the transaction's reads need no rows added or hidden.
    pub fn is_empty(&self) -> bool {
        self.extra.is_empty() && self.substitute.as_ref().is_none_or(|other| other.newer_keys().is_empty())
    }
}
