//! Reads of tables that were rewritten or truncated after the transaction's snapshot. [`table::old_snapshot`] defines
//! what the snapshot sees.

use std::sync::Arc;

use catalog::{CatalogSnapshot, Table, error::SqlResult, table_locks::Mode};
use futures::FutureExt;
use table::{
    old_snapshot::{OldSnapshot, check_rows_kept, unreadable},
    reader::Reader,
};

use crate::session::{TransactionAccess, state::Transaction};

impl Transaction {
    /// Returns whether a lookup by key could miss a row that the transaction's snapshot must see. That can happen if
    /// the table was rewritten after the snapshot. It can also happen if another transaction deleted the row, and this
    /// one then reused its key ([`table::dead_rows`]). Also returns true if the snapshot may see NULLs in a column that
    /// has become NOT NULL.
    pub(crate) fn key_lookup_may_miss_rows(&mut self, tables: &[Table], catalog: &CatalogSnapshot) -> bool {
        let Some(open) = self.as_open_mut() else { return false };
        let Some((txn, read_ts)) = open.txn.as_ref().zip(open.fixed_snapshot()) else { return false };
        let is_changed = |id: u32| catalog.is_replaced_since(id, read_ts) || catalog.has_not_null_since(id, read_ts);
        tables.iter().any(|table| txn.has_reinserted() || is_changed(table.id))
    }

    /// Tells `reader` how to read the tables that were rewritten after the transaction's snapshot, from the
    /// transaction's cache.
    pub(crate) fn register_rewritten_tables(&self, reader: &mut Reader) {
        for (storage_id, snapshot) in &self.old_snapshots {
            if let Some(snapshot) = snapshot {
                reader.add_old_snapshot(*storage_id, snapshot);
            }
        }
    }
}

impl TransactionAccess<'_> {
    /// Makes sure that `reader` can read these tables even if they were rewritten or truncated after its snapshot, or
    /// fails with 40001.
    pub async fn make_readable(&mut self, tables: &[(u32, Mode)], reader: &mut Reader) -> SqlResult<()> {
        if tables.is_empty() || self.transaction.is_as_of() {
            return Ok(());
        }

        let catalog = self.snapshot();

        // A snapshot that is not taken yet will be newer than any rewrite of these tables, so nothing needs doing.
        let Some(read_ts) = reader.main().read_ts_taken() else { return Ok(()) };
        let is_fixed = self.get_or_begin_transaction()?.fixed_snapshot() == Some(read_ts);
        for &(id, _) in tables {
            let is_newer =
                catalog.is_replaced_since(id, read_ts) || (is_fixed && catalog.is_created_since(id, read_ts));
            if !is_newer {
                continue;
            }
            // A table that this transaction itself has created or rewritten is not read at the snapshot.
            let Some(table) = catalog.by_id(id).filter(|table| !reader.is_unpublished(table.storage_id)) else {
                continue;
            };
            // Only the transaction's fixed snapshot can read a table's old storage.
            if !is_fixed {
                return Err(unreadable());
            }

            // What is found here outlasts the statement, so it must not come from reads that may be stale.
            reader.main().forbid_speculation()?;
            if !self.transaction.old_snapshots.contains_key(&table.storage_id) {
                let database = self.backend.database.id;
                // A slot does not wait for a running rewrite, and its stream never has the rewritten rows.
                if self.backend.has_slot_snapshot() {
                    self.guard().run(check_rows_kept(reader.main(), database, table).boxed()).await?;
                }
                let snapshot = self.guard().run(OldSnapshot::of(reader.main(), database, table).boxed()).await?;
                self.transaction.old_snapshots.insert(table.storage_id, snapshot.map(Arc::new));
            }
            self.transaction.register_rewritten_tables(reader);
        }
        Ok(())
    }
}
