//! Starts the cron jobs of one node. While `pg_cron` is not installed, it waits for a change of the catalog.

use std::{sync::Arc, time::Duration};

use catalog::{configuration::cron::CronSettings, error::SqlResult};
use futures::{FutureExt, future::BoxFuture};
use gateway::{
    Gateway,
    launcher::{JobHandle, JobState, LaunchPlan, Launcher, run_launcher},
};
use pg::extensions::pg_cron;
use session::SqlNode;

use crate::{
    plan::{self, Action, Calendar},
    run::FailureCounts,
    tables::CronTables,
};

/// The name of the service's standing task.
pub const TASK_NAME: &str = pg_cron::NAME;

/// The most actions other than firings that a node starts in one second. The others are planned again.
const MAX_STATE_CHANGES: usize = 16;
/// The pause after a failure to read the jobs, and the least time between looks at the catalog.
const PAUSE: Duration = Duration::from_secs(1);

/// Returns the name of the database whose jobs run, unless they are paused. A copy under another name runs none.
fn scheduled_database(gateway: &Gateway) -> Option<String> {
    let catalog = gateway.known_catalog();
    let database = catalog.database(&catalog.configuration().cron().database_name).ok()?;
    let is_installed = catalog.database_has(database.id, catalog::summary::Feature::Cron);
    (is_installed && !database.are_jobs_paused()).then_some(database.name)
}

/// Runs this node's share of the jobs, until `stop` completes.
pub fn run(node: Arc<SqlNode>, failures: Arc<FailureCounts>, stop: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    let gateway = Arc::clone(node.gateway());
    run_launcher(gateway, Box::new(CronLauncher { node, failures, actions: Vec::new() }), stop)
}

struct CronLauncher {
    node: Arc<SqlNode>,
    failures: Arc<FailureCounts>,
    /// The actions in progress, each with the run that it may start.
    actions: Vec<JobHandle<()>>,
}

impl Launcher for CronLauncher {
    fn name(&self) -> &'static str {
        TASK_NAME
    }

    fn catalog_delay(&self) -> Duration {
        PAUSE
    }

    fn launch(&mut self) -> BoxFuture<'_, LaunchPlan> {
        Box::pin(async move {
            let Some(database) = scheduled_database(self.node.gateway()) else { return LaunchPlan::idle() };
            let tables = CronTables { node: Arc::clone(&self.node), database };
            match self.start_next_second(tables).await {
                Ok(launch_plan) => launch_plan,
                Err(error) => {
                    tracing::debug!(%error, "the cron jobs were not read");
                    LaunchPlan::repeat_after(PAUSE)
                }
            }
        })
    }
}

impl CronLauncher {
    /// Waits for the next second of PD's clock, and starts the actions that are due in it.
    async fn start_next_second(&mut self, tables: CronTables) -> SqlResult<LaunchPlan> {
        let gateway = tables.node.gateway();
        let rest_ms = 1000 - tables.now_ms().await? % 1000;
        gateway.config().clock.sleep(Duration::from_millis(rest_ms)).await;
        gateway.check_connected()?;

        let (ts, history) = gateway.config().pd.cluster_time().await?;
        let now = (ts.physical_ms() / 1000).cast_signed();
        let jobs = tables.jobs().await?;
        // A dump may have paused the database, and brought these jobs, during the wait.
        let is_scheduled = scheduled_database(gateway).is_some_and(|database| database == tables.database);
        // The publisher runs subscribed jobs, and their effects arrive as its changes.
        if !is_scheduled || tables.is_subscribed().await? {
            return Ok(LaunchPlan::repeat_after(Duration::ZERO));
        }

        let settings = Arc::new(gateway.known_catalog().configuration().cron().clone());
        let calendar = Calendar { zone: &settings.zone, offset: history.offset_ms().div_euclid(1000) };
        let plan = plan::plan(&jobs, now, &calendar, settings.max_running);

        self.actions.retain_mut(|action| action.take_state() == JobState::Running);
        let room = (settings.max_running + MAX_STATE_CHANGES).saturating_sub(self.actions.len());

        // The next round does its own waiting.
        let mut launch_plan = LaunchPlan::repeat_after(Duration::ZERO);
        for (job, action) in plan.into_iter().take(room) {
            let performing = perform(tables.clone(), Arc::clone(&settings), job, action, Arc::clone(&self.failures));
            self.actions.push(launch_plan.start(performing.boxed()));
        }
        Ok(launch_plan)
    }
}

async fn perform(
    tables: CronTables,
    settings: Arc<CronSettings>,
    job: i64,
    action: Action,
    failures: Arc<FailureCounts>,
) {
    let requested_at = tables.node.gateway().config().clock.now();
    let applied = async { tables.apply(job, action, tables.now().await?, settings.logs_run).await };
    match applied.await {
        Ok(Some(claim)) => crate::run::run(&tables, &settings, &claim, requested_at, &failures).await,
        Ok(None) => {}
        Err(error) => tracing::warn!(job, %error, "the state of a cron job was not changed"),
    }
}
