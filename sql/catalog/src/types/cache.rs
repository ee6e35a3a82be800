//! The [`TypeRow`] of each user-defined type.

use std::collections::BTreeMap;

use parking_lot::RwLock;
use pg::catalog::Type;

use crate::types::{PgType, TypeRow};

/// The most recently used row of each user-defined type, by oid. It outlives the type, whose values may still be shown.
static ROWS: RwLock<BTreeMap<u32, &'static TypeRow>> = RwLock::new(BTreeMap::new());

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
    pg::oids::definer_of_type(oid)?;
    let known = ROWS.read().get(&oid).copied();
    let Some(row) = pg::catalog::type_of(oid) else { return known };
    let is_current = |known: &&TypeRow| known.name == row.name && known.category == char::from(row.category);
    known.filter(is_current).or_else(|| {
        let new: &'static TypeRow = Box::leak(Box::new(TypeRow::of(&row)));
        ROWS.write().insert(oid, new);
        Some(new)
    })
}
