//! Counts a client's statement for `pg_stat_statements`, and its plan for `flaredb.statement_plans`.

use std::sync::Arc;

use catalog::oids;
use executor::plan_cache::CachedPlan;
use gateway::statement_statistics::{Run, StatementKey};
use kv::critical_path::PathMark;

use crate::{
    keyplan::{self, KeyPlan},
    plan::{PlanKind, StatementPlan},
    session::{SessionView, protocol::portal::PreparedStatement, settings::SEARCH_PATH_SETTING},
};

/// A run of a statement that is being measured.
pub(crate) struct CountedRun {
    statement: Arc<PreparedStatement>,
    start_time: kv::Instant,
    /// The mark from which the run's round trips are counted.
    mark: PathMark,
    plan: Option<RunPlan>,
}

enum RunPlan {
    Key(Arc<KeyPlan>),
    Executor(Arc<CachedPlan>),
}

impl CountedRun {
    pub(crate) fn new(statement: Arc<PreparedStatement>, start_time: kv::Instant) -> Self {
        CountedRun { statement, start_time, mark: PathMark::now(), plan: None }
    }

    /// Notes the plan that is about to run. `executor_plan` is that of the statement's first query.
    pub(crate) fn set_plan(&mut self, plan: &StatementPlan, executor_plan: Option<&Arc<CachedPlan>>) {
        self.plan = match &plan.kind {
            PlanKind::Key(key_plan) => Some(RunPlan::Key(Arc::clone(key_plan))),
            _ => executor_plan.cloned().map(RunPlan::Executor),
        };
    }

    /// Records the run, which has completed with this command tag.
    pub(crate) fn finish(&self, view: &SessionView<'_>, tag: &str) {
        let key = StatementKey {
            role_oid: view.snapshot().user(),
            database_oid: oids::database(view.backend.database.id),
            query_id: self.statement.query_id(),
        };
        let run = Run {
            rows: tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0),
            time: view.gateway.config().clock.now().since(self.start_time),
            sequential_round_trips: self.mark.round_trips(),
            end_us: view.gateway.now_us(),
        };

        let statements = view.gateway.statements();
        statements.record(key, &self.statement.sql, view.settings.show(SEARCH_PATH_SETTING).unwrap_or_default(), run);
        match &self.plan {
            Some(RunPlan::Key(plan)) => {
                let describe = || (keyplan::explain::outline(plan), String::new());
                statements.record_plan(key, plan.scanned().into(), run, describe);
            }
            Some(RunPlan::Executor(cached)) => {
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
