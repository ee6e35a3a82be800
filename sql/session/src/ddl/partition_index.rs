//! Indexes of partitioned tables. Nothing is stored about their hierarchy: a partition's index belongs to the parent's
//! index with the same definition ([`partition_members`]).

use std::{collections::BTreeMap, sync::Arc};

use catalog::{
    CatalogSnapshot, Table,
    access::Class,
    dependency::partition_members,
    error::{SqlError, SqlResult, SqlState},
    name::RelationName,
    system::oids,
};
use pg::ddl::CreateIndex;

use super::{PendingDdl, constraint::DdlTransaction, index, partition};
use crate::gateway::Gateway;

/// Returns the table of the named index. Fails with 42P01 for an unknown name, and with 42P17 for another relation.
fn table_of(catalog: &CatalogSnapshot, name: &RelationName) -> SqlResult<Table> {
    match (catalog.securable_relation(&name.pair())?.class, index::find(catalog, name)) {
        (Class::Index, Some((table, _))) => Ok(table),
        _ => Err(SqlError::new(SqlState("42P17"), format!("\"{}\" is not an index", name.name))),
    }
}

/// Runs ALTER INDEX … ATTACH PARTITION, which only checks that the index `own` matches the index `above`.
pub fn attach(catalog: &CatalogSnapshot, above: &RelationName, own: &RelationName) -> SqlResult<()> {
    let (parent, table) = (table_of(catalog, above)?, table_of(catalog, own)?);
    let cannot = |state, detail: String| {
        let message = format!("cannot attach index \"{}\" as a partition of index \"{}\"", own.name, above.name);
        Err(SqlError::new(state, message).with_detail(detail))
    };
    if catalog.partitioned(table.id).is_none_or(|known| known.id != parent.id) {
        let detail = format!("Index \"{}\" is not an index on any partition of table \"{}\".", own.name, parent.name);
        return cannot(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, detail);
    }
    // The definitions of constraints are compared too, so a unique index can take a partition's key.
    let definition = |table: &Table, name: &str| {
        let index = catalog::system::indexes::of(table).find(|index| index.name == name)?;
        let columns = Vec::from_iter(index.columns.iter().map(|column| (column.name.clone(), column.key.is_some())));
        let has_predicate = index.on_expressions.is_some_and(|own| own.predicate.is_some());
        Some((index.method, index.unique, index.nulls_distinct, has_predicate, columns))
    };
    let expressions = [(&table, own), (&parent, above)]
        .map(|(table, name)| table.expression_indexes.iter().find(|index| index.name == name.name));
    let has_other_expressions = matches!(expressions, [Some(own), Some(above)] if !own.is_like(above));
    if !has_other_expressions && definition(&table, &own.name) == definition(&parent, &above.name) {
        return Ok(());
    }
    let oid = oids::indexes(&parent).find(|(_, name)| **name == above.name).map(|(oid, _)| oid);
    if partition_members(catalog, &table).iter().any(|member| Some(member.above.oid) == oid) {
        let detail = format!("Another index is already attached for partition \"{}\".", table.name);
        return cannot(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, detail);
    }
    cannot(SqlState("42P17"), "The index definitions do not match.".to_owned())
}

/// Runs CREATE INDEX. On a partitioned table, also creates the index on each partition that has no equivalent one.
pub async fn create(
    (gateway, transaction): (&Arc<Gateway>, &DdlTransaction<'_>),
    pending: &mut PendingDdl,
    create: &CreateIndex,
) -> SqlResult<Option<SqlError>> {
    let table =
        pending.catalog.relation(&create.table).ok().cloned().filter(|table| table.family.partitioned_by.is_some());
    let Some(table) = table else { return index::create(gateway, pending, create, transaction).await };
    if create.concurrently {
        let message = format!("cannot create index on partitioned table \"{}\" concurrently", table.name);
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let notice = index::create(gateway, pending, create, transaction).await?;
    let Some(oid) = new_index(&pending.catalog, &table) else { return Ok(notice) };
    partition::check_keys(pending, table.id)?;
    // For each table that has got a new index, that index's oid. Parents come before their partitions.
    let mut created = BTreeMap::from([(table.id, oid)]);
    let below = Vec::from_iter(pending.catalog.descendants(table.id).into_iter().skip(1).cloned());
    for partition in below.into_iter().filter(|_| !create.only) {
        let Some(&above) = partition.family.parents.first().and_then(|parent| created.get(parent)) else { continue };
        if partition_members(&pending.catalog, &partition).iter().any(|member| member.above.oid == above) {
            continue;
        }
        let name = RelationName::qualified(&partition.schema, &partition.name);
        index::create(gateway, pending, &CreateIndex { name: None, table: name, ..create.clone() }, transaction)
            .await?;
        partition::check_keys(pending, partition.id)?;
        created.extend(new_index(&pending.catalog, &partition).map(|oid| (partition.id, oid)));
    }
    Ok(notice)
}

/// Returns the oid of the index that a table has in `catalog`, and did not have as `before`.
fn new_index(catalog: &CatalogSnapshot, before: &Table) -> Option<u32> {
    let mut all = oids::indexes(catalog.by_id(before.id)?).map(|(oid, _)| oid);
    all.find(|oid| oids::indexes(before).all(|(old, _)| old != *oid))
}
