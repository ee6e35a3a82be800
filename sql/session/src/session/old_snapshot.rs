//! Reads of tables that were rewritten or truncated after the transaction's snapshot. [`table::old_snapshot`] defines
//! what the snapshot sees.

use std::sync::Arc;

use catalog::{CatalogSnapshot, Table, error::SqlResult, table_locks::Mode};
use futures::FutureExt;
use table::{
    old_snapshot::{OldSnapshot, unreadable},
    reader::Reader,
};

use super::Session;

impl Session {
    /// Prepares `reader` for tables that were rewritten or truncated after its snapshot. Fails with 40001 if the
    /// snapshot cannot read such a table. Under AS OF SYSTEM TIME, fails with 55000 if a table's definition has changed
    /// since.
    pub(super) async fn usable(&mut self, tables: &[(u32, Mode)], reader: &mut Reader) -> SqlResult<()> {
        if tables.is_empty() {
            return Ok(());
        }
        let catalog = self.snapshot();
        if self.is_past() {
            return self.unchanged_since(tables, &catalog);
        }
        // If the snapshot is not taken yet, it will be newer than any rewrite of these tables and can read them as
        // usual.
        let Some(read_ts) = reader.main().read_ts_taken() else { return Ok(()) };
        let is_fixed = self.open(false)?.fixed_snapshot() == Some(read_ts);
        for &(id, _) in tables {
            if (catalog.is_replaced_since(id, read_ts) || (is_fixed && catalog.is_created_since(id, read_ts)))
                && let Some(table) = catalog.by_id(id).filter(|table| !reader.is_unpublished(table.storage_id))
            {
                if !is_fixed {
                    return Err(unreadable());
                }
                if !self.transaction.old_snapshots.contains_key(&table.storage_id) {
                    let snapshot = self.guard().run(OldSnapshot::of(reader.main(), table).boxed()).await?;
                    self.transaction.old_snapshots.insert(table.storage_id, snapshot.map(Arc::new));
                }
                self.add_old_snapshots(reader);
            }
        }
        Ok(())
    }

    /// Returns whether a lookup by key could miss rows that the transaction's snapshot must see. That happens if a
    /// table was rewritten since, or if this transaction has reused a key that another one deleted
    /// ([`table::dead_rows`]).
    pub(super) fn may_have_dead_rows(&mut self, tables: &[Table], catalog: &CatalogSnapshot) -> bool {
        let Some(open) = self.transaction.open() else { return false };
        let Some((txn, read_ts)) = open.txn.as_ref().zip(open.fixed_snapshot()) else { return false };
        tables.iter().any(|table| txn.has_reinserted() || catalog.is_replaced_since(table.id, read_ts))
    }

    /// Passes to `reader` the transaction's cached information on how to read the tables that were rewritten after its
    /// snapshot.
    pub(super) fn add_old_snapshots(&self, reader: &mut Reader) {
        for (storage_id, snapshot) in &self.transaction.old_snapshots {
            snapshot.iter().for_each(|snapshot| reader.add_old_snapshot(*storage_id, snapshot));
        }
    }
}
