//! Starts the TTL jobs of one node. While no table has TTL, it has no timer, and waits for a change of the catalog.

use std::{collections::BTreeMap, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use catalog::database;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use gateway::Gateway;
use kv::{Instant, JobKind};
use session::SqlNode;

use crate::{job, policy::TtlPolicy};

/// How often a node looks for jobs that are due. It also bounds how often a series of DDL makes it search the catalog.
const TICK: Duration = Duration::from_millis(500);
/// The most TTL jobs that a node runs at once.
const MAX_JOBS: usize = 16;
/// The longest wait for a table's first job. The wait lets a restore add its foreign keys before any row is deleted.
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

/// Runs this node's share of the TTL jobs, until the future is dropped. While the node is cut off, it starts none.
pub fn run(node: Arc<SqlNode>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let gateway = node.gateway();
        let clock = &node.gateway().config().clock;
        let Ok(catalog) = gateway.leased_catalog() else { return };
        let mut schedules = BTreeMap::new();
        let mut known_version = None;
        let mut jobs = FuturesUnordered::new();
        let mut busy_tables = Vec::new();
        loop {
            let version = catalog.current_version();
            let now = clock.now();
            if known_version.replace(version) != Some(version) {
                schedules = update_schedules(gateway, &schedules, now);
            }
            while jobs.len() < MAX_JOBS
                && gateway.check_connected().is_ok()
                && let Some((&id, schedule)) = (schedules.iter())
                    .filter(|(id, schedule)| schedule.due_time() <= now && !busy_tables.contains(*id))
                    .min_by_key(|(_, schedule)| schedule.due_time())
            {
                busy_tables.push(id);
                let job = AssertUnwindSafe(try_job(&node, Arc::clone(&schedule.policy))).catch_unwind();
                jobs.push(job.map(move |outcome| (id, outcome.unwrap_or(false))).boxed());
            }
            if schedules.is_empty() && jobs.is_empty() {
                catalog.reached(version + 1).await;
            }
            tokio::select! {
                biased;
                Some((id, has_succeeded)) = jobs.next() => {
                    busy_tables.retain(|other| *other != id);
                    if let Some(schedule) = schedules.get_mut(&id) {
                        schedule.since = clock.now();
                        schedule.max_wait = if has_succeeded { Duration::MAX } else { MAX_RETRY_WAIT };
                    }
                }
                () = clock.sleep(TICK) => {}
            }
        }
    })
}

/// Returns a schedule for each table that has a policy, by table id. The waits in `old` go on.
fn update_schedules(gateway: &Gateway, old: &BTreeMap<u32, JobSchedule>, now: Instant) -> BTreeMap<u32, JobSchedule> {
    let all = gateway.known_catalog();
    let mut schedules = BTreeMap::new();
    let definers = Vec::from_iter(all.tables().filter(|table| table.ttl_expression().is_some()));
    for database in all.databases() {
        for definer in definers.iter().filter(|table| database::own(database.id, &table.schema).is_some()) {
            let catalog = gateway.known_database(database.id);
            for table in catalog.with_partitions(definer.id) {
                let Some(policy) = TtlPolicy::of(&catalog, &database, table.id) else { continue };
                let (since, max_wait) = old.get(&table.id).map_or((now, MAX_FIRST_WAIT), |of| (of.since, of.max_wait));
                schedules.insert(table.id, JobSchedule { policy, since, max_wait });
            }
        }
    }
    schedules
}

/// Runs a table's job, unless another node does or has lately done so. Returns whether it has succeeded on this node.
async fn try_job(node: &Arc<SqlNode>, policy: Arc<TtlPolicy>) -> bool {
    let client = node.gateway().client();
    let key = policy.table.rows().start;
    let Some(job) = client.start_exclusive_job(JobKind::ExpiredRows, key, policy.interval).await else { return false };
    let result = job::run(node, &job, &policy).boxed().await;
    job.end(result).inspect_err(|error| tracing::warn!(table = policy.table.name, %error, "a TTL job failed")).is_ok()
}
