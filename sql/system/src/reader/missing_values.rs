//! `pg_attribute.attmissingval`: the value of a column in the rows that were stored before the column was added.

use catalog::{error::SqlResult, system_table::SystemTable, types::values};
use pg::Value;
use table::codec::table::value_of;

use crate::scan::Selection;

/// Fills in `attmissingval` in the rows of `selection`, as a session with the settings `session_snapshot` shows it.
pub(super) fn fill_missing_values(
    pg_attribute: &mut SystemTable,
    selection: Selection<'_>,
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<()> {
    let [number, target] =
        ["attnum", "attmissingval"].map(|name| pg_attribute.place(name).expect("a column of pg_attribute"));

    let mut missing_values = Vec::new();
    for table in selection.tables().filter(|table| table.shows_missing_values()) {
        for row in pg_attribute.find("attrelid", &[Value::Oid(table.id)]).unwrap_or_default() {
            let id = pg_attribute.rows()[row][number].as_i64();
            let column = table
                .columns
                .iter()
                .find(|candidate| id == Some(candidate.id.into()) && table.shows_missing_value(candidate));
            let Some((column_type, stored)) =
                column.and_then(|column| Some((column.column_type, column.missing.as_ref()?)))
            else {
                continue;
            };

            let value = values::value(&value_of(stored, column_type)?, column_type)?;
            missing_values
                .push((row, pg::aggregate::value_list(column_type.pg_type.oid(), vec![value], session_snapshot)?));
        }
    }

    for (row, value) in missing_values {
        pg_attribute.rows_mut()[row][target] = value;
    }
    Ok(())
}
