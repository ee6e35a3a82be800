//! `pg_trigger`: triggers, their copies on partitions, and the internal triggers of constraints.

use catalog::{
    CatalogSnapshot, analyzer_catalog,
    descriptor::foreign_key::Deferral,
    error::SqlResult,
    name::PG_CATALOG,
    oids,
    system_table::{SystemTable, int2, oid, text, truth},
};
use pg::{ObjectKind, Value};

use super::internal_triggers;
use crate::builtin;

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
    push_internal(&mut rows, snapshot);
    Ok(rows)
}

fn push_internal(rows: &mut SystemTable, snapshot: &CatalogSnapshot) {
    for trigger in snapshot.tables().flat_map(|table| internal_triggers::of(snapshot, table)) {
        rows.push(&[
            ("oid", oid(trigger.oid)),
            ("tgrelid", oid(oids::of(trigger.table.id))),
            ("tgparentid", oid(trigger.parent)),
            ("tgname", text(trigger.name())),
            ("tgfoid", oid(trigger.function.0)),
            ("tgtype", int2(trigger.events.0)),
            ("tgenabled", text(if trigger.is_enabled() { "O" } else { "D" })),
            ("tgisinternal", truth(true)),
            ("tgconstrrelid", oid(trigger.other.map_or(0, |other| oids::of(other.id)))),
            ("tgconstrindid", oid(trigger.index)),
            ("tgconstraint", oid(trigger.constraint)),
            ("tgdeferrable", truth(trigger.deferral != Deferral::Never)),
            ("tginitdeferred", truth(trigger.deferral == Deferral::Deferred)),
            ("tgnargs", int2(0)),
            ("tgattr", text("")),
            ("tgargs", text("")),
        ]);
    }
}
