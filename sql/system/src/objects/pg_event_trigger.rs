//! `pg_event_trigger`: the triggers on DDL commands.

use catalog::{CatalogSnapshot, error::SqlResult, oids, system_table::SystemTable};
use pg::{ObjectKind, Value};

use crate::access::privileges;

pub fn add_rows(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    for object in snapshot.of_kind(ObjectKind::EventTrigger) {
        let (Some(trigger), Some(function)) = (object.event_trigger(), object.objects.first()) else { continue };
        rows.extend(vec![vec![
            Value::Oid(object.id),
            Value::Text(object.name.clone()),
            Value::Text(trigger.event.clone()),
            Value::Oid(oids::OWNER),
            Value::Oid(*function),
            Value::Char(trigger.enabled as u8),
            if trigger.tags.is_empty() { Value::Null } else { privileges::array(trigger.tags.iter().cloned()) },
        ]]);
    }
    Ok(())
}
