//! Starts the TTL jobs of one node. While no table has TTL, it has no timer, and waits for a change of the catalog.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use catalog::{CatalogSnapshot, Database, RelationId, error::SqlResult, summary::Feature};
use futures::{FutureExt, future::BoxFuture};
use gateway::{
    Gateway,
    launcher::{JobHandle, JobState, LaunchPlan, Launcher, run_launcher},
};
use kv::{Instant, JobKind};
use session::SqlNode;

use crate::{
    job::{self, FailureCounts},
    policy::TtlPolicy,
};

/// The name of the service's standing task.
pub const TASK_NAME: &str = "row-level TTL";

/// How often a node looks for jobs that are due. It also bounds how often a series of DDL makes it search the catalog.
const TICK: Duration = Duration::from_millis(500);
/// The most TTL jobs that a node runs at once.
const MAX_JOBS: usize = 16;
/// The longest wait for a table's first job. The wait lets a script add its foreign keys before any row is deleted.
const MAX_FIRST_WAIT: Duration = Duration::from_secs(3600);
/// The longest wait after a job has failed or was left to another node, which may die.
const MAX_RETRY_WAIT: Duration = Duration::from_secs(300);

/// When this node next tries to run a table's job.
struct JobSchedule {
    policy: Arc<TtlPolicy>,
    /// When the wait began.
    since: Instant,
    /// The wait is the table's interval, but no longer than this.
    max_wait: Duration,
}

impl JobSchedule {
    fn due_time(&self) -> Instant {
        self.since + self.policy.interval.min(self.max_wait)
    }
}

/// Runs this node's share of the TTL jobs, until `stop` completes. While the node is cut off, it starts none.
pub fn run(node: Arc<SqlNode>, failures: Arc<FailureCounts>, stop: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    let gateway = Arc::clone(node.gateway());
    let launcher = TtlLauncher {
        node,
        failures,
        catalog_version: None,
        ttl_versions: BTreeMap::new(),
        schedules: BTreeMap::new(),
        jobs: BTreeMap::new(),
    };
    run_launcher(gateway, Box::new(launcher), stop)
}

struct TtlLauncher {
    node: Arc<SqlNode>,
    failures: Arc<FailureCounts>,
    /// The version of the catalog that `schedules` were made from.
    catalog_version: Option<u64>,
    /// For each database with schedules: its name, and the version of its last change to a table with a TTL.
    ttl_versions: BTreeMap<u32, (String, u64)>,
    schedules: BTreeMap<RelationId, JobSchedule>,
    /// The running jobs. Each returns whether it has succeeded on this node.
    jobs: BTreeMap<RelationId, JobHandle<bool>>,
}

impl Launcher for TtlLauncher {
    fn name(&self) -> &'static str {
        TASK_NAME
    }

    fn catalog_delay(&self) -> Duration {
        TICK
    }

    fn launch(&mut self) -> BoxFuture<'_, LaunchPlan> {
        Box::pin(self.start_due_jobs())
    }
}

impl TtlLauncher {
    async fn start_due_jobs(&mut self) -> LaunchPlan {
        let gateway = Arc::clone(self.node.gateway());
        let now = gateway.config().clock.now();
        self.reschedule_ended_jobs(now);

        if let Err(error) = self.update_schedules(&gateway, now).await {
            tracing::debug!(%error, "the tables with a TTL were not read");
            return LaunchPlan::repeat_after(TICK);
        }
        if self.schedules.is_empty() {
            return LaunchPlan::idle();
        }

        let mut plan = LaunchPlan::repeat_after(TICK);
        while self.jobs.len() < MAX_JOBS
            && gateway.check_connected().is_ok()
            && let Some((table, policy)) = self.most_overdue_table(now)
        {
            let job = try_job(Arc::clone(&self.node), policy, Arc::clone(&self.failures));
            self.jobs.insert(table, plan.start(job.boxed()));
        }
        plan
    }

    /// Follows the catalog. Loads only the databases whose tables with a TTL have changed.
    async fn update_schedules(&mut self, gateway: &Gateway, now: Instant) -> SqlResult<()> {
        let cluster = gateway.known_catalog();
        if self.catalog_version == Some(cluster.version) {
            return Ok(());
        }

        let databases = Vec::from_iter(cluster.databases_with(Feature::Ttl).filter(|it| !it.are_jobs_paused()));
        let ids = BTreeSet::from_iter(databases.iter().map(|database| database.id));
        self.ttl_versions.retain(|database, _| ids.contains(database));
        self.schedules.retain(|table, _| self.ttl_versions.contains_key(&table.database));

        for database in databases {
            let version = (database.name.clone(), cluster.ttl_version(database.id));
            if self.ttl_versions.get(&database.id) != Some(&version) {
                let catalog = gateway.database_catalog(database.id).await?;
                self.schedule_database(database, &catalog, now);
                self.ttl_versions.insert(database.id, version);
            }
        }
        self.catalog_version = Some(cluster.version);
        Ok(())
    }

    /// Replaces the schedules of one database's tables. Their waits go on.
    fn schedule_database(&mut self, database: &Database, catalog: &CatalogSnapshot, now: Instant) {
        let ids = catalog.relation_id(0)..=catalog.relation_id(u32::MAX);
        let old = BTreeMap::from_iter(self.schedules.extract_if(ids, |_, _| true));

        for table in catalog.tables_with_ttl().flat_map(|definer| catalog.with_partitions(definer.id)) {
            let Some(policy) = TtlPolicy::of(catalog, database, table.id) else { continue };
            let id = catalog.relation_id(table.id);
            let (since, max_wait) = old.get(&id).map_or((now, MAX_FIRST_WAIT), |old| (old.since, old.max_wait));
            self.schedules.insert(id, JobSchedule { policy, since, max_wait });
        }
    }

    /// Forgets the jobs that have ended, and begins the wait for the next job of their tables.
    fn reschedule_ended_jobs(&mut self, now: Instant) {
        for (table, mut job) in std::mem::take(&mut self.jobs) {
            let max_wait = match job.take_state() {
                JobState::Running => {
                    self.jobs.insert(table, job);
                    continue;
                }
                JobState::Finished(true) => Duration::MAX,
                JobState::Finished(false) | JobState::Panicked => MAX_RETRY_WAIT,
            };

            if let Some(schedule) = self.schedules.get_mut(&table) {
                schedule.since = now;
                schedule.max_wait = max_wait;
            }
        }
    }

    /// Returns the id and the policy of the table whose job has been due for longest, and is not running.
    fn most_overdue_table(&self, now: Instant) -> Option<(RelationId, Arc<TtlPolicy>)> {
        let waiting_tables = self.schedules.iter().filter(|(table, _)| !self.jobs.contains_key(*table));
        let (table, schedule) = waiting_tables.min_by_key(|(_, schedule)| schedule.due_time())?;
        if schedule.due_time() > now {
            return None;
        }
        Some((*table, Arc::clone(&schedule.policy)))
    }
}

/// Runs a table's job, unless another node does or has lately done so. Returns whether it has succeeded on this node.
async fn try_job(node: Arc<SqlNode>, policy: Arc<TtlPolicy>, failures: Arc<FailureCounts>) -> bool {
    let client = node.gateway().client();
    let key = policy.table.rows().start;
    let Some(job) = client.start_exclusive_job(JobKind::ExpiredRows, key, policy.interval).await else { return false };
    let result =
        catalog::user_types::in_session(policy.database.id, job::run(&node, &job, &policy, &failures).boxed()).await;
    let Err(error) = job.end(result) else { return true };

    failures.jobs.fetch_add(1, Ordering::Relaxed);
    tracing::warn!(table = policy.table.name, %error, "a TTL job failed");
    false
}
