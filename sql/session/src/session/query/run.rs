//! Runs queries and DML: their table locks, the surrounding transaction, and retries after a conflict.

use std::sync::{Arc, atomic::Ordering};

use catalog::{
    FenceOutcome,
    error::{SqlError, SqlResult, SqlState},
    planted::Planted,
};
use gateway::thread;

use super::query_portal::BoundPlan;
use crate::{
    plan::{PlanKind, StatementPlan},
    session::{
        Session,
        state::{FirstSnapshot, Portal, RunningStatement, TransactionState, Undo},
        transaction::retry::{MAX_STATEMENT_RETRIES, RETRY_BACKOFF},
    },
};

impl Session {
    /// Repeats a failed `check_schema_current` once the catalog lease is not in doubt, so that a step of the wall clock
    /// fails no statement.
    pub(crate) async fn recheck_schema(&mut self) -> SqlResult<()> {
        let resolution = self.catalog.resolve_doubt();
        resolution.await;
        self.state.transaction.check_schema_current(&self.catalog)
    }

    /// Runs a query or DML statement. If it is a transaction of its own, it is retried after a conflict.
    pub(crate) async fn run_query_or_dml(
        &mut self,
        portal: &mut Portal,
        last: bool,
        mut view: Option<kv::Txn>,
    ) -> SqlResult<RunningStatement> {
        let single = last && matches!(self.state.transaction.state, TransactionState::Idle);
        let mark = single.then(|| self.mark(Undo::Retry));
        let mut retries = 0;
        let mut backoff = RETRY_BACKOFF;
        loop {
            let error = match self.attempt_query_or_dml(portal, single, retries > 0, view.take()).await {
                Ok(running) => return Ok(running),
                Err(error) => self.snapshot().redacted(error),
            };

            // After a speculative read from a follower, the error may be spurious. That retry needs no pause.
            let is_stale = std::mem::take(&mut self.statement.is_speculative) && is_possible_stale_read_error(&error);
            if is_stale {
                self.gateway.client().shortcuts().record_fallback(kv::Shortcut::SpeculativeRow);
            }
            let is_outcome_unknown = error.sqlstate == SqlState::TRANSACTION_RESOLUTION_UNKNOWN;
            assert!(!is_stale || !is_outcome_unknown, "a statement that may have committed never runs again");
            let may_retry = self.statement.may_retry(&error)
                || (is_outcome_unknown && self.gateway.plant().has(Planted::RetryUnknownCommit));
            match &mark {
                Some(mark) if is_stale || (may_retry && retries < MAX_STATEMENT_RETRIES) => {
                    self.roll_back_for_retry(mark)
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
            let _wait = kv::waits::begin(kv::waits::WaitEvent::Retry);
            self.guard().sleep(backoff.next_pause()).await?;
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
        self.statement.is_speculative = false;
        self.ensure_open_transaction()?;
        // Without a valid lease the catalog may be outdated, so wait for its renewal. Hidden pauses are looked for at
        // the statement's start and after its reads.
        if self.catalog.has_expired() {
            let lease = self.catalog.held();
            let _wait = kv::waits::begin(kv::waits::WaitEvent::Lease);
            self.guard().run(lease).await?;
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

        if self.state.settings.parsed.reads_nearest {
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
        if is_complete && self.state.transaction.as_open_mut().is_some() {
            if self.state.transaction.check_schema_current(&self.catalog).is_err() {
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

    /// Locks the statement's tables, waiting for conflicting locks, and chooses its plan. The plan determines which
    /// partitions are locked.
    pub(crate) async fn lock_tables_and_plan(&mut self, portal: &mut Portal, single: bool) -> SqlResult<BoundPlan> {
        if portal.plan.is_query_as_of() {
            self.open_past(portal).await?;
        }

        // To get a safe snapshot, a DEFERRABLE transaction waits until concurrent writers end. Wait before taking table
        // locks, which could block those writers and cause a deadlock.
        if !portal.plan.tables.is_empty()
            && self.state.transaction.as_open_mut().is_some_and(|open| open.needs_safe_snapshot())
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
                    outcome = self.state.transaction.try_fast_path_lock(&plan.locks, &catalog, &self.catalog)?;
                }
            }

            let (table, mode) = match outcome {
                FenceOutcome::Yes => {
                    if self.state.transaction.isolation(&self.state.settings)?.keeps_snapshot() {
                        self.state.transaction.snapshot_catalog.get_or_insert(catalog);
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
            let lock_request = self.state.settings.table_lock_request(&portal.prepared.sql);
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
}

/// Returns whether the statement may send lock requests before it needs its snapshot. A user's function could change
/// the schema, which needs a current start timestamp.
fn may_lock_before_snapshot(plan: &StatementPlan) -> bool {
    match &plan.kind {
        PlanKind::Key(key_plan) => key_plan.writes() || key_plan.locks(),
        _ => plan.queries().iter().all(|query| query.writes && !query.statement().calls_users()),
    }
}

/// Returns whether an error may be due to an outdated row read from a follower. That holds for all errors except a lost
/// connection, an unknown commit outcome, a lack of resources and a cancel.
fn is_possible_stale_read_error(error: &SqlError) -> bool {
    !["08", "53", "57"].iter().any(|class| error.sqlstate.0.starts_with(class))
}
