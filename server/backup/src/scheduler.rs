//! Carries out the cluster's backup schedule, as a durable job ([`gateway::jobs`]). A batch is one term.
//!
//! ```text
//!   begin ─► open the location ─┬─► change log: a step twice a second, a segment in each log interval
//!     ▲                         └─► upkeep: the backups, their retention and their proof
//!     └──── the term ends: the schedule has changed, the location fails on this node, or the log has a gap
//! ```
//!
//! An unsafe recovery ends the log like a gap. The new log begins after the last file of the old timeline, so each time
//! has at most one past in the location.
//!
//! An error is stored with the schedule, where every node can show it.

use std::{
    convert::Infallible,
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use catalog::error::{SqlError, SqlResult, SqlState};
use futures::{StreamExt, stream};
use gateway::{
    Gateway,
    jobs::{BatchEnd, JobService, JobSpec, JobWork, RunningJob, run_jobs},
};
use kv::{
    Clock, Job, JobKind,
    supervisor::{Supervisor, contain_panic, restart_after_panics},
};
use platform::{background, clock::SystemClock};
use proto::Timestamp;
use tokio::sync::{mpsc, oneshot, watch};

use super::{LocalNode, Storage, log_writer::LogWriter, upkeep::Upkeep};
use crate::cluster::{BackupTerm, backup_schedule, begin_backup_term};

/// The name of the standing task.
const TASK_NAME: &str = "backup schedule";
/// The interval at which a node checks whether the schedule or its term has changed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between steps of the change feed. The stores answer from memory only while the steps are short.
const STEP_INTERVAL: Duration = Duration::from_millis(500);

/// A node's part in scheduled backups.
pub struct Scheduler {
    /// The node's SQL layer. The scheduler ends when it is dropped.
    pub gateway: Weak<Gateway>,
    /// The node.
    pub node: LocalNode,
}

impl Scheduler {
    /// Runs the scheduler on a thread of its own, until `stopping` turns true or its sender is dropped.
    pub fn start(
        self,
        supervisor: Option<Arc<Supervisor>>,
        mut stopping: watch::Receiver<bool>,
    ) -> std::io::Result<()> {
        let runtime = background::bulk_runtime(pg::stack::THREAD_STACK_BYTES)?;
        let thread = std::thread::Builder::new().name("backups".to_owned()).stack_size(pg::stack::THREAD_STACK_BYTES);
        let run = move || {
            runtime.block_on(async {
                tokio::select! {
                    () = restart_after_panics(supervisor, TASK_NAME, || self.run()) => {}
                    _ = stopping.wait_for(|stop| *stop) => {}
                }
            });
        };
        thread.spawn(run).map(drop)
    }

    async fn run(&self) {
        // Setting a schedule raises the catalog version. Until then there is nothing to read.
        let due =
            stream::unfold((self.gateway.clone(), None), |(gateway, mut known): (_, Option<(u64, bool)>)| async move {
                SystemClock.sleep(POLL_INTERVAL).await;
                let live_gateway = gateway.upgrade()?;
                let version = live_gateway.known_catalog().version;
                if known.is_none_or(|(known_version, _)| known_version != version) {
                    known = backup_schedule(&live_gateway).await.ok().map(|state| (version, state.is_some()));
                }
                let has_schedule = known.is_some_and(|(_, has_schedule)| has_schedule);
                Some((Vec::from_iter(has_schedule.then(JobSpec::default)), (gateway, known)))
            });

        let (sender, requests) = mpsc::unbounded_channel();
        let service = JobService {
            kind: JobKind::BackupSchedule,
            task_name: TASK_NAME,
            max_running: 1,
            max_retries: None,
            due: due.boxed(),
            new_work: Box::new(move || Box::new(ScheduleJob(sender.clone()))),
        };
        tokio::join!(run_jobs(self.gateway.clone(), service), self.serve_terms(requests));
    }

    /// Serves each term for as long as its batch waits. A batch may move between threads, but a backup cannot.
    async fn serve_terms(&self, mut requests: mpsc::UnboundedReceiver<TermRequest>) {
        while let Some(TermRequest { gateway, term, job, mut reply }) = requests.recv().await {
            tokio::select! {
                end = self.serve_term(&gateway, &term, &job) => drop(reply.send(end)),
                () = reply.closed() => {}
            }
        }
    }

    /// Carries out the schedule until the term ends.
    async fn serve_term(&self, gateway: &Gateway, term: &BackupTerm, job: &Job) -> BatchEnd {
        tracing::info!(location = term.schedule().location, "this node carries out the backup schedule");
        // After a panic too this node resigns, so that another one tries, and all can show the error.
        let work = Box::pin(self.run_backups_and_log(gateway, term, job));
        let error = tokio::select! {
            outcome = contain_panic(gateway.config().spawn.supervisor(), TASK_NAME, work) => match outcome {
                Ok(Err(error)) => error,
                Err(reason) => anyhow::anyhow!("internal error: {reason}"),
            },
            () = wait_until_superseded(term) => return BatchEnd::More,
        };

        if is_log_gap_error(&error) {
            tracing::error!(%error, "the change log has a gap: its next changes are gone");
            // If this fails, the next term meets the same error.
            let _ = term.record_gap().await;
            return BatchEnd::Waiting;
        }

        let message = self.format_error(&error);
        tracing::warn!(error = message, "this node gives the backup schedule up");
        // If this fails, the job still shows the error.
        let _ = term
            .update(|state| {
                state.owner = 0;
                state.log_error.clone_from(&message);
            })
            .await;
        BatchEnd::Resigned(message)
    }

    fn format_error(&self, error: &anyhow::Error) -> String {
        format!("node {}: {error:#}", self.node.address)
    }

    async fn run_backups_and_log(&self, gateway: &Gateway, term: &BackupTerm, job: &Job) -> anyhow::Result<Infallible> {
        let channels = self.node.channels();
        let cluster = self.node.discover_nodes(&channels).await?.cluster_id;
        let storage = self.node.open_place(term.schedule(), false).await?;
        let storage = storage.for_schedule(cluster).await?;

        let since = match term.log_position().await? {
            Some(position) => position,
            None => {
                let last_backup = Timestamp(storage.ids().await?.pop().unwrap_or(0));
                // After an unsafe recovery, the stored state may know less of the old log than the location has.
                let log_end = storage.log_end().await?;
                term.update(|state| state.gap_since = log_end.0).await?;
                term.begin_log(last_backup.max(log_end)).await?
            }
        };

        let log = LogWriter::open(gateway, term, &storage, cluster, since).await?;
        job.count_unpaced_batch(1);
        job.update_status(|status| status.last_error.clear());
        let upkeep = Upkeep { term, storage: &storage, address: &self.node.address };
        tokio::select! {
            error = self.write_log(term, &storage, log) => Err(error),
            never = upkeep.run(async || self.node.discover_nodes(&channels).await) => match never {},
        }
    }

    /// Writes the change log until it has a gap, or the location fails. Errors of the cluster are retried here, so that
    /// an election does not abort a running backup.
    async fn write_log(&self, term: &BackupTerm, storage: &Storage, mut log: LogWriter<'_>) -> anyhow::Error {
        let interval = STEP_INTERVAL.min(Duration::from_millis(term.schedule().log_interval_ms));
        let mut location_has_failed = false;
        loop {
            match log.step().await {
                Ok(()) => location_has_failed = false,
                Err(error) if is_log_gap_error(&error) => return error,
                // The end of the term is no failure. `serve_term` notices it, and drops this future.
                Err(_) if !term.is_current().await.unwrap_or(true) => std::future::pending().await,
                Err(error) => {
                    let is_of_location = !error.is::<SqlError>() && !error.is::<kv::PdError>();
                    if is_of_location && std::mem::replace(&mut location_has_failed, true) {
                        return error.context(format!("the change log cannot be written to {storage}"));
                    }

                    let message = self.format_error(&error);
                    tracing::warn!(error = message, "the change log does not advance");
                    let _ = term.update(|state| state.log_error.clone_from(&message)).await;
                    SystemClock.sleep(POLL_INTERVAL).await;
                }
            }
            SystemClock.sleep(interval).await;
        }
    }
}

struct TermRequest {
    gateway: Arc<Gateway>,
    term: BackupTerm,
    job: Arc<Job>,
    reply: oneshot::Sender<BatchEnd>,
}

struct ScheduleJob(mpsc::UnboundedSender<TermRequest>);

#[async_trait]
impl JobWork for ScheduleJob {
    async fn batch(&mut self, gateway: &Arc<Gateway>, job: &RunningJob) -> SqlResult<BatchEnd> {
        match begin_backup_term(gateway).await? {
            Some(term) => {
                let (reply, end) = oneshot::channel();
                drop(self.0.send(TermRequest {
                    gateway: Arc::clone(gateway),
                    term,
                    job: Arc::clone(job.progress()),
                    reply,
                }));
                Ok(end.await.unwrap_or(BatchEnd::Waiting))
            }
            None if backup_schedule(gateway).await?.is_some() => Ok(BatchEnd::Waiting),
            None => Ok(BatchEnd::Obsolete("the schedule was removed")),
        }
    }
}

/// Completes when another term has begun, or the schedule was changed.
async fn wait_until_superseded(term: &BackupTerm) {
    while term.is_current().await.unwrap_or(true) {
        SystemClock.sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether `error` says that changes were deleted before the log had them.
fn is_log_gap_error(error: &anyhow::Error) -> bool {
    error.downcast_ref::<SqlError>().is_some_and(|error| error.sqlstate == SqlState::SNAPSHOT_TOO_OLD)
}
