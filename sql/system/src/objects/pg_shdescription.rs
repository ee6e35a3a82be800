//! `pg_shdescription`: comments on databases and roles.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, oid, text},
};

/// The name and the `pg_class.oid` of a shared system table.
type SharedCatalog = (&'static str, u32);

/// Returns each comment as (system table, oid of the commented object, text).
pub fn comments(snapshot: &CatalogSnapshot) -> impl Iterator<Item = (SharedCatalog, u32, &str)> {
    let roles = snapshot.roles();
    let of_databases = roles
        .database_comments
        .iter()
        .map(|(id, comment)| (("pg_database", 1262), oids::database(*id), comment.as_str()));
    of_databases
        .chain(roles.all.iter().filter_map(|role| Some((("pg_authid", 1260), role.oid, role.comment.as_deref()?))))
}

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_shdescription");
    for ((_, class), subject, comment) in comments(snapshot) {
        rows.push(&[("objoid", oid(subject)), ("classoid", oid(class)), ("description", text(comment))]);
    }
    Ok(rows)
}
