//! Bulk loads for COPY and INSERT … SELECT. A table that the same transaction has created is loaded directly.
//!
//! An existing table that never had a row (a *blank* table) can be *staged*: its rows are loaded under a new storage
//! id, that is, a new key prefix.
//!
//! ```text
//!   rows ──► new storage id ──► table still blank, and locked without a wait? ── yes ──► COMMIT swaps the descriptor
//!                                                                             └─ no ───► the rows are inserted as usual
//! ```
//!
//! The load holds only the statement's own ROW EXCLUSIVE lock, so other sessions read and write the table meanwhile.
//! ACCESS EXCLUSIVE is held for the commit alone. That is why only a statement outside of a transaction block is staged.

use std::sync::Arc;

use catalog::{
    Table,
    error::{SqlResult, SqlState},
    garbage,
    store::decoding_notes::Definitions,
    table_locks::Mode,
};
use ddl::{PendingDdl, constraint::foreign_key};
use gateway::{Gateway, table_locks::TableLockRequest};
use kv::ScanOptions;
use proto::keyspace::{SQL_KEYSPACE, index_range};
use table::write::{BulkWriter, ConflictCheck, Target, WriteOptions, recorder::ChangeRecorder};

use crate::session::TransactionAccess;

/// The minimum number of rows for a bulk load into an existing table. For fewer, its catalog change does not pay off.
pub(crate) const MIN_ROWS: usize = 10_000;

/// A bulk load into an existing empty table. The rows go into `staging_copy`, its copy under a new key prefix.
/// Dropping this value deletes them, unless the transaction has switched the table to that copy.
pub struct StagedTable {
    gateway: Arc<Gateway>,
    table: Table,
    staging_copy: Table,
    is_taken: bool,
}

impl Drop for StagedTable {
    fn drop(&mut self) {
        if !self.is_taken {
            self.gateway.collect(vec![self.staging_copy.storage_id]);
        }
    }
}

/// Returns whether a table can be bulk-loaded. Its new rows must need no foreign key or deferrable constraint check,
/// and none of its indexes may still be under construction. `is_replica` means that foreign keys are not checked.
pub(crate) fn can_bulk_load(table: &Table, is_replica: bool) -> bool {
    (is_replica || table.foreign_keys.is_empty())
        && !table.has_deferrable_index()
        && !table.has_exclusion()
        && table.stored_indexes().all(|(_, public)| public)
}

/// Begins a bulk load into `table`, or returns `None` if that is not possible.
///
/// A table that this transaction has created can always be bulk-loaded. Any other must be empty, and needs
/// `may_stage`, which callers set for an autocommit statement with many rows.
pub(crate) async fn begin_load(
    access: &mut TransactionAccess<'_>,
    table: &Table,
    may_stage: bool,
) -> SqlResult<Option<BulkWriter>> {
    let (storage, gateway) = (table.storage_id, Arc::clone(access.gateway));
    let txn = access.txn().await?;
    let (xmin, spill) = (table::codec::Xmin::of_writer(&txn), access.transaction.cumulative.spill.clone());
    let writer = |table: &Table| {
        BulkWriter::new(gateway.client().clone(), Target::new(Arc::clone(table)), xmin, &spill).recording_in(&txn)
    };
    if let Some(pending) = access.open(false)?.pending.as_mut().filter(|pending| pending.unpublished.contains(&storage))
    {
        Arc::make_mut(pending).fill(storage);
        gateway.note_garbage(garbage::Garbage::Storage(storage)).await?;
        return Ok(Some(writer(table)));
    }
    let staged = if may_stage && can_bulk_load(table, access.settings.session_roles().replica) {
        allocate_staging(access.gateway, table).await?
    } else {
        None
    };
    let open = access.open(false)?;
    open.staged = staged;
    Ok(open.staged.as_ref().map(|staged| writer(&staged.staging_copy)))
}

/// Finishes a load, and makes its rows part of the open transaction.
pub(crate) async fn end_load(access: &mut TransactionAccess<'_>, mut writer: BulkWriter) -> SqlResult<()> {
    writer.finish().await?;
    match access.open(false)?.staged.take() {
        Some(staged) => adopt_staged_table(access, staged).await,
        None => Ok(()),
    }
}

/// Makes the bulk-loaded rows part of the open transaction.
async fn adopt_staged_table(access: &mut TransactionAccess<'_>, mut staged: StagedTable) -> SqlResult<()> {
    let (gateway, table) = (Arc::clone(access.gateway), Arc::clone(&staged.table));
    // Check that the table is still empty both before and after locking it. The first check avoids a needless lock.
    if is_empty_and_unsplit(&gateway, &table).await? && try_lock_exclusive(access, &table).await? {
        let catalog = access.catalog.of(access.backend.database.id);
        let is_unchanged = catalog.by_id(table.id).is_some_and(|now| now.version == table.version);
        if is_unchanged && is_empty_and_unsplit(&gateway, &table).await? {
            let mut pending = PendingDdl::new(&catalog);
            pending.replace_storage(table.storage_id, Arc::clone(&staged.staging_copy));
            pending.fill(staged.staging_copy.storage_id);
            let txn = access.locking_txn().await?;
            if let Some(recorder) = ChangeRecorder::of(&txn) {
                // The noted rows have the successor's storage id, which a decoder ignores until it knows the table.
                let tables = vec![Arc::clone(&staged.staging_copy)];
                recorder.note_from_start(&txn, Definitions { tables, ..Definitions::default() })?;
            }
            access.open(false)?.pending = Some(Arc::new(pending));
            access.names.schema_changes += 1;
            staged.is_taken = true;
            return Ok(());
        }
    }
    let txn = access.txn().await?;
    let (from, to) = (Target::new(Arc::clone(&staged.staging_copy)), Target::new(table));
    let settings = &access.view().timed_settings();
    access
        .guard()
        .run(async {
            let reader = gateway.client().begin().await?;
            let mut scan = reader.scan(ScanOptions { range: from.table.rows(), ..Default::default() });
            while let Some(page) = scan.next_page().await? {
                let rows = page.rows.iter().map(|(key, value)| from.codec.decode(key, value));
                let rows = rows.collect::<SqlResult<Vec<_>>>()?;
                to.insert(
                    &txn,
                    &rows,
                    &Default::default(),
                    WriteOptions { conflict_check: ConflictCheck::Read, settings, plant: gateway.plant() },
                )
                .await?;
            }
            Ok(())
        })
        .await
}

async fn try_lock_exclusive(access: &mut TransactionAccess<'_>, table: &Table) -> SqlResult<bool> {
    let lock_request = TableLockRequest { wait: false, ..access.settings.lock_request("the end of a bulk load") };
    match access.lock_table_by_id(table.id, &table.name, Mode::AccessExclusive, &lock_request).await {
        Err(error) if error.sqlstate == SqlState::LOCK_NOT_AVAILABLE => Ok(false),
        locked => locked.map(|()| true),
    }
}

/// Returns whether the table has no rows, no old row versions and no region boundaries from SPLIT AT. Moving such a
/// table to a new key prefix loses nothing.
async fn is_empty_and_unsplit(gateway: &Gateway, table: &Table) -> SqlResult<bool> {
    let indexes = table.stored_indexes().map(|(id, _)| index_range(SQL_KEYSPACE, table.storage_id, id));
    for range in Vec::from_iter([table.rows()].into_iter().chain(indexes)) {
        if !gateway.client().is_blank(&range).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Allocates a new key prefix for a bulk load into `table`. Returns `None` unless the table is entirely empty,
/// without even deleted rows.
async fn allocate_staging(gateway: &Arc<Gateway>, table: &Table) -> SqlResult<Option<StagedTable>> {
    if !is_empty_and_unsplit(gateway, table).await? {
        return Ok(None);
    }
    let mut successor = foreign_key::next(table);
    successor.reset_storage(gateway.new_ids(1).await?);
    gateway.note_garbage(garbage::Garbage::Storage(successor.storage_id)).await?;
    table::statistics::column::copy(gateway.client(), &[(table.storage_id, successor.storage_id)]).await?;
    Ok(Some(StagedTable {
        gateway: Arc::clone(gateway),
        table: Arc::clone(table),
        staging_copy: Arc::new(successor),
        is_taken: false,
    }))
}
