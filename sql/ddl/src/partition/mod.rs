//! Partitions and INHERITS: CREATE TABLE … PARTITION BY, PARTITION OF, INHERITS; ALTER TABLE … ATTACH PARTITION, INHERIT, NO INHERIT.
//!
//! A new partition or child is created as a full table with everything that it inherits, and is then linked to its
//! parents in both directions. The analyser checks for overlapping bounds and derives the constraints.

pub(crate) mod detach;
pub(crate) mod identity;
pub(crate) mod inheritance;
pub(crate) mod inherited_constraints;
mod key;
pub mod partition_constraint;
pub mod partition_index;

use std::{collections::BTreeSet, sync::Arc};

use analyzer::ddl::{ColumnDefinition, ColumnValue, Constraint, CreateIndex, CreateTable, Position};
use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    annotation::{AnnotationKind, WHOLE},
    dependency::index_links,
    descriptor::CheckDescriptor,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    name::RelationName,
    relationships::{Partition, TableRelationships},
};
use gateway::Gateway;
use table::expression::Check;

pub use self::key::check_keys;
use super::{PendingDdl, constraint::DdlTransaction, index, type_name};
use crate::{
    constraint::{foreign_key, not_null, validate},
    report,
    table::{create_table, definition},
};

/// The context in which a DDL statement runs.
#[derive(Clone, Copy)]
pub struct DdlScope<'a> {
    /// The gateway (the SQL layer of this node) that runs the statement.
    pub gateway: &'a Arc<Gateway>,
    /// The statement's transaction.
    pub transaction: &'a DdlTransaction<'a>,
    /// The session settings used to parse the constants of partition bounds.
    pub session_snapshot: &'a pg::SessionSnapshot,
}

/// Runs a CREATE TABLE without LIKE. Adds the notices about merged definitions to `merges`, and returns the others.
pub async fn create(
    scope: DdlScope<'_>,
    pending: &mut PendingDdl,
    create: &CreateTable,
    merges: &mut Vec<SqlError>,
) -> SqlResult<Vec<SqlError>> {
    if create.partition_key.is_some() && create.bound.is_none() && !create.parents.is_empty() {
        return Err(SqlError::new(SqlState("42P17"), "cannot create partitioned table as inheritance child"));
    }

    let create = &*crate::table::typed_table::with_type_columns(create, &pending.catalog)?;
    let schema = create_table::target_schema(&pending.catalog, create)?;
    let name = RelationName::qualified(&schema, &create.name.name);
    let parents =
        create.parents.iter().map(|name| pending.catalog.relation(name).cloned()).collect::<SqlResult<Vec<Table>>>()?;
    check_parents(create, &parents)?;
    create_table::check_width(create)?;

    let (mut all, of_checks) = merge_inherited(&pending.catalog, create, &name, &parents, merges)?;
    not_null::merge_declared(create, &parents, &mut all.columns)?;
    // A foreign key with PERIOD may reference a key of the new table, which gets such keys last.
    let has_period = |constraint: &mut Constraint| constraint.foreign_key().is_some_and(|key| key.period);
    let period_keys = Vec::from_iter(all.constraints.extract_if(.., has_period));

    let whole = CreateTable { columns: all.columns, constraints: all.constraints, ..create.clone() };
    if let Some(exists) = create_table::create(scope.gateway, pending, &whole).await? {
        merges.clear();
        return Ok(vec![exists]);
    }

    inherited_constraints::check_between_parents(&pending.catalog, &parents, &create.columns)?;
    let unknown = || SqlError::internal(format!("table {name} was not made"));
    let mut table = pending.catalog.table(&schema, &name.name).cloned().ok_or_else(unknown)?;
    if let Some(by) = &create.partition_key {
        table = key::set(pending, &table, by, create.positions.partition_key)?;
    }

    if !parents.is_empty() {
        inherited_constraints::check_declared(pending, &table, &parents, &create.constraints)?;
        merges.extend(of_checks);
        if create.bound.is_none() {
            let columns = Vec::from_iter(create.columns.iter().map(|column| column.name.clone()));
            let checks = Vec::from_iter(create.constraints.iter().filter_map(check_constraint_name).cloned());
            table = inheritance::keep_local(pending, &table, &columns, &checks);
        }
        let bound = create.bound.as_deref().map(|text| (text, create.positions.bound));
        Box::pin(attach_to_parents(scope, pending, &table, true, &parents, bound)).await?;
        not_null::mark_local(pending, table.id, &Vec::from_iter(not_null::declared(create)?.into_keys()), true)?;
    }

    let declared = (table.id, &whole.constraints[..]);
    Box::pin(crate::constraint::exclusion::add_declared(scope.gateway, pending, declared, scope.transaction)).await?;
    let notices = Box::pin(create_indexes(scope, pending, &all.indexes)).await?;
    if let (Some(parent), Some(_)) = (parents.first(), &create.bound) {
        let reason = partition_index::IndexCloneReason::NewPartition;
        Box::pin(partition_index::inherit_indexes(scope, pending, table.id, parent.id, reason)).await?;
        identity::inherit(pending, parent, table.id)?;
    }

    for constraint in &period_keys {
        let table = partition_index::current_table(pending, table.id)?;
        Box::pin(crate::constraint::add(scope.gateway, pending, &table, constraint, false, scope.transaction)).await?;
    }
    Ok(notices)
}

async fn create_indexes(
    scope: DdlScope<'_>,
    pending: &mut PendingDdl,
    statements: &[CreateIndex],
) -> SqlResult<Vec<SqlError>> {
    let mut notices = Vec::new();
    for create in statements {
        notices.extend(index::create(scope.gateway, pending, create, scope.transaction).await?);
    }
    Ok(notices)
}

fn check_parents(create: &CreateTable, parents: &[Table]) -> SqlResult<()> {
    for (at, parent) in parents.iter().enumerate() {
        let name = &parent.name;
        let is_partitioned = parent.family.partitioned_by.is_some();
        if parents[..at].iter().any(|earlier| earlier.id == parent.id) {
            sql_bail!(DUPLICATE_TABLE, "relation \"{name}\" would be inherited from more than once");
        }
        if create.bound.is_some() {
            if !is_partitioned {
                return Err(SqlError::new(SqlState("42P17"), format!("\"{name}\" is not partitioned")));
            }
        } else if is_partitioned {
            return wrong_kind_error(format!("cannot inherit from partitioned table \"{name}\""));
        } else if parent.family.partition.is_some() {
            return wrong_kind_error(format!("cannot inherit from partition \"{name}\""));
        }
    }
    Ok(())
}

/// Returns the columns, constraints and indexes of a new table, merged with those that it inherits from its parents.
/// Adds a notice for each merged column to `notices`, and also returns those for the merged checks.
fn merge_inherited(
    catalog: &Arc<CatalogSnapshot>,
    create: &CreateTable,
    new: &RelationName,
    parents: &[Table],
    notices: &mut Vec<SqlError>,
) -> SqlResult<(definition::Definitions, Vec<SqlError>)> {
    let mut all = definition::Definitions::default();
    let is_partition = create.bound.is_some();
    for parent in parents {
        let mut inherited = definition::of_table(catalog, parent, &definition::inheritance(is_partition), new)?;
        for column in &inherited.columns {
            if all.columns.iter().any(|candidate| candidate.name == column.name) {
                let message = format!("merging multiple inherited definitions of column \"{}\"", column.name);
                notices.push(report::notice(message));
            }
            merge_column(catalog, &mut all.columns, column, "inherited column")?;
        }

        let stays = |constraint: &Constraint| matches!(constraint, Constraint::Check(check) if check.no_inherit);
        inherited.constraints.retain(|new| !stays(new) && !merge_constraint(&mut all.constraints, new));
        all.constraints.extend(inherited.constraints);
        all.indexes.extend(inherited.indexes);
        if is_partition {
            all.constraints.extend(definition::foreign_keys(catalog, parent));
        }
    }

    let inherited_names = BTreeSet::from_iter(all.columns.iter().map(|column| column.name.clone()));
    let mut declared_names = BTreeSet::new();
    for (declared_position, column) in create.columns.iter().enumerate() {
        let name = &column.name;
        if !declared_names.insert(name) {
            sql_bail!(DUPLICATE_COLUMN, "column \"{name}\" specified more than once");
        }

        if !inherited_names.contains(name) {
            all.columns.push(column.clone());
            continue;
        }

        let inherited_at = all.columns.iter().position(|candidate| candidate.name == *name).filter(|_| !is_partition);
        notices.extend(inherited_at.map(|at| {
            if at == declared_position {
                report::notice(format!("merging column \"{name}\" with inherited definition"))
            } else {
                report::notice(format!("moving and merging column \"{name}\" with inherited definition"))
                    .with_detail("User-specified column moved to the position of the inherited column.")
            }
        }));
        merge_column(catalog, &mut all.columns, column, "column")?;
    }

    let inherited = Vec::from_iter(all.constraints.iter().filter_map(check_constraint_name).cloned());
    let mut of_checks = Vec::new();
    for constraint in &create.constraints {
        match check_constraint_name(constraint).filter(|name| inherited.contains(name)) {
            Some(name) => {
                merge_constraint(&mut all.constraints, constraint);
                of_checks.push(report::notice(format!("merging constraint \"{name}\" with inherited definition")));
            }
            None => all.constraints.push(constraint.clone()),
        }
    }
    Ok((all, of_checks))
}

/// Returns whether `new` is among the `constraints` already. Of two checks with one name, an enforced one prevails.
fn merge_constraint(constraints: &mut [Constraint], new: &Constraint) -> bool {
    constraints.iter_mut().any(|existing| match (existing, new) {
        (Constraint::Check(existing), Constraint::Check(new)) if existing.name == new.name => {
            existing.enforced |= new.enforced;
            true
        }
        (existing, new) => *existing == *new,
    })
}

fn check_constraint_name(constraint: &Constraint) -> Option<&String> {
    if let Constraint::Check(check) = constraint { check.name.as_ref() } else { None }
}

/// Adds a column, or merges it into the existing column of the same name. Fails with 42804 for a different type.
/// `description` names the kind of column in errors.
fn merge_column(
    catalog: &CatalogSnapshot,
    columns: &mut Vec<ColumnDefinition>,
    column: &ColumnDefinition,
    description: &str,
) -> SqlResult<()> {
    let name = &column.name;
    let Some(at) = columns.iter().position(|candidate| candidate.name == *name) else {
        columns.push(column.clone());
        return Ok(());
    };

    let existing = &mut columns[at];
    // A partition's column definitions have no type, so compare types only if both have one.
    if let (Some(known_type), Some(new_type)) = (&existing.type_name, &column.type_name) {
        let new_type = type_name::resolve(new_type, catalog).map_err(|error| error.at(column.type_at))?;
        let known_type = type_name::resolve(known_type, catalog)?;
        if known_type != new_type {
            let detail = format!("{} versus {}", known_type.sql_name(), new_type.sql_name());
            return Err(
                sql_error!(DATATYPE_MISMATCH, "{description} \"{name}\" has a type conflict").with_detail(detail)
            );
        }
        let clauses = [existing.collation.as_ref(), column.collation.as_ref()];
        crate::table::collation::check_same(catalog, new_type, clauses, &format!("{description} \"{name}\""))?;
        check_storage(existing, column, description)?;
    }

    check_generation(existing, column, description == "column")?;
    existing.compression = existing.compression.take().or_else(|| column.compression.clone());
    if column.value.is_some() {
        existing.value = column.value.clone();
        existing.value_at = column.value_at;
    }
    Ok(())
}

/// Fails with 42804 for two definitions of a column with different storage modes or compression methods.
fn check_storage(column: &ColumnDefinition, new: &ColumnDefinition, description: &str) -> SqlResult<()> {
    let name = &new.name;
    if new.compression.is_some() && column.compression.is_some() && column.compression != new.compression {
        sql_bail!(DATATYPE_MISMATCH, "column \"{name}\" has a compression method conflict");
    }
    if let Some(modes) = column.storage.as_deref().zip(new.storage.as_deref()).filter(|(existing, new)| existing != new)
    {
        let [existing, new] = [modes.0, modes.1].map(|mode| match mode {
            "p" => "PLAIN",
            "m" => "MAIN",
            "e" => "EXTERNAL",
            _ => "EXTENDED",
        });
        let message = format!("{description} \"{name}\" has a storage parameter conflict");
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_detail(format!("{existing} versus {new}")));
    }
    Ok(())
}

/// Checks that two definitions of a column agree on whether it is generated. `known_column` is the inherited
/// definition. `new` comes from the table itself if `is_own`, and otherwise from another parent.
fn check_generation(known_column: &ColumnDefinition, new: &ColumnDefinition, is_own: bool) -> SqlResult<()> {
    let value = |column: &ColumnDefinition| {
        column.value.as_ref().map(|value| match value {
            ColumnValue::Generated { is_virtual, .. } => Ok(*is_virtual),
            ColumnValue::Identity(_) => Err("identity"),
            ColumnValue::Default(_) | ColumnValue::Serial => Err("default"),
        })
    };

    let name = &new.name;
    let invalid = |message| SqlError::new(SqlState("42611"), message);
    Err(match (value(known_column), value(new), is_own) {
        (Some(Ok(inherited)), Some(Ok(other)), _) if inherited == other => return Ok(()),
        (Some(Ok(is_virtual)), Some(Ok(_)), true) => {
            inherited_constraints::generation_kind_error(SqlState("42611"), name, is_virtual)
        }
        (_, Some(Ok(_)), true) => invalid(format!("child column \"{name}\" specifies generation expression"))
            .with_hint("A child table column cannot be generated unless its parent column is."),
        (Some(Ok(_)), Some(Err(conflict)), true) => {
            invalid(format!("column \"{name}\" inherits from generated column but specifies {conflict}"))
        }
        (Some(Ok(_)), _, false) | (_, Some(Ok(_)), false) => {
            sql_error!(DATATYPE_MISMATCH, "inherited column \"{name}\" has a generation conflict")
        }
        _ => return Ok(()),
    })
}

/// Links a table to its parents: as a partition if there is a `bound`, otherwise as a child. `is_new` means that it has
/// no rows yet.
async fn attach_to_parents(
    scope: DdlScope<'_>,
    pending: &mut PendingDdl,
    table: &Table,
    is_new: bool,
    parents: &[Table],
    bound: Option<(&str, Position)>,
) -> SqlResult<()> {
    for parent in parents {
        let name = &parent.name;
        let verb = if is_new { "create" } else { "attach" };
        let message = match (table.is_temporary(), parent.is_temporary(), bound) {
            (true, false, Some(_)) => {
                format!("cannot {verb} a temporary relation as partition of permanent relation \"{name}\"")
            }
            (false, true, Some(_)) => {
                format!("cannot {verb} a permanent relation as partition of temporary relation \"{name}\"")
            }
            (false, true, None) => format!("cannot inherit from temporary relation \"{name}\""),
            (true, true, None) if pending.catalog.is_other_temporary(parent) => {
                "cannot inherit from temporary relation of another session".to_owned()
            }
            (true, true, Some(_)) if table.schema != parent.schema => {
                format!("cannot {verb} as partition of temporary relation of another session")
            }
            _ if table.family.materialized.or(parent.family.materialized).is_some() => {
                "a materialized view takes no part in inheritance".to_owned()
            }
            _ => continue,
        };
        return wrong_kind_error(message);
    }

    let mut new = foreign_key::next(table);
    new.family.parents.extend(parents.iter().map(|parent| parent.id));
    if let (Some(bound), Some(parent)) = (bound, parents.first().and_then(|parent| pending.catalog.by_id(parent.id))) {
        let bound = pending.catalog.bind_bound(parent, &table.name, bound, scope.session_snapshot)?;
        new.family.partition = Some(Partition { bound, constraint: String::new() });
    }
    pending.put(Arc::new(new));

    for parent in parents {
        pending.update_by_id(parent.id, |new| {
            new.family.children.push(table.id);
            new.family.children.sort_unstable_by_key(|child| pg::oids::drawn_after(parent.id, *child));
        });
    }

    let (Some(_), [parent, ..]) = (bound, parents) else { return Ok(()) };
    let moved =
        std::iter::once(table.id).chain(default_partition(&pending.catalog, parent.id).filter(|id| *id != table.id));
    for id in update_partition_constraints(pending, Vec::from_iter(moved))? {
        let is_attached = id == table.id || pending.catalog.descendants(table.id).iter().any(|member| member.id == id);
        if !(is_attached && is_new) {
            check_rows(scope, pending, id, is_attached).await?;
        }
    }
    Ok(())
}

/// Returns whether the table is a default partition.
pub fn is_default(table: &TableDescriptor) -> bool {
    table.family.partition.as_ref().is_some_and(|partition| partition.bound.eq_ignore_ascii_case("default"))
}

/// Returns the id of the default partition of a table.
fn default_partition(catalog: &CatalogSnapshot, table: u32) -> Option<u32> {
    let children = catalog.by_id(table)?.family.children.iter();
    children.copied().find(|id| catalog.by_id(*id).is_some_and(|child| is_default(child)))
}

/// Recomputes the partition constraints of the tables `roots` and of their partitions. Returns the ids of the partitions
/// whose constraint changed.
pub(crate) fn update_partition_constraints(pending: &mut PendingDdl, roots: Vec<u32>) -> SqlResult<Vec<u32>> {
    let mut changed = Vec::new();
    let catalog = Arc::clone(&pending.catalog);
    for id in roots.into_iter().flat_map(|root| catalog.with_partitions(root)).map(|table| table.id) {
        let constraint = catalog.partition_constraint_text(id)?;
        let existing = pending.catalog.by_id(id).and_then(|table| table.family.partition.as_ref());
        if existing.is_some_and(|existing| existing.constraint != constraint) {
            pending.update_by_id(id, |new| {
                if let Some(partition) = &mut new.family.partition {
                    partition.constraint.clone_from(&constraint);
                }
            });
            changed.push(id);
        }
    }
    Ok(changed)
}

/// Fails with 23514 if a stored row violates the partition's constraint.
async fn check_rows(scope: DdlScope<'_>, pending: &PendingDdl, id: u32, attached: bool) -> SqlResult<()> {
    let Some(table) = pending.catalog.by_id(id) else { return Ok(()) };
    let Some(partition) = &table.family.partition else { return Ok(()) };
    let check = Check::new(table, &CheckDescriptor::unnamed(partition.constraint.clone()));
    let checked = validate::check(scope.gateway, scope.transaction, table, &check).await;
    checked.map_err(|error| match error.sqlstate {
        SqlState::CHECK_VIOLATION => {
            let message = if attached {
                format!("partition constraint of relation \"{}\" is violated by some row", table.name)
            } else {
                format!(
                    "updated partition constraint for default partition \"{}\" would be violated by some row",
                    table.name
                )
            };
            SqlError::new(SqlState::CHECK_VIOLATION, message).with_table(&table.schema, &table.name)
        }
        _ => error,
    })
}

/// Unlinks a dropped or detached table from the parent `from`, or from all its parents if that is `None`.
pub fn leave(pending: &mut PendingDdl, table: u32, from: Option<u32>) -> SqlResult<()> {
    let Some(family) = pending.catalog.by_id(table).map(|table| table.family.clone()) else { return Ok(()) };
    let former_parents: Vec<u32> =
        family.parents.into_iter().filter(|parent| from.is_none_or(|from| from == *parent)).collect();
    let links =
        pending.catalog.by_id(table).map(|descriptor| index_links(&pending.catalog, descriptor)).unwrap_or_default();

    for id in &former_parents {
        pending.update_by_id(*id, |parent| {
            parent.family.children.retain(|child| *child != table);
            parent.family.detach_pending.take_if(|child| *child == table);
            parent.annotate(AnnotationKind::FormerChild, WHOLE, Some(String::new()));
            for link in &links {
                parent.annotate(AnnotationKind::FormerIndexChild, link.above, Some(String::new()));
            }
        });
    }

    if !former_parents.is_empty() {
        pending.update_by_id(table, |new| {
            new.family.parents.retain(|parent| !former_parents.contains(parent));
            new.family.partition = None;
            new.family.remove_annotations(AnnotationKind::IndexLinks, |_| true);
        });
    }

    if from.is_some() && family.partition.is_some() {
        identity::leave(pending, table)?;
    }
    // If the detached table is itself partitioned, its partitions' constraints still include its old bound. Recompute
    // them.
    if from.is_some() && family.partitioned_by.is_some() {
        update_partition_constraints(pending, vec![table])?;
    }
    // Recompute the default partition's constraint, which must accept the removed partition's values again.
    if let ([parent], Some(_)) = (&former_parents[..], &family.partition)
        && let Some(default) = default_partition(&pending.catalog, *parent)
    {
        update_partition_constraints(pending, vec![default])?;
    }
    Ok(())
}

/// Fails with 42809 (`wrong_object_type`).
fn wrong_kind_error(message: impl Into<String>) -> SqlResult<()> {
    Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message.into()))
}

/// Fails with 42809 unless `table` is partitioned. `action` names the subcommand of ALTER TABLE.
pub(crate) fn check_partitioned(table: &Table, action: &str) -> SqlResult<()> {
    if table.family.partitioned_by.is_some() {
        return Ok(());
    }
    let message = format!("ALTER action {action} cannot be performed on relation \"{}\"", table.name);
    Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).with_detail("This operation is not supported for tables."))
}

/// Runs ATTACH PARTITION. The new partition and its subpartitions get the parent's indexes and foreign keys.
pub async fn attach(
    scope: DdlScope<'_>,
    pending: &mut PendingDdl,
    table: &Table,
    partition: &Table,
    bound: (&str, Position),
) -> SqlResult<()> {
    check_partitioned(table, "ATTACH PARTITION")?;
    match &partition.family {
        TableRelationships { partition: Some(_), .. } => {
            wrong_kind_error(format!("\"{}\" is already a partition", partition.name))
        }
        family if !family.parents.is_empty() => wrong_kind_error("cannot attach inheritance child as partition"),
        TableRelationships { partitioned_by: None, children, .. } if !children.is_empty() => {
            wrong_kind_error("cannot attach inheritance parent as partition")
        }
        _ => check_attachable(pending, partition, table),
    }?;

    attach_to_parents(scope, pending, partition, false, std::slice::from_ref(table), Some(bound)).await?;
    let inherited = Vec::from_iter(table.not_nulls().map(|constraint| table.columns[constraint.at].name.as_str()));
    not_null::mark_local(pending, partition.id, &inherited, false)?;
    identity::inherit(pending, table, partition.id)?;
    crate::object::relation::check_inherited_triggers(&pending.catalog, partition.id)?;

    let reason = partition_index::IndexCloneReason::Attach;
    Box::pin(partition_index::inherit_indexes(scope, pending, partition.id, table.id, reason)).await?;

    for member in Vec::from_iter(pending.catalog.descendants(partition.id).into_iter().cloned()) {
        let now = |pending: &PendingDdl| pending.catalog.by_id(member.id).unwrap_or(&member).clone();
        check_keys(pending, member.id)?;

        for key in &table.foreign_keys {
            let member = now(pending);
            foreign_key::inherit(scope.gateway, pending, &member, table, key, scope.transaction).await?;
        }
    }
    Ok(())
}

/// Like [`check_can_inherit`], for a new partition of `table`. Also fails with 42804 if it has further columns, and with
/// 0A000 if it would inherit a foreign key to itself.
fn check_attachable(pending: &PendingDdl, partition: &Table, table: &Table) -> SqlResult<()> {
    let name = &partition.name;
    let members = pending.catalog.descendants(partition.id);
    if let Some((_, extra)) = partition.visible().find(|(_, column)| table.position(&column.name).is_none()) {
        let message =
            format!("table \"{name}\" contains column \"{}\" not found in parent \"{}\"", extra.name, table.name);
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message)
            .with_detail("The new partition may contain only the columns present in parent."));
    }

    identity::check_attachable(partition)?;
    check_can_inherit(pending, partition, table)?;
    let Some(key) = table.foreign_keys.iter().find(|key| members.iter().any(|member| member.id == key.parent)) else {
        return Ok(());
    };
    Err(sql_error!(
        FEATURE_NOT_SUPPORTED,
        "cannot attach table \"{name}\" as a partition because it is referenced by foreign key \"{}\"",
        key.name
    ))
}

/// Runs ALTER TABLE … INHERIT.
pub async fn inherit(scope: DdlScope<'_>, pending: &mut PendingDdl, table: &Table, parent: &Table) -> SqlResult<()> {
    match (&table.family, &parent.family) {
        (TableRelationships { partition: Some(_), .. }, _) => {
            wrong_kind_error("cannot change inheritance of a partition")
        }
        (TableRelationships { partitioned_by: Some(_), .. }, _) => {
            wrong_kind_error("cannot change inheritance of partitioned table")
        }
        (_, TableRelationships { partitioned_by: Some(_), .. }) => {
            wrong_kind_error(format!("cannot inherit from partitioned table \"{}\"", parent.name))
        }
        (_, TableRelationships { partition: Some(_), .. }) => wrong_kind_error("cannot inherit from a partition"),
        (family, _) if family.parents.contains(&parent.id) => {
            Err(sql_error!(DUPLICATE_TABLE, "relation \"{}\" would be inherited from more than once", parent.name))
        }
        _ => check_can_inherit(pending, table, parent),
    }?;

    let catalog = Arc::clone(&pending.catalog);
    let columns = table
        .columns
        .iter()
        .map(|column| column.name.clone())
        .filter(|name| catalog.parents_with_column(table, name) == 0);
    let checks =
        table.checks.iter().map(|check| check.name.clone()).filter(|name| catalog.parents_with_check(table, name) == 0);
    inheritance::keep_local(pending, table, &Vec::from_iter(columns), &Vec::from_iter(checks));

    let mut local_columns =
        Vec::from_iter(table.not_nulls().map(|constraint| table.columns[constraint.at].name.as_str()));
    local_columns.retain(|column| catalog.parents_with_not_null(table, column) == 0);
    not_null::mark_local(pending, table.id, &local_columns, true)?;

    let table = partition_index::current_table(pending, table.id)?;
    attach_to_parents(scope, pending, &table, false, std::slice::from_ref(parent), None).await
}

/// Runs ALTER TABLE … NO INHERIT.
pub fn disinherit(pending: &mut PendingDdl, table: &Table, parent: &Table) -> SqlResult<()> {
    if table.family.partition.is_some() {
        return wrong_kind_error("cannot change inheritance of a partition");
    }
    if !table.family.parents.contains(&parent.id) {
        sql_bail!(UNDEFINED_TABLE, "relation \"{}\" is not a parent of relation \"{}\"", parent.name, table.name);
    }
    leave(pending, table.id, Some(parent.id))
}

/// Checks that a table can become a child of `parent`. Fails with 42804 if it lacks a column or constraint of the
/// parent, and with 42P07 if the inheritance would be circular.
fn check_can_inherit(pending: &PendingDdl, table: &TableDescriptor, parent: &TableDescriptor) -> SqlResult<()> {
    let wrong = |message: String| Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
    if pending.catalog.descendants(table.id).iter().any(|below| below.id == parent.id) {
        let detail = format!("\"{}\" is already a child of \"{}\".", parent.name, table.name);
        return Err(sql_error!(DUPLICATE_TABLE, "circular inheritance not allowed").with_detail(detail));
    }

    let has_transition_rows = |trigger: &Arc<pg::catalog::Trigger>| {
        trigger.has(pg::catalog::Trigger::ROW) && (trigger.old_table.is_some() || trigger.new_table.is_some())
    };
    if let Some(trigger) = pending.catalog.shared().triggers(table.id).into_iter().find(has_transition_rows) {
        let (one, many) = if parent.family.partitioned_by.is_some() {
            ("a partition", "on partitions")
        } else {
            ("an inheritance child", "in inheritance hierarchies")
        };
        let message = format!("trigger \"{}\" prevents table \"{}\" from becoming {one}", trigger.name, table.name);
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_detail(format!("ROW triggers with transition tables are not supported {many}.")));
    }

    for (_, column) in parent.visible() {
        let Some(child_column) = table.position(&column.name).map(|at| &table.columns[at]) else {
            return wrong(format!("child table is missing column \"{}\"", column.name));
        };
        if child_column.column_type != column.column_type {
            let table = &table.name;
            let name = &column.name;
            return wrong(format!("child table \"{table}\" has different type for column \"{name}\""));
        }
        if table.declared_collation(child_column) != parent.declared_collation(column) {
            let message =
                format!("child table \"{}\" has different collation for column \"{}\"", table.name, child_column.name);
            return Err(SqlError::new(SqlState("42P21"), message));
        }
        inherited_constraints::check_generation(child_column, column)?;
    }

    not_null::check_can_inherit(table, parent)?;
    inherited_constraints::check(&pending.catalog, table, parent)
}
