//! `pg_enum`: the labels of enums.

use catalog::{error::SqlResult, system_table::SystemTable};

use crate::{row::row, scan::Selection};

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    for data_type in selection.types()? {
        let labels = data_type.labels().unwrap_or_default().iter();
        rows.extend(labels.map(|label| row![label.oid, data_type.oid, label.sort_order, &label.label]).collect());
    }
    Ok(())
}
