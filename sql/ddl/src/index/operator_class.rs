//! CREATE OPERATOR CLASS, CREATE OPERATOR FAMILY, and the changes of a family's members. [`crate::object`] runs the
//! other forms of ALTER.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    Address, CatalogSnapshot, ObjectDescriptor,
    access::denied,
    analyzer_catalog,
    error::{SqlError, SqlResult},
    oids,
    role::acl,
};
use gateway::Gateway;
use pg::{AnalyzerCatalog, ObjectKind, OperatorClassStatement, oids::object_of, partition_bounds::PartitionBounds};

use crate::PendingDdl;

/// Runs an [`OperatorClassStatement`]. Fails with 42501 unless the user is a superuser.
pub(crate) async fn run(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    parsed: &pg::ParsedStatement,
    statement: OperatorClassStatement,
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<()> {
    let before = Arc::clone(&pending.catalog);
    if !before.is_superuser() {
        statement.schema.iter().try_for_each(|schema| before.check(&before.securable_schema(schema)?, acl::USAGE))?;
        return Err(denied(format!("must be superuser to {}", statement.action)));
    }
    let id = gateway.new_ids(2).await?;
    let mut names = Arc::unwrap_or_clone(analyzer_catalog::for_operator_classes(parsed.text(), &before)?);
    names
        .define_operator_class(parsed, id, session_snapshot)
        .map_err(|error| SqlError::located(error, parsed.text()))?;
    let existing =
        [ObjectKind::OperatorFamily, ObjectKind::OperatorClass].into_iter().flat_map(|kind| before.of_kind(kind));
    let existing = Vec::from_iter(existing.filter(|object| object.extension.is_none()).map(|object| object.id));
    // The family of a new class gets a new version, so that a concurrent change of its members conflicts.
    let used = names.object(id + 1).map(|class| class.objects).unwrap_or_default();
    let mut changed = BTreeSet::new();
    for object_id in existing.into_iter().chain([id, id + 1]) {
        if store_if_changed(pending, &names, object_id, used.contains(&object_id))? {
            changed.insert(object_id);
        }
    }
    changed.iter().try_for_each(|object_id| analyzer_catalog::about(*object_id, &pending.catalog).map(drop))?;
    check_partition_keys(&pending.catalog, &changed)
}

/// Stores the class or family `id` as `names` has it, if that differs from its descriptor or `is_forced`. Returns
/// whether it has stored anything.
fn store_if_changed(pending: &mut PendingDdl, names: &AnalyzerCatalog, id: u32, is_forced: bool) -> SqlResult<bool> {
    let Some(now) = names.object(id) else { return Ok(false) };
    if !pending.catalog.has_schema(&now.schema) {
        return Err(SqlError::unsupported(format!("an operator class or family in schema {}", now.schema)));
    }
    let old = match pending.catalog.object(id) {
        Some(old) => ObjectDescriptor { version: old.version + 1, ..ObjectDescriptor::clone(old) },
        None => ObjectDescriptor::new(id, now, Vec::new(), Vec::new()),
    };
    let new = old.with_bound(&old.bind(None, [names, names])?);
    let is_changed = is_forced || new.statements != old.statements;
    if is_changed {
        pending.put_object(Arc::new(new));
    }
    Ok(is_changed)
}

/// Removes those of `addresses` that are members of operator families, when DROP removes their operators, functions or
/// types. Returns the ids of the families.
///
/// A family's members are removed at once, because each new version of it numbers its members anew.
pub(crate) fn remove_members(
    pending: &mut PendingDdl,
    addresses: impl Iterator<Item = Address>,
) -> SqlResult<BTreeSet<u32>> {
    let members = Vec::from_iter(addresses.filter(|address| address.is_family_member()));
    let families = BTreeSet::from_iter(members.iter().filter_map(|member| object_of(member.oid)));
    let before = Arc::clone(&pending.catalog);
    for id in &families {
        let mut names = Arc::unwrap_or_clone(analyzer_catalog::about(*id, &before)?);
        for member in members.iter().filter(|member| object_of(member.oid) == Some(*id)) {
            names = names.without(*member)?;
        }
        store_if_changed(pending, &names, *id, false)?;
    }
    Ok(families)
}

/// Fails with 0A000 if a partitioned table has lost a member that its key needs from one of the `changed` classes and
/// families. PostgreSQL allows that, and then fails on each use of the table.
pub(crate) fn check_partition_keys(catalog: &CatalogSnapshot, changed: &BTreeSet<u32>) -> SqlResult<()> {
    if changed.is_empty() {
        return Ok(());
    }
    let affected = analyzer_catalog::with_users(changed.iter().copied(), catalog);
    for table in catalog.tables() {
        if table.family.partitioned_by.as_deref().is_none_or(|key| pg::aliases::ids(key).is_disjoint(&affected)) {
            continue;
        }
        let names = analyzer_catalog::of_table(table, catalog);
        names.and_then(|names| Ok(PartitionBounds::of(&names, oids::of(table.id))?)).map_err(|error| {
            SqlError::unsupported(format!("removing a member of an operator family that table {} needs", table.name))
                .with_detail(error.message.clone())
        })?;
    }
    Ok(())
}
