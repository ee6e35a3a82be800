//! Begins a statement: its interrupts and settings, its admission, and the choice of what runs it.

use std::sync::Arc;

use catalog::error::SqlResult;
use kv::waits::{self, WaitEvent};

use crate::{
    plan::PlanKind,
    session::{
        Session,
        settings::derived::to_unix_us,
        state::{Portal, RunningStatement, StatementStatsRecorder, TransactionState},
    },
};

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
        if let Some(clock) = &self.state.settings.format.clock {
            clock.start_statement();
            self.state.transaction.message_us = Some(to_unix_us(clock.statement_start()));
        }

        // The lease is read first. Its renewal between the two steps would make old settings count as current.
        self.statement.has_outdated_settings =
            !self.catalog.holds() || self.state.transaction.schema_change_in_doubt.is_some();
        self.settings_editor().reload_system_settings();

        // Show the statement in `pg_stat_activity`.
        self.report_wasteful_scans();
        self.backend.runs(sql, self.gateway.now_us(), self.state.settings.parsed.log.lock_waits_after);

        self.backend.resources.charge_task();
        waits::enter(&self.backend.timeline);
        self.state.audit.begin_message();
        self.backend.sequences.forget_ahead();
        self.statement.has_lasting_effect = false;
        self.statement.nextval_calls = 0;
        self.statement.is_in_vacuum = false;
        self.statement.ddl_commands.clear();
        self.state.transaction.cumulative.begin_statement();
        self.state.transaction.cumulative.counters.set_track_counts(self.state.settings.parsed.track_counts);

        self.restart_interrupts();
        self.check_temporary_oids()?;
        self.backend.advisory.check()
    }

    /// Clears earlier cancel requests, and starts `statement_timeout`. As in PostgreSQL, Parse and Bind do that too,
    /// because literals and parameters may take long to read.
    pub(crate) fn restart_interrupts(&mut self) {
        self.backend.cancel.reset();
        let timeout = self.state.settings.parsed.statement_timeout;
        self.set_statement_deadline(timeout.map(|timeout| self.gateway.config().clock.now() + timeout));
    }

    /// Sets the time at which the running statement is interrupted, also inside of a function.
    pub(crate) fn set_statement_deadline(&mut self, deadline: Option<kv::Instant>) {
        self.statement.deadline = deadline;
        gateway::running::begin(&self.backend.cancel, &self.gateway.config().clock, deadline);
    }

    /// Waits for the catalog lease and for the session's schema change in doubt. Then applies the audit settings and
    /// quotas that have changed meanwhile. Fails with 57P03 if the lease is not renewed.
    async fn await_current_settings(&mut self) -> SqlResult<()> {
        let catalog = Arc::clone(&self.catalog);
        let schema_change = self.state.transaction.schema_change_in_doubt.clone();
        let current = async move {
            catalog.held().await?;
            let Some(schema_change) = schema_change else { return Ok(()) };
            schema_change.await;
            catalog.held().await
        };
        // A lease that was in doubt at the statement's start may have turned out to be over.
        let _wait = waits::begin(WaitEvent::Lease);
        let outcome = self.guard().run(current).await.and_then(|()| self.backend.advisory.check());
        if outcome.is_err() {
            self.abort_after_error(false);
            return outcome;
        }

        self.settings_editor().reload_system_settings();
        self.statement.has_outdated_settings = false;
        self.state.transaction.schema_change_in_doubt = None;
        Ok(())
    }

    /// Starts a portal's statement. `last` means that no statement follows before the Sync or the end of the Query
    /// message. If no transaction is open either, the statement runs as a transaction of its own.
    pub(crate) async fn start_portal(&mut self, portal: &mut Portal, last: bool) -> SqlResult<RunningStatement> {
        self.start_portal_with_read_view(portal, last, None).await
    }

    /// Like [`Self::start_portal`]. A query or DML statement reads through `view`, if that is given
    /// ([`crate::session::query::QueryOptions::view`]).
    pub(crate) async fn start_portal_with_read_view(
        &mut self,
        portal: &mut Portal,
        last: bool,
        view: Option<kv::Txn>,
    ) -> SqlResult<RunningStatement> {
        if !portal.plan.ends_transaction() && !matches!(portal.plan.kind, PlanKind::Empty) {
            self.state.transaction.check_not_failed()?;
        }

        let is_counted = !self.backend.is_internal() && self.catalog.current().counts_statements();
        portal.counted_run = is_counted.then(|| StatementStatsRecorder::start(Arc::clone(&portal.prepared), self));

        if self.statement.has_outdated_settings && needs_catalog_lease(portal) {
            Box::pin(self.await_current_settings()).await?;
        }
        if let Some(wait) = self.admit_statement(portal) {
            wait.await?;
        }

        if matches!(portal.plan.kind, PlanKind::Key(_) | PlanKind::Query(_)) {
            return self.run_query_or_dml(portal, last, view).await;
        }

        let single = last && matches!(self.state.transaction.state, TransactionState::Idle);
        self.run_command(portal, single).await
    }
}
