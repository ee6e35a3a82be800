//! `pg_enum`: the labels of enums.

use catalog::{CatalogSnapshot, error::SqlResult, name::PG_CATALOG, system_table::SystemTable};

use super::user_objects;
use crate::row::row;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_enum");
    for own in user_objects::types(snapshot)? {
        let labels = own.labels().unwrap_or_default().iter();
        rows.extend(labels.map(|label| row![label.oid, own.oid, label.sort_order, &label.label]).collect());
    }
    Ok(rows)
}
