//! `pg_cast`: the built-in casts, those of range types and of extensions, and those of CREATE CAST.

use catalog::{CatalogSnapshot, analyzer_catalog, error::SqlResult, name::PG_CATALOG, system_table::SystemTable};
use pg::{ObjectKind, Value};

use crate::builtin;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut table = builtin::rows(snapshot, "pg_cast")?.unwrap_or_else(|| SystemTable::of(PG_CATALOG, "pg_cast"));
    for group in analyzer_catalog::groups(snapshot.of_kind(ObjectKind::Cast).map(|cast| cast.id), snapshot)? {
        for (oids, letters) in group.ids.iter().filter_map(|id| group.kept.names.cast_row(*id)) {
            table.extend(vec![oids.map(Value::Oid).into_iter().chain(letters.map(Value::Char)).collect()]);
        }
    }
    table.extend(super::type_members::casts(snapshot)?);
    Ok(table)
}
