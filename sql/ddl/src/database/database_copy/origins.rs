//! The part of a copy that makes a branch: its large tables get an origin in place of their keys.
//!
//! Small tables are copied at once. A branch with only such tables is then an ordinary database from the start.

use catalog::{
    Database, TableDescriptor,
    database::{BranchOrigin, TableOrigin},
    error::SqlResult,
    store,
};
use futures::{StreamExt, TryStreamExt, stream};
use kv::{ScanOptions, Txn};
use proto::{Timestamp, keyspace::TOAST_INDEX};

use super::{DatabaseCopy, TableCopy};

/// The most keys that a small table has: rows, index entries and chunks of long values.
const SMALL_TABLE_KEYS: u64 = 1_000;
/// The most bytes that the values of a small table have.
const SMALL_TABLE_BYTES: u64 = 1 << 20;
/// The number of tables whose size is probed at once.
const PROBES_AT_ONCE: usize = 32;

/// Returns whether a table is large at the snapshot of `txn`. Reads no more than a small one has.
async fn is_large(txn: Txn, storage_id: u64) -> SqlResult<bool> {
    let mut scan = txn.scan(ScanOptions {
        range: store::rows_of(storage_id),
        limit: SMALL_TABLE_KEYS + 1,
        page_bytes: SMALL_TABLE_BYTES,
        on_demand: true,
        ..ScanOptions::default()
    });

    let mut keys = 0;
    let mut bytes = 0;
    while let Some(page) = scan.next_page().await? {
        keys += page.rows.len() as u64;
        bytes += page.rows.iter().map(|(_, value)| value.len() as u64).sum::<u64>();
        if keys > SMALL_TABLE_KEYS || bytes > SMALL_TABLE_BYTES {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the ids under which a table has keys, in ascending order.
fn live_indexes(table: &TableDescriptor) -> Vec<u32> {
    let mut indexes = Vec::from_iter((0..=TOAST_INDEX).chain(table.stored_indexes().map(|(index, _)| index)));
    indexes.sort_unstable();
    indexes.dedup();
    indexes
}

impl DatabaseCopy<'_> {
    /// Marks the tables that were large at `ts`.
    pub(super) async fn choose_origins(&mut self, ts: Timestamp) -> SqlResult<()> {
        let txn = self.gateway.client().begin_at(ts);
        let probes = Vec::from_iter(self.tables.iter().map(|table| is_large(txn.clone(), table.old.storage_id)));
        let sizes: Vec<bool> = stream::iter(probes).buffered(PROBES_AT_ONCE).try_collect().await?;

        for (table, is_large) in self.tables.iter_mut().zip(sizes) {
            table.has_origin = is_large;
        }
        Ok(())
    }

    /// Completes the branch's record, and keeps the snapshot `ts` if a table needs it.
    pub(super) async fn store_origins(&mut self, ts: Timestamp) -> SqlResult<()> {
        let table_origin = |TableCopy { old, new, .. }: &TableCopy| TableOrigin {
            storage_id: new.storage_id,
            source_storage_id: old.storage_id,
            indexes: live_indexes(old),
        };
        let tables = Vec::from_iter(self.tables.iter().filter(|table| table.has_origin).map(table_origin));

        let mut branch = Database { locale: self.source.database.locale.clone(), ..self.new_database.clone() };
        if !tables.is_empty() {
            let created_ts = self.txn.start_ts().0;
            branch.origin = Some(Box::new(BranchOrigin { ts: ts.0, created_ts, tables, is_elsewhere: false }));
            self.gateway.begin_branch(self.txn, &branch, ts).await?;
        }
        self.pending.put_database(branch);
        Ok(())
    }
}
