//! `pg_event_trigger`: the triggers on DDL commands.

use catalog::{CatalogSnapshot, error::SqlResult, oids, system_table::SystemTable};
use pg::ObjectKind;

use crate::row::{array, row};

pub fn add_rows(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    for object in snapshot.of_kind(ObjectKind::EventTrigger) {
        let (Some(trigger), Some(function)) = (object.event_trigger(), object.objects.first()) else { continue };
        let enabled = trigger.enabled as u8;
        let tags = array(&trigger.tags);
        rows.extend(vec![row![object.id, &object.name, &trigger.event, oids::OWNER, *function, enabled, tags]]);
    }
    Ok(())
}
