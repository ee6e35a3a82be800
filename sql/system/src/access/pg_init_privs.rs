//! `pg_init_privs`: the initial privileges in a new database, which pg_dump does not dump.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, int4, oid, text},
};
use pg::catalog::PG_NAMESPACE;

use super::privileges;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_init_privs");
    for (schema, privileges) in [
        (oids::PUBLIC_NAMESPACE, privileges::OF_PUBLIC),
        (oids::PG_CATALOG_NAMESPACE, privileges::OF_SYSTEM_SCHEMAS),
        (oids::INFORMATION_NAMESPACE, privileges::OF_SYSTEM_SCHEMAS),
    ] {
        if schema == oids::PUBLIC_NAMESPACE && snapshot.initial_schema().is_none() {
            continue;
        }
        rows.push(&[
            ("objoid", oid(schema)),
            ("classoid", oid(PG_NAMESPACE)),
            ("objsubid", int4(0)),
            ("privtype", text("i")),
            ("initprivs", text(privileges)),
        ]);
    }
    Ok(rows)
}
