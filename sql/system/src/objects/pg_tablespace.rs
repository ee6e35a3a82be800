//! `pg_tablespace`: PostgreSQL's two built-in tablespaces.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    oids,
    system_table::{SystemTable, oid, text},
};

pub fn add_rows(rows: &mut SystemTable, _: &CatalogSnapshot) -> SqlResult<()> {
    for (id, name) in [(oids::TABLESPACE, "pg_default"), (oids::GLOBAL_TABLESPACE, "pg_global")] {
        rows.push(&[("oid", oid(id)), ("spcname", text(name)), ("spcowner", oid(oids::OWNER))]);
    }
    Ok(())
}
