//! Decides whether a statement runs speculatively ([`kv::Speculation`]), as far as that depends on its tables.
//! Also describes their keys for a [`kv::PrefetchPlan`].

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash},
    sync::Arc,
};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Table, TableDescriptor, descriptor::PRIMARY_INDEX, foreign_key::Deferral, store::rows_of,
    types::PgType,
};
use kv::{ChildScan, Client, RowLockMode};
use proto::wire::RowKeyRule;

use crate::codec::{
    IndexCodec, KeyForm,
    key::{KeyColumn, has_same_form},
};

/// A table, and the secondary index through which it is read, if any.
pub type AccessPath<'a> = (&'a Table, Option<&'a IndexCodec>);

/// Returns whether speculation can save a statement on these tables a round trip. A plain read gains only if both its
/// snapshot and its rows are on other nodes.
pub fn saves_round_trips<'t>(
    client: &Client,
    takes_locks: bool,
    mut tables: impl Iterator<Item = &'t Arc<TableDescriptor>>,
) -> bool {
    let mut has_remote_rows = || tables.any(|table| client.is_partly_remote(&rows_of(table.storage_id)));
    if client.pd().is_remote() { takes_locks || has_remote_rows() } else { takes_locks && has_remote_rows() }
}

/// Returns the hash of a statement on `table` if it should speculate on this run. `shape` tells it from the table's
/// other statements, so that a hot one does not stop them from speculating.
pub fn admit(client: &Client, table: &TableDescriptor, shape: impl Hash) -> Option<u64> {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((table.id, shape));
    client.should_speculate(hash).then_some(hash)
}

/// Returns whether an INSERT must read, or wait for a serial key or a deferred check. Otherwise it locks its keys and
/// parents in one round trip without speculation. `single` means that it is its whole transaction.
pub fn insert_needs_rounds(table: &TableDescriptor, single: bool, catalog: &CatalogSnapshot, client: &Client) -> bool {
    let has_serial_key = || table.key.iter().any(|at| table.columns[*at].sequence.is_some());
    let is_partitioned = |id| catalog.by_id(id).is_some_and(|parent| parent.family.partitioned_by.is_some());
    let mut foreign_keys = table.foreign_keys.iter();
    (!single && has_serial_key() && client.is_remote(&table.rows().start))
        || table.has_exclusion()
        || table.indexes.iter().any(|index| index.is_deferrable())
        || foreign_keys.any(|key| {
            key.index != PRIMARY_INDEX || is_partitioned(key.parent) || (single && key.deferral == Deferral::Deferred)
        })
}

fn key_form((table, index): AccessPath<'_>) -> KeyForm {
    index.map_or_else(|| KeyForm::primary(table), |index| index.form().clone())
}

/// Returns the scan of the keys of `child` that begin with the primary key of `parent`. Returns `None` unless that key
/// has one column, which both encode alike or as integers.
pub fn child_scan(parent: AccessPath<'_>, child: AccessPath<'_>) -> Option<ChildScan> {
    let parent_form = KeyForm::primary(parent.0);
    let child_form = key_form(child);
    let [(_, key)] = parent_form.columns() else { return None };
    let (_, column) = child_form.columns().first()?;

    let integer_width = match column.pg_type {
        same if has_same_form(same, key.pg_type) => 0,
        PgType::Int2 if key.pg_type.is_integer() => 2,
        PgType::Int4 if key.pg_type.is_integer() => 4,
        PgType::Int8 if key.pg_type.is_integer() => 8,
        _ => return None,
    };
    let plain_column = KeyColumn { pg_type: key.pg_type, nullable: false, nulls_first: false, ..*column };
    if plain_column != *key || parent_form.shards().is_sharded() || child_form.shards().is_sharded() {
        return None;
    }

    let parent_rule = match parent.1 {
        Some(index) => Some(RowKeyRule { row_prefix: Bytes::new(), ..index.layout()?.rule }),
        None => None,
    };
    let index_prefix = child_form.range().start;
    Some(ChildScan {
        parent_prefix: key_form(parent).range().start,
        parent_rule,
        child_prefix: if column.nullable { column.values_behind(&index_prefix) } else { index_prefix },
        child_index: child.1.and_then(IndexCodec::layout),
        integer_width,
        locks: Vec::new(),
        child_scans: Vec::new(),
    })
}

/// Returns the element of [`kv::PrefetchPlan::locks`] for the entries of `index`, or without one for the table's rows.
pub fn lock_rule(table: &Table, index: Option<&IndexCodec>, mode: RowLockMode) -> (Bytes, RowLockMode) {
    (key_form((table, index)).range().start, mode)
}

/// Returns the lock rules of a DELETE of all rows that it finds through `index`. It locks unique entries too.
pub fn delete_lock_rules(table: &Table, index: Option<&IndexCodec>) -> Vec<(Bytes, RowLockMode)> {
    let mut rules = vec![lock_rule(table, None, RowLockMode::KeyWrite)];
    if index.is_some_and(|index| index.descriptor.unique && !index.descriptor.is_deferrable()) {
        rules.push(lock_rule(table, index, RowLockMode::KeyWrite));
    }
    rules
}
