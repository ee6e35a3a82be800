//! Adding and dropping the primary key of an existing table. Both give its rows new keys ([`crate::table::rewrite`]).

use std::sync::Arc;

use catalog::{
    Table,
    annotation::{AnnotationKind, WHOLE},
    descriptor::{IndexDescriptor, parts::TablePart},
    error::SqlResult,
    foreign_key::Deferral,
    oids,
};
use gateway::Gateway;

use super::{DdlTransaction, foreign_key};
use crate::{
    PendingDdl,
    index::{self, UniqueClause},
    table::{
        create_table,
        rewrite::{Rewrite, Source, rewrite},
    },
};

/// Runs ALTER TABLE … ADD PRIMARY KEY. It rewrites the table, because rows are stored under their primary key.
pub async fn add_key(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    table: &Table,
    key: UniqueClause,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    if table.has_primary_key() {
        return Err(create_table::multiple_keys(&table.name));
    }
    if let Some(name) = key.name.as_deref().filter(|name| table.has_constraint(name) && !table.has_index(name)) {
        return Err(super::duplicate_constraint_error(table, name));
    }

    // A deferrable key may have duplicates for a while, so rows cannot be stored under it.
    if key.deferral != Deferral::Never {
        return index::add(gateway, pending, table, key, transaction).await;
    }
    let constraint =
        key.name.unwrap_or_else(|| pending.catalog.free_name(&table.schema, [&table.name, ""], "pkey", &[]));

    // Keep all columns except the hidden row id, which is not necessarily the last one.
    let kept_positions: Vec<usize> = table.visible().map(|(at, _)| at).collect();
    let place = |at: usize| kept_positions.iter().position(|candidate| *candidate == at).unwrap_or_default();
    let mut new = foreign_key::next(table).with_columns(&kept_positions);
    new.key = key.columns.into_iter().map(place).collect();
    for at in &new.key {
        new.columns[*at].nullable = false;
    }
    new.primary_key = Some(constraint);
    new.hash_shards = key.hash_shards;

    let included = Vec::from_iter(key.included.iter().map(|at| table.columns[*at].id));
    crate::table::hint::of_primary_key(&mut new, &included, &key.hints);

    crate::table::alter::remap_referenced_columns(pending, table, &kept_positions);
    let sources = kept_positions.into_iter().map(Source::Column).collect();
    rewrite(gateway, pending, table, Rewrite { new, sources, checks: Vec::new() }, transaction).await
}

/// Makes the unique index `old` the primary key `name` of a table without one. The key's index takes over the oid, and
/// with it the comment, CLUSTER ON and the replica identity.
pub async fn add_key_using_index(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    table: &Table,
    old: &IndexDescriptor,
    name: String,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let key = UniqueClause {
        primary: true,
        nulls_distinct: true,
        name: Some(name),
        columns: old.columns.iter().map(|column| column.at).collect(),
        deferral: Deferral::Never,
        hash_shards: old.hash_shards,
        included: old.included.clone(),
        hints: table.annotations(AnnotationKind::Parameters, old.id).map(str::to_owned).collect(),
    };

    index::remove(pending, table, old.id);
    foreign_key::move_to_primary_key(pending, table, old.id);

    let mut table = Arc::clone(pending.catalog.by_id(table.id).unwrap_or(table));
    Arc::make_mut(&mut table).family.parts.insert(TablePart::PrimaryIndex, old.id);
    pending.stage_table(Arc::clone(&table));
    add_key(gateway, pending, &table, key, transaction).await
}

/// Drops the primary key, and rewrites the table with a hidden row id as its key.
pub async fn drop(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    table: &Table,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let mut new = foreign_key::next(table);
    let mut sources: Vec<Source> = (0..new.columns.len()).map(Source::Column).collect();
    new.columns.push(create_table::row_id());
    new.key = vec![new.columns.len() - 1];
    new.primary_key = None;
    new.hash_shards = 0;
    sources.push(Source::RowId);

    crate::table::hint::of_primary_key(&mut new, &[], &[]);
    new.unlink_primary_index();
    // Clear CLUSTER ON, or it would apply to a later primary key, which gets the same oid.
    if table.annotation(AnnotationKind::Cluster, WHOLE) == Some(oids::primary_index(table).to_string().as_str()) {
        new.annotate(AnnotationKind::Cluster, WHOLE, None);
    }

    rewrite(gateway, pending, table, Rewrite { new, sources, checks: Vec::new() }, transaction).await
}
