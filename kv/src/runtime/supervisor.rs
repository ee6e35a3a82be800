//! Supervision of a node's standing tasks: those that serve the whole node, and not one request, session or connection.
//!
//! Each has a name and a kind:
//!
//! - A **vital** task ends the process when it panics, or returns before the shutdown. The process does not drain
//!   first, because a drain needs these very tasks. The other nodes treat that like any crash.
//! - A **restartable** task starts again after a panic, with a growing pause. When it returns, its work is done. Some
//!   run only on demand, behind a flag that says so. The flag stays set during the pause, so no second one starts.
//!
//! No lock is poisoned by a panic, so a restart sees whatever the task has left half done. A task is restartable only
//! if it can go on from there. It is vital if it owns what cannot be made again, such as a listener; if it takes work
//! out of shared state before it has done it, such as changes of the catalog; or if the node is unsafe without it, as
//! without the watch on its catalog lease.
//!
//! A task that runs users' jobs wraps each in [`contain_panic`]. A bad job then counts as the task's failure, but ends
//! no other job. It may fail on every node alike, so a failing task never makes a node unready.
//!
//! The simulator and most tests have no [`Supervisor`]. Nothing is caught there, and a vital task that returns panics,
//! so either fails the run.

use std::{future::poll_fn, panic::AssertUnwindSafe, sync::Arc};

use futures::FutureExt;
use raftstore::driver::{panic_message, tasks::TaskInstance};

use crate::{Clock, Spawn};

pub use raftstore::driver::tasks::{TaskKind, TaskRegistry, TaskStatus};

/// Why a vital task has failed if it has not panicked.
const HAS_RETURNED: &str = "it has returned";

/// Watches the standing tasks of one node.
pub struct Supervisor {
    registry: Arc<TaskRegistry>,
    clock: Arc<dyn Clock>,
    exit: fn(&str, &str),
}

impl Supervisor {
    /// Creates a supervisor. `exit` gets the name of a vital task and the reason for its failure, and ends the process.
    pub fn new(clock: Arc<dyn Clock>, exit: fn(&str, &str)) -> Arc<Self> {
        let registry = TaskRegistry::new(Arc::<dyn Clock>::clone(&clock));
        Arc::new(Supervisor { registry, clock, exit })
    }

    /// Returns the registry of the tasks, in which the node's threads are too.
    pub fn registry(&self) -> &Arc<TaskRegistry> {
        &self.registry
    }
}

impl std::fmt::Debug for Supervisor {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Supervisor").finish_non_exhaustive()
    }
}

/// Starts standing tasks.
pub trait Supervise: Spawn {
    /// Starts a task that ends the process if it panics, or returns before the shutdown.
    fn spawn_vital(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let task = Box::pin(task);
        let Some(supervisor) = self.supervisor() else {
            return self.spawn(Box::pin(async move {
                task.await;
                panic!("the vital task \"{name}\" has failed: {HAS_RETURNED}");
            }));
        };

        let instance = supervisor.registry.register(name, TaskKind::Vital);
        self.spawn(Box::pin(async move {
            match run_instance(&instance, task).await {
                Ok(()) if supervisor.registry.is_stopping() => {}
                Ok(()) => (supervisor.exit)(name, HAS_RETURNED),
                Err(reason) => (supervisor.exit)(name, &reason),
            }
        }));
    }

    /// Runs the task that `start` returns, and a new one after each panic.
    fn spawn_restartable<F>(&self, name: &'static str, start: impl FnMut() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn(Box::pin(restart_after_panics(self.supervisor(), name, start)));
    }

    /// Like [`Supervise::spawn_restartable`], on the threads of [`Spawn::spawn_bulk`].
    fn spawn_restartable_bulk<F>(&self, name: &'static str, start: impl FnMut() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_bulk(Box::pin(restart_after_panics(self.supervisor(), name, start)));
    }
}

impl<S: Spawn + ?Sized> Supervise for S {}

/// Registers a restartable task, and returns the future that runs it. For a task with a thread of its own.
pub fn restart_after_panics<F: Future<Output = ()>, S: FnMut() -> F>(
    supervisor: Option<Arc<Supervisor>>,
    name: &'static str,
    mut start: S,
) -> impl Future<Output = ()> {
    let instance = supervisor.as_ref().map(|supervisor| supervisor.registry.register(name, TaskKind::Restartable));
    async move {
        let Some((supervisor, mut instance)) = supervisor.zip(instance) else { return Box::pin(start()).await };
        loop {
            let Err(reason) = run_instance(&instance, async { Box::pin(start()).await }).await else { return };

            let pause = instance.fail(&reason);
            supervisor.clock.sleep(pause).await;
            if !instance.restart() {
                return;
            }
        }
    }
}

/// Runs one job of the standing task `name`. A panic ends only the job, and counts as a failure of the task. The error
/// is its message.
pub async fn contain_panic<F: Future>(
    supervisor: Option<Arc<Supervisor>>,
    name: &'static str,
    job: F,
) -> Result<F::Output, String> {
    let Some(supervisor) = supervisor else { return Ok(job.await) };
    catch_panic(job).await.inspect_err(|reason| {
        tracing::error!(task = name, reason, "a job of a task has panicked");
        supervisor.registry.record_failure(name, reason);
    })
}

/// Runs a task to its end, or to a panic, whose message is the error.
async fn run_instance<F: Future<Output = ()>>(instance: &TaskInstance, task: F) -> Result<(), String> {
    let mut task = std::pin::pin!(task);
    let polls = poll_fn(|context| {
        let poll = task.as_mut().poll(context);
        if poll.is_pending() {
            instance.panic_if_planted(Some(context.waker()));
        }
        poll
    });
    catch_panic(polls).await
}

async fn catch_panic<F: Future>(work: F) -> Result<F::Output, String> {
    AssertUnwindSafe(work).catch_unwind().await.map_err(|panic| panic_message(&*panic))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::future::BoxFuture;
    use parking_lot::Mutex;

    use super::*;
    use raftstore::{Instant, MonotonicClock};

    /// Time that passes only in sleeps, which end at once.
    #[derive(Default)]
    struct SkippingClock(Mutex<Duration>);

    impl MonotonicClock for SkippingClock {
        fn now(&self) -> Instant {
            Instant(*self.0.lock())
        }
    }

    impl Clock for SkippingClock {
        fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
            *self.0.lock() += duration;
            Box::pin(async {})
        }
        fn wall_ms(&self) -> u64 {
            0
        }
    }

    /// Runs each task at once, on the caller's thread.
    struct InlineSpawn(Option<Arc<Supervisor>>);

    impl Spawn for InlineSpawn {
        fn spawn(&self, task: BoxFuture<'static, ()>) {
            task.now_or_never().expect("no task of these tests waits");
        }
        fn supervisor(&self) -> Option<Arc<Supervisor>> {
            self.0.clone()
        }
    }

    fn new_supervisor(clock: Arc<SkippingClock>) -> Arc<Supervisor> {
        Supervisor::new(clock, |name, reason| panic!("exit: {name}: {reason}"))
    }

    async fn faulty_task() {
        panic!("a fault");
    }

    #[test]
    fn pauses_grow_until_a_task_has_recovered() {
        let clock = Arc::new(SkippingClock::default());
        let supervisor = new_supervisor(clock.clone());
        let starts_ms = Arc::new(Mutex::new(Vec::new()));

        let task_clock = clock.clone();
        let task_starts_ms = starts_ms.clone();
        InlineSpawn(Some(supervisor.clone())).spawn_restartable("faulty", move || {
            task_starts_ms.lock().push(task_clock.now().0.as_millis());
            let runs = task_starts_ms.lock().len();
            let work = task_clock.sleep(Duration::from_secs(if runs == 4 { 60 } else { 0 }));
            work.map(move |()| assert!(runs == 5, "a fault"))
        });
        assert_eq!(*starts_ms.lock(), [0, 100, 300, 700, 60_800]);

        let status = supervisor.registry().statuses().remove(0);
        assert_eq!((status.instances, status.restarting, status.failures), (0, 0, 4));
        assert_eq!(status.last_error, "a fault");
        assert!(status.is_failing());

        *clock.0.lock() += Duration::from_secs(60);
        assert!(!supervisor.registry().statuses()[0].is_failing());
    }

    #[test]
    #[should_panic(expected = "exit: short: it has returned")]
    fn a_vital_task_that_returns_ends_the_process() {
        InlineSpawn(Some(new_supervisor(Arc::default()))).spawn_vital("short", async {});
    }

    #[test]
    fn in_a_shutdown_vital_tasks_may_return_and_none_restarts() {
        let supervisor = new_supervisor(Arc::default());
        supervisor.registry().stop();

        let spawn = InlineSpawn(Some(supervisor.clone()));
        spawn.spawn_vital("short", async {});
        spawn.spawn_restartable("faulty", faulty_task);

        let statuses = supervisor.registry().statuses();
        assert_eq!(
            Vec::from_iter(statuses.iter().map(|task| (task.name, task.failures))),
            [("faulty", 1), ("short", 0)]
        );
    }

    #[test]
    #[should_panic(expected = "a fault")]
    fn without_a_supervisor_a_panic_is_not_caught() {
        InlineSpawn(None).spawn_restartable("faulty", faulty_task);
    }

    #[test]
    #[should_panic(expected = "it has returned")]
    fn without_a_supervisor_a_vital_task_that_returns_panics() {
        InlineSpawn(None).spawn_vital("short", async {});
    }
}
