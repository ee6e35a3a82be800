//! CREATE, ALTER, DROP and COMMENT ON EXTENSION (PostgreSQL 38.17).
//!
//! The objects of an extension are made by its script, as a user would make them, and know the extension that they came with: they go
//! with it, and not without it.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Object, ObjectDescriptor, Table,
    access::{Securable, all_privileges},
    acl,
    descriptor::{PUBLIC_SCHEMA, SpecialIndex},
    error::{Severity, SqlError, SqlResult, SqlState},
    name::quoted,
    names,
    protection::Protection,
};
use pg::{
    ObjectKind,
    extensions::{Create, Extension, Statement},
};

use super::{Pending, constraint, foreign_key, object};
use crate::gateway::Gateway;

/// The extension that every database has.
const LANGUAGE: &str = "plpgsql";

/// Runs such a statement in `pending`; its notices.
pub async fn run(
    gateway: &Gateway,
    pending: &mut Pending,
    statement: Statement,
    facts: &pg::Facts,
) -> SqlResult<Vec<SqlError>> {
    match statement {
        Statement::Create(create) => self::create(gateway, pending, &create, facts).await,
        Statement::Drop { names, if_exists, cascade } => {
            drop(gateway, pending, (&names, if_exists, cascade), facts).await
        }
        Statement::Update { name, version } => {
            let (_, known) = resolve(&pending.catalog, &name)?;
            check_version(known, version.as_deref())?;
            let message = format!("version \"{}\" of extension \"{name}\" is already installed", known.version);
            Ok(vec![notice(SqlState::SUCCESS, message)])
        }
        // Old dumps say it of what every database has.
        Statement::Comment { name, .. } if name == LANGUAGE => Ok(Vec::new()),
        Statement::Comment { name, text } => {
            let (object, _) = resolve(&pending.catalog, &name)?;
            let others = vec![text.unwrap_or_default()];
            pending.put_object(Arc::new(ObjectDescriptor { others, version: object.version + 1, ..(*object).clone() }));
            Ok(Vec::new())
        }
    }
}

fn notice(state: SqlState, message: String) -> SqlError {
    SqlError::notice(Severity::Notice, state, message)
}

/// An installed extension; 42704 when there is none of that name, 42501 unless the user owns it.
fn resolve(catalog: &CatalogSnapshot, name: &str) -> SqlResult<(Object, &'static Extension)> {
    if name == LANGUAGE {
        return Err(SqlError::unsupported(format!("a change of the extension {LANGUAGE}")));
    }
    let found = catalog.of_kind(pg::ObjectKind::Extension).find(|known| known.name == name).cloned();
    let found = found.and_then(|object| Some((object, pg::extensions::named(name)?)));
    let missing = || SqlError::new(SqlState::UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist"));
    let (object, known) = found.ok_or_else(missing)?;
    Securable::object(&object).iter().try_for_each(|extension| catalog.check_owner(extension))?;
    Ok((object, known))
}

fn check_version(extension: &Extension, version: Option<&str>) -> SqlResult<()> {
    match version.filter(|version| *version != extension.version) {
        Some(version) => {
            let name = extension.name;
            let message =
                format!("extension \"{name}\" has no installation script nor update path for version \"{version}\"");
            Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message))
        }
        None => Ok(()),
    }
}

/// Where a new extension's members go. 3F000 when that schema is missing.
fn schema_for(catalog: &catalog::CatalogSnapshot, create: &Create, facts: &pg::Facts) -> SqlResult<String> {
    let missing = |message: &str| SqlError::new(SqlState::INVALID_SCHEMA_NAME, message);
    match &create.schema {
        Some(schema) if !catalog.has_schema(schema) => Err(missing(&format!("schema \"{schema}\" does not exist"))),
        Some(schema) => Ok(schema.clone()),
        None => facts.schemas.first().cloned().ok_or_else(|| missing("no schema has been selected to create in")),
    }
}

async fn create(
    gateway: &Gateway,
    pending: &mut Pending,
    create: &Create,
    facts: &pg::Facts,
) -> SqlResult<Vec<SqlError>> {
    let name = &create.name;
    if name == LANGUAGE || pending.catalog.of_kind(pg::ObjectKind::Extension).any(|known| known.name == *name) {
        let message = format!("extension \"{name}\" already exists");
        return match create.if_not_exists {
            true => Ok(vec![notice(SqlState::DUPLICATE_OBJECT, format!("{message}, skipping"))]),
            false => Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message)),
        };
    }
    let schema = schema_for(&pending.catalog, create, facts)?;
    let Some(extension) = pg::extensions::named(name) else {
        let known: Vec<&str> = pg::extensions::ALL.iter().map(|known| known.name).collect();
        let message = format!("extension \"{name}\" is not available");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_detail(format!("FlareDB has the extensions {LANGUAGE}, {}.", known.join(", "))));
    };
    check_version(extension, create.version.as_deref())?;
    // The members belong to `postgres`, and no other check sees their schema.
    if schema != PUBLIC_SCHEMA {
        pending.catalog.check(&pending.catalog.securable_schema(&schema)?, acl::CREATE)?;
    }
    let statements = extension.statements()?;
    let id = gateway.new_ids(1 + statements.len() as u32).await?;
    let mut names = Arc::unwrap_or_clone(names::for_definition(
        &Vec::from_iter(statements.iter().map(pg::Parsed::text)).join(";"),
        &pending.catalog,
    )?);
    let facts = pg::Facts { schemas: vec![schema.clone()], ..facts.clone() };
    let new = |id, kind, name: &str| ObjectDescriptor {
        id,
        kind,
        schema: schema.clone(),
        name: name.to_owned(),
        version: 1,
        statements: Vec::new(),
        path: facts.schemas.clone(),
        tables: Vec::new(),
        objects: Vec::new(),
        others: Vec::new(),
        rule_of: None,
        extension: None,
    };
    let mut made = vec![ObjectDescriptor {
        statements: vec![format!("CREATE EXTENSION \"{name}\"")],
        others: vec![extension.comment.to_owned()],
        ..new(id, ObjectKind::Extension, name)
    }];
    for (member, statement) in (id + 1..).zip(&statements) {
        let defined = names.define(statement, member, &facts)?.made;
        let object = defined.ok_or_else(|| SqlError::internal(format!("{name} makes nothing of a statement")))?;
        made.push(ObjectDescriptor {
            statements: vec![statement.text().to_owned()],
            objects: object.objects,
            others: object.others,
            extension: Some(id),
            ..new(member, object.kind, &object.name)
        });
    }
    let views =
        Vec::from_iter(made.iter().filter(|object| object.kind == ObjectKind::View).filter_map(Securable::object));
    made.into_iter().for_each(|object| pending.put_object(Arc::new(object)));
    for view in views {
        let initial = view.initial_protection();
        let granted = [(initial.owner, all_privileges(view.class)), (acl::PUBLIC, acl::SELECT)];
        pending.protect(&view, Protection { acl: Some(acl::Acl::of(initial.owner, &granted)), ..initial });
    }
    Ok(Vec::new())
}

/// DROP EXTENSION, by statements that drop its members one after the other.
async fn drop(
    gateway: &Gateway,
    pending: &mut Pending,
    (names, if_exists, cascade): (&[String], bool, bool),
    facts: &pg::Facts,
) -> SqlResult<Vec<SqlError>> {
    let mut notices = Vec::new();
    for name in names {
        let extension = match resolve(&pending.catalog, name) {
            Ok((extension, _)) => extension,
            Err(error) if if_exists && error.sqlstate == SqlState::UNDEFINED_OBJECT => {
                notices.push(notice(SqlState::SUCCESS, format!("{}, skipping", error.message)));
                continue;
            }
            Err(error) => return Err(error),
        };
        let members: Vec<Object> =
            pending.catalog.objects().filter(|known| known.extension == Some(extension.id)).cloned().collect();
        check_columns(&pending.catalog, &members, (name, cascade))?;
        for member in &members {
            pending.put_object(Arc::new(ObjectDescriptor { extension: None, ..(**member).clone() }));
            // The extension's owner drops the members.
            let own = Protection { owner: pending.catalog.user(), ..Protection::default() };
            Securable::object(member).iter().for_each(|member| pending.protect(member, own.clone()));
        }
        for member in members.iter().rev() {
            notices.extend(drop_indexes(pending, member, (name, cascade))?);
            let statement = format!("{}{}", dropping(member, pending)?, if cascade { " CASCADE" } else { "" });
            // The statement names the extension's types without their schema.
            let facts = pg::Facts { schemas: member.path.clone(), ..facts.clone() };
            let gone = Box::pin(object::define(gateway, pending, &statement, &facts)).await;
            notices.extend(gone.map_err(|error| match error.sqlstate {
                SqlState::DEPENDENT_OBJECTS_STILL_EXIST => {
                    error.with_message(format!("cannot drop extension {name} because other objects depend on it"))
                }
                _ => error,
            })?);
        }
        pending.drop_object(extension.id);
    }
    Ok(notices)
}

/// Refuses to drop an extension whose types have columns: 2BP01, and 0A000 with CASCADE.
fn check_columns(catalog: &CatalogSnapshot, members: &[Object], (extension, cascade): (&str, bool)) -> SqlResult<()> {
    let mut lines = Vec::new();
    for table in catalog.tables() {
        for (_, column) in table.visible() {
            let of = column.column_type.pg_type;
            if members.iter().any(|member| pg::oids::object_of(of.oid()) == Some(member.id)) {
                lines.push((
                    format!("column {} of table {}", column.name, table.name),
                    format!("type {}", of.sql_name()),
                ));
            }
        }
    }
    match lines.first() {
        None => Ok(()),
        Some((column, _)) if cascade => Err(SqlError::unsupported(format!("CASCADE to {column}"))),
        Some(_) => Err(constraint::depended_on(&format!("extension {extension}"), &lines)),
    }
}

/// Drops indexes that have an operator class. 2BP01 when they may not go.
fn drop_indexes(
    pending: &mut Pending,
    class: &ObjectDescriptor,
    (extension, cascade): (&str, bool),
) -> SqlResult<Vec<SqlError>> {
    let uses = |index: &SpecialIndex| {
        let name = format!("{}.{}", quoted(&class.schema), quoted(&class.name));
        let mut words = index.definition.split([' ', ',', ')']);
        class.kind == ObjectKind::OperatorClass && words.any(|word| word == name)
    };
    let on = || format!("operator class {} for access method {}", class.name, method_of(class));
    let using = |table: &&Table| table.special_indexes.iter().any(uses);
    let tables: Vec<Table> = pending.catalog.tables().filter(using).cloned().collect();
    let used = tables.iter().flat_map(|table| table.special_indexes.iter().filter(|index| uses(index)));
    let lines: Vec<_> = used.map(|index| (format!("index {}", index.name), on())).collect();
    if !lines.is_empty() && !cascade {
        return Err(constraint::depended_on(&format!("extension {extension}"), &lines));
    }
    for table in tables {
        let mut new = foreign_key::next(&table);
        super::special_index::remove(pending, &mut new, uses);
        pending.put(Arc::new(new));
    }
    Ok(constraint::cascades(&lines))
}

/// The access method of an operator class.
pub(super) fn method_of(class: &ObjectDescriptor) -> &str {
    let text = class.statements.first().map_or("", String::as_str);
    text.split_once(" USING ").and_then(|(_, rest)| rest.split_whitespace().next()).unwrap_or_default()
}

/// The statement that drops an object.
fn dropping(object: &ObjectDescriptor, pending: &Pending) -> SqlResult<String> {
    let schema = quoted(&object.schema);
    if object.kind == ObjectKind::OperatorClass {
        return Ok(format!("DROP OPERATOR FAMILY {schema}.{} USING {}", object.name, method_of(object)));
    }
    if object.kind == ObjectKind::Type {
        return Ok(format!("DROP TYPE {schema}.{}", object.name));
    }
    let signature = names::about(object.id, &pending.catalog)?.signature(object.id).unwrap_or_default();
    // The second word of CREATE FUNCTION, CREATE AGGREGATE or CREATE OPERATOR.
    let kind = object.statements.first().and_then(|text| text.split_whitespace().nth(1));
    let kind = kind.filter(|kind| matches!(*kind, "AGGREGATE" | "OPERATOR")).unwrap_or("FUNCTION");
    Ok(format!("DROP {kind} {schema}.{signature}"))
}
