//! `CREATE DATABASE … TEMPLATE … AS OF SYSTEM TIME`, which creates a branch.
//!
//! The template is the database that had the name at that time, or else has it today. It is read at that snapshot, so it
//! may be busy, renamed or dropped. [`Session::protect_branch`] decides who may read what in the branch. The database's own owner,
//! privileges and settings are always today's ([`TemplateProperties`]).
//!
//! If a rewind has taken the template's name since, today's privileges are those of that rewind.

use std::sync::Arc;

use analyzer::ddl::DatabaseStatement;
use catalog::{
    CatalogSnapshot, Database,
    access::Securable,
    error::{Severity, SqlError, SqlResult, SqlState, sql_bail},
    garbage::Garbage,
    role::POSTGRES,
    store::{self, dropped},
};
use ddl::{
    access::authorize,
    database::{
        self,
        database_copy::{SourceDatabase, SourceKind, TemplateProperties},
    },
};
use futures::{FutureExt, future::BoxFuture};
use gateway::Gateway;
use kv::Txn;
use proto::Timestamp;
use syntax::AsOfTime;

use super::{branch_rights::Template, command::SchemaStatement, database::check_may_copy};
use crate::session::{LocalSession, Session, node::SqlNode, state::RunningStatement};

const TAG: &str = "CREATE DATABASE";

/// Runs CREATE DATABASE with AS OF SYSTEM TIME.
pub(super) async fn create(
    session: &mut Session,
    statement: &DatabaseStatement,
    time: &AsOfTime,
    single: bool,
) -> SqlResult<RunningStatement> {
    if !single {
        sql_bail!(ACTIVE_SQL_TRANSACTION, "{TAG} cannot run inside a transaction block");
    }
    authorize::database(&session.snapshot(), statement)?;

    let mut create = statement.clone();
    let DatabaseStatement::Create { name, template, locale, .. } = &mut create else {
        return Err(SqlError::internal("a branch is made by another statement"));
    };
    if **locale != Default::default() {
        return Err(SqlError::unsupported("a branch with a locale of its own"));
    }

    // The database begins empty, and the copy fills it in the same transaction.
    let name = name.clone();
    let template = template.replace("template0".to_owned());

    let ts = session.transaction().resolve_as_of(time).await?;
    let mut records = session.gateway.client().begin_at(ts);
    let gateway = Arc::clone(&session.gateway);
    let present = session.snapshot();
    let reading = read_template(&gateway, &present, &records, template.as_deref());
    let (template, database) = session.guard().run(reading.boxed()).await?;

    let properties = TemplateProperties::new(template.today(), &template.record_today);
    properties.complete(&mut create, &present);
    session.run_ddl_uncommitted(SchemaStatement::Database(&create), true).boxed().await?;
    properties.pass_on(session.pending_copy()?, &name)?;

    session.warn_of_namesake(&present, &template.record_today, &database.name);
    let catalog = session.protect_branch(&create, (time, ts), template).boxed().await?;
    let original = SourceDatabase { catalog: &catalog, database: &database, kind: SourceKind::Branch(ts) };
    let branch = session.snapshot().database(&name)?;
    session.copy_database(&name, original, &mut records).boxed().await?;
    session.advance_sequences(&branch).boxed().await;
    session.warn_of_short_room(&name).boxed().await;
    Ok(RunningStatement::new_completed(TAG))
}

/// Returns the template `name`, and its record at the snapshot of `past`.
/// Fails with 3D000 if there was no such database, and with 55000 if it is a branch that lacks rows.
async fn read_template(
    gateway: &Gateway,
    present: &CatalogSnapshot,
    past: &Txn,
    name: Option<&str>,
) -> SqlResult<(Template, Database)> {
    let cluster = store::load_past(past, &present.empty_database(catalog::database::NONE)).await?;
    if cluster.version == 0 {
        sql_bail!(SNAPSHOT_TOO_OLD, "the time of AS OF SYSTEM TIME lies before the creation of this cluster");
    }

    let template = find_template(&cluster, present, name)?;
    let catalog = store::load(past, template.id).await?;

    let last_catalog = last_catalog_of(gateway, &template).await?;
    let last_record = last_catalog.database_by_id(template.id).unwrap_or(&template);
    let rewind = database::template(present, name).ok().filter(|named| named.continues(&template));
    let successor = match &rewind {
        Some(rewind) => Some(last_catalog_of(gateway, rewind).await?),
        None => None,
    };

    let record_today = rewind.unwrap_or_else(|| last_record.clone());
    let owner = successor.as_ref().unwrap_or(&last_catalog).protection(&Securable::database(&record_today)).owner;
    check_may_copy(present, &record_today, owner)?;
    if template.origin.is_some() {
        let is_dropped = present.database_by_id(template.id).is_none();
        let hint = "It was dropped before it had all its rows. Make a new branch of its template.";
        let explain = |error: SqlError| if is_dropped { error.with_hint(hint) } else { error };
        last_record.check_filled("branch from").map_err(explain)?;
    }
    Ok((Template { then: catalog, last: last_catalog, successor, record_today }, template))
}

/// Returns the template's record in the past `cluster`. Fails with 55000 if `name` has passed from one living database
/// to another that is no rewind of it: the branch would not have the privileges of the one that the user sees under it.
fn find_template(cluster: &CatalogSnapshot, present: &CatalogSnapshot, name: Option<&str>) -> SqlResult<Database> {
    let named_then = database::template(cluster, name);
    let Ok(named_today) = database::template(present, name) else { return named_then };
    let template = match named_then {
        Ok(template) => template,
        Err(error) => return same_database_in(cluster, &named_today).cloned().ok_or(error),
    };

    if let Some(renamed) = same_database_in(present, &template)
        && renamed.id != named_today.id
        && !named_today.continues(&template)
    {
        let message = format!("database \"{}\" was another database at that time", named_today.name);
        let hint = format!("That one is now \"{}\". Name it, to get its past with its own privileges.", renamed.name);
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint));
    }
    Ok(template)
}

fn same_database_in<'a>(catalog: &'a CatalogSnapshot, database: &Database) -> Option<&'a Database> {
    catalog.database_by_id(database.id).filter(|other| other.unique_id() == database.unique_id())
}

/// Returns the newest catalog of a database, or the one just before it was dropped.
async fn last_catalog_of(gateway: &Gateway, database: &Database) -> SqlResult<CatalogSnapshot> {
    // Every database has a storage for large objects, whose note stands for the database.
    let now = gateway.client().begin().await?;
    if let Some(note) = dropped::note_of(&now, Garbage::Storage(database.large_objects)).await? {
        return store::load(&gateway.client().begin_at(Timestamp(note.seen_ts)), database.id).await;
    }

    let known_catalog = gateway.database_catalog(database.id).await?;
    if known_catalog.database_by_id(database.id).is_none_or(|today| today.unique_id() != database.unique_id()) {
        return Err(SqlError::serialization("The template database was dropped while it was copied."));
    }
    Ok(Arc::unwrap_or_clone(known_catalog))
}

impl SqlNode {
    /// Drops the branches that a restore has brought without their rows. Returns their names.
    pub fn drop_branches_without_source(self: &Arc<Self>) -> BoxFuture<'_, SqlResult<Vec<String>>> {
        Box::pin(async move {
            let mut session = LocalSession::new(self.superuser_session(POSTGRES)?);
            let outcome = session.call_session_method(|session| session.drop_branches_without_source().boxed()).await;
            session.close().await;
            outcome
        })
    }
}

impl Session {
    /// Warns if the template was dropped, and an unrelated database has the `name` that it had at the branch's time.
    fn warn_of_namesake(&mut self, present: &CatalogSnapshot, template: &Database, name: &str) {
        if same_database_in(present, template).is_none() && present.database(name).is_ok() {
            let message = format!("the template is the dropped database \"{name}\", not today's");
            let warning = SqlError::notice(Severity::Warning, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_detail("The branch has the privileges and settings that it had when it was dropped.");
            self.outbox.notices.push(warning);
        }
    }

    /// Advances the sequences of a committed branch. An error would tell the client that there is no branch.
    async fn advance_sequences(&mut self, branch: &Database) {
        let gateway = Arc::clone(&self.gateway);
        let Err(error) = self.guard().run(database::sequences::advance(&gateway, branch).boxed()).await else { return };

        let message = format!("the sequences of the branch \"{}\" may repeat numbers of its template", branch.name);
        let warning = SqlError::notice(Severity::Warning, SqlState::WARNING, message)
            .with_detail(format!("They were not advanced: {}.", error.message))
            .with_hint("Make the branch again, or advance them with setval.");
        self.outbox.notices.push(warning);
    }

    /// Warns if the new branch `name` lacks rows, and there is no room to fill them.
    async fn warn_of_short_room(&mut self, name: &str) {
        let is_unfilled = self.gateway.known_catalog().database(name).is_ok_and(|branch| branch.origin.is_some());
        if is_unfilled && self.gateway.client().room_for_copies().await.is_ok_and(|bytes| bytes == 0) {
            let message = format!("the disks have no room to fill the branch \"{name}\"");
            let warning = SqlError::notice(Severity::Warning, SqlState::DISK_FULL, message)
                .with_detail("It can be read and written, but more slowly until it is filled.")
                .with_hint("flaredb.jobs shows the filling, and what it waits for.");
            self.outbox.notices.push(warning);
        }
    }

    async fn drop_branches_without_source(&mut self) -> SqlResult<Vec<String>> {
        let cluster = self.catalog.current();
        let branches = cluster.databases().filter(|database| database.lacks_source());
        let names = Vec::from_iter(branches.map(|branch| branch.name.clone()));
        if names.is_empty() {
            return Ok(names);
        }

        self.catalog.held().await?;
        self.await_database().await?;
        self.begin_statement("flaredb restore")?;
        self.ensure_open_transaction()?.read_only = false;
        for name in &names {
            let alter =
                DatabaseStatement::Alter { name: name.clone(), is_template: Some(false), connection_limit: None };
            let drop = DatabaseStatement::Drop { name: name.clone(), if_exists: true, force: false };
            for statement in [alter, drop] {
                self.run_schema_change(SchemaStatement::Database(&statement), false).boxed().await?;
            }
        }
        self.commit().await?;

        tracing::warn!(?names, "branches that were not filled yet are left out");
        Ok(names)
    }
}
