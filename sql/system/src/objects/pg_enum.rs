//! `pg_enum`: the labels of enums.

use catalog::{CatalogSnapshot, error::SqlResult, name::PG_CATALOG, system_table::SystemTable};

use super::user_objects;
use crate::row::row;

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_enum");
    for data_type in user_objects::types(snapshot)? {
        let labels = data_type.labels().unwrap_or_default().iter();
        rows.extend(labels.map(|label| row![label.oid, data_type.oid, label.sort_order, &label.label]).collect());
    }
    Ok(rows)
}
