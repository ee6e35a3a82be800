//! Statements about databases. CREATE and DROP DATABASE cannot run in a transaction block.

use std::{sync::Arc, time::Duration};

use analyzer::ddl::DatabaseStatement;
use catalog::{
    CatalogSnapshot, Database,
    access::{Securable, denied},
    error::{Severity, SqlError, SqlResult, SqlState, sql_bail, sql_error},
    store::prepared::PreparedRecord,
};
use ddl::{
    PendingDdl,
    access::authorize,
    database::{
        self,
        database_copy::{SourceDatabase, SourceKind},
        rewind,
    },
    replication::subscription,
};
use futures::FutureExt;
use proto::wire::SignalRequest;

use super::command::SchemaStatement;
use crate::session::{Session, SessionView, settings::identity, state::RunningStatement};

/// How long to wait for other sessions to leave a database, for example before DROP DATABASE.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const DISCONNECT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs CREATE, ALTER, DROP or COMMENT ON DATABASE.
pub(super) async fn run(
    session: &mut Session,
    statement: &DatabaseStatement,
    single: bool,
) -> SqlResult<RunningStatement> {
    let tag = match statement {
        DatabaseStatement::Create { .. } => "CREATE DATABASE",
        DatabaseStatement::Drop { .. } => "DROP DATABASE",
        DatabaseStatement::Rename { .. }
        | DatabaseStatement::Alter { .. }
        | DatabaseStatement::ResumeJobs { .. }
        | DatabaseStatement::RefreshVersion { .. } => "ALTER DATABASE",
        DatabaseStatement::Comment { .. } => "COMMENT",
    };
    if !single && matches!(statement, DatabaseStatement::Create { .. } | DatabaseStatement::Drop { .. }) {
        sql_bail!(ACTIVE_SQL_TRANSACTION, "{tag} cannot run inside a transaction block");
    }

    // Check the privileges before FORCE terminates any session.
    authorize::database(&session.snapshot(), statement)?;
    match statement {
        DatabaseStatement::Create { is_rewind: true, .. } => {
            return Err(SqlError::syntax("REWIND needs AS OF SYSTEM TIME"));
        }
        DatabaseStatement::Create { name, template, .. } => {
            session.create_database(statement, name, template.as_deref()).await?;
            return Ok(RunningStatement::new_completed(tag));
        }
        DatabaseStatement::Drop { name, force, .. } => {
            session.transaction().slot_access().check_no_active_slots(name).await?;
            if let Ok(database) = session.snapshot().database(name) {
                subscription::check_none(&*session.gateway.catalog_for_drop(database.id).await?, name)?;
            }
            wait_until_database_unused(&session.view(), name, *force).await?;
        }
        DatabaseStatement::Rename { name, .. } => wait_until_database_unused(&session.view(), name, false).await?,
        DatabaseStatement::Alter { .. }
        | DatabaseStatement::RefreshVersion { .. }
        | DatabaseStatement::ResumeJobs { .. }
        | DatabaseStatement::Comment { .. } => {}
    }

    let drops_branch = matches!(statement, DatabaseStatement::Drop { name, .. }
                if session.snapshot().database(name).is_ok_and(|database| database.origin.is_some()));
    session.run_schema_change(SchemaStatement::Database(statement), single).await?;

    // If this fails, a periodic job releases the branch's snapshot.
    if drops_branch && let Err(error) = session.gateway.release_branches().await {
        tracing::debug!(%error, "the snapshot of a dropped branch was not released yet");
    }
    Ok(RunningStatement::new_completed(tag))
}

impl Session {
    /// Adds the changes of a statement about a database to `pending`. Returns notices for the client.
    pub(super) async fn apply_database_statement(
        &mut self,
        pending: &mut PendingDdl,
        statement: &DatabaseStatement,
    ) -> SqlResult<Vec<SqlError>> {
        let gateway = Arc::clone(&self.gateway);
        let mut notices = database::run(&gateway, pending, statement).await?;

        if let DatabaseStatement::Rename { to, .. } = statement {
            if let Some(branch) = rewind::due(&pending.catalog, to) {
                let txn = self.transaction().txn().await?;
                notices.extend(rewind::run(&gateway, txn, pending, branch).boxed().await?);
            }
            let renamed = pending.catalog.database(to)?;
            notices.extend(renamed.pause_notice(Severity::Notice));
            if renamed.pending_rewind.is_none() {
                database::sequences::advance(&gateway, &renamed).boxed().await?;
            }
        }
        Ok(notices)
    }

    /// Runs and commits CREATE DATABASE, which copies a template. Fails with 55006 if other sessions use the template,
    /// and with 42501 if it is neither marked as a template nor owned by the user.
    async fn create_database(
        &mut self,
        statement: &DatabaseStatement,
        name: &str,
        template: Option<&str>,
    ) -> SqlResult<()> {
        let template = database::template(&self.snapshot(), template)?;
        let owner = self.snapshot().protection(&Securable::database(&template)).owner;
        check_may_copy(&self.snapshot(), &template, owner)?;

        self.run_ddl_uncommitted(SchemaStatement::Database(statement), true).await?;

        // Require that no other session uses the template only if it has tables or sequences to copy. Tools often stay
        // connected to the empty `template1` while they create databases.
        let template_catalog = self.catalog.load_at_cluster_version(template.id).await?;
        if template_catalog.tables().next().is_some() || template_catalog.sequences().next().is_some() {
            let in_use = |error: SqlError| match error.sqlstate {
                SqlState::OBJECT_IN_USE => error.clone().with_message(format!("source {}", error.message)),
                _ => error,
            };
            wait_until_database_unused(&self.view(), &template.name, false).await.map_err(in_use)?;
            // Write out the values that nodes cache for sequences, so that the copy starts from the current ones.
            catalog::store::sequence::flush_all(self.gateway.client()).await?;
        }

        let known_catalog = self.catalog.load_at_cluster_version(template.id).await?;
        let mut records = self.gateway.client().begin().await?;
        let catalog = catalog::store::catch_up(&records, &known_catalog).await?;
        let original = SourceDatabase { catalog: &catalog, database: &template, kind: SourceKind::Template };
        Box::pin(self.copy_database(name, original, &mut records)).await.map(drop)
    }
}

/// Fails with 42501 unless `template` is marked as one, or the user of `catalog` acts as its `owner`.
pub(super) fn check_may_copy(catalog: &CatalogSnapshot, template: &Database, owner: u32) -> SqlResult<()> {
    if template.is_template || catalog.acts_as(catalog.user(), owner) {
        return Ok(());
    }
    Err(denied(format!("permission denied to copy database \"{}\"", template.name)))
}

/// Waits until no other session uses a database; `force` terminates them. Fails with 55006 after `DISCONNECT_TIMEOUT`.
async fn wait_until_database_unused(view: &SessionView<'_>, name: &str, force: bool) -> SqlResult<()> {
    let Ok(database) = view.snapshot().database(name) else { return Ok(()) };
    let client = view.gateway.client().clone();
    let clock = view.gateway.config().clock.clone();
    let session_pid = view.backend.pid;
    let deadline = clock.now() + DISCONNECT_TIMEOUT;

    loop {
        let sessions = client.gateways().await?.into_iter().flat_map(|(_, gateway)| gateway.sessions);
        let others = sessions.filter(|session| session.database_id == database.id && session.pid != session_pid);
        let others: Vec<_> = others.collect();
        if force {
            // Check the privilege for all sessions before any is terminated.
            for session in &others {
                identity::check_signal_privilege(&view.snapshot(), session, true)?;
            }
        }
        let others: Vec<u32> = others.iter().map(|session| session.pid).collect();

        // Prepared transactions do not end by themselves, so they are not waited for.
        if others.is_empty() {
            let transactions = view.gateway.prepared()?;
            let id = database.id;
            let count = transactions.live(&move |record: &PreparedRecord| record.database == id).await?.len();
            if count == 0 {
                return Ok(());
            }
            return Err(sql_error!(OBJECT_IN_USE, "database \"{name}\" is being accessed by other users")
                .with_detail(format!("Prepared transactions that use the database: {count}.")));
        }

        if force {
            for pid in &others {
                client.signal(SignalRequest { pid: *pid, terminate: true, ..SignalRequest::default() }).await?;
            }
        }

        if clock.now() >= deadline {
            let count = others.len();
            let (verb, noun) = if count == 1 { ("is", "session") } else { ("are", "sessions") };
            return Err(sql_error!(OBJECT_IN_USE, "database \"{name}\" is being accessed by other users")
                .with_detail(format!("There {verb} {count} other {noun} using the database.")));
        }
        clock.sleep(DISCONNECT_POLL_INTERVAL).await;
    }
}
