//! Counts a client's statement for `pg_stat_statements`, its plan for `flaredb.statement_plans`, and its wasteful scans
//! for `flaredb.findings`.

use std::sync::Arc;

use executor::plan_cache::CachedPlan;
use gateway::statement_statistics::{Run, StatementKey};
use kv::critical_path::PathMark;

use crate::{
    keyplan::{self, KeyPlan},
    plan::{PlanKind, StatementPlan},
    session::{
        Session,
        settings::definitions::SEARCH_PATH_SETTING,
        state::{ExecutedPlan, PreparedStatement, StatementStatsRecorder},
    },
};

impl Session {
    /// Hands the wasteful scans of the last statement to the gateway.
    pub(crate) fn report_wasteful_scans(&self) {
        if let Some(scans) = self.state.transaction.cumulative.counters.take_wasteful_scans()
            && !self.backend.is_internal()
        {
            self.gateway.observations().record_scans(&self.backend.running_statement(), scans);
        }
    }
}

impl StatementStatsRecorder {
    pub(crate) fn start(statement: Arc<PreparedStatement>, session: &Session) -> Self {
        let now = session.gateway.config().clock.now();
        StatementStatsRecorder {
            measured_statement: statement,
            statement_start_time: now,
            measurement: session.backend.timeline.measure(now),
            rows_read_before: session.state.transaction.cumulative.counters.rows_read(),
            round_trip_baseline: PathMark::now(),
            executed_plan: None,
        }
    }

    /// Notes the plan that is about to run. `executor_plan` is that of the statement's first query.
    pub(crate) fn record_plan_for_stats(&mut self, plan: &StatementPlan, executor_plan: Option<&Arc<CachedPlan>>) {
        self.executed_plan = match &plan.kind {
            PlanKind::Key(key_plan) => Some(ExecutedPlan::Key(Arc::clone(key_plan))),
            _ => executor_plan.cloned().map(ExecutedPlan::Executor),
        };
    }

    /// Records the run, which has completed with this command tag.
    pub(crate) fn record_statistics(&self, session: &Session, tag: &str) {
        let view = session.view();
        let key = StatementKey {
            role_oid: view.snapshot().user(),
            database_oid: view.backend.database.id,
            query_id: self.measured_statement.query_ids().current,
        };
        let now = view.gateway.config().clock.now();
        let rows = tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
        let scanned_rows = session.state.transaction.cumulative.counters.rows_read() - self.rows_read_before;
        // A key plan counts only the rows of its ranges. Those that it finds by their keys are those of its result.
        let finds_by_key =
            matches!(&self.executed_plan, Some(ExecutedPlan::Key(plan)) if !matches!(**plan, KeyPlan::Insert(_)));
        let run = Run {
            rows,
            rows_read: if finds_by_key { scanned_rows.max(rows) } else { scanned_rows },
            time: now.since(self.statement_start_time),
            times: self.measurement.times(now),
            sequential_round_trips: self.round_trip_baseline.round_trips(),
            end_us: view.gateway.now_us(),
        };

        let statements = view.gateway.statements();
        statements.record(
            key,
            &self.measured_statement.sql,
            view.settings.show(SEARCH_PATH_SETTING).unwrap_or_default(),
            run,
        );
        match &self.executed_plan {
            Some(ExecutedPlan::Key(plan)) => {
                let describe = || (keyplan::explain::outline(plan), String::new());
                statements.record_plan(key, plan.scanned().into(), run, describe);
            }
            Some(ExecutedPlan::Executor(cached)) => {
                let describe = || {
                    let advice = planner::constraints::generate_advice(&cached.plan);
                    (planner::explain::outline(&cached.plan), advice.join(" "))
                };
                statements.record_plan(key, cached.outline_hash(), run, describe);
            }
            None => {}
        }
    }
}
