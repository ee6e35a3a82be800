//! `pg_shdescription`: comments on databases.

use super::{
    PG_CATALOG, oids,
    table::{SystemTable, oid, text},
};
use crate::{CatalogSnapshot, error::SqlResult};

/// `pg_class.oid` of `pg_database`.
const PG_DATABASE: u32 = 1262;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_shdescription");
    for (id, comment) in &snapshot.roles().database_comments {
        rows.push(&[
            ("objoid", oid(oids::database(*id))),
            ("classoid", oid(PG_DATABASE)),
            ("description", text(comment)),
        ]);
    }
    Ok(rows)
}
