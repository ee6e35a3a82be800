//! Bulk loads for COPY and INSERT … SELECT. A table that the current subtransaction has created is loaded directly.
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
//! ACCESS EXCLUSIVE is held for the foreign key checks and the commit alone. That is why only a statement outside of a
//! transaction block is staged.

use std::sync::Arc;

use catalog::{
    Table,
    annotation::{AnnotationKind, WHOLE},
    error::{SqlResult, SqlState},
    garbage,
    store::{self, decoding_notes::Definitions},
    table_locks::Mode,
};
use ddl::{PendingDdl, constraint::foreign_key};
use gateway::{Gateway, table_locks::TableLockRequest};
use table::{
    constraint::{ConstraintEnforcer, EventQueue},
    load::{LoadWriter, can_replace_storage, insert_all},
    write::{BulkWriter, Target, recorder::ChangeRecorder},
};

use super::state::StagedTable;
use crate::session::TransactionAccess;

/// The minimum number of rows for a bulk load into an existing table. For fewer, its catalog change does not pay off.
pub(crate) const MIN_BULK_LOAD_ROWS: usize = 10_000;

/// Begins a bulk load into `table`, or returns `None` if that is not possible.
///
/// That is possible for a table that the transaction has created since its last savepoint, and has written only by bulk
/// loads. A table that others can see must be empty, and needs `may_stage`, which callers set for an autocommit
/// statement with many rows.
pub(crate) async fn try_begin_bulk_load(
    access: &mut TransactionAccess<'_>,
    table: &Table,
    may_stage: bool,
) -> SqlResult<Option<LoadWriter>> {
    let storage_id = table.storage_id;
    let gateway = Arc::clone(access.gateway);
    let txn = access.txn().await?;
    let xmin = table::codec::Xmin::of_writer(&txn);
    let spill = access.transaction.spill.clone();
    let writer = |table: &Table| {
        let writer = BulkWriter::new(gateway.client().clone(), Target::new(Arc::clone(table)), xmin, &spill);
        LoadWriter::Files(Box::new(writer.recording_in(&txn)))
    };

    // A table that this transaction has created is invisible to others, so it is loaded in place. But ROLLBACK TO
    // cannot undo the load, and the load would not see the transaction's own writes.
    let open = access.get_or_begin_transaction()?;
    if open.pending.as_ref().is_some_and(|pending| pending.unpublished.contains(&storage_id)) {
        if !open.is_storage_new_in_subtransaction(storage_id) || txn.may_have_written(&store::rows_of(storage_id)) {
            return Ok(None);
        }
        // The cleanup record precedes the rows, so that they are deleted if the transaction never commits.
        gateway.note_garbage(garbage::Garbage::Storage(storage_id)).await?;
        return Ok(Some(writer(table)));
    }

    if !may_stage || !can_replace_storage(gateway.client(), table).await? {
        return Ok(None);
    }
    let catalog = access.snapshot();
    let staged = allocate_staged_table(&gateway, &catalog, table).await?;

    // While stores within the table's constraints are missing, only its present storage is where it belongs.
    let storage = ddl::table::placement::constrained_storage(&catalog, &staged.staging_table);
    if !access.guard().run(Box::pin(gateway.try_place_storage(storage))).await? {
        return Ok(None);
    }

    // Column statistics are stored by storage id, so carry them over.
    let storage_ids = (table.storage_id, staged.staging_table.storage_id);
    table::statistics::column::copy(gateway.client(), &[storage_ids]).await?;
    Ok(Some(writer(&access.get_or_begin_transaction()?.staged.insert(staged).staging_table)))
}

/// Makes the rows that the statement `sql` has loaded part of the open transaction, and runs their `checks`.
pub(crate) async fn finish_bulk_load(
    access: &mut TransactionAccess<'_>,
    checks: &mut EventQueue,
    sql: &str,
) -> SqlResult<()> {
    if let Some(staged) = access.get_or_begin_transaction()?.staged.take() {
        attach_staged_table_to_transaction(access, staged, sql).await?;
    }

    // Later readers need a snapshot that has the loaded rows.
    if let Some(pending) = &mut access.get_or_begin_transaction()?.pending {
        Arc::make_mut(pending).loaded_ts = Arc::default();
    }

    if checks.is_empty() {
        return Ok(());
    }
    let state = access.constraint_state(sql)?;
    let reader = access.reader().await?;
    let settings = access.view().timed_settings();
    access.guard().run(ConstraintEnforcer { reader: &reader, state: &state }.enforce(checks, &settings)).await
}

/// Makes the bulk-loaded rows part of the open transaction.
async fn attach_staged_table_to_transaction(
    access: &mut TransactionAccess<'_>,
    mut staged: StagedTable,
    sql: &str,
) -> SqlResult<()> {
    let gateway = Arc::clone(access.gateway);
    let table = Arc::clone(&staged.target_table);

    // Check that the table is still empty both before and after locking it. The first check avoids a needless lock.
    if can_replace_storage(gateway.client(), &table).await? && try_lock_exclusive(access, &table).await? {
        let catalog = access.name_resolution.committed_catalog(access.catalog.of(access.backend.database.id));
        let is_unchanged = catalog.by_id(table.id).is_some_and(|current| current.version == table.version);
        if is_unchanged && can_replace_storage(gateway.client(), &table).await? {
            // Point the table's descriptor to the staged rows, as a schema change that commits with the transaction.
            let mut pending = PendingDdl::new(&catalog);
            pending.replace_storage(table.storage_id, Arc::clone(&staged.staging_table));

            let txn = access.kv_txn_for_locks().await?;
            if let Some(recorder) = ChangeRecorder::of(&txn) {
                // The noted rows have the copy's storage id, which a decoder ignores until it knows the table.
                let tables = vec![Arc::clone(&staged.staging_table)];
                recorder.note_from_start(&txn, Definitions { tables, ..Definitions::default() })?;
            }

            access.get_or_begin_transaction()?.pending = Some(Arc::new(pending));
            access.name_resolution.schema_changes += 1;
            staged.is_handed_to_transaction = true;
            return Ok(());
        }
    }

    // The table cannot switch to the staged rows, so insert them in the ordinary way.
    let txn = access.txn().await?;
    let state = access.constraint_state(sql)?;
    let settings = access.view().timed_settings();
    access.guard().run(insert_all(&txn, &staged.staging_table, &table, &state, &settings)).await
}

/// Takes ACCESS EXCLUSIVE on `table` if that needs no wait. Returns whether it has the lock.
async fn try_lock_exclusive(access: &mut TransactionAccess<'_>, table: &Table) -> SqlResult<bool> {
    let lock_request = TableLockRequest { wait: false, ..access.settings.table_lock_request("the end of a bulk load") };
    match access.lock_table_by_id(table.id, &table.name, Mode::AccessExclusive, &lock_request).await {
        Err(error) if error.sqlstate == SqlState::LOCK_NOT_AVAILABLE => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

/// Allocates a new key prefix for a bulk load into `table`.
async fn allocate_staged_table(
    gateway: &Arc<Gateway>,
    catalog: &catalog::CatalogSnapshot,
    table: &Table,
) -> SqlResult<StagedTable> {
    // The copy is the next version of the table's descriptor, with a storage id of its own.
    let mut staging_copy = foreign_key::next(table);
    staging_copy.reset_storage(gateway.draw_storage_id(catalog, &table.schema).await?);
    if table.origin() != table.storage_id {
        // The empty table comes from a rewrite, and older snapshots may have rows in the storage before that.
        staging_copy.annotate(AnnotationKind::Origin, WHOLE, Some(table.origin().to_string()));
    }

    // The cleanup record precedes the rows, so that they are deleted if the transaction never commits.
    gateway.note_garbage(garbage::Garbage::Storage(staging_copy.storage_id)).await?;
    Ok(StagedTable {
        gateway: Arc::clone(gateway),
        target_table: Arc::clone(table),
        staging_table: Arc::new(staging_copy),
        is_handed_to_transaction: false,
    })
}
