//! The only place that reads clocks and starts tasks.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use kv::supervisor::{Supervisor, TaskRegistry};
use raftstore::{
    Instant, MonotonicClock,
    clock::{LeaseTime, PauseDetector},
};
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Handle;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The exit code after the failure of a vital task: EX_SOFTWARE of sysexits.
const VITAL_TASK_FAILED: i32 = 70;

/// The name under which the panics of all tasks other than the standing ones are counted.
const SHORT_TASKS: &str = "short tasks";

/// The real clocks: CLOCK_BOOTTIME for elapsed time, the wall clock for dates, and tokio's timer for sleeps.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl MonotonicClock for SystemClock {
    fn now(&self) -> Instant {
        let t = clock_gettime(ClockId::Boottime);
        // The casts are safe: the kernel's seconds and nanoseconds are never negative, and the nanoseconds are below
        // 10^9.
        Instant(Duration::new(t.tv_sec as u64, t.tv_nsec as u32))
    }

    fn lease_time(&self) -> LeaseTime {
        static PAUSES: PauseDetector = PauseDetector::new();
        PAUSES.read_with_rtc(&rtc_seconds, &wall_time, &|| self.now())
    }
}

/// Returns the time since 1970. Each check of a lease reads it, and `SystemTime` takes several times the instructions.
#[expect(unsafe_code)]
fn wall_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is valid for the write. The call cannot fail, because every kernel has this clock.
    unsafe { libc::clock_gettime(libc::CLOCK_REALTIME, &raw mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Reads the machine's real-time clock, if it has one. Unlike `/dev/rtc0`, this file is open to all users.
fn rtc_seconds() -> Option<u64> {
    std::fs::read_to_string("/sys/class/rtc/rtc0/since_epoch").ok()?.trim().parse().ok()
}

impl kv::Clock for SystemClock {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        #[allow(clippy::disallowed_methods)] // The lint directs all other code to this implementation.
        tokio::time::sleep(duration).boxed()
    }
    fn wall_ms(&self) -> u64 {
        self.wall_us() / 1000
    }
    fn wall_us(&self) -> u64 {
        wall_time().as_micros() as u64
    }
    fn machine_boot_id(&self) -> Option<String> {
        let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        Some(id.trim().to_owned()).filter(|id| !id.is_empty())
    }
}

/// Returns a function that reports this process's CPU time, divided by `cores`, which must be above 0.
pub fn cpu_probe(cores: f64) -> node::CpuProbe {
    Arc::new(move || process_cpu_time().div_f64(cores))
}

/// The CPU time of this process.
pub fn process_cpu_time() -> Duration {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(used.tv_sec as u64, used.tv_nsec as u32)
}

/// The CPU time of the calling thread.
pub fn thread_cpu_time() -> Duration {
    let used = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(used.tv_sec as u64, used.tv_nsec as u32)
}

/// Spawns and tracks a node's background tasks on the tokio runtime. The tasks are dropped with the runtime.
#[derive(Clone, Debug)]
pub struct Tasks {
    tracker: TaskTracker,
    runtime: Handle,
    /// Tracks the long-running (bulk) tasks. They run on a separate, process-wide runtime, so dropping `runtime` does
    /// not end them.
    bulk_tracker: TaskTracker,
    bulk_ends: CancellationToken,
    supervisor: Arc<Supervisor>,
}

impl Default for Tasks {
    /// Creates an empty task set that always spawns on the current tokio runtime. Tasks thus get normal priority even
    /// if a low-priority thread spawns them.
    fn default() -> Self {
        let (tracker, bulk, bulk_ends) = Default::default();
        let supervisor = Supervisor::new(Arc::new(SystemClock), exit_after_failure);
        Tasks { tracker, runtime: Handle::current(), bulk_tracker: bulk, bulk_ends, supervisor }
    }
}

impl Tasks {
    /// Returns the tokio runtime that the tasks run on.
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Returns the registry of the standing tasks, which are those that [`kv::Supervise`] starts.
    pub fn standing(&self) -> &Arc<TaskRegistry> {
        self.supervisor.registry()
    }

    /// Completes when [`Tasks::close`] was called and every task has ended.
    pub async fn wait(&self) {
        self.tracker.wait().await;
    }
    /// Closes the set of tasks, so that [`Tasks::wait`] completes once the last task is done.
    pub fn close(&self) {
        self.tracker.close();
    }
    /// The number of running tasks.
    pub fn len(&self) -> usize {
        self.tracker.len() + self.bulk_tracker.len()
    }
    /// Whether no task is running.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// Spawns the `task` of one request or connection. If it panics, only that task ends, and the panic is logged under
    /// the name `description`.
    pub fn run(&self, description: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.tracker.spawn_on(catch_panic(self.standing().clone(), description, task), &self.runtime);
    }
    /// Cancels all present and future tasks of [`kv::Spawn::spawn_bulk`], and waits until they are gone.
    pub async fn end_bulk(&self) {
        self.bulk_ends.cancel();
        self.bulk_tracker.close();
        self.bulk_tracker.wait().await;
    }
}

async fn catch_panic(registry: Arc<TaskRegistry>, description: &'static str, task: impl Future<Output = ()>) {
    if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
        tracing::error!(task = description, panic = panic_message(&*panic), "a task panicked and was ended");
        registry.record_failure(SHORT_TASKS, panic_message(&*panic));
    }
}

impl kv::Spawn for Tasks {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.run("background", task);
    }

    fn spawn_bulk(&self, task: BoxFuture<'static, ()>) {
        let task = kv::resource_group::inherit(task);
        // Background scans are throttled here, by delaying the task, because a scan spawns one task per batch of rows.
        let task = match crate::background::pause(SystemClock.now()) {
            Some(pause) => kv::Clock::sleep(&SystemClock, pause).then(|()| task).boxed(),
            None => task,
        };
        let task = catch_panic(self.standing().clone(), "bulk", task);
        let task = self.bulk_ends.clone().run_until_cancelled_owned(task);
        self.bulk_tracker
            .spawn_on(task, &crate::background::runtime_for_bulk().unwrap_or_else(|| self.runtime.clone()));
    }

    fn offload(&self, work: Box<dyn FnOnce() + Send>) {
        self.run("blocking", on_thread(work));
    }

    fn supervisor(&self) -> Option<Arc<Supervisor>> {
        Some(Arc::clone(&self.supervisor))
    }
}

/// Ends the process at once. `std::process::exit` would run RocksDB's destructors, which wait for its compactions.
#[expect(unsafe_code)]
fn exit_after_failure(task: &str, reason: &str) {
    tracing::error!(task, reason, "a vital task has failed, the process ends");
    // SAFETY: `_exit` has no preconditions. The log is not buffered, and the store's files survive any crash.
    unsafe { libc::_exit(VITAL_TASK_FAILED) }
}

/// Runs CPU-heavy or blocking `work` on tokio's blocking thread pool, so that it does not hold up sessions.
pub async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    #[allow(clippy::disallowed_methods, reason = "the simulator runs nothing of this crate")]
    match tokio::task::spawn_blocking(work).await.map_err(|error| error.try_into_panic()) {
        Ok(done) => done,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The work was cancelled because the runtime is shutting down. Wait until the runtime drops this task too.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// Extracts the message from a panic's payload.
pub fn panic_message(panic: &(dyn std::any::Any + Send)) -> &str {
    match (panic.downcast_ref::<String>(), panic.downcast_ref::<&str>()) {
        (Some(text), _) => text,
        (None, Some(text)) => text,
        (None, None) => "without a message",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv::{Clock, Spawn};

    #[test]
    fn time_moves_on() {
        let before = SystemClock.now();
        let wall = SystemClock.wall_ms();
        assert!(SystemClock.now() >= before);
        assert!(wall > 1_600_000_000_000, "the wall clock counts milliseconds since 1970");
    }

    #[tokio::test]
    async fn a_panic_ends_its_task_alone() {
        let tasks = Tasks::default();
        tasks.spawn(Box::pin(async { panic!("on purpose") }));
        tasks.spawn(Box::pin(async {}));
        tasks.close();
        tasks.wait().await;
        assert!(tasks.is_empty());

        let status = tasks.standing().statuses().remove(0);
        assert_eq!((status.name, status.failures), (SHORT_TASKS, 1));
    }
}
