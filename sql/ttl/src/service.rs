//! Proposes the TTL jobs of one node. While no table has TTL, it has no timer, and waits for a change of the catalog.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use catalog::{CatalogSnapshot, Database, RelationId, error::SqlResult, summary::Feature};
use futures::{
    StreamExt,
    future::{BoxFuture, select},
    stream,
};
use gateway::{
    Gateway,
    jobs::{JobService, JobSpec, run_jobs},
};
use kv::{Instant, JobKind};
use session::SqlNode;

use crate::{
    job::{ExpiryJob, FailureCounts},
    policy::TtlPolicy,
};

/// The name of the service's standing task.
pub const TASK_NAME: &str = "row-level TTL";

/// How often a node looks for jobs that are due. It also bounds how often a series of DDL makes it search the catalog.
const TICK: Duration = Duration::from_millis(500);
/// The most TTL jobs that a node runs at once.
const MAX_JOBS: usize = 16;
/// How often a page is repeated before its job fails.
const MAX_RETRIES: u32 = 5;
/// The longest wait for a table's first job. The wait lets a script add its foreign keys before any row is deleted.
const MAX_FIRST_WAIT: Duration = Duration::from_secs(3600);

/// Runs this node's share of the TTL jobs, until `stop` completes. While the node is cut off, it starts none.
pub fn run(node: Arc<SqlNode>, failures: Arc<FailureCounts>, stop: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    let gateway = Arc::clone(node.gateway());
    let tables = ExpiringTables {
        gateway: Arc::clone(&gateway),
        catalog_version: None,
        ttl_versions: BTreeMap::new(),
        tables: BTreeMap::new(),
    };
    let due = stream::unfold(tables, |mut tables| async move { Some((tables.next_jobs().await?, tables)) });

    let service = JobService {
        kind: JobKind::ExpiredRows,
        task_name: TASK_NAME,
        max_running: MAX_JOBS,
        max_retries: Some(MAX_RETRIES),
        due: due.boxed(),
        new_work: Box::new(move || Box::new(ExpiryJob { node: Arc::clone(&node), failures: Arc::clone(&failures) })),
    };
    Box::pin(async move { drop(select(stop, run_jobs(Arc::downgrade(&gateway), service)).await) })
}

/// The tables with a TTL, as of one version of the catalog.
struct ExpiringTables {
    gateway: Arc<Gateway>,
    catalog_version: Option<u64>,
    /// For each database with such tables: its name, and the version of its last change to one of them.
    ttl_versions: BTreeMap<u32, (String, u64)>,
    /// Each table's job, and since when this node knows the table.
    tables: BTreeMap<RelationId, (JobSpec, Instant)>,
}

impl ExpiringTables {
    /// Waits for the next tick, and returns the jobs of the tables whose first wait is over. `None` if the gateway has
    /// not started.
    async fn next_jobs(&mut self) -> Option<Vec<JobSpec>> {
        let gateway = Arc::clone(&self.gateway);
        let clock = &gateway.config().clock;
        if let Some(version) = self.catalog_version.filter(|_| self.tables.is_empty()) {
            gateway.leased_catalog().ok()?.reached(version + 1).await;
        }
        clock.sleep(TICK).await;

        let now = clock.now();
        if let Err(error) = self.follow_catalog(now).await.and_then(|()| gateway.check_connected()) {
            tracing::debug!(%error, "the tables with a TTL were not read");
            return Some(Vec::new());
        }
        if !self.tables.is_empty() && !self.may_propose().await.unwrap_or(false) {
            return Some(Vec::new());
        }
        let due = self.tables.values().filter(|(job, since)| now.since(*since) >= job.interval.min(MAX_FIRST_WAIT));
        Some(due.map(|(job, _)| job.clone()).collect())
    }

    /// Until the nodes share the records of jobs, only one of them starts any.
    async fn may_propose(&self) -> SqlResult<bool> {
        if self.gateway.jobs()?.are_stored() {
            return Ok(true);
        }
        Ok(self.gateway.config().pd.live_gateways().await?.into_iter().min() == Some(self.gateway.id()))
    }

    /// Loads only the databases whose tables with a TTL have changed. A standby has none, because its source deletes.
    async fn follow_catalog(&mut self, now: Instant) -> SqlResult<()> {
        let cluster = self.gateway.known_catalog();
        if self.catalog_version == Some(cluster.version) {
            return Ok(());
        }

        let is_active = |database: &&Database| !database.are_jobs_paused() && !cluster.is_standby();
        let databases = Vec::from_iter(cluster.databases_with(Feature::Ttl).filter(is_active));
        let ids = BTreeSet::from_iter(databases.iter().map(|database| database.id));
        self.ttl_versions.retain(|database, _| ids.contains(database));
        self.tables.retain(|table, _| self.ttl_versions.contains_key(&table.database));

        for database in databases {
            let version = (database.name.clone(), cluster.ttl_version(database.id));
            if self.ttl_versions.get(&database.id) != Some(&version) {
                let catalog = self.gateway.database_catalog(database.id).await?;
                self.replace_tables(database, &catalog, now);
                self.ttl_versions.insert(database.id, version);
            }
        }
        self.catalog_version = Some(cluster.version);
        Ok(())
    }

    /// Replaces the tables of one database. Their first waits go on.
    fn replace_tables(&mut self, database: &Database, catalog: &CatalogSnapshot, now: Instant) {
        let ids = catalog.relation_id(0)..=catalog.relation_id(u32::MAX);
        let old = BTreeMap::from_iter(self.tables.extract_if(ids, |_, _| true));

        for table in catalog.tables_with_ttl().flat_map(|definer| catalog.with_partitions(definer.id)) {
            let Some(policy) = TtlPolicy::of(catalog, database, table.id) else { continue };
            let id = catalog.relation_id(table.id);
            let job = JobSpec {
                subject: id.into(),
                key: table.rows().start,
                database: database.id,
                interval: policy.interval,
                ..JobSpec::default()
            };
            self.tables.insert(id, (job, old.get(&id).map_or(now, |(_, since)| *since)));
        }
    }
}
