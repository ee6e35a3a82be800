//! PARTITION BY: the key of a new partitioned table, and the unique constraints that it allows.

use std::sync::Arc;

use analyzer::{Place, ddl::Position};
use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    binding::Clause,
    error::{SqlError, SqlResult, SqlState, sql_error},
};
use pg::{
    binding::TextKind,
    partition::PartitionKey,
    tree::{Expr, ExprKind},
};

use super::inheritance;
use crate::{PendingDdl, constraint::foreign_key};

/// Makes a new table partitioned by the key `by`, which is at `at`. Fails with 42P17 or similar for an invalid key.
pub(super) fn set(pending: &mut PendingDdl, table: &Table, by: &str, at: Position) -> SqlResult<Table> {
    let mut new = foreign_key::next(table);
    let clause = Clause { kind: TextKind::PartitionKey, at, ..Clause::new(Place::PartitionKey) };
    new.family.partitioned_by = Some(pending.bind(table, clause, by)?);

    let key = pending.catalog.partition_key(&new)?.filter(|key| key.strategy == 'h');
    for part in key.iter().flat_map(|key| &key.parts).filter(|part| !pg::oids::is_user_defined(part.class)) {
        pending.catalog.check_no_user_default("hash", part.expr.ty)?;
    }

    let new = Arc::new(new);
    pending.put(Arc::clone(&new));
    pending.catalog.bounds_of(table.id)?;
    check_keys(pending, table.id)?;
    Ok(new)
}

/// Fails with 0A000 for unique and exclusion constraints of a partitioned table that do not contain its partition key.
pub fn check_keys(pending: &PendingDdl, table: u32) -> SqlResult<()> {
    let catalog = &pending.catalog;
    let Some(table) = catalog.by_id(table) else { return Ok(()) };
    let Some(key) = catalog.partition_key(table)? else { return Ok(()) };
    inheritance::check_all_inherited(table)?;

    let plain = |at: &usize| (*at, table.collation_of(&table.columns[*at]));
    if table.primary_key.is_some() {
        check_unique(table, &key, "PRIMARY KEY", &Vec::from_iter(table.key.iter().map(plain)))?;
    }
    for index in table.indexes.iter().filter(|index| index.unique) {
        let columns = Vec::from_iter(index.columns.iter().map(|column| plain(&column.at)));
        check_unique(table, &key, if index.primary { "PRIMARY KEY" } else { "UNIQUE" }, &columns)?;
    }
    for index in table.expression_indexes.iter().filter(|index| index.unique) {
        let columns =
            index.keys.iter().map(|key| column_of_key(catalog, table, &key.expr)).filter_map(Result::transpose);
        check_unique(table, &key, "UNIQUE", &columns.collect::<SqlResult<Vec<_>>>()?)?;
    }

    crate::constraint::exclusion::check_partition_key(table, &key)
}

/// If an index key is a column with or without COLLATE, returns its position and the oid of the key's collation.
fn column_of_key(catalog: &CatalogSnapshot, table: &TableDescriptor, text: &str) -> SqlResult<Option<(usize, u32)>> {
    let column = |key: Expr| {
        let value = if let ExprKind::Collate(operand, _) = &key.kind { operand } else { &key };
        Some((table.visible().nth(usize::try_from(value.as_var()?.attnum - 1).ok()?)?.0, key.collation))
    };
    Ok(catalog.analyze_stored(table, (TextKind::Expression, text))?.pop().and_then(column))
}

/// Checks one unique constraint of this `kind`, which has the `columns` with these positions and collations.
fn check_unique(table: &TableDescriptor, key: &PartitionKey, kind: &str, columns: &[(usize, u32)]) -> SqlResult<()> {
    for part in &key.parts {
        let Some((at, column)) = usize::try_from(part.column() - 1).ok().and_then(|at| table.visible().nth(at)) else {
            return Err(sql_error!(
                FEATURE_NOT_SUPPORTED,
                "unsupported {kind} constraint with partition key definition"
            )
            .with_detail(format!("{kind} constraints cannot be used when partition keys include expressions.")));
        };
        if !columns.iter().any(|(position, collation)| *position == at && [0, *collation].contains(&part.collation)) {
            let table = &table.name;
            let column = &column.name;
            let message = "unique constraint on partitioned table must include all partitioning columns";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(format!(
                "{kind} constraint on table \"{table}\" lacks column \"{column}\" which is part of the partition key."
            )));
        }
    }
    Ok(())
}
