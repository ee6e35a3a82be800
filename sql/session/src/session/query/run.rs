//! Runs queries and DML: table locks, the surrounding transaction, retries, and the responses sent to the client.

use std::{
    collections::VecDeque,
    future::Future,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use catalog::{
    FenceOutcome,
    error::{SqlError, SqlResult, SqlState},
    planted::Planted,
    types::Datum,
};
use futures::future::BoxFuture;
use gateway::thread;
use pg::control::ControlStatement;
use table::{
    counters::Counter,
    write::{Isolation, RowLocking},
};

use super::{counted_run::StatementStatsRecorder, query_portal::BoundPlan};
use crate::{
    keyplan::{KeyPlan, execution_state::ExecutionState, hint, run as keyrun},
    plan::{ConstraintChecks, PlanKind, StatementPlan},
    session::{
        Session, Step, TransactionAccess,
        host::clock::to_unix_us,
        protocol::{
            portal::{CommandTag, Portal, PortalState, RowSource, RunningStatement},
            step::{RowBatch, RowShape},
        },
        transaction::{FirstSnapshot, TransactionState},
        utility::{command::SchemaStatement, event_triggers::may_fire_event_triggers},
    },
};

/// Maximum retries of a single statement after conflicts, before the error goes to the client.
pub(crate) const MAX_STATEMENT_RETRIES: u32 = 100;
/// The pauses before a statement is retried after a conflict.
pub(crate) const RETRY_BACKOFF: kv::Backoff = kv::Backoff::new(Duration::from_micros(500), Duration::from_millis(50));
/// Maximum retries after conflicts for multi-step DDL, such as CREATE TABLE AS, outside of a transaction block.
const MAX_MULTI_STEP_DDL_RETRIES: u32 = 3;

/// The number of rows after which a simple range scan moves from the async task to the session's dedicated thread.
/// There, admission control limits its CPU use.
const LONG_SCAN_THRESHOLD_ROWS: u64 = 2048;

/// Runs `work`, and interrupts it on a cancel request or a timeout. The returned future does not borrow the session,
/// because a session is not `Sync`.
pub(crate) fn run_interruptible<T, F>(session: &Session, work: F) -> impl Future<Output = SqlResult<T>> + use<T, F>
where
    F: Future<Output = SqlResult<T>>,
{
    session.guard().run(work)
}

/// Returns whether a statement may read or change data. The others, such as ROLLBACK and SET, also run on a node that
/// has no catalog lease.
fn needs_catalog_lease(portal: &Portal) -> bool {
    match portal.plan.kind {
        PlanKind::Empty | PlanKind::Control(_) | PlanKind::Prepare(_) | PlanKind::Fetch(_) => false,
        _ => portal.prepared.utility.as_ref().is_none_or(|statement| statement.needs_thread()),
    }
}

impl Session {
    /// Starts a new statement: clears earlier cancel requests and per-statement state, and starts `statement_timeout`.
    pub fn begin_statement(&mut self, sql: &str) -> SqlResult<()> {
        if let Some(clock) = &self.settings.format.clock {
            clock.start_statement();
            self.transaction.message_us = Some(to_unix_us(clock.statement_start()));
        }

        // The lease is read first. Its renewal between the two steps would make old settings count as current.
        self.transaction.has_outdated_settings =
            !self.catalog.holds() || self.transaction.schema_change_in_doubt.is_some();
        self.settings_editor().reload_system_settings();

        // Show the statement in `pg_stat_activity`.
        self.backend.runs(sql, self.gateway.now_us(), self.settings.parsed.log.lock_waits_after);

        self.backend.resources.charge_task();
        self.audit.begin_message();
        self.backend.sequences.forget_ahead();
        self.transaction.has_lasting_effect = false;
        self.transaction.nextval_calls = 0;
        self.transaction.routines.is_in_vacuum = false;
        self.transaction.routines.ddl_commands.clear();
        self.transaction.cumulative.begin_statement();
        self.transaction.cumulative.counters.set_track_counts(self.settings.parsed.track_counts);

        self.restart_interrupts();
        self.check_temporary_oids()?;
        self.backend.advisory.check()
    }

    /// Clears earlier cancel requests, and starts `statement_timeout`. As in PostgreSQL, Parse and Bind do that too,
    /// because literals and parameters may take long to read.
    pub(crate) fn restart_interrupts(&mut self) {
        self.backend.cancel.reset();
        let timeout = self.settings.parsed.statement_timeout;
        self.set_statement_deadline(timeout.map(|timeout| self.gateway.config().clock.now() + timeout));
    }

    /// Sets the time at which the running statement is interrupted, also inside of a function.
    pub(crate) fn set_statement_deadline(&mut self, deadline: Option<kv::Instant>) {
        self.statement_deadline = deadline;
        gateway::running::begin(&self.backend.cancel, &self.gateway.config().clock, deadline);
    }

    /// Repeats a failed `check_schema_current` once the catalog lease is not in doubt, so that a step of the wall clock
    /// fails no statement.
    pub(crate) async fn recheck_schema(&mut self) -> SqlResult<()> {
        let resolution = self.catalog.resolve_doubt();
        resolution.await;
        self.transaction.check_schema_current(&self.catalog)
    }

    /// Waits for the catalog lease and for the session's schema change in doubt. Then applies the audit settings and
    /// quotas that have changed meanwhile. Fails with 57P03 if the lease is not renewed.
    async fn await_current_settings(&mut self) -> SqlResult<()> {
        let catalog = Arc::clone(&self.catalog);
        let schema_change = self.transaction.schema_change_in_doubt.clone();
        let current = async move {
            catalog.held().await?;
            let Some(schema_change) = schema_change else { return Ok(()) };
            schema_change.await;
            catalog.held().await
        };
        // A lease that was in doubt at the statement's start may have turned out to be over.
        let outcome = run_interruptible(self, current).await.and_then(|()| self.backend.advisory.check());
        if outcome.is_err() {
            self.abort_after_error(false);
            return outcome;
        }

        self.settings_editor().reload_system_settings();
        self.transaction.has_outdated_settings = false;
        self.transaction.schema_change_in_doubt = None;
        Ok(())
    }

    /// Starts a portal's statement. `last` means that no statement follows before the Sync or the end of the Query
    /// message. If no transaction is open either, the statement runs as a transaction of its own.
    pub(crate) async fn start_portal(&mut self, portal: &mut Portal, last: bool) -> SqlResult<RunningStatement> {
        self.start_portal_with_read_view(portal, last, None).await
    }

    /// Like [`Self::start_portal`]. A query or DML statement reads through `view`, if that is given
    /// ([`super::QueryOptions::view`]).
    pub(super) async fn start_portal_with_read_view(
        &mut self,
        portal: &mut Portal,
        last: bool,
        view: Option<kv::Txn>,
    ) -> SqlResult<RunningStatement> {
        if !portal.plan.ends_transaction() && !matches!(portal.plan.kind, PlanKind::Empty) {
            self.transaction.check_not_failed()?;
        }

        if self.transaction.has_outdated_settings && needs_catalog_lease(portal) {
            Box::pin(self.await_current_settings()).await?;
        }
        if let Some(wait) = self.admit_statement(portal) {
            wait.await?;
        }

        let is_counted = !self.backend.is_internal() && self.catalog.current().counts_statements();
        portal.counted_run = is_counted
            .then(|| StatementStatsRecorder::new(Arc::clone(&portal.prepared), self.gateway.config().clock.now()));

        if matches!(portal.plan.kind, PlanKind::Key(_) | PlanKind::Query(_)) {
            return self.run_query_or_dml(portal, last, view).await;
        }

        let single = last && matches!(self.transaction.state, TransactionState::Idle);
        let was_audited = self.is_audited();

        // A command of several steps that is its own transaction runs again after a conflict.
        let has_steps = matches!(portal.plan.kind, PlanKind::CreateAs(_))
            || portal.prepared.utility.as_ref().is_some_and(|statement| statement.has_steps());
        let checkpoint = (single && has_steps).then(|| Box::new(self.take_retry_checkpoint()));
        let mut retries = 0;
        loop {
            match (self.run_and_audit_utility(portal, single).await, &checkpoint) {
                (Err(error), Some(checkpoint))
                    if self.transaction.may_retry(&error) && retries < MAX_MULTI_STEP_DDL_RETRIES =>
                {
                    retries += 1;
                    self.roll_back_for_retry(checkpoint);
                }
                (Err(error), _) => {
                    // Hide the row values in the error that the user may not read.
                    let error = self.snapshot().redacted(error);
                    self.abort_after_error(single);
                    return Err(error);
                }
                (Ok(running), _) if !was_audited && self.is_audited() => {
                    return self.audit_first_set(portal).map(|()| running);
                }
                (Ok(running), _) => return Ok(running),
            }
        }
    }

    /// Like [`Self::run_utility_with_event_triggers`], and logs the statement if the session is audited.
    fn run_and_audit_utility<'a>(
        &'a mut self,
        portal: &'a mut Portal,
        single: bool,
    ) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        if self.is_audited() {
            Box::pin(self.run_audited_command(portal, single))
        } else {
            self.run_utility_with_event_triggers(portal, single)
        }
    }

    /// Runs a statement that is neither a query nor DML, and the event triggers that it fires.
    pub(crate) fn run_utility_with_event_triggers<'a>(
        &'a mut self,
        portal: &'a mut Portal,
        single: bool,
    ) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        if may_fire_event_triggers(&mut self.transaction(), portal) {
            Box::pin(self.run_with_event_triggers(portal, single))
        } else {
            self.run_utility_statement(portal, single)
        }
    }

    /// Runs a statement that is neither a query nor DML.
    pub(crate) fn run_utility_statement<'a>(
        &'a mut self,
        portal: &'a mut Portal,
        single: bool,
    ) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(async move {
            // Evaluating expressions may block, so most commands move to the session's dedicated thread.
            let needs_thread = !matches!(
                portal.plan.kind,
                PlanKind::Empty | PlanKind::Control(_) | PlanKind::Execute(_) | PlanKind::Prepare(_)
            ) && portal.prepared.utility.as_ref().is_none_or(|statement| statement.needs_thread());
            if needs_thread {
                thread::enter().await?;
            }

            let sql = &portal.prepared.sql;
            match portal.plan.kind.clone() {
                PlanKind::Empty => Ok(RunningStatement::with_tag(CommandTag::Empty)),
                PlanKind::Utility => match &portal.prepared.utility {
                    Some(statement) => statement.run(self, single).await,
                    None => Err(SqlError::internal("a utility statement without its parse tree")),
                },
                PlanKind::Execute(execute) => Box::pin(self.execute_prepared(&execute, portal, single)).await,
                PlanKind::Control(statement) => match portal.plan.as_of.clone() {
                    None => Box::pin(self.run_session_control_statement(&statement, single)).await,
                    Some(as_of_time) => {
                        Box::pin(self.run_begin_as_of_system_time(&statement, single, &as_of_time)).await
                    }
                },
                PlanKind::Define(tag) => {
                    Box::pin(self.run_schema_change(SchemaStatement::Define(sql, tag), single)).await
                }
                PlanKind::CreateAs(create) => {
                    self.run_create_table_as(&create, Arc::clone(&portal.plan), &portal.params, single).await
                }
                PlanKind::InsertAsOf(insert) => Box::pin(self.run_insert_as_of(insert, portal, single)).await,
                PlanKind::Copy(copy) => self.start_copy(&copy, single).await,
                PlanKind::Declare(declare) => {
                    let types = portal.plan.param_types.clone();
                    self.declare_cursor(&declare, &portal.prepared.sql, types, portal.params.clone(), single)
                }
                PlanKind::Explain(explain) => self.explain_statement(&explain, portal, single).await,
                PlanKind::Prepare(prepare) => {
                    let running = self.preparer().run_prepare(&prepare, &portal.prepared)?;
                    Box::pin(self.describe_prepared_as_of(&prepare.name)).await?;
                    Box::pin(self.lock_tables_after_prepare(&prepare.name)).await.map(|()| running)
                }
                PlanKind::Fetch(fetch) => {
                    let started = self.run_fetch(&fetch);
                    self.transaction().return_unused_sequence_values().and(started)
                }
                PlanKind::Key(_) | PlanKind::Query(_) => {
                    Err(SqlError::internal("a statement about rows among the commands"))
                }
            }
        })
    }

    /// Runs a utility statement, such as DDL, that a function has issued. Returns the row count in its command tag, or
    /// 0.
    pub fn run_utility<'a>(&'a mut self, text: &'a str) -> BoxFuture<'a, SqlResult<u64>> {
        Box::pin(async move {
            let classified = crate::session::utility::parse_and_classify(text, &self.backend.database.name)?;
            let prepared = self.preparer().prepare_parsed_statement(text.to_owned(), classified, Vec::new())?;
            if let count @ 1.. = prepared.plan.param_types.len() {
                return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter ${count}")));
            }

            if matches!(
                prepared.plan.kind,
                PlanKind::Key(_) | PlanKind::Query(_) | PlanKind::Copy(_) | PlanKind::Fetch(_)
            ) {
                let words: Vec<&str> = text.split_whitespace().take(2).collect();
                return Err(SqlError::unsupported(format!("{} in a function", words.join(" ").to_uppercase())));
            }

            // Of the transaction statements, a function may run only those that set modes or import a snapshot.
            let is_repeatable = crate::session::transaction::retry::is_retry_safe_command(&prepared.plan.kind);
            if let PlanKind::Control(statement) = &prepared.plan.kind
                && matches!(&**statement, ControlStatement::Transaction(_))
                && !is_repeatable
            {
                let command = text.split_whitespace().next().unwrap_or_default().to_uppercase();
                let message = format!("{command} is not allowed in an SQL function");
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }

            // If a rollback does not undo the command, the client's statement can no longer be retried.
            self.transaction.has_lasting_effect |= !is_repeatable;
            let is_autocommit = false;
            let earlier_notices = self.outbox.notice_count();
            let running =
                self.run_and_audit_utility(&mut Portal::new(Arc::new(prepared), Vec::new()), is_autocommit).await;
            self.discard_hidden_notices(earlier_notices);
            Ok(running?.command_tag_text().and_then(|tag| tag.rsplit(' ').next()?.parse().ok()).unwrap_or(0))
        })
    }

    /// Runs a query or DML statement. If it is a transaction of its own, it is retried after a conflict.
    async fn run_query_or_dml(
        &mut self,
        portal: &mut Portal,
        last: bool,
        mut view: Option<kv::Txn>,
    ) -> SqlResult<RunningStatement> {
        let single = last && matches!(self.transaction.state, TransactionState::Idle);
        let checkpoint = single.then(|| self.take_retry_checkpoint());
        let mut retries = 0;
        let mut backoff = RETRY_BACKOFF;
        loop {
            let error = match self.attempt_query_or_dml(portal, single, retries > 0, view.take()).await {
                Ok(running) => return Ok(running),
                Err(error) => self.snapshot().redacted(error),
            };

            // After a speculative read from a follower, the error may be spurious. That retry needs no pause.
            let is_stale = std::mem::take(&mut self.transaction.is_speculative) && is_possible_stale_read_error(&error);
            if is_stale {
                self.gateway.client().shortcuts().record_fallback(kv::Shortcut::SpeculativeRow);
            }
            let is_outcome_unknown = error.sqlstate == SqlState::TRANSACTION_RESOLUTION_UNKNOWN;
            assert!(!is_stale || !is_outcome_unknown, "a statement that may have committed never runs again");
            let may_retry = self.transaction.may_retry(&error)
                || (is_outcome_unknown && self.gateway.plant().has(Planted::RetryUnknownCommit));
            match &checkpoint {
                Some(checkpoint) if is_stale || (may_retry && retries < MAX_STATEMENT_RETRIES) => {
                    self.roll_back_for_retry(checkpoint)
                }
                _ => {
                    self.abort_after_error(single);
                    return Err(error);
                }
            }

            retries += 1;
            if is_stale {
                continue;
            }

            self.gateway.count_retry();
            let clock = Arc::clone(&self.gateway.config().clock);
            let pause = backoff.next_pause();
            run_interruptible(self, async {
                clock.sleep(pause).await;
                Ok(())
            })
            .await?;
        }
    }

    /// Makes one attempt to run a query or DML statement. `is_retry` is true for a retry after a conflict. A retry
    /// locks the rows that it changes.
    async fn attempt_query_or_dml(
        &mut self,
        portal: &mut Portal,
        single: bool,
        is_retry: bool,
        view: Option<kv::Txn>,
    ) -> SqlResult<RunningStatement> {
        self.transaction.is_speculative = false;
        self.ensure_open_transaction()?;
        // Without a valid lease the catalog may be outdated, so wait for its renewal. Hidden pauses are looked for at
        // the statement's start and after its reads.
        if self.catalog.has_expired() {
            let lease = self.catalog.held();
            run_interruptible(self, lease).await?;
        }

        let mut bound = self.lock_tables_and_plan(portal, single).await?;
        if let Some(view) = view {
            bound = self.apply_read_view(portal, bound, view)?;
        }
        if self.is_audited() {
            self.audit_portal(portal)?;
        }

        let plan = Arc::clone(&portal.plan);
        if let Some(run) = &mut portal.counted_run {
            run.record_plan_for_stats(&plan, bound.plan.as_ref());
        }

        if self.settings.parsed.reads_nearest {
            self.transaction().begin_follower_read(&plan, single).await?;
        }

        // A statement that begins by locking rows can get its snapshot while those requests are under way.
        let open = self.ensure_open_transaction()?;
        if open.txn.is_none() && !is_retry && may_lock_before_snapshot(&plan) {
            open.first_snapshot = FirstSnapshot::InBackground;
        }

        // A speculative run reads rows that may be stale, and validates them afterwards in one step.
        let speculation = if is_retry || bound.view.is_some() {
            None
        } else {
            self.statement_hash_for_speculative_read(portal, &bound, single)
        };
        let mut started = match speculation {
            Some(hash) => self.run_with_speculative_reads(hash, portal, bound, single).await,
            None => self.start_plan(portal, bound, single, is_retry).await,
        };

        // Unused sequence values are given back even after an error, which then takes precedence.
        if matches!(plan.kind, PlanKind::Query(_)) {
            let cleanup = self.transaction().return_unused_sequence_values();
            started = started.and_then(|running| cleanup.map(|()| running));
        }

        let mut running = match started {
            Err(error) if plan.needs_executor_after(&error) => {
                thread::enter().await?;
                self.fall_back_to_executor(portal, single)?
            }
            other => other?,
        };

        running.is_autocommit = single;
        // An autocommit statement that has nothing left to read commits before the client sees any result. Rows of the
        // past still need its types to be sent.
        let is_complete = single && !running.is_still_reading_tables() && plan.as_of.is_none();
        if is_complete && self.transaction.as_open_mut().is_some() {
            if self.transaction.check_schema_current(&self.catalog).is_err() {
                self.recheck_schema().await?;
            }
            self.commit().await?;
        }

        // Encoding the rows checks for a cancel and the timeout, whose errors would say that nothing was written.
        if is_complete && (plan.writes || plan.volatile) {
            gateway::running::end();
        }
        Ok(running)
    }

    /// Starts a statement whose tables are locked, in the executor or as a key plan.
    pub(super) async fn start_plan(
        &mut self,
        portal: &mut Portal,
        bound: BoundPlan,
        single: bool,
        is_retry: bool,
    ) -> SqlResult<RunningStatement> {
        let plan = Arc::clone(&portal.plan);
        match &plan.kind {
            PlanKind::Query(statement) => self.start_in_executor(statement, portal, bound, single, is_retry),
            _ => self.start_key_plan(&plan, portal, single, is_retry).await,
        }
    }

    /// Makes a statement whose tables are locked read through `view`. A key plan always sees all earlier writes of its
    /// transaction, so it is replaced. Must run on the session's thread.
    pub(super) fn apply_read_view(
        &mut self,
        portal: &mut Portal,
        mut bound: BoundPlan,
        view: kv::Txn,
    ) -> SqlResult<BoundPlan> {
        if matches!(portal.plan.kind, PlanKind::Key(_)) {
            bound = self.switch_to_executor_plan(portal)?;
        }
        bound.view = Some(view);
        Ok(bound)
    }

    /// Reruns in the executor a read that the fast path for key lookups could not handle.
    fn fall_back_to_executor(&mut self, portal: &mut Portal, single: bool) -> SqlResult<RunningStatement> {
        let bound = self.switch_to_executor_plan(portal)?;
        let plan = Arc::clone(&portal.plan);
        let PlanKind::Query(statement) = &plan.kind else {
            return Err(SqlError::internal("a key plan was kept"));
        };
        // Like a retry, this run does not count on an immediate commit.
        let is_retry = true;
        self.start_in_executor(statement, portal, bound, single, is_retry)
    }

    /// Replaces a portal's key plan by a plan for the executor.
    fn switch_to_executor_plan(&mut self, portal: &mut Portal) -> SqlResult<BoundPlan> {
        let catalog = self.snapshot();
        self.preparer().replan_for_executor(portal, &catalog)?;
        portal.plan.check_privileges()?;

        let PlanKind::Query(statement) = portal.plan.kind.clone() else {
            return Err(SqlError::internal("a key plan was kept"));
        };
        self.plan_for_parameters(&statement, portal)
    }

    /// Starts a key plan (direct key accesses), with a snapshot and row locks only if it needs them.
    async fn start_key_plan(
        &mut self,
        plan: &StatementPlan,
        portal: &mut Portal,
        single: bool,
        is_retry: bool,
    ) -> SqlResult<RunningStatement> {
        self.transaction().check_key_plan_access_mode(plan)?;
        // On a standby the newest rows may be ahead of this node's catalog.
        let reads_newest =
            single && !self.settings.parsed.in_hot_standby && !self.ensure_open_transaction()?.past_read.reads_nearest;
        if reads_newest && let Some(running) = self.run_point_get(plan, &portal.params).await? {
            return Ok(running);
        }

        // Save the request for a start timestamp where its snapshot is never read: for a write that locks all that it
        // reads ("blind"), for a single read, and in a READ COMMITTED block.
        let access = &mut self.transaction();
        let is_blind = reads_newest && !is_retry && is_blind_write(access, plan)?;
        let is_one_read =
            reads_newest && matches!(&plan.kind, PlanKind::Key(key_plan) if key_plan.reads_one_by_index());
        if is_blind || is_one_read || access.get_or_begin_transaction()?.explicit {
            access.begin_without_snapshot()?;
        }

        let locking = match &plan.kind {
            // An UPDATE, DELETE or SELECT … FOR UPDATE by key always takes row locks. That costs no extra round trip,
            // because one request both reads and locks a row.
            PlanKind::Key(key_plan) if key_plan.reads_for_write() => {
                Some(access.row_lock_options(&portal.prepared.sql)?)
            }
            // Locking the unique keys reports a duplicate before the violation of an exclusion constraint.
            PlanKind::Key(key_plan) if key_plan.writes() && key_plan.target().table.has_exclusion() => {
                Some(access.row_lock_options(&portal.prepared.sql)?)
            }
            _ if !single || is_retry || plan.constraint_checks == ConstraintChecks::Keys => {
                Some(access.row_lock_options(&portal.prepared.sql)?)
            }
            _ => None,
        };

        let constraint_state = if plan.constraint_checks == ConstraintChecks::No {
            None
        } else {
            Some(access.constraint_state(&portal.prepared.sql)?)
        };
        run_key_plan(access, plan, &portal.params, single, is_blind, locking, constraint_state).await
    }

    /// Locks the statement's tables, waiting for conflicting locks, and chooses its plan. The plan determines which
    /// partitions are locked.
    pub(crate) async fn lock_tables_and_plan(&mut self, portal: &mut Portal, single: bool) -> SqlResult<BoundPlan> {
        if portal.plan.is_query_as_of() {
            self.open_past(portal).await?;
        }

        // To get a safe snapshot, a DEFERRABLE transaction waits until concurrent writers end. Wait before taking table
        // locks, which could block those writers and cause a deadlock.
        if !portal.plan.tables.is_empty()
            && self.transaction.as_open_mut().is_some_and(|open| open.needs_safe_snapshot())
        {
            self.transaction().take_safe_snapshot().await?;
        }

        let mut bound = BoundPlan::default();
        loop {
            let (catalog, mut outcome) = self.preparer().revalidate_and_lock_tables(portal)?;
            // Which partitions need locks is known only from the plan.
            if outcome == FenceOutcome::Yes
                && let PlanKind::Query(statement) = portal.plan.kind.clone()
            {
                thread::enter().await?;
                bound = self.plan_for_parameters(&statement, portal)?;
                if let Some(plan) = bound.plan.as_ref().filter(|plan| !plan.locks.is_empty()) {
                    outcome = self.transaction.try_fast_path_lock(&plan.locks, &catalog, &self.catalog)?;
                }
            }

            let (table, mode) = match outcome {
                FenceOutcome::Yes => {
                    if self.transaction.isolation(&self.settings)?.keeps_snapshot() {
                        self.transaction.snapshot_catalog.get_or_insert(catalog);
                    }
                    break;
                }
                FenceOutcome::Stale => {
                    self.transaction().load_database_if_behind().await?;
                    self.transaction().rebase_schema_changes();
                    continue;
                }
                FenceOutcome::Blocked(table, mode) => (table, mode),
            };

            if !single {
                self.transaction().take_snapshot_before_lock_wait().await?;
            }
            let lock_request = self.settings.table_lock_request(&portal.prepared.sql);
            self.transaction().wait_for_table_lock(table, mode, &lock_request).await?;
            if single {
                // Restart the transaction, so that its snapshot is taken after the wait for the table lock.
                self.rollback();
                self.ensure_open_transaction()?;
            }
        }

        // Count the run as custom or generic, for `pg_prepared_statements`.
        if let Some(named) = &portal.prepared.named {
            let is_generic = bound.plan.as_ref().is_none_or(|plan| plan.is_generic);
            named.plan_counts[usize::from(is_generic)].fetch_add(1, Ordering::Relaxed);
        }
        Ok(bound)
    }

    /// After PREPARE in a transaction block, takes the transaction's snapshot and locks the tables that the prepared
    /// statement names. If that fails, the prepared statement is removed.
    async fn lock_tables_after_prepare(&mut self, name: &str) -> SqlResult<()> {
        let Some(prepared) = self.prepared_statements.get(name).filter(|_| self.transaction.in_block()).cloned() else {
            return Ok(());
        };

        let outcome = self.transaction().lock_named_tables(&prepared).await;
        if outcome.is_err() {
            self.prepared_statements.remove(name);
        }
        outcome
    }

    /// Runs an autocommit SELECT of one row by primary key. It reads the row's newest version, and so needs no
    /// snapshot. Returns `None` for any other plan, and for a row with a long value, whose chunks need one.
    ///
    /// At REPEATABLE READ and SERIALIZABLE, whose transactions begin with a snapshot, it also tries the [`hint`] of a
    /// read by a unique index.
    async fn run_point_get(&mut self, plan: &StatementPlan, params: &[Datum]) -> SqlResult<Option<RunningStatement>> {
        let PlanKind::Key(key_plan) = &plan.kind else { return Ok(None) };
        let KeyPlan::Read(read) = &**key_plan else { return Ok(None) };
        if read.lock.is_some() {
            return Ok(None);
        }

        let now_us = self.ensure_open_transaction()?.now_us;
        let shape = self.settings.result_row_shape(plan);
        let env = scalar::Env { row: &[], params, now_us, settings: &shape.settings };
        let isolation = self.transaction.isolation(&self.settings)?;
        let is_hinted = isolation.keeps_snapshot() && key_plan.reads_one_by_index();
        let keys = if is_hinted {
            let client = self.gateway.client();
            Box::pin(hint::guess_row_key(read, &env, client)).await.map(|key| vec![key])
        } else {
            keyrun::single_key(read, &env)?
        };
        let Some(keys) = keys else { return Ok(None) };

        let mut rows = keyrun::Rows::default();
        for key in &keys {
            let client = self.gateway.client();
            if isolation == Isolation::Serializable {
                client.track_latest_read(key);
            }
            let value = run_interruptible(self, std::pin::pin!(async { Ok(client.get_latest(key).await?) })).await?;
            if let Some(value) = value {
                if read.needs_detoast(&value)? {
                    return Ok(None);
                }
                match keyrun::project(read, [(key, &value)], &env, &mut rows) {
                    // The hint may have led to another row. The run at a snapshot meets a real error again.
                    Err(_) if is_hinted => return Ok(None),
                    result => result?,
                }
            }
        }
        if is_hinted && rows.count == 0 {
            self.gateway.client().shortcuts().record_fallback(kv::Shortcut::Hint);
            return Ok(None);
        }

        // The row may reach the client only if its table's definition was still current after the read.
        if self.transaction.check_schema_current(&self.catalog).is_err() {
            self.recheck_schema().await?;
        }
        if self.settings.parsed.track_counts {
            self.transaction.cumulative.counters.of_database().add(Counter::Scans, key_plan.scanned(), 1);
        }

        // No KV transaction has begun, so there is nothing to commit.
        self.reset_after_transaction(true);
        self.transaction.tables.end(None);
        Ok(Some(completed_statement_with_rows(shape, rows, CommandTag::Select)))
    }

    /// Returns a portal's next protocol response; `None` if this Execute has no more. `left` is the remaining row
    /// limit.
    pub(crate) async fn advance_portal(
        &mut self,
        portal: &mut Portal,
        left: &mut Option<u64>,
    ) -> SqlResult<Option<Step>> {
        loop {
            let running = match &mut portal.progress {
                PortalState::Running(running) => running,
                PortalState::Done(tag) if tag.is_empty() => return Ok(Some(Step::Empty)),
                PortalState::Done(tag) => return Ok(Some(Step::Done(tag.clone()))),
                PortalState::New | PortalState::Failed => {
                    return Err(SqlError::internal("a portal was read that does not run"));
                }
            };

            // Send a batch that is ready. Rows beyond the limit stay queued for the next Execute.
            if let Some(mut batch) = running.ready_batches.pop_front() {
                if batch.is_empty() {
                    continue;
                }
                if *left == Some(0) {
                    running.ready_batches.push_front(batch);
                    return Ok(Some(Step::Suspended));
                }
                if let Some(left) = left {
                    let rest = batch.split_off(*left as usize);
                    *left -= batch.len() as u64;
                    if !rest.is_empty() {
                        running.ready_batches.push_front(rest);
                    }
                }
                running.sent_row_count += batch.len() as u64;
                return Ok(Some(Step::Rows(batch)));
            }

            if *left == Some(0) {
                return Ok(Some(Step::Suspended));
            }

            let single = running.is_autocommit;
            if running.is_drained || matches!(running.row_source, RowSource::Nothing) {
                return self.finish_portal(portal).await.map(Some);
            }
            match self.fetch_from_source(portal, *left).await {
                Ok(Some(step)) => return Ok(Some(step)),
                Ok(None) => {}
                Err(error) => {
                    let error = self.snapshot().redacted(error);
                    self.abort_after_error(single);
                    return Err(error);
                }
            }
        }
    }

    /// Queues the next batch of a key plan's scan for the client. Returns false if no such scan is running.
    pub(super) async fn queue_next_scan_batch(&mut self, running: &mut RunningStatement) -> SqlResult<bool> {
        let page = match &mut running.row_source {
            RowSource::Range(range) => run_interruptible(self, range.next()).await?,
            RowSource::Index(index) => run_interruptible(self, index.next()).await?.map(keyrun::RangePage::Computed),
            _ => return Ok(false),
        };

        // The rows may reach the client only if their table's definition was still current after the read.
        if self.transaction.check_schema_current(&self.catalog).is_err() {
            self.recheck_schema().await?;
        }
        let shape = Arc::clone(&running.row_shape);
        let batches = &mut running.ready_batches;
        match page {
            Some(keyrun::RangePage::Stored(rows)) => batches.push_back(RowBatch::from_stored_rows(shape, rows)),
            Some(keyrun::RangePage::Computed(rows)) => {
                batches.push_back(RowBatch::from_datums(shape, rows.count, rows.datums))
            }
            None => running.row_source = RowSource::Nothing,
        }
        Ok(true)
    }

    /// Fetches more rows from a running portal's source into its ready batches. A query computes at most `max_rows`.
    fn fetch_from_source<'a>(
        &'a mut self,
        portal: &'a mut Portal,
        max_rows: Option<u64>,
    ) -> BoxFuture<'a, SqlResult<Option<Step>>> {
        Box::pin(async move {
            let PortalState::Running(running) = &mut portal.progress else { return Ok(None) };
            // A long scan moves to the session's dedicated thread, where admission control limits its CPU use.
            if running.sent_row_count >= LONG_SCAN_THRESHOLD_ROWS
                && matches!(running.row_source, RowSource::Range(_) | RowSource::Index(_))
            {
                thread::enter().await?;
                self.guard().check(0)?;
            }

            match &mut running.row_source {
                RowSource::Nothing => {}
                RowSource::Query(_) | RowSource::Cursor { .. } => {
                    thread::enter().await?;
                    let fetch_outcome = self
                        .fetch_batch(running, max_rows, &portal.formats)
                        .and_then(|()| self.continue_fetch(running, &portal.formats));

                    // A statement that may not go on at once gives back its unused sequence values.
                    let pauses = fetch_outcome.is_err() || running.is_drained || max_rows.is_some();
                    let access = self.transaction();
                    let follow_up =
                        if pauses { access.return_unused_sequence_values() } else { access.guard().check(0) };
                    fetch_outcome?;
                    follow_up?;
                }
                RowSource::CopyIn => return Err(SqlError::internal("COPY's rows have not ended")),
                RowSource::Range(_) | RowSource::Index(_) => _ = self.queue_next_scan_batch(running).await?,
                RowSource::CopyOut(copy) => {
                    let step = copy.next_step(self).await?;
                    if step.is_none() {
                        running.tag = CommandTag::Fixed(format!("COPY {}", copy.row_count()));
                        running.row_source = RowSource::Nothing;
                    }
                    return Ok(step);
                }
            }
            Ok(None)
        })
    }

    /// Completes a statement that has returned all its rows, and returns its final protocol response.
    async fn finish_portal(&mut self, portal: &mut Portal) -> SqlResult<Step> {
        let PortalState::Running(running) = &mut portal.progress else {
            return Err(SqlError::internal("a portal ended twice"));
        };
        let tag = running.command_tag_text();
        let single = running.is_autocommit;
        match portal.cursor {
            // A cursor stays open, because a later FETCH may move back.
            Some(_) => {
                running.is_drained = false;
                running.sent_row_count = 0;
            }
            None => portal.progress = PortalState::Done(tag.clone().unwrap_or_default()),
        }

        // An autocommit SELECT commits here, after its last row. A write has already committed before sending rows.
        // The statements after a query AS OF SYSTEM TIME get a new transaction.
        let is_last = single || portal.plan.is_query_as_of();
        if is_last && matches!(self.transaction.state, TransactionState::Open(_)) {
            self.commit().await?;
        }

        if let (Some(run), Some(tag)) = (&portal.counted_run, &tag) {
            run.record_statistics(&self.view(), tag);
        }
        Ok(tag.map_or(Step::Empty, Step::Done))
    }

    /// Runs a utility statement for a function, and puts its notices among those that the function has raised.
    pub(crate) async fn run_nested_utility(&mut self, text: &str) -> SqlResult<u64> {
        let earlier_notices = self.outbox.notice_count();
        let count = self.run_utility(text).await;
        self.outbox.order_notices(earlier_notices, &self.backend);
        count
    }
}

/// Returns whether the statement may send lock requests before it needs its snapshot. A user's function could change
/// the schema, which needs a current start timestamp.
fn may_lock_before_snapshot(plan: &StatementPlan) -> bool {
    match &plan.kind {
        PlanKind::Key(key_plan) => key_plan.writes() || key_plan.locks(),
        _ => plan.queries().iter().all(|query| query.writes && !query.statement().calls_users()),
    }
}

/// Returns whether the statement is a write that needs no snapshot, because it reads only rows that it locks.
fn is_blind_write(access: &mut TransactionAccess<'_>, plan: &StatementPlan) -> SqlResult<bool> {
    let is_by_key = matches!(&plan.kind, PlanKind::Key(key_plan) if key_plan.writes_without_snapshot());
    Ok(is_by_key
        && plan.constraint_checks == ConstraintChecks::No
        && !access.get_or_begin_transaction()?.isolation.keeps_snapshot())
}

/// Runs a key plan (direct key accesses). A write runs to its end; a scan may return a source of further rows.
/// `may_speculate` lets a write read from a follower. `links` is the state for checking foreign keys and deferrable
/// constraints.
fn run_key_plan<'a>(
    access: &'a mut TransactionAccess<'_>,
    statement: &'a StatementPlan,
    params: &'a [Datum],
    single: bool,
    may_speculate: bool,
    locking: Option<RowLocking>,
    links: Option<table::constraint::ConstraintState>,
) -> BoxFuture<'a, SqlResult<RunningStatement>> {
    Box::pin(async move {
        let mut reader = access.reader().await?;
        access.make_readable(&statement.tables, &mut reader).await?;
        let now_us = access.get_or_begin_transaction()?.now_us;
        let settings = access.view().format_settings_at_time(now_us);

        let may_read_newest = !access.get_or_begin_transaction()?.isolation.keeps_snapshot()
            && !reader.main().is_historical()
            && !access.settings.parsed.in_hot_standby;
        let work = ExecutionState {
            reader,
            may_read_newest,
            params,
            now_us,
            settings: &settings,
            eager: !single,
            may_speculate,
            locking,
            links,
            row_ids: access.gateway.row_ids(),
            sequences: &access.backend.sequences,
            plant: access.gateway.plant(),
        };

        let shape = access.settings.result_row_shape(statement);
        let running = match &statement.kind {
            PlanKind::Key(key_plan) if key_plan.writes() => {
                let rows = access.guard().run(std::pin::pin!(keyrun::write(key_plan, &work))).await;
                // Record this before any error is returned, because the caller then retries.
                access.transaction.is_speculative = may_speculate && work.reader.main().is_speculative();
                let rows = rows?;
                let tag = CommandTag::Fixed(key_plan_command_tag(key_plan, rows.count));
                completed_statement_with_rows(shape, rows, tag)
            }
            PlanKind::Key(key_plan) => match access.guard().run(std::pin::pin!(keyrun::read(key_plan, &work))).await? {
                keyrun::Read::Rows(rows) => completed_statement_with_rows(shape, rows, CommandTag::Select),
                keyrun::Read::Range(range) => new_streaming_statement(shape, RowSource::Range(range)),
                keyrun::Read::Index(index) => new_streaming_statement(shape, RowSource::Index(index)),
            },
            _ => return Err(SqlError::internal("a command was run as a statement on rows")),
        };
        Ok(running)
    })
}

/// Returns whether an error may be due to an outdated row read from a follower. That holds for all errors except a lost
/// connection, an unknown commit outcome, a lack of resources and a cancel.
fn is_possible_stale_read_error(error: &SqlError) -> bool {
    !["08", "53", "57"].iter().any(|class| error.sqlstate.0.starts_with(class))
}

/// Creates a statement that has run to its end, with all its result `rows` ready for the client.
pub(crate) fn completed_statement_with_rows(
    shape: Arc<RowShape>,
    rows: keyrun::Rows,
    tag: CommandTag,
) -> RunningStatement {
    let mut running = RunningStatement::new(Arc::clone(&shape), tag);
    let count = match (shape.types.len(), &running.tag) {
        // A SELECT without columns still returns its rows.
        (0, CommandTag::Select) => rows.count,
        (0, _) => 0,
        (width, _) => rows.datums.len() / width,
    };
    if count > 0 {
        running.ready_batches = VecDeque::from([RowBatch::from_datums(shape, count, rows.datums)]);
    }
    running
}

fn new_streaming_statement(shape: Arc<RowShape>, source: RowSource) -> RunningStatement {
    RunningStatement { row_source: source, ..RunningStatement::new(shape, CommandTag::Select) }
}

fn key_plan_command_tag(plan: &KeyPlan, count: usize) -> String {
    match plan {
        KeyPlan::Read(_) => format!("SELECT {count}"),
        KeyPlan::Insert(_) => format!("INSERT 0 {count}"),
        KeyPlan::Modify(plan) if plan.assignments.is_some() => format!("UPDATE {count}"),
        KeyPlan::Modify(_) => format!("DELETE {count}"),
    }
}
