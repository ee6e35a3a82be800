//! The scheduler's loop on one node. While `pg_cron` is not installed, it waits for a change of the catalog.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use catalog::{CatalogSnapshot, error::SqlResult};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use gateway::Gateway;
use pg::{Zone, extensions::pg_cron};
use session::SqlNode;

use crate::{
    plan::{self, Action},
    tables::CronTables,
};

/// The most actions other than firings that a node starts in one second. The others are planned again.
const MAX_STATE_CHANGES: usize = 16;
/// The pause after a failure to read the jobs, and the least time between looks at the catalog.
const PAUSE: Duration = Duration::from_secs(1);

/// The values of the extension's settings.
pub(crate) struct CronSettings {
    zone: Zone,
    /// 0 while `cron.launch_active_jobs` is off.
    max_running: usize,
    logs_run: bool,
    pub logs_statement: bool,
    pub allows_superusers: bool,
}

impl CronSettings {
    fn of(catalog: &CatalogSnapshot) -> Self {
        let values = &catalog.roles().system_settings;
        let is_on = |setting: pg_cron::Setting| setting.value(values) == "on";
        let max_running = pg_cron::MAX_RUNNING_JOBS.value(values).parse::<usize>().ok();
        CronSettings {
            zone: Zone::named(pg_cron::TIME_ZONE.value(values)).unwrap_or_else(Zone::utc),
            max_running: max_running.filter(|_| is_on(pg_cron::LAUNCH_ACTIVE_JOBS)).unwrap_or(0),
            logs_run: is_on(pg_cron::LOG_RUN),
            logs_statement: is_on(pg_cron::LOG_STATEMENT),
            allows_superusers: is_on(pg_cron::ENABLE_SUPERUSER_JOBS),
        }
    }
}

/// Returns the name of the database whose jobs run. A copy of it under another name runs none.
fn scheduled_database(gateway: &Gateway) -> Option<String> {
    let all = gateway.known_catalog();
    all.extension(pg_cron::NAME)?;
    let database = all.database(pg_cron::DATABASE_NAME.value(&all.roles().system_settings)).ok()?;
    let is_installed = gateway.known_database(database.id).extension(pg_cron::NAME).is_some();
    is_installed.then_some(database.name)
}

/// An action in progress, with the run that it may start.
type Task = BoxFuture<'static, ()>;

/// Runs this node's share of the jobs, until the future is dropped.
pub fn run(node: Arc<SqlNode>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut tasks = FuturesUnordered::<Task>::new();
        let mut tick = next_tasks(Arc::clone(&node)).boxed();
        loop {
            tokio::select! {
                biased;
                Some(()) = tasks.next() => {}
                (new, limit) = &mut tick => {
                    let room = limit.saturating_sub(tasks.len());
                    tasks.extend(new.into_iter().take(room));
                    tick = next_tasks(Arc::clone(&node)).boxed();
                }
            }
        }
    })
}

/// Waits for the next second in which there may be work. Returns the work, and the most tasks that the node may have.
async fn next_tasks(node: Arc<SqlNode>) -> (Vec<Task>, usize) {
    let gateway = node.gateway();
    if let Ok(catalog) = gateway.leased_catalog() {
        let version = catalog.current_version();
        match scheduled_database(gateway) {
            Some(database) => match plan_next_second(CronTables { node: Arc::clone(&node), database }).await {
                Ok(work) => return work,
                Err(error) => tracing::debug!(%error, "the cron jobs were not read"),
            },
            None => {
                catalog.reached(version + 1).await;
            }
        }
    }
    gateway.config().clock.sleep(PAUSE).await;
    (Vec::new(), 0)
}

async fn plan_next_second(tables: CronTables) -> SqlResult<(Vec<Task>, usize)> {
    let gateway = tables.node.gateway();
    let rest_ms = 1000 - tables.now_ms().await? % 1000;
    gateway.config().clock.sleep(Duration::from_millis(rest_ms)).await;
    gateway.check_connected()?;
    let now = tables.now().await?;
    let jobs = tables.jobs().await?;
    let settings = Arc::new(CronSettings::of(&gateway.known_catalog()));
    let actions = plan::plan(&jobs, now, &settings.zone, settings.max_running);
    let task = |(job, action): (i64, Action)| -> Task {
        AssertUnwindSafe(perform(tables.clone(), Arc::clone(&settings), job, action)).catch_unwind().map(drop).boxed()
    };
    Ok((actions.into_iter().map(task).collect(), settings.max_running + MAX_STATE_CHANGES))
}

async fn perform(tables: CronTables, settings: Arc<CronSettings>, job: i64, action: Action) {
    let requested_at = tables.node.gateway().config().clock.now();
    let applied = async { tables.apply(job, action, tables.now().await?, settings.logs_run).await };
    match applied.await {
        Ok(Some(claim)) => crate::run::run(&tables, &settings, &claim, requested_at).await,
        Ok(None) => {}
        Err(error) => tracing::warn!(job, %error, "the state of a cron job was not changed"),
    }
}
