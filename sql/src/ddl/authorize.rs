//! Whether the user may change the objects that a statement names. PURE.
//!
//! The checks of tables run before their locks are taken, so a stranger cannot block a table. They run again after the locks.
//! An unknown name passes, and the statement reports it. [`super::owner::settle`] checks the privilege CREATE afterwards.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Entity, Table,
    access::{Class, Securable, denied},
    acl,
    error::{SqlError, SqlResult},
    name::{RelationName, folded, quoted},
};
use pg::{DatabaseStatement, Defined, ObjectKind, authority::Authority};
use sqlparser::ast::{
    AlterColumnOperation, AlterTable, AlterTableOperation, ColumnDef, ColumnOption, DataType, ForeignKeyConstraint,
    ObjectName, Statement, TableConstraint, Truncate, TruncateIdentityOption,
};

use super::{Pending, locks};
use crate::{row_engine::RowPlan, statement::type_names};

fn table<'a>(catalog: &'a CatalogSnapshot, name: &ObjectName) -> Option<&'a Table> {
    let name = RelationName::new(name).ok()?;
    catalog.resolve(name.schema.as_deref(), &name.name).ok()
}

/// A table, an index or a sequence, found as the statement about that class finds it.
fn relation(catalog: &CatalogSnapshot, class: Class, name: &ObjectName) -> Option<Securable> {
    let RelationName { schema, name } = RelationName::new(name).ok()?;
    named(catalog, class, &(schema, name))
}

fn named(catalog: &CatalogSnapshot, class: Class, (schema, name): &pg::TableName) -> Option<Securable> {
    match class {
        Class::Index => catalog.table_of_index(schema.as_deref(), name).map(|table| Securable::index(table, name)),
        Class::Sequence => {
            catalog.resolve_sequence(schema.as_deref(), name).ok().map(|found| Securable::sequence(found))
        }
        _ => catalog.resolve(schema.as_deref(), name).ok().map(|table| Securable::table(table)),
    }
}

/// The user must own a table, an index or a sequence.
pub fn owner(catalog: &CatalogSnapshot, class: Class, name: &ObjectName) -> SqlResult<()> {
    relation(catalog, class, name).map_or(Ok(()), |found| catalog.check_owner(&found))
}

/// A statement about tables, indexes and sequences.
pub fn statement(catalog: &CatalogSnapshot, statement: &Statement) -> SqlResult<()> {
    match statement {
        Statement::CreateTable(create) => {
            let mut parents = create.inherits.iter().flatten().chain(&create.partition_of);
            parents.try_for_each(|parent| owner(catalog, Class::Table, parent))?;
            create.columns.iter().try_for_each(|definition| column(catalog, definition))?;
            create.constraints.iter().try_for_each(|definition| constraint(catalog, definition))
        }
        Statement::CreateIndex(create) => owner(catalog, Class::Table, &create.table_name),
        Statement::Truncate(said) => truncate(catalog, said, statement),
        Statement::AlterTable(alter) => alter_table(catalog, alter),
        Statement::AlterIndex { name, .. } => owner(catalog, Class::Index, name),
        // No other statement changes a table today. A new one has to own what it locks.
        _ => locked(catalog, statement).try_for_each(|table| catalog.check_owner(&Securable::table(table))),
    }
}

fn locked<'a>(catalog: &'a CatalogSnapshot, statement: &Statement) -> impl Iterator<Item = &'a Table> + use<'a> {
    locks::of(statement, catalog).into_iter().filter_map(|(id, _)| catalog.by_id(id))
}

/// The named tables and those that follow by CASCADE need TRUNCATE. Partitions and heirs need nothing.
fn truncate(catalog: &CatalogSnapshot, truncate: &Truncate, statement: &Statement) -> SqlResult<()> {
    let named: Vec<&Table> = truncate.table_names.iter().filter_map(|target| table(catalog, &target.name)).collect();
    let below: Vec<u32> = named.iter().flat_map(|table| catalog.descendants(table.id)).map(|table| table.id).collect();
    for table in named.into_iter().chain(locked(catalog, statement).filter(|table| !below.contains(&table.id))) {
        catalog.check_columns(table, &[], acl::TRUNCATE)?;
        let restarts = matches!(truncate.identity, Some(TruncateIdentityOption::Restart));
        let mut restarted =
            catalog.sequences().filter(|known| restarts && known.owner.is_some_and(|linked| linked.table == table.id));
        restarted.try_for_each(|sequence| catalog.check_owner(&Securable::sequence(sequence)))?;
    }
    Ok(())
}

fn alter_table(catalog: &CatalogSnapshot, alter: &AlterTable) -> SqlResult<()> {
    let Some(table) = table(catalog, &alter.name) else { return Ok(()) };
    let members = catalog.descendants(table.id).into_iter().take(if alter.only { 1 } else { usize::MAX });
    members.map(|member| Securable::table(member)).try_for_each(|member| catalog.check_owner(&member))?;
    alter.operations.iter().try_for_each(|operation| match operation {
        AlterTableOperation::AddConstraint { constraint: definition, .. } => constraint(catalog, definition),
        AlterTableOperation::AddColumn { column_def, .. } => column(catalog, column_def),
        AlterTableOperation::AlterColumn { op: AlterColumnOperation::SetDataType { data_type, .. }, .. } => {
            column_type(catalog, data_type)
        }
        _ => Ok(()),
    })
}

fn column_type(catalog: &CatalogSnapshot, data_type: &DataType) -> SqlResult<()> {
    let of_type = type_names::on_path(data_type, catalog).ok().and_then(|known| catalog.securable(known.pg_type.oid()));
    of_type.iter().filter(|found| found.class == Class::Type).try_for_each(|found| catalog.check(found, acl::USAGE))
}

fn column(catalog: &CatalogSnapshot, definition: &ColumnDef) -> SqlResult<()> {
    column_type(catalog, &definition.data_type)?;
    definition.options.iter().try_for_each(|option| match &option.option {
        ColumnOption::ForeignKey(key) => references(catalog, key),
        _ => Ok(()),
    })
}

fn constraint(catalog: &CatalogSnapshot, definition: &TableConstraint) -> SqlResult<()> {
    if let TableConstraint::ForeignKey(key) = definition { references(catalog, key) } else { Ok(()) }
}

fn references(catalog: &CatalogSnapshot, key: &ForeignKeyConstraint) -> SqlResult<()> {
    let Some(parent) = table(catalog, &key.foreign_table) else { return Ok(()) };
    let named: Vec<usize> = key.referred_columns.iter().filter_map(|name| parent.position(&folded(name))).collect();
    catalog.check_columns(parent, if named.is_empty() { &parent.key } else { &named }, acl::REFERENCES)
}

/// ATTACH PARTITION, INHERIT, SET SCHEMA and their kin: the user must own both sides.
pub fn action(catalog: &CatalogSnapshot, action: &pg::TableAction) -> SqlResult<()> {
    let relation =
        |name| [Class::Table, Class::Index, Class::Sequence].into_iter().find_map(|class| named(catalog, class, name));
    [Some(&action.table), action.change.other()]
        .into_iter()
        .flatten()
        .filter_map(relation)
        .try_for_each(|side| catalog.check_owner(&side))
}

/// A statement about a database.
pub fn database(catalog: &CatalogSnapshot, statement: &DatabaseStatement) -> SqlResult<()> {
    let (name, creates) = match statement {
        DatabaseStatement::Create { .. } => (None, Some("create")),
        DatabaseStatement::Rename { name, .. } => (Some(name), Some("rename")),
        DatabaseStatement::Drop { name, .. }
        | DatabaseStatement::Alter { name, .. }
        | DatabaseStatement::Comment { name, .. } => (Some(name), None),
    };
    if let Some(database) = name.and_then(|name| catalog.database(name).ok()) {
        catalog.check_owner(&Securable::database(&database))?;
    }
    match creates.filter(|_| !catalog.roles().may_create_databases(catalog.user())) {
        Some(verb) => Err(denied(format!("permission denied to {verb} database"))),
        None => Ok(()),
    }
}

/// A statement that the crate `pg` has run on `names`, judged by its effects. `id` is that of the new object.
pub fn definition(catalog: &CatalogSnapshot, defined: &Defined, (id, names): (u32, &pg::Names)) -> SqlResult<()> {
    if catalog.is_superuser() {
        return Ok(());
    }
    if let Some(made) = &defined.made {
        return parts(catalog, made, (id, names));
    }
    for object in defined.changed.iter().filter_map(|id| catalog.object(*id)) {
        let holder = catalog.holder(Entity::Object(object))?;
        catalog.check_owner(&holder.ok_or_else(|| denied(format!("must be superuser to change {}", object.name)))?)?;
        names.object(object.id).iter().try_for_each(|now| parts(catalog, now, (object.id, names)))?;
    }
    defined
        .noted_tables
        .iter()
        .filter_map(|id| catalog.securable(pg::oids::oid_of(*id)))
        .try_for_each(|found| catalog.check_owner(&found))
}

/// The user must be allowed to use what a new or changed object is made of.
fn parts(catalog: &CatalogSnapshot, object: &pg::Object, (id, names): (u32, &pg::Names)) -> SqlResult<()> {
    let relation = || {
        names
            .relation_of(id)
            .and_then(|oid| catalog.securable(oid))
            .ok_or_else(|| denied("permission denied for this relation"))
    };
    match object.kind {
        ObjectKind::Trigger => catalog.check(&relation()?, acl::TRIGGER)?,
        ObjectKind::Rule => catalog.check_owner(&relation()?)?,
        ObjectKind::Function => {
            names.check_trusted(id)?;
            names
                .language_of(id)
                .and_then(|oid| catalog.securable(oid))
                .iter()
                .try_for_each(|language| catalog.check(language, acl::USAGE))?;
        }
        ObjectKind::Schema | ObjectKind::View | ObjectKind::Type | ObjectKind::Operator => {}
        _ => return Err(denied(format!("must be superuser to create {}", object.name))),
    }
    let tables = object.tables.iter().filter_map(|id| catalog.securable(pg::oids::oid_of(*id)));
    for part in tables.chain(object.objects.iter().filter_map(|id| Securable::object(catalog.object(*id)?))) {
        catalog.check_schema_usage(&part)?;
        match (part.class, object.kind) {
            (Class::Type, _) => catalog.check(&part, acl::USAGE)?,
            (Class::Function, ObjectKind::Trigger | ObjectKind::Operator) => catalog.check(&part, acl::EXECUTE)?,
            _ => {}
        }
    }
    Ok(())
}

/// A new default or generated column may only call functions that the user could name in a query.
pub fn defaults(before: &CatalogSnapshot, pending: &Pending) -> SqlResult<()> {
    let (now, changed) = (&pending.catalog, pending.tables_since(before).filter(|_| !before.is_superuser()));
    for table in changed.filter(|table| !table.family.callable.is_empty()) {
        let older = || [&table.id].into_iter().chain(&table.family.parents).filter_map(|id| before.by_id(*id));
        let texts = table
            .columns
            .iter()
            .filter(|column| column.sequence.is_none())
            .flat_map(|column| column.default.iter().chain(&column.generated));
        for text in texts.filter(|text| !older().any(|old| old.expressions().any(|known| known == *text))) {
            let sql = format!("SELECT ({text}) FROM {}.{}", quoted(&table.schema), quoted(&table.name));
            let facts =
                pg::Facts { schemas: now.schemas(), user: pg::User::of(Arc::clone(now) as _), ..pg::Facts::default() };
            RowPlan::new(&sql, now, &[], &facts).map_err(SqlError::without_position)?;
        }
    }
    Ok(())
}
