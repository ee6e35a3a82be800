//! FOREIGN KEY in CREATE and ALTER TABLE.
//!
//! A constraint is added while both tables are locked against writers. So every writer that used the old schema has
//! ended, and every later writer enforces the constraint.

use std::{collections::BTreeSet, sync::Arc};

use analyzer::ddl::{ConstraintChange, ForeignKeyClause};
use catalog::{
    CatalogSnapshot, ForeignKeyDescriptor, Table, TableDescriptor,
    annotation::{AnnotationKind, WHOLE},
    descriptor::{ExpressionIndex, MAX_KEY_COLUMNS, PRIMARY_INDEX},
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    foreign_key::Action,
};
use gateway::Gateway;
use table::constraint::foreign::are_comparable;

use super::{DdlTransaction, validate};
use crate::{PendingDdl, index::joined};

/// Returns the table that a foreign key of `child` references, which may be `child` itself. Fails with 42P01 if there
/// is none.
fn referenced_table<'a>(
    catalog: &'a CatalogSnapshot,
    child: &'a TableDescriptor,
    clause: &ForeignKeyClause,
) -> SqlResult<&'a TableDescriptor> {
    let schema = clause.parent.schema.as_deref();
    if clause.parent.name == child.name && schema.is_none_or(|schema| schema == child.schema) {
        return Ok(child);
    }
    catalog.resolve(schema, &clause.parent.name).map(|table| &**table)
}

/// Builds the descriptor of a new foreign key of `child`. `taken_names` are the names of other constraints that are
/// being added.
pub fn described(
    catalog: &CatalogSnapshot,
    child: &TableDescriptor,
    clause: &ForeignKeyClause,
    id: u32,
    taken_names: &[String],
) -> SqlResult<ForeignKeyDescriptor> {
    let parent = referenced_table(catalog, child, clause)?;
    let columns = column_positions(child, &clause.columns)?;
    let (referenced, index) = referenced_key(parent, clause)?;
    if columns.len() != referenced.len() {
        sql_bail!(INVALID_FOREIGN_KEY, "number of referencing and referenced columns for foreign key disagree");
    }

    let name = choose_name(catalog, child, clause.name.as_ref(), &columns, taken_names)?;
    for (child_column, other) in columns.iter().zip(&referenced) {
        check_types(catalog, &name, (child, *child_column), (parent, *other))?;
    }
    check_persistence(child, parent)?;
    if columns.iter().any(|at| child.columns[*at].generated.is_some()) {
        check_generated_actions(clause)?;
        for at in &columns {
            crate::table::column::check_not_virtual(&child.columns[*at], "foreign key constraints")?;
        }
    }

    Ok(ForeignKeyDescriptor {
        id,
        name,
        set_on_delete: on_delete_set_columns(child, clause)?,
        columns,
        parent: parent.id,
        referenced,
        index,
        match_full: clause.match_full,
        on_update: clause.on_update,
        on_delete: clause.on_delete,
        deferral: clause.deferral,
        validated: clause.enforced && !clause.copies_not_valid,
        enforced: clause.enforced,
        period: clause.period,
    })
}

/// Returns the positions of the columns that a foreign key references, and the id of their unique index. Fails with
/// 42704 or 42830 if there is no fitting key, with 55000 if it is deferrable, and with 0A000 for an action with PERIOD.
fn referenced_key(parent: &TableDescriptor, clause: &ForeignKeyClause) -> SqlResult<(Vec<usize>, u32)> {
    let invalid = |message: &str| Err(SqlError::new(SqlState::INVALID_FOREIGN_KEY, message));
    for (event, action) in [("UPDATE", clause.on_update), ("DELETE", clause.on_delete)] {
        if clause.period && action != Action::NoAction {
            sql_bail!(FEATURE_NOT_SUPPORTED, "unsupported ON {event} action for foreign key constraint using PERIOD");
        }
    }

    let referenced = match parent.temporal_primary_key() {
        _ if !clause.referenced.is_empty() => column_positions(parent, &clause.referenced)?,
        Some(index) => parent.key_columns(index),
        None if clause.period => {
            let message = format!("there is no primary key WITHOUT OVERLAPS for referenced table \"{}\"", parent.name);
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        }
        None if parent.primary_key.is_some() => return Ok((parent.key.clone(), PRIMARY_INDEX)),
        None if parent.has_primary_key() => return Err(deferrable_key_error(parent, "primary key")),
        None => {
            sql_bail!(UNDEFINED_OBJECT, "there is no primary key for referenced table \"{}\"", parent.name);
        }
    };
    if (1..referenced.len()).any(|at| referenced[..at].contains(&referenced[at])) {
        return invalid("foreign key referenced-columns list must not contain duplicates");
    }

    let index = match (parent.temporal_key_over(&referenced), clause.period) {
        (Some(index), true) if index.is_deferrable() => return Err(deferrable_key_error(parent, "unique constraint")),
        (Some(index), true) => index.id,
        (None, true) => return Err(catalog::snapshot::links::no_unique_index(parent)),
        (Some(_), false) if clause.referenced.is_empty() => {
            return invalid("foreign key uses PERIOD on the referenced table but not the referencing table");
        }
        (Some(_), false) if parent.unique_index(&referenced).is_none() => {
            return invalid("foreign key must use PERIOD when referencing a primary key using WITHOUT OVERLAPS");
        }
        (_, false) => unique_index(parent, &referenced)?,
    };
    Ok((referenced, index))
}

fn is_unlogged(table: &TableDescriptor) -> bool {
    table.annotation(AnnotationKind::Unlogged, WHOLE).is_some()
}

/// Fails with 42P16 if the rows of `parent` may vanish before those of `child`, or if only one table is a temporary
/// table of this session.
fn check_persistence(child: &TableDescriptor, parent: &TableDescriptor) -> SqlResult<()> {
    if child.is_temporary() && parent.is_temporary() && child.schema != parent.schema {
        let message = "constraints on temporary tables must involve temporary tables of this session";
        return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
    }

    let (persistence, allowed, is_allowed) = match (child.is_temporary(), is_unlogged(child)) {
        (true, _) => ("temporary", "temporary", parent.is_temporary()),
        (_, true) => ("unlogged", "permanent or unlogged", !parent.is_temporary()),
        _ => ("permanent", "permanent", !parent.is_temporary() && !is_unlogged(parent)),
    };
    let message = format!("constraints on {persistence} tables may reference only {allowed} tables");
    if is_allowed { Ok(()) } else { Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)) }
}

/// Fails with 42P16 if SET UNLOGGED, or else SET LOGGED, would make a logged table reference an unlogged one, and for a
/// temporary table.
pub(crate) fn check_persistence_change(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    unlogged: bool,
) -> SqlResult<()> {
    let (others, to, from) = if unlogged {
        (table.family.referrers.clone(), "unlogged", "logged")
    } else {
        (Vec::from_iter(table.foreign_keys.iter().map(|key| key.parent)), "logged", "unlogged")
    };
    let mut others = others.into_iter().filter(|id| *id != table.id).filter_map(|id| catalog.by_id(id));
    let name = &table.name;
    let message = match others.find(|other| is_unlogged(other) != unlogged) {
        _ if table.is_temporary() => format!("cannot change logged status of table \"{name}\" because it is temporary"),
        Some(other) if is_unlogged(table) != unlogged => {
            format!("could not change table \"{name}\" to {to} because it references {from} table \"{}\"", other.name)
        }
        _ => return Ok(()),
    };
    Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message))
}

/// Fails with 42601 if an action would assign to the referencing columns, of which one is generated.
fn check_generated_actions(clause: &ForeignKeyClause) -> SqlResult<()> {
    let event = match (clause.on_update, clause.on_delete) {
        (Action::Cascade | Action::SetNull | Action::SetDefault, _) => "UPDATE",
        (_, Action::SetNull | Action::SetDefault) => "DELETE",
        _ => return Ok(()),
    };
    Err(SqlError::syntax(format!("invalid ON {event} action for foreign key constraint containing generated column")))
}

/// Returns error 55000 for ALTER CONSTRAINT of the constraint `name` of `table`, which derives from `key` of `root`.
pub(crate) fn derived_constraint_error(
    table: &Table,
    name: &str,
    (root, key): (&Table, &ForeignKeyDescriptor),
) -> SqlError {
    sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "cannot alter constraint \"{name}\" on relation \"{}\"", table.name)
        .with_detail(format!(
            "Constraint \"{name}\" is derived from constraint \"{}\" of relation \"{}\".",
            key.name, root.name
        ))
        .with_hint("You may alter the constraint it derives from instead.")
}

fn on_delete_set_columns(child: &TableDescriptor, clause: &ForeignKeyClause) -> SqlResult<Vec<usize>> {
    column_positions(child, &clause.set_on_delete)?;
    if let Some(other) = clause.set_on_delete.iter().find(|name| !clause.columns.contains(name)) {
        let message = format!("column \"{other}\" referenced in ON DELETE SET action must be part of foreign key");
        return Err(SqlError::new(SqlState("42P10"), message));
    }
    Ok((0..clause.columns.len()).filter(|place| clause.set_on_delete.contains(&clause.columns[*place])).collect())
}

fn column_positions(table: &TableDescriptor, names: &[String]) -> SqlResult<Vec<usize>> {
    if names.len() > MAX_KEY_COLUMNS {
        sql_bail!(TOO_MANY_COLUMNS, "cannot have more than {MAX_KEY_COLUMNS} keys in a foreign key");
    }
    if names.iter().any(|name| crate::table::column::is_system(name)) {
        sql_bail!(FEATURE_NOT_SUPPORTED, "system columns cannot be used in foreign keys");
    }

    let position = |name: &String| {
        let at = table.position(name).filter(|at| !table.columns[*at].hidden);
        at.ok_or_else(|| {
            sql_error!(UNDEFINED_COLUMN, "column \"{name}\" referenced in foreign key constraint does not exist")
        })
    };
    names.iter().map(position).collect()
}

/// Returns error 55000 for a reference to a deferrable key, whose temporary duplicates would make the parent row
/// ambiguous.
fn deferrable_key_error(parent: &TableDescriptor, kind: &str) -> SqlError {
    let message = format!("cannot use a deferrable {kind} for referenced table \"{}\"", parent.name);
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

/// Returns the non-deferrable unique index on these columns. Fails with 42830 if there is none, or 55000 if it is
/// deferrable.
fn unique_index(parent: &TableDescriptor, columns: &[usize]) -> SqlResult<u32> {
    parent.unique_index(columns).ok_or_else(|| {
        if parent.public_indexes().any(|index| index.unique && index.is_over(columns)) {
            deferrable_key_error(parent, "unique constraint")
        } else if parent.expression_indexes.iter().any(|index| is_collated_unique_key(parent, index, columns)) {
            SqlError::unsupported("a foreign key to a unique index with its own collation")
                .with_hint("Add a UNIQUE constraint on the referenced columns.")
        } else {
            catalog::snapshot::links::no_unique_index(parent)
        }
    })
}

/// Returns true if `index` makes exactly these columns unique, and is stored as one on expressions for its collation.
fn is_collated_unique_key(table: &TableDescriptor, index: &ExpressionIndex, columns: &[usize]) -> bool {
    let key_columns = index.keys.iter().map(|key| table.key_column(key).or_else(|| table.collated_key_column(key)));
    let key_columns = Vec::from_iter(key_columns);
    let has_same_columns =
        key_columns.len() == columns.len() && columns.iter().all(|at| key_columns.contains(&Some(*at)));
    index.unique && index.public && index.predicate.is_none() && has_same_columns
}

fn choose_name(
    catalog: &CatalogSnapshot,
    child: &TableDescriptor,
    explicit_name: Option<&String>,
    columns: &[usize],
    taken_names: &[String],
) -> SqlResult<String> {
    match explicit_name {
        Some(name) if child.has_constraint(name) || taken_names.contains(name) => {
            Err(super::duplicate_constraint_error(child, name))
        }
        Some(name) => Ok(name.clone()),
        None => {
            let mut names = taken_names.to_vec();
            names.extend(child.checks.iter().map(|check| check.name.clone()));
            names.extend(child.foreign_keys.iter().map(|key| key.name.clone()));
            Ok(catalog.free_name(&child.schema, [&child.name, &joined(child, columns)], "fkey", &names))
        }
    }
}

/// Fails with 42804 if the referencing and the referenced column have incompatible types, and with 0A000 if comparing
/// them calls a user's function. Fails with 42P21 if only one has a certain nondeterministic collation.
fn check_types(
    catalog: &CatalogSnapshot,
    name: &str,
    child_column: (&TableDescriptor, usize),
    other: (&TableDescriptor, usize),
) -> SqlResult<()> {
    let collations = [child_column, other].map(|(table, at)| table.collation_of(&table.columns[at]));
    let [child_column, other] = [child_column, other].map(|(table, at)| &table.columns[at]);
    let merges_texts =
        [child_column, other].iter().any(|column| column.collator.is_some_and(|collator| !collator.is_deterministic()));
    if merges_texts && collations[0] != collations[1] && !collations.contains(&0) {
        let message = format!("foreign key constraint \"{name}\" cannot be implemented");
        return Err(SqlError::new(SqlState("42P21"), message)
            .with_detail("If either collation is nondeterministic, then both collations have to be the same."));
    }

    if are_comparable(catalog, child_column.column_type, other.column_type)? {
        return Ok(());
    }

    Err(sql_error!(DATATYPE_MISMATCH, "foreign key constraint \"{name}\" cannot be implemented").with_detail(format!(
        "Key columns \"{}\" of the referencing table and \"{}\" of the referenced table are of incompatible types: {} and {}.",
        child_column.name,
        other.name,
        child_column.column_type.pg_type.sql_name(),
        other.column_type.pg_type.sql_name()
    )))
}

/// Adds `child` to the list of referencing tables in each table that its foreign keys reference.
pub fn link(pending: &mut PendingDdl, child: &TableDescriptor) {
    let parents: BTreeSet<u32> = child.foreign_keys.iter().map(|key| key.parent).collect();
    for parent in parents.into_iter().filter(|parent| *parent != child.id) {
        pending.update_by_id(parent, |new| {
            if !new.family.referrers.contains(&child.id) {
                new.family.referrers.push(child.id);
            }
        });
    }
}

/// Returns a copy of the descriptor with its version incremented.
pub fn next(table: &TableDescriptor) -> TableDescriptor {
    TableDescriptor { version: table.version + 1, ..table.clone() }
}

/// Runs ALTER TABLE … ADD FOREIGN KEY. Unless `unchecked`, fails with 23503 if an existing row has no parent.
pub async fn add(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    child: &Table,
    clause: &ForeignKeyClause,
    unchecked: bool,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let id = gateway.new_oids(&pending.catalog, 1).await?;
    let mut key = described(&pending.catalog, child, clause, id, &[])?;
    key.validated &= !unchecked;
    validate_and_store(gateway, pending, child, key, transaction).await
}

/// Copies a partitioned table's foreign key to a partition that has no equivalent one. Fails with 23503 if a row
/// violates it.
pub async fn inherit(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    partition: &Table,
    table: &Table,
    key: &ForeignKeyDescriptor,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    if adopt(gateway, pending, partition, table, key, transaction).await? {
        return Ok(());
    }

    let columns =
        column_positions(partition, &Vec::from_iter(key.columns.iter().map(|at| table.columns[*at].name.clone())))?;
    let name = if partition.has_constraint(&key.name) {
        numbered_name(&pending.catalog, partition, &key.name)
    } else {
        key.name.clone()
    };

    let copy = ForeignKeyDescriptor { id: gateway.new_oids(&pending.catalog, 1).await?, name, columns, ..key.clone() };
    if copy.enforced && !copy.validated {
        validate::foreign_key(gateway, transaction, &pending.catalog, partition, &copy).await?;
    }
    validate_and_store(gateway, pending, partition, copy, transaction).await
}

/// If a partition has a foreign key that can be its copy of `key` of the partitioned `table`, makes it at least as
/// valid, and returns true. Equal keys need a copy each. Fails with 42P17 if only the enforcement differs.
pub(crate) async fn adopt(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    partition: &Table,
    table: &Table,
    key: &ForeignKeyDescriptor,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<bool> {
    let is_free = |model: &ForeignKeyDescriptor, rivals: &[ForeignKeyDescriptor]| {
        let copies = partition.foreign_keys.iter().filter(|copy| copy.is_like(partition, table, model));
        copies.count() > rivals.iter().filter(|rival| rival.is_like(table, table, model)).count()
    };

    let earlier = table.foreign_keys.iter().take_while(|other| other.id != key.id).count();
    let opposite = ForeignKeyDescriptor { enforced: !key.enforced, ..key.clone() };
    let model = if is_free(key, &table.foreign_keys[..earlier]) {
        key
    } else if is_free(&opposite, &table.foreign_keys) {
        &opposite
    } else {
        return Ok(false);
    };

    let alike = partition.foreign_keys.iter().filter(|copy| copy.is_like(partition, table, model));
    let Some(copy) = alike.min_by_key(|copy| !copy.validated) else { return Ok(false) };
    if copy.enforced != key.enforced {
        let message = format!(
            "constraint \"{}\" enforceability conflicts with constraint \"{}\" on relation \"{}\"",
            key.name, copy.name, partition.name
        );
        return Err(SqlError::new(SqlState("42P17"), message));
    }

    if key.validated {
        super::validate(gateway, pending, partition, &copy.name, transaction).await?;
    }
    Ok(true)
}

/// Returns a name for a partition's copy of a foreign key of `child`: its own `name` with the first free number.
pub(crate) fn numbered_name(catalog: &CatalogSnapshot, child: &TableDescriptor, name: &str) -> String {
    let taken_names = super::constraint_names(child);
    let free = |number: u32| {
        let label = number.to_string();
        let numbered = catalog.free_name(&child.schema, [name, ""], &label, &taken_names);
        numbered.ends_with(&format!("_{label}")).then_some(numbered)
    };
    (1..u32::MAX).find_map(free).unwrap_or_default()
}

/// Runs ALTER CONSTRAINT of a foreign key, on the table and on its partitions. ENFORCED validates the rows, and fails
/// with 23503 for one without a parent.
pub(crate) async fn alter(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    table: &Table,
    (name, change): (&str, ConstraintChange),
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let subject = format!("constraint \"{name}\" of relation \"{}\"", table.name);
    let key = match table.foreign_keys.iter().find(|key| key.name == name && change.no_inherit.is_none()) {
        Some(key) if catalog.inherited_key(table, key).is_none() => key,
        Some(key) => return Err(derived_constraint_error(table, name, catalog.declared_key(table, key))),
        None if table.has_constraint(name) => {
            let message = match (change.deferral, change.enforced, change.no_inherit) {
                (None, Some(_), _) => format!("cannot alter enforceability of {subject}"),
                (None, None, Some(_)) => format!("{subject} is not a not-null constraint"),
                _ => format!("{subject} is not a foreign key constraint"),
            };
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        None => return Err(super::unknown_constraint_error(table, name)),
    };

    for member in catalog.with_partitions(table.id) {
        let mut new = next(member);
        let alike = new.foreign_keys.iter_mut().filter(|copy| copy.is_like(member, table, key));
        let Some(copy) = alike.min_by_key(|copy| copy.name != name) else { continue };
        copy.deferral = change.deferral.unwrap_or(copy.deferral);
        if let Some(enforced) = change.enforced.filter(|enforced| *enforced != copy.enforced) {
            copy.enforced = enforced;
            copy.validated = enforced;
            if enforced {
                validate::foreign_key(gateway, transaction, &catalog, member, copy).await?;
            }
        }
        pending.put(Arc::new(new));
    }

    // A new version of the referenced tables makes their writers plan again.
    if change.enforced.is_some() {
        for parent in catalog.with_partitions(key.parent) {
            pending.update_by_id(parent.id, |_| {});
        }
    }
    Ok(())
}

async fn validate_and_store(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    child: &Table,
    key: ForeignKeyDescriptor,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    if key.validated {
        validate::foreign_key(gateway, transaction, &pending.catalog, child, &key).await?;
    }

    let mut new = next(child);
    if key.parent == child.id && !new.family.referrers.contains(&child.id) {
        new.family.referrers.push(child.id);
    }
    new.foreign_keys.push(key);
    link(pending, &new);
    pending.put(Arc::new(new));
    Ok(())
}

/// Removes the foreign keys with the ids `removed_ids` from the table `child`. Also removes `child` from the
/// `referrers` list of each table that it no longer references.
pub fn remove(pending: &mut PendingDdl, child: u32, removed_ids: &[u32]) {
    let Some(table) = pending.catalog.by_id(child) else { return };
    let mut new = next(table);
    let (removed, remaining): (Vec<_>, Vec<_>) =
        new.foreign_keys.into_iter().partition(|key| removed_ids.contains(&key.id));
    new.foreign_keys = remaining;

    let parents: BTreeSet<u32> = removed.iter().map(|key| key.parent).collect();
    let lost = |parent: &u32| !new.foreign_keys.iter().any(|key| key.parent == *parent);
    let lost: Vec<u32> = parents.into_iter().filter(lost).collect();
    if lost.contains(&child) {
        new.family.referrers.retain(|referrer| *referrer != child);
    }
    pending.put(Arc::new(new));

    for parent in lost.into_iter().filter(|parent| *parent != child) {
        pending.update_by_id(parent, |new| new.family.referrers.retain(|referrer| *referrer != child));
    }
}

/// Returns the table, id and name of each foreign key that relies on the unique index `index` of `parent`.
pub fn on_table(catalog: &CatalogSnapshot, parent: &TableDescriptor, index: u32) -> Vec<(Table, u32, String)> {
    let leans = |key| catalog.key_within(key, parent).is_ok_and(|key| key.index == index);
    let keys = catalog.keys_on(parent).into_iter().filter(|(_, key)| leans(key));
    keys.map(|(child, key)| (Arc::clone(child), key.id, key.name.clone())).collect()
}

/// Makes the foreign keys that rely on the unique index `index` of `parent` rely on its primary key instead.
pub(crate) fn move_to_primary_key(pending: &mut PendingDdl, parent: &TableDescriptor, index: u32) {
    for child in &parent.family.referrers {
        pending.update_by_id(*child, |new| {
            for key in new.foreign_keys.iter_mut().filter(|key| key.parent == parent.id && key.index == index) {
                key.index = PRIMARY_INDEX;
            }
        });
    }
}

/// After a DDL statement, recomputes for each changed table the list of tables whose foreign keys reference it. A
/// foreign key to a partitioned table also counts as referencing each of its current partitions.
pub fn settle(before: &CatalogSnapshot, pending: &mut PendingDdl) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let changed = pending.tables_since(before).flat_map(|table| catalog.with_partitions(table.id));
    for table in BTreeSet::from_iter(changed.map(|table| table.id)).into_iter().filter_map(|id| catalog.by_id(id)) {
        let mut referrers = Vec::new();
        let mut seen_ids = BTreeSet::new();
        for (child, key) in catalog.upwards(table.id).flat_map(|above| catalog.keys_on(above)) {
            if key.parent != table.id {
                catalog.key_within(key, table)?;
            }
            if seen_ids.insert(child.id) {
                referrers.push(child.id);
            }
        }

        if referrers != table.family.referrers {
            pending.update(table, |new| new.family.referrers = referrers);
        }
    }
    Ok(())
}

/// Rechecks the foreign keys from and to a column whose type has changed. Fails with 42804 or 23503.
pub async fn check_retyped(
    gateway: &Gateway,
    transaction: &DdlTransaction<'_>,
    catalog: &CatalogSnapshot,
    table: u32,
    column: &str,
) -> SqlResult<()> {
    for table in catalog.descendants(table) {
        let Some(at) = table.position(column) else { continue };
        let mut keys = catalog.keys_on(table);
        keys.retain(|(_, key)| key.parent == table.id && key.referenced.contains(&at));
        keys.extend(table.foreign_keys.iter().filter(|key| key.columns.contains(&at)).map(|key| (table, key)));

        for (child, key) in keys {
            let Some(parent) = catalog.by_id(key.parent) else { continue };
            for (child_column, other) in key.columns.iter().zip(&key.referenced) {
                check_types(catalog, &key.name, (child, *child_column), (parent, *other))?;
            }
            if key.validated {
                validate::foreign_key(gateway, transaction, catalog, child, key).await?;
            }
        }
    }
    Ok(())
}
