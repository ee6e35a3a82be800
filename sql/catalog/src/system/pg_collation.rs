//! `pg_collation`: the collations, which all order texts by their bytes.

use super::table::{SystemTable, int4, oid, text, truth};
use crate::{CatalogSnapshot, error::SqlResult, name::PG_CATALOG, oids};

pub fn rows(_: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_collation");
    for (id, name, provider) in [
        (oids::DEFAULT_COLLATION, "default", "d"),
        (oids::C_COLLATION, "C", "c"),
        (oids::POSIX_COLLATION, "POSIX", "c"),
    ] {
        rows.push(&[
            ("oid", oid(id)),
            ("collname", text(name)),
            ("collnamespace", oid(oids::PG_CATALOG_NAMESPACE)),
            ("collowner", oid(oids::OWNER)),
            ("collprovider", text(provider)),
            ("collisdeterministic", truth(true)),
            ("collencoding", int4(-1)),
            ("collcollate", text(name)),
            ("collctype", text(name)),
        ]);
    }
    Ok(rows)
}
