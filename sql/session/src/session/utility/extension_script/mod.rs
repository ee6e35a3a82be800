//! CREATE EXTENSION, and ALTER EXTENSION … UPDATE and SET SCHEMA, for an extension that is not built in. The session
//! runs its scripts as ordinary statements of one transaction, and [`ddl::object::script_extension`] records their
//! steps.

pub(super) mod error_place;

use std::ops::Range;

use catalog::{
    Address, CatalogSnapshot,
    access::{Securable, denied},
    dependency,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    name::PG_CATALOG,
    role::{POSTGRES_OID, acl},
    snapshot::extension_files::{ControlFile, Package, Script},
};
use ddl::object::script_extension::Change;
use gateway::thread;
use pg::{
    DependencyKind,
    ast::Node,
    catalog::{Catalog, PG_EXTENSION, PG_PROC},
    extensions::{CreateExtension, Statement, available},
    quoted,
};
use syntax::Command;
use system::object_address::identify;

use self::error_place::ScriptText;
use super::{command::SchemaStatement, statement::ClassifiedStatement};
use crate::session::{Session, query::QueryOptions, state::RunningStatement};

pub(super) const CREATE_TAG: &str = "CREATE EXTENSION";
const ALTER_TAG: &str = "ALTER EXTENSION";

/// Creates, updates or moves an extension that is not built in.
pub(super) async fn run(
    session: &mut Session,
    statement: &Statement,
    sql: &str,
    single: bool,
) -> SqlResult<RunningStatement> {
    thread::enter().await?;
    session.ensure_open_transaction()?;
    session.catalog.held().await?;
    let catalog = session.snapshot();

    let tag = if matches!(statement, Statement::Create(_)) { CREATE_TAG } else { ALTER_TAG };
    session.transaction().admit_write(tag, false)?;
    match statement {
        Statement::Create(create)
            if catalog.extension(&create.name).is_none()
                && let Some(package) = catalog.extension_package(&create.name)? =>
        {
            catalog.check_not_in_script(tag)?;
            session.create_from_scripts(&catalog, &package, create).await?;
        }
        Statement::Update { name, version }
            if catalog.extension(name).is_some()
                && let Some(package) = catalog.extension_package(name)? =>
        {
            catalog.check_not_in_script(tag)?;
            session.update_by_scripts(&catalog, &package, version.as_deref()).await?;
        }
        Statement::SetSchema { name, schema } => {
            session.run_schema_change(SchemaStatement::Define(sql, tag), false).await?;
            if catalog.extension(name).is_some_and(|extension| extension.schema != *schema) {
                session.move_members(name, schema).await?;
            }
        }
        // The errors and notices are those of built-in extensions.
        _ => return session.run_schema_change(SchemaStatement::Define(sql, tag), single).await,
    }

    session.complete_command(tag, single).await
}

fn target_version<'a>(control: &'a ControlFile, named: Option<&'a str>) -> SqlResult<&'a str> {
    let version = named.or(control.default_version.as_deref());
    version.ok_or_else(|| sql_error!(INVALID_PARAMETER_VALUE, "version to install must be specified"))
}

/// Returns the role that runs a script with the parameters `control`; `None` for the user. Fails with 42501 if the
/// user may not have it run.
fn script_role(
    catalog: &CatalogSnapshot,
    name: &str,
    control: &ControlFile,
    script: &Script<'_>,
) -> SqlResult<Option<u32>> {
    if !control.superuser || catalog.is_superuser() {
        return Ok(None);
    }
    if control.trusted && catalog.check(&catalog.own_database(), acl::CREATE).is_ok() {
        return Ok(Some(POSTGRES_OID));
    }

    let verb = if script.from.is_some() { "update" } else { "create" };
    let requirement = if control.trusted { "have CREATE privilege on current database" } else { "be superuser" };
    Err(denied(format!("permission denied to {verb} extension \"{name}\""))
        .with_hint(format!("Must {requirement} to {verb} this extension.")))
}

/// Returns the schema of an installed extension.
fn schema_of<'a>(catalog: &'a CatalogSnapshot, name: &str) -> Option<&'a str> {
    let installed = catalog.extension(name).map(|extension| extension.schema.as_str());
    installed.or((name == available::LANGUAGE).then_some(PG_CATALOG))
}

/// Fails with 42P19 if installing the extension `required` would first install the extension `name`, which needs it.
fn check_no_cycle(catalog: &CatalogSnapshot, name: &str, required: &str) -> SqlResult<()> {
    let mut next = vec![required.to_owned()];
    let mut seen = Vec::new();
    while let Some(other) = next.pop() {
        if seen.contains(&other) || schema_of(catalog, &other).is_some() {
            continue;
        }
        if other == name {
            let message = format!("cyclic dependency detected between extensions \"{name}\" and \"{required}\"");
            return Err(SqlError::new(SqlState("42P19"), message));
        }

        if let Some(package) = catalog.extension_package(&other)?
            && let Some(version) = &package.control.default_version
            && let Some(scripts) = package.path(None, version)
        {
            next.extend(package.control_of(scripts[0].to)?.requires);
        }
        seen.push(other);
    }
    Ok(())
}

fn missing_requirement(name: &str) -> SqlError {
    sql_error!(UNDEFINED_OBJECT, "required extension \"{name}\" is not installed")
}

/// Returns a script's SQL, with its placeholders replaced and its `\echo` lines blanked, and its search path.
fn expand(catalog: &CatalogSnapshot, name: &str, control: &ControlFile, script: &[u8]) -> SqlResult<(String, String)> {
    let schema = |name: &str| schema_of(catalog, name).ok_or_else(|| missing_requirement(name));
    let own_schema = schema(name)?;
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
    async fn extension_schema(&mut self, control: &ControlFile, create: &CreateExtension) -> SqlResult<String> {
        let catalog = self.snapshot();
        if let Some(named) = &create.schema {
            catalog.securable_schema(named)?;
        }
        let Some(schema) = &control.schema else {
            if create.schema.as_deref() == Some(PG_CATALOG) {
                return Ok(PG_CATALOG.to_owned());
            }
            return ddl::object::extension::target_schema(&catalog, create, &self.view().session_snapshot());
        };

        if !create.cascade && create.schema.as_ref().is_some_and(|named| named != schema) {
            sql_bail!(FEATURE_NOT_SUPPORTED, "extension \"{}\" must be installed in schema \"{schema}\"", create.name);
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
        let name = package.name;
        let version = target_version(&package.control, create.version.as_deref())?;
        let scripts = package.path(None, version).ok_or_else(|| {
            sql_error!(
                INVALID_PARAMETER_VALUE,
                "extension \"{name}\" has no installation script nor update path for version \"{version}\""
            )
        })?;
        let control = package.control_of(scripts[0].to)?;
        script_role(catalog, name, &control, &scripts[0])?;
        let schema = self.extension_schema(&control, create).await?;
        self.install_required(&control, create).await?;

        let comment = control.comment.as_deref().unwrap_or_default();
        self.change_extension(Change::Create { name, schema: &schema, comment }).await?;
        for script in &scripts {
            let control = package.control_of(script.to)?;
            self.install_required(&control, create).await?;
            self.run_extension_script(name, &control, script).await?;
        }
        Ok(())
    }

    /// Installs the extensions that `control` requires. Fails with 42704 if one is missing and `create` has no CASCADE.
    async fn install_required(&mut self, control: &ControlFile, create: &CreateExtension) -> SqlResult<()> {
        for required in &control.requires {
            let catalog = self.snapshot();
            if schema_of(&catalog, required).is_some() {
                continue;
            }
            if !create.cascade {
                return Err(missing_requirement(required)
                    .with_hint("Use CREATE EXTENSION ... CASCADE to install required extensions too."));
            }

            self.outbox.inform(format!("installing required extension \"{required}\""));
            check_no_cycle(&catalog, &create.name, required)?;
            let clause = create.schema.as_ref().map(|schema| format!("SCHEMA {}", quoted(schema))).unwrap_or_default();
            self.run_utility(&format!("CREATE EXTENSION {} {clause} CASCADE", quoted(required))).await?;
        }
        Ok(())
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
            self.outbox.inform(format!("version \"{new}\" of extension \"{name}\" is already installed"));
            return Ok(());
        }

        let scripts = package.path(Some(old), new).ok_or_else(|| {
            sql_error!(
                INVALID_PARAMETER_VALUE,
                "extension \"{name}\" has no update path from version \"{old}\" to version \"{new}\""
            )
        })?;
        for script in &scripts {
            self.run_extension_script(name, &package.control_of(script.to)?, script).await?;
        }
        Ok(())
    }

    /// Runs a script of the existing extension `name`. After an error, the rollback restores the settings.
    async fn run_extension_script(&mut self, name: &str, control: &ControlFile, script: &Script<'_>) -> SqlResult<()> {
        let role = script_role(&self.snapshot(), name, control, script)?;
        self.change_extension(Change::BeginScript { name, from: script.from, to: script.to, control }).await?;

        // The extension is locked only now. Until then, another session could move it to another schema.
        let (sql, path) = expand(&self.snapshot(), name, control, script.text)?;

        let is_local = true;
        let level = if self.state.settings.show("client_min_messages")? == "error" { "error" } else { "warning" };
        let script_settings = [
            ("search_path", &*path),
            ("check_function_bodies", "off"),
            ("client_min_messages", level),
            // The user must not choose where a string ends in code that may run as a superuser.
            (pg::backslashes::SETTING, "on"),
        ];
        let mut replaced = Vec::new();
        for (name, value) in script_settings {
            let old = self.state.settings.show(name)?.to_owned();
            self.settings_editor().apply_setting(name, Some(value), is_local)?;
            replaced.push((name, old, self.setting_after_commit(name)));
        }

        let depth = self.state.settings.frame_depth();
        if role.is_some() {
            self.settings_editor().enter_function_frame(&[], role)?;
        }
        let result = self.run_script_statements(ScriptText { file: &script.file_name(name), sql: &sql }).await;
        self.state.settings.leave_function_frames(depth);
        result?;

        // As in PostgreSQL, the value of a plain SET stays, and that of SET LOCAL does not.
        for (name, old, lasting) in replaced {
            let set = self.setting_after_commit(name).filter(|value| Some(value) != lasting.as_ref());
            self.settings_editor().apply_setting(name, Some(&set.unwrap_or(old)), is_local)?;
        }
        self.change_extension(Change::EndScript).await
    }

    /// Runs the statements of a script. Needs the session's thread.
    pub(super) async fn run_script_statements(&mut self, script: ScriptText<'_>) -> SqlResult<()> {
        for statement in split_script(script)? {
            let text = script.sql[statement.clone()].trim();
            let is_query = matches!(syntax::parse_one(text), Ok(Command::Rows(_) | Command::Sql(..)));
            let result = if is_query { self.run_script_query(text) } else { self.run_utility(text).await.map(drop) };
            result.map_err(|error| script.in_statement(error, statement))?;
        }
        Ok(())
    }

    /// Moves the members of the extension `name` to its new schema. As in PostgreSQL, the user need not own its
    /// relations and types, and no event trigger learns of the single moves.
    async fn move_members(&mut self, name: &str, schema: &str) -> SqlResult<()> {
        let settings = ["event_triggers=off".to_owned()];
        for member in members_in_order_of_moving(&self.snapshot(), name) {
            // A member's name has those of its argument types, which may have moved by now.
            let (kind, Some(identity)) = identify(&self.snapshot(), member)? else { continue };
            if identity.schema.as_ref().is_none_or(|current| current == schema) {
                continue;
            }

            let kind = if member.class == PG_PROC { "routine" } else { kind.trim_start_matches("composite ") };
            let statement = format!("ALTER {kind} {} SET SCHEMA {}", identity.text, quoted(schema));
            self.run_as_role(POSTGRES_OID, &settings, &[statement]).await?;
        }
        Ok(())
    }

    /// Returns the value that a built-in setting will have after COMMIT; `None` if the transaction has changed no setting.
    fn setting_after_commit(&mut self, name: &str) -> Option<String> {
        self.state.transaction.as_open_mut()?.settings.as_ref()?.committed.builtin_value(name).map(str::to_owned)
    }

    /// Runs a query, a write, CALL or DO in the executor, and discards the rows. Needs the session's thread.
    fn run_script_query(&mut self, text: &str) -> SqlResult<()> {
        'analysis: loop {
            let command = ClassifiedStatement::Command(Command::Rows(None));
            let prepared = self.preparer().prepare_parsed_statement(text.to_owned(), command, Vec::new())?;
            if let count @ 1.. = prepared.plan.param_types.len() {
                sql_bail!(UNDEFINED_PARAMETER, "there is no parameter ${count}");
            }
            for query in prepared.plan.queries() {
                if !self.transaction().lock_query_tables(query)? {
                    continue 'analysis;
                }
            }

            for query in prepared.plan.queries() {
                self.run_query(query, Vec::new(), QueryOptions::default(), |_, _| Ok(true))?;
            }
            return Ok(());
        }
    }
}

/// Returns the members of an extension, except the array types, which follow their elements. Those come last that
/// another member takes along, as a table does its row type and its sequences.
fn members_in_order_of_moving(catalog: &CatalogSnapshot, name: &str) -> Vec<Address> {
    let Some(extension) = catalog.extension(name) else { return Vec::new() };
    let rows = dependency::on(catalog, Address::new(PG_EXTENSION, extension.id));
    let rows = rows.iter().filter(|row| row.kind == DependencyKind::Extension);

    let mut members = Vec::from_iter(rows.map(|row| row.dependent));
    members.retain(|member| !Catalog::type_of(catalog, member.oid).is_some_and(|row| row.is_array()));
    members.sort_by_cached_key(|member| {
        let is_owned = catalog.sequence(member.oid).is_some_and(|sequence| sequence.owner.is_some());
        let is_part = !catalog.has(member.oid);
        (is_owned || is_part, member.oid)
    });
    members
}

/// Returns the byte range of each statement of a script. Fails before any of them runs: with 42601 for a syntax error, and
/// with 0A000 for a statement that controls the transaction.
fn split_script(script: ScriptText<'_>) -> SqlResult<Vec<Range<usize>>> {
    let statements = pg::parse(script.sql).map_err(|error| script.syntax_error(error))?;
    if let Some(control) = statements.iter().find(|parsed| matches!(parsed.node(), Node::TransactionStmt(_))) {
        let message = "transaction control statements are not allowed within an extension script";
        return Err(script.in_statement(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message), control.source().1));
    }
    Ok(statements.iter().map(|parsed| parsed.source().1).collect())
}
