//! Propagates ALTER TABLE to a table's partitions and inheritance children (PostgreSQL manual, 5.10). The code calls
//! both kinds *heirs*. Pure logic, without I/O.

use analyzer::ddl::{AlterAction, ColumnAction, ColumnDefinition, Constraint};
use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    annotation::AnnotationKind,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
};

use crate::{PendingDdl, constraint::foreign_key, report, table::definition};

fn invalid_definition_error(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
}

/// Fails with 42P16 for a change to an inherited column or constraint, or to a column of the partition key.
pub fn check(catalog: &CatalogSnapshot, table: &Table, operation: &AlterAction) -> SqlResult<()> {
    let parents = || table.family.parents.iter().filter_map(|id| catalog.by_id(*id));
    let inherited = |name: &str| parents().any(|parent| parent.position(name).is_some());
    let key = Vec::from_iter(table.partition_columns().iter().filter_map(|name| table.position(name)));
    let column = |verb: &str, name: &str| match table.position(name) {
        _ if inherited(name) => Err(invalid_definition_error(format!("cannot {verb} inherited column \"{name}\""))),
        Some(at) if verb != "rename" && key.contains(&at) => Err(invalid_definition_error(format!(
            "cannot {verb} column \"{name}\" because it is part of the partition key of relation \"{}\"",
            table.name
        ))),
        _ => Ok(()),
    };

    let is_inherited = |name: &str| {
        parents().flat_map(|parent| &parent.checks).any(|check| check.name == name && !check.no_inherit)
            || table.foreign_keys.iter().any(|key| key.name == name && catalog.inherited_key(table, key).is_some())
            || table
                .not_null_named(name)
                .is_some_and(|constraint| catalog.parents_with_not_null(table, &table.columns[constraint.at].name) > 0)
    };

    match operation {
        AlterAction::AddColumn { .. } if table.family.partition.is_some() => {
            Err(sql_error!(WRONG_OBJECT_TYPE, "cannot add column to a partition"))
        }
        AlterAction::RenameConstraint { old, .. } if is_inherited(old) => {
            Err(invalid_definition_error(format!("cannot rename inherited constraint \"{old}\"")))
        }
        AlterAction::DropColumn { name, .. } => column("drop", name),
        AlterAction::RenameColumn { old, .. } => column("rename", old),
        AlterAction::AlterColumn(name, ColumnAction::SetType { .. }) => column("alter", name),
        AlterAction::DropConstraint { name, .. } if is_inherited(name) || is_attached_key(catalog, table, name) => {
            let table = &table.name;
            Err(invalid_definition_error(format!(
                "cannot drop inherited constraint \"{name}\" of relation \"{table}\""
            )))
        }
        _ => Ok(()),
    }
}

/// Returns whether a partition's PRIMARY KEY or UNIQUE constraint `name` is attached to one of its parent's.
fn is_attached_key(catalog: &CatalogSnapshot, table: &TableDescriptor, name: &str) -> bool {
    let (Some(index_id), Some(parent)) = (table.index_id(name), catalog.partitioned(table.id)) else { return false };
    catalog::dependency::index_links(catalog, table)
        .iter()
        .any(|link| link.own == index_id && parent.is_key_index(link.above))
}

/// Fails with 42P16 for ALTER TABLE ONLY with a change that must also apply to the table's children.
pub fn check_only(table: &TableDescriptor, operation: &AlterAction) -> SqlResult<()> {
    let is_partitioned = table.family.partitioned_by.is_some();
    if table.family.children.is_empty() {
        return Ok(());
    }

    let message = match operation {
        AlterAction::AddColumn { .. } => "column must be added to child tables too".to_owned(),
        AlterAction::AddConstraint { constraint: Constraint::Check(check), .. } if !check.no_inherit => {
            "constraint must be added to child tables too".to_owned()
        }
        AlterAction::AddConstraint { constraint: Constraint::ForeignKey(key), .. } if is_partitioned => {
            format!(
                "cannot use ONLY for foreign key on partitioned table \"{}\" referencing relation \"{}\"",
                table.name, key.parent.name
            )
        }
        AlterAction::RenameColumn { old: name, .. } => {
            format!("inherited column \"{name}\" must be renamed in child tables too")
        }
        AlterAction::AlterColumn(name, ColumnAction::SetType { .. }) => {
            format!("type of inherited column \"{name}\" must be changed in child tables too")
        }
        AlterAction::RenameConstraint { old: name, .. } if is_inheritable(table, name) => {
            format!("inherited constraint \"{name}\" must be renamed in child tables too")
        }
        AlterAction::DropColumn { .. } if is_partitioned => {
            let message = "cannot drop column from only the partitioned table when partitions exist";
            return Err(invalid_definition_error(message.to_owned()).with_hint("Do not specify the ONLY keyword."));
        }
        _ => return Ok(()),
    };
    Err(invalid_definition_error(message))
}

/// Returns whether the table has a CHECK or NOT NULL constraint of this name that its children inherit.
fn is_inheritable(table: &TableDescriptor, name: &str) -> bool {
    table.checks.iter().any(|check| check.name == name && !check.no_inherit)
        || table.not_null_named(name).is_some_and(|constraint| !constraint.no_inherit)
}

/// Fails with 42P16 if a change of a column would reach a descendant that also inherits the column from an unrelated
/// table, or that is partitioned by it.
pub fn check_descendants(catalog: &CatalogSnapshot, table: &TableDescriptor, operation: &AlterAction) -> SqlResult<()> {
    let (verb, name) = match operation {
        AlterAction::RenameColumn { old, .. } => ("rename", old),
        AlterAction::AlterColumn(name, ColumnAction::SetType { .. }) => ("alter", name),
        AlterAction::DropColumn { name, .. } => ("drop", name),
        _ => return Ok(()),
    };

    let all = catalog.descendants(table.id);
    for child in all.iter().skip(1).filter(|_| table.position(name).is_some()) {
        let unrelated = child.family.parents.iter().filter(|id| all.iter().all(|member| member.id != **id));
        let is_shared = unrelated.filter_map(|id| catalog.by_id(*id)).any(|parent| parent.position(name).is_some());
        let relation = &child.name;
        return Err(invalid_definition_error(match verb {
            "rename" if is_shared => format!("cannot rename inherited column \"{name}\""),
            "alter" if is_shared => format!("cannot alter inherited column \"{name}\" of relation \"{relation}\""),
            "alter" | "drop" if child.partition_columns().iter().any(|key| key == name) => format!(
                "cannot {verb} column \"{name}\" because it is part of the partition key of relation \"{relation}\""
            ),
            _ => continue,
        }));
    }
    Ok(())
}

/// Returns the subcommand that propagates a parent's change to the child table `heir`, or `None` if it does not
/// propagate. `before` and `now` are the parent before and after the change.
pub fn followed(
    catalog: &CatalogSnapshot,
    operation: &AlterAction,
    before: &TableDescriptor,
    now: &TableDescriptor,
    heir: &TableDescriptor,
) -> SqlResult<Option<AlterAction>> {
    use analyzer::ddl::{
        AlterAction::{
            AddColumn, AddConstraint, AlterColumn, DropColumn, DropConstraint, RenameColumn, RenameConstraint,
            ValidateConstraint,
        },
        ColumnAction::{DropDefault, SetDefault, SetExpression, SetType},
    };

    let is_partitioned = now.family.partitioned_by.is_some();
    Ok(match operation {
        AddColumn { column, .. } => inherited_column(catalog, &column.name, now, heir)?.map(|column| AddColumn {
            column,
            constraints: Vec::new(),
            if_not_exists: false,
        }),
        DropColumn { name, .. } => {
            let is_local = |at: usize| heir.annotation(AnnotationKind::LocalColumn, heir.columns[at].id).is_some();
            let is_dropped = before.position(name).is_some()
                && catalog.parents_with_column(heir, name) == 0
                && heir.position(name).is_some_and(|at| is_partitioned || !is_local(at));
            is_dropped.then(|| operation.clone())
        }
        AlterColumn(_, SetType { .. } | SetExpression(_) | SetDefault(_) | DropDefault)
        | RenameColumn { .. }
        | AlterAction::Hint(_) => Some(operation.clone()),
        AddConstraint { constraint, not_valid } => inherited_constraint(constraint.clone(), before, now, heir)
            .map(|constraint| AddConstraint { constraint, not_valid: *not_valid }),
        DropConstraint { name, .. } if !is_partitioned && keeps_check(catalog, heir, name) => None,
        DropConstraint { name, cascade, .. } => child_constraint_name(before, name, heir).map(|name| DropConstraint {
            name,
            if_exists: true,
            cascade: *cascade,
        }),
        RenameConstraint { old, .. } if is_inheritable(before, old) => Some(operation.clone()),
        ValidateConstraint(name) => child_constraint_name(before, name, heir).map(ValidateConstraint),
        _ => None,
    })
}

/// Adapts a constraint that was added to a parent table for its child `heir`. Returns `None` if the child does not
/// inherit the constraint, or already has a CHECK of its name.
fn inherited_constraint(
    mut constraint: Constraint,
    before: &TableDescriptor,
    now: &TableDescriptor,
    heir: &TableDescriptor,
) -> Option<Constraint> {
    let lacks = |table: &TableDescriptor, name: &str| table.checks.iter().all(|candidate| candidate.name != name);
    match &mut constraint {
        Constraint::Check(check) => {
            let new = now.checks.iter().find(|new| lacks(before, &new.name));
            check.name = Some(new.filter(|new| !new.no_inherit && lacks(heir, &new.name))?.name.clone());
        }
        _ if now.family.partitioned_by.is_none() => return None,
        // A partition gets its keys along with the indexes, from `partition_index`.
        Constraint::Key(_) | Constraint::Exclusion(_) | Constraint::NotNull(..) => return None,
        Constraint::ForeignKey(key) => {
            let new = now.foreign_keys.last()?;
            key.name = (!heir.has_constraint(&new.name)).then(|| new.name.clone());
        }
    }
    Some(constraint)
}

/// Returns the name of the child table's copy of the parent's constraint `name`.
fn child_constraint_name(parent: &TableDescriptor, name: &str, heir: &TableDescriptor) -> Option<String> {
    if parent.checks.iter().any(|check| check.name == name && !check.no_inherit) {
        return Some(name.to_owned());
    }
    parent.family.partitioned_by.as_ref()?;

    if let Some(key) = parent.foreign_keys.iter().find(|key| key.name == name) {
        let alike = heir.foreign_keys.iter().filter(|foreign_key| foreign_key.is_like(heir, parent, key));
        return alike.min_by_key(|copy| copy.name != name).map(|copy| copy.name.clone());
    }
    None
}

/// Returns a parent's new column in the form to add to the child table `heir`; `None` if the child already has a column
/// of that name.
fn inherited_column(
    catalog: &CatalogSnapshot,
    name: &str,
    now: &TableDescriptor,
    heir: &TableDescriptor,
) -> SqlResult<Option<ColumnDefinition>> {
    let Some(new) = now.position(name).map(|at| &now.columns[at]) else { return Ok(None) };
    if let Some(at) = heir.position(name) {
        if heir.columns[at].is_virtual || new.is_virtual {
            super::inherited_constraints::check_generation(&heir.columns[at], new)?;
        }
        if heir.columns[at].column_type != new.column_type {
            sql_bail!(DATATYPE_MISMATCH, "child table \"{}\" has different type for column \"{name}\"", heir.name);
        }
        return Ok(None);
    }

    if new.identity.is_some() && now.family.partitioned_by.is_none() {
        sql_bail!(INVALID_TABLE_DEFINITION, "cannot recursively add identity column to table that has child tables");
    }

    // The rows of a partition draw from the sequence of an identity column as from a default.
    let new = catalog::ColumnDescriptor { identity: None, ..new.clone() };
    let mut column = definition::column(catalog, now, &new, &definition::inheritance(false))?;
    column.not_null.take_if(|clause| clause.no_inherit);
    if let Some(clause) = &mut column.not_null {
        clause.name.take_if(|name| heir.has_constraint(name));
    }
    Ok(Some(column))
}

/// Returns whether the child table `heir` defines the CHECK locally or still inherits it from another parent.
fn keeps_check(catalog: &CatalogSnapshot, heir: &TableDescriptor, name: &str) -> bool {
    let heir_check = heir.checks.iter().find(|check| check.name == name);
    catalog.parents_with_check(heir, name) > 0
        || heir_check.is_some_and(|heir_check| heir.annotation(AnnotationKind::LocalCheck, heir_check.id).is_some())
}

/// Marks these columns and checks as locally defined by the table. Returns its new descriptor.
pub fn keep_local(pending: &mut PendingDdl, table: &Table, columns: &[String], checks: &[String]) -> Table {
    let mut new = foreign_key::next(table);
    if table.family.partition.is_none() {
        for column in table.columns.iter().filter(|column| columns.contains(&column.name)) {
            new.annotate(AnnotationKind::LocalColumn, column.id, Some(String::new()));
        }
        for check in table.checks.iter().filter(|check| checks.contains(&check.name)) {
            new.annotate(AnnotationKind::LocalCheck, check.id, Some(String::new()));
        }
    }

    let new = Table::new(new);
    pending.put(Table::clone(&new));
    new
}

/// Handles ALTER TABLE ONLY … DROP COLUMN or DROP CONSTRAINT for the table's inheritance children: they keep the column
/// or CHECK, which is marked as locally defined.
pub fn leave_to_children(pending: &mut PendingDdl, table: &Table, operation: &AlterAction) {
    let (columns, checks) = match operation {
        AlterAction::DropColumn { name, .. } => (vec![name.clone()], Vec::new()),
        AlterAction::DropConstraint { name, .. } => (Vec::new(), vec![name.clone()]),
        _ => return,
    };
    let children = Vec::from_iter(table.family.children.iter().filter_map(|id| pending.catalog.by_id(*id).cloned()));
    for child in children.iter().filter(|child| child.family.partition.is_none()) {
        keep_local(pending, child, &columns, &checks);
    }
}

/// Merges an ancestor's new column or CHECK with the one that the child table `heir` has already. Returns a notice for
/// each parent from which it inherits the definition once more.
///
/// `before` is the catalog before the change, and `changed` has the ids of the ancestor and of its descendants.
pub fn merge(
    pending: &mut PendingDdl,
    before: &CatalogSnapshot,
    changed: &[u32],
    operation: &AlterAction,
    heir: &Table,
) -> Vec<SqlError> {
    let has_check = |table: &Table, name: &str| table.checks.iter().any(|check| check.name == name);
    let (name, is_column) = match operation {
        AlterAction::AddColumn { column, .. } => (column.name.clone(), true),
        AlterAction::AddConstraint { constraint: Constraint::Check(check), .. } if !check.no_inherit => {
            let versions = changed.first().and_then(|id| before.by_id(*id).zip(pending.catalog.by_id(*id)));
            let new = versions.and_then(|(old, now)| now.checks.iter().find(|check| !has_check(old, &check.name)));
            let Some(new) = new else { return Vec::new() };
            (new.name.clone(), false)
        }
        _ => return Vec::new(),
    };

    let had = |id: u32| {
        before
            .by_id(id)
            .is_some_and(|old| if is_column { old.position(&name).is_some() } else { has_check(old, &name) })
    };

    let (inherited, message) = if is_column {
        (
            before.parents_with_column(heir, &name),
            format!("merging definition of column \"{name}\" for child \"{}\"", heir.name),
        )
    } else {
        (before.parents_with_check(heir, &name), format!("merging constraint \"{name}\" with inherited definition"))
    };

    if had(heir.id) && inherited == 0 {
        let names = std::slice::from_ref(&name);
        if is_column {
            keep_local(pending, heir, names, &[]);
        } else {
            keep_local(pending, heir, &[], names);
        }
    }

    let sources = heir.family.parents.iter().filter(|id| changed.contains(id) && !had(**id));
    let merges = sources.skip(usize::from(!had(heir.id)));
    merges.map(|_| report::notice(message.clone())).collect()
}

/// If ADD CONSTRAINT repeats a CHECK that the table only inherits, marks that as locally defined too, and returns the
/// notice. Fails with 42710 or 42P17 if the two differ.
pub fn merge_local(pending: &mut PendingDdl, table: &Table, operation: &AlterAction) -> SqlResult<Option<SqlError>> {
    let AlterAction::AddConstraint { constraint: constraint @ Constraint::Check(check), not_valid } = operation else {
        return Ok(None);
    };
    let Some(existing) = table.checks.iter().find(|candidate| Some(&candidate.name) == check.name.as_ref()) else {
        return Ok(None);
    };

    if table.family.partition.is_some()
        || pending.catalog.parents_with_check(table, &existing.name) == 0
        || table.annotation(AnnotationKind::LocalCheck, existing.id).is_some()
    {
        return Ok(None);
    }

    let parents = Vec::from_iter(table.family.parents.iter().filter_map(|id| pending.catalog.by_id(*id)).cloned());
    super::inherited_constraints::check_declared(pending, table, &parents, std::slice::from_ref(constraint))?;
    let name = &existing.name;
    if check.enforced && !existing.enforced && !table.family.children.is_empty() {
        return Err(SqlError::unsupported("enforcing an inherited CHECK constraint in a table with children"));
    }
    if existing.enforced && existing.not_valid && check.enforced && !not_valid {
        let message =
            format!("constraint \"{name}\" conflicts with NOT VALID constraint on relation \"{}\"", table.name);
        return Err(SqlError::new(SqlState("42P17"), message));
    }

    keep_local(pending, table, &[], std::slice::from_ref(name));
    Ok(Some(report::notice(format!("merging constraint \"{name}\" with inherited definition"))))
}

/// Fails with 42P16 for a NO INHERIT check of a partitioned table, and with 0A000 for such a NOT NULL constraint.
pub fn check_all_inherited(table: &TableDescriptor) -> SqlResult<()> {
    if table.not_nulls().any(|constraint| constraint.no_inherit) {
        return Err(crate::constraint::not_null::partitioned_no_inherit_error());
    }
    if table.checks.iter().any(|check| check.no_inherit) {
        let message = format!("cannot add NO INHERIT constraint to partitioned table \"{}\"", table.name);
        return Err(invalid_definition_error(message));
    }
    Ok(())
}
