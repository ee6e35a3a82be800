//! `pg_trigger`: triggers, their copies on partitions, and the internal triggers of constraints.

use catalog::{
    descriptor::foreign_key::Deferral,
    error::SqlResult,
    system_table::{SystemTable, int2, oid, text, truth},
};
use pg::{Value, catalog::Trigger};

use super::internal_triggers;
use crate::{
    functions::condition_placeholder,
    objects::user_objects,
    row::{row, vector},
    scan::Selection,
};

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    for (trigger, parent) in
        selection.rows::<Trigger>()?.iter().flat_map(|trigger| snapshot.with_trigger_copies(trigger))
    {
        let constraint = trigger.constraint.unwrap_or_default();
        let arguments = trigger.arguments.iter().flat_map(|argument| argument.bytes().chain([0]));
        rows.extend(vec![row![
            trigger.oid,
            trigger.relation,
            parent,
            &trigger.name,
            trigger.function,
            trigger.flags,
            trigger.enabled,
            false,
            constraint.referenced,
            0u32,
            constraint.oid,
            constraint.is_deferrable,
            constraint.is_deferred,
            trigger.arguments.len() as i16,
            vector(user_objects::column_numbers(snapshot, trigger.relation, &trigger.columns)),
            Value::Bytea(arguments.collect()),
            trigger.condition.as_ref().map(|_| condition_placeholder(trigger.oid)),
            trigger.old_table.as_ref(),
            trigger.new_table.as_ref(),
        ]]);
    }

    push_internal(rows, selection);
    Ok(())
}

fn push_internal(rows: &mut SystemTable, selection: Selection<'_>) {
    for trigger in selection.tables().flat_map(|table| internal_triggers::of(selection.snapshot, table)) {
        rows.push(&[
            ("oid", oid(trigger.oid)),
            ("tgrelid", oid(trigger.table.id)),
            ("tgparentid", oid(trigger.parent)),
            ("tgname", text(trigger.name())),
            ("tgfoid", oid(trigger.function.0)),
            ("tgtype", int2(trigger.events.0)),
            ("tgenabled", text(if trigger.is_enabled() { "O" } else { "D" })),
            ("tgisinternal", truth(true)),
            ("tgconstrrelid", oid(trigger.other.map_or(0, |other| other.id))),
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
