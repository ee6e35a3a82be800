//! The rules for the names of triggers on partitioned tables. Pure logic, without I/O.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Table,
    error::{SqlResult, sql_error},
};
use pg::catalog::{Definition, Trigger};

use crate::PendingDdl;

/// Checks a trigger that a statement has stored in `pending`, and ignores any other object. With OR REPLACE, a row-level
/// trigger takes the place of its namesakes on partitions.
pub(crate) fn settle(pending: &mut PendingDdl, definition: &Definition, replaces: bool) -> SqlResult<()> {
    let Some((trigger, table)) =
        definition.first::<Trigger>().and_then(|row| Some((row, pending.catalog.by_id(row.relation)?.id)))
    else {
        return Ok(());
    };

    let catalog = Arc::clone(&pending.catalog);
    let shared = catalog.shared();
    let partitions = Vec::from_iter(catalog.with_partitions(table).into_iter().skip(1));
    if replaces && trigger.has(Trigger::ROW) {
        let triggers = partitions.iter().flat_map(|partition| shared.triggers(partition.id));
        let namesakes = triggers.filter(|other| other.name == trigger.name && other.constraint.is_none());
        for namesake in namesakes {
            pending.drop_object(namesake.oid);
        }
    }

    check_partitions(&pending.catalog, trigger, partitions.into_iter())
}

/// Fails with 42710 if one of `partitions` has a trigger with the name of a row-level trigger that it inherits.
fn check_partitions<'a>(
    catalog: &CatalogSnapshot,
    trigger: &Trigger,
    mut partitions: impl Iterator<Item = &'a Table>,
) -> SqlResult<()> {
    let shared = catalog.shared();
    let has_namesake = |table: &&Table| shared.triggers(table.id).iter().any(|other| other.name == trigger.name);
    let Some(partition) = partitions.find(has_namesake).filter(|_| trigger.has(Trigger::ROW)) else { return Ok(()) };
    Err(sql_error!(DUPLICATE_OBJECT, "trigger \"{}\" for relation \"{}\" already exists", trigger.name, partition.name))
}

/// Checks that a table which has become a partition can inherit the triggers of its ancestors.
pub(crate) fn check_inherited_triggers(catalog: &CatalogSnapshot, partition: u32) -> SqlResult<()> {
    let shared = catalog.shared();
    let mut triggers = catalog.upwards(partition).skip(1).flat_map(|above| shared.triggers(above.id));
    triggers.try_for_each(|trigger| check_partitions(catalog, &trigger, catalog.with_partitions(partition).into_iter()))
}
