//! Validates existing rows against a new constraint. The functions read through a transaction that sees all committed
//! rows, from [`super::DdlTransaction::reader`]. They read only the constraint's columns, from column blocks where
//! that pays ([`FullScan`]).

use catalog::{
    CatalogSnapshot, ForeignKeyDescriptor, Table, TableDescriptor,
    descriptor::IndexDescriptor,
    error::{SqlError, SqlResult, SqlState},
    types::Datum,
};
use gateway::Gateway;
use kv::{JobKind, ScanOptions, Txn};
use table::{
    constraint::{
        foreign::{AntiJoin, orphan},
        unique::all_distinct,
    },
    expression::Check,
    read::full_scan::FullScan,
    write::target::{contains_null, violated_by_some_row},
};

use super::DdlTransaction;
use crate::{index::not_created, scan_job::ScanJob};

/// Validates a foreign key. Fails with 23503 for a row whose referenced row does not exist.
pub async fn foreign_key(
    gateway: &Gateway,
    transaction: &DdlTransaction<'_>,
    catalog: &CatalogSnapshot,
    child: &Table,
    key: &ForeignKeyDescriptor,
) -> SqlResult<()> {
    let Some(parent) = catalog.by_id(key.parent) else { return Ok(()) };
    match first_orphan(gateway, transaction, catalog, child, parent, key).await? {
        Some(values) => Err(orphan(child, parent, key, &values)),
        None => Ok(()),
    }
}

/// Returns the foreign key values of the first row that has no parent. All tables are read at one snapshot.
pub async fn first_orphan(
    gateway: &Gateway,
    transaction: &DdlTransaction<'_>,
    catalog: &CatalogSnapshot,
    child: &Table,
    parent: &Table,
    key: &ForeignKeyDescriptor,
) -> SqlResult<Option<Vec<Datum>>> {
    let holders = catalog.holders(key)?;
    let tables = Vec::from_iter(holders.iter().map(|(holder, _)| &***holder).chain([&**child]));
    let txn = transaction.reader(gateway, &tables).await?;

    let search = Box::pin(async {
        let mut join = AntiJoin::new(&txn, catalog, child, parent, key, &transaction.settings.time_zone)?;
        let mut scan = FullScan::new(&txn, child, &key.columns, false);
        let mut job = ScanJob::new(gateway, &transaction.backend, child, JobKind::Validation);
        while let Some(rows) = scan.next_batch().await? {
            if let Some(values) = join.first_orphan(&mut scan, rows).await? {
                return Ok(Some(values));
            }
            job.advance(rows).await?;
        }
        job.succeed();
        Ok(None)
    });
    transaction.guard.run(search).await
}

/// Checks a deferrable unique index for duplicates, which its key encoding does not prevent. Fails with 23505 for a
/// duplicate, and 23502 for a NULL in a primary key. The index must be complete, and writers blocked.
pub async fn unique(gateway: &Gateway, table: &Table, index: &IndexDescriptor) -> SqlResult<()> {
    if !index.is_deferrable() {
        return Ok(());
    }
    let txn = gateway.client().begin().await?;
    all_distinct(&txn, table, index).await.map_err(not_created)
}

/// Validates a CHECK constraint. Fails with 23514 for a row that violates it.
pub async fn check(gateway: &Gateway, transaction: &DdlTransaction<'_>, table: &Table, check: &Check) -> SqlResult<()> {
    let test = |batch: &FullScan| {
        let mut holds = check.for_many_rows(&transaction.evaluator);
        batch.for_each_row(&mut |_, row| {
            if !holds(row)? {
                return Err(violated_by_some_row(table, &check.name));
            }
            Ok(())
        })
    };
    test_batches(gateway, transaction, table, &check.columns(), &test).await
}

/// Fails with 23502 for a row with a NULL in a column.
pub async fn not_null(gateway: &Gateway, transaction: &DdlTransaction<'_>, table: &Table, at: usize) -> SqlResult<()> {
    if table.columns[at].is_virtual {
        let validated = check(gateway, transaction, table, &Check::not_null(table, at)).await;
        let is_violation = |error: &SqlError| error.sqlstate == SqlState::CHECK_VIOLATION;
        return validated.map_err(|error| if is_violation(&error) { contains_null(table, at) } else { error });
    }
    let test = |batch: &FullScan| {
        batch.for_each_row(&mut |_, row| if row[at].is_null() { Err(contains_null(table, at)) } else { Ok(()) })
    };
    test_batches(gateway, transaction, table, &[at], &test).await
}

/// Scans some columns of a table, and calls `test` for each batch of rows.
async fn test_batches(
    gateway: &Gateway,
    transaction: &DdlTransaction<'_>,
    table: &Table,
    columns: &[usize],
    test: &(dyn Fn(&FullScan) -> SqlResult<()> + Sync),
) -> SqlResult<()> {
    let txn = transaction.reader(gateway, &[table]).await?;

    let tests = Box::pin(async {
        let mut scan = FullScan::new(&txn, table, columns, false);
        let mut job = ScanJob::new(gateway, &transaction.backend, table, JobKind::Validation);
        while let Some(rows) = scan.next_batch().await? {
            test(&scan)?;
            job.advance(rows).await?;
        }
        job.succeed();
        Ok(())
    });
    transaction.guard.run(tests).await
}

/// Fails with 23502 if the table has any row, because that row would have NULL in the new column `at`.
pub async fn no_rows(txn: &Txn, table: &TableDescriptor, at: usize) -> SqlResult<()> {
    let mut scan = txn.scan(ScanOptions { range: table.rows(), limit: 1, ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        if !page.rows.is_empty() {
            return Err(contains_null(table, at));
        }
    }
    Ok(())
}
