//! Starts the due jobs of one kind, adopts those without an owner, and runs them batch by batch.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use catalog::{
    error::{SqlError, SqlResult},
    store::jobs::JobKey,
};
use futures::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{BoxStream, FuturesUnordered},
};
use kv::{Instant, supervisor::contain_panic};
use proto::wire::{JobKind, JobState};

use super::{
    records::Jobs,
    running::RunningJob,
    transitions::{JobSpec, Refusal},
};
use crate::Gateway;

/// The pause of a job that waits.
const WAIT_PAUSE: Duration = Duration::from_secs(1);
/// How long a node leaves a job alone after it has resigned, or could not claim it.
const CLAIM_PAUSE: Duration = Duration::from_secs(3);
/// The longest time until a node asks again for a job that has failed, or that another node runs.
const MAX_RETRY_WAIT: Duration = Duration::from_mins(5);

/// How a batch has ended.
#[derive(Debug)]
pub enum BatchEnd {
    /// The next batch follows at once.
    More,
    /// The next batch follows after a pause.
    Waiting,
    /// The job has done all its work.
    Done,
    /// The work is no longer needed, for this reason.
    Obsolete(&'static str),
    /// This node cannot do the work, for this reason. Another one tries.
    Resigned(String),
}

/// The work of one job during one term.
#[async_trait]
pub trait JobWork: Send {
    /// Works from the job's position on, and advances it. After an error it is called again. The future is dropped when
    /// the job is paused or cancelled.
    async fn batch(&mut self, gateway: &Arc<Gateway>, job: &RunningJob) -> SqlResult<BatchEnd>;

    /// Called when the job ends with an error.
    fn report_failure(&self) {}
}

/// A kind of durable job.
pub struct JobService {
    /// The kind.
    pub kind: JobKind,
    /// The name of the standing task that runs the jobs.
    pub task_name: &'static str,
    /// The most jobs that a node runs at once.
    pub max_running: usize,
    /// How often in a row a batch is repeated before its job fails. `None` for work that must get done.
    pub max_retries: Option<u32>,
    /// The jobs that this node would start, most urgent first. Each item replaces the previous one.
    pub due: BoxStream<'static, Vec<JobSpec>>,
    /// Creates the state of a job for one term.
    pub new_work: Box<dyn Fn() -> Box<dyn JobWork> + Send>,
}

/// When this node last tried a subject's job, and what it has learnt.
#[derive(Clone, Copy)]
struct Attempt {
    at: Instant,
    outcome: Outcome,
}

#[derive(Clone, Copy)]
enum Outcome {
    /// The subject's last job had ended so long before.
    Ended(Duration),
    /// The job has failed, or is not this node's.
    Unfinished,
    /// The job is free, but other nodes shall have it first.
    Deferred,
    /// The term was ended from outside.
    Stopped,
}

impl Attempt {
    /// Returns whether it is time to claim the job again: to start the one of `spec`, or else to adopt it.
    fn is_over(self, spec: Option<&JobSpec>, now: Instant) -> bool {
        let interval = spec.map_or(Duration::ZERO, |spec| spec.interval);
        let wait = match self.outcome {
            Outcome::Ended(age) => interval.saturating_sub(age),
            Outcome::Unfinished => interval.min(MAX_RETRY_WAIT),
            Outcome::Deferred => CLAIM_PAUSE,
            Outcome::Stopped => Duration::ZERO,
        };
        now.since(self.at) >= wait
    }
}

/// Runs this node's share of the jobs of `service`, until its stream of due jobs ends. Returns at once if the gateway
/// has not started.
pub fn run_jobs(gateway: Weak<Gateway>, mut service: JobService) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Some(jobs) = gateway.upgrade().and_then(|gateway| gateway.jobs().ok().cloned()) else { return };
        let clock = &jobs.config.clock;
        let mut open = jobs.open.subscribe();
        jobs.reading_requested.notify_one();

        let mut queue = VecDeque::<(u64, Option<JobSpec>)>::new();
        let mut attempts = BTreeMap::<u64, Attempt>::new();
        let mut subjects = BTreeSet::<u64>::new();
        let mut running = FuturesUnordered::new();

        loop {
            while running.len() < service.max_running
                && let Some((subject, spec)) = queue.pop_front()
            {
                let is_due = attempts.get(&subject).is_none_or(|attempt| attempt.is_over(spec.as_ref(), clock.now()));
                if is_due && subjects.insert(subject) {
                    let term = Term {
                        gateway: Weak::clone(&gateway),
                        jobs: Arc::clone(&jobs),
                        key: JobKey { kind: service.kind, subject },
                        task_name: service.task_name,
                        max_retries: service.max_retries,
                        work: (service.new_work)(),
                    };
                    running.push(term.serve(spec).map(move |outcome| (subject, outcome)).boxed());
                }
            }

            tokio::select! {
                biased;
                Some((subject, outcome)) = running.next() => {
                    subjects.remove(&subject);
                    attempts.insert(subject, Attempt { at: clock.now(), outcome });
                    if matches!(outcome, Outcome::Stopped) {
                        // The job may have been resumed meanwhile.
                        jobs.reading_requested.notify_one();
                    }
                }
                Ok(()) = open.changed() => {
                    queue.retain(|(_, spec)| spec.is_some());
                    for key in open.borrow_and_update().unowned.iter().filter(|key| key.kind == service.kind) {
                        queue.push_front((key.subject, None));
                    }
                }
                due = service.due.next() => {
                    let Some(mut due) = due else { return };
                    let due_subjects = BTreeSet::from_iter(due.iter().map(|spec| spec.subject));
                    attempts.retain(|subject, _| due_subjects.contains(subject));
                    // Of jobs that recur, the one that was tried longest ago comes first.
                    due.sort_by_key(|spec| attempts.get(&spec.subject).map(|attempt| attempt.at));
                    queue.retain(|(_, spec)| spec.is_none());
                    queue.extend(due.into_iter().map(|spec| (spec.subject, Some(spec))));
                }
            }
        }
    })
}

/// One attempt of this node at one job.
struct Term {
    gateway: Weak<Gateway>,
    jobs: Arc<Jobs>,
    key: JobKey,
    task_name: &'static str,
    max_retries: Option<u32>,
    work: Box<dyn JobWork>,
}

impl Term {
    /// Claims the job, and runs it until it ends or is taken away.
    async fn serve(mut self, spec: Option<JobSpec>) -> Outcome {
        let job = match self.jobs.claim(self.key, spec.as_ref()).await {
            Ok(Ok(job)) => job,
            Ok(Err(Refusal::EndedLately(age))) => return Outcome::Ended(age),
            Ok(Err(Refusal::Busy | Refusal::Gone)) => return Outcome::Unfinished,
            Err(error) => {
                tracing::debug!(kind = self.key.kind.name(), %error, "a job was not claimed");
                return Outcome::Deferred;
            }
        };

        let (recorded, outcome) = match job.unless_stopped(self.run_batches(&job)).await {
            None | Some(Ok(BatchEnd::More | BatchEnd::Waiting)) => return Outcome::Stopped,
            Some(Ok(BatchEnd::Done)) => (job.end(JobState::Succeeded, None).await, Outcome::Ended(Duration::ZERO)),
            Some(Ok(BatchEnd::Obsolete(reason))) => {
                (job.end(JobState::Cancelled, Some(reason)).await, Outcome::Ended(Duration::ZERO))
            }
            Some(Ok(BatchEnd::Resigned(reason))) => (job.resign(&reason).await, Outcome::Deferred),
            Some(Err(error)) => {
                tracing::warn!(job = job.id(), kind = self.key.kind.name(), %error, "a job has failed");
                self.work.report_failure();
                (job.end(JobState::Failed, Some(&error.to_string())).await, Outcome::Unfinished)
            }
        };
        recorded.map_or(Outcome::Deferred, |()| outcome)
    }

    /// Runs batches until one ends the term, or the gateway is gone. Fails once the retries are used up.
    async fn run_batches(&mut self, job: &RunningJob) -> SqlResult<BatchEnd> {
        let config = &self.jobs.config;
        let mut retries = 0;
        loop {
            let Some(gateway) = self.gateway.upgrade() else { return Ok(BatchEnd::Waiting) };
            let batch = contain_panic(config.spawn.supervisor(), self.task_name, self.work.batch(&gateway, job)).await;
            drop(gateway);

            match batch.unwrap_or_else(|reason| Err(SqlError::internal(reason))) {
                Ok(BatchEnd::More) => retries = 0,
                Ok(BatchEnd::Waiting) => config.clock.sleep(WAIT_PAUSE).await,
                Ok(end) => return Ok(end),
                Err(error) if self.max_retries == Some(retries) => return Err(error),
                Err(error) => {
                    retries = retries.saturating_add(1);
                    job.progress().retry_after(error).await;
                }
            }
        }
    }
}
