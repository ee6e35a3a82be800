//! Decides whether a statement runs speculatively ([`kv::Speculation`]), as far as that depends on its tables.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash},
    sync::Arc,
};

use catalog::{CatalogSnapshot, TableDescriptor, descriptor::PRIMARY_INDEX, foreign_key::Deferral, store::rows_of};
use kv::Client;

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
