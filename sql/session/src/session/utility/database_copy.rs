//! Runs the copy of a database ([`ddl::database::database_copy`]) in a session's transaction, for CREATE DATABASE and
//! for the restore of one database.

use std::sync::Arc;

use analyzer::ddl::DatabaseStatement;
use catalog::{
    CatalogSnapshot,
    error::{Severity, SqlError, SqlResult, sql_bail},
    journal,
    role::POSTGRES,
    store,
    types::text::MAX_NAME_BYTES,
};
use ddl::{
    PendingDdl,
    database::database_copy::{self, RecordSource, Records, SourceDatabase, SourceKind},
};
use futures::{FutureExt, TryStreamExt, future::BoxFuture};
use gateway::placement::OnMisplaced;

use super::command::SchemaStatement;
use crate::session::{LocalSession, Session, node::SqlNode};

/// Reads the catalog of the database `name` from a backup. Fails with 3D000 if there is none.
pub(super) async fn read_backup_catalog(backup: &mut dyn RecordSource, name: &str) -> SqlResult<CatalogSnapshot> {
    let mut tables = store::BACKED_UP;
    tables.sort_unstable();
    let records: Records = backup.read(tables.map(store::rows_of).to_vec()).try_concat().await?;
    let rows = || records.iter().map(|(key, value)| (&key[..], &value[..]));

    let cluster = journal::catalog_of(rows(), catalog::database::NONE)?;
    let database = cluster.database(name).map_err(|error| {
        let names = Vec::from_iter(cluster.databases().map(|database| database.name.clone())).join(", ");
        let message = format!("the backup has no database \"{name}\"");
        error.with_message(message).with_detail(format!("Its databases are: {names}."))
    })?;
    journal::catalog_of(rows(), database.id)
}

impl Session {
    /// Returns the schema change of the open transaction, which has created the database of a copy.
    pub(super) fn pending_copy(&mut self) -> SqlResult<&mut PendingDdl> {
        let pending = self.ensure_open_transaction()?.pending.as_mut().map(Arc::make_mut);
        pending.ok_or_else(|| SqlError::internal("the database of a copy was not created"))
    }

    /// Copies `original` into the database `name`, which the open transaction has created, and commits. Returns the
    /// names of the roles that had to be created.
    pub(crate) async fn copy_database(
        &mut self,
        name: &str,
        original: SourceDatabase<'_>,
        records: &mut dyn RecordSource,
    ) -> SqlResult<Vec<String>> {
        self.copy_database_or(name, original, records, OnMisplaced::Fail).await
    }

    /// Like [`Self::copy_database`], with a choice of what happens if the stores for a table's constraints are lacking.
    async fn copy_database_or(
        &mut self,
        name: &str,
        original: SourceDatabase<'_>,
        records: &mut dyn RecordSource,
        on_misplaced: OnMisplaced,
    ) -> SqlResult<Vec<String>> {
        let gateway = Arc::clone(&self.gateway);
        let backend = Arc::clone(&self.backend);
        let guard = self.guard();
        let new_database = self.snapshot().database(name)?;
        let txn = self.transaction().txn().await?;
        let pending = self.pending_copy()?;

        let context = (&*gateway, &*backend, &txn);
        let copy = database_copy::copy(context, pending, (original, records), &new_database, on_misplaced);
        let created_roles = guard.run(copy.boxed()).await?;
        let notice = self.pending_copy()?.catalog.database(name)?.pause_notice(Severity::Notice);

        self.commit().await?;
        self.outbox.notices.extend(notice);
        Ok(created_roles)
    }

    /// Copies `database` of a backup to the new database `name`, and commits. Returns the roles that had to be created.
    async fn restore_database(
        &mut self,
        mut backup: Box<dyn RecordSource>,
        database: String,
        name: String,
        on_misplaced: OnMisplaced,
    ) -> SqlResult<Vec<String>> {
        if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains('\0') {
            sql_bail!(INVALID_NAME, "the name of a database must have 1 to {MAX_NAME_BYTES} bytes, and no zero byte");
        }

        let catalog = read_backup_catalog(&mut *backup, &database).await?;
        let database = catalog.database(&database)?;

        // Once the catalog lease is valid, create an empty database. The copy fills it in the same transaction.
        self.catalog.held().await?;
        self.await_database().await?;
        self.begin_statement("flaredb restore")?;
        self.ensure_open_transaction()?;
        let create = DatabaseStatement::Create {
            name: name.clone(),
            owner: None,
            template: Some("template0".to_owned()),
            encoding: None,
            locale: Default::default(),
            is_template: false,
            connection_limit: None,
            is_rewind: false,
        };
        self.run_ddl_uncommitted(SchemaStatement::Database(&create), true).boxed().await?;

        let original = SourceDatabase { catalog: &catalog, database: &database, kind: SourceKind::Backup };
        self.copy_database_or(&name, original, &mut *backup, on_misplaced).boxed().await
    }
}

impl SqlNode {
    /// Restores one `database` of a backup as the new database `name`, in one transaction. Returns the names of the
    /// roles that it needs and that had to be created.
    ///
    /// Fails with 3D000 if the backup has no such database, and with 42P04 if the name is taken.
    pub fn restore_database(
        self: &Arc<Self>,
        backup: Box<dyn RecordSource>,
        database: String,
        name: String,
        on_misplaced: OnMisplaced,
    ) -> BoxFuture<'_, SqlResult<Vec<String>>> {
        Box::pin(async move {
            let mut session = LocalSession::new(self.superuser_session(POSTGRES)?);
            let outcome = session
                .call_session_method(move |session| {
                    session.restore_database(backup, database, name, on_misplaced).boxed()
                })
                .await;
            session.close().await;
            outcome
        })
    }
}
