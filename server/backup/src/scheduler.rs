//! Carries out the cluster's backup schedule. Every node runs this, and one at a time has the schedule
//! (`crate::cluster::BackupTerm`).
//!
//! ```text
//!   claim ─► open the location ─┬─► change log: a step twice a second, a segment in each log interval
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

use catalog::error::{SqlError, SqlState};
use gateway::Gateway;
use kv::{
    Clock,
    supervisor::{Supervisor, contain_panic, restart_after_panics},
};
use platform::{background, clock::SystemClock};
use proto::Timestamp;
use tokio::sync::watch;

use super::{LocalNode, Storage, log_writer::LogWriter, upkeep::Upkeep};
use crate::cluster::{BackupTerm, ScheduleClaim};

/// The name of the standing task.
const TASK_NAME: &str = "backup schedule";
/// The interval at which a node checks who has the schedule.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between steps of the change feed. The stores answer from memory only while the steps are short.
const STEP_INTERVAL: Duration = Duration::from_millis(500);
/// How long a node waits after it has given the schedule up, so that another node gets it.
const RESIGN_PAUSE: Duration = Duration::from_secs(3);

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
        let mut version_without_schedule = None;
        loop {
            SystemClock.sleep(POLL_INTERVAL).await;
            let Some(gateway) = self.gateway.upgrade() else { return };
            let version = Some(gateway.known_catalog().version);
            if version == version_without_schedule {
                continue;
            }

            match crate::cluster::claim_backup_schedule(&gateway).await {
                Ok(ScheduleClaim::NoSchedule) => version_without_schedule = version,
                Ok(ScheduleClaim::OwnedElsewhere) => {}
                Ok(ScheduleClaim::Granted(term)) => self.serve_term(&gateway, &term).await,
                Err(error) => tracing::debug!(%error, "the backup schedule was not claimed"),
            }
        }
    }

    /// Carries out the schedule until the term ends.
    async fn serve_term(&self, gateway: &Gateway, term: &BackupTerm) {
        tracing::info!(location = term.schedule().location, "this node carries out the backup schedule");
        // After a panic too this node resigns, so that another one tries, and all can show the error.
        let work = Box::pin(self.run_backups_and_log(gateway, term));
        let error = tokio::select! {
            outcome = contain_panic(gateway.config().spawn.supervisor(), TASK_NAME, work) => match outcome {
                Ok(Err(error)) => error,
                Err(reason) => anyhow::anyhow!("internal error: {reason}"),
            },
            () = wait_until_superseded(term) => return,
        };

        if is_log_gap_error(&error) {
            tracing::error!(%error, "the change log has a gap: its next changes are gone");
            // If this fails, the next term meets the same error.
            let _ = term.record_gap().await;
            return;
        }

        let message = self.format_error(&error);
        tracing::warn!(error = message, "this node gives the backup schedule up");
        // If this fails, the node claims the schedule again or loses its lease.
        let _ = term
            .update(|state| {
                state.owner = 0;
                state.log_error.clone_from(&message);
            })
            .await;
        SystemClock.sleep(RESIGN_PAUSE).await;
    }

    fn format_error(&self, error: &anyhow::Error) -> String {
        format!("node {}: {error:#}", self.node.address)
    }

    async fn run_backups_and_log(&self, gateway: &Gateway, term: &BackupTerm) -> anyhow::Result<Infallible> {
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
