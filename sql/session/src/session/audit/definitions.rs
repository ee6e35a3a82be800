//! The audit entries of DDL that has run. As in pgaudit, they name the objects that event triggers would learn about.
//! Pure logic, without I/O.

use std::sync::Arc;

use analyzer::ddl::{CommandSubject, DdlCommand};
use catalog::{Address, CatalogSnapshot, oids};
use ddl::{PendingDdl, command_report::ExecutedCommand};
use pg::{
    ParsedStatement,
    catalog::{PG_ATTRDEF, PG_POLICY, PG_TRIGGER, PG_TYPE},
};
use system::object_address::identify;

use super::{entry::Entry, trail::CatalogChange};
use crate::session::utility::event_triggers::{named_in_drop, written_ids};

impl CatalogChange {
    /// Returns the `earlier` change together with a step that has made `pending` from the catalog `before`.
    pub fn with_step(earlier: Option<Self>, before: &Arc<CatalogSnapshot>, pending: &PendingDdl) -> Self {
        let before = earlier.map_or_else(|| Arc::clone(before), |earlier| earlier.before);
        CatalogChange { before, after: Arc::clone(&pending.catalog), written: written_ids(pending) }
    }
}

/// Returns whether `address` is a NOT NULL constraint. Such a one is a part of its column in the log.
fn is_not_null_constraint(catalog: &CatalogSnapshot, address: Address) -> bool {
    let Some(table) = catalog.table_with(address.oid) else { return false };
    table.not_nulls().any(|constraint| oids::not_null(table, constraint.at) == address.oid)
}

/// Returns the entry of a dropped object. pgaudit has none for types, and for objects outside of schemas.
fn dropped_entry(entry: &Entry, catalog: &Arc<CatalogSnapshot>, address: Address) -> Option<Entry> {
    let (kind, identity) = identify(catalog, address).ok()?;
    let identity = identity?;

    let is_in_schema = identity.schema.is_some() || matches!(address.class, PG_ATTRDEF | PG_POLICY | PG_TRIGGER);
    let is_logged = is_in_schema && address.class != PG_TYPE && !is_not_null_constraint(catalog, address);
    is_logged.then(|| entry.clone().about(&kind, identity.text))
}

/// Returns `entry` for each object that a command has dropped, created or changed. Without any, returns it as it is.
/// `present` is the session's catalog after the command.
pub(super) fn definition_entries(
    entry: Entry,
    parsed: &ParsedStatement,
    command: DdlCommand,
    change: Option<CatalogChange>,
    present: Arc<CatalogSnapshot>,
) -> Vec<Entry> {
    if let CommandSubject::Privileges(kind) = command.subject {
        return vec![entry.about(kind, String::new())];
    }
    let Some(CatalogChange { before, after, written }) = change else { return vec![entry] };

    // A command with CONCURRENTLY stores its changes in transactions of its own.
    let after = if command.is_concurrent { present } else { after };
    let named = named_in_drop(&before, parsed, &command);
    let executed = ExecutedCommand { command, replaces: parsed.replaces(), before, after, written };
    let dropped = executed.dropped(named);
    let mut entries = Vec::from_iter(dropped.addresses().filter_map(|at| dropped_entry(&entry, &executed.before, at)));

    for (command, address) in executed.command_rows() {
        if let Ok((kind, Some(identity))) = identify(&executed.after, address) {
            entries.push(Entry::new(entry.class, command).about(&kind, identity.text));
        }
    }

    // pgaudit logs the command of an extension once more, before its script.
    if entries.is_empty() || matches!(entry.command, "CREATE EXTENSION" | "ALTER EXTENSION") {
        entries.insert(0, entry);
    }
    entries
}
