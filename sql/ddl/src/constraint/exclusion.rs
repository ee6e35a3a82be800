//! Creates exclusion constraints (manual, CREATE TABLE, EXCLUDE). Such a constraint is an expression index with an
//! operator for each key. [`table::constraint::exclusion`] enforces it. A key WITHOUT OVERLAPS is one too.

use std::sync::Arc;

use analyzer::ddl::{Constraint, CreateIndex, TemporalKey};
use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    descriptor::{ExpressionIndex, MAX_KEY_COLUMNS},
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    store,
    types::PgType,
};
use gateway::Gateway;
use kv::Txn;
use pg::exclusion::{Element, METHODS, Period};
use table::{constraint::exclusion::ExclusionSearch, expression::Expression, write::Target};

use super::DdlTransaction;
use crate::{
    PendingDdl,
    index::{expression_index, index_classes},
};

/// Adds the exclusion constraints among `constraints` to the new table with this id. Identical ones are added once,
/// under the first name that one of them has.
pub async fn add_declared(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    (id, constraints): (u32, &[Constraint]),
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let mut distinct: Vec<CreateIndex> = Vec::new();
    for constraint in constraints {
        let Constraint::Exclusion(create) = constraint else { continue };
        let is_same =
            |existing: &CreateIndex| CreateIndex { name: create.name.clone(), ..existing.clone() } == **create;
        match distinct.iter().position(is_same) {
            Some(at) => distinct[at].name = distinct[at].name.take().or_else(|| create.name.clone()),
            None => distinct.push(CreateIndex::clone(create)),
        }
    }

    for create in &distinct {
        let table = pending.catalog.by_id(id).cloned().ok_or_else(|| SqlError::internal("a new table is missing"))?;
        add(gateway, pending, &table, create, transaction).await?;
    }
    Ok(())
}

/// Adds an exclusion constraint to a table and builds its index. Fails with 23P01 if existing rows conflict.
pub async fn add(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    table: &Table,
    create: &CreateIndex,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    if create.temporal_key() == Some(TemporalKey::Primary) && table.has_primary_key() {
        return Err(crate::table::create_table::multiple_keys(&table.name));
    }
    check_method(&pending.catalog, create)?;
    check_columns(table, create)?;
    if let Some(period) = create.temporal_key().and_then(|_| create.keys.last()?.column()) {
        check_period_type(period, table.columns[table.place_of(period)?].column_type.pg_type)?;
    }
    match &create.name {
        Some(name) if pending.catalog.has_relation(&table.schema, name) => return Err(store::duplicate_relation(name)),
        Some(name) if table.has_constraint(name) => return Err(super::duplicate_constraint_error(table, name)),
        _ => {}
    }

    let id = gateway.new_index_oid(&pending.catalog, table.storage_id).await?;
    Box::pin(expression_index::create(gateway, pending, table, create, id, transaction)).await?;
    crate::partition::check_keys(pending, table.id)?;

    let target = Target::new(Arc::clone(pending.catalog.by_id(table.id).unwrap_or(table)));
    let reader = transaction.reader(gateway, &[table]).await?;
    transaction.guard.run(validate(&reader, &pending.catalog, &target, Some(id), transaction)).await
}

/// Validates the rows that `txn` sees against the table's exclusion constraints, or only against the one with the index
/// id `only`. Fails with 23P01 for a conflict.
pub async fn validate(
    txn: &Txn,
    catalog: &CatalogSnapshot,
    target: &Target,
    only: Option<u32>,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    for index in &target.indexes {
        if index.exclusion().is_some() && only.is_none_or(|id| id == index.descriptor.id) {
            let search = ExclusionSearch { target, index, evaluator: &transaction.evaluator };
            Box::pin(search.validate(txn, catalog, &transaction.settings)).await?;
        }
    }
    Ok(())
}

/// Fails with 42804 unless the type suits the last column of a key WITHOUT OVERLAPS.
fn check_period_type(column: &str, pg_type: PgType) -> SqlResult<()> {
    if Period::accepts(pg_type.oid()) {
        return Ok(());
    }
    Err(sql_error!(DATATYPE_MISMATCH, "column \"{column}\" in WITHOUT OVERLAPS is not a range or multirange type"))
}

/// Fails with 0A000 if rows of different partitions could violate an exclusion constraint of a partitioned table. So
/// each column of the partition key must be a key with `=`, under the same collation.
pub(crate) fn check_partition_key(table: &TableDescriptor, key: &pg::partition::PartitionKey) -> SqlResult<()> {
    let refuse = |message: String| Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    for (index, exclusion) in table.exclusions() {
        for (number, collation) in key.parts.iter().map(|part| (part.column(), &part.collation)) {
            let Some((at, column)) = usize::try_from(number - 1).ok().and_then(|at| table.visible().nth(at)) else {
                return refuse(format!(
                    "unsupported constraint \"{}\" with an expression in the partition key",
                    index.name
                ));
            };

            let has_same_collation = *collation == 0 || *collation == table.collation_of(column);
            let elements = index.keys.iter().zip(&exclusion.operators);
            let matching = elements.filter(|(key, _)| has_same_collation && table.key_column(key) == Some(at));
            let name = &column.name;
            match matching.map(|(_, operator)| operator.as_str()).min_by_key(|operator| *operator != "=") {
                Some("=") => {}
                Some(other) => {
                    let message = format!("cannot match partition key to index on column \"{name}\"");
                    return refuse(format!("{message} using non-equal operator \"{other}\""));
                }
                None => return refuse(format!("constraint \"{}\" lacks partitioning column \"{name}\"", index.name)),
            }
        }
    }
    Ok(())
}

/// Fails with 0A000 for a clause that the access method does not support, and with 42704 for an unknown method.
fn check_method(catalog: &CatalogSnapshot, create: &CreateIndex) -> SqlResult<()> {
    let method = create.method.as_str();
    let refused = match method {
        "hash" if !create.included.is_empty() => "included columns",
        "hash" | "spgist" if create.keys.len() > 1 => "multicolumn indexes",
        _ if !METHODS.contains(&method) => {
            expression_index::access_method(catalog, create)?;
            "exclusion constraints"
        }
        "btree" => return Ok(()),
        _ if create.keys.iter().any(|key| key.descending) => "ASC/DESC options",
        _ if create.keys.iter().any(|key| key.nulls_first) => "NULLS FIRST/LAST options",
        _ => return Ok(()),
    };

    Err(sql_error!(FEATURE_NOT_SUPPORTED, "access method \"{method}\" does not support {refused}"))
}

/// Fails with 42703 for an unknown column, with 0A000 for a system column, and with 54011 for too many columns.
fn check_columns(table: &TableDescriptor, create: &CreateIndex) -> SqlResult<()> {
    if create.keys.len() + create.included.len() > MAX_KEY_COLUMNS {
        sql_bail!(TOO_MANY_COLUMNS, "cannot use more than {MAX_KEY_COLUMNS} columns in an index");
    }

    let mut column_names =
        create.keys.iter().filter_map(|key| key.column()).chain(create.included.iter().map(String::as_str));
    match column_names.find(|name| table.place_of(name).is_err()) {
        None => Ok(()),
        Some("ctid" | "tableoid" | "xmin" | "xmax" | "cmin" | "cmax") => {
            Err(sql_error!(FEATURE_NOT_SUPPORTED, "index creation on system columns is not supported"))
        }
        Some(name) => Err(sql_error!(UNDEFINED_COLUMN, "column \"{name}\" named in key does not exist")),
    }
}

/// Checks the operators of a new exclusion constraint, whose expressions are bound. Removes the
/// operator classes that are the default for their keys, as PostgreSQL does not show them. Does nothing for another
/// index.
pub(crate) fn resolve_operators(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    create: &mut CreateIndex,
) -> SqlResult<()> {
    let Some(exclusion) = &create.exclusion else { return Ok(()) };
    for (key, operator) in create.keys.iter_mut().zip(&exclusion.operators) {
        let type_oid = Expression::described(&key.expr.text, table, catalog)?.0.pg_type.oid();
        let key_class = catalog.class_of_key(&create.method, type_oid, key.class.as_ref())?;
        Element { of: type_oid, class: key_class.class, operator: operator.pair() }.check()?;
        index_classes::check_equality(true, key_class, type_oid)?;
        index_classes::set_key_class(key, key_class);
    }
    Ok(())
}

/// Checks the operators of an index's exclusion constraint again, after the type of a key has changed.
pub(crate) fn recheck_after_type_change(catalog: &CatalogSnapshot, index: &ExpressionIndex) -> SqlResult<()> {
    let Some(exclusion) = index.exclusion_clause() else { return Ok(()) };
    if let Some(period) = exclusion.key.and(index.keys.last()) {
        check_period_type(&period.expr, period.column_type.pg_type)?;
    }

    for ((key, clauses), operator) in index.keys.iter().zip(index.clauses().keys).zip(&exclusion.operators) {
        let type_oid = key.column_type.pg_type.oid();
        let class = catalog.class_of_stored_key(index.method(), type_oid, clauses.class.as_ref())?.class;
        Element { of: type_oid, class, operator: operator.pair() }.check()?;
    }
    Ok(())
}
