//! Changes of a table that its partitions, and the tables that inherit from it, follow (PostgreSQL 5.10). PURE.

use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    annotation::Topic,
    error::{Severity, SqlError, SqlResult, SqlState},
    expression::{columns_of, parsed},
    name::folded,
};
use sqlparser::ast::{
    AlterColumnOperation, AlterTableOperation, ColumnDef, ColumnOption, ColumnOptionDef, DataType, Ident,
    TableConstraint,
};

use super::{Pending, foreign_key};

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
        AlterTableOperation::RenameConstraint { old_name: name, .. }
            if table.checks.iter().any(|check| check.name == folded(name) && !check.no_inherit) =>
        {
            format!("inherited constraint \"{}\" must be renamed in child tables too", folded(name))
        }
        AlterTableOperation::DropColumn { .. } if is_partitioned => {
            "cannot drop column from only the partitioned table when partitions exist".to_owned()
        }
        _ => return Ok(()),
    }))
}

/// What a change of a table is for one that has its columns; `None` when it does not follow. `before` and `now` are the changed table.
pub fn followed(
    catalog: &CatalogSnapshot,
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
        AddColumn { column_def, .. } => inherited_column(catalog, column_def, (before, now), heir)?.map(|column_def| {
            AddColumn { column_keyword: true, if_not_exists: false, column_def, column_position: None }
        }),
        DropColumn { column_names, .. } => {
            let goes = |name: String| {
                let is_local = |at: usize| heir.annotation(Topic::LocalColumn, heir.columns[at].id).is_some();
                catalog.parents_with_column(heir, &name) == 0
                    && heir.position(&name).is_some_and(|at| is_partitioned || !is_local(at))
            };
            column_names.iter().map(folded).any(goes).then(|| operation.clone())
        }
        DropConstraint { name, .. } if !is_partitioned && keeps_check(catalog, heir, &folded(name)) => None,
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
                TableConstraint::PrimaryKey(_) if heir.primary_key.is_some() && key_names(heir).eq(key_names(now)) => {
                    return Ok(None);
                }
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

fn key_names(table: &TableDescriptor) -> impl Iterator<Item = &String> {
    table.key.iter().map(|at| &table.columns[*at].name)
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

/// A new column as an heir gets it; `None` when the heir has one of that name.
fn inherited_column(
    catalog: &CatalogSnapshot,
    said: &ColumnDef,
    (before, now): (&TableDescriptor, &TableDescriptor),
    heir: &TableDescriptor,
) -> SqlResult<Option<ColumnDef>> {
    let name = folded(&said.name);
    let Some(new) = now.position(&name).map(|at| &now.columns[at]) else { return Ok(None) };
    if let Some(at) = heir.position(&name) {
        let message = format!("child table \"{}\" has different type for column \"{name}\"", heir.name);
        return if heir.columns[at].column_type == new.column_type {
            Ok(None)
        } else {
            Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message))
        };
    }
    if new.identity.is_some() {
        return Err(refused("cannot recursively add identity column to table that has child tables".to_owned()));
    }
    let mut column = said.clone();
    let mut checks = Vec::from_iter(now.checks.iter().filter(|check| !before.checks.contains(check)));
    checks.sort_by_key(|check| check.id);
    for (said, check) in
        column.options.iter_mut().filter(|said| matches!(said.option, ColumnOption::Check(_))).zip(checks)
    {
        said.name = Some(Ident::with_quote('"', &check.name));
    }
    column.options.retain(|said| match &said.option {
        ColumnOption::Check(check) => !check.no_inherit,
        ColumnOption::PrimaryKey(_) | ColumnOption::Unique(_) | ColumnOption::ForeignKey(_) => {
            now.family.partitioned_by.is_some()
        }
        ColumnOption::Default(_) => new.sequence.is_none(),
        _ => true,
    });
    // All heirs draw from the parent's sequence.
    let sequence = new.sequence.and_then(|id| catalog.sequence(id));
    let drawn =
        sequence.map(|from| format!("{}.{}", pg::quoted(&from.schema), pg::quoted(&from.name)).replace('\'', "''"));
    let default = drawn.and_then(|name| parsed(&format!("nextval('{name}'::regclass)"))).map(ColumnOption::Default);
    if default.is_some() {
        column.data_type = DataType::Custom(vec![Ident::new(new.column_type.pg_type.row().name)].into(), Vec::new());
    }
    let options = default.into_iter().chain((!new.nullable).then_some(ColumnOption::NotNull));
    column.options.extend(options.map(|option| ColumnOptionDef { name: None, option }));
    Ok(Some(column))
}

/// A table defines a check itself, or has it from another parent.
fn keeps_check(catalog: &CatalogSnapshot, heir: &TableDescriptor, name: &str) -> bool {
    let own = heir.checks.iter().find(|check| check.name == name);
    catalog.parents_with_check(heir, name) > 0
        || own.is_some_and(|own| heir.annotation(Topic::LocalCheck, own.id).is_some())
}

/// Notes that a table defines these columns and checks itself. Returns its new descriptor.
pub fn keep_local(pending: &mut Pending, table: &Table, columns: &[String], checks: &[String]) -> Table {
    let columns =
        table.columns.iter().filter(|own| columns.contains(&own.name)).map(|own| (Topic::LocalColumn, own.id));
    let checks = table.checks.iter().filter(|own| checks.contains(&own.name)).map(|own| (Topic::LocalCheck, own.id));
    let mut new = foreign_key::next(table);
    columns
        .chain(checks)
        .filter(|_| table.family.partition.is_none())
        .for_each(|(topic, id)| new.annotate(topic, id, Some(String::new())));
    let new = Table::new(new);
    pending.put(Table::clone(&new));
    new
}

/// The children of a table define a column or a check themselves, once ALTER TABLE ONLY drops it.
pub fn leave_to_children(pending: &mut Pending, table: &Table, operation: &AlterTableOperation) {
    let (columns, checks) = match operation {
        AlterTableOperation::DropColumn { column_names, .. } => (column_names.iter().map(folded).collect(), Vec::new()),
        AlterTableOperation::DropConstraint { name, .. } => (Vec::new(), vec![folded(name)]),
        _ => return,
    };
    let children = Vec::from_iter(table.family.children.iter().filter_map(|id| pending.catalog.by_id(*id).cloned()));
    for child in children.iter().filter(|child| child.family.partition.is_none()) {
        keep_local(pending, child, &columns, &checks);
    }
}

/// An heir defines a column or a check itself, and now also inherits it. Returns the notice. `before` is the catalog before the change.
pub fn merge(
    pending: &mut Pending,
    before: &CatalogSnapshot,
    operation: &AlterTableOperation,
    heir: &Table,
) -> Option<SqlError> {
    let message = match operation {
        AlterTableOperation::AddColumn { column_def, .. } => {
            let name = folded(&column_def.name);
            heir.position(&name).filter(|_| before.parents_with_column(heir, &name) == 0)?;
            keep_local(pending, heir, std::slice::from_ref(&name), &[]);
            format!("merging definition of column \"{name}\" for child \"{}\"", heir.name)
        }
        AlterTableOperation::AddConstraint { constraint: TableConstraint::Check(check), .. } if !check.no_inherit => {
            let name = folded(check.name.as_ref()?);
            heir.checks.iter().find(|own| own.name == name).filter(|_| before.parents_with_check(heir, &name) == 0)?;
            keep_local(pending, heir, &[], std::slice::from_ref(&name));
            format!("merging constraint \"{name}\" with inherited definition")
        }
        _ => return None,
    };
    Some(SqlError::notice(Severity::Notice, SqlState::SUCCESS, message))
}

/// 42P16 for a NO INHERIT check of a partitioned table.
pub fn check_all_inherited(table: &TableDescriptor) -> SqlResult<()> {
    match table.checks.iter().any(|check| check.no_inherit) {
        true => Err(refused(format!("cannot add NO INHERIT constraint to partitioned table \"{}\"", table.name))),
        false => Ok(()),
    }
}
