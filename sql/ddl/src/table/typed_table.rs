//! Typed tables, whose columns are the attributes of a composite type: CREATE TABLE … OF, and ALTER TABLE … OF.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use analyzer::ddl::{AlterAction, ColumnAction, ColumnDefinition, CreateTable, RelationName, TypeName};
use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    access::Securable,
    annotation::{AnnotationKind, WHOLE},
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    table_locks::Mode,
};
use pg::{
    ObjectKind,
    catalog::{Attribute, Relation},
};

use super::alter_table;
use crate::{PendingDdl, constraint::foreign_key, partition::DdlScope, type_name};

/// Returns the oid of a type made by CREATE TYPE … AS. Fails with 42704 if it is unknown, and with 42809 for any other
/// type.
fn resolve_composite_type(name: &RelationName, catalog: &CatalogSnapshot) -> SqlResult<u32> {
    let named_type = TypeName::Named { name: name.clone(), modifiers: Vec::new(), is_array: false };
    let oid = type_name::resolve(&named_type, catalog)?.pg_type.oid();

    if catalog.shared().type_of(oid).is_none_or(|row| row.relation().is_none()) {
        sql_bail!(WRONG_OBJECT_TYPE, "type {name} is not a composite type");
    }
    if catalog.object_with(oid).is_none() {
        return Err(sql_error!(WRONG_OBJECT_TYPE, "type {name} is the row type of another table")
            .with_detail("A typed table must use a stand-alone composite type created with CREATE TYPE."));
    }
    Ok(oid)
}

/// Returns the attributes of the composite type with this object id. Fails with 0A000 if one has a collation of its own.
fn attributes_of(id: u32, catalog: &CatalogSnapshot) -> SqlResult<Vec<Attribute>> {
    let shared = catalog.shared();
    let definition = catalog.definition_of(id)?;
    let attributes = definition.first::<Relation>().map(|fields| fields.columns.clone()).unwrap_or_default();
    if attributes.iter().any(|one| shared.type_of(one.ty).is_some_and(|row| row.collation != one.collation)) {
        return Err(SqlError::unsupported("a typed table whose type has an attribute with COLLATE"));
    }
    Ok(attributes)
}

/// Returns the name, type and type modifier of each attribute of the composite type with this oid.
fn attributes(oid: u32, catalog: &CatalogSnapshot) -> SqlResult<Vec<(String, u32, i32)>> {
    let id = catalog.owner_of(oid).ok_or_else(|| SqlError::internal("a typed table has a built-in type"))?;
    Ok(attributes_of(id, catalog)?.into_iter().map(|one| (one.name, one.ty, one.typmod)).collect())
}

/// Returns `create` with a full definition for each attribute of its type, if it has one. Fails with 42703 or 42701 for
/// the options of an unknown or a repeated column.
pub(crate) fn with_type_columns<'a>(
    create: &'a CreateTable,
    catalog: &CatalogSnapshot,
) -> SqlResult<Cow<'a, CreateTable>> {
    let Some(composite_name) = &create.of_type else { return Ok(Cow::Borrowed(create)) };
    let located = |error: SqlError| {
        if error.sqlstate == SqlState::UNDEFINED_OBJECT { error.at(create.positions.of_type) } else { error }
    };
    let attributes = attributes(resolve_composite_type(composite_name, catalog).map_err(located)?, catalog)?;

    for (at, ColumnDefinition { name, .. }) in create.columns.iter().enumerate() {
        if attributes.iter().all(|(candidate, ..)| candidate != name) {
            sql_bail!(UNDEFINED_COLUMN, "column \"{name}\" does not exist");
        }
        if create.columns[..at].iter().any(|earlier| earlier.name == *name) {
            sql_bail!(DUPLICATE_COLUMN, "column \"{name}\" specified more than once");
        }
    }

    let column = |(name, oid, type_mod): (String, u32, i32)| {
        let options = create.columns.iter().find(|column| column.name == name).cloned().unwrap_or_default();
        ColumnDefinition { name, type_name: Some(TypeName::Resolved(oid, type_mod)), collation: None, ..options }
    };
    Ok(Cow::Owned(CreateTable { columns: attributes.into_iter().map(column).collect(), ..create.clone() }))
}

/// Records that the table is of the type `composite_name`, or of none. Fails like [`set_type`].
pub(crate) fn record_of_type(
    table: &mut TableDescriptor,
    composite_name: Option<&RelationName>,
    catalog: &CatalogSnapshot,
) -> SqlResult<()> {
    let oid = composite_name.map(|composite_name| resolve_composite_type(composite_name, catalog)).transpose()?;
    oid.map_or(Ok(()), |oid| check_columns(table, &attributes(oid, catalog)?))?;
    table.annotate(AnnotationKind::OfType, WHOLE, oid.map(|oid| oid.to_string()));
    Ok(())
}

/// Fails with 42804 unless the table's columns are exactly these attributes.
fn check_columns(table: &TableDescriptor, attributes: &[(String, u32, i32)]) -> SqlResult<()> {
    let mismatch = |message: String| Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
    let mut columns = table.visible().map(|(_, column)| column);
    for (name, oid, type_mod) in attributes {
        let Some(column) = columns.next() else { return mismatch(format!("table is missing column \"{name}\"")) };
        if column.name != *name {
            return mismatch(format!("table has column \"{}\" where type requires \"{name}\"", column.name));
        }
        if (column.column_type.pg_type.oid(), column.column_type.type_mod) != (*oid, *type_mod) {
            return mismatch(format!("table \"{}\" has different type for column \"{name}\"", table.name));
        }
    }
    columns.next().map_or(Ok(()), |extra| mismatch(format!("table has extra column \"{}\"", extra.name)))
}

/// Runs ALTER TABLE … OF, or NOT OF. Fails with 42809 for a child table or a type that is not composite, and with 42804
/// if the columns differ from the attributes.
pub(crate) fn set_type(
    pending: &mut PendingDdl,
    table: &Table,
    composite_name: Option<&RelationName>,
) -> SqlResult<()> {
    match composite_name {
        None if table.family.of_type().is_none() => {
            sql_bail!(WRONG_OBJECT_TYPE, "\"{}\" is not a typed table", table.name);
        }
        Some(_) if !table.family.parents.is_empty() => sql_bail!(WRONG_OBJECT_TYPE, "typed tables cannot inherit"),
        _ => {}
    }

    let mut new = foreign_key::next(table);
    record_of_type(&mut new, composite_name, &pending.catalog)?;
    pending.put(Arc::new(new));
    Ok(())
}

/// Fails with 42809 for a subcommand that would make a typed table differ from its type.
pub(crate) fn check_alterable(catalog: &CatalogSnapshot, table: &Table, action: &AlterAction) -> SqlResult<()> {
    let is_typed = |table: &Table| table.family.of_type().is_some();
    let message = match action {
        AlterAction::Attach(other, ..) if catalog.relation(other).is_ok_and(is_typed) => {
            "cannot attach a typed table as partition"
        }
        _ if !is_typed(table) => return Ok(()),
        AlterAction::AddColumn { .. } => "cannot add column to typed table",
        AlterAction::DropColumn { .. } => "cannot drop column from typed table",
        AlterAction::RenameColumn { .. } => "cannot rename column of typed table",
        AlterAction::AlterColumn(_, ColumnAction::SetType { .. }) => "cannot alter column type of typed table",
        AlterAction::Inherit(_) | AlterAction::NoInherit(_) => "cannot change inheritance of typed table",
        _ => return Ok(()),
    };
    Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
}

/// Returns the tables of the composite type with this object id.
pub(crate) fn tables_of(catalog: &CatalogSnapshot, type_id: u32) -> Vec<Table> {
    let is_typed = |table: &&Table| table.family.of_type().and_then(|oid| catalog.owner_of(oid)) == Some(type_id);
    catalog::dependency::tables_using(catalog, type_id).filter(is_typed).cloned().collect()
}

/// Returns the locks that a change of the attributes of a type needs on its tables and their descendants.
pub(crate) fn locks_for_type_change(catalog: &CatalogSnapshot, type_id: u32) -> Vec<(u32, Mode)> {
    let typed_tables =
        tables_of(catalog, type_id).into_iter().filter(|table| catalog.check_owner(&Securable::table(table)).is_ok());
    typed_tables
        .flat_map(|table| catalog.descendants(table.id))
        .map(|table| (table.id, Mode::AccessExclusive))
        .collect()
}

/// After ALTER TYPE has changed the attributes of `old`, changes the columns of its tables alike. Fails with 2BP01 if
/// there are any and the statement lacks CASCADE.
pub(crate) async fn propagate_type_change(
    scope: DdlScope<'_>,
    pending: &mut PendingDdl,
    before: &CatalogSnapshot,
    old: &catalog::Object,
    cascade: bool,
) -> SqlResult<()> {
    let tables = tables_of(&pending.catalog, old.id);
    if tables.is_empty() {
        return Ok(());
    }
    if !cascade {
        let message = format!("cannot alter type \"{}\" because it is the type of a typed table", old.name);
        return Err(
            SqlError::new(SqlState("2BP01"), message).with_hint("Use ALTER ... CASCADE to alter the typed tables too.")
        );
    }

    let actions = alter_actions_for_diff([before, &pending.catalog], old.id)?;
    for table in tables {
        pending.catalog.check_owner(&Securable::table(&table))?;
        // A table refuses changes of its columns while it has a type.
        let of_type = table.family.of_type().map(|oid| oid.to_string());
        let untyped = with_type(pending, &table, None);
        Box::pin(alter_table::run_subcommands(scope, pending, &untyped, false, &actions)).await?;
        with_type(pending, &table, of_type);
    }
    Ok(())
}

fn with_type(pending: &mut PendingDdl, table: &Table, oid: Option<String>) -> Table {
    let mut new = foreign_key::next(pending.catalog.by_id(table.id).unwrap_or(table));
    new.annotate(AnnotationKind::OfType, WHOLE, oid);
    let new = Arc::new(new);
    pending.put(Arc::clone(&new));
    new
}

/// Returns the subcommands of ALTER TABLE that match the difference between two versions of a composite type.
pub(crate) fn alter_actions_for_diff(versions: [&CatalogSnapshot; 2], type_id: u32) -> SqlResult<Vec<AlterAction>> {
    let [old, new] = versions.map(|catalog| -> SqlResult<BTreeMap<_, _>> {
        Ok(attributes_of(type_id, catalog)?
            .into_iter()
            .map(|attribute| (attribute.number, (attribute.name, attribute.ty, attribute.typmod)))
            .collect())
    });
    let old = old?;
    let new = new?;

    let dropped = old.iter().filter(|(number, _)| !new.contains_key(*number));
    let mut actions = Vec::from_iter(dropped.map(|(_, (name, ..))| AlterAction::DropColumn {
        name: name.clone(),
        if_exists: false,
        cascade: true,
    }));

    for (number, (name, oid, type_mod)) in new {
        let type_name = TypeName::Resolved(oid, type_mod);
        actions.push(match old.get(&number) {
            None => {
                let column = ColumnDefinition { name, type_name: Some(type_name), ..ColumnDefinition::default() };
                AlterAction::AddColumn { column, constraints: Vec::new(), if_not_exists: false }
            }
            Some((was, ..)) if *was != name => AlterAction::RenameColumn { old: was.clone(), new: name },
            Some((_, was, modifier)) if (*was, *modifier) == (oid, type_mod) => continue,
            Some(_) => {
                AlterAction::AlterColumn(name, ColumnAction::SetType { type_name, collation: None, using: None })
            }
        });
    }
    Ok(actions)
}

/// Fails with 0A000 if a statement has changed the attributes of a type so that they differ from the columns of a table
/// of that type.
pub fn check_types(before: &CatalogSnapshot, pending: &PendingDdl) -> SqlResult<()> {
    let types = pending.changes.put_objects.iter().filter(|new| new.kind == ObjectKind::Type);
    let changed = types.filter(|new| before.object(new.id).is_some_and(|old| old != *new));
    let changed = BTreeSet::from_iter(changed.map(|new| new.id));
    if changed.is_empty() {
        return Ok(());
    }

    for table in &Vec::from_iter(changed.iter().flat_map(|id| tables_of(&pending.catalog, *id))) {
        if let Some(oid) = table.family.of_type()
            && check_columns(table, &attributes(oid, &pending.catalog)?).is_err()
        {
            return Err(SqlError::unsupported("a change of the attributes of a typed table's type")
                .with_hint(format!("Run ALTER TABLE {} NOT OF first.", pg::quoted(&table.name))));
        }
    }
    Ok(())
}
