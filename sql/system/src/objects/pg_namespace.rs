//! The rows of `pg_namespace`, one for each schema.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    oids,
    role::DATABASE_OWNER,
    system_table::{SystemTable, oid, text},
};
use pg::ObjectKind;

use crate::{access::privileges, scan::Selection};

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    if selection.has_general_rows() {
        push_initial_schemas(rows, selection.snapshot);
    }

    let schemas = selection.of_kind(ObjectKind::Schema).filter(|schema| !schema.is_initial_schema());
    for schema in schemas.chain(selection.of_kind(ObjectKind::TemporarySchema)) {
        rows.push(&[("oid", oid(schema.id)), ("nspname", text(&schema.name)), ("nspowner", oid(oids::OWNER))]);
    }
    Ok(())
}

/// Adds the schemas of a new database.
fn push_initial_schemas(rows: &mut SystemTable, snapshot: &CatalogSnapshot) {
    for id in [oids::PG_CATALOG_NAMESPACE, oids::PUBLIC_NAMESPACE, oids::INFORMATION_NAMESPACE] {
        let name = if id == oids::PUBLIC_NAMESPACE { snapshot.initial_schema() } else { oids::namespace_name(id) };
        let Some(name) = name else { continue };
        let (owner, privileges) = match id {
            oids::PUBLIC_NAMESPACE => (DATABASE_OWNER, privileges::OF_PUBLIC),
            _ => (oids::OWNER, privileges::OF_SYSTEM_SCHEMAS),
        };
        rows.push(&[("oid", oid(id)), ("nspname", text(name)), ("nspowner", oid(owner)), ("nspacl", text(privileges))]);
    }
    rows.push(&[("oid", oid(oids::TOAST_NAMESPACE)), ("nspname", text("pg_toast")), ("nspowner", oid(oids::OWNER))]);
}
