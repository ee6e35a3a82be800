//! Decides whether a write runs speculatively ([`kv::Speculation`]), as far as that depends on its tables.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash},
    sync::Arc,
};

use catalog::{CatalogSnapshot, TableDescriptor, descriptor::PRIMARY_INDEX, store::rows_of};
use kv::Client;

/// Returns whether a statement on these tables would have to ask another node for its snapshot, rows or locks.
pub fn needs_other_nodes<'t>(client: &Client, mut tables: impl Iterator<Item = &'t Arc<TableDescriptor>>) -> bool {
    client.pd().is_remote() || tables.any(|table| client.is_partly_remote(&rows_of(table.storage_id)))
}

/// Returns the hash of a statement on `table` if it should speculate on this run. `shape` tells it from the table's
/// other statements, so that a hot one does not stop them from speculating.
pub fn admit(client: &Client, table: &TableDescriptor, shape: impl Hash) -> Option<u64> {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((table.id, shape));
    client.should_speculate(hash, &table.rows().start).then_some(hash)
}

/// Returns whether an INSERT must read, or wait for a serial key, before it can lock. Otherwise it locks its keys and
/// parents in one round trip without speculation. `single` means that it is its whole transaction.
pub fn insert_needs_rounds(table: &TableDescriptor, single: bool, catalog: &CatalogSnapshot, client: &Client) -> bool {
    let has_serial_key = || table.key.iter().any(|at| table.columns[*at].sequence.is_some());
    let is_partitioned = |id| catalog.by_id(id).is_some_and(|parent| parent.family.partitioned_by.is_some());
    let mut foreign_keys = table.foreign_keys.iter();
    (!single && has_serial_key() && client.is_remote(&table.rows().start))
        || table.has_exclusion()
        || table.indexes.iter().any(|index| index.is_deferrable())
        || foreign_keys.any(|key| key.index != PRIMARY_INDEX || is_partitioned(key.parent))
}
