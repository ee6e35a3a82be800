//! Counts a client's statement for `pg_stat_statements`, and its plan for `flaredb.statement_plans`.

use std::sync::Arc;

use executor::plan_cache::CachedPlan;
use gateway::statement_statistics::{Run, StatementKey};
use kv::critical_path::PathMark;

use crate::{
    keyplan,
    plan::{PlanKind, StatementPlan},
    session::{
        SessionView,
        settings::definitions::SEARCH_PATH_SETTING,
        state::{ExecutedPlan, PreparedStatement, StatementStatsRecorder},
    },
};

impl StatementStatsRecorder {
    pub(crate) fn new(statement: Arc<PreparedStatement>, start_time: kv::Instant) -> Self {
        StatementStatsRecorder {
            measured_statement: statement,
            statement_start_time: start_time,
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
    pub(crate) fn record_statistics(&self, view: &SessionView<'_>, tag: &str) {
        let key = StatementKey {
            role_oid: view.snapshot().user(),
            database_oid: view.backend.database.id,
            query_id: self.measured_statement.query_id(),
        };
        let run = Run {
            rows: tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0),
            time: view.gateway.config().clock.now().since(self.statement_start_time),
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
