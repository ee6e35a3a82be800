//! SIGHUP, which log rotation sends: a node opens its audit log and its certificates again, and goes on.
//!
//! Login rules and settings need no signal, because they are part of the catalog. Flags are read only at the start.

use server::process::Server;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::logging::AuditWriter;

/// Listens for SIGHUP.
pub struct Hangups(Signal);

impl Hangups {
    /// Installs the handler, so that the signal no longer kills the process. Signals wait until they are asked for.
    pub fn listen() -> std::io::Result<Hangups> {
        signal(SignalKind::hangup()).map(Hangups)
    }

    /// Calls `react` after each signal. Never completes.
    pub async fn on_each<T>(mut self, react: impl Fn()) -> T {
        while self.0.recv().await.is_some() {
            react();
        }
        std::future::pending().await
    }
}

/// Opens the node's audit log and certificates again. What cannot be opened stays as it was.
pub fn reopen_files(server: &Server, audit_log: &AuditWriter) {
    tracing::info!("SIGHUP: the audit log and the certificates are opened again");
    if let Err(error) = audit_log.reopen() {
        tracing::error!(error = format!("{error:#}"), "the audit log stays in the file that it had");
    }
    for tls in server.tls.iter().chain(&server.sql_listener.config().tls) {
        tls.reload();
    }
}
