//! The internal triggers by which PostgreSQL enforces foreign keys and deferrable constraints. They are derived from
//! the constraints, for `pg_trigger`. Pure logic, without I/O.
//!
//! A trigger's oid is stored in the table that holds its constraint.

use catalog::{
    CatalogSnapshot, ForeignKeyDescriptor, Table,
    descriptor::{
        TemporalKey,
        foreign_key::{Action, Deferral},
        parts::{TablePart, TriggerRole},
    },
    name::quoted,
    oids,
};

/// The events of a row-level AFTER trigger, as `pg_trigger.tgtype` and in SQL.
type Events = (i16, &'static str);
const INSERT: Events = (5, "INSERT");
const DELETE: Events = (9, "DELETE");
const UPDATE: Events = (17, "UPDATE");
const INSERT_OR_UPDATE: Events = (21, "INSERT OR UPDATE");

/// The oid and the name of a trigger's function.
type TriggerFunction = (u32, &'static str);
const UNIQUE_KEY_RECHECK: TriggerFunction = (1250, "unique_key_recheck");

/// An internal trigger.
#[derive(Clone, Copy)]
pub struct InternalTrigger<'a> {
    /// The trigger's oid.
    pub oid: u32,
    /// The oid of the partitioned table's trigger that this one is a copy of, or 0.
    pub parent: u32,
    /// The trigger's name without the oid at its end.
    name_prefix: &'static str,
    /// The table whose changes fire the trigger.
    pub table: &'a Table,
    /// The table on the other side of a foreign key.
    pub other: Option<&'a Table>,
    /// The oid of the constraint.
    pub constraint: u32,
    /// The oid of the index that the constraint relies on.
    pub index: u32,
    /// The events that fire the trigger.
    pub events: Events,
    /// The trigger's function.
    pub function: TriggerFunction,
    /// When the trigger fires.
    pub deferral: Deferral,
}

impl InternalTrigger<'_> {
    /// Returns the trigger's name.
    pub fn name(&self) -> String {
        format!("{}{}", self.name_prefix, self.oid)
    }

    /// Returns false after DISABLE TRIGGER ALL, which concerns only foreign keys.
    pub fn is_enabled(&self) -> bool {
        self.other.is_none() || !self.table.family.keys_disabled
    }

    /// Returns the text of `pg_get_triggerdef`.
    pub fn definition(&self, catalog: &CatalogSnapshot, is_pretty: bool) -> String {
        let display_name = |table: &Table| catalog.shown_relation(&table.schema, &table.name);
        let table = if is_pretty {
            display_name(self.table)
        } else {
            format!("{}.{}", quoted(&self.table.schema), quoted(&self.table.name))
        };
        let from = self.other.map_or_else(String::new, |other| format!(" FROM {}", display_name(other)));
        let timing = match self.deferral {
            Deferral::Never => "NOT DEFERRABLE INITIALLY IMMEDIATE",
            Deferral::Immediate => "DEFERRABLE INITIALLY IMMEDIATE",
            Deferral::Deferred => "DEFERRABLE INITIALLY DEFERRED",
        };

        let name = quoted(&self.name());
        let events = self.events.1;
        let function = quoted(self.function.1);
        let call = format!("FOR EACH ROW EXECUTE FUNCTION {function}()");
        format!("CREATE CONSTRAINT TRIGGER {name} AFTER {events} ON {table}{from} {timing} {call}")
    }
}

/// Returns the internal triggers that changes of `table` fire.
pub fn of<'a>(catalog: &'a CatalogSnapshot, table: &'a Table) -> Vec<InternalTrigger<'a>> {
    let mut triggers = recheck_triggers(table);
    for (child, key) in catalog.keys_on(table) {
        if key.enforced && key.parent == table.id && catalog.inherited_key(child, key).is_none() {
            triggers.extend(action_triggers(catalog, child, table, key, key.id, None));
        }
    }

    for constraint in catalog.partition_constraints(table).into_iter().filter(|constraint| constraint.key.enforced) {
        let Ok(key) = catalog.key_within(constraint.key, table) else { continue };
        triggers.extend(action_triggers(
            catalog,
            constraint.child,
            table,
            &key,
            constraint.id,
            Some(constraint.parent_id),
        ));
    }

    for key in table.foreign_keys.iter().filter(|key| key.enforced) {
        let Some(parent) = catalog.by_id(key.parent) else { continue };
        let above = catalog.inherited_key(table, key).map(|(_, above)| above.id);
        let checks = [
            (TriggerRole::CheckOnInsert, INSERT, (1644, "RI_FKey_check_ins")),
            (TriggerRole::CheckOnUpdate, UPDATE, (1645, "RI_FKey_check_upd")),
        ];
        triggers.extend(checks.map(|(role, events, function)| InternalTrigger {
            oid: trigger_oid(catalog, key.id, role),
            parent: above.map_or(0, |id| trigger_oid(catalog, id, role)),
            name_prefix: "RI_ConstraintTrigger_c_",
            table,
            other: Some(parent),
            constraint: key.id,
            index: oids::index_of_key(parent, key),
            events,
            function,
            deferral: key.deferral,
        }));
    }
    triggers
}

/// Returns the internal trigger with this oid.
pub fn with_oid(catalog: &CatalogSnapshot, oid: u32) -> Option<InternalTrigger<'_>> {
    let holder = catalog.table_with(oid)?;
    let TablePart::InternalTrigger(constraint, _) = holder.part_with(oid)? else { return None };
    let keys = holder.foreign_keys.iter().filter(|key| key.id == constraint);
    let tables = keys.filter_map(|key| catalog.by_id(key.parent)).chain([holder]);
    tables.flat_map(|table| of(catalog, table)).find(|trigger| trigger.oid == oid)
}

/// Returns the oid of one trigger of a foreign key, or of its constraint for a partition.
fn trigger_oid(catalog: &CatalogSnapshot, constraint: u32, role: TriggerRole) -> u32 {
    catalog.table_with(constraint).map_or(0, |holder| holder.part_oid(TablePart::InternalTrigger(constraint, role)))
}

/// Returns the triggers on the referenced `table`, for the constraint `id` and its parent constraint.
fn action_triggers<'a>(
    catalog: &CatalogSnapshot,
    child: &'a Table,
    table: &'a Table,
    key: &ForeignKeyDescriptor,
    id: u32,
    parent_id: Option<u32>,
) -> [InternalTrigger<'a>; 2] {
    let functions = |action| match action {
        Action::Cascade => [(1646, "RI_FKey_cascade_del"), (1647, "RI_FKey_cascade_upd")],
        Action::Restrict => [(1648, "RI_FKey_restrict_del"), (1649, "RI_FKey_restrict_upd")],
        Action::SetNull => [(1650, "RI_FKey_setnull_del"), (1651, "RI_FKey_setnull_upd")],
        Action::SetDefault => [(1652, "RI_FKey_setdefault_del"), (1653, "RI_FKey_setdefault_upd")],
        Action::NoAction => [(1654, "RI_FKey_noaction_del"), (1655, "RI_FKey_noaction_upd")],
    };

    let both = [
        (TriggerRole::ActionOnDelete, DELETE, key.on_delete, functions(key.on_delete)[0]),
        (TriggerRole::ActionOnUpdate, UPDATE, key.on_update, functions(key.on_update)[1]),
    ];
    both.map(|(role, events, action, function)| InternalTrigger {
        oid: trigger_oid(catalog, id, role),
        parent: parent_id.map_or(0, |id| trigger_oid(catalog, id, role)),
        name_prefix: "RI_ConstraintTrigger_a_",
        table,
        other: Some(child),
        constraint: id,
        index: oids::index_of_key(table, key),
        events,
        function,
        deferral: if action == Action::NoAction { key.deferral } else { Deferral::Never },
    })
}

/// Returns the triggers of the table's deferrable primary key, unique and exclusion constraints.
fn recheck_triggers(table: &Table) -> Vec<InternalTrigger<'_>> {
    let keys = table.indexes.iter().map(|index| (index.id, index.primary, index.deferral));
    let exclusions = table
        .exclusions()
        .map(|(index, exclusion)| (index.id, exclusion.key == Some(TemporalKey::Primary), exclusion.deferral));
    let deferrable = keys.chain(exclusions).filter(|(.., deferral)| *deferral != Deferral::Never);
    Vec::from_iter(deferrable.map(|(id, is_primary, deferral)| InternalTrigger {
        oid: table.part_oid(TablePart::InternalTrigger(id, TriggerRole::Recheck)),
        parent: 0,
        name_prefix: if is_primary { "PK_ConstraintTrigger_" } else { "Unique_ConstraintTrigger_" },
        table,
        other: None,
        constraint: oids::key_constraint(table, id),
        index: id,
        events: INSERT_OR_UPDATE,
        function: UNIQUE_KEY_RECHECK,
        deferral,
    }))
}
