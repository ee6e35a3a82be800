//! `pg_enum`: the labels of enums.

use catalog::{error::SqlResult, name::PG_CATALOG, system_table::SystemTable};

use crate::{row::row, scan::Selection};

pub fn rows(selection: Selection<'_>) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_enum");
    for data_type in selection.types()? {
        let labels = data_type.labels().unwrap_or_default().iter();
        rows.extend(labels.map(|label| row![label.oid, data_type.oid, label.sort_order, &label.label]).collect());
    }
    Ok(rows)
}
