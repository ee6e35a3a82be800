//! Keeps statistics and statistics objects in step with their tables. Pure logic, without I/O.

use std::sync::Arc;

use catalog::{CatalogSnapshot, Table, error::SqlResult, object::ObjectDescriptor};
use table::statistics::object::{Definition, objects_of};

use crate::PendingDdl;

/// Returns the old and the new storage id of each table that has got a new one since `before`.
pub fn storage_moves(before: &CatalogSnapshot, pending: &PendingDdl) -> Vec<(u64, u64)> {
    let ids = |table: &Table| Some((before.by_id(table.id)?.storage_id, table.storage_id));
    pending.tables_since(before).filter_map(ids).filter(|(old, new)| old != new).collect()
}

/// Resets the target of each statistics object that reads a column whose type has changed since `before`. PostgreSQL
/// creates such an object anew.
pub fn settle(before: &CatalogSnapshot, pending: &mut PendingDdl) -> SqlResult<()> {
    let mut reset = Vec::new();
    for table in pending.tables_since(before) {
        let Some(old) = before.by_id(table.id) else { continue };
        let is_retyped = |at: usize| {
            let now = &table.columns[at];
            old.columns.iter().any(|column| column.id == now.id && column.column_type != now.column_type)
        };

        for object in objects_of(&pending.catalog, table.id).filter(|_| (0..table.columns.len()).any(is_retyped)) {
            let has_target = pending
                .catalog
                .definition_of(object.id)?
                .all::<pg::catalog::Statistics>()
                .any(|row| row.target.is_some());
            let reads_retyped =
                |definition: Definition| definition.keys.iter().any(|key| key.columns().any(is_retyped));
            if has_target && Definition::compile(object, table, &pending.catalog).is_ok_and(reads_retyped) {
                let mut object = ObjectDescriptor { version: object.version + 1, ..ObjectDescriptor::clone(object) };
                // The ALTER STATISTICS that sets the target follows the CREATE.
                object.statements = [&object.statements[..1], object.statements.get(2..).unwrap_or_default()].concat();
                reset.push(Arc::new(object));
            }
        }
    }

    if !reset.is_empty() {
        pending.put_objects(reset);
    }
    Ok(())
}
