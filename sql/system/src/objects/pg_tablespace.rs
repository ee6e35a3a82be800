//! `pg_tablespace`: PostgreSQL's two built-in tablespaces.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, oid, text},
};

pub fn rows(_: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_tablespace");
    for (id, name) in [(oids::TABLESPACE, "pg_default"), (oids::GLOBAL_TABLESPACE, "pg_global")] {
        rows.push(&[("oid", oid(id)), ("spcname", text(name)), ("spcowner", oid(oids::OWNER))]);
    }
    Ok(rows)
}
