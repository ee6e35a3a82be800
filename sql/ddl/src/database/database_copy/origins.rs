//! The part of a copy that makes a branch: its large tables get an origin in place of their keys.
//!
//! Small tables are copied at once. A branch with only such tables is then an ordinary database from the start. But what
//! is copied at once must not take the room that other writers need. So on short disks a small table gets an origin
//! too, and a branch whose large objects do not fit is refused.

use catalog::{
    Database, TableDescriptor,
    database::{BranchOrigin, TableOrigin},
    error::{SqlError, SqlResult, SqlState},
    store,
};
use futures::{StreamExt, TryStreamExt, stream};
use kv::{ScanOptions, Txn};
use proto::{Timestamp, keyspace::TOAST_INDEX, version::Feature};

use super::{DatabaseCopy, TableCopy};

/// The most keys that a small table has: rows, index entries and chunks of long values.
const SMALL_TABLE_KEYS: u64 = 1_000;
/// The most bytes that the values of a small table have.
const SMALL_TABLE_BYTES: u64 = 1 << 20;
/// The bytes that are copied at once even if the disks have no room for fills.
const ALWAYS_COPIED_BYTES: u64 = 4 << 20;
/// The number of tables whose size is probed at once.
const PROBES_AT_ONCE: usize = 32;

/// Returns the bytes of a table's values at the snapshot of `txn`, or `None` if it is large. Reads no more than a small
/// one has.
async fn small_size(txn: Txn, storage_id: u64) -> SqlResult<Option<u64>> {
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
            return Ok(None);
        }
    }
    Ok(Some(bytes))
}

/// Returns the ids under which a table has keys, in ascending order.
fn live_indexes(table: &TableDescriptor) -> Vec<u32> {
    let mut indexes = Vec::from_iter((0..=TOAST_INDEX).chain(table.stored_indexes().map(|(index, _)| index)));
    indexes.sort_unstable();
    indexes.dedup();
    indexes
}

impl DatabaseCopy<'_> {
    /// Marks the tables that were large at `ts`, or for which there is no room. Fails with 53100 if there is none for
    /// the large objects.
    pub(super) async fn choose_origins(&mut self, ts: Timestamp) -> SqlResult<()> {
        let client = self.gateway.client();
        let room = client.room_for_copies().await?.saturating_add(ALWAYS_COPIED_BYTES);
        let large_object_bytes = client.size(store::rows_of(self.source.database.large_objects)).await?;
        let Some(mut room) = room.checked_sub(large_object_bytes) else {
            let message = format!("no room on the disks for the large objects of \"{}\"", self.source.database.name);
            return Err(SqlError::new(SqlState::DISK_FULL, message)
                .with_detail(format!("A branch copies them at once, and they take {} MiB.", large_object_bytes >> 20))
                .with_hint("Free space on the disks, or add a node."));
        };

        let txn = client.begin_at(ts);
        let probes = Vec::from_iter(self.tables.iter().map(|table| small_size(txn.clone(), table.old.storage_id)));
        let sizes: Vec<Option<u64>> = stream::iter(probes).buffered(PROBES_AT_ONCE).try_collect().await?;

        for (table, size) in self.tables.iter_mut().zip(sizes) {
            match size.filter(|bytes| *bytes <= room) {
                Some(bytes) => room -= bytes,
                None => table.has_origin = true,
            }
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
            // The version that this node knows may lag behind a finalized upgrade.
            let is_backed_up = self.gateway.client().pd().cluster_version().await?.allows(Feature::BackedUpBranches);
            let origin = BranchOrigin { ts: ts.0, created_ts, tables, is_elsewhere: false, is_backed_up };
            self.gateway.begin_branch(self.txn, &branch, &origin).await?;
            branch.origin = Some(Box::new(origin));
        }
        self.pending.put_database(branch);
        Ok(())
    }
}
