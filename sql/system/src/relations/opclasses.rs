//! What the system tables and functions show of the operator classes of indexes.

use catalog::{CatalogSnapshot, descriptor::expression::KeyClauses, indexes::Index, types::PgType};

/// Returns the oid of an index key's operator class. If the index's method has none for the key, returns the default
/// btree class, or else 0.
pub(crate) fn key_opclass_oid(snapshot: &CatalogSnapshot, index: &Index<'_>, pg_type: PgType, key: &KeyClauses) -> u32 {
    let oid = |(method, explicit_class)| {
        snapshot.oid_of_class(snapshot.class_of_stored_key(method, pg_type.oid(), explicit_class).ok()?.class)
    };
    [(index.method_name(), key.class.as_ref()), ("btree", None)].into_iter().find_map(oid).unwrap_or(0)
}
