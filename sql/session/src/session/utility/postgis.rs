//! CREATE EXTENSION postgis. The extension's script makes its types and functions, and ordinary statements then make its
//! table `spatial_ref_sys`.

use catalog::{
    error::{SqlError, SqlResult},
    role::POSTGRES_OID,
    snapshot::extension_files::ControlFile,
};
use ddl::object::script_extension::Change;
use gateway::thread;
use pg::extensions::{postgis, with_schema};

use super::{
    command::SchemaStatement,
    extension_script::{CREATE_TAG, error_place::ScriptText},
};
use crate::session::{Session, state::RunningStatement};

/// Runs CREATE EXTENSION for `postgis`.
pub(super) async fn create_extension(session: &mut Session, sql: &str, single: bool) -> SqlResult<RunningStatement> {
    thread::enter().await?;
    session.ensure_open_transaction()?;
    session.catalog.held().await?;
    if session.snapshot().running_extension().is_some() {
        return Err(SqlError::unsupported("CREATE or ALTER EXTENSION within an extension's script"));
    }
    session.run_schema_change(SchemaStatement::Define(sql, CREATE_TAG), false).await?;

    // An extension that existed before has the record of its table.
    let catalog = session.snapshot();
    if let Some(new) = catalog.extension(postgis::NAME).filter(|object| object.script_extension().is_none()) {
        // The table belongs to `postgres` like the other members, whoever installs the extension.
        let settings = ["search_path=pg_catalog, pg_temp".to_owned()];
        let depth = session.settings_editor().enter_function_frame(&settings, Some(POSTGRES_OID))?;
        let result = session.create_systems_table(&new.schema).await;
        session.state.settings.leave_function_frames(depth);
        result.map_err(SqlError::without_position)?;
    }

    session.complete_command(CREATE_TAG, single).await
}

impl Session {
    /// Creates `spatial_ref_sys` as a member of the extension, and has pg_dump write the rows that users add.
    async fn create_systems_table(&mut self, schema: &str) -> SqlResult<()> {
        let control = &ControlFile::default();
        let begin = Change::BeginScript { name: postgis::NAME, from: None, to: postgis::VERSION, control };
        self.change_extension(begin).await?;
        let sql = &with_schema(postgis::SYSTEMS_SCRIPT, schema)?;
        self.run_script_statements(ScriptText { file: "postgis.sql", sql }).await?;

        let table = self.snapshot().relations_named(schema, postgis::SYSTEMS_TABLE).next();
        let table = table.ok_or_else(|| SqlError::internal("the script of postgis has made no table"))?;
        self.change_extension(Change::DumpRelation(table, &with_schema(postgis::USER_SYSTEMS, schema)?)).await?;
        self.change_extension(Change::EndScript).await
    }
}
