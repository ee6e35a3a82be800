//! What the system tables and functions show of the operator classes of indexes and partition keys.

use pg::ObjectKind;

use super::indexes::Index;
use crate::{
    CatalogSnapshot, TableDescriptor, analyzer_catalog, error::SqlResult, expression::KeyClauses, types::PgType,
};

/// Returns the oid of an index key's operator class. Release 0.1.0 accepted keys without a fitting class; for those it
/// returns the default btree class, or else 0.
pub(super) fn of_key(snapshot: &CatalogSnapshot, index: &Index<'_>, pg_type: PgType, key: &KeyClauses) -> u32 {
    let oid =
        |(method, named)| snapshot.oid_of_class(snapshot.class_of_stored_key(method, pg_type.oid(), named).ok()?.class);
    [(index.method_name(), key.class.as_ref()), ("btree", None)].into_iter().find_map(oid).unwrap_or(0)
}

/// Implements `pg_get_partition_constraintdef`. Returns `None` if the table is no partition.
pub(super) fn partition_constraint(snapshot: &CatalogSnapshot, table: &TableDescriptor) -> SqlResult<Option<String>> {
    let Some(partition) = &table.family.partition else { return Ok(None) };
    let ancestors = std::iter::successors(snapshot.partitioned(table.id), |above| snapshot.partitioned(above.id));
    let mut named = ancestors.flat_map(|above| above.family.callable.objects());
    if !named.any(|object| object.kind == ObjectKind::OperatorClass) {
        return Ok(Some(snapshot.without_aliases(&partition.constraint)));
    }
    let schemas = Vec::from_iter(snapshot.searched().schemas().map(str::to_owned));
    Ok(analyzer_catalog::tree(snapshot, table.id, None)?.shown_partition_constraint(table.id, &schemas)?)
}
