//! Validates existing rows against a new constraint. The functions read through a transaction that sees all committed
//! rows, from [`super::DdlTransaction::reader`].

use catalog::{
    CatalogSnapshot, ForeignKeyDescriptor, Table, TableDescriptor, descriptor::IndexDescriptor, error::SqlResult,
    types::Datum,
};
use gateway::Gateway;
use kv::{ScanOptions, Txn};
use table::{
    codec::TableCodec,
    constraint::{
        foreign::{orphan, orphans},
        unique::all_distinct,
    },
    expression::{Check, SharedEvaluator},
    write::target::{contains_null, violated_by_some_row},
};

use super::DdlTransaction;
use crate::index::not_created;

/// Validates a foreign key. Fails with 23503 for a row whose referenced row does not exist.
pub async fn foreign_key(
    gateway: &Gateway,
    transaction: &DdlTransaction<'_>,
    catalog: &CatalogSnapshot,
    child: &Table,
    key: &ForeignKeyDescriptor,
) -> SqlResult<()> {
    let Some(parent) = catalog.by_id(key.parent) else { return Ok(()) };
    first_orphan(gateway, transaction, catalog, child, parent, key)
        .await?
        .map_or(Ok(()), |values| Err(orphan(child, parent, key, &values)))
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
    let read = Vec::from_iter(holders.iter().map(|(holder, _)| &***holder).chain([&**child]));
    let (txn, codec) = (transaction.reader(gateway, &read).await?, TableCodec::new(child));
    let mut scan = txn.scan(ScanOptions { range: child.rows(), ..Default::default() });
    while let Some(page) = transaction.guard.run(async { Ok(scan.next_page().await?) }).await? {
        let rows = page.rows.iter().map(|(key, value)| codec.decode(key, value)).collect::<SqlResult<Vec<_>>>()?;
        if let Some(values) = orphans(|_| &txn, catalog, child, parent, key, &rows).await?.into_iter().next() {
            return Ok(Some(values));
        }
    }
    Ok(None)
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
pub async fn check(txn: &Txn, table: &Table, check: &Check, evaluator: SharedEvaluator<'_>) -> SqlResult<()> {
    let codec = TableCodec::new(table);
    let mut scan = txn.scan(ScanOptions { range: table.rows(), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        for (key, value) in page.rows {
            if !check.holds(&codec.decode(&key, &value)?, &evaluator)? {
                return Err(violated_by_some_row(table, &check.name));
            }
        }
    }
    Ok(())
}

/// Fails with 23502 for a row with a NULL in a column.
pub async fn not_null(txn: &Txn, table: &Table, at: usize) -> SqlResult<()> {
    let codec = TableCodec::new(table);
    let mut scan = txn.scan(ScanOptions { range: table.rows(), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        for (key, value) in page.rows {
            if codec.decode(&key, &value)?[at].is_null() {
                return Err(contains_null(table, at));
            }
        }
    }
    Ok(())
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
