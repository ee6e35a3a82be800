//! CREATE, ALTER and COMMENT ON EXTENSION (PostgreSQL manual, 38.17).
//!
//! An extension's script creates its objects like ordinary statements. Each member records its extension, and can only
//! be dropped together with it.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Object, ObjectDescriptor,
    access::{Securable, all_privileges},
    acl, analyzer_catalog,
    descriptor::PUBLIC_SCHEMA,
    error::{Severity, SqlError, SqlResult, SqlState},
    protection::Protection,
};
use pg::{
    ObjectKind,
    extensions::{CreateExtension, Extension, Statement},
};

use super::PendingDdl;
use crate::gateway::Gateway;

/// The name of the extension that is preinstalled in every database.
const LANGUAGE: &str = "plpgsql";

/// Runs CREATE, ALTER or COMMENT ON EXTENSION, adding its catalog changes to `pending`. Returns notices for the client.
pub async fn run(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    statement: Statement,
    facts: &pg::SessionSnapshot,
) -> SqlResult<Vec<SqlError>> {
    match statement {
        Statement::Create(create) => self::create(gateway, pending, &create, facts).await,
        Statement::Drop { .. } => Err(SqlError::internal("DROP EXTENSION is a request to drop")),
        Statement::Update { name, version } => {
            let (_, known) = resolve(&pending.catalog, &name)?;
            check_version(known, version.as_deref())?;
            let message = format!("version \"{}\" of extension \"{name}\" is already installed", known.version);
            Ok(vec![notice(SqlState::SUCCESS, message)])
        }
        // Old dumps contain COMMENT ON EXTENSION plpgsql. Accept and ignore it.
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

/// Looks up an installed extension. Fails with 42704 if there is none of that name, and 42501 unless the user owns it.
pub(super) fn resolve(catalog: &CatalogSnapshot, name: &str) -> SqlResult<(Object, &'static Extension)> {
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

/// Returns the schema for a new extension's members. Fails with 3F000 if there is none.
fn schema_for(
    catalog: &catalog::CatalogSnapshot,
    create: &CreateExtension,
    facts: &pg::SessionSnapshot,
) -> SqlResult<String> {
    let missing = |message: &str| SqlError::new(SqlState::INVALID_SCHEMA_NAME, message);
    match &create.schema {
        Some(schema) if !catalog.has_schema(schema) => Err(missing(&format!("schema \"{schema}\" does not exist"))),
        Some(schema) => Ok(schema.clone()),
        None => facts.schemas.first().cloned().ok_or_else(|| missing("no schema has been selected to create in")),
    }
}

async fn create(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    create: &CreateExtension,
    facts: &pg::SessionSnapshot,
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
    // Check the user's CREATE privilege on the schema here. The usual check of new objects does not cover an
    // extension's, because they belong to `postgres`.
    if schema != PUBLIC_SCHEMA {
        pending.catalog.check(&pending.catalog.securable_schema(&schema)?, acl::CREATE)?;
    }
    let statements = extension.statements()?;
    let id = gateway.new_ids(1 + statements.len() as u32).await?;
    let mut names = Arc::unwrap_or_clone(analyzer_catalog::for_definition(
        &Vec::from_iter(statements.iter().map(pg::ParsedStatement::text)).join(";"),
        &pending.catalog,
    )?);
    let facts = pg::SessionSnapshot { schemas: vec![schema.clone()], ..facts.clone() };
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
        is_bound: false,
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
