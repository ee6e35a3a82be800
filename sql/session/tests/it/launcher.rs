//! Checks that the loop of background services survives panics, wakes for jobs and DDL, and stops.

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt, StreamExt,
    channel::{mpsc, oneshot},
    future::BoxFuture,
};
use gateway::{
    Gateway,
    config::GatewayConfig,
    launcher::{JobHandle, JobState, LaunchPlan, Launcher, run_launcher},
};
use kv::{Spawn, Supervise, supervisor::Supervisor};

use super::support::{config, connect, local, rows, start};

const DEADLINE: Duration = Duration::from_secs(60);

struct SupervisedSpawn {
    inner: Arc<dyn Spawn>,
    supervisor: Arc<Supervisor>,
}

impl Spawn for SupervisedSpawn {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.inner.spawn(task);
    }

    fn supervisor(&self) -> Option<Arc<Supervisor>> {
        Some(Arc::clone(&self.supervisor))
    }
}

/// Panics in the service's first round, starts a job that panics in its second, and is idle from then on.
struct FaultyLauncher {
    rounds: usize,
    job: Option<JobHandle<()>>,
    events: mpsc::UnboundedSender<&'static str>,
}

async fn faulty_job() {
    panic!("a fault in a job");
}

impl FaultyLauncher {
    fn next_round(&mut self) -> LaunchPlan {
        self.rounds += 1;
        assert!(self.rounds > 1, "a fault in a round");

        let mut plan = LaunchPlan::idle();
        if self.rounds == 2 {
            self.job = Some(plan.start(faulty_job().boxed()));
        } else if let Some(mut job) = self.job.take() {
            assert_eq!(job.take_state(), JobState::Panicked);
            self.report("job panicked");
        } else {
            self.report("round");
        }
        plan
    }

    fn report(&self, event: &'static str) {
        // A test that has failed no longer listens.
        let _ = self.events.unbounded_send(event);
    }
}

impl Launcher for FaultyLauncher {
    fn name(&self) -> &'static str {
        "faulty"
    }

    fn catalog_delay(&self) -> Duration {
        Duration::ZERO
    }

    fn launch(&mut self) -> BoxFuture<'_, LaunchPlan> {
        Box::pin(async move { self.next_round() })
    }
}

impl Drop for FaultyLauncher {
    fn drop(&mut self) {
        self.report("dropped");
    }
}

#[tokio::test]
async fn a_service_outlives_its_panics_and_wakes_at_catalog_changes() {
    let local = local();
    let supervisor = Supervisor::new(local.clock.clone(), |task, reason| panic!("{task}: {reason}"));
    let spawn = Arc::new(SupervisedSpawn { inner: local.spawn.clone(), supervisor: Arc::clone(&supervisor) });
    let node = start(Gateway::new(GatewayConfig { spawn: spawn.clone(), ..config(&local) })).await;

    let (sender, mut events) = mpsc::unbounded();
    let (stop, stop_signal) = oneshot::channel::<()>();
    let stop_signal = stop_signal.shared();
    let gateway = Arc::clone(node.gateway());
    let mut earlier_rounds = 0;
    spawn.spawn_restartable("faulty", move || {
        let launcher = FaultyLauncher { rounds: earlier_rounds, job: None, events: sender.clone() };
        earlier_rounds += 1;
        run_launcher(Arc::clone(&gateway), Box::new(launcher), stop_signal.clone().map(drop).boxed())
    });

    let script = async {
        assert_eq!(events.next().await, Some("dropped"));
        assert_eq!(events.next().await, Some("job panicked"));

        rows(&mut connect(&node), "CREATE TABLE t (id int)").await.expect("the table is created");
        assert_eq!(events.next().await, Some("round"));

        drop(stop);
        let remaining_events: Vec<_> = events.collect().await;
        assert_eq!(remaining_events.last(), Some(&"dropped"));
    };
    tokio::time::timeout(DEADLINE, script).await.expect("the service stops");

    let status = supervisor.registry().statuses().into_iter().find(|task| task.name == "faulty").expect("it is listed");
    assert_eq!((status.failures, status.last_error.as_str()), (2, "a fault in a job"));
}
