//! CREATE EXTENSION and ALTER EXTENSION … UPDATE for an extension that is not built in. The session runs its scripts as
//! ordinary statements of one transaction, and [`ddl::object::script_extension`] records what they create.

use catalog::{
    CatalogSnapshot,
    access::{Securable, denied},
    error::{Severity, SqlError, SqlResult, SqlState},
    name::PG_CATALOG,
    snapshot::extension_files::{Control, Package, Script},
};
use ddl::object::script_extension::{Change, is_script_running};
use futures::future::BoxFuture;
use gateway::thread;
use pg::{
    ParsedStatement,
    extensions::{CreateExtension, Statement, available},
    quoted,
};
use syntax::Command;

use super::{ClassifiedStatement, UtilityStatement, command::SchemaStatement};
use crate::session::{Session, protocol::portal::RunningStatement, query::QueryOptions};

pub(super) const CREATE_TAG: &str = "CREATE EXTENSION";
const ALTER_TAG: &str = "ALTER EXTENSION";

/// A statement that creates or updates an extension that is not built in.
#[derive(Debug)]
pub(super) struct ExtensionScripts {
    statement: Statement,
    sql: String,
}

impl ExtensionScripts {
    /// Returns `None` for any other statement.
    pub(super) fn of(parsed: &ParsedStatement, sql: &str) -> Option<Self> {
        let statement = Statement::of(parsed).ok()??;
        let (Statement::Create(CreateExtension { name, .. }) | Statement::Update { name, .. }) = &statement else {
            return None;
        };
        if available::is_builtin(name) { None } else { Some(Self { statement, sql: sql.to_owned() }) }
    }
}

impl UtilityStatement for ExtensionScripts {
    fn has_steps(&self) -> bool {
        true
    }

    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(async move {
            thread::enter().await?;
            session.ensure_open_transaction()?;
            session.catalog.held().await?;
            let catalog = session.snapshot();
            if is_script_running(&catalog) {
                return Err(SqlError::unsupported("CREATE or ALTER EXTENSION within an extension's script"));
            }

            let tag = if matches!(self.statement, Statement::Create(_)) { CREATE_TAG } else { ALTER_TAG };
            match &self.statement {
                Statement::Create(create)
                    if catalog.extension(&create.name).is_none()
                        && let Some(package) = catalog.extension_package(&create.name)? =>
                {
                    session.create_from_scripts(&catalog, &package, create).await?;
                }
                Statement::Update { name, version }
                    if catalog.extension(name).is_some()
                        && let Some(package) = catalog.extension_package(name)? =>
                {
                    session.update_by_scripts(&catalog, &package, version.as_deref()).await?;
                }
                // The errors and notices are those of built-in extensions.
                _ => return session.run_schema_change(SchemaStatement::Define(&self.sql, tag), single).await,
            }

            if single {
                session.commit().await?;
            }
            Ok(RunningStatement::new_completed(tag))
        })
    }
}

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn notice(message: String) -> SqlError {
    SqlError::notice(Severity::Notice, SqlState::SUCCESS, message)
}

fn target_version<'a>(control: &'a Control, named: Option<&'a str>) -> SqlResult<&'a str> {
    named.or(control.default_version.as_deref()).ok_or_else(|| invalid("version to install must be specified".into()))
}

/// Fails with 42501 unless the user may run the extension's scripts. `verb` says what for.
fn check_may_run(catalog: &CatalogSnapshot, package: &Package<'_>, verb: &str) -> SqlResult<()> {
    if !package.control.superuser || catalog.is_superuser() {
        return Ok(());
    }
    if package.control.trusted {
        return Err(SqlError::unsupported("running the script of a trusted extension for a user who is no superuser"));
    }
    Err(denied(format!("permission denied to {verb} extension \"{}\"", package.name))
        .with_hint(format!("Must be superuser to {verb} this extension.")))
}

/// Returns the schema of an installed extension.
fn schema_of<'a>(catalog: &'a CatalogSnapshot, name: &str) -> Option<&'a str> {
    let installed = catalog.extension(name).map(|extension| extension.schema.as_str());
    installed.or((name == available::LANGUAGE).then_some(PG_CATALOG))
}

/// Fails with 42P19 if the extension requires itself through extensions that are not installed.
fn check_no_cycle(catalog: &CatalogSnapshot, package: &Package<'_>) -> SqlResult<()> {
    let mut next = package.control.requires.clone();
    let mut seen = Vec::new();
    while let Some(name) = next.pop() {
        if name == package.name {
            return Err(SqlError::new(SqlState("42P19"), format!("extension \"{name}\" has a cyclic dependency")));
        }
        if !seen.contains(&name) && schema_of(catalog, &name).is_none() {
            next.extend(catalog.extension_package(&name)?.into_iter().flat_map(|other| other.control.requires));
            seen.push(name);
        }
    }
    Ok(())
}

fn missing_requirement(name: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("required extension \"{name}\" is not installed"))
}

/// Returns a script's SQL, with its placeholders replaced and its `\echo` lines blanked, and its search path.
fn expand(catalog: &CatalogSnapshot, package: &Package<'_>, script: &[u8]) -> SqlResult<(String, String)> {
    let control = &package.control;
    let schema = |name: &str| schema_of(catalog, name).ok_or_else(|| missing_requirement(name));
    let own_schema = schema(package.name)?;
    let owner = catalog.roles().name_of(catalog.user());

    let mut path = vec![quoted(own_schema)];
    let mut names = vec![("@extowner@".to_owned(), owner.as_str())];
    names.extend((!control.relocatable).then(|| ("@extschema@".to_owned(), own_schema)));
    for required in &control.requires {
        let schema = schema(required)?;
        path.extend((schema != PG_CATALOG).then(|| quoted(schema)));
        names.push((format!("@extschema:{required}@"), schema));
    }
    path.push("pg_temp".to_owned());

    let text = String::from_utf8_lossy(script);
    let mut sql =
        Vec::from_iter(text.split('\n').map(|line| if line.starts_with("\\echo") { "" } else { line })).join("\n");
    for (placeholder, name) in names {
        sql = pg::extensions::with_name(&sql, &placeholder, name)?;
    }
    if let Some(library) = &control.module_pathname {
        sql = sql.replace("MODULE_PATHNAME", library);
    }
    Ok((sql, path.join(", ")))
}

impl Session {
    pub(super) async fn change_extension(&mut self, change: Change<'_>) -> SqlResult<()> {
        Box::pin(self.run_schema_change(SchemaStatement::Extension(change), false)).await.map(drop)
    }

    /// Returns the schema for a new extension. Creates the one that its control file names.
    async fn extension_schema(&mut self, control: &Control, create: &CreateExtension) -> SqlResult<String> {
        let catalog = self.snapshot();
        if let Some(named) = &create.schema {
            catalog.securable_schema(named)?;
        }
        let Some(schema) = &control.schema else {
            return ddl::object::extension::target_schema(&catalog, create, &self.view().session_snapshot());
        };

        if !create.cascade && create.schema.as_ref().is_some_and(|named| named != schema) {
            let message = format!("extension \"{}\" must be installed in schema \"{schema}\"", create.name);
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        if schema != PG_CATALOG && !catalog.has_schema(schema) {
            self.run_utility(&format!("CREATE SCHEMA {}", quoted(schema))).await?;
        }
        Ok(schema.clone())
    }

    async fn create_from_scripts(
        &mut self,
        catalog: &CatalogSnapshot,
        package: &Package<'_>,
        create: &CreateExtension,
    ) -> SqlResult<()> {
        let Package { name, control, .. } = package;
        let version = target_version(control, create.version.as_deref())?;
        let scripts = package.path(None, version).ok_or_else(|| {
            invalid(format!(
                "extension \"{name}\" has no installation script nor update path for version \"{version}\""
            ))
        })?;
        check_may_run(catalog, package, "create")?;
        let schema = self.extension_schema(control, create).await?;

        for required in &control.requires {
            if schema_of(&self.snapshot(), required).is_some() {
                continue;
            }
            if !create.cascade {
                return Err(missing_requirement(required)
                    .with_hint("Use CREATE EXTENSION ... CASCADE to install required extensions too."));
            }

            check_no_cycle(catalog, package)?;
            self.outbox.add_notice(notice(format!("installing required extension \"{required}\"")));
            let clause = create.schema.as_ref().map(|schema| format!("SCHEMA {}", quoted(schema))).unwrap_or_default();
            self.run_utility(&format!("CREATE EXTENSION {} {clause} CASCADE", quoted(required))).await?;
        }

        let comment = control.comment.as_deref().unwrap_or_default();
        self.change_extension(Change::Create { name, schema: &schema, comment }).await?;
        self.run_extension_scripts(package, &scripts).await
    }

    async fn update_by_scripts(
        &mut self,
        catalog: &CatalogSnapshot,
        package: &Package<'_>,
        version: Option<&str>,
    ) -> SqlResult<()> {
        let name = package.name;
        let object = catalog.extension(name).ok_or_else(|| missing_requirement(name))?;
        Securable::object(object).iter().try_for_each(|extension| catalog.check_owner(extension))?;
        let old = object.script_extension().map_or("", |extension| extension.version.as_str());
        let new = target_version(&package.control, version)?;
        if old == new {
            self.outbox.add_notice(notice(format!("version \"{new}\" of extension \"{name}\" is already installed")));
            return Ok(());
        }

        let scripts = package.path(Some(old), new).ok_or_else(|| {
            invalid(format!("extension \"{name}\" has no update path from version \"{old}\" to version \"{new}\""))
        })?;
        check_may_run(catalog, package, "update")?;
        self.run_extension_scripts(package, &scripts).await
    }

    /// Runs scripts of an existing extension. After an error, the rollback restores the settings.
    async fn run_extension_scripts(&mut self, package: &Package<'_>, scripts: &[Script<'_>]) -> SqlResult<()> {
        let is_local = true;
        for script in scripts {
            let (sql, path) = expand(&self.snapshot(), package, script.text)?;
            self.change_extension(Change::BeginScript(package.name, script.to, &package.control)).await?;

            let mut replaced = Vec::new();
            for (name, value) in
                [("search_path", &*path), ("check_function_bodies", "off"), ("client_min_messages", "warning")]
            {
                let old = self.settings.show(name)?.to_owned();
                self.settings_editor().apply_setting(name, Some(value), is_local)?;
                replaced.push((name, old, self.setting_after_commit(name)));
            }

            self.run_script(&sql).await?;

            // As in PostgreSQL, the value of a plain SET stays, and that of SET LOCAL does not.
            for (name, old, lasting) in replaced {
                let set = self.setting_after_commit(name).filter(|value| Some(value) != lasting.as_ref());
                self.settings_editor().apply_setting(name, Some(&set.unwrap_or(old)), is_local)?;
            }
            self.change_extension(Change::EndScript).await?;
        }
        Ok(())
    }

    /// Runs the statements of a script. Needs the session's thread.
    pub(super) async fn run_script(&mut self, sql: &str) -> SqlResult<()> {
        for text in split_script(sql)? {
            let is_query = matches!(syntax::parse_one(&text), Ok(Command::Rows(_) | Command::Sql(..)));
            let result = if is_query { self.run_script_query(&text) } else { self.run_utility(&text).await.map(drop) };
            result.map_err(|error| error.in_query(&text))?;
        }
        Ok(())
    }

    /// Returns the value that a built-in setting will have after COMMIT; `None` if the transaction has changed no setting.
    fn setting_after_commit(&mut self, name: &str) -> Option<String> {
        self.transaction.as_open_mut()?.settings.as_ref()?.committed.builtin_value(name).map(str::to_owned)
    }

    /// Runs a query, a write, CALL or DO in the executor, and discards the rows. Needs the session's thread.
    fn run_script_query(&mut self, text: &str) -> SqlResult<()> {
        'analysis: loop {
            let command = ClassifiedStatement::Command(Command::Rows(None));
            let prepared = self.preparer().prepare_parsed_statement(text.to_owned(), command, Vec::new())?;
            if let count @ 1.. = prepared.plan.param_types.len() {
                return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter ${count}")));
            }
            for query in prepared.plan.queries() {
                if !self.transaction().lock_query_tables(query)? {
                    continue 'analysis;
                }
            }

            for query in prepared.plan.queries() {
                let mut running = self.start_query(query, Vec::new(), QueryOptions::default())?;
                running.fetch_rows(self, |_, _| Ok(true))?;
                running.finish(self)?;
            }
            return Ok(());
        }
    }
}

/// Returns the text of each statement of a script. Fails with 42601 before any of them runs.
fn split_script(sql: &str) -> SqlResult<Vec<String>> {
    let statements = pg::parse(sql).map_err(|error| SqlError::located(error, sql).in_query(sql))?;
    Ok(statements.iter().map(|parsed| parsed.text().to_owned()).collect())
}
