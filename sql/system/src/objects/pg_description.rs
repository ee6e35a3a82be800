//! The rows of `pg_description`: the texts set by COMMENT ON.

use catalog::{
    error::SqlResult,
    name::PG_CATALOG,
    system_table::{SystemTable, int4, oid, text},
};

use super::user_objects;
use crate::scan::Selection;

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    for description in user_objects::descriptions_in(selection)? {
        rows.push(&[
            ("objoid", oid(description.subject.oid)),
            ("classoid", oid(description.subject.class)),
            ("objsubid", int4(description.subject.column as i32)),
            ("description", text(description.text)),
        ]);
    }
    Ok(())
}

/// The comments on built-in objects.
pub fn builtin_rows() -> SystemTable {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_description");
    rows.extend(user_objects::BUILTIN_DESCRIPTIONS.clone());
    rows
}
