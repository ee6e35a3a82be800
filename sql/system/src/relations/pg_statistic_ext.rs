//! `pg_statistic_ext`: the objects of CREATE STATISTICS.

use catalog::{CatalogSnapshot, analyzer_catalog, error::SqlResult, name::PG_CATALOG, system_table::SystemTable};
use pg::{ObjectKind, Value};

use crate::builtin;

const NAME: &str = "pg_statistic_ext";

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut table = SystemTable::of(PG_CATALOG, NAME);
    let groups = analyzer_catalog::groups(snapshot.of_kind(ObjectKind::Statistics).map(|object| object.id), snapshot)?;
    let mut rows = builtin::rows_of(&groups, &table, NAME)?;
    let (Some(relation), Some(keys)) = (table.place("stxrelid"), table.place("stxkeys")) else { return Ok(table) };
    // The pg_dump of PostgreSQL 15 would read NULL, the default target, as 0.
    let target = table.place("stxstattarget").filter(|_| pg::dialect::is_postgres15());
    for row in &mut rows {
        if let Some(at) = target.filter(|at| row[*at].is_null()) {
            row[at] = Value::Int2(-1);
        }
        // The analyser numbers only the visible columns, but `attnum` also counts the dropped ones.
        let stored = row[relation].as_oid().and_then(pg::oids::id_of).and_then(|id| snapshot.by_id(id));
        let (Some(stored), Value::Array(numbers)) = (stored, &mut row[keys]) else { continue };
        for number in numbers.values.iter_mut().flatten() {
            let column = number.as_i64().and_then(|number| stored.visible().nth(usize::try_from(number - 1).ok()?));
            column.into_iter().for_each(|(_, column)| *number = Value::Int2(column.id as i16));
        }
    }
    table.extend(rows);
    Ok(table)
}
