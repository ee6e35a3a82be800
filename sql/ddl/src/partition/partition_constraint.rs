//! Creates and removes the [constraints](catalog::snapshot::partition_constraint) that foreign keys have for referenced
//! partitions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use analyzer::ddl::AlterAction;
use catalog::{
    CatalogSnapshot, ForeignKeyDescriptor, Table,
    annotation::AnnotationKind,
    error::{SqlError, SqlResult, SqlState},
};
use gateway::Gateway;

use crate::{PendingDdl, constraint::foreign_key};

/// After a DDL statement, updates the constraints of the partitions whose ancestors or foreign keys have changed.
pub async fn settle(gateway: &Gateway, before: &CatalogSnapshot, pending: &mut PendingDdl) -> SqlResult<()> {
    let mut roots = BTreeSet::new();
    for table in pending.tables_since(before) {
        let may_change = |key: &&ForeignKeyDescriptor| match before.by_id(table.id) {
            Some(old) => old.foreign_keys != table.foreign_keys || old.family.parents != table.family.parents,
            None => pending.catalog.inherited_key(table, key).is_none(),
        };
        roots.extend(table.foreign_keys.iter().filter(may_change).map(|key| key.parent).chain([table.id]));
    }
    update(gateway, pending, roots).await
}

/// Gives the tables `roots` and their partitions exactly the constraints that the foreign keys to their ancestors need.
pub(crate) async fn update(gateway: &Gateway, pending: &mut PendingDdl, roots: BTreeSet<u32>) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let members =
        BTreeSet::from_iter(roots.into_iter().flat_map(|id| catalog.with_partitions(id)).map(|member| member.id));

    let mut is_declared = BTreeMap::new();
    let mut lacking = BTreeMap::<u32, (&Table, &ForeignKeyDescriptor, Vec<u32>)>::new();
    for table in members.into_iter().filter_map(|id| catalog.by_id(id)) {
        // Only a partition has ancestors, and a table that all others reference would list them all in vain.
        let mut keys = if table.family.partition.is_some() { catalog.keys_on(table) } else { Vec::new() };
        keys.retain(|(child, key)| {
            key.parent != table.id
                && *is_declared.entry(key.id).or_insert_with(|| catalog.inherited_key(child, key).is_none())
        });

        for (dropped_id, ..) in
            table.partition_constraints().filter(|constraint| keys.iter().all(|(_, key)| key.id != constraint.0))
        {
            pending.update_by_id(table.id, |new| new.annotate(AnnotationKind::PartitionConstraint, dropped_id, None));
        }
        for (child, key) in keys.into_iter().filter(|(_, key)| table.partition_constraint(key.id).is_none()) {
            lacking.entry(key.id).or_insert((child, key, Vec::new())).2.push(table.id);
        }
    }

    for (child, key, mut partitions) in lacking.into_values() {
        if partitions.len() > 1 {
            let order = in_bound_order(&catalog, key.parent);
            partitions.sort_by_cached_key(|id| order.iter().position(|candidate| candidate == id));
        }

        let first_id = gateway.new_oids(&pending.catalog, partitions.len() as u32).await?;
        for (id, partition) in (first_id..).zip(partitions) {
            // A partition that joins a partitioned partition is named after the constraint that it finds there.
            let mut ancestors = std::iter::successors(catalog.partitioned(partition), |up| catalog.partitioned(up.id));
            let base = ancestors.find_map(|up| up.partition_constraint(key.id));
            let base = base.map_or(key.name.as_str(), |(_, name)| name);
            let name = foreign_key::numbered_name(&pending.catalog, child, base);
            let stored = Some(format!("{id},{name}"));
            pending.update_by_id(partition, |new| new.annotate(AnnotationKind::PartitionConstraint, key.id, stored));
        }
    }
    Ok(())
}

/// Returns the ids of a table and its partitions, depth first and in the order of their bounds. PostgreSQL numbers the
/// constraints in that order. Partitions whose bounds cannot be evaluated are left out.
fn in_bound_order(catalog: &CatalogSnapshot, table: u32) -> Vec<u32> {
    let mut next = vec![table];
    let mut order = Vec::new();
    while let Some(id) = next.pop() {
        order.push(id);
        let bounds = catalog.bounds_of(id).ok().flatten();
        let partitions = bounds.map(|bounds| bounds.partitions.clone()).unwrap_or_default();
        next.extend(partitions.into_iter().rev());
    }
    order
}

/// Fails for a subcommand of ALTER TABLE that would change a partition constraint of `table` by itself: with 42P16 for
/// DROP, 55000 for ALTER and 0A000 for RENAME.
pub(crate) fn check_alterable(catalog: &CatalogSnapshot, table: &Table, action: &AlterAction) -> SqlResult<()> {
    let (AlterAction::DropConstraint { name, .. }
    | AlterAction::AlterConstraint(name, _)
    | AlterAction::RenameConstraint { old: name, .. }) = action
    else {
        return Ok(());
    };
    let Some(key) = foreign_key_of(catalog, table, name) else { return Ok(()) };

    Err(match action {
        AlterAction::DropConstraint { .. } => {
            let message = format!("cannot drop inherited constraint \"{name}\" of relation \"{}\"", table.name);
            SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
        }
        AlterAction::AlterConstraint(..) => foreign_key::derived_constraint_error(table, name, (table, key)),
        _ => SqlError::unsupported("renaming the constraint that a foreign key has for one referenced partition"),
    })
}

/// If `name` is a partition constraint of `table`, returns its foreign key.
pub(crate) fn foreign_key_of<'a>(
    catalog: &'a CatalogSnapshot,
    table: &Table,
    name: &str,
) -> Option<&'a ForeignKeyDescriptor> {
    let constraint =
        catalog.partition_constraints_named(name).into_iter().find(|constraint| constraint.child.id == table.id)?;
    (!table.has_constraint(name)).then_some(constraint.key)
}
