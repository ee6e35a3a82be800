//! The [`TypeRow`] of each user-defined type.

use std::collections::BTreeMap;

use parking_lot::RwLock;
use pg::catalog::Type;

use crate::types::{PgType, TypeRow};

/// The rows that user-defined types have had, by oid, the newest last. Databases may have different types with one oid,
/// so a row is chosen by its contents. It outlives its type, whose values may still be shown.
static ROWS: RwLock<BTreeMap<u32, Vec<&'static TypeRow>>> = RwLock::new(BTreeMap::new());

impl TypeRow {
    /// Converts a row of the catalog. The names live as long as the process.
    pub(super) fn of(row: &Type) -> Self {
        TypeRow {
            pg_type: PgType::Other(row.oid),
            oid: row.oid,
            array_oid: row.array,
            name: row.name.clone().leak(),
            sql_name: pg::types::shown(row.oid).leak(),
            len: row.layout.length,
            category: char::from(row.category),
        }
    }
}

/// Returns the `TypeRow` of a user-defined type.
pub fn row(oid: u32) -> Option<&'static TypeRow> {
    if !pg::oids::is_user_defined(oid) {
        return None;
    }
    let Some(row) = pg::catalog::type_of(oid) else { return ROWS.read().get(&oid)?.last().copied() };

    let matches = |cached: &&TypeRow| {
        cached.name == row.name
            && cached.category == char::from(row.category)
            && cached.array_oid == row.array
            && cached.len == row.layout.length
    };
    if let Some(cached) = ROWS.read().get(&oid).and_then(|rows| rows.iter().copied().rfind(matches)) {
        return Some(cached);
    }

    let new: &'static TypeRow = Box::leak(Box::new(TypeRow::of(&row)));
    ROWS.write().entry(oid).or_default().push(new);
    Some(new)
}
