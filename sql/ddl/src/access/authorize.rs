//! Whether the user may change the objects that a statement names. Pure logic, without I/O.
//!
//! Privileges on tables are checked before locking, so that an unprivileged user cannot block a table, and again after
//! locking. An unknown name passes here, and the statement itself reports it. [`super::owner::settle`] checks the
//! CREATE privilege afterwards.

use analyzer::ddl::{AlterAction, AlterTable, ColumnAction, Constraint, DatabaseStatement, Ddl, Truncate, TypeName};
use catalog::{
    CatalogSnapshot, Entity, Table, TableDescriptor,
    access::{Class, Securable, denied},
    error::SqlResult,
    name::RelationName,
    role::acl,
};
use pg::{
    ObjectKind,
    binding::TextKind,
    catalog::{Aggregate, Catalog, Definition, Function, PG_TYPE, Rule, Trigger},
};

use crate::{locks, table::alter_table, type_name};

/// Looks up a table, an index or a sequence by name; `class` says which of these. Returns `None` if there is none.
fn find_relation(
    catalog: &CatalogSnapshot,
    class: Class,
    RelationName { schema, name }: &RelationName,
) -> Option<Securable> {
    match class {
        Class::Index => catalog.table_of_index(schema.as_deref(), name).map(|table| Securable::index(table, name)),
        Class::Sequence => {
            catalog.resolve_sequence(schema.as_deref(), name).ok().map(|sequence| Securable::sequence(sequence))
        }
        _ => catalog.resolve(schema.as_deref(), name).ok().map(|table| Securable::table(table)),
    }
}

/// Checks that the user owns the named table, index or sequence.
pub fn owner(catalog: &CatalogSnapshot, class: Class, name: &RelationName) -> SqlResult<()> {
    find_relation(catalog, class, name).map_or(Ok(()), |found| catalog.check_owner(&found))
}

/// Checks the privileges for a DDL statement about tables, indexes or sequences.
pub fn statement(catalog: &CatalogSnapshot, statement: &Ddl) -> SqlResult<()> {
    match statement {
        Ddl::CreateTable(create) => {
            for parent in &create.parents {
                owner(catalog, Class::Table, parent)?;
            }
            for name in create.columns.iter().flat_map(|column| &column.type_name) {
                check_type_usage(catalog, name)?;
            }
            if let Some(name) = &create.of_type {
                check_type_usage(catalog, &named_type(name))?;
            }
            check_references_privilege(catalog, &create.constraints)
        }
        Ddl::CreateIndex(create) => owner(catalog, Class::Table, &create.table),
        Ddl::Truncate(truncation) => authorize_truncate(catalog, truncation, statement),
        Ddl::AlterTable(alter) => authorize_alter_relation(catalog, alter),
        Ddl::AlterSequence(alter) => owner(catalog, Class::Sequence, &alter.name),
        Ddl::CreateSequence(_) | Ddl::RebuildKeys(_) => Ok(()),
    }
}

fn tables_to_lock<'a>(catalog: &'a CatalogSnapshot, statement: &Ddl) -> impl Iterator<Item = &'a Table> + use<'a> {
    locks::of(statement, catalog).into_iter().filter_map(|(id, _)| catalog.by_id(id))
}

/// Checks the TRUNCATE privilege on the named tables and those added by CASCADE. Their partitions and children need
/// none.
fn authorize_truncate(catalog: &CatalogSnapshot, truncate: &Truncate, statement: &Ddl) -> SqlResult<()> {
    let tables: Vec<&Table> = truncate.tables.iter().filter_map(|target| catalog.relation(&target.name).ok()).collect();
    let below: Vec<u32> = tables.iter().flat_map(|table| catalog.descendants(table.id)).map(|table| table.id).collect();

    for table in tables.into_iter().chain(tables_to_lock(catalog, statement).filter(|table| !below.contains(&table.id)))
    {
        catalog.check_columns(table, &[], acl::TRUNCATE)?;
        if truncate.restart_identity {
            for sequence in catalog.owned_sequences(table.id) {
                catalog.check_owner(&Securable::sequence(sequence))?;
            }
        }
    }
    Ok(())
}

/// Checks that the user owns each relation that an ALTER TABLE affects: the named one, its descendants if the change
/// recurses, and the second table of ATTACH PARTITION, INHERIT and the like.
fn authorize_alter_relation(catalog: &CatalogSnapshot, alter: &AlterTable) -> SqlResult<()> {
    let Ok(relation) = catalog.securable_relation(&alter.name.pair()) else { return Ok(()) };
    catalog.check_owner(&relation)?;

    let recurses = !alter.only && alter.actions.iter().any(AlterAction::recurses);
    if recurses && let Some(table) = alter_table::table(catalog, alter) {
        for member in catalog.descendants(table.id) {
            catalog.check_owner(&Securable::table(member))?;
        }
    }

    for action in &alter.actions {
        check_references_privilege(catalog, action.constraints())?;
        match action {
            AlterAction::AddColumn { column, .. } => {
                column.type_name.iter().try_for_each(|name| check_type_usage(catalog, name))?
            }
            AlterAction::AlterColumn(_, ColumnAction::SetType { type_name, .. }) => {
                check_type_usage(catalog, type_name)?
            }
            AlterAction::OfType(Some(name)) => check_type_usage(catalog, &named_type(name))?,
            AlterAction::AttachIndex(other) => owner(catalog, Class::Index, other)?,
            _ => action.relative().map_or(Ok(()), |other| owner(catalog, Class::Table, other))?,
        }
    }
    Ok(())
}

fn named_type(name: &RelationName) -> TypeName {
    TypeName::Named { name: name.clone(), modifiers: Vec::new(), is_array: false }
}

fn check_type_usage(catalog: &CatalogSnapshot, name: &TypeName) -> SqlResult<()> {
    let found =
        type_name::resolve(name, catalog).ok().and_then(|column_type| catalog.securable(column_type.pg_type.oid()));
    let Some(found) = found.filter(|found| found.class == Class::Type) else { return Ok(()) };
    if matches!(name, TypeName::Named { .. }) {
        catalog.check_schema_usage(&found)?;
    }
    catalog.check(&found, acl::USAGE)
}

/// Fails with 42501 if the relation `oid` belongs to `pg_cron` and the user is no superuser. The extension's functions write
/// its tables as a superuser, so the triggers that such a write fires, also through a foreign key, would run as one.
fn check_cron_table(catalog: &CatalogSnapshot, oid: u32) -> SqlResult<()> {
    let is_member = || catalog.cron_members().iter().any(|(id, _)| *id == oid);
    if !catalog.is_superuser() && is_member() {
        return Err(denied("must be superuser to create a trigger on a table of pg_cron, or a foreign key to it"));
    }
    Ok(())
}

fn check_references_privilege(catalog: &CatalogSnapshot, constraints: &[Constraint]) -> SqlResult<()> {
    constraints.iter().filter_map(Constraint::foreign_key).try_for_each(|key| {
        let Ok(parent) = catalog.relation(&key.parent) else { return Ok(()) };
        check_cron_table(catalog, parent.id)?;
        let positions: Vec<usize> = key.referenced.iter().filter_map(|name| parent.position(name)).collect();
        catalog.check_columns(parent, if positions.is_empty() { &parent.key } else { &positions }, acl::REFERENCES)
    })
}

/// Checks the privileges for a statement about a database.
pub fn database(catalog: &CatalogSnapshot, statement: &DatabaseStatement) -> SqlResult<()> {
    let (name, creates) = match statement {
        DatabaseStatement::Create { .. } => (None, Some("create")),
        DatabaseStatement::Rename { name, .. } => (Some(name), Some("rename")),
        DatabaseStatement::Drop { name, .. }
        | DatabaseStatement::Alter { name, .. }
        | DatabaseStatement::RefreshVersion { name }
        | DatabaseStatement::ResumeJobs { name }
        | DatabaseStatement::Comment { name, .. } => (Some(name), None),
    };

    if let Some(database) = name.and_then(|name| catalog.database(name).ok()) {
        catalog.check_owner(&Securable::database(&database))?;
    }

    if let Some(verb) = creates
        && !catalog.roles().may_create_databases(catalog.user())
    {
        return Err(denied(format!("permission denied to {verb} database")));
    }
    Ok(())
}

/// Checks that the user may create an object with this definition, or change an existing one to it.
pub fn definition(catalog: &CatalogSnapshot, definition: &Definition, object: &pg::Object) -> SqlResult<()> {
    if catalog.is_superuser() {
        return Ok(());
    }

    if let Some(old) = catalog.object(definition.id) {
        let holder = catalog.holder(Entity::Object(old))?;
        catalog.check_owner(&holder.ok_or_else(|| denied(format!("must be superuser to change {}", old.name)))?)?;
    }

    // A multirange type, or the shell of an operator, may be in another schema than its object.
    let old = catalog.definition(definition.id);
    let is_old = |namespace: u32| old.iter().flat_map(|old| &old.rows).any(|row| row.qualified_name().0 == namespace);
    for namespace in definition.rows.iter().map(|row| row.qualified_name().0).filter(|namespace| !is_old(*namespace)) {
        if let Some(schema) = Catalog::schema(catalog, namespace).filter(|schema| schema.name != object.schema) {
            catalog.check(&catalog.securable_schema(&schema.name)?, acl::CREATE)?;
        }
    }

    check_referenced_objects(catalog, definition, object)
}

/// Fails with 42501 if only a superuser may define a routine, or if the user may not use its language.
fn check_trusted(catalog: &CatalogSnapshot, function: &Function, aggregate: Option<&Aggregate>) -> SqlResult<()> {
    let has_internal_state = |aggregate: &Aggregate| {
        aggregate.moving.iter().chain([&aggregate.plain]).any(|mode| mode.state_type == pg::oid::INTERNAL)
    };

    let message = match (aggregate, function.language) {
        (Some(aggregate), _) if has_internal_state(aggregate) => "aggregate transition data type cannot be internal",
        (Some(_), _) => return Ok(()),
        _ if function.options.is_leakproof => "only superuser can define a leakproof function",
        _ if function.options.support != 0 => "must be superuser to specify a support function",
        (_, language @ (pg::oids::SQL | pg::oids::PLPGSQL)) => {
            return catalog.securable(language).map_or(Ok(()), |language| catalog.check(&language, acl::USAGE));
        }
        (_, pg::oids::C) => "permission denied for language c",
        _ => "permission denied for language internal",
    };
    Err(denied(message))
}

/// Checks that the user may use the objects that a new or changed object refers to.
fn check_referenced_objects(catalog: &CatalogSnapshot, definition: &Definition, object: &pg::Object) -> SqlResult<()> {
    let id = definition.id;
    let aggregate = definition.first::<Aggregate>().map(|aggregate| &**aggregate);
    let relation = |oid: u32| catalog.securable(oid).ok_or_else(|| denied("permission denied for this relation"));

    match object.kind {
        ObjectKind::Trigger => definition.all::<Trigger>().try_for_each(|trigger| {
            catalog.check(&relation(trigger.relation)?, acl::TRIGGER)?;
            check_cron_table(catalog, trigger.relation)
        })?,
        ObjectKind::Cast => definition.all().try_for_each(|cast| catalog.holder_of_cast(cast).map(drop))?,
        ObjectKind::Statistics if catalog.object(id).is_none() => {
            let mut table = object.tables.iter().take(1).filter_map(|id| catalog.securable(*id));
            table.try_for_each(|table| catalog.check_owner(&table))?;
        }
        ObjectKind::Statistics | ObjectKind::TextSearchConfiguration | ObjectKind::TextSearchDictionary => {}
        ObjectKind::Rule => {
            definition.all::<Rule>().try_for_each(|rule| catalog.check_owner(&relation(rule.relation)?))?
        }
        ObjectKind::OperatorClass | ObjectKind::OperatorFamily => return Ok(()),
        ObjectKind::Function => {
            definition.all().try_for_each(|function| check_trusted(catalog, function, aggregate))?
        }
        ObjectKind::Schema | ObjectKind::View | ObjectKind::Type | ObjectKind::Operator | ObjectKind::Collation => {}
        _ => return Err(denied(format!("must be superuser to create {}", object.name))),
    }

    let tables = object.tables.iter().filter_map(|id| catalog.securable(*id));
    for part in tables.chain(object.objects.iter().filter_map(|id| Securable::object(catalog.object(*id)?))) {
        catalog.check_schema_usage(&part)?;
        match (part.class, object.kind) {
            (Class::Type, _) => catalog.check(&part, acl::USAGE)?,
            (Class::Function, ObjectKind::Trigger | ObjectKind::Operator) => catalog.check(&part, acl::EXECUTE)?,
            (Class::Function, _) if aggregate.is_some() => catalog.check(&part, acl::EXECUTE)?,
            _ => {}
        }
    }
    Ok(())
}

/// Checks that the user has USAGE on each type that an expression (such as a new default) names, and on the schema of
/// each function and operator.
pub fn expression(catalog: &CatalogSnapshot, table: &TableDescriptor, kind: TextKind, bound: &str) -> SqlResult<()> {
    let referenced = pg::aliases::ids(bound).into_iter().filter_map(|id| Securable::object(catalog.object(id)?));
    for part in referenced {
        catalog.check_schema_usage(&part)?;
    }

    if catalog.is_superuser() || catalog.of_kind(ObjectKind::Type).next().is_none() {
        return Ok(());
    }

    let references = catalog.references(table, (kind, bound))?;
    let types = references.into_iter().filter(|address| address.class == PG_TYPE);
    let types = types.filter_map(|address| catalog.object_with(address.oid));
    types
        .filter(|object| object.kind == ObjectKind::Type)
        .filter_map(|object| Securable::object(object))
        .try_for_each(|securable| catalog.check(&securable, acl::USAGE))
}

/// Fails with 42501 unless the table's owner may execute the functions that an index expression calls, directly or
/// through operators. `bound` is the expression with its names resolved.
pub fn index_expression(catalog: &CatalogSnapshot, table: &Table, bound: &str) -> SqlResult<()> {
    let owner = catalog.protection(&Securable::table(table)).owner;
    let referenced = Vec::from_iter(pg::aliases::ids(bound).into_iter().filter_map(|id| catalog.object(id)));
    let operators = referenced.iter().filter(|object| object.kind == ObjectKind::Operator);
    let indirect = operators.flat_map(|operator| &operator.objects).filter_map(|id| catalog.object(*id));

    for object in referenced.iter().copied().chain(indirect).filter(|object| object.kind == ObjectKind::Function) {
        if let Some(function) = Securable::object(object)
            && catalog.held(owner, &function).privileges & acl::EXECUTE == 0
        {
            return Err(function.refusal());
        }
    }
    Ok(())
}
