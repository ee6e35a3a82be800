//! The rows of `pg_description`: the texts set by COMMENT ON.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    name::PG_CATALOG,
    system_table::{SystemTable, int4, oid, text},
};

use super::user_objects;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_description");
    for description in user_objects::descriptions(snapshot, None)? {
        rows.push(&[
            ("objoid", oid(description.subject.oid)),
            ("classoid", oid(description.subject.class)),
            ("objsubid", int4(description.subject.column as i32)),
            ("description", text(description.text)),
        ]);
    }
    rows.extend(user_objects::BUILTIN_DESCRIPTIONS.clone());
    Ok(rows)
}
