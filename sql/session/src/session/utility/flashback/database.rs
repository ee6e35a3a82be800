//! FLASHBACK DATABASE, from any database.
//!
//! A session knows the catalog of its own database alone. So another database goes back in an internal session of the
//! same user. A dropped one first returns as it was last, in a commit of its own, and then goes back like any other.

use std::{future::pending, sync::Arc};

use catalog::{
    Database,
    access::Securable,
    error::{Severity, SqlError, SqlResult, SqlState, sql_error},
    garbage::Garbage,
    store::{self, dropped},
};
use ddl::{
    PendingDdl,
    flashback::{ReportLine, Request, Source, dropped_database::DroppedDatabase},
};
use futures::FutureExt;
use proto::Timestamp;
use syntax::flashback::Flashback;

use crate::session::{LocalSession, Session, state::Undo, utility::command::MAX_DDL_RETRIES};

/// The database that a statement means.
enum Target {
    Living(Database),
    /// Its id, and the last timestamp at which it existed.
    Dropped(u32, Timestamp),
}

impl Session {
    /// Takes the database `name` back to `ts`, or else to just before its drop.
    pub(super) async fn flash_back_database(
        &mut self,
        name: &str,
        ts: Option<Timestamp>,
        statement: &Flashback,
    ) -> SqlResult<Vec<ReportLine>> {
        let target = match ts {
            Some(ts) => self.database_at(name, ts, statement.new_name.is_some()).await?,
            None => self.last_dropped_database(name).await?,
        };

        let mut lines = Vec::new();
        let database = match target {
            Target::Living(database) => database,
            Target::Dropped(id, last_seen) => {
                self.check_in_timeline(last_seen).await?;
                let name = statement.new_name.as_deref().unwrap_or(name);
                lines = self.bring_database_back(id, last_seen, name, statement.is_dry_run).boxed().await?;
                if statement.is_dry_run {
                    return Ok(lines);
                }
                self.snapshot().database(name)?
            }
        };
        let Some(ts) = ts else { return Ok(lines) };

        let request = Request { ts, relations: None, new_name: None, source: Source::History };
        let changes = if database.id == self.backend.database.id {
            self.flash_back(&request, statement.is_dry_run).boxed().await
        } else {
            self.flash_back_elsewhere(&database, request, statement.is_dry_run).boxed().await
        };
        match changes {
            Ok(changes) => Ok([lines, changes].concat()),
            Err(error) if lines.is_empty() => Err(error),
            Err(error) => {
                let message = format!("database \"{}\" is back as it was last, but {}", database.name, error.message);
                Err(error.with_message(message))
            }
        }
    }

    async fn last_dropped_database(&mut self, name: &str) -> SqlResult<Target> {
        let mut namesakes = self.endings_in(0).await?.into_iter().filter(|(_, object)| object.name == name);
        let last = namesakes.next();
        if let Some((earlier_ts, _)) = namesakes.next() {
            let message = format!("several databases \"{name}\" were dropped, and this is the last one");
            let hint = format!("For the one before, say TO SYSTEM TIME '{earlier_ts}'.");
            self.outbox.notices.push(SqlError::notice(Severity::Warning, SqlState::WARNING, message).with_hint(hint));
        }
        last.map(|(ts, object)| Target::Dropped(object.oid, ts)).ok_or_else(|| {
            sql_error!(INVALID_CATALOG_NAME, "no database \"{name}\" was dropped lately")
                .with_hint("flaredb.dropped lists what can return. For a living database, say TO SYSTEM TIME.")
        })
    }

    /// Today's database of that name comes first, if it has existed at `ts`, and no dropped one is `wanted`.
    async fn database_at(&mut self, name: &str, ts: Timestamp, wants_dropped: bool) -> SqlResult<Target> {
        let today = self.snapshot();
        let client = self.gateway.client();
        let none = today.empty_database(catalog::database::NONE);
        let past = self.guard().run(store::load_past(&client.begin_at(ts), &none)).await?;
        let is_same =
            |one: &Database, other: Option<&Database>| other.is_some_and(|it| it.unique_id() == one.unique_id());

        let living = today.database(name).ok().filter(|it| is_same(it, past.database_by_id(it.id)));
        if let Some(living) = living.filter(|_| !wants_dropped) {
            return Ok(Target::Living(living));
        }
        let then = past
            .database(name)
            .map_err(|error| error.with_message(format!("database \"{name}\" did not exist at that time")))?;
        if let Some(now) = today.database_by_id(then.id).filter(|now| is_same(&then, Some(now))) {
            let error = sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "that database still exists, as \"{}\"", now.name);
            return Err(error.with_hint("Name it so, and leave RENAME TO out. For a copy, make a branch."));
        }

        let reading = async { dropped::note_of(&client.begin().await?, Garbage::Storage(then.large_objects)).await };
        match self.guard().run(reading).await? {
            Some(note) => Ok(Target::Dropped(then.id, Timestamp(note.seen_ts))),
            None => Err(sql_error!(SNAPSHOT_TOO_OLD, "the rows of database \"{name}\" have been deleted")),
        }
    }

    async fn bring_database_back(
        &mut self,
        id: u32,
        last_seen: Timestamp,
        name: &str,
        is_dry_run: bool,
    ) -> SqlResult<Vec<ReportLine>> {
        let mark = self.mark(Undo::Retry);
        let mut retries = 0;
        loop {
            match self.try_to_bring_back(id, last_seen, name, is_dry_run).boxed().await {
                Err(error) if error.is_retryable() && retries < MAX_DDL_RETRIES => retries += 1,
                outcome => return outcome,
            }
            self.roll_back_and_back_off(&mark).await?;
        }
    }

    async fn try_to_bring_back(
        &mut self,
        id: u32,
        last_seen: Timestamp,
        name: &str,
        is_dry_run: bool,
    ) -> SqlResult<Vec<ReportLine>> {
        self.ensure_open_transaction()?;
        let gateway = Arc::clone(&self.gateway);
        let today = self.snapshot();
        let reading = DroppedDatabase::read(gateway.client().begin_at(last_seen), id, name, &today);
        let database = self.guard().run(reading.boxed()).await?;
        let lines = self.guard().run(database.report(is_dry_run).boxed()).await?;
        if is_dry_run {
            return Ok(lines);
        }

        let txn = self.transaction().kv_txn_for_locks().await?;
        let mut pending = PendingDdl::new(&today);
        let notices = self.guard().run(database.stage(&gateway, &txn, &mut pending).boxed()).await?;
        self.transaction().set_pending_schema_changes(pending)?;
        self.commit().await?;
        self.outbox.notices.extend(notices);
        Ok(lines)
    }

    /// Runs `request` in a session of `database`, and passes this session's interrupts on to it.
    async fn flash_back_elsewhere(
        &mut self,
        database: &Database,
        request: Request,
        is_dry_run: bool,
    ) -> SqlResult<Vec<ReportLine>> {
        let today = self.snapshot();
        today.check_owner(&Securable::database(database))?;
        let lock_timeout = ("lock_timeout", self.state.settings.show("lock_timeout")?);
        let mut other = LocalSession::new(self.node.internal_session(today.user(), &database.name, &[lock_timeout])?);

        let cancel = other.backend().cancel.clone();
        let guard = self.guard();
        let mut interruption = None;
        let forwarding = async {
            interruption = guard.run(pending::<SqlResult<()>>()).await.err();
            cancel.cancel();
            pending().await
        };
        let running =
            other.call_session_method(move |session| session.flash_back_internally(request, is_dry_run).boxed());
        let outcome = tokio::select! {
            biased;
            outcome = running => outcome,
            never = forwarding => never,
        };
        other.close().await;

        let (lines, notices) = outcome.map_err(|error| match interruption {
            Some(cause) if error.sqlstate == SqlState::QUERY_CANCELED => cause,
            _ => error,
        })?;
        self.outbox.notices.extend(notices);
        Ok(lines)
    }

    async fn flash_back_internally(
        &mut self,
        request: Request,
        is_dry_run: bool,
    ) -> SqlResult<(Vec<ReportLine>, Vec<SqlError>)> {
        self.await_database().await?;
        self.begin_statement("FLASHBACK DATABASE")?;
        gateway::thread::enter().await?;
        self.check_flashback_allowed(is_dry_run).await?;

        let lines = self.flash_back(&request, is_dry_run).boxed().await?;
        Ok((lines, std::mem::take(&mut self.outbox.notices)))
    }
}
