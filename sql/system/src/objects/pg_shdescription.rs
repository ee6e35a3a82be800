//! `pg_shdescription`: comments on databases and roles.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    system_table::{SystemTable, oid, text},
};

use crate::object_address::{PG_AUTHID, PG_DATABASE};

/// Returns the comment on the row with this oid in the shared system table `table`.
pub fn comment<'a>(snapshot: &'a CatalogSnapshot, table: &str, oid: u32) -> Option<&'a str> {
    match table {
        "pg_database" => snapshot.database_by_id(oid)?.comment.as_deref(),
        "pg_authid" => snapshot.roles().by_oid(oid)?.comment.as_deref(),
        _ => None,
    }
}

pub fn add_rows(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    let mut push = |class: u32, subject: u32, comment: &Option<String>| {
        if let Some(comment) = comment {
            rows.push(&[("objoid", oid(subject)), ("classoid", oid(class)), ("description", text(comment))]);
        }
    };

    for database in snapshot.databases() {
        push(PG_DATABASE, database.id, &database.comment);
    }
    for role in snapshot.roles().iter() {
        push(PG_AUTHID, role.oid, &role.comment);
    }
    Ok(())
}
