//! CREATE, DROP and ALTER DATABASE (PostgreSQL manual, chapter 23).
//!
//! A database is a catalog object that is visible from all databases. Its built-in schemas exist implicitly and need
//! not be created ([`catalog::database`]).

pub mod database_copy;

use std::sync::Arc;

use analyzer::ddl::{DatabaseStatement, RoleName};
use catalog::{
    CatalogSnapshot, Database, ObjectDescriptor, Roles,
    access::{Securable, roles},
    error::{Severity, SqlError, SqlResult, SqlState},
    role::protection::Protection,
};
use gateway::Gateway;
use pg::{ObjectKind, collation::DatabaseLocale};

use super::PendingDdl;

fn unknown_database_error(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
}

fn check_name_unused(catalog: &CatalogSnapshot, name: &str) -> SqlResult<()> {
    match catalog.database(name) {
        Ok(_) => Err(SqlError::new(SqlState::DUPLICATE_DATABASE, format!("database \"{name}\" already exists"))),
        Err(_) => Ok(()),
    }
}

/// Runs CREATE, ALTER or DROP DATABASE, adding its catalog changes to `pending`. Returns notices for the client. `all`
/// is the catalog of all databases.
pub async fn run(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    statement: &DatabaseStatement,
    all: &CatalogSnapshot,
) -> SqlResult<Vec<SqlError>> {
    match statement {
        DatabaseStatement::Create { name, owner, template, encoding, locale, is_template, connection_limit } => {
            let owner = roles::resolve(&pending.catalog, &owner.clone().map_or(RoleName::Current, RoleName::Named))?;
            pending.catalog.check_can_set_role(owner)?;
            check_name_unused(&pending.catalog, name)?;

            let template = self::template(all, template.as_deref())?;
            let locale = locale.applied_to(all.database_locale(template.id))?;
            check_locale(all, &template, &locale)?;
            let is_utf8 = |name: &String| ["utf8", "utf-8", "unicode", "6"].contains(&name.to_lowercase().as_str());
            if let Some(encoding) = encoding.as_ref().filter(|encoding| !is_utf8(encoding)) {
                return Err(SqlError::unsupported(format!("a database with the encoding {encoding}")));
            }

            let id = gateway.new_ids(1).await?;
            pending.put_object(Arc::new(ObjectDescriptor {
                id,
                kind: ObjectKind::Database,
                schema: String::new(),
                name: name.clone(),
                version: 1,
                statements: ["CREATE DATABASE".to_owned()].into_iter().chain(locale.stored()).collect(),
                path: Vec::new(),
                tables: Vec::new(),
                objects: Vec::new(),
                others: if *is_template { vec![catalog::database::IS_TEMPLATE.to_owned()] } else { Vec::new() },
                rule_of: None,
                properties: None,
                extension: None,
            }));

            pending.protect(
                &Securable::database(&pending.catalog.database(name)?),
                Protection { owner, ..Protection::default() },
            );
            limit_connections(pending, id, *connection_limit);
            Ok(Vec::new())
        }
        DatabaseStatement::Rename { name, to } => rename(pending, name, to).map(|()| Vec::new()),
        DatabaseStatement::Drop { name, if_exists, .. } => match database_to_drop_or_rename(&pending.catalog, name) {
            Ok(database) if database.is_template => {
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, "cannot drop a template database"))
            }
            Ok(database) => {
                crate::replication::subscription::check_none(&all.of_database(database.id), name)?;
                drop(pending, all, database.id);
                Ok(Vec::new())
            }
            Err(error) if *if_exists && error.sqlstate == SqlState::INVALID_CATALOG_NAME => {
                let message = format!("database \"{name}\" does not exist, skipping");
                Ok(vec![SqlError::notice(Severity::Notice, SqlState::SUCCESS, message)])
            }
            Err(error) => Err(error),
        },
        // There is nothing to refresh, because each index records the version of its keys.
        DatabaseStatement::RefreshVersion { name } => {
            let notice = SqlError::notice(Severity::Notice, SqlState::SUCCESS, "version has not changed");
            pending.catalog.database(name).map(|_| vec![notice])
        }
        DatabaseStatement::Comment { name, text } => {
            set_comment(pending, pending.catalog.database(name)?.id, text);
            Ok(Vec::new())
        }
        DatabaseStatement::Alter { name, is_template, connection_limit } => {
            let database = pending.catalog.database(name)?;
            limit_connections(pending, database.id, *connection_limit);
            mark_template(pending, &database, is_template.unwrap_or(database.is_template)).map(|()| Vec::new())
        }
    }
}

fn rename(pending: &mut PendingDdl, name: &str, to: &str) -> SqlResult<()> {
    if pending.catalog.database(name)?.id == pending.catalog.searched().database {
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "current database cannot be renamed"));
    }
    let database = database_to_drop_or_rename(&pending.catalog, name)?;
    check_name_unused(&pending.catalog, to)?;
    let object = pending.catalog.object(database.id).cloned().ok_or_else(|| unknown_database_error(name))?;
    let version = object.version + 1;
    pending.put_object(Arc::new(ObjectDescriptor { name: to.to_owned(), version, ..(*object).clone() }));
    Ok(())
}

/// Sets whether a database is a template. Fails with 0A000 for a change of a built-in database.
fn mark_template(pending: &mut PendingDdl, database: &Database, is_template: bool) -> SqlResult<()> {
    if database.is_template == is_template {
        return Ok(());
    }

    let built_in = || SqlError::unsupported(format!("a change of IS_TEMPLATE of the database {}", database.name));
    let object = pending.catalog.object(database.id).filter(|_| !database.is_fixed()).cloned().ok_or_else(built_in)?;

    let mut new = ObjectDescriptor { version: object.version + 1, ..(*object).clone() };
    new.others.retain(|mark| mark != catalog::database::IS_TEMPLATE);
    if is_template {
        new.others.push(catalog::database::IS_TEMPLATE.to_owned());
    }
    pending.put_object(Arc::new(new));
    Ok(())
}

/// Sets a database's comment. An empty text removes it.
fn set_comment(pending: &mut PendingDdl, database: u32, text: &str) {
    let mut roles = Roles::clone(pending.catalog.roles());
    if roles.database_comments.insert(database, text.to_owned()).unwrap_or_default() != text {
        roles.database_comments.retain(|_, text| !text.is_empty());
        pending.put_roles(roles);
    }
}

fn limit_connections(pending: &mut PendingDdl, database: u32, limit: Option<i32>) {
    let mut roles = Roles::clone(pending.catalog.roles());
    let Some(limit) = limit.filter(|limit| *limit != roles.database_limit(database)) else { return };
    roles.database_limits.insert(database, limit);
    roles.database_limits.retain(|_, limit| *limit >= 0);
    pending.put_roles(roles);
}

/// Returns the template of a new database, by default `template1`. Fails with 3D000 if it does not exist.
pub fn template(catalog: &CatalogSnapshot, name: Option<&str>) -> SqlResult<Database> {
    let name = name.unwrap_or("template1");
    let message = format!("template database \"{name}\" does not exist");
    catalog.database(name).map_err(|_| SqlError::new(SqlState::INVALID_CATALOG_NAME, message))
}

/// Fails with 22023 if a new database would order or compare the texts in its template otherwise than the template.
fn check_locale(all: &CatalogSnapshot, template: &Database, locale: &DatabaseLocale) -> SqlResult<()> {
    let inherited = all.database_locale(template.id);
    if *locale == inherited {
        return Ok(());
    }

    let contents = all.of_database(template.id);
    let is_empty = contents.tables().next().is_none()
        && contents.of_kind(ObjectKind::Type).all(|object| object.extension.is_some());
    if is_empty || locale.collation()? == inherited.collation()? {
        return Ok(());
    }

    let (setting_name, new, old) = match (&locale.of_provider, &inherited.of_provider) {
        (Some(new), Some(old)) if new.provider == old.provider => ("ICU locale", &*new.locale, &*old.locale),
        (None, None) if locale.collate == inherited.collate => ("LC_CTYPE", &*locale.ctype, &*inherited.ctype),
        (None, None) => ("collation", &*locale.collate, &*inherited.collate),
        _ => ("locale provider", locale.provider().name(), inherited.provider().name()),
    };
    let message =
        format!("new {setting_name} ({new}) is incompatible with the {setting_name} of the template database ({old})");
    Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
        .with_hint(format!("Use the same {setting_name} as in the template database, or use template0 as template.")))
}

/// Returns the named database, if it may be dropped or renamed.
fn database_to_drop_or_rename(catalog: &CatalogSnapshot, name: &str) -> SqlResult<Database> {
    let database = catalog.database(name)?;
    if database.id == catalog.searched().database {
        let message = "cannot drop the currently open database";
        return Err(SqlError::new(SqlState::OBJECT_IN_USE, message));
    }
    if database.is_fixed() {
        return Err(SqlError::unsupported(format!("DROP or RENAME of the database {name}")));
    }
    Ok(database)
}

/// Drops a database with all its contents. The caller has made sure that no session uses it.
fn drop(pending: &mut PendingDdl, all: &CatalogSnapshot, database: u32) {
    let database_catalog = all.of_database(database);
    let changes = &mut pending.changes;
    changes.garbage.push(catalog::large_object::storage_id(database));
    for table in database_catalog.tables().filter_map(|table| all.by_id(table.id)) {
        changes.expected.insert(table.id, table.version);
        changes.garbage.push(table.storage_id);
        changes.dropped.push(Arc::clone(table));
    }

    for sequence in database_catalog.sequences() {
        changes.ended_values.push(sequence.value_id);
        changes.dropped_sequences.push(sequence.id);
    }
    for object in database_catalog.objects().filter(|object| object.kind != ObjectKind::Database) {
        changes.expected.insert(object.id, object.version);
        changes.dropped_objects.push(object.id);
    }

    pending.drop_object(database);
    limit_connections(pending, database, Some(-1));
    set_comment(pending, database, "");
    let mut roles = Roles::clone(pending.catalog.roles());
    if roles.defaults.extract_if(.., |default| default.database == Some(database)).count() > 0 {
        pending.put_roles(roles);
    }
}
