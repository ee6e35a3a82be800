//! Fires event triggers around DDL commands (PostgreSQL manual, 40.1).
//!
//! ```text
//!   ddl_command_start ──► the command, with table_rewrite ──► sql_drop ──► ddl_command_end
//! ```
//!
//! All of that is one transaction. A command with CONCURRENTLY has its own transactions, so its first and last events
//! have theirs too.

use std::sync::Arc;

use analyzer::ddl::{CommandSubject, CreateIndex, Ddl, DdlCommand, DdlEvent, Utility, access::AccessStatement};
use catalog::{
    Address, CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState, sql_bail},
    types::Datum,
};
use ddl::{PendingDdl, command_report::ExecutedCommand, drop::Request, object::event_trigger};
use gateway::thread;
use pg::{ObjectKind, ParsedStatement, Rows};
use syntax::split_points;

use super::{
    access,
    command::{MAX_DDL_RETRIES, SchemaStatement},
};
use crate::{
    plan::PlanKind,
    session::{
        Session, SessionView, TransactionAccess,
        host::HostScope,
        state::{EventTriggerState, Portal, RunningStatement, StatementState, Undo},
    },
};

/// Returns the error for a function that is called outside of `place` (39P03).
fn not_in_trigger_error(function: &str, place: &str) -> SqlError {
    SqlError::new(SqlState("39P03"), format!("{function}() can only be called in {place} event trigger function"))
}

/// Parses a statement; `None` if it fires no event triggers.
fn parse_event_trigger_command(sql: &str) -> Option<(ParsedStatement, DdlCommand)> {
    let (mut statements, has_split) = match pg::parse(sql) {
        Ok(statements) => (statements, false),
        Err(_) => (pg::parse(&split_points::without_clause(sql)?).ok()?, true),
    };
    let parsed = statements.pop()?;
    let command = DdlCommand::of(&parsed)?;
    // Like CONCURRENTLY, CREATE TABLE … SPLIT commits by itself.
    Some((parsed, DdlCommand { is_concurrent: command.is_concurrent || has_split, ..command }))
}

/// Returns whether the command is a DROP, other than of a part of a table.
fn is_drop_of_objects(parsed: &ParsedStatement, command: &DdlCommand) -> bool {
    analyzer::ddl::object::DropStatement::of(parsed).is_some() && command.dropped_parts.is_empty()
}

/// Returns the objects that DROP or DROP OWNED names; none for any other command, or if it would fail.
pub(crate) fn named_in_drop(
    catalog: &Arc<CatalogSnapshot>,
    parsed: &ParsedStatement,
    command: &DdlCommand,
) -> Vec<Address> {
    let request = match AccessStatement::of(parsed) {
        Ok(Some(AccessStatement::DropOwned { roles, cascade })) => access::owned_objects(catalog, &roles, cascade),
        _ if is_drop_of_objects(parsed, command) => Request::read(catalog, parsed.text()),
        _ => return Vec::new(),
    };
    request.map(|request| request.named).unwrap_or_default()
}

/// Returns the ids for [`ExecutedCommand::written`].
pub(crate) fn written_ids(pending: &PendingDdl) -> Vec<u32> {
    let mut ids = Vec::from_iter(pending.changes.put.iter().map(|table| table.id));
    ids.extend(pending.changes.put_sequences.iter().map(|sequence| sequence.id));
    ids.extend(pending.changes.put_objects.iter().map(|object| object.id));
    ids.sort_unstable();
    ids
}

impl StatementState {
    pub(crate) fn innermost_event_trigger_state(&mut self) -> SqlResult<&mut EventTriggerState> {
        self.ddl_commands.last_mut().ok_or_else(|| SqlError::internal("no DDL command runs"))
    }

    /// Returns the command whose event triggers are running, if the event is `required`.
    fn firing_event_trigger_state(&self, required: Option<DdlEvent>) -> Option<&EventTriggerState> {
        let frame = self.ddl_commands.last()?;
        let event = frame.event?;
        required.is_none_or(|required| required == event).then_some(frame)
    }

    /// Implements `pg_event_trigger_dropped_objects`, which is called `name`.
    pub(crate) fn dropped_object_rows(&self, name: &str) -> SqlResult<Rows> {
        let dropped =
            self.firing_event_trigger_state(Some(DdlEvent::SqlDrop)).and_then(|frame| frame.dropped_objects.as_ref());
        dropped.ok_or_else(|| not_in_trigger_error(name, "a sql_drop"))?.rows()
    }

    /// Implements `pg_event_trigger_table_rewrite_oid` and `pg_event_trigger_table_rewrite_reason`.
    pub(crate) fn eval_table_rewrite_function(&self, name: &str) -> SqlResult<Datum> {
        let frame = self.firing_event_trigger_state(Some(DdlEvent::TableRewrite));
        let (table, reasons) = frame.ok_or_else(|| not_in_trigger_error(name, "a table_rewrite"))?.rewrites.current;
        Ok(if name.ends_with("oid") { Datum::Oid(table) } else { Datum::Int4(reasons) })
    }
}

impl Session {
    /// Runs a statement with the event triggers that it fires. `single` means that it is its own transaction: it is
    /// then committed here, and retried after a conflict.
    pub(crate) async fn run_with_event_triggers(
        &mut self,
        portal: &mut Portal,
        single: bool,
    ) -> SqlResult<RunningStatement> {
        thread::enter().await?;
        self.catalog.held().await?;
        let Some((parsed, command)) = parse_event_trigger_command(&portal.prepared.sql) else {
            return self.run_utility_statement(portal, single).await;
        };

        // A statement within CREATE SCHEMA fires no events of its own. It is reported with that command.
        let frames = &self.statement.ddl_commands;
        if frames.last().is_some_and(|frame| frame.tag == "CREATE SCHEMA" && frame.event.is_none()) {
            let mut runner = EventTriggerRunner { session: self, parsed: &parsed, command: &command };
            let (statement, executed) = runner.run_and_record_command(portal, false).await?;
            self.statement.innermost_event_trigger_state()?.executed_commands.push(executed);
            return Ok(statement);
        }

        let depth = frames.len();
        let mark = self.mark(Undo::Retry);
        let mut retries = 0;
        loop {
            self.statement.ddl_commands.push(EventTriggerState { tag: command.tag, ..EventTriggerState::default() });
            let mut runner = EventTriggerRunner { session: self, parsed: &parsed, command: &command };
            let result = runner.run_with_start_and_end_events(portal, single).await;
            self.statement.ddl_commands.truncate(depth);

            match result {
                Err(error)
                    if single
                        && !command.is_concurrent
                        && self.statement.may_retry(&error)
                        && retries < MAX_DDL_RETRIES =>
                {
                    retries += 1;
                    self.roll_back_and_back_off(&mark).await?;
                }
                other => return other,
            }
        }
    }

    /// Calls the triggers of an event of the innermost running command. Must be called on the session's thread.
    pub(crate) fn call_event_triggers(&mut self, event: DdlEvent) -> SqlResult<()> {
        let frame = self.statement.innermost_event_trigger_state()?;
        frame.event = Some(event);
        let tag = frame.tag;
        let catalog = self.snapshot();
        for id in event_trigger::functions(&catalog, event, tag) {
            self.with_runtime(&catalog.shared(), HostScope::default(), |_, runtime| {
                Ok(executor::routine::call_event_trigger(runtime, id, event, tag)?)
            })?;
        }
        self.statement.innermost_event_trigger_state()?.event = None;
        Ok(())
    }
}

/// A running DDL command in a database that may have event triggers.
pub(super) struct EventTriggerRunner<'a> {
    pub session: &'a mut Session,
    pub parsed: &'a ParsedStatement,
    command: &'a DdlCommand,
}

impl EventTriggerRunner<'_> {
    /// Runs the command, and fires its events before and after it. With `single`, also commits.
    async fn run_with_start_and_end_events(
        &mut self,
        portal: &mut Portal,
        single: bool,
    ) -> SqlResult<RunningStatement> {
        let tag = self.command.tag;
        let commits_itself = single && self.command.is_concurrent;

        // A read-only transaction may run REINDEX.
        if !matches!(self.command.subject, CommandSubject::Indexes(_)) {
            self.session.transaction().admit_write(tag, false)?;
        }

        self.fire_event(DdlEvent::CommandStart).await?;
        // A command with CONCURRENTLY runs its own transactions, so the start triggers' writes are committed first.
        if commits_itself {
            Box::pin(self.precheck_concurrently_command()).await?;
            self.session.commit().await?;
        }

        let is_watched =
            |session: &Session, event: DdlEvent| !event_trigger::functions(&session.snapshot(), event, tag).is_empty();
        if is_watched(self.session, DdlEvent::TableRewrite) {
            Box::pin(self.begin_rewrite_events()).await?;
        }
        // Resolve what the command drops while it still exists.
        let named_objects =
            if is_watched(self.session, DdlEvent::SqlDrop) { Some(self.objects_to_drop().await?) } else { None };

        let (statement, executed) = self.run_and_record_command(portal, commits_itself).await?;
        self.session.fire_remaining_rewrite_events()?;

        // Record what the command has done, for the functions by which the remaining triggers ask about it.
        let frame = self.session.statement.innermost_event_trigger_state()?;
        frame.dropped_objects =
            named_objects.map(|objects| executed.dropped(objects)).filter(|dropped| !dropped.is_empty());
        frame.executed_commands.insert(0, executed);
        if frame.dropped_objects.is_some() {
            self.fire_event(DdlEvent::SqlDrop).await?;
        }

        self.fire_event(DdlEvent::CommandEnd).await?;
        if single {
            self.session.mark_moves_as_single();
            self.session.commit().await?;
        }
        Ok(statement)
    }

    /// Runs the command itself, and keeps the catalogs before and after it.
    async fn run_and_record_command(
        &mut self,
        portal: &mut Portal,
        single: bool,
    ) -> SqlResult<(RunningStatement, ExecutedCommand)> {
        let before = self.session.snapshot();
        let earlier_notices = self.session.outbox.notices.len();
        let statement = self.session.run_utility_statement(portal, single).await;
        // A dry run for `table_rewrite` may already have sent some of the command's notices.
        self.session.outbox.drop_repeated_notices(earlier_notices, self.session.statement.notices_sent_by_dry_run());
        self.session.discard_hidden_notices(earlier_notices);
        self.session.outbox.order_notices(earlier_notices, &self.session.backend);
        let statement = statement?;

        // Collect the ids of the objects that the command may have changed, for `pg_event_trigger_ddl_commands`.
        // One that has committed itself creates no table, sequence or object.
        let written = self.session.ensure_open_transaction()?.pending.as_deref().map(written_ids).unwrap_or_default();

        let command = self.command.clone();
        let replaces = self.parsed.replaces();
        let after = self.session.snapshot();
        Ok((statement, ExecutedCommand { command, replaces, before, after, written }))
    }

    /// Returns the objects that DROP or DROP OWNED names, after locking their tables. The command reports any error.
    async fn objects_to_drop(&mut self) -> SqlResult<Vec<Address>> {
        if is_drop_of_objects(self.parsed, self.command) && !self.command.is_concurrent {
            let statement = SchemaStatement::Define(self.parsed.text(), self.command.tag);
            self.session.transaction().begin_schema_change(statement).await?;
        }
        Ok(named_in_drop(&self.session.snapshot(), self.parsed, self.command))
    }

    /// Checks a command with CONCURRENTLY before the writes of its start triggers are committed, so that a refusal
    /// undoes them. Like PostgreSQL, fails with 0A000 if DROP INDEX would have to commit any.
    async fn precheck_concurrently_command(&mut self) -> SqlResult<()> {
        // If the start triggers have written nothing, their commit needs no check.
        let has_xid = self.session.backend.xid() != 0;
        let open = self.session.ensure_open_transaction()?;
        let has_written = |txn: &kv::Txn| txn.write_count() > 0 || txn.lock_place() != kv::LockPlace::default();
        if !has_xid && open.pending.is_none() && !open.txn.as_ref().is_some_and(has_written) {
            return Ok(());
        }

        // A dry run executes the command on empty tables and discards it, which reveals the command's errors.
        if analyzer::ddl::object::DropStatement::of(self.parsed).is_some() {
            let dry_run =
                self.session.dry_run_ddl(SchemaStatement::Define(self.parsed.text(), self.command.tag)).await?;
            if dry_run.changes.put.iter().all(|table| table.is_temporary()) {
                return Ok(());
            }
            sql_bail!(FEATURE_NOT_SUPPORTED, "DROP INDEX CONCURRENTLY must be first action in transaction");
        }

        let Ok(Some(Utility::Ddl(ddl))) = Utility::of(self.parsed, &self.session.backend.database.name) else {
            return Ok(());
        };
        let ddl = match *ddl {
            // A concurrent build publishes its index at once. On a partitioned table it is refused before that.
            Ddl::CreateIndex(create) => {
                let catalog = self.session.snapshot();
                let concurrently =
                    catalog.relation(&create.table).is_ok_and(|indexed| indexed.family.partitioned_by.is_some());
                Ddl::CreateIndex(CreateIndex { concurrently, ..create })
            }
            detach @ Ddl::AlterTable(_) => detach,
            _ => return Ok(()),
        };
        self.session.dry_run_ddl(SchemaStatement::Ddl(&ddl, self.parsed.text())).await.map(drop)
    }

    /// Calls the triggers of an event of the innermost running command.
    async fn fire_event(&mut self, event: DdlEvent) -> SqlResult<()> {
        thread::enter().await?;
        self.session.call_event_triggers(event)
    }
}

/// Returns false if the portal's statement is sure to fire no event trigger.
pub(crate) fn may_fire_event_triggers(access: &mut TransactionAccess<'_>, portal: &Portal) -> bool {
    let is_ddl = match portal.plan.kind {
        PlanKind::Define(_) | PlanKind::CreateAs(_) => true,
        _ => portal.prepared.utility.as_ref().is_some_and(|statement| statement.may_fire_event_triggers()),
    };
    if !is_ddl {
        return false;
    }

    // Look at the newest catalog. Without a valid lease it may be stale, so assume that there are triggers.
    access.rebase_schema_changes();
    access.settings.is_on("event_triggers")
        && (!access.catalog.holds() || access.snapshot().of_kind(ObjectKind::EventTrigger).next().is_some())
}

/// Implements `pg_event_trigger_ddl_commands`, which is called `name`.
pub(crate) fn executed_command_rows(view: &SessionView<'_>, name: &str) -> SqlResult<Rows> {
    let frame = view.statement.firing_event_trigger_state(None).ok_or_else(|| not_in_trigger_error(name, "an"))?;
    let catalog = view.snapshot();
    Ok(frame.executed_commands.iter().map(|command| command.rows(&catalog)).collect::<SqlResult<Vec<_>>>()?.concat())
}
