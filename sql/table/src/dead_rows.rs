//! Dead rows: versions that a transaction's snapshot still sees, and that no key leads to.
//!
//! A key has one value for a reader. So a row of the snapshot is lost to reads when the transaction takes its key or one of its unique
//! values after another transaction has freed it, or when its table was copied without it ([`crate::old_snapshot`]). Scans add such rows.
//! Their keys are marked, because they cannot be locked or written: 40001.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use catalog::{Table, error::SqlResult, store::rows_of};
use kv::{ReinsertedKey, SubstituteSnapshot};

use crate::{reader::Reader, write::Target};

/// Replaces the keyspace in the key of a dead row. Decoders skip it.
const DEAD_KEYSPACE: [u8; 4] = [0xff; 4];

/// The key that scans give to a dead row.
pub fn dead_key(key: &[u8]) -> Bytes {
    [&DEAD_KEYSPACE, key.get(DEAD_KEYSPACE.len()..).unwrap_or_default()].concat().into()
}

/// Whether a key is a [`dead_key`].
pub fn is_dead(key: &[u8]) -> bool {
    key.starts_with(&DEAD_KEYSPACE)
}

/// A row that scans add.
pub struct ExtraRow {
    /// Its key, without the mark of a dead row.
    pub key: Bytes,
    /// Its stored value.
    pub value: Bytes,
    /// Otherwise it is the transaction's own row under a dead row's key.
    pub is_dead: bool,
}

/// How the rows that a statement sees of one table differ from what its reads return.
#[derive(Default)]
pub struct RowCorrections {
    /// The rows to add. A dead row stands before an own row of the same key.
    pub extra: Vec<ExtraRow>,
    hidden: BTreeSet<Bytes>,
    substitute: Option<Arc<SubstituteSnapshot>>,
}

impl RowCorrections {
    /// Those of the statement that reads through `reader`.
    pub async fn load(reader: &Reader, table: &Table) -> SqlResult<Self> {
        let (txn, mut this) = (reader.txn(table.storage_id), RowCorrections::default());
        if let Some(snapshot) = reader.old_snapshot(table.storage_id) {
            this.substitute = Some(Arc::clone(&snapshot.substitute));
            snapshot.dead_rows.iter().for_each(|(key, value)| this.add(key, Some(value.clone()), true));
        }
        let (target, rows) = (Target::of(table), table.rows());
        // The keys of rows come before those of index entries.
        for ReinsertedKey { key, deleted, own } in txn.reinserted_in(&rows_of(table.storage_id)).await? {
            if rows.contains(&key) {
                this.add(&key, Some(deleted).filter(|_| !this.hides(&key)), true);
                this.add(&key, own, false);
                this.hidden.insert(key);
            } else if let Some(index) = target.index_of(&key)
                && let Some(key) = Some(index.row_key(&key, &deleted)?).filter(|key| !this.hides(key))
            {
                this.add(&key, txn.get(&key).await?, true);
                this.hidden.insert(key);
            }
        }
        Ok(this)
    }

    fn add(&mut self, key: &Bytes, value: Option<Bytes>, is_dead: bool) {
        self.extra.extend(value.map(|value| ExtraRow { key: key.clone(), value, is_dead }));
    }

    /// Whether the row that a read returns under this key is to be left out.
    pub fn hides(&self, key: &[u8]) -> bool {
        self.hidden.contains(key) || self.substitute.as_ref().is_some_and(|other| other.newer_keys().contains(key))
    }

    /// The reads are right as they are.
    pub fn is_empty(&self) -> bool {
        self.extra.is_empty() && self.substitute.as_ref().is_none_or(|other| other.newer_keys().is_empty())
    }
}
