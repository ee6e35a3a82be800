//! The gateway's standing tasks, and its report on those of the whole node.

use std::sync::{Arc, Weak};

use catalog::LeasedCatalog;
use kv::{Supervise, supervisor::TaskKind};
use proto::wire::StandingTask;

use crate::{
    Gateway, branches, garbage,
    jobs::{self, JobService, Jobs, run_jobs},
    past, statistics, table_loads, temporary, xids,
};

impl Gateway {
    /// Starts the tasks that clean up and report. Each round of theirs starts from the stored state.
    pub(crate) fn spawn_maintenance_tasks(self: &Arc<Self>, catalog: &Arc<LeasedCatalog>) {
        let spawn = &self.config.spawn;

        let gateway = Arc::downgrade(self);
        let config = self.config.clone();
        let remove_lapsed = move || xids::remove_lapsed_forever(gateway.clone(), config.clone());
        spawn.spawn_restartable("transaction id issuers", remove_lapsed);

        let gateway = Arc::downgrade(self);
        let config = self.config.clone();
        spawn.spawn_restartable_bulk("temporary tables", move || temporary::reclaim(gateway.clone(), config.clone()));

        let config = self.config.clone();
        let leased = Arc::clone(catalog);
        let counters = Arc::clone(&self.counters.0);
        let observations = Arc::clone(&self.observations);
        let report =
            move || table_loads::report_forever(config.clone(), leased.clone(), counters.clone(), observations.clone());
        spawn.spawn_restartable("table loads", report);
    }

    /// Starts the tasks of the durable jobs that need no session.
    pub(crate) fn spawn_job_tasks(self: &Arc<Self>, catalog: &Arc<LeasedCatalog>, jobs: Arc<Jobs>) {
        let gateway = Arc::downgrade(self);
        self.config.spawn.spawn_restartable("jobs", move || jobs::watch_forever(gateway.clone(), Arc::clone(&jobs)));

        let config = self.config.clone();
        self.spawn_job_service(past::TASK_NAME, move |gateway| past::service(gateway, config.clone()));

        let config = self.config.clone();
        self.spawn_job_service(garbage::TASK_NAME, move |gateway| garbage::service(gateway, config.clone()));

        let config = self.config.clone();
        let leased = Arc::clone(catalog);
        let fills = move |gateway| branches::service(gateway, Arc::clone(&leased), config.clone());
        self.spawn_job_service(branches::TASK_NAME, fills);

        let cache = Arc::clone(&self.statistics);
        let leased = Arc::clone(catalog);
        let analyses = move |gateway| statistics::service(gateway, Arc::clone(&cache), Arc::clone(&leased));
        self.spawn_job_service(statistics::TASK_NAME, analyses);
    }

    fn spawn_job_service(
        self: &Arc<Self>,
        name: &'static str,
        service: impl Fn(Weak<Gateway>) -> JobService + Send + 'static,
    ) {
        let gateway = Arc::downgrade(self);
        self.config.spawn.spawn_restartable_bulk(name, move || run_jobs(gateway.clone(), service(gateway.clone())));
    }

    /// Starts the tasks that keep the catalog current. All are vital: a change that one of them has taken from a queue
    /// would be lost, and sessions must not keep their advisory locks past the lease.
    pub(crate) fn spawn_catalog_tasks(&self, catalog: &Arc<LeasedCatalog>) {
        let spawn = &self.config.spawn;

        let leased = Arc::clone(catalog);
        spawn.spawn_vital("catalog versions", async move { leased.follow().await });

        let leased = Arc::clone(catalog);
        spawn.spawn_vital("catalog changes", async move { leased.apply_changes().await });

        let leased = Arc::clone(catalog);
        spawn.spawn_vital("catalog lease", async move { leased.keep().await });

        let leased = Arc::clone(catalog);
        let backends = Arc::clone(&self.backends);
        let watch = async move { leased.watch(|| backends.terminate_advisory_holders()).await };
        spawn.spawn_vital("catalog lease expiry", watch);
    }

    /// Returns this node's rows of `flaredb.tasks`.
    pub(crate) fn standing_tasks(&self) -> Vec<StandingTask> {
        let Some(supervisor) = self.config.spawn.supervisor() else { return Vec::new() };
        let store_id = self.client().local_store().unwrap_or_default().0;
        let now_us = self.now_us();

        Vec::from_iter(supervisor.registry().statuses().into_iter().map(|task| StandingTask {
            store_id,
            name: task.name.to_owned(),
            is_vital: task.kind == TaskKind::Vital,
            instances: task.instances,
            restarting: task.restarting,
            is_failing: task.is_failing(),
            failures: task.failures,
            failed_us: task.since_failure.map_or(0, |time| now_us.saturating_sub(time.as_micros() as u64)),
            last_error: task.last_error,
        }))
    }
}
