//! The registry of a node's standing tasks, and the supervision of those that are threads.
//!
//! `kv::supervisor` supervises the asynchronous ones, and describes the design. The registry lies here because the
//! store has the lowest threads.

use std::{
    collections::BTreeMap,
    sync::Arc,
    task::Waker,
    thread::{Builder, JoinHandle},
    time::Duration,
};

use parking_lot::{Condvar, Mutex};

use super::catch_panic;
use crate::{Backoff, Instant, MonotonicClock};

/// The pauses before a task's restarts. The first is short, because other tasks may wait for this one.
const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// How long a task must run without a failure to count as recovered. Its pauses then begin anew.
const RECOVERY_TIME: Duration = Duration::from_secs(60);
/// The most characters that are kept of a failure's reason, which may quote a large value. The log has all of it.
const MAX_REASON_CHARS: usize = 1000;

/// What happens when a standing task fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskKind {
    /// The process ends.
    Vital,
    /// The task starts again after a pause.
    Restartable,
}

/// The state of a standing task. Instances with the same name, such as the streams to several peers, share one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskStatus {
    /// The name by which operators know the task.
    pub name: &'static str,
    /// What happens when it fails.
    pub kind: TaskKind,
    /// How many instances have not ended, including those that wait for their restart.
    pub instances: u32,
    /// How many instances wait for their restart.
    pub restarting: u32,
    /// How often the task, or a job of it, has failed in this process.
    pub failures: u64,
    /// The reason for the last failure; empty if there was none.
    pub last_error: String,
    /// The time since the last failure.
    pub since_failure: Option<Duration>,
}

impl TaskStatus {
    /// Whether the task has failed within the last minute.
    pub fn is_failing(&self) -> bool {
        self.since_failure.is_some_and(|time| time < RECOVERY_TIME)
    }
}

#[derive(Default)]
struct TaskRecord {
    is_vital: bool,
    instances: u32,
    restarting: u32,
    failures: u64,
    last_error: String,
    failed_at: Option<Instant>,
}

/// The standing tasks that a node has started. Their names are constants, which bounds its size.
pub struct TaskRegistry {
    clock: Arc<dyn MonotonicClock>,
    records: Mutex<BTreeMap<&'static str, TaskRecord>>,
    is_stopping: Mutex<bool>,
    stop_signal: Condvar,
}

impl TaskRegistry {
    /// Creates an empty registry.
    pub fn new(clock: Arc<dyn MonotonicClock>) -> Arc<Self> {
        Arc::new(TaskRegistry {
            clock,
            records: Mutex::default(),
            is_stopping: Mutex::new(false),
            stop_signal: Condvar::new(),
        })
    }

    /// Registers an instance of a task, which counts as running until the result is dropped.
    pub fn register(self: &Arc<Self>, name: &'static str, kind: TaskKind) -> TaskInstance {
        self.update(name, |record| {
            record.is_vital = kind == TaskKind::Vital;
            record.instances += 1;
        });
        TaskInstance { registry: Arc::clone(self), name, backoff: RESTART_BACKOFF, state: InstanceState::FirstRun }
    }

    /// Returns the state of all tasks, in the order of their names.
    pub fn statuses(&self) -> Vec<TaskStatus> {
        let records = self.records.lock();
        let now = self.clock.now();
        Vec::from_iter(records.iter().map(|(&name, record)| TaskStatus {
            name,
            kind: if record.is_vital { TaskKind::Vital } else { TaskKind::Restartable },
            instances: record.instances,
            restarting: record.restarting,
            failures: record.failures,
            last_error: record.last_error.clone(),
            since_failure: record.failed_at.map(|time| now.since(time)),
        }))
    }

    /// Counts a failure of the task `name`, or of one of its jobs.
    pub fn record_failure(&self, name: &'static str, reason: &str) {
        let now = self.clock.now();
        self.update(name, |record| {
            record.failures += 1;
            record.last_error = reason.chars().take(MAX_REASON_CHARS).collect();
            record.failed_at = Some(now);
        });
    }

    /// Announces the node's shutdown. From now on vital tasks may return, and no task restarts.
    pub fn stop(&self) {
        *self.is_stopping.lock() = true;
        self.stop_signal.notify_all();
    }

    /// Whether [`TaskRegistry::stop`] was called.
    pub fn is_stopping(&self) -> bool {
        *self.is_stopping.lock()
    }

    /// Starts a thread without which the store cannot go on. `run` returns `Ok` when the store is dropped. After an
    /// error or a panic, `failed` gets the reason before anything that `run` owns is dropped.
    pub fn spawn_vital_thread(
        self: &Arc<Self>,
        name: &'static str,
        failed: Arc<dyn Fn(String) + Send + Sync>,
        mut run: impl FnMut() -> Result<(), String> + Send + 'static,
    ) -> std::io::Result<JoinHandle<()>> {
        let task = self.register(name, TaskKind::Vital);
        Builder::new().name(name.into()).spawn(move || {
            let outcome = catch_panic(|| {
                task.panic_if_planted(None);
                run()
            });
            if let Err(reason) = outcome {
                tracing::error!(task = name, reason, "the store stops");
                task.registry.record_failure(name, &reason);
                failed(reason);
            }
        })
    }

    /// Starts a thread that calls `run` again after each panic, until it returns or the node stops.
    pub fn spawn_restartable_thread(
        self: &Arc<Self>,
        name: &'static str,
        mut run: impl FnMut() + Send + 'static,
    ) -> std::io::Result<JoinHandle<()>> {
        let mut task = self.register(name, TaskKind::Restartable);
        Builder::new().name(name.into()).spawn(move || {
            loop {
                let outcome = catch_panic(|| {
                    task.panic_if_planted(None);
                    run();
                    Ok(())
                });
                let Err(reason) = outcome else { return };

                let pause = task.fail(&reason);
                task.registry.wait_unless_stopping(pause);
                if !task.restart() {
                    return;
                }
            }
        })
    }

    /// Blocks for `pause`. A shutdown ends the wait, because it joins the threads.
    fn wait_unless_stopping(&self, pause: Duration) {
        let mut is_stopping = self.is_stopping.lock();
        self.stop_signal.wait_while_for(&mut is_stopping, |is_stopping| !*is_stopping, pause);
    }

    fn update(&self, name: &'static str, change: impl FnOnce(&mut TaskRecord)) {
        change(self.records.lock().entry(name).or_default());
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum InstanceState {
    FirstRun,
    AwaitsRestart,
    RestartedAt(Instant),
}

/// One running instance of a standing task, with the pauses of its restarts.
pub struct TaskInstance {
    registry: Arc<TaskRegistry>,
    name: &'static str,
    backoff: Backoff,
    state: InstanceState,
}

impl TaskInstance {
    /// Records and logs a failure, and returns the pause after which to call [`TaskInstance::restart`].
    pub fn fail(&mut self, reason: &str) -> Duration {
        if let InstanceState::RestartedAt(time) = self.state
            && self.registry.clock.now().since(time) >= RECOVERY_TIME
        {
            self.backoff.reset();
        }
        let pause = self.backoff.next_pause();
        tracing::error!(task = self.name, reason, ?pause, "a task has failed, and restarts after a pause");

        self.state = InstanceState::AwaitsRestart;
        self.registry.update(self.name, |record| record.restarting += 1);
        self.registry.record_failure(self.name, reason);
        pause
    }

    /// Ends the pause after a failure. Returns whether to run the task again, which is not so during a shutdown.
    pub fn restart(&mut self) -> bool {
        self.state = InstanceState::RestartedAt(self.registry.clock.now());
        self.registry.update(self.name, |record| record.restarting -= 1);
        !self.registry.is_stopping()
    }

    /// Panics if a test has asked for that. Otherwise `waker` is woken when it does.
    #[cfg(feature = "planted-bugs")]
    pub fn panic_if_planted(&self, waker: Option<&Waker>) {
        super::planted_panics::panic_if_planted(self.name, waker);
    }

    /// Does nothing: no panic can be planted without the feature `planted-bugs`.
    #[cfg(not(feature = "planted-bugs"))]
    pub fn panic_if_planted(&self, _: Option<&Waker>) {}
}

impl Drop for TaskInstance {
    fn drop(&mut self) {
        let awaits_restart = self.state == InstanceState::AwaitsRestart;
        self.registry.update(self.name, |record| {
            record.instances -= 1;
            record.restarting -= u32::from(awaits_restart);
        });
    }
}
