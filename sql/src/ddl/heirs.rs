//! Changes of a table that its partitions, and the tables that inherit from it, follow (PostgreSQL 5.10). PURE.

use datafusion::sql::sqlparser::ast::{AlterColumnOperation, AlterTableOperation, Ident, TableConstraint};

use super::check::{columns_of, parsed};
use crate::{
    catalog::{CatalogSnapshot, Table, TableDescriptor},
    error::{Severity, SqlError, SqlResult, SqlState},
    name::folded,
};

fn refused(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
}

/// 42P16 for a change that a table may only follow: of a column or constraint that it has from a parent.
pub fn check(catalog: &CatalogSnapshot, table: &Table, operation: &AlterTableOperation) -> SqlResult<()> {
    let parents = || table.family.parents.iter().filter_map(|id| catalog.by_id(*id));
    let inherited = |name: &Ident| parents().any(|parent| parent.position(&folded(name)).is_some());
    let not_null = |name: &Ident| {
        let column = |parent: &Table| parent.position(&folded(name)).map(|at| !parent.columns[at].nullable);
        parents().any(|parent| column(parent) == Some(true))
    };
    let key = table.family.partitioned_by.as_deref().and_then(parsed).map(|key| columns_of(&key)).unwrap_or_default();
    let column = |verb: &str, name: &Ident| match folded(name) {
        folded if inherited(name) => Err(refused(format!("cannot {verb} inherited column \"{folded}\""))),
        name if verb != "rename" && key.contains(&name) => Err(refused(format!(
            "cannot {verb} column \"{name}\" because it is part of the partition key of relation \"{}\"",
            table.name
        ))),
        _ => Ok(()),
    };
    let is_inherited = |name: String| {
        parents().flat_map(|parent| &parent.checks).any(|check| check.name == name && !check.no_inherit)
            || table.foreign_keys.iter().any(|key| key.name == name && catalog.inherited_key(table, key).is_some())
    };
    match operation {
        AlterTableOperation::AddColumn { .. } if table.family.partition.is_some() => {
            Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, "cannot add column to a partition"))
        }
        AlterTableOperation::RenameConstraint { old_name, .. } if is_inherited(folded(old_name)) => {
            Err(refused(format!("cannot rename inherited constraint \"{}\"", folded(old_name))))
        }
        AlterTableOperation::DropColumn { column_names, .. } => {
            column_names.iter().try_for_each(|name| column("drop", name))
        }
        AlterTableOperation::RenameColumn { old_column_name, .. } => column("rename", old_column_name),
        AlterTableOperation::AlterColumn { column_name, op: AlterColumnOperation::SetDataType { .. } } => {
            column("alter", column_name)
        }
        AlterTableOperation::AlterColumn { column_name, op: AlterColumnOperation::DropNotNull }
            if not_null(column_name) =>
        {
            Err(refused(format!("column \"{}\" is marked NOT NULL in parent table", folded(column_name))))
        }
        AlterTableOperation::DropConstraint { name, .. } if is_inherited(folded(name)) => {
            let (name, table) = (folded(name), &table.name);
            Err(refused(format!("cannot drop inherited constraint \"{name}\" of relation \"{table}\"")))
        }
        _ => Ok(()),
    }
}

/// 42P16 for ALTER TABLE ONLY with a change that the table's heirs have to follow.
pub fn check_only(table: &TableDescriptor, operation: &AlterTableOperation) -> SqlResult<()> {
    let is_partitioned = table.family.partitioned_by.is_some();
    Err(refused(match operation {
        _ if table.family.children.is_empty() => return Ok(()),
        AlterTableOperation::AddColumn { .. } => "column must be added to child tables too".to_owned(),
        AlterTableOperation::AddConstraint { constraint: TableConstraint::Check(check), .. } if !check.no_inherit => {
            "constraint must be added to child tables too".to_owned()
        }
        AlterTableOperation::AddConstraint { constraint: TableConstraint::ForeignKey(key), .. } if is_partitioned => {
            format!(
                "cannot use ONLY for foreign key on partitioned table \"{}\" referencing relation \"{}\"",
                table.name, key.foreign_table
            )
        }
        AlterTableOperation::RenameColumn { old_column_name: name, .. } => {
            format!("inherited column \"{}\" must be renamed in child tables too", folded(name))
        }
        AlterTableOperation::AlterColumn { column_name: name, op: AlterColumnOperation::SetDataType { .. } } => {
            format!("type of inherited column \"{}\" must be changed in child tables too", folded(name))
        }
        AlterTableOperation::DropColumn { .. } if is_partitioned => {
            "cannot drop column from only the partitioned table when partitions exist".to_owned()
        }
        _ => return Ok(()),
    }))
}

/// What a change of a table is for one that has its columns; `None` when it does not follow. `before` and `now` are the changed table.
pub fn followed(
    operation: &AlterTableOperation,
    (before, now): (&TableDescriptor, &TableDescriptor),
    heir: &TableDescriptor,
) -> SqlResult<Option<AlterTableOperation>> {
    use AlterTableOperation::{
        AddColumn, AddConstraint, AlterColumn, DropColumn, DropConstraint, RenameColumn, RenameConstraint,
        ValidateConstraint,
    };
    let is_partitioned = now.family.partitioned_by.is_some();
    Ok(match operation {
        AddColumn { column_def, .. } => {
            let name = folded(&column_def.name);
            if now.position(&name).is_some_and(|at| now.columns[at].sequence.is_some()) {
                return Err(SqlError::unsupported("ADD COLUMN with a sequence to a table from which others inherit"));
            }
            let type_in = |table: &TableDescriptor| table.position(&name).map(|at| table.columns[at].column_type);
            if type_in(heir).is_some() && type_in(heir) != type_in(now) {
                let message = format!("child table \"{}\" has different type for column \"{name}\"", heir.name);
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
            }
            heir.position(&name).is_none().then(|| operation.clone())
        }
        DropColumn { column_names, .. } => {
            column_names.iter().any(|name| heir.position(&folded(name)).is_some()).then(|| operation.clone())
        }
        AlterColumn { op: AlterColumnOperation::AddGenerated { .. }, .. } => None,
        AddConstraint { constraint: TableConstraint::Check(check), .. } if check.no_inherit => None,
        AlterColumn { .. } | RenameColumn { .. } => Some(operation.clone()),
        AddConstraint { constraint: TableConstraint::Check(check), not_valid } => {
            let is_new = |name: &&String| !before.checks.iter().any(|known| known.name == **name);
            let name = now.checks.iter().map(|check| &check.name).find(is_new);
            let name = name.filter(|name| !heir.checks.iter().any(|known| known.name == **name));
            let mut check = check.clone();
            name.map(|name| {
                check.name = Some(Ident::with_quote('"', name));
                AddConstraint { constraint: TableConstraint::Check(check), not_valid: *not_valid }
            })
        }
        AddConstraint { constraint, not_valid } if is_partitioned => {
            let mut constraint = constraint.clone();
            match &mut constraint {
                TableConstraint::PrimaryKey(key) => key.name = None,
                TableConstraint::Unique(unique) => unique.name = None,
                TableConstraint::ForeignKey(key) => {
                    let Some(new) = now.foreign_keys.last() else { return Ok(None) };
                    let is_like = |table: &TableDescriptor| {
                        table.foreign_keys.iter().filter(|own| own.is_like((table, now), new)).count()
                    };
                    if is_like(heir) >= is_like(now) {
                        return Ok(None);
                    }
                    key.name = (!heir.has_constraint(&new.name)).then(|| Ident::with_quote('"', &new.name));
                }
                _ => {}
            }
            Some(AddConstraint { constraint, not_valid: *not_valid })
        }
        DropConstraint { name, drop_behavior, .. } => own_name(before, &folded(name), heir).map(|name| {
            DropConstraint { if_exists: true, name: Ident::with_quote('"', name), drop_behavior: *drop_behavior }
        }),
        RenameConstraint { old_name, .. }
            if before.checks.iter().any(|check| check.name == folded(old_name) && !check.no_inherit) =>
        {
            Some(operation.clone())
        }
        ValidateConstraint { name } => {
            own_name(before, &folded(name), heir).map(|name| ValidateConstraint { name: Ident::with_quote('"', name) })
        }
        _ => None,
    })
}

/// How a table calls the constraint that it has from the one of this name.
fn own_name(parent: &TableDescriptor, name: &str, heir: &TableDescriptor) -> Option<String> {
    if parent.checks.iter().any(|check| check.name == name && !check.no_inherit) {
        return Some(name.to_owned());
    }
    parent.family.partitioned_by.as_ref()?;
    if parent.primary_key.as_deref() == Some(name) {
        return heir.primary_key.clone();
    }
    if let Some(key) = parent.foreign_keys.iter().find(|key| key.name == name) {
        let alike = heir.foreign_keys.iter().filter(|own| own.is_like((heir, parent), key));
        return alike.min_by_key(|own| own.name != name).map(|own| own.name.clone());
    }
    let index = parent.indexes.iter().find(|index| index.name == name)?;
    heir.indexes.iter().find(|own| own.constraint && own.is_like((heir, parent), index)).map(|own| own.name.clone())
}

/// A notice for a column that a table has already when one comes from its parent.
pub fn merges(operation: &AlterTableOperation, heir: &TableDescriptor) -> Option<SqlError> {
    let AlterTableOperation::AddColumn { column_def, .. } = operation else { return None };
    let name = folded(&column_def.name);
    heir.position(&name)?;
    let message = format!("merging definition of column \"{name}\" for child \"{}\"", heir.name);
    Some(SqlError::notice(Severity::Notice, SqlState::SUCCESS, message))
}
