//! Carries a flashback out in the session's own database, as a job that ends with the statement's commit.

use std::{future::pending, sync::Arc};

use catalog::{
    CatalogSnapshot,
    access::past::branch::Purpose,
    error::{Severity, SqlError, SqlResult, SqlState, sql_error},
    planted::Planted,
    store::{jobs::JobKey, prepared},
    table_locks::Mode,
};
use ddl::flashback::{Difference, Plan, ReportLine, Request, Search, Source, restoration};
use futures::FutureExt;
use gateway::jobs::{HOLD_TIME, JobSpec, RunningJob};
use proto::wire::{JobKind, JobState, TableUse};
use replication::subscription::state;
use syntax::flashback::TAG;

use crate::session::{
    Session,
    state::Undo,
    utility::{branch_rights::Template, command::MAX_DDL_RETRIES},
};

/// What a flashback does, or would do.
struct Outcome {
    lines: Vec<ReportLine>,
    notices: Vec<SqlError>,
    discarded_commits: u64,
}

impl Outcome {
    /// Returns the notice of how much other work is lost.
    fn discard_notice(&self, verb: &str) -> SqlError {
        let plural = if self.discarded_commits == 1 { "" } else { "s" };
        let message = format!("the flashback {verb} the writes of {} transaction{plural}", self.discarded_commits);
        SqlError::notice(Severity::Notice, SqlState::SUCCESS, message)
    }
}

impl Session {
    /// Runs `request` in the session's database and commits, or only reports what it would do.
    pub(super) async fn flash_back(&mut self, request: &Request, is_dry_run: bool) -> SqlResult<Vec<ReportLine>> {
        let past = self.catalog_at(request.ts).await?;
        self.flash_back_to(request, &past, is_dry_run).await
    }

    /// Like [`Self::flash_back`], with the catalog of that time.
    pub(super) async fn flash_back_to(
        &mut self,
        request: &Request,
        past: &CatalogSnapshot,
        is_dry_run: bool,
    ) -> SqlResult<Vec<ReportLine>> {
        let plan = self.plan_flashback(request, past).boxed().await?;

        let outcome = if is_dry_run {
            self.preview_flashback(plan).boxed().await?
        } else {
            let job = self.start_flashback_job(&plan).await?;
            self.run_flashback_job(job, request, past, plan).boxed().await?
        };
        self.outbox.notices.extend(outcome.notices);
        Ok(outcome.lines)
    }

    pub(super) async fn plan_flashback(&mut self, request: &Request, past: &CatalogSnapshot) -> SqlResult<Plan> {
        self.transaction().load_database_if_behind().await?;
        self.transaction().rebase_schema_changes();
        let today = CatalogSnapshot::clone(&self.snapshot());
        let record = today.database_by_id(today.database_id()).cloned();
        let record_today = record.ok_or_else(|| SqlError::serialization("The database was dropped."))?;
        record_today.check_filled("flash back")?;

        let template = Template { then: past.clone(), last: today, successor: None, record_today };
        let gateway = Arc::clone(&self.gateway);
        let planning = async {
            let original = match request.source {
                Source::History => {
                    template.read_original(gateway.client(), request.ts, Purpose::Rewind, gateway.plant()).await?
                }
                Source::Backup(_) => restoration::original(past, template.last.clone(), gateway.plant()),
            };
            let plan = Plan::new(&gateway, request, original).await?;
            check_no_other_writers(gateway.client(), &template.last, &plan).await.map(|()| plan)
        };
        self.guard().run(planning.boxed()).await
    }

    fn begin_search(&self, plan: &Plan) -> Search {
        Search::new(self.gateway.client(), plan.ts, self.gateway.spill_space(&self.backend))
    }

    /// Does all but the locking and the writing.
    async fn preview_flashback(&mut self, plan: Plan) -> SqlResult<Outcome> {
        let mark = self.mark(Undo::Retry);
        let mut search = self.begin_search(&plan);
        self.guard().run(search.catch_up(&plan).boxed()).await?;
        let (_, mut outcome) = self.compare_with_past(&plan, search, None).await?;
        self.roll_back_for_retry(&mark);

        let notice = outcome.discard_notice("would discard").with_detail("This was a dry run. Nothing has changed.");
        let hint = format!("To go back to exactly this time, say TO SYSTEM TIME '{}'.", plan.ts);
        outcome.notices.push(notice.with_hint(hint));
        Ok(outcome)
    }

    /// Makes the plan's catalog that of the transaction, and finds and checks the keys that differ.
    async fn compare_with_past(
        &mut self,
        plan: &Plan,
        search: Search,
        job: Option<&RunningJob>,
    ) -> SqlResult<(Difference, Outcome)> {
        self.transaction().set_pending_schema_changes(plan.pending.clone())?;
        let gateway = Arc::clone(&self.gateway);
        let settings = self.view().timed_settings();

        let comparing = async {
            let difference = Difference::new(&gateway, plan, search, job.map(|job| &**job.progress())).await?;
            difference.validate(gateway.client(), plan, &settings).await?;
            difference.check_room(&gateway).await?;

            let lines = difference.report(gateway.client(), plan, job.is_none()).await?;
            let discarded_commits = difference.discarded_commits;
            Ok((difference, Outcome { lines, notices: plan.notices.clone(), discarded_commits }))
        };
        self.guard().run(comparing.boxed()).await
    }

    async fn start_flashback_job(&mut self, plan: &Plan) -> SqlResult<RunningJob> {
        let gateway = Arc::clone(&self.gateway);
        let key = plan.first_named_table().map(|table| table.rows().start).unwrap_or_default();
        let spec =
            JobSpec { key, database: self.backend.database.id, role: self.snapshot().user(), ..JobSpec::default() };

        let claiming = async {
            let spec = JobSpec { subject: gateway.client().timestamp().await?.0, ..spec };
            let claim =
                gateway.jobs()?.claim(JobKey { kind: JobKind::Flashback, subject: spec.subject }, Some(&spec)).await?;
            claim.map_err(|_| SqlError::serialization("The job of the flashback was not created."))
        };
        self.guard().run(claiming.boxed()).await
    }

    /// Tries the flashback until it commits or fails for good, and ends `job` accordingly.
    async fn run_flashback_job(
        &mut self,
        job: RunningJob,
        request: &Request,
        past: &CatalogSnapshot,
        plan: Plan,
    ) -> SqlResult<Outcome> {
        let mark = self.mark(Undo::Retry);
        let mut first_plan = Some(plan);
        // A rollback deletes what a restore has loaded.
        let is_restore = first_plan.as_ref().is_some_and(|plan| plan.is_restore);
        let mut retries = if is_restore { MAX_DDL_RETRIES } else { 0 };

        let error = loop {
            match self.try_flashback(&job, request, past, first_plan.take()).boxed().await {
                Ok(outcome) => return Ok(self.announce_flashback(job, outcome, is_restore).await),
                Err(error) if error.is_retryable() && retries < MAX_DDL_RETRIES => retries += 1,
                Err(error) => break error,
            }
            if let Err(error) = self.roll_back_and_back_off(&mark).await {
                break error;
            }
        };

        // If the outcome is unknown, the job's record will tell it. Whatever is not ended here is ended by the watcher.
        let error = self.snapshot().redacted(error);
        if error.sqlstate != SqlState::TRANSACTION_RESOLUTION_UNKNOWN {
            self.rollback();
            let state = if error.sqlstate == SqlState::QUERY_CANCELED { JobState::Cancelled } else { JobState::Failed };
            let message = error.message.clone();
            self.gateway.config().spawn.spawn(async move { drop(job.end(state, Some(&message)).await) }.boxed());
        }
        Err(error)
    }

    async fn try_flashback(
        &mut self,
        job: &RunningJob,
        request: &Request,
        past: &CatalogSnapshot,
        plan: Option<Plan>,
    ) -> SqlResult<Outcome> {
        self.ensure_open_transaction()?;
        self.guard().run(job.hold(request.ts)).await?;

        // A stopped job interrupts the statement like a client's cancel request, so that it cleans up the same way.
        let cancel = self.backend.cancel.clone();
        let mut is_stopped = false;
        let watching = async {
            job.unless_stopped(pending::<()>()).await;
            is_stopped = true;
            cancel.cancel();
            pending().await
        };
        let written = tokio::select! {
            biased;
            written = self.lock_and_write(job, request, past, plan).boxed() => written,
            never = watching => never,
        };
        if is_stopped {
            return Err(job.cancellation());
        }

        let outcome = written?;
        let txn = self.transaction().kv_txn_for_locks().await?;
        self.guard().run(job.succeed_with(&txn).boxed()).await?;
        self.commit().await.map(|()| outcome)
    }

    async fn lock_and_write(
        &mut self,
        job: &RunningJob,
        request: &Request,
        past: &CatalogSnapshot,
        plan: Option<Plan>,
    ) -> SqlResult<Outcome> {
        let mut plan = match plan {
            Some(plan) => plan,
            None => self.plan_flashback(request, past).boxed().await?,
        };
        let mut search = self.begin_search(&plan);
        self.guard().run(search.catch_up(&plan).boxed()).await?;

        // Others may change rows and definitions until the locks are held.
        while self.lacks_lock(&plan.locks()) {
            self.transaction().lock_tables_until_stable(TAG, |_| plan.locks()).await?;
            plan = self.plan_flashback(request, past).boxed().await?;
            if !self.gateway.plant().has(Planted::FlashbackSkipsLastSearch) {
                self.guard().run(search.catch_up(&plan).boxed()).await?;
            }
        }
        if !self.transaction().lock_referenced_relations(&plan.pending, TAG).boxed().await?
            || !self.transaction().lock_catalog_records(&plan.pending, TAG).boxed().await?
        {
            return Err(SqlError::serialization("Other sessions changed the same objects."));
        }

        let (mut difference, outcome) = self.compare_with_past(&plan, search, Some(job)).await?;
        let txn = self.transaction().kv_txn_for_locks().await?;
        self.state.transaction.update_change_recorder(&txn, &self.catalog, &self.backend);
        self.guard().run(difference.write(&txn, &plan, job.progress()).boxed()).await?;

        difference.count_writes(&plan, &self.state.transaction.cumulative.counters);
        job.progress().update_status(|status| status.undo_ts = difference.compared_at.0);
        Ok(outcome)
    }

    fn lacks_lock(&self, locks: &[(u32, Mode)]) -> bool {
        let shared = self.catalog.of(self.backend.database.id);
        locks.iter().any(|(id, mode)| shared.has(*id) && !self.state.transaction.fence.held(*id).cover(*mode))
    }

    /// Tells the client how to undo the committed flashback. Nothing here may fail the statement.
    async fn announce_flashback(&mut self, job: RunningJob, mut outcome: Outcome, is_restore: bool) -> Outcome {
        let (id, undo_ts) = (job.id(), proto::Timestamp(job.progress().status().undo_ts));
        let _ = self.guard().run(job.note_success().boxed()).await;

        let hours = HOLD_TIME.as_secs() / 3600;
        let detail =
            format!("Job {id} keeps the state before it for {hours} hours, or until flaredb.cancel_job({id}).");
        let notice = if is_restore {
            SqlError::notice(Severity::Notice, SqlState::SUCCESS, "the restore has ended like a flashback")
        } else {
            outcome.discard_notice("has discarded")
        };
        let notice = notice.with_detail(detail);
        outcome.notices.push(notice.with_hint(format!("To undo it, flash back TO SYSTEM TIME '{undo_ts}'.")));
        outcome
    }
}

/// Fails with 55006 if a prepared transaction or a subscription would go on writing the tables of `plan` as they are.
async fn check_no_other_writers(client: &kv::Client, today: &CatalogSnapshot, plan: &Plan) -> SqlResult<()> {
    let locks = plan.locks();
    let name_if_replaced = |id: u32| {
        today.by_id(id).filter(|_| locks.contains(&(id, Mode::AccessExclusive))).map(|table| table.name.clone())
    };

    let txn = client.begin().await?;
    for (object, _) in Vec::from_iter(today.subscriptions().filter(|(_, subscription)| subscription.enabled)) {
        if let Some(name) = state::tables(&txn, object.id).await?.iter().find_map(|it| name_if_replaced(it.table)) {
            let error = sql_error!(OBJECT_IN_USE, "subscription \"{}\" writes to table \"{name}\"", object.name);
            return Err(error.with_hint("Disable it first. It does not send again what the flashback discards."));
        }
    }

    let name_if_in_the_way = |held: &TableUse| {
        let writes = held.modes >= 1 << Mode::RowExclusive as u32;
        let (id, _) =
            locks.iter().find(|(id, mode)| *id == held.table as u32 && (writes || *mode == Mode::AccessExclusive))?;
        today.securable(*id).map(|relation| relation.name)
    };
    for record in prepared::read_all(client).await?.iter().filter(|record| record.database == today.database_id()) {
        if let Some(name) = record.table_locks.iter().find_map(name_if_in_the_way) {
            let error = sql_error!(OBJECT_IN_USE, "prepared transaction \"{}\" uses table \"{name}\"", record.gid);
            return Err(error.with_hint("Commit it or roll it back first."));
        }
    }
    Ok(())
}
