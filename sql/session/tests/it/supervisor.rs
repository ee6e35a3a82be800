//! Checks that the supervisor of background services survives panics, wakes for jobs and DDL, and stops.

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt, StreamExt,
    channel::{mpsc, oneshot},
    future::BoxFuture,
};
use gateway::supervisor::{JobHandle, JobState, LaunchPlan, Launcher, supervise};

use super::support::{connect, local, node, rows};

const DEADLINE: Duration = Duration::from_secs(60);

/// Panics in its first round, starts a job that panics in its second, and is idle from then on.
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
        self.events.unbounded_send(event).expect("the test listens");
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

    fn stop(&mut self) {
        self.report("stopped");
    }
}

#[tokio::test]
async fn a_service_outlives_its_panics_and_wakes_at_catalog_changes() {
    let local = local();
    let node = node(&local).await;
    let (sender, mut events) = mpsc::unbounded();
    let (stop, stop_signal) = oneshot::channel::<()>();
    let launcher = FaultyLauncher { rounds: 0, job: None, events: sender };
    let service = supervise(Arc::clone(node.gateway()), Box::new(launcher), stop_signal.map(drop).boxed());

    let script = async {
        assert_eq!(events.next().await, Some("job panicked"));

        rows(&mut connect(&node), "CREATE TABLE t (id int)").await.expect("the table is created");
        assert_eq!(events.next().await, Some("round"));

        drop(stop);
        let remaining_events: Vec<_> = events.collect().await;
        assert_eq!(remaining_events.last(), Some(&"stopped"));
    };
    tokio::time::timeout(DEADLINE, futures::future::join(service, script)).await.expect("the service stops");
}
