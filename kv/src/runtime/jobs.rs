//! The scheduler of a node's background jobs, such as garbage collection, statistics and cache warming.
//!
//! ```text
//!   job a  ─ batch ─────────────────── batch ─────
//!   job b  ────────────────  batch ───────────────   one batch at a time, in arrival order, each followed by a pause
//! ```
//!
//! The pause is a multiple of the batch's duration. So all jobs together take a third of a core at most, and less on a
//! busy machine. A job keeps its position between batches, and repeats only a batch that has failed.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Display,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::{Either, select};
use parking_lot::Mutex;
use proto::wire::{JobState, JobStatus};
use raftstore::Instant;

use crate::Clock;

pub use proto::wire::JobKind;

/// The pause after a background job's batch of work, as a multiple of the batch's duration.
const PAUSE_TO_WORK_RATIO: u32 = 2;
/// After a batch has run this long, other jobs may run their batches concurrently. So a job that is stuck on an
/// unavailable region does not block the others.
const BATCH_EXCLUSIVITY_TIMEOUT: Duration = Duration::from_millis(500);
/// The shortest pause that timers support. Shorter pauses are added up until they reach this length.
const MIN_PAUSE: Duration = Duration::from_millis(2);
/// The pause before a failed batch is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// The number of ended jobs that are remembered.
const MAX_FINISHED_JOBS: usize = 100;
/// The error of a job that was dropped before its end.
const INTERRUPTED: &str = "the job was interrupted";

/// The jobs of one node.
pub struct JobScheduler {
    clock: Arc<dyn Clock>,
    /// A mutex that lets one batch run at a time. It contains the pause that is due before the next batch, and the time
    /// at which that pause began.
    batch_mutex: tokio::sync::Mutex<(Duration, Instant)>,
    table: Mutex<JobTable>,
}

#[derive(Default)]
struct JobTable {
    last_id: u64,
    active_jobs: BTreeMap<u64, JobStatus>,
    finished_jobs: VecDeque<JobStatus>,
}

/// A running job. It counts as failed if it is dropped before [`Job::end`].
pub struct Job {
    scheduler: Arc<JobScheduler>,
    id: u64,
}

impl JobScheduler {
    /// Creates a scheduler without jobs.
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(JobScheduler { clock, batch_mutex: Default::default(), table: Mutex::default() })
    }

    /// Registers a job. `key` is the first key that it works on, or empty. `total` is the amount of work, for example
    /// in regions or rows, or 0 if that is unknown.
    pub fn start(self: &Arc<Self>, kind: JobKind, key: Bytes, total: u64) -> Job {
        let started_us = self.clock.wall_us();
        self.register(JobStatus { kind: kind.into(), key, total, started_us, ..JobStatus::default() })
    }

    /// Registers a job that goes on from `status`. A durable one keeps its id.
    pub fn register(self: &Arc<Self>, status: JobStatus) -> Job {
        let mut table = self.table.lock();
        table.last_id += 1;
        let id = table.last_id;
        table.active_jobs.insert(id, JobStatus { id: if status.is_durable { status.id } else { id }, ..status });
        Job { scheduler: Arc::clone(self), id }
    }

    /// Returns the last 100 ended jobs, followed by the running ones. Their `store_id` is 0.
    pub fn list(&self) -> Vec<JobStatus> {
        let table = self.table.lock();
        table.finished_jobs.iter().chain(table.active_jobs.values()).cloned().collect()
    }
}

impl Job {
    /// Returns the job's status. Its `store_id` is 0.
    pub fn status(&self) -> JobStatus {
        self.scheduler.table.lock().active_jobs.get(&self.id).cloned().unwrap_or_default()
    }

    /// Removes the job without an entry in this node's history, because it goes on elsewhere or later.
    pub fn remove_without_history(&self) {
        self.scheduler.table.lock().active_jobs.remove(&self.id);
    }

    /// Changes what the list of jobs shows.
    pub fn update_status(&self, change: impl FnOnce(&mut JobStatus)) {
        if let Some(status) = self.scheduler.table.lock().active_jobs.get_mut(&self.id) {
            change(status);
        }
    }

    /// Runs one batch of the job, some milliseconds of work, after the batches queued before it. Batches must not nest.
    pub async fn batch<T>(&self, work: impl Future<Output = T>) -> T {
        let clock = &self.scheduler.clock;
        self.update_status(|status| status.set_state(JobState::Queued));
        let mut permit = self.scheduler.batch_mutex.lock().await;

        // Sit out the rest of the pause after the previous batch. One that is too short for a timer is carried over.
        let (due_pause, pause_start) = *permit;
        let mut pause = due_pause.saturating_sub(clock.now().since(pause_start));
        if pause >= MIN_PAUSE {
            clock.sleep(std::mem::take(&mut pause)).await;
        }

        self.update_status(|status| {
            status.set_state(JobState::Running);
            status.batches += 1;
        });
        let started_at = clock.now();
        let work = pin!(work);
        let timeout = clock.sleep(BATCH_EXCLUSIVITY_TIMEOUT);
        let outcome = select(work, timeout).await;

        // A batch that is still running gives up the gate too, and goes on beside the next ones.
        let now = clock.now();
        *permit = (pause + now.since(started_at).min(BATCH_EXCLUSIVITY_TIMEOUT) * PAUSE_TO_WORK_RATIO, now);
        drop(permit);

        match outcome {
            Either::Left((output, _)) => output,
            Either::Right((_, work)) => work.await,
        }
    }

    /// Adds `done` to the job's progress. The unit, such as regions or rows, depends on the kind of job.
    pub fn advance(&self, done: u64) {
        self.update_status(|status| status.done += done);
    }

    /// Like [`Job::advance`], after a batch that has not waited for its turn, because a client waits for the job.
    pub fn count_unpaced_batch(&self, done: u64) {
        self.update_status(|status| {
            status.set_state(JobState::Running);
            status.batches += 1;
            status.done += done;
        });
    }

    fn note_failure(&self, error: &str, state: JobState) {
        self.update_status(|status| {
            status.set_state(state);
            status.failures += 1;
            status.last_error = error.to_owned();
        });
    }

    /// Records the error of a batch, and waits until the batch may be repeated.
    pub fn retry_after(&self, error: impl Display) -> impl Future<Output = ()> {
        tracing::info!(job = self.id, %error, "a batch of a background job is repeated");
        self.note_failure(&error.to_string(), JobState::Retrying);
        self.scheduler.clock.sleep(RETRY_PAUSE)
    }

    /// Shows why the job cannot go on for now. That counts as no failure.
    pub fn wait_because(&self, reason: impl Display) {
        self.update_status(|status| {
            status.set_state(JobState::Retrying);
            status.last_error = reason.to_string();
        });
    }

    /// Records the error of a piece of work that the job leaves undone.
    pub fn skip_after(&self, error: impl Display) {
        self.note_failure(&error.to_string(), JobState::Running);
    }

    /// Ends the job as succeeded or failed, according to `result`, and returns `result`.
    pub fn end<T, E: Display>(self, result: Result<T, E>) -> Result<T, E> {
        match &result {
            Ok(_) => self.succeed(),
            Err(error) => self.note_failure(&error.to_string(), JobState::Failed),
        }
        result
    }

    /// Ends a job that has done all its work.
    pub fn succeed(self) {
        self.update_status(|status| status.set_state(JobState::Succeeded));
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        let mut table = self.scheduler.table.lock();
        let Some(mut status) = table.active_jobs.remove(&self.id) else { return };

        if !status.has_ended() {
            status.set_state(JobState::Failed);
            if status.last_error.is_empty() {
                INTERRUPTED.clone_into(&mut status.last_error);
            }
        }
        status.finished_us = self.scheduler.clock.wall_us();

        if table.finished_jobs.len() == MAX_FINISHED_JOBS {
            table.finished_jobs.pop_front();
        }
        table.finished_jobs.push_back(status);
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, future::BoxFuture};

    use super::*;

    /// A clock that advances only in [`ManualClock::run`].
    #[derive(Default)]
    struct ManualClock(Arc<Mutex<Duration>>);

    impl raftstore::MonotonicClock for ManualClock {
        fn now(&self) -> Instant {
            Instant(*self.0.lock())
        }
    }

    impl Clock for ManualClock {
        fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
            let now = Arc::clone(&self.0);
            let end = *self.0.lock() + duration;
            let poll = move |_: &mut std::task::Context<'_>| {
                if *now.lock() >= end { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
            };
            std::future::poll_fn(poll).boxed()
        }
        fn wall_ms(&self) -> u64 {
            self.0.lock().as_millis() as u64
        }
    }

    impl ManualClock {
        /// Polls a future twice in each millisecond until it ends.
        fn run(&self, future: impl Future) {
            let mut future = pin!(future);
            while (0..2).all(|_| future.as_mut().now_or_never().is_none()) {
                *self.0.lock() += Duration::from_millis(1);
            }
        }
    }

    /// Runs two jobs whose batches take the given milliseconds. Returns the job id and start time of each batch.
    fn starts(first: [u64; 2], second: [u64; 2]) -> Vec<(u64, u64)> {
        let clock = Arc::<ManualClock>::default();
        let starts = Mutex::new(Vec::new());
        let scheduler = JobScheduler::new(clock.clone());
        let run = async |batches: [u64; 2]| {
            let job = scheduler.start(JobKind::Statistics, Bytes::new(), 2);
            for ms in batches {
                let work = async {
                    starts.lock().push((job.id, clock.wall_ms()));
                    clock.sleep(Duration::from_millis(ms)).await;
                };
                job.batch(work).await;
            }
        };
        clock.run(futures::future::join(run(first), run(second)));
        starts.into_inner()
    }

    #[test]
    fn jobs_take_turns_and_pause_twice_as_long_as_they_work() {
        assert_eq!(starts([10, 10], [5, 5]), [(1, 0), (2, 30), (1, 45), (2, 75)]);
    }

    #[test]
    fn a_batch_that_hangs_stops_no_other_job() {
        assert_eq!(starts([9000, 1], [5, 5]), [(1, 0), (2, 1500), (2, 1515), (1, 9000)]);
    }

    #[test]
    fn the_history_tells_outcomes_and_is_bounded() {
        let scheduler = JobScheduler::new(Arc::<ManualClock>::default());
        let start = || scheduler.start(JobKind::OldLocks, Bytes::new(), 0);
        for _ in 0..=MAX_FINISHED_JOBS {
            start().succeed();
        }
        assert!(start().end(Err::<(), _>("no quorum")).is_err());
        drop(start());
        start().remove_without_history();
        let repeating = start();
        drop(repeating.retry_after("no leader"));

        let jobs = scheduler.list();
        let last = Vec::from_iter(jobs[MAX_FINISHED_JOBS - 3..].iter().map(|job| (job.state(), &*job.last_error)));
        use proto::wire::JobState::*;
        assert_eq!(last, [(Succeeded, ""), (Failed, "no quorum"), (Failed, INTERRUPTED), (Retrying, "no leader")]);
    }
}
