//! `pg_trigger`: triggers, and their copies on partitions.

use pg::{ObjectKind, Value};

use super::{builtin, table::SystemTable};
use crate::{CatalogSnapshot, analyzer_catalog, error::SqlResult, name::PG_CATALOG};

pub fn rows(snapshot: &CatalogSnapshot) -> SqlResult<SystemTable> {
    let mut rows = SystemTable::of(PG_CATALOG, "pg_trigger");
    let groups = analyzer_catalog::groups(snapshot.of_kind(ObjectKind::Trigger).map(|trigger| trigger.id), snapshot)?;
    rows.extend(builtin::rows_of(&groups, &rows, "pg_trigger")?);
    let (Some(relation), Some(columns)) = (rows.place("tgrelid"), rows.place("tgattr")) else { return Ok(rows) };
    // The PostgreSQL emulation (crate `pg`) numbers only the visible columns. Convert those numbers to `attnum`, which
    // has gaps for dropped columns.
    for row in rows.rows_mut() {
        let table = row[relation].as_oid().and_then(pg::oids::id_of).and_then(|id| snapshot.by_id(id));
        let (Some(table), Value::Array(places)) = (table, &mut row[columns]) else { continue };
        for place in places.values.iter_mut().flatten() {
            if let Some((_, column)) = place.as_i64().and_then(|place| table.visible().nth(place as usize - 1)) {
                *place = Value::Int2(column.id as i16);
            }
        }
    }
    Ok(rows)
}
