//! What a node does when an I/O error keeps its store from starting or running: it waits, and tries again.
//!
//! ```text
//!   I/O error ─► restart ─► wait until the files can be read ─► start
//!                              └─ after minutes, if the cluster works without this store ─► set the store aside
//! ```
//!
//! Each attempt is a new process, because RocksDB and raft-engine do not recover from every error while they are open.
//! The counts of attempts travel in the environment.
//!
//! The engines' errors do not tell a failed device from a missing permission or a full disk. So a start that keeps
//! failing while all files can be read ends the process with its error.

use std::{
    fs::File,
    path::Path,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use anyhow::Context;
use axum::{
    Router,
    http::{StatusCode, header},
    routing::any,
};
use kv::Clock;
use node::{FoundingError, StartError, replacement};
use platform::{
    channels::Channels,
    clock::{SystemClock, Tasks, on_thread},
    data_dir::{
        quarantine,
        unreadable::{self, Extent, UnreadableFile},
    },
    relay::Routes,
    stubs::admin_client::AdminClient,
    tls::Tls,
};
use proto::wire::ClusterStatusRequest;
use raftstore::{
    BootError,
    engine::{Engine, EngineError, ledger::SyncLedger, rocks::RocksEngine},
    log::LogError,
    read_errors::{ReadRetry, is_device_error},
};
use tokio::net::TcpListener;

use super::Restart;
use crate::{config::NodeSettings, http, process::node_tls, rpc::protection};

/// The environment variable in which a process tells its restarted self of an I/O error: the number of earlier failed
/// attempts, a space, and the reason.
pub(super) const IO_ERROR: &str = "FLAREDB_IO_ERROR";
/// The environment variable with the number of starts in a row that have failed although the files could be read.
pub(super) const UNEXPLAINED_FAILURES: &str = "FLAREDB_UNEXPLAINED_FAILURES";
/// How often such a start is repeated, in case its error has just passed.
const UNEXPLAINED_FAILURES_MAX: u32 = 4;
/// How long a store must run before its failed attempts are forgotten.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// How long another node may take to report the cluster's status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// The failed attempts of this process and of those that it has replaced.
static FAILURES: AtomicU32 = AtomicU32::new(0);

/// The context of an error from opening the engines. A later check of the files would find such damage again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenFailure;

impl std::fmt::Display for OpenFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the store cannot be opened")
    }
}

impl Restart {
    /// Returns the restart that a failed start calls for; `None` if no restart can help.
    pub fn after_failed_start(error: &anyhow::Error, data_dir: &Path) -> Option<Restart> {
        if error.chain().filter_map(|cause| cause.downcast_ref::<std::io::Error>()).any(is_device_error) {
            return Some(Restart::AfterIoError(format!("{error:#}")));
        }

        // The engines take some files that they cannot read for missing or corrupt ones.
        if error.is::<StartError>()
            && let Some(file) = unreadable::find(data_dir, Extent::Ends)
        {
            return Some(Restart::AfterIoError(file.to_string()));
        }

        if is_engine_io_error(error) {
            let earlier_failures = std::env::var(UNEXPLAINED_FAILURES).ok().and_then(|count| count.parse().ok());
            return after_unexplained_failure(error, data_dir, earlier_failures.unwrap_or(0));
        }

        match Restart::after(error)? {
            Restart::WithEmptyStore(reason) if error.is::<OpenFailure>() => Some(Restart::WithStandIn(reason)),
            restart => Some(restart),
        }
    }
}

/// Repeats a start whose I/O error the ends of the files do not show. After a few times, only a bad sector does that.
fn after_unexplained_failure(error: &anyhow::Error, data_dir: &Path, earlier_failures: u32) -> Option<Restart> {
    if earlier_failures < UNEXPLAINED_FAILURES_MAX {
        return Some(Restart::AfterUnexplainedFailure { reason: format!("{error:#}"), failures: earlier_failures + 1 });
    }
    unreadable::find(data_dir, Extent::Whole).map(|file| Restart::AfterIoError(file.to_string()))
}

fn is_engine_io_error(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref::<StartError>(),
        Some(
            StartError::Boot(BootError::Engine(EngineError::Io(_)) | BootError::Log(LogError::Io(_)))
                | StartError::Founding(FoundingError::Engine(EngineError::Io(_)))
        )
    )
}

/// Returns whether a failed read may be what has stopped the store's threads.
pub(super) fn explains_failure(engine: &RocksEngine, ledger: &SyncLedger, data_dir: &Path) -> bool {
    // A flush also fails at a sync, which must not be repeated: the kernel may have dropped the data.
    let can_sync = || File::open(data_dir).and_then(|directory| directory.sync_all()).is_ok();

    engine.damage().read_errors().recent().is_some()
        || ledger.has_failed_read()
        || (engine.has_background_errors() && can_sync())
        || unreadable::find(data_dir, Extent::Ends).is_some()
}

/// Tells the process that `command` starts to wait because of an I/O error.
pub(super) fn hand_on(command: &mut Command, reason: &str) {
    let reason = reason.replace('\0', " ");
    command.env(IO_ERROR, format!("{} {reason}", FAILURES.load(Ordering::Relaxed)));
}

/// Forgets the failed attempts once the store has run for a while, so that the next error gets its full time.
pub async fn forget_failures() {
    SystemClock.sleep(FORGET_AFTER).await;
    FAILURES.store(0, Ordering::Relaxed);
}

/// If this process follows an I/O error, waits until another start is worth trying, and answers the HTTP probes
/// meanwhile. Returns a restart if the store is to be set aside instead.
pub async fn wait_for_disk(settings: &NodeSettings) -> anyhow::Result<Option<Restart>> {
    let variable = std::env::var(IO_ERROR).unwrap_or_default();
    let Some((failures, reason)) = variable.split_once(' ') else { return Ok(None) };
    let mut retry = ReadRetry { failures: failures.parse().with_context(|| format!("{IO_ERROR} is malformed"))? };

    let tls = node_tls(settings)?;
    let address = settings.http_listen;
    let listener =
        TcpListener::bind(address).await.with_context(|| format!("--http-listen {address} cannot be opened"))?;
    let tasks = Tasks::default();
    let lasting_error = tokio::select! {
        () = http::accept(listener, probe_router(reason), tls.clone(), &tasks) => None,
        file = wait_until_readable(&settings.data_dir, &mut retry, reason) => file,
    };
    FAILURES.store(retry.failures, Ordering::Relaxed);

    let Some(file) = lasting_error else { return Ok(None) };
    if unreadable::drop_if_redundant(&settings.data_dir, &file).unwrap_or(false) {
        tracing::error!(reason = %file, "a file stays unreadable, and is written again");
        return Ok(None);
    }
    if !works_without_store(settings, tls).await {
        tracing::error!(reason = %file, "a file stays unreadable, but the cluster cannot do without this store");
        return Ok(None);
    }

    tracing::error!(reason = %file, "A FILE OF THE STORE IS DAMAGED");
    Ok(Some(Restart::WithStandIn(file.to_string())))
}

/// Returns when the files can be read, or with a file whose error is lasting.
async fn wait_until_readable(data_dir: &Path, retry: &mut ReadRetry, reason: &str) -> Option<UnreadableFile> {
    let mut reason = reason.to_owned();
    loop {
        let pause = retry.fail();
        tracing::warn!(reason, failures = retry.failures, "the store waits for its disk after an I/O error");
        SystemClock.sleep(pause).await;

        let extent = if retry.is_lasting() { Extent::Whole } else { Extent::Ends };
        let directory = data_dir.to_owned();
        let Some(file) = on_thread(move || unreadable::find(&directory, extent)).await else {
            // Every byte has been read, so the next error is a new one.
            if extent == Extent::Whole {
                *retry = ReadRetry::default();
            }
            return None;
        };

        if retry.is_lasting() {
            return Some(file);
        }
        reason = file.to_string();
    }
}

/// Answers the probes, and tells a console why it is absent. It closes each connection, which would otherwise keep this answer after the node has started.
fn probe_router(reason: &str) -> Router {
    let answer = |status: StatusCode, body: String| {
        any(move || std::future::ready((status, [(header::CONNECTION, "close")], body.clone())))
    };
    let not_ready = format!("I/O error: this node keeps its files, and tries again: {reason}\n");
    Router::new()
        .route("/healthz", answer(StatusCode::OK, "ok\n".into()))
        .fallback(answer(StatusCode::SERVICE_UNAVAILABLE, not_ready))
}

/// Returns whether another node reports that every region has a leader, although this store does not run.
async fn works_without_store(settings: &NodeSettings, tls: Option<Arc<Tls>>) -> bool {
    let identity = quarantine::read_identity(&settings.data_dir);
    let Some(identity) = identity.filter(replacement::can_be_replaced) else { return false };

    let channels = Channels::with_routes(tls, Arc::new(Routes::to(protection::callees(settings))));
    for store in identity.stores.iter().filter(|store| store.id != identity.store_id) {
        let Ok(channel) = channels.open(&store.address, Some(STATUS_TIMEOUT)) else { continue };
        let Ok(status) = AdminClient::new(channel).cluster_status(ClusterStatusRequest {}).await else { continue };

        let status = status.into_inner();
        if identity.record.as_ref().is_some_and(|record| record.cluster_id == status.cluster_id) {
            return status.ready;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_of_the_disk_are_tried_again() {
        let directory = tempfile::tempdir().unwrap();
        let is_retried = |error: anyhow::Error| {
            let restart = Restart::after_failed_start(&error.context(OpenFailure), directory.path());
            matches!(restart, Some(Restart::AfterIoError(_)))
        };
        let of_engine = |error: EngineError| anyhow::Error::from(StartError::Boot(error.into()));
        let of_file = |code: rustix::io::Errno| anyhow::Error::from(std::io::Error::from(code)).context("VERSION");

        assert!(is_retried(of_file(rustix::io::Errno::STALE)));
        assert!(!is_retried(of_engine(EngineError::Corrupt("checksum".into()))));
        assert!(!is_retried(of_file(rustix::io::Errno::ACCESS)));

        let denied = of_engine(EngineError::Io("Permission denied".into()));
        let first = Restart::after_failed_start(&denied, directory.path());
        assert!(matches!(first, Some(Restart::AfterUnexplainedFailure { failures: 1, .. })));
        assert!(after_unexplained_failure(&denied, directory.path(), UNEXPLAINED_FAILURES_MAX).is_none());
    }
}
