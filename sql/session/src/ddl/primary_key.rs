//! ALTER TABLE … ADD PRIMARY KEY on a filled table, and DROP CONSTRAINT of one: its rows get other keys ([`super::rewrite`]).

use std::sync::Arc;

use catalog::{
    Table,
    annotation::{Topic, WHOLE},
    error::SqlResult,
    system::oids,
};

use super::{
    Pending,
    constraint::DdlTransaction,
    create_table::{self, Key},
    foreign_key, index,
    rewrite::{Rewrite, Source, rewrite},
};
use crate::gateway::Gateway;

/// Adds the key in `pending`.
pub async fn add_key(
    gateway: &Arc<Gateway>,
    pending: &mut Pending,
    table: &Table,
    key: Key,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    if table.has_primary_key() {
        return Err(create_table::multiple_keys(&table.name));
    }
    let key = match key.beside_rows() {
        Ok(unique) => return index::add(gateway, pending, table, unique, transaction).await,
        Err(key) => key,
    };
    let constraint =
        key.name.unwrap_or_else(|| pending.catalog.free_name(&table.schema, [&table.name, ""], "pkey", &[]));
    // Without the hidden row id, which stands wherever it was when the table was made.
    let kept: Vec<usize> = table.visible().map(|(at, _)| at).collect();
    let place = |at: usize| kept.iter().position(|known| *known == at).unwrap_or_default();
    let mut new = foreign_key::next(table).with_columns(&kept);
    new.key = key.columns.into_iter().map(place).collect();
    new.key.clone().into_iter().for_each(|at| new.columns[at].nullable = false);
    (new.primary_key, new.hash_shards) = (Some(constraint), key.hash_shards);
    super::alter::moved_columns(pending, table, &kept);
    let sources = kept.into_iter().map(Source::Column).collect();
    rewrite(gateway, pending, table, Rewrite { new, sources, checks: Vec::new() }, transaction).await
}

/// Keeps the rows by a hidden row id from now on.
pub async fn drop(
    gateway: &Arc<Gateway>,
    pending: &mut Pending,
    table: &Table,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let mut new = foreign_key::next(table);
    let mut sources: Vec<Source> = (0..new.columns.len()).map(Source::Column).collect();
    new.columns.push(create_table::row_id());
    (new.key, new.primary_key, new.hash_shards) = (vec![new.columns.len() - 1], None, 0);
    sources.push(Source::RowId);
    // A later primary key gets the same oid.
    if table.annotation(Topic::Cluster, WHOLE) == Some(oids::primary_index(table).to_string().as_str()) {
        new.annotate(Topic::Cluster, WHOLE, None);
    }
    rewrite(gateway, pending, table, Rewrite { new, sources, checks: Vec::new() }, transaction).await
}
