//! CREATE EXTENSION pg_cron, whose members are made by ordinary statements; see [`pg::extensions::pg_cron`].

use catalog::{
    CatalogSnapshot,
    access::denied,
    error::{SqlError, SqlResult, SqlState},
};
use pg::extensions::pg_cron;

use super::command::SchemaStatement;
use crate::session::{Session, state::RunningStatement};

const CREATE_EXTENSION_TAG: &str = "CREATE EXTENSION";

/// Runs CREATE EXTENSION for `pg_cron`.
pub(super) async fn create_extension(session: &mut Session, sql: &str, single: bool) -> SqlResult<RunningStatement> {
    session.ensure_open_transaction()?;

    // The extension's tables and functions are created by ordinary statements, unless it already exists.
    let mut definitions = Vec::new();
    if session.snapshot().extension(pg_cron::NAME).is_none() {
        let is_replica = session.state.settings.session_roles().replica;
        check_can_create_pg_cron(&session.snapshot(), &session.backend.database.name, is_replica)?;
        definitions = pg_cron::definitions()?;
    }

    session.run_schema_change(SchemaStatement::Define(sql, CREATE_EXTENSION_TAG), false).await?;
    for definition in definitions {
        session.run_utility(&definition).await?;
    }

    session.complete_command(CREATE_EXTENSION_TAG, single).await
}

/// Fails with 42501 unless the user is a superuser, and with P0001 unless `database` is that of `cron.database_name`.
/// A session that `is_replica` may create a copy in any database, where no jobs run.
fn check_can_create_pg_cron(catalog: &CatalogSnapshot, database: &str, is_replica: bool) -> SqlResult<()> {
    if !catalog.is_superuser() {
        return Err(denied("permission denied to create extension \"pg_cron\"")
            .with_hint("Must be superuser to create this extension."));
    }

    match catalog.configuration().cron().database_name.as_str() {
        name if name == database || is_replica => Ok(()),
        name => Err(SqlError::new(SqlState("P0001"), format!("can only create extension in database {name}"))
            .with_hint("Choose another database with ALTER SYSTEM SET cron.database_name.")),
    }
}
