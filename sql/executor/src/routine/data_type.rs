//! The properties of types, from the thread's current catalog.

use pg::catalog;
pub(super) use pg::{tree::base_type as base, types::shown as name};

/// Returns the type and the modifier below all domains.
pub(super) fn base_type_and_typmod(type_oid: u32, type_mod: i32) -> (u32, i32) {
    catalog::base_type(type_oid, type_mod)
}

/// Returns the type of the elements of an array type, or 0.
pub(super) fn array_element_type(type_oid: u32) -> u32 {
    catalog::type_of(type_oid).filter(|row| row.is_array()).map_or(0, |row| row.element)
}

/// Returns whether a type is composite.
pub(super) fn is_composite(type_oid: u32) -> bool {
    catalog::type_of(type_oid).is_some_and(|row| row.relation().is_some())
}
