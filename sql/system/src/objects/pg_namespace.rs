//! The rows of `pg_namespace`, one for each schema.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    name::PG_CATALOG,
    oids,
    role::DATABASE_OWNER,
    system_table::{SystemTable, oid, text},
};
use pg::ObjectKind;

use crate::access::privileges;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_namespace");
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

    for schema in oids::temporary_schemas(snapshot) {
        rows.push(&[("oid", oid(oids::temporary(schema))), ("nspname", text(schema)), ("nspowner", oid(oids::OWNER))]);
        let toast = oids::temporary_toast(schema);
        let name = catalog::toast::temporary_schema(schema);
        rows.push(&[("oid", oid(toast)), ("nspname", text(name)), ("nspowner", oid(oids::OWNER))]);
    }

    for schema in snapshot.objects().filter(|object| object.kind == ObjectKind::Schema && !object.is_initial_schema()) {
        rows.push(&[
            ("oid", oid(oids::view(schema.id))),
            ("nspname", text(schema.name.as_str())),
            ("nspowner", oid(oids::OWNER)),
        ]);
    }
    Ok(rows)
}
