//! Statements that split regions. PD performs the splits, which are not transactional.

use std::sync::Arc;

use analyzer::ddl::{CreateTable, Ddl};
use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Table,
    access::Securable,
    error::{SqlResult, SqlState, sql_bail, sql_error},
    types::FormatSettings,
};
use ddl::table::{create_table, split_keys};
use gateway::{Gateway, split::split_at};
use scalar::Env;
use sqlparser::ast::ObjectName;
use syntax::{
    identifier::relation_name,
    split_points::{SplitStatement, Target},
};

use super::command::SchemaStatement;
use crate::session::{
    Session,
    state::{Outbox, RunningStatement},
};

impl Session {
    /// Runs a statement with a SPLIT clause. `single` means alone in its message and outside of a transaction.
    pub(crate) async fn split_regions(&mut self, split: &SplitStatement, single: bool) -> SqlResult<RunningStatement> {
        let (tag, command) = match &split.target {
            Target::Table { .. } => ("ALTER TABLE", "ALTER TABLE … SPLIT"),
            Target::Index { .. } => ("ALTER INDEX", "ALTER INDEX … SPLIT"),
            Target::Create(_) => ("CREATE TABLE", "CREATE TABLE … SPLIT"),
        };
        if !single {
            sql_bail!(ACTIVE_SQL_TRANSACTION, "{command} cannot run inside a transaction block");
        }

        let table = match &split.target {
            Target::Create(create) => return self.create_presplit_table(create, split).await,
            Target::Table { name, if_exists } => table_to_split(&self.snapshot(), &mut self.outbox, name, *if_exists)?,
            Target::Index { name, if_exists } => table_of_index(&self.snapshot(), &mut self.outbox, name, *if_exists)?,
        };
        if let Some(table) = table {
            self.snapshot().check_owner(&Securable::table(&table))?;
            let keys = eval_split_keys(&self.gateway, &self.state.settings.format, &mut self.outbox, &table, split)?;
            self.split_at_keys(keys).await?;
        }
        Ok(RunningStatement::new_completed(tag))
    }

    /// Runs CREATE TABLE … SPLIT. The table is committed before the split, so a failed split is only a warning.
    async fn create_presplit_table(
        &mut self,
        create: &CreateTable,
        split: &SplitStatement,
    ) -> SqlResult<RunningStatement> {
        // Validate the SPLIT clause before creating anything.
        let described = create_table::described(create, &self.snapshot())?;
        with_constant_eval_env(&self.gateway, &self.state.settings.format, |env| {
            split_keys::keys(&described, None, &split.borders, env)
        })?;

        let existed = self.snapshot().table(&described.schema, &described.name).is_some();
        let created = self
            .run_schema_change(SchemaStatement::Ddl(&Ddl::CreateTable(create.clone()), "CREATE TABLE"), true)
            .await?;

        let snapshot = self.snapshot();
        // If the table already existed, IF NOT EXISTS has raised its notice, and nothing is split.
        if !existed && let Some(table) = snapshot.table(&described.schema, &described.name).cloned() {
            let keys = eval_split_keys(&self.gateway, &self.state.settings.format, &mut self.outbox, &table, split)?;
            if let Err(error) = self.split_at_keys(keys).await {
                let message = format!("the table was created and its regions were not split: {}", error.message);
                self.outbox.warn(SqlState::WARNING, message);
            }
        }
        Ok(created)
    }

    /// Asks PD to split regions at `keys`, and waits until each key is a region boundary.
    async fn split_at_keys(&mut self, keys: Vec<Bytes>) -> SqlResult<()> {
        self.guard().run(split_at(self.gateway.config().clone(), keys)).await
    }
}

fn with_constant_eval_env<T>(gateway: &Gateway, format: &FormatSettings, with: impl FnOnce(&Env<'_>) -> T) -> T {
    let now_us = gateway.now_us() as i64;
    with(&Env { row: &[], params: &[], now_us, settings: format })
}

fn skip_missing_relation(outbox: &mut Outbox, name: &str) -> Option<Table> {
    outbox.inform(format!("relation \"{name}\" does not exist, skipping"));
    None
}

fn table_to_split(
    catalog: &CatalogSnapshot,
    outbox: &mut Outbox,
    name: &ObjectName,
    if_exists: bool,
) -> SqlResult<Option<Table>> {
    let name = relation_name(name)?;
    match catalog.resolve(name.schema.as_deref(), &name.name) {
        Ok(table) => Ok(Some(Arc::clone(table))),
        Err(_) if if_exists => Ok(skip_missing_relation(outbox, &name.name)),
        Err(error) => Err(error),
    }
}

fn table_of_index(
    catalog: &CatalogSnapshot,
    outbox: &mut Outbox,
    name: &ObjectName,
    if_exists: bool,
) -> SqlResult<Option<Table>> {
    let name = relation_name(name)?;
    match catalog.table_of_index(name.schema.as_deref(), &name.name) {
        Some(table) => Ok(Some(Arc::clone(table))),
        None if if_exists => Ok(skip_missing_relation(outbox, &name.name)),
        None => Err(sql_error!(UNDEFINED_OBJECT, "index \"{}\" does not exist", name.name)),
    }
}

/// Evaluates a SPLIT clause to the keys at which the table or its index is split. May add a notice to `outbox`.
fn eval_split_keys(
    gateway: &Gateway,
    format: &FormatSettings,
    outbox: &mut Outbox,
    table: &Table,
    split: &SplitStatement,
) -> SqlResult<Vec<Bytes>> {
    let index = match &split.target {
        Target::Index { name, .. } => Some(relation_name(name)?.name),
        Target::Table { .. } | Target::Create(_) => None,
    };

    let boundaries =
        with_constant_eval_env(gateway, format, |env| split_keys::keys(table, index.as_deref(), &split.borders, env))?;
    if let Some(remark) = boundaries.remark {
        outbox.inform(remark);
    }
    Ok(boundaries.keys)
}
