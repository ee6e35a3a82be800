//! Runs a short statement speculatively ([`kv::Speculation`]), and removes its traces from the session if that fails.

use std::sync::Arc;

use catalog::{Table, error::SqlResult, store::rows_of};
use futures::future::{BoxFuture, join};
use kv::PrefetchPlan;
use scalar::Env;
use table::write::locking;

use super::query_portal::BoundPlan;
use crate::{
    plan::{ConstraintChecks, PlanKind},
    session::{
        Session,
        state::{Portal, RunningStatement, Undo},
    },
};

impl Session {
    /// Returns the statement's hash if it should speculate on this run.
    pub(super) fn statement_hash_for_speculative_read(
        &mut self,
        portal: &Portal,
        bound: &BoundPlan,
        single: bool,
    ) -> Option<u64> {
        // On a standby each read needs a snapshot, at which the catalog is checked.
        if self.state.settings.parsed.in_hot_standby {
            return None;
        }

        // To speculate is to run on rows that may be stale, and validate them afterwards. That suits writes without
        // uncommitted DDL, and reads of current data in a block. A read that has its snapshot takes one round anyway.
        let open = self.state.transaction.as_open_mut().filter(|_| portal.cursor.is_none())?;
        let is_current_read = open.explicit && !open.past_read.reads_nearest && !portal.is_paged;
        let keeps_snapshot = open.isolation.keeps_snapshot();
        if open.pending.is_some() || !(portal.plan.writes || (is_current_read && !keeps_snapshot)) {
            return None;
        }

        // The reads of a speculation pass no gate that would fill a branch.
        let catalog = Some(self.snapshot()).filter(|catalog| !catalog.is_unfilled_branch())?;
        let client = self.gateway.client();
        let checks_keys = portal.plan.constraint_checks == ConstraintChecks::Keys;
        match (&portal.plan.kind, portal.plan.queries()) {
            (PlanKind::Key(plan), _) => plan.admit_speculation(single, checks_keys, keeps_snapshot, &catalog, client),
            // After `setseed`, a second run would get other values from `random`.
            (_, [query]) if (query.writes || !portal.is_paged) && !self.state.settings.is_seeded => {
                bound.plan.as_ref()?.admit_speculation(query, portal.plan.writes, single, &catalog, client)
            }
            _ => None,
        }
    }

    /// Returns what leaders may read and lock ahead of the statement, or `None` if this node reads its own replicas.
    /// `now_us` is the transaction's start time.
    fn prefetch_plan(&self, portal: &Portal, bound: &BoundPlan, now_us: i64) -> Option<PrefetchPlan> {
        let lacks_replicas = |table: &Table| self.gateway.client().lacks_replicas_in(&rows_of(table.storage_id));
        let plan = match (&portal.plan.kind, &bound.plan) {
            (PlanKind::Key(plan), _) if lacks_replicas(&plan.target().table) => {
                let settings = self.view().format_settings_at_time(now_us);
                plan.prefetch_plan(
                    &self.snapshot(),
                    &Env { row: &[], params: &portal.params, now_us, settings: &settings },
                )
            }
            (PlanKind::Query(_), Some(plan))
                if plan.scanned.iter().chain(plan.upserted_table()).any(lacks_replicas) =>
            {
                let session = self.view().shared_session_snapshot();
                plan.prefetch_plan(portal.plan.queries().first()?, &bound.parameters, &session, &self.snapshot())
            }
            _ => return None,
        };
        Some(PrefetchPlan { label: locking::label(&portal.prepared.sql), ..plan })
    }

    /// Runs a statement to its end. If the speculation fails, starts it again in the ordinary way.
    pub(super) fn run_with_speculative_reads<'a>(
        &'a mut self,
        hash: u64,
        portal: &'a mut Portal,
        bound: BoundPlan,
        single: bool,
    ) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(async move {
            let is_whole_txn = single && self.ensure_open_transaction()?.txn.is_none();
            let Some(speculation) = self.transaction().speculate(hash, is_whole_txn).await? else {
                return self.start_plan(portal, bound, single, false).await;
            };

            let now_us = self.ensure_open_transaction()?.now_us;
            if let Some(plan) = self.prefetch_plan(portal, &bound, now_us) {
                speculation.prefetch(plan);
            }

            let mark = self.mark(Undo::Speculation);
            let counters = Arc::clone(&self.state.transaction.cumulative.counters);
            let depth = self.state.transaction.savepoint_count();
            counters.begin_subtransaction(depth + 1);
            let draws = self.backend.sequences.speculate();

            // Limit the speculative run's time, and restore the statement's own deadline afterwards.
            let run_deadline = self.gateway.config().clock.now() + kv::Speculation::MAX_RUN_TIME;
            let deadline = self.statement.deadline;
            self.set_statement_deadline(Some(deadline.map_or(run_deadline, |deadline| deadline.min(run_deadline))));
            let result: SqlResult<_> = async {
                // Like a retry, the statement locks all that it writes: its commit cannot tell which versions it has
                // read.
                let is_retry = true;
                let mut running = self.start_plan(portal, bound.clone(), single, is_retry).await?;
                while self.queue_next_scan_batch(&mut running).await? {}
                if is_whole_txn {
                    self.check_deferred_constraints("COMMIT", true).await?;
                }
                Ok(running)
            }
            .await;
            self.set_statement_deadline(deadline);

            // Any error may come from a stale row. The ordinary run meets a real one again.
            if let Some(running) = result.ok().filter(|running| !running.is_still_reading_tables()) {
                // Keep the result only if both the rows read and the sequence values drawn prove valid.
                let validation = join(speculation.validate(is_whole_txn), draws.validate());
                if self.guard().run(async { Ok(validation.await) }).await? == (true, true) {
                    draws.keep();
                    counters.end_subtransactions(depth, true);
                    return Ok(running);
                }
            }

            // The speculation has failed. Remove its traces before the ordinary run.
            speculation.undo().await?;
            draws.undo();
            counters.discard_subtransaction();
            self.undo_since(&mark);
            self.statement.nextval_calls = 0;
            // An optimistic run checks for conflicts since the start timestamp, so it needs a current one.
            if is_whole_txn && let Some(old_txn) = self.ensure_open_transaction()?.txn.take() {
                old_txn.rollback();
            }

            self.backend.cancel.check()?;
            let is_retry = false;
            self.start_plan(portal, bound, single, is_retry).await
        })
    }
}
