//! CREATE, DROP and ALTER DATABASE (PostgreSQL manual, chapter 23).
//!
//! A database's record is visible from all databases. Its built-in schemas exist implicitly and need not be
//! created ([`catalog::database`]).

mod case_rules;
pub mod database_copy;
pub mod job_pause;
pub mod rewind;
pub mod sequences;

use analyzer::ddl::{DatabaseStatement, RoleName};
use catalog::{
    CatalogSnapshot, Database, Roles,
    access::{Securable, roles},
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    role::protection::{Protection, SHARED},
};
use gateway::Gateway;
use pg::{ObjectKind, collation::DatabaseLocale};

use super::PendingDdl;
use crate::report;

fn check_name_unused(catalog: &CatalogSnapshot, name: &str) -> SqlResult<()> {
    match catalog.database(name) {
        Ok(_) => Err(sql_error!(DUPLICATE_DATABASE, "database \"{name}\" already exists")),
        Err(_) => Ok(()),
    }
}

/// Runs CREATE, ALTER or DROP DATABASE, adding its catalog changes to `pending`. Returns notices for the client.
pub async fn run(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    statement: &DatabaseStatement,
) -> SqlResult<Vec<SqlError>> {
    match statement {
        DatabaseStatement::Create {
            name, owner, template, encoding, locale, is_template, connection_limit, ..
        } => {
            let owner = roles::resolve(&pending.catalog, &owner.clone().map_or(RoleName::Current, RoleName::Named))?;
            pending.catalog.check_can_set_role(owner)?;
            check_name_unused(&pending.catalog, name)?;

            let template = self::template(&pending.catalog, template.as_deref())?;
            let session_user = pending.catalog.roles().name_of(pending.catalog.searched().actor.session_user);
            let locale = locale.applied_to(pending.catalog.database_locale(template.id), &session_user)?;
            let contents = gateway.database_catalog(template.id).await?;
            check_locale(&contents, &locale)?;
            let locale = case_rules::choose(gateway, &contents, locale).await?;
            let is_utf8 = |name: &String| ["utf8", "utf-8", "unicode", "6"].contains(&name.to_lowercase().as_str());
            if let Some(encoding) = encoding.as_ref().filter(|encoding| !is_utf8(encoding)) {
                return Err(SqlError::unsupported(format!("a database with the encoding {encoding}")));
            }

            let database = Database {
                id: gateway.new_oids(&pending.catalog, 1).await?,
                name: name.clone(),
                is_template: *is_template,
                connects: true,
                connection_limit: connection_limit.filter(|limit| *limit >= 0),
                comment: None,
                locale: locale.stored().into_iter().collect(),
                large_objects: gateway.new_storage_ids(1).await?,
                ..Database::default()
            };
            pending.protect(&Securable::database(&database), Protection { owner, ..Protection::default() });
            pending.put_database(database);
            Ok(Vec::new())
        }
        DatabaseStatement::Rename { name, to } => rename(pending, name, to).map(|()| Vec::new()),
        DatabaseStatement::Drop { name, if_exists, .. } => match database_to_drop_or_rename(&pending.catalog, name) {
            Ok(database) if database.is_template => {
                Err(sql_error!(WRONG_OBJECT_TYPE, "cannot drop a template database"))
            }
            Ok(database) => {
                let contents = gateway.catalog_for_drop(database.id).await?;
                crate::replication::subscription::check_none(&contents, name)?;
                drop(pending, &database, &contents);
                Ok(Vec::new())
            }
            Err(error) if *if_exists && error.sqlstate == SqlState::INVALID_CATALOG_NAME => {
                Ok(vec![report::notice(format!("database \"{name}\" does not exist, skipping"))])
            }
            Err(error) => Err(error),
        },
        // There is nothing to refresh, because each index records the version of its keys.
        DatabaseStatement::RefreshVersion { name } => {
            let notice = report::notice("version has not changed");
            pending.catalog.database(name).map(|_| vec![notice])
        }
        DatabaseStatement::ResumeJobs { name } => job_pause::resume(gateway, pending, name).await,
        DatabaseStatement::Comment { name, text } => {
            let comment = Some(text.to_owned()).filter(|text| !text.is_empty());
            let database = pending.catalog.database(name)?;
            pending.put_database(Database { comment, ..database });
            Ok(Vec::new())
        }
        DatabaseStatement::Alter { name, is_template, connection_limit } => {
            alter(pending, name, *is_template, *connection_limit).map(|()| Vec::new())
        }
    }
}

fn rename(pending: &mut PendingDdl, name: &str, to: &str) -> SqlResult<()> {
    if pending.catalog.database(name)?.id == pending.catalog.searched().database {
        sql_bail!(FEATURE_NOT_SUPPORTED, "current database cannot be renamed");
    }
    let database = database_to_drop_or_rename(&pending.catalog, name)?;
    check_name_unused(&pending.catalog, to)?;
    pending.put_database(Database { name: to.to_owned(), ..database });
    Ok(())
}

/// Sets the options of a database. Fails with 0A000 for a change of IS_TEMPLATE of a built-in database.
fn alter(pending: &mut PendingDdl, name: &str, is_template: Option<bool>, limit: Option<i32>) -> SqlResult<()> {
    let mut database = pending.catalog.database(name)?;
    let is_template = is_template.unwrap_or(database.is_template);
    if is_template != database.is_template && database.is_fixed() {
        return Err(SqlError::unsupported(format!("a change of IS_TEMPLATE of the database {name}")));
    }

    database.is_template = is_template;
    if let Some(limit) = limit {
        database.connection_limit = (limit >= 0).then_some(limit);
    }
    pending.put_database(database);
    Ok(())
}

/// Returns the template of a new database, by default `template1`. Fails with 3D000 if it does not exist.
pub fn template(catalog: &CatalogSnapshot, name: Option<&str>) -> SqlResult<Database> {
    let name = name.unwrap_or("template1");
    let message = format!("template database \"{name}\" does not exist");
    catalog.database(name).map_err(|_| SqlError::new(SqlState::INVALID_CATALOG_NAME, message))
}

/// Fails with 22023 if a new database would order or compare the texts in its template otherwise than the template.
fn check_locale(template: &CatalogSnapshot, locale: &DatabaseLocale) -> SqlResult<()> {
    let inherited = template.database_locale(template.database_id());
    if *locale == inherited {
        return Ok(());
    }

    let is_empty = template.tables().next().is_none()
        && template.of_kind(ObjectKind::Type).all(|object| object.extension.is_some());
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
        sql_bail!(OBJECT_IN_USE, "cannot drop the currently open database");
    }
    if database.is_fixed() {
        return Err(SqlError::unsupported(format!("DROP or RENAME of the database {name}")));
    }
    Ok(database)
}

/// Drops a database, whose catalog is `contents`. The caller has made sure that no session uses it. The commit deletes
/// its records.
fn drop(pending: &mut PendingDdl, database: &Database, contents: &CatalogSnapshot) {
    let changes = &mut pending.changes;
    changes.garbage.push(database.large_objects);
    // Temporary storage belongs to the gateway that has reserved it, and is deleted with its block.
    let is_permanent = |storage_id: &u64| !catalog::store::temporary_storage::is_temporary_storage(*storage_id);
    changes.garbage.extend(contents.tables().map(|table| table.storage_id).filter(is_permanent));
    changes.ended_values.extend(contents.sequences().map(|sequence| sequence.value_id).filter(is_permanent));

    pending.stage_database(database.id, None);
    pending.stage_owner_and_acls((SHARED, database.id), None);

    let mut roles = Roles::clone(pending.catalog.roles());
    for default in pending.catalog.roles().defaults_in(database.id) {
        roles.set_defaults(default.role, default.database, Vec::new());
    }
    pending.put_roles_if_changed(roles);
}
