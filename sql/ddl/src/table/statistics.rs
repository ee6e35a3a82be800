//! Keeps statistics and statistics objects in step with their tables. Pure logic, without I/O.

use std::sync::Arc;

use catalog::{CatalogSnapshot, Table, analyzer_catalog, error::SqlResult, object::ObjectDescriptor};
use table::statistics::object::{Definition, objects_of};

use crate::PendingDdl;

/// Returns the old and the new storage id of each table that has got a new one since `before`.
pub fn storage_moves(before: &CatalogSnapshot, pending: &PendingDdl) -> Vec<(u32, u32)> {
    let ids = |table: &Table| Some((before.by_id(table.id)?.storage_id, table.storage_id));
    pending.tables_since(before).filter_map(ids).filter(|(old, new)| old != new).collect()
}

/// Fails with 0A000 if the new statistics object `id` in `names` reads a virtual column of one of its `tables`.
pub(crate) fn check_keys(
    catalog: &CatalogSnapshot,
    names: &pg::AnalyzerCatalog,
    id: u32,
    tables: impl Iterator<Item = u32>,
) -> SqlResult<()> {
    for table in tables.filter_map(|table| catalog.by_id(table)).filter(|table| table.has_virtual_columns()) {
        let definition = names.statistics_definition(id, &[])?;
        let mut keys =
            definition.columns.iter().map(|name| pg::quoted(name)).chain(definition.expressions.iter().cloned());
        keys.try_for_each(|text| super::column::check_reads_no_virtual(table, &text, "statistics objects"))?;
    }
    Ok(())
}

/// Resets the target of each statistics object that reads a column whose type has changed since `before`. PostgreSQL
/// creates such an object anew.
pub fn settle(before: &CatalogSnapshot, pending: &mut PendingDdl) -> SqlResult<()> {
    let mut reset = Vec::new();
    for table in &pending.changes.put {
        let Some(old) = before.by_id(table.id) else { continue };
        let is_retyped = |at: usize| {
            let now = &table.columns[at];
            old.columns.iter().any(|column| column.id == now.id && column.column_type != now.column_type)
        };
        for object in objects_of(&pending.catalog, table.id).filter(|_| (0..table.columns.len()).any(is_retyped)) {
            let definition =
                analyzer_catalog::about(object.id, &pending.catalog)?.statistics_definition(object.id, &[])?;
            let reads_retyped =
                |definition: Definition| definition.keys.iter().any(|key| key.columns().any(is_retyped));
            if definition.target.is_some()
                && Definition::compile(object, table, &pending.catalog).is_ok_and(reads_retyped)
            {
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
