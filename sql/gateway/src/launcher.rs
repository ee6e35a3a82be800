//! The loop of a node's background services with claims of their own: `pg_cron` and subscriptions.
//!
//! ```text
//!   round of the launcher ─► wait for a catalog change, the end of a job, or the round's pause ─► next round
//! ```
//!
//! A [`Launcher`] decides what to start, and claims that work against other nodes. The loop runs the jobs, also during
//! a round, so that they renew their leases while the launcher waits for the cluster.
//!
//! Each service is a restartable task of [`kv::supervisor`]. A job's panic ends only that job. A round's panic drops
//! the launcher with all its jobs, as the end of the process would, and the service begins with a new one.
//!
//! A standby has no rounds until its promotion, because its source does this work.

use std::{sync::Arc, time::Duration};

use catalog::LeasedCatalog;
use futures::{
    FutureExt, StreamExt,
    channel::oneshot,
    future::{self, BoxFuture},
    stream::FuturesUnordered,
};
use kv::supervisor::contain_panic;

use crate::{Gateway, config::GatewayConfig};

/// Starts one node's share of the work of a background service.
pub trait Launcher: Send {
    /// The name of the service's standing task.
    fn name(&self) -> &'static str;
    /// How long after a change of the catalog the next round begins at the latest. A series of DDL causes at most one
    /// round in this time.
    fn catalog_delay(&self) -> Duration;
    /// Runs one round. The future is dropped if the service stops meanwhile.
    fn launch(&mut self) -> BoxFuture<'_, LaunchPlan>;
}

/// The result of a round: the jobs to start, and when the next round is due.
pub struct LaunchPlan {
    jobs: Vec<BoxFuture<'static, ()>>,
    pause: Option<Duration>,
}

impl LaunchPlan {
    /// The next round begins after `pause` at the latest.
    pub fn repeat_after(pause: Duration) -> Self {
        LaunchPlan { jobs: Vec::new(), pause: Some(pause) }
    }

    /// The next round waits for a change of the catalog or the end of a job. So an unused service has no timer.
    pub fn idle() -> Self {
        LaunchPlan { jobs: Vec::new(), pause: None }
    }

    /// Has `job` started when the round ends. It is dropped when the service stops, but not with its handle.
    pub fn start<T: Send + 'static>(&mut self, job: BoxFuture<'static, T>) -> JobHandle<T> {
        let (sender, receiver) = oneshot::channel();
        self.jobs.push(Box::pin(async move {
            // The launcher may have lost interest in the result.
            let _ = sender.send(job.await);
        }));
        JobHandle(receiver)
    }
}

/// A launcher's view of a job that it has started.
pub struct JobHandle<T>(oneshot::Receiver<T>);

/// How far a job has come.
#[derive(Debug, PartialEq, Eq)]
pub enum JobState<T> {
    /// The job has not ended yet.
    Running,
    /// The job has returned this result.
    Finished(T),
    /// The job has panicked.
    Panicked,
}

impl<T> JobHandle<T> {
    /// Returns the job's state. Drop the handle once that is no longer `Running`, because the result is taken out.
    pub fn take_state(&mut self) -> JobState<T> {
        match self.0.try_recv() {
            Ok(None) => JobState::Running,
            Ok(Some(result)) => JobState::Finished(result),
            Err(oneshot::Canceled) => JobState::Panicked,
        }
    }
}

/// Runs the rounds and jobs of `launcher` until `stop` completes. Returns at once if the gateway has not started.
pub fn run_launcher(
    gateway: Arc<Gateway>,
    mut launcher: Box<dyn Launcher>,
    stop: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Ok(catalog) = gateway.leased_catalog() else { return };
        tokio::select! {
            biased;
            () = stop => {}
            () = run_rounds(&mut *launcher, catalog, gateway.config()) => {}
        }
    })
}

/// Never returns. Dropping the future drops the jobs.
async fn run_rounds(launcher: &mut dyn Launcher, catalog: &LeasedCatalog, config: &GatewayConfig) {
    let clock = &*config.clock;
    let service = launcher.name();
    let catalog_delay = launcher.catalog_delay();
    let mut jobs = FuturesUnordered::<BoxFuture<'static, ()>>::new();

    loop {
        // The version is read first, so that a change during the round causes another round.
        let version = catalog.current_version();
        if catalog.is_standby() {
            catalog.reached(version + 1).await;
            continue;
        }

        let mut launching = launcher.launch();
        let LaunchPlan { jobs: new_jobs, pause } = loop {
            tokio::select! {
                biased;
                Some(()) = jobs.next() => {}
                plan = &mut launching => break plan,
            }
        };

        for job in new_jobs {
            jobs.push(contain_panic(config.spawn.supervisor(), service, job).map(drop).boxed());
        }

        let timer = match pause {
            Some(pause) => clock.sleep(pause),
            None => future::pending::<()>().boxed(),
        };
        let catalog_change = async {
            catalog.reached(version + 1).await;
            clock.sleep(catalog_delay).await;
        };
        tokio::select! {
            biased;
            Some(()) = jobs.next() => {}
            () = timer => {}
            () = catalog_change => {}
        }
    }
}
