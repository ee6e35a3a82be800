//! `flaredb restore --table`: loads tables of a backup, and publishes them by a flashback.

use std::sync::Arc;

use catalog::{
    error::{SqlError, SqlResult},
    store,
};
use ddl::{
    PendingDdl,
    database::database_copy::RecordSource,
    flashback::{Request, Source, restoration::Restoration},
};
use futures::{FutureExt, future::BoxFuture};
use gateway::{placement::OnMisplaced, thread};
use syntax::flashback::parse_relation_name;

use crate::session::{LocalSession, Session, node::SqlNode, utility::database_copy::read_backup_catalog};

/// Which tables of a backup are restored, and where to.
pub struct TableRestore {
    /// The tables' database in the backup.
    pub database: String,
    /// Their names as in SQL, with or without a schema.
    pub tables: Vec<String>,
    /// The database of this cluster that gets them.
    pub into: String,
    /// The name that the only table gets.
    pub new_name: Option<String>,
    /// Whether a table that exists loses its rows and its definition.
    pub replaces: bool,
    /// What happens if the stores for a table's constraints are lacking.
    pub on_misplaced: OnMisplaced,
}

impl SqlNode {
    /// Restores tables of a `backup` in one commit. Returns notices for the user. Fails as FLASHBACK does, and with 42P07
    /// if a table exists and may not be replaced.
    pub fn restore_tables(
        self: &Arc<Self>,
        backup: Box<dyn RecordSource>,
        restore: TableRestore,
    ) -> BoxFuture<'_, SqlResult<Vec<SqlError>>> {
        Box::pin(async move {
            let mut session = LocalSession::new(self.superuser_session(&restore.into)?);
            let outcome =
                session.call_session_method(move |session| session.restore_tables(backup, restore).boxed()).await;
            session.close().await;
            outcome
        })
    }
}

impl Session {
    async fn restore_tables(
        &mut self,
        mut backup: Box<dyn RecordSource>,
        restore: TableRestore,
    ) -> SqlResult<Vec<SqlError>> {
        let names = restore.tables.iter().map(|name| parse_relation_name(name)).collect::<SqlResult<Vec<_>>>()?;
        let catalog = read_backup_catalog(&mut *backup, &restore.database).await?;
        let database = catalog.database(&restore.database)?;

        self.await_database().await?;
        self.begin_statement("flaredb restore")?;
        thread::enter().await?;
        self.check_flashback_allowed(false).await?;
        let gateway = Arc::clone(&self.gateway);
        store::ids::skip_past(gateway.client(), &catalog).await?;

        // The trial finds most errors before the load, which may take hours.
        let today = self.snapshot();
        let mut restoration = Restoration::new(catalog, database, &names, &today)?;
        let relations = Some(restoration.tables.clone());
        let ts = gateway.client().timestamp().await?;
        let request = Request { ts, relations, new_name: restore.new_name, source: Source::Backup(None) };
        let trial = self.plan_flashback(&request, &restoration.past(&today)).boxed().await?;
        restoration.check(&trial, restore.replaces)?;

        let backend = Arc::clone(&self.backend);
        let txn = self.transaction().txn().await?;
        let loaded =
            restoration.load((&gateway, &backend, &txn), &trial, &mut *backup, restore.on_misplaced).boxed().await?;

        // From here on a rollback deletes the loaded rows.
        let mut pending = PendingDdl::new(&today);
        pending.unpublished.clone_from(&loaded.storage_ids);
        self.ensure_open_transaction()?.pending = Some(Arc::new(pending));
        self.transaction().rebase_schema_changes();

        let ts = gateway.client().timestamp().await?;
        let request = Request { ts, source: Source::Backup(Some(Arc::new(loaded))), ..request };
        let past = restoration.past(&self.snapshot());
        self.flash_back_to(&request, &past, false).boxed().await?;
        Ok([restoration.notices, std::mem::take(&mut self.outbox.notices)].concat())
    }
}
