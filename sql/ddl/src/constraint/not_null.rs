//! Adds, alters and drops NOT NULL constraints (manual, ALTER TABLE).
//!
//! A column has at most one. A child inherits it by the column, and may have another name for it. The child keeps it as
//! long as a parent passes it down, and after that only if it has declared the constraint itself.

use std::{collections::BTreeMap, sync::Arc};

use analyzer::ddl::{AlterAction, ColumnAction, ColumnDefinition, Constraint, CreateTable, NotNullClause};
use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    annotation::AnnotationKind,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    indexes,
};

use super::{duplicate_constraint_error, validate};
use crate::{
    PendingDdl,
    partition::partition_index::current_table,
    report::wrong_state_error,
    table::{alter::AlterScope, column::is_system, hint},
};

const INHERIT_HINT: &str =
    "You might need to make the existing constraint inheritable using ALTER TABLE ... ALTER CONSTRAINT ... INHERIT.";
/// The hint of an error about a not-null constraint that is NOT VALID.
pub(crate) const VALIDATE_HINT: &str = "You might need to validate it using ALTER TABLE ... VALIDATE CONSTRAINT.";

/// Returns the NOT NULL constraints that CREATE TABLE declares or implies, by column. Fails with 42601 if two for one
/// column contradict each other.
pub(crate) fn declared(create: &CreateTable) -> SqlResult<BTreeMap<&str, NotNullClause>> {
    let of_columns = create.columns.iter().filter_map(|column| Some((column.name.as_str(), column.not_null.clone()?)));
    let mut all = BTreeMap::from_iter(of_columns);
    for constraint in &create.constraints {
        let clauses = match constraint {
            Constraint::NotNull(column, clause) => vec![(column.as_str(), clause.clone())],
            other => other.primary_key_columns().into_iter().map(|column| (column, NotNullClause::default())).collect(),
        };
        for (column, clause) in clauses {
            let merged = clause.merge(all.get(column), column)?;
            all.insert(column, merged);
        }
    }
    Ok(all)
}

/// Gives the `columns` of a new table, which include the inherited ones, the constraints that `create` declares. An
/// inherited name that the table uses otherwise is replaced. Fails with 42804 for NO INHERIT of an inherited one.
pub(crate) fn merge_declared(
    create: &CreateTable,
    parents: &[Table],
    columns: &mut [ColumnDefinition],
) -> SqlResult<()> {
    for constraint in &create.constraints {
        if let Constraint::NotNull(name, _) = constraint
            && columns.iter().all(|column| column.name != *name)
        {
            return Err(unknown_column_error(&create.name.name, name));
        }
    }

    let declared = declared(create)?;
    let mut names = Vec::from_iter(declared.values().filter_map(|clause| clause.name.clone()));
    for column in columns {
        let mut inherited = parents.iter().filter_map(|parent| parent.not_null_on(&column.name));
        let inherited = inherited.find(|constraint| !constraint.no_inherit);
        column.not_null = match (declared.get(column.name.as_str()), inherited) {
            (Some(clause), Some(_)) if clause.no_inherit => {
                let message =
                    format!("cannot define not-null constraint with NO INHERIT on column \"{}\"", column.name);
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message)
                    .with_detail("The column has an inherited not-null constraint."));
            }
            (Some(clause), _) => Some(clause.clone()),
            (None, Some(inherited)) => {
                let name = Some(inherited.name.clone()).filter(|name| !names.contains(name));
                names.extend(name.clone());
                Some(NotNullClause { name, no_inherit: false })
            }
            (None, None) => None,
        };
    }
    Ok(())
}

fn unknown_column_error(table: &str, column: &str) -> SqlError {
    if is_system(column) {
        return sql_error!(FEATURE_NOT_SUPPORTED, "cannot add not-null constraint on system column \"{column}\"");
    }
    sql_error!(UNDEFINED_COLUMN, "column \"{column}\" of relation \"{table}\" does not exist")
}

/// Records the name and NO INHERIT of a new constraint on the column at position `at`. One without a name gets it from
/// [`PendingDdl::put`]. Fails with 42710 if the name is taken.
pub(crate) fn annotate(table: &mut TableDescriptor, at: usize, clause: &NotNullClause) -> SqlResult<()> {
    if let Some(name) = clause.name.as_ref().filter(|name| table.has_constraint(name)) {
        return Err(duplicate_constraint_error(table, name));
    }
    table.annotate(AnnotationKind::NotNullName, table.columns[at].id, clause.name.clone());
    table.annotate(AnnotationKind::NotNullNoInherit, table.columns[at].id, clause.no_inherit.then(String::new));
    Ok(())
}

/// Sets whether the table with this id defines the constraints on these columns itself, if it has them.
pub(crate) fn mark_local(pending: &mut PendingDdl, id: u32, columns: &[&str], is_local: bool) -> SqlResult<()> {
    let table = current_table(pending, id)?;
    let constraints = columns.iter().filter_map(|column| table.not_null_on(column));
    let changed = Vec::from_iter(constraints.filter(|constraint| constraint.is_marked_local != is_local));
    if !changed.is_empty() {
        pending.update(&table, |new| {
            for constraint in changed {
                new.annotate(AnnotationKind::LocalNotNull, table.columns[constraint.at].id, is_local.then(String::new));
            }
        });
    }
    Ok(())
}

/// Checks that `child` can take over the constraints of `parent`. Fails with 42804 if it lacks one, and with 42P17 if
/// its own is weaker.
pub(crate) fn check_can_inherit(child: &TableDescriptor, parent: &TableDescriptor) -> SqlResult<()> {
    for inherited in parent.not_nulls().filter(|constraint| !constraint.no_inherit) {
        let column = &parent.columns[inherited.at].name;
        let table = &child.name;
        let Some(child_constraint) = child.not_null_on(column) else {
            sql_bail!(DATATYPE_MISMATCH, "column \"{column}\" in child table \"{table}\" must be marked NOT NULL");
        };
        if child_constraint.no_inherit || (child_constraint.not_valid && !inherited.not_valid) {
            let kind = if child_constraint.no_inherit { "non-inherited" } else { "NOT VALID" };
            let message = format!(
                "constraint \"{}\" conflicts with {kind} constraint on child table \"{table}\"",
                child_constraint.name
            );
            return Err(SqlError::new(SqlState("42P17"), message));
        }
    }
    Ok(())
}

/// Fails with 55000 if the column has a constraint that is NOT VALID while `needs_valid`, or whose NO INHERIT differs.
fn check_compatible(table: &TableDescriptor, column: &str, no_inherit: bool, needs_valid: bool) -> SqlResult<()> {
    let Some(existing) = table.not_null_on(column) else { return Ok(()) };
    let subject = format!("constraint \"{}\" on relation \"{}\"", existing.name, table.name);
    if existing.no_inherit != no_inherit {
        let message = format!("cannot change NO INHERIT status of NOT NULL {subject}");
        return Err(wrong_state_error(message).with_hint(INHERIT_HINT));
    }
    if existing.not_valid && needs_valid {
        return Err(wrong_state_error(format!("incompatible NOT VALID {subject}")).with_hint(VALIDATE_HINT));
    }
    Ok(())
}

/// Fails with 55000 if a column of a new primary key has a constraint that is NO INHERIT or NOT VALID.
fn check_key_column(table: &TableDescriptor, column: &str) -> SqlResult<()> {
    let Some(unfit) = table.not_null_on(column).filter(|existing| existing.no_inherit || existing.not_valid) else {
        return Ok(());
    };
    let (mark, hint) = if unfit.no_inherit { ("NO INHERIT", INHERIT_HINT) } else { ("NOT VALID", VALIDATE_HINT) };
    let subject = format!("The constraint \"{}\" on column \"{column}\" of table \"{}\"", unfit.name, table.name);
    Err(wrong_state_error(format!("cannot create primary key on column \"{column}\""))
        .with_detail(format!("{subject}, marked {mark}, is incompatible with a primary key."))
        .with_hint(hint))
}

/// Runs a subcommand of ALTER TABLE on a table and its descendants, if it is about a NOT NULL constraint and not a
/// rename. Returns whether it was.
pub(crate) async fn alter(
    scope: &AlterScope<'_>,
    pending: &mut PendingDdl,
    table: &Table,
    action: &AlterAction,
) -> SqlResult<bool> {
    let column_of =
        |name: &str| table.not_null_named(name).map(|constraint| table.columns[constraint.at].name.as_str());
    match action {
        AlterAction::AddConstraint { constraint: Constraint::NotNull(column, clause), not_valid } => {
            add(scope, pending, table, column, clause, *not_valid).await?
        }
        AlterAction::AlterColumn(column, ColumnAction::SetNotNull) => set(scope, pending, table, column).await?,
        AlterAction::AlterColumn(column, ColumnAction::DropNotNull) => {
            table.place_of(column)?;
            remove(pending, table, column, scope.only, SqlState::SYNTAX_ERROR)?
        }
        AlterAction::DropConstraint { name, .. } if let Some(column) = column_of(name) => {
            remove(pending, table, column, scope.only, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE)?
        }
        AlterAction::ValidateConstraint(name) if let Some(column) = column_of(name) => {
            validate_all(scope, pending, table, column).await?
        }
        AlterAction::AlterConstraint(name, change)
            if let (Some(column), Some(no_inherit), None, None) =
                (column_of(name), change.no_inherit, change.deferral, change.enforced) =>
        {
            set_inheritance(scope, pending, table, column, no_inherit).await?
        }
        _ => return Ok(false),
    }
    Ok(true)
}

/// Runs ADD … NOT NULL, which merges with an equal constraint. Fails with 23502 if a row has NULL, unless `not_valid`.
async fn add(
    scope: &AlterScope<'_>,
    pending: &mut PendingDdl,
    table: &Table,
    column: &str,
    clause: &NotNullClause,
    not_valid: bool,
) -> SqlResult<()> {
    let at = table.place_of(column).map_err(|_| unknown_column_error(&table.name, column))?;
    if clause.no_inherit && table.family.partitioned_by.is_some() {
        return Err(partitioned_no_inherit_error());
    }
    check_compatible(table, column, clause.no_inherit, !not_valid)?;

    if let Some(existing) = table.not_null(at) {
        if let Some(name) = clause.name.as_ref().filter(|name| *name != existing.name) {
            let message = format!(
                "cannot create not-null constraint \"{name}\" on column \"{column}\" of table \"{}\"",
                table.name
            );
            let detail = format!("A not-null constraint named \"{}\" already exists for this column.", existing.name);
            return Err(wrong_state_error(message).with_detail(detail));
        }
        return mark_local(pending, table.id, &[column], true);
    }

    if scope.only && !clause.no_inherit && !table.family.children.is_empty() {
        return Err(sql_error!(INVALID_TABLE_DEFINITION, "constraint must be added to child tables too")
            .with_hint("Do not specify the ONLY keyword."));
    }

    let before = Arc::clone(&pending.catalog);
    create(scope, pending, table, at, clause, not_valid).await?;
    pass_down(scope, pending, &before, table.id, column).await
}

/// Returns error 0A000 for NOT NULL NO INHERIT on a partitioned table.
pub(crate) fn partitioned_no_inherit_error() -> SqlError {
    sql_error!(FEATURE_NOT_SUPPORTED, "not-null constraints on partitioned tables cannot be NO INHERIT")
}

/// Adds a constraint to a column that has none, in one table.
async fn create(
    scope: &AlterScope<'_>,
    pending: &mut PendingDdl,
    table: &Table,
    at: usize,
    clause: &NotNullClause,
    not_valid: bool,
) -> SqlResult<()> {
    let mut new = super::foreign_key::next(table);
    annotate(&mut new, at, clause)?;
    new.set_not_null(at, not_valid);
    if !not_valid {
        validate::not_null(scope.gateway, scope.transaction, table, at).await?;
    }
    pending.put(Arc::new(new));
    Ok(())
}

/// Makes the descendants of the table with this id inherit its constraint on a column, if it has an inheritable one.
/// `before` is the catalog in which it did not pass that down yet.
pub(crate) async fn pass_down(
    scope: &AlterScope<'_>,
    pending: &mut PendingDdl,
    before: &CatalogSnapshot,
    id: u32,
    column: &str,
) -> SqlResult<()> {
    let parent = current_table(pending, id)?;
    let Some(inherited) = parent.not_null_on(column).filter(|constraint| !constraint.no_inherit) else { return Ok(()) };

    for old in before.descendants(id).into_iter().skip(1) {
        let heir = current_table(pending, old.id)?;
        check_compatible(&heir, column, false, !inherited.not_valid)?;
        if heir.not_null_on(column).is_none() {
            let name = Some(inherited.name.clone()).filter(|name| !heir.has_constraint(name));
            let at = heir.place_of(column)?;
            let clause = NotNullClause { name, no_inherit: false };
            create(scope, pending, &heir, at, &clause, inherited.not_valid).await?;
        } else if old.not_null_on(column).is_some() && before.parents_with_not_null(old, column) == 0 {
            mark_local(pending, heir.id, &[column], true)?;
        }
    }
    Ok(())
}

/// Runs SET NOT NULL. With ONLY, an inheritance parent gets a constraint that is NO INHERIT.
async fn set(scope: &AlterScope<'_>, pending: &mut PendingDdl, table: &Table, column: &str) -> SqlResult<()> {
    let Some(existing) = table.not_null_on(column) else {
        let no_inherit = scope.only && !table.family.children.is_empty() && table.family.partitioned_by.is_none();
        return add(scope, pending, table, column, &NotNullClause { name: None, no_inherit }, false).await;
    };
    if existing.no_inherit && !scope.only {
        let name = existing.name;
        let table = &table.name;
        let message =
            format!("cannot change NO INHERIT status of NOT NULL constraint \"{name}\" on relation \"{table}\"");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }

    validate_all(scope, pending, table, column).await?;

    mark_local(pending, table.id, &[column], true)
}

/// Validates the constraint on a column, and those that inherit from it. Fails with 23502 if a row has NULL.
async fn validate_all(scope: &AlterScope<'_>, pending: &mut PendingDdl, table: &Table, column: &str) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let Some(root_constraint) = table.not_null_on(column).filter(|constraint| constraint.not_valid) else {
        return Ok(());
    };
    let members = if root_constraint.no_inherit { vec![table] } else { catalog.descendants(table.id) };
    if scope.only && members.len() > 1 {
        sql_bail!(INVALID_TABLE_DEFINITION, "constraint must be validated on child tables too");
    }

    for member in members {
        if let Some(constraint) = member.not_null_on(column).filter(|constraint| constraint.not_valid) {
            validate::not_null(scope.gateway, scope.transaction, member, constraint.at).await?;
            pending.update(member, |new| new.set_not_null(constraint.at, false));
        }
    }
    Ok(())
}

/// Gives the columns of a new primary key valid and inheritable constraints. Fails with 55000 if one has another kind,
/// and under ONLY with 42P16 if a child has none.
pub(crate) async fn add_for_primary_key(
    scope: &AlterScope<'_>,
    pending: &mut PendingDdl,
    table: &Table,
    key: &Constraint,
) -> SqlResult<()> {
    let columns = match key {
        Constraint::Key(analyzer::ddl::KeyClause { primary: true, using_index: Some(name), .. }) => {
            let indexes = table.public_indexes().filter(|index| index.name == *name);
            indexes.flat_map(|index| &index.columns).map(|column| table.columns[column.at].name.as_str()).collect()
        }
        other => other.primary_key_columns(),
    };

    // Adding the key reports a second primary key and an unknown column.
    if table.has_primary_key() || columns.iter().any(|column| table.place_of(column).is_err()) {
        return Ok(());
    }

    for column in columns {
        let before = Arc::clone(&pending.catalog);
        let table = current_table(pending, table.id)?;
        check_key_column(&table, column)?;
        if table.not_null_on(column).is_some() {
            continue;
        }

        let heirs = before.descendants(table.id);
        if let Some(heir) = heirs.iter().skip(1).find(|heir| scope.only && heir.not_null_on(column).is_none()) {
            let name = &heir.name;
            sql_bail!(INVALID_TABLE_DEFINITION, "column \"{column}\" of table \"{name}\" is not marked NOT NULL");
        }
        if scope.only {
            for heir in heirs.iter().skip(1) {
                check_key_column(heir, column)?;
            }
        }

        let at = table.place_of(column)?;
        create(scope, pending, &table, at, &NotNullClause::default(), false).await?;
        pass_down(scope, pending, &before, table.id, column).await?;
    }
    Ok(())
}

/// Drops the constraint on a column, if there is one, and unless `only` from the descendants that just inherit it.
/// Fails with 42P16 if it is inherited or a key needs it, and with `identity_state` for an identity column.
fn remove(
    pending: &mut PendingDdl,
    table: &Table,
    column: &str,
    only: bool,
    identity_state: SqlState,
) -> SqlResult<()> {
    let Some(constraint) = table.not_null_on(column) else { return Ok(()) };
    let name = &table.name;
    if pending.catalog.parents_with_not_null(table, column) > 0 {
        let inherited = constraint.name;
        sql_bail!(INVALID_TABLE_DEFINITION, "cannot drop inherited constraint \"{inherited}\" of relation \"{name}\"");
    }
    if indexes::of(table).any(|index| index.primary && index.key_names().any(|key| key == column)) {
        sql_bail!(INVALID_TABLE_DEFINITION, "column \"{column}\" is in a primary key");
    }
    if hint::is_in_replica_identity(table, column) {
        sql_bail!(INVALID_TABLE_DEFINITION, "column \"{column}\" is in index used as replica identity");
    }
    if table.columns[constraint.at].identity.is_some() {
        let message = format!("column \"{column}\" of relation \"{name}\" is an identity column");
        return Err(SqlError::new(identity_state, message));
    }

    pending.update(table, |new| new.drop_not_null(constraint.at));
    for id in table.family.children.iter().filter(|_| !constraint.no_inherit) {
        let child = current_table(pending, *id)?;
        let is_only_inherited = child.not_null_on(column).is_some_and(|constraint| !constraint.is_marked_local);
        if !only && is_only_inherited && pending.catalog.parents_with_not_null(&child, column) == 0 {
            remove(pending, &child, column, false, identity_state)?;
        }
    }
    Ok(())
}

/// Runs ALTER CONSTRAINT … INHERIT or NO INHERIT. After NO INHERIT the children keep the constraint as their own.
async fn set_inheritance(
    scope: &AlterScope<'_>,
    pending: &mut PendingDdl,
    table: &Table,
    column: &str,
    no_inherit: bool,
) -> SqlResult<()> {
    let before = Arc::clone(&pending.catalog);
    let Some(constraint) = table.not_null_on(column).filter(|constraint| constraint.no_inherit != no_inherit) else {
        return Ok(());
    };
    if table.family.partitioned_by.is_some() {
        return Err(partitioned_no_inherit_error());
    }
    if no_inherit && before.parents_with_not_null(table, column) > 0 {
        let message =
            format!("cannot alter inherited constraint \"{}\" on relation \"{}\"", constraint.name, table.name);
        return Err(wrong_state_error(message));
    }

    let id = table.columns[constraint.at].id;
    pending.update(table, |new| new.annotate(AnnotationKind::NotNullNoInherit, id, no_inherit.then(String::new)));
    if no_inherit {
        for child in &table.family.children {
            mark_local(pending, *child, &[column], true)?;
        }
    }
    pass_down(scope, pending, &before, table.id, column).await
}
